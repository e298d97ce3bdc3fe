"""Load whole images with their targets, which are boxes, masks or depths."""

import functools
import itertools
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor

import numpy as np
from torch import Tensor

from harness.core.array_types import Floats, Integers
from harness.core.parallel_map import map_in_order, usable_cores
from harness.data.augmentation.random_params import draw_batch_uniforms
from harness.data.loading.loader import PREFETCH_BATCHES, decode_image
from harness.data.storage.beton import Beton
from harness.data.storage.prepared_dataset import Dataset

# A function that processes a loaded image. The arguments of a `Transform` function are the image's index in the
# requested sequence, its number in the dataset, its pixels (H, W, 3) and its target.
type Transform[ExampleT] = Callable[[int, int, Tensor, bytes], ExampleT]

_DENSE_KEY = 3  # part of the key of the random number generator; shuffling and views use other values


class DenseLoader:
    """The images of a split with their targets, addressed by their position in the split, which starts at 0."""

    def __init__(self, dataset: Dataset, split: str, threads: int) -> None:
        self.numbers: Integers = dataset.image_numbers(split)
        self._beton = Beton(dataset.beton_path(split))
        self._positions = dataset.positions(split)
        self._pool = ThreadPoolExecutor(min(threads, usable_cores()), thread_name_prefix="scenes")

    def __len__(self) -> int:
        return len(self.numbers)

    def batches[ExampleT](
        self, order: Integers, batch: int, transform: Transform[ExampleT]
    ) -> Iterator[list[ExampleT]]:
        """Call `transform` for the images at the positions in `order`, and yield its results in batches.

        The last batch may be smaller. Several threads decode images and call `transform` for a few batches in advance.
        The result of `transform` must therefore not depend on when or in which thread it is called.
        """
        load = functools.partial(self._load_example, transform, order)
        examples = map_in_order(self._pool, load, range(len(order)), PREFETCH_BATCHES * batch)
        while next_batch := list(itertools.islice(examples, batch)):
            yield next_batch

    def close(self) -> None:
        """Stop the threads that decode images."""
        self._pool.shutdown(cancel_futures=True)

    def _load_example[ExampleT](self, transform: Transform[ExampleT], order: Integers, place: int) -> ExampleT:
        at = int(order[place])
        position = int(self._positions[at])
        self._beton.cache(self._beton.find_uncached(self._positions[at : at + 1]))
        self._beton.verify(self._positions[at : at + 1])
        pixels = decode_image(self._beton, position)
        return transform(place, int(self.numbers[at]), pixels, self._beton.target(position))


def draw_uniforms(seed: int, epoch: int, number: int, slots: int) -> Floats:
    """Return `slots` random numbers in [0, 1), which depend only on the seed, the epoch and the image.

    Each augmentation parameter has its own random number, so a change to one parameter does not affect the others.
    """
    return draw_batch_uniforms((seed, _DENSE_KEY), np.array([epoch]), np.array([number]), view_number=0, count=slots)[0]


def sample_nearest(values: np.ndarray, resized: tuple[int, int], y: np.ndarray, x: np.ndarray) -> np.ndarray:
    """Return the rows `y` and columns `x` of a map that is resized by taking the nearest pixel."""
    rows = (2 * y + 1) * values.shape[0] // (2 * resized[0])
    columns = (2 * x + 1) * values.shape[1] // (2 * resized[1])
    return values[rows[:, None], columns]
