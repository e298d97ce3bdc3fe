"""Check that every field of `ViewSpec` changes the views, and does so equally with numba (CPUs) and torch (GPUs)."""

from dataclasses import fields, replace
from typing import Any

import numpy as np
import pytest
import torch
from torch import Tensor

from harness.config.expansion.expand import expand_table
from harness.data.augmentation.augment import make_views, make_views_torch
from harness.data.augmentation.crop import crop_and_resize
from harness.data.augmentation.random_params import draw_view_params
from harness.evaluation.linear.spec import LinearSpec
from harness.specs.style import PAPER_STYLE, ViewStyle
from harness.specs.views import NO_AUGMENTATION, ViewSpec

pytest.importorskip("harness.data.augmentation.augment_numba", exc_type=ImportError)

SETTINGS = [field.name for field in fields(ViewSpec)]
PROBABILITIES = [name for name in SETTINGS if name.endswith("_prob")]
# a noticeable value for each setting that is not a probability
STRENGTHS: dict[str, Any] = {
    "crop_scale": (0.3, 0.6),
    "brightness": 0.4,
    "contrast": 0.4,
    "saturation": 0.4,
    "hue": 0.2,
    "blur_sigma": (1.5, 2.0),
    "operations": 1,
    "magnitude": 15,
}
STYLES = {"deepmind": PAPER_STYLE, "torchvision": replace(PAPER_STYLE, augmentation_style="torchvision")}
IMAGES = 16
SIZE = 32
MEAN = STD = (0.5, 0.5, 0.5)


def augment_in_both_ways(view: ViewSpec, style: ViewStyle) -> Tensor:
    """Return the views of some noise images, after checking that numba and torch agree."""
    pixels = torch.from_numpy(np.random.default_rng(0).integers(0, 256, (IMAGES, SIZE, SIZE, 3), dtype=np.uint8))
    index = np.arange(IMAGES)
    params = draw_view_params(
        view, seed=0, epoch=0 * index, index=index, view_number=0, height=SIZE, width=SIZE, style=style
    )
    crops = crop_and_resize(pixels, params, SIZE)
    views = make_views(crops, params, MEAN, STD)
    difference = (views - make_views_torch(crops, params, MEAN, STD)).abs().max()
    assert difference < 1e-4, "augment_numba.py and augment.py must apply the same operations, in the same order"
    return views


def test_every_setting_is_tested() -> None:
    assert {*PROBABILITIES, *STRENGTHS} == set(SETTINGS), "add a value to STRENGTHS"


@pytest.mark.parametrize("style", STYLES)
@pytest.mark.parametrize("name", PROBABILITIES)
def test_each_operation_works_alone_in_both_implementations(name: str, style: str) -> None:
    never = replace(NO_AUGMENTATION, **STRENGTHS)
    always: dict[str, Any] = {name: 1.0}
    views = [augment_in_both_ways(view, STYLES[style]) for view in (never, replace(never, **always))]
    assert not torch.equal(*views), f"{name} has no effect"


@pytest.mark.parametrize("style", STYLES)
@pytest.mark.parametrize("name", STRENGTHS)
def test_each_strength_works_among_all_operations_in_both_implementations(name: str, style: str) -> None:
    strong = replace(NO_AUGMENTATION, **STRENGTHS | dict.fromkeys(PROBABILITIES, 0.5))
    weak = replace(strong, **{name: getattr(NO_AUGMENTATION, name)})
    views = [augment_in_both_ways(view, STYLES[style]) for view in (weak, strong)]
    assert not torch.equal(*views), f"{name} has no effect"


def test_the_strengths_of_unused_operations_do_not_change_the_run_key() -> None:
    unused = replace(NO_AUGMENTATION, **STRENGTHS | {"crop_scale": NO_AUGMENTATION.crop_scale, "operations": 0})
    assert unused.canonical() == NO_AUGMENTATION, "reset the strength in ViewSpec.canonical"


def test_a_linear_probe_keeps_a_view_with_any_operation_besides_crop_and_flip() -> None:
    probe = expand_table("5b", "imagenet", 1, "byol").cell_seeds[0].evaluation
    assert isinstance(probe, LinearSpec)
    dropped = []
    for name in (*PROBABILITIES, "operations"):
        applied: dict[str, Any] = {name: 1}
        data = replace(probe.data, view=replace(NO_AUGMENTATION, **applied))
        if replace(probe, data=data).canonical().data.view is None:
            dropped.append(name)
    assert dropped == ["flip_prob"]
