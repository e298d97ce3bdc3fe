"""Load crops of stored images, with or without FFCV, in the order and with the views that the caller chooses.

Small datasets whose pixels are stored without compression are kept in memory. Large or compressed datasets are read
with FFCV if it is installed, and otherwise with Pillow in several threads. Crops and augmentations do not depend
on whether images are read with FFCV, with Pillow or from memory. Importing or starting FFCV changes the number of
threads that torch uses; this module restores the number.
"""

import functools
import io
import math
from collections.abc import Generator, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Protocol, Self

import numpy as np
import pyarrow
import torch
from numpy.typing import NDArray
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
)
from harness.data.storage.beton import Beton

MAX_IN_MEMORY_BYTES = 1 << 30  # datasets of uncompressed images up to this size are kept in the device's memory
PREFETCH_BATCHES = 2  # number of batches that are prepared in advance
IMAGES_PER_TASK = 8  # for a thread of PillowReader

_CropTask = tuple[BatchRequest, range, Integers, Tensor]  # a batch, some of its rows, its crop boxes and its pixels


class BatchReader(Protocol):
    """The interface of all classes that read batches from a file."""

    def batches(self, order: Integers, batch: int, size: CropSize, draw_params: DrawViewParams) -> Generator[Batch]:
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
            except ImportError, OSError:  # FFCV raises OSError if it cannot load a shared library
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

    def batches(self, order: Integers, batch: int, size: CropSize, draw_params: DrawViewParams) -> Generator[Batch]:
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
    """Reads batches with Pillow, which gives the same crops as FFCV.

    Python's GIL limits all threads together, so each image needs few calls, and its pixels are never copied.
    """

    def __init__(self, beton: Beton, threads: int) -> None:
        self.beton = beton
        self.pool = ThreadPoolExecutor(threads, thread_name_prefix="crops")

    def batches(self, order: Integers, batch: int, size: CropSize, draw_params: DrawViewParams) -> Generator[Batch]:
        """Yield the crops of the images at the positions in `order` in batches, preparing a few batches in advance."""

        def tasks() -> Iterator[_CropTask]:
            for request in fetch_batches(self.beton, order, batch, size, draw_params):
                pixels = allocate_crops(request)
                boxes = request.boxes
                for start in range(0, len(boxes), IMAGES_PER_TASK):
                    yield request, range(start, min(start + IMAGES_PER_TASK, len(boxes))), boxes, pixels

        ahead = PREFETCH_BATCHES * math.ceil(batch / IMAGES_PER_TASK)
        for request, rows, _, pixels in map_in_order(self.pool, self._crop, tasks(), ahead):
            if rows.stop == len(request.positions):
                yield assemble_batch(self.beton, request, pixels)

    def close(self) -> None:
        """Stop the threads that decode images."""
        self.pool.shutdown(cancel_futures=True)

    def _crop(self, task: _CropTask) -> _CropTask:
        """Decode some images of a batch, and write the crops for all their views into the pixels of the batch."""
        from harness.data.augmentation.crop_numba import crop_views  # noqa: PLC0415 - imports numba

        request, rows, boxes, pixels = task
        sizes = np.array(request.sizes)
        resize_filter = request.resize_filter
        crops = pixels.numpy()
        for row in rows:
            whole = _view_pixels(self.beton, int(request.positions[row]))
            crop_views(whole, boxes[row], sizes, crops[row], resize_filter)
        return task


def decode_image(beton: Beton, position: int) -> Tensor:
    """Return the pixels of an image as uint8 (H, W, 3)."""
    if beton.encoding == "rgb":
        return torch.from_numpy(_view_pixels(beton, position).copy())
    return torch.from_numpy(np.array(_decode_jpeg(beton, position)))


def _view_pixels(beton: Beton, position: int) -> NDArray[np.uint8]:
    """Return an image (H, W, 3 or 4) without copying its pixels; Pillow stores an unused fourth byte with each."""
    if beton.encoding == "rgb":
        return beton.image_bytes(position).reshape(int(beton.heights[position]), int(beton.widths[position]), 3)
    picture = _decode_jpeg(beton, position)
    try:
        values: NDArray[np.uint8] = pyarrow.array(picture).values.to_numpy()
    except ValueError:  # Pillow divides an image of over 16 MB into blocks, and cannot share them
        values = np.asarray(picture.convert("RGBX"))
    return values.reshape(picture.height, picture.width, 4)


def _decode_jpeg(beton: Beton, position: int) -> Image.Image:
    """Decode as FFCV does: with the slow, exact DCT, and without turning the image by its EXIF orientation."""
    data = beton.image_bytes(position)
    try:
        file = Image.open(io.BytesIO(data.data), formats=["JPEG"])
        file.decodermaxblock = len(data)  # Pillow would take the GIL again after every 64 KB
        file.load()
    except (OSError, Image.DecompressionBombError) as error:
        raise DataError(
            f"{beton.path}: image {beton.indices[position]} cannot be decoded ({error}); "
            f"run `harness prepare {beton.path.parent.name} --check`"
        ) from error
    return file if file.mode == "RGB" else file.convert("RGB")
