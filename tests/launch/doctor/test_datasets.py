"""Test how `harness doctor` checks datasets that are prepared, missing, damaged, or lack a list of labelled images."""

from __future__ import annotations

import shutil
from dataclasses import replace
from pathlib import Path

import pytest

from harness.config.expand import expand_table
from harness.core.check_result import CheckResult, ok_result
from harness.data.preparation.prepare import prepare_dataset
from harness.launch.cost import MachineSpeeds
from harness.launch.doctor.datasets import check_datasets
from harness.launch.machines import find_machine
from harness.launch.plan import Plan, make_plan
from harness.launch.site import Site
from harness.specs.evaluation_data import RandomCropData
from harness.specs.finetune import FinetuneSpec
from harness.tracking.runs_folder import RunsFolder


@pytest.fixture
def here(tmp_path: Path) -> Site:
    """Return the settings of a machine without prepared datasets."""
    return Site(home=tmp_path, data=tmp_path / "data", tracking_uri="")


def plan_of(table: str, profile: str, here: Site) -> Plan:
    """Return the plan of a table with one seed."""
    scale = MachineSpeeds(find_machine("cpu", "here"))
    return make_plan([expand_table(table, profile, seeds=1)], RunsFolder(here.home / "runs"), scale)


def found(table: str, profile: str, here: Site) -> list[CheckResult]:
    """Return what `harness doctor` reports about the datasets of a table."""
    return list(check_datasets(plan_of(table, profile, here), (), here))


def test_a_generated_dataset_need_not_exist(here: Site, data: Path) -> None:
    """Check that a missing dataset is no failure if a sweep can generate it; if it exists, its images are counted."""
    assert found("5b", "laptop", here) == [ok_result("dataset digits", "generated on first use")]
    (told,) = found("5b", "laptop", replace(here, data=data))
    assert (told.state, " train, " in told.found) == ("ok", True)


def test_missing_datasets_are_failures_with_a_remedy(here: Site) -> None:
    """Check that each missing dataset is reported as a failure, with the command that prepares the dataset."""
    (told,) = found("5b", "imagenet", here)
    assert (told.name, told.state) == ("dataset imagenet", "fail")
    assert told.remedy == "run `harness prepare imagenet --source FOLDER`"
    assert {one.name for one in found("3", "cifar10", here)} >= {"dataset food101", "dataset pets", "dataset dtd"}


def test_a_dataset_that_holds_back_only_its_own_runs_is_a_warning(here: Site) -> None:
    """Check that Birdsnap, without which a sweep starts, is a warning, and that ImageNet is a failure."""
    told = {one.name: one for one in found("3", "imagenet", here)}
    assert (told["dataset birdsnap"].state, told["dataset imagenet"].state) == ("warn", "fail")
    assert told["dataset birdsnap"].remedy == "run `harness prepare birdsnap --download`"


def test_tables_without_runs(here: Site) -> None:
    """Check that a plan without runs needs no datasets, except those whose images Table 10 counts."""
    nothing = replace(plan_of("5b", "laptop", here), runs=())
    assert list(check_datasets(nothing, (), here)) == [ok_result("dataset", "none needed")]
    (told,) = check_datasets(nothing, ["pets"], here)
    assert (told.name, told.state) == ("dataset pets", "fail")


def test_a_truncated_file_is_detected(here: Site) -> None:
    """Check that a truncated file is detected by its size, without reading images."""
    prepare_dataset("food101-stand-in", here.data, lambda _: None)
    (twin,) = {run.dataset for run in plan_of("3", "laptop", here).runs if run.dataset.startswith("food101")}
    assert twin == "food101-stand-in"
    whole = {one.name: one for one in found("3", "laptop", here)}["dataset food101-stand-in"]
    assert (whole.state, whole.found.endswith("images, stand-in")) == ("ok", True)
    file = here.data / twin / "train.beton"
    file.write_bytes(file.read_bytes()[:-1])
    again = {one.name: one for one in found("3", "laptop", here)}["dataset food101-stand-in"]
    assert again == ok_result("dataset food101-stand-in", "generated on first use"), (
        "a sweep generates the damaged dataset again"
    )


def test_a_missing_list_of_labels(here: Site, data: Path) -> None:
    """Check that a missing list of labelled images is reported with the command that adds it."""
    shutil.copytree(data / "digits", here.data / "digits")
    plan = plan_of("2a", "laptop", here)
    run = next(one for one in plan.runs if isinstance(one.spec, FinetuneSpec))
    assert isinstance(run.spec, FinetuneSpec)
    assert isinstance(run.spec.data, RandomCropData)
    spec = replace(run.spec, data=replace(run.spec.data, dataset="digits", train="mine-1"))
    (told,) = check_datasets(replace(plan, runs=(replace(run, spec=spec),)), (), here)
    assert (told.state, "has no list of images mine-1" in told.found) == ("fail", True)
    assert told.remedy.startswith("add it with `harness prepare digits --list mine-1=FILE`")
    drawn = replace(spec, data=replace(spec.data, train="balanced-50"))
    (told,) = check_datasets(replace(plan, runs=(replace(run, spec=drawn),)), (), here)
    assert told.state == "ok", "a sweep creates such a list itself"
