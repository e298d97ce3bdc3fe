"""MoCo v2 (Chen et al., 2020, arXiv:2003.04297), with SyncBatchNorm instead of shuffled batch norm."""

import torch
from torch import nn
from torch.nn import functional as F

from harness.methods import Method, MovingAverage, build_norm, cosine_tau, method


@method(
    target="ema",
    symmetric=False,
    extra_values=8_388_608,  # the queue
    bounds={"temperature": (0.001, None), "queue": (1, None)},
    loss_range=(0, None),
    recipe={
        "data.views": "moco",
        "data.augmentation_style": "torchvision",
        "data.interpolation": "bilinear",
        "model.init": "torchvision",
        "model.projector": (2048, 128),
        "objective.tau_base": 0.999,
        "objective.tau_schedule": "constant",
        "optimizer.name": "sgd",
        "optimizer.base_lr": 0.03,
        "optimizer.weight_decay": 1e-4,
        "optimizer.no_decay": (),
        "schedule.warmup_epochs": 0,
        "schedule.batch_size": 256,
        "schedule.bn_batch_size": 256,
        "linear.learning_rates": (100.0, 50.0, 30.0, 20.0, 10.0),  # released: 30
        "linear.epochs": 100,
        "linear.batch_size": 256,
        "note": (
            "unlike its release, without shuffled batch norm (worth 4 points on CIFAR-10, according to its authors), "
            "with Nesterov momentum, and with a cosine schedule in the linear probe"
        ),
    },
)
class MoCo(Method):
    """Contrasts the key of each image with a queue of keys from earlier batches."""

    def __init__(self, spec, encoder, temperature: float = 0.2, queue: int = 65536, head_norm: bool = False):
        super().__init__()
        hidden, width = spec.model.projector
        norm = build_norm(hidden, spec.model.norm) if head_norm else nn.Identity()
        projector = nn.Sequential(nn.Linear(encoder.features, hidden), norm, nn.ReLU(), nn.Linear(hidden, width))
        self.online = nn.Sequential()
        self.online.encoder, self.online.projector = encoder, projector
        self.target = MovingAverage(self.online)
        self.temperature = temperature
        self.tau_base, self.tau_schedule = spec.objective.tau_base, spec.objective.tau_schedule
        length = min(queue, spec.images // 2)  # in a longer queue, most images would be their own negatives
        self.register_buffer("queue", F.normalize(torch.randn(length, width)))

    def loss(self, view1, view2):
        """Return InfoNCE, Equation 1: the cross-entropy of finding the key of the second view among the queue."""
        (projections,) = self.run_network(self.online, view1)
        with torch.no_grad():
            (keys,) = self.run_network(self.target, view2)
        queries, keys = F.normalize(projections), F.normalize(keys)
        logits = torch.cat([(queries * keys).sum(1, keepdim=True), queries @ self.queue.T], 1) / self.temperature
        positive, everything = -logits[:, 0].mean(), logits.logsumexp(1).mean()
        terms = {"positive": positive, "log_sum": everything}
        return positive + everything, {**terms, "projections": projections, "keys": keys}

    def after_update(self, step, total):
        """Update the target network, and replace the oldest keys in the queue with the keys from this step."""
        tau = cosine_tau(step, total, self.tau_base) if self.tau_schedule == "cosine" else self.tau_base
        self.target.follow(self.online, tau)
        self.queue.copy_(torch.cat([self.collect("keys"), self.queue])[: len(self.queue)])
