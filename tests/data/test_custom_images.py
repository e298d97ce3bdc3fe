"""Test datasets of a user's own images: none is silently lost, mislabelled, or used for both training and testing."""

import errno
import hashlib
import io
import json
import os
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
from harness.config.expansion.expand import expand_table
from harness.core.errors import ConfigError, DataError
from harness.data.loading.loader import Loader
from harness.data.preparation.custom import read_custom_images
from harness.data.preparation.prepare import ImageChoices, prepare_custom_dataset
from harness.data.preparation.verify import verify_dataset
from harness.data.raw_files.custom_images import HIDDEN, LAYOUT, LINKED_FOLDERS, NO_IMAGES, WITHOUT_CLASS
from harness.data.raw_files.parquet import ParquetImages
from harness.data.raw_files.synthetic import encode_jpeg, encode_png, generate_picture, write_file
from harness.data.storage.beton import PAGE_BYTES, Beton
from harness.data.storage.prepared_dataset import Dataset, open_dataset
from harness.data.storage.source import SPLITS, SourceDataset
from harness.planning.cost import measured_speeds
from harness.planning.machines import find_machine
from harness.specs.datasets import dataset_facts
from harness.tracking.records import Record, RunsFolder
from tests.data.test_every_dataset import middle, silent
from tests.support.datasets import forget_datasets
from tests.support.failing_storage import STAT, failing
from tests.support.messages import mentions, raises_naming

pytestmark = pytest.mark.slow
CLASSES = ("daisy", "rose", "tulip")
FILES = {
    f"{name}/{number}.jpg": encode_jpeg(generate_picture(label, number))
    for label, name in enumerate(CLASSES)
    for number in range(20)
}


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
        beton = Beton(dataset.beton_path(split))
        indices = dataset.positions(split)
        classes = [dataset.manifest.classes[label] for label in beton.labels[indices]]
        found[split] = {(beton.image_bytes(at).tobytes(), name) for at, name in zip(indices, classes, strict=True)}
    return found


def by_hash(name: str) -> str:
    """Return the split to which the documented rule assigns an image."""
    of_class = [one for one in FILES if Path(one).parent == Path(name).parent]
    place = sorted(of_class, key=lambda one: hashlib.sha256(FILES[one]).digest()).index(name)
    if place < 2:
        return "test"
    if place >= 18:
        return "valid"
    return "train"


def test_images_keep_their_bytes_and_classes_and_are_split_by_their_hashes(folder: Path, tmp_path: Path) -> None:
    prepare_custom_dataset("mine", tmp_path, silent, folder)
    assert verify_dataset("mine", tmp_path, lambda _done, _total: None) == []
    dataset = open_dataset("mine", tmp_path)
    expected = {}
    for split in SPLITS:
        expected[split] = {(FILES[one], one.split("/")[0]) for one in FILES if by_hash(one) == split}
    assert splits_by_content(dataset) == expected
    indices = dataset.positions("train")
    with Loader(dataset.beton_path("train"), 8, 32) as loader:
        labels = [label for batch in loader.batches(indices, middle) for label in batch.label.tolist()]
    assert np.bincount(labels).tolist() == dataset.manifest.class_counts["train"]


def test_a_folder_has_the_images_and_classes_that_torchvision_finds(folder: Path) -> None:
    write_file(folder / "rose/white.PNG", encode_png(generate_picture(1, 50)))
    for other in ("notes.txt", "rose/notes.txt"):
        write_file(folder / other, "no image")
    theirs = ImageFolder(folder)
    source, _ = read_custom_images(folder, silent)
    assert list(source.classes) == theirs.classes
    ours = {name: int(label) for name, label in zip(source.names, source.labels, strict=True)}
    assert ours == {str(Path(path).relative_to(folder)): label for path, label in theirs.samples}


@pytest.mark.parametrize("form", ["struct", "bytes", "text"])
def test_parquet_files_of_hugging_face_keep_their_splits_and_class_names(form: str, tmp_path: Path) -> None:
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
    expected = {}
    for split, names in zip(SPLITS, parts.values(), strict=True):
        expected[split] = {(FILES[name], name.split("/")[0]) for name in names}
    assert splits_by_content(dataset) == expected


def test_the_identity_depends_only_on_the_content(folder: Path, tmp_path: Path) -> None:
    names = sorted(FILES, key=lambda name: FILES[name])
    labels = [CLASSES.index(name.split("/")[0]) for name in names]
    file = shard(tmp_path / "mixed.parquet", [FILES[name] for name in names], labels, CLASSES)
    prepare_custom_dataset("a", tmp_path, silent, folder)
    prepare_custom_dataset("b", tmp_path, silent, [file])
    assert dataset_facts("a") == dataset_facts("b")
    a, b = (open_dataset(name, tmp_path).manifest for name in "ab")
    assert a.lists == b.lists  # splits and balanced subsets contain the same images, in the same order
    pixels = np.array(Image.open(io.BytesIO(FILES["rose/3.jpg"])))
    write_file(folder / "rose/3.jpg", encode_png(pixels))
    changed = read_custom_images(folder, silent)[1].split_id
    pixels[0, 0, 0] ^= 1
    write_file(folder / "rose/3.jpg", encode_png(pixels))
    changed_again = read_custom_images(folder, silent)[1].split_id
    assert len({dataset_facts("a").split_id, changed, changed_again}) == 3


def test_preparing_again_never_replaces_what_exists(folder: Path, tmp_path: Path) -> None:
    said: list[str] = []
    prepare_custom_dataset("mine", tmp_path, silent, folder)
    written = (tmp_path / "mine/train.beton").stat().st_mtime_ns
    prepare_custom_dataset("mine", tmp_path, said.append, folder)
    assert (tmp_path / "mine/train.beton").stat().st_mtime_ns == written
    assert mentions(said[-1], tmp_path / "mine")
    (folder / "rose/3.jpg").unlink()
    for name in ("mine", "images"):  # `images` is the folder with the user's original files
        with raises_naming(DataError, tmp_path / name):
            prepare_custom_dataset(name, tmp_path, silent, folder)
    assert len(list(folder.glob("*/*.jpg"))) == len(FILES) - 1


@pytest.mark.parametrize("name", ["food101", "pets-synthetic", "a/b", "..", "", "two words"])
def test_public_names_and_paths_are_refused_as_names(name: str, folder: Path, tmp_path: Path) -> None:
    with raises_naming(DataError, name or "''"):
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
    for part in ("seen", "unseen"):
        shutil.copytree(folder / "rose", folder / part / "rose")


def _pipe(folder: Path) -> None:
    (folder / "rose/3.jpg").unlink()
    os.mkfifo(folder / "rose/3.jpg")


def _too_large(folder: Path) -> None:
    with (folder / "rose/3.jpg").open("ab") as file:
        file.write(bytes(PAGE_BYTES))  # decoders ignore what follows the image


def _few(folder: Path) -> None:
    write_file(folder / "orchid/1.jpg", encode_jpeg(generate_picture(3, 0)))


@pytest.mark.parametrize(
    ("spoil", "names"),
    [
        (_one_class, ["daisy", LAYOUT]),
        (_flat, [LAYOUT]),
        (_mixed, ["daisy", "validation"]),
        (_only_tested, ["rose"]),
        (_other_splits, ["images/seen", LAYOUT]),
        (
            lambda folder: write_file(folder / "rose/3.jpg", b"text"),
            ["rose/3.jpg", "--skip-broken"],
        ),
        (_pipe, ["rose/3.jpg", "--skip-broken"]),
        (_too_large, ["rose/3.jpg", "--longest-side", "--skip-broken"]),
        (shutil.rmtree, ["images", "No such file"]),
        (lambda folder: write_file(folder / "rose/a\nb.jpg", b""), [r"rose/a\nb.jpg"]),
        (_few, ["orchid", 1]),
    ],
)
def test_a_wrong_folder_is_refused_and_nothing_is_written(
    spoil: Callable[[Path], object], names: list[object], folder: Path, tmp_path: Path
) -> None:
    spoil(folder)
    with raises_naming(DataError, *names) as error:
        prepare_custom_dataset("mine", tmp_path, silent, folder)
    assert "\n" not in str(error.value)
    assert not (tmp_path / "mine").exists()


@pytest.mark.parametrize("spoil", [lambda folder: write_file(folder / "rose/3.jpg", b"text"), _pipe, _too_large])
def test_broken_images_can_be_left_out(spoil: Callable[[Path], object], folder: Path, tmp_path: Path) -> None:
    spoil(folder)
    prepare_custom_dataset("mine", tmp_path, silent, folder, skip_broken=True)
    forget_datasets()
    assert sum(open_dataset("mine", tmp_path).manifest.counts.values()) == len(FILES) - 1


@pytest.mark.parametrize(
    ("columns", "names"),
    [
        ({"image": [b"x"], "other": [1]}, ["*.parquet", ".jpg"]),
        ({"image": ["a.jpg"], "label": [1]}, [["image", "label"]]),
        ({"image": [b"x", b"y"], "label": [1, None]}, ["train.parquet", 1, "--no-labels"]),
        ({"image": [FILES["rose/1.jpg"], FILES["rose/2.jpg"]], "label": [0.5, 1.5]}, ["*.parquet"]),
        ({"image": [b"x", b"y"], "label": [7, 7]}, [7, LAYOUT]),
    ],
)
def test_parquet_files_without_usable_images_or_labels_are_refused(
    columns: dict[str, list[Any]], names: list[object], tmp_path: Path
) -> None:
    pq.write_table(pa.table(columns), tmp_path / "train.parquet")
    with raises_naming(DataError, *names):
        read_custom_images([str(tmp_path / "*.parquet")], silent)
    with raises_naming(DataError, "*.arrow", "--parquet"):
        read_custom_images([str(tmp_path / "*.arrow")], silent)


@pytest.mark.parametrize("column", [b"label", b"bytes"])
def test_a_column_name_that_is_no_utf8_counts_as_damage(column: bytes, tmp_path: Path) -> None:
    """Check that a column name that is not valid UTF-8 is reported as damage; pyarrow has no own error for this."""
    file = tmp_path / "train.parquet"
    shard(file, [{"bytes": b"x"}], [0])
    file.write_bytes(file.read_bytes().replace(column, b"\x9f" + column[1:]))
    with raises_naming(DataError, file, "'utf-8' codec"):
        read_custom_images([str(file)], silent)


@pytest.mark.parametrize("claimed", [6, 8])
def test_wrong_counts_in_a_parquet_file_never_shift_labels(claimed: int, tmp_path: Path) -> None:
    """Change each number 7 in a file of 7 rows; check that the file is refused or that all images keep their labels."""
    file, refused = tmp_path / "train.parquet", 0
    shard(file, [{"bytes": bytes([row])} for row in range(7)], list(range(7)))
    whole = file.read_bytes()
    places = [place for place, byte in enumerate(whole) if byte == 2 * 7]  # parquet stores a count n as 2n
    for place in places:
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
    own_checkout: Path,
    folder: Path,
    capsys: pytest.CaptureFixture[str],
    write_record: Callable[..., Record],
    runs: RunsFolder,
) -> None:
    """Check that pretraining and evaluation use a custom dataset by its name, which a profile does not replace.

    After the dataset was deleted, finished runs on it do not disturb the plans of other tables.
    """
    (own_checkout / "experiments/tables/tablemine.yaml").write_text(TABLE)
    with raises_naming(ConfigError, "tablemine.yaml", "'mine'"):
        expand_table("mine", "laptop")
    assert main(["prepare", "mine", "--imagefolder", str(folder)]) == 0
    capsys.readouterr()
    assert main(["prepare", "mine", "--check"]) == main(["prepare"]) == 0
    assert tells(capsys.readouterr().out.splitlines(), "mine", 60, 3)
    forget_datasets()  # like a new process
    cell_seeds = [one for one in expand_table("mine", "laptop").cell_seeds if one.cell_id != "untrained"]
    facts = dataset_facts("mine")
    for cell_seed in cell_seeds:
        for spec in cell_seed.specs.values():
            assert (spec.data.dataset, spec.data.split_id) == ("mine", facts.split_id)  # type: ignore[attr-defined]
    assert [cell_seed.evaluation.kind for cell_seed in cell_seeds] == ["linear", "logistic", "choice"]
    machine = find_machine("cpu", "here")
    write_record(cell_seeds[0].encoder, "done", environment={"device": "cpu"}, cost={"worker_s": 1.0})
    assert len(measured_speeds(runs, machine)) == 1
    forget_datasets()
    assert measured_speeds(runs, machine) == {}


TRUE_CLASSES = {content: name.partition("/")[0] for name, content in FILES.items()}


def read(images: Path | list[str]) -> tuple[SourceDataset, list[str]]:
    """Return the dataset, and everything that the user is told about it."""
    said: list[str] = []
    return read_custom_images(images, said.append)[0], said


def tells(lines: list[str], *names: object) -> bool:
    """Return whether exactly one line mentions all of these names or values."""
    return sum(mentions(line, *names) for line in lines) == 1


def write_shards(folder: Path, *class_lists: tuple[str, ...]) -> list[str]:
    """Divide the images among parquet files, each of which numbers the classes by its own list."""
    files = []
    for number, names in enumerate(class_lists):
        images = [image for image in list(FILES.values())[number :: len(class_lists)] if TRUE_CLASSES[image] in names]
        labels = [names.index(TRUE_CLASSES[image]) for image in images]
        files.append(shard(folder / f"part-{number}.parquet", images, labels, names))
    return files


@pytest.mark.parametrize("typo", ["typo.parquet", "typo-*.parquet"])
def test_a_pattern_without_a_file_is_refused(folder: Path, typo: str) -> None:
    with raises_naming(DataError, typo, "--parquet") as refusal:
        read([*write_shards(folder, CLASSES), str(folder / typo)])
    assert "part-0" not in str(refusal.value)


def test_the_name_of_a_file_is_not_a_pattern(folder: Path) -> None:
    first, second = write_shards(folder, CLASSES, CLASSES)
    bracketed = Path(second).rename(folder / "part-[0].parquet")
    assert read_custom_images([first, str(bracketed)], print)[1] == read_custom_images(folder, print)[1]


def test_each_parquet_file_has_its_own_class_list(folder: Path) -> None:
    source, said = read(write_shards(folder, CLASSES[::-1], CLASSES, ("tulip", "daisy")))
    assert len(source.names) > 50
    found = [source.classes[label] for label in source.labels]
    assert found == [TRUE_CLASSES[bytes(source.image(number))] for number in range(len(found))]
    assert tells(said, folder / "part-0.parquet", folder / "part-1.parquet")


def test_the_order_of_class_lists_makes_no_new_dataset(folder: Path) -> None:
    expected = read_custom_images(folder, print)[1]
    assert read_custom_images(write_shards(folder, CLASSES[::-1], CLASSES), print)[1] == expected


@pytest.mark.parametrize("names", [(), ("rose",), ("rose", "rose")], ids=["none", "short", "twice"])
def test_classes_that_cannot_be_matched_are_refused(names: tuple[str, ...], tmp_path: Path) -> None:
    files = [*write_shards(tmp_path, CLASSES, CLASSES[::-1]), shard(tmp_path / "z.parquet", [b"x"], [1], names)]
    with raises_naming(DataError, "z.parquet", 1):
        read(files)


def test_a_file_without_a_class_list_is_named(tmp_path: Path) -> None:
    files = [*write_shards(tmp_path, CLASSES), shard(tmp_path / "z.parquet", [b"x"], [1])]
    assert tells(read(files)[1], 1, files[1])


def test_images_in_subfolders_belong_to_their_class(folder: Path) -> None:
    (folder / "rose/red/2020").mkdir(parents=True)
    (folder / "rose/3.jpg").rename(folder / "rose/red/2020/3.jpg")
    (folder / "tulip").rename(folder / "garden")
    (folder / "tulip").mkdir()
    (folder / "garden").rename(folder / "tulip/garden")
    source, said = read(folder)
    ours = {name: int(label) for name, label in zip(source.names, source.labels, strict=True)}
    assert ours == {str(Path(path).relative_to(folder)): label for path, label in ImageFolder(folder).samples}
    assert tells(said, 21, "rose/red/2020/3.jpg")


def test_every_file_is_used_or_counted(folder: Path) -> None:
    (folder / "rose/3.jpg").rename(folder / "rose/3.jfif")
    for name in ("rose/a.heic", "rose/more/b.HEIC", "rose/notes", "loose.jpg", "rose/.c.jpg", ".cache/d.jpg"):
        write_file(folder / name, FILES["rose/4.jpg"])
    (folder / "rose/all").symlink_to(folder)
    source, said = read(folder)
    assert "rose/3.jfif" in source.names
    assert len(source.names) == len(FILES)
    assert tells(said, WITHOUT_CLASS, 1, "loose.jpg")
    assert tells(said, LINKED_FOLDERS, 1, "rose/all")
    assert tells(said, HIDDEN, 2, ".cache")
    assert tells(said, NO_IMAGES, 3, "2 .heic", 1, "rose/a.heic")


@pytest.mark.parametrize("name", ["rose", "rose/more"])
def test_a_folder_that_cannot_be_examined_is_not_left_out(folder: Path, name: str) -> None:
    """This happens to a link into another user's private folder."""
    write_file(folder / "rose/more/a.jpg", FILES["rose/4.jpg"])
    with failing(f"*/{name}", calls=STAT, code=errno.EACCES), raises_naming(DataError, name):
        read(folder)


@pytest.mark.parametrize("parquet", [False, True], ids=["folder", "parquet"])
def test_equal_pixels_never_leak_into_training(parquet: bool, tmp_path: Path) -> None:
    original = next(name for name in FILES if by_hash(name) == "train")
    label = original.partition("/")[0]
    copy = encode_png(np.array(Image.open(io.BytesIO(FILES[original]))))
    for name, content in FILES.items():
        write_file(tmp_path / "set/train" / name, content)
    write_file(tmp_path / "set/test" / label / "copy.png", copy)
    files = [
        shard(tmp_path / "train.parquet", list(TRUE_CLASSES), list(TRUE_CLASSES.values())),
        shard(tmp_path / "test.parquet", [copy], [label]),
    ]
    source, said = read(files if parquet else tmp_path / "set")
    kept = {bytes(source.image(number)) for number in range(len(source.names))}
    assert kept == {copy, *FILES.values()} - {FILES[original]}
    assert tells(said, 1, source.names[source.splits["test"][0]])


def test_an_image_in_two_classes_is_named(folder: Path) -> None:
    write_file(folder / "tulip/again.jpg", FILES["rose/3.jpg"])
    for name in ("daisy/empty.jpg", "rose/empty.jpg"):
        write_file(folder / name, b"")
    source, said = read(folder)
    assert tells(said, 1, "rose/3.jpg", "tulip/again.jpg")
    assert {"rose/3.jpg", "tulip/again.jpg"} <= set(source.names)


RENAMING = ImageChoices(may_rename=True)


def test_a_folder_is_described_only_when_it_is_new_or_has_changed(tmp_path: Path) -> None:
    for name, content in FILES.items():
        write_file(tmp_path / "garden" / name, content)

    def prepare() -> list[str]:
        said: list[str] = []
        prepare_custom_dataset("garden", tmp_path / "data", said.append, tmp_path / "garden", RENAMING)
        return said

    assert tells(prepare(), 48, 6), "the sizes of the splits"
    assert len(prepare()) == 1
    write_file(tmp_path / "garden" / "tulip/again.jpg", FILES["rose/3.jpg"])
    assert tells(prepare(), "rose/3.jpg", "tulip/again.jpg")


def write_flat(folder: Path) -> Path:
    for name, content in FILES.items():
        write_file(folder / name.replace("/", "-"), content)
    return folder


def test_unlabelled_images_are_one_dataset_in_every_layout(tmp_path: Path) -> None:
    for number, (name, content) in enumerate(FILES.items()):
        subfolder = "old/2020/" if number % 2 else ""
        write_file(tmp_path / "nested" / (subfolder + name), content)
    images = list(FILES.values())
    data = tmp_path / "data"
    pq.write_table(pa.table({"image": images}), tmp_path / "test.parquet", row_group_size=7)
    pq.write_table(pa.table({"image": [{"bytes": one, "path": "a"} for one in images]}), tmp_path / "paths.parquet")
    forms: dict[str, tuple[Path | list[str], bool]] = {
        "flat": (write_flat(tmp_path / "flat"), False),
        "nested": (tmp_path / "nested", True),
        "bare": ([str(tmp_path / "test.parquet")], False),
        "paths": ([str(tmp_path / "paths.parquet")], False),
        "hidden": ([shard(tmp_path / "hidden.parquet", images, [-1] * len(images))], False),
        "ignored": ([shard(tmp_path / "ignored.parquet", images, [0, 1] * (len(images) // 2))], True),
    }
    for name, (source, no_labels) in forms.items():
        prepare_custom_dataset(name, data, silent, source, ImageChoices(no_labels=no_labels))
        prepared = dataset_facts(name)
        forget_datasets()
        assert dataset_facts(name, data) == prepared == dataset_facts("flat", data)
        dataset = open_dataset(name, data)
        beton = Beton(dataset.beton_path("train"))
        assert sorted(beton.image_bytes(at).tobytes() for at in dataset.positions("train+valid")) == sorted(images)
        assert verify_dataset(name, data, lambda _done, _total: None) == []


def test_a_folder_without_a_readable_image_is_refused(tmp_path: Path) -> None:
    """Check that even `skip_broken` ends in one sentence, and writes nothing, if no image is left."""
    write_file(tmp_path / "photos/a.jpg", b"text")
    with raises_naming(DataError, tmp_path / "photos", ".jpg"):
        prepare_custom_dataset("mine", tmp_path / "data", silent, tmp_path / "photos", skip_broken=True)
    assert not (tmp_path / "data").exists()


def test_changed_images_get_another_name(tmp_path: Path) -> None:
    folder = write_flat(tmp_path / "photos")
    data = tmp_path / "data"
    assert prepare_custom_dataset("photos", data, silent, folder, RENAMING).dataset == "photos"
    (folder / "rose-3.jpg").unlink()
    first, again = (prepare_custom_dataset("photos", data, silent, folder, RENAMING).dataset for _ in range(2))
    assert first == again != "photos"
    assert [open_dataset(name, data).manifest.counts["train"] for name in ("photos", first)] == [60, 59]
    assert prepare_custom_dataset("photos", data, silent, write_flat(folder), RENAMING).dataset == "photos"
