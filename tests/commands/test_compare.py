"""Test how `harness compare` shows the differences between two results files."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from harness.cli import main
from harness.config.expand import expand_table
from harness.specs.base import Spec
from harness.specs.run_key import run_key, to_json_value
from harness.tracking.record import Record
from harness.tracking.results_file import write_results_file
from tests.support.sample_report import InMemoryResults


def _record(spec: Spec, state: str = "done", **results: float) -> Record:
    facts: dict[str, Any] = {"state": state, "commit": "c", "environment": {}, "started_unix_s": 0.0}
    return Record(key=run_key(spec), kind=spec.kind, spec=to_json_value(spec), results=results, **facts)


def exported(path: Path, cells: dict[str, tuple[float, ...]]) -> Path:
    """Write a results file with the accuracy of each seed, by cell of Table 5b."""
    held = InMemoryResults()
    for cell, accuracies in cells.items():
        for replicate, accuracy in zip(expand_table("5b", "laptop", cell=cell).replicates, accuracies, strict=False):
            held.add(_record(replicate.subject))
            held.add(_record(replicate.evaluation, "done", **{"linear_imagenet.top1": accuracy}))
    write_results_file(path, held, held.records, "c0ffee")
    return path


def test_two_files_are_compared(tmp_path: Path, capfd: pytest.CaptureFixture[str]) -> None:
    """Check means, difference and interval of a cell that both files have; its interval was computed with scipy."""
    first = exported(tmp_path / "a.json", {"byol": (90.0, 91.0, 92.0), "simclr": (80.0,)})
    second = exported(tmp_path / "b.json.gz", {"byol": (92.0, 93.0, 95.5)})
    assert main(["compare", str(first), str(second), "5b"]) == 0
    _, head, line, rest = capfd.readouterr().out.splitlines()
    assert head.split() == ["cell", "metric", "first", "second", "difference", "90", "%", "interval", "seeds"]
    assert line.split(maxsplit=5) == [
        "table5b:byol",
        "linear_imagenet.top1",
        "91.0",
        "93.5",
        "2.5",
        "-0.3 to 5.3   3, 3",
    ]
    assert rest == "1 more number is in only one of the files"


def test_a_number_that_is_absent_because_it_diverged(tmp_path: Path, capfd: pytest.CaptureFixture[str]) -> None:
    """Check that a detection that diverged in one file keeps its row, although AP50 has no chance level."""
    (replicate,) = expand_table("4a", "laptop", cell="byol_detection").replicates
    for state, results in (("done", {"detection.ap50": 30.0}), ("diverged", {})):
        held = InMemoryResults()
        held.add(_record(replicate.subject))
        held.add(_record(replicate.evaluation, state, **results))
        write_results_file(tmp_path / f"{state}.json", held, held.records, "c0ffee")
    done, diverged = str(tmp_path / "done.json"), str(tmp_path / "diverged.json")
    for files, numbers in (((done, diverged), "30.0 -- ‡ - - 1, 0"), ((diverged, done), "-- ‡ 30.0 - - 0, 1")):
        assert main(["compare", *files, "4a"]) == 0
        _, _, row, *notes = capfd.readouterr().out.splitlines()
        assert " ".join(row.split()) == f"table4a:byol_detection detection.ap50 {numbers}"
        assert " ".join(notes).startswith("‡ diverged")
        assert "only one of the files" not in " ".join(notes)


def test_a_comparison_to_share(tmp_path: Path) -> None:
    """Check that --out writes a Markdown table, which does not reveal the folders of the files."""
    first = exported(tmp_path / "a.json", {"byol": (90.0, 91.0, 92.0)})
    second = exported(tmp_path / "b.json", {"byol": (92.0, 93.0, 95.5)})
    assert main(["compare", str(first), str(second), "5b", "--out", str(tmp_path / "both.md")]) == 0
    title, _, head, rule, row = (tmp_path / "both.md").read_text().splitlines()
    assert title.startswith("first: a.json, second: b.json,")
    assert row == "| table5b:byol | linear_imagenet.top1 | 91.0 | 93.5 | 2.5 | -0.3 to 5.3 | 3, 3 |"
    assert head.count("|") == rule.count("|") == row.count("|")


def test_files_that_cannot_be_compared(tmp_path: Path, capfd: pytest.CaptureFixture[str]) -> None:
    """Check that files without common results, and damaged files, give an error of one line."""
    first = exported(tmp_path / "a.json", {"byol": (90.0,)})
    second = exported(tmp_path / "b.json", {"simclr": (80.0,)})
    assert main(["compare", str(first), str(second), "5b"]) == 2
    assert "have no results in common for these tables at profile laptop" in capfd.readouterr().err
    second.write_text("{")
    assert main(["compare", str(first), str(second), "5b"]) == 2
    (line,) = capfd.readouterr().err.splitlines()
    assert "b.json:1: not valid JSON" in line
