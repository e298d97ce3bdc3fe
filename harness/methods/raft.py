"""RAFT, "Run Away From your Teacher" (Shi et al. 2020), and that paper's variant BYOL'.

RAFT brings the predictions of the two views closer together, and moves the online network away from its target.
"""

from torch import Tensor

from harness.methods.ablations import Ablation, keep_tangential_gradient
from harness.methods.byol import regression_loss
from harness.models.encoder import Encoder
from harness.specs.pretraining import PretrainSpec


class RAFT(Ablation):
    """Algorithm 1 of the RAFT paper, which has BYOL's networks and a different loss."""

    def __init__(self, spec: PretrainSpec, encoder: Encoder) -> None:
        super().__init__(spec, encoder)
        assert spec.objective.cross_model is not None, "RAFT has a weight for the distance from the target"
        self.cross_model = spec.objective.cross_model

    def compare(self, p1: Tensor, p2: Tensor, t1: Tensor, t2: Tensor) -> Tensor:
        if self.objective.tangential:
            p1 = keep_tangential_gradient(p1)
            p2 = keep_tangential_gradient(p2)
        return align_loss(p1, p2, t1, t2, cross_model=self.cross_model)

    def loss_range(self) -> tuple[float, float]:
        return min(0.0, 4 * self.cross_model), 4 + max(0.0, 4 * self.cross_model)


def align_loss(p1: Tensor, p2: Tensor, z1: Tensor, z2: Tensor, *, cross_model: float) -> Tensor:
    """Return E|p1 - p2|^2 + cross_model (E|p1 - z1|^2 + E|p2 - z2|^2) / 2, where all vectors have length 1.

    The formula combines Definitions 4.1 to 4.3 of the RAFT paper. p1 and p2 are the predictions for the two views or,
    without a predictor, the online projections; z1 and z2 are the target projections. Each prediction is compared with
    the target projection of the same view. `cross_model` is -1 for RAFT, and +1 for BYOL', a variant of BYOL in the
    RAFT paper.
    """
    return regression_loss(p1, p2) + cross_model / 2 * (regression_loss(p1, z1) + regression_loss(p2, z2))
