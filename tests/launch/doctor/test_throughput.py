"""Test how `harness doctor` checks that storage and CPU cores are fast enough to supply the GPUs with images."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import pytest

from harness.config.expand import expand_table
from harness.data.preparation.prepare import prepare_dataset
from harness.data.storage.prepared_dataset import open_dataset
from harness.launch.cost import MachineSpeeds
from harness.launch.doctor.throughput import (
    MeasuredThroughput,
    RequiredThroughput,
    check_throughput,
    compare_throughput,
    measure_throughput,
    required_throughput,
)
from harness.launch.machines import find_machine
from harness.launch.plan import Plan, make_plan
from harness.launch.site import Site
from harness.tracking.runs_folder import RunsFolder

# Eight H100s on ImageNet, as in docs/notes/speed.md: they need 29 cores for decoding and read 2.2 GB/s.
WANTED = RequiredThroughput(dataset="imagenet", file="train.beton", image_size=224, images_s=2409.0)
ENOUGH = MeasuredThroughput(storage_bytes_s=3e9, decoded_images_s=32 * 660.0, image_bytes=113e3, cores=32)


def test_a_sufficient_node() -> None:
    """Check that `harness doctor` reports the measured speeds of a node with enough cores and fast storage."""
    told = compare_throughput(WANTED, 8, ENOUGH)
    assert told.state == "ok"
    assert "32 cores decode 21,120 images/s" in told.found
    assert "8 GPUs will need 19,272 images/s (2.2 GB/s)" in told.found


@pytest.mark.parametrize(
    ("there", "remedy"),
    [
        (replace(ENOUGH, cores=16, decoded_images_s=16 * 660.0), "request 4 cores per GPU"),
        (replace(ENOUGH, storage_bytes_s=1e9), "set HARNESS_SCRATCH"),
    ],
)
def test_too_few_cores_and_slow_storage(there: MeasuredThroughput, remedy: str) -> None:
    """Check that `harness doctor` warns of too few cores or slow storage, and names the remedy."""
    told = compare_throughput(WANTED, 8, there)
    assert (told.state, remedy in told.remedy) == ("warn", True)


@pytest.mark.parametrize(
    ("cores", "smaller"),
    [
        (24, "or train on imagenet-400px, which needs 3"),
        (16, "or train on imagenet-256px, which needs 2"),
        (8, ""),
    ],
)
def test_the_largest_images_that_the_cores_can_decode(cores: int, smaller: str) -> None:
    """Check that the warning names the copy of ImageNet with the largest images that the cores can decode in time."""
    there = replace(ENOUGH, cores=cores, decoded_images_s=cores * 660.0)
    remedy = compare_throughput(WANTED, 8, there).remedy
    assert remedy.startswith("request 4 cores per GPU")
    assert smaller in remedy
    assert ("train on" in remedy) == bool(smaller)
    assert "train on" not in compare_throughput(replace(WANTED, dataset="places365"), 8, there).remedy


def test_slow_storage_does_not_matter_if_the_data_is_copied() -> None:
    """Check that slow storage gives no warning if the dataset is already copied to the node's own disk."""
    assert compare_throughput(replace(WANTED, copied=True), 8, replace(ENOUGH, storage_bytes_s=1e9)).state == "ok"


def test_the_most_demanding_run_sets_the_required_speed(planned: Callable[..., Plan], tmp_path: Path) -> None:
    """Check that the most demanding run sets the required reading speed, and that only prepared JPEG datasets count."""
    plan, site = planned(expand_table("5b", "laptop", seeds=1)), Site(home=tmp_path, data=tmp_path, tracking_uri="")
    assert required_throughput(plan, site) is None
    prepare_dataset("digits", tmp_path, lambda _: None)
    assert required_throughput(plan, site) is None, "raw images are kept in memory and need no decoding"
    prepare_dataset("places365-stand-in", tmp_path, lambda _: None)
    wanted = required_throughput(planned(expand_table("13", "laptop", seeds=1)), site)
    assert wanted is not None
    assert (Path(wanted.file), wanted.image_size) == (tmp_path / "places365-stand-in" / "train.beton", 16)
    assert wanted.images_s > 0
    known = wanted.images_s_by_gpu
    assert known["NVIDIA H100 80GB HBM3"] / known["NVIDIA L4"] == pytest.approx(135.6 / 12.95, rel=0.01)


@pytest.mark.slow
@pytest.mark.parametrize("kinds", [("pretrain", "linear"), ("linear",)])
def test_evaluations_need_more_cores(
    runs: RunsFolder, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, kinds: tuple[str, ...]
) -> None:
    """Check that 12 cores for each H100, which suffice for pretraining, are reported as too few for evaluations."""
    prepare_dataset("pets-stand-in", tmp_path, lambda _: None)
    photographs = open_dataset("pets-stand-in", tmp_path)
    (tmp_path / "imagenet").symlink_to(tmp_path / "pets-stand-in")
    monkeypatch.setattr("harness.launch.doctor.throughput.open_dataset", lambda *_: photographs)
    plan = make_plan([expand_table("5b", "imagenet", 1, "byol")], runs, MachineSpeeds(find_machine("h100", "here")))
    plan = replace(plan, runs=tuple(run for run in plan.runs if run.kind in kinds))
    wanted = required_throughput(plan, Site(home=tmp_path, data=tmp_path, tracking_uri="", scratch=str(tmp_path)))
    assert wanted is not None
    few, many = (replace(ENOUGH, cores=cores, decoded_images_s=cores * 660.0) for cores in (8 * 12, 8 * 26))
    told = compare_throughput(wanted, 8, few)
    assert (told.state, "request 25 cores per GPU" in told.remedy) == ("warn", True)
    assert ("only evaluations" in told.remedy) == ("pretrain" in kinds)
    assert compare_throughput(wanted, 8, many).state == "ok"


def test_storage_and_decoding_are_measured(tmp_path: Path) -> None:
    """Check that the speeds of storage and decoding are measured on real files, and only if there are GPUs."""
    prepare_dataset("pets-stand-in", tmp_path, lambda _: None)
    wanted = RequiredThroughput(
        dataset="pets-stand-in", file=str(tmp_path / "pets-stand-in" / "train.beton"), image_size=32, images_s=1.0
    )
    found = measure_throughput(wanted)
    assert min(found.storage_bytes_s, found.decoded_images_s, found.cores) > 0
    assert 100 < found.image_bytes < 1e6
    assert list(check_throughput(None)) == []
