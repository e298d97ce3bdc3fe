"""Read how a model of transformers prepares its images, and check that a mean and a std describe all of it."""

import importlib
from pathlib import Path
from typing import Any

import torch

from harness.core.errors import ConfigError
from harness.models.interop.hub import PREPROCESSOR_FILE, read_json_object

_PROBED_COLOURS = ((200, 100, 30), (10, 60, 250))
_PROBED_SIDE = 64
_TOLERANCE = 1e-3  # of a normalised pixel; less than one of its 255 levels


def read_preprocessing(folder: Path, reference: str) -> tuple[Any, Any, Any]:
    """Return a model's image size, mean and std; raise ConfigError if its processor does more to colours than this."""
    settings = read_json_object(folder / PREPROCESSOR_FILE, reference)
    refusal = ConfigError(
        f"{reference}: its image processor does more than resize images and normalise RGB by a mean and a std",
        "build the model in a Python file that sets MEAN = 0 and STD = 1, and converts the images itself",
    )
    if "auto_map" in settings:  # code from its repository, which is never executed
        raise refusal
    transformers = importlib.import_module("transformers")
    processor = transformers.AutoImageProcessor.from_pretrained(folder, trust_remote_code=False)
    mean, std = (processor.image_mean, processor.image_std) if getattr(processor, "do_normalize", False) else (0, 1)
    if not all(_only_normalises(processor, colour, mean, std) for colour in _PROBED_COLOURS):
        raise refusal
    return _find_image_size(settings), mean, std


def _only_normalises(processor: Any, colour: tuple[int, ...], mean: Any, std: Any) -> bool:
    """Return whether the processor gives (colour / 255 - mean) / std in the middle of an image of one colour."""
    pixel = torch.tensor(colour, dtype=torch.uint8)
    image = pixel.repeat(_PROBED_SIDE, _PROBED_SIDE, 1).numpy()
    images = processor(image, return_tensors="pt")["pixel_values"]
    if images.ndim != 4 or images.shape[:2] != (1, 3):
        return False
    found = images[0, :, images.shape[2] // 2, images.shape[3] // 2]
    expected = (pixel / 255 - torch.tensor(mean)) / torch.tensor(std)
    return bool((found - expected).abs().max() <= _TOLERANCE)


def _find_image_size(settings: dict[str, Any]) -> Any:
    """Return the side of the images that the settings of a processor give; None if they give none."""
    size = settings.get("size")
    if settings.get("do_center_crop", True) and settings.get("crop_size"):
        size = settings["crop_size"]
    if isinstance(size, dict):
        return size.get("height") or size.get("shortest_edge")
    return size
