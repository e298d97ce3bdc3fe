"""Test the decisions of the job script, with fake `harness` and `ray`; test_real_slurm.py has the real ones."""

import json
import os
import re
import signal
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from ray.scripts.scripts import start

from tests.support import CHECKOUT
from tests.support.messages import mentions
from tests.support.processes import Child
from tests.support.programs.slurm import FakeSlurm, kill_processes_with, processes_with, write_program

JOB = 10 * os.getpid()
RECORD = """
import json, os, pathlib, signal, socket, sys, time
def record(name):
    pathlib.Path(f"{name}.part").write_text(json.dumps([sys.argv[1:], dict(os.environ)]))
    os.rename(f"{name}.part", name)
"""
# Its exit code is the variable CODE, or CODE_WHEN_TOLD after SIGTERM.
HARNESS = """
signal.signal(signal.SIGTERM, lambda *_: (record("told"), sys.exit(int(os.environ.get("CODE_WHEN_TOLD", "143")))))
if "SAVES" in os.environ:
    pathlib.Path(os.environ["HARNESS_PROGRESS_FILE"]).touch()
if "NEEDS_NODES" in os.environ:
    pathlib.Path(os.environ["HARNESS_REQUEUE_FILE"]).touch()
record("command")
while "CODE" not in os.environ and not os.path.exists("crashed"):
    time.sleep(0.05)
sys.exit(int(os.environ.get("CODE", "1")))
"""
RAY = """
with open(f"starts-{os.environ['SLURMD_NODENAME']}", "a") as starts:
    is_failing = starts.tell() < int(os.environ.get("RAY_FAILS", "0"))
    starts.write("x")
(folder,) = (word.partition("=")[2] for word in sys.argv if word.startswith("--temp-dir"))
if is_failing:
    os.makedirs(f"{folder}/session_latest/logs", exist_ok=True)
    pathlib.Path(folder, "session_latest/logs/raylet.out").write_text("Check failed: no agent\\n")
    sys.exit("no memory")
if os.environ["SLURMD_NODENAME"] == os.environ.get("DOWN"):
    time.sleep(600)
if "--head" in sys.argv:
    host, port = os.environ["RAY_ADDRESS"].split(":")
    os.makedirs(f"{folder}/sockets")
    raylet = socket.create_server(f"{folder}/sockets/raylet", family=socket.AF_UNIX)
    gcs = socket.create_server((host, int(port)))
    print("Ray runtime started", flush=True)
record(os.environ["SLURMD_NODENAME"])
if "--head" in sys.argv:
    pathlib.Path(folder, "ray_current_cluster").write_text(f"{host}:{gcs.getsockname()[1]}")
if "--head" in sys.argv and "CRASHES" in os.environ:
    while not os.path.exists("command"):
        time.sleep(0.02)
    {"gcs": gcs.close, "raylet": raylet.close, "everything": sys.exit}[os.environ["CRASHES"]]()
    record("crashed")
time.sleep(600)
"""
WAIT_FOR_NODES = """
record("waiting")
if "TOO_FEW_NODES" in os.environ:
    sys.exit(os.EX_TEMPFAIL)
while "NODES_WAIT" in os.environ or not {"node0", "node1"} <= {*os.listdir(), *os.listdir(sys.argv[3])}:
    time.sleep(0.02)
"""


class Submitter:
    """A folder with the fake programs in its .venv, and a simulated SLURM."""

    def __init__(self, folder: Path) -> None:
        self.root = folder
        self.slurm = FakeSlurm(folder / "slurm")
        (folder / ".venv" / "bin").mkdir(parents=True)
        for name, program in {"harness": HARNESS, "ray": RAY, "python3": WAIT_FOR_NODES}.items():
            write_program(folder / ".venv" / "bin" / name, RECORD + program)

    def start(self, *words: str, **variables: str) -> Child:
        return self.slurm.start_job(*words, job=JOB, root=self.root, **variables)

    def finish(self, *words: str, stop_after: str = "", **variables: str) -> tuple[int, str]:
        """Return the exit code and the log of a job, which gets SIGTERM once the program `stop_after` has started."""
        with self.start(*words, **variables) as job:
            if stop_after:
                job.until((self.root / stop_after).exists)
                job.send_signal(signal.SIGTERM)
            log, _ = job.communicate()
        return job.returncode, log

    def recorded(self, program: str) -> Any:
        """Return the arguments and the environment of a program."""
        return json.loads((self.root / program).read_text())


@pytest.fixture
def user(tmp_path: Path) -> Iterator[Submitter]:
    yield Submitter(tmp_path)
    kill_processes_with(str(tmp_path / "slurm"))


@pytest.mark.parametrize("unusable", ["gpus", "gpus-per-node"], ids=["SLURM 24.11", "SLURM 22.05"])
def test_any_command_gets_a_private_ray(user: Submitter, unusable: str) -> None:
    variables = {"CODE": "1", "SLURM_GPUS": "a100:3", "UNUSABLE_OPTION": unusable}
    code, log = user.finish("harness", "sweep", "--caption", "two words", **variables)
    assert (code, user.slurm.asked) == (1, []), log
    words, environment = user.recorded("command")
    assert words == ["sweep", "--caption", "two words"]
    assert re.fullmatch(r"127\.0\.0\.1:[1-9]\d+", environment["RAY_ADDRESS"])
    assert (environment["RAY_AUTH_MODE"], len(environment["RAY_AUTH_TOKEN"])) == ("token", 64)
    assert environment["RAY_AUTH_TOKEN"] not in log + str(user.recorded("node1")[0]), "others can read arguments"
    assert environment["PYTHONSAFEPATH"] == "1", "Ray's daemons must not import modules from the working folder"
    head, worker = (start.make_context("start", user.recorded(f"node{node}")[0][1:]).params for node in range(2))
    assert [(node["head"], node["num_cpus"], node["num_gpus"]) for node in (head, worker)] == [
        (True, 1, 1),
        (False, 2, 2),
    ]
    assert head["include_dashboard"] is False, "the dashboard would accept jobs from any user of the node"
    assert worker["address"] == environment["RAY_ADDRESS"]
    assert not list(Path("/tmp").glob(f"*-{JOB}-????"))


def test_ray_gets_all_gpus_of_a_job_with_gpus_per_task(user: Submitter) -> None:
    code, log = user.finish("--attach", "harness", CODE="0", GPUS_PER_TASK="1")
    assert code == 0, log
    assert "--num-gpus=2" in user.recorded("node1")[0]


@pytest.mark.parametrize(("option", "variables"), [("--attach", {"CUDA_VISIBLE_DEVICES": ""}), ("--cpus-only", {})])
def test_ray_gets_no_gpus_if_the_user_has_chosen_cpus(user: Submitter, option: str, variables: dict[str, str]) -> None:
    code, log = user.finish(option, "harness", CODE="0", **variables)
    assert code == 0, log
    assert "--num-gpus=0" in user.recorded("node1")[0]
    assert user.recorded("command")[1]["CUDA_VISIBLE_DEVICES"] == ""


@pytest.mark.parametrize(
    ("variables", "jobs_on_node", "may_use_gpus"),
    [
        pytest.param({}, 1, True, id="whole node"),
        pytest.param({"NODE_CORES": "3"}, 1, False, id="part of a node"),
        pytest.param({}, 2, False, id="oversubscribed node"),
        pytest.param({"NODE_CORES": "3", "CUDA_VISIBLE_DEVICES": "1"}, 2, True, id="named", marks=pytest.mark.soak),
        pytest.param({"UNREQUESTED_GPUS": "gpu:4", "CUDA_VISIBLE_DEVICES": "1"}, 1, False, id="managed by SLURM"),
    ],
)
def test_ray_looks_for_gpus_only_if_no_other_job_can_have_them(
    user: Submitter, variables: dict[str, str], jobs_on_node: int, may_use_gpus: bool
) -> None:
    user.slurm.state("\n".join(["RUNNING"] * jobs_on_node))
    code, log = user.finish("harness", CODE="0", **{"UNREQUESTED_GPUS": "(null)", "NODE_CORES": "2"} | variables)
    assert code == 0, log
    options = start.make_context("start", user.recorded("node1")[0][1:]).params
    assert options["num_gpus"] == (None if may_use_gpus else 0)


@pytest.mark.parametrize(
    ("name", "is_used"), [("", True), ("missing", False), ("too-long-for-the-sockets-of-ray", False)]
)
def test_ray_uses_the_sites_temporary_folder_if_it_can(user: Submitter, name: str, is_used: bool) -> None:
    with tempfile.TemporaryDirectory(prefix="", dir="/tmp") as short:
        Path(short, "too-long-for-the-sockets-of-ray").mkdir()
        code, log = user.finish("harness", CODE="0", TMPDIR=str(Path(short, name)))
    assert code == 0, log
    ray_folder = start.make_context("start", user.recorded("node1")[0][1:]).params["temp_dir"]
    for path in (ray_folder, user.recorded("command")[1]["HARNESS_REQUEUE_FILE"]):
        assert Path(path).parents[1] == Path(short if is_used else "/tmp")


def test_a_launcher_prefixes_every_program(user: Submitter) -> None:
    inside = (user.root / ".venv").rename(user.root / "image") / "bin"
    code, log = user.finish("harness", "run", CODE="0", HARNESS_LAUNCHER=f"env PATH={inside}")
    assert code == 0, log
    code, log = user.finish("harness", "run")
    assert (code, ".venv" in log) == (2, True)


def test_the_folders_of_an_image_give_way_to_the_jobs(user: Submitter) -> None:
    """Apptainer prefers an image's variables to the job's, and the image's home cannot be written."""
    image = "env HARNESS_ROOT=/opt/harness HARNESS_HOME=/harness HARNESS_DATA=/data"
    folders = {"HARNESS_ROOT": "/shared/clone", "HARNESS_HOME": "/shared/my runs", "HARNESS_DATA": ""}
    code, log = user.finish("harness", "run", CODE="0", HARNESS_LAUNCHER=image, **folders)
    assert code == 0, log
    for program in ("command", "node1"):
        assert folders.items() <= user.recorded(program)[1].items()


@pytest.mark.parametrize(("words", "named"), [((), "make table5b"), (("table9",), "table9")])
def test_a_missing_command(user: Submitter, words: tuple[str, ...], named: str) -> None:
    code, log = user.finish(*words)
    assert (code, named in log, (user.root / "node0").exists()) == (2, True, False)


@pytest.mark.parametrize(
    ("state", "variables", "code", "is_requeued"),
    [
        pytest.param("RUNNING", {}, 143, True, id="time limit"),
        pytest.param("COMPLETING", {"CODE_WHEN_TOLD": "137"}, 143, False, id="cancelled"),
        pytest.param("RUNNING", {"CODE_WHEN_TOLD": "0"}, 0, False, id="finished just in time", marks=pytest.mark.soak),
        pytest.param("RUNNING", {"NODES_WAIT": "1"}, 143, True, id="still waiting for nodes", marks=pytest.mark.soak),
    ],
)
def test_sigterm(user: Submitter, state: str, variables: dict[str, str], code: int, is_requeued: bool) -> None:
    user.slurm.state(state)
    ended, log = user.finish("harness", stop_after="node1" if "NODES_WAIT" in variables else "command", **variables)
    assert (ended, user.slurm.asked) == (code, [f"requeue {JOB}"] * is_requeued), log
    assert not processes_with(str(user.slurm.folder))


def is_requeued(user: Submitter, restarts: int, **variables: str) -> bool:
    """Play one allocation of a job until SIGTERM, and return whether the job has requeued itself."""
    (user.root / "command").unlink(missing_ok=True)
    before = len(user.slurm.asked)
    user.finish("harness", stop_after="command", SLURM_RESTART_COUNT=str(restarts), **variables)
    return len(user.slurm.asked) > before


def test_only_two_time_limits_in_a_row_without_progress_end_a_job(user: Submitter) -> None:
    assert is_requeued(user, 0)
    assert is_requeued(user, 1, SAVES="1")
    assert is_requeued(user, 2)
    assert is_requeued(user, 3, PREEMPT_TIME="2026-01-01T12:00:00")
    assert not is_requeued(user, 4)
    assert not list(user.root.glob("slurm-*.wasted"))


@pytest.mark.soak
def test_a_new_job_with_the_id_of_an_old_job_counts_anew(user: Submitter) -> None:
    assert is_requeued(user, 0)
    assert is_requeued(user, 0)


@pytest.mark.soak
def test_a_job_does_not_ask_for_other_nodes_for_ever(user: Submitter) -> None:
    for restarts in range(6):
        _, log = user.finish("harness", NEEDS_NODES="1", SLURM_RESTART_COUNT=str(restarts))
    assert user.slurm.asked == [f"requeue {JOB}"] * 5, log


def test_sigterm_passes_through_make(user: Submitter) -> None:
    make = (
        "make",
        f"--file={CHECKOUT}/Makefile",
        "--old-file=.venv/ready",
        "table5b",
        "CELL=a*",
        "ARGS=--yes",
    )
    _, log = user.finish(*make, stop_after="command")
    assert user.recorded("told")[0][:2] == ["run", "table5b"]
    assert user.slurm.asked == [f"requeue {JOB}"], log


def test_a_command_that_needs_other_nodes(user: Submitter) -> None:
    with user.start("harness") as job:
        job.until((user.root / "command").exists)
        Path(user.recorded("command")[1]["HARNESS_REQUEUE_FILE"]).touch()
        log, _ = job.communicate()
    assert user.slurm.asked == [f"requeue {JOB}"], log


def test_a_job_of_an_array_leaves_a_faulty_node_and_touches_no_other_job(user: Submitter) -> None:
    with user.start("harness", SLURM_ARRAY_JOB_ID=str(JOB), SLURM_ARRAY_TASK_ID="3") as job:
        job.until((user.root / "command").exists)
        Path(user.recorded("command")[1]["HARNESS_REQUEUE_FILE"]).write_text("on another node")
        log, _ = job.communicate()
    assert user.slurm.asked == [f"requeue {JOB}_3", f"update JobId={JOB} ExcNodeList=node0,node7"], log


def test_an_array_keeps_half_of_its_partition(user: Submitter) -> None:
    """Broken runs fail on every node, and jobs that exclude all nodes would stay in the queue."""
    with user.start("harness", SLURM_ARRAY_JOB_ID=str(JOB), SLURM_ARRAY_TASK_ID="3", PARTITION_SIZE="3") as job:
        job.until((user.root / "command").exists)
        Path(user.recorded("command")[1]["HARNESS_REQUEUE_FILE"]).write_text("on another node")
        log, _ = job.communicate()
    assert user.slurm.asked == [f"requeue {JOB}_3"], log


def test_attached_to_a_users_job_the_script_ends_its_own_steps_and_never_requeues(user: Submitter) -> None:
    code, log = user.finish("--attach", "harness", stop_after="command")
    assert (code, user.slurm.asked) == (143, []), log
    assert user.recorded("node1")[1]["RAY_ADDRESS"] == user.recorded("command")[1]["RAY_ADDRESS"]
    assert not processes_with(str(user.slurm.folder))


@pytest.mark.soak
def test_the_job_does_not_wait_for_a_node_that_slurm_reports_as_down(user: Submitter) -> None:
    code, log = user.finish("harness", CODE="0", DOWN="node1")
    assert code == 0, log


def test_a_job_with_too_few_nodes_is_requeued_before_its_command(user: Submitter) -> None:
    """The restarts of a long job, after preemptions or time limits with progress, do not count against it."""
    _, log = user.finish("harness", CODE="0", TOO_FEW_NODES="1", SLURM_RESTART_COUNT="9")
    assert (user.slurm.asked, (user.root / "command").exists()) == ([f"requeue {JOB}"], False), log


def test_the_wait_for_nodes_knows_their_gpus(user: Submitter) -> None:
    user.finish("harness", CODE="0")
    assert user.recorded("waiting")[0][-2:] == ["node0=1", "node1=2"]


def test_the_head_listens_on_the_chosen_interface(user: Submitter) -> None:
    listing = "4: ib0    inet 127.0.0.5/8 brd 127.255.255.255 scope global ib0"
    write_program(user.slurm.folder / "ip", f"import sys; print({listing!r} * ('ib0' in sys.argv))")
    code, log = user.finish("harness", CODE="0", HARNESS_INTERFACE="ib1")
    assert (code, mentions(log, "ib1", "lo")) == (2, True), "the mistake, and an interface that exists"
    code, log = user.finish("harness", CODE="0", HARNESS_INTERFACE="ib0")
    assert code == 0, log
    assert "--node-ip-address=127.0.0.5" in user.recorded("node0")[0]


def test_a_slow_start_of_ray_is_retried_on_every_node(user: Submitter) -> None:
    code, log = user.finish("harness", CODE="0", RAY_FAILS="2")
    assert code == 0, log


@pytest.mark.parametrize("part", ["everything", "gcs", "raylet"])
def test_a_job_whose_head_crashes_is_requeued(user: Submitter, part: str) -> None:
    """If only a part crashes, the command fails while `ray start` is still running."""
    _, log = user.finish("harness", CRASHES=part)
    assert user.slurm.asked == [f"requeue {JOB}"], log


def test_a_preemption_that_ends_only_the_steps_is_left_to_slurm(user: Submitter) -> None:
    code, log = user.finish("harness", CRASHES="everything", PREEMPT_TIME="2027-01-05T09:10:12")
    assert (code, user.slurm.asked) == (1, []), log


def test_a_job_that_is_stopped_before_its_head_listens_is_requeued(user: Submitter) -> None:
    code, log = user.finish("harness", stop_after="starts-node0", DOWN="node0")
    assert (code, user.slurm.asked) == (143, [f"requeue {JOB}"]), log
    assert not (user.root / "waiting").exists(), "nothing may connect before the head has named its port"


def test_a_head_that_does_not_start_leaves_its_logs(user: Submitter) -> None:
    code, log = user.finish("harness", RAY_FAILS="3")
    assert (code, user.slurm.asked) == (1, [])
    kept = list(user.root.glob("slurm-*/logs/raylet.out"))
    assert len(kept) == 3
    assert mentions(log, "no agent", *(file.parents[1] for file in kept))
    assert "no memory" in log
