"""Train BYOL with lightly and with the harness on lightly's CIFAR-10 recipe, and compare accuracy and CPU time.

The protocol was fixed before the first run:

- Both sides train byol.yaml's recipe on the 50,000 lossless training images, with seeds 0 to 3. Each run is a process
  with one thread, whose CPU time includes its start-up. The harness runs with --debug, so Ray's start is not counted.
- Both use `channels_last`, and a cosine schedule that steps on every batch.
- lightly's kNN classifier (k = 200, temperature 0.1) scores the encoder of each epoch on the test split, for both.
- Seed 0 of lightly runs first. If it is not 8 points above its untrained encoder, all runs get twice the epochs.
- The result is the difference of the final accuracies, with Welch's 95 % interval; equal seeds share no random numbers.
  An interval that excludes zero is investigated as a bug, whichever side is ahead. No run is repeated or left out.
"""

import argparse
import io
import os
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import numpy as np
import pandas as pd
import psutil
import torch
from lightly.transforms.utils import IMAGENET_NORMALIZE
from lightly.utils.benchmarking import knn_predict
from PIL import Image
from torch import Tensor, nn
from torch.nn import functional as F

import harness
from bench.lightly_recipe.resnet9 import build_encoder
from bench.lightly_recipe.train import BATCH_SIZE
from harness.planning.site import read_site

RECIPE = Path(__file__).with_name("byol.yaml")
SNAPSHOTS = "*/attempt-*/snapshots/epoch-*.safetensors"
ONE_THREAD = {"OMP_NUM_THREADS": "1", "HARNESS_THREADS": "1", "CUDA_VISIBLE_DEVICES": ""}
Split = tuple[Tensor, Tensor]  # normalised images, and labels
Epoch = tuple[nn.Module, dict[str, float]]  # the encoder after an epoch, and the CPU times until then


def read_split(parquet: Path) -> Split:
    rows = pd.read_parquet(parquet)
    pixels = np.stack([np.asarray(Image.open(io.BytesIO(file["bytes"]))) for file in rows["img"]])
    mean, std = (torch.tensor(IMAGENET_NORMALIZE[name]) for name in ("mean", "std"))
    images = (torch.from_numpy(pixels) / 255 - mean) / std
    return images.permute(0, 3, 1, 2), torch.tensor(rows["label"].to_numpy())


@torch.no_grad()
def score_knn(encoder: nn.Module, train: Split, test: Split) -> float:
    """Return the top-1 accuracy in percent."""
    encoder.eval()
    bank, queries = (F.normalize(torch.cat([*map(encoder, images.split(500))])) for images, _ in (train, test))
    rankings = [knn_predict(part, bank.T, train[1], 10, knn_k=200, knn_t=0.1) for part in queries.split(500)]
    return 100 * float((torch.cat(rankings)[:, 0] == test[1]).double().mean())


def train_with_lightly(parquet: Path, seed: int, epochs: int) -> list[Epoch]:
    trained = []
    with tempfile.TemporaryDirectory() as folder:
        options = [f"--seed={seed}", f"--epochs={epochs}", f"--folder={folder}"]
        command = [sys.executable, "-m", "bench.lightly_recipe.train", str(parquet), *options]
        subprocess.run(command, env=os.environ | ONE_THREAD, check=True)
        for epoch in range(1, epochs + 1):
            saved = torch.load(f"{folder}/lightly-{seed}-{epoch}.pt")
            encoder = build_encoder()
            encoder.load_state_dict(saved.pop("encoder"))
            trained.append((encoder, saved))
    return trained


def train_with_harness(seed: int, epochs: int) -> list[Epoch]:
    """Train in HARNESS_HOME, which must not have this run yet. The CPU time is read whenever a snapshot appears."""
    options = [f"--first-seed={seed}", "--seeds=1", "--snapshot-every=1", "--evaluate=none", "--debug"]
    command = [sys.executable, "-m", "harness", "run", str(RECIPE), "--set", f"epochs={epochs}", "--profile=imagenet"]
    runs = read_site().store.path
    earlier = set(runs.glob(SNAPSHOTS))
    cpu_s: dict[Path, float] = {}
    with psutil.Popen([*command, *options], env=os.environ | ONE_THREAD) as process:
        while True:
            has_ended = process.status() == psutil.STATUS_ZOMBIE
            total_s = sum(process.cpu_times()[:4])  # user and system time, with that of finished subprocesses
            for snapshot in set(runs.glob(SNAPSHOTS)) - earlier:
                cpu_s.setdefault(snapshot, total_s)
            if has_ended:
                break
            time.sleep(0.5)
    if process.returncode:
        sys.exit(process.returncode)

    (key,) = {snapshot.relative_to(runs).parts[0] for snapshot in cpu_s}
    times = {snapshot.stem: {"cpu_s": seconds} for snapshot, seconds in cpu_s.items()}
    trained = [(harness.load_encoder(f"{key}@{epoch}"), times[f"epoch-{epoch}"]) for epoch in range(1, epochs)]
    return [*trained, (harness.load_encoder(key), {"cpu_s": total_s, "augmentation_s": total_s * loader_share(key)})]


def loader_share(key: str) -> float:
    """Return the part of a step that the harness spends on loading and augmenting, as a median over its log."""
    logged = pd.DataFrame(point.metrics for point in read_site().store.metric_log(key).read())
    step_ms = 1000 * BATCH_SIZE / logged["pretrain.images_per_s"]
    return float((logged["pretrain.stalled_ms"] / step_ms).median())


def main() -> None:
    """Train one side with one seed, and append a row for each epoch to a CSV file."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("side", choices=["lightly", "harness"])
    parser.add_argument("source", type=Path, help="the folder with train.parquet and test.parquet")
    parser.add_argument("--seed", type=int, required=True)
    parser.add_argument("--epochs", type=int, default=10)
    parser.add_argument("--out", type=Path, default=Path("docs/results/lightly_recipe.csv"))
    arguments = parser.parse_args()
    train, test = (read_split(arguments.source / f"{split}.parquet") for split in ("train", "test"))

    if arguments.side == "lightly":
        torch.manual_seed(arguments.seed)
        epochs = {0: (build_encoder(), {"cpu_s": 0.0})}
        trained = train_with_lightly(arguments.source / "train.parquet", arguments.seed, arguments.epochs)
    else:
        epochs = {}
        trained = train_with_harness(arguments.seed, arguments.epochs)
    epochs |= enumerate(trained, 1)

    rows = []
    for epoch, (encoder, times) in epochs.items():
        run = {"side": arguments.side, "seed": arguments.seed, "epochs": arguments.epochs, "epoch": epoch}
        rows.append(run | {"top1": score_knn(encoder, train, test), "cpu_s": None, "augmentation_s": None} | times)
    pd.DataFrame(rows).round(2).to_csv(arguments.out, mode="a", header=not arguments.out.exists(), index=False)


if __name__ == "__main__":
    main()
