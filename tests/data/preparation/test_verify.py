"""Test that `harness prepare NAME --check` names damaged files and images, and reports nothing for intact datasets."""

import json
import shutil
import zlib
from collections.abc import Callable
from pathlib import Path

import numpy as np
import pytest

from harness.cli import main
from harness.data.preparation.prepare import prepare_dataset
from harness.data.preparation.verify import verify_dataset
from harness.data.storage.beton import HEADER_DTYPE, SAMPLE_DTYPE, SAMPLES_OFFSET, Beton
from harness.data.storage.manifest import image_list_sha256, size_and_sha256
from harness.specs.datasets import MANIFEST
from tests.support.messages import mentions

pytestmark = pytest.mark.slow

NAME = "voc2012-synthetic"  # a dataset with segmentation masks


@pytest.fixture(scope="module")
def whole(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return a data directory with two small prepared datasets."""
    directory = tmp_path_factory.mktemp("whole")
    for name in (NAME, "pets-synthetic"):
        prepare_dataset(name, directory, lambda _: None)
    return directory


@pytest.fixture
def directory(whole: Path, tmp_path: Path) -> Path:
    """Return a copy of the data directory that a test may damage."""
    return shutil.copytree(whole, tmp_path / "data")


def findings(directory: Path, name: str = NAME) -> list[str]:
    """Return the problems that a check of a dataset reports."""
    return verify_dataset(name, directory, lambda *_: None)


def overwrite(path: Path, offset: int, content: bytes) -> None:
    """Overwrite bytes of a file."""
    with path.open("r+b") as out:
        out.seek(offset)
        out.write(content)


def update_hashes(folder: Path) -> None:
    """Make a damaged dataset pass the checks of its hashes.

    The .beton files get the checksum of their changed labels, and the manifest gets the hashes and sizes of the files.
    """
    for file in folder.glob("*.beton"):
        content = file.read_bytes()
        header = np.frombuffer(content, HEADER_DTYPE, 1)[0]
        samples = np.frombuffer(content, SAMPLE_DTYPE, int(header["samples"]), SAMPLES_OFFSET)
        overwrite(file, int(header["table"]) - 4, zlib.crc32(samples.tobytes()).to_bytes(4, "little"))
    manifest = json.loads((folder / MANIFEST).read_text())
    manifest["files"] = {file: size_and_sha256(folder / file) for file in manifest["files"]}
    for title, stated in manifest["lists"].items():
        stated["sha256"] = image_list_sha256(np.load(folder / "lists" / f"{title}.npy"))
    (folder / MANIFEST).write_text(json.dumps(manifest))


def test_intact_datasets_give_no_finding(whole: Path, data: Path) -> None:
    seen: list[tuple[int, int]] = []
    assert verify_dataset(NAME, whole, lambda done, total: seen.append((done, total))) == []
    assert seen == [(done, 200) for done in range(1, 201)]
    assert findings(whole, "pets-synthetic") == []
    assert findings(data, "digits") == []


def test_a_flipped_byte_is_found(directory: Path) -> None:
    path = directory / NAME / "train.beton"
    beton = Beton(path)
    overwrite(path, int(beton.starts[17]) + 2, b"\x00")
    hashed, image = findings(directory)
    assert mentions(hashed, path)
    name = (directory / NAME / "names.txt").read_text().splitlines()[beton.indices[17]]
    assert mentions(image, beton.indices[17], name)


def test_a_swapped_file_is_found(directory: Path) -> None:
    train, test = directory / NAME / "train.beton", directory / NAME / "test.beton"
    sizes = train.stat().st_size, test.stat().st_size
    shutil.copy(train, test)
    other_size, other_images = findings(directory)
    assert mentions(other_size, test, *sizes)
    assert mentions(other_images, test)


Damage = Callable[[Path], object]


def other_list(title: str, numbers: Callable[[Path], np.ndarray]) -> Damage:
    """Return a function that replaces the images in the list `title` of a prepared dataset, such as `train`."""
    return lambda folder: np.save(folder / "lists" / f"{title}.npy", numbers(folder))


def numbers(folder: Path, title: str) -> np.ndarray:
    """Read the list `title` of a prepared dataset, such as `train`, which identifies each image by a number."""
    return np.load(folder / "lists" / f"{title}.npy")


def relabel(folder: Path) -> None:
    """Give the first training image another class."""
    overwrite(folder / "train.beton", SAMPLES_OFFSET + 32, (4 - Beton(folder / "train.beton").labels[0]).tobytes())


def strange_label(folder: Path) -> None:
    """Give the first test image a class that does not exist."""
    overwrite(folder / "test.beton", SAMPLES_OFFSET + 32, np.int64(5).tobytes())


def other_height(folder: Path) -> None:
    """Change the stored height of the second training image."""
    overwrite(folder / "train.beton", SAMPLES_OFFSET + SAMPLE_DTYPE.itemsize + 48, np.int64(7).tobytes())


@pytest.mark.parametrize(
    ("damage", "names"),
    [
        (lambda folder: (folder / "lists/valid.npy").unlink(), ["valid.npy", "No such file"]),
        (lambda folder: (folder / "names.txt").unlink(), ["names.txt", "No such file"]),
        (lambda folder: (folder / "test.beton").unlink(), ["test.beton", "No such file"]),
        (lambda folder: (folder / "names.txt").write_text("a\n"), ["names.txt", 2]),
        (lambda folder: (folder / MANIFEST).unlink(), [MANIFEST, "harness prepare"]),
        (other_list("train", lambda folder: numbers(folder, "train")[:-1]), ["train.npy", "harness prepare"]),
        (lambda folder: overwrite(folder / "test.beton", 0, b"\x09"), ["test.beton", 9]),
    ],
)
def test_damaged_files_are_found(damage: Damage, names: list[object], directory: Path) -> None:
    damage(directory / "pets-synthetic")
    assert any(mentions(line, *names) for line in findings(directory, "pets-synthetic"))


@pytest.mark.parametrize(
    ("damage", "names"),
    [
        (other_list("train", lambda folder: numbers(folder, "train")[:-1]), ["train.npy", 119, 120]),
        (other_list("train", lambda folder: numbers(folder, "train")[::-1]), ["train.npy"]),
        (other_list("valid", lambda folder: numbers(folder, "train")[:30]), ["pets-synthetic/lists"]),
        (relabel, ["train.beton", "valid", 5, 6]),
        (strange_label, ["test.beton", 5, 0, 4]),
        (other_height, ["train.beton", "7 x"]),
    ],
)
def test_wrong_content_is_found_despite_matching_hashes(damage: Damage, names: list[object], directory: Path) -> None:
    """Check that wrong content is found even if the manifest has matching hashes."""
    folder = directory / "pets-synthetic"
    damage(folder)
    update_hashes(folder)
    assert any(mentions(line, *names) for line in findings(directory, "pets-synthetic"))


def test_a_damaged_mask_is_found(directory: Path) -> None:
    folder = directory / NAME
    content = (folder / "train.beton").read_bytes()
    mask = Beton(folder / "train.beton").target(3)
    overwrite(folder / "train.beton", content.index(mask) + 1, b"?")
    update_hashes(folder)
    assert len(findings(directory)) == 1


def test_the_check_exits_with_0_if_intact_1_if_damaged_and_2_if_unknown(
    directory: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """Check the exit codes: 0 for an intact dataset, 1 for a damaged dataset, and 2 for an unknown name."""
    monkeypatch.setenv("HARNESS_HOME", str(tmp_path / "home"))
    monkeypatch.setenv("HARNESS_DATA", str(directory))
    assert main(["prepare", "pets", "--synthetic", "--check"]) == 0
    (verdict,) = capsys.readouterr().out.splitlines()
    assert mentions(verdict, "pets-synthetic")
    (directory / "pets-synthetic" / "lists" / "test.npy").unlink()
    assert main(["prepare", "pets-synthetic", "--check"]) == 1
    assert mentions(capsys.readouterr().out, "pets-synthetic", "test.npy")
    assert main(["prepare", "petz", "--check"]) == 2
