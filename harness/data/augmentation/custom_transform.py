"""Execute a user's transform on a PIL image, with random numbers that depend only on the seed, epoch and image."""

import random
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import groupby
from pathlib import Path
from typing import Any

import numpy as np
import torch
from PIL import Image
from torch import Tensor

from harness.core.compile_cache import use_private_compile_cache
from harness.core.custom_code import execute_code, explain_custom_error, refuse_uncopied_imports
from harness.core.errors import CustomCodeError, UserError
from harness.specs.code_file import read_code_copy
from harness.specs.pretraining import PretrainSpec
from harness.specs.transform_file import BUILDER_NAME


class CustomTransform:
    """The transform that a file builds for a pretraining run.

    Building and calling it seeds the global generators of torch, numpy and `random`. Outside of a DataLoader worker,
    use it within `preserve_generators`.
    """

    def __init__(self, spec: PretrainSpec, path: Path) -> None:
        declared = spec.data.views.transform
        assert declared is not None, "built-in augmentations have no file"
        self.path = path
        self.mean = torch.tensor(declared.mean, dtype=torch.float32)[:, None, None]
        self.std = torch.tensor(declared.std, dtype=torch.float32)[:, None, None]
        self._seed = spec.seed
        self._sizes = [size for _, size in spec.sized_views()]
        source = read_code_copy(path, declared.sha256)
        use_private_compile_cache()  # the file may call torch.compile
        _seed_generators(spec.seed)  # all workers must build the same transform
        with self._explain_errors(), refuse_uncopied_imports(path):
            build = getattr(execute_code(source, path), BUILDER_NAME)
            self._transform = build(*declared.scale_crop_sizes(spec.data.image_size))
        if not callable(self._transform):
            returned = type(self._transform).__name__
            remedy = "return one transform, such as `lambda image: [first(image), second(image)]`"
            raise CustomCodeError(f"{path}: {BUILDER_NAME} returns {returned}, which is not callable", remedy)

    def make_views(self, image: Image.Image, epoch: int, index: int) -> list[Tensor]:
        """Return the views (3, size, size) of the image with this index in the dataset, as the file normalises them."""
        _seed_generators(self._seed, epoch, index)
        with self._explain_errors(), torch.no_grad():
            result = self._transform(image.copy())  # a transform may draw on its input
            if isinstance(result, list | tuple):
                views = list(result)
            else:  # a pipeline for a single view
                views = [result, *(self._transform(image.copy()) for _ in self._sizes[1:])]
        if len(self._sizes) == 1:  # supervised training
            views = views[:1]
        for view in views:
            self._check_type(view)
        self._check_count(views)
        self._check_sizes(views)
        return [view.float() for view in views]

    def _check_type(self, view: Any) -> None:
        if not (isinstance(view, Tensor) and view.is_floating_point()):
            returned = f"a tensor of {view.dtype}" if isinstance(view, Tensor) else type(view).__name__
            problem = f"{self.path}: a view must be a float tensor, not {returned}"
            raise CustomCodeError(problem, "end the transform with ToTensor() and Normalize(MEAN, STD)")
        if view.ndim != 3 or len(view) != 3:
            problem = f"{self.path}: a view must have the shape (3, height, width), not {tuple(view.shape)}"
            raise CustomCodeError(problem, "return several views as a list, and grayscale with three channels")

    def _check_count(self, views: list[Tensor]) -> None:
        if len(views) == len(self._sizes):
            return
        problem = f"{self.path}: the transform returns a list of {len(views)}, but {len(self._sizes)} views are needed"
        widths = [view.shape[-1] for view in views]
        crops = [(size, len(list(group))) for size, group in groupby(widths)]
        if not crops or crops[0][1] < 2:
            raise CustomCodeError(problem, "start the list with two views of the same size, or return a single tensor")
        sizes, counts = zip(*crops, strict=True)
        raise CustomCodeError(problem, f"define CROP_SIZES = {sizes} and CROP_COUNTS = {counts} in the file")

    def _check_sizes(self, views: list[Tensor]) -> None:
        for number, (view, size) in enumerate(zip(views, self._sizes, strict=True), start=1):
            _, height, width = view.shape
            if (height, width) == (size, size):
                continue
            problem = f"{self.path}: view {number} has {height} x {width} pixels, but this run needs {size} x {size}"
            remedy = f"crop or resize to the size passed to {BUILDER_NAME}"
            if number == 1 and height == width:
                remedy += f", or add `--set image_size={height}`"
            raise CustomCodeError(problem, remedy)

    @contextmanager
    def _explain_errors(self) -> Iterator[None]:
        try:
            yield
        except UserError:
            raise
        except Exception as error:
            raise explain_custom_error(error, self.path) from error


def _seed_generators(*numbers: int) -> None:
    # with one seed for all three, torch and numpy would draw the same bits
    for_torch, for_numpy, for_random = np.random.SeedSequence([len(numbers), *numbers]).generate_state(3).tolist()
    torch.default_generator.manual_seed(for_torch)
    np.random.seed(for_numpy)
    random.seed(for_random)


@contextmanager
def preserve_generators() -> Iterator[None]:
    """At the end of the `with` block, restore the global generators of torch, numpy and `random`."""
    numpy_state = np.random.get_state()
    random_state = random.getstate()
    try:
        with torch.random.fork_rng(devices=[]):
            yield
    finally:
        np.random.set_state(numpy_state)
        random.setstate(random_state)
