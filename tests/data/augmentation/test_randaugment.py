"""Test each operation of RandAugment against Pillow's, with the strengths of Google's code, and views that use it."""

from collections.abc import Callable
from dataclasses import replace

import numpy as np
import pytest
import torch
from PIL import Image, ImageEnhance, ImageOps
from torch import Tensor

from harness.config.expansion.expand import expand_table
from harness.data.augmentation import augment
from harness.data.augmentation.randaugment import randaugment
from harness.data.augmentation.random_params import ViewParams, draw_view_params
from harness.specs.datasets import IMAGENET_MEAN, IMAGENET_STD
from tests.support.pretrainings_by_cell import pretrainings_by_cell
from tests.support.tiers import soak_except

GREY = (128, 128, 128)


def affine(image: Image.Image, *matrix: float) -> Image.Image:
    return image.transform(image.size, Image.Transform.AFFINE, matrix, fillcolor=GREY)


# What `distort_image_with_randaugment` (tensorflow/tpu, efficientnet/autoaugment.py) does to an image of 224 px at its
# magnitude 9, in the order of its operations; the second argument is the random sign. Cutout has its own test.
GOOGLE: dict[str, Callable[[Image.Image, int], Image.Image]] = {
    "AutoContrast": lambda image, _: ImageOps.autocontrast(image),
    "Equalize": lambda image, _: ImageOps.equalize(image),
    "Invert": lambda image, _: ImageOps.invert(image),
    "Rotate": lambda image, sign: image.rotate(27 * sign, fillcolor=GREY),
    "Posterize": lambda image, _: ImageOps.posterize(image, 3),
    "Solarize": lambda image, _: ImageOps.solarize(image, 230),
    "Color": lambda image, _: ImageEnhance.Color(image).enhance(1.72),
    "Contrast": lambda image, _: Image.blend(Image.new("RGB", image.size, (196, 196, 196)), image, 1.72),
    "Brightness": lambda image, _: ImageEnhance.Brightness(image).enhance(1.72),
    "Sharpness": lambda image, _: ImageEnhance.Sharpness(image).enhance(1.72),
    "ShearX": lambda image, sign: affine(image, 1, 0.27 * sign, 0, 0, 1, 0),
    "ShearY": lambda image, sign: affine(image, 1, 0, 0, 0.27 * sign, 1, 0),
    "TranslateX": lambda image, sign: affine(image, 1, 0, -90 * sign, 0, 1, 0),
    "TranslateY": lambda image, sign: affine(image, 1, 0, 0, 0, 1, -90 * sign),
    "SolarizeAdd": lambda image, _: image.point(lambda value: value + 99 if value < 128 else value),
}
NAMES = (*list(GOOGLE)[:-1], "Cutout", "SolarizeAdd")
BLENDS = ("AutoContrast", "Color", "Contrast", "Brightness", "Sharpness")  # each library rounds these in its own way


def pictures(count: int, side: int) -> Tensor:
    """Return smooth images with noise, whose values range from 20 to 240, so that every operation changes them."""
    generator = torch.Generator().manual_seed(5)
    coarse = 260 * torch.rand(count, 3, 4, 4, generator=generator) - 20
    smooth = torch.nn.functional.interpolate(coarse, size=side, mode="bicubic")
    noise = 40 * torch.rand(count, 3, side, side, generator=generator)
    return (smooth + noise).clamp(20, 240).to(torch.uint8).permute(0, 2, 3, 1).contiguous()


def table_9_params(count: int) -> ViewParams:
    """Draw the parameters of the views with which Table 9 trains its large supervised networks."""
    (run,) = pretrainings_by_cell(expand_table("9", "imagenet", 1, "supervised_50x2")).values()
    index = np.arange(count)
    return draw_view_params(
        run.data.views.first, seed=0, epoch=index * 0, index=index, view_number=0, height=224, width=224
    )


def only(name: str, count: int) -> ViewParams:
    """Return Table 9's parameters, in which every image gets only this operation."""
    params = table_9_params(count)
    return replace(params, operations=np.full((count, 1), NAMES.index(name)), levels=params.levels[:, :1])


@pytest.mark.parametrize("name", GOOGLE)
def test_table_9_has_the_operations_of_googles_code(name: str) -> None:
    """Check that each operation is as strong as in Google's code at magnitude 9, with both signs.

    Rotation and shear may take the neighbour of Pillow's pixel where a coordinate lies almost between two pixels.
    """
    crops = pictures(4, 224)
    params = only(name, 4)
    signs = np.array([1, -1, -1, 1])
    found = randaugment(crops, replace(params, levels=abs(params.levels) * signs[:, None]))
    for image, given, sign in zip(found.numpy(), crops.numpy(), signs.tolist(), strict=True):
        expected = np.asarray(GOOGLE[name](Image.fromarray(given), sign)).astype(int)
        wrong = abs(image - expected) > (name in BLENDS)
        assert wrong.mean() <= (0.005 if name.startswith(("Rotate", "Shear")) else 0)
        assert abs(given - expected).max() > 1


@pytest.mark.parametrize(("side", "square"), soak_except([(224, 72), (56, 18)], (56, 18)))
def test_cutout_greys_a_square_anywhere(side: int, square: int) -> None:
    """Check that cutout greys a square of 72 of 224 px, whose centre may be anywhere, so that borders can cut it."""
    found = randaugment(torch.zeros(60, side, side, 3, dtype=torch.uint8), only("Cutout", 60))
    assert found.unique().tolist() == [0, 128]
    rows = (found[..., 0] > 0).any(2)
    columns = (found[..., 0] > 0).any(1)
    assert torch.equal(found > 0, (rows[:, :, None] & columns[:, None, :])[..., None].expand_as(found))
    for lines in (rows, columns):
        assert square // 2 <= lines.sum(1).min() < lines.sum(1).max() == square
        assert lines.any(0).all()
    assert not torch.equal(rows, columns)


def test_two_operations_are_applied_in_order() -> None:
    crops = pictures(40, 33)
    params = table_9_params(40)
    before = crops.clone()
    found = randaugment(crops, params)
    assert torch.equal(crops, before)
    for row in range(40):
        image = crops[row : row + 1]
        for turn in range(2):
            one = {name: getattr(params, name)[[row]][:, [turn]] for name in ("operations", "levels", "places")}
            image = randaugment(image, replace(params, **one))
        assert torch.equal(found[row], image[0])


def test_views_apply_randaugment_first() -> None:
    crops = pictures(16, 33)
    draws = table_9_params(16)
    plain = replace(draws, operations=draws.operations[:, :0], levels=draws.levels[:, :0])
    for views in (augment.make_views, augment.make_views_torch):
        expected = views(randaugment(crops, draws), plain, IMAGENET_MEAN, IMAGENET_STD)
        assert torch.equal(views(crops, draws, IMAGENET_MEAN, IMAGENET_STD), expected)
        assert not torch.equal(views(crops, plain, IMAGENET_MEAN, IMAGENET_STD), expected)
