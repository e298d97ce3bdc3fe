"""Execute every kind of run on one GPU and on two, and hold its results against the CPU's."""

import warnings
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
import torch
from safetensors.torch import load_file

from harness.config.expansion.expand import expand_table
from harness.data.preparation.prepare import prepare_dataset
from harness.execution.active_run import ActiveRun
from harness.execution.context import RunContext
from harness.execution.run import execute_run
from harness.models.resnet import ResNet
from harness.specs.base import Spec
from harness.specs.choice import ChoiceSpec
from harness.specs.encoders import UntrainedEncoderSpec
from harness.specs.pretraining import PretrainSpec
from harness.specs.run_key import run_key
from harness.study.encoders.exporting import export_encoder
from harness.tracking.records import RunsFolder, write_spec
from harness.training.loop import Stopped
from tests.support.gpu import check_against_cpu, report_host_waits
from tests.support.ranks import run_on_two_ranks
from tests.support.tiers import soak_except

pytestmark = [pytest.mark.gpu, pytest.mark.slow, pytest.mark.timeout(1800)]  # fixtures execute many runs

PRETRAININGS = (
    "byol",
    "simclr",
    "constant target",
    "stop-gradient target",
    "raft",
    "batch-normalised",
    "supervised",
    "randaugment",
)
SUBJECT = UntrainedEncoderSpec(kind="random", encoder="resnet_tiny", width=1, norm="batch", seed=0)
CELLS = {  # the pretraining runs of these table cells cover every objective and every kind of target network
    "byol": ("5b", "byol"),
    "simclr": ("5b", "simclr"),
    "constant target": ("5a", "constant"),
    "stop-gradient target": ("5a", "stop_gradient"),
    "raft": ("raft1", "raft_lp"),
    "batch-normalised": ("20", "batch"),
    "supervised": ("9", "supervised_50x1"),
    "randaugment": ("9", "supervised_101x1"),
    "linear": ("5b", "byol"),
    "logistic": ("3", "linear_byol_cifar10"),
    "finetune": ("2a", "byol_1pct"),
    "segmentation": ("4a", "byol_segmentation"),
    "detection": ("4a", "byol_detection"),
    "depth": ("4b", "byol"),
}
# Faster R-CNN keeps a varying number of boxes, which the host must count: about 46 times for each of 4 images.
MOST_WAITS = {"detection": 200}
KINDS = soak_except(CELLS, "byol", "simclr", "linear", "logistic", "finetune", "segmentation")


def small(spec: Spec) -> Spec:
    """Return a run's spec, shortened to a few updates; evaluations get an untrained encoder."""
    if isinstance(spec, PretrainSpec):
        large = {"batch_size": 512, "bn_batch_size": 512}  # few steps, because the mock CUDA runtime is slow
        return replace(spec, schedule=replace(spec.schedule, epochs=1, warmup_epochs=0, **large))
    changes: dict[str, object] = {"steps": 2, "batch_size": 4, "crop": 17, "warmup_steps": 0, "samples": 8, "epochs": 1}
    changes["test_edge"] = 32  # a detector finds fewer regions to classify
    if spec.kind == "linear":
        changes = {"batch_size": 256, "epochs": 1}
    known = {name: value for name, value in changes.items() if isinstance(getattr(spec, name, None), int)}
    if spec.kind == "logistic":
        known = {"strengths": replace(spec.strengths, count=3, low=1.0)}  # fits with weaker ones converge slowly
    return replace(spec, subject=run_key(SUBJECT), **known)  # type: ignore[arg-type]


def runs_of(kind: str) -> list[Spec]:
    """Return the runs with which one kind of run is tested, in the order of their execution."""
    (cell_seed,) = expand_table(CELLS[kind][0], "laptop", 1, CELLS[kind][1]).cell_seeds
    if not isinstance(cell_seed.evaluation, ChoiceSpec):
        return [small(cell_seed.encoder if kind in PRETRAININGS else cell_seed.evaluation)]
    tried = [small(one) for one in cell_seed.candidates[:2]]
    chosen = replace(cell_seed.evaluation, subject=run_key(SUBJECT), candidates=tuple(run_key(one) for one in tried))
    return [*tried, chosen]


def write_runs(folder: Path, data: Path, kinds: list[str]) -> list[str]:
    """Prepare the runs of these kinds, and return their keys in the order of their execution."""
    runs = RunsFolder(folder)
    write_spec(runs, SUBJECT)
    keys = []
    for kind in kinds:
        for spec in runs_of(kind):
            prepare_dataset(spec.data.dataset, data, lambda _: None)  # type: ignore[union-attr]
            keys.append(write_spec(runs, spec))
    return keys


def execute_runs(folder: Path, data: Path, keys: list[str], device: str) -> None:
    context = RunContext(runs=str(folder), data=str(data), commit="test", device=device, compiles=False)
    for key in keys:
        execute_run(key, context)


def execute_runs_as_rank(_rank: int, folder: Path, data: Path, keys: list[str]) -> None:
    execute_runs(folder, data, keys, f"cuda:{torch.cuda.current_device()}")


@pytest.fixture(scope="module", autouse=True)
def _compiler_for_other_tests() -> Iterator[None]:
    """Undo that runs on a GPU switch the compiler off for their whole process."""
    with torch.compiler.set_stance("default"):
        yield


@pytest.fixture(scope="module")
def kinds(request: pytest.FixtureRequest) -> list[str]:
    """Return the kinds of runs that the selected tests of this file need, so that no other run is executed."""
    cases = [item.callspec for item in request.session.items if item.path == request.path and hasattr(item, "callspec")]
    return list(dict.fromkeys(case.params["kind"] for case in cases if "kind" in case.params))


@pytest.fixture(scope="module")
def on_cpu(tmp_path_factory: pytest.TempPathFactory, data: Path, kinds: list[str]) -> RunsFolder:
    folder = tmp_path_factory.mktemp("cpu") / "runs"
    execute_runs(folder, data, write_runs(folder, data, kinds), "cpu")
    return RunsFolder(folder)


@pytest.fixture(scope="module")
def on_one_gpu(tmp_path_factory: pytest.TempPathFactory, data: Path, kinds: list[str]) -> RunsFolder:
    """Return the runs, each of which was stopped after its first update and resumed."""
    folder = tmp_path_factory.mktemp("one") / "runs"
    context = RunContext(runs=str(folder), data=str(data), commit="test", device="cuda:0", compiles=False)
    for key in write_runs(folder, data, kinds):
        with suppress(Stopped):
            execute_run(key, context, stop_requested=lambda: True)
        execute_run(key, context)
    return RunsFolder(folder)


@pytest.fixture(scope="module")
def on_two_gpus(tmp_path_factory: pytest.TempPathFactory, data: Path, kinds: list[str]) -> RunsFolder:
    folder = tmp_path_factory.mktemp("two") / "runs"
    run_on_two_ranks(execute_runs_as_rank, folder, data, write_runs(folder, data, kinds), on_gpus=True)
    return RunsFolder(folder)


def check_run(spec: Spec, runs: RunsFolder, on_cpu: RunsFolder, world: int) -> None:
    record = runs.read(run_key(spec))
    assert (record.state, record.notes) == ("done", ())
    assert (record.environment["device"], record.environment["world"]) == (torch.cuda.get_device_name(), world)
    if spec.kind == "detection":  # rounding changes the order of the proposals, from which a few are drawn
        check_against_cpu(record.key, runs, on_cpu, within=0.05)
    else:
        check_against_cpu(record.key, runs, on_cpu)


@pytest.mark.parametrize("kind", KINDS)
def test_a_resumed_run_on_one_gpu_equals_the_cpu(kind: str, on_one_gpu: RunsFolder, on_cpu: RunsFolder) -> None:
    for spec in runs_of(kind):
        check_run(spec, on_one_gpu, on_cpu, world=1)
        # A run that only tests the best candidate makes no updates, so it cannot be stopped after its first update.
        only_tests = isinstance(spec, ChoiceSpec) and spec.retrain is None
        assert on_one_gpu.attempt_folder(run_key(spec)).name == ("attempt-1" if only_tests else "attempt-2")


@pytest.mark.parametrize("kind", KINDS)
def test_a_run_on_two_gpus_equals_the_cpu(kind: str, on_two_gpus: RunsFolder, on_cpu: RunsFolder) -> None:
    for spec in runs_of(kind):
        check_run(spec, on_two_gpus, on_cpu, world=2)


def count_waits(key: str, context: RunContext, monkeypatch: pytest.MonkeyPatch) -> int:
    """Return how often the host waits for the GPU in the second step of a run; the first also uploads constants."""
    counts = []
    start_training = ActiveRun.start_training

    def start_counting(run: ActiveRun, task: Any, *given: Any, **options: Any) -> Any:
        update = task.update

        def counted(step: int, batch: Any) -> None:
            with warnings.catch_warnings(record=True) as caught, report_host_waits("warn"):
                warnings.simplefilter("always")
                update(step, batch)
            counts.append(sum("synchronizing" in str(warning.message) for warning in caught))

        task.update = counted
        return start_training(run, task, *given, **options)

    monkeypatch.setattr(ActiveRun, "start_training", start_counting)
    with suppress(Stopped):
        execute_run(key, context, stop_requested=lambda: len(counts) > 1)
    return counts[1]


@pytest.mark.parametrize("trained", [kind for kind in CELLS if kind != "logistic"])  # it has no steps
def test_the_host_does_not_wait_for_a_step(
    trained: str, tmp_path: Path, data: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    key, *_ = write_runs(tmp_path, data, [trained])
    context = RunContext(runs=str(tmp_path), data=str(data), commit="test", device="cuda:0", compiles=False)
    assert count_waits(key, context, monkeypatch) <= MOST_WAITS.get(trained, 0)


@pytest.mark.parametrize("kind", ["byol"])
def test_an_exported_encoder_needs_no_gpu(kind: str, on_one_gpu: RunsFolder, tmp_path: Path) -> None:
    (spec,) = runs_of(kind)
    assert isinstance(spec, PretrainSpec)
    export_encoder(run_key(spec), "safetensors", tmp_path / "encoder.safetensors", on_one_gpu, lambda _: None)
    ResNet(spec.model.encoder, spec.model.width).load_state_dict(load_file(tmp_path / "encoder.safetensors"))
