"""Check that weights in torch and safetensors files give torchvision's outputs, and that damage is reported."""

from __future__ import annotations

import os
from collections import OrderedDict
from pathlib import Path
from typing import Any

import pytest
import torch
import torchvision
from safetensors.torch import save_file
from torch import nn

from harness.core.errors import ConfigError
from harness.interop.conventions import TORCH_CONVENTIONS
from harness.interop.infer_architecture import build_imported_encoder, match_resnet
from harness.interop.torch_files import read_safetensors, read_state_dict


@pytest.mark.parametrize(("encoder", "form"), [("resnet18", "safetensors"), ("resnet50", "pth")])
def test_torchvisions_weights_give_its_outputs(encoder: str, form: str, tmp_path: Path) -> None:
    """Check that our encoders give torchvision's features if they load its weights, from either file format."""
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
        tensors, conventions = read_safetensors(path)
        assert conventions == TORCH_CONVENTIONS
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


def test_damaged_torch_and_safetensors_files(tmp_path: Path) -> None:
    """Check that truncated, malicious and unrelated torch and safetensors files give a one-sentence error."""
    whole, path = tmp_path / "whole.pth", tmp_path / "broken.pth"
    torch.save(OrderedDict(w=torch.zeros(1000)), whole)
    for size in (0, 10, 2000):
        path.write_bytes(whole.read_bytes()[:size])
        with pytest.raises(ConfigError, match=r"broken\.pth is truncated or not a file of torch\.save"):
            read_state_dict(path)
        as_safetensors = path.with_suffix(".safetensors")
        as_safetensors.write_bytes(whole.read_bytes()[:size])
        with pytest.raises(ConfigError, match=r"broken\.safetensors is truncated or not a safetensors file"):
            read_safetensors(as_safetensors)
    torch.save({"w": Asks(os.system, f"touch {tmp_path}/ran")}, path)
    with pytest.raises(ConfigError, match=rf"broken\.pth asks for {os.name}\.system, which is not a tensor; refused"):
        read_state_dict(path)
    assert not (tmp_path / "ran").exists()
    for odd in ([torch.zeros(1)], {"epoch": 3, "state_dict": {}}, {1: torch.zeros(1)}):
        torch.save(odd, path)
        with pytest.raises(ConfigError, match="is not a plain state dict"):
            read_state_dict(path)
    save_file({"w": torch.zeros(1)}, as_safetensors, {"padding": "reflect", "format": "pt"})
    with pytest.raises(ConfigError, match=r"broken\.safetensors: its metadata: padding: .*same_pool.*'reflect'"):
        read_safetensors(as_safetensors)
