"""Test how `harness doctor` checks installed packages and the Python version."""

from __future__ import annotations

import importlib.metadata
from pathlib import Path

import pytest

from harness.launch.doctor import packages as subject
from harness.launch.doctor.packages import check_packages, check_python_version, read_lock_file
from tests.support import CHECKOUT


@pytest.fixture
def lock(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Return the path of a lock file for the test."""
    monkeypatch.setattr(subject, "project_root", lambda: tmp_path)
    return tmp_path / "requirements.lock"


def test_the_lock_file_is_read_completely() -> None:
    """Check that the lock file is read completely, since a skipped line would never be noticed."""
    found = read_lock_file(CHECKOUT / "requirements.lock")
    assert {"torch", "ray", "mlflow", "numpy", "ffcv"} <= found.keys()
    assert "pywin32" not in found, "pywin32 is only for Windows"
    assert all(str(pin).startswith("==") for pin in found.values())
    lines = (CHECKOUT / "requirements.lock").read_text().splitlines()
    named = {line.partition("==")[0] for line in lines if "==" in line and not line.startswith((" ", "#"))}
    assert found.keys() <= named
    assert len(found) > 0.9 * len(named), "too many packages were left out as being for other platforms"


def test_a_build_label_is_no_difference(lock: Path) -> None:
    """Check that a build label such as 2.11.0+cpu does not count as a difference, and that FFCV is optional."""
    installed = {name: importlib.metadata.version(name).partition("+")[0] for name in ("numpy", "torch")}
    lines = [f"{name}=={version} \\\n    --hash=sha256:00" for name, version in installed.items()]
    lock.write_text("\n".join([*lines, "ffcv==0.0.1", "gone==1.0 ; sys_platform == 'win32'"]))
    found = check_packages()
    assert (found.state, found.found) == ("ok", "3 match requirements.lock")


def test_different_and_missing_packages_are_named(lock: Path) -> None:
    """Check that packages that are missing or have the wrong version are named, up to eight of them."""
    numpy = importlib.metadata.version("numpy")
    lock.write_text("numpy==1.0 \\\n    --hash=sha256:00\nno-such-package==3.2")
    found = check_packages()
    assert (found.state, found.remedy) == ("warn", subject.SETUP_REMEDY)
    assert found.found == f"2 of 2 differ from requirements.lock: numpy {numpy}, not 1.0, no-such-package is missing"
    lock.write_text("\n".join(f"no-such-package-{number}==1" for number in range(20)))
    assert check_packages().found.endswith("no-such-package-7 is missing and 12 more")


def test_a_missing_lock_file(lock: Path) -> None:
    """Check that `harness doctor` only warns if the lock file is missing, as with an installed wheel."""
    assert not lock.exists()
    assert check_packages().state == "warn"


def test_the_version_of_python(monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that the Python version that runs this test is accepted, and that versions before 3.11 are rejected."""
    assert check_python_version().state == "ok"
    monkeypatch.setattr(subject.platform, "python_version", lambda: "3.10.14")
    found = check_python_version()
    assert found.state == "fail"
    assert found.found.startswith("3.10.14 is not supported (")
    assert "HARNESS_PYTHON" in found.remedy


def test_another_locked_torch_is_no_difference(lock: Path) -> None:
    """Check that a torch from tools/torch/ is compared with its own file, and that CUDA 13 is then not missed."""
    lock.write_text("torch==1.0\nnvidia-absent-cu13==1.0\n")
    folder = lock.parent / "tools" / "torch"
    folder.mkdir(parents=True)
    (folder / "cuda12.txt").write_text(f"torch=={importlib.metadata.version('torch')}\n")
    (folder / "oldest.txt").write_text("torch==0.1\n")
    found = check_packages()
    assert (found.state, found.found) == ("ok", "1 match requirements.lock with tools/torch/cuda12.txt")
