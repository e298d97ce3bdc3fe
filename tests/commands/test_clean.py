"""Test `harness clean`, which removes files only after confirmation."""

import errno
import shutil
import sys
from pathlib import Path

import pytest

from harness.cli import main
from harness.launch.driver import driver_folder
from harness.planning.site import read_site
from tests.support.messages import mentions


def clean(*options: str) -> None:
    assert main(["clean", *options]) == 0


def test_without_a_terminal_nothing_is_removed(
    home_with_garbage: tuple[Path, Path], capsys: pytest.CaptureFixture[str]
) -> None:
    spent, other = home_with_garbage
    clean()
    told = capsys.readouterr().out
    assert mentions(told, spent, "done")
    assert str(other) not in told
    assert spent.exists()
    clean("--yes")
    assert (spent.exists(), other.exists()) == (False, True)
    clean(other.name)
    assert other.exists()
    clean(other.name, "--yes")
    assert not other.exists()


@pytest.mark.parametrize(("answer", "stays"), [("", True), ("no", True), ("y", False), ("Yes", False)])
def test_files_are_removed_only_after_a_yes(
    home_with_garbage: tuple[Path, Path], monkeypatch: pytest.MonkeyPatch, answer: str, stays: bool
) -> None:
    spent, other = home_with_garbage
    asked: list[str] = []
    monkeypatch.setattr(sys.stdin, "isatty", lambda: True)
    monkeypatch.setattr("builtins.input", lambda question: asked.append(question) or answer)
    clean()
    (question,) = asked
    assert mentions(question, "1.0 MB", "[y/N]")
    assert (spent.exists(), other.exists()) == (stays, True)


def test_files_that_cannot_be_removed_are_reported(
    home_with_garbage: tuple[Path, Path], monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """Check that files that cannot be removed are reported without a traceback, and that the others are removed."""
    spent, other = home_with_garbage
    remove = shutil.rmtree

    def refuse(path: Path) -> None:
        if path == spent:
            raise OSError(errno.EROFS, "Read-only file system")
        remove(path)

    monkeypatch.setattr(shutil, "rmtree", refuse)
    assert main(["clean", other.name, "--yes"]) == 2
    assert mentions(capsys.readouterr().err, 1, 2, spent, "Read-only file system")
    assert (spent.exists(), other.exists()) == (True, False)


def test_no_run_is_deleted_during_a_sweep(
    home_with_garbage: tuple[Path, Path], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(
        "harness.core.lease.HEARTBEAT_SECONDS", 0.05
    )  # the command waits for the sweep's next heartbeat
    _, other = home_with_garbage
    with driver_folder(read_site()):
        assert main(["clean", other.name, "--yes"]) == 2
    assert other.exists()
