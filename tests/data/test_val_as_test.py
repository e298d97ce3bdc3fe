"""Test that val/ is the test split if there is no test/, and that datasets from before this rule are kept apart."""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

import harness
from harness.cli import main
from harness.config.expand import expand_table
from harness.config.site_settings import data_folder
from harness.data.preparation import custom
from harness.data.preparation.custom import has_old_splits, read_custom_images
from harness.data.preparation.prepare import ImageChoices, prepare_custom_dataset
from harness.data.raw_files.synthetic import write_file
from harness.data.storage.prepared_dataset import open_dataset
from harness.data.storage.source import SourceDataset
from tests.data.test_custom_images import CLASSES, FILES, shard, tells
from tests.data.test_every_dataset import silent
from tests.support.messages import mentions
from tests.support.sweeps import declare

pytestmark = pytest.mark.usefixtures("elsewhere", "only_public_datasets")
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


@contextmanager
def prepare_as_version_0_4() -> Iterator[None]:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(custom, "_use_validation_as_test", lambda listing, _say: listing)
        patch.setattr(custom, "_find_held_out", lambda _splits: set())
        yield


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


@pytest.mark.slow
def test_classes_named_like_splits_are_not_old_splits() -> None:
    folders = dict(zip(CLASSES, ("train", "valid", "invalid"), strict=True))
    for name, content in FILES.items():
        flower, file = name.split("/")
        write_file(Path("tickets", folders[flower], file), content)
    prepare_custom_dataset("tickets", Path("data"), silent, Path("tickets"), ImageChoices())
    assert not has_old_splits(open_dataset("tickets", Path("data")))


@pytest.mark.slow
@pytest.mark.parametrize("form", ["folder", "parquet"])
@pytest.mark.parametrize(
    ("parts", "no_labels", "has_changed"),
    [
        ({"train": TRAINING, "val": HELD_OUT}, False, True),
        ({"train": TRAINING, "val": HELD_OUT}, True, True),
        ({"train": TRAINING, "test": HELD_OUT}, False, False),
        ({"train": TRAINING, "val": HELD_OUT[::2], "test": HELD_OUT[1::2]}, False, False),
        ({"train": TRAINING}, False, False),
        ({"val": HELD_OUT}, True, False),
    ],
)
def test_a_dataset_is_old_only_if_preparing_it_again_gives_other_splits(
    form: str, parts: dict[str, list[str]], no_labels: bool, has_changed: bool
) -> None:
    images = write_images(form, parts)
    choices = ImageChoices(no_labels=no_labels)
    with prepare_as_version_0_4():
        old = prepare_custom_dataset("old", Path("data"), silent, images, choices)
    new = prepare_custom_dataset("new", Path("data"), silent, images, choices)
    assert (old.split_id != new.split_id) == has_changed
    assert has_old_splits(open_dataset("old", Path("data"))) == has_changed
    assert not has_old_splits(open_dataset("new", Path("data")))


@pytest.mark.slow
def test_old_splits_are_kept_but_only_saved_experiments_use_them(capsys: pytest.CaptureFixture[str]) -> None:
    write_images("folder", {"train": TRAINING, "val": HELD_OUT})
    sweep = ["sweep", "byol_r50_300ep", "--set", "schedule.batch_size=8", "--set", "schedule.bn_batch_size=8"]
    with prepare_as_version_0_4(), pytest.MonkeyPatch.context() as patch:
        patch.setattr("harness.study.study.refuse_old_splits", lambda _: None)
        declare([*sweep, "--data", "./birds", "--name", "old"])
    shutil.copytree(data_folder() / "birds", "before")
    old_keys = expand_table("old", "laptop").runs().keys()

    capsys.readouterr()
    declare([*sweep, "--data", "./birds", "--name", "new"])
    assert not capsys.readouterr().err
    assert old_keys.isdisjoint(expand_table("new", "laptop").runs())
    assert main([*sweep, "--data", "dataset:birds"]) == 2
    assert mentions(capsys.readouterr().err.splitlines()[-1], "birds", "--data")
    assert main(["prepare", "birds", "--imagefolder", "birds", "--longest-side", "500"]) == 2

    capsys.readouterr()
    assert {run.key for run in harness.Study("old").check().todo} == old_keys
    assert mentions(capsys.readouterr().err, "birds", "val/")
    for file in ("manifest.json", "train.beton", "test.beton"):
        assert (data_folder() / "birds" / file).read_bytes() == Path("before", file).read_bytes()
