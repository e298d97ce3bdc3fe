"""Test that `model.init` reaches the untrained baseline, and the encoders that an import defines."""

from pathlib import Path

import pytest
import torch

from harness.config.expansion.cell import CellSeed
from harness.execution.encoders import load_encoder
from harness.models.resnet import ResNet
from harness.study.study import Study
from harness.tracking.records import RunsFolder, write_spec
from harness.training.distributed import Ranks
from harness.training.pretraining import build_pretraining_state

pytestmark = pytest.mark.usefixtures("outside_checkout")


def expand(**settings: str) -> tuple[CellSeed, CellSeed]:
    """Return a pretraining spec with the laptop profile, and its untrained baseline."""
    model = {f"model.{name}": value for name, value in settings.items()}
    study = Study("byol_r50_300ep", profile="laptop", seeds=1, set=model)
    trained, untrained = study.resolved.table_specs[0].cell_seeds
    return trained, untrained


@pytest.mark.parametrize("encoder", ["resnet_tiny", "theirs.pth"])
def test_the_untrained_baseline_has_the_initial_weights_of_the_pretraining(encoder: str, runs: RunsFolder) -> None:
    torch.save(ResNet("resnet_tiny").state_dict(), Path("theirs.pth"))
    trained, untrained = expand(encoder=encoder, init="torchvision")
    schedule = trained.pretraining.schedule
    ranks = Ranks.split(schedule.batch_size)
    state = build_pretraining_state(trained.pretraining, 1000, 10, ranks, store=runs)
    baseline = load_encoder(runs, write_spec(runs, untrained.encoder))
    torch.testing.assert_close(baseline.state_dict(), state.method.encoder.state_dict(), rtol=0, atol=0)

    weight = baseline.get_parameter("layer3.0.conv1.weight").detach()
    assert float(weight.std()) == pytest.approx((2 / (len(weight) * 3 * 3)) ** 0.5, rel=0.02)


def test_an_encoder_that_initialises_itself_keeps_its_baseline() -> None:
    trained, untrained = expand(encoder="timm/test_resnet")
    with_other_heads, same_untrained = expand(encoder="timm/test_resnet", init="torchvision")
    assert with_other_heads.encoder_key != trained.encoder_key
    assert same_untrained.encoder_key == untrained.encoder_key
