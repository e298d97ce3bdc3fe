"""Import an encoder when a command first names it, and reuse that import until its source changes.

The cache is a folder of small files. The name of each is a hash of a reference and of the version of its source, such
as a checkpoint's SHA-256. Its content is the name of the imported encoder. A hit needs neither torch nor the network.
"""

import difflib
import hashlib
import os
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from harness.config.experiment.encoders import EncoderDescription, read_description
from harness.config.experiment.reading import saved_names
from harness.config.find_files import (
    IMPORT_PREFIX,
    check_encoder_word,
    experiment_file_names,
    follow_project,
    unnamed_encoders_folder,
)
from harness.core.custom_code import hash_code, read_code
from harness.core.errors import ConfigError, UserError
from harness.core.files import path_exists, shared_path_exists, write_user_file
from harness.core.paths import display_path
from harness.core.text import Say, print_notice
from harness.models.interop.hub import is_model_folder, list_model_files, list_timm_names, with_its_folder
from harness.models.interop.import_options import NO_OPTIONS, ImportOptions, files_sha256, metadata_file
from harness.planning.site import check_home_writable, read_site
from harness.specs.encoders import FILE_ENDINGS
from harness.specs.pretraining_checks import ENCODER_NAMES
from harness.specs.run_key import run_key
from harness.study.encoders.references import (
    ENCODER_HELP,
    EncoderReference,
    HubModel,
    ImportedName,
    LocalPath,
    RunAddress,
)
from harness.study.encoders.run_encoders import find_run_encoder, identify_training, warn_if_outdated
from harness.tracking.code_version import current_commit, find_changed_files, name_files
from harness.tracking.records import read_spec
from harness.tracking.results import Results

_WRITE_REMEDY = "set HARNESS_HOME to a writable folder"


class NotImportedError(ConfigError):
    """Raised if importing an encoder requires running its Python file, which the command is not allowed to do."""


class NamedEncoder(NamedTuple):
    """An imported encoder.

    Attributes:
        name: the name of the encoder's description file. Cells refer to it by this name, also in their ids.
        key: the key of the run that holds the weights.
        image_size: the native input size, in pixels.

    """

    name: str
    key: str
    image_size: int


def resolve_encoder(reference: EncoderReference, profile: str) -> NamedEncoder:
    """Return the imported encoder that a reference means now, and import it unless the cache has it."""
    check_encoder_word(str(reference), Path(), "ENCODER")
    name = reference.name if isinstance(reference, ImportedName) else _import_once(reference, profile)
    if isinstance(reference, ImportedName | RunAddress):
        warn_if_source_changed(name)
    described = read_description(name)
    return NamedEncoder(name, run_key(described.spec), described.image_size)


def _import_once(reference: LocalPath | HubModel | RunAddress, profile: str) -> str:
    cache_file = _find_cache_file(reference, profile)
    if name := _read_cached_name(cache_file):
        return name
    name = import_reference(reference, None, profile, NO_OPTIONS, print_notice)
    # a training run may have overwritten the file during the import
    if cache_file is not None and cache_file == _find_cache_file(reference, profile):
        write_user_file(cache_file, name.encode(), _WRITE_REMEDY)
    return name


def import_reference(
    reference: EncoderReference, name: str | None, profile: str, options: ImportOptions, say: Say
) -> str:
    """Import an encoder, even if the cache has it, and return its name. By default, its source names it."""
    if isinstance(reference, ImportedName):
        raise ConfigError(f"{reference} is imported already", "to import it again, name its file or model")
    if isinstance(reference, LocalPath) and not path_exists(Path(reference.text)):
        raise _explain_unknown(reference.text)
    site = read_site()
    check_home_writable(site.home)
    from harness.study.encoders import importing  # noqa: PLC0415  # imports torch

    if isinstance(reference, RunAddress):
        return importing.import_run(reference, name, profile, site.store, say, options)
    if isinstance(reference, HubModel):
        return importing.import_hub_model(reference, name, site.store, say, options)
    path = with_its_folder(Path(reference.text))
    name = importing.import_encoder(path, name, site.store, current_commit(), say, options, reference.text)
    if path.suffix == ".py":
        write_user_file(_python_cache_file(path), name.encode(), _WRITE_REMEDY)
    return name


def recall_python_encoder(file: LocalPath) -> str:
    """Return the name under which the current version of a Python file was last imported, without running it."""
    name = _read_cached_name(_python_cache_file(Path(file.text)))
    if not name:
        problem = f"the current version of {file} has not been imported, and this command does not run custom code"
        raise NotImportedError(problem, "if you trust the file, use `harness run`")
    return name


def _explain_unknown(text: str) -> ConfigError:
    """Return the error for a text that names nothing, with similar names of encoders, experiments and files."""
    imports = map(read_description, experiment_file_names("imported"))
    known = [described.title for described in imports if described.is_named_by_user or not described.run_key]
    known += saved_names()
    with suppress(OSError):
        neighbours = Path(text).parent.iterdir()
        known += [str(path) for path in neighbours if FILE_ENDINGS.search(path.name) or is_model_folder(path)]
    near = difflib.get_close_matches(text, dict.fromkeys(known))
    if not near and "/" not in text and not FILE_ENDINGS.search(text):
        timm_models = [name.removeprefix("timm/") for name in list_timm_names()]
        near = [f"timm/{name}" for name in difflib.get_close_matches(text, timm_models)]
    remedy = f"did you mean {', '.join(near)}?" if near else f"name {ENCODER_HELP}"
    if text in ENCODER_NAMES:
        remedy += f" To pretrain this architecture, use --backbone {text}"
    return ConfigError(f"ENCODER: there is no file or encoder named '{text}'", remedy)


# The cache


def _find_cache_file(reference: LocalPath | HubModel | RunAddress, profile: str) -> Path | None:
    """Return the cache file for the present version of a source; None if the source must be imported every time."""
    if isinstance(reference, HubModel):
        return _cache_file(reference.name, "hub")
    if isinstance(reference, RunAddress):
        store = read_site().store
        key, _ = find_run_encoder(reference, profile, store)
        started = identify_training(key, store)
        # without a record, as for an untrained encoder, the key does not determine the image size
        return _cache_file(str(reference), f"{key} {started}") if started else None
    path = with_its_folder(Path(reference.text))
    if path.suffix == ".py" or not path_exists(path):  # a Python file may load its weights from anywhere
        return None
    sha256 = _hash_weights(path, reference.text)
    if sha256 is None:
        return None
    if path.is_file() and metadata_file(path).is_file():
        sha256 += files_sha256([metadata_file(path)])
    return _cache_file(reference.text, sha256)


def _python_cache_file(path: Path, former_path: str = "") -> Path:
    """Return the cache file of a Python file and the modules that it imports, for commands that run no custom code."""
    return _cache_file(former_path or os.path.abspath(path), hash_code(read_code(path, str(path))))


def _cache_file(source: str, version: str) -> Path:
    return unnamed_encoders_folder() / "words" / hashlib.sha256(os.fsencode(f"{source} {version}")).hexdigest()[:32]


def _hash_weights(path: Path, shown_as: str) -> str | None:
    """Return the hash of a checkpoint or a model folder; None if the path is neither."""
    if is_model_folder(path):
        return files_sha256(list_model_files(path, shown_as))
    return files_sha256([path]) if path.is_file() else None


def _read_cached_name(cache_file: Path | None) -> str:
    """Return the encoder name in a cache file, or "" if the file or the imported encoder no longer exists."""
    if cache_file is None or not cache_file.is_file():
        return ""
    name = cache_file.read_text(encoding="utf-8")
    if name not in experiment_file_names("imported"):
        return ""
    store = read_site().store
    key = run_key(read_description(name).spec)
    record = store.read(key)
    is_stored = record is not None and record.state == "done" and shared_path_exists(store.encoder_file(key))
    return name if is_stored else ""


# Sources that change after the import


def warn_if_source_changed(name: str) -> None:
    """Warn if the file or the run from which an encoder was imported has changed. The encoder itself never does."""
    described = read_description(name)
    with suppress(UserError):  # the source may have been deleted or damaged since
        if not described.run_key:
            _warn_if_file_changed(name, described)
        elif not described.is_named_by_user:  # `import RUN --as NAME` asks for a copy that is kept as it is
            _warn_if_run_changed(described)


def _warn_if_file_changed(name: str, described: EncoderDescription) -> None:
    source = described.source
    typed = str(source.get("word", ""))
    recorded = str(source.get("path", typed))
    path = with_its_folder(Path(follow_project(recorded, str(source.get("project", "")))))
    if path.suffix == ".py":
        present = _read_cached_name(_python_cache_file(path, recorded))
        has_changed = not present or read_description(present).spec != described.spec
    else:
        has_changed = bool(typed) and _hash_weights(path, typed) not in (None, source.get("sha256"))
    if has_changed:
        problem = f"{display_path(path)} has changed since it was imported"
        remedy = f"use {IMPORT_PREFIX}{name} for the old weights or {display_path(path)} for the new weights"
        print_notice(f"{problem}; {remedy}")


def _warn_if_run_changed(described: EncoderDescription) -> None:
    store = read_site().store
    key = described.run_key
    record = Results(store).record(key)
    if record is None:
        return
    if identify_training(key, store) != described.source.get("started"):
        problem = f"{described.title} was copied before its run was repeated"
        print_notice(f"{problem}; to use the new weights, name {described.source.get('word')} again")
    elif files := find_changed_files(record, {key: read_spec(store, key)}, store):
        print_notice(f"{described.title} was computed by code that has changed since ({name_files(files)})")
    warn_if_outdated(key, store)
