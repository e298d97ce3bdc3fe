"""Check untrusted datasets: files that refer to other files, crash a library, or try to run code."""

import io
import json
import struct
import zlib
from pathlib import Path
from typing import Any

import h5py
import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
import scipy.io
from PIL import Image, UnidentifiedImageError
from scipy.io import savemat

from harness.core.errors import DataError
from harness.data.raw_files.folders import DatasetFolder, concatenate_splits
from harness.data.raw_files.images import encode_image
from harness.data.raw_files.matlab import read_matlab
from harness.data.raw_files.parquet import ParquetDataset
from harness.data.raw_files.voc import CLASSES
from harness.data.readers.nyu_depth import _read_array
from harness.data.readers.voc2007_boxes import _read_boxes
from harness.data.storage.targets import decode_mask
from harness.specs.datasets import dataset_facts
from tests.support.messages import raises_naming

FACTS = dataset_facts("voc2007-boxes-synthetic")


@pytest.fixture
def folder(tmp_path: Path) -> DatasetFolder:
    root = tmp_path / "set"
    root.mkdir()
    (tmp_path / "secret.txt").write_text("a person's own")
    return DatasetFolder(root, FACTS, "the owner's page")


# --- names of images ---


@pytest.mark.parametrize("name", ["../secret.txt", "a/../../secret.txt", "/etc/passwd", "JPEGImages/../../secret.txt"])
def test_a_list_cannot_name_files_outside_the_dataset(name: str, folder: DatasetFolder) -> None:
    """Check that a list of images cannot name files outside the dataset, even existing ones."""
    listing = concatenate_splits({"train": [(name, 0)], "valid": [], "test": []})
    with raises_naming(DataError, folder.root, name):
        folder.to_source_dataset(listing, CLASSES[: FACTS.classes], listing.splits)


# --- HDF5 ---


def hostile_h5(path: Path, way: str) -> None:
    """Write an HDF5 file whose array `rgb` is not an array that is stored in the file itself."""
    other = path.with_name("other.h5")
    with h5py.File(other, "w") as file:
        file["private"] = np.zeros((3, 2, 2), "u1")
    (path.with_name("raw.bin")).write_bytes(bytes(12))
    with h5py.File(path, "w") as file:
        if way == "external link":
            file["rgb"] = h5py.ExternalLink(str(other), "/private")
        elif way == "soft link":
            file["a"] = np.zeros((3, 2, 2), "u1")
            file["rgb"] = h5py.SoftLink("/a")
        elif way == "external storage":
            file.create_dataset("rgb", (3, 2, 2), "u1", external=[(str(path.with_name("raw.bin")), 0, 12)])
        elif way == "virtual":
            layout = h5py.VirtualLayout((3, 2, 2), "u1")
            layout[:] = h5py.VirtualSource(str(other), "private", (3, 2, 2))
            file.create_virtual_dataset("rgb", layout)
        else:
            file.create_group("rgb")


@pytest.mark.parametrize("way", ["external link", "soft link", "external storage", "virtual", "group"])
def test_arrays_in_other_files_are_refused(way: str, folder: DatasetFolder) -> None:
    hostile_h5(folder.root / "00001.h5", way)
    with raises_naming(DataError, "00001.h5", "rgb") as raised:
        _read_array(folder, "00001.h5", "rgb")
    assert type(raised.value.__cause__) is ValueError  # h5py raises OSError or KeyError


# --- MATLAB ---


@pytest.mark.parametrize("kind", [0, 8, 14, 0xFFFF])
def test_values_of_an_unknown_type_do_not_crash_scipy(folder: DatasetFolder, kind: int) -> None:
    """Check that such a file is refused by name; SciPy looks up the type without checking it."""
    path = folder.root / "a.mat"
    savemat(path, {"labels": np.arange(30.0)})
    folder.read_matlab_variable("a.mat", "labels")
    doubles = struct.pack("<II", 9, 240)
    path.write_bytes(path.read_bytes().replace(doubles, struct.pack("<II", kind, 240)))
    with raises_naming(DataError, path, "ValueError"):
        folder.read_matlab_variable("a.mat", "labels")


def test_a_text_without_dimensions_does_not_crash_scipy(folder: DatasetFolder) -> None:
    """Check that such a file is refused by name; SciPy reads the last dimension of a text without checking."""
    path = folder.root / "a.mat"
    savemat(path, {"name": "text"})
    folder.read_matlab_variable("a.mat", "name")
    path.write_bytes(path.read_bytes().replace(struct.pack("<II", 5, 8), struct.pack("<II", 5, 1)))
    with raises_naming(DataError, path, "ValueError"):
        folder.read_matlab_variable("a.mat", "name")


def test_files_of_matlab_itself_are_accepted() -> None:
    samples = sorted(Path(scipy.io.matlab.__file__).parent.glob("tests/data/test*_[67].*.mat"))
    samples = [path for path in samples if "hdf5" not in path.name]
    assert len(samples) > 50
    for path in samples:
        name, *_ = scipy.io.whosmat(path)[0]
        assert read_matlab(path, name) is not None


# --- XML ---

LAUGHS = "".join(f'<!ENTITY l{i} "{f"&l{i - 1};" * 10}">' for i in range(1, 12))


@pytest.mark.parametrize("encoding", ["utf-8", "utf-16"])
@pytest.mark.parametrize(
    "declared",
    [
        f'<!DOCTYPE a [<!ENTITY l0 "lol">{LAUGHS}]>',
        f'<!DOCTYPE a [<!ENTITY l0 "{"x" * 50_000}">]>',
        '<!DOCTYPE a [<!ENTITY l0 SYSTEM "file:///etc/passwd">]>',
        '<!DOCTYPE a SYSTEM "http://127.0.0.1:1/x.dtd">',
    ],
    ids=["billion laughs", "quadratic", "a file", "an address"],
)
def test_annotations_with_a_document_type_are_refused(declared: str, encoding: str, folder: DatasetFolder) -> None:
    """Check that annotations with a document type are refused, because XML entities can read files or grow huge."""
    (folder.root / "Annotations").mkdir()
    references = "&l0;" * 1000 if declared else ""
    if "l11" in declared:
        references += "&l11;"
    body = f"<annotation>{references}</annotation>"
    content = f'<?xml version="1.0" encoding="{encoding}"?>{declared}{body}'
    (folder.root / "Annotations" / "1.xml").write_bytes(content.encode(encoding))
    with raises_naming(DataError, "1.xml", "'a'"):
        _read_boxes(folder, ["Annotations/1.xml"], CLASSES, 0)


# --- images ---


def png(width: int, height: int) -> bytes:
    """Return a PNG file whose header states a given size, but which contains almost no data."""

    def chunk(kind: bytes, content: bytes) -> bytes:
        return struct.pack(">I", len(content)) + kind + content + struct.pack(">I", zlib.crc32(kind + content))

    head = chunk(b"IHDR", struct.pack(">IIBBBBB", width, height, 8, 0, 0, 0, 0))
    return b"\x89PNG\r\n\x1a\n" + head + chunk(b"IDAT", zlib.compress(bytes(1000))) + chunk(b"IEND", b"")


def test_images_of_excessive_size_are_refused() -> None:
    with pytest.raises(DataError, match="exceeds limit"):
        encode_image(png(60_000, 60_000), "jpeg")
    with pytest.raises(DataError, match="exceeds limit"):
        decode_mask(png(60_000, 60_000))


def test_postscript_files_are_refused(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that PostScript files, which PIL would pass to Ghostscript, are refused without running it."""
    monkeypatch.setattr("PIL.EpsImagePlugin.Ghostscript", lambda *_, **__: pytest.fail("Ghostscript was called"))
    script = f"%!PS-Adobe-3.0 EPSF-3.0\n%%BoundingBox: 0 0 10 10\n(touch {tmp_path}/ran) (w) file\n%%EOF\n".encode()
    assert Image.open(io.BytesIO(script)).format == "EPS", "PIL alone would accept this file"
    with pytest.raises(DataError) as raised:
        encode_image(script, "jpeg")
    assert isinstance(raised.value.__cause__, UnidentifiedImageError)


# --- parquet ---


class Evil:
    """An object that runs a command when it is unpickled; older versions of pyarrow unpickled types from files."""

    def __reduce__(self) -> Any:
        return __import__("os").system, ("touch ran",)


def test_a_parquet_file_runs_no_code(folder: DatasetFolder, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    notes = {
        b"ARROW:extension:name": b"arrow.py_extension_type",
        b"ARROW:extension:metadata": __import__("pickle").dumps(Evil()),
    }
    kinds = pa.schema([pa.field("image", pa.struct([("bytes", pa.binary()), ("path", pa.string())]), metadata=notes)])
    kinds = kinds.append(pa.field("label", pa.int64(), metadata=notes))
    rows = pa.table({"image": [{"bytes": b"x", "path": "a"}], "label": [0]}, schema=kinds)
    pq.write_table(rows, folder.root / "train.parquet")
    assert ParquetDataset(folder, {"train": "train.parquet"}).read_image(0) == b"x"
    assert not (tmp_path / "ran").exists()


def test_a_column_of_lists_is_not_taken_for_labels(folder: DatasetFolder) -> None:
    pq.write_table(pa.table({"image": [b"x"], "label": [[0, 1]]}), folder.root / "train.parquet")
    with raises_naming(DataError, "train.parquet", "label", "list<"):
        ParquetDataset(folder, {"train": "train.parquet"})


def test_files_of_a_public_dataset_must_agree_on_its_classes(folder: DatasetFolder) -> None:
    """Check that files which number the classes differently are refused, because their labels are used as they are."""
    for split, names in (("train", ["cat", "dog"]), ("test", ["dog", "cat"])):
        notes = {"huggingface": json.dumps({"info": {"features": {"label": {"names": names}}}})}
        pq.write_table(pa.table({"img": [b"x"], "label": [0]}, metadata=notes), folder.root / f"{split}.parquet")
    with raises_naming(DataError, "train.parquet", "test.parquet"):
        ParquetDataset(folder, {"train": "train.parquet", "test": "test.parquet"})
