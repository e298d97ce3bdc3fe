"""Compare whole optimizer steps of the recipes of `make accept-imagenette` with a plain loop of lightly's parts.

The loop has the networks, losses and hyperparameters of lightly's imagenette_benchmark.py at commit 3ea07361. It makes
two changes, for which we have no setting: the offset of SimCLR's last batch norm stays zero, and the learning rate
changes after every step instead of every epoch. The running statistics of batch norm are not compared: lightly updates
them after each view, and we do so once per step.
"""

import copy
import math
from collections.abc import Iterator
from itertools import chain

import pytest
import torch
from torch import Tensor, nn
from torchvision.models import resnet18

from harness.specs.pretraining import PretrainSpec
from harness.study.study import Study
from harness.training.step import train_step
from tests.support import CHECKOUT
from tests.support.runs.small_pretrainings import initial_state

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("outside_checkout", "float64")]

STEPS, BATCH_SIZE, IMAGE_SIZE = 4, 8, 32
TOLERANCE = 1e-10
SMALL_RUN = {
    "schedule.epochs": 1,
    "schedule.batch_size": BATCH_SIZE,
    "schedule.bn_batch_size": BATCH_SIZE,
    "precision": "float64",
}


class LightlyLoop:
    """lightly's BYOL or SimCLR. The networks are named as in our methods."""

    def __init__(self, method: str) -> None:
        heads = pytest.importorskip("lightly.models.modules.heads")
        self.method = method
        encoder = resnet18()
        encoder.fc = nn.Identity()
        if method == "byol":
            self.online = nn.Sequential(encoder, heads.BYOLProjectionHead(512, 4096, 256))
            self.predictor = heads.BYOLPredictionHead(256, 4096, 256)
        else:
            self.online = nn.Sequential(encoder, heads.SimCLRProjectionHead(512, 512, 128))
            self.online[1].layers[-1].bias.requires_grad_(False)
            self.predictor = nn.Identity()
        every_parameter = chain(self.online.parameters(), self.predictor.parameters())
        self.parameters = [parameter for parameter in every_parameter if parameter.requires_grad]

    def train(self, batches: Tensor) -> Iterator[float]:
        """Take a step on each pair of views, and yield its loss."""
        losses = pytest.importorskip("lightly.loss")
        update_momentum = pytest.importorskip("lightly.models.utils").update_momentum
        target = copy.deepcopy(self.online).requires_grad_(False)
        optimizer = torch.optim.SGD(self.parameters, lr=0.06 * BATCH_SIZE / 256, momentum=0.9, weight_decay=5e-4)
        schedule = torch.optim.lr_scheduler.CosineAnnealingLR(optimizer, STEPS)
        for view1, view2 in batches:
            p1 = self.predictor(self.online(view1))
            p2 = self.predictor(self.online(view2))
            if self.method == "byol":
                update_momentum(self.online, target, m=0.99)
                criterion = losses.NegativeCosineSimilarity()
                loss = (criterion(p1, target(view2)) + criterion(p2, target(view1))) / 2
            else:
                loss = losses.NTXentLoss()(p1, p2)
            optimizer.zero_grad()
            loss.backward()
            optimizer.step()
            schedule.step()
            yield loss.item()


def read_recipe(method: str) -> PretrainSpec:
    study = Study(CHECKOUT / "experiments" / "accept_imagenette" / "experiment.yaml", set=SMALL_RUN)
    (spec,) = [one.pretraining for one in study.resolved.table_specs[0].cell_seeds if one.cell_id == method]
    assert spec is not None
    return spec


def list_shared_parameters(method: nn.Module) -> list[Tensor]:
    """Return our trained parameters, except the bias before each head's batch norm, which has no effect."""
    parameters = [(name, parameter) for name, parameter in method.named_parameters() if parameter.requires_grad]
    return [parameter for name, parameter in parameters if not name.endswith("layers.0.bias")]


@pytest.mark.parametrize(("method", "factor", "offset"), [("byol", 4, 4), ("simclr", 2, 0)])
def test_initialisation_and_steps_follow_lightly(
    method: str, factor: int, offset: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Check the initial norms, the losses and the final weights. Our loss is `factor` times lightly's plus `offset`."""
    monkeypatch.setenv("LIGHTLY_DID_VERSION_CHECK", "True")  # or else lightly looks for updates online
    state = initial_state(read_recipe(method), images=STEPS * BATCH_SIZE)
    torch.manual_seed(0)
    reference = LightlyLoop(method)
    pairs = list(zip(list_shared_parameters(state.method), reference.parameters, strict=True))
    with torch.no_grad():
        for ours, theirs in pairs:
            sampling_error = 1 / math.sqrt(ours.numel())
            assert float(ours.norm()) == pytest.approx(float(theirs.norm()), rel=4 * sampling_error)
            theirs.copy_(ours)
    batches = torch.randn(STEPS, 2, BATCH_SIZE, 3, IMAGE_SIZE, IMAGE_SIZE)

    losses = [float(train_step(state, [(view1, view2)])[0]) for view1, view2 in batches]

    expected = [factor * loss + offset for loss in reference.train(batches)]
    assert losses == pytest.approx(expected, abs=TOLERANCE, rel=0)
    for ours, theirs in pairs:
        torch.testing.assert_close(ours, theirs, atol=TOLERANCE, rtol=0)
