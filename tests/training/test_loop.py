"""Check that a run interrupted at any point ends exactly like an undisturbed one."""

import functools
import math
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
import torch

from harness.data.storage.prepared_dataset import Dataset
from harness.specs.pretraining import PretrainSpec
from harness.training import loop
from harness.training.batch_plan import BatchPlan
from harness.training.checkpoint import Checkpoints
from harness.training.distributed import Ranks
from harness.training.pretraining import Pretraining
from tests.support.curves import drop_speed
from tests.support.messages import raises_naming
from tests.support.runs.small_pretrainings import BYOL, SIMCLR, pretrain_spec, supervised_spec
from tests.support.runs.task_checks import bitwise_equal

UPDATES = 5  # the tests end real pretraining runs after this many steps


class Log:
    """An observer that records the reports of the training loop and can request a stop after some updates."""

    def __init__(self, stop_at: int | None = None) -> None:
        self.stop_at = stop_at
        self.reports: dict[int, dict[str, float]] = {}
        self.logged: dict[int, dict[str, float]] = {}
        self.resumptions: list[int] = []
        self.seen: list[loop.TrainingProgress] = []

    def resumed(self, step: int) -> None:
        self.resumptions.append(step)
        self.reports = {done: metrics for done, metrics in self.reports.items() if done <= step}

    def report(self, step: int, metrics: dict[str, float]) -> None:
        assert step not in self.reports, "each step must be reported once"
        self.reports[step] = metrics

    def log(self, step: int, metrics: dict[str, float]) -> None:
        self.logged[step] = metrics

    def progress(self, progress: loop.TrainingProgress) -> None:
        self.seen.append(progress)

    def stopping(self) -> bool:
        return self.stop_at is not None and len(self.seen) >= self.stop_at


class Interrupted(Exception):  # noqa: N818
    """An exception that represents any event that ends a process."""


class Counting:
    """A simple training task whose state is the sum of its batches."""

    name = "count"

    def __init__(self, total: int, stop_before: int | None = None) -> None:
        self.total, self.stop_before, self.sum = total, stop_before, 0

    def feed(self, first: int) -> Iterator[int]:
        yield from range(first, self.total)

    def update(self, step: int, batch: int) -> None:
        if step == self.stop_before:
            raise Interrupted
        assert batch == step
        self.sum += batch

    def stalled_ms(self) -> float | None:
        return None

    def measure_next_gradient(self) -> None:
        """Do nothing."""

    def brief_metrics(self) -> dict[str, float]:
        return {"loss": float(self.sum)}

    def last_metrics(self) -> dict[str, float]:
        return {"sum": float(self.sum)}

    def state_dict(self) -> dict[str, Any]:
        return {"sum": self.sum}

    def load_state_dict(self, state: dict[str, Any]) -> None:
        self.sum = state["sum"]


def run(task: loop.Task, folder: Path, log: Log, *, every_seconds: float = 0.0, **cadence: int) -> None:
    """Run the training loop in this process; with `every_seconds=0` there is a checkpoint after every update."""
    loop.train_to_end(
        loop.Training(
            task,
            checkpoints=Checkpoints(folder),
            observer=log,
            cadence=loop.Cadence(checkpoint_seconds=every_seconds, checkpoint_share=math.inf, **cadence),
            ranks=Ranks.join(1, 1),
        )
    )


@pytest.mark.parametrize(("is_gpu", "share"), [(True, 0.75), (False, None)])
def test_the_progress_of_a_gpu_has_its_wait_for_data_after_the_first_steps(
    is_gpu: bool, share: float | None, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    log = Log()
    task = Counting(4)
    monkeypatch.setattr(task, "stalled_ms", lambda: 1500.0)
    monkeypatch.setattr(loop, "is_accelerator", lambda _: is_gpu)
    steps = []
    monkeypatch.setattr(task, "update", lambda step, _: steps.append(step))
    monkeypatch.setattr(loop, "time", SimpleNamespace(monotonic=lambda: 2.0 * len(steps)))
    run(task, tmp_path, log, reports=2)
    assert [one.stalled_share for one in log.seen] == [None, None, None, share]


def test_reports_are_spread_evenly_over_the_run(tmp_path: Path) -> None:
    log = Log()
    run(Counting(25), tmp_path, log, reports=6)
    assert list(log.reports) == [4, 8, 12, 16, 20, 24, 25]
    assert drop_speed(log.reports[25]) == {"count.sum": float(sum(range(25)))}
    assert [one.done for one in log.seen] == list(range(1, 26))


@pytest.mark.parametrize(("total", "logged"), [(5000, []), (7500, [100, 200, 400, 500])])
def test_only_a_long_run_logs_between_its_50_reports(tmp_path: Path, total: int, logged: list[int]) -> None:
    log = Log()
    run(Counting(total), tmp_path, log, every_seconds=1e9)
    assert len(log.reports) == 50
    assert list(log.logged)[:4] == logged
    assert {*log.reports, *log.logged} >= set(range(100, total + 1, 100))


def test_the_speed_leaves_out_the_time_of_reports(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    class Timed(Counting):
        now = 0.0

        def update(self, _step: int, _batch: int) -> None:
            self.now += 0.25

        def last_metrics(self) -> dict[str, float]:
            self.now += 60
            return {}

    task = Timed(6)
    log = Log()
    monkeypatch.setattr(loop, "time", SimpleNamespace(monotonic=lambda: task.now))
    run(task, tmp_path, log, reports=2)
    assert log.reports == {3: {"count.images_per_s": 4.0}, 6: {"count.images_per_s": 4.0}}


@pytest.mark.parametrize("every_seconds", [0.0, 1e9], ids=["checkpoints", "none before the end"])
def test_a_resumed_run_reports_each_step_once(tmp_path: Path, every_seconds: float) -> None:
    """Check that a resumed run first tells the observer at which update it resumes, and then reports from there."""
    log = Log()
    with pytest.raises(Interrupted):
        run(Counting(10, stop_before=7), tmp_path, log, every_seconds=every_seconds)
    again = Counting(10)
    run(again, tmp_path, log, every_seconds=every_seconds)
    assert again.sum == sum(range(10))
    assert list(log.reports) == list(range(1, 11))
    assert log.resumptions == [0, 7 if every_seconds == 0 else 0]


def test_a_finished_run_makes_no_further_update(tmp_path: Path) -> None:
    run(Counting(3), tmp_path, Log())
    log = Log()
    again = Counting(3, stop_before=0)
    run(again, tmp_path, log)
    assert (again.sum, log.resumptions, log.reports) == (3, [3], {})


@pytest.mark.parametrize("stop_at", [1, 4, 10], ids=["the first update", "in the middle", "the last update"])
def test_a_requested_stop_saves_the_latest_update(tmp_path: Path, stop_at: int) -> None:
    """Check that a requested stop saves the latest update, from which the next attempt resumes."""
    log = Log(stop_at)
    with raises_naming(loop.Stopped, stop_at) as end:
        run(Counting(10), tmp_path, log, every_seconds=1e9)
    assert end.value.step == stop_at
    assert [path.name for path in tmp_path.iterdir()] == [f"checkpoint-{stop_at:09d}.pt"]
    log.stop_at = None
    again = Counting(10)
    run(again, tmp_path, log, every_seconds=1e9)
    assert again.sum == sum(range(10))
    assert log.resumptions == [0, stop_at]
    assert list(log.reports) == list(range(1, 11))


def test_a_stop_requested_while_a_checkpoint_is_written(tmp_path: Path) -> None:
    saved = []
    log = Log()

    class Interrupting(Checkpoints):
        def save(self, step: int, state: dict[str, Any]) -> Path:
            saved.append(step)
            if step == 6:
                log.stop_at = 0
            return super().save(step, state)

    with raises_naming(loop.Stopped, 6):
        list(loop.train_on_shared_batches([training(Counting(10), Interrupting(tmp_path), log, seconds=0.0)]))
    assert saved == [1, 2, 3, 4, 5, 6]


def test_only_rank_0_acts_on_a_stop_request(tmp_path: Path) -> None:
    """Check that only rank 0 acts on a stop request, because ranks could otherwise stop at different updates."""
    task = Counting(3)
    second = Ranks(BatchPlan(batch_size=2, bn_batch_size=1, world=2, rank=1))
    loop.train_to_end(
        loop.Training(
            task,
            checkpoints=Checkpoints(tmp_path),
            observer=Log(stop_at=0),
            cadence=loop.Cadence(),
            ranks=second,
        )
    )
    assert task.sum == sum(range(3))
    assert not list(tmp_path.iterdir())


class Slow(Checkpoints):
    """A folder of checkpoints in which every save takes a long time."""

    def save(self, step: int, state: dict[str, Any]) -> Path:
        time.sleep(0.02)
        return super().save(step, state)


def training(task: loop.Task, checkpoints: Checkpoints, log: Log, seconds: float = 0.005) -> loop.Training:
    """Return a training that saves a checkpoint every 5 ms, or less often if saving takes longer."""
    cadence = loop.Cadence(checkpoint_seconds=seconds, checkpoint_share=math.inf if seconds == 0 else 1.0)
    return loop.Training(task, checkpoints=checkpoints, observer=log, cadence=cadence, ranks=Ranks.join(1, 1))


def test_runs_that_share_batches_equal_separate_ones(tmp_path: Path) -> None:

    class Unhurried(Counting):
        def update(self, step: int, batch: int) -> None:
            time.sleep(0.002)
            super().update(step, batch)

    tasks = [Unhurried(60), Counting(60, stop_before=40)]
    logs = [Log(), Log()]
    folders = [Slow(tmp_path / "slow"), Checkpoints(tmp_path / "fast")]

    def both() -> list[loop.Training]:
        return [training(task, folder, log) for task, folder, log in zip(tasks, folders, logs, strict=True)]

    with pytest.raises(Interrupted):
        list(loop.train_on_shared_batches(both()))
    slow_steps = sorted(path.name for path in folders[0].folder.iterdir())
    fast_steps = sorted(path.name for path in folders[1].folder.iterdir())
    assert slow_steps == fast_steps
    assert len(slow_steps) == 2
    tasks = [Unhurried(60), Counting(60)]
    assert list(loop.train_on_shared_batches(both())) == []
    for task, log in zip(tasks, logs, strict=True):
        assert task.sum == sum(range(60))
        assert list(log.reports) == list(range(1, 61))


def test_runs_at_different_steps_are_refused(tmp_path: Path) -> None:
    run(Counting(3), tmp_path / "done", Log())
    pair = [training(Counting(3), Checkpoints(tmp_path / name), Log()) for name in ("new", "done")]
    with pytest.raises(ValueError, match=r"\[0, 3\]"):
        next(loop.train_on_shared_batches(pair))


def test_a_diverged_training_does_not_stop_the_others(tmp_path: Path) -> None:

    class Diverging(Counting):
        def last_metrics(self) -> dict[str, float]:
            if self.sum > 10:
                raise loop.Diverged(5, {})
            return super().last_metrics()

    tasks = [Diverging(20), Counting(20)]
    logs = [Log(), Log()]
    pair = [training(task, Checkpoints(tmp_path / str(i)), logs[i]) for i, task in enumerate(tasks)]
    ((which, end),) = loop.train_on_shared_batches(pair)
    assert (which, end.step) == (pair[0], 5)
    assert [task.sum for task in tasks] == [15, sum(range(20))]
    assert [max(log.reports) for log in logs] == [5, 20]


def test_runs_that_share_batches_stop_together(tmp_path: Path) -> None:

    class Diverging(Counting):
        def last_metrics(self) -> dict[str, float]:
            raise loop.Diverged(1, {})

    tasks = [Counting(20), Diverging(20), Counting(20)]
    logs = [Log(stop_at=7), Log(), Log()]
    going = [training(task, Checkpoints(tmp_path / str(i)), logs[i], 1e9) for i, task in enumerate(tasks)]
    told = loop.train_on_shared_batches(going)
    assert next(told)[0] == going[1]
    with raises_naming(loop.Stopped, 7):
        next(told)
    assert sorted(str(path.relative_to(tmp_path)) for path in tmp_path.rglob("*.pt")) == [
        "0/checkpoint-000000007.pt",
        "2/checkpoint-000000007.pt",
    ]


SHAPE = {"update": 32, "statistics": 16, "epochs": 1}
PLAIN = pretrain_spec(BYOL, **SHAPE)


def train(
    spec: PretrainSpec, digits: Dataset, folder: Path, stop_before: int | None = None, log: Log | None = None
) -> Pretraining:
    """Run a real pretraining to its end, until it is interrupted, or until `log` requests a stop."""
    task = Pretraining(spec, digits, Ranks.join(32, 16))
    task.total = UPDATES
    made = task.update

    def update(step: int, batch: Any) -> None:
        if step == stop_before:
            raise Interrupted
        made(step, batch)

    task.update = update  # type: ignore[method-assign]
    try:
        run(task, folder, log or Log())
    except Interrupted:
        assert stop_before is not None
    finally:
        task.close()
    return task


@pytest.fixture(scope="module")
def undisturbed(digits: Dataset, tmp_path_factory: pytest.TempPathFactory) -> Callable[[PretrainSpec], Pretraining]:
    """Return a function that trains each spec without interruption, and only once for all tests."""
    return functools.cache(lambda spec: train(spec, digits, tmp_path_factory.mktemp("undisturbed")))


@pytest.mark.parametrize(
    ("spec", "stops"),
    [
        pytest.param(PLAIN, [3], id="byol"),
        pytest.param(supervised_spec(**SHAPE), [1, 4], id="supervised", marks=pytest.mark.slow),
        pytest.param(PLAIN, range(UPDATES), id="byol at every step", marks=pytest.mark.soak),
        pytest.param(pretrain_spec(SIMCLR, **SHAPE), [3], id="simclr", marks=pytest.mark.soak),
    ],
)
def test_an_interrupted_pretraining_gives_the_same_results(
    spec: PretrainSpec,
    stops: Sequence[int],
    undisturbed: Callable[[PretrainSpec], Pretraining],
    digits: Dataset,
    tmp_path: Path,
) -> None:
    whole = undisturbed(spec)
    assert len(whole.history) == UPDATES
    for stop in stops:
        train(spec, digits, tmp_path / str(stop), stop_before=stop)
        resumed = train(spec, digits, tmp_path / str(stop))
        assert bitwise_equal(resumed.state_dict(), whole.state_dict()), f"interrupted before update {stop}"
        assert resumed.results() == whole.results()


@pytest.mark.slow
def test_resumption_from_the_previous_checkpoint(
    undisturbed: Callable[[PretrainSpec], Pretraining], digits: Dataset, tmp_path: Path
) -> None:
    whole = undisturbed(PLAIN)
    train(PLAIN, digits, tmp_path / "torn", stop_before=4)
    newest = max((tmp_path / "torn").iterdir())
    newest.write_bytes(newest.read_bytes()[:1000])
    assert bitwise_equal(train(PLAIN, digits, tmp_path / "torn").state_dict(), whole.state_dict())


def test_a_nan_loss_ends_the_run(digits: Dataset, tmp_path: Path) -> None:
    """Check that a NaN loss ends the run as diverged, with the update at which it was seen."""
    task = Pretraining(PLAIN, digits, Ranks.join(32, 16))
    made = task.update

    def update(step: int, batch: Any) -> None:
        if step == 2:
            task.state.method.online.encoder.conv1.weight.data.fill_(torch.nan)
        made(step, batch)

    task.update = update  # type: ignore[method-assign]
    log = Log()
    with raises_naming(loop.Diverged, 3) as end:
        run(task, tmp_path, log)
    task.close()
    assert end.value.step == 3
    assert "learning_rate" in end.value.diagnostics
    assert list(log.reports) == [1, 2]


@pytest.mark.slow
def test_logging_between_reports_changes_no_result(digits: Dataset, tmp_path: Path) -> None:
    ended = []
    for log_every in (100, 1):
        log = Log()
        with closing(Pretraining(PLAIN, digits, Ranks.join(32, 16))) as task:
            task.total = UPDATES
            run(task, tmp_path / str(log_every), log, reports=2, log_every=log_every)
        ended.append((task.state_dict(), task.results(), task.collapse_flags()))
    assert bitwise_equal(*ended)
    assert list(log.logged) == [1, 3]
    names = ("loss", "learning_rate", "gradient_norm", "images_per_s", "stalled_ms")
    assert log.logged[3].keys() == {f"pretrain.{name}" for name in names}


@pytest.mark.slow
def test_a_divergence_is_noticed_between_reports_and_dated_across_a_resumption(digits: Dataset, tmp_path: Path) -> None:
    with closing(Pretraining(PLAIN, digits, Ranks.join(32, 16))) as task:
        for step, batch in zip(range(4), task.feed(0), strict=False):
            if step == 2:
                task.state.method.online.encoder.conv1.weight.data.fill_(torch.nan)
            task.update(step, batch)
        Checkpoints(tmp_path).save(4, task.state_dict())
    with closing(Pretraining(PLAIN, digits, Ranks.join(32, 16))) as resumed, pytest.raises(loop.Diverged) as end:
        run(resumed, tmp_path, Log(), reports=1, log_every=6)
    assert (end.value.step, resumed.state.step) == (3, 6)


def test_a_schedule_without_an_update_is_refused(digits: Dataset) -> None:
    """Check that a pretraining is refused if its batch is larger than the number of images in all epochs together."""
    with raises_naming(ValueError, 1297, 2048):
        Pretraining(pretrain_spec(BYOL, update=2048, statistics=2048, epochs=1), digits, Ranks.join(2048, 2048))


def test_a_full_gpu_gives_one_sentence(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setattr(torch.cuda, "mem_get_info", lambda: (10 * 10**9, 80 * 10**9))
    monkeypatch.setattr(torch.cuda, "max_memory_allocated", lambda: 60 * 10**9)
    monkeypatch.setattr(torch.cuda, "memory_reserved", lambda: 62 * 10**9)

    def full(_step: int, _batch: Any) -> None:
        raise torch.OutOfMemoryError("CUDA out of memory. Tried to allocate 2.00 GiB.")

    task = Counting(3)
    monkeypatch.setattr(task, "update", full)
    # the step, the images of a pass, and the gigabytes of the GPU, of this run and of other processes
    with raises_naming(loop.DeviceFullError, 0, 1, 80, 60, 8):
        run(task, tmp_path, Log())
