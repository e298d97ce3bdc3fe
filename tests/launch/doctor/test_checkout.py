"""Test how `harness doctor` reports the commit of the checkout, and changes that are not committed."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest

from harness.launch.doctor.checkout import check_checkout
from harness.tracking import git_commit


@pytest.fixture
def root(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Return a folder that counts as the checkout of the imported code and has one file.

    Git does not look for a repository above it.
    """
    (tmp_path / "file").write_text("one")
    monkeypatch.setattr(git_commit, "PACKAGE_FOLDER", tmp_path / "harness")
    monkeypatch.setenv("GIT_CEILING_DIRECTORIES", str(tmp_path.parent))
    return tmp_path


def git(root: Path, *words: str) -> str:
    """Run a git command and return its output."""
    person = ("-c", "user.name=nobody", "-c", "user.email=nobody@cluster.example")
    return subprocess.run(["git", *person, *words], cwd=root, capture_output=True, text=True, check=True).stdout.strip()


def test_the_commit_uncommitted_changes_and_no_repository(root: Path) -> None:
    """Check what `harness doctor` reports without a git repository, at a clean commit, and with uncommitted changes."""
    assert check_checkout().state == "warn"
    assert "the commit is unknown" in check_checkout().found
    git(root, "init", "--quiet")
    git(root, "add", "file")
    git(root, "commit", "--quiet", "--message", "one")
    found = check_checkout()
    assert (found.state, found.found) == ("ok", f"commit {git(root, 'rev-parse', 'HEAD')[:12]}, unchanged")
    (root / "file").write_text("two")
    assert (check_checkout().state, check_checkout().remedy) == ("warn", "commit them")
