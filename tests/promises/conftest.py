"""The tests here use only the command line and `import harness`, and assert values, so they outlive any rewriting."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest


@pytest.fixture
def project(own_checkout: Path, data: Path, only_public_datasets: None, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Work in a folder with copies of experiments/ and tables/, whose `home` has only the prepared digits."""
    shutil.copytree(data / "digits", own_checkout / "home" / "data" / "digits")
    for name in ("PROFILE", "HARNESS_DATA", "HARNESS_SITE", "MLFLOW_TRACKING_URI", "RAY_ADDRESS", "SLURM_JOB_ID"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.chdir(own_checkout)
    return own_checkout
