"""Define which implementation of the augmentations a run uses, and how it resizes images."""

from dataclasses import dataclass
from typing import Literal

AugmentationStyle = Literal["deepmind", "torchvision"]
Interpolation = Literal["bicubic", "bilinear"]


@dataclass(frozen=True)
class ViewStyle:
    """The settings that all views of a run share; `PretrainData` explains them."""

    augmentation_style: AugmentationStyle = "deepmind"
    interpolation: Interpolation = "bicubic"

    @property
    def is_torchvision(self) -> bool:
        return self.augmentation_style == "torchvision"


PAPER_STYLE = ViewStyle()  # as in DeepMind's reference implementation of BYOL
TORCHVISION_STYLE = ViewStyle("torchvision")
