"""Check that DeepMind's checkpoints give the outputs of its code, and that other pickles are refused."""

import json
import os
import pickle
from collections import namedtuple
from pathlib import Path
from typing import Any

import numpy as np
import pytest
import torch
from torch import Tensor

from harness.core.restricted_pickle import ForbiddenPickleError, PickleError
from harness.models.heads import MLP
from harness.models.interop.deepmind_pickle import (
    DeepMindCheckpointError,
    read_deepmind_checkpoint,
    rename_to_torchvision,
)
from harness.models.interop.resnets import DEEPMIND_CONVENTIONS, build_imported_encoder, match_resnet
from tests.support import GOLDEN_FOLDER
from tests.support.messages import raises_naming

CHECKPOINTS = GOLDEN_FOLDER / "checkpoints"
RELEASED = {"tiny": "basic-64-1x8-1x8-1x8-1x8", "small": "bottleneck-64-2x4-2x8-2x16-2x32"}


def agree(got: Tensor, want: np.ndarray) -> None:
    torch.testing.assert_close(got, torch.from_numpy(want), rtol=1e-4, atol=1e-4)


@pytest.mark.parametrize("size", list(RELEASED))
def test_released_checkpoints_give_the_released_outputs(size: str) -> None:
    encoder, width, state = match_resnet(read_deepmind_checkpoint(CHECKPOINTS / f"byol_{size}_checkpoint.pkl"))
    assert (encoder, width) == (RELEASED[size], 1)
    net = build_imported_encoder(encoder, width, DEEPMIND_CONVENTIONS).eval()
    net.load_state_dict(state)
    truth = np.load(CHECKPOINTS / f"byol_{size}_checkpoint_io.npz")
    images = torch.from_numpy(truth["inputs_nhwc"]).permute(0, 3, 1, 2)
    with torch.no_grad():
        embedding = net(images)
        agree(embedding, truth["embedding"])
        symmetric = build_imported_encoder(encoder, width).eval()
        symmetric.load_state_dict(state)
        assert (symmetric(images) - embedding).abs().max() > 0.01, "the reference cannot tell the two paddings apart"
        projection = head("projector", size, embedding.shape[1])(embedding)
        agree(projection, truth["projection"])
        agree(head("predictor", size, projection.shape[1])(projection), truth["prediction"])


def head(name: str, size: str, inputs: int) -> MLP:
    """Return the projector or predictor of DeepMind's release as a module of this project."""

    class Trusting(pickle.Unpickler):
        """Unpickler for a trusted file, independent of the package's own reader."""

        def find_class(self, module: str, name: str) -> Any:
            substitutes = {
                "_create_array": lambda make, arguments, state, _: [a := make(*arguments), a.__setstate__(state)][0],
                "_create_namedtuple": lambda name, fields, *_: namedtuple(name, fields),
                "FlatMapping": dict,
            }
            return substitutes.get(name) or super().find_class(module, name)

    with (CHECKPOINTS / f"byol_{size}_checkpoint.pkl").open("rb") as file:
        online = Trusting(file).load()["experiment_state"]
    parameters, state = online.online_params, online.online_state
    first, norm, last = (parameters[f"{name}/{part}"] for part in ("linear", "batch_norm", "linear_1"))
    averages = [state[f"{name}/batch_norm/~/{part}_ema"]["average"] for part in ("mean", "var")]
    values = [first["w"].T, first["b"], norm["scale"], norm["offset"], *averages, last["w"].T]
    names = ["0.weight", "0.bias", "1.weight", "1.bias", "1.running_mean", "1.running_var", "3.weight"]
    mlp = MLP(inputs, (len(first["b"]), last["w"].shape[1])).eval()
    arrays = [value if value.ndim == 2 and len(value) > 1 else value.ravel() for value in values]
    mlp.load_state_dict({f"layers.{n}": torch.from_numpy(a.copy()) for n, a in zip(names, arrays, strict=True)})
    return mlp


def test_every_tensor_of_the_released_resnet_50_is_mapped() -> None:
    tree = json.loads((CHECKPOINTS / "resnet50_checkpoint_tree.json").read_text())

    def zeros_of(modules: dict[str, dict[str, list[int]]]) -> dict[str, dict[str, np.ndarray]]:
        arrays = {}
        for module, shapes in modules.items():
            arrays[module] = {name: np.zeros(shape, "f4") for name, shape in shapes.items()}
        return arrays

    parameters = zeros_of(tree["params"])
    state = zeros_of(tree["state"])
    assert match_resnet(rename_to_torchvision(parameters, state))[:2] == ("resnet50", 1)


class Asks:
    """An object whose pickle calls a function when it is loaded."""

    def __init__(self, function: Any, *arguments: Any) -> None:
        self.call = function, arguments

    def __reduce__(self) -> Any:
        return self.call


@pytest.mark.parametrize("protocol", [0, 2, 4])
@pytest.mark.parametrize("function", [os.system, eval, getattr, exec, np.load])
def test_a_pickle_that_calls_a_function_is_refused(function: Any, protocol: int, tmp_path: Path) -> None:
    path = tmp_path / "evil.pkl"
    path.write_bytes(pickle.dumps({"experiment_state": Asks(function, f"touch {tmp_path}/ran")}, protocol))
    with raises_naming(DeepMindCheckpointError, "evil.pkl", f".{function.__name__}") as raised:
        read_deepmind_checkpoint(path)
    assert type(raised.value.__context__) is ForbiddenPickleError
    assert not (tmp_path / "ran").exists()


def test_damaged_pickles(tmp_path: Path) -> None:
    """Check that truncated, empty and unrelated files give a one-sentence error."""
    whole = (CHECKPOINTS / "byol_tiny_checkpoint.pkl").read_bytes()
    path = tmp_path / "broken.pkl"
    cut_off = [whole[:size] for size in (0, 1, 30, 1000, 100_000, len(whole) - 1)]
    for content in (*cut_off, b"version https://git-lfs.github.com/spec/v1\n"):
        path.write_bytes(content)
        with raises_naming(DeepMindCheckpointError, "broken.pkl") as raised:
            read_deepmind_checkpoint(path)
        assert type(raised.value.__context__) is PickleError
    path.write_bytes(pickle.dumps({"params": {}}))
    with raises_naming(DeepMindCheckpointError, "experiment_state", "online_params"):
        read_deepmind_checkpoint(path)


@pytest.mark.parametrize(
    ("parameters", "named"),
    [
        ({"mlp/~/linear": {"w": np.zeros((2, 2), "f4")}}, ["mlp/~/linear"]),
        ({"net/~/initial_conv": {"b": np.zeros(2, "f4")}}, ["net/~/initial_conv", "w"]),
        ({"net/~/initial_conv": {"w": np.zeros((2, 2), "f4")}}, ["w", 2, 4]),
        ({"net/~/initial_conv": {"w": np.zeros((2, 2, 2, 2), "i4")}}, []),
        ({"net/~/initial_conv": {"w": "weights"}}, ["w", 4]),
        ({"net/~/initial_conv": ["w"]}, []),
        (["net/~/initial_conv"], []),
        (None, []),
    ],
)
def test_checkpoints_of_other_networks(parameters: Any, named: list, tmp_path: Path) -> None:
    """Check that checkpoints of other networks give a one-sentence error."""

    def read(parameters: Any) -> dict[str, Tensor]:
        state = {"online_params": parameters, "online_state": {}}
        (tmp_path / "other.pkl").write_bytes(pickle.dumps({"experiment_state": state}, protocol=4))
        return read_deepmind_checkpoint(tmp_path / "other.pkl")

    assert list(read({"net/~/initial_conv": {"w": np.zeros((2, 2, 2, 2), "f4")}})) == ["conv1.weight"]
    with raises_naming(DeepMindCheckpointError, "other.pkl", "ResNet", *named):
        read(parameters)
