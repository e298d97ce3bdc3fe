"""Check that other machines cannot reach the local Ray of a sweep, and that other users cannot reach its files."""

import os
import stat
import subprocess
import sys
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

import psutil
import pytest

pytest.importorskip("ray")
import ray

from harness.execution.context import RunContext
from harness.launch.driver import TrialSetup
from harness.launch.ray_cluster import connect_to_ray
from harness.launch.ray_train.trainer import train_with_workers
from harness.launch.slurm.submit import JOB_SCRIPT
from harness.launch.worker import Worker
from harness.planning.gpus import Resources
from tests.support import CHECKOUT, python_path
from tests.support.processes import Child
from tests.support.programs.slurm import FakeSlurm, write_program
from tests.support.ray_settings import RAY_TEST_ENVIRONMENT
from tests.support.trial_requests import make_request

pytestmark = [pytest.mark.ray, pytest.mark.timeout(900)]

LOOPBACK = {"127.0.0.1", "::ffff:127.0.0.1", "::1"}
WAIT_IN_RAY = "import ray, sys; ray.get(ray.remote(lambda: 1).remote()); open('connected', 'w'); sys.stdin.read()"


def list_listeners(parent: psutil.Process) -> set[tuple[str, str]]:
    """Return the process name and the address of each socket on which a process or its descendants listen."""
    found = set()
    for process in (parent, *parent.children(recursive=True)):
        with suppress(psutil.NoSuchProcess):  # such as a `sleep` of the job script
            sockets = process.net_connections("inet")
            found |= {(process.name(), each.laddr.ip) for each in sockets if each.status == psutil.CONN_LISTEN}
    return found


@pytest.fixture(scope="module")
def local_ray() -> Iterator[None]:
    """Start a local Ray as a sweep does, and compute something to make sure that its processes have started."""
    with connect_to_ray(None):
        assert ray.get(ray.remote(lambda: 1).remote()) == 1
        yield


@pytest.mark.usefixtures("local_ray")
def test_a_local_ray_listens_only_on_loopback() -> None:
    """Check that Ray listens only on loopback, because it runs whatever code it is sent."""
    listening = list_listeners(psutil.Process())
    assert {name for name, _ in listening} >= {"gcs_server", "raylet", "ray::RuntimeEnvAgent", "ray::IDLE"}, listening
    assert {address for _, address in listening} <= LOOPBACK, listening


@pytest.mark.usefixtures("local_ray")
def test_a_run_on_one_node_listens_only_on_loopback(tmp_path: Path) -> None:
    """Check torch's store and gloo, which accept anyone. Rank 0 hosts the store."""

    class ListeningWorker(Worker):
        def check(self, device: str) -> None:
            """Give the node an address that other machines can reach, as it has in a job with several nodes."""
            ray.util.get_node_ip_address = lambda: "0.0.0.0"

        def run(self, device: str) -> Any:
            sockets = psutil.Process().net_connections("inet")
            return [each.laddr.ip for each in sockets if each.status == psutil.CONN_LISTEN]

    context = RunContext(runs=str(tmp_path / "runs"), data=str(tmp_path / "data"), commit="", silent_rank_s=600)
    setup = TrialSetup(context, tmp_path, versions={})
    request = make_request("0" * 16, Resources(workers=2, cpus=0.5, gpu=0))
    addresses = train_with_workers(ListeningWorker(request, setup), "run")
    assert len(addresses) >= 3  # Ray, the store and gloo
    assert set(addresses) <= LOOPBACK


@pytest.fixture(scope="module")
def slurm_job(tmp_path_factory: pytest.TempPathFactory) -> Iterator[psutil.Process]:
    """Run a job on one node with the real Ray and a simulated SLURM, which knows the node by a public address."""
    folder = tmp_path_factory.mktemp("job")
    slurm = FakeSlurm(folder / "slurm")
    write_program(slurm.folder / "sinfo", "import sys; print('' if '--Node' in sys.argv else '0.0.0.0')")
    variables = RAY_TEST_ENVIRONMENT | slurm.variables(os.getpid()) | python_path(CHECKOUT)
    variables |= {"SLURM_JOB_NODELIST": "node0", "CUDA_VISIBLE_DEVICES": "", "HOME": str(folder)}
    variables["PATH"] = f"{Path(sys.executable).parent}:{variables['PATH']}"
    command = ["bash", CHECKOUT / JOB_SCRIPT, "--attach", "python3", "-c", WAIT_IN_RAY]
    with Child(command, cwd=folder, env=variables, stdin=subprocess.PIPE) as job:
        job.until((folder / "connected").exists)
        yield psutil.Process(job.pid)


def test_a_slurm_job_on_one_node_listens_only_on_loopback(slurm_job: psutil.Process) -> None:
    listeners = list_listeners(slurm_job)
    assert {name for name, _ in listeners} >= {"gcs_server", "raylet", "python3"}, listeners
    assert {address for _, address in listeners} <= LOOPBACK, listeners


def test_the_port_of_a_job_is_unknown_until_its_head_listens(slurm_job: psutil.Process) -> None:
    """Every user can read command lines. Whoever took the port first would have the job join their Ray."""
    words = []
    for process in slurm_job.children(recursive=True):
        with suppress(psutil.NoSuchProcess):
            words += process.cmdline()
    assert [word for word in words if word.startswith("--gcs_server_port=")] == ["--gcs_server_port=0"]


@pytest.mark.usefixtures("local_ray")
def test_other_users_cannot_reach_the_files_of_a_local_ray() -> None:
    """Check that only the current user may enter the folder with Ray's sockets, because Ray lets everyone use them."""
    session = Path(ray._private.worker._global_node.get_session_dir_path())
    assert (session / "sockets").is_dir()
    assert stat.S_IMODE(session.parents[1].stat().st_mode) == 0o700
