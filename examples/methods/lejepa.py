"""LeJEPA (Balestriero and LeCun, 2025, arXiv:2511.08544): no teacher, no predictor and no stop-gradient."""

import torch
from torch.nn import functional as F

from harness.methods import method


@method(
    predictor=False,
    target="online",
    bounds={"weight": (0, 1), "slices_per_feature": (1, None)},
    loss_range=(0, None),
    recipe={
        "data.views": "lejepa",
        "data.augmentation_style": "torchvision",
        "data.interpolation": "bilinear",
        "model.init": "torchvision",
        "model.head_bias": True,
        "model.projector": (2048, 2048, 512),
        "optimizer.name": "adamw",
        "optimizer.base_lr": 5e-4,
        "optimizer.weight_decay": 5e-4,
        "schedule.batch_size": 512,
        "schedule.bn_batch_size": 512,
        "note": "unlike its release, with small crops of 96 px instead of 98 px, and with BYOL's linear probe",
    },
)
def lejepa(batch, weight: float = 0.05, slices_per_feature: int = 2):
    """Pull the crops of an image towards the mean of its two global views, and each crop towards a standard normal."""
    z = torch.stack(batch.projections, 1)  # (images, views, width)
    invariance = (z - z[:, :2].mean(1, keepdim=True)).square().mean()
    width = z.shape[-1]
    # drawn on the CPU, because a GPU would draw other numbers
    noise = torch.randn(width, slices_per_feature * width, dtype=z.dtype, pin_memory=z.is_cuda)
    directions = F.normalize(noise.to(z.device, non_blocking=True), dim=0)
    return {"invariance": (1 - weight) * invariance, "sigreg": weight * epps_pulley(z @ directions)}


def epps_pulley(slices):
    """Return the mean Epps-Pulley statistic: N times the integral of |E exp(itx) - phi|^2 phi over t."""
    t = torch.linspace(0, 3, 17, device=slices.device, dtype=slices.dtype)
    phi, angles = torch.exp(-t.square() / 2), slices[..., None] * t  # phi: characteristic function of N(0, 1)
    errors = (angles.cos().mean(0) - phi).square() + angles.sin().mean(0).square()
    return 2 * len(slices) * torch.trapezoid(errors * phi, t).mean()  # the integrand is symmetric in t
