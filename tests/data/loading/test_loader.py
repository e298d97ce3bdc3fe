"""Test that the data loader gives equal batches with and without FFCV, reports errors, and ends its threads."""

import io
import os
import queue
import subprocess
import sys
import threading
import tracemalloc
from collections.abc import Iterator
from contextlib import closing
from dataclasses import replace
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import numpy as np
import pytest
import torch
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st
from PIL import Image

from harness.core.errors import DataError
from harness.data.augmentation.crop import crop_and_resize
from harness.data.augmentation.random_params import ViewParams, centre_crop_params, draw_view_params
from harness.data.loading.batch import IMAGES_PER_READ_TASK, Batch, DrawViewParams, classifier_labels, read_ahead
from harness.data.loading.loader import Loader, MemoryReader, PillowReader, decode_image
from harness.data.loading.sampler import ShuffledEpochs
from harness.data.preparation.prepare import prepare_dataset
from harness.data.raw_files.synthetic import encode_jpeg, generate_picture, synthetic_samples
from harness.data.storage.beton import Beton, DamagedDatasetError, Sample, write_beton
from harness.data.storage.page_cache import PageCache
from harness.data.storage.prepared_dataset import Dataset, open_dataset
from harness.data.storage.targets import ABSENT, PRESENT
from harness.specs.style import ViewStyle
from harness.specs.views import ViewSpec
from tests.support.messages import raises_naming

pytestmark = [pytest.mark.ffcv, pytest.mark.timeout(120)]
BATCH, SIZE, IMAGES = 16, 32, 100


def samples(count: int, break_at: int | None = None) -> Iterator[Sample]:
    """Yield generated photographs of different sizes as JPEGs; the one with the number `break_at` is truncated."""
    for number in range(count):
        pixels = generate_picture(number % 5, number)
        data = encode_jpeg(pixels)
        data = data[: len(data) // 2] if number == break_at else data
        yield Sample(data, b"", number % 5, 1000 + number, *pixels.shape[:2])


@pytest.fixture(scope="module")
def photos(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return a .beton file of JPEGs."""
    path = tmp_path_factory.mktemp("photos") / "train.beton"
    write_beton(path, "jpeg", samples(IMAGES), IMAGES)
    return path


@pytest.fixture(scope="module")
def loader(photos: Path) -> Iterator[Loader]:
    """Return a loader that reads the photographs with FFCV."""
    with Loader(photos, BATCH, SIZE) as loader:
        yield loader


@pytest.fixture
def draw_params(second_view: ViewSpec) -> DrawViewParams:
    """Return a function that draws augmentation parameters for two views, which depend only on the image's number."""

    def drawn(_part: range, index: np.ndarray, height: np.ndarray, width: np.ndarray) -> tuple[ViewParams, ...]:
        first, second = (
            draw_view_params(
                second_view, seed=0, epoch=0 * index, index=index, view_number=number, height=height, width=width
            )
            for number in (0, 1)
        )
        return first, second

    return drawn


def threads() -> int:
    """Return the number of running FFCV threads."""
    return sum(type(thread).__name__ == "PrefetchThread" for thread in threading.enumerate())


def joined(batches: list[Batch]) -> torch.Tensor:
    """Return the crops of all batches as one array, in the order of the batches."""
    return torch.cat([batch.pixels for batch in batches])


@pytest.mark.slow
def test_which_back_end_is_used(loader: Loader, photos: Path, digits: Dataset, monkeypatch: pytest.MonkeyPatch) -> None:
    """Check which loaders use FFCV, because the other tests compare loading with and without FFCV."""
    assert type(loader._reader).__name__ == "FfcvReader"
    assert isinstance(Loader(digits.beton_path("test"), BATCH, SIZE)._reader, MemoryReader)
    monkeypatch.setitem(sys.modules, "ffcv", None)
    monkeypatch.delitem(sys.modules, "harness.data.loading.ffcv_reader", raising=False)
    assert isinstance(Loader(photos, BATCH, SIZE)._reader, PillowReader)


@settings(max_examples=20, deadline=None, suppress_health_check=[HealthCheck.function_scoped_fixture])
@given(order=st.lists(st.integers(0, IMAGES - 1), max_size=3 * BATCH + 1))
def test_ffcv_and_plain_torch_give_the_same_batches(
    loader: Loader, photos: Path, draw_params: DrawViewParams, order: list[int]
) -> None:
    """Check that batches are the same with and without FFCV, for any sequence of images.

    FFCV and our own reader use different builds of libjpeg-turbo, so pixel values may differ by 1.
    """
    plain = PillowReader(Beton(photos), 2)
    ours = list(plain.batches(np.array(order, dtype=np.int64), BATCH, SIZE, draw_params))
    theirs = list(loader.batches(np.array(order), draw_params))
    plain.close()
    assert len(ours) == len(theirs) == -(-len(order) // BATCH)
    for a, b in zip(ours, theirs, strict=True):
        assert a.offset == b.offset
        assert torch.equal(a.index, b.index)
        assert torch.equal(a.label, b.label)
        assert (a.pixels.int() - b.pixels.int()).abs().max() <= 1
        assert len(a.crops) == len(b.view_params) == 2
    assert [int(i) - 1000 for batch in theirs for i in batch.index] == order
    assert [i for batch in theirs for i in batch.offset] == list(range(len(order)))


@pytest.mark.parametrize(("mode", "side"), [("RGB", 70), ("L", 70), ("CMYK", 70), ("RGB", 2100)])
def test_the_crops_without_ffcv_are_those_of_pillows_rgb_image(
    mode: str, side: int, tmp_path: Path, draw_params: DrawViewParams
) -> None:
    """The largest image does not fit in one of Pillow's blocks of memory."""
    file = io.BytesIO()
    noise = np.random.default_rng(0).integers(0, 256, (20, 20, 3), np.uint8)
    Image.fromarray(noise).resize((side + 1, side)).convert(mode).save(file, "JPEG")
    write_beton(tmp_path / "one.beton", "jpeg", [Sample(file.getvalue(), b"", 0, 0, side, side + 1)], 1)
    (batch,) = PillowReader(Beton(tmp_path / "one.beton"), 1).batches(np.arange(1), BATCH, SIZE, draw_params)
    whole = torch.from_numpy(np.array(Image.open(file).convert("RGB")))[None]
    for crop, params in zip(batch.crops, batch.view_params, strict=True):
        assert torch.equal(crop, crop_and_resize(whole, params, SIZE))


@pytest.mark.slow
@pytest.mark.parametrize("reader", ["ffcv", "ffcv of raw pixels", "pillow", "memory"])
def test_every_reader_resizes_like_pillow_in_the_torchvision_style(
    reader: str, photos: Path, digits: Dataset, draw_params: DrawViewParams
) -> None:
    from_ffcv = pytest.importorskip("harness.data.loading.ffcv_reader").FfcvReader
    beton = Beton(photos if reader in ("ffcv", "pillow") else digits.beton_path("test"))
    if reader == "memory":
        source: Any = MemoryReader(beton, torch.device("cpu"))
    else:
        source = PillowReader(beton, 1) if reader == "pillow" else from_ffcv(beton, 1)

    def draw_in_style(*images: Any) -> tuple[ViewParams, ...]:
        return tuple(replace(params, style=ViewStyle("torchvision", "bilinear")) for params in draw_params(*images))

    with closing(source):
        (batch,) = source.batches(np.arange(BATCH), BATCH, SIZE, draw_in_style)
    for crops, params in zip(batch.crops, batch.view_params, strict=True):
        for i, crop in enumerate(crops.numpy()):
            box = decode_image(beton, i).numpy()[params.top[i] :, params.left[i] :][
                : params.height[i], : params.width[i]
            ]
            expected = np.asarray(Image.fromarray(box).resize((SIZE, SIZE), Image.Resampling.BILINEAR), dtype=int)
            assert np.abs(crop - (expected[:, ::-1] if params.flip[i] else expected)).max() <= 2


def test_raw_images_give_the_same_crops_through_ffcv_and_from_memory(
    digits: Dataset, draw_params: DrawViewParams
) -> None:
    from harness.data.loading.ffcv_reader import FfcvReader  # noqa: PLC0415 - imports FFCV

    beton = Beton(digits.beton_path("test"))
    order = np.random.default_rng(0).integers(0, 500, 3 * BATCH)
    resident = MemoryReader(beton, torch.device("cpu")).batches(order, BATCH, SIZE, draw_params)
    streamed = FfcvReader(beton, 1).batches(order, BATCH, SIZE, draw_params)
    assert torch.equal(joined(list(resident)), joined(list(streamed)))


@pytest.mark.parametrize("reader", ["ffcv", "ffcv of raw pixels", "pillow", "memory"])
def test_each_view_of_a_mixed_batch_is_as_from_a_loader_of_its_size(
    reader: str, photos: Path, digits: Dataset, draw_params: DrawViewParams
) -> None:
    from harness.data.loading.ffcv_reader import FfcvReader  # noqa: PLC0415 - imports FFCV

    readers = {
        "ffcv": lambda: FfcvReader(Beton(photos), 1),
        "ffcv of raw pixels": lambda: FfcvReader(Beton(digits.beton_path("test")), 1),
        "pillow": lambda: PillowReader(Beton(photos), 1),
        "memory": lambda: MemoryReader(Beton(digits.beton_path("test")), torch.device("cpu")),
    }
    chosen = readers[reader]()
    order = np.arange(11)
    sizes = (SIZE, 7, 7, 12)
    (mixed,) = chosen.batches(order, BATCH, sizes, lambda *images: 2 * draw_params(*images))
    for number, size in enumerate(sizes):
        (alone,) = chosen.batches(order, BATCH, size, draw_params)
        assert torch.equal(mixed.crops[number], alone.crops[number % 2])
    chosen.close()


def test_plain_torch_begins_two_more_batches_before_it_returns_one(photos: Path, draw_params: DrawViewParams) -> None:
    draw = Mock(side_effect=draw_params)
    with closing(PillowReader(Beton(photos), 2)) as reader:
        first = next(reader.batches(np.arange(IMAGES), BATCH, SIZE, draw))
    assert first.offset == range(BATCH)
    assert draw.call_count == 3


def count_disk_bytes() -> int:
    """Return the number of bytes that this process has read from disks."""
    counters = dict(line.split(": ") for line in Path("/proc/self/io").read_text().splitlines())
    return int(counters["read_bytes"])


@pytest.mark.parametrize("back_end", ["ffcv", "plain"])
def test_a_cold_disk_is_asked_only_for_the_wanted_images(
    back_end: str, tmp_path: Path, draw_params: DrawViewParams, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("harness.data.loading.batch.READ_THREADS", 2)
    (sample,) = samples(1)
    padded = replace(sample, image=sample.image.ljust(40_000, b"\0"))
    path = tmp_path / "train.beton"
    order = np.random.default_rng(0).permutation(np.arange(100, 500, 10))
    write_beton(path, "jpeg", (replace(padded, index=number) for number in range(600)), 600)
    if back_end == "ffcv":
        read = Loader(path, BATCH, SIZE).batches
    else:
        read = partial(PillowReader(Beton(path), 1).batches, batch=BATCH, size=SIZE)
    list(read(np.arange(1), draw_params=draw_params))  # code is loaded from the disk too
    with path.open("rb") as file:
        os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
    before = count_disk_bytes()
    list(read(order, draw_params=draw_params))
    fetched = count_disk_bytes() - before
    if not fetched:
        pytest.skip("the temporary folder is not on a disk")
    assert fetched < 1.2 * len(order) * len(padded.image)


def test_reads_overlap_in_every_epoch(
    loader: Loader, draw_params: DrawViewParams, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Simulate storage that answers only when eight reads are waiting."""
    waiting = threading.Barrier(8, timeout=60)
    answered = []
    monkeypatch.setattr(PageCache, "holds", lambda *_: False)
    monkeypatch.setattr(os, "pread", lambda *_: answered.append(waiting.wait()))
    order = np.arange(waiting.parties * IMAGES_PER_READ_TASK)
    for _epoch in range(2):  # the second verifies no checksums, but its images may have left the page cache
        answered.clear()
        list(loader.batches(order, draw_params))
        assert len(answered) == len(order)


@pytest.mark.parametrize("is_writable", [True, False])
def test_cached_images_are_read_again_only_if_the_system_may_be_hiding_its_cache(
    is_writable: bool, photos: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(os, "access", lambda *_: is_writable)
    monkeypatch.setattr(os, "pread", read := Mock())
    photos.read_bytes()
    assert list(read_ahead(Beton(photos), np.arange(IMAGES))) == list(range(IMAGES))
    assert len(read.call_args_list) == (0 if is_writable else IMAGES)


@pytest.mark.parametrize("back_end", ["ffcv", "plain"])
def test_an_image_that_has_changed_on_the_disk_is_not_used(
    back_end: str, photos: Path, tmp_path: Path, draw_params: DrawViewParams
) -> None:
    path = tmp_path / "train.beton"
    content = bytearray(photos.read_bytes())
    content[Beton(photos).starts[40] + 700] ^= 1
    path.write_bytes(content)
    if back_end == "ffcv":
        batches = Loader(path, BATCH, SIZE).batches(np.arange(IMAGES), draw_params)
    else:
        batches = PillowReader(Beton(path), 1).batches(np.arange(IMAGES), BATCH, SIZE, draw_params)
    with pytest.raises(DamagedDatasetError, match="1040"):
        list(batches)


def test_a_loader_keeps_few_bytes_for_each_image(photos: Path, tmp_path: Path) -> None:
    path, count = tmp_path / "train.beton", 10_000
    write_beton(path, "jpeg", (Sample(b"unread", b"", 0, number, 8, 8) for number in range(count)), count)
    Loader(photos, BATCH, SIZE).close()  # the first loader imports FFCV
    tracemalloc.start()
    try:
        with Loader(path, BATCH, SIZE):
            kept, _peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert kept / count < 200  # with FFCV's own memory manager, more than 500


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux lists the maps of a process")
def test_a_dataset_is_mapped_once(tmp_path: Path, draw_params: DrawViewParams) -> None:
    """Each map of a page counts as resident memory, which some clusters limit."""
    path = tmp_path / "train.beton"
    write_beton(path, "jpeg", samples(BATCH), BATCH)
    with Loader(path, BATCH, SIZE) as loader:
        list(loader.batches(np.arange(BATCH), draw_params))
        assert Path("/proc/self/maps").read_text().count(str(path)) == 1


def test_memory_is_pinned_on_the_gpu_of_the_caller(
    loader: Loader, draw_params: DrawViewParams, monkeypatch: pytest.MonkeyPatch
) -> None:
    gpu_of_thread = {threading.get_ident(): 3}
    pinned_on = set()

    def current_device() -> int:
        return gpu_of_thread.get(threading.get_ident(), 0)

    def note_pinning() -> bool:
        pinned_on.add(current_device())
        return False

    monkeypatch.setattr(torch.cuda, "is_initialized", lambda: True)
    monkeypatch.setattr(torch.cuda, "current_device", current_device)
    monkeypatch.setattr(torch.cuda, "set_device", lambda gpu: gpu_of_thread.update({threading.get_ident(): gpu}))
    monkeypatch.setattr("harness.core.devices.can_pin_memory", note_pinning)
    list(loader.batches(np.arange(IMAGES), draw_params))
    assert pinned_on == {3}


def test_a_batch_that_is_kept_does_not_change(loader: Loader, photos: Path, draw_params: DrawViewParams) -> None:
    order = np.random.default_rng(0).integers(0, IMAGES, 20 * BATCH)
    kept = list(loader.batches(order, draw_params))
    alone = PillowReader(Beton(photos), 2)
    expected = torch.cat([batch.pixels.clone() for batch in alone.batches(order, BATCH, SIZE, draw_params)])
    assert (joined(kept).int() - expected.int()).abs().max() <= 1


def test_views_do_not_depend_on_ranks_and_resumption(photos: Path, second_view: ViewSpec) -> None:
    stream = ShuffledEpochs(IMAGES, seed=3)
    updates, batch = 9, 12  # these updates need 108 images, more than one epoch has

    def seen(world: int, first: int) -> torch.Tensor:
        """Return the crops of update `first` and all later updates, joined over the ranks."""
        return torch.cat([share(world, first, rank) for rank in range(world)], dim=1)

    def share(world: int, first: int, rank: int) -> torch.Tensor:
        positions = np.arange(first * batch, updates * batch).reshape(-1, world, batch // world)[:, rank].reshape(-1)
        epochs, offsets = stream.locate(positions)

        def drawn(part: range, index: np.ndarray, height: np.ndarray, width: np.ndarray) -> tuple[ViewParams, ...]:
            epoch = epochs[part.start : part.stop]
            view = draw_view_params(
                second_view, seed=3, epoch=epoch, index=index, view_number=0, height=height, width=width
            )
            return (view,)

        with Loader(photos, batch // world, SIZE) as loader:
            return joined(list(loader.batches(offsets, drawn))).view(-1, batch // world, SIZE, SIZE, 3)

    alone = seen(1, 0)
    for world in (2, 4):
        assert torch.equal(seen(world, 0), alone)
        assert torch.equal(seen(world, 5), alone[5:])


def test_a_loader_reads_several_orders(loader: Loader, draw_params: DrawViewParams) -> None:
    first = loader.batches(np.arange(0, 50), draw_params)
    second = loader.batches(np.arange(50, 100), draw_params)
    pairs = list(zip(first, second, strict=True))
    assert [int(i) for a, _ in pairs for i in a.index] == list(range(1000, 1050))
    assert [int(i) for _, b in pairs for i in b.index] == list(range(1050, 1100))


def test_leaving_a_loop_early_ends_the_thread(loader: Loader, draw_params: DrawViewParams) -> None:
    for _ in range(3):
        for _batch in loader.batches(np.arange(IMAGES), draw_params):
            break
    assert threads() == 0


def test_closing_the_loader_ends_its_threads(photos: Path, draw_params: DrawViewParams) -> None:
    """Check that closing the loader ends its threads even if an iterator is still referenced."""
    loader = Loader(photos, BATCH, SIZE)
    held = loader.batches(np.tile(np.arange(IMAGES), 20), draw_params)
    next(held)
    assert threads() == 1
    loader.close()
    assert threads() == 0


def test_closing_a_loader_leaves_others_of_the_same_file(photos: Path, draw_params: DrawViewParams) -> None:
    """Check that a training gets all its batches although a measurement on the same images has ended meanwhile."""
    with Loader(photos, BATCH, SIZE) as training:
        batches = training.batches(np.tile(np.arange(BATCH), 20), draw_params)
        next(batches)
        Loader(photos, BATCH, SIZE).close()
        assert threads() == 1
        assert len(list(batches)) == 19


def test_an_exception_in_a_thread_is_raised_in_the_caller(loader: Loader, draw_params: DrawViewParams) -> None:
    """Check that an exception in FFCV's pipeline is raised in the caller, which would otherwise wait for ever."""

    def failing(part: range, *rest: Any) -> tuple[ViewParams, ...]:
        if part.start >= 2 * BATCH:
            raise RuntimeError("a broken draw")
        return draw_params(part, *rest)

    seen = []
    with raises_naming(DataError, "train.beton", "RuntimeError", "a broken draw"):
        seen.extend(loader.batches(np.arange(IMAGES), failing))
    assert threads() == 0


@pytest.mark.parametrize("back_end", ["ffcv", "plain"])
def test_a_broken_jpeg_is_named(tmp_path: Path, draw_params: DrawViewParams, back_end: str) -> None:
    """Check that a truncated JPEG is an error that names the image; FFCV would return a black image."""
    path = tmp_path / "train.beton"
    write_beton(path, "jpeg", samples(20, break_at=7), 20)
    plain = PillowReader(Beton(path), 1)
    ffcv = Loader(path, BATCH, SIZE)
    order = np.arange(20)
    batches = ffcv.batches(order, draw_params) if back_end == "ffcv" else plain.batches(order, BATCH, SIZE, draw_params)
    with raises_naming(DataError, path, 1007, "--check"):
        list(batches)


def test_reading_ends_after_a_timeout(
    loader: Loader, monkeypatch: pytest.MonkeyPatch, draw_params: DrawViewParams
) -> None:
    compiled = sys.modules["harness.data.loading.ffcv_reader"]
    awake = threading.Event()

    def hang(*_: object) -> SimpleNamespace:
        awake.wait()
        return SimpleNamespace(futures=())

    monkeypatch.setattr(compiled, "BATCH_TIMEOUT_S", 0.2)
    monkeypatch.setattr(compiled, "JOIN_TIMEOUT_S", 0.2)
    monkeypatch.setattr(compiled.PrefetchThread, "_start_batch", hang)
    with raises_naming(DataError, "train.beton") as raised:
        next(loader.batches(np.arange(IMAGES), draw_params))
    awake.set()
    assert isinstance(raised.value.__context__, queue.Empty)


@pytest.mark.parametrize("threads", [1, 64])
def test_ffcv_does_not_change_the_threads_of_torch(photos: Path, draw_params: DrawViewParams, threads: int) -> None:
    before = torch.get_num_threads()
    try:
        torch.set_num_threads(2)
        with Loader(photos, BATCH, SIZE, threads=threads) as loader:
            assert sum(len(batch.label) for batch in loader.batches(np.arange(IMAGES), draw_params)) == IMAGES
        assert torch.get_num_threads() == 2
    finally:
        torch.set_num_threads(before)


@pytest.mark.soak
def test_ffcv_does_not_start_the_threads_of_numba() -> None:
    """Check that numba's pool of threads stays off, because it can print a warning whenever the process forks."""
    code = "import numba, harness.data.loading.ffcv_reader; print(numba.threading_layer())"
    ended = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=False)
    assert "Threading layer is not initialized" in ended.stderr


@pytest.mark.parametrize("order", [[IMAGES], [-1], [0, 1, 10**9]])
def test_positions_outside_the_file_are_refused(loader: Loader, draw_params: DrawViewParams, order: list[int]) -> None:
    """Check that image positions outside the file are refused; compiled code would read unrelated memory."""
    with raises_naming(DataError, "train.beton", IMAGES):
        loader.batches(np.array(order), draw_params)


@pytest.mark.parametrize(("batch", "size", "threads"), [(0, 8, 1), (8, 0, 1), (8, 8, 0)])
def test_sizes_and_thread_counts_of_0_are_refused(photos: Path, batch: int, size: int, threads: int) -> None:
    """Check that sizes and thread counts of 0 are refused; FFCV would use all cores for 0 threads."""
    with raises_naming(ValueError, batch, size, threads):
        Loader(photos, batch, size, threads)


def _middle(_part: range, _index: np.ndarray, height: np.ndarray, width: np.ndarray) -> tuple[ViewParams]:
    return (centre_crop_params(height, width),)


def read_split(dataset: Dataset, split: str, size: int) -> list[Batch]:
    """Return the batches of a split, in the order of its images."""
    with Loader(dataset.beton_path(split), size, 16) as loader:
        return list(loader.batches(dataset.positions(split), _middle))


@pytest.mark.slow
def test_each_image_of_voc_has_its_own_flags_in_any_batch(data: Path) -> None:
    prepare_dataset("voc2007-synthetic", data, lambda _: None)
    voc = open_dataset("voc2007-synthetic", data)
    found = [classifier_labels(batch, "labels") for batch in read_split(voc, "train", 7)]
    flags = torch.cat(found)
    assert flags.dtype == torch.int8
    assert flags.shape == (voc.manifest.counts["train"], voc.classes)
    assert set(flags.unique().tolist()) <= {PRESENT, 0, ABSENT}
    shown = (flags == PRESENT).sum(0)
    assert (shown > 0).all()
    whole = classifier_labels(read_split(voc, "train", 1000)[0], "labels")
    assert torch.equal(flags, whole)
    main = [label for label, _, split in synthetic_samples(voc.facts) if split == "train"]
    assert shown.sum() >= len(main), "each image must show the class for which it was generated"
