"""Read batches with Pillow in several threads, where FFCV is not installed."""

from __future__ import annotations

import io
from collections.abc import Generator, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import fields

import numpy as np
import torch
from PIL import Image
from torch import Tensor

from harness.core.array_types import Integers
from harness.core.errors import DataError
from harness.core.parallel_map import map_in_order
from harness.data.augmentation.crop import crop_and_resize
from harness.data.augmentation.random_params import ViewParams
from harness.data.loading.batch import (
    Batch,
    BatchRequest,
    CropSize,
    DrawViewParams,
    allocate_crops,
    assemble_batch,
    fetch_batches,
    split_crops,
)
from harness.data.storage.beton import Beton

PREFETCH_BATCHES = 2  # number of batches that are prepared in advance


class TorchReader:
    """Reads batches with Pillow. Crops and augmentations match those of FFCV, but pixel values may differ by 1."""

    def __init__(self, beton: Beton, threads: int) -> None:
        self.beton = beton
        self.pool = ThreadPoolExecutor(threads, thread_name_prefix="crops")

    def batches(
        self, order: Integers, batch: int, size: CropSize, draw_params: DrawViewParams
    ) -> Generator[Batch, None, None]:
        """Yield the crops of the images at the positions in `order` in batches, preparing a few batches in advance."""

        def images() -> Iterator[tuple[BatchRequest, int, Tensor]]:
            for request in fetch_batches(self.beton, order, batch, size, draw_params):
                pixels = allocate_crops(request)
                yield from ((request, row, pixels) for row in range(len(request.positions)))

        for request, row, pixels in map_in_order(self.pool, self._crop, images(), PREFETCH_BATCHES * batch):
            if row == len(request.positions) - 1:
                yield assemble_batch(self.beton, request, pixels)

    def close(self) -> None:
        """Stop the threads that decode images."""
        self.pool.shutdown(cancel_futures=True)

    def _crop(self, image: tuple[BatchRequest, int, Tensor]) -> tuple[BatchRequest, int, Tensor]:
        """Decode one image of a batch, and write the crops for all its views into the pixels of the batch."""
        request, row, pixels = image
        whole = decode_image(self.beton, int(request.positions[row]))[None]
        for view, params in zip(split_crops(pixels[row], request.sizes), request.view_params, strict=True):
            image_params = ViewParams(
                **{field.name: getattr(params, field.name)[row : row + 1] for field in fields(ViewParams)}
            )
            view.copy_(crop_and_resize(whole, image_params, view.shape[1])[0])
        return image


def decode_image(beton: Beton, position: int) -> Tensor:
    """Return the pixels of an image as uint8 (H, W, 3).

    As with FFCV, JPEG files are decoded with the slow, exact DCT, and are not turned by their EXIF orientation.
    """
    data = beton.image_bytes(position)
    if beton.encoding == "rgb":
        return torch.from_numpy(data.copy()).view(int(beton.heights[position]), int(beton.widths[position]), 3)
    try:
        picture: Image.Image = Image.open(io.BytesIO(data.data), formats=["JPEG"])
        if picture.mode != "RGB":
            picture = picture.convert("RGB")
        picture.load()
    except (OSError, Image.DecompressionBombError) as error:
        raise DataError(
            f"{beton.path}: image {beton.indices[position]} cannot be decoded ({error}); "
            f"run `harness prepare {beton.path.parent.name} --check`"
        ) from error
    return torch.from_numpy(np.array(picture))
