"""Test a sweep on a simulated Ray cluster whose nodes join and leave.

The tests of `make test-all` share one cluster, and each leaves it with one worker node; the last test kills its head.
"""

import json
import os
import shutil
import signal
import socket
import subprocess
from collections.abc import Iterator
from importlib.metadata import version
from pathlib import Path
from typing import Any

import psutil
import pytest

from harness.core.driver_shutdown import RESUME_HINT
from harness.core.lease import read_lease
from harness.execution.context import RunContext
from harness.execution.progress_file import read_progress
from harness.execution.run import execute_run
from harness.tracking.records import Record, RunsFolder
from tests.support import python_path
from tests.support.checkout import Checkout
from tests.support.curves import read_curve
from tests.support.messages import mentions
from tests.support.mock_cuda import describe_gpus
from tests.support.planted_faults import assert_smoke_test_finds
from tests.support.processes import Child
from tests.support.ranks import run_on_two_ranks
from tests.support.yaml_files import edit_yaml

pytest.importorskip("ray")
from tests.support.local_cluster import LocalCluster

pytestmark = [pytest.mark.ray, pytest.mark.timeout(1200)]
COMMAND = ("run", "table5b", "--seeds", "1")


@pytest.fixture(scope="module")
def other_code(tmp_path_factory: pytest.TempPathFactory) -> str:
    """Return a folder with a broken package `harness`, which nodes would import if the driver did not send its code."""
    folder = tmp_path_factory.mktemp("other")
    (folder / "harness").mkdir()
    (folder / "harness" / "__init__.py").write_text('raise ImportError("not the driver\'s code")\n')
    return str(folder)


@pytest.fixture(scope="module")
def cluster(other_code: str) -> Iterator[LocalCluster]:
    """Start a Ray cluster of one worker node and a head that executes no runs."""
    environment = python_path(other_code)
    whole = LocalCluster(env_vars=environment)
    whole.add_node(num_cpus=2, env_vars=environment)
    yield whole
    whole.shutdown()


@pytest.fixture(scope="module")
def checkout(tmp_path_factory: pytest.TempPathFactory) -> Checkout:
    """Return a checkout whose table has one pretraining run, and evaluates a trained and an untrained encoder."""
    made = Checkout(tmp_path_factory.mktemp("nodes"), epochs=4, cells={"byol": {}}, pause_s=0.2)
    with edit_yaml(made.root / "experiments" / "profiles" / "laptop.yaml") as profile:
        profile["untrained"] = True
    return made


def start_driver(checkout: Checkout, cluster: LocalCluster, said: Path) -> Child:
    """Start a sweep in a separate process that connects to the cluster; its output is written to the file `said`."""
    variables = {**cluster_variables(cluster), "HARNESS_DEVICES": "2"}
    with said.open("w") as out:
        return Child(**checkout.command(*COMMAND, **variables), stdout=out, stderr=subprocess.PIPE)


def cluster_variables(cluster: LocalCluster) -> dict[str, str]:
    """Return the environment variables with which a sweep connects to the cluster.

    A sweep can connect to the cluster only if it uses the same authentication mode as the process of the tests.
    """
    mode = os.environ.get("RAY_AUTH_MODE")
    return {"RAY_ADDRESS": cluster.address, **({"RAY_AUTH_MODE": mode} if mode else {})}


def pids_of_young_runs(checkout: Checkout) -> dict[str, int]:
    """Return, by run key, the process ids of the runs that have taken a step and are less than half done."""
    found = {}
    for folder in checkout.home.glob("runs/*/attempt-*"):
        seen = read_progress(folder)
        owner = read_lease(folder)
        if seen is not None and owner is not None and seen.done < seen.total / 2:
            found[folder.parent.name] = owner.pid
    return found


def last_checkpoint(attempt: Path) -> str:
    return max((path.name for path in attempt.glob("checkpoints/checkpoint-*.pt")), default="")


def node_of(cluster: LocalCluster, pid: int) -> Any:
    """Return the simulated node on which a process runs."""
    parents = {parent.pid for parent in psutil.Process(pid).parents()}
    return next(one for one in cluster.worker_nodes if raylet_pid(one) in parents)


def kill_node_of(cluster: LocalCluster, pid: int) -> set[int]:
    """Send SIGKILL to all processes on the simulated node where process `pid` runs, and return their ids."""
    node = node_of(cluster, pid)
    everything = {raylet_pid(node), *(child.pid for child in psutil.Process(raylet_pid(node)).children(recursive=True))}
    for one in everything:
        os.kill(one, signal.SIGKILL)
    cluster.remove_node(node, allow_graceful=False)
    return everything


def raylet_pid(node: Any) -> int:
    """Return the process id of a node's raylet."""
    pid: int = node.all_processes["raylet"][0].process.pid
    return pid


def find_actors(cluster: LocalCluster, name: str) -> list[psutil.Process]:
    """Return the processes of the cluster's actors that have this class."""
    started = {
        child.pid for node in cluster.list_all_nodes() for child in psutil.Process(raylet_pid(node)).children(True)
    }
    processes = (one for one in psutil.process_iter(["cmdline"]) if one.pid in started)
    return [one for one in processes if name in " ".join(one.info["cmdline"] or ())]


def kill_controller(cluster: LocalCluster) -> None:
    """Kill Ray Train's controller, if the cluster executes one run with several workers."""
    (controller,) = find_actors(cluster, "TrainController")
    controller.kill()


def move_leases_to_other_host(checkout: Checkout, dead: set[int]) -> set[str]:
    """Change the leases of dead processes as if the processes had run on another host; return the keys of their runs.

    If the owner of a lease died on this host, other processes notice it immediately. The death of a process on another
    host is noticed only when its lease expires.
    """
    keys = set()
    for lease in checkout.home.glob("runs/*/attempt-*/lease.json"):
        owner = json.loads(lease.read_text())
        if owner["pid"] in dead:
            lease.write_text(json.dumps(owner | {"host": "node.example", "space": "node.example"}))
            keys.add(lease.parents[1].name)
    return keys


def finished_records(runs: RunsFolder) -> dict[str, Record]:
    """Return the records of all runs by key, after checking that all of them are done."""
    found = {key: runs.read(key) for key in runs.keys()}  # noqa: SIM118  # Runs is not a mapping
    done = {key: record for key, record in found.items() if record is not None and record.state == "done"}
    assert done.keys() == found.keys()
    return done


def fake_other_torch(folder: Path) -> str:
    """Return an entry for PYTHONPATH with which a node seems to have another version of torch."""
    other = folder / "torch-0.0.1.dist-info"
    other.mkdir(parents=True)
    (other / "METADATA").write_text("Metadata-Version: 2.1\nName: torch\nVersion: 0.0.1\n")
    return str(folder)


@pytest.mark.soak
def test_faulty_nodes_are_named_and_avoided(
    cluster: LocalCluster, mock_cuda: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """One node has another version of torch, and one has no fabric manager. Both are larger than the healthy node."""
    checkout = Checkout(tmp_path, cells={"byol": {}})
    gpus = describe_gpus(mock_cuda, count=1)
    monkeypatch.setenv("LD_PRELOAD", "")  # if it is unset, Ray preloads its allocator instead of the mock runtime
    nodes = [
        cluster.add_node(num_cpus=8, num_gpus=4, env_vars=python_path(fake_other_torch(tmp_path))),
        cluster.add_node(num_cpus=8, num_gpus=4, env_vars=gpus | {"MOCK_GPU_START_ERROR": "802"}),
        cluster.add_node(num_cpus=1, num_gpus=1, env_vars=gpus),
    ]
    ended = checkout.harness(*COMMAND, **cluster_variables(cluster))
    for node in nodes:
        cluster.remove_node(node, allow_graceful=False)
    assert ended.returncode == 0, ended.stdout + ended.stderr
    lines = [line for line in ended.stdout.splitlines() if socket.gethostname() in line]
    assert len(lines) == 2, "no run may have failed on a node"
    assert any(mentions(line, "torch", "0.0.1", version("torch")) for line in lines)
    assert any(mentions(line, 802) for line in lines)
    assert len(finished_records(RunsFolder(checkout.home / "runs"))) == 2


@pytest.mark.parametrize("deaths", [1, pytest.param(4, marks=pytest.mark.soak)])
def test_a_run_that_advances_survives_its_nodes(
    cluster: LocalCluster, other_code: str, deaths: int, tmp_path: Path
) -> None:
    """Check more deaths than a run has retries; after the last, the run must wait until its lease has expired.

    All nodes use the code of the driver.
    """
    checkout = Checkout(tmp_path, epochs=3 * deaths, cells={"long": {}}, pause_s=3.0)
    runs = RunsFolder(checkout.home / "runs")
    pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
    with Child(**checkout.command(*COMMAND, **cluster_variables(cluster), HARNESS_THREADS="1"), **pipes) as driver:
        (key,) = driver.until(lambda: pids_of_young_runs(checkout))
        saved = ""
        for death in range(1, deaths + 1):
            folder = runs.run_folder(key) / f"attempt-{death}"
            driver.until(lambda folder=folder, saved=saved: last_checkpoint(folder) > saved)
            saved = last_checkpoint(folder)
            dead = kill_node_of(cluster, read_lease(folder).pid)
            if death == deaths:
                assert move_leases_to_other_host(checkout, dead) == {key}
                checkout.hurry()
            cluster.add_node(num_cpus=2, env_vars=python_path(other_code))
        output, complaint = driver.communicate()
    assert (driver.returncode, complaint) == (0, ""), output
    done = finished_records(runs)
    assert len(done) == 2
    _assert_as_undisturbed(runs, done, checkout.home / "data", tmp_path / "undisturbed")


@pytest.mark.soak
def test_a_smoke_test_finds_a_fault_at_the_end_of_a_run(cluster: LocalCluster, tmp_path: Path) -> None:
    assert_smoke_test_finds(("unsaved",), tmp_path, **cluster_variables(cluster))


@pytest.mark.soak
def test_runs_of_a_dead_node_continue_on_others(
    checkout: Checkout, cluster: LocalCluster, other_code: str, tmp_path: Path
) -> None:
    """Check that runs of a dead node continue on other nodes with unchanged results; other runs are unaffected.

    All nodes use the code of the driver, even if another version of the package `harness` is installed on them.
    """
    said = tmp_path / "said"
    noticed = tmp_path / "noticed"  # exists once the driver knows that a node is gone
    checkout.plant(
        "launch/ray_tune/searcher.py",
        "        self._nodes = dict(nodes)\n",
        f"        if gone: open('{noticed}', 'w')\n",
    )
    for _ in range(2):
        cluster.add_node(num_cpus=1, env_vars=python_path(other_code))
    with start_driver(checkout, cluster, said) as driver:
        held = driver.until(lambda: pids_of_young_runs(checkout))
        dead = kill_node_of(cluster, next(iter(held.values())))
        lost = move_leases_to_other_host(checkout, dead)
        assert lost, "no run was interrupted by the death of the node"
        driver.until(noticed.exists)
        cluster.add_node(num_cpus=2, env_vars=python_path(other_code))
        _, complaint = driver.communicate()
    assert driver.returncode == 0, said.read_text() + complaint
    assert complaint == ""

    runs = RunsFolder(checkout.home / "runs")
    done = finished_records(runs)
    assert len(done) == 3
    assert {record.kind: record.environment["world"] for record in done.values()} == {"pretrain": 2, "linear": 1}
    for key in done.keys() - lost:
        assert "dropped_after" not in runs.metric_log(key).path.read_text(), (
            "a run without a failed attempt was started twice"
        )
    assert checkout.harness(*COMMAND).returncode == 0
    assert finished_records(runs) == done, "the same command must execute nothing again"
    ended = {key: done[key] for key in done if key in lost or done[key].spec.get("subject") in lost}
    _assert_as_undisturbed(runs, ended, checkout.home / "data", checkout.home.parent / "undisturbed")


def _assert_as_undisturbed(runs: RunsFolder, done: dict[str, Record], data: Path, home: Path) -> None:
    """Check that results and logged metrics are bit for bit the same as for runs without Ray and without faults."""
    place = RunContext(runs=str(home / "runs"), data=str(data), commit="test")
    for key in done:
        (home / "runs" / key).mkdir(parents=True)
    for spec in runs.path.glob("*/spec.json"):
        (home / "runs" / spec.parent.name).mkdir(exist_ok=True)
        shutil.copy(spec, home / "runs" / spec.parent.name)
    for key in sorted(done, key=lambda key: done[key].kind != "pretrain"):  # evaluations need their encoders
        if done[key].environment["world"] == 2:
            run_on_two_ranks(rank_main, key, place)
        else:
            execute_run(key, place)
    undisturbed = RunsFolder(home / "runs")
    for key, record in finished_records(undisturbed).items():
        assert record.results == done[key].results
        assert read_curve(undisturbed.attempt_folder(key)) == read_curve(runs.attempt_folder(key))


def rank_main(_rank: int, key: str, run_context: RunContext) -> None:
    """Execute a run as one of its two ranks."""
    execute_run(key, run_context)


@pytest.mark.soak
@pytest.mark.parametrize("moment", ["starting", "training"])
def test_a_run_continues_after_the_death_of_its_controller(moment: str, tmp_path: Path) -> None:
    """Check that a run gets back the CPUs that Ray Train's dead controller had reserved; the cluster has no others."""
    checkout = Checkout(tmp_path, epochs=4, cells={"long": {}}, pause_s=0.2)
    nodes = LocalCluster()
    command = checkout.command(*COMMAND, **cluster_variables(nodes), HARNESS_DEVICES="2")
    try:
        nodes.add_node(num_cpus=2)
        with Child(**command, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as driver:
            if moment == "starting":  # Ray Train creates this actor after the reservation, and before the workers
                driver.until(lambda: find_actors(nodes, "SynchronizationActor"))
                kill_controller(nodes)
            (key,) = driver.until(lambda: pids_of_young_runs(checkout))
            if moment == "training":
                kill_controller(nodes)
            said, complaint = driver.communicate()
    finally:
        nodes.shutdown()
    assert driver.returncode == 0, said + complaint
    runs = RunsFolder(checkout.home / "runs")
    assert key in finished_records(runs)


@pytest.mark.soak
def test_sigterm_and_a_dead_head_both_end_a_sweep(cluster: LocalCluster, tmp_path: Path) -> None:
    checkout = Checkout(tmp_path, epochs=100, cells={"long": {}}, pause_s=0.2)
    pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
    command = checkout.command(*COMMAND, **cluster_variables(cluster), RAY_gcs_rpc_server_reconnect_timeout_s="8")
    with Child(**command, **pipes) as driver:
        (key,) = driver.until(lambda: pids_of_young_runs(checkout))
        driver.send_signal(signal.SIGTERM)
        said, complaint = driver.communicate()
    assert driver.returncode == 128 + signal.SIGTERM, said + complaint
    (line,) = complaint.splitlines()
    assert RESUME_HINT in line
    folder = RunsFolder(checkout.home / "runs").attempt_folder(key)
    assert not (folder / "lease.json").exists()
    seen = read_progress(folder)
    assert seen is not None
    last = max(path.name for path in (folder / "checkpoints").iterdir())
    assert last >= f"checkpoint-{seen.done:09d}.pt", "the last reported update must be saved"

    with Child(**command, **pipes) as driver:
        driver.until(lambda: pids_of_young_runs(checkout))
        for kind in ("gcs_server", "raylet"):
            for process in cluster.head_node.all_processes[kind]:
                os.kill(process.process.pid, signal.SIGKILL)
        said, complaint = driver.communicate()
    assert driver.returncode == 1, said + complaint
