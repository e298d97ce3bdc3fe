"""Execute the commands of docs/cluster.md on a real SLURM, and disturb their jobs: `make test-cluster`."""

import os
import re
import shlex
import shutil
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from harness.config.expansion.expand import declared_cell_ids
from harness.core.driver_shutdown import GRACE_SECONDS
from harness.reporting.layouts.table_layout import read_table_layout
from tests.support import CHECKOUT
from tests.support.messages import mentions
from tests.support.mock_cuda import MODELS, describe_gpus, install_mock_cuda
from tests.support.programs.real_slurm import NODES, USER, RealSlurm

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(1800)]

SMALL_PROFILE = """\
profile: small
extends: laptop
description: a few epochs
machine: cpu
pretrain:
  schedule.epochs: {table: {300: 25}}   # long enough for a checkpoint, which is due after 5 s
linear:
  epochs: {value: 1}
"""
# what the page and the site file say, and what this cluster has instead
SMALLER = {
    "imagenet --source /shared/raw/imagenet": "digits",
    "PROFILE=imagenet": "PROFILE=small SEEDS=1",
    "--profile imagenet": "--profile small --seeds 1",
    "make accept": "make accept PROFILE=small",
    "NODES=8": "NODES=2",
    "JOBS=8": "JOBS=3",
    "scratch: /tmp": "scratch: ${SLURM_TMPDIR}",
    "--gpus=16": "--gpus=3",
    "--gpus-per-node=8": "--gpus-per-node=0",
    "--cpus-per-gpu=12": "--cpus-per-gpu=1",
}
CHECKPOINTS = "*/checkpoints/*"


def shrink(text: str) -> str:
    for large, small in SMALLER.items():
        text = text.replace(large, small)
    return text


def documented(beginning: str) -> str:
    """Return the command in the page's section on SLURM that begins so, at the size of this cluster."""
    page = (CHECKOUT / "docs/cluster.md").read_text()
    section = page.partition("\n## Multi-node training with SLURM\n")[2].partition("\n## ")[0]
    (line,) = (line for line in section.splitlines() if line.startswith(beginning))
    return shrink(line)


def make_table(home: str, variables: str = "") -> str:
    return f"{documented('make table5b PROFILE')} HARNESS_HOME=/shared/{home} {variables}"


@pytest.fixture(scope="module")
def slurm() -> Iterator[RealSlurm]:
    """Start the cluster and prepare the data. CLUSTER_FOLDER keeps its system, and the logs, for the next time."""
    if os.geteuid() or not all(map(shutil.which, ("debootstrap", "ip", "pgrep"))) or not Path("/dev/fuse").exists():
        pytest.exit(
            "make test-cluster needs root, FUSE, 10 GB of disk, and: apt-get install debootstrap iproute2 procps"
        )
    with ExitStack() as stack:
        folder = os.environ.get("CLUSTER_FOLDER") or stack.enter_context(tempfile.TemporaryDirectory(prefix="slurm-"))
        cluster = RealSlurm(Path(folder).resolve())
        cluster.control("down")  # if an earlier test was killed
        cluster.install()
        (cluster.checkout / "experiments/profiles/small.yaml").write_text(SMALL_PROFILE)
        stack.callback(cluster.control, "down")
        cluster.control("up")
        cluster.run(documented("cp"))
        site = cluster.checkout.parent / "site.yaml"
        site.write_text(shrink(site.read_text()))
        # at their usual low priority, Ray's workers would starve on a busy machine
        cluster.preamble = "\n".join((documented("source"), documented("export"), "export RAY_worker_niceness=0"))
        assert f"/shared/{USER}/byol" in cluster.run(documented("harness config"))
        cluster.finish(cluster.submit(documented("harness prepare")))
        cluster.run("chmod -R a-w /shared/datasets")
        yield cluster


@pytest.fixture(autouse=True)
def _empty_queue(slurm: RealSlurm) -> Iterator[None]:
    yield
    slurm.run(f"scancel --user={USER}")


@pytest.fixture(scope="module")
def table_log(slurm: RealSlurm) -> str:
    return slurm.finish(slurm.submit(make_table("table")))


@pytest.fixture(scope="module")
def undisturbed(slurm: RealSlurm, table_log: str) -> dict[str, Any]:
    results = slurm.read_results("table")
    assert len(results) == 16, table_log
    return results


def check_whole_table(log: str) -> None:
    """Check that a log ends with a table that lacks no number, and not with complaints of Ray or SLURM."""
    assert "| BYOL" in log, log
    assert not [word for word in ("| -- ", "outdated", "Traceback", "locked") if word in log], log
    layout = read_table_layout("5b")
    collapsed = [cell for cell, numbers in layout.paper.items() if numbers["linear_imagenet.top1"].mean < 1]
    assert mentions(log.splitlines()[-3], *(layout.cell_names()[cell] for cell in collapsed)), log


def list_script_lines(log: str, *names: str) -> list[str]:
    """Return the lines of the job script that mention these names."""
    return [line for line in log.splitlines() if line.startswith("slurm: ") and mentions(line, *names)]


def list_ray_starts(log: str) -> list[str]:
    """Return the line of each start of Ray on two nodes."""
    return [line for line in list_script_lines(log, "Ray") if len(re.findall(r"\bn\d\b", line)) == 2]


def pause_workers(slurm: RealSlurm, job: str, home: str) -> None:
    """Pause the runs after their first checkpoint, so that they cannot end before the fault that a test prepares."""
    slurm.wait_until(job, lambda: slurm.find_files(home, CHECKPOINTS))
    signal_workers(slurm, slurm.list_nodes(job), "STOP")


def signal_workers(slurm: RealSlurm, nodes: list[str], signal: str) -> None:
    for node in nodes:  # each has its own namespace of processes
        slurm.control("on", node, USER, f"pkill -{signal} -f '^ray::(ImplicitFunc|RayTrainWorker)' || true")


def test_mistakes_are_refused_before_the_queue(slurm: RealSlurm) -> None:
    for mistake, answer in (("ARGS=--set=optimizer.bas_lr=1", "base_lr"), ("PARTITION=mian", "invalid partition")):
        assert answer in slurm.run(make_table("mistakes", mistake), check=False)
    assert not slurm.run("squeue --noheader")


def test_a_table_on_two_nodes(slurm: RealSlurm, table_log: str) -> None:
    assert list_ray_starts(table_log)
    check_whole_table(table_log)
    assert "error" not in table_log
    assert any(slurm.control("on", node, USER, "find /tmp -name '*.beton'") for node in NODES), "a scratch copy"
    assert not slurm.list_leftovers()


def test_a_sweep_on_two_nodes(slurm: RealSlurm) -> None:
    log = slurm.finish(slurm.submit(documented("harness sweep")))
    rows = [line for line in log.splitlines() if line.startswith("| 0.9")]
    assert [float(row.split("|")[2].strip(" *†")) > 10 for row in rows] == [True, True], log
    assert log.splitlines()[-1].endswith(".{csv,md,tex}")


@pytest.mark.usefixtures("undisturbed")  # is read before `accept` adds its runs to that results directory
@pytest.mark.parametrize(
    ("command", "variables", "outcome"),
    [("doctor", "CELL=byol", "HARNESS_HOME"), ("smoke-test", "CELL=byol", "table5b:byol"), ("accept", "", "61.5")],
)
def test_the_steps_before_a_table(slurm: RealSlurm, command: str, variables: str, outcome: str) -> None:
    """Check that the job completes, which a failed check or a problem would prevent, and has printed its results."""
    job = slurm.submit(f"{documented(f'make {command}')} HARNESS_HOME=/shared/table {variables}")
    assert outcome in slurm.finish(job)


@pytest.mark.usefixtures("table_log")
def test_plain_sbatch_with_unequal_nodes(slurm: RealSlurm) -> None:
    """Check that Ray gets all that was allocated; the runs have finished before, because these GPUs cannot compute."""
    log = slurm.finish(slurm.submit(f"{documented('sbatch')} HARNESS_HOME=/shared/table"))
    (start,) = list_ray_starts(log)
    assert len(re.findall(r"\b3\b", start)) == 2, "3 cores and 3 GPUs"
    check_whole_table(log)


def export_mock_gpus(slurm: RealSlurm, broken: str) -> str:
    """Return the command that gives the nodes mock GPUs, of which `broken` (NODE:INDEX) does not work."""
    install_mock_cuda(slurm.folder / "root" / "opt" / "mock-cuda")
    variables = describe_gpus(Path("/opt/mock-cuda"), inherited={"PATH": slurm.run("echo $PATH").strip()})
    variables["MOCK_GPU_BROKEN"] = broken
    return f"export {shlex.join(f'{name}={value}' for name, value in variables.items())}"


def test_an_array_leaves_a_node_with_a_broken_gpu(slurm: RealSlurm) -> None:
    """Run one job at a time, so that SLURM would give the first node to both."""
    command = make_table("array", "CELL=byol,simclr NODES=1 GPUS_PER_NODE=1 SBATCH=--array=1-2%1")
    array = slurm.submit(f"{export_mock_gpus(slurm, 'n1:0')}; {command}")
    first, second = (slurm.finish(f"{array}_{index}") for index in (1, 2))
    assert list_script_lines(first, "n1"), first
    assert not mentions(second, "n1"), second
    assert len(slurm.read_done("array")) == 4


def test_a_table_on_mock_gpus_of_which_one_is_broken(slurm: RealSlurm) -> None:
    """Give each pretraining run both GPUs of a node. Two are ready at once, so one of them meets the fault."""
    command = make_table("gpus", "CELL=byol,simclr GPUS_PER_NODE=2 HARNESS_DEVICES=2 SBATCH=--nodelist=n1,n2")
    log = slurm.finish(slurm.submit(f"{export_mock_gpus(slurm, 'n2:1')}; {command}"))
    assert [line for line in log.splitlines() if "n2" in line and "ECC" in line], log
    machines = [(record["environment"]["device"], record["environment"]["world"]) for record in slurm.read_done("gpus")]
    gpu = MODELS["h100"].name
    assert sorted(machines) == [(gpu, 1), (gpu, 1), (gpu, 2), (gpu, 2)], log


def reach_time_limit(slurm: RealSlurm, job: str) -> None:
    slurm.run(f"scontrol update JobId={job} EndTime=now+120")


def test_a_time_limit(slurm: RealSlurm, undisturbed: dict[str, Any]) -> None:
    """Move the limit so close that SLURM itself sends its warning, which make has to pass on."""
    job = slurm.submit(
        shrink("sbatch --nodes=2 cluster/slurm/job.sbatch make table5b PROFILE=imagenet HARNESS_HOME=/shared/limit")
    )
    pause_workers(slurm, job, "limit")
    seen = len(slurm.log(job))
    reach_time_limit(slurm, job)
    # the command answers the signal with the time that its runs have to save their progress
    slurm.wait_until(job, lambda: mentions(slurm.log(job)[seen:], f"{GRACE_SECONDS:g} s"))
    signal_workers(slurm, slurm.list_nodes(job), "CONT")
    slurm.wait_until(job, lambda: slurm.query(job, "State") == "PENDING")
    assert len(slurm.read_results("limit")) < len(undisturbed)
    slurm.control("on", "login", "root", f"scontrol update JobId={job} TimeLimit=1:00:00")
    check_whole_table(slurm.finish(job))
    assert slurm.read_results("limit") == undisturbed


def end_allocation(slurm: RealSlurm, job: str, number: int, end: Callable[[], object]) -> str:
    """Call `end` once the command of a job has started for the `number`-th time; return the job's next state."""
    slurm.wait_until(job, lambda: slurm.log(job).count("command waits") == number)
    end()
    slurm.wait_until(job, lambda: slurm.query(job, "State") not in ("RUNNING", "COMPLETING"))
    state = slurm.query(job, "State")
    if state == "PENDING":  # SLURM delays its start, because a node would refuse it while its credential is revoked
        slurm.control("on", "login", "root", f"scontrol update JobId={job} TimeLimit=1:00:00")
    return state


def submit_waiting_job(slurm: RealSlurm, first: str = "true") -> str:
    """Submit a job that executes the command `first`, and then hangs."""
    command = shlex.quote(f"{first}; echo command waits; exec sleep infinity")
    return slurm.submit(f"sbatch --nodes=1 cluster/slurm/job.sbatch bash -c {command}")


def test_a_job_without_progress_ends_at_its_second_time_limit_and_a_preemption_does_not_count(slurm: RealSlurm) -> None:
    """Preempt with a grace time, in which the job still counts as running, as it does before its time limit."""

    def preempt() -> None:
        slurm.control("on", "login", "root", "scontrol update PartitionName=main GraceTime=120")
        slurm.finish(slurm.submit("sbatch --partition=urgent --nodes=3 --exclusive --wrap=true"))
        slurm.control("on", "login", "root", "scontrol update PartitionName=main GraceTime=0")

    job = submit_waiting_job(slurm)
    time_limit = partial(reach_time_limit, slurm, job)
    endings = enumerate([time_limit, preempt, time_limit], start=1)
    states = [end_allocation(slurm, job, number, end) for number, end in endings]
    assert states == ["PENDING", "PENDING", "FAILED"], slurm.log(job)
    assert mentions(slurm.log(job).splitlines()[-1], "--time")
    assert not list(slurm.checkout.glob("slurm-*.wasted"))


def test_a_job_with_progress_is_requeued_at_its_second_time_limit(slurm: RealSlurm) -> None:
    """Only the second allocation prepares data."""
    job = submit_waiting_job(slurm, '[ -z "$SLURM_RESTART_COUNT" ] || HARNESS_DATA=/shared/new harness prepare digits')
    states = [end_allocation(slurm, job, number, partial(reach_time_limit, slurm, job)) for number in (1, 2)]
    assert states == ["PENDING", "PENDING"], slurm.log(job)
    assert not list(slurm.checkout.glob("slurm-*.wasted"))


def test_a_preemption(slurm: RealSlurm, undisturbed: dict[str, Any]) -> None:
    job = slurm.submit(make_table("preempted", "CELL=byol"))
    pause_workers(slurm, job, "preempted")
    slurm.finish(slurm.submit("sbatch --partition=urgent --nodes=3 --exclusive --wrap=true"))
    starts = [line for line in list_script_lines(slurm.finish(job), job) if "Ray" not in line]
    assert len(starts) >= 2, "each start names the job"
    results = slurm.read_results("preempted")
    assert len(results) > 1
    assert results == {key: undisturbed[key] for key in results}
    assert not slurm.list_leftovers()


@pytest.fixture(scope="module")
def cancelled_log(slurm: RealSlurm) -> str:
    job = slurm.submit(make_table("two", "NODES=1"))
    slurm.wait_until(job, lambda: slurm.find_files("two", CHECKPOINTS))
    slurm.run(f"scancel {job}")
    return slurm.finish(job, "CANCELLED")


def test_a_cancelled_job_says_so_and_leaves_nothing(slurm: RealSlurm, cancelled_log: str) -> None:
    last = cancelled_log.splitlines()[-1]
    assert last.startswith("slurm: "), cancelled_log
    assert not re.search(r"\d", last), "it is neither an exit code nor the line of a start"
    assert "Killed" not in cancelled_log
    assert not slurm.list_leftovers()
    assert not slurm.run("find /mnt ~ -name .venv -prune -o -name .cache -prune -o -name '*token' -print")


@pytest.mark.usefixtures("cancelled_log")
def test_an_array_continues_a_stopped_job(slurm: RealSlurm, undisturbed: dict[str, Any]) -> None:
    assert "submit" in slurm.run("make status HARNESS_HOME=/shared/two")
    array = slurm.submit(f"{documented('make table5b JOBS')} HARNESS_HOME=/shared/two SBATCH=--exclusive")
    logs = [slurm.finish(f"{array}_{index}") for index in (1, 2, 3)]
    with_table = [log for log in logs if "| BYOL" in log]
    assert with_table, "the last job writes the table; so do jobs that end at the same time"
    for log in with_table:
        check_whole_table(log)
    assert not slurm.list_leftovers()
    assert slurm.read_results("two") == undisturbed
    count = (
        "import sqlite3; print(*sqlite3.connect('/mnt/two/mlflow.db').execute('select count(*) from runs').fetchone())"
    )
    rows = int(slurm.run(f'python -c "{count}"'))
    assert rows == len(declared_cell_ids("5b")) + 1, "MLflow must have one row for each cell, and one for the tables"


def test_a_sites_template_with_srun_uses_both_nodes_and_resumes_after_a_cancellation(
    slurm: RealSlurm, undisturbed: dict[str, Any]
) -> None:
    """Start four copies of make. Another step of the job must outlive the command."""
    table = shrink("srun make table5b PROFILE=imagenet CELL=byol HARNESS_HOME=/shared/own CUDA_VISIBLE_DEVICES=")
    other_step = "srun --overlap --nodes=1 --ntasks=1 sleep 1000"
    wait_for_it = "until squeue --steps | grep -q sleep; do sleep 1; done"  # or the table's step takes all memory first
    script = f"{other_step} & {wait_for_it}; {table} && kill -0 $! && echo still sleeping"
    command = f"sbatch --nodes=2 --ntasks-per-node=2 --wrap={shlex.quote(script)}"
    cancelled = slurm.submit(command)
    pause_workers(slurm, cancelled, "own")
    slurm.run(f"scancel {cancelled}")
    assert list_ray_starts(slurm.finish(cancelled, "CANCELLED"))
    assert "running" not in slurm.run("make status HARNESS_HOME=/shared/own")

    log = slurm.finish(slurm.submit(command))
    assert "still sleeping" in log
    assert len(list_ray_starts(log)) == 1, log
    results = slurm.read_results("own")
    assert results == {key: undisturbed[key] for key in results} != {}
    assert not slurm.list_leftovers()


@pytest.mark.usefixtures("table_log")
@pytest.mark.parametrize("resources", ["--nodes=2 --exclusive", "--gpus=3 --cpus-per-gpu=1"])
def test_salloc_names_a_command_that_uses_both_nodes(slurm: RealSlurm, resources: str) -> None:
    table = shrink("make table5b PROFILE=imagenet")
    salloc = f"HARNESS_HOME=/shared/table salloc {resources}"
    (advised,) = re.findall(r"`(srun .*?)`", slurm.run(f"{salloc} {table}", check=False))
    assert list_ray_starts(slurm.run(f"{salloc} {advised}"))


@pytest.mark.parametrize(
    ("resources", "step", "gpus"),
    [
        ("--nodes=2 --ntasks-per-node=2 --gpus-per-task=1", "", 4),
        ("--nodes=2 --gres=gpu:2 --exclusive", "srun -N1 -n1", 4),
        ("--nodes=2 --ntasks-per-node=2 --exclusive", "srun", 4),
        ("--ntasks=4 --ntasks-per-gpu=1", "", 4),
        ("--nodes=1 --ntasks-per-node=2 --gpus-per-task=1", "srun", 2),
        ("--nodes=1 --ntasks=1", "", 0),
    ],
)
def test_a_users_own_batch_script_gets_all_its_gpus_and_no_others(
    slurm: RealSlurm, resources: str, step: str, gpus: int
) -> None:
    """The unknown table ends the command as soon as Ray has started."""
    job = slurm.submit(f"sbatch {resources} --wrap='{step} harness run table99'")
    log = slurm.finish(job, "FAILED")
    (start,) = list_script_lines(log, "Ray")
    assert mentions(start, f"{gpus} GPUs"), log


def test_a_job_whose_nodes_cannot_reach_the_head_is_requeued_before_its_command(slurm: RealSlurm) -> None:
    """Let the site file choose a network that the other nodes are not on."""
    slurm.control("on", "n1", "root", "ip link add ib0 up type bridge && ip address add 10.79.0.1/24 dev ib0")
    site = "echo 'interface: ib0' >~/apart.yaml; export HARNESS_SITE=~/apart.yaml"
    job = slurm.submit(f"{site}; sbatch --nodes=3 cluster/slurm/job.sbatch echo command began")
    slurm.wait_until(job, lambda: slurm.log(job) and slurm.query(job, "State") == "PENDING")
    log = slurm.log(job)
    assert list_script_lines(log, "n2", "10.79.0.1"), log
    assert list_script_lines(log, "n2", "n3", "interface"), log
    assert "command began" not in log
    assert "Traceback" not in log


def test_an_idle_job_of_an_array_does_not_wait(slurm: RealSlurm) -> None:
    """Pause the only pretraining run, so that the other job has to end before it."""
    array = slurm.submit(make_table("idle", "CELL=byol NODES=1 JOBS=2 SBATCH=--exclusive"))
    jobs = [f"{array}_1", f"{array}_2"]
    while not slurm.find_files("idle", CHECKPOINTS):
        assert slurm.run("squeue --noheader"), slurm.log(jobs[0])
    signal_workers(slurm, list(NODES), "STOP")
    while len(slurm.run("squeue --noheader --array").splitlines()) > 1:
        time.sleep(1)
    signal_workers(slurm, list(NODES), "CONT")
    assert sorted("| BYOL" in slurm.finish(job) for job in jobs) == [False, True]


@pytest.mark.parametrize("process", ["gcs_server", "raylet"])
def test_a_crashed_head(slurm: RealSlurm, undisturbed: dict[str, Any], process: str) -> None:
    job = slurm.submit(make_table(process, "CELL=byol"))
    pause_workers(slurm, job, process)
    nodes = slurm.list_nodes(job)
    slurm.control("on", nodes[0], USER, f"pkill -KILL --exact {process}")
    signal_workers(slurm, nodes, "CONT")
    log = slurm.finish(job)
    assert slurm.query(job, "RestartCnt") == "1", log
    results = slurm.read_results(process)
    assert len(results) > 1
    assert results == {key: undisturbed[key] for key in results}


def test_a_lost_node_that_a_run_needs(slurm: RealSlurm) -> None:
    """Cut the power of one of the two nodes that a training run spans; the job must get the third node."""
    spread = "CELL=byol HARNESS_DEVICES=2"
    slurm.finish(slurm.submit(make_table("spread", spread)))
    job = slurm.submit(make_table("lost", spread))
    pause_workers(slurm, job, "lost")
    first, second = slurm.list_nodes(job)
    slurm.control("crash", second)
    signal_workers(slurm, [first], "CONT")
    log = slurm.finish(job)
    assert len(list_ray_starts(log)) == 2, log
    assert slurm.read_results("lost") == slurm.read_results("spread") != {}
    slurm.control("boot", second)
