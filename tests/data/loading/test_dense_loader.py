"""Test the loading of whole images with their masks, boxes or depths, with one or several threads."""

from __future__ import annotations

import io
import shutil
import threading
from collections.abc import Iterator
from pathlib import Path

import numpy as np
import pytest
from PIL import Image
from torch import Tensor

from harness.core.errors import DataError
from harness.data.loading.dense import DenseLoader, draw_uniforms
from harness.data.preparation.prepare import prepare_dataset
from harness.data.storage.beton import Beton
from harness.data.storage.prepared_dataset import Dataset, open_dataset
from harness.data.storage.targets import decode_mask

NAME = "voc2012-stand-in"


@pytest.fixture(scope="module")
def folder(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return a data directory with images of many sizes and their masks."""
    directory = tmp_path_factory.mktemp("scenes")
    prepare_dataset(NAME, directory, lambda _: None)
    return directory


@pytest.fixture
def dataset(folder: Path) -> Dataset:
    return open_dataset(NAME, folder)


@pytest.fixture(params=[1, 3])
def scenes(dataset: Dataset, request: pytest.FixtureRequest) -> Iterator[DenseLoader]:
    """Return a loader of the validation images that uses one or three threads."""
    made = DenseLoader(dataset, "valid", request.param)
    yield made
    made.close()


def kept(place: int, number: int, pixels: Tensor, target: bytes) -> tuple[int, int, Tensor, bytes]:
    return place, number, pixels, target


def test_images_come_in_order_with_their_masks(dataset: Dataset, scenes: DenseLoader) -> None:
    """Check that images come in the requested order, with the right pixels and their own masks."""
    order = np.random.default_rng(0).permutation(len(scenes))[:11]
    batches = list(scenes.batches(order, 4, kept))
    assert [len(batch) for batch in batches] == [4, 4, 3]
    found = [one for batch in batches for one in batch]
    file = Beton(dataset.beton_path("valid"))
    where = {int(number): position for position, number in enumerate(file.indices)}
    assert [place for place, *_ in found] == list(range(11))
    assert [number for _, number, *_ in found] == dataset.image_numbers("valid")[order].tolist()
    for _, number, pixels, target in found:
        with Image.open(io.BytesIO(file.image_bytes(where[number]).tobytes())) as image:
            expected = np.array(image.convert("RGB")).astype(int)
        assert pixels.shape == expected.shape
        assert np.abs(pixels.numpy().astype(int) - expected).max() <= 1
        assert target == file.target(where[number])
        assert decode_mask(target).shape == pixels.shape[:2]


def test_an_error_in_a_thread_is_raised_in_the_caller(scenes: DenseLoader) -> None:
    """Check that an error in a reading thread is raised in the caller, and that the images can then be read again."""

    def make(place: int, *_all: object) -> int:
        if place == 5:
            raise InterruptedError("five")
        return place

    reading = scenes.batches(np.arange(12), 4, make)
    assert next(reading) == [0, 1, 2, 3]
    with pytest.raises(InterruptedError, match="five"):
        next(reading)
    assert [one for batch in scenes.batches(np.arange(3), 4, make) for one in batch] == [0, 1, 2]


def test_only_a_few_batches_are_read_ahead(scenes: DenseLoader) -> None:
    """Check that at most a few batches are read ahead, so that memory use stays low."""
    made, lock = 0, threading.Lock()

    def make(*_all: object) -> None:
        nonlocal made
        with lock:
            made += 1

    reading = scenes.batches(np.arange(len(scenes)), 2, make)
    next(reading)
    reading.close()  # type: ignore[attr-defined]  # a generator
    assert 2 <= made <= 6


def test_a_damaged_image_is_named(folder: Path, tmp_path: Path) -> None:
    """Check that the error for a damaged image names the image, its file and the remedy."""
    shutil.copytree(folder / NAME, tmp_path / NAME)
    broken = open_dataset(NAME, tmp_path)
    file = Beton(broken.beton_path("valid"))
    position = int(broken.positions("valid")[2])
    with file.path.open("r+b") as raw:
        raw.seek(int(file.starts[position]))
        raw.write(b"\0" * 64)
    scenes = DenseLoader(open_dataset(NAME, tmp_path), "valid", 1)
    with pytest.raises(DataError, match=rf"written: {file.indices[position]}; .* prepare it again"):
        list(scenes.batches(np.arange(4), 4, kept))
    scenes.close()


def test_draws_depend_only_on_seed_epoch_image_and_slot() -> None:
    """Check that random numbers depend only on seed, epoch and image, not on how many numbers are drawn."""
    assert np.array_equal(draw_uniforms(1, 2, 3, 9)[:5], draw_uniforms(1, 2, 3, 5))
    many = np.concatenate(
        [draw_uniforms(seed, epoch, number, 5) for seed in (0, 1) for epoch in (0, 1) for number in (0, 1)]
    )
    assert len(np.unique(many)) == many.size == 40
    wide = np.concatenate([draw_uniforms(0, 0, number, 8) for number in range(500)])
    assert (wide.min(), wide.max()) == pytest.approx((0, 1), abs=0.01)
    assert wide.max() < 1
    assert wide.mean() == pytest.approx(0.5, abs=0.02)
