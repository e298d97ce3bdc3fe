"""Read the tensors of a TensorFlow checkpoint without TensorFlow.

A checkpoint consists of an index, which says where each tensor is, and data files, which contain only the raw values.
The index is a LevelDB table, whose blocks contain sorted names, each with a protobuf message (tensor_bundle.proto).
Blocks and tensors have CRC-32C (Castagnoli) checksums, which are verified. A checkpoint contains nothing that could
execute code.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from itertools import pairwise
from math import prod
from pathlib import Path

import google_crc32c
import numpy as np

from harness.core.errors import ConfigError

_MAGIC = (0xDB4775248B80FB57).to_bytes(8, "little")
# number of bytes at the end of the index: the positions of two blocks, zeros, and a number that marks LevelDB files
_FOOTER_BYTES = 48
_TRAILER_BYTES = 5  # number of bytes after each block, which state its compression and its checksum
_SNAPPY = 1
# largest length of a name in bytes; a name can include the previous name, so a small file could contain huge names
_MAX_NAME_BYTES = 4096
# the largest number of bytes in which protobuf stores a 64-bit integer
_MAX_VARINT_BYTES = 10
# TensorFlow's codes for the float types (types.proto); weights have no other type
_FLOATS = {1: "<f4", 2: "<f8", 19: "<f2"}


class TensorFlowCheckpointError(ConfigError):
    """Raised if a checkpoint is damaged, incomplete, or in a format that cannot be read."""


def masked_crc32c(data: bytes) -> int:
    """Return the checksum in the form that TensorFlow stores: rotated right by 15 bits, plus a constant."""
    crc = google_crc32c.value(data)
    return ((crc >> 15 | crc << 17) + 0xA282EAD8) & 0xFFFFFFFF


@dataclass(frozen=True)
class TensorEntry:
    """Where a tensor is stored: its data file, and the position and number of its bytes (a BundleEntryProto)."""

    dtype: int
    shape: tuple[int, ...]
    shard: int
    offset: int
    size: int
    masked_crc: int
    sliced: bool


def is_tensorflow_checkpoint(path: Path) -> bool:
    """Return whether `path` names a TensorFlow checkpoint: its index file, the path without `.index`, or its folder."""
    if path.is_file():  # Lightning's files end in .ckpt too, but TensorFlow has no file of that name
        return path.suffix == ".index"
    return path.is_dir() or path.suffix == ".index" or path.suffix.startswith(".ckpt") or _find_index(path).exists()


class TensorFlowCheckpoint:
    """A TensorFlow checkpoint, given by any path that `is_tensorflow_checkpoint` accepts.

    The index is read when the object is created, and each tensor when it is requested.
    """

    def __init__(self, path: Path) -> None:
        self.index = _find_index(path)
        try:
            content = self.index.read_bytes()
        except OSError as error:
            raise TensorFlowCheckpointError(f"{self.index} cannot be read: {error.strerror}") from None
        try:
            header, self.entries = _parse_index(content)
        except TensorFlowCheckpointError as error:
            raise TensorFlowCheckpointError(f"{self.index} {error}") from None
        except ValueError as error:
            problem = f"is truncated or not an index of a TensorFlow checkpoint ({error}); fetch it again"
            raise TensorFlowCheckpointError(f"{self.index} {problem}") from None
        self.shards = header.get(1, 0)
        places = sorted((entry.shard, entry.offset, entry.size) for entry in self.entries.values() if entry.size)
        # tensors must not overlap, because a small file could otherwise contain any amount of data
        if any(a[0] == b[0] and a[1] + a[2] > b[1] for a, b in pairwise(places)):
            raise TensorFlowCheckpointError(f"{self.index} contradicts itself: its tensors overlap")

    def files(self) -> Iterator[Path]:
        """Yield the paths of the index and of the data files, in this order."""
        yield self.index
        yield from map(self._data_file, range(self.shards))

    def tensor(self, name: str) -> np.ndarray:
        """Return a tensor, whose type must be a float."""
        entry = self.entries[name]
        if entry.sliced or entry.dtype not in _FLOATS:
            description = "in slices" if entry.sliced else f"of TensorFlow's type {entry.dtype}"
            raise TensorFlowCheckpointError(
                f"{self.index}: {name} is {description}; only whole tensors of type 1, 2 or 19 (floats) are supported"
            )
        dtype = np.dtype(_FLOATS[entry.dtype])
        if entry.shard >= self.shards or prod(entry.shape) * dtype.itemsize != entry.size:
            where = f"{entry.size} bytes in data file {entry.shard} of {self.shards}"
            raise TensorFlowCheckpointError(
                f"{self.index} contradicts itself: {name} of shape {entry.shape} has {where}"
            )
        try:
            return np.frombuffer(self._read_bytes(name, entry), dtype).reshape(entry.shape)
        except ValueError as error:  # the tensor has more dimensions than numpy supports
            raise TensorFlowCheckpointError(f"{self.index}: {name}: {error}") from None

    def _data_file(self, shard: int) -> Path:
        return self.index.with_suffix(f".data-{shard:05d}-of-{self.shards:05d}")

    def _read_bytes(self, name: str, entry: TensorEntry) -> bytes:
        path, end = self._data_file(entry.shard), entry.offset + entry.size
        try:
            with path.open("rb") as file:
                if (size := path.stat().st_size) < end:
                    problem = f"is cut off: {name} ends at byte {end}, the file at {size}; fetch it again"
                    raise TensorFlowCheckpointError(f"{path} {problem}")
                file.seek(entry.offset)
                content = file.read(entry.size)
        except OSError as error:
            raise TensorFlowCheckpointError(
                f"{path}, which {self.index.name} names, cannot be read: {error.strerror}"
            ) from None
        if masked_crc32c(content) != entry.masked_crc:
            raise TensorFlowCheckpointError(f"{path} is damaged: {name} does not match its checksum; fetch it again")
        return content


def _find_index(path: Path) -> Path:
    if path.suffix == ".index":
        return path
    if not path.is_dir():
        return path.with_name(f"{path.name}.index")
    index_files = sorted(path.glob("*.index"))
    if len(index_files) != 1:
        names = f" ({', '.join(file.name for file in index_files)})" if index_files else ""
        raise TensorFlowCheckpointError(
            f"{path} holds {len(index_files)} TensorFlow checkpoints{names}; name one .index file"
        )
    return index_files[0]


def _parse_index(content: bytes) -> tuple[dict[int, int], dict[str, TensorEntry]]:
    """Return the numeric fields of the index's header by field number, and the entry of each tensor by name.

    Raise ValueError if the index is invalid.
    """
    if len(content) < _FOOTER_BYTES or not content.endswith(_MAGIC):
        raise ValueError("it has no valid footer")
    footer = content[-_FOOTER_BYTES:]
    _, after = _read_block_handle(
        footer, 0
    )  # skip the position of the block for metadata, which is empty in checkpoints
    blocks = [
        _read_block_handle(value, 0)[0]
        for _, value in _block_items(_read_block(content, _read_block_handle(footer, after)[0]))
    ]
    if sum(size for _, size in blocks) > len(content):
        raise ValueError("its blocks overlap")
    items = [item for block in blocks for item in _block_items(_read_block(content, block))]
    if not items or items[0][0]:
        raise ValueError("it has no header")
    header, _ = _parse_message(items[0][1])
    if header.get(2, 0):
        raise TensorFlowCheckpointError("was written on a big-endian machine, which is not supported")
    # names that begin with a zero byte stand for parts of tensors
    named = (item for item in items[1:] if not item[0].startswith(b"\0"))
    return header, {name.decode(): _parse_entry(value) for name, value in named}


def _read_block(content: bytes, place: tuple[int, int]) -> bytes:
    """Return the block with this position and size, after verifying its checksum."""
    offset, size = place
    end = offset + size
    if end + _TRAILER_BYTES > len(content):
        raise ValueError(f"a block ends at byte {end}, the file at {len(content)}")
    if masked_crc32c(content[offset : end + 1]) != int.from_bytes(content[end + 1 : end + _TRAILER_BYTES], "little"):
        raise ValueError(f"the block at byte {offset} does not match its checksum")
    if compression := content[end]:
        kind = "snappy" if compression == _SNAPPY else f"kind {compression}"
        raise TensorFlowCheckpointError(
            f"is compressed ({kind}), which is not supported; TensorFlow itself writes uncompressed files"
        )
    return content[offset:end]


def _block_items(block: bytes) -> Iterator[tuple[bytes, bytes]]:
    """Yield the names and values of a block.

    Each name is stored without the beginning that it has in common with the previous name. LevelDB also stores
    positions in the block from which reading can start, but this function does not need them.
    """
    end = len(block) - 4 - 4 * int.from_bytes(block[-4:], "little")
    if end < 0:
        raise ValueError("a block has more restart points than bytes")
    position, name = 0, b""
    while position < end:
        shared, position = _read_varint(block, position)
        own, position = _read_varint(block, position)
        size, position = _read_varint(block, position)
        middle = position + own
        if shared > len(name) or middle + size > end or shared + own > _MAX_NAME_BYTES:
            raise ValueError("a name or a value is too long")
        name, position = name[:shared] + block[position:middle], middle + size
        yield name, block[middle:position]


def _parse_entry(value: bytes) -> TensorEntry:
    numbers, parts = _parse_message(value)
    unknown, dimensions = _parse_message(b"".join(parts.get(2, [])))
    if 3 in unknown:
        raise ValueError("a tensor of unknown rank")
    return TensorEntry(
        dtype=numbers.get(1, 0),
        shape=tuple(_parse_message(dimension)[0].get(1, 0) for dimension in dimensions.get(2, [])),
        shard=numbers.get(3, 0),
        offset=numbers.get(4, 0),
        size=numbers.get(5, 0),
        masked_crc=numbers.get(6, 0),
        sliced=7 in parts,
    )


def _parse_message(value: bytes) -> tuple[dict[int, int], dict[int, list[bytes]]]:
    """Parse a protobuf message; return two dictionaries by field number: numbers, and texts or nested messages."""
    numbers: dict[int, int] = {}
    parts: dict[int, list[bytes]] = {}
    position = 0
    while position < len(value):
        tag, position = _read_varint(value, position)
        field, kind = tag >> 3, tag & 7
        if kind == 0:
            numbers[field], position = _read_varint(value, position)
            continue
        size, position = {1: (8, position), 5: (4, position)}.get(kind) or _read_varint(value, position)
        content = value[position : position + size]
        if kind not in (1, 2, 5) or len(content) < size:
            raise ValueError("a message is malformed")
        position += size
        if kind == 2:
            parts.setdefault(field, []).append(content)
        else:
            numbers[field] = int.from_bytes(content, "little")
    return numbers, parts


def _read_block_handle(value: bytes, position: int) -> tuple[tuple[int, int], int]:
    """Read the position and size of a block; return them, and the position at which reading continues."""
    offset, position = _read_varint(value, position)
    size, position = _read_varint(value, position)
    return (offset, size), position


def _read_varint(value: bytes, position: int) -> tuple[int, int]:
    """Read an integer that is stored as 7 bits per byte, lowest bits first; return it and the position after it."""
    number = shift = 0
    try:
        while value[position] & 0x80:
            number |= (value[position] & 0x7F) << shift
            position, shift = position + 1, shift + 7
            if shift >= 7 * _MAX_VARINT_BYTES:
                raise ValueError("a number is too long")
        return number | value[position] << shift, position + 1
    except IndexError:
        raise ValueError("a number is cut off") from None
