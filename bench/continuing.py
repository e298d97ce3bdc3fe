"""Continue BYOL from timm's weights with lightly alone, as a control for `harness pretrain --encoder`.

`split` draws unlabelled and labelled images from a folder of classes. `train` uses the paper's augmentations and LARS,
and prints the validation accuracy before and after. docs/notes/methods.md has the results.
"""

from __future__ import annotations

import argparse
import copy
import random
import shutil
from pathlib import Path

import numpy as np
import timm
import torch
from lightly.data import LightlyDataset
from lightly.loss import NegativeCosineSimilarity
from lightly.models.modules import BYOLPredictionHead, BYOLProjectionHead
from lightly.models.utils import get_weight_decay_parameters, update_momentum
from lightly.transforms import BYOLTransform, BYOLView1Transform, BYOLView2Transform
from lightly.utils.lars import LARS
from lightly.utils.scheduler import CosineWarmupScheduler, cosine_schedule
from sklearn.linear_model import LogisticRegression
from torch import nn
from torch.utils.data import DataLoader
from torchvision.datasets import ImageFolder

SIZE = 64
# the folders that `split` writes, each with its part of the shuffled images of a class
PARTS = {
    "labelled/train/{label}": slice(0, 100),
    "labelled/valid/{label}": slice(100, 300),
    "labelled/test/{label}": slice(300, 500),
    "unlabelled": slice(500, 700),
}


def split_images(source: Path, out: Path) -> None:
    for folder in sorted(source.iterdir()):
        files = sorted(folder.iterdir())
        random.Random(0).shuffle(files)
        for name, part in PARTS.items():
            target = out / name.format(label=folder.name)
            target.mkdir(parents=True, exist_ok=True)
            for file in files[part]:
                shutil.copy(file, target)


@torch.no_grad()
def score_encoder(encoder: nn.Module, labelled: Path) -> float:
    """Return the validation accuracy of scikit-learn's logistic regression, with the best of a few penalties."""
    transform, splits = timm.data.create_transform(SIZE, crop_pct=1.0, interpolation="bicubic"), []
    for split in ("train", "valid"):
        images = ImageFolder(labelled / split, transform)
        features = torch.cat([encoder.eval()(batch) for batch, _ in DataLoader(images, 50)])
        splits.append((features.double().numpy(), images.targets))
    classifier = LogisticRegression(max_iter=500, warm_start=True)
    return 100 * max(classifier.set_params(C=c).fit(*splits[0]).score(*splits[1]) for c in np.logspace(-3, 3, 7))


def train_byol(encoder: nn.Module, images: Path, epochs: int, batch: int, base_rate: float) -> None:
    views = BYOLTransform(BYOLView1Transform(SIZE), BYOLView2Transform(SIZE))
    loader = DataLoader(LightlyDataset(str(images), views), batch, shuffle=True, drop_last=True)
    online, predictor = nn.Sequential(encoder, BYOLProjectionHead(encoder.num_features)).train(), BYOLPredictionHead()
    target = copy.deepcopy(online).requires_grad_(False)
    decayed, others = get_weight_decay_parameters([online, predictor])
    groups = [{"params": decayed, "weight_decay": 1e-6}, {"params": others}]
    optimizer, total = LARS(groups, lr=base_rate * batch / 256, momentum=0.9), epochs * len(loader)
    schedule = CosineWarmupScheduler(optimizer, round(epochs / 10) * len(loader), total)
    distance = NegativeCosineSimilarity()
    for epoch in range(epochs):
        for step, ((first, second), _, _) in enumerate(loader, epoch * len(loader)):
            pairs = (first, second), (second, first)
            loss = sum(2 + 2 * distance(predictor(online(one)), target(other)) for one, other in pairs)
            optimizer.zero_grad()
            loss.backward()
            optimizer.step()
            schedule.step()
            update_momentum(online, target, cosine_schedule(step, total, 0.99, 1.0))
        print(f"epoch {epoch + 1}: loss {loss.item():.3f}", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    verbs = parser.add_subparsers(dest="verb", required=True)
    split, train = verbs.add_parser("split"), verbs.add_parser("train")
    split.add_argument("source", type=Path, help="a folder with a subfolder for each class")
    split.add_argument("out", type=Path)
    train.add_argument("images", type=Path)
    train.add_argument("labelled", type=Path)
    train.add_argument("--encoder", default="timm/resnet18.a1_in1k")
    train.add_argument("--epochs", type=int, default=3)
    train.add_argument("--batch", type=int, default=64)
    train.add_argument("--base-lr", type=float, default=0.2)
    options = parser.parse_args()
    if options.verb == "split":
        split_images(options.source, options.out)
        return
    torch.manual_seed(0)
    np.random.seed(0)  # lightly's blur and solarisation draw from NumPy
    encoder = timm.create_model(f"hf-hub:{options.encoder}", pretrained=True, num_classes=0)
    encoder.to(memory_format=torch.channels_last)
    print(f"validation accuracy before: {score_encoder(encoder, options.labelled):.1f}", flush=True)
    train_byol(encoder, options.images, options.epochs, options.batch, options.base_lr)
    print(f"validation accuracy after: {score_encoder(encoder, options.labelled):.1f}")


if __name__ == "__main__":
    main()
