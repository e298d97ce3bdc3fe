"""Test the readers of datasets that consist of folders and lists, with intact and with damaged files."""

import os
import shutil
import tarfile
import zipfile
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import numpy as np
import pytest
from numpy.lib.recfunctions import repack_fields

from harness.core.errors import DataError
from harness.data.raw_files.synthetic import encode_jpeg, generate_picture
from harness.data.storage.source import SourceDataset
from harness.specs.datasets import DatasetFacts, dataset_facts, find_reader
from tests.support.messages import raises_naming

pytestmark = pytest.mark.slow

SETS = ("food101", "birdsnap", "sun397", "cars", "aircraft", "dtd", "pets", "caltech101", "flowers")
RANDOM = ("birdsnap", "cars")  # in these datasets, the validation images are selected without regard to classes
COUNTS = {"train": 4, "valid": 2, "test": 3}  # number of images per class in each split


def _facts(name: str) -> DatasetFacts:
    facts = dataset_facts(f"{name}-synthetic")
    return replace(facts, **{f"{split}_images": facts.classes * each for split, each in COUNTS.items()})


@pytest.fixture(scope="module", params=SETS)
def pristine(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> tuple[str, Path]:
    """Return the name of a dataset and a folder with generated files in its format; tests must not change them."""
    root = tmp_path_factory.mktemp(request.param)
    find_reader(request.param).write_synthetic(root, _facts(request.param))
    return request.param, root


@pytest.fixture(scope="module")
def generate_files(tmp_path_factory: pytest.TempPathFactory) -> Callable[[str], Path]:
    """Return a function that generates the files of a dataset at the first call, and returns their folder."""
    roots: dict[str, Path] = {}

    def make(name: str) -> Path:
        if name not in roots:
            roots[name] = tmp_path_factory.mktemp(name)
            find_reader(name).write_synthetic(roots[name], _facts(name))
        return roots[name]

    return make


def _copy(root: Path, target: Path) -> Path:
    shutil.copytree(root, target, copy_function=os.link, dirs_exist_ok=True)
    return target


def _write(path: Path, text: str) -> None:
    path.unlink()  # writing to this hard link would change the original file
    path.write_text(text)


def _refused(name: str, root: Path, *names: object, facts: DatasetFacts | None = None) -> str:
    with raises_naming(DataError, *names) as caught:
        find_reader(name).read(root, facts or _facts(name))
    assert "\n" not in str(caught.value)
    return str(caught.value)


def _same(one: SourceDataset, other: SourceDataset) -> None:
    assert list(one.names) == list(other.names)
    assert one.classes == other.classes
    assert one.labels.tolist() == other.labels.tolist()
    assert {split: part.tolist() for split, part in one.splits.items()} == {
        split: part.tolist() for split, part in other.splits.items()
    }
    assert [one.image(number) for number in range(len(one.names))] == [
        other.image(number) for number in range(len(other.names))
    ]


def test_every_synthetic_dataset_has_the_declared_samples(pristine: tuple[str, Path]) -> None:
    """Check counts, labels and image bytes of each dataset, and that no image is in two splits."""
    name, root = pristine
    facts = _facts(name)
    source = find_reader(name).read(root, facts)
    joined = np.concatenate([source.splits[split] for split in ("train", "valid", "test")])
    assert len(set(joined.tolist())) == len(joined) == len(source.names) == 9 * facts.classes
    assert len(source.classes) == facts.classes
    for split, each in COUNTS.items():
        numbers = source.splits[split]
        assert (np.diff(numbers) > 0).all()
        counts = np.bincount(source.labels[numbers], minlength=facts.classes)
        assert counts.sum() == facts.images(split)
        if name not in RANDOM or split == "test":
            assert (counts == each).all()
    pictures = {encode_jpeg(generate_picture(label, number)): label for label in range(5) for number in range(9)}
    labels = [pictures.get(source.image(number)) for number in range(len(source.names))]
    known = [(found, label) for found, label in zip(labels, source.labels, strict=True) if found is not None]
    assert len(known) >= 40  # five of the 45 images of Pets are PNGs, which `pictures` does not contain
    assert all(found == label for found, label in known)


def test_a_missing_image_is_named(pristine: tuple[str, Path], tmp_path: Path) -> None:
    name, root = pristine
    root = _copy(root, tmp_path)
    lost = next(path for path in sorted(root.rglob("*.jpg")) if "unlisted" not in path.name)
    lost.unlink()
    names = ["test", 14, 15] if name == "caltech101" else [1, 45, lost.name, find_reader(name).WHERE]
    _refused(name, root, *names)


def test_a_dataset_of_another_size_is_refused(pristine: tuple[str, Path]) -> None:
    name, root = pristine
    facts = _facts(name)
    more = replace(facts, test_images=facts.test_images + facts.classes)
    _refused(name, root, "test", 15, 20, facts=more)


EXTRA = {
    "food101": "food-101/images",
    "birdsnap": "birdsnap/images",
    "dtd": "dtd/images",
    "caltech101": "101_ObjectCategories",
}


@pytest.mark.parametrize("name", EXTRA)
def test_an_extra_or_a_lost_class_folder_is_refused(
    name: str, generate_files: Callable[[str], Path], tmp_path: Path
) -> None:
    """Check that an additional or missing class folder is refused, since labels follow from the order of folders."""
    root = _copy(generate_files(name), tmp_path)
    (root / EXTRA[name] / "Aardvark").mkdir()
    _refused(name, root, EXTRA[name], 6, 5, "Aardvark")
    for folder in sorted((root / EXTRA[name]).iterdir())[:2]:
        shutil.rmtree(folder)
    _refused(name, root, EXTRA[name], 4, 5)


@pytest.mark.parametrize(
    ("name", "file"), [("sun397", "SUN397/ClassName.txt"), ("aircraft", "fgvc-aircraft-2013b/data/variants.txt")]
)
def test_a_class_list_of_another_length_is_refused(
    name: str, file: str, generate_files: Callable[[str], Path], tmp_path: Path
) -> None:
    """Check that a list with too many classes is refused, since the order of this list defines the labels."""
    root = _copy(generate_files(name), tmp_path)
    _write(root / file, (root / file).read_text() + "/z/zoo\n")
    _refused(name, root, file, 6, 5)


FILES = [
    ("food101", "food-101/meta/train.txt"),
    ("sun397", "SUN397/ClassName.txt"),
    ("cars", "stanford_cars/devkit/cars_meta.mat"),
    ("flowers", "flowers-102/setid.mat"),
]


@pytest.mark.parametrize(("name", "file"), FILES)
def test_a_missing_annotation_file_is_named(
    name: str, file: str, generate_files: Callable[[str], Path], tmp_path: Path
) -> None:
    root = _copy(generate_files(name), tmp_path)
    data = (root / file).read_bytes()
    (root / file).unlink()
    missing = _refused(name, root, file, find_reader(name).WHERE)
    (root / file).write_bytes(b"\xff\xfe" + data[: len(data) // 2])
    assert _refused(name, root, file) != missing


@pytest.mark.parametrize(
    ("name", "file", "line", "names"),
    [
        ("food101", "food-101/meta/train.txt", "soup/1", [31, "soup", 5]),
        ("food101", "food-101/meta/train.txt", "soup", [31, "soup"]),
        ("birdsnap", "birdsnap/images.txt", "u\tm\tDodo/1.jpg\t6\t0", [47, 6, 5]),
        ("birdsnap", "birdsnap/images.txt", "u", [47, "u"]),
        ("sun397", "Partitions/Testing_01.txt", "/z/zoo/sun_a.jpg", [16, "/z/zoo", 5]),
        ("aircraft", "fgvc-aircraft-2013b/data/images_variant_val.txt", "1 Kite", ["Kite", 5]),
        ("dtd", "dtd/labels/test1.txt", "woolly/a.jpg", [16, "woolly", 5]),
        ("pets", "oxford-iiit-pet/annotations/test.txt", "Lynx_1 6 1 1", [16, 6, 5]),
        ("pets", "oxford-iiit-pet/annotations/test.txt", "Lynx_1", [16, "Lynx_1"]),
        ("dtd", "dtd/labels/test1.txt", "banded/a.jpg", [1, 46, "images/banded/a.jpg"]),
    ],
)
def test_an_invalid_line_is_named(
    name: str, file: str, line: str, names: list[object], generate_files: Callable[[str], Path], tmp_path: Path
) -> None:
    root = _copy(generate_files(name), tmp_path)
    _write(root / file, (root / file).read_text() + line + "\n")
    _refused(name, root, *names)


def test_an_image_in_two_splits_is_refused(generate_files: Callable[[str], Path], tmp_path: Path) -> None:
    root = _copy(generate_files("dtd"), tmp_path)
    lists = root / "dtd/labels"
    first = (lists / "train1.txt").read_text().splitlines()[0]
    _write(lists / "test1.txt", "\n".join([first, *(lists / "test1.txt").read_text().splitlines()[1:]]))
    _refused("dtd", root, 1, f"images/{first}")


def test_matlab_labels_out_of_range_are_named(generate_files: Callable[[str], Path], tmp_path: Path) -> None:
    from scipy.io import loadmat, savemat  # noqa: PLC0415 - used by this test only

    root = _copy(generate_files("flowers"), tmp_path / "flowers")
    path = root / "flowers-102/imagelabels.mat"
    labels = loadmat(path)["labels"]
    path.unlink()
    savemat(path, {"labels": labels - 1})
    _refused("flowers", root, "imagelabels.mat", 36, 0, 1, 5)
    savemat(path, {"labels": labels[:, :30]})
    _refused("flowers", root, "setid.mat", 31, 30)
    savemat(path, {"strange": labels})
    _refused("flowers", root, "imagelabels.mat", "labels")
    root = _copy(generate_files("cars"), tmp_path / "cars")
    test = root / "stanford_cars/cars_test_annos_withlabels.mat"
    rows = loadmat(test)["annotations"]
    rows[0, 2]["class"] = 9
    test.unlink()
    savemat(test, {"annotations": rows})
    _refused("cars", root, test, 2, 9, 1, 5)
    savemat(test, {"annotations": repack_fields(rows[["bbox_x1", "fname"]])})  # a list without labels
    _refused("cars", root, test)


ARCHIVES = {  # for each dataset: a folder, and the part of this folder that each archive contains
    "food101": ("", {"food-101.tar.gz": "food-101"}),
    "birdsnap": ("", {"birdsnap.tgz": "birdsnap"}),
    "sun397": ("", {"SUN397.tar.gz": "SUN397", "Partitions.zip": "Partitions"}),
    "cars": (
        "stanford_cars",
        {"car_devkit.tgz": "devkit", "cars_train.tgz": "cars_train", "cars_test.tgz": "cars_test"},
    ),
    "aircraft": ("", {"fgvc-aircraft-2013b.tar.gz": "fgvc-aircraft-2013b"}),
    "dtd": ("", {"dtd-r1.0.1.tar.gz": "dtd"}),
    "pets": ("oxford-iiit-pet", {"images.tar.gz": "images", "annotations.tar.gz": "annotations"}),
    "caltech101": ("", {"101_ObjectCategories.tar.gz": "101_ObjectCategories"}),
    "flowers": ("flowers-102", {"102flowers.tgz": "jpg"}),
}


def _pack(folder: Path, archive: Path) -> None:
    if archive.suffix == ".zip":  # SUN397's archive of partitions has no top-level folder
        with zipfile.ZipFile(archive, "w") as zipped:
            for path in folder.iterdir():
                zipped.write(path, path.name)
    else:
        with tarfile.open(archive, "w:gz", compresslevel=1) as tar:
            tar.add(folder, folder.name)


def test_archives_and_folders_give_the_same_samples(pristine: tuple[str, Path], tmp_path: Path) -> None:
    name, root = pristine
    home, packs = ARCHIVES[name]
    for path in (root / home).iterdir():
        if path.is_file():
            os.link(path, tmp_path / path.name)  # this file is distributed separately, not in an archive
    for archive, folder in packs.items():
        _pack(root / home / folder, tmp_path / archive)
    first = tmp_path / next(iter(packs))
    whole = first.read_bytes()
    first.write_bytes(whole[: len(whole) // 2])
    _refused(name, tmp_path, first)
    first.write_bytes(whole)
    reader = find_reader(name)
    facts = _facts(name)
    _same(reader.read(tmp_path, facts), reader.read(root, facts))


@pytest.fixture
def nested(generate_files: Callable[[str], Path], tmp_path: Path) -> Path:
    """Return Caltech-101 as it is distributed today: the older archive inside a zip file."""
    _pack(generate_files("caltech101") / "101_ObjectCategories", tmp_path / "101_ObjectCategories.tar.gz")
    with zipfile.ZipFile(tmp_path / "caltech-101.zip", "w") as zipped:
        zipped.write(tmp_path / "101_ObjectCategories.tar.gz", "caltech-101/101_ObjectCategories.tar.gz")
        zipped.writestr("__MACOSX/._caltech-101", b"")
    (tmp_path / "101_ObjectCategories.tar.gz").unlink()
    return tmp_path


def test_the_nested_archive_of_caltech101_can_be_read_twice(
    nested: Path, generate_files: Callable[[str], Path]
) -> None:
    reader = find_reader("caltech101")
    facts = _facts("caltech101")
    whole = reader.read(generate_files("caltech101"), facts)
    _same(reader.read(nested, facts), whole)
    _same(reader.read(nested, facts), whole)


def test_names_do_not_depend_on_the_layout_of_folders(generate_files: Callable[[str], Path], tmp_path: Path) -> None:
    """Check that image names do not depend on the layout of folders, since names decide the validation split.

    For example, the download script of Birdsnap puts images one folder deeper.
    """
    root = _copy(generate_files("birdsnap"), tmp_path)
    (root / "birdsnap/download").mkdir()
    (root / "birdsnap/images").rename(root / "birdsnap/download/images")
    reader = find_reader("birdsnap")
    facts = _facts("birdsnap")
    _same(reader.read(root / "birdsnap", facts), reader.read(generate_files("birdsnap"), facts))
    root = _copy(generate_files("sun397"), tmp_path / "sun")
    for path in (root / "Partitions").iterdir():
        path.rename(root / "SUN397" / path.name)
    _same(
        find_reader("sun397").read(root, _facts("sun397")),
        find_reader("sun397").read(generate_files("sun397"), _facts("sun397")),
    )


def test_an_image_that_cannot_be_read_is_named(generate_files: Callable[[str], Path], tmp_path: Path) -> None:
    root = _copy(generate_files("dtd"), tmp_path)
    source = find_reader("dtd").read(root, _facts("dtd"))
    (root / "dtd" / source.names[3]).unlink()
    with raises_naming(DataError, source.names[3], "No such file"):
        source.image(3)
