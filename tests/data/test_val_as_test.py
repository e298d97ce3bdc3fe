"""Test that val/ is the test split if there is no test/, and that pretraining leaves out both."""

from pathlib import Path

import pytest

from harness.data.preparation.custom import read_custom_images
from harness.data.raw_files.synthetic import write_file
from harness.data.storage.source import SourceDataset
from tests.data.test_custom_images import CLASSES, FILES, shard, tells
from tests.data.test_every_dataset import silent

pytestmark = pytest.mark.usefixtures("outside_checkout")
HELD_OUT = list(FILES)[::5]
TRAINING = [name for name in FILES if name not in HELD_OUT]


def write_images(form: str, parts: dict[str, list[str]]) -> Path | list[str]:
    """Write the images of each split to a subfolder or a parquet file of `birds`, and return what names them all."""
    for part, names in parts.items():
        if form == "folder":
            for name in names:
                write_file(Path("birds", part, name), FILES[name])
        else:
            labels = [CLASSES.index(name.partition("/")[0]) for name in names]
            shard(Path(f"birds/{part}-00000-of-00001.parquet"), [FILES[name] for name in names], labels, CLASSES)
    return Path("birds") if form == "folder" else ["birds/*.parquet"]


def read_names(source: SourceDataset, *splits: str) -> set[str]:
    """Return the images of some splits by their names in FILES, which are found by their content."""
    names = {content: name for name, content in FILES.items()}
    return {names[bytes(source.image(number))] for split in splits for number in source.splits[split]}


@pytest.mark.parametrize("form", ["folder", "parquet"])
@pytest.mark.parametrize("name", ["val", "valid", "validation"])
def test_without_a_test_split_val_is_the_test_split(form: str, name: str) -> None:
    said: list[str] = []
    source, _ = read_custom_images(write_images(form, {"train": TRAINING, name: HELD_OUT}), said.append)
    assert read_names(source, "test") == set(HELD_OUT)
    assert read_names(source, "train", "valid") == set(TRAINING)
    assert sorted(source.labels[source.splits["valid"]]) == [0, 0, 1, 1, 2, 2]
    assert tells(said, len(HELD_OUT), name, "test")


@pytest.mark.parametrize("form", ["folder", "parquet"])
@pytest.mark.parametrize("name", ["val", "test"])
def test_pretraining_without_labels_uses_only_train(form: str, name: str) -> None:
    said: list[str] = []
    images = write_images(form, {name: HELD_OUT, "train": TRAINING})
    source, _ = read_custom_images(images, said.append, no_labels=True)
    assert read_names(source, "train", "valid") == set(TRAINING)
    assert tells(said, len(HELD_OUT), name)


@pytest.mark.parametrize("parent", ["", "images/"])
@pytest.mark.parametrize("name", ["val", "test"])
def test_pretraining_holds_out_val_and_test_whatever_else_is_beside_train(parent: str, name: str) -> None:
    parts = {f"{parent}train": TRAINING[::2], f"{parent}unlabeled": TRAINING[1::2], f"{parent}{name}": HELD_OUT}
    said: list[str] = []
    source, _ = read_custom_images(write_images("folder", parts), said.append, no_labels=True)
    assert read_names(source, "train", "valid") == set(TRAINING)
    assert tells(said, len(HELD_OUT), name)


def test_a_class_named_test_is_not_held_out() -> None:
    images = write_images("folder", {"exam": TRAINING, "test": HELD_OUT})
    source, _ = read_custom_images(images, silent, no_labels=True)
    assert read_names(source, "train", "valid") == set(FILES)
