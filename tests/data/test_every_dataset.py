"""Test every dataset with small generated files: prepare and check the dataset, and read one epoch of batches."""

import io
from pathlib import Path

import numpy as np
import pytest
import torch
from PIL import Image

from harness.data.augmentation.crop import crop_and_resize
from harness.data.augmentation.random_params import ViewParams, centre_crop_params
from harness.data.loading.loader import Loader
from harness.data.loading.sampler import ShuffledEpochs
from harness.data.preparation.prepare import add_image_list, prepare_dataset
from harness.data.preparation.verify import verify_dataset
from harness.data.storage.prepared_dataset import Dataset, open_dataset
from harness.data.storage.source import SPLITS, SourceDataset
from harness.data.storage.source import SourceImage as Stored
from harness.specs.datasets import SYNTHETIC_SUFFIX, dataset_facts, find_reader
from tests.support.datasets import READ_FROM_FILES
from tests.support.imagenet_parquet import write_synthetic_parquet
from tests.support.tiers import soak_except

SIZE = 48
NAMES = [name + SYNTHETIC_SUFFIX for name in READ_FROM_FILES]
# JPEG files and raw pixels with classes, several labels, boxes, masks, and depths
ONE_OF_EACH_KIND = ("imagenet", "cifar10", "voc2007", "voc2007-boxes", "voc2012", "nyu-depth")


def silent(_text: str) -> None:
    """Accept a message without printing it."""


def middle(_part: range, _index: np.ndarray, height: np.ndarray, width: np.ndarray) -> tuple[ViewParams]:
    """Return the parameters of the evaluation view, a central crop."""
    return (centre_crop_params(height, width),)


def decoded(image: Stored) -> torch.Tensor:
    """Return an original image as decoded by PIL."""
    pixels = np.asarray(Image.open(io.BytesIO(image)).convert("RGB")) if isinstance(image, bytes) else image
    return torch.from_numpy(pixels.copy())


@pytest.mark.slow
@pytest.mark.parametrize("name", soak_except(NAMES, *(name + SYNTHETIC_SUFFIX for name in ONE_OF_EACH_KIND)))
def test_an_epoch_has_the_images_labels_and_targets_of_the_original_files(name: str, tmp_path: Path) -> None:
    reader = find_reader(name)
    facts = dataset_facts(name)
    official = tmp_path / "official"
    official.mkdir()
    reader.write_synthetic(official, facts)
    source = reader.read(official, facts)
    prepare_dataset(name, tmp_path, silent)  # `prepare_dataset` generates the same original files again
    assert verify_dataset(name, tmp_path, lambda _done, _total: None) == []
    dataset = open_dataset(name, tmp_path)
    for split in SPLITS:
        assert dataset.image_numbers(split).tolist() == source.splits[split].tolist()
        assert len(dataset.positions(split)) == facts.images(split)
    assert list(dataset.manifest.classes) == list(source.classes)
    assert dataset.manifest.record == facts.record
    one_epoch(dataset, source)


def one_epoch(dataset: Dataset, source: SourceDataset) -> None:
    """Check that an epoch has every training image exactly once, with its own label, target and pixels."""
    indices = dataset.positions("train")
    order = indices[ShuffledEpochs(len(indices), seed=0).locate(np.arange(len(indices)))[1]]
    seen = []
    with Loader(dataset.beton_path("train"), 16, SIZE) as loader:
        for batch in loader.batches(order, middle):
            numbers = batch.index.tolist()
            assert batch.label.tolist() == source.labels[numbers].tolist()
            if dataset.facts.record != "class":
                assert list(batch.targets) == [source.target(number) for number in numbers]
            owners = decoded(source.image(numbers[0]))
            height, width = (np.array([side]) for side in owners.shape[:2])
            expected = crop_and_resize(owners[None], centre_crop_params(height, width), SIZE)[0]
            # the pixel values of two decoders differ by up to 1, and some images have been converted to JPEG
            assert (batch.crops[0][0].float() - expected.float()).abs().mean() < 3
            seen += numbers
    assert sorted(seen) == source.splits["train"].tolist()


@pytest.mark.soak
def test_imagenet_is_the_same_from_folders_and_parquet_files(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    from harness.data.readers import imagenet  # noqa: PLC0415 - the other tests find readers by name

    name = "imagenet" + SYNTHETIC_SUFFIX
    folders = {}
    for form, write in (("tree", imagenet.write_synthetic), ("shards", write_synthetic_parquet)):
        monkeypatch.setattr(imagenet, "write_synthetic", write)
        prepare_dataset(name, tmp_path / form, silent)
        folders[form] = open_dataset(name, tmp_path / form)
    tree, shards = folders["tree"], folders["shards"]
    assert tree.manifest.lists == shards.manifest.lists
    for split in ("train", "test"):
        kept = [
            Loader(dataset.beton_path(split), 64, SIZE).batches(dataset.positions(split), middle)
            for dataset in (tree, shards)
        ]
        for a, b in zip(*kept, strict=True):
            assert torch.equal(a.pixels, b.pixels)
            assert torch.equal(a.index, b.index)
            assert torch.equal(a.label, b.label)


@pytest.mark.slow
def test_subsets_are_read_without_a_copy(tmp_path: Path) -> None:
    name = "imagenet" + SYNTHETIC_SUFFIX
    prepare_dataset(name, tmp_path, silent)
    dataset = open_dataset(name, tmp_path)
    names = (dataset.folder / "names.txt").read_text().splitlines()
    chosen = dataset.image_numbers("train")[[3, 40, 77]]
    (tmp_path / "1percent.txt").write_text("".join(f"{names[number]}\n" for number in chosen))
    before = dataset.beton_path("train").stat()
    add_image_list(name, tmp_path, "simclr-1", tmp_path / "1percent.txt", silent)
    dataset = open_dataset(name, tmp_path)
    assert dataset.beton_path("train").stat() == before
    with Loader(dataset.beton_path("simclr-1"), 2, SIZE) as loader:
        read = [
            number for batch in loader.batches(dataset.positions("simclr-1"), middle) for number in batch.index.tolist()
        ]
    assert read == chosen.tolist()
    assert len(dataset.positions("balanced-10")) == 12  # 10 % of 120 images
    assert verify_dataset(name, tmp_path, lambda _done, _total: None) == []
