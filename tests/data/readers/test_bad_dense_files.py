"""Test `harness prepare` on original files with a single error in a mask, in boxes or in depths."""

import re
import shutil
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

import h5py
import numpy as np
import pytest
from PIL import Image
from scipy.io import loadmat, savemat

from harness.cli import main
from harness.data.loading.dense import DenseLoader
from harness.data.readers import nyu_depth, nyu_depth_labelled, voc2007_boxes, voc2012
from harness.data.storage.prepared_dataset import open_dataset
from harness.data.storage.targets import decode_depth, encode_mask
from harness.specs.datasets import dataset_facts, find_reader
from tests.support.messages import mentions
from tests.support.parquet_copies import shrink_dataset
from tests.support.tiers import soak_except

pytestmark = pytest.mark.slow

WRITERS = {
    "voc2007-boxes": voc2007_boxes.write_synthetic,
    "voc2012": voc2012.write_synthetic,
    "nyu-depth": nyu_depth.write_synthetic,
    "nyu-depth-labelled": nyu_depth_labelled.write_synthetic,
}
ANNOTATION = "Annotations/000003.xml"
MASK, SBD = "SegmentationClass/2008_000002.png", "cls/2008_000001.mat"
FRAME = "train/basement_0001a/00011.h5"
LABELLED = "nyu_depth_v2_labeled.mat"

Damage = Callable[[Path], None]


@pytest.fixture(scope="module")
def official(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return a folder with small generated datasets in the formats of the original files."""
    root = tmp_path_factory.mktemp("official")
    for name, write in WRITERS.items():
        (root / name).mkdir()
        write(root / name, dataset_facts(f"{name}-synthetic"))
    return root


@pytest.fixture
def prepared(official: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Callable[[str, str, Damage], int]:
    """Return a function that damages a file of a dataset, prepares the dataset and returns the exit code.

    The dataset is a small generated one, but it is prepared under the name of the real dataset.
    """
    monkeypatch.setenv("HARNESS_DATA", str(tmp_path / "data"))
    monkeypatch.setenv("HARNESS_HOME", str(tmp_path / "home"))

    def prepare(name: str, file: str, damage: Damage) -> int:
        shrink_dataset(name, monkeypatch)
        source = shutil.copytree(official / name, tmp_path / "source")
        (path,) = source.rglob(file)
        damage(path)
        return main(["prepare", name, "--source", str(source)])

    return prepare


def text(pattern: str, value: str, path: Path) -> None:
    """Replace the first match of a pattern in a text file."""
    changed, times = re.subn(pattern, value, path.read_text(), count=1)
    assert times == 1
    path.write_text(changed)


def side(name: str, value: str) -> Damage:
    """Return a function that moves one side of a box in an annotation file."""
    return partial(text, rf"<{name}>\d+", f"<{name}>{value}")


def mask(change: Callable[[Any], Any], path: Path) -> None:
    """Change the values of a segmentation mask in a PNG file or in a MATLAB file."""
    if path.suffix == ".png":
        with Image.open(path) as image:
            path.write_bytes(encode_mask(change(np.array(image))))
    else:
        savemat(path, {"GTcls": {"Segmentation": change(loadmat(path)["GTcls"]["Segmentation"][0, 0])}})


def colours(path: Path) -> None:
    with Image.open(path) as image:
        image.convert("RGB").save(path)


def depth(change: Callable[[Any], Any], path: Path) -> None:
    """Change the depths of an HDF5 file."""
    field = "depths" if path.name == LABELLED else "depth"
    with h5py.File(path, "r+") as file:
        values = change(file[field][:])
        del file[field]
        file[field] = values


def one(value: float) -> Callable[[Any], Any]:
    """Return a function that sets one pixel of every image to a value."""

    def put(values: Any) -> Any:
        values[..., 2, 3] = value
        return values

    return put


MISTAKES: list[tuple[str, str, Damage, list[object]]] = [
    ("voc2007-boxes", ANNOTATION, side("xmax", "9999"), ["(4, 51)", "(9999, 72)"]),
    ("voc2007-boxes", ANNOTATION, side("xmax", "inf"), ["cannot convert float infinity"]),
    ("voc2007-boxes", ANNOTATION, side("xmax", "99999999999"), ["99999999999 out of bounds"]),
    ("voc2007-boxes", ANNOTATION, partial(text, "</annotation>", ""), ["no element found"]),
    ("voc2007-boxes", ANNOTATION, partial(text, "<name>\\w+", "<name>zebra"), ["zebra", 5]),
    ("voc2012", MASK, partial(mask, lambda mask: mask[:-3]), ["85 x 82", "88 x 82"]),
    ("voc2012", MASK, colours, ["RGB"]),
    ("voc2012", MASK, Path.unlink, ["No such file"]),
    ("voc2012", SBD, partial(mask, one(21)), [21, 0, 4, 255]),
    ("voc2012", SBD, partial(mask, lambda mask: mask + 256.0), ["float64", (77, 78), "uint8"]),
    (
        "nyu-depth",
        FRAME,
        partial(depth, lambda depth: depth[1:]),
        ["84 x 81", "85 x 81"],
    ),
    ("nyu-depth", FRAME, partial(depth, lambda depth: (1000 * depth).astype("u2")), ["uint16", (85, 81)]),
    ("nyu-depth-labelled", LABELLED, partial(depth, one(-1)), [-1.0]),
]


@pytest.mark.parametrize(("name", "file", "damage", "names"), MISTAKES)
def test_an_error_in_a_target_is_reported_with_its_file(
    prepared: Callable[[str, str, Damage], int],
    capsys: pytest.CaptureFixture[str],
    name: str,
    file: str,
    damage: Damage,
    names: list[object],
) -> None:
    assert prepared(name, file, damage) == 2
    told = capsys.readouterr().err
    assert mentions(told, file, *names)
    assert told.count("\n") == 1
    assert told.count("--skip-broken") == 1
    assert find_reader(name).WHERE not in told, "one remedy is enough"


@pytest.mark.parametrize("missing", soak_except([0, np.nan], np.nan))
@pytest.mark.parametrize(("name", "file"), [("nyu-depth", FRAME), ("nyu-depth-labelled", LABELLED)])
def test_missing_depths_are_accepted(
    prepared: Callable[[str, str, Damage], int], tmp_path: Path, name: str, file: str, missing: float
) -> None:
    """Check that missing depth values, which are normal in NYU Depth, are accepted and kept."""
    assert prepared(name, file, partial(depth, one(missing))) == 0
    assert main(["prepare", name, "--check"]) == 0
    scenes = DenseLoader(open_dataset(name, tmp_path / "data"), "train+valid", 1)
    (targets,) = scenes.batches(np.arange(30), 30, lambda *scene: decode_depth(scene[-1]))
    scenes.close()
    holes = sum(int((~(depth > 0)).sum()) for depth in targets)
    assert holes == (1 if name == "nyu-depth" else 30)
