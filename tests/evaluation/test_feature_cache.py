"""Test that features are computed only once, used again only for the same input, and recomputed if damaged."""

import os
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np
import pytest
import torch
from safetensors.torch import load_file, save_file
from torch import Tensor

from harness.data.augmentation import augment
from harness.data.augmentation.crop import crop_and_resize
from harness.data.augmentation.random_params import crop_only_params
from harness.data.preparation.prepare import prepare_dataset
from harness.data.storage.beton import Beton
from harness.data.storage.prepared_dataset import Dataset, open_dataset
from harness.data.storage.targets import decode_labels
from harness.evaluation import feature_cache as room
from harness.evaluation import frozen_encoder
from harness.evaluation.classification import CROP_PARAMS
from harness.evaluation.feature_cache import Extraction, FeatureCache, NonFiniteFeaturesError
from harness.models.resnet import ResNet
from harness.specs.style import ViewStyle
from harness.training.distributed import Ranks
from harness.training.loop import Stopped
from tests.support.messages import raises_naming
from tests.support.ranks import preloaded_process_context

pytestmark = pytest.mark.timeout(120)


def encoder(seed: int = 0) -> ResNet:
    """Return an untrained encoder with running statistics that differ from the initial ones."""
    torch.manual_seed(seed)
    made = ResNet("resnet_tiny", 1, "batch")
    for name, value in made.state_dict().items():
        if name.endswith("running_mean"):
            value.normal_()
    return made


class Counted:
    """An encoder that counts the images it has processed."""

    def __init__(self, seed: int = 0) -> None:
        self.images = 0
        self.modes = set[bool]()
        self.net = encoder(seed)

        def count(module: torch.nn.Module, _given: Any, out: Tensor) -> None:
            self.images += len(out)
            self.modes.update(each.training for each in module.modules())

        self.net.register_forward_hook(count)  # a copy of the encoder would call a method on a copy of this object


def store(folder: Path, counted: Counted, dataset: Dataset, size: int = 16, **changes: Any) -> FeatureCache:
    """Return the feature store of an evaluation that runs in a single process."""
    options = {"ranks": Ranks.split(1), "note": pytest.fail, **changes}
    return FeatureCache(folder, counted.net, dataset, size, **options)


def kept(made: FeatureCache, split: str) -> room.LabelledFeatures:
    """Return the features of a split, and compute them first if they are not stored yet."""
    made.prepare(split)
    return made.read(split)


def written_out(digits: Dataset, split: str, net: ResNet, size: int) -> tuple[Tensor, np.ndarray]:
    """Return features and labels of a split of the digits dataset, computed without the data loader."""
    beton = Beton(digits.beton_path(split))
    indices = digits.positions(split)
    pixels = torch.from_numpy(beton.pixels(indices))
    zero, side = (np.full(len(indices), each) for each in (0, pixels.shape[1]))
    whole = crop_only_params(zero, zero, side, side)
    with torch.no_grad():
        values = net.eval()(
            augment.make_views_torch(crop_and_resize(pixels, whole, size), whole, digits.mean, digits.std)
        )
    return values, beton.labels[indices]


def test_features_are_in_the_order_of_the_images(digits: Dataset, tmp_path: Path) -> None:
    counted = Counted()
    before = {name: value.clone() for name, value in counted.net.state_dict().items()}
    for split in ("valid", "test"):
        found = kept(store(tmp_path, counted, digits), split)
        values, labels = written_out(digits, split, encoder(), 16)
        torch.testing.assert_close(found.values, values, rtol=1e-4, atol=1e-4)
        np.testing.assert_array_equal(found.labels, labels)
    assert counted.modes == {False}
    assert all(torch.equal(value, before[name]) for name, value in counted.net.state_dict().items())


@pytest.mark.slow
def test_features_have_the_flags_of_their_images(voc: Dataset, tmp_path: Path) -> None:
    found = kept(store(tmp_path, Counted(), voc), "test")
    beton = Beton(voc.beton_path("test"))
    flags = np.stack([decode_labels(beton.target(int(position))) for position in voc.positions("test")])
    np.testing.assert_array_equal(found.labels, flags)
    assert found.labels.dtype == torch.int8


def test_features_are_computed_once(digits: Dataset, tmp_path: Path) -> None:
    """Check that a second evaluation of the same encoder reads bitwise equal features without computing them."""
    first = Counted()
    again = Counted()
    made = kept(store(tmp_path, first, digits), "valid")
    read = kept(store(tmp_path, again, digits), "valid")
    assert (first.images, again.images) == (200, 0)
    assert torch.equal(made.values, read.values)
    assert torch.equal(made.labels, read.labels)
    assert read.values.dtype == torch.float32
    assert len(list(tmp_path.iterdir())) == 1


def changed_images(digits: Dataset) -> Dataset:
    """Return the digits dataset with another hash of its files, as if it had been prepared differently."""
    files = {name: {**facts, "sha256": "0" * 64} for name, facts in digits.manifest.files.items()}
    return replace(digits, manifest=replace(digits.manifest, files=files))


def changed_list(digits: Dataset) -> Dataset:
    """Return the digits dataset with another hash of its list of validation images, as if this list had changed."""
    lists = {**digits.manifest.lists, "valid": digits.manifest.lists["valid"] | {"sha256": "0" * 64}}
    return replace(digits, manifest=replace(digits.manifest, lists=lists))


@pytest.mark.parametrize("what", ["encoder", "statistics", "images", "list", "size", "split", "preprocessing"])
def test_changed_input_gives_new_features(
    what: str, digits: Dataset, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    store(tmp_path, Counted(), digits).prepare("valid")
    (before,) = tmp_path.iterdir()
    counted = Counted(seed=1 if what == "encoder" else 0)
    dataset = digits
    size = 16
    split = "valid"
    if what == "statistics":
        counted.net.state_dict()["bn1.running_var"][3] += 1e-6
    elif what == "images":
        dataset = changed_images(digits)
    elif what == "list":
        dataset = changed_list(digits)
        monkeypatch.setattr(Dataset, "positions", lambda _self, _split: np.arange(200))
    elif what == "size":
        size = 17
    elif what == "split":
        split = "balanced-1"
    elif what == "preprocessing":
        monkeypatch.setattr(room, "PREPROCESSING_VERSION", room.PREPROCESSING_VERSION + 1)
    store(tmp_path, counted, dataset, size).prepare(split)
    assert counted.images == len(digits.positions(split))
    assert len(list(tmp_path.iterdir())) == 2
    assert before.exists()


@pytest.mark.parametrize(
    "other",
    [
        Extraction(crop="224/256"),
        Extraction(precision="bfloat16"),
        Extraction(style=ViewStyle(interpolation="bilinear")),
    ],
    ids=["crop", "bits", "style"],
)
def test_another_crop_or_precision_gives_new_features(other: Extraction, digits: Dataset, tmp_path: Path) -> None:
    first = kept(store(tmp_path, Counted(), digits), "valid")
    counted = Counted()
    made, read = (kept(store(tmp_path, counted, digits, extraction=other), "valid") for _ in range(2))
    assert counted.images == 200
    assert torch.equal(made.values, read.values)
    assert not torch.equal(made.values.float(), first.values)


@pytest.mark.parametrize("killed", [False, True], ids=["stopped", "killed"])
def test_an_interrupted_split_continues(
    killed: bool, digits: Dataset, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Check that saved images are not computed again, that the features are the same, and that no part remains."""
    monkeypatch.setattr(frozen_encoder, "LARGEST_BATCH", 32)
    monkeypatch.setattr(room, "PART_INTERVAL_S", 0.0 if killed else 1e9)
    whole = kept(store(tmp_path / "whole", Counted(), digits), "valid")
    first = Counted()
    second = Counted()

    def stopping() -> bool:
        if killed and first.images == 96:
            raise KeyboardInterrupt
        return first.images == 96

    with pytest.raises(KeyboardInterrupt if killed else Stopped):
        store(tmp_path / "cut", first, digits, extraction=Extraction(stopping=stopping)).prepare("valid")
    continued = kept(store(tmp_path / "cut", second, digits), "valid")
    assert second.images == 200 - (64 if killed else 96)
    assert torch.equal(continued.values, whole.values)
    assert torch.equal(continued.labels, whole.labels)
    assert len(list((tmp_path / "cut").iterdir())) == 1


def cut_off(path: Path) -> None:
    """Truncate a file, as a full disk or an interrupted copy does."""
    os.truncate(path, path.stat().st_size // 2)


def emptied(path: Path) -> None:
    path.write_bytes(b"")


def one_bit(path: Path) -> None:
    """Flip one bit in the last value of a feature file."""
    content = bytearray(path.read_bytes())
    content[-3] ^= 1
    path.write_bytes(content)


def without_notes(path: Path) -> None:
    """Write the tensors of a feature file again, but without its metadata."""
    save_file(load_file(path), path)


@pytest.mark.parametrize("damage", [cut_off, emptied, one_bit, without_notes])
def test_damaged_features_are_computed_again(damage: Callable[[Path], None], digits: Dataset, tmp_path: Path) -> None:
    made = kept(store(tmp_path, Counted(), digits), "valid")
    (path,) = tmp_path.iterdir()
    damage(path)
    counted = Counted()
    notes = list[str]()
    again = kept(store(tmp_path, counted, digits, note=notes.append), "valid")
    assert counted.images == 200
    assert torch.equal(made.values, again.values)
    (note,) = notes
    assert str(path) in note
    assert kept(store(tmp_path, Counted(), digits), "valid").values.shape == made.values.shape


def _keep_in_a_process(folder: Path, data: Path, start: Any) -> None:
    torch.set_num_threads(1)
    made = store(folder, Counted(), open_dataset("digits", data))
    start.wait()
    made.prepare("test")


@pytest.mark.slow
def test_two_processes_write_one_complete_file(data: Path, digits: Dataset, tmp_path: Path) -> None:
    context = preloaded_process_context()
    start = context.Barrier(2, timeout=60)
    both = [context.Process(target=_keep_in_a_process, args=(tmp_path, data, start)) for _ in range(2)]
    for each in both:
        each.start()
    for each in both:
        each.join(90)
    assert [each.exitcode for each in both] == [0, 0]
    assert len(list(tmp_path.iterdir())) == 1
    counted = Counted()
    store(tmp_path, counted, digits).prepare("test")
    assert counted.images == 0


def test_features_that_are_not_finite_are_a_divergence(digits: Dataset, tmp_path: Path) -> None:
    counted = Counted()
    counted.net.conv1.weight.data.fill_(torch.nan)
    for _ in range(2):
        with raises_naming(NonFiniteFeaturesError, 200):
            store(tmp_path, counted, digits).prepare("valid")


@pytest.mark.slow
def test_images_that_are_not_square(data: Path, tmp_path: Path) -> None:
    prepare_dataset("flowers-synthetic", data, lambda _: None)
    flowers = open_dataset("flowers-synthetic", data)
    beton = Beton(flowers.beton_path("valid"))
    indices = flowers.positions("valid")
    heights, widths = beton.heights[indices], beton.widths[indices]
    assert (heights != widths).any()
    drawn = CROP_PARAMS[Extraction().crop](heights, widths)
    side = np.minimum(heights, widths)
    np.testing.assert_array_equal(drawn.height, side)
    np.testing.assert_array_equal(drawn.width, side)
    for start, extent in ((drawn.top, heights), (drawn.left, widths)):
        assert (np.abs((extent - side) - 2 * start) <= 1).all(), "the crop must be in the middle"
    found = kept(store(tmp_path, Counted(), flowers, 32), "valid")
    assert found.values.shape == (len(indices), encoder().features)
