"""Compare the speed of frozen encoders on a CPU with a plain loop over their library's model: `make bench-frozen`.

Both sides get the same random weights and the same images, which are already in memory, and their features are
compared. Each side has its own process, because the harness's setting of malloc applies to a whole process. The two
take turns and are timed by CPU time, so that other work on the machine affects both alike.
"""

import argparse
import statistics
import time
from collections.abc import Callable
from concurrent.futures import ProcessPoolExecutor
from functools import cache, partial
from multiprocessing import get_context
from typing import Any

import numpy as np
import timm
import torch
import torchvision
from torch import Tensor, nn

from harness.evaluation.frozen_encoder import prepare_for_inference
from harness.models.encoder import Encoder
from harness.models.interop.libraries import find_transformers_class, wrap_network
from harness.models.resnet import ResNet
from harness.specs.encoders import ImportedEncoderSpec

Forward = Callable[[Tensor], Tensor]
DINOV2_SMALL = {
    "model_type": "dinov2",
    "hidden_size": 384,
    "num_attention_heads": 6,
    "patch_size": 14,
    "image_size": 518,
}
SPEC = partial(ImportedEncoderSpec, kind="imported", encoder="bench", width=1, padding="torch", tensors_sha256="")


def build_torchvision(name: str) -> tuple[Forward, Encoder]:
    """Return torchvision's ResNet without its classifier, and ours with the same weights."""
    plain = torchvision.models.get_model(name)
    ours = ResNet(name)
    plain.fc = nn.Identity()
    ours.load_state_dict({key: plain.state_dict()[key] for key in ours.state_dict()})
    return plain.eval(), ours


def build_timm(name: str) -> tuple[Forward, Encoder]:
    """Return a model of timm without its classifier, and the same model as an encoder."""
    plain = timm.create_model(name, num_classes=0).eval()
    return plain, wrap_network(plain, SPEC(library="timm", features=plain.num_features))


def build_dinov2() -> tuple[Forward, Encoder]:
    """Return the pooled output of DINOv2-S in transformers, and the same model as an encoder."""
    model_class, config = find_transformers_class(DINOV2_SMALL)
    plain = model_class(config).eval()
    encoder = wrap_network(plain, SPEC(library="transformers", features=config.hidden_size))
    return lambda images: plain(pixel_values=images).pooler_output, encoder


MODELS: dict[str, Callable[[], tuple[Forward, Encoder]]] = {
    "resnet50": partial(build_torchvision, "resnet50"),
    "resnet18": partial(build_torchvision, "resnet18"),
    "convnext_tiny": partial(build_timm, "convnext_tiny"),
    "vit_small_patch16_224": partial(build_timm, "vit_small_patch16_224"),
    "dinov2-small": build_dinov2,
}


@cache
def build_side(name: str, is_ours: bool, batch: int, size: int) -> tuple[Forward, Tensor]:
    """Return one side's function and its images, which are built once in the process of this side."""
    torch.manual_seed(0)
    plain, encoder = MODELS[name]()
    images = torch.randn(batch, 3, size, size)
    if not is_ours:
        return plain, images
    # the harness's loader delivers images with their channels last
    return prepare_for_inference(encoder, torch.device("cpu")), images.contiguous(memory_format=torch.channels_last)


def time_side(name: str, is_ours: bool, batch: int, size: int) -> tuple[float, np.ndarray]:
    """Return the CPU time in which one side computes the features of a batch, and these features."""
    forward, images = build_side(name, is_ours, batch, size)
    with torch.no_grad():
        started = time.process_time()
        features = forward(images)
    return time.process_time() - started, features.numpy()


def compare_speeds(name: str, batch: int, size: int, rounds: int, threads: int) -> str:
    """Return a row of the table: both speeds, the median and range of their ratio, and the error of the features."""
    start_process = partial(ProcessPoolExecutor, 1, get_context("fork"), torch.set_num_threads, (threads,))
    with start_process() as plain, start_process() as ours:

        def measure_both() -> list[Any]:
            return [side.submit(time_side, name, side is ours, batch, size).result() for side in (plain, ours)]

        first = measure_both()  # its time is not used, because it also creates the kernels
        timed = [measure_both() for _ in range(rounds)]
    (_, expected), (_, features) = first
    error = np.abs(features - expected).max() / np.abs(expected).max()
    times = [(plain_s, our_s) for (plain_s, _), (our_s, _) in timed]
    plain_speed, our_speed = (batch / statistics.median(side) for side in zip(*times, strict=True))
    ratios = [plain_s / our_s for plain_s, our_s in times]
    ratio = f"{statistics.median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f})"
    return f"| {name} | {plain_speed:.1f} | {our_speed:.1f} | {ratio} | {error:.0e} |"


def main() -> None:
    """Print a table in Markdown, with speeds in images per second of CPU time."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--models", nargs="+", choices=list(MODELS), default=list(MODELS))
    parser.add_argument("--batch", type=int, default=16, help="the number of images in a batch of the plain loop")
    parser.add_argument("--size", type=int, default=224)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--threads", type=int, default=1)
    options = parser.parse_args()
    print(
        "| encoder | plain loop | harness | ratio (range) | largest relative error |\n| --- | --- | --- | --- | --- |",
        flush=True,
    )
    for name in options.models:
        print(compare_speeds(name, options.batch, options.size, options.rounds, options.threads), flush=True)


if __name__ == "__main__":
    main()
