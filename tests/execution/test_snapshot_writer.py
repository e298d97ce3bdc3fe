"""Test that a snapshot holds the encoder of its epoch, whatever interrupts the run and however many ranks it has."""

from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from unittest import mock

import pytest
import torch
from safetensors.torch import load_file

from harness.data.storage.prepared_dataset import Dataset, open_dataset
from harness.execution import run_dataset
from harness.execution.context import RunContext
from harness.execution.run import execute_run
from harness.specs.base import ENCODER_FILE
from harness.specs.pretraining import PretrainSpec
from harness.tracking.records import Record, RunsFolder, snapshot_file, write_spec
from harness.tracking.snapshots import list_snapshots
from harness.training.loop import Stopped
from tests.support.messages import mentions
from tests.support.public_commands import watch_updates
from tests.support.ranks import run_on_two_ranks
from tests.support.runs.small_pretrainings import SIMCLR, pretrain_spec

pytestmark = pytest.mark.slow
Train = Callable[..., Record]


class Killed(BaseException):
    """Ends a run as a kill does, without a record or a checkpoint."""


def constant_rate_spec(epochs: int) -> PretrainSpec:
    """Return a run whose steps do not depend on its length, so that a shorter run is a reference for a snapshot."""
    spec = pretrain_spec(SIMCLR, epochs=epochs, precision="float64")
    return replace(spec, schedule=replace(spec.schedule, decay="none"))


def open_twenty_images(name: str, folder: Path) -> Dataset:
    """Open 10 training and 10 validation images, so that the epochs end after 2, 5, 7 and 10 steps."""
    return replace(open_dataset(name, folder), max_images=10)


@pytest.fixture
def train(runs: RunsFolder, run_context: RunContext, monkeypatch: pytest.MonkeyPatch) -> Train:
    monkeypatch.setattr(run_dataset, "open_dataset", open_twenty_images)

    def execute(epochs: int, snapshots: tuple[int, ...] | None = None) -> Record:
        key = write_spec(runs, constant_rate_spec(epochs))
        requested = {} if snapshots is None else {key: snapshots}
        return execute_run(key, replace(run_context, snapshot_epochs=requested, checkpoint_seconds=1e9))

    return execute


def kill(train: Train, step: int) -> None:
    """Resume a run of four epochs, and kill it in a step that is counted from there."""

    def raise_in_step(number: int) -> None:
        if number == step:
            raise Killed

    with watch_updates(raise_in_step), pytest.raises(Killed):
        train(4)


def check_snapshots(attempt: Path, epochs: list[int], train: Train, runs: RunsFolder, within: float = 0.0) -> None:
    assert list_snapshots(attempt) == epochs
    for epoch in epochs:
        expected = load_file(runs.attempt_folder(train(epoch).key) / ENCODER_FILE)
        torch.testing.assert_close(load_file(snapshot_file(attempt, epoch)), expected, rtol=0, atol=within)


def stop_after(step: int, snapshots: tuple[int, ...] | None, runs: RunsFolder, run_context: RunContext) -> None:
    """Interrupt a run of four epochs with a checkpoint of this step."""
    key = write_spec(runs, constant_rate_spec(4))
    requested = {} if snapshots is None else {key: snapshots}
    is_due = mock.Mock(side_effect=[False] * (step - 1) + [True])
    with pytest.raises(Stopped):
        execute_run(key, replace(run_context, snapshot_epochs=requested), stop_requested=is_due)


def test_snapshots_survive_a_stop_and_a_kill_without_being_requested_again(
    train: Train, runs: RunsFolder, run_context: RunContext
) -> None:
    stop_after(3, (1, 2, 3), runs, run_context)
    kill(train, 3)  # in step 6, after the second snapshot
    key = train(4).key
    check_snapshots(runs.attempt_folder(key), [1, 2, 3], train, runs)
    assert len(list(runs.run_folder(key).rglob("epoch-*"))) == 3, "earlier attempts must not hold disk space"


def test_a_snapshot_past_the_last_checkpoint_is_dropped(
    train: Train, runs: RunsFolder, run_context: RunContext
) -> None:
    stop_after(3, (1, 2), runs, run_context)
    kill(train, 3)
    assert list_snapshots(runs.attempt_folder(train(4, ()).key)) == [1]


def test_a_late_request_names_the_epochs_that_have_passed(
    train: Train, runs: RunsFolder, run_context: RunContext
) -> None:
    stop_after(5, None, runs, run_context)
    record = train(4, (2, 3))
    assert list_snapshots(runs.attempt_folder(record.key)) == [3]
    assert any(mentions(note, "snapshot", 2) for note in record.notes)


def train_on_a_rank(_rank: int, key: str, run_context: RunContext) -> None:
    with mock.patch.object(run_dataset, "open_dataset", open_twenty_images):
        execute_run(key, run_context)


def test_two_ranks_keep_the_same_snapshots_as_one(train: Train, runs: RunsFolder, run_context: RunContext) -> None:
    key = write_spec(runs, constant_rate_spec(3))
    run_on_two_ranks(train_on_a_rank, key, replace(run_context, snapshot_epochs={key: (1, 2)}))
    check_snapshots(runs.attempt_folder(key), [1, 2], train, runs, within=1e-8)
