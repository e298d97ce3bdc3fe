"""Test the decisions of the SLURM batch scripts, with fake `harness` and `ray` programs that record their arguments.

tests/chain/test_slurm.py makes a real table through one of the scripts.
"""

from __future__ import annotations

import os
import signal
import socket
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from harness.core.paths import project_root
from tests.support.processes import Child
from tests.support.programs.slurm import FakeSlurm, kill_processes_with, processes_with, write_program

SCRIPTS = ("shared.sbatch", "exclusive.sbatch")
# each test process uses a different job number, because the scripts derive ports from the job number
JOB = 10 * os.getpid()
# The fake harness records its arguments. Its exit code is the variable CODE, or CODE_WHEN_TOLD after SIGTERM.
HARNESS = """
import os, pathlib, signal, sys, time
if sys.argv[1:3] == ["config", "site"]:
    print(os.environ[f"HARNESS_{sys.argv[3].upper()}"])
    sys.exit()
here = pathlib.Path(os.environ["HARNESS_HOME"])
signal.signal(signal.SIGTERM, lambda *_: sys.exit(int(os.environ.get("CODE_WHEN_TOLD", "143"))))
names = ("HARNESS_SITE", "HARNESS_WORKERS", "PROFILE", "RAY_ADDRESS", "RAY_AUTH_MODE", "RAY_AUTH_TOKEN_PATH")
names += ("PYTHONSAFEPATH",)
(here / "run").write_text("\\n".join([*sys.argv[1:], *(f"{name}={os.environ.get(name)}" for name in names)]))
while "CODE" not in os.environ:
    time.sleep(0.05)
sys.exit(int(os.environ["CODE"]))
"""
# The fake `ray start` runs until SIGTERM, and listens at the head's port. The fake `ray symmetric-run` starts the
# driver on the first node.
RAY = """
import os, pathlib, socket, subprocess, sys, time
here, node = pathlib.Path(os.environ["HARNESS_HOME"]), os.environ["SLURM_NODEID"]
(here / f"ray{node}").write_text("\\n".join(sys.argv[1:]))
if "RAY_FAILS" in os.environ:
    sys.exit(0 if sys.argv[1] == "symmetric-run" else 1)
if "--head" in sys.argv:
    head = socket.create_server(("127.0.0.1", int(os.environ["RAY_ADDRESS"].rpartition(":")[2])))
if sys.argv[1] == "start" or "NODES_WAIT" in os.environ:
    time.sleep(600)
if node == "0":
    while not (here / "ray1").exists():  # Ray waits for all nodes
        time.sleep(0.02)
    sys.exit(subprocess.run(sys.argv[sys.argv.index("--") + 1:]).returncode)
"""
# The fake wait_for_nodes.py returns once the second node has started. If the variable NODES_WAIT is set, it never
# returns; if RAY_FAILS is set, it fails. Other Python programs run normally.
PYTHON = """
import os, pathlib, sys, time
if sys.argv[1].endswith("wait_for_nodes.py"):
    if "RAY_FAILS" in os.environ:
        sys.exit(1)
    while "NODES_WAIT" in os.environ or not (pathlib.Path(os.environ["HARNESS_HOME"]) / "ray1").exists():
        time.sleep(0.02)
else:
    os.execv(sys.executable, [sys.executable, *sys.argv[1:]])
"""


class Submitted:
    """A checkout with the batch scripts, the fake programs in its .venv, and a simulated SLURM."""

    def __init__(self, folder: Path) -> None:
        self.root, self.home, self.slurm = folder / "root", folder / "home", FakeSlurm(folder / "slurm")
        (self.root / ".venv" / "bin").mkdir(parents=True)
        self.home.mkdir()
        (self.root / "cluster").symlink_to(project_root() / "cluster")
        for name, program in {"harness": HARNESS, "ray": RAY, "python": PYTHON}.items():
            write_program(self.root / ".venv" / "bin" / name, program)

    def start(self, script: str, *words: str, **variables: str) -> Child:
        kept = {"HARNESS_HOME": str(self.home), "HARNESS_SCRATCH": str(self.home / "scratch")}
        return self.slurm.sbatch(script, *words, job=JOB, root=self.root, **kept | variables)

    def end(self, script: str, *words: str, **variables: str) -> tuple[int, str]:
        """Run a SLURM job to its end and return its exit code and output."""
        for note in self.home.glob("ray*"):
            note.unlink()
        with self.start(script, *words, **variables) as job:
            said, _ = job.communicate(timeout=60)
        return job.returncode, said + self.log()

    def log(self) -> str:
        file = self.home / "slurm" / str(JOB) / "job.log"
        return file.read_text() if file.exists() else ""

    def noted(self, name: str) -> list[str]:
        """Wait until a program has started, and return the arguments that it recorded."""
        ends = time.monotonic() + 30
        while not (path := self.home / name).exists() or not path.read_text():
            assert time.monotonic() < ends, self.log()
            time.sleep(0.02)
        return path.read_text().splitlines()


@pytest.fixture
def submitted(tmp_path: Path) -> Iterator[Submitted]:
    """Return a checkout to submit jobs from; afterwards, end the processes that a failed test has left running."""
    yield Submitted(tmp_path)
    kill_processes_with(str(tmp_path / "slurm"))


@pytest.mark.parametrize("script", SCRIPTS)
def test_arguments_are_those_of_make(submitted: Submitted, script: str) -> None:
    """Check that batch scripts accept the same arguments as `make`, and exit with the exit code of `harness run`."""
    words = ("table5b", "figure3a", "PROFILE=imagenet", "SEEDS=2", "CELL=byol", "SITE=slurm", "HARNESS_WORKERS=8")
    code, said = submitted.end(script, *words, CODE="1")
    assert code == 1, said
    run = submitted.noted("run")
    told = dict(line.split("=", 1) for line in run if "=" in line and not line.startswith("--"))
    given = [line for line in run if line.split("=")[0] not in told]
    assert given == ["run", "table5b", "figure3a", "--seeds", "2", "--cell", "byol"]
    assert told["PROFILE"] == "imagenet"
    assert told["HARNESS_SITE"] == "slurm"
    assert told["HARNESS_WORKERS"] == "8"
    assert told["RAY_AUTH_MODE"] == "token", "without a token, other users of the node could run code in this Ray"
    assert told["PYTHONSAFEPATH"] == "1", "Ray's daemons must not import modules from the working folder"
    assert (submitted.home / "scratch").is_dir()
    assert submitted.slurm.asked == [], "a failed job must not be requeued"
    assert not Path(told["RAY_AUTH_TOKEN_PATH"]).exists(), "the token must be deleted"


@pytest.mark.parametrize("verb", ["rehearse", "doctor"])
def test_rehearse_and_doctor_can_be_submitted(submitted: Submitted, verb: str) -> None:
    """Check that `rehearse` and `doctor` can be submitted as jobs, because a login node has no GPUs to test."""
    submitted.end(SCRIPTS[0], f"{verb}-table5b", "PROFILE=imagenet", CODE="0")
    assert submitted.noted("run")[:2] == [verb, "table5b"]


@pytest.mark.parametrize("script", SCRIPTS)
@pytest.mark.parametrize(
    ("words", "problem"),
    [
        ((), "name what to make"),
        (("table5b", "PROFIL=imagenet"), "unknown variable PROFIL; there are PROFILE,"),
    ],
)
def test_invalid_arguments(submitted: Submitted, script: str, words: tuple[str, ...], problem: str) -> None:
    """Check that invalid arguments end the job with a one-sentence error message before anything starts."""
    code, said = submitted.end(script, *words)
    assert code == 2
    assert problem in said
    assert not (submitted.home / "ray0").exists()


def test_a_job_without_a_virtual_environment(submitted: Submitted) -> None:
    """Check the error of a job that is submitted from another folder or before `make setup`."""
    (submitted.root / ".venv" / "bin" / "harness").unlink()
    code, said = submitted.end("shared.sbatch", "table5b")
    assert code == 2
    assert "has no .venv; submit from the checkout" in said


@pytest.mark.parametrize("script", SCRIPTS)
@pytest.mark.parametrize(
    ("state", "code", "requeued"),
    [
        # SLURM stops the job, because the time limit is near or another job needs the nodes
        ("RUNNING", 143, True),
        # the user has cancelled the job
        ("COMPLETING", 143, False),
        # the sweep finishes although it has received SIGTERM
        ("RUNNING", 0, False),
        # the sweep finishes after SIGTERM, but a run has failed
        ("RUNNING", 1, False),
    ],
)
def test_a_job_that_receives_sigterm(submitted: Submitted, script: str, state: str, code: int, requeued: bool) -> None:
    """Check that only the driver gets SIGTERM, and the job waits for the driver and is requeued if work remains."""
    submitted.slurm.state(state)
    with submitted.start(script, "table5b", CODE_WHEN_TOLD=str(code)) as job:
        submitted.noted("run")
        job.send_signal(signal.SIGTERM)
        job.communicate(timeout=60)
    assert job.returncode == code, submitted.log()
    assert submitted.slurm.asked == ([f"requeue {JOB}"] if requeued else []), submitted.log()
    assert not processes_with(str(submitted.slurm.folder)), "processes are left over"


@pytest.mark.parametrize("script", SCRIPTS)
def test_a_job_that_is_stopped_while_it_waits_for_nodes(submitted: Submitted, script: str) -> None:
    """Check that a job ends and is requeued if it is stopped while it waits for its nodes."""
    with submitted.start(script, "table5b", NODES_WAIT="1") as job:
        submitted.noted("ray1")
        job.send_signal(signal.SIGTERM)
        job.communicate(timeout=60)
    assert job.returncode == 143, submitted.log()
    assert submitted.slurm.asked == [f"requeue {JOB}"]
    assert not (submitted.home / "run").exists()
    assert not processes_with(str(submitted.slurm.folder))


@pytest.mark.parametrize("script", SCRIPTS)
def test_a_ray_that_does_not_start_fails_the_job(submitted: Submitted, script: str) -> None:
    """Check that the job fails if Ray does not start, although `ray symmetric-run` then exits with 0."""
    code, said = submitted.end(script, "table5b", RAY_FAILS="1")
    assert code == 1
    assert "Ray did not start" in said
    assert submitted.slurm.asked == []


def test_two_jobs_on_one_node(submitted: Submitted) -> None:
    """Check that a job whose port is in use takes the next free port."""
    with socket.socket() as taken:
        taken.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        taken.bind(("127.0.0.1", 20_000 + JOB % 10_000))
        taken.listen()
        code, said = submitted.end("shared.sbatch", "table5b", CODE="0")
    assert code == 0, said
    assert f"RAY_ADDRESS=127.0.0.1:{20_001 + JOB % 10_000}" in submitted.noted("run")


def test_ray_accepts_the_options_of_the_scripts(submitted: Submitted) -> None:
    """Check that the locked version of Ray accepts the scripts' options for `ray start` and `ray symmetric-run`."""
    pytest.importorskip("ray")
    from ray.scripts.scripts import start  # noqa: PLC0415
    from ray.scripts.symmetric_run import curate_and_validate_ray_start_args, symmetric_run  # noqa: PLC0415

    assert submitted.end("shared.sbatch", "table5b", CODE="0")[0] == 0
    head, worker = (submitted.noted(f"ray{node}") for node in range(2))
    parsed = [start.make_context("start", words[1:]).params for words in (head, worker)]
    assert [told["head"] for told in parsed] == [True, False]
    assert [told["node_name"] for told in parsed] == ["node0", "node1"]
    assert all(told["block"] and told["num_cpus"] == 1 and told["num_gpus"] == 0 for told in parsed)
    assert parsed[0]["include_dashboard"] is False, "the dashboard would accept jobs from any user of the node"
    assert parsed[1]["address"] == f"127.0.0.1:{parsed[0]['port']}"
    assert len({told["temp_dir"] for told in parsed}) == 2

    assert submitted.end("exclusive.sbatch", "table5b", CODE="0")[0] == 0
    words = submitted.noted("ray1")[1:]
    words = words[: words.index("--")]
    told = symmetric_run.make_context("run", [*words], resilient_parsing=True).params
    assert (told["min_nodes"], told["address"]) == (2, parsed[1]["address"])
    handed_on = curate_and_validate_ray_start_args([*words])
    for role in (["--head"], [f"--address={told['address']}"]):
        assert start.make_context("start", [*role, *handed_on]).params["num_cpus"] == 1
