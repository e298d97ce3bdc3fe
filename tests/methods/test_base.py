"""Check that a method can have its own parameters, state and number of views, with nothing but `train_step`."""

import pytest
import torch
from torch import Tensor, nn

from harness.methods.base import Method, Outputs
from harness.models.resnet import ResNet
from harness.training.distributed import Ranks
from harness.training.state import TrainingState
from harness.training.step import train_step
from tests.support.runs.small_pretrainings import BYOL, initial_state, noise_views, pretrain_spec

pytestmark = pytest.mark.usefixtures("float64")


class Centred(Method):
    """Pulls three views towards a running centre, with a learned scale."""

    views = 3

    def __init__(self) -> None:
        super().__init__()
        self.backbone = ResNet("resnet_tiny")
        self.scale = nn.Parameter(torch.ones(self.backbone.features))
        self.register_buffer("centre", torch.zeros(self.backbone.features))

    def loss(self, *views: Tensor) -> tuple[Tensor, Outputs]:
        features = torch.stack(self.run_network(self.backbone, *views))
        return (self.scale * features - self.centre).square().mean(), {"features": features.mean(0)}

    def after_update(self, step: int, total: int) -> None:
        self.centre.lerp_(self.collect("features").mean(0), 1 - step / total)


def start() -> TrainingState:
    """Return the initial state of a training of four updates."""
    torch.manual_seed(0)
    return TrainingState(Centred(), pretrain_spec(BYOL).optimizer, lambda _step: 0.1, 4, "float64", Ranks.join(4, 4))


def train(state: TrainingState, until: int) -> dict[str, Tensor]:
    """Execute updates on noise; return the method's parameters and buffers."""
    while state.step < until:
        train_step(state, [(*noise_views(4, state.step), noise_views(4, 100 + state.step)[0])])
    return state.method.state_dict()


def test_parameters_are_trained_and_state_is_resumed() -> None:
    whole = train(start(), 4)
    interrupted = start()
    resumed = start()
    assert not torch.equal(whole["scale"], torch.ones(64))
    assert whole["centre"].any()
    train(interrupted, 2)
    resumed.load_state_dict(interrupted.state_dict())
    torch.testing.assert_close(train(resumed, 4), whole, rtol=0, atol=0)


class Standardise(nn.Module):
    def forward(self, x: Tensor) -> Tensor:
        return (x - x.mean(0)) / x.std(0)


@pytest.mark.parametrize(
    "network",
    [Standardise(), nn.Sequential(nn.ReLU(), Standardise()), nn.Softmax(0), nn.Dropout(), Standardise().forward],
)
def test_a_network_that_mixes_images_gets_each_view_alone_on_any_hardware(network: nn.Module) -> None:
    method = Method()
    method.joins_views = True  # as with compilation, or with several processes
    first, second = torch.rand(2, 6, 3)
    torch.manual_seed(0)
    expected = [network(first), network(second)]
    torch.manual_seed(0)
    torch.testing.assert_close(method.run_network(network, first, second), expected)


def test_a_frozen_teacher_is_not_evaluated_because_it_was_assigned_first() -> None:
    method = Method()
    method.teacher = ResNet("resnet_tiny").requires_grad_(False)
    method.student = ResNet("resnet_tiny")
    assert method.encoder is method.student


def test_the_networks_of_byol_get_both_views_in_one_pass() -> None:
    state = initial_state(pretrain_spec(BYOL))
    state.join_views()
    rows = []
    for network in state.networks:
        network.register_forward_pre_hook(lambda _network, inputs: rows.append(len(inputs[0])))
    train_step(state, [noise_views(8)])
    assert rows == [16, 16, 16]
