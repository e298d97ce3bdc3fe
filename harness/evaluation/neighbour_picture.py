"""Draw a few images with their views, and with their nearest neighbours before and after pretraining."""

import io
from collections.abc import Mapping, Sequence
from contextlib import closing
from pathlib import Path

import numpy as np
import torch
import torch.nn.functional as F
from PIL import Image, ImageDraw, ImageFont
from torch import Tensor

from harness.core.array_types import Integers
from harness.data.augmentation.augment import make_views
from harness.data.augmentation.random_params import ViewParams, largest_square_params
from harness.data.loading.loader import Loader
from harness.data.storage.prepared_dataset import Dataset
from harness.evaluation.frozen_encoder import images_per_batch, prepare_for_inference
from harness.models.encoder import Encoder
from harness.models.norm import copy_network
from harness.specs.pretraining import PretrainSpec
from harness.training.batches import open_pretraining_feed
from harness.training.distributed import Ranks

SHOWN_IMAGES, SHOWN_VIEWS, SHOWN_NEIGHBOURS = 6, 4, 4
# Neighbours are sought among one image for every 50 that the training has seen, but within these limits. Training on
# an image costs at least six forward passes, so the two passes for the picture add less than 1 % to all but short runs.
FEWEST_SEARCHED, MOST_SEARCHED, SEEN_PER_SEARCHED = 128, 2048, 50
TILE, GAP, SECTION_GAP, HEADING = 80, 2, 16, 24  # in pixels


def draw_neighbour_picture(
    spec: PretrainSpec,
    dataset: Dataset,
    ranks: Ranks,
    encoder: Encoder,
    initial_weights: Mapping[str, Tensor],
    transform_file: Path | None = None,
) -> bytes:
    """Return the picture as a JPEG file. One process draws it alone, reads no labels, and leaves `encoder` as it is."""
    numbers = dataset.image_numbers(spec.training_split)
    shown, views = _load_first_views(spec, dataset, ranks, transform_file)
    count = min(MOST_SEARCHED, max(FEWEST_SEARCHED, spec.schedule.epochs * len(numbers) // SEEN_PER_SEARCHED))
    places = np.searchsorted(numbers, shown)
    searched = np.union1d(places, np.linspace(0, len(numbers) - 1, min(count, len(numbers))).astype(np.int64))
    queries = torch.from_numpy(np.searchsorted(searched, places))

    before = copy_network(encoder)
    after = copy_network(encoder)
    before.load_state_dict(initial_weights)
    tiles, (old_features, new_features) = _encode_images(spec, dataset, ranks, searched, (before, after))
    sections = {
        "Image": tiles[queries][:, None],
        "Training views": views,
        f"Nearest of {len(searched):,} images, before training": tiles[find_neighbours(old_features, queries)],
        "Nearest after training": tiles[find_neighbours(new_features, queries)],
    }
    file = io.BytesIO()
    lay_out_sections(sections).save(file, "JPEG", quality=85)
    return file.getvalue()


def find_neighbours(features: Tensor, queries: Tensor) -> Tensor:
    """Return for each row in `queries` the other rows with the highest cosine similarity, the nearest first."""
    directions = F.normalize(features.double().nan_to_num(0, 0, 0), dim=1)
    similarities = directions[queries] @ directions.T
    similarities[torch.arange(len(queries)), queries] = -torch.inf
    return similarities.topk(min(SHOWN_NEIGHBOURS, len(features) - 1)).indices


def lay_out_sections(sections: Mapping[str, Tensor]) -> Image.Image:
    """Put grids of tiles, (rows, columns, TILE, TILE, 3) each, side by side below their headings."""
    widths = [grid.shape[1] * (TILE + GAP) + SECTION_GAP for grid in sections.values()]
    rows = max(len(grid) for grid in sections.values())
    picture = Image.new("RGB", (sum(widths) - SECTION_GAP, HEADING + rows * (TILE + GAP)), "white")
    left = 0
    font = ImageFont.load_default(14)
    for (heading, grid), width in zip(sections.items(), widths, strict=True):
        ImageDraw.Draw(picture).text((left, 3), heading, "black", font)
        for row, column in np.ndindex(len(grid), grid.shape[1]):
            corner = left + column * (TILE + GAP), HEADING + row * (TILE + GAP)
            picture.paste(Image.fromarray(grid[row, column].numpy()), corner)
        left += width
    return picture


def _load_first_views(
    spec: PretrainSpec, dataset: Dataset, ranks: Ranks, transform_file: Path | None
) -> tuple[Integers, Tensor]:
    """Return the indices of the first training images, and their views from the first step as tiles."""
    with closing(open_pretraining_feed(spec, dataset, ranks, transform_file, SHOWN_VIEWS)) as feed:
        (batch,) = feed.batches(0, 1)
    mean = torch.tensor(dataset.mean)[:, None, None]
    std = torch.tensor(dataset.std)[:, None, None]
    columns = []
    for parts in zip(*batch.microbatches, strict=True):  # the micro-batches of one view
        images = torch.cat(parts)[:SHOWN_IMAGES].cpu().float() * std + mean
        columns.append(_make_tiles(255 * images))
    return batch.images[:SHOWN_IMAGES].cpu().numpy(), torch.stack(columns, dim=1)


def _encode_images(
    spec: PretrainSpec, dataset: Dataset, ranks: Ranks, places: Integers, encoders: Sequence[Encoder]
) -> tuple[Tensor, list[Tensor]]:
    """Return the tiles of the images at these places in the training split, and each encoder's features of them."""
    split, size, device = spec.training_split, spec.data.image_size, ranks.device
    frozen = [prepare_for_inference(encoder.float(), device) for encoder in encoders]

    def draw_crop(_part: range, _index: Integers, height: Integers, width: Integers) -> tuple[ViewParams]:
        return (largest_square_params(height, width, spec.style),)

    tiles, features = [], []
    with Loader(dataset.beton_path(split), images_per_batch(size, device), size, ranks.threads, device) as loader:
        for batch in loader.batches(dataset.positions(split)[places], draw_crop):
            view = make_views(batch.crops[0], batch.view_params[0], dataset.mean, dataset.std, ranks.threads)
            features.append(torch.stack([encoder(view).cpu() for encoder in frozen]))
            tiles.append(_make_tiles(batch.crops[0].cpu().permute(0, 3, 1, 2).float()))
    return torch.cat(tiles), list(torch.cat(features, dim=1))


def _make_tiles(images: Tensor) -> Tensor:
    """Convert images (B, 3, H, H) with values up to 255 to bytes (B, TILE, TILE, 3); enlarged pixels stay visible."""
    resized = F.interpolate(images, (TILE, TILE), mode="area" if images.shape[-1] > TILE else "nearest-exact")
    return resized.round().clamp(0, 255).byte().permute(0, 2, 3, 1)
