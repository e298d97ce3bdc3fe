"""Check that small files that would unpack to gigabytes are refused before they fill the memory."""

from __future__ import annotations

import gzip
import os
import pickle
import struct
import subprocess
import sys
import zipfile
import zlib
from collections.abc import Callable
from pathlib import Path

import h5py
import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import pytest

# A command cannot allocate more than LIMIT bytes, so that the machine keeps working if a test fails.
LIMIT = 3_000_000_000
ALLOWED = 2_000_000_000  # the test fails if a command uses more than this many bytes of memory
BLOCK = 1_000_000
# This program runs a command and prints its peak memory in KB. Linux also counts the memory of the process that starts
# a command, so the command must not be started by the tests themselves. The command uses one CPU core, because the
# memory limit of `harness prepare` grows with the number of cores.
MEASURED = """
import os, resource, subprocess, sys
resource.setrlimit(resource.RLIMIT_DATA, 2 * (int(sys.argv[1]),))
os.sched_setaffinity(0, {min(os.sched_getaffinity(0))})
ended = subprocess.run(sys.argv[2:], stdout=subprocess.DEVNULL).returncode
print(resource.getrusage(resource.RUSAGE_CHILDREN).ru_maxrss)
sys.exit(ended)
"""


def deflated(start: bytes, zeros: int) -> bytes:
    """Return a zlib stream that unpacks to `start`, followed by `zeros` bytes that are zero.

    To save time, only one block of zeros is compressed, and then repeated.
    """
    packer = zlib.compressobj(9)
    begin = packer.compress(start) + packer.flush(zlib.Z_FULL_FLUSH)
    million = packer.compress(bytes(BLOCK)) + packer.flush(zlib.Z_FULL_FLUSH)
    low, high = zlib.adler32(start) & 0xFFFF, zlib.adler32(start) >> 16
    checksum = (high + low * zeros) % 65521 << 16 | low
    return begin + million * (zeros // BLOCK) + b"\x03\0" + checksum.to_bytes(4, "big")


def checkpoint(folder: Path) -> list[str]:
    """Write a torch file that unpacks to two gigabytes of zeros, and return the `harness` command that imports it."""
    asks = b"\x80\x02cbuiltins\nbytearray\nJ" + struct.pack("<i", 2_000_000_000) + b"\x85R."
    with zipfile.ZipFile(folder / "model.pth", "w") as archive:
        archive.writestr("model/data.pkl", asks)
        archive.writestr("model/version", "3\n")
    assert pickle.loads(asks.replace(struct.pack("<i", 2_000_000_000), struct.pack("<i", 2))) == bytearray(2)
    return ["import", str(folder / "model.pth"), "--as", "bomb"]


def results(folder: Path) -> list[str]:
    """Write a results file with 60 million empty lists, and return the `harness` command that reads it for a report."""
    parts = ('{"form": 1, "commit": "", "uri": "", "runs": {"a": [', "[]," * BLOCK, "0]}}")
    start, lists, end = (gzip.compress(part.encode(), mtime=0) for part in parts)
    (folder / "results.json.gz").write_bytes(start + lists * 60 + end)
    return ["report", "5b", "--from", str(folder / "results.json.gz")]


def parquet(folder: Path) -> list[str]:
    """Write a parquet file whose 4000 rows share a 1 MB path, and return the command that makes a dataset of it."""
    path = pa.DictionaryArray.from_arrays(np.zeros(4000, "i4"), pa.array(["x" * BLOCK]))
    image = pa.StructArray.from_arrays([pa.array([b"x"] * 4000), path], ["bytes", "path"])
    pq.write_table(
        pa.table({"img": image, "label": np.zeros(4000, "i8")}), folder / "train.parquet", compression="zstd"
    )
    return ["prepare", "mine", "--parquet", str(folder / "train.parquet")]


def matlab(folder: Path) -> list[str]:
    """Write a MATLAB file with 250 million labels, and return the `harness` command that prepares Flowers from it."""

    def element(kind: int, content: bytes) -> bytes:
        return struct.pack(">II", kind, len(content)) + content.ljust(-(-len(content) // 8) * 8, b"\0")

    count = 250_000_000
    head = element(6, struct.pack(">II", 6, 0)) + element(5, struct.pack(">ii", 1, count)) + element(1, b"labels")
    matrix = struct.pack(">II", 14, len(head) + 8 + 8 * count) + head + struct.pack(">II", 9, 8 * count)
    packed = deflated(matrix, 8 * count)
    (folder / "jpg").mkdir()
    start = b"MATLAB 5.0".ljust(124) + b"\1\0??"  # SciPy reads files without a valid byte order mark as big-endian
    (folder / "imagelabels.mat").write_bytes(start + struct.pack(">II", 15, len(packed)) + packed)
    return ["prepare", "flowers", "--source", str(folder)]


def hdf5(folder: Path) -> list[str]:
    """Write an HDF5 file with a chunk of two gigabytes, and return the command that prepares NYU Depth from it."""
    piece = (2200, 3, 640, 480)
    with h5py.File(folder / "nyu_depth_v2_labeled.mat", "w") as file:
        shape, any_shape = (1449, *piece[1:]), (None,) * 4
        images = file.create_dataset("images", shape, "u1", chunks=piece, maxshape=any_shape, compression=9)
        images.id.write_direct_chunk((0, 0, 0, 0), deflated(b"", int(np.prod(piece))))
        file.create_dataset("depths", (1449, *piece[2:]), "f4", chunks=(1, *piece[2:]))
    from scipy.io import savemat  # noqa: PLC0415  # slow to import

    frames = np.arange(1.0, 1450)
    savemat(folder / "splits.mat", {"trainNdxs": frames[:795], "testNdxs": frames[795:]})
    return ["prepare", "nyu-depth-labelled", "--source", str(folder)]


@pytest.mark.slow
@pytest.mark.parametrize("bomb", [checkpoint, results, parquet, matlab, hdf5], ids=lambda bomb: bomb.__name__)
def test_no_small_file_fills_the_memory(bomb: Callable[[Path], list[str]], tmp_path: Path) -> None:
    """Check that a command refuses a file that would unpack to gigabytes, with one sentence and without much memory."""
    source = tmp_path / "source"
    source.mkdir()
    command = [sys.executable, "-S", "-c", MEASURED, str(LIMIT), sys.executable, "-m", "harness", *bomb(source)]
    assert sum(path.stat().st_size for path in source.rglob("*")) < 5e6
    home = {**os.environ, "HARNESS_HOME": str(tmp_path / "home")}
    done = subprocess.run(command, capture_output=True, text=True, env=home, check=False)
    assert int(done.stdout) * 1024 < ALLOWED, done.stderr[-500:]
    assert (done.returncode, done.stderr.count("\n")) == (2, 1), done.stderr[-2000:]
    # the object of the checkpoint is skipped, so it never gets as far as the limit
    assert ("holds a whole builtins.bytearray" if bomb is checkpoint else "cannot be read") in done.stderr
