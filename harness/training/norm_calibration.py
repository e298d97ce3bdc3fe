"""Calibrate the batch norms of given weights, so that a continued training starts from the features that they give.

A trained encoder normalises with the running statistics of its old images, and a training with those of each batch. On
other images, or at another size, the two differ in every layer, so the switch to training mode alone would change the
features. docs/notes/methods.md measures the harm.
"""

from __future__ import annotations

from contextlib import ExitStack, closing

import torch
from torch import Tensor, nn

from harness.data.storage.prepared_dataset import Dataset
from harness.models.norm import BatchNorm, find_batch_norms
from harness.specs.pretraining import PretrainSpec
from harness.training.batch_plan import BatchPlan
from harness.training.batches import ViewFeed
from harness.training.distributed import Ranks, broadcast_from_rank0

CALIBRATION_IMAGES = 128


def load_calibration_views(spec: PretrainSpec, dataset: Dataset, ranks: Ranks) -> Tensor:
    """Return the large views of the training's first images in one batch, whatever the number of processes."""
    alone = Ranks(BatchPlan(CALIBRATION_IMAGES, CALIBRATION_IMAGES), None, ranks.device, ranks.threads)
    views, sizes = zip(*spec.sized_views()[:2], strict=True)
    with closing(ViewFeed(spec, views, dataset, alone, sizes)) as feed:
        (batch,) = feed.batches(0, 1)
    return torch.cat(batch.microbatches[0])


@torch.no_grad()
def calibrate_norms(encoder: nn.Module, views: Tensor) -> None:
    """Give each batch norm the statistics of `views`, and the weight and bias with which its output stays the same.

    In eval mode, a layer computes slope * (x - running_mean) + bias, with slope = weight / sqrt(running_var + eps). The
    same line, written for the mean and variance of x, has weight = slope * sqrt(variance + eps), and its bias is larger
    by slope * (mean - running_mean). A layer without a bias cannot be rewritten. All processes must call this function.
    """

    def rewrite(layer: BatchNorm, inputs: tuple[Tensor]) -> None:
        (x,) = inputs
        measured = torch.stack(torch.var_mean(x, (0, *range(2, x.ndim)), correction=0))
        # devices may round differently, but the processes must start with equal weights
        variance, mean = broadcast_from_rank0(measured.cpu).to(x.device)
        slope = layer.weight * torch.rsqrt(layer.running_var + layer.eps)
        layer.get_parameter("bias").add_(slope * (mean - layer.running_mean))
        layer.weight.copy_(slope * torch.sqrt(variance + layer.eps))
        layer.running_mean.copy_(mean)
        layer.running_var.copy_(variance)

    if layers := [layer for layer in find_batch_norms(encoder) if layer.bias is not None]:
        with ExitStack() as hooks:
            for layer in layers:
                hooks.enter_context(layer.register_forward_pre_hook(rewrite))
            encoder.eval()(views)
        encoder.train()
