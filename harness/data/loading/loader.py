"""Load crops of stored images, with or without FFCV, in the order and with the views that the caller chooses.

Small datasets whose pixels are stored without compression are kept in memory. Large or compressed datasets are read
with FFCV if it is installed, and otherwise with Pillow in several threads. Crops and augmentations do not depend
on whether images are read with FFCV, with Pillow or from memory. Importing or starting FFCV changes the number of
threads that torch uses; this module restores the number.
"""

from __future__ import annotations

import functools
import io
from collections.abc import Generator, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Protocol, Self

import numpy as np
import torch
from PIL import Image
from torch import Tensor

from harness.core.array_types import Integers
from harness.core.devices import copy_arrays_to_device
from harness.core.errors import DataError
from harness.core.parallel_map import map_in_order, usable_cores
from harness.data.augmentation.crop import crop_and_resize
from harness.data.loading.batch import (
    Batch,
    BatchRequest,
    CropSize,
    DrawViewParams,
    allocate_crops,
    assemble_batch,
    batch_requests,
    fetch_batches,
    split_crops,
)
from harness.data.storage.beton import Beton

MAX_IN_MEMORY_BYTES = 1 << 30  # datasets of uncompressed images up to this size are kept in the device's memory
PREFETCH_BATCHES = 2  # number of batches that are prepared in advance


class BatchReader(Protocol):
    """The interface of all classes that read batches from a file."""

    def batches(
        self, order: Integers, batch: int, size: CropSize, draw_params: DrawViewParams
    ) -> Generator[Batch, None, None]:
        """Yield the crops of the images at the positions in `order` in batches; each batch has its own memory."""

    def close(self) -> None:
        """Stop all threads of this reader that are still running."""


class Loader:
    """Loads batches from one .beton file in any order; the first batch may take longer, because code is compiled."""

    def __init__(
        self, beton: Path, batch: int, size: CropSize, threads: int = 1, device: torch.device | None = None
    ) -> None:
        if batch < 1 or threads < 1 or np.min(size) < 1:
            raise ValueError(
                f"a loader needs a positive batch size, image size and thread count, got {batch}, {size} and {threads}"
            )
        self._batch, self._size = batch, size
        self._device = device or torch.device("cpu")
        self._beton = open_beton(beton)
        self._reader: BatchReader = self._choose_reader(min(threads, usable_cores()))

    def batches(self, order: np.ndarray, draw_params: DrawViewParams) -> Iterator[Batch]:
        """Return an iterator over batches of the images at the positions in `order`.

        A position may occur several times, and the last batch may be smaller. Raises DataError if a position is outside
        the file.
        """
        order = np.asarray(order, dtype=np.int64)
        if order.size and not 0 <= order.min() <= order.max() < len(self._beton):
            raise DataError(
                f"{self._beton.path} holds {len(self._beton)} images, but the sampler requested an index out of range"
            )
        return self._batches(order, draw_params)

    def close(self) -> None:
        """Stop the threads of all iterators that have not been closed."""
        self._reader.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_error: object) -> None:
        self.close()

    def _batches(self, order: Integers, draw_params: DrawViewParams) -> Iterator[Batch]:
        with closing(self._reader.batches(order, self._batch, self._size, draw_params)) as reading:
            for batch in reading:
                yield batch.to(self._device)

    def _choose_reader(self, threads: int) -> BatchReader:
        beton = self._beton
        if beton.encoding == "rgb" and beton.has_uniform_size and int(beton.sizes.sum()) <= MAX_IN_MEMORY_BYTES:
            return MemoryReader(beton, self._device)
        with preserve_torch_threads():
            try:
                from harness.data.loading.ffcv_reader import shared_reader  # noqa: PLC0415 - imports FFCV
            except (ImportError, OSError):  # FFCV raises OSError if it cannot load a shared library
                return PillowReader(beton, threads)
            return shared_reader(beton, threads).share()


def open_beton(path: Path) -> Beton:
    """Open and check a .beton file, only once in each process."""
    # for a missing file, `Beton` raises the error that says what to do
    return _open_version(path, path.stat().st_mtime_ns) if path.exists() else Beton(path)


@functools.lru_cache(maxsize=8)
def _open_version(path: Path, _written_ns: int) -> Beton:
    """Take the time at which the file was written, so that a replaced file is opened again in spite of the cache."""
    return Beton(path)


@contextmanager
def preserve_torch_threads() -> Iterator[None]:
    """At the end of the `with` block, restore the number of threads that torch uses."""
    threads = torch.get_num_threads()
    try:
        yield
    finally:
        torch.set_num_threads(threads)


class MemoryReader:
    """Keeps all images of a .beton file in memory as one tensor."""

    def __init__(self, beton: Beton, device: torch.device) -> None:
        self.beton = beton
        self.pixels = torch.from_numpy(beton.pixels(np.arange(len(beton)))).to(device)

    def batches(
        self, order: Integers, batch: int, size: CropSize, draw_params: DrawViewParams
    ) -> Generator[Batch, None, None]:
        """Yield the crops of the images at the positions in `order` in batches.

        Each batch is computed when it is needed.
        """
        for request in batch_requests(self.beton, order, batch, size, draw_params):
            yield assemble_batch(self.beton, request, self._crops(request))

    def close(self) -> None:
        """Do nothing, because this reader has no threads."""

    def _crops(self, request: BatchRequest) -> Tensor:
        positions = copy_arrays_to_device({"positions": request.positions}, self.pixels.device)["positions"]
        images = self.pixels.index_select(0, positions)
        views = zip(request.view_params, request.sizes, strict=True)
        return torch.cat([crop_and_resize(images, params, size).flatten(1) for params, size in views], dim=1)


class PillowReader:
    """Reads batches with Pillow. Crops and augmentations match FFCV's, but pixel values may differ by 1."""

    def __init__(self, beton: Beton, threads: int) -> None:
        self.beton = beton
        self.pool = ThreadPoolExecutor(threads, thread_name_prefix="crops")

    def batches(
        self, order: Integers, batch: int, size: CropSize, draw_params: DrawViewParams
    ) -> Generator[Batch, None, None]:
        """Yield the crops of the images at the positions in `order` in batches, preparing a few batches in advance."""

        def images() -> Iterator[tuple[BatchRequest, int, Tensor]]:
            for request in fetch_batches(self.beton, order, batch, size, draw_params):
                pixels = allocate_crops(request)
                for row in range(len(request.positions)):
                    yield request, row, pixels

        for request, row, pixels in map_in_order(self.pool, self._crop, images(), PREFETCH_BATCHES * batch):
            if row == len(request.positions) - 1:
                yield assemble_batch(self.beton, request, pixels)

    def close(self) -> None:
        """Stop the threads that decode images."""
        self.pool.shutdown(cancel_futures=True)

    def _crop(self, image: tuple[BatchRequest, int, Tensor]) -> tuple[BatchRequest, int, Tensor]:
        """Decode one image of a batch, and write the crops for all its views into the pixels of the batch."""
        request, row, pixels = image
        whole = decode_image(self.beton, int(request.positions[row]))[None]
        for view, params in zip(split_crops(pixels[row], request.sizes), request.view_params, strict=True):
            view.copy_(crop_and_resize(whole, params.select(slice(row, row + 1)), view.shape[1])[0])
        return image


def decode_image(beton: Beton, position: int) -> Tensor:
    """Return the pixels of an image as uint8 (H, W, 3).

    As with FFCV, JPEG files are decoded with the slow, exact DCT, and are not turned by their EXIF orientation.
    """
    data = beton.image_bytes(position)
    if beton.encoding == "rgb":
        return torch.from_numpy(data.copy()).view(int(beton.heights[position]), int(beton.widths[position]), 3)
    try:
        picture: Image.Image = Image.open(io.BytesIO(data.data), formats=["JPEG"])
        if picture.mode != "RGB":
            picture = picture.convert("RGB")
        picture.load()
    except (OSError, Image.DecompressionBombError) as error:
        raise DataError(
            f"{beton.path}: image {beton.indices[position]} cannot be decoded ({error}); "
            f"run `harness prepare {beton.path.parent.name} --check`"
        ) from error
    return torch.from_numpy(np.array(picture))
