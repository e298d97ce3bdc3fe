"""Check `harness prepare`, and that missing datasets are found or generated before a sweep."""

import json
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from harness.cli import main
from harness.core.errors import ConfigError, DataError
from harness.data.preparation.inventory import count_images, find_missing_datasets, require_image_lists
from harness.data.preparation.prepare_command import PrepareOptions, generate_missing_datasets, name_dataset
from harness.data.storage.dataset_names import command_to_prepare
from harness.planning.site import Site, read_site
from harness.specs.datasets import dataset_facts, find_reader, list_public_datasets
from tests.support.datasets import replace_facts
from tests.support.messages import mentions, raises_naming


@pytest.fixture
def site(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Site:
    """Return the settings for an empty results folder and an empty data folder."""
    monkeypatch.setenv("HARNESS_HOME", str(tmp_path / "home"))
    monkeypatch.setenv("HARNESS_DATA", str(tmp_path / "data"))
    return read_site()


@pytest.mark.slow
def test_one_command_prepares_smaller_images_and_adds_a_list(
    site: Site, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    facts = dataset_facts("imagenet-synthetic")
    find_reader("imagenet").write_synthetic(tmp_path / "official", facts)
    names = [f"{path.name}\n" for path in sorted(tmp_path.glob("official/train/*/*"))]
    (tmp_path / "few.txt").write_text("".join(names[::20]))
    with pytest.MonkeyPatch.context() as patch:
        replace_facts(patch, "imagenet-256px", replace(facts, store="longest-side-80", is_toy=False))
        source = ["--source", str(tmp_path / "official"), "--skip-broken", "--list", f"simclr-1={tmp_path / 'few.txt'}"]
        assert main(["prepare", "imagenet", "--longest-side", "256", *source]) == 0
    told = capsys.readouterr().out.splitlines()
    manifest = json.loads((site.data / "imagenet-256px/manifest.json").read_text())
    ((reason, count),) = manifest["images"]["converted"].items()
    assert any(mentions(line, reason, count, 80) for line in told)
    assert any(mentions(line, "simclr-1", len(names[::20])) for line in told)
    assert manifest["source"] == "official"
    assert set(manifest["lists"]) > {"simclr-1", "balanced-1", "balanced-50", "train"}


def test_options_select_the_same_dataset_as_the_full_name(tmp_path: Path) -> None:
    def name(dataset: str, **options: Any) -> str:
        return name_dataset(dataset, PrepareOptions(**options), tmp_path)

    assert name("food101") == "food101"
    assert name("food101", synthetic=True) == name("food101-synthetic", synthetic=True) == "food101-synthetic"
    assert name("imagenet", longest_side=500) == name("imagenet-500px") == "imagenet-500px"
    for unknown in ("food101-123px", "cifar10-256px", "digits-synthetic", "voc2007_boxes"):
        with raises_naming(DataError, unknown):
            name(unknown)


@pytest.mark.slow
def test_prepare_without_arguments_lists_every_dataset(site: Site, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["prepare"]) == 0
    before = capsys.readouterr().out.splitlines()
    assert main(["prepare", "digits"]) == 0
    capsys.readouterr()
    assert main(["prepare"]) == 0
    told = capsys.readouterr().out
    (changed,) = set(told.splitlines()) - set(before)
    assert mentions(changed, "digits", 1797, 10)
    assert any(mentions(line, "food101", "Food-101", 101000, 101) for line in before)
    assert all(mentions(told, name, find_reader(name).WHERE) for name in list_public_datasets())


@pytest.mark.slow
def test_a_dataset_in_an_old_format_is_not_listed_as_prepared(site: Site, capsys: pytest.CaptureFixture[str]) -> None:
    def list_digits() -> str:
        capsys.readouterr()
        assert main(["prepare"]) == 0
        return next(line for line in capsys.readouterr().out.splitlines() if line.startswith("digits:"))

    absent = list_digits()
    assert main(["prepare", "digits"]) == 0
    manifest = site.data / "digits/manifest.json"
    manifest.write_text(json.dumps(json.loads(manifest.read_text()) | {"format": 2}))
    outdated = list_digits()
    assert outdated.startswith(absent)
    assert mentions(outdated.removeprefix(absent), "digits")


@pytest.mark.parametrize(
    ("command", "names"),
    [
        (["food101"], ["food101", "--source"]),
        (["--synthetic"], ["`harness prepare`"]),
        (["food101", "--list", "mine"], ["--list", "LIST=FILE"]),
        (["food101", "--longest-side", "0"], ["--longest-side", 1]),
        (["food102"], ["food102", "food101"]),
    ],
)
def test_an_invalid_command_gets_one_sentence_and_exit_code_2(
    command: list[str], names: list[object], site: Site, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main(["prepare", *command]) == 2
    told = capsys.readouterr()
    assert mentions(told.err, *names)
    assert told.err.count("\n") == 1


@pytest.mark.slow
def test_a_sweep_generates_only_synthetic_datasets(site: Site) -> None:
    generate_missing_datasets({"flowers", "flowers-synthetic"}, site.data)
    assert [path.parent.name for path in site.data.glob("*/manifest.json")] == ["flowers-synthetic"]


@pytest.mark.slow
def test_a_missing_list_of_images_is_reported_before_the_sweep(site: Site) -> None:
    generate_missing_datasets({"digits"}, site.data)
    require_image_lists({("digits", "train"), ("digits", "balanced-10")}, site.data)
    with raises_naming(ConfigError, "harness prepare digits --list simclr-1=FILE"):
        require_image_lists({("digits", "simclr-1"), ("digits", "train")}, site.data)
    with raises_naming(ConfigError, "balanced-2, balanced-5"):
        require_image_lists({("digits", "balanced-3")}, site.data)


def test_missing_and_damaged_datasets_are_reported_unless_they_are_generated(site: Site) -> None:
    assert find_missing_datasets({"flowers-synthetic", "digits"}, site.data) == {}
    damaged = site.data / "dtd" / "manifest.json"
    damaged.parent.mkdir(parents=True)
    damaged.write_text("{")
    found = find_missing_datasets({"pets", "dtd", "digits"}, site.data)
    assert list(found) == ["dtd", "pets"]
    assert isinstance(found["dtd"].__cause__, json.JSONDecodeError)
    assert all(mentions(error.remedy, command_to_prepare(name)) for name, error in found.items())
    assert (count_images("dtd", site.data), count_images("pets", site.data)) == ({}, {})
