"""Check that the check of torch.compile moves to another node, and that a crash or a hang in it is explained."""

import ctypes
import resource
import signal
import socket
import sys
from copy import deepcopy
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest

from harness.core.errors import ConfigError
from harness.execution.context import RunContext
from harness.launch.driver import TrialSetup
from harness.planning.machines import GPU_MODEL_PREFIX
from harness.tracking.records import RunsFolder
from tests.support.messages import mentions, raises_naming

pytest.importorskip("ray.tune")
import ray

from harness.launch import ray_cluster
from harness.launch.ray_cluster import NodeError
from harness.launch.ray_tune import compile_checks, watchdog

Nodes = dict[str, dict[str, float]]
NODE = {"CPU": 8.0, "GPU": 8.0}


@pytest.fixture
def nodes(monkeypatch: pytest.MonkeyPatch) -> Nodes:
    living = {"a": NODE, "b": NODE}
    monkeypatch.setattr(compile_checks, "list_nodes", living.copy)
    monkeypatch.setattr(ray_cluster, "name_hosts", lambda nodes: ", ".join(f"host-{node}" for node in nodes))
    return living


def test_compiled_code_is_checked_on_another_node_as_long_as_there_is_one(
    nodes: Nodes, run_context: RunContext, monkeypatch: pytest.MonkeyPatch
) -> None:
    answers = {"a": NodeError("ECC error", ["a"]), "b": "a note"}
    monkeypatch.setattr(compile_checks, "_ask_gpus_to_check", lambda allowed, *_: {"key": answers[min(allowed["key"])]})
    said = list[str]()
    compile_checks.run_compile_checks(["key"], TrialSetup(run_context, Path(), {}), nodes, said.append)
    assert said[-1] == "a note"
    answers["b"] = NodeError("no compiler", ["b"])
    run_context = replace(run_context, compiled_hours={"key": 25.0})
    refused = compile_checks.run_compile_checks(["key"], TrialSetup(run_context, Path(), {}), nodes, print)
    assert mentions(refused["key"], "host-b", "no compiler")


def test_compiled_code_is_checked_although_half_the_nodes_are_faulty(
    nodes: Nodes, run_context: RunContext, monkeypatch: pytest.MonkeyPatch
) -> None:
    nodes |= dict.fromkeys("abcdefgh", NODE)
    answers = {node: NodeError("ECC error", [node]) for node in "abcd"} | {"e": "a note"}
    monkeypatch.setattr(compile_checks, "_ask_gpus_to_check", lambda allowed, *_: {"key": answers[min(allowed["key"])]})
    said = list[str]()
    compile_checks.run_compile_checks(["key"], TrialSetup(run_context, Path(), {}), nodes, said.append)
    assert said[-1] == "a note"


def test_a_failed_check_affects_only_its_configuration_and_refuses_only_long_work(
    nodes: Nodes, run_context: RunContext, monkeypatch: pytest.MonkeyPatch
) -> None:
    asked = []

    def check(allowed: dict[str, Nodes], *_: Any) -> dict[str, NodeError | None]:
        asked.append(list(allowed))
        node = min(allowed["long"])
        return {key: None if key == "good" else NodeError(f"{key} crashed", [node]) for key in allowed}

    monkeypatch.setattr(compile_checks, "_ask_gpus_to_check", check)
    hours = {"good": 1000.0, "short": 20.0, "also short": 20.0, "long": 25.0}
    setup = TrialSetup(replace(run_context, compiled_hours=hours), Path(), {})
    said = list[str]()
    refused = compile_checks.run_compile_checks(list(hours), setup, nodes, said.append)
    assert list(refused) == ["long"]
    assert mentions(said[-1], "also short crashed")
    assert asked == [list(hours), ["short", "also short", "long"]]


def test_a_broken_configuration_does_not_keep_others_off_the_only_healthy_node(
    nodes: Nodes, run_context: RunContext, monkeypatch: pytest.MonkeyPatch
) -> None:
    rounds = [
        {"depth": NodeError("a bug", ["a"]), "pretrain": NodeError("ECC error", ["b"])},
        {"depth": NodeError("ECC error", ["b"]), "pretrain": None},
    ]
    asked = []

    def check(allowed: dict[str, Nodes], *_: Any) -> Any:
        asked.append(deepcopy(allowed))
        return rounds.pop(0)

    monkeypatch.setattr(compile_checks, "_ask_gpus_to_check", check)
    setup = TrialSetup(replace(run_context, compiled_hours={"depth": 5.0, "pretrain": 1200.0}), Path(), {})
    assert compile_checks.run_compile_checks(["depth", "pretrain"], setup, nodes, print) == {}
    assert asked[1] == {"depth": {"b": NODE}, "pretrain": {"a": NODE}}


@pytest.mark.parametrize(("failing", "is_refused"), [([], False), (["PCIe"], False), (["PCIe", "SXM"], True)])
def test_each_gpu_model_is_checked_and_long_work_is_refused_only_if_all_fail(
    failing: list[str], is_refused: bool, nodes: Nodes, run_context: RunContext, monkeypatch: pytest.MonkeyPatch
) -> None:
    nodes |= {node: NODE | {GPU_MODEL_PREFIX + model: 8} for node, model in {"a": "SXM", "b": "PCIe"}.items()}
    asked = {}

    def check(allowed: dict[str, Nodes], model: str, *_: Any) -> dict[str, NodeError | None]:
        asked[model] = list(allowed["key"])
        return {"key": NodeError("differs", asked[model]) if model in failing else None}

    monkeypatch.setattr(compile_checks, "_ask_gpus_to_check", check)
    setup = TrialSetup(replace(run_context, compiled_hours={"key": 25.0}), Path(), {})
    assert bool(compile_checks.run_compile_checks(["key"], setup, nodes, print)) == is_refused
    assert asked == {"SXM": ["a"], "PCIe": ["b"]}


def test_a_check_does_not_wait_for_nodes_that_are_lost(
    nodes: Nodes, run_context: RunContext, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(compile_checks, "ray", Mock(**{"wait.side_effect": [([], [])]}))
    setup = TrialSetup(replace(run_context, compiled_hours={"key": 25.0}), Path(), {})
    refused = compile_checks.run_compile_checks(["key"], setup, {"lost": nodes["a"]}, print)
    assert mentions(refused["key"], "host-lost")


@pytest.mark.ray
def test_a_crash_in_the_compile_check_names_its_node_cause_and_log(
    run_context: RunContext, runs: RunsFolder, tmp_path: Path
) -> None:
    def plant_crash() -> None:
        def launch_kernel(*_: object) -> None:
            ctypes.string_at(0)

        resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
        sys.modules["harness.launch.worker"] = SimpleNamespace(check_compiled_code=launch_kernel)

    key = "0123456789abcdef"
    run_context = replace(run_context, compiled_hours={key: 25.0})
    log = runs.log_file(key)
    log.parent.mkdir(parents=True)
    said = list[str]()
    options = {"include_dashboard": False, "runtime_env": {"worker_process_setup_hook": plant_crash}}
    setup = TrialSetup(run_context, tmp_path, {})
    with ray.init(address="local", num_cpus=1, num_gpus=1, **options):
        refused = compile_checks.run_compile_checks([key], setup, ray_cluster.list_nodes(), said.append)
    assert mentions(refused[key], socket.gethostname(), "Segmentation fault", log)
    assert mentions("\n".join(said), "launch_kernel")
    assert log.read_text().count("Fatal Python error") == 1, "Ray must not repeat the check"


@pytest.mark.ray
def test_a_compile_check_that_hangs_ends_and_leaves_its_stack(
    run_context: RunContext, runs: RunsFolder, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    hung = tmp_path / "hung"

    def plant_hang() -> None:
        def launch_kernel(*_: object) -> None:
            hung.touch()
            while True:
                signal.pause()

        sys.modules["harness.launch.worker"] = SimpleNamespace(check_compiled_code=launch_kernel)

    def poll_once_hung(self: watchdog.Watchdog) -> None:
        if hung.exists():  # so that a slow start is never taken for the hang
            poll(self)

    poll = watchdog.Watchdog.poll
    monkeypatch.setattr(watchdog.Watchdog, "poll", poll_once_hung)
    monkeypatch.setattr(watchdog, "POLL_INTERVAL_S", 0.1)
    monkeypatch.setattr(watchdog, "COMPILE_TIMEOUT_S", 0.0)
    monkeypatch.setattr(watchdog, "SIGNAL_WAIT_S", None)
    log = runs.log_file("0123456789abcdef")
    log.parent.mkdir(parents=True)
    options = {"include_dashboard": False, "runtime_env": {"worker_process_setup_hook": plant_hang}}
    with (
        ray.init(address="local", num_cpus=1, num_gpus=1, **options),
        raises_naming(ConfigError, socket.gethostname(), log, "HARNESS_COMPILE=0"),
    ):
        compile_checks.run_compile_checks(
            [log.parent.name], TrialSetup(run_context, tmp_path, {}), ray_cluster.list_nodes(), print
        )
    assert mentions(log.read_text(), "launch_kernel")
