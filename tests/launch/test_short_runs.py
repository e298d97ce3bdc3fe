"""Test how a smoke test divides the images among its runs, and what it says about its duration."""

import re
from pathlib import Path

import pytest

from harness.config.expansion.expand import expand_table
from harness.launch.short_runs import assign_images, describe_duration
from harness.planning.estimate import plan_runs
from harness.planning.gpus import Resources
from harness.planning.plan import PlannedRun
from harness.planning.site import Site
from harness.study.smoke_test.shorten import shorten_for_smoke_test
from tests.support.messages import mentions


@pytest.fixture
def short_runs(tmp_path: Path) -> tuple[PlannedRun, ...]:
    """Return the eight pretraining runs and the evaluation run in a smoke test of Table 5b on ImageNet."""
    site = Site(home=tmp_path / "home", data=tmp_path / "data", tracking_uri="", ray_address=None)
    return plan_runs(shorten_for_smoke_test([expand_table("5b", "imagenet", seeds=1)]), "imagenet", site).missing


def test_imagenet_has_new_images_for_every_run(short_runs: tuple[PlannedRun, ...]) -> None:
    starts = assign_images(short_runs)
    parts = sorted((starts[run.key], starts[run.key] + 32 * run.spec.global_batch_size) for run in short_runs)
    assert all(end <= start for (_, end), (start, _) in zip(parts, [*parts[1:], (1_271_158, 0)], strict=True))


def test_the_duration_counts_starts_in_a_row(short_runs: tuple[PlannedRun, ...]) -> None:
    """Check the prediction against a count by hand: ten starts of 2 to 4 minutes, in a row or three after another."""
    demands = {run.key: Resources(workers=8, cpus=12, gpu=1.0) for run in short_runs}
    one_node = describe_duration(short_runs, demands, 8)
    starts, least, most = sorted(map(int, re.findall(r"\d+", one_node)))
    assert (most - least, starts) == (20, 10)
    assert 20 < least < 30, "512 steps of 4,096 images take minutes on eight GPUs"
    assert mentions(describe_duration(short_runs, demands, 800), 6, 12)
