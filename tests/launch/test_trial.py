"""Check a trial without Ray: its reserved resources, its device, and how errors of the ranks are interpreted."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import asdict, replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
import torch

from harness.tracking.git_commit import current_commit

pytest.importorskip("ray.tune")
from ray.exceptions import ActorDiedError
from ray.train.v2._internal.exceptions import WorkerGroupStartupTimeoutError, WorkerHealthCheckFailedError
from ray.train.v2.api.exceptions import ControllerError, TrainingFailedError, WorkerGroupError

from harness.core.errors import ConfigError, CustomCodeError, MethodRefusedError
from harness.execution.context import RunContext
from harness.launch import trial
from harness.launch.failures import PlacementError, UnsuitableNodeError, WorkerLostError
from harness.launch.gpus import Resources
from harness.launch.nodes import exclude_node
from harness.launch.scheduler import RUNNING_ELSEWHERE, STOPPED
from harness.launch.tune_adapters import trial_resources
from harness.launch.versions import package_versions
from harness.specs.linear import LinearSpec
from harness.specs.pretraining import PretrainSpec
from harness.tracking.attempt import RunBusyError, TakenOverError
from harness.tracking.record import Record
from harness.tracking.runs_folder import RunsFolder
from harness.training.loop import Stopped
from tests.support.old_driver import OLD_DRIVER_MESSAGE, install_old_driver

QUARTER = Resources(workers=1, cpus=2, gpu=0.25)
CORES = Resources(workers=1, cpus=2, gpu=0.0)
EIGHT = Resources(workers=8, cpus=4, gpu=1.0)


def config(demand: Resources) -> dict[str, Any]:
    """Return a trial's configuration as the scheduler suggests it."""
    return {"key": "k", "demand": asdict(demand), "one_node": False, "companions": ["c"]}


def test_which_resources_a_trial_reserves() -> None:
    """Check that a trial reserves the resources of a single worker; for several workers, Ray Train reserves them."""
    assert trial_resources(config(QUARTER)).required_resources == {"CPU": 2, "GPU": 0.25}
    assert trial_resources(config(CORES)).required_resources == {"CPU": 2}
    assert set(trial_resources(config(EIGHT)).required_resources) == {"memory"}
    assert trial_resources(config(QUARTER)) == trial_resources(config(QUARTER)), (
        "Tune reuses a process only if the resources are equal"
    )
    assert trial_resources(config(QUARTER)) != trial_resources(config(CORES))


@pytest.mark.parametrize(
    ("demand", "cuda", "device"),
    [(QUARTER, True, "cuda:0"), (CORES, True, "cpu"), (CORES, False, "cpu")],
)
def test_a_trial_uses_the_device_of_its_demand(
    monkeypatch: pytest.MonkeyPatch, demand: Resources, cuda: bool, device: str
) -> None:
    """Check that a trial uses the requested device and frees GPU memory afterwards, even if the run fails."""
    places: list[RunContext] = []
    emptied: list[int] = []
    reported: list[dict[str, str]] = []

    def execute(key: str, place: RunContext, companions: list[str]) -> SimpleNamespace:
        assert (key, companions) == ("k", ["c"])
        places.append(place)
        if len(places) == 2:
            raise RunBusyError("another process")
        if len(places) == 3:
            raise Stopped(7)
        if len(places) == 4:
            raise RuntimeError("it failed")
        return SimpleNamespace(state="done")

    monkeypatch.setattr(torch.cuda, "is_available", lambda: cuda)
    monkeypatch.setattr(trial, "require_gpu", lambda _device: None)
    monkeypatch.setattr(torch.cuda, "empty_cache", lambda: emptied.append(len(places)))
    monkeypatch.setattr(trial, "execute_run", execute)
    monkeypatch.setattr(trial.tune, "report", reported.append)
    place = RunContext(runs="r", data="d", commit="c")
    for _ in range(3):
        trial.run_trial(config(demand), place, "scratch")
    with pytest.raises(RuntimeError, match="it failed"):
        trial.run_trial(config(demand), place, "scratch")
    assert [one["state"] for one in reported] == ["done", RUNNING_ELSEWHERE, STOPPED]
    assert {(one.device, one.threads, one.gpu_share) for one in places} == {(device, demand.cpus, demand.gpu)}
    assert emptied == ([1, 2, 3, 4] if device == "cuda:0" else [])


@pytest.mark.parametrize("demand", [QUARTER, EIGHT])
def test_a_run_that_was_given_a_gpu_never_trains_on_the_cpu(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, demand: Resources
) -> None:
    """Check that a worker whose GPU torch cannot use fails with the driver's version and the remedy."""
    install_old_driver(tmp_path, monkeypatch)
    monkeypatch.setattr(trial, "execute_run", lambda _key, place, _companions: pytest.fail(f"ran on {place.device}"))
    monkeypatch.setattr(trial.ray.train.torch, "get_device", lambda: torch.device("cpu"))
    monkeypatch.setattr(trial.tune, "get_context", lambda: SimpleNamespace(get_trial_id=lambda: "id"))
    monkeypatch.setattr(
        trial.ray.train.torch,
        "TorchTrainer",
        lambda body, train_loop_config, **_asked: SimpleNamespace(fit=lambda: body(train_loop_config)),
    )
    with pytest.raises(ConfigError, match=OLD_DRIVER_MESSAGE):
        trial.run_trial(config(demand), RunContext(runs="r", data="d", commit="c"), "scratch")


class Trainer:
    """A replacement for Ray Train's trainer, which stores its arguments and ends as the test requires."""

    asked: dict[str, Any]
    ends: BaseException | None = None

    def __init__(self, body: object, **asked: Any) -> None:
        Trainer.asked = asked

    def fit(self) -> SimpleNamespace:
        if Trainer.ends is not None:
            raise Trainer.ends
        return SimpleNamespace(return_value="done")


@pytest.fixture
def reported(monkeypatch: pytest.MonkeyPatch) -> list[dict[str, str]]:
    """Replace Ray Train's trainer by `Trainer`; return a list that collects all reports to Ray Tune."""
    told: list[dict[str, str]] = []
    monkeypatch.setattr(Trainer, "ends", None)
    monkeypatch.setattr(trial.ray.train.torch, "TorchTrainer", Trainer)
    monkeypatch.setattr(trial.tune, "get_context", lambda: SimpleNamespace(get_trial_id=lambda: "id"))
    monkeypatch.setattr(trial.tune, "report", told.append)
    return told


@pytest.mark.parametrize(("one_node", "strategy"), [(True, "STRICT_PACK"), (False, "PACK")])
def test_workers_are_packed_on_one_node_if_possible(
    reported: list[dict[str, str]], one_node: bool, strategy: str
) -> None:
    """Check that all workers are placed on one node if they fit there, and that Ray Train does not retry."""
    trial.run_trial(config(EIGHT) | {"one_node": one_node}, RunContext(runs="r", data="d", commit="c"), "/scratch")
    assert reported == [{"state": "done"}]
    scaling, run = Trainer.asked["scaling_config"], Trainer.asked["run_config"]
    assert (scaling.placement_strategy, scaling.num_workers) == (strategy, 8)
    assert (run.failure_config.max_failures, run.failure_config.controller_failure_limit) == (0, 0)


GLOO = RuntimeError("[gloo/transport/tcp/pair.cc:547] Connection closed by peer")
DEAD = WorkerHealthCheckFailedError("gone", ActorDiedError())


@pytest.mark.parametrize(
    ("ends", "comes_to"),
    [
        (WorkerGroupError("", {0: Stopped(7), 1: GLOO}), STOPPED),
        (WorkerGroupError("", {0: TakenOverError("taken"), 1: GLOO}), RUNNING_ELSEWHERE),
        (WorkerGroupError("", {0: GLOO, 1: DEAD}), WorkerLostError),
        (ControllerError(WorkerGroupStartupTimeoutError(8)), PlacementError),
        (WorkerGroupError("", {0: GLOO, 1: ValueError("a batch of 3")}), TrainingFailedError),
        (WorkerGroupError("", {0: GLOO, 1: MethodRefusedError("a global")}), MethodRefusedError),
        (WorkerGroupError("", {0: GLOO, 1: CustomCodeError("a wrong shape")}), CustomCodeError),
    ],
)
def test_how_errors_of_ranks_are_interpreted(
    reported: list[dict[str, str]],
    runs: RunsFolder,
    tiny: tuple[PretrainSpec, LinearSpec],
    write: Callable[..., Record],
    monkeypatch: pytest.MonkeyPatch,
    ends: TrainingFailedError,
    comes_to: Any,
) -> None:
    """Check how the errors of the ranks are interpreted: a stop, a lost lease, a lost worker or the run's own error."""
    key = write(tiny[0], "running").key
    monkeypatch.setattr(Trainer, "ends", ends)
    asked, place = config(EIGHT) | {"key": key}, RunContext(runs=str(runs.path), data="d", commit="c")
    if isinstance(comes_to, str):
        trial.run_trial(asked, place, "/scratch")
        assert reported == [{"state": comes_to}]
    else:
        with pytest.raises(comes_to):
            trial.run_trial(asked, place, "/scratch")
    record = runs.read(key)
    assert record is not None
    own = comes_to is TrainingFailedError
    assert (record.state, record.error) == (("failed", "ValueError: a batch of 3") if own else ("running", None))


def test_a_trial_leaves_an_unsuitable_node(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    """Check that no run starts on a node that will be shut down, has other versions, or lacks the shared folders."""
    monkeypatch.setattr(trial, "current_node_id", lambda: "a1")
    monkeypatch.setattr(trial, "execute_run", lambda *_: pytest.fail("the run started"))
    place = RunContext(runs="r", data=".", commit="c", stop=str(tmp_path / "stop"), versions=package_versions())
    unsuitable = {
        r"has torch .* instead of 0\.0\.1; install the same": replace(place, versions={"torch": "0.0.1"}),
        "has no folder /no/data; mount": replace(place, data="/no/data"),
        "has no folder /no/home; mount": replace(place, stop="/no/home/stop"),
    }
    for problem, there in unsuitable.items():
        with pytest.raises(UnsuitableNodeError, match=problem) as caught:
            trial.run_trial(config(Resources(workers=1, cpus=1, gpu=0.0)), there, "scratch")
        assert caught.value.node == "a1"
    exclude_node(place.stop, "a1")
    assert trial_resources(config(CORES), place.stop) != trial_resources(config(CORES)), (
        "Ray must be told to avoid the node"
    )
    (tmp_path / "stop-a1").touch()
    with pytest.raises(PlacementError, match="will soon be shut down"):
        trial.run_trial(config(Resources(workers=1, cpus=1, gpu=0.0)), place, "scratch")


@pytest.mark.parametrize("line", ["breakpoint()", "import pdb; pdb.set_trace()"])
def test_a_breakpoint_fails_at_once(line: str, place: RunContext, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(trial, "execute_run", lambda *_: exec(compile(line, "mine.py", "exec")))
    monkeypatch.setattr("ray.train.torch.get_device", lambda: "cpu")
    sentence = r"^mine.py: line 1 has a breakpoint, .*; add --debug"
    with pytest.raises(CustomCodeError, match=sentence):
        trial.run_trial(config(CORES), place, "")
    with pytest.raises(CustomCodeError, match=sentence):
        trial._train_worker(config(CORES) | {"context": asdict(place)})


def test_a_worker_records_the_commit_that_it_has_imported(place: RunContext, monkeypatch: pytest.MonkeyPatch) -> None:
    """Check a worker that starts after a pull, while its driver still has the commit from before."""
    monkeypatch.setattr(trial, "current_node_id", lambda: "node")
    bound = trial._bind_to_node(replace(place, commit="before the pull"))
    assert bound.commit.partition("+")[0] == current_commit().partition("+")[0]
