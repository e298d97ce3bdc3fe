"""Read batches with FFCV, and avoid its known problems. Importing this module imports FFCV, which takes seconds.

FFCV 1.0.2 has several problems. If FFCV's thread raises an exception, the caller waits for ever. FFCV's thread keeps
running if the caller stops early. FFCV overwrites the tensors of a batch two batches later. FFCV returns a black image
for a JPEG file that cannot be decoded. For every image of a batch, FFCV's cropping decoders allocate as much memory as
the largest image needs. Importing FFCV or starting to read changes the number of threads that torch uses. To avoid
these problems, `PrefetchThread` replaces the main function of FFCV's thread, and `MultiViewDecoder` replaces its
decoder. `MultiViewDecoder` decodes each image only once for all views.
"""

import copy
import functools
import queue
import threading
import weakref
from collections import deque
from collections.abc import Callable, Generator
from concurrent.futures import Future, ThreadPoolExecutor, wait
from dataclasses import dataclass, replace
from unittest.mock import patch

import numpy as np
import torch

from harness.core.paths import keep_library_path
from harness.data.native import numba, turbojpeg

# While FFCV is imported, Python's dictionaries replace numba's, which every process would take four seconds to compile.
# FFCV also starts numba's pool of threads, even for a single thread. If this happens outside the main thread, the pool
# prints a warning at every later fork. So FFCV gets a function that starts the pool only for several threads.
with (
    keep_library_path(),  # FFCV imports OpenCV
    patch("numba.typed.Dict", dict),
    patch.object(numba, "set_num_threads", lambda threads, start=numba.set_num_threads: threads > 1 and start(threads)),
):
    import ffcv
from ffcv.fields.bytes import BytesDecoder
from ffcv.loader.epoch_iterator import EpochIterator
from ffcv.memory_managers.os_cache import OSCacheManager
from ffcv.pipeline.state import State
from ffcv.reader import Reader
from numpy.typing import NDArray
from torch import Tensor

from harness.core.array_types import Integers
from harness.core.devices import current_gpu
from harness.core.errors import DataError
from harness.data.augmentation import crop_numba
from harness.data.augmentation.filters import ResizeFilter
from harness.data.loading.batch import (
    Batch,
    BatchRequest,
    CropSize,
    DrawViewParams,
    allocate_crops,
    assemble_batch,
    fetch_batches,
)
from harness.data.storage.beton import FIELDS, Beton

PREFETCH_BATCHES = 3  # number of batches that are prepared in advance
BATCH_TIMEOUT_S = 600.0  # seconds to wait for a batch; before the first batch, the code has to be compiled
# seconds to wait for a thread to end; a thread that is still running does not keep the process alive
JOIN_TIMEOUT_S = 30.0
# number of images that a thread processes at a time; it is small, so that all threads are busy until the end
IMAGES_PER_TASK = 8
_compile_lock = threading.Lock()
# For each format of stored images and each resize filter: the function that FFCV compiled, and the number in the names
# of its arguments.
_compiled_stages: dict[tuple[str, ResizeFilter | None], tuple[Callable[..., object], int]] = {}
_POLL_S = 0.1  # seconds between two checks whether the caller has stopped


class JpegWorkspace:
    """The resources of one thread: a JPEG decoder, and memory for a decoded image."""

    def __init__(self, largest: int) -> None:
        self.handle = turbojpeg.create_decoder()
        self.scratch = np.empty(turbojpeg.CHANNELS * largest, np.uint8)

    def __del__(self) -> None:
        if hasattr(self, "handle"):
            turbojpeg.destroy_decoder(self.handle)


class MultiViewDecoder(BytesDecoder):
    """A decoder for FFCV that decodes each image once and cuts all of its views from it.

    `generate_code` returns a function, which FFCV calls with the arguments (positions, memory, metadata, storage).
    `memory` holds the output crops, the boxes to cut, the sizes of crops and images, an array that records failures,
    the thread's `JpegWorkspace`, and the resize filter. The loader allocates this memory for each batch, so FFCV need
    not do it.
    """

    def __init__(self, encoding: str) -> None:
        super().__init__()
        self.encoding = encoding

    def declare_state_and_memory(self, previous_state: State) -> tuple[State, None]:
        """Tell FFCV to compile the decoder and to allocate no memory for it."""
        return replace(previous_state, jit_mode=True), None

    def generate_code(self) -> Callable:
        """Return the function that makes the crops for some images of a batch.

        The function depends on the format of the stored images.
        """
        return _decode_all if self.encoding == "jpeg" else _copy_all


def _decode_all(positions, memory, metadata, storage):  # type: ignore[no-untyped-def]
    crops, boxes, sizes, heights, widths, failed, scratch, handle, resize_filter = memory
    for i in range(len(positions)):
        place = metadata[positions[i]]
        data = storage[0][place["ptr"] : place["ptr"] + place["size"]]
        shape = heights[i], widths[i]
        failed[i] = crop_numba.decode_and_crop(data, shape, boxes[i], sizes, crops[i], scratch, handle, resize_filter)
    return crops


def _copy_all(positions, memory, metadata, storage):  # type: ignore[no-untyped-def]
    crops, boxes, sizes, heights, widths, _failed, _scratch, _handle, resize_filter = memory
    for i in range(len(positions)):
        place = metadata[positions[i]]
        pixels = storage[0][place["ptr"] : place["ptr"] + place["size"]].reshape((heights[i], widths[i], 3))
        crop_numba.crop_views(pixels, boxes[i], sizes, crops[i], resize_filter)
    return crops


class MappedFileManager(OSCacheManager):
    """A memory manager for FFCV that only maps the file, since `MultiViewDecoder` finds an image by its metadata."""

    def __init__(self, beton: Beton, reader: Reader) -> None:
        # From this table FFCV would build dictionaries and sets of all images, which take 0.7 GB for ImageNet.
        reader.alloc_table = np.empty(0, reader.alloc_table.dtype)
        super().__init__(reader)
        self.context.mmap = beton.bytes  # with a second map, each page would count twice as resident memory

    def compile_reader(self) -> None:
        """Compile nothing; FFCV's function would make numba treat byte arrays as read-only, even in other functions."""


class FfcvReader:
    """Reads a .beton file with FFCV. Each call of `batches` has its own order of images, image size and views."""

    def __init__(self, beton: Beton, threads: int) -> None:
        disabled = {name: None for name, _ in FIELDS}
        self.beton = beton
        # FFCV's Loader has no argument for the class of its memory manager.
        manager = functools.partial(MappedFileManager, beton)
        with _compile_lock, patch("ffcv.loader.loader.OSCacheManager", manager):
            self.loader = ffcv.Loader(
                str(beton.path),
                batch_size=1,  # the real batch size and order are arguments of `batches`
                indices=[],
                seed=0,  # without one, FFCV draws from numpy's global generator
                # FFCV's own parallel code can serve only one caller at a time, so `pool` is used instead
                num_workers=1,
                os_cache=True,
                batches_ahead=PREFETCH_BATCHES,
                pipelines={beton.encoding: [MultiViewDecoder(beton.encoding)], **disabled},
            )
        self.pool = ThreadPoolExecutor(threads, thread_name_prefix="crops")
        self._largest = int((beton.heights * beton.widths).max())
        self._local = threading.local()
        self._threads: weakref.WeakSet[PrefetchThread] = weakref.WeakSet()

    def batches(self, order: Integers, batch: int, size: CropSize, draw_params: DrawViewParams) -> Generator[Batch]:
        """Yield the images at the positions in `order` in batches, which a thread prepares in advance."""
        thread = PrefetchThread(self, fetch_batches(self.beton, order, batch, size, draw_params))
        self._threads.add(thread)
        try:
            while (next_batch := thread.next_batch()) is not None:
                yield next_batch
        finally:
            thread.stop()

    def share(self) -> FfcvReader:
        """Return a reader with the same file and workers, whose `close` stops only its own iterators.

        A pretraining run continues reading after a measurement on the same file has ended.
        """
        reader = copy.copy(self)
        reader._threads = weakref.WeakSet()
        return reader

    def workspace(self) -> JpegWorkspace:
        """Return the decoder and memory of the current thread, and create them when they are first needed."""
        if not hasattr(self._local, "workspace"):
            self._local.workspace = JpegWorkspace(self._largest)
        return self._local.workspace

    def close(self) -> None:
        """Stop the threads of all iterators that have not been closed."""
        for thread in list(self._threads):
            thread.stop()


@functools.lru_cache(maxsize=8)
def shared_reader(beton: Beton, threads: int) -> FfcvReader:
    """Return the reader of a file; all loaders of this file in the process share one reader."""
    return FfcvReader(beton, threads)


@dataclass(frozen=True)
class PendingBatch:
    """A batch in preparation: its request, output crops, failed images, and the futures of the worker threads."""

    request: BatchRequest
    pixels: Tensor
    failed: NDArray[np.int64]
    futures: list[Future[None]]


class PrefetchThread(EpochIterator):
    """A thread that prepares the batches for one call of `FfcvReader.batches`.

    Creating the object starts the thread.
    """

    def __init__(self, reader: FfcvReader, requests: Generator[BatchRequest]) -> None:
        self.reader, self.requests = reader, requests
        self.gpu = current_gpu()
        super().__init__(reader.loader, [])  # this call starts the thread, so every attribute must be set before it

    def run(self) -> None:
        """Prepare the batches in order, and put them into the output queue.

        The thread begins to prepare the next batch before the current one is complete. If an exception is raised, it is
        put into the queue too, and `next_batch` raises it again.
        """
        under_way: deque[PendingBatch] = deque()
        try:
            if self.gpu is not None:  # a new thread starts on GPU 0, where pinning memory could create a CUDA context
                torch.cuda.set_device(self.gpu)
            for request in self.requests:
                under_way.append(self._start_batch(request))
                if len(under_way) > 1 and not self._put(self._finish_batch(under_way.popleft())):
                    return
            while under_way:
                if not self._put(self._finish_batch(under_way.popleft())):
                    return
            self._put(None)
        except BaseException as error:
            self._put(error)
        finally:
            self.requests.close()
            for pending in under_way:
                wait(pending.futures)  # the worker threads may still be writing into the memory of this batch

    def next_batch(self) -> Batch | None:
        """Return the next batch, or None at the end; raise DataError if the thread failed or did not answer in time."""
        try:
            item = self.output_queue.get(timeout=BATCH_TIMEOUT_S)
        except queue.Empty:
            raise DataError(f"{self.loader.fname}: no batch arrived within {BATCH_TIMEOUT_S:.0f} seconds") from None
        if isinstance(item, DataError):
            raise item
        if isinstance(item, BaseException):
            raise DataError(f"{self.loader.fname}: reading failed: {type(item).__name__}: {item}") from item
        return item

    def stop(self) -> None:
        """Stop the thread and wait for it to end."""
        self.terminate_event.set()
        self.join(JOIN_TIMEOUT_S)

    def _start_batch(self, request: BatchRequest) -> PendingBatch:
        """Start to prepare the images of a request, divided among the worker threads."""
        beton = self.reader.beton
        positions = request.positions
        boxes = request.boxes
        resize_filter = request.resize_filter
        heights = beton.heights[positions]
        widths = beton.widths[positions]
        failed = np.zeros(len(positions), np.int64)
        pixels = allocate_crops(request)
        crops = pixels.numpy()
        sizes = np.array(request.sizes, np.int64)

        def run(start: int, stage: Callable[..., object], node: int) -> None:
            part = slice(start, start + IMAGES_PER_TASK)
            workspace = self.reader.workspace()
            memory = (
                crops[part],
                boxes[part],
                sizes,
                heights[part],
                widths[part],
                failed[part],
                workspace.scratch,
                workspace.handle,
                resize_filter,
            )
            names = {f"memory_{node}": memory, f"shared_memory_{node}": None}
            stage(positions[part], metadata=self.metadata, storage_state=self.storage_state, **names)

        variant = beton.encoding, resize_filter
        with _compile_lock:  # the first call compiles code, which numba cannot do in several threads at a time
            if variant not in _compiled_stages:
                (stage, _), *_ = self.loader.code[0]
                node = self.loader.graph.nodes[0].id
                run(0, stage, node)
                _compiled_stages[variant] = stage, node
        compiled = _compiled_stages[variant]
        starts = range(0, len(positions), IMAGES_PER_TASK)
        futures = [self.reader.pool.submit(run, start, *compiled) for start in starts]
        return PendingBatch(request, pixels, failed, futures)

    def _finish_batch(self, pending: PendingBatch) -> Batch:
        beton, positions = self.reader.beton, pending.request.positions
        for future in pending.futures:
            future.result()
        if pending.failed.any():
            broken = int(beton.indices[positions[np.flatnonzero(pending.failed)[0]]])
            remedy = f"run `harness prepare {beton.path.parent.name} --check`"
            raise DataError(f"{beton.path}: image {broken} cannot be decoded; {remedy}")
        return assemble_batch(beton, pending.request, pending.pixels)

    def _put(self, item: Batch | BaseException | None) -> bool:
        """Put a batch or an exception into the output queue; return False if the caller has stopped."""
        while not self.terminate_event.is_set():
            try:
                self.output_queue.put(item, timeout=_POLL_S)
            except queue.Full:
                continue
            return True
        return False
