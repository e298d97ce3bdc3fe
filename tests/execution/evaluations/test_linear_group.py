"""Check which linear evaluations are trained together, and that each gets the bits of a separate run."""

import itertools
import time
from collections import defaultdict
from collections.abc import Callable
from dataclasses import fields, replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest import mock

import pytest
import torch
import torch.multiprocessing

from harness.config.expansion.expand import expand_table
from harness.evaluation import frozen_encoder
from harness.evaluation.linear.compute import LinearProbe
from harness.evaluation.linear.spec import LinearSpec
from harness.evaluation.seal import Seal, SealError, Selection
from harness.execution import active_run, evaluate, run_observer
from harness.execution.context import RunContext
from harness.execution.run import execute_run
from harness.models.resnet import ResNet
from harness.planning.cost import device_seconds
from harness.planning.machines import find_machine
from harness.specs.encoders import UntrainedEncoderSpec
from harness.specs.pretraining import PretrainSpec
from harness.specs.run_key import run_key
from harness.tracking.attempts import begin_attempt
from harness.tracking.records import Record, RunsFolder, write_spec
from harness.training.loop import Stopped
from tests.support.curves import read_curve
from tests.support.messages import mentions, raises_naming
from tests.support.ranks import run_on_two_ranks
from tests.support.runs.task_checks import bitwise_equal
from tests.support.tiers import soak_except

pytestmark = pytest.mark.usefixtures("kept_checkpoints")
UPDATES, BATCH = 17, 64


@pytest.fixture
def plain(tiny_specs: tuple[PretrainSpec, LinearSpec]) -> LinearSpec:
    """Return a linear evaluation of an untrained encoder, 1 epoch long."""
    encoder = UntrainedEncoderSpec(kind="random", encoder="resnet_tiny", width=1, norm="batch", seed=0)
    return replace(tiny_specs[1], subject=run_key(encoder))


@pytest.fixture
def clipped(plain: LinearSpec) -> LinearSpec:
    """Return an evaluation that differs from `plain` only in loss and learning rates, so both can train together."""
    return replace(plain, logit_clip=2.0, logit_penalty=0.05, learning_rates=(1.0, 0.1))


@pytest.fixture
def alone(runs: RunsFolder, run_context: RunContext) -> Callable[[LinearSpec], Record]:
    """Return a function that executes an evaluation by itself, in a separate folder of runs."""

    def run(spec: LinearSpec) -> Record:
        elsewhere = replace(run_context, runs=str(runs.path.with_name("alone")))
        return execute_run(put(RunsFolder(runs.path.with_name("alone")), spec), elsewhere)

    return run


@pytest.fixture
def images(monkeypatch: pytest.MonkeyPatch) -> list[int]:
    """Record the number of images in every call of an encoder."""
    seen: list[int] = []
    made = ResNet.forward

    def forward(self: ResNet, views: torch.Tensor) -> torch.Tensor:
        seen.append(len(views))
        return made(self, views)

    monkeypatch.setattr(ResNet, "forward", forward)
    return seen


def put(runs: RunsFolder, spec: LinearSpec) -> str:
    """Write the specs of an evaluation and of its encoder where a worker looks for them; return its run key."""
    write_spec(runs, UntrainedEncoderSpec(kind="random", encoder="resnet_tiny", width=1, norm="batch", seed=0))
    return write_spec(runs, spec)


def told(record: Record) -> dict[str, Any]:
    """Return the content of a run's record, except for times."""
    choice = {name: value for name, value in record.selection.items() if name != "recorded_unix_s"}
    return {
        "state": record.state,
        "spec": record.spec,
        "results": record.results,
        "selection": choice,
        "error": record.error,
        "updates": record.cost.get("updates"),
        "notes": record.notes,
    }


def spooled(runs: RunsFolder, key: str) -> list[tuple[int, dict[str, float]]]:
    return read_curve(runs.attempt_folder(key))


def layers(runs: RunsFolder, key: str) -> Any:
    """Return the contents of a run's last checkpoint."""
    return torch.load(max((runs.attempt_folder(key) / "checkpoints").iterdir()), weights_only=True)


def check(runs: RunsFolder, spec: LinearSpec, alone: Callable[[LinearSpec], Record | None]) -> None:
    """Check that a run has the same results, metrics and weights as a separate, uninterrupted run of the same spec."""
    expected = alone(spec)
    found = runs.read(run_key(spec))
    other = RunsFolder(runs.path.with_name("alone"))
    assert found is not None
    assert expected is not None
    assert told(found) == told(expected)
    assert spooled(runs, found.key) == spooled(other, found.key)
    assert bitwise_equal(layers(runs, found.key), layers(other, found.key))
    assert not list(runs.attempt_folder(found.key).glob("*lease*")), "the lease must be released"


@pytest.mark.slow
def test_two_evaluations_together_equal_separate_runs(
    runs: RunsFolder,
    run_context: RunContext,
    plain: LinearSpec,
    clipped: LinearSpec,
    alone: Callable[[LinearSpec], Record],
    images: list[int],
) -> None:
    first = put(runs, plain)
    second = put(runs, clipped)
    record = execute_run(first, run_context, [second])
    assert record == runs.read(first)
    together_images = sum(images)
    images.clear()
    for spec in (plain, clipped):
        check(runs, spec, alone)
    assert together_images == sum(images) - UPDATES * BATCH
    assert runs.read(second) is not None
    assert execute_run(second, run_context) == runs.read(second), "a finished evaluation must not be repeated"


@pytest.mark.slow
def test_the_shared_encoder_is_compiled_once(
    runs: RunsFolder, run_context: RunContext, plain: LinearSpec, clipped: LinearSpec, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Check that the shared encoder is compiled once, because each copy would cost memory and minutes."""
    compiled: list[ResNet] = []

    monkeypatch.setattr(frozen_encoder, "compile_blocks", compiled.append)
    keys = [put(runs, spec) for spec in (plain, clipped)]
    assert execute_run(keys[0], replace(run_context, compiles=True), keys[1:]).state == "done"
    assert len(compiled) == 1


@pytest.mark.slow
def test_forbidding_compilation_covers_the_colours(
    runs: RunsFolder, run_context: RunContext, plain: LinearSpec, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Check that a run on an accelerator that must not compile also switches off the functions compiled elsewhere."""
    monkeypatch.setattr("harness.execution.run.is_accelerator", lambda _device: True)
    backend = mock.Mock()
    with torch.compiler.set_stance("default"):  # restores the stance
        assert execute_run(put(runs, plain), replace(run_context, compiles=False)).state == "done"
        torch.compile(lambda x: x + 1, backend=backend)(torch.ones(2))
    backend.assert_not_called()


def rank_main(_rank: int, run_context: RunContext, specs: list[LinearSpec]) -> None:
    """Train all evaluations together, and then each one separately, as one of the two ranks that share the work."""
    keys = [run_key(spec) for spec in specs]
    # this process has no pytest fixtures, so it must itself prevent the deletion of checkpoints
    with mock.patch.object(active_run, "delete_checkpoints"):
        execute_run(keys[0], run_context, keys[1:])
        for key in keys:
            execute_run(key, replace(run_context, runs=str(Path(run_context.runs).with_name("alone"))))


@pytest.mark.soak
def test_three_evaluations_on_two_ranks_equal_separate_runs(
    runs: RunsFolder, run_context: RunContext, plain: LinearSpec, clipped: LinearSpec
) -> None:
    specs = [plain, replace(plain, learning_rates=(1e38,)), clipped]
    other = RunsFolder(runs.path.with_name("alone"))
    for spec in specs:
        put(runs, spec)
        put(other, spec)
    run_on_two_ranks(rank_main, run_context, specs)
    for spec in (plain, clipped):
        check(runs, spec, lambda spec: other.read(run_key(spec)))
    states = [getattr(runs.read(run_key(spec)), "state", None) for spec in specs]
    assert states == ["done", "diverged", "done"]


@pytest.mark.slow
@pytest.mark.parametrize("leads", [True, False], ids=["the first one", "the second one"])
def test_a_diverged_evaluation_does_not_affect_the_other(
    runs: RunsFolder,
    run_context: RunContext,
    plain: LinearSpec,
    clipped: LinearSpec,
    alone: Callable[[LinearSpec], Record],
    leads: bool,
) -> None:
    wild = replace(plain, learning_rates=(1e38, 2e38))
    order = (wild, clipped) if leads else (clipped, wild)
    keys = [put(runs, spec) for spec in order]
    execute_run(keys[0], run_context, keys[1:])
    check(runs, clipped, alone)
    expected = alone(wild)
    found = runs.read(run_key(wild))
    assert found is not None
    assert found.state == "diverged"
    assert told(found) == told(expected)


def test_the_pass_ends_if_all_evaluations_diverge(
    runs: RunsFolder, run_context: RunContext, plain: LinearSpec, images: list[int]
) -> None:
    wild = [replace(plain, learning_rates=(1e38,), logit_penalty=penalty) for penalty in (0.0, 0.1)]
    keys = [put(runs, spec) for spec in wild]
    execute_run(keys[0], run_context, keys[1:])
    assert [getattr(runs.read(key), "state", None) for key in keys] == ["diverged", "diverged"]
    assert sum(images) < UPDATES * BATCH


class Killed(BaseException):
    """An exception that no code of a task catches, so that it ends the task as SIGKILL would."""


@pytest.fixture
def interrupted(
    runs: RunsFolder, run_context: RunContext, plain: LinearSpec, clipped: LinearSpec, monkeypatch: pytest.MonkeyPatch
) -> list[str]:
    """Return the keys of two evaluations that were killed together in the middle of training."""
    keys = [put(runs, spec) for spec in (plain, clipped)]
    made = LinearProbe.update

    def update(self: LinearProbe, step: int, batch: Any) -> None:
        if step == 11 and self.spec == clipped:
            raise Killed
        made(self, step, batch)

    with monkeypatch.context() as patch:
        patch.setattr(LinearProbe, "update", update)
        with pytest.raises(Killed):
            execute_run(keys[0], replace(run_context, checkpoint_seconds=0.0), keys[1:])
    return keys


@pytest.mark.slow
@pytest.mark.parametrize("leader", soak_except([0, 1], 1))
def test_evaluations_that_were_killed_together_resume_together(
    runs: RunsFolder,
    run_context: RunContext,
    interrupted: list[str],
    alone: Callable[[LinearSpec], Record],
    images: list[int],
    plain: LinearSpec,
    clipped: LinearSpec,
    leader: int,
) -> None:
    at, its = (layers(runs, key)["step"] for key in interrupted)
    assert 0 < at == its
    execute_run(interrupted[leader], run_context, [interrupted[1 - leader]])
    assert images.count(BATCH) == UPDATES - at
    for spec in (plain, clipped):
        check(runs, spec, alone)


@pytest.mark.soak
def test_each_interrupted_evaluation_can_resume_alone(
    runs: RunsFolder,
    run_context: RunContext,
    interrupted: list[str],
    alone: Callable[[LinearSpec], Record],
    plain: LinearSpec,
    clipped: LinearSpec,
) -> None:
    for key in reversed(interrupted):
        execute_run(key, run_context)
    for spec in (plain, clipped):
        check(runs, spec, alone)


@pytest.mark.slow
def test_an_evaluation_killed_before_its_record_is_scored_from_its_checkpoint(
    runs: RunsFolder,
    run_context: RunContext,
    plain: LinearSpec,
    clipped: LinearSpec,
    alone: Callable[[LinearSpec], Record],
    images: list[int],
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    keys = [put(runs, spec) for spec in (plain, clipped)]
    made = LinearProbe.score

    def score(self: LinearProbe, seal: Seal) -> Any:
        if self.spec == clipped:
            raise Killed
        return made(self, seal)

    with monkeypatch.context() as patch:
        patch.setattr(LinearProbe, "score", score)
        with pytest.raises(Killed):
            execute_run(keys[0], run_context, keys[1:])
    assert [getattr(runs.read(key), "state", None) for key in keys] == ["done", "running"]
    images.clear()
    execute_run(keys[1], run_context, keys[:1])
    assert BATCH not in images
    for spec in (plain, clipped):
        check(runs, spec, alone)


@pytest.mark.slow
def test_an_error_in_scoring_fails_one_evaluation_only(
    runs: RunsFolder, run_context: RunContext, plain: LinearSpec, clipped: LinearSpec
) -> None:
    keys = [put(runs, spec) for spec in (plain, clipped)]
    Seal(runs.attempt_folder(keys[1])).record(Selection(metric="m.top1", candidates=("x",), scores=(1.0,)))
    with raises_naming(SealError, "selection.json"):
        execute_run(keys[0], run_context, keys[1:])
    records = [runs.read(key) for key in keys]
    assert [getattr(record, "state", None) for record in records] == ["done", "failed"]
    assert mentions(getattr(records[1], "error", None), "SealError", "selection.json")
    assert execute_run(keys[0], run_context, keys[1:]) == records[0], "a retry must find the other evaluation done"


@pytest.mark.slow
def test_an_error_in_the_shared_pass_is_recorded_for_all(
    runs: RunsFolder, run_context: RunContext, plain: LinearSpec, clipped: LinearSpec, monkeypatch: pytest.MonkeyPatch
) -> None:
    keys = [put(runs, spec) for spec in (plain, clipped)]
    with monkeypatch.context() as patch:
        patch.setattr(evaluate, "load_encoder", lambda *_: (_ for _ in ()).throw(FileNotFoundError("no encoder")))
        with pytest.raises(FileNotFoundError):
            execute_run(keys[0], run_context, keys[1:])
    for key in keys:
        record = runs.read(key)
        assert record is not None
        assert (record.state, record.error) == ("failed", "FileNotFoundError: no encoder")
        assert "load_encoder" in runs.log_file(key).read_text()
    execute_run(keys[0], run_context, keys[1:])
    assert [getattr(runs.read(key), "state", None) for key in keys] == ["done", "done"]


def in_other_hands(runs: RunsFolder, key: str, run_context: RunContext) -> None:
    facts = {"kind": "linear", "spec": {}, "commit": "other", "environment": {}, "started_unix_s": 0.0}
    begin_attempt(runs, key, lambda _: Record(key=key, state="running", **facts))


def done(runs: RunsFolder, key: str, run_context: RunContext) -> None:
    execute_run(key, run_context)


def further(runs: RunsFolder, key: str, run_context: RunContext) -> None:
    """Execute a run, then set its record back to `running`, as if it was killed before it wrote its final record."""
    execute_run(key, run_context)
    record = runs.read(key)
    assert record is not None
    runs.write(replace(record, state="running"))


def damaged(runs: RunsFolder, key: str, run_context: RunContext) -> None:
    (runs.attempt_folder(key) / "record.json").write_text("{")


@pytest.mark.slow
@pytest.mark.parametrize("state", [in_other_hands, done, further, damaged])
def test_a_busy_finished_advanced_or_damaged_run_does_not_join_a_group(
    runs: RunsFolder,
    run_context: RunContext,
    plain: LinearSpec,
    clipped: LinearSpec,
    state: Callable[[RunsFolder, str, RunContext], None],
) -> None:
    keys = [put(runs, spec) for spec in (plain, clipped)]
    state(runs, keys[1], run_context)
    files = {path: path.read_bytes() for path in runs.run_folder(keys[1]).rglob("*") if path.is_file()}
    record = execute_run(keys[0], run_context, keys[1:])
    assert record.state == "done"
    assert "companions_worker_s" not in record.cost
    assert {path: path.read_bytes() for path in runs.run_folder(keys[1]).rglob("*") if path.is_file()} == files


def test_an_evaluation_with_other_views_is_left_alone(
    runs: RunsFolder, run_context: RunContext, plain: LinearSpec
) -> None:
    keys = [put(runs, spec) for spec in (plain, replace(plain, data=replace(plain.data, flip_prob=0.25)))]
    assert execute_run(keys[0], run_context, keys[1:]).state == "done"
    assert runs.read(keys[1]) is None


@pytest.mark.soak
def test_a_retired_run_of_a_group_starts_from_scratch(
    runs: RunsFolder,
    run_context: RunContext,
    plain: LinearSpec,
    clipped: LinearSpec,
    alone: Callable[[LinearSpec], Record],
) -> None:
    keys = [put(runs, spec) for spec in (plain, clipped)]
    before = execute_run(keys[1], run_context)
    runs.write(replace(before, state="retired", error="a mistake"))
    execute_run(keys[0], run_context, keys[1:])
    assert runs.attempt_folder(keys[1]).name == "attempt-2"
    for spec in (plain, clipped):
        check(runs, spec, alone)


@pytest.mark.slow
def test_the_time_of_a_shared_pass_is_divided(
    runs: RunsFolder, run_context: RunContext, plain: LinearSpec, clipped: LinearSpec, monkeypatch: pytest.MonkeyPatch
) -> None:
    looks = itertools.count()  # a clock that advances by one second at each reading
    clock = SimpleNamespace(monotonic=lambda: float(next(looks)), time=time.time)
    monkeypatch.setattr(run_observer, "time", clock)
    keys = [put(runs, spec) for spec in (plain, clipped)]
    execute_run(keys[0], run_context, keys[1:])
    first = runs.read(keys[0])
    second = runs.read(keys[1])
    assert first is not None
    assert second is not None
    passed_s = next(looks)
    assert passed_s > 50
    assert first.cost["worker_s"] + second.cost["worker_s"] == pytest.approx(passed_s, rel=0.2)
    assert first.cost["companions_worker_s"] == pytest.approx(first.cost["worker_s"], rel=0.2)
    took_s = device_seconds(first, find_machine("cpu", "here"))
    assert took_s == first.cost["worker_s"] + first.cost["companions_worker_s"]


def test_table_7_forms_pairs() -> None:
    """Check that Table 7's four evaluations of an encoder form two pairs; within a pair, only the losses differ."""
    specs = expand_table("7", "imagenet", seeds=1).runs()
    evaluations = {key: spec for key, spec in specs.items() if isinstance(spec, LinearSpec)}
    groups = defaultdict[object, list[str]](list)
    for key, spec in specs.items():
        if spec.shared_features is not None:
            groups[spec.shared_features].append(key)
    pairs = {}
    for group in groups.values():
        for key in group:
            pairs[key] = tuple(other for other in group if other != key)
    assert len(evaluations) == 12
    assert pairs.keys() == evaluations.keys()
    for key, (other,) in pairs.items():
        assert pairs[other] == (key,)
        one, its = evaluations[key], evaluations[other]
        assert one != its
        assert replace(one, logit_clip=None, logit_penalty=0.0) == replace(its, logit_clip=None, logit_penalty=0.0)


@pytest.mark.parametrize(
    "change",
    [
        {"logit_clip": 2.0},
        {"logit_penalty": 0.1},
        {"batch_norm": True},
        {"learning_rates": (1.0,)},
        {"momentum": 0.5},
        {"weight_decay": 1e-3},
        {"optimizer": "adam"},
        {"evaluation": "other"},
        {"evaluation_version": 2},
    ],
    ids=lambda change: next(iter(change)),
)
def test_loss_rates_and_optimizer_may_differ_within_a_group(
    tiny_specs: tuple[Any, LinearSpec], change: dict[str, Any]
) -> None:
    spec = tiny_specs[1]
    other = replace(spec, **change)
    assert other != spec
    assert spec.shared_features == other.shared_features is not None


@pytest.mark.parametrize(
    "change",
    [
        {"subject": "other"},
        {"precision": "tf32"},
        {"seed": 1},
        {"epochs": 3},
        {"batch_size": 32},
        {"augment": False},
        {"flip_prob": 0.25},
        {"image_size": 32},
    ],
    ids=lambda change: next(iter(change)),
)
def test_other_encoders_images_or_views_share_no_features(
    tiny_specs: tuple[Any, LinearSpec], change: dict[str, Any]
) -> None:
    spec = tiny_specs[1]
    own = spec.__dataclass_fields__.keys() & change.keys()
    other = replace(spec, **change) if own else replace(spec, data=replace(spec.data, **change))
    assert spec.shared_features != other.shared_features


def test_every_setting_of_a_linear_evaluation_is_classified() -> None:
    """Check which settings of a linear evaluation affect the encoder's features; any new setting fails the test."""
    apart = {
        "kind", "evaluation", "evaluation_version", "learning_rates", "momentum", "optimizer", "logit_clip",
        "logit_penalty", "weight_decay", "batch_norm", "crop",
    }  # fmt: skip
    assert {field.name for field in fields(LinearSpec)} - apart == {
        "subject",
        "data",
        "seed",
        "epochs",
        "batch_size",
        "precision",
        "augment",
    }


# Probes without augmentations share their features through the cache

TRAIN_IMAGES, SCORED_IMAGES = 1097, 700  # of the digits


def test_probes_without_augmentations_encode_each_training_image_once(
    runs: RunsFolder, run_context: RunContext, plain: LinearSpec, images: list[int]
) -> None:
    cached = replace(plain, augment=False, epochs=3)
    assert execute_run(put(runs, cached), run_context).state == "done"
    assert sum(images) == TRAIN_IMAGES + SCORED_IMAGES
    images.clear()
    assert execute_run(put(runs, replace(cached, seed=1, batch_size=128)), run_context).state == "done"
    assert sum(images) == SCORED_IMAGES


@pytest.mark.slow
@pytest.mark.parametrize("stop_after", [2, 12], ids=["in its features", "in its updates"])
def test_a_stopped_probe_on_cached_features_equals_an_undisturbed_one(
    runs: RunsFolder,
    run_context: RunContext,
    plain: LinearSpec,
    alone: Callable[[LinearSpec], Record],
    images: list[int],
    stop_after: int,
) -> None:
    """The request to stop is checked after each of 5 batches of features, and after each update."""
    cached = replace(plain, augment=False)
    key = put(runs, cached)
    checks = itertools.count(1)
    with pytest.raises(Stopped) as stop:
        execute_run(key, run_context, [], lambda: next(checks) >= stop_after)
    assert (stop.value.step > 0) == (sum(images) == TRAIN_IMAGES) == (stop_after == 12)
    execute_run(key, run_context)
    assert sum(images) == TRAIN_IMAGES + SCORED_IMAGES
    check(runs, cached, alone)


def execute_on_rank(_rank: int, run_context: RunContext, key: str) -> None:
    execute_run(key, run_context)


@pytest.mark.soak
def test_a_probe_on_cached_features_learns_the_same_on_two_ranks(
    runs: RunsFolder, run_context: RunContext, plain: LinearSpec, alone: Callable[[LinearSpec], Record]
) -> None:
    cached = replace(plain, augment=False, learning_rates=(1.0,), data=replace(plain.data, train="train+valid"))
    key = put(runs, cached)
    run_on_two_ranks(execute_on_rank, run_context, key)
    assert runs.read(key).results == alone(cached).results
    other = RunsFolder(runs.path.with_name("alone"))
    losses, expected = ([metrics["linear.loss"] for _, metrics in spooled(each, key)] for each in (runs, other))
    assert losses == pytest.approx(expected, rel=1e-5)
