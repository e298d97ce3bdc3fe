"""Prepare the next batch on a GPU while the current update is computed."""

from __future__ import annotations

import time
from collections import deque
from collections.abc import Iterator
from dataclasses import fields, is_dataclass
from typing import Generic, TypeVar

import torch
from torch import Tensor

from harness.core.devices import has_streams

T = TypeVar("T")
TIMED_UPDATES = 1000  # older waits are dropped, so that CUDA events do not pile up if nobody asks for them


class Prefetcher(Generic[T]):
    """Iterates over batches. On a GPU, the next batch is prepared during each update, in a separate CUDA stream.

    A batch is a tensor, or a list, tuple or dataclass of tensors.
    """

    def __init__(self, batches: Iterator[T], device: torch.device) -> None:
        self._batches, self._device = batches, device
        self._waits: deque[tuple[torch.cuda.Event, torch.cuda.Event]] = deque(maxlen=TIMED_UPDATES)
        self._cpu_waits_ms: deque[float] = deque(maxlen=TIMED_UPDATES)

    def __iter__(self) -> Iterator[T]:
        return self._ahead() if has_streams(self._device) else self._in_turn()

    def stalled_ms(self) -> float | None:
        """Return the mean time in milliseconds that updates have waited for a batch since the last call.

        Only the last TIMED_UPDATES updates count. The result is None if no batch was taken.
        """
        waits_ms = list(self._cpu_waits_ms)
        if self._waits:
            self._waits[-1][1].synchronize()
            waits_ms = [before.elapsed_time(after) for before, after in self._waits]
        self._waits.clear()
        self._cpu_waits_ms.clear()
        return sum(waits_ms) / len(waits_ms) if waits_ms else None

    def _in_turn(self) -> Iterator[T]:
        asked = time.perf_counter()
        for batch in self._batches:
            self._cpu_waits_ms.append(1000 * (time.perf_counter() - asked))
            yield batch
            asked = time.perf_counter()

    def _ahead(self) -> Iterator[T]:
        side = torch.cuda.Stream(self._device)
        # the main stream may still be computing tensors from which the next batch is made
        side.wait_stream(torch.cuda.current_stream(self._device))

        def following() -> T | None:
            with torch.cuda.stream(side):
                return next(self._batches, None)

        batch = following()
        while batch is not None:
            main = torch.cuda.current_stream(self._device)
            before, after = (torch.cuda.Event(enable_timing=True) for _ in range(2))
            before.record(main)
            main.wait_stream(side)
            for tensor in _find_tensors(batch):
                # without `record_stream`, torch could reuse the tensor's memory before the update has finished
                tensor.record_stream(main)
            ready = following()
            after.record(main)  # if the loader is slow, the process waits in `following`, and the GPU has nothing to do
            self._waits.append((before, after))
            yield batch
            batch = ready


def _find_tensors(batch: object) -> Iterator[Tensor]:
    if isinstance(batch, Tensor):
        yield batch
    elif isinstance(batch, list | tuple):
        for part in batch:
            yield from _find_tensors(part)
    elif is_dataclass(batch):
        for field in fields(batch):
            yield from _find_tensors(getattr(batch, field.name))
