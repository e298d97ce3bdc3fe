"""Check a command whose nodes are faulty before its first step. Ray's tasks run in this process."""

from collections.abc import Callable
from contextlib import nullcontext
from dataclasses import replace
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock, patch

import pytest
import torch

from harness.config.expansion.expand import expand_table
from harness.core import devices
from harness.core.devices import require_gpu
from harness.core.errors import ConfigError
from harness.launch.driver import Outcome
from harness.planning.cost import MachineSpeeds
from harness.planning.machines import find_machine
from harness.planning.plan import make_plan
from harness.planning.site import Site
from tests.support.messages import mentions, raises_naming
from tests.support.old_driver import OLD_DRIVER_NAMES, install_old_driver

pytest.importorskip("ray.tune")
from ray.exceptions import GetTimeoutError, RayTaskError, WorkerCrashedError

from harness.launch import ray_cluster
from harness.launch.ray_tune import sweep
from harness.launch.ray_tune.searcher import PlanSearcher

pytestmark = pytest.mark.usefixtures("without_placement_groups")
H100 = SimpleNamespace(name="NVIDIA H100 80GB HBM3", total_memory=85e9)
ERROR_802 = (  # torch's words
    "Unexpected error from cudaGetDeviceCount(). Did you run some cuda functions before calling NumCudaDevices() "
    "that might have already set an error? Error 802: system not yet initialized"
)
OLD_CUDNN = (
    "cuDNN version incompatibility: PyTorch was compiled  against (9, 10, 2) but found runtime version (9, 1, 0)."
)
Task = Callable[[], object]


def healthy(task: Task) -> object:
    with patch("torch.cuda.get_device_properties", return_value=H100):
        return task()


def without_fabric_manager(task: Task) -> object:
    with patch("torch.cuda.get_device_properties", side_effect=RuntimeError(ERROR_802)):
        return task()


def with_old_cudnn(task: Task) -> object:
    with patch("torch.backends.cudnn.version", side_effect=RuntimeError(OLD_CUDNN)):
        return healthy(task)


def without_mount(task: Task) -> object:
    with patch("os.path.isdir", return_value=False):
        return healthy(task)


class FakeCluster:
    """A head without GPUs, and nodes with eight GPUs. Each node is a function through which its tasks pass."""

    def __init__(self, folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self.site = Site(home=folder, data=folder, tracking_uri="", ray_address="head:6379")
        self.nodes: dict[str, Callable[[Task], object]] = {"head": healthy}
        self.said = list[str]()
        self.configs = list[dict[str, Any]]()
        monkeypatch.setenv("HARNESS_REQUEUE_FILE", str(folder / "requeue"))
        monkeypatch.setenv("SLURM_NNODES", "2")
        monkeypatch.setattr(torch.version, "cuda", "12.8")
        monkeypatch.setattr(torch.cuda, "device_count", lambda: 1)
        monkeypatch.setattr(torch.cuda, "get_device_capability", lambda _: (9, 0))
        monkeypatch.setattr(ray_cluster, "ray", SimpleNamespace(nodes=self._list, remote=self._remote, get=self._get))
        monkeypatch.setattr(ray_cluster, "pin_to_node", str)
        monkeypatch.setattr(devices, "require_gpu", lambda _device: require_gpu("cpu"))
        monkeypatch.setattr(sweep, "connect_to_ray", nullcontext)
        monkeypatch.setattr(sweep, "list_compile_checks", lambda *_: {})
        monkeypatch.setattr(sweep, "fit_tuner", self._finish_trials)

    def run(self, *profiles: str, **changes: int) -> Outcome:
        """Execute the first run of Table 5b at each profile."""
        tables = [expand_table("5b", profile, seeds=1) for profile in profiles]
        tables = [table.with_cells(table.cell_ids[:1]) for table in tables]
        plan = make_plan(tables, self.site.store, MachineSpeeds(find_machine("h100", "here")))
        return sweep.execute_plan(plan, replace(self.site, **changes), self.said.append)

    def _list(self) -> list[dict[str, Any]]:
        facts = {name: {"Resources": {"CPU": 96.0, "GPU": 0.0 if name == "head" else 8.0}} for name in self.nodes}
        return [own | {"NodeID": name, "NodeManagerHostname": name, "Alive": True} for name, own in facts.items()]

    def _remote(self, **_options: object) -> Callable[..., Any]:
        def place(function: Callable[..., object], scheduling_strategy: str) -> SimpleNamespace:
            return SimpleNamespace(remote=lambda *given: (scheduling_strategy, partial(function, *given)))

        return lambda function: SimpleNamespace(options=partial(place, function))

    def _get(self, answer: tuple[str, Task], timeout: float) -> object:
        name, task = answer
        assert timeout <= ray_cluster.START_TIMEOUT_S
        try:
            with patch("platform.node", return_value=name), patch("socket.gethostname", return_value=name):
                return self.nodes[name](task)
        except ConfigError as error:
            raise RayTaskError("task", "", error).as_instanceof_cause() from None

    def _finish_trials(self, searcher: PlanSearcher, *_: object) -> None:
        while isinstance(config := searcher.suggest("trial"), dict):
            self.configs.append(config["run"])
            searcher.on_trial_result("trial", {"state": "done"})
            searcher.on_trial_complete("trial")


@pytest.fixture
def fake(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> FakeCluster:
    return FakeCluster(tmp_path, monkeypatch)


@pytest.mark.parametrize(
    ("fault", "reason"),
    [
        pytest.param(without_fabric_manager, "802", id="CUDA error"),
        pytest.param(with_old_cudnn, "(9, 1, 0)", id="old cuDNN"),
        pytest.param(without_mount, "sweep-", id="missing mount"),
        pytest.param(Mock(side_effect=GetTimeoutError), f"{ray_cluster.START_TIMEOUT_S:g}", id="no response"),
        pytest.param(Mock(side_effect=WorkerCrashedError), "died", id="crash"),
    ],
)
def test_a_faulty_node_is_named_and_gets_no_run(fake: FakeCluster, fault: Any, reason: str) -> None:
    fake.nodes |= {"n1": fault, "n2": healthy}
    outcome = fake.run("imagenet")
    assert list(outcome.statuses.values()) == ["done", "done"]
    assert outcome.gpus.count == 8
    assert [config["avoided_nodes"] for config in fake.configs] == [["n1"], ["n1"]]
    (line,) = (line for line in fake.said if mentions(line, "n1"))
    assert reason in line


def test_runs_do_not_fall_back_to_the_cpus_of_the_head(fake: FakeCluster) -> None:
    fake.nodes |= {"n1": without_fabric_manager, "n2": without_fabric_manager}
    with raises_naming(ConfigError, "n2", 802, "nvidia-fabricmanager"):
        fake.run("laptop")
    assert mentions(fake.said[0], "n1", 802)


def test_a_driver_that_is_too_old_is_refused_before_any_run(
    fake: FakeCluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    install_old_driver(tmp_path, monkeypatch)
    fake.nodes["n1"] = lambda task: task()
    with raises_naming(ConfigError, *OLD_DRIVER_NAMES):
        fake.run("laptop")


def test_a_command_fails_if_no_run_fits_on_the_other_nodes(fake: FakeCluster, tmp_path: Path) -> None:
    fake.nodes |= {"n1": without_mount, "n2": healthy}
    with raises_naming(ConfigError, 16, 8):
        fake.run("imagenet", devices=16)
    assert not (tmp_path / "requeue").exists(), "SLURM would give the job the same node again"


def test_the_runs_that_still_fit_are_finished(fake: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(H100, "total_memory", 16e9)  # too little for ImageNet on one node
    fake.nodes |= {"n1": without_mount, "n2": healthy}
    outcome = fake.run("imagenet", "laptop")
    assert sorted(outcome.statuses.values()) == ["done", "done", "failed", "skipped"]
    (key,) = outcome.errors
    assert fake.site.store.read(key) is None, "another job may still train it"


@pytest.mark.parametrize(("driver", "node"), [("2.10.0+cpu", "2.10.0"), ("2.16.0", "2.10.0+cpu")])
def test_a_cpu_build_beside_a_cuda_build_gets_the_command_that_replaces_it(
    driver: str, node: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(ray_cluster, "package_versions", lambda: {"torch": node})
    with raises_naming(ConfigError, driver, node, "HARNESS_TORCH=cuda make setup"):
        ray_cluster.check_this_node({"torch": driver}, [])


class FailingTrials:
    """Plays Tune for all of Table 5b on eight nodes, of which the first `faulty` change after the start-up check."""

    def __init__(self, fake: FakeCluster, faulty: int, broken_cell: str = "", finished: int = 0) -> None:
        self.attempts = 0
        self._fake = fake
        self._faulty = [f"n{number}" for number in range(faulty)]
        self._broken_cell = broken_cell
        self._finished = finished  # the number of runs that finish before the nodes change
        fake.nodes |= {f"n{number}": healthy for number in range(8)}
        speeds = MachineSpeeds(find_machine("h100", "here"))
        self._plan = make_plan([expand_table("5b", "imagenet")], fake.site.store, speeds)

    def run(self) -> Outcome:
        with patch.object(sweep, "fit_tuner", self._play), patch.object(sweep, "write_specs"):
            return sweep.execute_plan(self._plan, self._fake.site, self._fake.said.append)

    def _play(self, searcher: PlanSearcher, *_: object) -> None:
        """Give each trial the first node that it does not avoid, and end the trials in their order."""
        broken = {run.key for run in self._plan.runs if run.cells[0] == self._broken_cell}
        trials: list[tuple[str, dict[str, Any]]] = []
        while True:
            while isinstance(config := searcher.suggest(str(self.attempts)), dict):
                trials.append((str(self.attempts), config["run"]))
                self.attempts += 1
            if not trials:
                return
            trial_id, run = trials.pop(0)
            node = min(self._fake.nodes.keys() - {"head", *run["avoided_nodes"]})
            has_changed = int(trial_id) >= self._finished
            if has_changed:
                self._fake.nodes |= dict.fromkeys(self._faulty, with_old_cudnn)
            fails = run["key"] in broken or (has_changed and node in self._faulty)
            report = {"state": "failed" if fails else "done", "error": f"{node}: {OLD_CUDNN}", "nodes": [node] * 8}
            searcher.on_trial_result(trial_id, report)
            searcher.on_trial_complete(trial_id, error=fails)


def test_a_fault_that_reaches_every_node_stops_the_command_with_one_error(fake: FakeCluster) -> None:
    trials = FailingTrials(fake, faulty=8)
    with raises_naming(ConfigError, "(9, 1, 0)", "LD_LIBRARY_PATH"):
        trials.run()
    assert trials.attempts <= 8 + 2, "one for each node, and the retries of the first two runs"


@pytest.mark.parametrize(
    ("fault", "done"),
    [
        pytest.param({"faulty": 4}, 48, id="half of the nodes"),
        pytest.param({"faulty": 0, "broken_cell": "table5b:byol"}, 42, id="a broken method"),
        pytest.param({"faulty": 8, "finished": 1}, 1, id="after progress", marks=pytest.mark.soak),
    ],
)
def test_other_faults_do_not_stop_the_command(fake: FakeCluster, fault: dict[str, Any], done: int) -> None:
    assert list(FailingTrials(fake, **fault).run().statuses.values()).count("done") == done


def test_a_job_of_an_array_moves_if_its_node_fails_the_second_check(
    fake: FakeCluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("SLURM_ARRAY_JOB_ID", "17")
    monkeypatch.setenv("SLURM_NNODES", "1")
    with pytest.raises(ConfigError):
        FailingTrials(fake, faulty=8).run()
    assert (tmp_path / "requeue").read_text(), "the job script then keeps the array off this node"
