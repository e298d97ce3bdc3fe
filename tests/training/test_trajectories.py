"""Compare the first steps of pretraining runs with recorded steps; a difference requires a new recipe version.

All updates are computed in double precision, so that differences between processors stay far below the tolerance.
Because double precision takes twice the time, each update has only half as many images as in real runs.

Run `python tests/training/test_trajectories.py` to record the updates again after an intended change.
"""

import json
import tempfile
from dataclasses import replace
from functools import cache
from pathlib import Path

import pytest
import torch

from harness.config.expansion.expand import expand_table
from harness.data.preparation.prepare import prepare_dataset
from harness.data.storage.prepared_dataset import Dataset, open_dataset
from harness.specs.pretraining import PretrainSpec
from harness.training.distributed import Ranks
from harness.training.pretraining import Pretraining
from tests.support import GOLDEN_FOLDER
from tests.support.runs.small_pretrainings import online_parameters

pytestmark = pytest.mark.usefixtures("float64")
GOLDEN = GOLDEN_FOLDER / "trajectories"
TABLES = ("5b", "20", "21", "extras", "raft1", "simclr_steps")  # these tables cover every kind of loss and network
UPDATES = 5
DIGITS, TOLERANCE = 12, 1e-8  # significant digits of the recorded numbers, and relative tolerance of the comparison
Trajectory = dict[str, list[float] | float]


@cache
def cells() -> dict[tuple[str, str], PretrainSpec]:
    """Return each distinct pretraining of the tables in TABLES at the laptop profile with seed 0, by table and cell."""
    found: dict[str, tuple[str, str]] = {}
    specs: dict[tuple[str, str], PretrainSpec] = {}
    for table in TABLES:
        for cell_seed in expand_table(table, "laptop", seeds=1).cell_seeds:
            if isinstance(cell_seed.encoder, PretrainSpec) and cell_seed.encoder_key not in found:
                found[cell_seed.encoder_key] = (table, cell_seed.cell_id)
                specs[table, cell_seed.cell_id] = _halved(cell_seed.encoder)
    return specs


def _halved(spec: PretrainSpec) -> PretrainSpec:
    """Return the spec in double precision, with half as many images in each update and each batch-norm batch."""
    update = spec.schedule.batch_size // 2
    statistics = spec.schedule.bn_batch_size // 2
    schedule = replace(spec.schedule, batch_size=update, bn_batch_size=statistics)
    model = replace(spec.model, predictor_norm=True)  # as when the updates of RAFT's cells were recorded
    if spec.optimizer.name == "adam":  # and they had a tenth of the rate
        spec = replace(spec, optimizer=replace(spec.optimizer, base_lr=spec.optimizer.base_lr / 10))
    return replace(spec, model=model, schedule=schedule, precision="float64")


def trajectory(spec: PretrainSpec, dataset: Dataset) -> Trajectory:
    """Return the losses of the first updates and the sum of the absolute parameters after them."""
    ranks = Ranks.join(spec.schedule.batch_size, spec.schedule.bn_batch_size)
    task = Pretraining(spec, dataset, ranks)
    losses = []
    feed = task.feed(0)
    for step in range(UPDATES):
        task.update(step, next(feed))
        losses.append(_rounded(task.last_metrics()["loss"]))
    task.close()
    total = sum(float(parameter.detach().abs().sum()) for parameter in online_parameters(task.state))
    return {"losses": losses, "parameters": _rounded(total)}


def _rounded(value: float) -> float:
    return float(f"{value:.{DIGITS}g}")


# `make test` checks every cell of Table 5b and these cells of the RAFT paper; `make test-all` checks all cells.
QUICK = ("raft_lp", "byol_prime_lp")


@pytest.mark.parametrize(
    ("table", "cell"),
    [
        pytest.param(table, cell, marks=() if table == "5b" or cell in QUICK else pytest.mark.slow)
        for table, cell in cells()
    ],
)
def test_first_updates_equal_the_recorded_ones(table: str, cell: str, digits: Dataset) -> None:
    """Check that the first updates equal the recorded ones, which also tests views, networks, loss and optimizer."""
    golden = recorded(table)[cell]
    found = trajectory(cells()[table, cell], digits)
    assert found["losses"] == pytest.approx(golden["losses"], rel=TOLERANCE)
    assert found["parameters"] == pytest.approx(golden["parameters"], rel=TOLERANCE)


# The cells in ALIKE have the same updates as other cells. Their runs remove the part of the gradient that only changes
# the length of a projection, but this part is already zero, because the loss normalises the projections.
ALIKE = {"tanbyol_lp", "tanbyol_prime_lp", "tanraft_lp"}


def test_no_two_cells_have_the_same_trajectory() -> None:
    seen = [
        (*one["losses"], one["parameters"])
        for table in TABLES
        for cell, one in recorded(table).items()
        if cell not in ALIKE
    ]
    assert len(set(seen)) == len(seen) == len(cells()) - len(ALIKE)


def recorded(table: str) -> dict[str, Trajectory]:
    """Return the recorded steps of a table's pretraining runs, by cell."""
    golden: dict[str, Trajectory] = json.loads((GOLDEN / f"table{table}.json").read_text())
    return golden


def _write() -> None:
    torch.set_num_threads(1)  # one thread and double precision, as in the tests
    torch.set_default_dtype(torch.float64)
    with tempfile.TemporaryDirectory() as folder:
        prepare_dataset("digits", Path(folder), lambda _: None)
        dataset = open_dataset("digits", Path(folder))
        golden: dict[str, dict[str, Trajectory]] = {table: {} for table in TABLES}
        for (table, cell), spec in cells().items():
            golden[table][cell] = trajectory(spec, dataset)
    for table, found in golden.items():
        (GOLDEN / f"table{table}.json").write_text(json.dumps(found, indent=1) + "\n")


if __name__ == "__main__":
    _write()
