"""Import the encoder of another project as a finished run."""

from __future__ import annotations

import pickle
import time
from collections.abc import Callable, Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any

from harness.config.encoders import FILE_ENDINGS, check_name_is_free, write_description
from harness.core.errors import ConfigError
from harness.core.files import retry_read, write_durably
from harness.core.text import escape_controls
from harness.interop.checked_encoders import (
    ASSUMED_IMAGE_SIZE,
    ASSUMED_NORMALISATION,
    CheckedEncoder,
    check_library_model,
    check_resnet,
)
from harness.interop.checkpoint_layouts import WHOLE_FILE, find_encoder
from harness.interop.conventions import DEEPMIND_CONVENTIONS, SIMCLR_CONVENTIONS, TORCH_CONVENTIONS, EncoderConventions
from harness.interop.deepmind_pickle import read_deepmind_checkpoint
from harness.interop.import_options import NO_OPTIONS, ImportOptions, files_sha256
from harness.interop.library_models import (
    PLAIN_VIT,
    load_exported_model,
    load_model_folder,
    load_python_model,
    load_timm_model,
)
from harness.interop.model_folders import CONFIG_FILE, WEIGHTS_FILES, is_model_folder, list_model_files
from harness.interop.torch_files import (
    is_safetensors_file,
    is_torch_file,
    read_checkpoint,
    read_image_size,
    read_metadata,
    read_safetensors,
)
from harness.models.tensor_files import save_tensors
from harness.specs.base import ENCODER_FILE
from harness.specs.run_key import to_json_value
from harness.tracking.records import Record, RunsFolder, write_spec

DEEPMIND_IMAGE_SIZE = 224  # the released code of BYOL has no setting for the size of its images


def import_encoder(
    file: Path,
    name: str | None,
    runs: RunsFolder,
    commit: str,
    say: Callable[[str], None],
    options: ImportOptions = NO_OPTIONS,
    reference: str | None = None,
) -> str:
    """Store the encoder in a file or folder as a finished run, describe it under `name`, and return this name.

    Without `name`, the encoder is named by its content. `commit` is the commit of the harness, which the record of the
    run names. `reference` is what the user has typed, if that is not the path.
    """
    reference = reference or str(file)
    encoder, source = retry_read(lambda: _read_encoder(file, options, reference), file)
    return store_encoder(encoder, source, name, reference, runs, commit, say)


def store_encoder(
    encoder: CheckedEncoder,
    source: Mapping[str, str],
    name: str | None,
    reference: str,
    runs: RunsFolder,
    commit: str,
    say: Callable[[str], None],
) -> str:
    """Store an encoder as a finished run, and return the name of its description, which is written last."""
    spec, size, started = encoder.spec, encoder.image_size or ASSUMED_IMAGE_SIZE, time.time()
    if name is not None:
        check_name_is_free(name, spec, size)
    key = write_spec(runs, spec)
    if encoder.definition:
        write_durably(runs.attempt_folder(key) / spec.definition_file, lambda file: file.write(encoder.definition))
    save_tensors(runs.attempt_folder(key) / ENCODER_FILE, encoder.state)
    record = Record(
        key=key,
        kind=spec.kind,
        state="running",
        spec=to_json_value(spec),
        commit=commit,
        environment={"imported": dict(source)},
        started_unix_s=started,
        caveats=encoder.notes,
    )
    runs.write(record.with_end("done", time.time()))
    described = write_description(name, spec, size, {**source, "word": reference})
    shape = f"of width {spec.width}" if spec.has_feature_maps else f"with {spec.features} features"
    unusual = "" if (conventions := EncoderConventions.of(spec)) == TORCH_CONVENTIONS else f", {conventions}"
    network = f"{spec.encoder} {shape} for {size} px{unusual}"
    say(f"{reference}: {network}, from {source['origin']}: {runs.attempt_folder(key)}")
    for note in encoder.notes:
        say(f"{reference}: {note}")
    if encoder.image_size is None:
        say(f"{reference} does not say for which size of images it was made; {size} px is assumed (--image-size)")
    if name is not None:
        say(f"`harness evaluate {name}` evaluates it; tables refer to it by {described}")
    return described.stem


def _read_encoder(file: Path, options: ImportOptions, reference: str) -> tuple[CheckedEncoder, dict[str, str]]:
    """Return the encoder in a file or folder, and facts about its files."""
    if is_model_folder(file) or file.suffix == ".py":
        if options.architecture or options.part:
            raise ConfigError(
                f"{reference} says itself what its architecture is", "leave out --architecture and --part"
            )
        sha256 = files_sha256(list_model_files(file, reference) if file.is_dir() else [file])
        model = load_model_folder(file, reference) if file.is_dir() else load_python_model(file)
        source = {"file": file.name, "origin": model.library, "sha256": sha256}
        return check_library_model(model, options, reference), source
    if file.is_dir():
        first = min((str(path) for path in file.iterdir() if FILE_ENDINGS.search(path.name)), default=None)
        remedy = "name a folder that timm or transformers has saved, or a file" + (f" such as {first}" if first else "")
        raise ConfigError(f"{reference} is a folder without {CONFIG_FILE}", remedy)
    return _read_checkpoint_encoder(file, options, reference)


def _read_checkpoint_encoder(
    file: Path, options: ImportOptions, reference: str
) -> tuple[CheckedEncoder, dict[str, str]]:
    """Return the encoder in a file of tensors, and facts about the file."""
    content, conventions, source = _read_file(file)
    facts = read_metadata(file) if source["origin"] == "safetensors" else {}
    if {"library", "definition"} <= facts.keys():
        model = load_exported_model(facts, content, reference)
        model = replace(model, image_size=read_image_size(file), mean=conventions.mean, std=conventions.std)
        return check_library_model(model, options, reference), source
    exported_padding = "stem_padding=2" if conventions.padding == "wide_stem" else None
    try:
        found = find_encoder(content, options.part, options.architecture or exported_padding)
    except ConfigError as error:
        in_model_folder = file.name in WEIGHTS_FILES and is_model_folder(file.parent)
        raise ConfigError(
            f"{reference} {error.problem}", "name its folder" if in_model_folder else error.remedy
        ) from None
    architecture, notes = found.architecture, found.describe_choices()
    if architecture.timm_name is not None:
        config = {"architecture": architecture.timm_name, "model_args": architecture.arguments}
        model = replace(load_timm_model(config, found.tensors, reference), image_size=architecture.image_size)
        if "embed_dim" in architecture.arguments:  # the name by which timm builds it would tell of other sizes
            model = replace(model, architecture=PLAIN_VIT)
        encoder = check_library_model(model, options, reference)
    else:
        is_simclr = options.simclr or architecture.is_simclr
        if is_simclr:
            conventions = SIMCLR_CONVENTIONS
        elif architecture.has_wide_padding or exported_padding:
            conventions = replace(conventions, padding="wide_stem" if architecture.has_wide_padding else "torch")
        encoder = check_resnet(
            found.tensors, conventions, _pretraining_size(file, source["origin"]), options, reference
        )
        if found.part != WHOLE_FILE and not options.mean and not is_simclr:
            notes.append(ASSUMED_NORMALISATION)
    if found.part != WHOLE_FILE:
        source["part"] = escape_controls(found.part)
    return replace(encoder, notes=(*notes, *encoder.notes)), source


def _read_file(file: Path) -> tuple[Any, EncoderConventions, dict[str, str]]:
    """Read a checkpoint; return its content, how its encoder scales and pads images, and facts about the file.

    The first bytes tell the format, because projects use many suffixes for one format, and `.ckpt` for several.
    """
    source = {"file": file.name, "sha256": files_sha256([file])}
    with file.open("rb") as opened:
        start = opened.read(32)
    if is_torch_file(start):
        return read_checkpoint(file), TORCH_CONVENTIONS, source | {"origin": "torch"}
    if is_safetensors_file(start):
        return *read_safetensors(file), source | {"origin": "safetensors"}
    if start.startswith(pickle.PROTO):
        return read_deepmind_checkpoint(file), DEEPMIND_CONVENTIONS, source | {"origin": "haiku"}
    known = "a file of torch.save, a safetensors file or a BYOL checkpoint of DeepMind"
    raise ConfigError(f"{file} is not {known}", f"it begins with {start[:16]!r}, so fetch it again or convert it")


def _pretraining_size(file: Path, origin: str) -> int | None:
    """Return the height and width of the images on which the encoder in a file was trained; None if it does not say."""
    if origin == "haiku":
        return DEEPMIND_IMAGE_SIZE
    return read_image_size(file) if origin == "safetensors" else None
