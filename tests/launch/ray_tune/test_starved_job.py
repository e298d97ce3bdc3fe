"""Check what Table 5b says at its start on nodes with four H100s and too few cores or too little memory."""

from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import pytest

from harness.config.expansion.expand import expand_table
from harness.core.errors import ConfigError
from harness.planning.cost import MachineSpeeds, Speed
from harness.planning.machines import extra_gpu_resources, find_machine
from harness.planning.plan import Plan, make_plan, total_device_hours
from harness.planning.site import Site
from harness.planning.starvation import price_with_cores
from tests.support.messages import mentions, raises_naming

pytest.importorskip("ray.tune")
from harness.launch.ray_tune import sweep

Start = Callable[..., str]


@pytest.fixture
def site(tmp_path: Path) -> Site:
    return Site(home=tmp_path, data=tmp_path, tracking_uri="")


@pytest.fixture
def plan(site: Site) -> Plan:
    return make_plan([expand_table("5b", "imagenet")], site.store, MachineSpeeds(find_machine("a100", "here")))


@pytest.fixture
def start(plan: Plan, site: Site, monkeypatch: pytest.MonkeyPatch) -> Start:
    monkeypatch.setattr(sweep, "list_nodes", dict)

    def read_lines(cores: int, nodes: int = 16, memory: float = 500e9) -> str:
        node = {"CPU": cores, "GPU": 4, "memory": memory}
        node |= extra_gpu_resources([("NVIDIA H100 80GB HBM3", 85_000_000_000, True)] * 4)
        said = list[str]()
        sweep._choose_resources(plan, site, [node] * nodes, None, said.append)
        return "\n".join(said)

    return read_lines


def test_few_cores_change_the_estimate_and_name_the_option(start: Start) -> None:
    assert mentions(start(cores=4), "--cpus-per-gpu=12", 64, "H100", 96, 190)
    assert mentions(start(cores=2), "--cpus-per-gpu=12", "32 of 64", "32 x H100")
    assert "--" not in start(cores=32)
    with raises_naming(ConfigError, "--cpus-per-gpu=12"):
        start(cores=2, nodes=2)


def test_too_little_host_memory_is_named(start: Start, monkeypatch: pytest.MonkeyPatch) -> None:
    assert mentions(start(cores=48, memory=20e9), 20, 32, "--mem-per-gpu")
    monkeypatch.setenv("SLURM_MEM_PER_NODE", "0")
    assert "--" not in start(cores=48)
    monkeypatch.setenv("SLURM_MEM_PER_CPU", "500")
    assert mentions(start(cores=48), 25, 32, "--mem-per-gpu")


def test_a_measured_speed_holds_only_for_as_many_cores_as_it_had(plan: Plan) -> None:
    def count_hours(measured_cores: int, cores: int) -> float:
        measured = {run.cost.shape: Speed(100.0, 1, measured_cores) for run in plan.runs}
        speeds = replace(plan.speeds, measured=measured)
        return total_device_hours(price_with_cores(replace(plan, speeds=speeds), cores).missing)

    assert count_hours(24, 12) == count_hours(1, 1) < count_hours(24, 1)
