"""Import the encoder of another project as a finished run."""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping
from pathlib import Path

from torch import Tensor

from harness.config.encoder_descriptions import check_name_is_free, write_description
from harness.core.atomic_write import write_durably
from harness.core.errors import ConfigError
from harness.interop.checked_encoders import ASSUMED_IMAGE_SIZE, CheckedEncoder, check_library_model, check_resnet
from harness.interop.conventions import DEEPMIND_CONVENTIONS, SIMCLR_CONVENTIONS, TORCH_CONVENTIONS, EncoderConventions
from harness.interop.deepmind_pickle import read_deepmind_checkpoint
from harness.interop.import_options import NO_OPTIONS, ImportOptions, files_sha256
from harness.interop.library_models import load_model_folder, load_python_model, load_timm_model
from harness.interop.model_folders import is_model_folder, list_model_files
from harness.interop.simclr import read_simclr_encoder
from harness.interop.tensorflow_checkpoint import TensorFlowCheckpoint, is_tensorflow_checkpoint
from harness.interop.torch_files import read_image_size, read_safetensors, read_state_dict
from harness.models.tensor_files import save_tensors
from harness.specs.run_key import to_json_value
from harness.tracking.record import Record
from harness.tracking.runs_folder import RunsFolder
from harness.tracking.spec_file import write_spec

DEEPMIND_IMAGE_SIZE = 224  # the released code of BYOL has no setting for the size of its images


def import_encoder(
    file: Path,
    name: str | None,
    runs: RunsFolder,
    commit: str,
    say: Callable[[str], None],
    options: ImportOptions = NO_OPTIONS,
    word: str | None = None,
) -> str:
    """Store the encoder in a file or folder as a finished run, describe it under `name`, and return this name.

    Without `name`, the encoder is named by its content. For a TensorFlow checkpoint, `file` is the path of its index
    file, with or without `.index`, or the folder of the checkpoint. `commit` is the commit of the harness, which the
    record of the run names. `word` is what the user has typed, if that is not the path.
    """
    word = word or str(file)
    encoder, source = _read_encoder(file, options, word)
    return store_encoder(encoder, source, name, word, runs, commit, say)


def store_encoder(
    encoder: CheckedEncoder,
    source: Mapping[str, str],
    name: str | None,
    word: str,
    runs: RunsFolder,
    commit: str,
    say: Callable[[str], None],
) -> str:
    """Store an encoder as a finished run, and return the name of its description, which is written last."""
    spec, started = encoder.spec, time.time()
    if name is not None:
        check_name_is_free(name, spec)
    key = write_spec(runs, spec)
    if encoder.definition:
        write_durably(runs.run_folder(key) / spec.definition_file, lambda file: file.write(encoder.definition))
    save_tensors(runs.attempt_folder(key) / "encoder.safetensors", encoder.state)
    record = Record(
        key=key,
        kind=spec.kind,
        state="running",
        spec=to_json_value(spec),
        commit=commit,
        environment={"imported": dict(source)},
        started_unix_s=started,
    )
    runs.write(record.with_end("done", time.time()))
    size = encoder.image_size or ASSUMED_IMAGE_SIZE
    described = write_description(name, spec, size, {**source, "word": word})
    shape = f"of width {spec.width}" if spec.has_feature_maps else f"with {spec.features} features"
    shown = f"{spec.encoder} {shape} for {size} px, {EncoderConventions.of(spec)}"
    say(f"{shown}, from {source['origin']}: {runs.attempt_folder(key)}")
    for note in encoder.notes:
        say(f"{word}: {note}")
    if encoder.image_size is None:
        say(f"{word} does not say for which size of images it was made; {size} px is assumed (--image-size)")
    if name is not None:
        say(f"`harness evaluate {name}` evaluates it; tables refer to it by {described}")
    return described.stem


def _read_encoder(file: Path, options: ImportOptions, word: str) -> tuple[CheckedEncoder, dict[str, str]]:
    """Return the encoder in a file or folder, and facts about its files."""
    if is_model_folder(file) or file.suffix == ".py":
        if options.architecture:
            raise ConfigError(f"{word} says itself what its architecture is", "leave out --architecture")
        sha256 = files_sha256(list_model_files(file, word) if file.is_dir() else [file])
        model = load_model_folder(file, word) if file.is_dir() else load_python_model(file)
        source = {"file": file.name, "origin": model.library, "sha256": sha256}
        return check_library_model(model, options, word), source
    tensors, conventions, source = _read_tensorflow(file) if is_tensorflow_checkpoint(file) else _read_file(file)
    if options.architecture:
        model = load_timm_model({"architecture": options.architecture}, tensors, word)
        return check_library_model(model, options, word), source
    return check_resnet(tensors, conventions, _pretraining_size(file, source["origin"]), options, word), source


def _read_file(file: Path) -> tuple[dict[str, Tensor], EncoderConventions, dict[str, str]]:
    """Read a checkpoint; return its tensors, how its encoder scales and pads images, and facts about the file.

    The tensors have the same names as in torchvision.
    """
    sha256 = files_sha256([file])
    if file.suffix in (".pkl", ".pickle"):
        return (
            read_deepmind_checkpoint(file),
            DEEPMIND_CONVENTIONS,
            {"file": file.name, "origin": "haiku", "sha256": sha256},
        )
    if file.suffix in (".pth", ".pt", ".bin"):
        return read_state_dict(file), TORCH_CONVENTIONS, {"file": file.name, "origin": "torch", "sha256": sha256}
    if file.suffix == ".safetensors":
        return *read_safetensors(file), {"file": file.name, "origin": "safetensors", "sha256": sha256}
    known = ".pkl (DeepMind's BYOL checkpoints), .index (SimCLR checkpoints), .pth, .pt, .bin or .safetensors"
    raise ConfigError(f"{file}: must end in {known}")


def _read_tensorflow(path: Path) -> tuple[dict[str, Tensor], EncoderConventions, dict[str, str]]:
    """Read a TensorFlow checkpoint, which consists of several files.

    Like `_read_file`, return the tensors, how the encoder scales and pads images, and facts about the files.
    """
    checkpoint = TensorFlowCheckpoint(path)
    tensors = read_simclr_encoder(checkpoint)
    source = {"file": checkpoint.index.name, "origin": "tensorflow", "sha256": files_sha256(checkpoint.files())}
    return tensors, SIMCLR_CONVENTIONS, source


def _pretraining_size(file: Path, origin: str) -> int | None:
    """Return the height and width of the images on which the encoder in a file was trained; None if it does not say."""
    if origin == "haiku":
        return DEEPMIND_IMAGE_SIZE
    return read_image_size(file) if origin == "safetensors" else None
