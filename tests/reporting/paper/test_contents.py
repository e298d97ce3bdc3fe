"""Check which tables and rows the PDF report shows, and what its abstract says of them."""

from __future__ import annotations

import re

from harness.config.expand import expand_table
from harness.reporting.layouts.experiment_layout import build_layout
from harness.reporting.paper.abstract import state_results
from harness.reporting.paper.contents import choose_tables
from harness.reporting.seed_results import collect_results
from harness.reporting.tables.build import build_table
from harness.reporting.tables.table import Table
from tests.support.generated_results import GeneratedResults


def choose(states: dict[str, str], are_named: bool = False) -> list[Table]:
    """Choose among Table 19, whose cells have these states and the result 70, and Table 5b, which is a part of it."""
    expansions = [expand_table(name, "imagenet", seeds=1) for name in ("5b", "19")]
    results = GeneratedResults(expansions, lambda cell, _: states.get(cell, "pending"), lambda *_: 70.0)
    tables = [build_table(build_layout(one), one, collect_results(one, results)) for one in expansions]
    finished = {key for key, run in results.find(expansions[1].runs()).items() if run.state == "done"}
    return choose_tables(tables, finished, are_named)


def test_a_table_that_only_repeats_results_must_be_named() -> None:
    assert [table.layout.table for table in choose({"byol": "done"})] == ["5b"]
    assert len(choose({"byol": "done"}, are_named=True)) == 2


def test_no_result_or_failure_is_left_out() -> None:
    """Check that one result of its own brings a table in, without its pending rows, which the caption counts."""
    *_, table = choose({"byol": "done", "pred_sg_beta0": "done", "simclr": "failed"})
    assert set(table.cells) == {"byol", "pred_sg_beta0", "simclr"}
    assert "9 of 12 rows" in table.caption


def test_the_abstract_sets_results_beside_the_published_ones() -> None:
    (sentence,) = state_results(choose({"byol": "done", "simclr": "done"}))
    assert re.search(r"70\.0.+72\.5\) for BYOL and 70\.0.+69\.4\) for SimCLR", sentence)
