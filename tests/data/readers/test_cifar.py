"""Test reading CIFAR-10 and CIFAR-100 from pickles and from parquet files."""

import hashlib
import pickle
import shutil
import struct
import tarfile
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from torchvision import datasets

from harness.core.errors import DataError
from harness.data.raw_files.synthetic import encode_jpeg, encode_png
from harness.data.readers import cifar10, cifar100
from harness.data.storage.source import SourceDataset
from harness.specs.datasets import DatasetFacts, dataset_facts
from tests.support.messages import raises_naming

TEN, HUNDRED = dataset_facts("cifar10-synthetic"), dataset_facts("cifar100-synthetic")
Reader = Callable[[Path, DatasetFacts], SourceDataset]


@pytest.fixture(scope="module")
def raw_folder(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return a folder with small generated datasets in the formats of CIFAR-10 and CIFAR-100."""
    target = tmp_path_factory.mktemp("cifar")
    cifar10.write_synthetic(target, TEN)
    cifar100.write_synthetic(target, HUNDRED)
    return target


@pytest.fixture
def home(raw_folder: Path, tmp_path: Path) -> Path:
    """Return a copy of the generated datasets that a test may damage."""
    return shutil.copytree(raw_folder, tmp_path / "set")


def in_parquet(source: SourceDataset, target: Path, label: str, group: int = 30) -> Path:
    """Write the images of a dataset to parquet files as PNGs, in the original order, and return the folder."""
    target.mkdir()
    for part in ("train", "test"):
        numbers = [number for number, name in enumerate(source.names) if name.startswith(part)]
        images = [{"bytes": encode_png(source.image(number)), "path": None} for number in numbers]
        table = pa.table({"img": images, label: source.labels[numbers]})
        pq.write_table(table, target / f"{part}-00000-of-00001.parquet", row_group_size=group)
    return target


@pytest.mark.parametrize(
    ("read", "facts", "theirs"), [(cifar10.read, TEN, "CIFAR10"), (cifar100.read, HUNDRED, "CIFAR100")]
)
def test_images_and_labels_equal_torchvisions(
    raw_folder: Path, read: Reader, facts: DatasetFacts, theirs: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    kind = getattr(datasets, theirs)
    monkeypatch.setattr(kind, "_check_integrity", lambda _: True)  # only the real files have the expected hashes
    monkeypatch.setattr("torchvision.datasets.cifar.check_integrity", lambda *_: True)
    source = read(raw_folder, facts)
    sets = [kind(str(raw_folder), train=train) for train in (True, False)]
    pixels = np.concatenate([each.data for each in sets])
    np.testing.assert_array_equal([source.image(number) for number in range(len(source.names))], pixels)
    np.testing.assert_array_equal(source.labels, [label for each in sets for label in each.targets])
    assert list(source.classes) == sets[0].classes
    assert len({pixel.tobytes() for pixel in pixels}) == 200
    assert source.names == [f"train/{number}" for number in range(150)] + [f"test/{number}" for number in range(50)]
    assert {split: len(part) for split, part in source.splits.items()} == {"train": 120, "valid": 30, "test": 50}
    assert source.splits["test"].tolist() == list(range(150, 200))


def test_validation_images_are_balanced_or_random(raw_folder: Path) -> None:
    ten = cifar10.read(raw_folder, TEN)
    hundred = cifar100.read(raw_folder, HUNDRED)
    np.testing.assert_array_equal(np.bincount(ten.labels[ten.splits["valid"]]), [6] * 5)
    order = sorted(range(150), key=lambda number: hashlib.sha256(f"cifar100/train/{number}".encode()).digest())
    assert hundred.splits["valid"].tolist() == sorted(order[:30])


@pytest.mark.slow
@pytest.mark.parametrize(
    ("read", "facts", "label", "folder"),
    [(cifar10.read, TEN, "label", "plain_text"), (cifar100.read, HUNDRED, "fine_label", "cifar100")],
)
def test_parquet_files_and_pickles_give_the_same_samples(
    raw_folder: Path, tmp_path: Path, read: Reader, facts: DatasetFacts, label: str, folder: str
) -> None:
    expected = read(raw_folder, facts)
    target = in_parquet(expected, tmp_path / folder, label)
    for place in (target, tmp_path):
        source = read(place, facts)
        assert source.names == expected.names
        assert source.classes == expected.classes
        np.testing.assert_array_equal(source.labels, expected.labels)
        for split, part in expected.splits.items():
            np.testing.assert_array_equal(source.splits[split], part)
        for number in range(200):
            np.testing.assert_array_equal(source.image(number), expected.image(number))


def test_the_archive_is_unpacked(home: Path) -> None:
    expected = cifar10.read(home, TEN)
    with tarfile.open(home / "cifar-10-python.tar.gz", "w:gz") as tar:
        tar.add(home / "cifar-10-batches-py", "cifar-10-batches-py")
    shutil.rmtree(home / "cifar-10-batches-py")
    np.testing.assert_array_equal(cifar10.read(home, TEN).image(9), expected.image(9))
    with raises_naming(DataError, "cifar-10-batches-py", "cifar-10-python.tar.gz", cifar10.WHERE):
        cifar10.read(home / "cifar-100-python", TEN)


def python2(batch: dict[str, object]) -> bytes:
    """Return a pickle in the format of the original files, which were written by Python 2 with an old numpy."""

    def text(value: bytes) -> bytes:
        return b"T" + struct.pack("<I", len(value)) + value

    data, labels = batch["data"], batch["labels"]
    assert isinstance(data, np.ndarray)
    assert isinstance(labels, list)
    array = b"cnumpy.core.multiarray\n_reconstruct\n(cnumpy\nndarray\nK\0\x85U\x01btR"
    dtype = b"cnumpy\ndtype\nU\x02u1K\0K\x01\x87R(K\x03U\x01|NNNJ\xff\xff\xff\xffJ\xff\xff\xff\xffK\0tb"
    state = b"(K\x01" + b"M" + struct.pack("<H", len(data)) + b"M\0\x0c\x86" + dtype + b"\x89" + text(data.tobytes())
    numbers = b"](" + b"".join(b"K" + bytes([label]) for label in labels) + b"e"
    return b"\x80\x02}(" + text(b"data") + array + state + b"tb" + text(b"labels") + numbers + b"u."


def test_pickles_of_python_2_are_read(home: Path) -> None:
    expected = cifar10.read(home, TEN)
    for path in (home / "cifar-10-batches-py").glob("*_batch*"):
        path.write_bytes(python2(pickle.loads(path.read_bytes())))
    source = cifar10.read(home, TEN)
    np.testing.assert_array_equal(source.labels, expected.labels)
    for number in range(200):
        np.testing.assert_array_equal(source.image(number), expected.image(number))


class _Call:
    def __reduce__(self) -> tuple[object, tuple[str]]:
        return eval, ("open('called', 'w')",)


def _batch(**changes: object) -> bytes:
    batch = {"data": np.zeros((30, 3072), dtype=np.uint8), "labels": [0] * 30}
    return pickle.dumps({key: value for key, value in (batch | changes).items() if value is not None}, protocol=4)


@pytest.mark.parametrize(
    ("content", "names"),
    [
        (pickle.dumps(_Call()), ["builtins.eval"]),
        (_batch(data=None, labels=None, other=_Call()), ["builtins.eval"]),
        (b"", ["Ran out of input"]),
        (_batch()[:-100], ["pickle data was truncated"]),
        (_batch(labels=None), ["data", "labels"]),
        (pickle.dumps([1]), ["data", "labels"]),
        (_batch(labels=[0] * 8 + [5] + [0] * 21), [8, 5, 0, 4]),
        (_batch(labels=[0] * 29), ["uint8", (30, 3072), 29]),
        (_batch(data=np.zeros((30, 3072))), ["float64", (30, 3072), 30]),
    ],
)
def test_damaged_and_malicious_pickles_are_refused(
    home: Path, content: bytes, names: list[object], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(home)
    (home / "cifar-10-batches-py/data_batch_3").write_bytes(content)
    with raises_naming(DataError, "data_batch_3", *names):
        cifar10.read(home, TEN)
    assert not (home / "called").exists()


def test_missing_parts_are_named(home: Path) -> None:
    with raises_naming(DataError, "test", 50, 51):
        cifar10.read(home, replace(TEN, test_images=51))
    shutil.copy(home / "cifar-100-python/meta", home / "cifar-10-batches-py/batches.meta")
    with raises_naming(DataError, "batches.meta", "label_names"):
        cifar10.read(home, TEN)
    (home / "cifar-10-batches-py/batches.meta").write_bytes(pickle.dumps({"label_names": ["a", "b"]}))
    with raises_naming(DataError, "batches.meta", ["a", "b"]):
        cifar10.read(home, TEN)
    (home / "cifar-100-python/test").unlink()
    with raises_naming(DataError, "cifar-100-python/test"):
        cifar100.read(home, HUNDRED)


@pytest.mark.slow
def test_damaged_parquet_files_are_named(raw_folder: Path, tmp_path: Path) -> None:
    source = cifar10.read(raw_folder, TEN)
    large = replace(source, image=lambda _: np.zeros((32, 33, 3), dtype=np.uint8))
    with raises_naming(DataError, 3, (32, 33)):
        cifar10.read(in_parquet(large, tmp_path / "large", "label"), TEN).image(3)
    with raises_naming(DataError, 5, 6):
        cifar10.read(in_parquet(source, tmp_path / "small", "label"), replace(TEN, classes=6, valid_images=36))
    path = tmp_path / "small/train-00000-of-00001.parquet"
    rows = pq.read_table(path).to_pylist()
    rows[40]["img"]["bytes"] = encode_jpeg(source.image(40))[:200]
    pq.write_table(pa.Table.from_pylist(rows), path)
    with raises_naming(DataError, path, 40):
        cifar10.read(tmp_path / "small", TEN).image(40)
