"""Define a batch of cropped images with their labels and augmentations, and the request for loading it."""

from collections import deque
from collections.abc import Callable, Generator, Iterator, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import closing
from dataclasses import dataclass, replace

import numpy as np
import torch
from torch import Tensor

from harness.core.array_types import Integers
from harness.core.devices import allocate_host_tensor, copy_arrays_to_device
from harness.core.errors import DataError
from harness.data.augmentation.filters import ResizeFilter, choose_resize_filter
from harness.data.augmentation.random_params import ViewParams
from harness.data.storage.beton import Beton
from harness.data.storage.targets import decode_labels
from harness.specs.datasets import RecordType

READ_THREADS = 32  # they only wait for the storage, so their number does not depend on the CPU cores
IMAGES_PER_READ_TASK = 8  # handing over a task takes more CPU time than reading an image

# the height and width of the crops in pixels: one number for all views, or one for each view
CropSize = int | tuple[int, ...]

# A function that draws the random parameters of views for some images. Its arguments are each image's index in the
# requested sequence, position in the file, height and width.
DrawViewParams = Callable[[range, Integers, Integers, Integers], tuple[ViewParams, ...]]


@dataclass(frozen=True)
class BatchRequest:
    """A request to load a batch.

    `positions` holds the images' positions in the file. `offset` is the range of the images' indices in the requested
    sequence of images. `sizes` holds the height and width of each view.
    """

    offset: range
    positions: Integers
    view_params: tuple[ViewParams, ...]
    sizes: tuple[int, ...]

    @property
    def boxes(self) -> Integers:
        """Return the crop box (top, left, height, width, flip) for each of V views of each of B images: (B, V, 5)."""
        views = [
            (params.top, params.left, params.height, params.width, params.flip.astype(np.int64))
            for params in self.view_params
        ]
        return np.ascontiguousarray(np.array(views, dtype=np.int64).transpose(2, 0, 1))

    @property
    def resize_filter(self) -> ResizeFilter | None:
        """Return how the crops are resized, which must be the same for all views."""
        (style,) = {params.style for params in self.view_params}
        return choose_resize_filter(style)


def batch_requests(
    beton: Beton, order: Integers, batch: int, size: CropSize, draw_params: DrawViewParams
) -> Iterator[BatchRequest]:
    """Divide the positions in `order` into batches, and yield a request for each batch; the last one may be smaller."""
    for start in range(0, len(order), batch):
        positions = order[start : start + batch]
        offset = range(start, start + len(positions))
        params = draw_params(offset, positions, beton.heights[positions], beton.widths[positions])
        sizes = (size,) * len(params) if isinstance(size, int) else size
        if len(sizes) != len(params):
            raise ValueError(f"a loader with {len(sizes)} sizes got the parameters of {len(params)} views")
        yield BatchRequest(offset, positions, params, sizes)


def fetch_batches(
    beton: Beton, order: Integers, batch: int, size: CropSize, draw_params: DrawViewParams
) -> Generator[BatchRequest]:
    """Yield each of the `batch_requests` once its images match their checksums, while threads read the next."""
    with closing(read_ahead(beton, order)) as cached:
        for request in batch_requests(beton, order, batch, size, draw_params):
            for _ in request.positions:
                next(cached)
            beton.verify(request.positions)
            yield request


def read_ahead(beton: Beton, order: Integers) -> Generator[int]:
    """Yield each position in `order` once its image is in the page cache, while threads read the next images.

    Reads from network storage must overlap, because each takes milliseconds. `posix_fadvise` would need no threads, but
    a file system may ignore it.
    """
    pool = ThreadPoolExecutor(READ_THREADS, thread_name_prefix="reads")
    begun: deque[tuple[Integers, Future[None] | None]] = deque()

    def finish_oldest() -> Iterator[int]:
        positions, reading = begun.popleft()
        if reading is not None:
            reading.result()
        yield from positions.tolist()

    try:
        for start in range(0, len(order), IMAGES_PER_READ_TASK):
            positions = order[start : start + IMAGES_PER_READ_TASK]
            uncached = beton.find_uncached(positions)
            begun.append((positions, pool.submit(beton.cache, uncached) if uncached else None))
            if len(begun) > READ_THREADS:
                yield from finish_oldest()
        while begun:
            yield from finish_oldest()
    finally:
        pool.shutdown(wait=False, cancel_futures=True)


@dataclass(frozen=True)
class Batch:
    """A batch of images: their crops, labels, augmentation parameters and targets.

    `pixels` has a row of uint8 for each image, in which its crops of the `sizes` follow each other, so that one copy
    brings all views to a device. `offset` is the range of the images' indices in the requested sequence of images.
    `index` holds the index of each image in the dataset. `targets` is empty for datasets that have only class labels.
    """

    offset: range
    index: Tensor
    label: Tensor
    pixels: Tensor
    view_params: tuple[ViewParams, ...]
    targets: Sequence[bytes]
    sizes: tuple[int, ...]

    @property
    def crops(self) -> tuple[Tensor, ...]:
        """Return the crops of the first view, the second view and so on: (B, size, size, 3) each."""
        return split_crops(self.pixels, self.sizes)

    def to(self, device: torch.device) -> Batch:
        """Return the batch with its tensors on a device.

        If the memory is page-locked, the method returns before the copy is complete.
        """
        if device.type == "cpu":
            return self
        small = copy_arrays_to_device({"index": self.index.numpy(), "label": self.label.numpy()}, device)
        pixels = self.pixels.to(device, non_blocking=True)
        return replace(self, index=small["index"], label=small["label"], pixels=pixels)


def assemble_batch(beton: Beton, request: BatchRequest, pixels: Tensor) -> Batch:
    """Return the batch that a request describes, given the pixels of its crops."""
    positions = request.positions
    targets = [beton.target(int(position)) for position in positions] if beton.has_targets else []
    index = torch.from_numpy(beton.indices[positions])
    label = torch.from_numpy(beton.labels[positions])
    return Batch(request.offset, index, label, pixels, request.view_params, targets, request.sizes)


def read_labels(beton: Beton, positions: Integers) -> Batch:
    """Return a batch without crops, which has the indices, labels and targets of the images at these positions."""
    request = BatchRequest(range(len(positions)), positions, view_params=(), sizes=())
    return assemble_batch(beton, request, allocate_crops(request))


def split_crops(pixels: Tensor, sizes: tuple[int, ...]) -> tuple[Tensor, ...]:
    """Return the crops (..., size, size, 3) in the rows of a batch's `pixels`, without copying them."""
    parts = pixels.split([3 * size * size for size in sizes], dim=-1)
    return tuple(part.unflatten(-1, (size, size, 3)) for part, size in zip(parts, sizes, strict=True))


def allocate_crops(request: BatchRequest) -> Tensor:
    """Allocate memory for the crops that a request describes."""
    shape = (len(request.positions), sum(3 * size * size for size in request.sizes))
    return allocate_host_tensor(shape, torch.uint8)


def classifier_labels(batch: Batch, record: RecordType) -> Tensor:
    """Return the class of each image (B), or a flag for each class (B, classes) if an image may have several classes.

    Images without any label have the class -1. Raises DataError for other datasets without class labels, such as
    datasets for segmentation.
    """
    if record in ("class", "unlabelled"):
        return batch.label
    if record == "labels":
        flags = np.stack([decode_labels(target) for target in batch.targets])
        return copy_arrays_to_device({"flags": flags}, batch.label.device)["flags"]
    raise DataError(f"images with {record} have no labels for a classifier; use a dataset with class labels")
