"""Test reading ImageNet from folders, from its original archives and from parquet files."""

import hashlib
import os
import shutil
import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from scipy.io import savemat
from torchvision.datasets import ImageFolder

from harness.cli import main
from harness.core.errors import DataError
from harness.data.readers import imagenet100
from harness.data.readers.imagenet import SYNTHETIC_WNIDS, read, write_synthetic
from harness.data.storage.source import SourceDataset
from harness.specs.datasets import dataset_facts
from tests.support.datasets import list_modification_times, shrink_dataset
from tests.support.imagenet_parquet import write_synthetic_parquet
from tests.support.messages import raises_naming
from tests.support.tiers import soak_except

FACTS = dataset_facts("imagenet-synthetic")


@pytest.fixture(scope="module")
def tree(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return a folder with a small generated dataset in ImageNet's layout of class folders."""
    target = tmp_path_factory.mktemp("tree")
    write_synthetic(target, FACTS)
    return target


@pytest.fixture(scope="module")
def shards(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return a folder with a small generated dataset in the format of ImageNet's parquet files."""
    target = tmp_path_factory.mktemp("shards")
    write_synthetic_parquet(target, FACTS)
    return target


@pytest.fixture
def own_tree(tree: Path, tmp_path: Path) -> Path:
    """Return a copy of the generated class folders that a test may damage."""
    return shutil.copytree(tree, tmp_path / "tree")


@pytest.fixture
def own_shards(shards: Path, tmp_path: Path) -> Path:
    """Return a copy of the parquet files that a test may damage."""
    return shutil.copytree(shards, tmp_path / "shards")


def same(one: SourceDataset, other: SourceDataset) -> None:
    """Check that two datasets have equal names, classes, labels, splits and images."""
    assert list(one.names) == list(other.names)
    assert one.classes == other.classes
    np.testing.assert_array_equal(one.labels, other.labels)
    assert {split: part.tolist() for split, part in one.splits.items()} == {
        split: part.tolist() for split, part in other.splits.items()
    }
    assert all(one.image(number) == other.image(number) for number in range(len(one.names)))


def test_images_and_labels_equal_torchvisions(tree: Path) -> None:
    """Check the labels, which follow the sorted class folders, and the image bytes against torchvision."""
    source = read(tree, FACTS)
    expected = {}
    for part in ("train", "val"):
        expected |= {Path(path).name: (label, path) for path, label in ImageFolder(str(tree / part)).samples}
    assert len(source.names) == len(expected) == 200
    for number, (name, label) in enumerate(zip(source.names, source.labels, strict=True)):
        assert label == expected[name][0]
        assert source.image(number) == Path(expected[name][1]).read_bytes()
    assert source.classes == SYNTHETIC_WNIDS


def test_the_validation_images_are_the_last_by_md5(tree: Path) -> None:
    source = read(tree, FACTS)
    assert {split: len(part) for split, part in source.splits.items()} == {"train": 120, "valid": 30, "test": 50}
    train = [name for name in source.names if not name.startswith("ILSVRC")]
    last = sorted(train, key=lambda name: hashlib.md5(b"train" + name.encode()).hexdigest())[-30:]
    assert [source.names[number] for number in source.splits["valid"]] == sorted(last)
    tests = [source.names[number] for number in source.splits["test"]]
    assert tests == [f"ILSVRC2012_val_{number:08d}.JPEG" for number in range(1, 51)]


def test_parquet_files_and_folders_give_the_same_samples(tree: Path, shards: Path) -> None:
    same(read(shards, FACTS), read(tree, FACTS))


@pytest.mark.slow
def test_threads_read_parquet_files_in_any_order(tree: Path, shards: Path) -> None:
    source = read(shards, FACTS)
    expected = read(tree, FACTS)
    numbers = np.random.default_rng(0).permutation(200).tolist() * 2
    with ThreadPoolExecutor(8) as threads:
        assert list(threads.map(source.image, numbers)) == [expected.image(number) for number in numbers]


def flatten(tree: Path) -> dict[str, str]:
    """Move all validation images into one folder, as in their original archive; return the class of each."""
    classes = {}
    for path in sorted((tree / "val").glob("*/*.JPEG"), key=lambda path: path.name):
        classes[path.name] = path.parent.name
        path.rename(tree / "val" / path.name)
    for folder in (tree / "val").glob("n*"):
        folder.rmdir()
    return classes


def write_devkit(root: Path, classes: dict[str, str]) -> None:
    """Write ImageNet's devkit, in which the class numbers do not follow the order of the class folders."""
    order = [SYNTHETIC_WNIDS[number] for number in (3, 0, 4, 1, 2)]
    data = root / "ILSVRC2012_devkit_t12/data"
    data.mkdir(parents=True)
    truth = "".join(f"{1 + order.index(classes[name])}\n" for name in sorted(classes))
    (data / "ILSVRC2012_validation_ground_truth.txt").write_text(truth)
    rows = [
        (number, wnid) for number, wnid in enumerate((*order, "n00000001"), start=1)
    ]  # the last class has no images
    synsets = np.array(rows, dtype=[("ILSVRC2012_ID", object), ("WNID", object)])
    savemat(data / "meta.mat", {"synsets": synsets[:, None]})


def test_a_flat_validation_folder_is_read_with_the_devkit(tree: Path, own_tree: Path) -> None:
    write_devkit(own_tree, flatten(own_tree))
    same(read(own_tree, FACTS), read(tree, FACTS))
    (own_tree / "val/ILSVRC2012_val_00000007.JPEG").unlink()
    with raises_naming(DataError, "ILSVRC2012_validation_ground_truth.txt", 49, 50):
        read(own_tree, FACTS)


@pytest.fixture
def tars(own_tree: Path, tmp_path: Path) -> Path:
    """Return a folder with generated images in tar archives that are structured like ImageNet's original archives."""
    target = tmp_path / "tars"
    target.mkdir()
    write_devkit(own_tree, flatten(own_tree))
    for folder in (own_tree / "train").iterdir():
        inner = tmp_path / f"{folder.name}.tar"
        subprocess.run(["tar", "-cf", inner, "-C", folder, *sorted(os.listdir(folder), reverse=True)], check=True)
    names = [f"{wnid}.tar" for wnid in (*SYNTHETIC_WNIDS[2:], *SYNTHETIC_WNIDS[:2])]
    subprocess.run(["tar", "-cf", target / "ILSVRC2012_img_train.tar", "-C", tmp_path, *names], check=True)
    subprocess.run(["tar", "-cf", target / "ILSVRC2012_img_val.tar", "-C", own_tree / "val", "."], check=True)
    devkit = "ILSVRC2012_devkit_t12"
    subprocess.run(["tar", "-czf", target / f"{devkit}.tar.gz", "-C", own_tree, devkit], check=True)
    return target


def test_the_original_archives_are_read_directly(tree: Path, tars: Path) -> None:
    source = read(tars, FACTS)
    same(source, read(tree, FACTS))
    assert sorted(path.name for path in tars.iterdir() if path.is_dir()) == ["ILSVRC2012_devkit_t12"]
    assert source.read_order is not None
    assert sorted(source.read_order.tolist()) == list(range(200))


@pytest.fixture
def read_only_tars(tars: Path) -> Iterator[Path]:
    """Mount the folder of the archives read-only, which even root cannot override."""
    if subprocess.run(["mount", "--bind", "-o", "ro", tars, tars], check=False).returncode != 0:
        pytest.skip("only root may mount a folder")
    yield tars
    subprocess.run(["umount", "--lazy", tars], check=True)  # the reader may still have the archives open


@pytest.mark.slow
@pytest.mark.parametrize("layout", ["tars", "read_only_tars"])
def test_preparing_leaves_the_original_archives_unchanged(
    layout: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, request: pytest.FixtureRequest
) -> None:
    source = request.getfixturevalue(layout)
    shrink_dataset(monkeypatch, "imagenet")
    monkeypatch.setenv("HARNESS_DATA", str(tmp_path / "data"))
    before = list_modification_times(source)
    assert main(["prepare", "imagenet", "--source", str(source)]) == 0
    assert list_modification_times(source) == before


@pytest.mark.slow
@pytest.mark.parametrize("kept", soak_except([0.1, 0.5, 0.9], 0.5))
def test_a_truncated_archive_is_named(tars: Path, kept: float) -> None:
    path = tars / "ILSVRC2012_img_train.tar"
    content = path.read_bytes()
    path.write_bytes(content[: int(kept * len(content))])
    with raises_naming(DataError, path):
        read(tars, FACTS)


def test_kaggle_s_folders_are_read_with_their_list(tree: Path, own_tree: Path, tmp_path: Path) -> None:
    classes = flatten(own_tree)
    kaggle = tmp_path / "kaggle"
    (kaggle / "ILSVRC/Data").mkdir(parents=True)
    own_tree.rename(kaggle / "ILSVRC/Data/CLS-LOC")
    lines = [f"{name.removesuffix('.JPEG')},{wnid} 85 1 499 272 {wnid} 3 4 5 6 " for name, wnid in classes.items()]
    (kaggle / "LOC_val_solution.csv").write_text("\n".join(["ImageId,PredictionString", *lines[::-1]]))
    same(read(kaggle, FACTS), read(tree, FACTS))
    (kaggle / "LOC_val_solution.csv").write_text("\n".join(["ImageId,PredictionString", *lines[1:]]))
    with raises_naming(DataError, "LOC_val_solution.csv", 50):
        read(kaggle, FACTS)


TWO_CLASSES = SYNTHETIC_WNIDS[1], SYNTHETIC_WNIDS[3]
FACTS_OF_TWO = replace(FACTS, classes=2, train_images=48, valid_images=12, test_images=20)


@pytest.fixture
def kaggle(own_tree: Path) -> Path:
    lines = [f"{name.removesuffix('.JPEG')},{wnid} 85 1 499 272" for name, wnid in flatten(own_tree).items()]
    (own_tree / "LOC_val_solution.csv").write_text("\n".join(["ImageId,PredictionString", *lines]))
    return own_tree


@pytest.mark.slow
@pytest.mark.parametrize("layout", ["tree", "tars", "kaggle", "shards"])
def test_some_classes_of_any_layout_equal_a_folder_with_only_these(
    layout: str, tree: Path, tmp_path: Path, request: pytest.FixtureRequest
) -> None:
    others = set(SYNTHETIC_WNIDS) - set(TWO_CLASSES)
    only = shutil.copytree(tree, tmp_path / "only", ignore=shutil.ignore_patterns(*others))
    source = request.getfixturevalue(layout)
    expected = read(only, FACTS_OF_TWO)
    same(read(source, FACTS_OF_TWO, TWO_CLASSES), expected)
    same(read(only, FACTS_OF_TWO, TWO_CLASSES), expected)
    with pytest.raises(DataError, match="n09999999"):
        read(source, FACTS_OF_TWO, (TWO_CLASSES[0], "n09999999"))


def test_imagenet100_has_the_classes_of_cmc_and_solo_learn() -> None:
    # of the sorted lines of imagenet100.txt in HobbitLong/CMC, which equal the list in vturrisi/solo-learn
    published = "5ee5db69d488bb799a286d8e181801c3d02798776c1ce9203e5450f64e086e07"
    lines = "".join(f"{wnid}\n" for wnid in imagenet100.WNIDS)
    assert hashlib.sha256(lines.encode()).hexdigest() == published


def test_a_missing_class_of_imagenet100_is_named_before_anything_is_written(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    for wnid in set(imagenet100.WNIDS) - {"n02085620"}:
        (tmp_path / "source" / "train" / wnid).mkdir(parents=True)
    monkeypatch.setenv("HARNESS_DATA", str(tmp_path / "data"))
    assert main(["prepare", "imagenet100", "--source", str(tmp_path / "source")]) == 2
    (sentence,) = capsys.readouterr().err.splitlines()
    assert "n02085620" in sentence
    assert not list(tmp_path.glob("data/**/*.beton*"))


def test_additional_and_missing_class_folders_are_named(own_tree: Path) -> None:
    """Check that the error for additional or missing class folders names them, since such folders change the labels."""
    (own_tree / "train/n01440763").mkdir()
    with raises_naming(DataError, 6, 5, "n01440763"):
        read(own_tree, FACTS)
    (own_tree / "train/n01440763").rmdir()
    (own_tree / "val/n01494475").rename(own_tree / "val/n09999999")
    with raises_naming(DataError, own_tree / "val", "n01494475", "n09999999"):
        read(own_tree, FACTS)


def test_a_missing_image_or_split_is_refused(own_tree: Path, shards: Path) -> None:
    next(path for path in (own_tree / "train/n01440764").iterdir()).unlink()
    with raises_naming(DataError, "train", 119, 120):
        read(own_tree, FACTS)
    shutil.rmtree(own_tree / "val")
    with raises_naming(DataError, own_tree / "val"):
        read(own_tree, FACTS)
    with raises_naming(DataError, "test", 50, 51):
        read(shards, replace(FACTS, test_images=51))


def test_a_missing_parquet_file_is_refused(own_shards: Path) -> None:
    (own_shards / "train-00001-of-00002.parquet").unlink()
    with raises_naming(DataError, "train", 45, 120):
        read(own_shards, FACTS)
    for path in own_shards.glob("validation*"):
        path.unlink()
    with raises_naming(DataError, "validation-*.parquet"):
        read(own_shards, FACTS)


@pytest.mark.parametrize("kept", [0, -9])
def test_a_truncated_parquet_file_is_named(own_shards: Path, kept: int) -> None:
    path = own_shards / "train-00000-of-00002.parquet"
    path.write_bytes(path.read_bytes()[:kept])
    with raises_naming(DataError, path):
        read(own_shards, FACTS)


def test_damage_in_the_middle_of_a_parquet_file_is_named(own_shards: Path) -> None:
    path = own_shards / "train-00000-of-00002.parquet"
    content = bytearray(path.read_bytes())
    content[2000:6000] = bytes(4000)
    path.write_bytes(content)
    with raises_naming(DataError, path):  # in either call
        source = read(own_shards, FACTS)
        for number in range(150):
            source.image(number)


@pytest.mark.parametrize(
    ("column", "value", "names"),
    [
        ("label", 5, [5, 0, 4]),
        ("label", None, [-1, 0, 4]),
        ("label", 0, ["n01440764", "n01484850"]),
        ("image", {"bytes": b"", "path": "photo.png"}, ["photo.png"]),
        ("image", {"bytes": b"", "path": None}, ["''"]),
        ("image", None, ["''"]),
    ],
)
def test_an_invalid_row_is_named(own_shards: Path, column: str, value: object, names: list[object]) -> None:
    path = own_shards / "train-00001-of-00002.parquet"
    rows = pq.read_table(path).to_pylist()
    rows[7][column] = value
    pq.write_table(pa.Table.from_pylist(rows), path)
    with raises_naming(DataError, path, 7, *names):
        read(own_shards, FACTS)


def test_a_parquet_file_without_images_is_refused(own_shards: Path) -> None:
    path = own_shards / "train-00000-of-00002.parquet"
    rows = pq.read_table(path).to_pylist()
    name = rows[30]["image"]["path"].rsplit("_", 1)[0] + ".JPEG"
    rows[30]["image"]["bytes"] = None
    pq.write_table(pa.Table.from_pylist(rows), path, row_group_size=20)
    source = read(own_shards, FACTS)
    with raises_naming(DataError, path, 30):
        source.image(source.names.index(name))


def test_parquet_files_of_another_dataset_are_refused(own_shards: Path) -> None:
    pq.write_table(pa.table({"text": ["a"]}), own_shards / "train-00000-of-00002.parquet")
    with raises_naming(DataError, "train-00000-of-00002.parquet", ["text"]):
        read(own_shards, FACTS)
