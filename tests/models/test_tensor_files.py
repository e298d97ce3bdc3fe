"""Check that damaged safetensors files of this project are refused."""

from contextlib import suppress
from pathlib import Path

import torch
from safetensors.torch import save_file

from harness.core.errors import DataError
from harness.models.tensor_files import load_tensors, save_tensors, tensors_sha256
from tests.support.messages import raises_naming


def test_a_file_with_a_changed_bit_is_refused(tmp_path: Path) -> None:
    tensors = {"weight": torch.arange(64.0), "count": torch.tensor(3)}
    path = tmp_path / "encoder.safetensors"
    save_tensors(path, tensors)
    whole = path.read_bytes()
    refused = 0
    for place in range(len(whole)):
        path.write_bytes(whole[:place] + bytes([whole[place] ^ 1 << place % 8]) + whole[place + 1 :])
        found = None
        with suppress(DataError):
            found = load_tensors(path, "")
        refused += found is None
        assert found is None or tensors_sha256(found) == tensors_sha256(tensors), f"bit {place % 8} of byte {place}"
    assert refused >= 64 * 4
    path.write_bytes(whole[:-1] + b"x")
    with raises_naming(DataError, path, "train it again") as raised:
        load_tensors(path, "train it again")
    assert raised.value.__context__ is None, "safetensors reads the file, so only its hash shows the change"


def test_a_file_without_a_hash_needs_one_from_the_caller(tmp_path: Path) -> None:
    tensors = {"weight": torch.arange(8.0)}
    path = tmp_path / "encoder.safetensors"
    save_file(tensors, path)
    with raises_naming(DataError, path, "train it again"):
        load_tensors(path, "train it again")
    assert torch.equal(load_tensors(path, "", tensors_sha256(tensors))["weight"], tensors["weight"])
    with raises_naming(DataError, path):
        load_tensors(path, "", "0" * 64)


def test_a_network_with_a_layer_under_two_names_is_saved(tmp_path: Path) -> None:
    trained, loaded = (torch.nn.Sequential(*2 * [torch.nn.Linear(3, 3)]) for _ in range(2))
    save_tensors(tmp_path / "tied.safetensors", trained.state_dict())
    loaded.load_state_dict(load_tensors(tmp_path / "tied.safetensors", ""))
    torch.testing.assert_close(loaded.state_dict(), trained.state_dict(), rtol=0, atol=0)
