"""Test every shell script of the project with shellcheck, since a mistake would only appear after hours in a queue."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from harness.core.paths import project_root

SHELLCHECK = Path(sys.executable).parent / "shellcheck"
LEFT_OUT = {".git", ".venv", ".harness", ".hypothesis", ".mypy_cache", ".pytest_cache", ".ruff_cache"}


def scripts() -> list[Path]:
    """Return all shell scripts, recognised by their suffix or their first line."""
    root = project_root()
    files = [
        path
        for folder in root.iterdir()
        if folder.name not in LEFT_OUT
        for path in (folder.rglob("*") if folder.is_dir() else [folder])
        if path.is_file()
    ]
    return sorted(path for path in files if path.suffix in (".sh", ".sbatch") or _begins_as_shell(path))


def _begins_as_shell(path: Path) -> bool:
    with path.open("rb") as file:
        first = file.readline(80)
    return first.startswith(b"#!") and first.split()[-1] in (b"bash", b"sh", b"/bin/sh", b"/bin/bash")


def test_all_scripts_are_found() -> None:
    """Check that the search for shell scripts finds them all; shellcheck would silently skip the others."""
    names = {path.name for path in scripts()}
    assert {"setup.sh", "job.sbatch", "slurm_hosts.sh", "run"} <= names


@pytest.mark.parametrize("path", scripts(), ids=lambda path: path.name)
def test_shellcheck_finds_nothing(path: Path) -> None:
    """Check that shellcheck reports no problem, not even of style, in the scripts and in the files that they source."""
    process = subprocess.run(
        [SHELLCHECK, "--external-sources", "--shell=bash", path],
        cwd=project_root(),
        capture_output=True,
        text=True,
        check=False,
    )
    assert process.returncode == 0, process.stdout + process.stderr
