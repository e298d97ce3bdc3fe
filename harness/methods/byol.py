"""Bootstrap Your Own Latent (Grill et al. 2020, Algorithm 1).

An online network learns to predict, from one augmented view of an image, a target network's projection of another view.
The target network is an exponential moving average (EMA) of the online network. For each batch, `train_step` in
harness/training/step.py calls `loss`, takes an optimizer step on the online network and the predictor, and then calls
`after_update`.
"""

import copy
import math
from typing import Any

import torch
from torch import Tensor, nn

from harness.methods.base import Method, Outputs
from harness.models.encoder import Encoder
from harness.models.heads import EncoderWithProjector, build_predictor, build_resnet
from harness.specs.pretraining import ModelSpec, PretrainSpec

# lower bound on the squared norm, as in the reference implementation, so that a zero vector stays zero
MIN_SQUARED_LENGTH = 1e-12


class BYOL(Method):
    """BYOL as in Algorithm 1; the paper's ablations are in ablations.py and simclr.py."""

    views = 2

    def __init__(self, spec: PretrainSpec, encoder: Encoder) -> None:
        super().__init__()
        assert spec.objective.tau_base is not None, "BYOL's target is a moving average"
        self.online = EncoderWithProjector(spec.model, encoder)  # encoder f and projector g, with the weights theta
        self.predictor = build_predictor(spec.model)  # q
        self.target = build_target(self.online, spec.model)  # f and g again, with the weights xi
        self.tau_base = spec.objective.tau_base

    def loss(self, view1: Tensor, view2: Tensor) -> tuple[Tensor, Outputs]:
        """Predict the target projection t of each view from the online projection z of the other view.

        `run_network` applies a network to each view, with separate batch statistics per view. The returned dictionary
        is used only for logging.
        """
        (y1, z1), (_, z2) = self.run_network(self.online, view1, view2)  # y = f(view), z = g(y)
        p1, p2 = self.run_network(self.predictor, z1, z2)
        with torch.no_grad():
            t1, t2 = self.run_network(self.target, view1, view2)
        loss = regression_loss(p1, t2) + regression_loss(p2, t1)
        return loss, {"representations": y1, "projections": z1, "predictions1": p1, "predictions2": p2}

    def after_update(self, step: int, total: int) -> None:
        """Apply the EMA update to the target network after the optimizer step."""
        self.target.follow(self.online, cosine_tau(step, total, self.tau_base))

    def metrics(self) -> dict[str, float]:
        return self.target.metrics()

    def loss_range(self) -> tuple[float, float]:
        """Return the bounds of the sum of two regression losses; a value outside them indicates a bug."""
        return 0.0, 8.0


def regression_loss(p: Tensor, t: Tensor) -> Tensor:
    """Return Equation 2: the mean over the batch of `|p/|p| - t/|t||^2 = 2 - 2 cos(p, t)`, between 0 and 4."""
    return (2 - 2 * (l2_normalize(p) * l2_normalize(t)).sum(1)).mean()


def l2_normalize(x: Tensor) -> Tensor:
    """Divide every row by its L2 norm."""
    return x * torch.rsqrt(x.square().sum(1, keepdim=True).clamp_min(MIN_SQUARED_LENGTH))


def cosine_tau(step: int, total: int, tau_base: float) -> float:
    """Return the EMA decay at step k of K, which rises to 1: tau = 1 - (1 - tau_base) (cos(pi k / K) + 1) / 2.

    A decay of 0 stays 0: as in Table 5a, the target is then a copy of the online network at every step.
    """
    if tau_base == 0:
        return 0.0
    return 1 - (1 - tau_base) * (math.cos(math.pi * min(step / total, 1)) + 1) / 2


def build_target(online: EncoderWithProjector, model: ModelSpec) -> TargetNetwork:
    """Build the target network, either as a copy of the online network or with independent random weights."""
    if model.target_start == "copy":
        return TargetNetwork(online)
    encoder = copy.deepcopy(online.encoder)  # the copy normalises its input like the online encoder
    encoder.load_state_dict(build_resnet(model).state_dict())
    return TargetNetwork(EncoderWithProjector(model, encoder))


class MovingAverage(nn.Module):
    """An EMA copy of an online network, which gets no gradient.

    A copy that is called in training mode, like BYOL's target, measures its own batch norm statistics. Any other copy
    gets the EMA of the online network's statistics.
    """

    def __init__(self, online: nn.Module) -> None:
        super().__init__()
        self.network = copy.deepcopy(online).requires_grad_(False)
        self.updates = 0  # how often `follow` was called
        self.tau: float | None = None  # the EMA decay used in the last call
        self._was_called = False

    def forward(self, view: Tensor) -> Any:
        self._was_called = True
        return self.network(view)

    @torch.no_grad()
    def follow(self, online: nn.Module, tau: float) -> None:
        """Apply Equation 1 to all weights: xi <- tau xi + (1 - tau) theta."""
        torch._foreach_lerp_(list(self.network.parameters()), list(online.parameters()), 1 - tau)
        if not (self._was_called and self.network.training):
            for own, followed in zip(_list_statistics(self.network), _list_statistics(online), strict=True):
                own.lerp_(followed, 1 - tau)
        self.updates += 1
        self.tau = tau

    def metrics(self) -> dict[str, float]:
        """Return the number of EMA updates and the latest tau."""
        metrics = {"ema_updates": float(self.updates)}
        if self.tau is not None:
            metrics["tau"] = self.tau
        return metrics

    def get_extra_state(self) -> Tensor:
        """Return the EMA update count and whether the copy was called, to be saved in the state dict."""
        return torch.tensor([self.updates, self._was_called], device="cpu")

    def set_extra_state(self, state: Tensor) -> None:
        """Restore what `get_extra_state` has returned."""
        self.updates = int(state[0])
        self._was_called = bool(state[1])


def _list_statistics(network: nn.Module) -> list[Tensor]:
    return [buffer for name, buffer in network.named_buffers() if name.endswith(("running_mean", "running_var"))]


class TargetNetwork(MovingAverage):
    """The EMA of the encoder and projector. It returns only the projections."""

    def forward(self, view: Tensor) -> Any:
        return super().forward(view)[1]
