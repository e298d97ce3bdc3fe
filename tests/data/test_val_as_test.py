"""Test which files and folders are held out, that val/ is the test split without test/, and what is printed."""

from pathlib import Path

import pytest

from harness.data.preparation.custom import read_custom_images
from harness.data.raw_files.synthetic import write_file
from harness.data.storage.source import SourceDataset
from tests.data.test_custom_images import CLASSES, FILES, read, shard, tells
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


@pytest.mark.parametrize("no_labels", [False, True])
@pytest.mark.parametrize("form", ["folder", "parquet"])
@pytest.mark.parametrize(
    ("train", "test"),
    [
        ("beans_train", "beans_test"),
        ("Train", "Test"),
        ("split=train", "split=test"),
        ("TRAINING SET", "TESTING SET"),
        ("beansTrain", "beansVal2017"),
        ("trainset", "testset"),
    ],
)
def test_case_and_separators_do_not_hide_a_test_split(train: str, test: str, form: str, no_labels: bool) -> None:
    said: list[str] = []
    source, _ = read_custom_images(write_images(form, {train: TRAINING, test: HELD_OUT}), said.append, no_labels)
    assert read_names(source, "train", "valid") == set(TRAINING)
    assert read_names(source, "test") == (set() if no_labels else set(HELD_OUT))
    for name, images in ((train, TRAINING), (test, HELD_OUT)):
        assert tells([line for line in said if name in line], len(images))


@pytest.mark.parametrize(
    ("train", "test"),
    [
        ("split=train/part-0", "split=test/part-0"),
        ("train/train-0", "test/train-0"),
        ("latest", "Test"),
        ("test_run/train/0", "test_run/test/0"),
        ("train_test_split/train", "train_test_split/val_test"),
    ],
)
def test_the_folders_of_parquet_files_state_their_split(train: str, test: str) -> None:
    files = []
    for path, names in ((Path(f"{train}.parquet"), TRAINING), (Path(f"{test}.parquet"), HELD_OUT)):
        path.parent.mkdir(parents=True, exist_ok=True)
        files.append(shard(path, [FILES[name] for name in names], [name.partition("/")[0] for name in names]))
    assert read_names(read(files)[0], "test") == set(HELD_OUT)


def test_pretraining_leaves_out_a_test_folder_without_a_train_folder_beside_it() -> None:
    source, _ = read_custom_images(write_images("folder", {"all": TRAINING, "Test": HELD_OUT}), silent, no_labels=True)
    assert read_names(source, "train", "valid") == set(TRAINING)


def test_a_test_folder_inside_each_class_is_held_out() -> None:
    for name, content in FILES.items():
        write_file(Path("birds", name.replace("/", "/test/") if name in HELD_OUT else name), content)
    assert read_names(read(Path("birds"))[0], "test") == set(HELD_OUT)


@pytest.mark.parametrize("split", ["", "train"])
def test_the_name_of_a_class_states_no_split(split: str) -> None:
    renamed = dict(zip(CLASSES, ("bullet_train", "rose", "test_tube"), strict=True))
    for name, content in FILES.items():
        label, _, file = name.partition("/")
        write_file(Path("birds", split, renamed[label], file), content)
    source, said = read(Path("birds"))
    assert any("test_tube" in line for line in said) == (not split)
    assert source.classes == tuple(renamed.values())
    assert sorted(source.labels[source.splits["test"]]) == [0, 0, 1, 1, 2, 2]


def test_the_name_of_a_macos_screenshot_is_accepted() -> None:
    name = "rose/Screenshot 2025-01-01 at 9.41.00\u202fAM.jpg"
    images = write_images("folder", {"": TRAINING})
    write_file(Path("birds", name), FILES[HELD_OUT[0]])
    assert name in read(images)[0].names
