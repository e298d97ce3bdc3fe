"""Check that untrusted pickles run no code, and reach no memory but their own."""

import io
import os
import pickle
import struct
import subprocess
import tarfile
import zipfile
from pathlib import Path
from typing import Any

import numpy as np
import pytest
import torch

from harness.core.errors import ConfigError
from harness.core.restricted_pickle import NUMPY_SUBSTITUTES, ForbiddenPickleError, PickleError, read_pickle
from harness.models.interop.checkpoint_layouts import find_encoder
from harness.models.interop.deepmind_pickle import DeepMindCheckpointError, read_deepmind_checkpoint
from harness.models.interop.torch_files import read_checkpoint
from tests.support.messages import raises_naming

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
    path, ran = tmp_path / "evil.pkl", tmp_path / "ran"
    path.write_bytes(attacks(str(ran))[way])
    with pytest.raises(PickleError):
        read_pickle(path, NUMPY_SUBSTITUTES)
    with pytest.raises(DeepMindCheckpointError, match=r"evil\.pkl"):
        read_deepmind_checkpoint(path)
    assert not ran.exists()
    assert np.dtype("f4").itemsize == 4


def test_arrays_of_objects_are_refused(tmp_path: Path) -> None:
    """Check that arrays of objects, in which numpy would unpickle code, are refused."""
    path = tmp_path / "objects.pkl"
    path.write_bytes(pickle.dumps(np.array([Calls(os.system, f"touch {tmp_path}/ran")], dtype=object)))
    with pytest.raises(ForbiddenPickleError, match=r"\w+\.system"):
        read_pickle(path, NUMPY_SUBSTITUTES)
    errors = set()
    for other_type in (np.array([None, 1], dtype=object), np.arange(2)):  # numpy itself would refuse only the first
        path.write_bytes(pickle.dumps(other_type, protocol=4))
        with raises_naming(ValueError) as raised:
            read_pickle(path, NUMPY_SUBSTITUTES).numpy("f[248]")
        errors.add(str(raised.value))
    assert len(errors) == 1
    assert not (tmp_path / "ran").exists()


def array(shape: bytes, data: bytes = b"\x8e" + struct.pack("<Q", 4) + b"\0\0\x80?") -> bytes:
    """Return the pickle opcodes of a float32 array with the given shape and data."""
    kind = name("numpy", "dtype") + text("f4") + b"\x89\x88\x87R" + b"(K\x03" + text("<") + b"NNNJ\xff\xff\xff\xff"
    kind += b"J\xff\xff\xff\xffK\0tb"
    made = name("numpy.core.multiarray", "_reconstruct") + name("numpy", "ndarray") + b"K\0\x85C\x01b\x87R"
    return made + b"(K\x01" + shape + kind + b"\x89" + data + b"tb"


def test_no_array_of_objects_is_built_from_pointers(tmp_path: Path) -> None:
    path = tmp_path / "pointers.pkl"
    path.write_bytes(pickle.dumps(Calls(np.ndarray, (1,), np.dtype(object), b"\x41" * 8)))
    found = read_pickle(path, NUMPY_SUBSTITUTES)
    is_real = isinstance(found, np.ndarray)  # pytest would crash while it prints such an array
    assert not is_real


def test_the_shape_of_an_array_must_match_its_data(tmp_path: Path) -> None:
    path = tmp_path / "array.pkl"
    path.write_bytes(START + array(b"J\xff\xff\xff\x7f\x85") + STOP)
    with pytest.raises(ValueError, match="cannot reshape"):
        read_pickle(path, NUMPY_SUBSTITUTES).numpy("f4")
    path.write_bytes(START + array(b"K\x01\x85") + STOP)
    assert read_pickle(path, NUMPY_SUBSTITUTES).numpy("f4") == [1.0]


# --- torch's own files ---


def test_older_torch_files_run_no_code(tmp_path: Path) -> None:
    path, ran = tmp_path / "evil.pth", tmp_path / "ran"
    evil = {"w": Calls(os.system, f"touch {ran}")}
    torch.save(evil, path, _use_new_zipfile_serialization=False)
    with pytest.raises(ConfigError, match=r"\w+\.system"):
        read_checkpoint(path)
    with tarfile.open(path, "w") as tar:
        for member in ("sys_info", "pickle", "storages", "tensors"):
            content = pickle.dumps(evil)
            info = tarfile.TarInfo(member)
            info.size = len(content)
            tar.addfile(info, io.BytesIO(content))
    with raises_naming(ConfigError, path):
        read_checkpoint(path)
    assert not ran.exists()


def write_archive(path: Path, content: bytes, storage: bytes = b"\0" * 4) -> Path:
    """Write a file in torch's zip format with this pickle and one storage."""
    with zipfile.ZipFile(path, "w") as archive:
        archive.writestr("archive/data.pkl", content)
        archive.writestr("archive/data/0", storage)
        archive.writestr("archive/version", "3")
    return path


@pytest.mark.parametrize("function", [os.system, eval, exec, subprocess.check_output, subprocess.Popen, __import__])
def test_a_checkpoint_that_runs_a_program_is_refused(function: Any, tmp_path: Path) -> None:
    """Check that an attack is named as one, even inside an object that is skipped and beside usable tensors."""
    path = tmp_path / "evil.ckpt"
    torch.save({"w": torch.ones(1), "settings": Calls(Path, Calls(function, f"touch {tmp_path}/ran"))}, path)
    with raises_naming(ConfigError, path, f".{function.__name__}") as raised:
        read_checkpoint(path)
    assert isinstance(raised.value.__context__, ForbiddenPickleError)
    assert not (tmp_path / "ran").exists()


@pytest.mark.parametrize("attack", list(attacks("x")))
def test_no_attack_succeeds_in_a_checkpoint(attack: str, tmp_path: Path) -> None:
    path = write_archive(tmp_path / "evil.ckpt", attacks(str(tmp_path / "ran"))[attack])
    with pytest.raises(ConfigError):
        find_encoder(read_checkpoint(path))
    assert not (tmp_path / "ran").exists()


def test_a_function_that_is_not_known_as_hostile_writes_nothing(tmp_path: Path) -> None:
    written = str(tmp_path / "written.npy")
    calls = [Calls(np.save, written, [1]), Calls(torch.save, 1, written), Calls(io.FileIO, written, "w")]
    torch.save({"w": torch.ones(1), "calls": calls}, tmp_path / "evil.ckpt")
    assert read_checkpoint(tmp_path / "evil.ckpt")["w"].tolist() == [1]
    assert not Path(written).exists()


def test_a_tensor_cannot_reach_beyond_its_bytes(tmp_path: Path) -> None:
    path = tmp_path / "forged.pth"
    torch.save(torch.zeros(9), path)
    with zipfile.ZipFile(path) as archive:
        nine = archive.read("forged/data.pkl")
    assert read_checkpoint(write_archive(path, nine, bytes(36))).tolist() == [0] * 9
    nine_of_one = nine.replace(b"K\x09", b"K\x01", 1)  # the length of the storage comes before that of the tensor
    for content in (nine, nine_of_one):
        with raises_naming(ConfigError, path) as raised:
            read_checkpoint(write_archive(path, content, bytes(4)))
        assert raised.value.__cause__, "only damage is reported with its cause"


def test_the_search_for_an_encoder_ends(tmp_path: Path) -> None:
    """Check a checkpoint that contains itself, and one in which 2**80 paths lead to the same tensor."""
    circle: dict[str, Any] = {"w": torch.ones(1)}
    circle["again"] = doubled = circle
    for _ in range(80):
        doubled = {"a": doubled, "b": doubled}
    torch.save(doubled, tmp_path / "maze.pth")
    with raises_naming(ConfigError, "a." * 80 + "w"):
        find_encoder(read_checkpoint(tmp_path / "maze.pth"))
