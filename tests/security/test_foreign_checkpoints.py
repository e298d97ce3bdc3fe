"""Check that the index of an untrusted TensorFlow checkpoint is validated before it is used."""

from __future__ import annotations

import tracemalloc
from collections.abc import Sequence
from pathlib import Path

import numpy as np
import pytest
import torch

from harness.interop.infer_architecture import ArchitectureMismatchError, match_resnet
from harness.interop.tensorflow_checkpoint import TensorFlowCheckpoint, TensorFlowCheckpointError, masked_crc32c

MAGIC = (0xDB4775248B80FB57).to_bytes(8, "little")


def varint(number: int) -> bytes:
    return bytes([number]) if number < 128 else bytes([number & 127 | 128]) + varint(number >> 7)


def block(content: bytes) -> bytes:
    content += bytes(4) + (1).to_bytes(4, "little") + b"\0"
    return content + masked_crc32c(content).to_bytes(4, "little")


def item(name: bytes, value: bytes, shared: int = 0) -> bytes:
    return varint(shared) + varint(len(name)) + varint(len(value)) + name + value


def index(path: Path, items: bytes, blocks: int = 1, footer: bytes | None = None) -> Path:
    """Write the index file of a TensorFlow checkpoint, which refers `blocks` times to its only block of items."""
    data, empty = block(items), block(b"")
    places = block(item(b"z", b"\0" + varint(len(data) - 5)) * blocks)
    end = varint(len(data)) + varint(len(empty) - 5) + varint(len(data + empty)) + varint(len(places) - 5)
    path.write_bytes(data + empty + places + (footer or end).ljust(40, b"\0") + MAGIC)
    return path


def tensor(place: int, sides: Sequence[int], size: int) -> bytes:
    shape = b"".join(b"\x12" + varint(len(s := b"\x08" + varint(side))) + s for side in sides)
    numbers = b"\x20" + varint(place) + b"\x28" + varint(size) + b"\x35" + bytes(4)
    return b"\x08\x01\x12" + varint(len(shape)) + shape + numbers


HEADER = item(b"", b"\x08\x01")


@pytest.mark.parametrize(
    ("items", "blocks", "footer", "words"),
    [
        (HEADER, 1, b"\xff" * 40, "a number is too long"),
        (HEADER + b"\xff" * 1_000_000, 1, None, "a number is too long"),
        (
            HEADER + item(b"x" * 5000, b"") + b"".join(item(b"y", b"", 4999) for _ in range(100_000)),
            1,
            None,
            "a name or a value is too long",
        ),
        (HEADER * 20_000, 1000, None, "its blocks overlap"),
        (HEADER + b"\0\x01\xff\xff\xff\xff\x0fx", 1, None, "a name or a value is too long"),
    ],
    ids=["a long number", "a longer one", "names that grow", "a block named often", "a value of gigabytes"],
)
def test_a_small_index_takes_little_time_and_memory(
    items: bytes, blocks: int, footer: bytes | None, words: str, tmp_path: Path
) -> None:
    """Check that reading a small index file of a checkpoint never takes much time or memory."""
    path = index(tmp_path / "m.index", items, blocks, footer)
    tracemalloc.start()
    try:
        with pytest.raises(TensorFlowCheckpointError, match=rf"m\.index is truncated or not an index .*{words}"):
            TensorFlowCheckpoint(path)
        assert tracemalloc.get_traced_memory()[1] < 100e6
    finally:
        tracemalloc.stop()


def test_tensors_outside_their_file_are_refused(tmp_path: Path) -> None:
    """Check that a checkpoint is refused if its tensors overlap, or reach beyond the end of the data file."""
    (tmp_path / "m.data-00000-of-00001").write_bytes(bytes(16))
    for place, sides, size, words in (
        (1 << 62, (4,), 16, "is cut off: a ends at byte"),
        (8, (4,), 16, "is cut off: a ends at byte 24, the file at 16"),
        (0, (1 << 40, 1 << 40), 16, "contradicts itself: a of shape"),
        (0, (1 << 60,), 1 << 62, "is cut off: a ends at byte"),
    ):
        path = index(tmp_path / "m.index", HEADER + item(b"a", tensor(place, sides, size)))
        with pytest.raises(TensorFlowCheckpointError, match=words):
            TensorFlowCheckpoint(path).tensor("a")
    both = item(b"a", tensor(0, (4,), 16)) + item(b"b", tensor(12, (1,), 4))
    with pytest.raises(TensorFlowCheckpointError, match="contradicts itself: its tensors overlap"):
        TensorFlowCheckpoint(index(tmp_path / "m.index", HEADER + both))


@pytest.mark.parametrize("shape", [(1 << 50, 0, 7, 7), (0, 3, 7, 7), (64, 3, 7)])
def test_empty_tensors_are_refused(shape: tuple[int, ...]) -> None:
    """Check that empty tensors are refused, because their shapes could describe a network of any size."""
    with pytest.raises(ArchitectureMismatchError, match=r"conv1\.weight: found"):
        match_resnet({"conv1.weight": torch.from_numpy(np.empty(shape, "f4"))})
