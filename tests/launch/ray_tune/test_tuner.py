"""Check on a real Ray how the trials of a plan are placed, reused and retried.

tests/end_to_end/test_nodes.py kills whole nodes.
"""

import os
import signal
import socket
import threading
import time
from collections.abc import Callable, Iterator
from dataclasses import replace
from pathlib import Path
from unittest.mock import patch

import pytest

from harness.config.expansion.expand import expand_table
from harness.config.expansion.table_spec import TableSpec
from harness.core.errors import PROCESS_DIED, ConfigError
from harness.core.lease import read_lease
from harness.execution.run import DiskFullError
from harness.launch.driver import TrialRequest, TrialSetup
from harness.planning.gpus import Resources
from harness.planning.plan import Plan
from harness.planning.site import Site
from harness.tracking.attempts import begin_attempt
from harness.tracking.records import Record, RunsFolder
from harness.training.distributed import gather_objects
from tests.support.small_disk import fill_disk, mount_small_disk

pytest.importorskip("ray.tune")
import ray.train.torch

from harness.launch.ray_train import trainer
from harness.launch.ray_tune import node_health, sweep, trial, tuner
from harness.launch.worker import Worker
from tests.support.local_cluster import LocalCluster

Planning = Callable[..., Plan]


def on_gpus(count: int) -> Resources:
    return Resources(workers=count, cpus=1, gpu=1.0, compiles=False)


@pytest.mark.ray
@pytest.mark.soak
@pytest.mark.timeout(1200)
def test_runs_that_always_fail_do_not_hold_up_the_others(
    tmp_path: Path,
    data: Path,
    runs: RunsFolder,
    plan_tables: Planning,
    two_cells: TableSpec,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(node_health, "RETRIES", 1)
    plan = plan_tables(two_cells)
    dying, raising = (run for run in plan.runs if run.kind == "pretrain")
    (runs.attempt_folder(raising.key) / "spool.jsonl").mkdir(parents=True)  # so the run cannot write this file
    killed = set[int]()
    is_over = threading.Event()

    def kill_every_attempt() -> None:
        while not is_over.wait(0.05):
            owner = read_lease(runs.attempt_folder(dying.key))
            if owner is not None and owner.pid not in (*killed, os.getpid()):
                killed.add(owner.pid)
                os.kill(owner.pid, signal.SIGKILL)

    threading.Thread(target=kill_every_attempt, daemon=True).start()
    outcome = sweep.execute_plan(plan, Site(home=tmp_path, data=data, tracking_uri=""), print)
    is_over.set()

    assert sorted(outcome.statuses.values()) == ["done", "failed", "failed", "skipped", "skipped"]
    assert len(killed) == 2
    assert PROCESS_DIED in outcome.errors[dying.key]
    assert "IsADirectoryError" in outcome.errors[raising.key]
    assert runs.read(dying.key).error == outcome.errors[dying.key]
    assert not list((tmp_path / "ray").iterdir()), "Ray's temporary files must be deleted"


def replace_training(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let the trials and workers of a real Ray only write a record, with their process; they need no real GPU.

    The GPUs of a node with the variable BROKEN fail their check.
    """

    class RecordingWorker(Worker):
        def check(self, device: str) -> None:
            if "BROKEN" in os.environ:
                raise ConfigError("ECC error")

        def run(self, device: str) -> Record:
            environment = {"pid": os.getpid(), "nodes": gather_objects(ray.get_runtime_context().get_node_id())}
            facts = {"kind": "", "spec": {}, "commit": "", "environment": environment}
            record = Record(key=self.request.key, state="running", started_unix_s=time.time(), **facts)
            ended = record.with_end("done", time.time())
            if self.request.resources.workers == 1 or ray.train.get_context().get_world_rank() == 0:
                attempt = begin_attempt(RunsFolder(Path(self.setup.context.runs)), record.key, lambda _: record)
                attempt.end(ended)
                attempt.release()
            return ended

    def run_trial(request: TrialRequest, setup: TrialSetup) -> None:
        torch_config = trainer.CheckedTorchConfig
        with (
            patch.object(trial, "Worker", RecordingWorker),
            patch.object(trainer, "CheckedTorchConfig", lambda **given: torch_config(**given | {"backend": "gloo"})),
        ):
            trial.run_trial(request, setup, ray.tune.get_context().get_trial_id())

    monkeypatch.setattr(tuner, "_run_trial", run_trial)


@pytest.fixture
def small(tmp_path: Path) -> Iterator[Path]:
    yield from mount_small_disk(tmp_path / "small", megabytes=6)


@pytest.mark.ray
@pytest.mark.timeout(1200)
def test_a_full_results_directory_gives_the_error_of_the_run(
    small: Path, plan_tables: Planning, two_cells: TableSpec, monkeypatch: pytest.MonkeyPatch
) -> None:
    def run_out_of_space(*_: object) -> None:
        fill_disk(small)
        ray.tune.report({"state": "failed", "error": "no space"})
        raise DiskFullError

    monkeypatch.setattr(node_health, "RETRIES", 0)
    monkeypatch.setattr(tuner, "_run_trial", run_out_of_space)
    plan = plan_tables(two_cells)
    plan = replace(plan, runs=plan.runs[:1])
    outcome = sweep.execute_plan(plan, Site(home=small, data=small, tracking_uri=""), print)
    assert outcome.errors == {plan.runs[0].key: "no space"}


@pytest.mark.ray
@pytest.mark.soak
@pytest.mark.timeout(1200)
def test_trials_reuse_processes(
    tmp_path: Path, runs: RunsFolder, plan_tables: Planning, monkeypatch: pytest.MonkeyPatch
) -> None:
    replace_training(monkeypatch)
    plan = plan_tables(expand_table("5b", "laptop", seeds=1))
    outcome = sweep.execute_plan(plan, Site(home=tmp_path, data=tmp_path, tracking_uri=""), print)
    assert outcome.statuses == {run.key: "done" for run in plan.runs}
    assert len({runs.read(run.key).environment["pid"] for run in plan.runs}) < len(plan.runs) / 2


@pytest.mark.ray
@pytest.mark.soak
@pytest.mark.timeout(1200)
def test_a_table_is_made_although_one_of_three_nodes_is_faulty(
    tmp_path: Path, runs: RunsFolder, plan_tables: Planning, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The faulty node has the most room, so Ray prefers it."""
    plan = plan_tables(expand_table("5b", "laptop", seeds=1))
    plan = replace(plan, runs=tuple(run for run in plan.runs if run.spec.is_pretraining)[:2])
    wide, narrow = (run.key for run in plan.runs)
    resources = {wide: on_gpus(2), narrow: on_gpus(1)}
    replace_training(monkeypatch)
    monkeypatch.setattr(sweep, "choose_resources", lambda *_: resources)
    cluster = LocalCluster()
    try:
        for size, variables in ((8, {"BROKEN": "1"}), (2, {}), (1, {})):
            cluster.add_node(num_cpus=size, num_gpus=size, resources={"gpu_memory_gb": 80}, env_vars=variables)
        site = Site(home=tmp_path, data=tmp_path, tracking_uri="", ray_address=cluster.address)
        outcome = sweep.execute_plan(plan, site, print)
    finally:
        cluster.shutdown()
    assert outcome.statuses == dict.fromkeys(resources, "done")
    assert len(set(runs.read(wide).environment["nodes"])) == 1
    for key in resources:
        (failure,) = (line for line in runs.log_file(key).read_text().splitlines() if not line.startswith("[rank"))
        assert socket.gethostname() in failure
        assert "ECC error" in failure


@pytest.mark.ray
@pytest.mark.soak
@pytest.mark.timeout(1200)
def test_runs_of_mixed_widths_on_two_nodes_all_get_their_turn(
    tmp_path: Path, runs: RunsFolder, plan_tables: Planning, monkeypatch: pytest.MonkeyPatch
) -> None:
    half = Resources(workers=1, cpus=1, gpu=0.5, compiles=False)
    widths = {3: on_gpus(4), 7: on_gpus(2), 8: on_gpus(3)}
    plan = plan_tables(expand_table("5b", "laptop", seeds=2))
    plan = replace(plan, runs=tuple(run for run in plan.runs if run.spec.is_pretraining)[:12])
    resources = {run.key: widths.get(place, half) for place, run in enumerate(plan.runs)}
    replace_training(monkeypatch)
    monkeypatch.setattr(sweep, "choose_resources", lambda *_: resources)
    cluster = LocalCluster()
    try:
        for _ in range(2):
            cluster.add_node(num_cpus=4, num_gpus=2, resources={"gpu_memory_gb": 80})
        site = Site(home=tmp_path, data=tmp_path, tracking_uri="", ray_address=cluster.address)
        outcome = sweep.execute_plan(plan, site, print)
    finally:
        cluster.shutdown()
    assert outcome.statuses == dict.fromkeys(resources, "done")
    assert len(set(runs.read(plan.runs[7].key).environment["nodes"])) == 1, "two GPUs fit on one node"
    starts = [runs.read(run.key).started_unix_s for run in plan.runs]
    for wide in widths:
        later_halves = [start for place, start in enumerate(starts) if place > wide and place not in widths]
        assert starts[wide] < min(later_halves)
