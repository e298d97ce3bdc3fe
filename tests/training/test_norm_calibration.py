"""Check that calibrated batch norms keep an encoder's features, in eval mode and now also in training mode."""

from __future__ import annotations

import copy
from pathlib import Path

import pytest
import timm
import torch
from torch import Tensor, nn

from harness.data.storage.prepared_dataset import open_dataset
from harness.models.norm import adopt_batch_norms
from harness.models.resnet import ResNet
from harness.training.distributed import Ranks
from harness.training.pretraining import calibrate_norms, load_calibration_views
from tests.support.ranks import run_on_two_ranks
from tests.support.runs.small_pretrainings import BYOL, pretrain_spec
from tests.support.runs.task_checks import bitwise_equal

pytestmark = pytest.mark.usefixtures("float64")


def calibrate_copy(theirs: nn.Module, views: Tensor) -> nn.Module:
    """Give torch's network statistics that do not suit the views; return a copy with the tensors of a calibration."""
    for tensor in theirs.state_dict().values():
        if tensor.ndim == 1:
            tensor.add_(torch.rand_like(tensor))
    ours, calibrated = copy.deepcopy(theirs), copy.deepcopy(theirs)
    adopt_batch_norms(ours)
    calibrate_norms(ours, views)
    assert ours.training
    calibrated.load_state_dict(ours.state_dict())
    return calibrated


@pytest.mark.parametrize("name", ["test_resnet", "test_efficientnet"])
@torch.no_grad()
def test_training_mode_gives_the_features_of_the_given_weights(name: str) -> None:
    """Check with the batch norms of torch and timm, of which the latter include their activation."""
    torch.manual_seed(0)
    given, (views, others) = timm.create_model(name, num_classes=0), torch.randn(2, 4, 3, 32, 32)
    calibrated, features = calibrate_copy(given, views), given.eval()(views)
    torch.testing.assert_close(calibrated.eval()(others), given(others))
    torch.testing.assert_close(calibrated.train()(views), features)
    assert not torch.allclose(given.train()(views), features, rtol=0.1)


def test_a_constant_channel_and_a_norm_without_parameters_keep_their_output() -> None:
    given, (views, others) = nn.Sequential(nn.BatchNorm1d(3), nn.BatchNorm1d(3, affine=False)), torch.randn(2, 8, 3)
    views[:, 0] = 0
    torch.testing.assert_close(calibrate_copy(given, views).eval()(others), given.eval()(others))


def calibrate_on_rank(rank: int, data: Path) -> dict[str, Tensor]:
    torch.manual_seed(0)
    torch.set_default_dtype(torch.float64)
    encoder, spec = ResNet("resnet_tiny"), pretrain_spec(BYOL)
    views = load_calibration_views(spec, open_dataset("digits", data), Ranks.join(8, 8))
    calibrate_norms(encoder, views + 1e-6 * rank)  # as if the second device rounded differently
    return dict(encoder.state_dict())


@pytest.mark.slow
def test_two_processes_start_with_the_weights_of_one(data: Path) -> None:
    first, second = run_on_two_ranks(calibrate_on_rank, data)
    assert bitwise_equal(first, second)
    torch.testing.assert_close(first, calibrate_on_rank(0, data))
