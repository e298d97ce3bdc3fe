"""Compute the features of any images with a trained encoder, in the same way as evaluations on frozen features."""

from __future__ import annotations

import copy
import hashlib
import os
from collections.abc import Callable, Generator, Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from functools import partial
from io import BufferedReader
from itertools import chain, islice
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np
import torch
from numpy.typing import NDArray
from PIL.Image import Image
from torch import Tensor, nn

from harness.core.errors import DataError
from harness.core.notice import print_notice
from harness.core.parallel_map import map_in_order, parallel_map, usable_cores
from harness.core.progress_bar import ProgressBar
from harness.core.storage_failures import path_exists, retry_read
from harness.data.augmentation import augment
from harness.data.augmentation.crop import crop_and_resize
from harness.data.augmentation.random_params import largest_square_params
from harness.data.raw_files.class_folders import list_image_names
from harness.data.raw_files.custom_images import ImageSurvey, show_image, survey_image
from harness.data.raw_files.images import decode_image
from harness.evaluation.frozen_encoder import images_per_batch, prepare_for_inference
from harness.models.encoder import Encoder
from harness.specs.datasets import IMAGENET_MEAN, IMAGENET_STD

# a file, a PIL image, or an array or tensor of shape (H, W, 3) or (3, H, W), with uint8 or floats from 0 to 1
OneImage = str | os.PathLike[str] | Image | NDArray[Any] | Tensor
# an image, a folder, images of any sizes, or stacked arrays or tensors
Images = OneImage | Iterable[OneImage]
BATCHES_AHEAD = 2  # this many batches are decoded while the network computes


class Crop(NamedTuple):
    """The resized centre of an image.

    Attributes:
        pixels: uint8 (size, size, 3); None if the image cannot be read.
        sha256: the hash of the image's file; empty if there is no file that can be opened.
        problem: why the image cannot be read.

    """

    pixels: Tensor | None
    sha256: str = ""
    problem: str = ""


class Embedder(nn.Module):
    """An encoder with the preprocessing of its images; it starts in eval mode.

    Attributes:
        key: the key of the encoder's run.
        features: the number of features of each image.
        image_size: the height and width in pixels to which images are resized.

    """

    def __init__(self, network: Encoder, key: str, image_size: int) -> None:
        super().__init__()
        self.network, self.key, self.features, self.image_size = network, key, network.features, image_size
        self.eval()

    def forward(self, x: Tensor) -> Tensor:
        """Return the features (N, features) of normalised images (N, 3, H, W), such as those of `preprocess`."""
        features: Tensor = self.network(x)
        return features

    def embed(self, images: Images) -> Tensor:
        """Return the features (N, features) of images on the CPU, computed in batches without gradients.

        The rows of a folder are in the order of `harness.list_images`. A file that cannot be decoded is named on
        stderr, and its row is NaN, so that the other rows keep their places.
        """
        several = _list_each(images)
        features, survey = torch.empty(len(several), self.features), survey_images(several, print_notice)
        with ProgressBar("features", print_notice) as progress, closing(self.embed_each([several], survey)) as embedded:
            for row, (crop, vector) in enumerate(embedded):
                features[row] = vector
                if crop.problem:
                    print_notice(f"{several[row]} has no features (NaN): {crop.problem}")
                if crop.sha256:  # images in memory are often embedded in a loop, which has its own progress
                    progress(row + 1, len(several))
        return features

    def embed_each(
        self, groups: Sequence[Sequence[OneImage]], survey: ImageSurvey
    ) -> Generator[tuple[Crop, Tensor], None, None]:
        """Yield the crop and the features of each image; those of an unreadable file are NaN.

        No batch has images of two groups, so that not even the rounding of a group's features depends on the others.
        """
        device = next(chain(self.parameters(), self.buffers()), torch.empty(0)).device
        # a copy is frozen, because the user may go on to fine-tune the network
        network = prepare_for_inference(copy.deepcopy(self.network), device)
        batch_size = images_per_batch(self.image_size, device)
        # one PIL image may be in the list twice, and two threads must not decode it at the same time
        images = (_to_path_or_pixels(image, survey) for group in groups for image in group)
        with (
            ThreadPoolExecutor(usable_cores(), thread_name_prefix="images") as pool,
            closing(
                map_in_order(pool, partial(self.crop_image, survey=survey), images, BATCHES_AHEAD * batch_size)
            ) as crops,
        ):
            for group in groups:
                for start in range(0, len(group), batch_size):
                    batch = list(islice(crops, min(batch_size, len(group) - start)))
                    vectors = torch.full((len(batch), self.features), torch.nan)
                    if readable := {row: crop.pixels for row, crop in enumerate(batch) if crop.pixels is not None}:
                        views = _normalise(torch.stack([*readable.values()]).to(device))
                        vectors[[*readable]] = network(views).cpu()
                    yield from zip(batch, vectors, strict=True)

    def preprocess(self, images: Images) -> Tensor:
        """Cut the largest central square out of each image, resize it, and normalise its colours."""
        crops, several = [], _list_each(images)
        survey = survey_images(several, lambda _line: None)  # a training loop calls this for every batch
        for image in several:
            crop = self.crop_image(_to_path_or_pixels(image, survey), survey)
            if crop.pixels is None:
                raise DataError(f"{image}: {crop.problem}", "leave it out")
            crops.append(crop.pixels)
        return _normalise(torch.stack(crops))

    def crop_image(self, image: Path | Tensor, survey: ImageSurvey) -> Crop:
        """Return the resized centre of a file, or of uint8 pixels (H, W, 3)."""
        sha256 = ""
        if isinstance(image, Path):
            path = image

            def decode() -> Tensor:
                nonlocal sha256
                with _open_file(path) as file:
                    sha256 = hashlib.file_digest(file, "sha256").hexdigest()
                    return torch.from_numpy(decode_image(show_image(file, survey)))

            try:
                image = retry_read(decode, path)
            except DataError as error:
                return Crop(None, sha256, str(error))
        height, width = (np.array([side]) for side in image.shape[:2])
        return Crop(crop_and_resize(image[None], largest_square_params(height, width), self.image_size)[0], sha256)


def survey_images(images: Sequence[OneImage], say: Callable[[str], None]) -> ImageSurvey:
    """Find and say how the files and PIL images among these are converted."""

    def survey_file(path: Path) -> ImageSurvey:
        def read() -> ImageSurvey:
            with _open_file(path) as file:
                return survey_image(file)

        try:
            return retry_read(read, path)
        except DataError:  # it is named when its turn comes
            return ImageSurvey()

    of_files = parallel_map(survey_file, (Path(one) for one in images if isinstance(one, str | os.PathLike)))
    survey = sum(chain(of_files, (survey_image(one) for one in images if isinstance(one, Image))), ImageSurvey())
    for line in survey.describe():
        say(line)
    return survey


def hash_image_file(path: Path) -> str:
    """Return the hash that the crop of a file would have, without decoding the file."""
    try:
        with _open_file(path) as file:
            return hashlib.file_digest(file, "sha256").hexdigest()
    except DataError:
        return ""


@contextmanager
def _open_file(path: Path) -> Iterator[BufferedReader]:
    """Yield an open file; raise DataError if it cannot be read."""
    try:
        if not (path_exists(path) and path.is_file()):  # reading a pipe or a device may never end
            raise DataError("it is not a file")
        with path.open("rb") as file:
            yield file
    except OSError as error:
        raise DataError(f"it cannot be read ({error.strerror})") from error


def _normalise(crops: Tensor) -> Tensor:
    """Convert uint8 crops (N, size, size, 3) to the input of an encoder."""
    sides = np.full(len(crops), crops.shape[1])
    return augment.make_views(crops, largest_square_params(sides, sides), IMAGENET_MEAN, IMAGENET_STD)


def _list_each(images: Images) -> list[OneImage]:
    """Return the images that an argument stands for; raise DataError at once if a path is mistyped."""
    if isinstance(images, str | os.PathLike) and Path(images).is_dir():
        return [os.path.join(images, name) for name in list_image_names(Path(images), print_notice)]
    if isinstance(images, np.ndarray | Tensor) and images.ndim > 1:
        _require_pixels(images, (3, 4))
        return list(images) if images.ndim == 4 else [images]
    several: list[OneImage] = [images] if isinstance(images, str | os.PathLike | Image) else list(images)
    for image in several:
        if isinstance(image, str | os.PathLike) and not os.path.lexists(image):
            raise DataError(f"{image} does not exist", "name an image or a folder of images")
    return several


def _to_path_or_pixels(image: OneImage, survey: ImageSurvey) -> Path | Tensor:
    """Return the path of a file, or the pixels of any other image as uint8 (H, W, 3) on the CPU."""
    if isinstance(image, str | os.PathLike):
        return Path(image)
    if isinstance(image, Image):
        return torch.from_numpy(decode_image(show_image(image, survey)))
    # torch takes neither read-only arrays nor reversed ones, such as `bgr[..., ::-1]`
    pixels = image.detach().cpu() if isinstance(image, Tensor) else torch.from_numpy(np.array(image))
    _require_pixels(pixels, (3,))
    if pixels.is_floating_point():
        pixels = (255 * pixels.float()).round()  # gives back exactly what torchvision's ToTensor was given
        if not ((pixels >= 0) & (pixels <= 255)).all():
            raise ValueError("the floats of an image must be from 0 to 1; for normalised images, call encoder(x)")
        pixels = pixels.to(torch.uint8)
    return pixels if pixels.shape[2] == 3 else pixels.permute(1, 2, 0)


def _require_pixels(pixels: NDArray[Any] | Tensor, dimensions: tuple[int, ...]) -> None:
    """Raise ValueError unless these have the type and shape of RGB pixels."""
    dtype, shape = str(pixels.dtype).removeprefix("torch."), tuple(pixels.shape)
    is_colour = dtype == "uint8" or "float" in dtype
    if not is_colour or len(shape) not in dimensions or 3 not in (shape[-3], shape[-1]) or 0 in shape[-3:]:
        raise ValueError(
            f"an image must be a path, a PIL image, or uint8 or floats of shape (H, W, 3) or (3, H, W), not {dtype} "
            f"of shape {shape}"
        )
