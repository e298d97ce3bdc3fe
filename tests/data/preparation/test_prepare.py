"""Test the preparation of datasets: images are kept unchanged, and no failure or read error costs any."""

import errno
import json
import shutil
import signal
import subprocess
import sys
import textwrap
import threading
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field, replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import numpy as np
import pytest
from PIL import Image

from harness.core.errors import DataError
from harness.core.job_progress import PROGRESS_VARIABLE
from harness.data.preparation import convert, prepare
from harness.data.preparation.convert import JournaledWriter
from harness.data.preparation.prepare import add_image_list, prepare_custom_dataset, prepare_dataset
from harness.data.raw_files.synthetic import encode_jpeg, encode_png, generate_picture, write_file
from harness.data.readers import digits, food101
from harness.data.storage import targets
from harness.data.storage.beton import Beton
from harness.data.storage.manifest import image_list_sha256
from harness.data.storage.prepared_dataset import open_dataset
from harness.data.storage.source import SourceDataset, SourceImage, check_source
from harness.specs.datasets import READERS_PACKAGE, DatasetFacts, find_dataset, list_public_datasets
from tests.support.datasets import replace_facts
from tests.support.failing_storage import failing
from tests.support.messages import mentions, raises_naming
from tests.support.small_disk import mount_small_disk
from tests.support.tiers import soak_except

FACTS = DatasetFacts(version=3, classes=2, train_images=6, valid_images=2, test_images=4, split_id="made-up")
SPLITS = {"train": [0, 2, 3, 5, 7, 8], "valid": [1, 6], "test": [4, 9, 10, 12]}  # image 11 is in no split
FILES = {"train.beton", "test.beton", "manifest.json", "names.txt", "lists"}


def silent(_line: str) -> None:
    """Accept a message without printing it."""


@dataclass
class Owner:
    """A small dataset named `made-up`, whose images a test can damage."""

    images: dict[int, SourceImage] = field(
        default_factory=lambda: {n: encode_jpeg(generate_picture(n % 2, n)) for n in range(13)}
    )
    labels: list[int] = field(default_factory=lambda: [number % 2 for number in range(13)])
    splits: dict[str, list[int]] = field(default_factory=lambda: dict(SPLITS))
    classes: tuple[str, ...] = ("cat", "dog")
    asked: Callable[[int], None] = lambda _number: None

    def read(self, *_: object) -> SourceDataset:
        """Return names, labels, splits and images in the same form as the readers of real datasets."""
        splits = {split: np.array(numbers, dtype=np.int64) for split, numbers in self.splits.items()}
        names = [f"images/{number}.jpg" for number in range(13)]
        return SourceDataset(names, np.array(self.labels), self.classes, splits, self.image)

    def image(self, number: int) -> SourceImage:
        """Return an image; first call `asked` with its number, so that a test can observe which images are read."""
        self.asked(number)
        image = self.images[number]
        if isinstance(image, Exception):
            raise image
        return image


@pytest.fixture
def owner(monkeypatch: pytest.MonkeyPatch) -> Owner:
    """Return the dataset `made-up`, as if it had a file among the readers."""
    made = Owner()

    reader = SimpleNamespace(
        FACTS=FACTS, TITLE="made up", LAYOUT="images/*.jpg", WHERE="its owner", read=lambda *_: made.read()
    )
    monkeypatch.setitem(sys.modules, f"{READERS_PACKAGE}.made_up", reader)
    names = [*list_public_datasets(), "made-up"]
    monkeypatch.setattr("harness.specs.datasets.list_public_datasets", lambda: names)
    monkeypatch.setattr(prepare, "SUBSET_PERCENTS", (50,))
    return made


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    """Return an empty folder in place of a dataset's original files, because the images come from `Owner`."""
    (tmp_path / "official").mkdir()
    return tmp_path / "official"


@pytest.fixture
def new_data_dir(tmp_path: Path) -> Path:
    """Return a data directory that does not exist yet."""
    return tmp_path / "data"


def leftovers(directory: Path) -> set[str]:
    """Return the names of all hidden files in a data directory, except lock files."""
    return {path.name for path in directory.iterdir() if path.name.startswith(".")}


def test_images_arrive_unchanged_in_their_splits(owner: Owner, folder: Path, new_data_dir: Path) -> None:
    source = owner.read()
    prepare_dataset("made-up", new_data_dir, silent, source=folder)
    dataset = open_dataset("made-up", new_data_dir)
    for split in ("train", "valid", "test", "train+valid"):
        numbers = sorted(number for part in split.split("+") for number in SPLITS[part])
        beton = Beton(dataset.beton_path(split))
        indices = dataset.positions(split)
        assert dataset.image_numbers(split).tolist() == numbers
        assert [beton.image_bytes(position).tobytes() for position in indices] == [
            owner.images[number] for number in numbers
        ]
        np.testing.assert_array_equal(beton.labels[indices], source.labels[numbers])
        np.testing.assert_array_equal(beton.indices[indices], numbers)
        shapes = [generate_picture(number % 2, number).shape[:2] for number in numbers]
        assert list(zip(beton.heights[indices], beton.widths[indices], strict=True)) == shapes


def test_the_manifest_describes_the_dataset(owner: Owner, folder: Path, new_data_dir: Path) -> None:
    owner.images[0] = encode_png(generate_picture(0, 0))
    manifest = prepare_dataset("made-up", new_data_dir, silent, source=folder)
    assert json.loads((new_data_dir / "made-up/manifest.json").read_text()) == json.loads(json.dumps(manifest.__dict__))
    assert (manifest.dataset, manifest.version, manifest.split_id, manifest.source) == (
        "made-up",
        3,
        "made-up",
        "official",
    )
    assert (manifest.classes, manifest.store, manifest.encoding) == (["cat", "dog"], "original", "jpeg")
    assert manifest.counts == {"train": 6, "valid": 2, "test": 4}
    assert manifest.class_counts == {"train": [3, 3], "valid": [1, 1], "test": [3, 1]}
    assert manifest.images == {"converted": {"PNG RGB": 1}, "grey": 0, "small": 12, "skipped": []}
    assert manifest.lists["valid"] == {"images": 2, "sha256": image_list_sha256(np.array([1, 6]))}
    for file, stated in manifest.files.items():
        told = subprocess.run(
            ["sha256sum", new_data_dir / "made-up" / file], capture_output=True, text=True, check=True
        ).stdout
        assert (told.split()[0], (new_data_dir / "made-up" / file).stat().st_size) == (
            stated["sha256"],
            stated["bytes"],
        )
    assert (new_data_dir / "made-up/names.txt").read_text().splitlines()[12] == "images/12.jpg"
    assert {path.name for path in (new_data_dir / "made-up").iterdir()} == FILES


def test_lists_of_images_are_splits(owner: Owner, folder: Path, new_data_dir: Path, tmp_path: Path) -> None:
    """Check that class-balanced subsets, and lists of images added by the user, can be opened like splits.

    Two different lists of images cannot have the same name.
    """
    prepare_dataset("made-up", new_data_dir, silent, source=folder)
    half = open_dataset("made-up", new_data_dir).image_numbers("balanced-50")
    assert len(half) == 3
    assert set(half) <= set(SPLITS["train"])
    (tmp_path / "mine.txt").write_text("images/6.jpg\nimages/0.jpg\n")
    written = (new_data_dir / "made-up/train.beton").stat().st_mtime_ns
    for _ in range(2):
        add_image_list("made-up", new_data_dir, "simclr-1", tmp_path / "mine.txt", silent)
    dataset = open_dataset("made-up", new_data_dir)
    assert dataset.image_numbers("simclr-1").tolist() == [0, 6]
    assert Beton(dataset.beton_path("simclr-1")).indices[dataset.positions("simclr-1")].tolist() == [0, 6]
    assert (new_data_dir / "made-up/train.beton").stat().st_mtime_ns == written
    (tmp_path / "mine.txt").write_text("images/3.jpg\n")
    with raises_naming(DataError, new_data_dir / "made-up", "simclr-1"):
        add_image_list("made-up", new_data_dir, "simclr-1", tmp_path / "mine.txt", silent)
    (tmp_path / "mine.txt").write_text("images/4.jpg\n")
    with raises_naming(DataError, "mine.txt", 1, "images/4.jpg", 8):  # image 4 is a test image
        add_image_list("made-up", new_data_dir, "other", tmp_path / "mine.txt", silent)
    (tmp_path / "mine.txt").write_text("images/3.jpg\n")
    for title in ("train", "train+valid", "balanced-1", "../up", "A b"):
        with raises_naming(DataError, repr(title)):
            add_image_list("made-up", new_data_dir, title, tmp_path / "mine.txt", silent)


BROKEN = [b"", encode_jpeg(generate_picture(0, 0))[:2000], b"no image", DataError("gone"), OSError("unreadable")]


@pytest.mark.slow
@pytest.mark.parametrize("image", BROKEN)
def test_a_broken_image_is_named(image: Any, owner: Owner, folder: Path, new_data_dir: Path) -> None:
    owner.images[7] = image
    with raises_naming(DataError, "images/7.jpg", "--skip-broken"):
        prepare_dataset("made-up", new_data_dir, silent, source=folder)
    assert not (new_data_dir / "made-up").exists()
    assert not leftovers(new_data_dir)


def test_broken_images_can_be_left_out(owner: Owner, folder: Path, new_data_dir: Path) -> None:
    owner.images[7], owner.images[9] = BROKEN[0], BROKEN[1]
    said: list[str] = []
    manifest = prepare_dataset("made-up", new_data_dir, said.append, source=folder, skip_broken=True)
    assert [(one["name"], one["split"]) for one in manifest.images["skipped"]] == [
        ("images/7.jpg", "train"),
        ("images/9.jpg", "test"),
    ]
    assert manifest.counts == {"train": 5, "valid": 2, "test": 3}
    dataset = open_dataset("made-up", new_data_dir)
    assert dataset.image_numbers("train").tolist() == [0, 2, 3, 5, 8]
    assert Beton(dataset.beton_path("test")).indices.tolist() == [4, 10, 12]
    assert [sum(mentions(line, f"images/{number}.jpg") for line in said) for number in (7, 9)] == [1, 1]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("change", "names"),
    [
        ({"splits": {**SPLITS, "train": SPLITS["train"][:-1]}}, ["train", 5, 6]),
        ({"splits": {**SPLITS, "test": [4, 9, 10, 11, 12]}}, ["test", 5, 4]),
        ({"splits": {**SPLITS, "test": [4, 9, 10, 1]}}, ["test"]),
        ({"splits": {**SPLITS, "test": [1, 9, 10, 12]}}, []),
        ({"splits": {**SPLITS, "test": [4, 9, 10, 13]}}, []),
        ({"classes": ("cat",)}, [1, 2]),
        ({"labels": [0, 1, 2, *[0, 1] * 5]}, ["images/2.jpg", 2, 0, 1]),
        ({"labels": [0] * 13}, ["dog"]),
        ({"labels": [0] * 12}, [12, 13]),
    ],
)
def test_another_dataset_is_refused(
    change: dict[str, Any], names: list[object], owner: Owner, folder: Path, new_data_dir: Path
) -> None:
    check_source("made-up", owner.read(), FACTS)
    for name, value in change.items():
        setattr(owner, name, value)
    asked: list[int] = []
    owner.asked = asked.append
    with raises_naming(DataError, "made-up", *names):
        prepare_dataset("made-up", new_data_dir, silent, source=folder)
    assert not (new_data_dir / "made-up").exists()
    assert not asked


def test_raw_images_must_have_one_size(
    owner: Owner, folder: Path, new_data_dir: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Check that images stored as raw pixels must have the same size, since readers use the file as a single array."""
    replace_facts(monkeypatch, "made-up", replace(FACTS, store="raw"))
    with raises_naming(DataError, "made-up", "{} x {}".format(*generate_picture(0, 0).shape)):
        prepare_dataset("made-up", new_data_dir, silent, source=folder)
    owner.images = {number: np.full((4, 6, 3), number, np.uint8) for number in range(13)}
    assert prepare_dataset("made-up", new_data_dir, silent, source=folder).encoding == "rgb"
    assert Beton(new_data_dir / "made-up/test.beton").pixels(np.arange(4))[:, 0, 0, 0].tolist() == SPLITS["test"]


@pytest.mark.slow
def test_targets_must_fit_their_images(
    owner: Owner, folder: Path, new_data_dir: Path, monkeypatch: pytest.MonkeyPatch
) -> None:

    replace_facts(monkeypatch, "made-up", replace(FACTS, record="mask"))
    masks = {n: targets.encode_mask(np.zeros(generate_picture(n % 2, n).shape[:2], np.uint8)) for n in range(13)}
    read = owner.read
    owner.labels = [-1] * 13
    owner.read = lambda *_: replace(read(), target=masks.__getitem__)  # type: ignore[method-assign]
    prepare_dataset("made-up", new_data_dir, silent, source=folder)
    assert Beton(new_data_dir / "made-up/train.beton").target(0) == masks[0]
    shutil.rmtree(new_data_dir)
    masks[3] = targets.encode_mask(np.zeros((4, 4), np.uint8))
    with pytest.raises(DataError, match=r"images/3.jpg"):
        prepare_dataset("made-up", new_data_dir, silent, source=folder)


def test_a_damaged_dataset_behind_a_link_is_replaced_and_its_files_stay(
    owner: Owner, folder: Path, new_data_dir: Path, tmp_path: Path
) -> None:
    linked = tmp_path / "other-disk"
    linked.mkdir()
    (linked / "manifest.json").write_text("damaged")
    new_data_dir.mkdir()
    (new_data_dir / "made-up").symlink_to(linked)
    prepare_dataset("made-up", new_data_dir, silent, source=folder)
    assert len(open_dataset("made-up", new_data_dir).positions("test")) == len(owner.splits["test"])
    assert (linked / "manifest.json").read_text() == "damaged"
    assert not leftovers(new_data_dir)


@pytest.mark.parametrize("files", [["raw/1.jpg"], ["train.beton", "test.beton"], ["manifest.json", "notes.txt"]])
@pytest.mark.parametrize("name", ["made-up", "digits"])
def test_a_folder_of_the_user_with_the_name_of_the_dataset_is_not_replaced(
    name: str, files: list[str], owner: Owner, folder: Path, new_data_dir: Path
) -> None:
    for file in files:
        write_file(new_data_dir / name / file, "the only copy")
    with raises_naming(DataError, new_data_dir / name, "HARNESS_DATA"):
        prepare_dataset(name, new_data_dir, silent, source=None if name == "digits" else folder)
    assert all((new_data_dir / name / file).read_text() == "the only copy" for file in files)


def test_original_images_in_the_data_directory_are_not_taken_for_a_prepared_dataset(new_data_dir: Path) -> None:
    write_file(new_data_dir / "birds/1.jpg", encode_jpeg(generate_picture(0, 0)))
    with raises_naming(DataError, "1.jpg", "HARNESS_DATA"):
        prepare_custom_dataset("birds", new_data_dir, silent, new_data_dir / "birds")


def test_preparing_again_does_nothing(data: Path) -> None:
    written = (data / "digits" / "train.beton").stat().st_mtime_ns
    said: list[str] = []
    prepare_dataset("digits", data, said.append)
    assert (data / "digits" / "train.beton").stat().st_mtime_ns == written
    assert [mentions(line, data / "digits") for line in said] == [True]


KILLED = """
    import os, signal, sys
    from itertools import count
    from pathlib import Path
    from harness.data.preparation import convert, prepare
    from harness.data.readers import digits
    source, asked, convert.IMAGES_PER_SAVE = digits.read_digits(), count(), int(sys.argv[3])
    def image(number):
        if next(asked) == int(sys.argv[2]):
            os.kill(os.getpid(), signal.SIGKILL)
        return source.image(number)
    digits.read_digits = lambda: type(source)(source.names, source.labels, source.classes, source.splits, image)
    prepare._check_space = lambda *_: None
    prepare.prepare_dataset("digits", Path(sys.argv[1]), print)
"""


@pytest.mark.slow
@pytest.mark.parametrize(
    ("at", "saved_every", "kept"),
    soak_except([(1200, 10_000, 0), (700, 100, 600), (1500, 100, 1397)], (1500, 100, 1397)),
    ids=["few", "train", "test"],
)
def test_a_killed_preparation_is_resumed(
    at: int, saved_every: int, kept: int, data: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Check that a killed preparation is resumed from its saved part and gives the same files as an undisturbed one.

    The dataset cannot be opened until its preparation is complete.
    """
    command = [sys.executable, "-c", textwrap.dedent(KILLED), tmp_path, str(at), str(saved_every)]
    assert subprocess.run(command, stdout=subprocess.DEVNULL, check=False).returncode == -signal.SIGKILL
    with raises_naming(DataError, "manifest.json", "harness prepare digits"):
        open_dataset("digits", tmp_path)

    source = digits.read_digits()
    asked = []
    monkeypatch.setattr(
        digits,
        "read_digits",
        lambda: replace(source, image=lambda number: asked.append(number) or source.image(number)),
    )
    monkeypatch.setattr(prepare, "_check_space", lambda *_: None)
    prepare_dataset("digits", tmp_path, silent)
    assert len(asked) <= 1797 - kept
    assert {path.name for path in (tmp_path / "digits").iterdir()} == FILES
    assert not leftovers(tmp_path)
    assert (tmp_path / "digits/manifest.json").read_text() == (data / "digits/manifest.json").read_text()


def test_a_preparation_is_not_resumed_with_other_images(
    owner: Owner, folder: Path, new_data_dir: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(convert, "IMAGES_PER_SAVE", 2)
    monkeypatch.setattr(prepare, "_check_space", lambda *_: None)  # skip a check that would read the damaged image
    owner.images[9] = b""
    with pytest.raises(DataError, match=r"images/9\.jpg"):
        prepare_dataset("made-up", new_data_dir, silent, source=folder)
    assert leftovers(new_data_dir) == {".made-up.partial", ".made-up.journal.partial"}
    owner.images[9] = encode_jpeg(generate_picture(1, 9))
    owner.labels[0] = 1
    asked: list[int] = []
    owner.asked = asked.append
    prepare_dataset("made-up", new_data_dir, silent, source=folder)
    assert set(asked) == set(range(13)) - {11}
    assert Beton(new_data_dir / "made-up/train.beton").labels[0] == 1
    assert not leftovers(new_data_dir)


@pytest.mark.slow
def test_a_second_preparation_waits_for_the_first(owner: Owner, folder: Path, new_data_dir: Path) -> None:
    started = threading.Event()
    waiting = threading.Event()
    said = []

    def asked(_number: int) -> None:
        started.set()
        assert waiting.wait(20)

    def say(line: str) -> None:
        said.append(line)
        waiting.set()

    owner.asked = asked
    first = threading.Thread(target=prepare_dataset, args=("made-up", new_data_dir, silent), kwargs={"source": folder})
    first.start()
    assert started.wait(20)
    prepare_dataset("made-up", new_data_dir, say, source=folder)
    first.join()
    _waits, finds_it_prepared = said
    assert mentions(finds_it_prepared, new_data_dir / "made-up")


@pytest.mark.slow
@pytest.mark.parametrize("file", ["train.beton", "test.beton", "manifest.json"])
def test_a_failed_preparation_leaves_no_dataset(file: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    store = JournaledWriter.store

    def failing_store(self: JournaledWriter, path: Path, *rest: Any) -> None:
        if path.name == file:
            path.write_bytes(b"half")
            raise OSError(28, "No space left on device")
        store(self, path, *rest)

    def failing_save(*_: object) -> None:
        raise OSError(30, "Read-only file system")

    monkeypatch.setattr(JournaledWriter, "store", failing_store)
    if file == "manifest.json":
        monkeypatch.setattr(prepare.Manifest, "save", failing_save)
    with raises_naming(DataError, tmp_path, "HARNESS_DATA") as raised:
        prepare_dataset("digits", tmp_path, silent)
    assert raised.value.__cause__.errno == (errno.EROFS if file == "manifest.json" else errno.ENOSPC)
    assert not (tmp_path / "digits").exists()
    assert not leftovers(tmp_path)


@pytest.fixture
def small(tmp_path: Path) -> Iterator[Path]:
    """Mount a file system of 2 MB, which is too small for the digits dataset."""
    yield from mount_small_disk(tmp_path / "small", megabytes=2)


@pytest.mark.slow
def test_a_full_disk_is_reported_before_or_while_writing(small: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with raises_naming(DataError, "digits", "3.1 MB", "2.1 MB"):
        prepare_dataset("digits", small, silent)
    monkeypatch.setattr(prepare, "_check_space", lambda *_: None)
    with raises_naming(DataError, small, "HARNESS_DATA") as raised:
        prepare_dataset("digits", small, silent)
    assert raised.value.__cause__.errno == errno.ENOSPC
    assert not (small / "digits").exists()
    assert not leftovers(small)


def test_a_read_only_data_directory_is_named(small: Path) -> None:
    subprocess.run(["mount", "-o", "remount,ro", str(small)], check=True)
    with raises_naming(DataError, small, "Read-only file system", "HARNESS_DATA"):
        prepare_dataset("digits", small, silent)


def test_a_missing_source_says_which_files_are_needed(tmp_path: Path) -> None:
    """Check that the error for a missing source says which files are needed and where to get them.

    Misspelt names of datasets are reported with a suggestion.
    """
    with raises_naming(DataError, "food101", "--source", food101.LAYOUT, food101.WHERE):
        prepare_dataset("food101", tmp_path, silent)
    with raises_naming(DataError, tmp_path / "nowhere", "--source"):
        prepare_dataset("food101", tmp_path, silent, source=tmp_path / "nowhere")
    with raises_naming(DataError, "digts", "digits"):
        prepare_dataset("digts", tmp_path, silent)
    with raises_naming(DataError, "digits", "--source"):
        prepare_dataset("digits", tmp_path, silent, source=tmp_path)


@pytest.mark.slow
def test_the_source_files_of_a_synthetic_dataset_are_deleted(tmp_path: Path) -> None:
    manifest = prepare_dataset("pets-synthetic", tmp_path, silent)
    assert manifest.counts == {"train": 120, "valid": 30, "test": 50}
    assert manifest.images["converted"] == {"PNG RGB": 5}
    assert sorted(path.name for path in tmp_path.iterdir()) == ["pets-synthetic"]


@pytest.fixture
def images(tmp_path: Path) -> Path:
    """Return a folder of images without labels."""
    (tmp_path / "images").mkdir()
    for number, pixels in enumerate(np.random.default_rng(0).integers(256, size=(12, 16, 16, 3), dtype=np.uint8)):
        Image.fromarray(pixels).save(tmp_path / "images" / f"{number}.png")
    return tmp_path / "images"


@pytest.mark.parametrize("file", ["manifest.json", "train.beton"])
@pytest.mark.parametrize(("code", "error"), [(errno.EIO, OSError), (errno.EACCES, DataError)])
def test_a_read_error_replaces_no_dataset(
    file: str, code: int, error: type[Exception], data: Path, tmp_path: Path
) -> None:
    """Check that a dataset which cannot be read does not count as damaged."""
    folder = shutil.copytree(data / "digits", tmp_path / "digits")
    before = folder.stat().st_ino
    with failing(str(folder / file), code=code), pytest.raises(error, match=f"Errno {code}"):
        prepare_dataset("digits", tmp_path, print)
    assert folder.stat().st_ino == before


def test_a_read_error_does_not_make_a_custom_dataset_seem_missing(images: Path, tmp_path: Path) -> None:
    """Check that the dataset is not forgotten, after which the user would be told to delete its folder."""
    prepare_custom_dataset("mine", tmp_path, print, images)
    with failing("*/manifest.json"), pytest.raises(OSError, match="Input/output error"):
        find_dataset("mine", tmp_path)


def test_only_newly_prepared_images_are_progress_of_a_slurm_job(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    progress_file = tmp_path / "progress"
    monkeypatch.setenv(PROGRESS_VARIABLE, str(progress_file))
    with monkeypatch.context() as saving_often:
        saving_often.setattr(convert, "IMAGES_PER_SAVE", 2)
        with pytest.raises(KeyboardInterrupt):
            prepare_dataset("digits", tmp_path, print, progress=Mock(side_effect=[*range(5), KeyboardInterrupt]))
    for _ in ("a saved part", "the finished dataset"):
        assert progress_file.exists()
        progress_file.unlink()
        prepare_dataset("digits", tmp_path, print)
    assert not progress_file.exists()


@pytest.mark.slow
def test_a_read_error_keeps_an_interrupted_preparation(
    data: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(convert, "IMAGES_PER_SAVE", 2)
    with pytest.raises(KeyboardInterrupt):
        prepare_dataset("digits", tmp_path, print, progress=Mock(side_effect=[*range(5), KeyboardInterrupt]))
    with failing("*/state.json"), pytest.raises(OSError, match="Input/output error"):
        prepare_dataset("digits", tmp_path, print)
    assert (tmp_path / ".digits.partial" / "train.beton").exists()
    monkeypatch.undo()
    prepare_dataset("digits", tmp_path, print)
    assert (tmp_path / "digits/manifest.json").read_text() == (data / "digits/manifest.json").read_text()


def test_a_read_error_does_not_change_the_identity_of_a_dataset(images: Path, tmp_path: Path) -> None:
    """Check that an image whose first reads fail still enters the hash, on which the keys of runs depend."""
    with failing("*/7.png", times=2):
        disturbed = prepare_custom_dataset("first", tmp_path, print, images, skip_broken=True)
    assert disturbed.split_id == prepare_custom_dataset("second", tmp_path, print, images).split_id


@pytest.mark.slow
def test_a_read_error_does_not_make_an_image_count_as_broken(tmp_path: Path) -> None:
    with failing("*1.jpg"), pytest.raises(OSError, match=r"Input/output error: .*1\.jpg"):
        prepare_dataset("flowers-synthetic", tmp_path, print, skip_broken=True)
