"""Hold BYOL, SimCLR and the linear probe on two processes against one process, with a resume.

Every number from several GPUs rests on this, so these tests are not marked as slow. They share one pair of processes.
"""

from dataclasses import replace
from pathlib import Path
from typing import Any
from unittest.mock import patch

import pytest
import torch
from safetensors.torch import load_file

from harness.config.expansion.expand import expand_table
from harness.data.storage.prepared_dataset import Dataset, open_dataset
from harness.execution import run_dataset
from harness.execution.context import RunContext
from harness.execution.run import execute_run
from harness.specs.base import ENCODER_FILE
from harness.specs.run_key import run_key
from harness.tracking.records import METRICS_FILE, MetricLog, RunsFolder, write_spec
from harness.training.loop import Training
from tests.support.ranks import run_on_two_ranks
from tests.support.runs.small_pretrainings import BYOL, SIMCLR, pretrain_spec

BATCH = 32
IMAGES = 99  # of each split; the number is odd, so that two processes score different numbers of images
PRETRAININGS = {
    "byol": pretrain_spec(BYOL, update=BATCH, statistics=BATCH, epochs=1, precision="float64"),
    "simclr": pretrain_spec(SIMCLR, update=BATCH, statistics=BATCH, epochs=1, precision="float64"),
    "simclr, accumulated": pretrain_spec(SIMCLR, update=BATCH, statistics=BATCH // 4, epochs=1, precision="float64"),
}
PROBE = replace(
    expand_table("5b", "laptop", seeds=1, cell_id="byol").cell_seeds[0].evaluation,
    subject=run_key(PRETRAININGS["byol"]),
    epochs=1,
    batch_size=BATCH,
    precision="float64",
)
SPECS = PRETRAININGS | {"probe": PROBE, "probe with batch norm": replace(PROBE, batch_norm=True)}
Homes = tuple[RunsFolder, RunsFolder]


def open_excerpt(*where: Any) -> Dataset:
    return replace(open_dataset(*where), max_images=IMAGES)


def execute_with_a_resume(_rank: int, context: RunContext) -> None:
    """Let each run fail in its second update on both ranks, and then continue from its checkpoint."""
    update = Training.update

    def update_once(training: Training, batch: Any) -> None:
        if training.done:
            raise InterruptedError
        update(training, batch)

    def update_further(training: Training, batch: Any) -> None:
        assert training.done, "the run has started again"
        update(training, batch)

    with patch.object(run_dataset, "open_dataset", open_excerpt):
        for spec in SPECS.values():
            with patch.object(Training, "update", update_once), pytest.raises(InterruptedError):
                execute_run(run_key(spec), context)
            with patch.object(Training, "update", update_further):
                execute_run(run_key(spec), context)


def make_context(runs: RunsFolder, data: Path) -> RunContext:
    return RunContext(runs=str(runs.path), data=str(data), commit="test", checkpoint_seconds=0.0)


@pytest.fixture(scope="module")
def homes(tmp_path_factory: pytest.TempPathFactory, data: Path) -> Homes:
    """Return the runs of two processes, and those of one."""
    two = RunsFolder(tmp_path_factory.mktemp("two") / "runs")
    one = RunsFolder(tmp_path_factory.mktemp("one") / "runs")
    with patch.object(run_dataset, "open_dataset", open_excerpt):
        for spec in SPECS.values():
            write_spec(two, spec)
            execute_run(write_spec(one, spec), make_context(one, data))
    run_on_two_ranks(execute_with_a_resume, make_context(two, data))
    return two, one


def read_losses(runs: RunsFolder, name: str) -> list[float]:
    spec = SPECS[name]
    points = MetricLog(runs.attempt_folder(run_key(spec)) / METRICS_FILE).read()
    return [point.metrics[f"{spec.kind}.loss"] for point in points if point.step]


@pytest.mark.parametrize("name", SPECS)
def test_two_processes_have_the_losses_and_results_of_one(name: str, homes: Homes) -> None:
    two, one = homes
    within = 1e-8 if name in PRETRAININGS else 1e-6  # the probe's classifiers are always in float32
    assert len(read_losses(one, name)) > 2
    assert read_losses(two, name) == pytest.approx(read_losses(one, name), rel=within)
    shared, alone = (runs.read(run_key(SPECS[name])) for runs in homes)
    assert (shared.state, shared.environment["world"]) == ("done", 2)
    assert shared.results == pytest.approx(alone.results, rel=within)


@pytest.mark.parametrize("name", PRETRAININGS)
def test_two_processes_train_the_encoder_of_one(name: str, homes: Homes) -> None:
    shared, alone = (load_file(runs.attempt_folder(run_key(SPECS[name])) / ENCODER_FILE) for runs in homes)
    torch.testing.assert_close(shared, alone, rtol=1e-8, atol=1e-10)
