"""The tests here use only the command line and `import harness`, and assert values, so they outlive any rewriting."""

import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.stress.cheap_runs import CheapRuns
from tests.support.stress.workspace import CODE_FILES, EDITABLE, Workspace, write_version

SITE_VARIABLES = ("PROFILE", "HARNESS_DATA", "HARNESS_SITE", "MLFLOW_TRACKING_URI", "RAY_ADDRESS", "SLURM_JOB_ID")


@pytest.fixture
def project(own_checkout: Path, data: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Work in a folder with copies of experiments/ and tables/, whose `home` has only the prepared digits."""
    shutil.copytree(data / "digits", own_checkout / "home" / "data" / "digits")
    for name in SITE_VARIABLES:
        monkeypatch.delenv(name, raising=False)
    monkeypatch.chdir(own_checkout)
    return own_checkout


@pytest.fixture
def cheap_runs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[CheapRuns]:
    """Work in a folder with a method, a transform and images, and replace training and scoring by hashes."""
    for name in SITE_VARIABLES:
        monkeypatch.delenv(name, raising=False)
    monkeypatch.chdir(tmp_path)
    runs = CheapRuns()
    runs.install(monkeypatch)
    for file in EDITABLE:
        write_version(file, 0)
    yield runs
    for file in CODE_FILES:
        write_version(file, 0)


@pytest.fixture
def workspace(
    cheap_runs: CheapRuns, without_mlflow: None, drawn_figures: object, tmp_path: Path, data: Path
) -> Workspace:
    return Workspace(tmp_path / "checkout", data / "digits")
