"""SimCLR as trained by Patacchiola and Storkey (2020, arXiv:2006.05849), which differs from the original."""

import math

import torch
from torch import nn
from torch.nn import functional as F

from harness.methods import Method, method


@method(bounds={"temperature": (0.01, None)}, loss_range=(0, None))
class SimCLRVariant(Method):
    """Uses a leaky ReLU in the projector, batch statistics over both views together, and a variant of NT-Xent."""

    def __init__(self, spec, encoder, temperature: float = 0.5):
        super().__init__()
        hidden, output = spec.model.projector
        self.temperature = temperature
        self.backbone = encoder
        self.projector = nn.Sequential(
            nn.Linear(encoder.features, hidden), nn.BatchNorm1d(hidden), nn.LeakyReLU(), nn.Linear(hidden, output)
        )

    def loss(self, first, second):
        """Return -log(mean p), where p is the probability of a view's partner; NT-Xent would be mean(-log p)."""
        (features,) = self.run_network(self.backbone, torch.cat([first, second]))
        (projections,) = self.run_network(self.projector, features)
        of_first, of_second = projections.chunk(2)
        unit = F.normalize(torch.cat([self.gather(of_first), self.gather(of_second)]), dim=1)
        views = len(unit)
        itself = torch.eye(views, dtype=torch.bool, device=unit.device)
        logits = (unit @ unit.T / self.temperature).masked_fill(itself, -math.inf)
        partners = torch.arange(views, device=unit.device).roll(views // 2)
        log_p = -F.cross_entropy(logits, partners, reduction="none")
        return math.log(views) - log_p.logsumexp(0), {"projections": of_first}
