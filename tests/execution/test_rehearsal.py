"""Check a rehearsal, the short trial before a sweep: runs use few images, are interrupted once, and measure speed."""

from __future__ import annotations

import errno
import time
from dataclasses import replace
from unittest.mock import Mock

import pytest
import torch
import torch.distributed as dist

from harness.config.expand import expand_table
from harness.config.rehearsal import shorten_for_rehearsal
from harness.execution import local_copies
from harness.execution.context import KILLED_FILE, RunContext
from harness.execution.rehearsal import CheckpointLostError
from harness.execution.run import DiskFullError, execute_run
from harness.scheduling.failures import describe_lost_worker
from harness.specs.base import REHEARSED_UPDATES
from harness.specs.linear import LinearSpec
from harness.specs.pretraining import PretrainSpec
from harness.tracking.runs_folder import RunsFolder
from harness.tracking.spec_file import write_spec
from harness.training.loop import Stopped
from harness.training.pretraining import Pretraining
from harness.training.schedules import total_updates
from tests.support.ranks import run_on_two_ranks

Tiny = tuple[PretrainSpec, LinearSpec]
HANGS_S = 16.0  # seconds for which a rank hangs, four times the timeout of the other rank


@pytest.fixture
def rehearsal(runs: RunsFolder, place: RunContext) -> RunContext:
    """Return the context of a rehearsal that has already killed one of its runs on purpose."""
    runs.path.mkdir()
    (runs.path.parent / KILLED_FILE).touch()
    return replace(place, rehearsal=True, checkpoint_seconds=0.0)


def test_a_rehearsed_run_is_interrupted_once(
    runs: RunsFolder, rehearsal: RunContext, tiny: Tiny, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Check that a run in a rehearsal is interrupted once, uses few images, and reports the time of an update."""
    monkeypatch.setattr(local_copies, "REHEARSAL_IMAGES", 256)
    key = write_spec(runs, tiny[0])
    with pytest.raises(Stopped) as stopped:
        execute_run(key, rehearsal)
    assert stopped.value.step == 1
    record = execute_run(key, rehearsal)
    schedule, images = tiny[0].schedule, 256 + 200  # a rehearsal uses 256 training images and all 200 held-out images
    expected = total_updates(schedule.epochs, images, schedule.update_batch)
    assert (record.state, record.cost["updates"]) == ("done", expected)
    assert 0 < record.cost["update_s"] < record.cost["wall_s"]


def test_a_rehearsed_choice_finds_the_network_of_its_candidate(runs: RunsFolder, place: RunContext) -> None:
    """Check that short fine-tunings with few labels still save the network that their choice tests (Table 2a)."""
    (table,) = shorten_for_rehearsal([expand_table("2a", "laptop", seeds=1, cell="supervised_10pct")])
    replicate = table.replicates[0]
    write_spec(runs, replicate.subject)
    records = [execute_run(write_spec(runs, spec), place) for spec in (*replicate.candidates, replicate.evaluation)]
    assert [record.state for record in records] == ["done"] * 3
    assert records[0].cost["updates"] == REHEARSED_UPDATES


def test_a_missing_checkpoint_is_an_error(runs: RunsFolder, rehearsal: RunContext, tiny: Tiny) -> None:
    """Check that a rehearsal fails if a checkpoint is missing, which shows that nodes do not share HARNESS_HOME."""
    key = write_spec(runs, tiny[0])
    with pytest.raises(Stopped):
        execute_run(key, rehearsal)
    for checkpoint in (runs.attempt_folder(key) / "checkpoints").iterdir():
        checkpoint.unlink()
    with pytest.raises(CheckpointLostError, match="HARNESS_HOME must be the same folder on every node"):
        execute_run(key, rehearsal)


def test_a_disk_too_small_for_checkpoints_is_found(
    runs: RunsFolder, rehearsal: RunContext, tiny: Tiny, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Check that a run reports at its first update that the disk has no space for checkpoints."""
    full = OSError(errno.ENOSPC, "No space left on device")
    monkeypatch.setattr(Pretraining, "state_dict", Mock(side_effect=full))
    with pytest.raises(DiskFullError, match="no space is left for"):
        execute_run(write_spec(runs, tiny[0]), rehearsal)


def _hangs_on_one_rank(rank: int, context: RunContext, key: str) -> str | None:
    """Execute a run on one of two ranks, the second of which hangs before its last data exchange; return the error."""
    real = Pretraining.results

    def results(task: Pretraining) -> dict[str, float]:
        if rank == 1:
            time.sleep(HANGS_S)
        task.ranks.average(torch.zeros(1))
        return real(task)

    # The original method need not be restored, because this process ends with the test.
    Pretraining.results = results  # type: ignore[method-assign]
    try:
        execute_run(key, context)
    except RuntimeError as error:
        return describe_lost_worker(error)
    return None


@pytest.mark.slow
def test_a_hanging_rank_is_reported(runs: RunsFolder, rehearsal: RunContext, tiny: Tiny) -> None:
    """Check that a hanging rank is reported instead of blocking the others forever."""
    key = write_spec(runs, tiny[0])
    with pytest.raises(Stopped):
        execute_run(key, rehearsal)
    assert run_on_two_ranks(_hangs_on_one_rank, rehearsal, key, silent_rank_s=HANGS_S / 4)[0] == (
        "another rank did not answer in time: it hung or was stopped"
    )


def _exchange_from_the_cpu(_rank: int, context: RunContext, key: str) -> str | None:
    """Run a rehearsal that sums CPU tensors over the ranks, which a GPU backend refuses, and return the error."""
    from tests.support.accelerator import DEVICE  # noqa: PLC0415  # this import registers the device

    real = Pretraining.results

    def results(task: Pretraining) -> dict[str, float]:
        dist.all_reduce(torch.zeros(1))
        return real(task)

    # The original method need not be restored, because this process ends with the test.
    Pretraining.results = results  # type: ignore[method-assign]
    try:
        execute_run(key, replace(context, device=str(DEVICE)))
    except RuntimeError as error:
        return str(error)
    return None


@pytest.mark.skipif(torch.cuda.is_available(), reason="the simulated accelerator would replace CUDA")
@pytest.mark.slow
def test_a_collective_on_the_wrong_device_is_found(runs: RunsFolder, rehearsal: RunContext, tiny: Tiny) -> None:
    """Check that a rehearsal finds tensors exchanged on a wrong device; a real run would fail after its last update."""
    schedule = replace(tiny[0].schedule, update_batch=256, statistics_batch=256)  # few updates: the device is slow
    key = write_spec(runs, replace(tiny[0], schedule=schedule))
    with pytest.raises(Stopped):
        execute_run(key, rehearsal)
    told = run_on_two_ranks(_exchange_from_the_cpu, rehearsal, key, accelerator=True)
    assert told == ["No backend type associated with device type cpu"] * 2
