"""Read files of torch.save and safetensors files, without running their code.

A file of torch.save is a pickle whose tensors are views of storages; the numbers of the storages lie outside of the
pickle. Since torch 1.6, pickle and storages are members of a zip archive. Before, they followed each other in one
stream. torch's own restricted reader is not used: it refuses a whole checkpoint for one object with settings, limits
neither time nor memory, and no longer reads the older format.
"""

from __future__ import annotations

import io
import json
import mmap
import re
import zipfile
import zlib
from collections.abc import Collection
from math import prod
from pathlib import Path
from typing import Any

import torch
from safetensors import SafetensorError
from torch import Tensor
from torch.serialization import MAGIC_NUMBER

from harness.core.errors import ConfigError
from harness.core.from_dict import StructureError, from_dict
from harness.core.redaction import escape_controls
from harness.core.restricted_pickle import (
    ByteBudget,
    ForbiddenPickleError,
    PickleError,
    Skipped,
    Substitute,
    build_dictionary,
    skim_pickle,
)
from harness.interop.conventions import EncoderConventions
from harness.models.tensor_files import open_tensor_file

INFLATED = "claims more numbers than it holds; save the model's state_dict() alone"
_ZIP_START = b"PK\x03\x04"
_MAX_DIMENSIONS = 16
_STORAGE_TYPES = {
    "Double": torch.float64,
    "Float": torch.float32,
    "Half": torch.float16,
    "BFloat16": torch.bfloat16,
    "Long": torch.int64,
    "Int": torch.int32,
    "Short": torch.int16,
    "Char": torch.int8,
    "Byte": torch.uint8,
    "Bool": torch.bool,
}
# what zipfile and torch raise for damaged archives and for views that do not fit their storage
_DAMAGE = (ValueError, LookupError, TypeError, ArithmeticError, RuntimeError, EOFError, OSError, zipfile.BadZipFile)


class _OversizedError(PickleError):
    """Raised if a tensor has more numbers than its file, which it can if it repeats them."""


def is_torch_file(start: bytes) -> bool:
    """Return whether a file whose first 32 bytes are `start` has one of the two formats of torch.save."""
    return start.startswith(_ZIP_START) or MAGIC_NUMBER.to_bytes(10, "little") in start


def is_safetensors_file(start: bytes) -> bool:
    """Return whether the first bytes of a file are the length of a header, and the beginning of its JSON."""
    return start[4:9] == b"\0\0\0\0{"


def read_checkpoint(path: Path) -> Any:
    """Return the content of a file of torch.save: plain values and tensors in dictionaries, lists and tuples.

    Every other object is replaced by `Skipped`, and its class is not imported. The storages take at most twice the size
    of the file. Raises ConfigError if the file is damaged, or tries to run a program.
    """
    try:
        with path.open("rb") as file, mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ) as content:
            storages = _Storages(len(content))
            return _read_archive(path, storages) if content[:4] == _ZIP_START else _read_stream(content, storages)
    except ForbiddenPickleError as error:
        problem = f"{escape_controls(error)}, which no checkpoint needs; refused, and none of its code was run"
    except _OversizedError:
        problem = INFLATED
    except (*_DAMAGE, zlib.error) as error:
        problem = f"is truncated or not a file of torch.save ({type(error).__name__}); fetch it again"
        raise ConfigError(f"{path} {problem}") from error  # `retry_read` looks whether the storage is the cause
    raise ConfigError(f"{path} {problem}")


def read_state_dict(path: Path) -> dict[str, Tensor]:
    """Read a file of torch.save that holds nothing but named tensors."""
    state = read_checkpoint(path)
    if not isinstance(state, dict) or not all(isinstance(k, str) and isinstance(v, Tensor) for k, v in state.items()):
        raise ConfigError(f"{path} is not a plain state dict (names to tensors); save the model's state_dict() alone")
    if is_inflated(state.values()):
        raise ConfigError(f"{path} {INFLATED}")
    return state


def is_inflated(tensors: Collection[Tensor]) -> bool:
    """Return whether tensors share so much memory that copies of them would be far larger than their file."""
    storages = {tensor.untyped_storage().data_ptr(): tensor.untyped_storage().nbytes() for tensor in tensors}
    return sum(tensor.nbytes for tensor in tensors) > 2 * sum(storages.values())


class _Storages:
    """Allocates the storages that the pickle of a file names; the reader of the format fills them afterwards."""

    def __init__(self, file_bytes: int) -> None:
        self.budget = ByteBudget(2 * file_bytes)
        self.by_key: dict[str, Tensor] = {}
        self._file_bytes = file_bytes
        tensor = Substitute(self._rebuild_tensor)
        self._admitted = _ADMITTED | {"torch._utils._rebuild_tensor": tensor, "torch._utils._rebuild_tensor_v2": tensor}

    def read_pickle(self, content: mmap.mmap | io.BytesIO) -> Any:
        return skim_pickle(content, self._admitted, self.budget, self._look_up)

    def fill(self, key: str, data: bytes) -> None:
        """Copy the numbers of a storage into it; raise ValueError if they are too few or too many."""
        self.by_key[key].view(torch.uint8).numpy().data[:] = data

    def _look_up(self, reference: Any) -> Tensor | Skipped:
        if reference[0] != "storage" or not isinstance(reference[1], torch.dtype):
            return Skipped("storage")
        _, dtype, key, _device, count = reference[:5]
        if not (isinstance(key, str) and len(key) < 100 and _are_sizes((count,))):
            raise PickleError("has a storage without a name or a size")
        if key not in self.by_key:
            self.budget.spend(count * dtype.itemsize)
            self.by_key[key] = torch.empty(count, dtype=dtype)
        if len(reference) > 5 and reference[5] is not None:  # before torch 0.4, a storage could be a part of another
            _, offset, length = reference[5]
            return self.by_key[key].narrow(0, offset, length)
        return self.by_key[key]

    def _rebuild_tensor(
        self, _budget: ByteBudget, storage: Any, offset: Any, shape: Any, stride: Any, *_: Any
    ) -> Tensor | Skipped:
        if not isinstance(storage, Tensor):
            return Skipped("tensor")
        if not (_are_sizes(shape) and _are_sizes(stride) and _are_sizes((offset,))):
            raise PickleError("has a tensor without a shape")
        if prod(shape) * storage.element_size() > self._file_bytes:
            raise _OversizedError
        return storage.as_strided(shape, stride, storage.storage_offset() + offset)  # torch checks the bounds


def _read_archive(path: Path, storages: _Storages) -> Any:
    """Read the format since torch 1.6: a zip archive of FOLDER/data.pkl, and FOLDER/data/KEY for each storage."""
    with zipfile.ZipFile(path) as archive:
        folder = archive.namelist()[0].partition("/")[0]

        def read_member(name: str, most_bytes: int) -> bytes:
            member = archive.getinfo(f"{folder}/{name}")
            # zipfile can limit the output only of this compression
            if member.compress_type not in (zipfile.ZIP_STORED, zipfile.ZIP_DEFLATED) or member.file_size > most_bytes:
                raise PickleError(f"has too many bytes in {name}")
            with archive.open(member) as opened:
                return opened.read(member.file_size)

        if f"{folder}/byteorder" in archive.namelist() and read_member("byteorder", 10) != b"little":
            raise PickleError("has another byte order")
        checkpoint = storages.read_pickle(io.BytesIO(read_member("data.pkl", storages.budget.left)))
        for key, storage in storages.by_key.items():
            storages.fill(key, read_member(f"data/{key}", storage.nbytes))
    return checkpoint


def _read_stream(content: mmap.mmap, storages: _Storages) -> Any:
    """Read the format before torch 1.6: five pickles, then the length and the numbers of each storage."""
    if storages.read_pickle(content) != MAGIC_NUMBER:
        raise PickleError("does not begin like a file of torch.save")
    _version, _system, checkpoint, keys = (storages.read_pickle(content) for _ in range(4))
    if not all(isinstance(key, str) for key in keys) or sorted(keys) != sorted(storages.by_key):
        raise PickleError("lists other storages than its tensors use")
    for key in keys:
        if int.from_bytes(content.read(8), "little") != len(storages.by_key[key]):
            raise PickleError("has a storage of the wrong length")
        storages.fill(key, content.read(storages.by_key[key].nbytes))
    return checkpoint


def _are_sizes(values: Any) -> bool:
    short = isinstance(values, tuple) and len(values) <= _MAX_DIMENSIONS
    return short and all(isinstance(value, int) and 0 <= value < 1 << 63 for value in values)


def _build_ordered_dict(budget: ByteBudget, pairs: Any = ()) -> dict[Any, Any]:
    """Replace OrderedDict; Python 2 passed the entries as an argument, and Python 3 adds them afterwards."""
    budget.spend(len(pairs))
    if not all(isinstance(pair, list | tuple) for pair in pairs):
        raise PickleError("has a dictionary without entries")
    return build_dictionary([key for key, _ in pairs], [value for _, value in pairs])


def _rebuild_subclass(budget: ByteBudget, rebuild: Any, _class: Any, arguments: Any, _attributes: Any) -> Any:
    """Return the plain tensor in a tensor that has attributes or a class of its own."""
    return rebuild.make(budget, *arguments[:4]) if isinstance(rebuild, Substitute) else Skipped("tensor")


_PARAMETER = Substitute(lambda _budget, tensor, *_: tensor)
_ADMITTED: dict[str, object] = {
    "collections.OrderedDict": Substitute(_build_ordered_dict),
    "torch._utils._rebuild_parameter": _PARAMETER,
    "torch._utils._rebuild_parameter_with_state": _PARAMETER,
    "torch.nn.parameter.Parameter": _PARAMETER,
    "torch._tensor._rebuild_from_type_v2": Substitute(_rebuild_subclass),
    **{f"{home}.{name}Storage": dtype for home in ("torch", "torch.cuda") for name, dtype in _STORAGE_TYPES.items()},
}


def read_safetensors(path: Path) -> tuple[dict[str, Tensor], EncoderConventions]:
    """Return the tensors of a file, and how the encoder scales and pads images, if the file says so."""
    try:
        with open_tensor_file(path) as file:
            tensors = {name: file.get_tensor(name) for name in file.keys()}  # noqa: SIM118  # `file` is not a mapping
            metadata = file.metadata() or {}
            stated = {name: metadata[name] for name in ("padding", "inputs") if name in metadata}
            if stated.get("inputs") == "normalised":  # only `harness export` writes this, and the numbers as JSON
                stated |= {name: json.loads(metadata[name]) for name in ("mean", "std") if name in metadata}
            return tensors, from_dict(EncoderConventions, stated)
    except (StructureError, RecursionError, json.JSONDecodeError) as error:
        raise ConfigError(f"{path}: its metadata: {error}") from None
    except SafetensorError as error:
        raise ConfigError(f"{path} is truncated or not a safetensors file ({error}); fetch it again") from None


def read_metadata(path: Path) -> dict[str, str]:
    """Return the texts in a valid safetensors file, such as the facts that `harness export` writes."""
    with open_tensor_file(path) as file:
        return dict(file.metadata() or {})


def read_image_size(path: Path) -> int | None:
    """Return the image size of the pretraining, which `harness export` writes into a valid safetensors file."""
    size = read_metadata(path).get("image_size", "")
    return int(size) if re.fullmatch(r"[1-9][0-9]{0,4}", size) else None
