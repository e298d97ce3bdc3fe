"""Test the random augmentation parameters: their generator, their distributions and what they depend on."""

from dataclasses import fields, replace
from itertools import permutations

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st
from scipy.stats import chisquare

from harness.config.settings.layers import nest_values
from harness.config.settings.views import read_views
from harness.core.from_dict import from_dict
from harness.data.augmentation import philox, randaugment
from harness.data.augmentation.random_params import (
    RANDAUGMENT_OPERATIONS,
    ViewParams,
    centre_crop_params,
    crop_flip_view,
    draw_view_params,
    largest_square_params,
)
from harness.specs.views import ViewPair, ViewSpec

MANY = 20_000
RANGES = {
    "brightness": (-0.4, 0.4),
    "contrast": (0.6, 1.4),
    "saturation": (0.8, 1.2),
    "hue": (-0.1, 0.1),
    "sigma": (0.1, 2.0),
}
ARRAY_FIELDS = [field for field in fields(ViewParams) if field.name != "style"]


def drawn(
    view: ViewSpec, index: np.ndarray, *, seed: int = 0, epoch: int = 0, number: int = 0, side: int = 256
) -> ViewParams:
    """Draw the augmentation parameters of the given images for one epoch; all images are square."""
    return draw_view_params(
        view,
        seed=seed,
        epoch=np.full_like(index, epoch),
        index=index,
        view_number=number,
        height=side,
        width=side,
    )


@given(cuts=st.lists(st.integers(0, 64), max_size=5))
def test_draws_do_not_depend_on_the_batch(cuts: list[int]) -> None:
    """Check that an image's random augmentation does not depend on its batch, so any number of GPUs can be used."""
    view = replace(
        crop_flip_view((0.08, 1.0), 0.5), color_jitter_prob=0.8, hue=0.1, blur_prob=0.5, blur_sigma=(0.1, 2.0)
    )
    index = np.random.default_rng(1).permutation(64)
    whole = drawn(view, index)
    parts = [drawn(view, part) for part in np.split(index, sorted(cuts))]
    for field in ARRAY_FIELDS:
        joined = np.concatenate([getattr(part, field.name) for part in parts])
        np.testing.assert_array_equal(getattr(whole, field.name), joined)


def name_draw(setting: str) -> str:
    """Return the field of ViewParams that a setting of a view decides."""
    return setting.removeprefix("color_").removesuffix("_prob")


def test_draws_depend_on_seed_epoch_image_and_view(second_view: ViewSpec) -> None:
    index = np.arange(32)
    base = drawn(second_view, index)
    for other in (
        drawn(second_view, index, seed=1),
        drawn(second_view, index, epoch=1),
        drawn(second_view, index, number=1),
        drawn(second_view, index + 32),
    ):
        assert not np.array_equal(base.sigma, other.sigma)
        assert not np.array_equal(base.left, other.left)


@pytest.mark.parametrize(
    "changed", ["flip_prob", "color_jitter_prob", "brightness", "hue", "grayscale_prob", "blur_prob", "solarize_prob"]
)
def test_changing_one_parameter_changes_no_other_draw(second_view: ViewSpec, changed: str) -> None:
    """Check that changing one augmentation leaves the random parameters of all other augmentations unchanged.

    Ablations such as Figure 3b need runs with the same seed that differ only in the removed augmentation.
    """
    index = np.arange(500)
    base = drawn(second_view, index)
    other = drawn(replace(second_view, **{changed: 0.0}), index)
    for field in ARRAY_FIELDS:
        same = np.array_equal(getattr(base, field.name), getattr(other, field.name))
        assert same == (field.name != name_draw(changed)), field.name


# The paper's probability of each augmentation in the first and in the second view. TABLE_17 has only the differences
# from TABLE_6.
TABLE_6 = {
    "flip_prob": (0.5, 0.5),
    "color_jitter_prob": (0.8, 0.8),
    "grayscale_prob": (0.2, 0.2),
    "blur_prob": (1.0, 0.1),
    "solarize_prob": (0.0, 0.2),
}
NEVER = (0.0, 0.0)
TABLE_17 = {
    "byol": {},
    "remove_flip": {"flip_prob": NEVER},
    "remove_blur": {"blur_prob": NEVER},
    "remove_color": {"color_jitter_prob": NEVER, "grayscale_prob": NEVER},
    "remove_color_jitter": {"color_jitter_prob": NEVER},
    "remove_grayscale": {"grayscale_prob": NEVER},
    "remove_blur_in_t_prime": {"blur_prob": (1.0, 0.0)},
    "remove_solarize_in_t_prime": {"solarize_prob": NEVER},
    "remove_blur_and_solarize_in_t_prime": {"blur_prob": (1.0, 0.0), "solarize_prob": NEVER},
    "symmetric_blur_and_solarize": {"blur_prob": (0.5, 0.5), "solarize_prob": (0.2, 0.2)},
    "crop_only": dict.fromkeys(
        ("flip_prob", "color_jitter_prob", "grayscale_prob", "blur_prob", "solarize_prob"), NEVER
    ),
    "crop_and_flip_only": dict.fromkeys(("color_jitter_prob", "grayscale_prob", "blur_prob", "solarize_prob"), NEVER),
    "crop_and_color_only": dict.fromkeys(("flip_prob", "blur_prob", "solarize_prob"), NEVER),
    "crop_and_blur_only": dict.fromkeys(("flip_prob", "color_jitter_prob", "grayscale_prob", "solarize_prob"), NEVER),
}


def named_views(name: str) -> ViewPair:
    """Return the views defined by a file in experiments/views."""
    data = nest_values(read_views(name))["data"]["views"]
    views = from_dict(ViewPair, data)
    assert isinstance(views, ViewPair)
    return views


@pytest.mark.parametrize("row", TABLE_17)
def test_probabilities_and_ranges_are_those_of_the_paper(row: str) -> None:
    expected = TABLE_6 | TABLE_17[row]
    views = named_views(row)
    for number, view in enumerate((views.first, views.second)):
        d = drawn(view, np.arange(MANY), number=number)
        for name, probabilities in expected.items():
            p = probabilities[number]
            deviation = 5 * np.sqrt(p * (1 - p) / MANY)  # a tolerance of five standard errors
            assert abs(getattr(d, name_draw(name)).mean() - p) <= deviation, name
        for name, (low, high) in RANGES.items():
            unit = (getattr(d, name) - low) / (high - low)
            np.testing.assert_allclose(np.quantile(unit, [0, 0.25, 0.5, 0.75, 1]), [0, 0.25, 0.5, 0.75, 1], atol=0.02)
        assert (d.height * d.width / 256**2).min() == pytest.approx(0.08, abs=0.005)


def test_all_orders_of_the_jitter_are_equally_likely(second_view: ViewSpec) -> None:
    d = drawn(second_view, np.arange(MANY))
    seen, counts = np.unique(d.order, axis=0, return_counts=True)
    assert [tuple(each) for each in seen] == list(permutations(range(4)))
    assert counts.min() > 0.85 * MANY / 24
    assert counts.max() < 1.15 * MANY / 24


def test_crops_have_the_papers_area_and_aspect(second_view: ViewSpec) -> None:
    d = drawn(replace(second_view, crop_scale=(0.08, 0.5)), np.arange(MANY), side=2000)
    area = d.height * d.width / 2000**2
    np.testing.assert_allclose(np.quantile(area, [0, 0.5, 1]), [0.08, 0.29, 0.5], atol=0.006)
    aspect = np.log(d.width / d.height) / np.log(4 / 3)
    np.testing.assert_allclose(np.quantile(aspect, [0, 0.25, 0.5, 0.75, 1]), [-1, -0.5, 0, 0.5, 1], atol=0.02)


def test_crops_larger_than_the_image_are_clamped(second_view: ViewSpec) -> None:
    """Check that crops larger than the image are clamped, as in DeepMind's code; torchvision draws again instead."""
    d = drawn(replace(second_view, crop_scale=(1.0, 1.0)), np.arange(1000))
    assert ((d.width == 256) | (d.height == 256)).all()
    assert d.width.min() < 230


@given(st.integers(1, 40), st.integers(1, 40), st.integers(0, 1000))
def test_crops_lie_in_the_image(height: int, width: int, index: int) -> None:
    images = np.arange(index, index + 50)
    d = draw_view_params(
        crop_flip_view((0.08, 1.0), 0.5),
        seed=0,
        epoch=images * 0,
        index=images,
        view_number=0,
        height=height,
        width=width,
    )
    assert (d.height >= 1).all()
    assert (d.width >= 1).all()
    assert (d.top >= 0).all()
    assert (d.left >= 0).all()
    assert (d.top + d.height <= height).all()
    assert (d.left + d.width <= width).all()


def test_all_offsets_are_equally_likely(second_view: ViewSpec) -> None:
    d = drawn(replace(second_view, crop_scale=(0.25, 0.25)), np.arange(MANY), side=8)
    square = d.height == 4
    counts = np.bincount(d.top[square], minlength=5)
    assert len(counts) == 5
    assert counts.min() > 0.9 * square.sum() / 5


def test_a_crop_does_not_depend_on_the_sizes_of_other_images(second_view: ViewSpec) -> None:
    """Check that an image gets the same random crop in a batch with images of other sizes as in a batch of its own."""
    index = np.arange(4)
    sizes = np.array([10, 20, 30, 40])
    mixed = draw_view_params(
        second_view, seed=0, epoch=index * 0, index=index, view_number=0, height=sizes, width=2 * sizes
    )
    one = draw_view_params(
        second_view, seed=0, epoch=index[2:3] * 0, index=index[2:3], view_number=0, height=30, width=60
    )
    assert (mixed.top[2], mixed.left[2], mixed.height[2], mixed.width[2]) == (
        one.top[0],
        one.left[0],
        one.height[0],
        one.width[0],
    )


def test_linear_evaluation_only_crops_and_flips() -> None:
    d = drawn(crop_flip_view((0.08, 1.0), 0.5), np.arange(1000))
    assert not (d.jitter | d.grayscale | d.blur | d.solarize).any()
    assert 0.4 < d.flip.mean() < 0.6
    assert d.height.min() < 128


def test_the_centre_crop_of_an_image_that_is_one_pixel_high_is_not_empty() -> None:
    params = centre_crop_params(np.array([1, 1]), np.array([1, 9]))
    assert [params.top.tolist(), params.left.tolist()] == [[0, 0], [0, 4]]
    assert params.height.tolist() == params.width.tolist() == [1, 1]


def test_the_centre_crop_equals_the_released_code() -> None:
    """Check the centre crop of the evaluation view against numbers from DeepMind's released code.

    The side of the crop is 224/256 of the image's shorter side, rounded down, and the offset is rounded up.
    """
    d = centre_crop_params(np.full(3, 500), np.full(3, 375))
    assert (d.height.tolist(), d.width.tolist()) == ([328] * 3, [328] * 3)
    assert (d.top.tolist(), d.left.tolist()) == ([86] * 3, [24] * 3)
    assert not (d.flip | d.jitter | d.grayscale | d.blur | d.solarize).any()


@given(st.integers(1, 2000), st.integers(1, 2000))
def test_the_crop_for_transfer_is_the_largest_central_square(height: int, width: int) -> None:
    d = largest_square_params(np.array([height]), np.array([width]))
    assert d.height.tolist() == d.width.tolist() == [min(height, width)]
    for start, extent in ((int(d.top[0]), height), (int(d.left[0]), width)):
        behind = extent - min(height, width) - start
        assert 0 <= behind <= start <= behind + 1
    assert not (d.flip | d.jitter | d.grayscale | d.blur | d.solarize).any()


def test_all_operations_of_randaugment_are_equally_likely() -> None:
    assert len(randaugment.OPERATIONS) == RANDAUGMENT_OPERATIONS
    view = named_views("randaugment").first
    d = drawn(view, np.arange(MANY))
    assert d.operations.shape == d.levels.shape == (MANY, 2)
    assert set(np.unique(d.levels)) == {-27, 27}
    pairs = np.bincount(_pair(d), minlength=(2 * RANDAUGMENT_OPERATIONS) ** 2)
    assert chisquare(pairs).pvalue > 1e-6
    one = drawn(replace(view, operations=1), np.arange(MANY))
    assert np.array_equal(one.operations, d.operations[:, :1])
    assert drawn(replace(view, operations=0), np.arange(MANY)).operations.shape == (MANY, 0)


def _pair(d: ViewParams) -> np.ndarray:
    """Encode the two RandAugment operations of each image, with their signs, as a single number."""
    first, second = (2 * d.operations + (d.levels > 0)).T
    paired: np.ndarray = 2 * RANDAUGMENT_OPERATIONS * first + second
    return paired


word = st.integers(0, 2**64 - 1)


@given(counter=st.tuples(st.integers(0, 2**63), word, word, word), key=st.tuples(word, word))
def test_bits_equal_numpys_philox(counter: tuple[int, ...], key: tuple[int, int]) -> None:
    key_words = np.array(key, dtype=np.uint64)
    counter_words = np.array(counter, dtype=np.uint64)
    theirs = np.random.Philox(key=key_words, counter=counter_words).random_raw(8).reshape(2, 4)
    first = np.uint64(counter[0] + 1) + np.arange(2, dtype=np.uint64)  # numpy increments the counter before it draws
    ours = philox.random_words((first, *(np.uint64(each) for each in counter[1:])), key)
    np.testing.assert_array_equal(ours, theirs)


def test_uniform_numbers_are_below_1() -> None:
    """Check that uniform numbers are always below 1, because offsets of crops would otherwise be too large."""
    extremes = philox.to_uniform(np.array([0, 2**64 - 1], dtype=np.uint64))
    assert extremes[0] == 0.0
    assert 1 - 2**-52 < extremes[1] < 1.0
