"""Check the connection to Ray: problems are reported within seconds, in one sentence."""

import os
import socket
import sys
import threading
from pathlib import Path
from unittest.mock import Mock

import psutil
import pytest

from harness.core.errors import ConfigError
from harness.planning.gpus import Resources
from harness.planning.machines import GPU_MEMORY_KEY
from tests.support.messages import mentions, raises_naming

pytest.importorskip("ray")

from harness.launch import ray_cluster
from harness.launch.ray_cluster import connect_to_ray


def test_a_closed_port_is_reported_at_once(monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that a closed port is reported without calling Ray, which would retry for minutes."""
    monkeypatch.setattr(ray_cluster.ray, "init", pytest.fail)
    with socket.socket() as free:
        free.bind(("127.0.0.1", 0))
        address = f"127.0.0.1:{free.getsockname()[1]}"  # the port is taken, but nobody listens there
        with raises_naming(ConfigError, "RAY_ADDRESS", address, "Connection refused"), connect_to_ray(address):
            pass


@pytest.mark.parametrize("said", [b"", b"SSH-2.0-OpenSSH_9.2\r\n"], ids=["a dead tunnel", "another service"])
def test_another_service_than_ray_is_reported_at_once(said: bytes, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(ray_cluster.ray, "init", pytest.fail)
    with socket.create_server(("127.0.0.1", 0)) as server:

        def answer() -> None:
            connection, _ = server.accept()
            connection.sendall(said)
            connection.close()

        threading.Thread(target=answer, daemon=True).start()
        address = f"127.0.0.1:{server.getsockname()[1]}"
        with raises_naming(ConfigError, "RAY_ADDRESS", address) as raised, connect_to_ray(address):
            pass
    assert isinstance(raised.value.__context__, OSError)


def test_an_address_that_does_not_answer_is_given_up(monkeypatch: pytest.MonkeyPatch) -> None:
    tried: list[tuple[object, float]] = []

    def swallowed(address: object, timeout: float) -> None:
        tried.append((address, timeout))
        raise TimeoutError("timed out")

    monkeypatch.setattr(ray_cluster.socket, "create_connection", swallowed)
    with raises_naming(ConfigError, "RAY_ADDRESS", "head:6379", "timed out"), connect_to_ray("head:6379"):
        pass
    assert tried == [(("head", 6379), ray_cluster.CONNECT_TIMEOUT_S)]
    assert ray_cluster.CONNECT_TIMEOUT_S <= 6


@pytest.mark.parametrize("address", ["head", "head:", ":6379", "head:port", "head:99999"])
def test_a_malformed_address_is_refused(address: str) -> None:
    with raises_naming(ConfigError, "RAY_ADDRESS", address) as raised, connect_to_ray(address):
        pass
    assert raised.value.__context__ is None, "no connection may be tried"


def test_the_ray_client_is_refused() -> None:
    """Check that ray:// addresses are refused: the sweep would run without this process's terminal and signals."""
    with raises_naming(ConfigError, "ray://***@head:10001", 6379), connect_to_ray("ray://user:secret@head:10001"):
        pass


@pytest.mark.parametrize("busy", [1, ray_cluster.START_ATTEMPTS])
def test_a_slow_start_of_ray_is_retried(busy: int, monkeypatch: pytest.MonkeyPatch) -> None:
    begun: list[str] = []

    folders = set[Path]()

    def init(address: str, _temp_dir: str, **_options: object) -> None:
        begun.append(address)
        folders.add(Path(_temp_dir).parent)
        if len(begun) <= busy:
            raise Exception("The current node timed out during startup. This could happen")  # Ray's real message

    monkeypatch.setattr(ray_cluster.ray, "init", init)
    monkeypatch.setattr(ray_cluster.ray, "shutdown", lambda: None)
    if busy == ray_cluster.START_ATTEMPTS:
        with raises_naming(ConfigError, ray_cluster.START_ATTEMPTS), connect_to_ray(None):
            pass
        folders.pop().rmdir()  # it was kept, because Ray's logs say why it did not start
    else:
        with connect_to_ray(None):
            pass
    assert begun == ["local"] * min(busy + 1, ray_cluster.START_ATTEMPTS)


@pytest.mark.parametrize(
    ("address", "variables", "gpus", "arenas"),
    [
        (None, {}, [], "1"),
        (None, {}, ["Tesla T4"], None),
        (None, {"MALLOC_ARENA_MAX": "4"}, [], "4"),
        ("auto", {"SLURM_JOB_ID": "1"}, [], "1"),
        ("auto", {}, [], None),
    ],
    ids=["CPUs", "GPU", "the user's choice", "CPUs of a job", "a cluster that may have GPUs"],
)
def test_workers_on_cpus_start_with_one_malloc_arena(
    address: str | None, variables: dict[str, str], gpus: list[str], arenas: str | None, monkeypatch: pytest.MonkeyPatch
) -> None:
    environment = {name: value for name, value in os.environ.items() if not name.startswith(("MALLOC_", "SLURM_"))}
    monkeypatch.setattr(os, "environ", environment | variables)
    monkeypatch.setattr("harness.planning.machines._ask_for_gpu_names", lambda: gpus)
    init = Mock()
    monkeypatch.setattr(ray_cluster.ray, "init", init)
    monkeypatch.setattr(ray_cluster.ray, "shutdown", lambda: None)
    with connect_to_ray(address):
        of_workers = init.call_args.kwargs["runtime_env"]["env_vars"] if address else os.environ
        assert of_workers.get("MALLOC_ARENA_MAX") == arenas


@pytest.mark.parametrize(
    ("cpus", "gpu", "places"),
    [(4, 1.0, 5), (8, 1.0, 3), (1, 0.3, 18), (5, 0.0, 7)],
    ids=["GPUs", "cores", "shares", "CPUs"],
)
def test_a_run_is_refused_if_its_workers_fit_on_no_nodes(cpus: int, gpu: float, places: int) -> None:
    nodes = [{"CPU": 16, "GPU": 2}, {"CPU": 14, "GPU": 4}, {"CPU": 10}]
    ray_cluster.check_resources_fit(nodes, [Resources(workers=places, cpus=cpus, gpu=gpu)])
    with raises_naming(ConfigError, places, places + 1, "HARNESS_DEVICES"):
        ray_cluster.check_resources_fit(nodes, [Resources(workers=places + 1, cpus=cpus, gpu=gpu)])


def test_gpus_without_cores_are_named() -> None:
    nodes = [{"CPU": 16, "GPU": 8}]
    assert ray_cluster.describe_idle_gpus(nodes, threads=2) is None
    assert mentions(ray_cluster.describe_idle_gpus(nodes, threads=7)[0], 6, 8), "6 of the 8 GPUs get no cores"


def test_a_node_with_smaller_gpus_is_named(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(ray_cluster, "name_hosts", ", ".join)
    nodes = {"head": {"CPU": 8.0}, "a100": {"GPU": 8.0, GPU_MEMORY_KEY: 80.0}, "h100": {GPU_MEMORY_KEY: 79.0}}
    assert ray_cluster.describe_small_gpus(nodes) is None
    warning = ray_cluster.describe_small_gpus(nodes | {"desktop": {"GPU": 2.0, GPU_MEMORY_KEY: 24.0}})
    assert mentions(warning, "desktop", 24, 80)
    assert not any(mentions(warning, node) for node in nodes)


@pytest.mark.ray
def test_a_node_is_found_whose_workers_cannot_import_ffcv() -> None:
    def hide_ffcv() -> None:
        sys.modules["ffcv"] = None

    options = {"include_dashboard": False, "runtime_env": {"worker_process_setup_hook": hide_ffcv}}
    with ray_cluster.ray.init(address="local", num_cpus=1, **options):
        nodes = list(ray_cluster.list_nodes())
        assert ray_cluster.find_nodes_without_ffcv(nodes) == nodes != []


@pytest.mark.slow
@pytest.mark.skipif(sys.platform != "linux", reason="elsewhere, Ray needs the shared process group")
def test_a_signal_to_the_commands_process_group_does_not_reach_a_local_ray() -> None:
    with connect_to_ray(None):
        groups = {child.name(): os.getpgid(child.pid) for child in psutil.Process().children()}
    assert os.getpgrp() not in (groups["gcs_server"], groups["raylet"])
