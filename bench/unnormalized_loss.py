"""Follow the norms of a small BYOL without normalization in its loss (Table 20), with the optimizer of the paper.

The small profiles cannot show whether this loss is stable: they have lower learning rates and few updates. Here the
learning rate, its warm-up, the weight decay, tau and the 256 dimensions of the loss are those of the paper's 300
epochs, but the encoder is a small MLP on scikit-learn's digits. docs/deviations.md has the results.
"""

from __future__ import annotations

import argparse
import copy

import torch
from sklearn.datasets import load_digits
from torch import Tensor, nn
from torch.nn import functional as F

from harness.methods.ablations import distance_loss
from harness.models.heads import MLP
from harness.training.lars import LARS

UPDATES_PER_EPOCH, WARMUP_EPOCHS, LEARNING_RATE, WEIGHT_DECAY, TAU = 312, 10, 4.8, 1e-6, 0.99
FEATURES, HIDDEN, DIMENSIONS, BATCH = 64, 128, 256, 32
SHIFTS = 9


def shifted_digits() -> Tensor:
    """Return the standardised pixels (images, SHIFTS, 64) of every digit, shifted by at most one pixel each way."""
    images = F.pad(torch.tensor(load_digits().images, dtype=torch.float32), (1, 1, 1, 1))
    shifted = images.unfold(1, 8, 1).unfold(2, 8, 1).reshape(len(images), SHIFTS, 64)
    return (shifted - shifted.mean()) / shifted.std()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("reduction", choices=["sum", "mean"], help="of the squared differences, over the dimensions")
    parser.add_argument("--epochs", type=int, default=40, help="of as many updates as on ImageNet")
    parser.add_argument("--seed", type=int, default=100)
    chosen = parser.parse_args()
    torch.set_num_threads(1)
    torch.manual_seed(chosen.seed)
    digits = shifted_digits()
    encoder = nn.Sequential(nn.Linear(64, FEATURES, bias=False), nn.BatchNorm1d(FEATURES), nn.ReLU())
    projector, predictor = MLP(FEATURES, (HIDDEN, DIMENSIONS)), MLP(DIMENSIONS, (HIDDEN, DIMENSIONS))
    online = nn.Sequential(encoder, projector)
    target = copy.deepcopy(online).requires_grad_(False)
    trained = [*online.parameters(), *predictor.parameters()]
    groups = [
        {"params": [one for one in trained if (one.ndim > 1) == adapt], "adapt": adapt} for adapt in (True, False)
    ]
    optimizer = LARS(groups, 0.0, WEIGHT_DECAY)
    for step in range(chosen.epochs * UPDATES_PER_EPOCH + 1):
        for group in optimizer.param_groups:
            group["lr"] = LEARNING_RATE * min(1.0, step / (WARMUP_EPOCHS * UPDATES_PER_EPOCH))
        shifted = digits[torch.randint(len(digits), (BATCH,)).repeat(2), torch.randint(SHIFTS, (2 * BATCH,))]
        views = shifted + 0.4 * torch.randn_like(shifted)
        representations = encoder(views)
        projections = projector(representations)
        p1, p2, t1, t2 = *predictor(projections).chunk(2), *target(views).chunk(2)
        loss = distance_loss(p1, p2, t1, t2, normalization="none", gather=lambda x: x)
        loss = loss / DIMENSIONS if chosen.reduction == "mean" else loss
        if step % UPDATES_PER_EPOCH == 0 or not loss.isfinite():
            y, z = (float(x.detach().norm(dim=1).mean()) for x in (representations, projections))
            print(f"epoch {step / UPDATES_PER_EPOCH:4.1f}: representation {y:.2g}, projection {z:.2g}", flush=True)
        if not loss.isfinite():
            print("diverged")
            return
        optimizer.zero_grad()
        loss.backward()
        optimizer.step()
        with torch.no_grad():
            for old, new in zip(target.parameters(), online.parameters(), strict=True):
                old.lerp_(new, 1 - TAU)


if __name__ == "__main__":
    main()
