"""Measure training steps for `bench/step.py`, on JPEGs that are read from a file, decoded, cropped and augmented."""

import io
import tempfile
import time
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np
import torch
from PIL import Image

from harness.core.parallel_map import usable_cores
from harness.data.augmentation import augment
from harness.data.augmentation.random_params import ViewParams, draw_view_params
from harness.data.loading.loader import Loader
from harness.data.storage.beton import Sample, write_beton
from harness.specs.datasets import IMAGENET_MEAN, IMAGENET_STD
from harness.specs.pretraining import PretrainSpec
from harness.training.batches import Prefetcher
from harness.training.compilation import compile_networks
from harness.training.step import train_step
from tests.support.runs.small_pretrainings import VIEW, initial_state

COLOURS = IMAGENET_MEAN, IMAGENET_STD
UPDATES, FIRST = 12, 3  # the number of steps that are measured, and of earlier steps in which kernels are compiled


def photographs(folder: Path, batch: int) -> Path:
    """Write a dataset of noisy JPEGs that are as large as ImageNet's: 500 x 375 pixels and about 110 KB."""
    random = np.random.default_rng(0)
    beton = folder / "images.beton"

    def samples() -> Iterator[Sample]:
        for index in range(2 * batch):
            coarse = Image.fromarray(random.integers(0, 256, (94, 125, 3), dtype=np.uint8))
            out = io.BytesIO()
            coarse.resize((500, 375), Image.Resampling.BICUBIC).save(out, "JPEG", quality=92)
            yield Sample(image=out.getvalue(), target=b"", label=0, index=index, height=375, width=500)

    write_beton(beton, "jpeg", samples(), 2 * batch)
    return beton


def with_feed(spec: PretrainSpec, device: torch.device, compiled: bool) -> dict[str, float]:
    """Return the training speed on JPEGs in images/s, and how many ms a step waits for images."""
    batch, size = spec.schedule.batch_size, spec.data.image_size
    state = initial_state(spec, device, images=1 << 20)
    if compiled:
        compile_networks(state)
    order = np.arange((FIRST + UPDATES) * batch) % (2 * batch)
    view = replace(VIEW, blur_prob=1.0)

    def drawn(_part: range, index: Any, height: Any, width: Any) -> tuple[ViewParams, ...]:
        sides = {"height": height, "width": width}
        return tuple(
            draw_view_params(view, seed=0, epoch=0 * index, index=index, view_number=number, **sides)
            for number in (0, 1)
        )

    def augment_batch(one: Any) -> tuple[torch.Tensor, ...]:
        views = zip(one.crops, one.view_params, strict=True)
        return tuple(augment.make_views(crops, params, *COLOURS, usable_cores()) for crops, params in views)

    with (
        tempfile.TemporaryDirectory() as folder,
        Loader(photographs(Path(folder), batch), batch, size, usable_cores(), device) as loader,
    ):
        batches = Prefetcher(map(augment_batch, loader.batches(order, drawn)), device)
        loss = torch.zeros(())
        began = 0.0
        for step, views in enumerate(batches):
            if step == FIRST:
                float(loss)  # converting the loss to a number waits until the device has finished
                batches.stalled_ms()
                began = time.perf_counter()
            loss, _ = train_step(state, [views])
        float(loss)
        seconds = time.perf_counter() - began
    stalled_ms = batches.stalled_ms()
    assert stalled_ms is not None, "steps were timed"
    return {"images_per_s": UPDATES * batch / seconds, "stalled_ms": stalled_ms}
