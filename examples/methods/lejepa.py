"""LeJEPA (Balestriero and LeCun, 2025, arXiv:2511.08544): no teacher, no predictor and no stop-gradient."""

import torch
from torch.nn import functional as F

from harness.methods import EncoderWithProjector, Method, method


@method(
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
class LeJEPA(Method):
    """Pulls the crops of an image together, and pushes each crop's projections towards a standard normal."""

    def __init__(self, spec, encoder, weight: float = 0.05, slices_per_feature: int = 2):
        super().__init__()
        self.online = EncoderWithProjector(spec.model, encoder)
        self.weight, self.slices = weight, slices_per_feature * spec.model.projector[-1]
        self.seed, self.images = spec.seed, spec.schedule.bn_batch_size

    def loss(self, *views):
        """Return the distance of every view from the mean of the two global views, mixed with SIGReg."""
        projections = torch.stack([z for _, z in self.run_network(self.online, *views)], 1)  # (images, views, width)
        invariance = (projections - projections[:, :2].mean(1, keepdim=True)).square().mean()
        sigreg = self.test_normality(projections @ self.draw_directions(projections))
        loss = (1 - self.weight) * invariance + self.weight * sigreg
        return loss, {"invariance": invariance, "sigreg": sigreg, "projections": projections[:, 0]}

    def draw_directions(self, like):
        """Return random unit vectors as columns, resampled at each step and identical in all processes."""
        generator = torch.Generator().manual_seed(self.seed * self.total + self.step)  # a GPU would draw other numbers
        noise = torch.randn(like.shape[-1], self.slices, generator=generator, dtype=like.dtype, pin_memory=like.is_cuda)
        return F.normalize(noise.to(like.device, non_blocking=True), dim=0)

    def test_normality(self, slices):
        """Return the mean Epps-Pulley statistic: N times the integral of |E exp(itx) - phi|^2 phi over t."""
        t = torch.linspace(0, 3, 17, device=slices.device, dtype=slices.dtype)
        phi, angles = torch.exp(-t.square() / 2), slices[..., None] * t  # phi: characteristic function of N(0, 1)
        errors = (self.mean_over_all(angles.cos()) - phi).square() + self.mean_over_all(angles.sin()).square()
        return 2 * self.images * torch.trapezoid(errors * phi, t).mean()  # the integrand is symmetric in t
