"""Test which runs have the same condition, that is, process every image in the same way."""

from dataclasses import replace
from itertools import combinations

import numpy as np
import pytest
import torch

from harness.config.expansion.expand import expand_table
from harness.data.augmentation.augment import make_views_torch
from harness.data.augmentation.crop import crop_and_resize
from harness.data.augmentation.filters import blur_kernel_width
from harness.data.augmentation.random_params import draw_view_params
from harness.data.readers.digits import read_digits
from harness.specs.pretraining import PretrainSpec
from harness.specs.views import MIN_BLURRED_SIZE_PX
from tests.support.tiers import soak_except

IMAGES = 64


def of_table_17(dataset: str, image_size: int) -> dict[str, PretrainSpec]:
    """Return the BYOL runs of Table 17 by cell, with the given dataset and image size."""
    found = {}
    for cell_seed in expand_table("17", "laptop", 1).cell_seeds:
        if cell_seed.cell_id.startswith("byol"):
            assert isinstance(cell_seed.encoder, PretrainSpec)
            data = replace(cell_seed.encoder.data, dataset=dataset, image_size=image_size)
            found[cell_seed.cell_id] = replace(cell_seed.encoder, data=data)
    return found


def views_of(spec: PretrainSpec, pixels: torch.Tensor) -> torch.Tensor:
    """Return both augmented views of each image, as a run sees them in its first epoch."""
    size = spec.data.image_size
    index = np.arange(len(pixels))
    height, width = pixels.shape[1:3]
    made = []
    for number, view in enumerate((spec.data.views.first, spec.data.views.second)):
        draws = draw_view_params(
            view, seed=0, epoch=index * 0, index=index, view_number=number, height=height, width=width
        )
        made.append(
            make_views_torch(crop_and_resize(pixels, draws, size), draws, (0.0,) * 3, (1.0,) * 3, torch.float64)
        )
    return torch.stack(made)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("dataset", "size", "conditions"),
    soak_except([("digits", 16, 5), ("digits", 32, 10), ("cifar10", 16, 7), ("cifar10", 32, 12)], ("digits", 16, 5)),
)
def test_runs_of_one_condition_have_the_same_views(dataset: str, size: int, conditions: int) -> None:
    if dataset == "digits":
        source = read_digits()
        pixels = torch.from_numpy(np.stack([source.image(number) for number in range(IMAGES)]))
    else:
        pixels = torch.randint(0, 256, (IMAGES, 24, 24, 3), generator=torch.Generator().manual_seed(0)).byte()
    specs = of_table_17(dataset, size)
    views = {cell: views_of(spec, pixels) for cell, spec in specs.items()}
    for one, other in combinations(specs, 2):
        furthest = float((views[one] - views[other]).abs().max())
        same = specs[one].effective_settings() == specs[other].effective_settings()
        assert same == (furthest < 1e-3), f"{one} and {other} are {furthest} apart"
    assert len({spec.effective_settings() for spec in specs.values()}) == conditions


def test_blur_begins_at_the_first_size_whose_kernel_exceeds_a_pixel() -> None:
    """Check the smallest size of images that are blurred: the first size at which the kernel exceeds one pixel."""
    assert [size for size in range(1, 300) if blur_kernel_width(size) > 1] == list(range(MIN_BLURRED_SIZE_PX, 300))


@pytest.mark.slow
def test_conditions_ignore_the_keys_of_subjects_and_candidates() -> None:
    for table, cells in (("17", ("byol_baseline", "byol_remove_blur")), ("7", ("r50x1_plain", "r50x1_aug"))):
        cell_seeds = expand_table(table, "laptop", 1).cell_seeds
        first = next(one for one in cell_seeds if one.cell_id == cells[0])
        second = next(one for one in cell_seeds if one.cell_id == cells[1])
        assert first.evaluation_key != second.evaluation_key
        assert (first.condition == second.condition) == (table == "17")
