"""Define the `data` section of evaluations: a dataset and the use of its splits."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Literal

# the central square of an image that is evaluated: its side is 224/256 of the image's shorter side, or all of it
Crop = Literal["224/256", "largest"]


@dataclass(frozen=True, kw_only=True)
class EvaluationData:
    """The dataset of an evaluation, and its splits for training, for selecting hyperparameters, and for the test.

    Attributes:
        dataset: the name of the dataset.
        train: the images on which the evaluation trains.
        select: the validation images on which candidates are compared.
        test: the images on which the chosen candidate is scored.

    """

    dataset: str
    train: str
    select: Literal["valid"]
    test: Literal["test"]
    version: int
    split_id: str
    store: str
    stand_in: bool


@dataclass(frozen=True, kw_only=True)
class DenseData(EvaluationData):
    """The splits of a dataset whose labels are masks, boxes or depths."""

    train: Literal["train", "train+valid"]


@dataclass(frozen=True, kw_only=True)
class RandomCropData(EvaluationData):
    """The splits of a dataset, and how random crops for training are cut from its images.

    `train` can also name a list with a part of the images, such as `simclr-1`, SimCLR's list with 1 %.

    Attributes:
        image_size: the height and width of the images that the encoder gets, in pixels.
        crop_area: the range of the fraction of an image's area that a random crop covers.
        flip: the probability that a training image is flipped from left to right.

    """

    image_size: int
    crop_area: tuple[float, float]
    flip: float


@dataclass(frozen=True, kw_only=True)
class CentreCropData(EvaluationData):
    """The splits of a dataset; the features of each image are computed only once, from its centre.

    Attributes:
        image_size: the height and width of the images that the encoder gets, in pixels.

    """

    train: Literal["train"]
    image_size: int
