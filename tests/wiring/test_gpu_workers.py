"""Check what Ray and each worker are handed for a study on declared GPUs, and that a worker acts on it.

Ray is not started. Tune and Train are replaced by loops in this process, and workers note their run without training.
"""

from collections import Counter
from collections.abc import Callable
from concurrent.futures import Future
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest
import torch
from torch import Tensor, nn

pytest.importorskip("ray.tune")
import ray.train.torch
from ray import cloudpickle, tune
from ray.exceptions import RayTaskError

from harness import Study
from harness.core.errors import ConfigError
from harness.execution.compile_check import check_compilation
from harness.execution.context import RunContext
from harness.launch.ray_cluster import NodeError
from harness.specs.base import ENCODER_FILE, RunSpec
from harness.specs.pretraining import PretrainSpec
from harness.tracking.records import RunsFolder, read_spec
from tests.support.messages import raises_naming
from tests.wiring.small_runs import SmallRuns, describe_byol

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("without_placement_groups")]
# With 256 images, a ResNet-50 fits on the large GPU, and on the small one only with activation checkpointing.
IMAGES_PER_GPU = 256
SMALL_GPU_GB, LARGE_GPU_GB = 24, 80


class StudyEnded(BaseException):
    """Ends a study before it looks for the results of runs that were never trained."""


@dataclass
class Handed:
    """What one run has given to Tune, to Train, and to each of its workers."""

    trial_resources: dict[str, float] = field(default_factory=dict)
    trainer: dict[str, Any] | None = None
    workers: list[RunContext] = field(default_factory=list)
    spec: RunSpec | None = None


class DeclaredCluster:
    """Takes the place of Ray, with nodes that only report their resources."""

    def __init__(self, nodes: list[dict[str, float]], monkeypatch: pytest.MonkeyPatch) -> None:
        self.runs: list[Handed] = []
        self.checks: list[tuple[str, str]] = []  # the kind of each run whose compiled code is checked, and the device
        self._device = torch.device("cpu")
        listed = [
            {"NodeID": str(number), "NodeManagerHostname": f"host-{number}", "Alive": True, "Resources": node}
            for number, node in enumerate(nodes)
        ]
        monkeypatch.setattr(ray, "init", lambda **_: None)
        monkeypatch.setattr(ray, "shutdown", lambda: None)
        monkeypatch.setattr(ray, "nodes", lambda: listed)
        monkeypatch.setattr(tune, "with_resources", lambda trainable, resources: (trainable, resources))
        monkeypatch.setattr(tune, "Tuner", self._build_tuner)
        monkeypatch.setattr(tune, "report", lambda _: None)
        monkeypatch.setattr(tune, "get_context", lambda: SimpleNamespace(get_trial_id=lambda: "trial"))
        monkeypatch.setattr(ray.train.torch, "TorchTrainer", self._build_trainer)
        monkeypatch.setattr(ray.train.torch, "get_device", lambda: self._device)
        monkeypatch.setattr(ray, "remote", self._build_task)
        monkeypatch.setattr(ray, "wait", lambda answers, **_: (answers[:1], answers[1:]))
        monkeypatch.setattr(ray, "get", lambda task: task.result())
        monkeypatch.setattr("harness.launch.worker.check_compilation", self._note_check)
        monkeypatch.setattr(ray.train, "get_context", lambda: SimpleNamespace(get_world_rank=lambda: 1))
        monkeypatch.setattr(ray, "get_runtime_context", lambda: SimpleNamespace(get_node_id=lambda: "0"))
        monkeypatch.setattr("harness.launch.worker.require_gpu", lambda _: None)
        monkeypatch.setattr("harness.launch.worker.execute_run", self._note_run)

    def _build_task(self, num_gpus: int = 0, **_: object) -> Callable:
        """Return a decorator like `ray.remote`; only a task that asks for a GPU is ever executed."""

        def execute(function: Callable, *arguments: object) -> Future:
            assert num_gpus == 1
            task = Future()
            task.set_result(function(*arguments))
            return task

        return lambda function: Mock(**{"options.return_value.remote": partial(execute, function)})

    def _note_check(self, key: str, context: RunContext) -> None:
        assert not self.runs, "every run needs the verdict"
        self.checks.append((read_spec(RunsFolder(Path(context.runs)), key, RunSpec).kind, context.device))

    def _build_tuner(self, trial: tuple[Callable, Callable], tune_config: tune.TuneConfig, **_: Any) -> Any:
        trainable, resources = trial
        searcher = tune_config.search_alg

        def fit() -> None:
            while isinstance(config := searcher.suggest("trial"), dict):
                self.runs.append(Handed(resources(config).required_resources))
                trainable(config)
                searcher.on_trial_result("trial", {"state": "done"})
                searcher.on_trial_complete("trial")
            raise StudyEnded

        return SimpleNamespace(fit=fit)

    def _build_trainer(self, train: Callable, train_loop_config: dict[str, Any], **options: Any) -> Any:
        self.runs[-1].trainer = options
        scaling = options["scaling_config"]

        def fit() -> Any:
            for rank in range(scaling.num_workers):
                self._device = torch.device("cuda", rank) if scaling.use_gpu else torch.device("cpu")
                state = train(cloudpickle.loads(cloudpickle.dumps(train_loop_config)))
            return SimpleNamespace(return_value=state)

        return SimpleNamespace(fit=fit)

    def _note_run(self, key: str, context: RunContext, *_: object) -> Any:
        self.runs[-1].spec = read_spec(RunsFolder(Path(context.runs)), key, RunSpec)
        self.runs[-1].workers.append(context)
        return SimpleNamespace(state="done", error=None, kind="pretrain")


@pytest.fixture(autouse=True)
def _site(outside_checkout: Path, data: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("HARNESS_DATA", str(data))


def start_study(batch: int, debug: bool = False, epochs: int = 40, cells: tuple[str, ...] = ("byol",)) -> None:
    """Start BYOL and its linear probe with the paper's encoder and image size, on the digits."""
    settings = {
        "model.encoder": "resnet50",
        "data.image_size": 224,
        "schedule.epochs": epochs,
        "schedule.batch_size": batch,
        "schedule.bn_batch_size": batch,
        "precision": "bfloat16",
        "evaluate.precision": "float16",
        "evaluate.batch_size": 32,
    }
    with pytest.raises(StudyEnded):
        Study("5b", cell=list(cells), seeds=1, set=settings, say=lambda _: None).run(debug=debug)


def describe_node(gpus: int, memory_gb: float) -> dict[str, float]:
    return {"CPU": 6 * gpus, "GPU": gpus, "gpu_memory_gb": memory_gb}


@pytest.mark.parametrize(
    ("nodes", "recomputes"),
    [
        ([describe_node(4, SMALL_GPU_GB)], True),
        ([describe_node(2, LARGE_GPU_GB), describe_node(2, LARGE_GPU_GB)], False),
    ],
)
def test_a_run_on_four_gpus(nodes: list[dict[str, float]], recomputes: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("HARNESS_DEVICES", "4")
    monkeypatch.setenv("HARNESS_COMPILE", "0")
    monkeypatch.setenv("HARNESS_SCRATCH", "/local/disk")
    cluster = DeclaredCluster(nodes, monkeypatch)
    start_study(batch=4 * IMAGES_PER_GPU)
    pretraining, _ = cluster.runs

    assert not cluster.checks
    assert not pretraining.trial_resources.keys() & {"CPU", "GPU"}, "the workers need all of them"
    assert pretraining.trainer["torch_config"].backend == "nccl"
    assert pretraining.trainer["torch_config"].timeout_s == 900
    scaling = pretraining.trainer["scaling_config"]
    assert scaling.use_gpu
    assert scaling.resources_per_worker == {"CPU": 6, "GPU": 1}
    assert scaling.placement_strategy == ("STRICT_PACK" if len(nodes) == 1 else "PACK")

    assert pretraining.spec.precision == "bfloat16"
    assert [worker.device for worker in pretraining.workers] == ["cuda:0", "cuda:1", "cuda:2", "cuda:3"]
    for worker in pretraining.workers:
        assert worker.recomputes is recomputes
        assert worker.threads == 6
        assert worker.gpu_share == 1
        assert worker.compiles is False
        assert worker.scratch == "/local/disk"
        assert not worker.has_rivals


@pytest.mark.parametrize(("memory_gb", "recomputes"), [(SMALL_GPU_GB, True), (LARGE_GPU_GB, False)])
def test_runs_on_one_gpu(memory_gb: float, recomputes: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("HARNESS_THREADS", "5")
    monkeypatch.setenv("HARNESS_GPU_SHARE", "1")
    monkeypatch.setenv("HARNESS_COMPILE", "1")
    cluster = DeclaredCluster([describe_node(1, memory_gb)], monkeypatch)
    start_study(batch=IMAGES_PER_GPU)

    assert [run.spec.precision for run in cluster.runs] == ["bfloat16", "float16"]
    assert [run.workers[0].recomputes for run in cluster.runs] == [recomputes, False]
    for run in cluster.runs:
        assert run.trial_resources == {"CPU": 5, "GPU": 1}
        assert run.trainer is None
        (worker,) = run.workers
        assert worker.device == "cuda:0"
        assert worker.threads == 5
        assert worker.compiles is True


def test_a_failed_check_leaves_out_only_the_long_runs_of_its_configuration(monkeypatch: pytest.MonkeyPatch) -> None:
    def fail_for_simclr(key: str, context: RunContext) -> None:
        spec = read_spec(context.runs_folder, key, RunSpec)
        if isinstance(spec, PretrainSpec) and not spec.objective.predictor:
            raise ConfigError("the compiled code cannot be checked")

    cluster = DeclaredCluster([describe_node(1, LARGE_GPU_GB)], monkeypatch)
    monkeypatch.setattr("harness.launch.worker.check_compilation", fail_for_simclr)
    monkeypatch.setattr("harness.launch.worker.compiler_warning", lambda _: None)
    start_study(IMAGES_PER_GPU, epochs=200_000, cells=("byol", "simclr"))
    assert [run.spec.objective.predictor for run in cluster.runs if run.spec.is_pretraining] == [True]


def test_runs_on_half_a_gpu_get_half_of_its_cores(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("HARNESS_GPU_SHARE", "0.5")
    monkeypatch.setattr("harness.planning.gpus.COMPILED_FROM_MINUTES", 0.5)  # between the probe and the pretraining
    cluster = DeclaredCluster([describe_node(1, LARGE_GPU_GB)], monkeypatch)
    start_study(batch=IMAGES_PER_GPU)

    assert cluster.checks == [("pretrain", "cuda:0")]
    assert [run.workers[0].compiles for run in cluster.runs] == [None, False]
    for run in cluster.runs:
        assert run.trial_resources == {"CPU": 3, "GPU": 0.5}
        (worker,) = run.workers
        assert worker.threads == 3
        assert worker.gpu_share == 0.5


@pytest.mark.parametrize("debug", [False, True])
def test_long_work_without_a_compiler_starts_only_if_the_user_accepts_eager_mode(
    debug: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster = DeclaredCluster([describe_node(1, LARGE_GPU_GB)], monkeypatch)
    monkeypatch.setattr("harness.launch.worker.check_compilation", check_compilation)
    monkeypatch.setattr("harness.launch.worker.compiler_warning", lambda _: "no gcc")
    monkeypatch.setattr("harness.execution.compile_check.compiler_warning", lambda _: "no gcc")
    monkeypatch.setattr("harness.launch.debug.list_local_gpus", lambda: [("GPU", LARGE_GPU_GB * 10**9, True)])
    monkeypatch.setattr("harness.launch.debug.require_gpu", lambda _: None)
    monkeypatch.setattr("harness.launch.debug.execute_run", Mock(side_effect=StudyEnded))
    with raises_naming(ConfigError, "no gcc", "HARNESS_COMPILE=0"):
        start_study(IMAGES_PER_GPU, debug, epochs=200_000)  # about 60 GPU-hours
    assert not cluster.runs
    start_study(IMAGES_PER_GPU, debug, epochs=20_000)
    monkeypatch.setenv("HARNESS_COMPILE", "0")
    start_study(IMAGES_PER_GPU, debug, epochs=200_000)


def test_an_error_while_the_workers_connect_keeps_its_message(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("HARNESS_DEVICES", "2")
    DeclaredCluster([describe_node(2, LARGE_GPU_GB)], monkeypatch)
    failure = RayTaskError("join", "Traceback (most recent call last):", RuntimeError("no network interface"))
    trainer = Mock(fit=Mock(side_effect=ray.train.ControllerError(failure.as_instanceof_cause())))
    monkeypatch.setattr(ray.train.torch, "TorchTrainer", lambda *_, **__: trainer)
    with pytest.raises(NodeError, match="no network interface"):
        start_study(batch=IMAGES_PER_GPU)


def test_workers_without_gpus_get_gloo(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("HARNESS_DEVICES", "2")
    monkeypatch.setenv("HARNESS_THREADS", "3")
    cluster = DeclaredCluster([{"CPU": 8}], monkeypatch)
    start_study(batch=IMAGES_PER_GPU)
    pretraining, _ = cluster.runs

    assert pretraining.trainer["torch_config"].backend == "gloo"
    assert pretraining.trainer["scaling_config"].resources_per_worker == {"CPU": 3}
    assert [worker.device for worker in pretraining.workers] == ["cpu", "cpu"]


@pytest.mark.parametrize(("memory_gb", "recomputes"), [(SMALL_GPU_GB, True), (LARGE_GPU_GB, False)])
def test_debugging_on_a_gpu(memory_gb: float, recomputes: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    workers = []

    def note_run(_key: str, context: RunContext, *_: object) -> None:
        workers.append(context)
        raise StudyEnded

    monkeypatch.setenv("HARNESS_THREADS", "5")
    monkeypatch.setattr("harness.launch.debug.list_local_gpus", lambda: [("GPU", memory_gb * 10**9, True)])
    monkeypatch.setenv("HARNESS_COMPILE", "0")
    monkeypatch.setattr("harness.launch.debug.require_gpu", lambda _: None)
    monkeypatch.setattr("harness.launch.debug.execute_run", note_run)
    start_study(batch=IMAGES_PER_GPU, debug=True)

    (worker,) = workers
    assert worker.device == "cuda:0"
    assert worker.threads == 5
    assert worker.recomputes is recomputes


def test_a_worker_recomputes_activations_if_told_and_gets_the_same_weights(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    settings = describe_byol()
    settings["model"]["width"] = 1
    passes = Counter[bool]()
    weights = {}

    def count_pass(layer: nn.Module, _inputs: Any) -> None:
        if isinstance(layer, nn.Conv2d) and layer.training and layer.weight.requires_grad:
            passes[recomputes] += 1

    for recomputes in (False, True):
        small = SmallRuns(tmp_path / str(recomputes), monkeypatch)
        small.prepare_flowers()
        with nn.modules.module.register_module_forward_pre_hook(count_pass):
            record = small.execute(settings, recomputes=recomputes)
        weights[recomputes] = small.read_weights(record, ENCODER_FILE)

    assert passes[True] == 2 * passes[False] > 0
    torch.testing.assert_close(weights[True], weights[False], rtol=1e-7, atol=1e-9)


def test_a_worker_trains_with_its_threads_in_the_precision_of_its_run(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    small = SmallRuns(tmp_path, monkeypatch)
    small.prepare_flowers()
    settings = describe_byol() | {"precision": "bfloat16"}
    settings["model"]["width"] = 1
    threads = []
    dtypes = set()

    def note_dtype(layer: nn.Module, _inputs: Any, output: Tensor) -> None:
        if isinstance(layer, nn.Conv2d | nn.Linear):
            dtypes.add(output.dtype)

    monkeypatch.setattr(PretrainSpec, "has_online_classifier", False)  # it always computes in float32
    # real threads would wait for each other on a busy machine
    monkeypatch.setattr(torch, "set_num_threads", threads.append)
    with nn.modules.module.register_module_forward_hook(note_dtype):
        small.execute(settings, threads=3)

    assert threads[0] == 3
    assert dtypes == {torch.bfloat16}
