"""Check what a table says of a small set of custom images, from the folder to the legend."""

from __future__ import annotations

from pathlib import Path

import pytest
from scipy import stats

from harness.data.raw_files.synthetic import encode_jpeg, generate_picture, write_file
from harness.reporting.statistics import wilson_interval
from harness.study.study import Study
from tests.support import CHECKOUT


@pytest.mark.parametrize(("right", "images"), [(11, 13), (9, 9), (0, 4), (430, 900)])
def test_the_interval_is_scipys(right: int, images: int) -> None:
    truth = stats.binomtest(right, images).proportion_ci(method="wilson")
    assert wilson_interval(100 * right / images, images) == pytest.approx([100 * end for end in truth])


@pytest.mark.slow
@pytest.mark.usefixtures("elsewhere", "only_public_datasets", "without_ray")
def test_a_small_folder_is_cross_validated_and_says_its_size() -> None:
    for number in range(45):
        write_file(Path(f"few/{number % 3}/{number}.jpg"), encode_jpeg(generate_picture(number % 3, number)))
    encoder = CHECKOUT / "tests/golden/checkpoints/byol_tiny_checkpoint.pkl"
    printed = str(Study(encoder=encoder, data="few", set={"evaluate.data.image_size": 32}).run())
    assert all(words in printed for words in ("logistic regression", "6 test images", "cross-validation"))
    assert Study(encoder=encoder, data="few", evaluate="linear_imagenet").experiments[0].evaluate == "linear_imagenet"
