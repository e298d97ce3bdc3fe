"""Test what `make` installs and when, with programs in the place of uv and Python that install nothing."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
import tomllib
from importlib import metadata
from pathlib import Path

import pytest
from packaging.requirements import Requirement
from packaging.specifiers import SpecifierSet
from packaging.utils import canonicalize_name

from harness import Study
from harness.config.experiment import table_ids
from harness.core.lease import hold_packages
from harness.planning.estimate import announce_work
from tests.support import CHECKOUT
from tests.support.messages import mentions

pytestmark = pytest.mark.usefixtures("elsewhere")

# In place of uv: name some installed packages, and note which packages are requested and which are removed.
UV = """case $2 in
  install)
    [ "${*: -2:1}" = -r ] || exit 0
    packages=$(cat "${*: -1}")
    [[ "$*" != *"${UNREACHABLE:-nothing}"* ]] || exit 1
    [[ "$*" != *--target* ]] || exit 0
    if [[ "$*" = *--require-hashes* ]]; then echo "$packages" >>requested; else echo "$packages" >>unhashed; fi ;;
  freeze) printf '%s\\n' numpy==2 nvidia-nccl-cu13==2 torch==2 ;;
  uninstall) echo "${*:6}" >removed ;;
esac"""
UNAME = 'if [ "$1" = -s ]; then echo "${SYSTEM% *}"; else echo "$SYSTEM"; fi'
PC, ARM_SERVER, MAC = "Linux x86_64", "Linux aarch64", "Darwin arm64"
PLATFORMS = {
    PC: {"sys_platform": "linux", "platform_machine": "x86_64"},
    ARM_SERVER: {"sys_platform": "linux", "platform_machine": "aarch64"},
    MAC: {"sys_platform": "darwin", "platform_machine": "arm64"},
}


def read_lock_file(lock: Path, system: str = PC) -> dict[str, SpecifierSet]:
    """Return the versions in a lock file that apply to a platform."""
    versions = {}
    for line in lock.read_text().splitlines():
        if line[:1].isalnum():
            requirement = Requirement(line.rstrip(" \\"))
            if requirement.marker is None or requirement.marker.evaluate(PLATFORMS[system]):
                versions[requirement.name] = requirement.specifier
    return versions


def run_make(folder: Path, *words: str, **variables: str) -> subprocess.CompletedProcess[str]:
    """Run make in a copy of the files that it needs to install."""
    if not (folder / "Makefile").exists():
        shutil.copytree(CHECKOUT / "tools", folder / "tools")
        for name in ("Makefile", "requirements.lock", "pyproject.toml"):
            shutil.copy(CHECKOUT / name, folder)
    for log in ("requested", "unhashed", "removed"):
        (folder / log).write_text("")
    programs = folder / ".venv" / "bin"
    programs.mkdir(parents=True, exist_ok=True)
    for name, body in {"python": "", "harness": "", "uv": UV, "uname": UNAME}.items():
        (programs / name).write_text(f"#!/usr/bin/env bash\n{body}\n")
        (programs / name).chmod(0o755)
    # A conda that fails keeps the scripts from calling apt-get.
    environment = {"PATH": f"{programs}:{os.environ['PATH']}", "HARNESS_PYTHON": "true", "HARNESS_CONDA": "false"}
    environment["SYSTEM"] = PC
    command = ["make", *words]
    return subprocess.run(command, cwd=folder, env=environment | variables, capture_output=True, text=True, check=False)


def installs_ffcv(folder: Path, *words: str) -> bool:
    ended = run_make(folder, "--dry-run", *words)
    assert ended.returncode == 0, ended.stderr
    return "tools/ffcv.sh" in ended.stdout


def requested_cuda(folder: Path, system: str = PC) -> list[str]:
    """Return the major versions of CUDA for which the script has asked uv to install cuDNN."""
    return re.findall(r"nvidia-cudnn-cu(\d+)", " ".join(read_lock_file(folder / "requested", system)))


@pytest.mark.parametrize(
    ("system", "choice", "cuda"),
    [(PC, "", ["12"]), (PC, "newest", ["13"]), (ARM_SERVER, "", ["13"]), (ARM_SERVER, "cpu", []), (MAC, "", [])],
)
def test_each_platform_gets_its_torch_with_hashes(tmp_path: Path, system: str, choice: str, cuda: list[str]) -> None:
    ended = run_make(tmp_path, "setup", SYSTEM=system, HARNESS_TORCH=choice)
    assert ended.returncode == 0, ended.stderr
    assert requested_cuda(tmp_path, system) == cuda
    names = re.findall(r"^(torch|torchvision|ray|ffcv)==", (tmp_path / "requested").read_text(), re.MULTILINE)
    assert sorted(names) == ["ray", "torch", "torchvision"]
    assert not (tmp_path / "unhashed").read_text()


def test_the_cpu_build_leaves_out_cuda_and_only_its_two_packages_lack_hashes(tmp_path: Path) -> None:
    assert run_make(tmp_path, "setup", HARNESS_TORCH="cpu").returncode == 0
    locked = read_lock_file(CHECKOUT / "requirements.lock")
    unhashed = (tmp_path / "unhashed").read_text().split()
    assert unhashed == [f"{name}{locked[name]}+cpu" for name in ("torch", "torchvision")]
    left_out = locked.keys() - read_lock_file(tmp_path / "requested").keys()
    cuda = {name for name in locked if name.startswith(("nvidia-", "cuda-"))}
    assert left_out == {"torch", "torchvision", "triton", "ffcv"} | cuda


def test_a_mac_gets_neither_ffcv_nor_opencv(tmp_path: Path) -> None:
    assert run_make(tmp_path, "setup", SYSTEM=MAC).returncode == 0
    assert "opencv-python-headless" not in read_lock_file(tmp_path / "requested", MAC)
    assert not (tmp_path / ".venv" / "conda.log").exists()


def test_a_chosen_torch_is_kept_until_another_is_chosen(tmp_path: Path) -> None:
    run_make(tmp_path, "setup", HARNESS_TORCH="newest")
    run_make(tmp_path, "setup")
    assert requested_cuda(tmp_path) == ["13"]
    assert not (tmp_path / "removed").read_text()
    run_make(tmp_path, "setup", HARNESS_TORCH="cuda12")
    assert requested_cuda(tmp_path) == ["12"]
    assert (tmp_path / "removed").read_text().split() == ["nvidia-nccl-cu13", "torch"]


@pytest.mark.parametrize(
    ("choice", "variables"),
    [("cpu", {"UNREACHABLE": "--torch-backend"}), ("cuda11", {}), ("cuda12", {"SYSTEM": ARM_SERVER})],
    ids=["failed download", "unknown", "not built for ARM"],
)
def test_an_unavailable_torch_leaves_the_environment_intact(
    tmp_path: Path, choice: str, variables: dict[str, str]
) -> None:
    run_make(tmp_path, "setup", HARNESS_TORCH="newest")
    ended = run_make(tmp_path, "setup", HARNESS_TORCH=choice, **variables)
    assert ended.returncode == 2
    assert mentions(ended.stderr, f"HARNESS_TORCH={choice}")
    assert not (tmp_path / "removed").read_text()
    assert (tmp_path / ".venv" / "ready").exists()
    assert (tmp_path / ".venv" / "torch").read_text().strip() == "newest"


def test_the_newest_torch_is_allowed_and_has_hashes(tmp_path: Path) -> None:
    run_make(tmp_path, "setup", HARNESS_TORCH="newest")
    own = (CHECKOUT / "tools" / "torch" / "newest.txt").read_text()
    _, found, shared = (tmp_path / "requested").read_text().partition(own)
    assert found
    assert not set(re.findall(r"^\S+==", own, re.MULTILINE)) & set(re.findall(r"^\S+==", shared, re.MULTILINE))
    assert not re.search(r"^\S.*\n(?!    --hash=sha256:)|://", own, re.MULTILINE)
    pinned = read_lock_file(tmp_path / "requested")
    for line in tomllib.loads((CHECKOUT / "pyproject.toml").read_text())["project"]["dependencies"]:
        wanted = Requirement(line)
        assert wanted.specifier.contains(str(pinned[wanted.name]).removeprefix("==")), line


def test_no_package_is_replaced_under_a_running_command(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    run_make(tmp_path, "setup")
    monkeypatch.setattr(sys, "prefix", str(tmp_path / ".venv"))
    with hold_packages():
        assert run_make(tmp_path, "setup").returncode == 0
        assert not (tmp_path / "requested").read_text()
    run_make(tmp_path, "setup")
    assert (tmp_path / "requested").read_text()


def test_tables_do_not_install_the_packages_for_tests() -> None:
    tables, tests = (read_lock_file(CHECKOUT / name).keys() for name in ("requirements.lock", "tests/requirements.txt"))
    assert {"pytest", "mypy", "kubernetes-validate"} <= tests
    assert not tables & tests
    assert "opencv-python" not in tables | tests, "it cannot be imported on a node without libGL"


def test_every_other_package_is_installed_by_its_hash() -> None:
    for name in ("Makefile", "tools/setup.sh", "tools/ffcv.sh", "tools/conda_ffcv.sh", "cluster/docker/Dockerfile"):
        installs = re.findall(r"pip install.*", (CHECKOUT / name).read_text())
        assert installs, name
        for command in installs:
            assert "--require-hashes" in command or "--editable ." in command or "--torch-backend" in command, name


@pytest.mark.ffcv
def test_uv_knows_the_requirements_of_ffcv_without_building_it() -> None:
    settings = tomllib.loads((CHECKOUT / "pyproject.toml").read_text())["tool"]["uv"]
    (declared,) = settings["dependency-metadata"]
    assert declared["version"] == metadata.version("ffcv")
    required = {canonicalize_name(Requirement(line).name) for line in metadata.requires("ffcv")}
    assert {*declared["requires-dist"], *settings["exclude-dependencies"]} == required


def test_ffcv_is_tried_once_when_it_is_first_needed_and_again_only_on_request(tmp_path: Path) -> None:
    tried = []
    for target in ("table5b", "table3", "table3", "setup"):
        ended = run_make(tmp_path, target)
        assert ended.returncode == 0, ended.stderr
        tried.append(".venv/conda.log" in ended.stderr)
    assert tried == [False, True, False, True]


@pytest.mark.parametrize(
    "words",
    ["table5b PROFILE=imagenet", "table5b SUBMIT=1", "table5b SET=data.dataset=pets", "tables", "smoke-test-table3"],
)
def test_ffcv_is_installed_before_jpeg_files_may_be_read(tmp_path: Path, words: str) -> None:
    assert installs_ffcv(tmp_path, *words.split())


@pytest.mark.slow
def test_only_tables_and_figures_on_the_digits_go_without_ffcv(tmp_path: Path) -> None:
    for target in ("figures", *(f"table{table}" for table in table_ids())):
        datasets = {run.dataset for run in Study(target).plan().plan.runs}
        assert installs_ffcv(tmp_path, target) == (datasets != {"digits"}), target


def test_a_table_is_not_made_with_one_seed_when_seeds_was_misspelt(tmp_path: Path) -> None:
    ended = run_make(tmp_path, "--dry-run", "table5b", "SEED=3")
    assert ended.returncode == 2
    assert "SEEDS" in ended.stderr


def test_a_run_that_reads_jpeg_files_without_ffcv_says_so(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("harness.planning.estimate.find_spec", lambda _name: None)
    for target, is_said in (("table5b", False), ("table4a", True)):
        said: list[str] = []
        announce_work(Study(target).plan().plan, said.append)
        assert any("FFCV" in line for line in said) == is_said
