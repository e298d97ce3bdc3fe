"""Test datasets that users prepare from their own images, from the image files to the runs that use them."""

from __future__ import annotations

import hashlib
import io
import json
import shutil
from collections.abc import Callable
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from PIL import Image
from torchvision.datasets import ImageFolder

from harness.cli import main
from harness.config.expand import expand_table
from harness.core.errors import ConfigError, DataError
from harness.data.loading.loader import Loader
from harness.data.preparation.prepare import prepare_custom_dataset
from harness.data.preparation.verify import verify_dataset
from harness.data.raw_files.parquet import ParquetImages
from harness.data.raw_files.synthetic import encode_jpeg, encode_png, generate_picture, write_file
from harness.data.readers.custom import read_custom_images
from harness.data.storage.beton import Beton
from harness.data.storage.prepared_dataset import Dataset, open_dataset
from harness.data.storage.source import SPLITS
from harness.launch.cost import measured_speeds
from harness.launch.machines import find_machine
from harness.specs.datasets import DATASETS, register_custom_datasets
from harness.tracking.records import Record, RunsFolder
from tests.data.test_every_dataset import middle, silent

CLASSES = ("daisy", "rose", "tulip")
FILES = {
    f"{name}/{number}.jpg": encode_jpeg(generate_picture(label, number))
    for label, name in enumerate(CLASSES)
    for number in range(20)
}
pytestmark = pytest.mark.usefixtures("only_public_datasets")


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    """Return a folder with 20 images for each of three classes."""
    for name, content in FILES.items():
        write_file(tmp_path / "images" / name, content)
    return tmp_path / "images"


def shard(path: Path, images: list[Any], labels: list[Any], names: tuple[str, ...] = ()) -> str:
    """Write images and labels to a parquet file as Hugging Face does, and return the path."""
    features = {"info": {"features": {"label": {"names": names, "_type": "ClassLabel"}}}}
    table = pa.table({"image": images, "label": labels})
    path.parent.mkdir(exist_ok=True)
    pq.write_table(table.replace_schema_metadata({"huggingface": json.dumps(features)} if names else {}), path)
    return str(path)


def splits_by_content(dataset: Dataset) -> dict[str, set[tuple[bytes, str]]]:
    """Return for each split the bytes and the class of all images."""
    found = {}
    for split in SPLITS:
        beton, indices = Beton(dataset.beton_path(split)), dataset.positions(split)
        classes = [dataset.manifest.classes[label] for label in beton.labels[indices]]
        found[split] = {(beton.image_bytes(at).tobytes(), name) for at, name in zip(indices, classes, strict=True)}
    return found


def by_hash(name: str) -> str:
    """Return the split to which the documented rule assigns an image."""
    of_class = [one for one in FILES if Path(one).parent == Path(name).parent]
    place = sorted(of_class, key=lambda one: hashlib.sha256(FILES[one]).digest()).index(name)
    return "test" if place < 2 else "valid" if place >= 18 else "train"


def test_from_a_folder_to_an_epoch(folder: Path, tmp_path: Path) -> None:
    """Check that images keep their bytes and classes, that their hashes determine the splits, and that batches load."""
    prepare_custom_dataset("mine", tmp_path, silent, folder)
    assert verify_dataset("mine", tmp_path, lambda _done, _total: None) == []
    dataset = open_dataset("mine", tmp_path)
    expected = {split: {(FILES[one], one.split("/")[0]) for one in FILES if by_hash(one) == split} for split in SPLITS}
    assert splits_by_content(dataset) == expected
    indices = dataset.positions("train")
    with Loader(dataset.beton_path("train"), 8, 32) as loader:
        labels = [label for batch in loader.batches(indices, middle) for label in batch.label.tolist()]
    assert np.bincount(labels).tolist() == dataset.manifest.class_counts["train"]


def test_the_same_images_as_torchvision(folder: Path) -> None:
    """Check that torchvision finds the same images and classes in a folder that also contains other files."""
    write_file(folder / "rose/white.PNG", encode_png(generate_picture(1, 50)))
    for other in ("notes.txt", "rose/notes.txt"):
        write_file(folder / other, "no image")
    theirs = ImageFolder(folder)
    source, _ = read_custom_images(folder, silent)
    assert list(source.classes) == theirs.classes
    ours = {name: int(label) for name, label in zip(source.names, source.labels, strict=True)}
    assert ours == {str(Path(path).relative_to(folder)): label for path, label in theirs.samples}


@pytest.mark.parametrize("form", ["struct", "bytes", "text"])
def test_parquet_files_like_those_of_hugging_face(form: str, tmp_path: Path) -> None:
    """Check that files named train, validation and test are the splits, and that classes keep their names."""
    parts: dict[str, list[str]] = {"train": [], "validation": [], "test": []}
    for number, name in enumerate(FILES):
        parts[("train", "train", "validation", "test")[number % 4]].append(name)
    for part, names in parts.items():
        images = [{"bytes": FILES[name], "path": None} if form == "struct" else FILES[name] for name in names]
        words = [name.split("/")[0] for name in names]
        labels = words if form == "text" else [CLASSES.index(word) for word in words]
        shard(tmp_path / f"data/{part}-00000-of-00001.parquet", images, labels, () if form == "text" else CLASSES)
    prepare_custom_dataset("beans", tmp_path, silent, [str(tmp_path / "data/*.parquet")])
    dataset = open_dataset("beans", tmp_path)
    assert splits_by_content(dataset) == {
        split: {(FILES[name], name.split("/")[0]) for name in names}
        for split, names in zip(SPLITS, parts.values(), strict=True)
    }


def test_the_identity_depends_only_on_the_content(folder: Path, tmp_path: Path) -> None:
    """Check that names and order of the files make no difference to the prepared images, but a changed pixel does."""
    names = sorted(FILES, key=lambda name: FILES[name])
    labels = [CLASSES.index(name.split("/")[0]) for name in names]
    file = shard(tmp_path / "mixed.parquet", [FILES[name] for name in names], labels, CLASSES)
    prepare_custom_dataset("a", tmp_path, silent, folder)
    prepare_custom_dataset("b", tmp_path, silent, [file])
    assert DATASETS["a"] == DATASETS["b"]
    a, b = (open_dataset(name, tmp_path).manifest for name in "ab")
    assert a.lists == b.lists  # splits and balanced subsets contain the same images, in the same order
    pixels = np.array(Image.open(io.BytesIO(FILES["rose/3.jpg"])))
    write_file(folder / "rose/3.jpg", encode_png(pixels))
    changed = read_custom_images(folder, silent)[1].spec_fields()
    pixels[0, 0, 0] ^= 1
    write_file(folder / "rose/3.jpg", encode_png(pixels))
    assert (
        len(
            {
                str(one)
                for one in (changed, read_custom_images(folder, silent)[1].spec_fields(), DATASETS["a"].spec_fields())
            }
        )
        == 3
    )


def test_copies_never_leak_into_training(folder: Path, tmp_path: Path) -> None:
    """Check that an image of the test folder is left out of training, and that the user is told which one."""
    for part, number in (("train", 0), ("validation", 1), ("test", 2)):
        for label, name in enumerate(CLASSES):
            write_file(tmp_path / "split" / part / name / "a.jpg", encode_jpeg(generate_picture(label, number)))
            write_file(tmp_path / "split" / part / name / "b.jpg", encode_jpeg(generate_picture(label, 10 + number)))
    shutil.copy(tmp_path / "split/test/rose/a.jpg", tmp_path / "split/train/rose/c.jpg")
    said: list[str] = []
    source, facts = read_custom_images(tmp_path / "split", said.append)
    assert (facts.train_images, facts.valid_images, facts.test_images) == (6, 6, 6)
    assert "train/rose/c.jpg" not in source.names
    assert any("such as train/rose/c.jpg and test/rose/a.jpg" in line for line in said)


def test_preparing_again(folder: Path, tmp_path: Path) -> None:
    """Check that the same images are recognised, and that nothing that exists is ever replaced by other images."""
    said: list[str] = []
    prepare_custom_dataset("mine", tmp_path, said.append, folder)
    prepare_custom_dataset("mine", tmp_path, said.append, folder)
    assert "already prepared" in said[-1]
    (folder / "rose/3.jpg").unlink()
    for name in ("mine", "images"):  # `images` is the folder with the user's original files
        with pytest.raises(
            DataError, match=r"exists already, and was not prepared from the same images; choose another"
        ):
            prepare_custom_dataset(name, tmp_path, silent, folder)
    assert len(list(folder.glob("*/*.jpg"))) == len(FILES) - 1


@pytest.mark.parametrize("name", ["food101", "mine-stand-in", "a/b", "..", "", "two words"])
def test_names_that_are_refused(name: str, folder: Path, tmp_path: Path) -> None:
    """Check that a dataset cannot have the name of a public dataset, or a name that is no simple folder name."""
    with pytest.raises(DataError, match=r"choose another name|cannot be named"):
        prepare_custom_dataset(name, tmp_path / "data", silent, folder)


def _one_class(folder: Path) -> None:
    for name in CLASSES[1:]:
        shutil.rmtree(folder / name)


def _flat(folder: Path) -> None:
    for name in CLASSES:
        shutil.rmtree(folder / name)
    write_file(folder / "train/1.jpg", FILES["rose/1.jpg"])
    write_file(folder / "test/1.jpg", FILES["rose/2.jpg"])


def _mixed(folder: Path) -> None:
    shutil.copytree(folder / "daisy", folder / "train/daisy")


def _only_tested(folder: Path) -> None:
    for part, name in (("train", "daisy"), ("test", "rose"), ("val", "tulip")):
        (folder / part).mkdir()
        (folder / name).rename(folder / part / name)


def _other_splits(folder: Path) -> None:
    for part in ("Training", "Testing"):
        shutil.copytree(folder / "rose", folder / part / "rose")


def _few(folder: Path) -> None:
    write_file(folder / "orchid/1.jpg", encode_jpeg(generate_picture(3, 0)))


@pytest.mark.parametrize(
    ("spoil", "words"),
    [
        (_one_class, "has only the class 'daisy'; images must be in"),
        (_flat, "contains no images; images must be in"),
        (_mixed, "has the folder daisy beside folders of splits; remove it, or rename it"),
        (_only_tested, "class 'rose' has no training image"),
        (_other_splits, "images/Testing contains no images, but folders that look like classes; images must be in"),
        (
            lambda folder: write_file(folder / "rose/3.jpg", b"text"),
            r"image rose/3.jpg .*is not an image.*--skip-broken",
        ),
        (shutil.rmtree, "images cannot be read .No such file"),
        (lambda folder: write_file(folder / "rose/a\nb.jpg", b""), "characters that cannot be printed; rename"),
        (_few, "'orchid' has 1 image, too few"),
    ],
)
def test_folders_that_are_refused(spoil: Callable[[Path], object], words: str, folder: Path, tmp_path: Path) -> None:
    """Check that each problem of a folder is reported in one sentence, and that no dataset is written."""
    spoil(folder)
    with pytest.raises(DataError, match=words) as error:
        prepare_custom_dataset("mine", tmp_path, silent, folder)
    assert "\n" not in str(error.value)
    assert not (tmp_path / "mine").exists()


def test_broken_images_can_be_left_out(folder: Path, tmp_path: Path) -> None:
    """Check that `skip_broken` leaves out an image, and that the dataset can still be found and opened afterwards."""
    write_file(folder / "rose/3.jpg", b"text")
    prepare_custom_dataset("mine", tmp_path, silent, folder, skip_broken=True)
    del DATASETS["mine"]
    register_custom_datasets(tmp_path)
    assert sum(open_dataset("mine", tmp_path).manifest.counts.values()) == len(FILES) - 1


@pytest.mark.parametrize(
    ("columns", "words"),
    [
        ({"image": [b"x"], "other": [1]}, "contains no readable image"),
        ({"image": ["a.jpg"], "label": [1]}, "but no image"),
        ({"image": [b"x", b"y"], "label": [1, None]}, "row 1: the image has no label"),
        ({"image": [b"x", b"y"], "label": [0.5, 1.5]}, "each label must be a whole number, or each label a text"),
        ({"image": [b"x", b"y"], "label": [7, 7]}, "has only the class '7'"),
    ],
)
def test_parquet_files_that_are_refused(columns: dict[str, list[Any]], words: str, tmp_path: Path) -> None:
    """Check the errors for parquet files without usable images or labels, and for a pattern that no file matches."""
    pq.write_table(pa.table(columns), tmp_path / "train.parquet")
    with pytest.raises(DataError, match=words):
        read_custom_images([str(tmp_path / "*.parquet")], silent)
    with pytest.raises(DataError, match="there is no file"):
        read_custom_images([str(tmp_path / "*.arrow")], silent)


@pytest.mark.parametrize("column", [b"label", b"bytes"])
def test_a_parquet_file_with_a_damaged_column_name(column: bytes, tmp_path: Path) -> None:
    """Check that a column name that is not valid UTF-8 is reported as damage; pyarrow has no own error for this."""
    file = tmp_path / "train.parquet"
    shard(file, [{"bytes": b"x"}], [0])
    file.write_bytes(file.read_bytes().replace(column, b"\x9f" + column[1:]))
    with pytest.raises(DataError, match=r"train\.parquet is damaged"):
        read_custom_images([str(file)], silent)


@pytest.mark.parametrize("claimed", [6, 8])
def test_wrong_counts_in_a_parquet_file_never_shift_labels(claimed: int, tmp_path: Path) -> None:
    """Change each number 7 in a file of 7 rows; check that the file is refused or that all images keep their labels."""
    file, refused = tmp_path / "train.parquet", 0
    shard(file, [{"bytes": bytes([row])} for row in range(7)], list(range(7)))
    whole = file.read_bytes()
    for place in (place for place, byte in enumerate(whole) if byte == 2 * 7):  # parquet stores a count n as 2n
        file.write_bytes(whole[:place] + bytes([2 * claimed]) + whole[place + 1 :])
        try:
            rows = ParquetImages([file, file], DataError)
            labels = [label for column in rows.columns for label in column.to_pylist()]
            assert [rows.read_image(row)[0] for row in range(len(labels))] == labels
        except DataError:
            refused += 1
    assert refused > 0


TABLE = """
table: "mine"
question: How good are features of own images?
recipe: byol_r50_300ep
seeds: [0]
evaluate: linear_imagenet
cells:
  - {id: a, set: {data.dataset: mine}, evaluate: {data.dataset: mine}}
  - {id: b, set: {data.dataset: mine}, evaluate: {data.dataset: mine}, evaluation: transfer_linear}
  - {id: c, set: {data.dataset: mine}, evaluation: finetune_imagenet, evaluate: {data.dataset: mine}}
"""


def test_tables_can_name_custom_datasets(
    own_checkout: Path, folder: Path, capsys: pytest.CaptureFixture[str], write: Callable[..., Record], runs: RunsFolder
) -> None:
    """Check that pretrainings and evaluations use a custom dataset by its name, which a profile does not replace.

    After the dataset was deleted, finished runs on it do not disturb the plans of other tables.
    """
    (own_checkout / "experiments/tables/tablemine.yaml").write_text(TABLE)
    with pytest.raises(ConfigError, match="unknown dataset 'mine'"):
        expand_table("mine", "laptop")
    assert main(["prepare", "mine", "--imagefolder", str(folder)]) == 0
    assert main(["prepare", "mine", "--check"]) == main(["prepare"]) == 0
    assert "mine: your own images, 60 images, 3 classes; prepared" in capsys.readouterr().out
    del DATASETS["mine"]  # like a new process
    replicates = [one for one in expand_table("mine", "laptop").replicates if one.cell != "untrained"]
    facts = DATASETS["mine"]
    for spec in (spec for replicate in replicates for spec in replicate.specs.values()):
        assert (spec.data.dataset, spec.data.split_id) == ("mine", facts.split_id)  # type: ignore[attr-defined]
    assert [replicate.evaluation.kind for replicate in replicates] == ["linear", "logistic", "choice"]
    machine = find_machine("cpu", "here")
    write(replicates[0].encoder, "done", environment={"device": "cpu"}, cost={"worker_s": 1.0})
    assert len(measured_speeds(runs, machine)) == 1
    del DATASETS["mine"]
    assert measured_speeds(runs, machine) == {}
