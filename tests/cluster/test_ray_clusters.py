"""Test that Ray accepts the files for `ray up`, and that these files do no harm to the machines that they name."""

from __future__ import annotations

import re
import shlex
import subprocess
from pathlib import Path
from typing import Any

import pytest
import yaml

pytest.importorskip("ray")
from ray.autoscaler._private.util import prepare_config, validate_config, with_envs
from ray.scripts.scripts import start

from harness.core.paths import project_root

FILES = sorted((project_root() / "cluster" / "ray").glob("*.yaml"))


@pytest.fixture(params=FILES, ids=lambda path: path.stem)
def config(request: pytest.FixtureRequest) -> dict[str, Any]:
    """Return one of our cluster configurations with Ray's defaults filled in, as `ray up` does."""
    path: Path = request.param
    prepared: dict[str, Any] = prepare_config(yaml.safe_load(path.read_text()))
    return prepared


def starts(config: dict[str, Any]) -> dict[str, dict[str, Any]]:
    """Return the options of `ray start` on the head and on the workers, parsed by Ray itself."""
    found = {}
    for role in ("head", "worker"):
        (command,) = (one for one in config[f"{role}_start_ray_commands"] if "/ray start" in one)
        words = shlex.split(command)
        begin = next(i for i, word in enumerate(words) if word.endswith("/ray"))
        assert words[begin + 1] == "start"
        assert "RAY_AUTH_MODE=token" in words[:begin], (
            "without a token, anybody on the network could run code in this Ray"
        )
        assert "PYTHONSAFEPATH=1" in words[:begin], "Ray's daemons must not import modules from the working folder"
        found[role] = start.make_context("start", words[begin + 2 :]).params
    return found


def test_ray_accepts_the_file(config: dict[str, Any]) -> None:
    """Check that `ray up` accepts each of our cluster configurations, but none with an unknown key."""
    validate_config(config)
    with pytest.raises(Exception, match="no_such_key"):
        validate_config(config | {"no_such_key": 1})


def test_the_head_executes_no_runs(config: dict[str, Any]) -> None:
    """Check that the head executes no runs: if it were overloaded, the whole cluster would fail."""
    head = starts(config)["head"]
    assert head["head"]
    assert (head["num_cpus"], head["num_gpus"]) == (0, 0)
    assert starts(config)["worker"]["num_cpus"] is None, "workers must offer all CPUs of their machine"


def test_the_dashboard_is_only_on_loopback(config: dict[str, Any]) -> None:
    """Check that the dashboard is on loopback, workers use the head's port, and no command stops other clusters."""
    roles = starts(config)
    assert roles["head"]["dashboard_host"] == "127.0.0.1"
    assert roles["worker"]["address"].endswith(f":{roles['head']['port']}")
    commands = [command for key, told in config.items() if key.endswith("_commands") for command in told]
    assert not [command for command in commands if "ray stop" in command or "killall" in command or "pkill" in command]


def test_all_machines_start_at_once() -> None:
    """Check that all machines start together, because a sweep never requests machines from the autoscaler."""
    onprem, aws = (
        yaml.safe_load((project_root() / "cluster" / "ray" / f"{name}.yaml").read_text()) for name in ("onprem", "aws")
    )
    assert onprem["min_workers"] == onprem["max_workers"] == len(onprem["provider"]["worker_ips"])
    workers = {name: kind for name, kind in aws["available_node_types"].items() if name != aws["head_node_type"]}
    assert all(kind["min_workers"] == kind["max_workers"] > 0 for kind in workers.values())
    assert sum(kind["max_workers"] for kind in workers.values()) == aws["max_workers"]


def test_the_head_is_not_counted_as_a_worker() -> None:
    """Check that own machines get version 1 of the autoscaler, although `ray up` exports the choice of version 2.

    Version 2 counts all nodes of a type towards min_workers, and here the head has the same type as the workers.
    """
    onprem = prepare_config(yaml.safe_load((project_root() / "cluster" / "ray" / "onprem.yaml").read_text()))
    assert list(onprem["available_node_types"]) == [onprem["head_node_type"]]
    command = with_envs(onprem["head_start_ray_commands"], {"RAY_enable_autoscaler_v2": "1"})[-1]
    before_ray, _ = re.split(r"\S+/ray start", command)
    assert subprocess.check_output(["bash", "-c", f"{before_ray} printenv RAY_enable_autoscaler_v2"]) == b"0\n"


def test_only_workers_are_spot_machines() -> None:
    """Check that workers are spot machines and the head is not, and that only SSH is open to the outside.

    The head declares no CPU and no GPU, so that the autoscaler does not plan runs on the head.
    """
    aws = yaml.safe_load((project_root() / "cluster" / "ray" / "aws.yaml").read_text())
    kinds = aws["available_node_types"]
    head = kinds.pop(aws["head_node_type"])
    assert head["resources"] == {"CPU": 0, "GPU": 0}
    assert "InstanceMarketOptions" not in head["node_config"]
    assert all(kind["node_config"]["InstanceMarketOptions"] == {"MarketType": "spot"} for kind in kinds.values())
    rules = aws["provider"]["security_group"]["IpPermissions"]
    assert [(rule["FromPort"], rule["ToPort"]) for rule in rules] == [(22, 22)], "only SSH may be open to the outside"


@pytest.mark.parametrize("role", ["head", "worker"])
def test_the_folder_of_ray_is_private(config: dict[str, Any], role: str, tmp_path: Path) -> None:
    """Check that Ray's files are in a folder that only its user can enter, and that a link in its place is refused."""
    outer, first = str(Path(starts(config)[role]["temp_dir"]).parent), config[f"{role}_start_ray_commands"][0]
    assert outer in first
    folder, link = tmp_path / "folder", tmp_path / "link"
    link.symlink_to(folder)
    codes = [subprocess.call(["sh", "-c", first.replace(outer, str(path))]) for path in (folder, folder, link)]
    assert codes == [0, 0, 1]
    assert folder.stat().st_mode == 0o40700
