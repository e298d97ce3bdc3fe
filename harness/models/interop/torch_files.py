"""Read files of torch.save and safetensors files, without running their code.

`torch.load(weights_only=True)` reads the tensors. By itself, it would refuse a whole checkpoint for one object with
settings, so it is given a substitute for every class that the file names. Its newest versions also refuse the format
before torch 1.6, in which MoCo was released, and all refuse newer protocols of pickle, so such a file is repacked.
"""

import io
import pickle
import pickletools
import re
import warnings
import zipfile
from _compat_pickle import IMPORT_MAPPING, NAME_MAPPING
from collections import OrderedDict
from pathlib import Path
from typing import IO, Any, ClassVar, TypeGuard

import torch
from safetensors import SafetensorError
from torch import Tensor
from torch.serialization import MAGIC_NUMBER, safe_globals

from harness.core.errors import ConfigError
from harness.core.restricted_pickle import ForbiddenPickleError, RestrictedUnpickler
from harness.core.text import escape_controls
from harness.models.tensor_files import open_tensor_file

_ZIP_START = b"PK\x03\x04"
# Names by which a pickle would run programs or code. Safety does not rest on this list, because they would only get a
# substitute; but the user should learn that a file is an attack before opening it with another program.
_HOSTILE = re.compile(
    r"(.*\.)?(os|posix|nt|subprocess|sys|socket|shutil|runpy|pty|importlib|ctypes|webbrowser|_?pickle|marshal)\..*"
    r"|builtins\.(eval|exec|execfile|compile|open|__import__|breakpoint)|torch\.(serialization\.)?load"
)
_BYTES_PER_NUMBER = {
    "DoubleStorage": 8,
    "FloatStorage": 4,
    "HalfStorage": 2,
    "BFloat16Storage": 2,
    "LongStorage": 8,
    "IntStorage": 4,
    "ShortStorage": 2,
    "CharStorage": 1,
    "ByteStorage": 1,
    "BoolStorage": 1,
}
_OLDER_OPCODES = {
    "PROTO": pickle.PROTO + b"\x02",
    "SHORT_BINBYTES": pickle.NONE,
    "BINBYTES": pickle.NONE,
    "BINBYTES8": pickle.NONE,
    "BYTEARRAY8": pickle.NONE,
    "EMPTY_SET": pickle.EMPTY_LIST,
    "ADDITEMS": pickle.APPENDS,
    "FROZENSET": pickle.TUPLE,
    "NEWOBJ_EX": pickle.TUPLE2 + pickle.REDUCE,
}


def is_torch_file(start: bytes) -> bool:
    """Return whether a file whose first 32 bytes are `start` has one of the two formats of torch.save."""
    return start.startswith(_ZIP_START) or MAGIC_NUMBER.to_bytes(10, "little") in start


def is_safetensors_file(start: bytes) -> bool:
    """Return whether the first bytes of a file are the length of a header, and the beginning of its JSON."""
    return start[4:9] == b"\0\0\0\0{"


def read_checkpoint(path: Path) -> Any:
    """Return the content of a file of torch.save, with `Skipped` in place of the objects that torch does not build.

    Raises ConfigError if the file is damaged, or tries to run a program.
    """
    try:
        with path.open("rb") as file:
            is_archive = file.read(4) == _ZIP_START
            file.seek(0)
            return _load_archive(file if is_archive else _repack_as_archive(file))
    except ForbiddenPickleError as error:
        problem = f"{path} {escape_controls(error)}, which no checkpoint needs"
        raise ConfigError(problem, "refused, and none of its code was run") from None
    except pickle.UnpicklingError:
        problem = f"{path} contains objects that torch cannot read safely"
        raise ConfigError(problem, "save the model's state_dict() alone") from None
    except Exception as error:  # a damaged file can raise any exception
        problem = f"{path} is truncated or not a torch.save file ({type(error).__name__})"
        raise ConfigError(
            problem, "download it again"
        ) from error  # `retry_read` looks whether the storage is the cause


def read_state_dict(path: Path) -> dict[str, Tensor]:
    """Read a file of torch.save that holds nothing but named tensors."""
    state = read_checkpoint(path)
    if not is_state_dict(state):
        raise ConfigError(f"{path} is not a plain state dict (names to tensors); save the model's state_dict() alone")
    return state


def is_state_dict(value: Any) -> TypeGuard[dict[str, Tensor]]:
    return isinstance(value, dict) and all(isinstance(k, str) and is_dense_tensor(v) for k, v in value.items())


def is_dense_tensor(value: Any) -> bool:
    """Return whether a value is an ordinary tensor, and not one that is sparse, nested or without numbers."""
    return isinstance(value, Tensor) and value.layout == torch.strided and not value.is_nested and not value.is_meta


class Skipped:
    """Stands in for a class or function that a checkpoint names; each name gets a subclass.

    Attributes:
        name: Such as `argparse.Namespace`.
        container: The type that is built instead, once the file has added entries to such an object; torch adds
            them only to its own dictionaries and lists.
        is_tensor: Whether the file uses it as a subclass of Tensor.

    """

    name: ClassVar[str]
    container: ClassVar[type | None] = None
    is_tensor: ClassVar[bool] = False

    def __new__(cls, *_: Any) -> Any:
        if cls.container is not None:
            return cls.container()
        return super().__new__(cls)

    def __setstate__(self, _state: Any) -> None:
        """Drop the attributes."""

    def __setitem__(self, _key: Any, _value: Any) -> None:
        type(self).container = OrderedDict  # unlike a dict, it can take attributes too

    def extend(self, _items: Any) -> None:
        type(self).container = list


class _Survey(RestrictedUnpickler):
    """A first pass over a checkpoint's pickle that builds nothing and lists the substitutes it needs."""

    def __init__(self, file: IO[bytes]) -> None:
        special = {"builtins.getattr": self._find_attribute, "torch._tensor._rebuild_from_type_v2": _mark_tensor}
        super().__init__(file, special)
        self.storage_types: dict[str, str] = {}

    def find_class(self, module: str, name: str) -> Any:
        # Protocol 2 has the names of Python 2, of which torch translates only some.
        if (module, name) in NAME_MAPPING:
            modern = ".".join(NAME_MAPPING[module, name])
        else:
            modern = f"{IMPORT_MAPPING.get(module, module)}.{name}"
        if _HOSTILE.fullmatch(modern):
            raise ForbiddenPickleError(f"asks for {modern}")
        if modern not in self.substitutes:
            self.substitutes[modern] = type("Skipped", (Skipped,), {"name": modern})
        self.substitutes[f"{module}.{name}"] = self.substitutes[modern]
        return self.substitutes[modern]

    def persistent_load(self, reference: Any) -> Any:
        _, kind, key, *_ = reference
        self.storage_types[key] = kind.name.rpartition(".")[2]
        return kind

    def _find_attribute(self, owner: Any, name: str) -> Any:
        """Substitute for getattr, by which protocol 2 names a class inside another."""
        return self.find_class(getattr(owner, "name", ""), name)


def _mark_tensor(_rebuild: Any, kind: type[Skipped], *_: Any) -> None:
    kind.is_tensor = True


def _load_archive(file: IO[bytes]) -> Any:
    """Read the format since torch 1.6: a zip archive of FOLDER/data.pkl, and FOLDER/data/KEY for each storage."""
    with zipfile.ZipFile(file) as archive:
        if archive.testzip() is not None:  # torch does not compare the checksums
            raise zipfile.BadZipFile
        folder = archive.namelist()[0].partition("/")[0]
        if f"{folder}/constants.pkl" in archive.namelist():
            raise pickle.UnpicklingError("a whole model in TorchScript")
        content = archive.read(f"{folder}/data.pkl")
        if _has_newer_protocol(content):
            content = _lower_protocol(content)
            file = _replace_member(archive, f"{folder}/data.pkl", content)
    survey = _Survey(io.BytesIO(content))
    survey.load()
    # torch ignores the substitutes for names that it already allows
    allowed: list[Any] = []
    for name, substitute in survey.substitutes.items():
        if getattr(substitute, "is_tensor", False):
            allowed.append((Tensor, name))
        else:
            allowed.append((substitute, name))
    file.seek(0)
    with safe_globals(allowed), warnings.catch_warnings(action="ignore"):  # torch's warnings are for programmers
        return torch.load(file, map_location="cpu", weights_only=True, encoding="latin1")


def _repack_as_archive(file: IO[bytes]) -> IO[bytes]:
    """Convert the format before torch 1.6: five pickles, then the length and the numbers of each storage."""
    for _ in range(3):  # the magic number, the version, and facts about the system
        _Survey(file).load()
    start = file.tell()
    survey = _Survey(file)
    survey.load()
    end = file.tell()
    file.seek(start)
    content = file.read(end - start)
    keys = _Survey(file).load()
    if _has_newer_protocol(content):
        content = _lower_protocol(content)

    packed = io.BytesIO()
    with zipfile.ZipFile(packed, "w") as archive:
        archive.writestr("archive/version", "3")
        archive.writestr("archive/data.pkl", _shorten_storage_references(content))
        for key in keys:
            count = int.from_bytes(file.read(8), "little")
            size = count * _BYTES_PER_NUMBER[survey.storage_types[key]]
            archive.writestr(f"archive/data/{key}", file.read(size))  # torch notices if it is too short
    return packed


def _replace_member(archive: zipfile.ZipFile, name: str, content: bytes) -> IO[bytes]:
    packed = io.BytesIO()
    with zipfile.ZipFile(packed, "w") as copy:
        for member in archive.namelist():
            copy.writestr(member, content if member == name else archive.read(member))
    return packed


def _has_newer_protocol(content: bytes) -> bool:
    return content[:1] == pickle.PROTO and content[1] > 2


def _lower_protocol(content: bytes) -> bytes:
    """Write a pickle with the opcodes of protocol 2; bytes become None, and sets become lists or tuples."""
    opcodes = list(pickletools.genops(content))
    ends = [position for _, _, position in opcodes[1:]] + [len(content)]
    written: list[bytes | str] = []  # a text is encoded last, because it may turn out to name a class
    memo: list[str | None] = []  # texts are repeated where they are needed, for the same reason
    for (opcode, argument, start), end in zip(opcodes, ends, strict=True):
        if opcode.name.endswith(("UNICODE", "UNICODE8")):
            written.append(str(argument))
        elif opcode.name == "MEMOIZE" and isinstance(written[-1], str):
            memo.append(written[-1])
        elif opcode.name == "MEMOIZE":
            written.append(pickle.LONG_BINPUT + len(memo).to_bytes(4, "little"))
            memo.append(None)
        elif opcode.name.endswith("GET") and memo and (text := memo[int(str(argument))]) is not None:
            written.append(text)
        elif opcode.name == "STACK_GLOBAL":
            module, name = written[-2:]
            written[-2:] = [pickle.GLOBAL + f"{module!s}\n{name!s}\n".encode()]
        elif opcode.name != "FRAME":
            written.append(_OLDER_OPCODES.get(opcode.name, content[start:end]))
    return b"".join(map(_encode_opcode, written))


def _encode_opcode(opcode: bytes | str) -> bytes:
    if isinstance(opcode, bytes):
        return opcode
    text = opcode.encode(errors="surrogatepass")
    return pickle.BINUNICODE + len(text).to_bytes(4, "little") + text


def _shorten_storage_references(content: bytes) -> bytes:
    """Remove the None at the end of each tuple that refers to a storage, which only the older format has."""
    names, positions = [], []
    for opcode, _, position in pickletools.genops(content):
        if not opcode.name.endswith("PUT"):
            names.append(opcode.name)
            positions.append(position or 0)
    shortened = bytearray(content)
    for index in reversed(range(len(names))):
        if names[index : index + 3] == ["NONE", "TUPLE", "BINPERSID"]:
            del shortened[positions[index]]
    return bytes(shortened)


def read_safetensors(path: Path) -> dict[str, Tensor]:
    """Return the tensors of a safetensors file."""
    try:
        with open_tensor_file(path) as file:
            return {name: file.get_tensor(name) for name in file.keys()}  # noqa: SIM118  # `file` is not a mapping
    except SafetensorError as error:
        raise ConfigError(f"{path} is truncated or not a safetensors file ({error}); download it again") from None
