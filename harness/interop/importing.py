"""Import the encoder of another project as a finished run."""

from __future__ import annotations

import hashlib
import re
import time
from collections.abc import Callable, Iterable, Mapping
from pathlib import Path

import yaml
from torch import Tensor

from harness.config.experiment_files import folder_for_kind
from harness.config.yaml_document import read_yaml
from harness.core.atomic_write import write_durably
from harness.core.errors import ConfigError
from harness.interop.conventions import DEEPMIND_CONVENTIONS, SIMCLR_CONVENTIONS, TORCH_CONVENTIONS, EncoderConventions
from harness.interop.deepmind_pickle import read_deepmind_checkpoint
from harness.interop.infer_architecture import ArchitectureMismatchError, match_resnet
from harness.interop.simclr import read_simclr_encoder
from harness.interop.tensorflow_checkpoint import TensorFlowCheckpoint, is_tensorflow_checkpoint
from harness.interop.torch_files import read_image_size, read_safetensors, read_state_dict
from harness.models.tensor_files import save_tensors, tensors_sha256
from harness.specs.imported import ImportedEncoderSpec
from harness.specs.run_key import run_key, to_json_value
from harness.tracking.record import Record
from harness.tracking.runs_folder import RunsFolder
from harness.tracking.spec_file import write_spec

_NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9_.+-]*")
DEEPMIND_IMAGE_SIZE = 224  # the released code of BYOL has no setting for the size of its images


def import_encoder(file: Path, name: str, runs: RunsFolder, commit: str, say: Callable[[str], None]) -> int:
    """Store the encoder in `file` as a finished run, and describe it in experiments/imported/<name>.yaml.

    For a TensorFlow checkpoint, `file` is the path of its index file, with or without `.index`, or the folder of the
    checkpoint. `commit` is the commit of the harness, which the record of the run names.
    """
    spec, state, source = _read_encoder(file, name)
    described, text = folder_for_kind("imported") / f"{name}.yaml", _description(file, spec, source)
    if not described.exists():
        write_durably(described, lambda opened: opened.write(text.encode()))
    _store_as_run(spec, state, source, runs, commit)
    shown = f"{spec.encoder} of width {spec.width}, {EncoderConventions(spec.padding, spec.inputs)}"
    say(f"{shown}, from {source['origin']}: {runs.attempt_folder(run_key(spec))}")
    say(f"`harness evaluate {name}` evaluates it; tables refer to it by {described}")
    return 0


def describe_encoder(file: Path, name: str) -> str:
    """Return the text that `import_encoder` would write to experiments/imported/<name>.yaml; write nothing."""
    spec, _, source = _read_encoder(file, name)
    return _description(file, spec, source)


def _read_encoder(file: Path, name: str) -> tuple[ImportedEncoderSpec, dict[str, Tensor], dict[str, str]]:
    """Return an encoder, its tensors and facts about its file; raise ConfigError if it cannot have the name `name`."""
    if not _NAME.fullmatch(name):
        raise ConfigError(f"--as {name}: may contain only letters, digits and _ . + -")
    tensors, conventions, source = _read_tensorflow(file) if is_tensorflow_checkpoint(file) else _read_file(file)
    try:
        encoder, width, state = match_resnet(tensors)
    except ArchitectureMismatchError as error:
        raise ConfigError(f"{file}: {error}") from None
    spec = ImportedEncoderSpec(
        kind="imported",
        encoder=encoder,
        width=width,
        padding=conventions.padding,
        tensors_sha256=tensors_sha256(state),
        inputs=conventions.inputs,
    )
    path = folder_for_kind("imported") / f"{name}.yaml"
    if path.exists() and any(read_yaml(path).data.get(key) != value for key, value in _settings(spec).items()):
        raise ConfigError(f"{path} already names another encoder; choose another name, or delete that file")
    return spec, state, source


def _read_file(file: Path) -> tuple[dict[str, Tensor], EncoderConventions, dict[str, str]]:
    """Read a checkpoint; return its tensors, how its encoder scales and pads images, and facts about the file.

    The tensors have the same names as in torchvision.
    """
    sha256 = _sha256([file])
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
    source = {"file": checkpoint.index.name, "origin": "tensorflow", "sha256": _sha256(checkpoint.files())}
    return tensors, SIMCLR_CONVENTIONS, source


def _pretraining_size(file: Path, origin: str) -> int | None:
    """Return the height and width of the images on which the encoder in a file was trained; None if it does not say."""
    if origin == "haiku":
        return DEEPMIND_IMAGE_SIZE
    return read_image_size(file) if origin == "safetensors" else None


def _settings(spec: ImportedEncoderSpec) -> dict[str, object]:
    return {key: value for key, value in to_json_value(spec).items() if key != "kind"}


def _description(file: Path, spec: ImportedEncoderSpec, source: Mapping[str, str]) -> str:
    """Return the content of the YAML file through which tables can use the encoder in `file`."""
    heading = (
        f"# An imported encoder: run {run_key(spec)}. If it is missing, import the source again with `harness import`."
    )
    facts = {"pretraining_size": _pretraining_size(file, source["origin"]), "source": dict(source)}
    return heading + "\n" + yaml.safe_dump(_settings(spec) | facts, sort_keys=False)


def _store_as_run(
    spec: ImportedEncoderSpec, state: dict[str, Tensor], source: Mapping[str, str], runs: RunsFolder, commit: str
) -> None:
    started = time.time()
    key = write_spec(runs, spec)
    save_tensors(runs.attempt_folder(key) / "encoder.safetensors", state)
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


def _sha256(files: Iterable[Path]) -> str:
    """Return a single SHA-256 hash of the contents of all files."""
    digest = hashlib.sha256()
    for file in files:
        try:
            with file.open("rb") as opened:
                hashlib.file_digest(opened, lambda: digest)
        except OSError as error:
            raise ConfigError(f"{file} cannot be read: {error.strerror}") from None
    return digest.hexdigest()
