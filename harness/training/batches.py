"""Provide the images that this process gets for each step, and prepare them during the previous step.

`ViewFeed` provides augmented views, and `DenseFeed` provides whole images with masks, boxes or depth maps. With
a custom transform, `TransformFeed` replaces `ViewFeed`. Every training run loads its images through a feed.
"""

import functools
import time
from abc import ABC, abstractmethod
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from dataclasses import dataclass, fields, is_dataclass
from itertools import tee
from pathlib import Path

import numpy as np
import torch
from torch import Tensor

from harness.core.array_types import Integers
from harness.core.devices import has_streams
from harness.data.augmentation import augment
from harness.data.augmentation.random_params import ViewParams, draw_view_params
from harness.data.loading.batch import Batch, classifier_labels, read_labels
from harness.data.loading.dense import DenseLoader
from harness.data.loading.loader import Loader, open_beton
from harness.data.loading.sampler import ShuffledEpochs
from harness.data.loading.transform_loader import Images, load_transformed_views
from harness.data.storage.prepared_dataset import Dataset
from harness.specs.base import RunSpec
from harness.specs.pretraining import PretrainSpec
from harness.specs.views import ViewSpec
from harness.training.distributed import Ranks
from harness.training.precision import parameter_dtype

CHUNK_IMAGES = 1 << 16  # the loader gets the positions of about this many images at a time


# A function that prepares an image. Its arguments are the epoch, the index of the image in the original dataset, the
# pixels (H, W, 3) in uint8, and the stored mask, boxes or depths.
type PrepareImage[PreparedImage] = Callable[[int, int, Tensor, bytes], PreparedImage]

TIMED_UPDATES = 1000  # older waits are dropped, so that CUDA events do not pile up if nobody asks for them


class BatchFeed[T](ABC):
    """Provides the images that this process gets in each step.

    Args:
        numbers: The index in the original dataset of each image in the split.
        seed: A number that determines the order of the images.
        ranks: The position of this process among all processes, and the device that uses the batches.

    """

    def __init__(self, numbers: Integers, seed: int, ranks: Ranks) -> None:
        self._numbers = numbers
        self._device = ranks.device
        self._plan = ranks.plan
        self.images = len(numbers)  # the number of images in an epoch
        self._stream = ShuffledEpochs(self.images, seed)
        self._prefetcher: Prefetcher[T] | None = None

    def batches(self, first: int, total: int) -> Iterator[T]:
        """Return an iterator over the batches of the steps `first` to `total` - 1."""
        self._prefetcher = Prefetcher(self._load(first, total), self._device)
        return iter(self._prefetcher)

    def stalled_ms(self) -> float | None:
        """Return the mean time in milliseconds that recent steps have waited for their batch, if any has."""
        return None if self._prefetcher is None else self._prefetcher.stalled_ms()

    def expected_images(self, step: int) -> np.ndarray:
        """Return the dataset index of each image that all processes together should use in a step."""
        size = self._plan.batch_size
        _, offsets = self._stream.locate(np.arange(step * size, (step + 1) * size))
        return self._numbers[offsets]

    @abstractmethod
    def close(self) -> None:
        """Stop all threads or processes that prepare batches."""

    @abstractmethod
    def _load(self, first: int, total: int) -> Iterator[T]:
        """Yield the batches of the steps `first` to `total` - 1."""

    def _locate_chunks(self, first: int, total: int) -> Iterator[tuple[Integers, Integers]]:
        """Yield the epochs of this process's images and their positions in the split, for many steps at a time."""
        updates = max(1, CHUNK_IMAGES // self._images_per_update)
        for start in range(first, total, updates):
            yield self._stream.locate(self._plan.positions(start, min(start + updates, total)))

    @property
    def _images_per_update(self) -> int:
        """The number of images that this process gets in a step."""
        return self._plan.microbatch * self._plan.groups_per_rank


@dataclass(frozen=True)
class TrainingBatch:
    """The images that this process gets in one step.

    Attributes:
        microbatches: The views of each micro-batch, as normalised tensors.
        images: The index of each image in the original dataset.
        labels: The class of each image, or a flag for each image and class.

    """

    microbatches: list[tuple[Tensor, ...]]
    images: Tensor
    labels: Tensor

    def labelled_microbatches(self) -> list[tuple[Tensor, ...]]:
        """Return each micro-batch's views, followed by its labels."""
        labels = self.labels.chunk(len(self.microbatches))
        return [(*views, part) for views, part in zip(self.microbatches, labels, strict=True)]


class ViewFeed(BatchFeed[TrainingBatch]):
    """Loads and augments the batches that the spec of a training run describes.

    `sizes` holds the height and width of each view; by default, all have the spec's image size.
    """

    def __init__(
        self,
        spec: RunSpec,
        views: tuple[ViewSpec, ...],
        dataset: Dataset,
        ranks: Ranks,
        sizes: tuple[int, ...] | None = None,
    ) -> None:
        split = spec.training_split
        super().__init__(dataset.image_numbers(split), spec.seed, ranks)
        self._spec = spec
        self._view_specs = views
        self._dataset = dataset
        self._threads = ranks.threads
        self._indices = dataset.positions(split)
        size = sizes or spec.data.image_size
        self._loader = Loader(dataset.beton_path(split), ranks.plan.microbatch, size, ranks.threads, ranks.device)

    def close(self) -> None:
        self._loader.close()

    def _load(self, first: int, total: int) -> Iterator[TrainingBatch]:
        for epochs, offsets in self._locate_chunks(first, total):
            batches = self._loader.batches(self._indices[offsets], functools.partial(self._draw_view_params, epochs))
            for _ in range(len(offsets) // self._images_per_update):
                read = [next(batches) for _ in range(self._plan.groups_per_rank)]
                images = torch.cat([batch.index for batch in read])
                labels = torch.cat([classifier_labels(batch, self._dataset.facts.record) for batch in read])
                yield TrainingBatch([self._make_views(batch) for batch in read], images, labels)

    def _draw_view_params(
        self, epochs: Integers, part: range, index: Integers, height: Integers, width: Integers
    ) -> tuple[ViewParams, ...]:
        """Draw random augmentation parameters for each view of a batch.

        `part` says which elements of `epochs` belong to the images of the batch.
        """
        draw = functools.partial(
            draw_view_params,
            seed=self._spec.seed,
            epoch=epochs[part.start : part.stop],
            index=index,
            height=height,
            width=width,
            style=self._spec.data.style,
        )
        return tuple(draw(view, view_number=number) for number, view in enumerate(self._view_specs))

    def _make_views(self, batch: Batch) -> tuple[Tensor, ...]:
        mean, std = self._dataset.mean, self._dataset.std
        each = zip(batch.crops, batch.view_params, strict=True)
        if self._spec.precision == "float64":  # the compiled CPU code supports only single precision
            return tuple(augment.make_views_torch(crops, draws, mean, std, torch.float64) for crops, draws in each)
        return tuple(augment.make_views(crops, draws, mean, std, self._threads) for crops, draws in each)


class TransformFeed(BatchFeed[TrainingBatch]):
    """Provides the views that the custom transform in `file` makes, or only the first `most_views` of each image."""

    def __init__(
        self, spec: PretrainSpec, file: Path, dataset: Dataset, ranks: Ranks, most_views: int | None = None
    ) -> None:
        split = spec.training_split
        super().__init__(dataset.image_numbers(split), spec.seed, ranks)
        self._spec = spec
        self._file = file
        self._record = dataset.facts.record
        self._threads = ranks.threads
        self._most_views = most_views
        self._indices = dataset.positions(split)
        self._beton = open_beton(dataset.beton_path(split))
        self._loaders = ExitStack()

    def close(self) -> None:
        self._loaders.close()

    def _load(self, first: int, total: int) -> Iterator[TrainingBatch]:
        requested, labelled = tee(self._locate_updates(first, total))
        loader = load_transformed_views(
            self._spec, self._file, self._beton.path, requested, self._threads, self._device
        )
        self._loaders.callback(loader.close)
        dtype = parameter_dtype(self._spec.precision)
        for views, (_, positions) in zip(loader, labelled, strict=True):
            parts = [view.to(dtype).split(self._plan.microbatch) for view in views[: self._most_views]]
            batch = read_labels(self._beton, positions).to(self._device)
            yield TrainingBatch(list(zip(*parts, strict=True)), batch.index, classifier_labels(batch, self._record))

    def _locate_updates(self, first: int, total: int) -> Iterator[Images]:
        for epochs, offsets in self._locate_chunks(first, total):
            shape = (-1, self._images_per_update)
            yield from zip(epochs.reshape(shape), self._indices[offsets].reshape(shape), strict=True)


def open_pretraining_feed(
    spec: PretrainSpec, dataset: Dataset, ranks: Ranks, transform_file: Path | None, most_views: int | None = None
) -> BatchFeed[TrainingBatch]:
    """Return the feed with the views of a pretraining run; only a custom transform needs `transform_file`."""
    if spec.data.views.transform:
        assert transform_file is not None, "a custom transform is read from its file"
        return TransformFeed(spec, transform_file, dataset, ranks, most_views)
    views, sizes = zip(*spec.sized_views()[:most_views], strict=True)
    return ViewFeed(spec, views, dataset, ranks, sizes)


def draw_noise_views(
    sizes: list[int], images: int, seed: int, device: torch.device, dtype: torch.dtype
) -> tuple[Tensor, ...]:
    """Return noise in place of a micro-batch with views of these sizes; it is equal in all processes."""
    lengths = [images * 3 * size * size for size in sizes]
    generator = torch.Generator(device).manual_seed(seed)
    parts = torch.randn(sum(lengths), generator=generator, device=device, dtype=dtype).split(lengths)
    return tuple(part.view(images, 3, size, size) for part, size in zip(parts, sizes, strict=True))


class DenseFeed[PreparedImage, T](BatchFeed[T]):
    """Loads the batches of a split; `make` prepares each image, and `collate` combines the images on the device."""

    def __init__(
        self,
        dataset: Dataset,
        split: str,
        seed: int,
        make: PrepareImage[PreparedImage],
        collate: Callable[[list[PreparedImage], torch.device], T],
        ranks: Ranks,
    ) -> None:
        self._loader = DenseLoader(dataset, split, ranks.threads)
        self._make = make
        self._collate = collate
        super().__init__(self._loader.numbers, seed, ranks)

    def close(self) -> None:
        self._loader.close()

    def _load(self, first: int, total: int) -> Iterator[T]:
        for epochs, order in self._locate_chunks(first, total):
            for images in self._loader.batches(order, self._images_per_update, self._bind_epochs(epochs)):
                yield self._collate(images, self._device)

    def _bind_epochs(self, epochs: Integers) -> Callable[[int, int, Tensor, bytes], PreparedImage]:
        """Return a function that calls `make` with the epoch of an image, which it looks up in `epochs`."""
        return lambda place, number, pixels, target: self._make(int(epochs[place]), number, pixels, target)


class Prefetcher[T]:
    """Iterates over batches. On a GPU, the next batch is prepared during each step, in a separate CUDA stream.

    A batch is a tensor, or a list, tuple or dataclass of tensors.
    """

    def __init__(self, batches: Iterator[T], device: torch.device) -> None:
        self._batches = batches
        self._device = device
        self._waits: deque[tuple[torch.cuda.Event, torch.cuda.Event]] = deque(maxlen=TIMED_UPDATES)
        self._cpu_waits_ms: deque[float] = deque(maxlen=TIMED_UPDATES)

    def __iter__(self) -> Iterator[T]:
        return self._iterate_ahead() if has_streams(self._device) else self._iterate_in_turn()

    def stalled_ms(self) -> float | None:
        """Return the mean time in milliseconds that steps have waited for a batch since the last call.

        Only the last TIMED_UPDATES steps count. The result is None if no batch was taken.
        """
        waits_ms = list(self._cpu_waits_ms)
        if self._waits:
            self._waits[-1][1].synchronize()
            waits_ms = [before.elapsed_time(after) for before, after in self._waits]
        self._waits.clear()
        self._cpu_waits_ms.clear()
        return sum(waits_ms) / len(waits_ms) if waits_ms else None

    def _iterate_in_turn(self) -> Iterator[T]:
        asked = time.perf_counter()
        for batch in self._batches:
            self._cpu_waits_ms.append(1000 * (time.perf_counter() - asked))
            yield batch
            asked = time.perf_counter()

    def _iterate_ahead(self) -> Iterator[T]:
        side = _find_side_stream(self._device)
        # the main stream may still be computing tensors from which the next batch is made
        side.wait_stream(torch.cuda.current_stream(self._device))

        def prepare_next() -> T | None:
            with torch.cuda.stream(side):
                return next(self._batches, None)

        batch = prepare_next()
        while batch is not None:
            main = torch.cuda.current_stream(self._device)
            before = torch.cuda.Event(enable_timing=True)
            after = torch.cuda.Event(enable_timing=True)
            before.record(main)
            main.wait_stream(side)
            for tensor in _find_tensors(batch):
                # without `record_stream`, torch could reuse the tensor's memory before the step has finished
                tensor.record_stream(main)
            ready = prepare_next()
            after.record(main)  # if the loader is slow, the GPU has had nothing to do since `before`
            self._waits.append((before, after))
            yield batch
            batch = ready


@functools.cache
def _find_side_stream(device: torch.device) -> torch.cuda.Stream:
    """Return the one stream in which all batches are prepared; torch would cache memory for each further stream."""
    return torch.cuda.Stream(device)


def _find_tensors(batch: object) -> Iterator[Tensor]:
    if isinstance(batch, Tensor):
        yield batch
    elif isinstance(batch, list | tuple):
        for part in batch:
            yield from _find_tensors(part)
    elif is_dataclass(batch):
        for field in fields(batch):
            yield from _find_tensors(getattr(batch, field.name))
