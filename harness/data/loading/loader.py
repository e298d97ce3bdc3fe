"""Load crops of stored images, with or without FFCV, in the order and with the views that the caller chooses.

Small datasets whose pixels are stored without compression are kept in memory. Large or compressed datasets are read
with FFCV if it is installed, and otherwise with Pillow in several threads. Crops and augmentations do not depend
on whether images are read with FFCV, with Pillow or from memory. Importing or starting FFCV changes the number of
threads that torch uses; this module restores the number.
"""

from __future__ import annotations

import functools
from collections.abc import Generator, Iterator
from contextlib import contextmanager
from pathlib import Path
from types import TracebackType
from typing import Protocol, Self

import numpy as np
import torch

from harness.core.array_types import Integers
from harness.core.errors import DataError
from harness.core.parallel_map import usable_cores
from harness.data.loading.batch import Batch, CropSize, DrawViewParams
from harness.data.loading.memory_reader import MemoryReader
from harness.data.loading.torch_reader import TorchReader
from harness.data.storage.beton import Beton

MAX_IN_MEMORY_BYTES = 1 << 30  # datasets of uncompressed images up to this size are kept in the device's memory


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
            raise ValueError(f"a loader needs a positive batch, size and threads, got {batch}, {size} and {threads}")
        self._batch, self._size = batch, size
        self._device = device or torch.device("cpu")
        self._beton = _open_beton(beton, beton.stat().st_mtime_ns) if beton.exists() else Beton(beton)
        self._reader: BatchReader = self._choose_reader(min(threads, usable_cores()))

    def batches(self, order: np.ndarray, draw_params: DrawViewParams) -> Iterator[Batch]:
        """Return an iterator over batches of the images at the positions in `order`.

        A position may occur several times, and the last batch may be smaller. Raises DataError if a position is outside
        the file.
        """
        order = np.asarray(order, dtype=np.int64)
        if order.size and not 0 <= order.min() <= order.max() < len(self._beton):
            raise DataError(f"{self._beton.path} holds {len(self._beton)} images, but the order contains other numbers")
        return self._batches(order, draw_params)

    def close(self) -> None:
        """Stop the threads of all iterators that have not been closed."""
        self._reader.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()

    def _batches(self, order: Integers, draw_params: DrawViewParams) -> Iterator[Batch]:
        reading = self._reader.batches(order, self._batch, self._size, draw_params)
        try:
            for batch in reading:
                yield batch.to(self._device)
        finally:
            reading.close()

    def _choose_reader(self, threads: int) -> BatchReader:
        beton = self._beton
        if beton.encoding == "rgb" and beton.has_uniform_size and int(beton.sizes.sum()) <= MAX_IN_MEMORY_BYTES:
            return MemoryReader(beton, self._device)
        with preserve_torch_threads():
            try:
                from harness.data.loading.ffcv_reader import shared_reader  # noqa: PLC0415 - imports FFCV
            except ImportError:
                return TorchReader(beton, threads)
            return shared_reader(beton, threads).share()


@functools.lru_cache(maxsize=8)
def _open_beton(path: Path, _written_ns: int) -> Beton:
    """Open and check a .beton file, only once in each process.

    The time at which the file was written is an argument, so that a replaced file is opened again in spite of the
    cache.
    """
    return Beton(path)


@contextmanager
def preserve_torch_threads() -> Iterator[None]:
    """At the end of the `with` block, restore the number of threads that torch uses."""
    threads = torch.get_num_threads()
    try:
        yield
    finally:
        torch.set_num_threads(threads)
