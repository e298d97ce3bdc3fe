"""Check the batches of an update: their images on any number of ranks, their views, and their prefetching."""

import weakref
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from types import SimpleNamespace
from typing import Any

import numpy as np
import pytest
import torch
from torch import Tensor

from harness.data.loading.sampler import ShuffledEpochs
from harness.data.preparation.prepare import prepare_dataset
from harness.data.storage.prepared_dataset import Dataset, open_dataset
from harness.specs.views import ViewSpec
from harness.training import batches
from harness.training.batch_plan import BatchPlan
from harness.training.batches import DenseFeed, Prefetcher, TrainingBatch, ViewFeed
from harness.training.distributed import Ranks
from tests.support.runs.small_pretrainings import BYOL, pretrain_spec

CPU = torch.device("cpu")


def fed(digits: Dataset, precision: str, views: int, first: int = 0) -> TrainingBatch:
    """Return the batch of an update, whose two halves have separate batch-norm statistics."""
    spec = pretrain_spec(BYOL, update=16, statistics=8, precision=precision)
    two: tuple[ViewSpec, ...] = (spec.data.views.first, replace(spec.data.views.second, solarize_prob=0.9))
    feed = ViewFeed(spec, two[:views], digits, Ranks.join(16, 8))
    batch = next(feed.batches(first, first + 1))
    assert np.array_equal(np.sort(batch.images), np.sort(feed.expected_images(first)))
    feed.close()
    return batch


def test_views_have_the_declared_precision(digits: Dataset) -> None:
    """Check that views for float64 are computed in float64, not converted from float32."""
    single, double = (fed(digits, precision, 2) for precision in ("float32", "float64"))
    assert len(single.microbatches) == len(double.microbatches) == 2
    for ours, theirs in zip(single.microbatches, double.microbatches, strict=True):
        for a, b in zip(ours, theirs, strict=True):
            assert (a.dtype, b.dtype) == (torch.float32, torch.float64)
            assert float((a - b).abs().median()) < 1e-5
            assert not torch.equal(a.double(), b)


@pytest.mark.parametrize("first", [0, 90])  # the update lies within the first epoch, or spans two epochs
def test_supervised_runs_get_the_first_view(digits: Dataset, first: int) -> None:
    one, two = (fed(digits, "float32", views, first) for views in (1, 2))
    assert torch.equal(one.images, two.images)
    assert torch.equal(one.labels, two.labels)
    for (view,), (same, other) in zip(one.microbatches, two.microbatches, strict=True):
        assert torch.equal(view, same)
        assert not torch.equal(view, other)


Log = list[str]


class Stream:
    """A simulated CUDA stream."""

    def __init__(self, name: str, log: Log) -> None:
        self.name, self._log = name, log

    def wait_stream(self, other: Stream) -> None:
        self._log.append(f"{self.name} waits for {other.name}")


class Event:
    """A simulated CUDA event. The time between two events is a millisecond for each batch made between them."""

    def __init__(self, log: Log) -> None:
        self._log = log

    def record(self, _stream: Stream) -> None:
        self.made = sum(line.startswith("make") for line in self._log)

    def synchronize(self) -> None: ...

    def elapsed_time(self, after: Event) -> float:
        return float(after.made - self.made)


@pytest.fixture
def log(monkeypatch: pytest.MonkeyPatch) -> Log:
    """Replace torch's CUDA streams and return the log of their use."""
    said: Log = []
    main = Stream("main", said)

    def keep(part: Tensor, stream: Stream) -> None:
        said.append(f"{stream.name} keeps {int(part)}")

    @contextmanager
    def on(stream: Stream) -> Iterator[None]:
        said.append(f"on {stream.name}")
        yield
        said.append("on main")

    asked: dict[str, Any] = {
        "current_stream": lambda _device: main,
        "stream": on,
        "Event": lambda **_: Event(said),
    }
    for name, answer in asked.items():
        monkeypatch.setattr(torch.cuda, name, answer)
    monkeypatch.setattr(Tensor, "record_stream", keep)
    monkeypatch.setattr(batches, "_find_side_stream", lambda _device: Stream("side", said))
    monkeypatch.setattr(batches, "has_streams", lambda _device: True)
    return said


def made(count: int, log: Log) -> Iterator[tuple[Tensor]]:
    """Yield batches that each contain only the batch's index."""
    for number in range(count):
        log.append(f"make {number}")
        yield (torch.tensor(number),)


def test_the_next_batch_is_prepared_during_an_update(log: Log) -> None:
    ahead = Prefetcher(made(3, log), CPU)
    for (number,) in ahead:
        log.append(f"update {int(number)}")
    order = [line for line in log if not line.startswith("on ")]
    assert order == [
        "side waits for main", "make 0",
        "main waits for side", "main keeps 0", "make 1", "update 0",
        "main waits for side", "main keeps 1", "make 2", "update 1",
        "main waits for side", "main keeps 2", "update 2",
    ]  # fmt: skip
    assert all(log[log.index(f"make {number}") - 1] == "on side" for number in range(3))
    assert ahead.stalled_ms() == pytest.approx(2 / 3), (
        "the GPU waited for two of the three batches, one millisecond each"
    )
    assert ahead.stalled_ms() is None


def test_events_are_not_kept_for_ever(log: Log, monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that a training that never asks for its waits keeps the CUDA events of its last updates only."""
    monkeypatch.setattr(batches, "TIMED_UPDATES", 3)
    alive: weakref.WeakSet[Event] = weakref.WeakSet()

    def make_event(**_: object) -> Event:
        alive.add(event := Event(log))
        return event

    monkeypatch.setattr(torch.cuda, "Event", make_event)
    ahead = Prefetcher(made(20, log), CPU)
    assert len(list(ahead)) == 20
    assert len(alive) == 2 * 3


def test_batches_are_prepared_one_by_one_on_a_cpu(log: Log, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(batches, "has_streams", lambda _device: False)
    monkeypatch.setattr(batches, "time", SimpleNamespace(perf_counter=lambda: len(log)))
    ahead = Prefetcher(made(2, log), CPU)
    for (number,) in ahead:
        log.append(f"update {int(number)}")
    assert log == ["make 0", "update 0", "make 1", "update 1"]
    assert ahead.stalled_ms() == 1000, "two batches have taken a second each, and the updates do not count"
    assert ahead.stalled_ms() is None


BATCH, TOTAL = 8, 20  # 20 updates of 8 images are more than one epoch of 120 images


@pytest.fixture(scope="module")
def voc2012(tmp_path_factory: pytest.TempPathFactory) -> Dataset:
    directory = tmp_path_factory.mktemp("scenes")
    prepare_dataset("voc2012-synthetic", directory, lambda _: None)
    return open_dataset("voc2012-synthetic", directory)


def seen(dataset: Dataset, plan: BatchPlan, first: int = 0) -> list[list[tuple[int, int]]]:
    """Return the epoch and the index of each image in each update."""

    def make(epoch: int, number: int, _pixels: Tensor, _target: bytes) -> tuple[int, int]:
        return epoch, number

    feed = DenseFeed(dataset, "train", 5, make, lambda images, _device: images, Ranks(plan, threads=2))
    assert feed.images == 120
    found = list(feed.batches(first, TOTAL))
    for step, batch in enumerate(found, start=first):
        assert {number for _, number in batch} <= set(feed.expected_images(step).tolist())
    feed.close()
    return found


def test_every_image_appears_once_per_epoch(voc2012: Dataset) -> None:
    found = [one for batch in seen(voc2012, BatchPlan(BATCH, BATCH)) for one in batch]
    epochs, places = ShuffledEpochs(120, 5).locate(np.arange(TOTAL * BATCH))
    assert found == list(zip(epochs.tolist(), voc2012.image_numbers("train")[places].tolist(), strict=True))
    assert {number for epoch, number in found if epoch == 0} == set(voc2012.image_numbers("train").tolist())


@pytest.mark.parametrize("statistics", [BATCH, 2, 1])
def test_two_ranks_read_the_images_of_one(voc2012: Dataset, statistics: int) -> None:
    alone = seen(voc2012, BatchPlan(BATCH, statistics))
    two = [seen(voc2012, BatchPlan(BATCH, statistics, 2, rank)) for rank in range(2)]
    assert [first + second for first, second in zip(*two, strict=True)] == alone


def test_resumptions_and_chunks_do_not_change_the_images(voc2012: Dataset, monkeypatch: pytest.MonkeyPatch) -> None:
    whole = seen(voc2012, BatchPlan(BATCH, BATCH))
    assert seen(voc2012, BatchPlan(BATCH, BATCH), first=13) == whole[13:]
    monkeypatch.setattr(batches, "CHUNK_IMAGES", 3 * BATCH)
    assert seen(voc2012, BatchPlan(BATCH, BATCH)) == whole
