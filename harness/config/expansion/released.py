"""Find the built-in files that were edited after the release, and so no longer state the papers' protocols."""

import hashlib
import json
from collections.abc import Collection
from pathlib import Path

from harness.config.yaml_document import read_yaml
from harness.core.paths import definitions_root

RELEASED_FILE = Path("tables", "released.yaml")
_TABLE_KEYS = ("recipe", "evaluate", "cells")  # the other keys of a table change no run of its cells


def hash_settings(file: Path) -> str:
    """Return a hash of the settings in a file of experiments/. Comments and the order of keys do not count."""
    data = read_yaml(file).data
    if file.parent.name == "tables":
        data = {key: data.get(key) for key in _TABLE_KEYS}
    return hashlib.sha256(json.dumps(data, sort_keys=True, default=str).encode()).hexdigest()[:12]


def list_edited_files(names: Collection[str]) -> list[str]:
    """Return the edited files among these paths below experiments/, such as `tables/table5b.yaml`."""
    root = definitions_root()
    released = read_yaml(root / RELEASED_FILE).data
    known = sorted(released.keys() & names)
    return [name for name in known if hash_settings(root / "experiments" / name) != released[name]]
