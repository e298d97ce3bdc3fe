"""Check what the PDF report says about the settings and datasets of its runs."""

from __future__ import annotations

import fnmatch

from harness.config.expand import expand_table
from harness.config.experiment import table_ids
from harness.reporting.deviations import read_deviations
from harness.reporting.latex import name_cited_works
from harness.reporting.paper.protocol import Protocol, describe_protocol, find_dataset_source
from harness.specs.datasets import REAL_DATASETS
from tests.support import CHECKOUT


def describe(table: str, profile: str) -> Protocol:
    expansion = expand_table(table, profile, seeds=1)
    return describe_protocol([expansion], expansion.runs())


def test_changes_of_views_evaluations_and_other_cells_are_listed() -> None:
    """Check against experiments/profiles/laptop.yaml that not only the main settings of one pretraining appear."""
    protocol = describe("14b", "laptop")
    assert ("Flip, second view", "0.5", "0") in protocol.settings["Pretraining"]
    assert ("Epochs", "80", "20") in protocol.settings["Evaluation (linear)"]
    assert protocol.further["Pretraining"]["Projector"]["(4096, 64)"] == ["(256, 8)"]
    assert not describe("14b", "imagenet").further


def test_a_default_is_spelled_out() -> None:
    """Check a setting that the paper's spec leaves unsaid, because it has its default."""
    assert ("Target start", "copy", "random") in describe("5b", "imagenet-short").settings["Pretraining"]


def test_every_dataset_is_cited() -> None:
    for dataset in (*REAL_DATASETS, "imagenet-256px"):
        assert set() < set(find_dataset_source(dataset).works) <= name_cited_works().keys(), dataset
    assert not find_dataset_source("cars-stand-in").works
    assert not find_dataset_source("cars-of-mine").works


def test_every_deviation_can_appear() -> None:
    """Check that no pattern has a typing mistake, which would hide a deviation from every report."""
    files = (CHECKOUT / "experiments").glob("*/*.yaml")
    names = [*table_ids(), *REAL_DATASETS, "imagenet-256px", *(file.stem for file in files)]
    assert [of for one in read_deviations() for of in one.of if not fnmatch.filter(names, of)] == []
