"""Check views of different sizes on their way through the feed, the networks and the cost model."""

from dataclasses import asdict, replace

import pytest
import torch
from torch import Tensor

from harness.core.from_dict import StructureError
from harness.data.storage.prepared_dataset import Dataset
from harness.methods.base import Method, Outputs
from harness.models.heads import MLP
from harness.models.resnet import ResNet, enable_activation_checkpointing
from harness.planning.cost import read_network_costs
from harness.specs.pretraining import PretrainSpec
from harness.specs.pretraining_checks import check_pretrain
from harness.specs.run_key import run_key
from harness.specs.views import FurtherViews
from harness.training.batches import ViewFeed, draw_noise_views
from harness.training.compilation import compile_networks
from harness.training.distributed import Ranks
from harness.training.pretraining import load_calibration_views
from harness.training.state import TrainingState
from harness.training.step import train_step
from tests.support.messages import raises_naming
from tests.support.runs.small_pretrainings import BYOL, CPU, SIZE, VIEW, pretrain_spec
from tests.support.tiers import soak_except


def with_local_views(count: int = 3, size: float = 0.5, multiple_of: int = 1) -> PretrainSpec:
    spec = pretrain_spec(BYOL)
    local = FurtherViews(**asdict(VIEW), count=count, size=size, multiple_of=multiple_of)
    return replace(spec, data=replace(spec.data, views=replace(spec.data.views, further={"local": local})))


class MultiCrop(Method):
    """Passes five views of two sizes through an encoder, their features through a head, and then one view directly."""

    views = 5

    def __init__(self) -> None:
        super().__init__()
        self.backbone = ResNet("resnet_tiny")
        self.head = MLP(self.backbone.features, (8, 4))

    def loss(self, *views: Tensor) -> tuple[Tensor, Outputs]:
        features = self.run_network(self.backbone, *views)
        outputs = [*self.run_network(self.head, *features), self.head(features[0])]
        return torch.stack([(number * output).sin() for number, output in enumerate(outputs, 1)]).mean(), {}


@pytest.mark.slow
@pytest.mark.usefixtures("float64")
@pytest.mark.parametrize("way", soak_except(["joined", "recomputed", "traced"], "joined", "recomputed"))
def test_joined_views_keep_their_own_statistics(way: str) -> None:
    """Check that weights and running statistics after an update are those of passing every view by itself."""
    results = []
    for joins in (False, True):
        torch.manual_seed(0)
        state = TrainingState(MultiCrop(), pretrain_spec(BYOL).optimizer, lambda _: 0.1, 4, "float64", Ranks.join(4, 4))
        if joins:
            state.join_views()
        if way == "recomputed":
            enable_activation_checkpointing(state.networks)
        if joins and way == "traced":
            compile_networks(state, "eager")
        train_step(state, [draw_noise_views([16, 16, 8, 8, 8], 4, 0, CPU, torch.float64)])
        results.append(state.method.state_dict())
    torch.testing.assert_close(results[1], results[0], rtol=1e-10, atol=1e-12)


def test_further_views_leave_the_first_two_alone(digits: Dataset) -> None:
    groups = []
    for spec in (pretrain_spec(BYOL), with_local_views()):
        views, sizes = zip(*spec.sized_views(), strict=True)
        feed = ViewFeed(spec, views, digits, Ranks.join(8, 8), sizes)
        groups += next(feed.batches(0, 1)).microbatches
        feed.close()
    two, five = groups
    torch.testing.assert_close(five[:2], two, rtol=0, atol=0)
    assert [view.shape for view in five[2:]] == 3 * [(8, 3, SIZE // 2, SIZE // 2)]
    assert not torch.equal(five[2], five[3])


def test_batch_norms_are_calibrated_on_the_two_large_views_only(digits: Dataset) -> None:
    ranks = Ranks.join(8, 8)
    views = load_calibration_views(with_local_views(), digits, ranks)
    assert views.shape == (2 * 128, 3, SIZE, SIZE)
    assert torch.equal(views, load_calibration_views(pretrain_spec(BYOL), digits, ranks))


@pytest.mark.parametrize(("image_size", "patch", "pixels"), [(224, 16, 96), (224, 14, 98), (16, 4, 8), (16, 16, 16)])
def test_sizes_are_whole_patches(image_size: int, patch: int, pixels: int) -> None:
    """Check the published sizes of local crops for patches of 16 and 14 px, and that a view is never empty."""
    assert with_local_views(1, 0.43, patch).data.views.with_sizes(image_size)[2][1] == pixels


def test_only_views_that_exist_change_the_key() -> None:
    """Check that a count of 0 is the run without further views."""
    assert run_key(with_local_views(0)) == run_key(pretrain_spec(BYOL)) != run_key(with_local_views(1))


def test_a_loss_of_two_views_refuses_further_ones() -> None:
    with raises_naming(StructureError, "data.views.further.local"):
        check_pretrain(with_local_views())


def test_further_views_are_priced() -> None:
    """Check that two more views of full size add three passes each to BYOL's four, and that small views add less."""
    costs = read_network_costs()
    specs = [with_local_views(0), with_local_views(2, 0.5), with_local_views(2, 1.0)]
    none, small, large = (spec.workload(costs, {}).flops for spec in specs)
    assert none < small < large == pytest.approx(none * 7 / 4, rel=0.01)
    none, small, large = (spec.gpu_bytes(costs, {}, 1) for spec in specs)
    assert small - none == pytest.approx((large - none) / 4, rel=0.1)
    assert large > none
