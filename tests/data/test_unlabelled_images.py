"""Test datasets that users prepare from images without labels."""

from __future__ import annotations

from pathlib import Path

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from harness.core.errors import DataError
from harness.data.preparation.prepare import ImageChoices, prepare_custom_dataset
from harness.data.preparation.verify import verify_dataset
from harness.data.raw_files.synthetic import write_file
from harness.data.storage.beton import Beton
from harness.data.storage.prepared_dataset import open_dataset
from harness.specs.datasets import DATASETS, register_custom_datasets
from tests.data.test_custom_images import FILES, shard
from tests.data.test_every_dataset import silent

pytestmark = pytest.mark.usefixtures("only_public_datasets")
RENAMING = ImageChoices(may_rename=True)


def write_flat(folder: Path) -> Path:
    for name, content in FILES.items():
        write_file(folder / name.replace("/", "-"), content)
    return folder


def test_every_form_gives_the_same_training_images(tmp_path: Path) -> None:
    """Check that flat and nested folders, and parquet files without labels, keep every image, and are one dataset."""
    for number, (name, content) in enumerate(FILES.items()):
        write_file(tmp_path / "nested" / ("test/2020/" * (number % 2) + name), content)
    images, data = list(FILES.values()), tmp_path / "data"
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
        prepared = DATASETS.pop(name)
        register_custom_datasets(data)  # like a new process
        assert DATASETS[name] == prepared == DATASETS["flat"]
        dataset = open_dataset(name, data)
        beton = Beton(dataset.beton_path("train"))
        assert sorted(beton.image_bytes(at).tobytes() for at in dataset.positions("train+valid")) == sorted(images)
        assert verify_dataset(name, data, lambda _done, _total: None) == []


def test_a_folder_without_a_readable_image_is_refused(tmp_path: Path) -> None:
    """Check that even `skip_broken` ends in one sentence, and writes nothing, if no image is left."""
    write_file(tmp_path / "photos/a.jpg", b"text")
    with pytest.raises(DataError, match="photos contains no readable image; name images such as"):
        prepare_custom_dataset("mine", tmp_path / "data", silent, tmp_path / "photos", skip_broken=True)
    assert not (tmp_path / "data").exists()


def test_changed_images_get_another_name(tmp_path: Path) -> None:
    """Check that a folder with other images never replaces the earlier dataset, and that each finds its own again."""
    folder, data = write_flat(tmp_path / "photos"), tmp_path / "data"
    assert prepare_custom_dataset("photos", data, silent, folder, RENAMING).dataset == "photos"
    (folder / "rose-3.jpg").unlink()
    first, again = (prepare_custom_dataset("photos", data, silent, folder, RENAMING).dataset for _ in range(2))
    assert first == again != "photos"
    assert [open_dataset(name, data).manifest.counts["train"] for name in ("photos", first)] == [60, 59]
    assert prepare_custom_dataset("photos", data, silent, write_flat(folder), RENAMING).dataset == "photos"
