"""Check how results are collected if several fine-tuning runs are compared and only the best one is tested."""

from __future__ import annotations

from pathlib import Path

import pytest

from harness.config.expand import expand_table
from harness.config.expanded_table import CellReplicate
from harness.reporting.frame import tabulate_seed
from harness.reporting.page_runs import collect_provenance
from tests.support.memory_store import MemoryStore, make_record

EIGHT = expand_table("8", "laptop", cell="byol")


def replicate() -> CellReplicate:
    """Return the runs for BYOL in Table 8 (laptop profile): pretraining, two fine-tuning runs, and the selection."""
    (only,) = EIGHT.replicates
    return only


def store(**states: str) -> MemoryStore:
    """Return a result store in which the named runs have the given states, and all other runs have not begun."""
    keys = dict(zip(("encoder", "first", "second", "choice"), replicate().keys, strict=True))
    made = MemoryStore()
    for name, state in states.items():
        made.records[keys[name]] = make_record(keys[name], state, {"finetune.top1": 70.0, "finetune.valid.top1": 60.0})
    return made


@pytest.mark.parametrize(
    ("states", "state", "top1"),
    [
        ({}, "pending", None),
        ({"encoder": "done", "first": "done"}, "pending", None),
        ({"encoder": "done", "first": "failed", "second": "done"}, "failed", None),
        ({"encoder": "done", "first": "diverged", "second": "done"}, "pending", None),
        ({"encoder": "done", "first": "diverged", "second": "done", "choice": "done"}, "done", 70.0),
        ({"encoder": "done", "first": "failed", "second": "done", "choice": "done"}, "done", 70.0),
        ({"encoder": "diverged"}, "diverged", 10.0),
        ({"encoder": "done", "first": "diverged", "second": "diverged", "choice": "diverged"}, "diverged", 10.0),
    ],
)
def test_a_failed_candidate_fails_the_cell_until_the_choice_is_made(
    states: dict[str, str], state: str, top1: float | None
) -> None:
    """Check that a failed fine-tuning run makes its cell `failed` until the best run has been selected.

    If a fine-tuning diverges, the cell stays `pending`, because another fine-tuning can still be selected.
    """
    (row,) = tabulate_seed(replicate(), store(**states), ["finetune.top1"])
    assert (row["state"], row["value"]) == (state, top1)


def test_the_page_lists_every_candidate(tmp_path: Path) -> None:
    results = store(encoder="done", first="done")
    said = collect_provenance([], [EIGHT], results, {})
    assert set(said["runs"]) == set(replicate().keys) == set(EIGHT.runs())
    choice = said["runs"][replicate().evaluation_key]
    assert tuple(choice["candidates"]) == replicate().keys[1:3]
    kinds = [said["runs"][key]["kind"] for key in replicate().keys]
    assert kinds == ["pretrain", "finetune", "finetune", "choice"]
