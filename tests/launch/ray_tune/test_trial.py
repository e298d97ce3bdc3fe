"""Check what a trial reports to Ray Tune, and which failures it leaves to the searcher's retries."""

import re
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock, patch

import pytest
import torch
from torch.distributed import DistNetworkError

from harness.core.errors import PROCESS_DIED, ConfigError, FaultyGpuError
from harness.core.files import write_json
from harness.evaluation.linear.spec import LinearSpec
from harness.execution.active_run import assign_ranks
from harness.execution.context import RunContext
from harness.launch.driver import TrialRequest, TrialSetup
from harness.planning.gpus import Resources
from harness.specs.pretraining import PretrainSpec
from harness.tracking.attempts import Attempt
from harness.tracking.code_version import current_commit
from harness.tracking.records import MetricLog, RunsFolder, read_spec, write_spec
from tests.support.messages import mentions, raises_naming
from tests.support.old_driver import OLD_DRIVER_NAMES, install_old_driver
from tests.support.trial_requests import make_request
from tests.support.written_runs import SHOWN_VALID, TOP1, VALID_TOP1, write_run

pytest.importorskip("ray.tune")
from ray.exceptions import ActorDiedError

from harness.launch import worker
from harness.launch.ray_cluster import package_versions
from harness.launch.ray_train.trainer import find_cause
from harness.launch.ray_tune import trial
from harness.launch.worker import RunInterruptedError, Worker

Reports = list[dict[str, Any]]


@pytest.fixture
def reports(monkeypatch: pytest.MonkeyPatch) -> Reports:
    reported: Reports = []
    monkeypatch.setattr(trial.tune, "report", reported.append)
    return reported


@pytest.fixture
def setup(run_context: RunContext, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> TrialSetup:
    monkeypatch.setattr("ray.get_runtime_context", lambda: Mock(get_node_id=lambda: "this node"))
    return TrialSetup(replace(run_context, commit="before a pull"), tmp_path, package_versions())


@pytest.fixture
def trial_request(runs: RunsFolder, tiny_specs: tuple[PretrainSpec, LinearSpec]) -> TrialRequest:
    key = write_spec(runs, tiny_specs[0])
    return make_request(key, Resources(workers=1, cpus=1, gpu=0.0), int(tiny_specs[0].updates))


def test_a_trial_that_is_stopped_and_continued_reports_its_metrics(
    trial_request: TrialRequest, setup: TrialSetup, reports: Reports, runs: RunsFolder, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(trial, "MIN_POLL_S", 0.001)
    trial_request = replace(trial_request, has_rivals=True)
    setup.stop_file(trial_request.key).touch()
    trial.run_trial(trial_request, setup, "trial")
    assert reports[-1] == {"state": "interrupted"}
    record = runs.read(trial_request.key)
    assert record.state == "stopped"

    setup.stop_file(trial_request.key).unlink()
    reports.clear()
    trial.run_trial(trial_request, setup, "trial")
    assert reports[-1]["state"] == "done"
    logged = {
        point.step: point.metrics for point in MetricLog(runs.attempt_folder(trial_request.key) / "spool.jsonl").read()
    }
    for metrics in logged.values():
        if "pretrain.spread" in metrics:  # Ray Tune gets the name that tables show
            metrics["pretrain.output_std"] = metrics.pop("pretrain.spread")
    reported = [report for report in reports if "update" in report]
    assert [report["update"] for report in reported] == list(logged), "the whole curve, and each step once"
    assert all(report.items() >= logged[report["update"]].items() for report in reported)
    assert [report["tenths"] for report in reported if "pretrain.knn_valid" in report][-8:] == [*range(3, 11)]
    assert runs.read(trial_request.key).commit.partition("+")[0] == current_commit().partition("+")[0]


def test_a_run_that_ends_before_the_first_poll_reports_its_curve_and_validation_score_but_no_test_score(
    trial_request: TrialRequest,
    setup: TrialSetup,
    reports: Reports,
    runs: RunsFolder,
    tiny_specs: tuple[PretrainSpec, LinearSpec],
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    write_run(runs, tiny_specs[1], results={VALID_TOP1: 80.0, TOP1: 79.0})
    monkeypatch.setattr(worker, "execute_run", lambda key, *_: runs.read(key))
    trial.run_trial(replace(trial_request, key=write_spec(runs, tiny_specs[1])), setup, "trial")
    assert [report["update"] for report in reports if "linear.loss" in report] == [1, 2, 3]
    assert reports[-1] == {"state": "done", "error": None, SHOWN_VALID: 80.0}


def test_a_run_of_another_process_is_no_failure(
    trial_request: TrialRequest, setup: TrialSetup, reports: Reports, hold_run: Callable[[str], Attempt]
) -> None:
    hold_run(trial_request.key)
    trial.run_trial(trial_request, setup, "trial")
    assert reports[-1] == {"state": "interrupted"}


def test_a_running_trial_reports_the_node_of_each_worker(
    trial_request: TrialRequest,
    setup: TrialSetup,
    reports: Reports,
    hold_run: Callable[[str], Attempt],
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    def train(*_: object) -> Mock:
        write_json(setup.placement_file("trial"), {"nodes": ["a", "b"]})
        hold_run(trial_request.key)
        return Mock(kind="pretrain", state="done")

    trial_request = replace(trial_request, resources=replace(trial_request.resources, workers=2))
    monkeypatch.setattr(trial, "train_with_workers", train)
    trial.run_trial(trial_request, setup, "trial")
    assert {"state": "running", "nodes": ["a", "b"]} in reports


@pytest.mark.parametrize("line", ["breakpoint()", "import pdb; pdb.set_trace()"])
def test_a_breakpoint_fails_without_a_retry(
    line: str, trial_request: TrialRequest, setup: TrialSetup, reports: Reports, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(worker, "execute_run", lambda *_: exec(compile(line, "mine.py", "exec")))
    trial.run_trial(trial_request, setup, "trial")
    assert reports[-1]["state"] == "failed"
    assert re.search(r"mine\.py\D+1\b", reports[-1]["error"])


def test_any_other_error_ends_the_process(
    trial_request: TrialRequest, setup: TrialSetup, reports: Reports, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(worker, "execute_run", Mock(side_effect=RuntimeError("CUDA error")))
    with pytest.raises(RuntimeError):
        trial.run_trial(trial_request, setup, "trial")
    assert reports[-1] == {"state": "failed", "error": "RuntimeError: CUDA error"}


def test_no_run_starts_on_a_node_that_differs_from_the_driver(
    trial_request: TrialRequest, setup: TrialSetup, reports: Reports
) -> None:
    unsuitable = {
        "0.0.1": replace(setup, versions=setup.versions | {"torch": "0.0.1"}),
        "/no/data": replace(setup, context=replace(setup.context, data="/no/data")),
        "/no/home": replace(setup, folder=Path("/no/home")),
    }
    for named, there in unsuitable.items():
        with pytest.raises(ConfigError):
            trial.run_trial(trial_request, there, "trial")
        assert (reports[-2]["nodes"], reports[-1]["state"]) == (["this node"], "failed")
        assert named in reports[-1]["error"]


def fake_trainer(work: Callable[..., Any], train_loop_config: Any, scaling_config: Any, **_options: Any) -> Mock:
    """Replace Ray Train by its second worker, which has a GPU only if the run has asked for one."""
    has_gpu = scaling_config.use_gpu and scaling_config.resources_per_worker.get("GPU")
    with patch("ray.train.torch.get_device", lambda: torch.device("cuda:1" if has_gpu else "cpu")):
        return Mock(fit=Mock(return_value=SimpleNamespace(return_value=work(train_loop_config))))


@pytest.mark.parametrize(
    ("workers", "gpu", "device"),
    [(1, 1.0, "cuda:0"), (1, 0.5, "cuda:0"), (1, 0, "cpu"), (2, 1.0, "cuda:1"), (2, 0, "cpu")],
)
@pytest.mark.usefixtures("reports")
def test_a_run_trains_on_the_device_that_it_was_given(
    workers: int,
    gpu: float,
    device: str,
    trial_request: TrialRequest,
    setup: TrialSetup,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    trial_request = replace(trial_request, resources=Resources(workers=workers, cpus=1, gpu=gpu))
    monkeypatch.setattr("ray.train.torch.TorchTrainer", fake_trainer)
    monkeypatch.setattr(worker, "gc", Mock())  # collecting all garbage takes long
    monkeypatch.setattr(worker, "require_gpu", Mock())
    monkeypatch.setattr(worker, "execute_run", execute := Mock(return_value=Mock(kind="pretrain")))
    trial.run_trial(trial_request, setup, "trial")
    key, context, *_ = execute.call_args.args
    assert assign_ranks(read_spec(RunsFolder(Path(context.runs)), key), context).device == torch.device(device)


@pytest.mark.parametrize("device", ["cuda:0", "cpu"], ids=["alone", "as Ray Train names it"])
def test_a_run_whose_gpu_is_unusable_is_refused(
    device: str, setup: TrialSetup, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    install_old_driver(tmp_path, monkeypatch)
    with raises_naming(ConfigError, *OLD_DRIVER_NAMES):
        Worker(make_request("key", Resources(workers=1, cpus=1, gpu=1.0)), setup).check(device)


def test_broken_connections_do_not_hide_the_cause_of_a_failure() -> None:
    broken = {0: DistNetworkError("reset"), 1: RuntimeError("[gloo/transport/tcp/pair.cc] Connection closed")}
    nodes = ["a", "b", "c"]
    assert find_cause(broken | {2: ValueError("a batch of 3")}, nodes).args == ("ValueError: a batch of 3", ["c"])
    reason, blamed = find_cause(broken | {2: ActorDiedError()}, nodes).args
    assert (mentions(reason, 2, PROCESS_DIED), blamed) == (True, ["c"])
    assert find_cause(broken, nodes).args == ("DistNetworkError: reset", nodes)
    assert isinstance(find_cause(broken | {2: RunInterruptedError()}, nodes), RunInterruptedError)


def test_a_faulty_gpu_is_blamed_on_its_node_whichever_rank_reports_it() -> None:
    assert find_cause({0: FaultyGpuError("wrong numbers", [2])}, ["a", "b", "c"]).args == ("wrong numbers", ["c"])
