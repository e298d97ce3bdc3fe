"""Check the timeout of a run on several workers, and that a run resumed on one worker gives the same numbers."""

import itertools
import shutil
from contextlib import suppress
from dataclasses import replace
from datetime import timedelta
from pathlib import Path
from unittest.mock import Mock

import pytest
import torch
import torch.distributed as dist

from harness.evaluation.linear.spec import LinearSpec
from harness.execution.active_run import assign_ranks
from harness.execution.context import RunContext
from harness.execution.encoders import load_plain_encoder, load_plain_method
from harness.execution.run import execute_run
from harness.specs.pretraining import PretrainSpec
from harness.specs.run_key import run_key
from harness.tracking.records import MetricLog, RunsFolder, write_spec
from harness.training.loop import Stopped
from tests.support.ranks import pretend_rank0, run_on_two_ranks
from tests.support.runs.small_pretrainings import BYOL, pretrain_spec

EPOCHS, BATCH, HALF, ALL = 4, 128, 20, 1000  # 4 epochs have 40 updates, and the loss of each update is reported
# Relative tolerances for the difference between the losses on one worker and on two. The pretraining is in float64,
# because it magnifies the rounding of float32 by an amount that depends on the CPU.
IN_FLOAT64, IN_FLOAT32 = 1e-8, 1e-5
# Tolerance for accuracies in percentage points, equal to 6 of 200 validation images. With eight seeds, accuracies on
# one worker and on two differed by at most 3 images.
NEAR_A_TIE = 3.0


def test_ranks_that_share_statistics_do_not_wait_for_ever(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    """Check that process groups that share batch statistics have the run's timeout instead of torch's default."""
    monkeypatch.setattr(dist, "new_group", groups := Mock(wraps=dist.new_group))
    with pretend_rank0(4):
        assign_ranks(
            pretrain_spec(BYOL, update=8, statistics=4), replace(place_of(tmp_path, tmp_path), silent_rank_s=7.0)
        )
    assert [made.args for made in groups.mock_calls] == [([0, 1], timedelta(seconds=7)), ([2, 3], timedelta(seconds=7))]


def spec_of(tiny_specs: tuple[PretrainSpec, LinearSpec], seed: int) -> tuple[PretrainSpec, LinearSpec]:
    """Return a pretraining long enough to be interrupted in the middle, and its evaluation."""
    schedule = replace(tiny_specs[0].schedule, epochs=EPOCHS, batch_size=BATCH, bn_batch_size=BATCH)
    subject = replace(tiny_specs[0], seed=seed, schedule=schedule, precision="float64")
    return subject, replace(tiny_specs[1], subject=run_key(subject), seed=seed, epochs=2, batch_size=BATCH)


def place_of(home: Path, data: Path) -> RunContext:
    """Return the context of a run whose results are written to `home`."""
    return RunContext(runs=str(home), data=str(data), commit="test")


def bring(home: Path, data: Path, spec: PretrainSpec | LinearSpec) -> None:
    """Execute a run on one worker until it ends."""
    execute_run(write_spec(RunsFolder(home), spec), place_of(home, data))


def rank_main(rank: int, key: str, run_context: RunContext, updates: int) -> None:
    """Execute a run on one of two ranks; rank 0 is asked to stop after `updates` updates."""
    asked = itertools.count(1)
    with suppress(Stopped if rank == 0 else RuntimeError):  # the other rank fails at its next collective
        execute_run(key, run_context, stop_requested=lambda: next(asked) == updates)


def on_two(home: Path, data: Path, spec: PretrainSpec | LinearSpec, updates: int = ALL) -> str:
    """Start or resume a run on two workers, for at most `updates` updates, and return its key."""
    key = write_spec(RunsFolder(home), spec)
    run_on_two_ranks(rank_main, key, place_of(home, data), updates)
    return key


def losses(home: Path, key: str, kind: str) -> dict[int, float]:
    """Return the losses of a run by update."""
    points = MetricLog(RunsFolder(home).attempt_folder(key) / "spool.jsonl").read()
    return {point.step: point.metrics[f"{kind}.loss"] for point in points if point.step}


def worlds(*homes: Path, key: str) -> list[object]:
    """Return for each results folder how many workers finished the run."""
    records = [RunsFolder(home).read(key) for home in homes]
    return [record and record.state == "done" and record.environment["world"] for record in records]


def scores(home: Path, evaluated: str) -> object:
    """Return the validation accuracy of a linear evaluation at each learning rate."""
    record = RunsFolder(home).read(evaluated)
    assert record is not None
    return record.selection["scores"]


@pytest.mark.slow
def test_one_worker_continues_the_run_of_two(
    tmp_path: Path, data: Path, tiny_specs: tuple[PretrainSpec, LinearSpec]
) -> None:
    """Check that losses and accuracy agree whether two workers finish a run or one worker takes over after step 20."""
    subject, evaluation = spec_of(tiny_specs, seed=0)
    two, changed, both = tmp_path / "two", tmp_path / "changed", tmp_path / "both"
    key = on_two(two, data, subject, HALF)
    shutil.copytree(two, changed)
    assert (
        max(path.name for path in (RunsFolder(two).attempt_folder(key) / "checkpoints").iterdir())
        == f"checkpoint-{HALF:09d}.pt"
    )
    on_two(two, data, subject)
    kept = load_plain_method(RunsFolder(two), key).encoder.state_dict()
    torch.testing.assert_close(kept, load_plain_encoder(RunsFolder(two), key).state_dict(), rtol=0, atol=0)
    bring(changed, data, subject)
    shutil.copytree(changed, both)
    evaluated = on_two(both, data, evaluation)
    for home in (two, changed):
        bring(home, data, evaluation)
    assert worlds(two, changed, key=key) == worlds(both, changed, key=evaluated) == [2, 1]

    stayed = losses(two, key, "pretrain")
    went_on = losses(changed, key, "pretrain")
    assert stayed.keys() == went_on.keys() == set(range(1, 2 * HALF + 1))
    assert went_on == pytest.approx(stayed, rel=IN_FLOAT64)
    assert losses(both, evaluated, "linear") == pytest.approx(losses(changed, evaluated, "linear"), rel=IN_FLOAT32)
    for home in (two, both):
        assert scores(home, evaluated) == pytest.approx(scores(changed, evaluated), abs=NEAR_A_TIE)
