"""Test `harness clean`, which removes files only after confirmation."""

from __future__ import annotations

import errno
import shutil
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

from harness.cli import main
from harness.config.expand import expand_table
from harness.tracking.record import Record
from harness.tracking.results_file import ResultsFile
from tests.support.memory_store import MemoryStore


def clean(*options: str) -> None:
    assert main(["clean", *options]) == 0


def test_without_a_terminal_nothing_is_removed(
    home_with_garbage: tuple[Path, Path], capsys: pytest.CaptureFixture[str]
) -> None:
    """Check that without a terminal files are only listed, and that `--yes` keeps runs of other checkouts."""
    spent, other = home_with_garbage
    clean()
    told = capsys.readouterr().out
    assert f"{spent}  (the run is done)" in told
    assert str(other) not in told
    assert "(1, 1.0 MB); `harness clean --runs`" in told
    assert spent.exists()
    clean("--yes")
    assert (spent.exists(), other.exists()) == (False, True)
    clean("--runs", "--yes")
    assert other.exists(), "results are deleted only when named"
    clean("--runs", other.name, "--yes")
    assert not other.exists()


@pytest.mark.parametrize(("answer", "stays"), [("", True), ("no", True), ("y", False), ("Yes", False)])
def test_files_are_removed_only_after_a_yes(
    home_with_garbage: tuple[Path, Path], monkeypatch: pytest.MonkeyPatch, answer: str, stays: bool
) -> None:
    """Check that files are removed only if the user answers yes."""
    spent, other = home_with_garbage
    asked: list[str] = []
    monkeypatch.setattr(sys.stdin, "isatty", lambda: True)
    monkeypatch.setattr("builtins.input", lambda question: asked.append(question) or answer)
    clean()
    assert asked == ["Delete everything listed, 1.0 MB? [y/N] "]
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
    assert main(["clean", "--runs", other.name, "--yes"]) == 2
    problem = f"1 of 2 could not be deleted, such as {spent} (Read-only file system); run this command as a user, "
    assert capsys.readouterr().err.startswith(f"harness: {problem}")
    assert (spent.exists(), other.exists()) == (True, False)


def test_more_seeds_than_declared(
    home_with_garbage: tuple[Path, Path],
    write: Callable[..., Record],
    monkeypatch: pytest.MonkeyPatch,
    tmp_path: Path,
    capsys: pytest.CaptureFixture[str],
) -> None:
    """Check that runs of additional seeds, as made with SEEDS=5, belong to their table.

    `harness clean --runs` does not list runs of additional seeds, and `harness export results` exports them.
    """
    _, other = home_with_garbage
    keys = {
        write(spec, "done").key
        for one in expand_table("5b", "laptop", 5, "byol").replicates
        for spec in one.specs.values()
    }
    clean("--runs")
    named = [line for line in capsys.readouterr().out.splitlines() if "no table of this checkout names it" in line]
    assert [str(other) in line for line in named] == [True]
    monkeypatch.setattr("harness.study.export.open_tracking_store", lambda _uri: MemoryStore())
    assert main(["export", "results", "--out", str(tmp_path / "results.json")]) == 0
    assert set(ResultsFile(tmp_path / "results.json").keys()) == keys | {other.name}
    assert len(keys) == 10
