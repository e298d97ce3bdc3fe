"""Check that the check of torch.compile moves to another node, and that a crash or a hang in it is explained."""

from __future__ import annotations

import ctypes
import resource
import signal
import socket
import sys
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from harness.core.errors import ConfigError
from harness.execution.context import RunContext
from harness.launch.driver import TrialSetup
from harness.planning.gpus import ClusterGpus
from harness.tracking.records import RunsFolder
from tests.support.messages import mentions, raises_naming

pytest.importorskip("ray.tune")
import ray

from harness.launch import ray_cluster
from harness.launch.ray_cluster import NodeError
from harness.launch.ray_tune import compile_checks, watchdog

NODE = {"CPU": 8.0, "GPU": 8.0}


@pytest.fixture
def nodes(monkeypatch: pytest.MonkeyPatch) -> dict[str, dict[str, float]]:
    living = {"a": NODE, "b": NODE}
    monkeypatch.setattr(compile_checks, "list_nodes", living.copy)
    monkeypatch.setattr(ray_cluster, "name_hosts", lambda nodes: ", ".join(f"host-{node}" for node in nodes))
    return living


@pytest.mark.usefixtures("nodes")
def test_compiled_code_is_checked_on_another_node_as_long_as_there_is_one(
    run_context: RunContext, monkeypatch: pytest.MonkeyPatch
) -> None:
    answers = {"a": NodeError("ECC error", ["a"]), "b": "a note"}
    monkeypatch.setattr(
        compile_checks, "_ask_gpus_to_check", lambda *given: {"key": answers[min(answers.keys() - given[-1])]}
    )
    said = list[str]()
    compile_checks.run_compile_checks(["key"], TrialSetup(run_context, Path(), {}), ClusterGpus(16), said.append)
    assert said[-1] == "a note"
    answers["b"] = NodeError("no compiler", ["b"])
    run_context = replace(run_context, compiled_hours={"key": 25.0})
    with raises_naming(ConfigError, "host-b", "no compiler"):
        compile_checks.run_compile_checks(["key"], TrialSetup(run_context, Path(), {}), ClusterGpus(16), said.append)


def test_compiled_code_is_checked_although_half_the_nodes_are_faulty(
    nodes: dict[str, dict[str, float]], run_context: RunContext, monkeypatch: pytest.MonkeyPatch
) -> None:
    nodes |= dict.fromkeys("abcdefgh", NODE)
    answers = {node: NodeError("ECC error", [node]) for node in "abcd"} | {"e": "a note"}
    monkeypatch.setattr(
        compile_checks, "_ask_gpus_to_check", lambda *given: {"key": answers[min(answers.keys() - given[-1])]}
    )
    said = list[str]()
    compile_checks.run_compile_checks(["key"], TrialSetup(run_context, Path(), {}), ClusterGpus(64), said.append)
    assert said[-1] == "a note"


@pytest.mark.usefixtures("nodes")
def test_a_failed_check_affects_only_its_configuration_and_refuses_only_long_work(
    run_context: RunContext, monkeypatch: pytest.MonkeyPatch
) -> None:
    asked = []

    def check(keys: list[str], *given: Any) -> dict[str, NodeError | None]:
        asked.append(keys)
        node = min({"a", "b"} - set(given[-1]))
        return {key: None if key == "good" else NodeError(f"{key} crashed", [node]) for key in keys}

    monkeypatch.setattr(compile_checks, "_ask_gpus_to_check", check)
    hours = {"good": 1000.0, "short": 20.0, "also short": 20.0, "long": 25.0}
    setup = TrialSetup(replace(run_context, compiled_hours=hours), Path(), {})
    said = list[str]()
    refused = compile_checks.run_compile_checks(list(hours), setup, ClusterGpus(16), said.append)
    assert list(refused) == ["long"]
    assert mentions(said[-1], "also short crashed")
    assert asked == [list(hours), ["short", "also short", "long"]]


@pytest.mark.ray
def test_a_crash_in_the_compile_check_names_its_node_cause_and_log(
    run_context: RunContext, runs: RunsFolder, tmp_path: Path
) -> None:
    def plant_crash() -> None:
        def launch_kernel(*_: object) -> None:
            ctypes.string_at(0)

        resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
        sys.modules["harness.launch.ray_tune.trial"] = SimpleNamespace(check_compiled_code=launch_kernel)

    key = "0123456789abcdef"
    run_context = replace(run_context, compiled_hours={key: 25.0})
    log = runs.log_file(key)
    log.parent.mkdir(parents=True)
    said = list[str]()
    options = {"include_dashboard": False, "runtime_env": {"worker_process_setup_hook": plant_crash}}
    with (
        ray.init(address="local", num_cpus=1, num_gpus=1, **options),
        raises_naming(ConfigError, socket.gethostname(), "Segmentation fault", log),
    ):
        compile_checks.run_compile_checks([key], TrialSetup(run_context, tmp_path, {}), ClusterGpus(1), said.append)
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

        sys.modules["harness.launch.ray_tune.trial"] = SimpleNamespace(check_compiled_code=launch_kernel)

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
            [log.parent.name], TrialSetup(run_context, tmp_path, {}), ClusterGpus(1), print
        )
    assert mentions(log.read_text(), "launch_kernel")
