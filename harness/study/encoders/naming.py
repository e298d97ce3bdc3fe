"""Choose the name of an imported encoder, and write its description under that name.

A name always means the same weights, because saved experiments refer to it:

    import mine.ckpt --as mine       mine             in experiments/imported
    evaluate a/last.ckpt             last             in the results directory, as are the following
    evaluate b/last.ckpt             last-3f2a91c0    the name is taken by another file
    evaluate a/last.ckpt, changed    last@7d41e0b2    a later version, which keeps the cell id `last`
"""

import hashlib
import json
import os
import re
from pathlib import Path

import yaml

from harness.config.experiment.cells import UNTRAINED_CELL
from harness.config.experiment.encoders import EncoderDescription, read_description
from harness.config.find_files import experiment_file_names, folder_for_kind, unnamed_encoders_folder
from harness.config.yaml_document import read_yaml
from harness.core.errors import ConfigError
from harness.core.files import create_json_once, is_file, make_folder, write_user_file
from harness.core.paths import output_root, prepare_imported_folder
from harness.specs.encoders import FILE_ENDINGS
from harness.specs.run_key import run_key, to_json_value

_NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9_.+-]*")


def check_name(name: str) -> None:
    """Raise ConfigError if a name is not valid in file names and cell ids."""
    if not _NAME.fullmatch(name):
        raise ConfigError(f"--as {name}: may contain only letters, digits and _ . + -")


def check_name_is_free(name: str, described: EncoderDescription) -> None:
    """Raise ConfigError if a name is invalid or belongs to another encoder."""
    check_name(name)
    path = folder_for_kind("imported") / f"{name}.yaml"
    if is_file(path) and read_description(name).spec != described.spec:
        raise ConfigError(f"{path} already names another encoder; choose another name, or delete that file")
    claim = _claim_path(name)
    if is_file(claim) and json.loads(claim.read_bytes()) != described.digest:
        raise ConfigError(f"--as {name}: already names another encoder in HARNESS_HOME", "choose another name")


def write_description(name: str | None, described: EncoderDescription) -> Path:
    """Write an encoder's description under `name`, which defaults to the file or model name."""
    spec = described.spec
    source = described.source
    if name is None:
        path = unnamed_encoders_folder() / f"{_name_version(described)}.yaml"
    else:
        path = prepare_imported_folder() / f"{name}.yaml"
    settings = {key: value for key, value in to_json_value(spec).items() if key != "kind"}
    if os.path.exists(source["word"]):  # the absolute path lets us detect changes from any working directory
        source = {**source, "path": os.path.abspath(source["word"]), "project": str(output_root())}
    content = settings | {"pretraining_size": described.image_size, "source": dict(source)}
    heading = (
        f"# An imported encoder: run {run_key(spec)}. If it is missing, import the source again with `harness import`."
    )
    if not path.exists() or read_yaml(path).data != content:
        text = f"{heading}\n{yaml.safe_dump(content, sort_keys=False)}"
        write_user_file(path, text.encode(), "use a writable working directory and HARNESS_HOME")
    return path


def _name_version(described: EncoderDescription) -> str:
    """Return the name from the first import of a file or model, with a hash if the encoder has changed since."""
    reference = described.source["word"]
    origin = os.path.abspath(reference) if os.path.exists(reference) else reference
    # this file remembers the name that the first version got
    name_file = unnamed_encoders_folder() / "origins" / hashlib.sha256(os.fsencode(origin)).hexdigest()[:32]
    first = name_file.read_text(encoding="utf-8") if name_file.is_file() else ""
    if first not in experiment_file_names("imported"):
        first = _claim_name(reference, described.digest)
        write_user_file(name_file, first.encode(), "set HARNESS_HOME to a writable folder")
        return first
    if read_description(first).digest == described.digest:
        return first
    return f"{first}@{described.digest}"


def _claim_name(reference: str, digest: str) -> str:
    """Reserve the last part of a reference as the encoder's name, and append a hash if that name is taken."""
    stem = FILE_ENDINGS.sub("", Path(reference).name)
    stem = re.sub(r"[^A-Za-z0-9_.+-]+", "-", stem).strip("_.+-")[:40] or "encoder"
    is_free = stem != UNTRAINED_CELL
    if (folder_for_kind("imported") / f"{stem}.yaml").exists():
        is_free = is_free and read_description(stem).digest == digest
    if is_free:
        claim = _claim_path(stem)
        make_folder(claim.parent)
        # several commands may import a `last.ckpt` at the same time
        if create_json_once(claim, digest) or json.loads(claim.read_bytes()) == digest:
            return stem
    return f"{stem}-{digest}"


def _claim_path(name: str) -> Path:
    """Return the file in the results directory that records which encoder owns a name."""
    return unnamed_encoders_folder() / "names" / f"{name}.json"
