"""Check that missing datasets and lists of images are found before a sweep."""

from __future__ import annotations

from pathlib import Path

import pytest

from harness.core.errors import ConfigError
from harness.data.preparation.inventory import count_images, find_missing_datasets, require_image_lists
from harness.data.preparation.prepare_command import generate_missing_datasets
from harness.data.storage.dataset_names import command_to_prepare
from harness.launch.site import Site, read_site


@pytest.fixture
def here(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Site:
    """Return the settings for an empty results folder and an empty data folder."""
    monkeypatch.setenv("HARNESS_HOME", str(tmp_path / "home"))
    monkeypatch.setenv("HARNESS_DATA", str(tmp_path / "data"))
    return read_site()


def test_a_missing_list_of_images_is_reported_before_the_sweep(here: Site) -> None:
    """Check that a missing list of images is reported before the sweep, not after weeks of pretraining."""
    generate_missing_datasets({"digits"}, here.data, lambda _: None)
    require_image_lists({("digits", "train"), ("digits", "balanced-10")}, here.data)
    with pytest.raises(ConfigError, match=r"no list of images simclr-1; .*harness prepare digits --list simclr-1=FILE"):
        require_image_lists({("digits", "simclr-1"), ("digits", "train")}, here.data)


def test_missing_and_damaged_datasets(here: Site) -> None:
    """Check that missing and damaged datasets are reported unless they can be generated."""
    assert find_missing_datasets({"flowers-stand-in", "digits"}, here.data) == {}
    damaged = here.data / "dtd" / "manifest.json"
    damaged.parent.mkdir(parents=True)
    damaged.write_text("{")
    found = find_missing_datasets({"pets", "dtd", "digits"}, here.data)
    assert list(found) == ["dtd", "pets"]
    assert "cannot be read" in found["dtd"].problem
    assert all(error.remedy == f"run {command_to_prepare(name)}" for name, error in found.items())
    assert (count_images("dtd", here.data), count_images("pets", here.data)) == ({}, {})
