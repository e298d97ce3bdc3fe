"""Check what small runs save by sharing a GPU."""

from __future__ import annotations

from dataclasses import replace

import pytest

from harness.config.expand import expand_table
from harness.launch.cost_model import LAUNCH_S, RESNET18_HOST_S, MachineSpeeds, Speed
from harness.launch.gpu_sharing import with_gpu_sharing
from harness.launch.machines import find_machine
from harness.launch.plan import make_plan
from harness.tracking.runs_folder import RunsFolder


@pytest.mark.parametrize(("asked", "share"), [(None, 0.25), (0.5, 0.5), (1.0, 1.0)])
def test_sharing_a_gpu_saves_only_idle_time(runs: RunsFolder, asked: float | None, share: float) -> None:
    """Check that a tiny run pays for its part of a GPU, and that large runs and measured speeds keep their costs."""
    scale = MachineSpeeds(find_machine("h100", "here"))
    tiny, large = (
        make_plan([expand_table("5b", profile, 1, "byol")], runs, scale) for profile in ("laptop", "imagenet")
    )
    cost, alone_hours = (
        with_gpu_sharing(tiny, asked).runs[0].cost,
        (40 * 1297 / 128) * (RESNET18_HOST_S + LAUNCH_S) / 3600,
    )
    assert (cost.device_hours, cost.saved_hours) == pytest.approx((share * alone_hours, (1 - share) * alone_hours))
    assert with_gpu_sharing(large, asked).runs == large.runs
    measured = replace(tiny, speeds=replace(tiny.speeds, measured={cost.shape: Speed(1.0, runs=1)}))
    assert with_gpu_sharing(measured, asked).runs[0] == tiny.runs[0]
