"""Compare whole updates with those of DeepMind's released code: 30 of BYOL, and 10 of its linear evaluation.

tests/golden/byol_whole_updates.npz was computed by that code (JAX, haiku and optax) on a CPU:

- Functions: 30 calls of `ByolExperiment._update_fn`, then 10 steps of the linear evaluation on the resulting encoder.
- Precision: float64.
- Inputs: two fixed views of each of 69 generated images of 32 x 32 pixels, in batches of 16. The code's augmentations
  are off, so they are no part of this comparison.
- Network: a bottleneck ResNet with 2, 1, 1 and 1 blocks, 4 channels in its first stage, and TensorFlow's SAME padding.
  The target network starts as a copy of the online network.

The file has the views, the order of the batches, and the hyperparameters (`hyper`).
Its weights are named `moment|haiku module|name`, such as `online10|projector/linear|w`.
"""

import json
import re
from collections.abc import Iterator
from dataclasses import replace
from functools import cache

import numpy as np
import pytest
import torch
from torch import Tensor, nn

from harness.data.storage.prepared_dataset import Dataset
from harness.evaluation.linear.compute import LinearProbe
from harness.evaluation.linear.spec import LinearSpec
from harness.methods import byol
from harness.models.interop.resnets import use_same_padding
from harness.models.resnet import ENCODERS, Architecture, Bottleneck, ResNet
from harness.specs.datasets import IMAGENET_MEAN, IMAGENET_STD
from harness.specs.pretraining import PretrainSpec
from harness.training.diagnostics import OnlineClassifier
from harness.training.distributed import Ranks
from harness.training.state import TrainingState
from harness.training.step import train_step
from tests.support import GOLDEN_FOLDER
from tests.support.runs.small_pretrainings import BYOL, initial_state, pretrain_spec

TOLERANCE = 1e-10  # the largest difference that was measured is 3e-12
RELEASED = dict(np.load(GOLDEN_FOLDER / "byol_whole_updates.npz"))
SETTINGS = json.loads(str(RELEASED["hyper"]))
BATCH = SETTINGS["batch"]
# how the names of haiku's modules and arrays become ours
RENAMINGS = (
    (r"res_net/~/initial_conv", "encoder.conv1"),
    (r"res_net/~/initial_batchnorm", "encoder.bn1"),
    (r"res_net/~/block_group_(\d)/~/block_(\d)/~/", lambda name: f"encoder.layer{int(name[1]) + 1}.{name[2]}."),
    (r"shortcut_conv", "downsample.0"),
    (r"shortcut_batchnorm", "downsample.1"),
    (r"conv_(\d)", lambda name: f"conv{int(name[1]) + 1}"),
    (r"batchnorm_(\d)", lambda name: f"bn{int(name[1]) + 1}"),
    (r"/linear_1", ".layers.3"),
    (r"/linear", ".layers.0"),
    (r"/batch_norm", ".layers.1"),
    (r"/~/(mean|var)_ema\|average", r".running_\1"),
    (r"\|(w|scale)$", ".weight"),
    (r"\|(b|offset)$", ".bias"),
)


@pytest.fixture(autouse=True)
def _narrow_resnet(monkeypatch: pytest.MonkeyPatch, float64: None) -> None:
    narrow = Architecture(
        block=Bottleneck, depths=tuple(SETTINGS["depths"]), channels=SETTINGS["channels"], stem="imagenet"
    )
    monkeypatch.setitem(ENCODERS, "narrow", narrow)


@cache
def released_tensors(moment: str) -> dict[str, Tensor]:
    """Return the released code's tensors at a moment such as `init` or `target10`, with our names and layouts."""
    tensors = {}
    for key, array in RELEASED.items():
        prefix, _, name = key.partition("|")
        if prefix == moment:
            for pattern, ours in RENAMINGS:
                name = re.sub(pattern, ours, name)
            tensor = torch.from_numpy(array)
            if not key.endswith("|w"):
                tensors[name] = tensor.flatten()
            else:
                tensors[name] = tensor.T if tensor.ndim == 2 else tensor.permute(3, 2, 0, 1)
    return tensors


def load_batch(step: int) -> tuple[Tensor, Tensor, Tensor]:
    """Return both normalised views and the labels of an update."""
    rows = RELEASED["order"][step]
    pixels = (RELEASED["views"][:, rows] / 255 - IMAGENET_MEAN) / IMAGENET_STD
    view1, view2 = torch.from_numpy(pixels).permute(0, 1, 4, 2, 3)
    return view1, view2, torch.from_numpy(RELEASED["labels"][rows])


def released_spec() -> PretrainSpec:
    """Return the spec of the pretraining that the released code has executed."""
    spec = pretrain_spec({**BYOL, "tau_base": SETTINGS["tau_base"]}, update=BATCH, statistics=BATCH)
    heads = {name: tuple(SETTINGS[name]) for name in ("projector", "predictor")}
    optimizer = {name: SETTINGS[name] for name in ("base_lr", "weight_decay", "momentum")}
    optimizer["trust_coefficient"] = SETTINGS["trust"]
    return replace(
        spec,
        model=replace(spec.model, encoder="narrow", **heads),
        optimizer=replace(spec.optimizer, **optimizer),
        schedule=replace(spec.schedule, epochs=SETTINGS["epochs"], warmup_epochs=SETTINGS["warmup_epochs"]),
    )


def split_networks(state: TrainingState) -> tuple[nn.Module, nn.Module]:
    """Return the online network with its predictor, and the target network."""
    online = nn.ModuleDict({**dict(state.method.online.named_children()), "predictor": state.method.predictor})
    return online, state.method.target.network


def start_training() -> TrainingState:
    """Return BYOL's state with the initial weights and the padding of the released code."""
    state = initial_state(released_spec(), images=SETTINGS["images"])
    for network in split_networks(state):
        use_same_padding(network)
        for name, weight in network.named_parameters():
            weight.data.copy_(released_tensors("init")[name])
    return state


def differences(tensors: Iterator[tuple[str, Tensor]], moment: str) -> list[float]:
    """Return the largest absolute difference of each tensor from the released code's."""
    return [float((tensor.detach() - released_tensors(moment)[name]).abs().max()) for name, tensor in tensors]


def largest_differences(state: TrainingState) -> dict[str, float]:
    """Execute the 30 updates; return how far losses, weights and running statistics get from the released code's."""
    online, target = split_networks(state)
    classifier = OnlineClassifier(state, released_spec().optimizer, classes=10)
    head = nn.ModuleDict({"classifier": classifier.layer})
    head.load_state_dict({name: released_tensors("init")[name] for name in head.state_dict()})
    errors: dict[str, list[float]] = {"loss": [], "online": [], "target": [], "classifier": [], "statistics": []}
    for step, expected in enumerate(RELEASED["repr_loss"]):
        view1, view2, labels = load_batch(step)
        loss, outputs = train_step(state, [(view1, view2)])
        classifier.update(outputs["representations"], labels)
        errors["loss"].append(abs(float(loss) - expected))
        if step + 1 in (1, 10, 30):
            errors["online"] += differences(online.named_parameters(), f"online{step + 1}")
            errors["classifier"] += differences(head.named_parameters(), f"online{step + 1}")
            errors["target"] += differences(target.named_parameters(), f"target{step + 1}")
    # the released code's batch statistics, averaged by our rule (docs/design.md)
    for network, moment in ((online, "ruled_online30"), (target, "ruled_target30")):
        running = ((name, buffer) for name, buffer in network.named_buffers() if "running" in name)
        errors["statistics"] += differences(running, moment)
    return {name: float(np.max(values)) for name, values in errors.items()}


def test_byol_follows_the_released_code() -> None:
    """Check every loss of 30 updates, and all weights after 1, 10 and 30 of them."""
    state = start_training()
    assert type(state.method) is byol.BYOL
    errors = largest_differences(state)
    print(errors)
    assert np.max(list(errors.values())) < TOLERANCE


@pytest.mark.slow
def test_a_moving_average_before_the_step_is_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that the comparison can fail: the target follows the online network as it was before the step."""
    state = start_training()
    follow = state.method.target.follow
    stale = start_training().method.online
    state.optimizer.register_step_pre_hook(lambda *_: stale.load_state_dict(state.method.online.state_dict()) and None)
    monkeypatch.setattr(state.method.target, "follow", lambda _online, tau: follow(stale, tau))
    errors = largest_differences(state)
    print(errors)
    assert min(errors.values()) > 1e5 * TOLERANCE


def test_linear_evaluation_follows_the_released_code(
    tiny_specs: tuple[PretrainSpec, LinearSpec], digits: Dataset
) -> None:
    encoder = ResNet("narrow")
    use_same_padding(encoder)
    tensors = released_tensors("online30") | released_tensors("stats30")
    encoder.load_state_dict({name: tensors[f"encoder.{name}"] for name in encoder.state_dict()})
    spec = replace(
        tiny_specs[1], learning_rates=(SETTINGS["linear_lr"],), momentum=SETTINGS["linear_momentum"], batch_size=BATCH
    )
    task = LinearProbe(spec, encoder, digits, Ranks.split(BATCH))
    task.close()  # the batches are those of the released code
    task.total = SETTINGS["linear_epochs"] * SETTINGS["linear_images"] // BATCH
    head = nn.ModuleDict({"linear": task.heads[0]})
    head.load_state_dict(released_tensors("linear0"))
    for step, expected in enumerate(RELEASED["linear_loss"]):
        view, _, labels = load_batch(step)
        task.update(step, (task.encoder(view), labels))
        assert task.last_metrics()["loss"] == pytest.approx(expected, rel=0, abs=TOLERANCE)
    assert np.max(differences(head.named_parameters(), "linear10")) < TOLERANCE
