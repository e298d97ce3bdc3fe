"""Check that untrusted pickles run no code and cannot fill the memory."""

from __future__ import annotations

import io
import os
import pickle
import struct
import subprocess
import tarfile
import tempfile
import tracemalloc
import zipfile
from pathlib import Path
from typing import Any

import numpy as np
import pytest
import torch
from hypothesis import given
from hypothesis import strategies as st

from harness.core import restricted_pickle
from harness.core.errors import ConfigError
from harness.core.restricted_pickle import NUMPY_SUBSTITUTES, ForbiddenPickleError, PickleError, read_pickle
from harness.interop.checkpoint_layouts import find_encoder
from harness.interop.deepmind_pickle import DeepMindCheckpointError, read_deepmind_checkpoint
from harness.interop.torch_files import read_checkpoint

START, STOP = b"\x80\x04", b"."


def name(module: str, attribute: str) -> bytes:
    """Return the pickle opcodes that push a global, such as a function, onto the stack (protocol 4)."""
    texts = (b"\x8c" + bytes([len(text)]) + text.encode() for text in (module, attribute))
    return b"".join(texts) + b"\x93"


def text(value: str) -> bytes:
    return b"\x8c" + bytes([len(value)]) + value.encode()


class Calls:
    """An object whose pickle calls a function when it is loaded."""

    def __init__(self, function: Any, *arguments: Any) -> None:
        self.call = function, arguments

    def __reduce__(self) -> Any:
        return self.call


def attacks(ran: str) -> dict[str, bytes]:
    """Return pickles that try to run a command in different ways; each would create the file `ran`."""
    command = f"touch {ran}"
    system = name("os", "system") + text(command) + b"\x85R"
    through_getattr = name("builtins", "getattr") + name("os", "path") + text("os") + b"\x86R"
    return {
        "reduce": START + system + STOP,
        "reduce, protocol 0": pickle.dumps(Calls(os.system, command), protocol=0),
        "the object opcode": b"(" + name("os", "system") + text(command) + b"o.",
        "the instance opcode": b"(S'" + command.encode() + b"'\nios\nsystem\n.",
        "a new object with keywords": START + name("os", "system") + text(command) + b"\x85}\x92" + STOP,
        "a dotted name": START + name("numpy", "os.system") + text(command) + b"\x85R" + STOP,
        "a name within a name": START + b"\x8c\x05numpy\x8c\x07ndarray\x93" + name("numpy", "__builtins__") + STOP,
        "getattr": START + through_getattr + STOP,
        "eval": pickle.dumps(Calls(eval, f"open({ran!r}, 'w')")),
        "a list's own load": START + name("numpy", "load") + text("x.npy") + b"\x85R" + STOP,
        "an extension of copyreg": START + b"\x82\x01" + STOP,
        "a persistent name": START + b"Pos.system\n" + STOP,
        "copyreg itself": pickle.dumps(Calls(__import__("copyreg").add_extension, "os", "system", 1)),
        "other codecs": START + name("_codecs", "decode") + text("x") + text("rot13") + b"\x86R" + STOP,
        "a module's attributes": START + name("numpy", "ndarray") + b"}" + text("shape") + text("x") + b"sb" + STOP,
        "attributes of what is admitted": START + name("numpy", "dtype") + b"N}" + text("__new__") + b"Ns\x86b" + STOP,
        "bytes outside the file": START + b"\x97" + STOP,
    }


@pytest.mark.parametrize("way", list(attacks("x")))
def test_no_pickle_runs_code(way: str, tmp_path: Path) -> None:
    """Check that no pickle runs code, whether it is read as a checkpoint of DeepMind or as a batch of CIFAR."""
    path, ran = tmp_path / "evil.pkl", tmp_path / "ran"
    path.write_bytes(attacks(str(ran))[way])
    with pytest.raises(PickleError, match=r"asks for|uses|sets the state"):
        read_pickle(path, NUMPY_SUBSTITUTES)
    with pytest.raises(DeepMindCheckpointError, match="refused, and none of its code was run"):
        read_deepmind_checkpoint(path)
    assert not ran.exists()
    assert np.dtype("f4").itemsize == 4


def test_arrays_of_objects_are_refused(tmp_path: Path) -> None:
    """Check that arrays of objects, in which numpy would unpickle code, are refused."""
    path = tmp_path / "objects.pkl"
    path.write_bytes(pickle.dumps(np.array([Calls(os.system, f"touch {tmp_path}/ran")], dtype=object)))
    with pytest.raises(ForbiddenPickleError, match=r"asks for \w+\.system"):
        read_pickle(path, NUMPY_SUBSTITUTES)
    path.write_bytes(pickle.dumps(np.array([None, 1], dtype=object), protocol=4))
    with pytest.raises(ValueError, match="an array has the wrong type"):
        read_pickle(path, NUMPY_SUBSTITUTES).numpy("f[248]")
    assert not (tmp_path / "ran").exists()


def array(shape: bytes, data: bytes = b"\x8e" + struct.pack("<Q", 4) + b"\0\0\x80?") -> bytes:
    """Return the pickle opcodes of a float32 array with the given shape and data."""
    kind = name("numpy", "dtype") + text("f4") + b"\x89\x88\x87R" + b"(K\x03" + text("<") + b"NNNJ\xff\xff\xff\xff"
    kind += b"J\xff\xff\xff\xffK\0tb"
    made = name("numpy.core.multiarray", "_reconstruct") + name("numpy", "ndarray") + b"K\0\x85C\x01b\x87R"
    return made + b"(K\x01" + shape + kind + b"\x89" + data + b"tb"


BOMBS = {
    "text of an exabyte": START + b"\x8d" + struct.pack("<Q", 1 << 60) + b"x" + STOP,
    "bytes of an exabyte": START + b"\x8e" + struct.pack("<Q", 1 << 60) + b"x" + STOP,
    "a buffer of an exabyte": START + b"\x96" + struct.pack("<Q", 1 << 60) + b"x" + STOP,
    "a number of two gigabytes": START + b"\x8b\xff\xff\xff\x7f\x01" + STOP,
    "a frame of an exabyte": START + b"\x95" + struct.pack("<Q", 1 << 60) + STOP,
    "a million empty dictionaries": START + b"}" * 1_000_000 + STOP,
    "a key that nests too deeply to be hashed": START + b"})" + b"\x85" * 90_000 + b"Ns" + STOP,
    "a key whose hash takes for ever": START
    + b"})"
    + b"".join(b"\x94h" + bytes([place]) + b"\x86" for place in range(80))  # each pair contains the previous pair twice
    + b"Ns"
    + STOP,
    "a set of what nests too deeply": START + b"\x8f()" + b"\x85" * 90_000 + b"\x90" + STOP,
    "the same text encoded again and again": START
    + name("_codecs", "encode")
    + b"\x94X"
    + struct.pack("<I", 1_000_000)
    + b"x" * 1_000_000
    + b"\x94"
    + text("latin1")
    + b"\x94"
    + b"h\0h\x01h\x02\x86R" * 1000
    + STOP,
}


@pytest.mark.variants
@pytest.mark.parametrize("bomb", list(BOMBS))
def test_small_pickles_take_little_memory(bomb: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that small pickles are refused if Python's own reader would allocate gigabytes or crash."""
    monkeypatch.setattr(restricted_pickle, "MAX_OPERATIONS", 100_000)
    path = tmp_path / "bomb.pkl"
    path.write_bytes(BOMBS[bomb])
    tracemalloc.start()
    try:
        with pytest.raises(PickleError):
            read_pickle(path, NUMPY_SUBSTITUTES)
        assert tracemalloc.get_traced_memory()[1] < 50e6
    finally:
        tracemalloc.stop()


def test_a_large_memo_index_takes_no_memory(tmp_path: Path) -> None:
    """Check that a large memo index in a pickle takes no memory; Python's reader in C would allocate 34 GB."""
    path = tmp_path / "memo.pkl"
    path.write_bytes(START + b"Nr\xff\xff\xff\x7f" + STOP)
    tracemalloc.start()
    try:
        assert read_pickle(path, NUMPY_SUBSTITUTES) is None
        assert tracemalloc.get_traced_memory()[1] < 1e6
    finally:
        tracemalloc.stop()


def test_the_shape_of_an_array_must_match_its_data(tmp_path: Path) -> None:
    """Check that an array's shape must match its data, and that a file cannot use the same data in too many arrays."""
    path = tmp_path / "array.pkl"
    path.write_bytes(START + array(b"J\xff\xff\xff\x7f\x85") + STOP)
    with pytest.raises(ValueError, match="cannot reshape"):
        read_pickle(path, NUMPY_SUBSTITUTES).numpy("f4")
    path.write_bytes(START + array(b"K\x01\x85") + STOP)
    one = read_pickle(path, NUMPY_SUBSTITUTES)
    assert one.numpy("f4") == [1.0]
    with pytest.raises(PickleError, match="repeats the same data too often"):
        [one.numpy("f4") for _ in range(path.stat().st_size)]


@given(st.binary(max_size=40), st.sampled_from([b"", START, START + name("numpy", "dtype")]))
def test_random_bytes_are_data_or_refused(content: bytes, start: bytes) -> None:
    """Check that random bytes are either read as data or refused with PickleError."""
    with tempfile.TemporaryDirectory() as folder:
        path = Path(folder) / "nonsense.pkl"
        path.write_bytes(start + content)
        try:
            found = read_pickle(path, NUMPY_SUBSTITUTES)
        except PickleError:
            return
    assert not callable(found)
    assert type(found).__module__ in ("builtins", "harness.core.restricted_pickle")


def test_plain_data_is_read_like_pickle_reads_it(tmp_path: Path) -> None:
    """Check that plain values are read as by Python's own reader, for every type and every pickle protocol."""
    data = {"a": [1, -1, 1 << 40, 1 << 200, 1.5, None, True, False], b"b": ("x", "ä" * 300, b"y" * 300, (), [], {})}
    data["again"] = data["a"]
    path = tmp_path / "plain.pkl"
    for protocol in range(6):
        path.write_bytes(pickle.dumps(data, protocol=protocol))
        found = read_pickle(path, NUMPY_SUBSTITUTES)
        assert found == data
        assert found["again"] is found["a"]


# --- torch's own files ---


def test_older_torch_files_run_no_code(tmp_path: Path) -> None:
    """Check that reading files in torch.save's two older formats runs no code."""
    path, ran = tmp_path / "evil.pth", tmp_path / "ran"
    evil = {"w": Calls(os.system, f"touch {ran}")}
    torch.save(evil, path, _use_new_zipfile_serialization=False)
    with pytest.raises(ConfigError, match=r"asks for \w+\.system, which no checkpoint needs; refused"):
        read_checkpoint(path)
    with tarfile.open(path, "w") as tar:
        for member in ("sys_info", "pickle", "storages", "tensors"):
            content = pickle.dumps(evil)
            info = tarfile.TarInfo(member)
            info.size = len(content)
            tar.addfile(info, io.BytesIO(content))
    with pytest.raises(ConfigError, match=r"refused|not a file of torch\.save"):
        read_checkpoint(path)
    assert not ran.exists()


def test_small_torch_files_take_little_memory(tmp_path: Path) -> None:
    """Check that small torch files cannot claim terabytes through expanded views or sparse tensors."""
    path = tmp_path / "bomb.pth"
    torch.save({"conv1.weight": torch.zeros(1).expand(1 << 40)}, path)
    with pytest.raises(ConfigError, match="claims more numbers than it holds"):
        read_checkpoint(path)
    with torch.sparse.check_sparse_tensor_invariants():
        torch.save({"w": torch.sparse_coo_tensor([[0]], [1.0], (1 << 40,))}, path)
    with pytest.raises(ConfigError, match=r"the keys w \(torch._utils._rebuild_sparse_tensor\) without named tensors"):
        find_encoder(read_checkpoint(path))
    shared = torch.zeros(1000)
    torch.save({f"layer1.{block}.conv1.weight": shared for block in range(100)}, path)
    with pytest.raises(ConfigError, match="claims more numbers than it holds"):
        find_encoder(read_checkpoint(path))


def write_archive(path: Path, content: bytes, storage: bytes = b"\0" * 4) -> Path:
    """Write a file in torch's zip format with this pickle and one storage, both compressed."""
    with zipfile.ZipFile(path, "w", zipfile.ZIP_DEFLATED) as archive:
        archive.writestr("archive/data.pkl", content)
        archive.writestr("archive/data/0", storage)
        archive.writestr("archive/filler", os.urandom(min(len(content), 2_000_000)))
    return path


@pytest.mark.parametrize("function", [os.system, eval, exec, subprocess.check_output, subprocess.Popen, __import__])
def test_a_checkpoint_that_runs_a_program_is_refused(function: Any, tmp_path: Path) -> None:
    """Check that an attack is named as one, even inside an object that is skipped and beside usable tensors."""
    path = tmp_path / "evil.ckpt"
    torch.save({"w": torch.ones(1), "settings": Calls(Path, Calls(function, f"touch {tmp_path}/ran"))}, path)
    with pytest.raises(
        ConfigError, match=rf"evil\.ckpt asks for \w+\.{function.__name__}, .* none of its code was run$"
    ):
        read_checkpoint(path)
    assert not (tmp_path / "ran").exists()


@pytest.mark.parametrize("attack", [*attacks("x"), *BOMBS])
def test_no_attack_succeeds_in_a_checkpoint(attack: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that the reader that skips objects runs no code and takes little memory either."""
    monkeypatch.setattr(restricted_pickle, "MAX_OPERATIONS", 20_000)
    path = write_archive(tmp_path / "evil.ckpt", (attacks(str(tmp_path / "ran")) | BOMBS)[attack])
    tracemalloc.start()
    try:
        with pytest.raises(ConfigError):
            find_encoder(read_checkpoint(path))
        assert tracemalloc.get_traced_memory()[1] < 50e6
    finally:
        tracemalloc.stop()
    assert not (tmp_path / "ran").exists()


def tensor(stored: int, shown: int) -> bytes:
    """Return a pickle of a tensor of `shown` floats, in a storage that declares `stored` floats."""
    count, length = (pickle.dumps(number, protocol=2)[2:-1] for number in (stored, shown))
    storage = b"(" + text("storage") + name("torch", "FloatStorage") + text("0") + text("cpu") + count + b"tQ"
    return START + name("torch._utils", "_rebuild_tensor_v2") + b"(" + storage + b"K\0" + length + b"\x85K\1\x85tR."


def test_a_tensor_cannot_reach_beyond_its_bytes(tmp_path: Path) -> None:
    """Check that a tensor can neither show foreign memory, nor allocate or unpack more than its file's size."""
    path = tmp_path / "forged.pth"
    assert read_checkpoint(write_archive(path, tensor(1, 1))).tolist() == [0]
    for stored, shown, size in ((1, 9, 4), (9, 9, 4), (1 << 40, 1, 4), (1, 1, 4_000_000), (1_000_000, 1, 4_000_000)):
        with pytest.raises(ConfigError, match="is truncated or not a file"):
            read_checkpoint(write_archive(path, tensor(stored, shown), b"\0" * size))


def test_the_search_for_an_encoder_ends(tmp_path: Path) -> None:
    """Check a checkpoint that contains itself, and one in which 2**80 paths lead to the same tensor."""
    circle: dict[str, Any] = {"w": torch.ones(1)}
    circle["again"] = doubled = circle
    for _ in range(80):
        doubled = {"a": doubled, "b": doubled}
    torch.save(doubled, tmp_path / "maze.pth")
    with pytest.raises(ConfigError, match=r"holds no ResNet or ViT, but the tensors (a\.){80}w;"):
        find_encoder(read_checkpoint(tmp_path / "maze.pth"))


def test_keys_with_one_hash_are_refused(tmp_path: Path) -> None:
    """Check that keys cannot be numbers that all have the same hash, which would make reading take quadratic time."""
    path = tmp_path / "collisions.pkl"
    path.write_bytes(pickle.dumps({number * (2**61 - 1): None for number in range(100)}))
    with pytest.raises(PickleError, match="has a key that is neither"):
        read_pickle(path, NUMPY_SUBSTITUTES)
