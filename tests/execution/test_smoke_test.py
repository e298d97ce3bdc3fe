"""Check the smoke test before a sweep: runs use few images, are interrupted once, and measure speed."""

import errno
import time
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from harness.config.expansion.expand import expand_table
from harness.evaluation.linear.spec import LinearSpec
from harness.execution import run_observer
from harness.execution.active_run import ActiveRun, start_run
from harness.execution.context import KILLED_FILE, RunContext
from harness.execution.run import DiskFullError, execute_run
from harness.execution.run_observer import CheckpointLostError, SmokeTestObserver
from harness.specs import base
from harness.specs.base import SMOKE_TEST_STEPS
from harness.specs.pretraining import PretrainSpec
from harness.study.smoke_test.shorten import shorten_for_smoke_test
from harness.tracking.records import RunsFolder, write_spec
from harness.training.batches import TrainingBatch, ViewFeed
from harness.training.loop import Stopped, TrainingProgress
from harness.training.pretraining import Pretraining
from harness.training.schedules import total_updates
from tests.support.messages import raises_naming
from tests.support.ranks import pretend_rank0

Tiny = tuple[PretrainSpec, LinearSpec]


@pytest.fixture
def smoke_test(runs: RunsFolder, run_context: RunContext) -> RunContext:
    """Return the context of a smoke test that has already killed one of its runs on purpose."""
    runs.path.mkdir()
    (runs.path.parent / KILLED_FILE).touch()
    return replace(run_context, smoke_test=True, checkpoint_seconds=0.0)


@pytest.mark.slow
def test_a_smoke_tested_run_is_interrupted_once(
    runs: RunsFolder, smoke_test: RunContext, tiny_specs: Tiny, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(base, "SMOKE_TEST_IMAGES", 256)
    monkeypatch.setattr(base, "SMOKE_TEST_STEPS", 4)
    key = write_spec(runs, tiny_specs[0])
    with pytest.raises(Stopped) as stopped:
        execute_run(key, smoke_test)
    assert stopped.value.step == 1
    record = execute_run(key, smoke_test)
    schedule, images = tiny_specs[0].schedule, 256 + 200  # a smoke test uses 256 training and all 200 validation images
    expected = total_updates(schedule.epochs, images, schedule.batch_size)
    assert (record.state, record.cost["updates"]) == ("done", expected)
    assert 0 < record.cost["update_s"] < record.cost["wall_s"]


class SlowLoader:
    """A simulated clock for a loader that needs 0.4 s for a batch and works six batches ahead of updates of 0.1 s."""

    def __init__(self) -> None:
        self.now = 0.0
        self.waits: list[float] = []

    def pace(self, batches: Iterator[TrainingBatch]) -> Iterator[TrainingBatch]:
        ready = self.now
        taken = list[float]()
        for batch in batches:
            ready = max(ready, taken[-6] if len(taken) >= 6 else 0.0) + 0.4
            self.waits.append(max(0.0, ready - self.now))
            self.now += self.waits[-1]
            taken.append(self.now)
            self.now += 60.0 if len(taken) == 1 else 0.1  # the first update compiles
            yield batch

    def stalled_ms(self) -> float | None:
        waits, self.waits = self.waits, []
        return 1000 * sum(waits) / len(waits) if waits else None


@pytest.mark.slow
def test_a_slow_loader_sets_the_reported_pace(
    runs: RunsFolder, smoke_test: RunContext, tiny_specs: Tiny, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Check that a pretraining and an evaluation report the loader's pace, not that of batches decoded in advance."""
    schedule = replace(tiny_specs[0].schedule, batch_size=32, bn_batch_size=32)  # more than 32 updates
    key = write_spec(runs, replace(tiny_specs[0], schedule=schedule))
    loader = SlowLoader()
    batches = ViewFeed.batches
    monkeypatch.setattr(ViewFeed, "batches", lambda *given: loader.pace(batches(*given)))
    monkeypatch.setattr(ViewFeed, "stalled_ms", lambda _: loader.stalled_ms())
    monkeypatch.setattr(run_observer, "time", SimpleNamespace(monotonic=lambda: loader.now, time=time.time))
    with pytest.raises(Stopped):
        execute_run(key, smoke_test)
    evaluation = write_spec(runs, replace(tiny_specs[1], subject=key, batch_size=32))
    costs = [execute_run(run, smoke_test).cost for run in (key, evaluation)]
    assert [cost["update_s"] for cost in costs] == pytest.approx([0.4, 0.4])
    assert [cost["stalled_s"] for cost in costs] == pytest.approx([0.3, 0.3])


def test_timed_updates_read_new_images(
    runs: RunsFolder, smoke_test: RunContext, tiny_specs: Tiny, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(base, "SMOKE_TEST_IMAGES", 1)
    schedule = replace(tiny_specs[0].schedule, batch_size=8, bn_batch_size=8)
    specs = [
        replace(tiny_specs[0], seed=seed, schedule=schedule, data=replace(tiny_specs[0].data, split="train"))
        for seed in (0, 1)
    ]
    keys = [write_spec(runs, spec) for spec in specs]
    context = replace(smoke_test, smoke_test_starts={keys[0]: 0, keys[1]: 8 * SMOKE_TEST_STEPS})
    read: list[int] = []
    for key, spec in zip(keys, specs, strict=True):
        run = start_run(key, context, lambda: False)
        assert isinstance(run, ActiveRun)
        assert run.attempt is not None
        run.attempt.release()
        feed = ViewFeed(spec, (spec.data.views.first,), run.dataset, run.ranks)
        read += [image for step in range(SMOKE_TEST_STEPS) for image in feed.expected_images(step)]
        feed.close()
    assert len(set(read)) == len(read) == 2 * 8 * SMOKE_TEST_STEPS


@pytest.mark.usefixtures("smoke_test")
def test_several_workers_are_not_started_again(runs: RunsFolder) -> None:
    """Check that, once one run was killed, a run with several workers is not interrupted: its start takes minutes."""
    folder = runs.path / "key" / "attempt-1"
    folder.mkdir(parents=True)

    def stops_after_an_update() -> bool:
        observer = SmokeTestObserver(folder, lambda: None, lambda: False, interrupts=True)
        observer.progress(TrainingProgress(done=1, total=64, seconds=1.0, resumed_at=0))
        return observer.stopping()

    with pretend_rank0(2):
        assert not stops_after_an_update()
    assert stops_after_an_update()


@pytest.mark.slow
def test_a_copy_to_the_node_is_not_interrupted(
    runs: RunsFolder, smoke_test: RunContext, tiny_specs: Tiny, tmp_path: Path
) -> None:
    """Check that the interruption waits for the first checkpoint, although a copy also asks whether to stop."""
    scratch = tmp_path / "scratch"
    scratch.mkdir()
    with pytest.raises(Stopped) as stopped:
        execute_run(write_spec(runs, tiny_specs[0]), replace(smoke_test, scratch=str(scratch)))
    assert stopped.value.step == 1
    assert [copy.name for copy in scratch.rglob("*.beton")] == ["train.beton"]


@pytest.mark.slow
def test_a_smoke_tested_choice_finds_the_network_of_its_candidate(runs: RunsFolder, run_context: RunContext) -> None:
    """Check that short fine-tunings with few labels still save the network that their choice tests (Table 2a)."""
    (table,) = shorten_for_smoke_test([expand_table("2a", "laptop", seeds=1, cell_id="supervised_10pct")])
    cell_seed = table.cell_seeds[0]
    write_spec(runs, cell_seed.encoder)
    records = [
        execute_run(write_spec(runs, spec), run_context) for spec in (*cell_seed.candidates, cell_seed.evaluation)
    ]
    assert [record.state for record in records] == ["done"] * 3
    assert records[0].cost["updates"] == SMOKE_TEST_STEPS


@pytest.mark.slow
def test_a_missing_checkpoint_shows_that_nodes_share_no_home(
    runs: RunsFolder, smoke_test: RunContext, tiny_specs: Tiny
) -> None:
    key = write_spec(runs, tiny_specs[0])
    with pytest.raises(Stopped):
        execute_run(key, smoke_test)
    for checkpoint in (runs.attempt_folder(key) / "checkpoints").iterdir():
        checkpoint.unlink()
    with pytest.raises(CheckpointLostError, match="HARNESS_HOME"):
        execute_run(key, smoke_test)


@pytest.mark.slow
def test_a_disk_too_small_for_checkpoints_is_found(
    runs: RunsFolder, smoke_test: RunContext, tiny_specs: Tiny, monkeypatch: pytest.MonkeyPatch
) -> None:
    full = OSError(errno.ENOSPC, "No space left on device")
    monkeypatch.setattr(Pretraining, "state_dict", Mock(side_effect=full))
    with raises_naming(DiskFullError, runs.path):
        execute_run(write_spec(runs, tiny_specs[0]), smoke_test)
