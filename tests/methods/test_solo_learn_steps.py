"""Compare six whole optimizer steps of BYOL and SimCLR with solo-learn's, using the recipes in examples/solo_learn.

tests/golden/solo_learn_steps.npz was computed by solo-learn in float64, with its ResNet-18 and heads, on noise.
tests/support/programs/record_solo_learn.py records it again.

The test patches two details of solo-learn for which we have no setting. Its first convolution pads by 2 pixels instead
of 1. Its warm-up starts at a learning rate of 3e-5 instead of 0, and reaches the peak one step earlier. The running
statistics of batch norm are not compared: solo-learn updates them after each view, and we do so once per step.
"""

import math
from dataclasses import replace
from typing import Any

import numpy as np
import pytest

from harness.specs.pretraining import PretrainSpec
from harness.study.study import Study
from harness.training.state import TrainingState
from harness.training.step import train_step
from tests.support import CHECKOUT
from tests.support.runs.small_pretrainings import initial_state
from tests.support.solo_learn import (
    BATCH_SIZE,
    EPOCHS,
    RECORD_FILE,
    STEPS_PER_EPOCH,
    WARMUP_EPOCHS,
    draw_views,
    overwrite_weights,
    summarise_weights,
)

pytestmark = pytest.mark.usefixtures("outside_checkout", "float64")

SOLO_LEARN_EXAMPLES = CHECKOUT / "examples" / "solo_learn"
RECORDED = dict(np.load(RECORD_FILE))
# The largest measured differences are 4e-13 and 3e-9. SimCLR's is larger because our gradients are twice as long as
# solo-learn's, but LARS adds the same 1e-8 to their norms.
TOLERANCES = {"byol": 1e-10, "simclr": 1e-8}
WARMUP_START_LR = 3e-5
# Our SimCLR adds the losses of both views, and solo-learn averages them. So we need half its learning rate and twice
# its weight decay.
LOSS_FACTORS = {"byol": 1, "simclr": 2}
SMALL_RUN = {
    "data.mean": None,  # solo-learn got the noise as already normalised views
    "data.std": None,
    "schedule.epochs": EPOCHS,
    "schedule.warmup_epochs": WARMUP_EPOCHS,
    "schedule.batch_size": BATCH_SIZE,
    "precision": "float64",
}


def read_example(method: str, changes: dict[str, Any]) -> PretrainSpec:
    study = Study(SOLO_LEARN_EXAMPLES / f"{method}.yaml", profile="imagenet", seeds=1, set=SMALL_RUN | changes)
    spec = study.resolved.table_specs[0].cell_seeds[0].encoder
    assert isinstance(spec, PretrainSpec)
    return spec


def start_training(method: str, changes: dict[str, Any]) -> TrainingState:
    spec = read_example(method, changes)
    if method == "byol":
        # The example compensates for the averaged loss of the commit that published 92.58. The recorded, later commit
        # adds the losses of both views, as we do.
        halved = spec.optimizer
        spec = replace(
            spec, optimizer=replace(halved, base_lr=2 * halved.base_lr, weight_decay=halved.weight_decay / 2)
        )
    return initial_state(spec, images=STEPS_PER_EPOCH * BATCH_SIZE)


def patch_padding_and_warmup(state: TrainingState, method: str) -> None:
    for name, layer in state.method.named_modules():
        if name.endswith("encoder.conv1"):
            layer.padding = (2, 2)
    schedule = state.learning_rate
    steps = WARMUP_EPOCHS * STEPS_PER_EPOCH
    warmup = np.linspace(WARMUP_START_LR / LOSS_FACTORS[method], schedule(steps), steps).tolist()
    state.learning_rate = lambda step: warmup[step] if step < steps else schedule(step)


def largest_differences(state: TrainingState, method: str) -> dict[str, float]:
    """Execute all steps; return how far the losses and the final weights are from solo-learn's."""
    patch_padding_and_warmup(state, method)
    parameters = dict(state.method.named_parameters())
    overwrite_weights(parameters)
    losses = []
    for step in range(state.total):
        loss, _ = train_step(state, [draw_views(step % STEPS_PER_EPOCH)])
        losses.append(float(loss) / LOSS_FACTORS[method])
    return {
        "losses": np.abs(losses - RECORDED[f"{method}.losses"]).max(),
        "weights": np.abs(summarise_weights(parameters) - RECORDED[f"{method}.weights"]).max(),
    }


@pytest.mark.parametrize("method", ["byol", "simclr"])
def test_initialisation_and_steps_follow_solo_learn(method: str) -> None:
    state = start_training(method, {})
    parameters = dict(sorted(state.method.named_parameters()))
    assert list(parameters) == RECORDED[f"{method}.names"].tolist()
    for (name, parameter), norm in zip(parameters.items(), RECORDED[f"{method}.initial_norms"], strict=True):
        sampling_error = 1 / math.sqrt(parameter.numel())
        assert float(parameter.detach().norm()) == pytest.approx(norm, rel=4 * sampling_error), name

    differences = largest_differences(state, method)
    print(differences)
    assert np.max(list(differences.values())) < TOLERANCES[method]


@pytest.mark.soak
@pytest.mark.parametrize("changes", [{"optimizer.clip_lr": False}, {"optimizer.weight_decay": 1e-5}], ids=str)
def test_a_wrong_setting_is_noticed(changes: dict[str, Any]) -> None:
    differences = largest_differences(start_training("simclr", changes), "simclr")
    print(differences)
    assert differences["weights"] > 1000 * TOLERANCES["simclr"]
