"""The ablations of BYOL that use no negatives: other targets and predictors, and other normalisations in the loss.

These are the rows of Tables 5, 19, 20, 21 and 22 with beta = 0. SimCLR and RAFT have the same choice of networks,
and override only `compare`.
"""

import math
from collections.abc import Callable, Sequence
from typing import Literal

import torch
from torch import Tensor
from torch.nn import functional as F

from harness.methods.base import Method, Outputs
from harness.methods.byol import build_target, cosine_tau, l2_normalize, regression_loss
from harness.models.encoder import Encoder
from harness.models.heads import EncoderWithProjector, build_predictor
from harness.specs.pretraining import PretrainSpec

# this number is added to variances, as in the networks' batch norm; the paper does not mention it
VARIANCE_EPSILON = 1e-5

# singular values below this fraction of the largest are ignored, because 1 / s would amplify their rounding errors
SINGULAR_VALUE_CUTOFF = 1e-5


class Ablation(Method):
    """BYOL with the predictor, the target and the normalisation set by `spec.objective`.

    `objective.target` says where the target projections come from:

    ema            an exponential moving average (EMA) of the online network, as in BYOL
    constant       a network that keeps its initial weights
    stop_gradient  the online projections without their gradient, which needs no second network
    online         the online projections with their gradient
    """

    views = 2

    def __init__(self, spec: PretrainSpec, encoder: Encoder) -> None:
        super().__init__()
        self.objective = spec.objective
        self.online = EncoderWithProjector(spec.model, encoder)
        self.predictor = None if spec.model.predictor is None else build_predictor(spec.model)
        self.target = build_target(self.online, spec.model) if spec.objective.target in ("ema", "constant") else None

    def loss(self, view1: Tensor, view2: Tensor) -> tuple[Tensor, Outputs]:
        (y1, z1), (_, z2) = self.run_network(self.online, view1, view2)
        t1, t2 = self._project_targets((view1, view2), (z1, z2))
        p1, p2 = self._predict((z1, z2), (t1, t2))
        loss = self.compare(p1, p2, t1, t2)
        return loss, {"representations": y1, "projections": z1, "predictions1": p1, "predictions2": p2}

    def _project_targets(self, views: Sequence[Tensor], z: Sequence[Tensor]) -> Sequence[Tensor]:
        """Return the target projection of each view, whose online projection is in `z`."""
        if self.target is not None:
            with torch.no_grad():
                return self.run_network(self.target, *views)
        if self.objective.target == "stop_gradient":
            return [projection.detach() for projection in z]
        return z

    def _predict(self, z: Sequence[Tensor], t: Sequence[Tensor]) -> Sequence[Tensor]:
        """Return the prediction from each online projection. Least squares needs exactly two views."""
        if self.objective.predictor_fit == "learned":
            return z if self.predictor is None else self.run_network(self.predictor, *z)
        z1, z2, t1, t2 = *z, *t
        if self.objective.predictor_fit == "unit_least_squares":
            z1, z2, t1, t2 = map(l2_normalize, (z1, z2, t1, t2))
        p1 = least_squares_prediction(z1, t2, gather=self.gather)
        p2 = least_squares_prediction(z2, t1, gather=self.gather)
        return p1, p2

    def compare(self, p1: Tensor, p2: Tensor, t1: Tensor, t2: Tensor) -> Tensor:
        """Return the loss of this process for the predictions p and the target projections t of both views."""
        if self.objective.tangential:
            p1 = keep_tangential_gradient(p1)
            p2 = keep_tangential_gradient(p2)
        if self.objective.normalization == "l2":
            return regression_loss(p1, t2) + regression_loss(p2, t1)
        return distance_loss(p1, p2, t1, t2, normalization=self.objective.normalization, gather=self.gather)

    def after_update(self, step: int, total: int) -> None:
        tau_base = self.objective.tau_base
        if self.target is None or tau_base is None:
            return
        tau = cosine_tau(step, total, tau_base) if self.objective.tau_schedule == "cosine" else tau_base
        self.target.follow(self.online, tau)

    def metrics(self) -> dict[str, float]:
        return {"ema_updates": 0.0} if self.target is None else self.target.metrics()

    def loss_range(self) -> tuple[float, float]:
        highest = 8.0 if self.objective.normalization == "l2" else math.inf
        return 0.0, highest


def distance_loss(
    p1: Tensor,
    p2: Tensor,
    z1: Tensor,
    z2: Tensor,
    *,
    normalization: Literal["layer", "batch", "none"],
    gather: Callable[[Tensor], Tensor],
) -> Tensor:
    """Return 1/B sum_i |n(p_i) - n(z'_i)|^2, summed over both directions; `normalization` determines n (Table 20).

    If `normalization` is `none`, n(x) = x. For `layer` and `batch`, n is layer norm or batch norm without parameters,
    divided by sqrt(d), where d is the number of features. With `layer`, every vector then has the length 1. With
    `batch`, the root mean square of all lengths in the batch is 1.

    Batch statistics are computed separately for each tensor. For this, `gather` concatenates a tensor over all
    processes that share batch statistics, and passes gradients back. The total loss is the mean of the losses of all
    processes.
    """

    def n(x: Tensor) -> Tensor:
        if normalization == "none":
            return x
        width = x.shape[1]
        if normalization == "layer":
            return F.layer_norm(x, (width,), eps=VARIANCE_EPSILON) / width**0.5
        variance, mean = torch.var_mean(gather(x), 0, correction=0)
        return (x - mean) * torch.rsqrt(width * (variance + VARIANCE_EPSILON))

    return _mean_squared_distance(n(p1), n(z2)) + _mean_squared_distance(n(p2), n(z1))


def _mean_squared_distance(p: Tensor, z: Tensor) -> Tensor:
    return (p - z).square().sum(1).mean()


def keep_tangential_gradient(x: Tensor) -> Tensor:
    """Return `x` unchanged, but remove the part of its gradient that would change the length of `x`.

    A gradient g becomes g - <g, u> u with u = x / |x|. For vectors of length 1, this function replaces the gradient of
    |z - x|^2 by that of the RAFT paper's |z - a x|^2 / a with a = stop_gradient(<z, x>). If a loss depends on `x` only
    through u, this function does not change its gradient.
    """
    still = x.detach()
    u = l2_normalize(still)
    moving = x - still  # the value of `moving` is 0, but its gradient is that of x
    return still + moving - (moving * u).sum(1, keepdim=True) * u


def least_squares_prediction(z: Tensor, target: Tensor, *, gather: Callable[[Tensor], Tensor]) -> Tensor:
    """Return Z Q, the best linear prediction of one view's target projections from the other view's online projections.

    The matrix Q is fitted to the projections of all processes, which `gather` concatenates, and is treated as a
    constant in the gradient.
    """
    return z @ fit_optimal_predictor(gather(z.detach()), gather(target.detach()))


@torch.no_grad()
def fit_optimal_predictor(z: Tensor, target: Tensor) -> Tensor:
    """Return the minimum-norm matrix Q that minimises |Z Q - Z'|, where Z is `z` and Z' is `target`.

    If Z^T Z is invertible, Q is (Z^T Z)^-1 Z^T Z'. Q is computed in float64 from the singular values of Z, because
    computing Z^T Z would lose precision.
    """
    # set NaN and infinity to 0, because torch.linalg.pinv rejects them; the prediction Z Q will still contain them
    finite = z.double().nan_to_num(0, 0, 0)
    return (torch.linalg.pinv(finite, rtol=SINGULAR_VALUE_CUTOFF) @ target.double()).to(z.dtype)
