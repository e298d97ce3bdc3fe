"""Check which commit a record names: that of the checkout from which the code is imported, installed or copied."""

from __future__ import annotations

import os
import shutil
import subprocess
from pathlib import Path

import pytest

from harness.tracking import code_version
from harness.tracking.code_version import current_commit


def test_the_commit_of_a_checkout(monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that a checkout's own commit takes precedence over HARNESS_COMMIT."""
    monkeypatch.setenv("HARNESS_COMMIT", "c0ffee")
    head = subprocess.run(
        ["git", "rev-parse", "HEAD"], cwd=Path(__file__).parent, capture_output=True, text=True, check=True
    )
    assert current_commit().removesuffix("+changes") == head.stdout.strip()


def test_the_checkout_of_another_user(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that the commit of another user's checkout is found, even if git ignores `-c safe.directory`."""
    old = tmp_path / "git"
    old.write_text(f'#!/bin/sh\n[ "$1" != -c ] || shift 2\nexec {shutil.which("git")} "$@"\n')
    old.chmod(0o755)
    head = current_commit()
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    monkeypatch.setenv("GIT_TEST_ASSUME_DIFFERENT_OWNER", "1")  # git then treats every folder as another user's
    refused = subprocess.run(["git", "status"], cwd=Path(__file__).parent, capture_output=True, text=True, check=False)
    assert "dubious ownership" in refused.stderr or "unsafe repository" in refused.stderr
    assert current_commit() == head != "unknown"


def test_the_commit_of_an_image(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that in a container image the commit is HARNESS_COMMIT, or `unknown` if this variable is not set."""
    monkeypatch.setattr(code_version, "PACKAGE_FOLDER", tmp_path / "harness")
    monkeypatch.setenv("HARNESS_COMMIT", "c0ffee")
    assert current_commit() == "c0ffee"
    monkeypatch.setenv("HARNESS_COMMIT", "")
    assert current_commit() == "unknown"


def test_the_commit_of_a_checkout_of_another_user(monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that the commit is found in a checkout owned by another user, as in a container."""
    monkeypatch.delenv("HARNESS_COMMIT", raising=False)
    named = current_commit()
    assert named != "unknown"
    monkeypatch.setenv("GIT_TEST_ASSUME_DIFFERENT_OWNER", "1")
    assert current_commit() == named
