"""Measure DINO's update and its multi-crop loader beside lightly's, with `python -m bench.multi_crop`.

Both get the same ViT from timm, the same head, AdamW and ten views; lightly is used as in its documentation's example.
The systems take turns in one process, so that a load on the machine affects both. The loaders use one core, and read
JPEGs of ImageNet's size from memory. Nothing is compiled by torch.
"""

from __future__ import annotations

import argparse
import copy
import os
import statistics
import tempfile
import time
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np
import timm
import torch
from torch import Tensor, nn

from bench.loader_peers import decode_with_pillow
from bench.step_feed import COLOURS, photographs
from harness.config.views import read_views
from harness.core.devices import choose_device, device_name, is_accelerator, wait_for_gpu
from harness.core.from_dict import from_dict
from harness.data.augmentation.augment import make_views
from harness.data.augmentation.random_params import ViewParams, draw_view_params
from harness.data.loading.loader import Loader
from harness.data.storage.beton import Beton
from harness.specs.datasets import DATASETS
from harness.specs.pretraining import PretrainSpec
from harness.specs.views import ViewPair
from harness.training.batches import draw_noise_views
from harness.training.precision import autocast_networks
from harness.training.step import train_step
from tests.support.runs.custom_methods import EXAMPLE_METHODS, custom_method_spec
from tests.support.runs.small_pretrainings import initial_state

VIEWS = from_dict(ViewPair, read_views("dino").data)
LOADED_IMAGES = 32  # in each round
Work = Callable[[], object]


def dino_spec(model: str, size: int, batch: int, precision: str) -> PretrainSpec:
    """Return a pretraining of the example DINO on ImageNet, with the head and the optimizer for ViTs."""
    spec = custom_method_spec(EXAMPLE_METHODS["dino"], update=batch, statistics=batch, precision=precision)
    return replace(
        spec,
        data=replace(spec.data, dataset="imagenet", image_size=size, views=VIEWS, **DATASETS["imagenet"].spec_fields()),
        model=replace(spec.model, encoder=f"timm/{model}", projector=(2048, 2048, 256)),
        optimizer=replace(spec.optimizer, name="adamw", base_lr=1e-4, weight_decay=0.04, trust=None, clip_norm=3.0),
    )


def our_update(spec: PretrainSpec, views: tuple[Tensor, ...]) -> Work:
    """Return a function that makes one update with examples/methods/dino.py."""
    state = initial_state(spec, views[0].device, spec.images, EXAMPLE_METHODS["dino"])
    return lambda: train_step(state, [views])


def lightly_update(spec: PretrainSpec, views: tuple[Tensor, ...]) -> Work:
    """Return a function that makes one update with lightly's head, loss and moving average."""
    from lightly.loss import DINOLoss  # noqa: PLC0415
    from lightly.models.modules import DINOProjectionHead  # noqa: PLC0415
    from lightly.models.utils import deactivate_requires_grad, update_momentum  # noqa: PLC0415

    name, device = spec.model.encoder.removeprefix("timm/"), views[0].device
    vit: Any = timm.create_model(name, num_classes=0, img_size=spec.data.image_size, dynamic_img_size=True)
    student = nn.Sequential(vit, DINOProjectionHead(vit.num_features)).to(device)
    teacher = nn.Sequential(copy.deepcopy(vit), DINOProjectionHead(vit.num_features)).to(device)
    deactivate_requires_grad(teacher)
    criterion, optimizer = DINOLoss().to(device), torch.optim.AdamW(student.parameters(), 1e-4, weight_decay=0.04)

    def update() -> None:
        update_momentum(student, teacher, m=0.996)
        with autocast_networks(spec.precision, device):
            loss = criterion([teacher(view) for view in views[:2]], [student(view) for view in views])
        loss.backward()
        nn.utils.clip_grad_norm_(student.parameters(), 3.0)
        optimizer.step()
        optimizer.zero_grad()

    return update


def build_loaders(folder: Path) -> dict[str, Work]:
    """Return, for each system, a function that makes a batch of normalised views: two of 224 px and eight of 96 px."""
    from lightly.transforms import DINOTransform  # noqa: PLC0415

    path, order = photographs(folder, LOADED_IMAGES // 2), np.arange(LOADED_IMAGES)
    views, sizes = zip(*VIEWS.with_sizes(224), strict=True)
    loader, transform = Loader(path, LOADED_IMAGES, sizes), DINOTransform(n_local_views=len(views) - 2)
    files = [Beton(path).image_bytes(position).tobytes() for position in range(LOADED_IMAGES)]

    def draw(_part: range, index: Any, height: Any, width: Any) -> tuple[ViewParams, ...]:
        return tuple(
            draw_view_params(view, seed=0, epoch=0 * index, index=index, view_number=number, height=height, width=width)
            for number, view in enumerate(views)
        )

    def ours() -> list[Tensor]:
        (batch,) = loader.batches(order, draw)
        return [make_views(*each, *COLOURS) for each in zip(batch.crops, batch.view_params, strict=True)]

    def theirs() -> list[Tensor]:
        return torch.utils.data.default_collate([transform(decode_with_pillow(file)) for file in files])

    return {"this harness": ours, "lightly": theirs}


def compare(title: str, systems: dict[str, Work], images: int, rounds: int) -> None:
    """Print each system's median speed by the clock and by the CPU's time, after a round that is not counted."""
    times: dict[str, list[tuple[float, float]]] = {name: [] for name in systems}
    for _ in range(1 + rounds):
        for name, work in systems.items():
            wall, cpu = time.perf_counter(), time.process_time()
            work()
            wait_for_gpu()
            times[name].append((time.perf_counter() - wall, time.process_time() - cpu))
    print(title)
    for name, measured in times.items():
        wall, cpu = (statistics.median(column) for column in zip(*measured[1:], strict=True))
        print(f"  {name:14}{images / wall:9.1f} images/s{images / cpu:9.1f} images per CPU second", flush=True)


def main() -> None:
    """Measure the update at the paper's size on a GPU and at a small one on a CPU, and then the loaders."""
    os.environ["LIGHTLY_DID_VERSION_CHECK"] = "True"  # importing lightly would otherwise contact its makers
    device = choose_device(None)
    on_gpu = is_accelerator(device)
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--model", default="vit_small_patch16_224" if on_gpu else "vit_tiny_patch16_224")
    parser.add_argument("--size", type=int, default=224 if on_gpu else 96)
    parser.add_argument("--batch", type=int, default=64 if on_gpu else 8)
    parser.add_argument("--precision", default="bfloat16" if on_gpu else "float32")
    parser.add_argument("--rounds", type=int, default=10 if on_gpu else 3)
    chosen = parser.parse_args()
    spec = dino_spec(chosen.model, chosen.size, chosen.batch, chosen.precision)
    sizes = [size for _, size in spec.sized_views()]
    views = draw_noise_views(sizes, chosen.batch, 0, device, torch.float32)
    title = f"update: {chosen.model}, {chosen.batch} images, views {sizes}, {chosen.precision}, {device_name(device)}"
    updates = {"this harness": our_update(spec, views), "lightly": lightly_update(spec, views)}
    compare(title, updates, chosen.batch, chosen.rounds)
    torch.set_num_threads(1)
    with tempfile.TemporaryDirectory() as folder:
        compare("loader: 2 views of 224 px and 8 of 96 px", build_loaders(Path(folder)), LOADED_IMAGES, chosen.rounds)


if __name__ == "__main__":
    main()
