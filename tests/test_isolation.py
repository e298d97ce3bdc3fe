"""Check that the tests touch neither the outputs in the user's checkout nor the folders that the user has set."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

from tests.support import CHECKOUT, copy_declarations

# Writes to and deletes the folders that the harness finds, at every stage of a pytest session.
CARELESS_TEST = """
import os, shutil, subprocess, sys
import pytest
from harness.config.site_settings import data_folder, experiments_folder, home_folder, read_site_settings
from harness.core.paths import output_root

def overwrite_outputs():
    assert read_site_settings() == {}
    assert not {"PROFILE", "HARNESS_PRECISION", "MLFLOW_TRACKING_TOKEN", "SLURM_JOB_ID"} & os.environ.keys()
    assert not list(output_root().glob("*/*/users"))
    reports, imported = output_root() / "tables/built", output_root() / "experiments/imported"
    for folder in (home_folder(), data_folder(), experiments_folder(), reports, imported):
        shutil.rmtree(folder, ignore_errors=True)
        folder.mkdir(parents=True)
        (folder / "written").touch()

overwrite_outputs()

@pytest.fixture(scope="session")
def early():
    overwrite_outputs()
    yield
    overwrite_outputs()

def test_carelessly(early):
    overwrite_outputs()
    subprocess.run([sys.executable, __file__], check=True)
"""


def test_a_careless_test_cannot_reach_the_users_files(tmp_path: Path) -> None:
    clone = tmp_path / "clone"
    copy_declarations(clone)
    for file in (
        "pyproject.toml",
        "tests/golden/laptop.yaml",
        "tests/support/__init__.py",
        "tests/support/isolation.py",
    ):
        (clone / file).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(CHECKOUT / file, clone / file)
    (clone / "tests" / "test_careless.py").write_text(CARELESS_TEST)
    for folder in ("clone/.harness", "clone/tables/built", "clone/experiments/imported", "home", "data"):
        (tmp_path / folder).mkdir()
        (tmp_path / folder / "users").touch()
    (tmp_path / "site.yaml").write_text(f"data: {tmp_path / 'data'}\n")
    variables = {
        "HARNESS_ROOT": str(clone),
        "HARNESS_HOME": str(tmp_path / "home"),
        "HARNESS_SITE": str(tmp_path / "site.yaml"),
        "HARNESS_PRECISION": "float16",
        "PROFILE": "imagenet",
        "RAY_ADDRESS": "head:6379",
        "MLFLOW_TRACKING_URI": "http://server:5000",
        "MLFLOW_TRACKING_TOKEN": "secret",
        "SLURM_JOB_ID": "7",
    }
    before = set(tmp_path.rglob("*"))

    options = ["--disable-plugin-autoload", "-p", "timeout", "-p", "no:cacheprovider"]
    subprocess.run([sys.executable, "-B", "-m", "pytest", *options], cwd=clone, env=os.environ | variables, check=True)

    assert set(tmp_path.rglob("*")) == before
