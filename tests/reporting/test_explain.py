"""Check the output of `harness explain`: the runs, results and specs of a cell."""

import json
from dataclasses import asdict
from pathlib import Path

from harness.config.expansion.expand import expand_table
from harness.reporting.explain import explain_cell, format_details, format_results
from harness.tracking.records import Record, RunsFolder
from harness.tracking.results import Results
from tests.support.memory_store import MemoryStore, make_record
from tests.support.messages import mentions


def test_a_partly_finished_cell_is_explained_as_json_and_as_text(tmp_path: Path) -> None:
    runs = RunsFolder(tmp_path / "runs")
    table_spec = expand_table("5b", "laptop", 2, "byol")
    done = table_spec.cell_seeds[0]
    for key, kind, results in (
        (done.encoder_key, "pretrain", {"pretrain.loss": 0.5}),
        (done.evaluation_key, "linear", {"linear_imagenet.top1": 90.0}),
    ):
        record = Record(
            key=key,
            kind=kind,
            state="done",
            spec={},
            commit="c0ffee",
            environment={"torch": "2"},
            started_unix_s=1.0,
            ended_unix_s=2.0,
            results=results,
            flags={"collapsed": False},
        )
        runs.write(record)
    facts = explain_cell(table_spec, "byol", Results(runs))
    assert json.loads(json.dumps(facts)) == json.loads(json.dumps(facts, default=str)), (
        "all values must have JSON types"
    )
    assert (facts["cell"], facts["profile"]) == ("table5b:byol", "laptop")
    assert json.loads(json.dumps(facts["encoder"])) == json.loads(json.dumps(asdict(done.encoder)))
    first, second = facts["seeds"]
    assert (first["state"], second["state"]) == ("done", "pending")
    assert first["runs"]["evaluation"]["results"] == {"linear_imagenet.top1": 90.0}
    assert first["runs"]["encoder"]["commit"] == "c0ffee"
    assert first["runs"]["encoder"]["flags"] == {"collapsed": False}
    unfinished = second["runs"]["encoder"]
    assert unfinished["key"] == table_spec.cell_seeds[1].encoder_key
    assert "state" not in unfinished
    text = "\n".join([*format_results(facts), *format_details(facts)])
    title, finished, pending, *_ = text.splitlines()  # the numbers come first
    assert mentions(title, "table5b:byol", "laptop")
    assert mentions(finished, 0, done.evaluation_key, "linear.top1", 90)
    assert mentions(pending, 1, table_spec.cell_seeds[1].evaluation_key, "pending")
    assert mentions(text, done.encoder_key, "linear.top1: 90", "tau_base: 0.9515")


def test_a_supervised_training_has_no_separate_evaluation(tmp_path: Path) -> None:
    table_spec = expand_table("9", "laptop", 1, "supervised_50x1")
    store = MemoryStore()
    (cell_seed,) = table_spec.cell_seeds
    store.records[cell_seed.encoder_key] = make_record(cell_seed.encoder_key, "done", {"pretrain.top1": 99.0}, {})
    facts = explain_cell(table_spec, "supervised_50x1", store)
    (seed,) = facts["seeds"]
    assert seed["state"] == "done"
    assert list(seed["runs"]) == ["encoder"]
    assert seed["runs"]["encoder"]["results"] == {"pretrain.top1": 99.0}
    assert "evaluation" not in facts
    assert "\n".join(format_details(facts)).count("pretrain.top1: 99") == 1
