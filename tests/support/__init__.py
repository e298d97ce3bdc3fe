"""Helpers for tests in several folders: small runs, temporary servers and clusters, and the path of this checkout."""

import os
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

CHECKOUT = Path(__file__).parents[2]
GOLDEN_FOLDER = CHECKOUT / "tests" / "golden"
STARTUP_FOLDER = CHECKOUT / "tests" / "support" / "startup"
# By default, Ray gives its workers low priority, so that a sweep would make no progress while other tests compute. It
# also starts processes in advance, which no test uses.
RAY_TEST_ENVIRONMENT = {"RAY_worker_niceness": "0", "RAY_prestart_worker_first_driver": "0"}
# The dashboard of a Ray cluster starts Python processes of its own, and the harness must work without it: neither the
# SLURM scripts nor a local Ray start it.
RAY_HEAD_OPTIONS = {"num_cpus": 0, "include_dashboard": False}


def python_path(*folders: str | Path) -> dict[str, str]:
    """Return the variable PYTHONPATH with these folders, and with the folder that makes processes start faster."""
    return {"PYTHONPATH": os.pathsep.join(map(str, (*folders, STARTUP_FOLDER)))}


def copy_declarations(root: Path) -> None:
    """Copy experiments/ and tables/, without built tables, into a temporary checkout."""
    for folder in ("experiments", "tables"):
        shutil.copytree(CHECKOUT / folder, root / folder, ignore=shutil.ignore_patterns("built"))


def small_disk(folder: Path, megabytes: int) -> Iterator[Path]:
    """Mount a small file system for a fixture, and unmount it afterwards."""
    import pytest  # noqa: PLC0415  # processes without pytest import this package too

    folder.mkdir()
    mounted = subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={megabytes}m", "tmpfs", str(folder)], check=False)
    if mounted.returncode != 0:
        pytest.skip("only root may mount a small file system")
    yield folder
    subprocess.run(["umount", str(folder)], check=True)
