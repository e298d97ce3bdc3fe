"""Try a custom transform on a few images before training, to check its views and its random numbers."""

from pathlib import Path

import torch
from PIL import Image

from harness.core.errors import CustomCodeError, DataError
from harness.data.augmentation.custom_transform import CustomTransform, preserve_generators
from harness.data.loading.loader import open_beton
from harness.data.loading.transform_loader import read_picture
from harness.data.storage.prepared_dataset import Dataset, open_dataset
from harness.specs.pretraining import PretrainSpec

REPEATED_DRAWS = 8


def check_if_prepared(spec: PretrainSpec, file: Path, data: Path) -> None:
    """Check a transform if the folder `data` has the run's dataset, because valid crops depend on the image sizes."""
    try:
        dataset = open_dataset(spec.data.dataset, data)
    except DataError:  # the command reports missing datasets itself
        return
    check_transform(spec, file, dataset)


def check_transform(spec: PretrainSpec, file: Path, dataset: Dataset) -> None:
    """Raise CustomCodeError if a transform returns wrong views, or different views for the same seed."""
    split = spec.training_split
    image = read_picture(open_beton(dataset.beton_path(split)), int(dataset.positions(split)[0]))
    with preserve_generators():
        _check_repeatable(CustomTransform(spec, file), image)


def _check_repeatable(transform: CustomTransform, image: Image.Image) -> None:
    for epoch in range(REPEATED_DRAWS):
        first = transform.make_views(image, epoch, 0)
        second = transform.make_views(image, epoch, 0)
        if not all(view.isfinite().all() for view in first):
            raise CustomCodeError(f"{transform.path}: the transform returns NaN or infinity", "check its divisions")
        if not all(map(torch.equal, first, second, strict=True)):
            raise CustomCodeError(
                f"{transform.path}: the transform gives different views for the same seed, so a run cannot be resumed",
                "keep no state between calls, and draw from the global generators of torch, numpy or `random`",
            )
