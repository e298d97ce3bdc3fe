"""Test `--cell best` for several sweeps, and for a final table."""

import pytest

import harness
from harness.planning.site import read_site
from tests.support.messages import raises_naming
from tests.support.sweeps import declare
from tests.support.written_runs import write_run

pytestmark = pytest.mark.usefixtures("outside_checkout")


def test_the_best_cell_of_one_sweep_is_not_selected_in_another() -> None:
    winners = {"short": "byol-base_lr0.2", "long": "byol-base_lr0.4"}
    for epochs, (name, winner) in enumerate(winners.items(), start=1):
        declare(["sweep", "byol", "--grid", "lr=0.2,0.4", "--set", f"epochs={epochs}", "--name", name])
        for cell_seed in harness.Study(name).resolved.table_specs[0].cell_seeds:
            if cell_seed.pretraining:
                score = 90.0 if cell_seed.cell_id == winner else 80.0
                results = dict.fromkeys((cell_seed.validation_metric, cell_seed.test_metric), score)
                write_run(read_site().store, cell_seed.pretraining)
                write_run(read_site().store, cell_seed.evaluation, results=results)
    requested = harness.Study(list(winners), cell="best").resolved.requested
    assert {(table.name, cell_id) for table in requested for cell_id in table.cell_ids} == set(winners.items())


def test_the_best_cell_of_a_final_table_is_refused_instead_of_selecting_nothing() -> None:
    declare(["sweep", "byol", "simclr", "--grid", "lr=0.2,0.4", "--name", "mine"])
    with raises_naming(harness.ConfigError, "--cell best", "mine.best"):
        harness.Study("mine.best", cell="best")
