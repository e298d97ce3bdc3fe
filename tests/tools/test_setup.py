"""Check the script of `make setup`."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest
from packaging.requirements import Requirement
from packaging.specifiers import SpecifierSet

from harness.core.lease import hold_packages
from tests.support import CHECKOUT

# In place of uv: keep the file that would be installed, name some installed packages, and note which are removed.
UV = """case $2 in
  install) if [ "${*: -2:1}" = -r ]; then cp "${*: -1}" requested; fi ;;
  freeze) printf '%s\\n' numpy==2 nvidia-nccl-cu13==2 torch==2 ;;
  uninstall) echo "${*:6}" >removed ;;
esac"""


def read_lock_file(lock: Path) -> dict[str, SpecifierSet]:
    """Return the versions in a lock file that apply to this platform."""
    versions = {}
    for line in lock.read_text().splitlines():
        if line[:1].isalnum():
            requirement = Requirement(line.rstrip(" \\"))
            if requirement.marker is None or requirement.marker.evaluate():
                versions[requirement.name] = requirement.specifier
    return versions


def run_setup(folder: Path, **variables: str) -> subprocess.CompletedProcess[str]:
    """Run a copy of the script that installs nothing."""
    shutil.copytree(CHECKOUT / "tools", folder / "tools", dirs_exist_ok=True)
    shutil.copy(CHECKOUT / "requirements.lock", folder)
    programs = folder / ".venv" / "bin"
    programs.mkdir(parents=True, exist_ok=True)
    for name, body in {"python": "", "uv": UV}.items():
        (programs / name).write_text(f"#!/usr/bin/env bash\n{body}\n")
        (programs / name).chmod(0o755)
    environment = {"PATH": f"{programs}:{os.environ['PATH']}", "HARNESS_PYTHON": "true", "HARNESS_WITHOUT_FFCV": "1"}
    command = ["bash", str(folder / "tools" / "setup.sh")]
    return subprocess.run(command, env=environment | variables, capture_output=True, text=True, check=False)


def requested_cuda(folder: Path) -> list[str]:
    """Return the major versions of CUDA for which the script has asked uv to install cuDNN."""
    return re.findall(r"^nvidia-cudnn-cu(\d+)==", (folder / "requested").read_text(), re.MULTILINE)


def test_the_setup_checks_every_hash() -> None:
    """Check that `make setup` verifies the hash of every package that it installs, including uv and setuptools."""
    lines = (CHECKOUT / "tools" / "setup.sh").read_text().splitlines()
    installs = [line for line in lines if "pip install" in line]
    assert len(installs) == 3
    assert all("--require-hashes" in line or line.endswith("--no-deps --editable .") for line in installs)
    (constraint,) = (
        number for number, line in enumerate(lines) if "export UV_BUILD_CONSTRAINT=requirements.lock" in line
    )
    assert constraint < lines.index(installs[1])
    for file, tool in ((CHECKOUT / "tools" / "uv.txt", "uv"), (CHECKOUT / "requirements.lock", "setuptools")):
        assert re.search(rf"^{tool}==\S+ \\\n    --hash=sha256:", file.read_text(), re.MULTILINE), tool


@pytest.mark.parametrize(("variables", "cuda"), [({}, "12"), ({"HARNESS_TORCH": "newest"}, "13")])
def test_torch_is_built_for_cuda_12_unless_the_newest_is_asked_for(
    tmp_path: Path, variables: dict[str, str], cuda: str
) -> None:
    ended = run_setup(tmp_path, **variables)
    assert ended.returncode == 0, ended.stderr
    assert requested_cuda(tmp_path) == [cuda]
    names = re.findall(r"^(torch|torchvision|triton|ray|ffcv)==", (tmp_path / "requested").read_text(), re.MULTILINE)
    assert sorted(names) == ["ray", "torch", "torchvision", "triton"]


def test_a_chosen_torch_is_kept_until_another_is_chosen(tmp_path: Path) -> None:
    run_setup(tmp_path, HARNESS_TORCH="newest")
    (tmp_path / "removed").unlink()
    run_setup(tmp_path)
    assert requested_cuda(tmp_path) == ["13"]
    assert "HARNESS_TORCH=cuda11 is unknown" in run_setup(tmp_path, HARNESS_TORCH="cuda11").stderr
    assert not (tmp_path / "removed").exists()
    run_setup(tmp_path, HARNESS_TORCH="cuda12")
    assert requested_cuda(tmp_path) == ["12"]
    assert (tmp_path / "removed").read_text().split() == ["nvidia-nccl-cu13", "torch"]


def test_the_default_of_an_earlier_version_is_replaced(tmp_path: Path) -> None:
    (tmp_path / ".venv").mkdir()
    (tmp_path / ".venv" / "torch").write_text("cuda13\n")
    run_setup(tmp_path)
    assert requested_cuda(tmp_path) == ["12"]
    assert (tmp_path / "removed").read_text().split() == ["nvidia-nccl-cu13", "torch"]


def test_the_newest_torch_is_allowed_and_has_hashes(tmp_path: Path) -> None:
    run_setup(tmp_path, HARNESS_TORCH="newest")
    own = (CHECKOUT / "tools" / "torch" / "newest.txt").read_text()
    shared, found, _ = (tmp_path / "requested").read_text().partition(own)
    assert found
    assert not set(re.findall(r"^\S+==", own, re.MULTILINE)) & set(re.findall(r"^\S+==", shared, re.MULTILINE))
    assert not re.search(r"^\S.*\n(?!    --hash=sha256:)|://", own, re.MULTILINE)
    pinned = read_lock_file(tmp_path / "requested")
    for line in tomllib.loads((CHECKOUT / "pyproject.toml").read_text())["project"]["dependencies"]:
        wanted = Requirement(line)
        assert wanted.specifier.contains(str(pinned[wanted.name]).removeprefix("==")), line


def test_no_package_is_replaced_under_a_running_command(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    run_setup(tmp_path)
    (tmp_path / "requested").unlink()
    monkeypatch.setattr(sys, "prefix", str(tmp_path / ".venv"))
    with hold_packages():
        assert run_setup(tmp_path).returncode == 0
        assert not (tmp_path / "requested").exists()
    run_setup(tmp_path)
    assert (tmp_path / "requested").exists()


def test_a_failing_conda_leaves_a_setup_without_ffcv(tmp_path: Path) -> None:
    """Check that the setup names the log, installs all other packages, and tries again the next time."""
    for _ in range(2):
        ended = run_setup(tmp_path, HARNESS_WITHOUT_FFCV="", HARNESS_CONDA="false")
        assert ended.returncode == 0, ended.stderr
        assert ".venv/conda.log" in ended.stdout
        assert {"ffcv", "ray"} & read_lock_file(tmp_path / "requested").keys() == {"ray"}


def test_tables_do_not_install_the_packages_for_tests() -> None:
    """Check that the packages for tests have their own lock, which replaces no package under a running command."""
    tables, tests = (read_lock_file(CHECKOUT / name).keys() for name in ("requirements.lock", "tests/requirements.txt"))
    assert {"pytest", "mypy", "kubernetes-validate"} <= tests
    assert not tables & tests
    assert "opencv-python" not in tables | tests, "it cannot be imported on a node without libGL"
