"""Check that the log of a run has the output of all ranks, and never disturbs the run."""

from __future__ import annotations

import sys
from pathlib import Path

import pytest

from harness.execution.run import RunLog


def test_output_is_shown_and_kept(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    path = tmp_path / "run.log"
    for rank in range(2):
        with RunLog(path, rank).copy_output():
            print("loss", rank)
            kept = sys.stderr
            kept.write("no end")
        kept.write(" of a later run\n")
    assert path.read_text() == "loss 0\nno end\n[rank 1] loss 1\n[rank 1] no end\n"
    assert capsys.readouterr() == ("loss 0\nloss 1\n", 2 * "no end of a later run\n")


def test_a_log_that_cannot_be_written_is_no_error(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    with RunLog(tmp_path, 0).copy_output():
        print("shown")
    assert capsys.readouterr().out == "shown\n"
