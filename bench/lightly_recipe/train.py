"""Train BYOL as lightly's CIFAR-10 benchmark does, with lightly's modules and transforms and no code of the harness.

After each epoch, it saves the encoder with the CPU time so far, and the part of it that went into augmentation.
"""

import argparse
import copy
import io
import time
from pathlib import Path

import pandas as pd
import torch
from lightly.loss import NegativeCosineSimilarity
from lightly.models.modules import BYOLPredictionHead, BYOLProjectionHead
from lightly.models.utils import deactivate_requires_grad, update_momentum
from lightly.transforms import SimCLRTransform
from PIL import Image
from torch import Tensor, nn
from torch.utils.data import DataLoader, Dataset

from bench.lightly_recipe.resnet9 import IMAGE_SIZE, build_encoder

BATCH_SIZE = 128
FEATURES = 64


class Views(Dataset[list[Tensor]]):
    """Two views of each image. The images are decoded beforehand, as in the harness."""

    def __init__(self, parquet: Path) -> None:
        files = pd.read_parquet(parquet)["img"]
        self.images = [Image.open(io.BytesIO(file["bytes"])).convert("RGB") for file in files]
        self.transform = SimCLRTransform(input_size=IMAGE_SIZE, cj_strength=0.5, gaussian_blur=0.0)

    def __len__(self) -> int:
        return len(self.images)

    def __getitem__(self, index: int) -> list[Tensor]:
        return self.transform(self.images[index])


def train(parquet: Path, seed: int, epochs: int, folder: Path) -> None:
    torch.manual_seed(seed)
    encoder = build_encoder()
    online = nn.Sequential(encoder, BYOLProjectionHead(FEATURES, 1024, 256))
    predictor = BYOLPredictionHead(256, 1024, 256)
    target = copy.deepcopy(online)
    deactivate_requires_grad(target)
    criterion = NegativeCosineSimilarity()
    loader = DataLoader(Views(parquet), BATCH_SIZE, shuffle=True, drop_last=True)
    parameters = [*online.parameters(), *predictor.parameters()]
    optimizer = torch.optim.SGD(parameters, lr=0.06, momentum=0.9, weight_decay=5e-4)
    schedule = torch.optim.lr_scheduler.CosineAnnealingLR(optimizer, epochs * len(loader))

    augmentation_s = 0.0
    for epoch in range(1, epochs + 1):
        asked_s = time.process_time()
        for views in loader:
            augmentation_s += time.process_time() - asked_s
            first, second = (view.contiguous(memory_format=torch.channels_last) for view in views)
            update_momentum(online, target, m=0.99)
            forwards = criterion(predictor(online(first)), target(second))
            backwards = criterion(predictor(online(second)), target(first))
            optimizer.zero_grad()
            (0.5 * (forwards + backwards)).backward()
            optimizer.step()
            schedule.step()
            asked_s = time.process_time()
        times = {"cpu_s": time.process_time(), "augmentation_s": augmentation_s}
        torch.save({"encoder": encoder.state_dict(), **times}, folder / f"lightly-{seed}-{epoch}.pt")


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("parquet", type=Path, help="CIFAR-10's training images, in Hugging Face's layout")
    parser.add_argument("--seed", type=int, required=True)
    parser.add_argument("--epochs", type=int, required=True)
    parser.add_argument("--folder", type=Path, required=True, help="for the checkpoints")
    train(**vars(parser.parse_args()))
