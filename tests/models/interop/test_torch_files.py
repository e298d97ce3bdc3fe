"""Check that weights in torch and safetensors files give torchvision's outputs, and that damage is reported."""

import os
import pickle
import sys
import zipfile
from argparse import Namespace
from collections import OrderedDict, defaultdict, deque
from http import HTTPStatus
from pathlib import Path
from typing import Any

import numpy as np
import pytest
import torch
import torchvision
from safetensors.torch import save_file
from torch import nn

from harness.core.errors import ConfigError
from harness.models.interop.resnets import build_imported_encoder, match_resnet
from harness.models.interop.torch_files import Skipped, read_checkpoint, read_safetensors, read_state_dict
from tests.support.messages import mentions, raises_naming

pytestmark = pytest.mark.slow


@pytest.mark.parametrize(
    ("encoder", "form"),
    [("resnet18", "safetensors"), ("resnet18", "pth"), pytest.param("resnet50", "pth", marks=pytest.mark.soak)],
)
def test_torchvisions_weights_give_its_outputs(encoder: str, form: str, tmp_path: Path) -> None:
    theirs = torchvision.models.get_model(encoder, weights=None)
    with torch.no_grad():
        for name, buffer in theirs.named_buffers():  # random values, to test that buffers are copied
            if name.endswith("running_mean"):
                buffer.normal_(0, 0.1)
            elif name.endswith("running_var"):
                buffer.uniform_(0.8, 1.2)
    path = tmp_path / f"weights.{form}"
    if form == "pth":
        torch.save(theirs.state_dict(keep_vars=True), path)  # some files contain torch's Parameter objects
        tensors = read_state_dict(path)
    else:
        save_file(theirs.state_dict(), path)
        tensors = read_safetensors(path)
    name, width, state = match_resnet(tensors)
    assert (name, width) == (encoder, 1)
    with torch.device("meta"):  # avoids drawing initial weights, which would take most of the time
        ours = build_imported_encoder(name, width)
    ours.load_state_dict(state, assign=True)
    theirs.fc = nn.Identity()
    x = torch.randn(2, 3, 64, 64, dtype=torch.float64)
    with torch.no_grad():
        torch.testing.assert_close(ours.double().eval()(x), theirs.double().eval()(x), rtol=1e-10, atol=1e-10)


class Asks:
    """An object whose pickle calls a function when it is loaded."""

    def __init__(self, function: Any, *arguments: Any) -> None:
        self.call = function, arguments

    def __reduce__(self) -> Any:
        return self.call


class Weights(torch.Tensor):
    pass


class Settings(dict[str, Any]):
    """Like Lightning's AttributeDict, or EasyDict."""

    class Inner:
        pass


def is_skipped(value: Any) -> bool:
    return isinstance(value, Skipped) or (isinstance(value, type) and issubclass(value, Skipped))


def assert_refused_as_damaged(path: Path) -> None:
    """Check for the error about damage, which unlike the refusal of a file's content has a cause, and names it."""
    with pytest.raises(ConfigError) as raised:
        read_checkpoint(path)
    assert raised.value.__cause__ is not None
    assert mentions(raised.value, path, type(raised.value.__cause__).__name__)


FORMATS = pytest.mark.parametrize("zipped", [True, False], ids=["zip", "before 1.6"])


@FORMATS
def test_tensors_are_read_as_they_were_saved(zipped: bool, tmp_path: Path) -> None:
    numbers = torch.arange(24.0).reshape(2, 3, 4)
    kinds = (
        torch.float64,
        torch.float16,
        torch.bfloat16,
        torch.int64,
        torch.int32,
        torch.int8,
        torch.uint8,
        torch.bool,
    )
    labelled = torch.ones(2)
    labelled.label = Namespace()
    saved = {str(kind): numbers.to(kind) for kind in kinds} | {
        "whole": numbers,
        "view": numbers[1, 1:, ::2].T,
        "scalar": torch.tensor(3),
        "empty": torch.zeros(0, 3),
        "parameter": nn.Parameter(numbers + 1),
        "with an attribute": labelled,
        "of a subclass": numbers.as_subclass(Weights),
    }
    torch.save(OrderedDict(saved), tmp_path / "x", _use_new_zipfile_serialization=zipped)
    torch.testing.assert_close(read_checkpoint(tmp_path / "x"), saved, rtol=0, atol=0)


@FORMATS
@pytest.mark.parametrize("protocol", [2, 3, 4, 5])
def test_other_objects_are_skipped_without_being_built(zipped: bool, protocol: int, tmp_path: Path) -> None:
    """Check that settings and other objects do not hinder the reading, and that no function of theirs is called."""
    objects = {
        "arguments": Namespace(lr=0.1, layers={1, 2}, frozen=frozenset([3]), by_shape={(1, 2): 3, None: 4}),
        "path": tmp_path,
        "array": np.arange(3),
        "best": np.float64(0.5),
        "member of an enum": HTTPStatus.OK,
        "of an inner class": Settings.Inner(),
        "call": Asks(Path.touch, tmp_path / "ran"),
    }
    if zipped:
        objects["network"] = nn.Linear(1, 1)
    settings = Settings(lr=0.1)
    vars(settings).update(settings)
    plain = {
        "epoch": 3,
        "groups": [{"lr": 0.5, "betas": (0.9, None)}],
        "counts": defaultdict(list, a=[1], b=[2]),
        "settings": settings,
    }
    path = tmp_path / "last.ckpt"
    saved = objects | plain | {"w": torch.ones(2), "losses": deque([1, 2])}
    torch.save(saved, path, pickle_protocol=protocol, _use_new_zipfile_serialization=zipped)
    modules = set(sys.modules)
    found = read_checkpoint(path)
    assert {name for name in set(sys.modules) - modules if not name.startswith("encodings")} == set()
    assert found["arguments"].name == "argparse.Namespace"
    assert {name for name, value in found.items() if is_skipped(value)} == set(objects)
    assert found["losses"] == [1, 2]
    assert {name: found[name] for name in plain} == plain
    assert found["w"].tolist() == [1, 1]
    assert not (tmp_path / "ran").exists()


@FORMATS
def test_a_file_that_is_cut_anywhere_is_refused(zipped: bool, tmp_path: Path) -> None:
    """Check that no truncated file gives tensors, whose missing numbers would be whatever was in the memory."""
    path = tmp_path / "cut.ckpt"
    torch.save({"a": torch.ones(9), "b": torch.ones(9)}, path, _use_new_zipfile_serialization=zipped)
    whole = path.read_bytes()
    for size in range(len(whole) - 1, 0, -7):
        path.write_bytes(whole[:size])
        assert_refused_as_damaged(path)


def test_a_changed_weight_is_noticed(tmp_path: Path) -> None:
    path = tmp_path / "changed.pth"
    weights = torch.full([9], 7.0)
    torch.save({"w": weights}, path)
    path.write_bytes(path.read_bytes().replace(weights.numpy().tobytes(), bytes(weights.nbytes)))
    assert_refused_as_damaged(path)


def test_torchscript_is_not_called_damage(tmp_path: Path) -> None:
    torch.save({}, tmp_path / "x.pt")
    with zipfile.ZipFile(tmp_path / "x.pt", "a") as archive:
        archive.writestr("x/constants.pkl", pickle.dumps(()))
    with raises_naming(ConfigError, "x.pt", "state_dict"):
        read_checkpoint(tmp_path / "x.pt")


def test_substitutes_do_not_outlive_the_reading(tmp_path: Path) -> None:
    torch.save({"settings": Settings.Inner()}, tmp_path / "x.pth")
    read_checkpoint(tmp_path / "x.pth")
    with pytest.raises(pickle.UnpicklingError):
        torch.load(tmp_path / "x.pth", weights_only=True)


def test_damaged_torch_and_safetensors_files(tmp_path: Path) -> None:
    whole = tmp_path / "whole.pth"
    path = tmp_path / "broken.pth"
    torch.save(OrderedDict(w=torch.zeros(1000)), whole)
    for size in (0, 10, 2000):
        path.write_bytes(whole.read_bytes()[:size])
        assert_refused_as_damaged(path)
        as_safetensors = path.with_suffix(".safetensors")
        as_safetensors.write_bytes(whole.read_bytes()[:size])
        with raises_naming(ConfigError, "broken.safetensors", "deserializing header"):
            read_safetensors(as_safetensors)
    torch.save({"w": Asks(os.system, f"touch {tmp_path}/ran")}, path)
    with raises_naming(ConfigError, "broken.pth", f"{os.name}.system"):
        read_checkpoint(path)
    assert not (tmp_path / "ran").exists()
    for odd in ([torch.zeros(1)], {"epoch": 3, "state_dict": {}}, {1: torch.zeros(1)}):
        torch.save(odd, path)
        read_checkpoint(path)
        with raises_naming(ConfigError, "broken.pth", "state_dict"):
            read_state_dict(path)
