"""Check that each mark of a number reaches the notes and the CSV file, and either the table or the terminal."""

import csv
import html
import json
import math
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

import harness
from harness.cli import main
from harness.config.expansion.expand import expand_table
from harness.reporting.formats.notes import MEANINGS
from harness.tracking.records import Record, RunsFolder, write_spec
from tests.support.messages import mentions
from tests.support.yaml_files import edit_yaml

TOP1, TOP5 = "linear_imagenet.top1", "linear_imagenet.top5"
# what the record of a seed's evaluation must say for each mark; study/test_winners.py has the marks from curves
CAUSES: dict[str, dict[str, Any]] = {
    "collapsed": {},
    "diverged": {"state": "diverged", "results": {}},
    "not_finite": {"results": {TOP1: math.nan}},
    "trivial": {"flags": {f"trivial.{TOP1}": True}},
    "grid_edge": {"flags": {"grid_edge": True}},
}


@pytest.fixture
def marked_home(
    own_checkout: Path,
    runs: RunsFolder,
    write_record: Callable[..., Record],
    monkeypatch: pytest.MonkeyPatch,
    without_mlflow: None,
) -> Path:
    """Record seeds of Table 5b's BYOL, each with one mark and the last with none; return the checkout."""
    monkeypatch.setenv("HARNESS_HOME", str(runs.path.parent))
    with edit_yaml(own_checkout / "experiments" / "tables" / "table5b.yaml") as table:
        table["seeds"] = list(range(len(CAUSES) + 1))
    with edit_yaml(own_checkout / "experiments" / "profiles" / "laptop.yaml") as profile:
        del profile["seeds"]
    for cell_seed, name in zip(expand_table("5b", "laptop", cell_id="byol").cell_seeds, [*CAUSES, ""], strict=True):
        write_spec(runs, cell_seed.encoder)
        write_record(cell_seed.encoder, "done", flags={"collapsed": name == "collapsed"})
        write_record(cell_seed.evaluation, **{"state": "done", "results": {TOP1: 80.0}, **CAUSES.get(name, {})})
    return own_checkout


def test_each_mark_reaches_the_terminal_and_all_files_of_a_report(
    marked_home: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    out = marked_home / "tables" / "built" / "laptop"
    assert main(["report", "all"]) == 0
    assert main(["report", "5b"]) == 0
    texts = [capfd.readouterr().out, *((out / name).read_text() for name in ("table5b.md", "index.html"))]
    assert "/table5b.notes.md" in texts[0]
    for text in texts:
        assert "(5/6) † 1/6 ‡ 1/6" in text
    assert "(5/6) $\\dagger$ 1/6 $\\ddagger$ 1/6" in (out / "table5b.tex").read_text()
    for text in (texts[2], (out / "supporting" / "table5b.notes.md").read_text()):
        for mark in CAUSES:
            assert any(mentions(line, MEANINGS[mark], "BYOL", 1, 6) for line in html.unescape(text).splitlines())
    for mark in ("not_finite", "trivial", "grid_edge"):
        assert any(mentions(line, MEANINGS[mark], "BYOL") for line in texts[0].splitlines())
    byol, *_ = csv.DictReader((out / "supporting" / "table5b.details.csv").read_text().splitlines())
    assert {mark: byol[mark] for mark in CAUSES} == dict.fromkeys(CAUSES, "1")


@pytest.mark.soak
def test_only_the_notes_mention_the_edge_of_an_untrained_encoders_probe(
    marked_home: Path, runs: RunsFolder, write_record: Callable[..., Record], capfd: pytest.CaptureFixture[str]
) -> None:
    cell_seed = expand_table("extras", "laptop", 1, "random_encoder").cell_seeds[0]
    write_spec(runs, cell_seed.encoder)
    write_record(cell_seed.evaluation, "done", results={TOP1: 80.0}, **CAUSES["grid_edge"])
    assert main(["report", "extras", "--seeds", "1"]) == 0
    assert MEANINGS["grid_edge"] not in capfd.readouterr().out
    (notes,) = marked_home.rglob("tableextras.notes.md")
    assert MEANINGS["grid_edge"] in notes.read_text()


@pytest.mark.usefixtures("marked_home")
def test_each_seed_has_its_own_mark_in_python() -> None:
    rows = harness.results("table5b").query("cell == 'byol' and metric == 'linear.top1'").set_index("seed")
    marks = []
    for _, row in rows.iterrows():
        marks.append([name for name in CAUSES if row[name]])
    one_mark_each = [[name] for name in CAUSES]
    assert marks == [*one_mark_each, []]


@pytest.mark.parametrize(("classes", "trivial"), [(5, False), (6, True)])
def test_top_5_of_five_classes_does_not_mark_the_seed(
    marked_home: Path,
    runs: RunsFolder,
    write_record: Callable[..., Record],
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
    classes: int,
    trivial: bool,
) -> None:
    """Check that all outputs agree on a good seed whose top-5 cannot be wrong; that number itself keeps its mark."""
    cell_seed = expand_table("5b", "laptop", cell_id="simclr").cell_seeds[0]
    write_spec(runs, cell_seed.encoder)
    write_record(cell_seed.encoder, "done")
    write_record(cell_seed.evaluation, "done", results={TOP1: 95.0, TOP5: 100.0}, flags={f"trivial.{TOP5}": True})
    monkeypatch.setattr("harness.reporting.explain.dataset_facts", lambda _name: SimpleNamespace(classes=classes))
    rows = harness.results("table5b").query("cell == 'simclr' and seed == 0").set_index("metric")
    assert list(rows["trivial"][["linear.top1", "linear.top5"]]) == [False, True]
    assert main(["explain", "table5b:simclr:0", "--json"]) == 0
    (seed,) = json.loads(capsys.readouterr().out)["seeds"]
    assert ("trivial" in seed["marks"]) == trivial
