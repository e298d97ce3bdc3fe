"""Test the wheel and the source archive: they contain all that commands need to work without a checkout."""

import csv
import json
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path
from zipfile import ZipFile

import pytest

from harness.core.version import VERSION
from harness.tracking import code_version
from harness.tracking.code_version import current_commit
from tests.support import CHECKOUT, copy_declarations, python_path
from tests.support.messages import mentions
from tests.support.ray_settings import RAY_TEST_ENVIRONMENT
from tests.support.recorded_runs import RECORDED

GIT = ("git", "-c", "user.name=nobody", "-c", "user.email=nobody@cluster.example")


def build(kind: str, source: Path, folder: Path) -> Path:
    """Build the `wheel` or `sdist` of `source` in an empty folder, and return its file."""
    code = f"import sys; from setuptools.build_meta import build_{kind}; build_{kind}(sys.argv[1])"
    subprocess.run([sys.executable, "-c", code, folder], cwd=source, capture_output=True, check=True)
    (file,) = folder.iterdir()
    return file


@pytest.fixture(scope="module")
def source(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return a copy of this checkout in a repository of its own, with the remains of an earlier build."""
    root = tmp_path_factory.mktemp("source")
    copy_declarations(root)
    for folder in ("harness", "examples", "cluster/slurm"):
        shutil.copytree(CHECKOUT / folder, root / folder, ignore=shutil.ignore_patterns("__pycache__"))
    for file in ("pyproject.toml", "setup.py", "MANIFEST.in", "README.md", "LICENSE"):
        shutil.copy(CHECKOUT / file, root)
    for words in (["init", "--quiet"], ["add", "."], ["commit", "--quiet", "--message", "one"]):
        subprocess.run([*GIT, *words], cwd=root, check=True)
    (root / "build" / "lib" / "harness").mkdir(parents=True)
    (root / "build" / "lib" / "harness" / "deleted.py").touch()
    return root


@pytest.fixture(scope="module")
def installed(source: Path, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return a folder with the content of the wheel, as `pip install --no-deps --target` would make it."""
    folder = tmp_path_factory.mktemp("installed")
    with ZipFile(build("wheel", source, folder)) as packed:
        packed.extractall(folder)
    return folder


def files(folder: Path, pattern: str = "*") -> set[Path]:
    """Return the relative paths of all files below a folder."""
    return {path.relative_to(folder) for path in folder.rglob(pattern) if path.is_file()}


def test_the_wheel_has_the_current_files_and_commit(
    source: Path, installed: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    package = installed / "harness"
    for folder in ("experiments", "tables"):
        assert files(package / folder) == files(source / folder, "*.yaml") | files(source / folder, "*.bib") != set()
    assert (package / "cluster/slurm/job.sbatch").is_file()
    assert files(package / "reporting" / "templates") == files(source / "harness" / "reporting" / "templates")
    assert files(package / "examples") == files(source / "examples") > {Path("methods", "moco.py")}
    examples = {"examples" / file for file in files(source / "examples", "*.py")}
    assert files(package, "*.py") == files(source / "harness", "*.py") | examples
    head = subprocess.run([*GIT, "rev-parse", "HEAD"], cwd=source, capture_output=True, text=True, check=True).stdout
    monkeypatch.setattr(code_version, "PACKAGE_FOLDER", package)
    assert current_commit() == head.strip()


def test_the_name_of_an_example_method_means_the_installed_file(installed: Path, tmp_path: Path) -> None:
    (tmp_path / "dino.py").write_text("not a method")
    command = [sys.executable, "-P", "-m", "harness", "plan", "dino", "--yaml"]
    variables = {"PYTHONPATH": str(installed), "HARNESS_HOME": str(tmp_path / "home")}
    planned = subprocess.run(command, cwd=tmp_path, env=variables, capture_output=True, text=True, check=True)
    assert str(installed / "harness" / "examples" / "methods" / "dino.py") in planned.stdout


def test_the_source_archive_gives_the_same_package(source: Path, installed: Path, tmp_path: Path) -> None:
    """Check the way of a release, whose wheel is built from the archive and must still know its commit."""
    subprocess.run(["tar", "-xf", build("sdist", source, tmp_path / "archive")], cwd=tmp_path, check=True)
    unpacked = tmp_path / f"byol_table_harness-{VERSION}"
    (direct,) = installed.glob("*.whl")
    assert package_checksums(build("wheel", unpacked, tmp_path / "wheel")) == package_checksums(direct)


def package_checksums(wheel: Path) -> dict[str, int]:
    """Return the checksum of each file that a wheel installs in the package."""
    with ZipFile(wheel) as packed:
        return {file.filename: file.CRC for file in packed.infolist() if file.filename.startswith("harness/")}


def test_commands_work_in_an_empty_folder_and_write_only_there(installed: Path, tmp_path: Path) -> None:
    shutil.copy(RECORDED, tmp_path)
    ours = ("HARNESS_", "RAY_", "MLFLOW_", "PROFILE")
    environment = {name: value for name, value in os.environ.items() if not name.startswith(ours)}
    environment |= python_path(installed) | {"PYTHONDONTWRITEBYTECODE": "1"}

    def output(*words: str) -> str:
        command = [sys.executable, "-m", "harness", *words]
        return subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True, check=True).stdout

    before = files(installed)
    assert json.loads(output("plan", "5b", "--json"))["runs"]
    assert str(tmp_path / ".harness") == output("config", "site", "home").strip()
    built = Path("tables/built/laptop-from-laptop/table5b.md")
    reported = output("report", "5b", "--from", "laptop.json.gz")
    assert "**Table 5b.**" in reported
    assert mentions(reported, built.parent / "supporting" / "table5b.notes.md")
    assert (tmp_path / built).exists()
    assert files(installed) == before


@pytest.mark.ray
@pytest.mark.soak
@pytest.mark.timeout(1800)  # uv may have to download torch
def test_a_sweep_in_an_empty_environment(installed: Path, tmp_path: Path) -> None:
    """Check that the dependencies include every package that a sweep needs, from the training to the page."""
    ours = ("HARNESS_", "RAY_", "MLFLOW_", "PROFILE", "PYTHON", "VIRTUAL_ENV")
    environment = {
        name: value for name, value in os.environ.items() if not name.startswith(ours)
    } | RAY_TEST_ENVIRONMENT

    def execute(*words: str | Path) -> None:
        done = subprocess.run(words, cwd=tmp_path, env=environment, capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stdout + done.stderr

    versions = re.findall(r"^\w[^\\\n]+", (CHECKOUT / "requirements.lock").read_text(), re.MULTILINE)
    (tmp_path / "versions.txt").write_text("\n".join(versions))
    (wheel,) = installed.glob("*.whl")
    uv = Path(sys.executable).with_name("uv")
    execute(uv, "venv", "--python", sys.executable, "venv")
    execute(uv, "pip", "install", "--python", "venv/bin/python", "--constraint", "versions.txt", wheel)
    short = ["--set", "schedule.epochs=3", "--set", "evaluate.epochs=2"]
    execute("venv/bin/harness", "sweep", "byol_r50_300ep", "--grid", "objective.tau_base=0.9", *short, "--name", "a")
    folder = tmp_path / ".harness" / "experiments" / "a"
    rows = csv.DictReader((folder / "supporting" / "a.details.csv").read_text().splitlines())
    assert [row["status"] for row in rows if row["cell"] == "tau_base0.9"] == ["complete", "complete"]
    assert {Path("index.html"), Path("a.svg")} < files(folder)
    shutil.rmtree(tmp_path / "venv")  # pytest would keep these gigabytes
