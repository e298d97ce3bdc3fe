"""SimCLR (Chen et al. 2020), and the variants between it and BYOL in Section 5 of the BYOL paper.

SimCLR itself has beta = 1, no predictor, and the online projections as its targets. The loss must be computed in
float32 or higher precision, outside torch's autocast, because cosines are divided by a small temperature.
"""

import math
from collections.abc import Callable

import torch
from torch import Tensor

from harness.methods.ablations import Ablation, keep_tangential_gradient
from harness.methods.base import gather_in_one_process
from harness.methods.byol import l2_normalize, regression_loss
from harness.models.encoder import Encoder
from harness.specs.pretraining import PretrainSpec


class SimCLR(Ablation):
    """Adds negatives to BYOL's loss: the views of the other images in the batch, with the weight beta."""

    def __init__(self, spec: PretrainSpec, encoder: Encoder) -> None:
        super().__init__(spec, encoder)
        assert spec.objective.temperature is not None, "negatives need a temperature"
        self.temperature = spec.objective.temperature
        self.negatives = 2 * spec.schedule.bn_batch_size - 1

    def compare(self, p1: Tensor, p2: Tensor, t1: Tensor, t2: Tensor) -> Tensor:
        if self.objective.tangential:
            p1 = keep_tangential_gradient(p1)
            p2 = keep_tangential_gradient(p2)
        beta, temperature = self.objective.beta, self.temperature
        loss = infonce_loss(p1, p2, t1, t2, beta=beta, temperature=temperature, gather=self.gather, offset=self.offset)
        # for beta = 1, the unscaled loss matches SimCLR's released code: twice the mean of NT-Xent over 2B views
        return loss if self.objective.scaled else (loss - 4) / (2 * temperature)

    def loss_range(self) -> tuple[float, float]:
        """Return BYOL's range, 0 to 8, plus the range of the negatives' term, whose cosines lie between -1 and 1."""
        temperature = self.temperature
        weight = 2 * 2 * temperature * self.objective.beta
        low = weight * (math.log(self.negatives) - 1 / temperature)
        high = 8 + weight * (math.log(self.negatives) + 1 / temperature)
        if self.objective.scaled:
            return low, high
        return (low - 4) / (2 * temperature), (high - 4) / (2 * temperature)


def infonce_loss(
    p1: Tensor,
    p2: Tensor,
    z1: Tensor,
    z2: Tensor,
    *,
    beta: float,
    temperature: float,
    gather: Callable[[Tensor], Tensor] = gather_in_one_process,
    offset: int = 0,
) -> Tensor:
    """Return the negative of the InfoNCE objective in Section 5 plus a constant of 4, summed over both directions.

    The loss is the sum of two directions: from the first view to the second, and from the second view to the first.
    With a = temperature, the loss of one direction is

        2 - 2/B sum_i S(v_i, v'_i)
          + beta 2a/B sum_i ln(sum_{j != i} exp(S(v_i, v_j) / a) + sum_j exp(S(v_i, v'_j) / a))

    Here S(u1, u2) = cos(phi(u1), psi(u2)). phi is `p`, the prediction or, without a predictor, the online projection.
    psi is `z`, the target projection. The digits 1 and 2 in the names of arguments stand for the views. With beta = 0,
    the result is BYOL's loss, which is between 0 and 8. With beta = 1, the result is 4a times SimCLR's loss NT-Xent,
    plus 4; with the factor 4a, views attract each other as strongly as in BYOL's loss.

    The sum over i contains only the images of this process, so the losses of the processes must be averaged, not
    summed.

    Args:
        p1: Predictions of the first view, (B, d).
        p2: Predictions of the second view.
        z1: Target projections of the first view.
        z2: Target projections of the second view.
        beta: Weight of the negatives, which are the views of other images.
        temperature: The temperature, which is called a in the formula.
        gather: A function that concatenates z over the processes that share negatives, and passes gradients back.
        offset: Position of this process's images in the result of `gather`.

    """
    loss = regression_loss(p1, z2) + regression_loss(p2, z1)
    keys1 = gather(z1)
    keys2 = gather(z2)
    repulsion1 = _log_sum_exp_of_negatives(p1, keys1, keys2, temperature, offset)
    repulsion2 = _log_sum_exp_of_negatives(p2, keys2, keys1, temperature, offset)
    return loss + beta * 2 * temperature * (repulsion1 + repulsion2)


def _log_sum_exp_of_negatives(p: Tensor, same: Tensor, other: Tensor, temperature: float, offset: int) -> Tensor:
    """Return the mean over i of ln(sum_{j != i} exp(S(v_i, v_j) / a) + sum_j exp(S(v_i, v'_j) / a))."""
    query = l2_normalize(p) / temperature
    within = query @ l2_normalize(same).T
    within.diagonal(offset).fill_(-torch.inf)  # an image must not be compared with itself, hence j != i
    return torch.cat([within, query @ l2_normalize(other).T], dim=1).logsumexp(1).mean()
