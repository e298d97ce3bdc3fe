"""Write the names and vectors of images to a .parquet or .npz file, without holding all vectors in memory."""

from __future__ import annotations

import importlib.util
import zipfile
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import IO, Any, BinaryIO

import numpy as np
from numpy.typing import NDArray

from harness.core.errors import ConfigError

NAMES_PER_WRITE = 1024


@dataclass(frozen=True)
class Embeddings:
    """The content of a file.

    Attributes:
        blocks: the vectors of all names in their order, as arrays (N, features) that can be read only once.
        description: what made the vectors, as JSON.

    """

    names: Sequence[str]
    features: int
    blocks: Iterable[NDArray[np.float32]]
    description: str


def require_writable_format(path: Path) -> None:
    """Raise ConfigError unless a file of this name can be written, so that no vector is computed in vain."""
    if path.suffix not in WRITERS or path.is_dir():
        raise ConfigError(f"--out {path}: give the name of a file that ends in {' or '.join(WRITERS)}")
    if path.suffix == ".parquet" and importlib.util.find_spec("pyarrow") is None:
        raise ConfigError(f"--out {path}: parquet files need pyarrow", "install it, or write a .npz file")


def _write_parquet(file: BinaryIO, embeddings: Embeddings) -> None:
    import pyarrow.parquet  # noqa: PLC0415 - pyarrow is optional, and slow to import

    columns = {"name": pyarrow.string(), "vector": pyarrow.list_(pyarrow.float32(), embeddings.features)}
    schema, start = pyarrow.schema(columns, {"description": embeddings.description}), 0
    with pyarrow.parquet.ParquetWriter(file, schema, use_dictionary=False) as writer:
        for block in embeddings.blocks:
            vectors = pyarrow.FixedSizeListArray.from_arrays(block.reshape(-1), embeddings.features)
            writer.write_table(pyarrow.table([embeddings.names[start : start + len(block)], vectors], schema=schema))
            start += len(block)


def _write_npz(file: BinaryIO, embeddings: Embeddings) -> None:
    names = embeddings.names
    name_type = f"<U{max(map(len, names))}"
    with zipfile.ZipFile(file, "w") as archive:
        with _open_array(archive, "names", name_type, (len(names),)) as member:
            for start in range(0, len(names), NAMES_PER_WRITE):
                member.write(np.array(names[start : start + NAMES_PER_WRITE], name_type).tobytes())
        with _open_array(archive, "vectors", "<f4", (len(names), embeddings.features)) as member:
            for block in embeddings.blocks:
                member.write(block.astype("<f4").tobytes())
        description = np.array(embeddings.description)
        with _open_array(archive, "description", description.dtype.str, ()) as member:
            member.write(description.tobytes())


@contextmanager
def _open_array(archive: zipfile.ZipFile, name: str, dtype: str, shape: tuple[int, ...]) -> Iterator[IO[bytes]]:
    """Begin an array in a .npz file, and yield the stream that takes its bytes."""
    header: dict[str, Any] = {"descr": dtype, "fortran_order": False, "shape": shape}
    # a ZipInfo has a fixed date, so that equal vectors give equal files
    with archive.open(zipfile.ZipInfo(f"{name}.npy"), "w", force_zip64=True) as member:
        np.lib.format.write_array_header_1_0(member, header)
        yield member


WRITERS = {".parquet": _write_parquet, ".npz": _write_npz}
