"""Remember which report files were made from a results directory.

All results directories of a checkout write their tables to tables/built, and `harness clean` must delete only those
that show its own results. Equal runs give equal files, so a file is recognised by its modification time.
"""

from __future__ import annotations

import json
import os
from collections.abc import Iterable
from pathlib import Path

from harness.core.files import read_file, write_atomically
from harness.core.from_dict import from_dict
from harness.core.text import print_notice

INDEX_FILE = "reports.json"  # in HARNESS_HOME; maps the relative path of each file to its modification time


def remember_reports(home: Path, files: Iterable[Path]) -> None:
    """Add report files that have just been written to the index, unless they are in the results directory."""
    outside = [file for file in files if not file.is_relative_to(home)]
    if not (outside and os.access(home, os.W_OK)):  # `harness clean` cannot be used on a read-only directory either
        return
    try:
        times = {os.path.relpath(file, home): file.stat().st_mtime_ns for file in outside}
        write_atomically(home / INDEX_FILE, json.dumps(_read_index(home) | times, indent=1).encode())
    except OSError as error:
        print_notice(f"cannot write {home / INDEX_FILE} ({error.strerror}); `harness clean` will keep this report")


def list_foreign_files(home: Path, files: Iterable[Path]) -> list[Path]:
    """Return the report files that were made from another results directory, or have been edited since."""
    times = _read_index(home)
    outside = [file for file in files if not file.is_relative_to(home)]
    return [file for file in outside if times.get(os.path.relpath(file, home)) != file.stat().st_mtime_ns]


def _read_index(home: Path) -> dict[str, int]:
    try:
        return from_dict(dict[str, int], json.loads(read_file(home / INDEX_FILE)))
    except (FileNotFoundError, RecursionError, ValueError):  # without the index, all reports are kept
        return {}
