"""Test that the fast form of a frozen encoder computes the plain one's features, on a CPU and on a GPU."""

from typing import Any

import pytest
import torch
from torch import Tensor

from harness.data.storage.beton import Beton
from harness.data.storage.prepared_dataset import Dataset
from harness.evaluation import classification, frozen_encoder
from harness.evaluation.feature_cache import FeatureCache
from harness.evaluation.frozen_encoder import prepare_for_inference
from harness.models.interop.resnets import (
    DEEPMIND_CONVENTIONS,
    SIMCLR_CONVENTIONS,
    TORCH_CONVENTIONS,
    EncoderConventions,
)
from harness.models.norm import Norm, find_batch_norms
from harness.models.resnet import ResNet
from harness.training.batches import Prefetcher
from harness.training.distributed import CPU, Ranks
from tests.support.gpu import GPU


def trained(name: str = "resnet_tiny", norm: Norm = "batch") -> ResNet:
    """Return an encoder in which no norm has its initial scales, biases and statistics."""
    torch.manual_seed(0)
    network = ResNet(name, norm=norm).eval()
    for value in network.state_dict().values():
        if value.ndim == 1:
            value.uniform_(0.5, 1.5)
    return network


@pytest.mark.parametrize(
    ("name", "norm", "conventions"),
    [
        pytest.param("resnet50", "batch", DEEPMIND_CONVENTIONS, marks=pytest.mark.slow),
        ("resnet_tiny", "batch", SIMCLR_CONVENTIONS),
        ("resnet_tiny", "group", TORCH_CONVENTIONS),
    ],
)
def test_folded_norms_give_the_same_features(name: str, norm: Norm, conventions: EncoderConventions) -> None:
    network = trained(name, norm).double()
    view = torch.randn(2, 3, 32, 32, dtype=torch.float64)
    conventions.apply_to(network)
    expected = network(view).detach()
    frozen = prepare_for_inference(network, CPU, "float64")
    assert not find_batch_norms(frozen)
    torch.testing.assert_close(frozen(view), expected, rtol=1e-9, atol=1e-9)
    assert torch.equal(network(view), expected)


@pytest.mark.parametrize(("images", "passes"), [(1, [1] * 7), (3, [3, 3, 1]), (100, [7])])
def test_features_do_not_depend_on_the_pass(images: int, passes: list[int], monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that a CPU divides a batch into passes by the number of pixels, which changes only the rounding."""
    monkeypatch.setattr(frozen_encoder, "PASS_PIXELS", images * 16 * 16)
    monkeypatch.setattr(torch, "get_num_threads", lambda: 1)
    network = trained()
    view = torch.randn(7, 3, 16, 16)
    seen = list[int]()
    expected = network(view).detach()
    network.register_forward_hook(lambda _module, _given, out: seen.append(len(out)))
    torch.testing.assert_close(prepare_for_inference(network, CPU)(view), expected, rtol=1e-5, atol=1e-5)
    assert seen == passes


@pytest.mark.gpu
def test_features_on_a_gpu(digits: Dataset, monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that a GPU gets whole batches through the prefetcher, and computes the features of the CPU."""
    monkeypatch.setattr(frozen_encoder, "PASS_PIXELS", 1)
    network = trained()
    views = list[Tensor]()
    prefetched = list[torch.device]()

    def prefetch(batches: Any, device: torch.device) -> Prefetcher[Any]:
        prefetched.append(device)
        return Prefetcher(batches, device)

    monkeypatch.setattr(classification, "Prefetcher", prefetch)
    network.register_forward_pre_hook(lambda _module, given: views.append(given[0].cpu()))
    found = FeatureCache(None, network, digits, 16, Ranks.split(1, GPU), pytest.fail).take("valid")
    (view,) = views
    assert (prefetched, found.values.device.type) == ([GPU], GPU.type)
    torch.testing.assert_close(found.values.cpu(), trained()(view).detach(), rtol=1e-5, atol=1e-5)
    assert found.labels.tolist() == Beton(digits.beton_path("valid")).labels[digits.positions("valid")].tolist()
