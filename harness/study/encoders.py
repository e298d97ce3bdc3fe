"""Find the encoder that a word names, and import it first if the home does not have it."""

from __future__ import annotations

import difflib
import hashlib
import os
import re
import tempfile
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from harness.config.cells import list_rows
from harness.config.encoder_descriptions import FILE_ENDINGS, EncoderDescription, find_image_size, read_description
from harness.config.experiment import find_experiment, saved_names
from harness.config.experiment_files import experiment_file_names, folder_for_kind, unnamed_encoders_folder
from harness.config.grid import vary_rows
from harness.core.atomic_write import write_user_file
from harness.core.errors import ConfigError, UserError
from harness.core.limited_process import memory_limit_for, run_with_memory_limit
from harness.core.notice import print_notice
from harness.core.parallel_map import usable_cores
from harness.core.storage_failures import (
    make_folder,
    path_exists,
    shared_path_exists,
)
from harness.interop.hub import HUB_NAME, fetch_model, list_timm_names
from harness.interop.import_options import NO_OPTIONS, ImportOptions, files_sha256
from harness.interop.model_folders import is_model_folder, list_model_files, with_its_folder
from harness.planning.site import read_site
from harness.specs.base import ENCODER_FILE, EncoderSpec, subject_key
from harness.specs.imported import ImportedEncoderSpec
from harness.specs.pretraining import PretrainSpec
from harness.specs.run_key import run_key
from harness.study.addresses import resolve_cell, resolve_run_key, suggest_missing_run, warn_if_outdated
from harness.tracking.git_commit import current_commit
from harness.tracking.spec_file import read_spec

if TYPE_CHECKING:
    from harness.evaluation.embedding import Embedder

ENCODER_HELP = (
    "a model on the hub such as timm/resnet50.tv_in1k, a folder of timm or transformers, a checkpoint, a .py file, a "
    "cell such as table5b:byol, a sweep, or a name from `harness import --as`"
)
# The memory that timm or transformers may need themselves, and for two images. The libraries that they load reserve a
# stack and buffers for each core, which count towards the limit even if they are never used.
LIBRARY_BYTES, LIBRARY_BYTES_PER_CORE = 1_500_000_000, 100_000_000
_RUN_KEY = re.compile(r"[0-9a-f]{1,16}")


class NamedEncoder(NamedTuple):
    """An imported encoder.

    Attributes:
        name: the name of its description, by which a cell refers to it; it can be part of a cell's id.
        key: the key of the run that holds its weights.
        image_size: the side in pixels of the images that it was made for; None if nothing tells.
        title: what tables call it.

    """

    name: str
    key: str
    image_size: int | None
    title: str


def resolve_encoder(word: str, profile: str) -> NamedEncoder:
    """Return the encoder that a word names, after importing it if necessary; `profile` is that of a cell.

    The home remembers which encoder a model of the hub, or files with a certain content, have given.
    """
    if _names_import(word):
        name = word
        _warn_if_source_changed(name, read_description(name))
    else:
        note = _find_note(word, profile)
        name = note.read_text(encoding="utf-8") if note is not None and note.is_file() else ""
        if name not in experiment_file_names("imported") or not _is_stored(read_description(name).spec):
            name = import_reference(word, None, profile, NO_OPTIONS, print_notice)
            if note is not None and note == _find_note(word, profile):  # a training may be writing the file
                write_user_file(note, name.encode(), "set HARNESS_HOME to a writable folder")
    described = read_description(name)
    return NamedEncoder(name, run_key(described.spec), described.image_size, described.title)


def resolve_encoders(words: Sequence[str], profile: str) -> dict[str, NamedEncoder]:
    """Return the encoder of each word; a mistake in a word that needs no download is reported before any download."""
    resolved = {word: resolve_encoder(word, profile) for word in sorted(words, key=_has_form_of_hub_name)}
    return {word: resolved[word] for word in words}


def _has_form_of_hub_name(word: str) -> bool:
    return bool(HUB_NAME.fullmatch(word)) and not FILE_ENDINGS.search(word)


def names_own_run(word: str) -> bool:
    """Return whether a word has the form of a cell, a sweep or a run key, and is no file and no imported encoder."""
    return not _names_import(word) and not os.path.exists(word) and _has_form_of_own_run(word)


def _names_import(word: str) -> bool:
    """Return whether a word is the name of an import; one that the user has not chosen hides no file and no run."""
    if word not in experiment_file_names("imported"):
        return False
    means_more = os.path.exists(word) or os.path.exists(f"{word}.index") or _has_form_of_own_run(word)
    return not means_more or (folder_for_kind("imported") / f"{word}.yaml").exists()


def _has_form_of_own_run(word: str) -> bool:
    return (":" in word and "/" not in word) or word in saved_names() or bool(_RUN_KEY.fullmatch(word))


def find_own_run(word: str, profile: str) -> str:
    """Return the key of the run that a cell, a sweep of one cell, or the beginning of a key names."""
    return resolve_run_key(address_only_cell(word) if word in saved_names() else word, profile, read_site().runs)


def address_only_cell(sweep: str) -> str:
    """Return the address of a sweep's cell; raise ConfigError if it has several."""
    experiment = find_experiment(sweep)
    first, *others = (cell.name for cell in vary_rows(experiment, list(list_rows(experiment))))
    if others:
        raise ConfigError(f"the sweep {sweep} has {1 + len(others)} cells", f"name one, such as {sweep}:{first}")
    return f"{sweep}:{first}"


def import_reference(
    word: str, name: str | None, profile: str, options: ImportOptions, say: Callable[[str], None]
) -> str:
    """Import what a word names now, and return the name of its description; without `name`, the home has it."""
    path = with_its_folder(Path(word))
    if names_own_run(word):
        return _import_own_run(word, name, profile, options, say)
    if path_exists(path) or path_exists(f"{path}.index"):
        return _import_path(path, name, options, say, word)
    if not _has_form_of_hub_name(word):
        raise _unknown_reference(word)
    make_folder(unnamed_encoders_folder())
    with tempfile.TemporaryDirectory(prefix="fetching-", dir=unnamed_encoders_folder()) as folder:
        fetched = Path(folder) / path.name
        fetch_model(word, fetched, say)
        return _import_path(fetched, name, options, say, word)


def _import_path(path: Path, name: str | None, options: ImportOptions, say: Callable[[str], None], word: str) -> str:
    if path.suffix == ".py":  # the user's own code, which may load weights of any size
        return _import_in_this_process(path, name, options, say, word)
    # any checkpoint may turn out to hold a network of timm
    limit = memory_limit_for(path) + LIBRARY_BYTES + LIBRARY_BYTES_PER_CORE * usable_cores()
    # import the module before memory is limited, so that torch's own memory does not count towards the limit
    module, arguments = "harness.interop.importing", (path, name, options, say, word)
    return run_with_memory_limit(_import_in_this_process, *arguments, limit_bytes=limit, files=word, preload=module)


def _import_in_this_process(
    path: Path, name: str | None, options: ImportOptions, say: Callable[[str], None], word: str
) -> str:
    from harness.interop import importing  # noqa: PLC0415  # imports torch

    return importing.import_encoder(path, name, read_site().runs, current_commit(), say, options, word)


def _import_own_run(
    word: str, name: str | None, profile: str, options: ImportOptions, say: Callable[[str], None]
) -> str:
    """Import a copy of the encoder of one of our runs, which stays as it is if that run is retired or repeated."""
    from harness.execution.encoders import load_encoder  # noqa: PLC0415  # imports torch
    from harness.interop import checked_encoders, importing  # noqa: PLC0415  # imports torch

    if replace(options, image_size=None) != NO_OPTIONS:
        raise ConfigError(f"{word} is a run of this project", "leave out all options but --image-size")
    runs, key = read_site().runs, _find_own_encoder(word, profile)
    spec, state = read_spec(runs, key, EncoderSpec), load_encoder(runs, key).state_dict()
    size = spec.data.image_size if isinstance(spec, PretrainSpec) else None
    if isinstance(spec, ImportedEncoderSpec):
        size = find_image_size(spec)
    copy = checked_encoders.copy_own_encoder(spec, state, options.image_size or size, runs)
    copy = replace(copy, notes=record.caveats if (record := runs.read(key)) else ())
    source = {"file": key, "origin": "run", "sha256": copy.spec.tensors_sha256}
    return importing.store_encoder(copy, source, name, word, runs, current_commit(), say)


def _find_own_encoder(word: str, profile: str) -> str:
    """Return the key of the encoder of one of our runs; raise ConfigError if it does not exist yet."""
    runs, key = read_site().runs, find_own_run(word, profile)
    if (runs.run_folder(key) / "spec.json").exists():
        key = subject_key(read_spec(runs, key)) or key
        is_untrained = read_spec(runs, key, EncoderSpec).initial_seed is not None
        if is_untrained or shared_path_exists(runs.attempt_folder(key) / ENCODER_FILE):
            return key
    raise ConfigError(f"{word} has no encoder yet at the profile {profile}", "`harness status` shows what is missing")


def _find_note(word: str, profile: str) -> Path | None:
    """Return the file that names the encoder which a word gives with its present content; None if none can tell."""
    if names_own_run(word):
        runs, key = read_site().runs, _find_own_encoder(word, profile)
        warn_if_outdated(key, runs)
        record = runs.read(key)
        content: str | None = f"{key} {record.output if record else ''}"
    elif path_exists(path := with_its_folder(Path(word))):
        # a Python file may load its weights from anywhere
        content = None if path.suffix == ".py" else _content_sha256(path, word)
    else:
        content = "hub" if HUB_NAME.fullmatch(word) and not os.path.exists(f"{path}.index") else None
    if content is None:
        return None
    return unnamed_encoders_folder() / "words" / hashlib.sha256(os.fsencode(f"{word} {content}")).hexdigest()[:32]


def _content_sha256(path: Path, word: str) -> str | None:
    """Return the hash that an import gives its source; None for TensorFlow's checkpoints, whose files only it knows."""
    if is_model_folder(path):
        return files_sha256(list_model_files(path, word))
    return files_sha256([path]) if path.is_file() and path.suffix != ".index" else None


def _is_stored(spec: ImportedEncoderSpec) -> bool:
    runs, key = read_site().runs, run_key(spec)
    record = runs.read(key)
    return record is not None and record.state == "done" and shared_path_exists(runs.attempt_folder(key) / ENCODER_FILE)


def _warn_if_source_changed(name: str, described: EncoderDescription) -> None:
    """Tell the user if the file from which a name was imported holds something else now."""
    word = str(described.source.get("word", ""))
    with suppress(UserError):  # the encoder does not need its source any more
        if word and _content_sha256(with_its_folder(Path(word)), word) not in (None, described.source.get("sha256")):
            print_notice(f"{word} has changed since it was imported; {name} means the old weights, {word} the new")


def _unknown_reference(word: str) -> ConfigError:
    """Return the error for a word that names nothing, with the nearest words that do."""
    names, folder = experiment_file_names("imported"), Path(word).parent
    known = [read_description(name).title for name in names] + saved_names()
    with suppress(OSError):
        known += [str(path) for path in folder.iterdir() if FILE_ENDINGS.search(path.name) or is_model_folder(path)]
    near = difflib.get_close_matches(word, dict.fromkeys(known))
    if not near and "/" not in word and not FILE_ENDINGS.search(word):
        bare = [name.removeprefix("timm/") for name in list_timm_names()]
        near = [f"timm/{name}" for name in difflib.get_close_matches(word, bare)]
    remedy = f"did you mean {', '.join(near)}?" if near else f"name {ENCODER_HELP}"
    return ConfigError(f"ENCODER: there is no file and no encoder '{word}'", remedy)


def load_embedder(word: str, profile: str, image_size: int | None, size_example: str) -> Embedder:
    """Return the encoder that a word names, with its preprocessing; `size_example` shows how to give a size.

    The runs of this home are read as they are; any other encoder is imported first.
    """
    from harness.evaluation.embedding import Embedder  # noqa: PLC0415  # imports torch
    from harness.execution.encoders import load_encoder  # noqa: PLC0415  # imports torch

    runs = read_site().runs
    if names_own_run(word):
        key = find_own_run(word, profile)
        own_size = resolve_cell(word, profile).replicates[0].pretraining_size if ":" in word else None
    else:
        named = resolve_encoder(word, profile)
        key, own_size = named.key, named.image_size
    try:
        key = subject_key(read_spec(runs, key)) or key
        spec, network = read_spec(runs, key, EncoderSpec), load_encoder(runs, key)
    except FileNotFoundError:
        record = runs.read(key)
        if record is not None and record.state == "diverged":
            raise ConfigError(f"{word} has no encoder, because its pretraining diverged") from None
        raise ConfigError(f"{word} has no encoder yet", suggest_missing_run(word, profile)) from None
    if own_size is None and isinstance(spec, ImportedEncoderSpec):
        own_size = find_image_size(spec)
    size = image_size or (spec.data.image_size if isinstance(spec, PretrainSpec) else own_size)
    if size is None:
        raise ConfigError(f"{word} was not pretrained here", f"give the size of its images, such as {size_example}")
    warn_if_outdated(key, runs)
    return Embedder(network, key, size)
