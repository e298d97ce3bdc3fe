"""Load crops of stored images, with or without FFCV, in the order and with the views that the caller chooses.

Small datasets whose pixels are stored without compression are kept in memory. Large or compressed datasets are read
with FFCV if it is installed, and otherwise with torchvision in several threads. Crops and augmentations do not depend
on whether images are read with FFCV, with torchvision or from memory. Importing or starting FFCV changes the number of
threads that torch uses; this module restores the number.

`TorchReader` decodes images with torchvision in several threads. `MemoryReader` keeps a small dataset of uncompressed
images in the memory of the training device.
"""

from __future__ import annotations

import functools
from collections.abc import Generator, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import fields
from pathlib import Path
from types import TracebackType
from typing import Protocol, Self

import numpy as np
import torch
from torch import Tensor

from harness.core.devices import copied_together
from harness.core.errors import DataError
from harness.core.parallel_map import cores, in_order
from harness.data.augmentation.crop import crop_and_resize
from harness.data.augmentation.random_params import Draws
from harness.data.loading.batch import Batch, Drawer, Integers, Request, fill, requests, room
from harness.data.storage.beton import Beton

RESIDENT_BYTES = 1 << 30  # datasets of uncompressed images up to this size are kept in the device's memory

AHEAD = 2  # number of batches that are prepared in advance


class Reader(Protocol):
    """The interface of all classes that read batches from a file."""

    def batches(self, order: Integers, batch: int, size: int, drawer: Drawer) -> Generator[Batch, None, None]:
        """Yield the crops of the images at the positions in `order` in batches; each batch has its own memory."""

    def close(self) -> None:
        """Stop all threads of this reader that are still running."""


class Loader:
    """Loads batches from one .beton file in any order; the first batch may take longer, because code is compiled."""

    def __init__(
        self, beton: Path, batch: int, size: int, threads: int = 1, device: torch.device | None = None
    ) -> None:
        if batch < 1 or threads < 1 or size < 1:
            raise ValueError(f"a loader needs a positive batch, size and threads, got {batch}, {size} and {threads}")
        self._batch, self._size = batch, size
        self._device = device or torch.device("cpu")
        self._beton = _opened(beton, beton.stat().st_mtime_ns) if beton.exists() else Beton(beton)
        self._reader: Reader = self._start(min(threads, cores()))

    def batches(self, order: np.ndarray, drawer: Drawer) -> Iterator[Batch]:
        """Return an iterator over batches of the images at the positions in `order`.

        A position may occur several times, and the last batch may be smaller. Raises DataError if a position is outside
        the file.
        """
        order = np.asarray(order, dtype=np.int64)
        if order.size and not 0 <= order.min() <= order.max() < len(self._beton):
            raise DataError(f"{self._beton.path} holds {len(self._beton)} images, but the order contains other numbers")
        return self._batches(order, drawer)

    def close(self) -> None:
        """Stop the threads of all iterators that have not been closed."""
        self._reader.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()

    def _batches(self, order: Integers, drawer: Drawer) -> Iterator[Batch]:
        reading = self._reader.batches(order, self._batch, self._size, drawer)
        try:
            for batch in reading:
                yield batch.to(self._device)
        finally:
            reading.close()

    def _start(self, threads: int) -> Reader:
        beton = self._beton
        if beton.encoding == "rgb" and beton.uniform and int(beton.sizes.sum()) <= RESIDENT_BYTES:
            return MemoryReader(beton, self._device)
        with torch_threads_kept():
            try:
                from harness.data.loading.ffcv_reader import reader_of  # noqa: PLC0415 - imports FFCV
            except ImportError:
                return TorchReader(beton, threads)
            return reader_of(beton, threads)


@functools.lru_cache(maxsize=8)
def _opened(path: Path, _written_ns: int) -> Beton:
    """Open and check a .beton file, only once in each process.

    The time at which the file was written is an argument, so that a replaced file is opened again in spite of the
    cache.
    """
    return Beton(path)


@contextmanager
def torch_threads_kept() -> Iterator[None]:
    """At the end of the `with` block, restore the number of threads that torch uses."""
    threads = torch.get_num_threads()
    try:
        yield
    finally:
        torch.set_num_threads(threads)


class TorchReader:
    """Reads batches with torchvision. Crops and augmentations match those of FFCV, but pixel values may differ by 1."""

    def __init__(self, beton: Beton, threads: int) -> None:
        self.beton = beton
        self.pool = ThreadPoolExecutor(threads, thread_name_prefix="crops")

    def batches(self, order: Integers, batch: int, size: int, drawer: Drawer) -> Generator[Batch, None, None]:
        """Yield the crops of the images at the positions in `order` in batches, preparing a few batches in advance."""

        def images() -> Iterator[tuple[Request, int, Tensor]]:
            for request in requests(self.beton, order, batch, drawer):
                pixels = room(request, size)
                yield from ((request, row, pixels) for row in range(len(request.positions)))

        for request, row, pixels in in_order(self.pool, self._crop, images(), AHEAD * batch):
            if row == len(request.positions) - 1:
                yield fill(self.beton, request, pixels)

    def close(self) -> None:
        """Stop the threads that decode images."""
        self.pool.shutdown(cancel_futures=True)

    def _crop(self, image: tuple[Request, int, Tensor]) -> tuple[Request, int, Tensor]:
        """Decode one image of a batch, and write the crops for all its views into the pixels of the batch."""
        request, row, pixels = image
        whole = decoded(self.beton, int(request.positions[row]))[None]
        for view, draws in zip(pixels[row], request.draws, strict=True):
            one = Draws(**{field.name: getattr(draws, field.name)[row : row + 1] for field in fields(Draws)})
            view.copy_(crop_and_resize(whole, one, view.shape[1])[0])
        return image


def decoded(beton: Beton, position: int) -> Tensor:
    """Return the pixels of an image as uint8 (H, W, 3); JPEG files are decoded with the exact DCT, which is slower."""
    data = torch.from_numpy(beton.image(position).copy())
    if beton.encoding == "rgb":
        return data.view(int(beton.heights[position]), int(beton.widths[position]), 3)
    from torchvision.io import ImageReadMode, decode_jpeg  # noqa: PLC0415 - takes seconds, and few runs need it

    try:
        return decode_jpeg(data, mode=ImageReadMode.RGB).permute(1, 2, 0)
    except RuntimeError as error:
        raise DataError(
            f"{beton.path}: image {beton.indices[position]} cannot be decoded ({error}); "
            f"run `harness prepare {beton.path.parent.name} --check`"
        ) from error


class MemoryReader:
    """Keeps all images of a .beton file in memory as one tensor."""

    def __init__(self, beton: Beton, device: torch.device) -> None:
        self.beton = beton
        self.pixels = torch.from_numpy(beton.pixels(np.arange(len(beton)))).to(device)

    def batches(self, order: Integers, batch: int, size: int, drawer: Drawer) -> Generator[Batch, None, None]:
        """Yield the crops of the images at the positions in `order` in batches.

        Each batch is computed when it is needed.
        """
        for request in requests(self.beton, order, batch, drawer):
            yield fill(self.beton, request, self._crops(request, size))

    def close(self) -> None:
        """Do nothing, because this reader has no threads."""

    def _crops(self, request: Request, size: int) -> Tensor:
        positions = copied_together({"positions": request.positions}, self.pixels.device)["positions"]
        images = self.pixels.index_select(0, positions)
        return torch.stack([crop_and_resize(images, draws, size) for draws in request.draws], dim=1)
