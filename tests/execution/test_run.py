"""Execute single runs in this process, and check everything from reading the spec to writing the record."""

from __future__ import annotations

import itertools
import json
import math
from dataclasses import replace
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest
import torch
from safetensors.torch import load_file
from sklearn.metrics import accuracy_score

from harness.config.expand import expand_table
from harness.core.errors import DataError
from harness.data.augmentation import augment
from harness.data.augmentation.random_params import ViewParams, centre_crop_params
from harness.data.loading.loader import Loader
from harness.data.storage.prepared_dataset import open_dataset
from harness.evaluation.selection import selection_metric
from harness.execution.context import RunContext
from harness.execution.encoders import load_encoder
from harness.execution.run import execute_run
from harness.models.heads import build_classifier, build_resnet
from harness.specs.choice import ChoiceSpec
from harness.specs.encoders import UntrainedEncoderSpec
from harness.specs.finetune import FinetuneSpec
from harness.specs.linear import LinearSpec
from harness.specs.pretraining import PretrainSpec
from harness.specs.run_key import run_key
from harness.tracking.code_version import code_digest
from harness.tracking.records import MetricLog, RunsFolder, read_spec, write_spec
from harness.training.loop import DeviceFullError, Stopped
from harness.training.pretraining import Pretraining
from tests.support.runs.small_pretrainings import initial_state

Tiny = tuple[PretrainSpec, LinearSpec]
EMPTY = {"loss", "spread", "effective_rank", "projection_norm", "align", "uniform"}


def test_a_worker_reads_the_spec_of_the_driver(runs: RunsFolder, tiny: Tiny) -> None:
    """Check that a worker reads the spec that the driver wrote, under the same key."""
    for spec in (*tiny, UntrainedEncoderSpec(kind="random", encoder="resnet_tiny", width=1, norm="batch", seed=0)):
        key = write_spec(runs, spec)
        assert key == run_key(spec)
        assert read_spec(runs, key) == spec


def test_a_pretraining_and_its_evaluation(runs: RunsFolder, place: RunContext, tiny: Tiny) -> None:
    """Check what a pretraining and its linear evaluation store: records, encoder, chosen learning rate and metrics."""
    subject, evaluation = tiny[0], replace(tiny[1], epochs=4)
    record = execute_run(write_spec(runs, subject), replace(place, checkpoint_seconds=3600.0))
    assert record == runs.read(record.key)
    assert (record.state, record.kind, record.commit, record.error) == ("done", "pretrain", "test", None)
    assert set(record.results) == {f"pretrain.{name}" for name in EMPTY}
    assert all(math.isfinite(value) for value in record.results.values())
    assert record.flags == {"collapsed": False}
    assert record.cost["updates"] == 20
    assert record.cost["worker_s"] >= record.cost["first_update_s"] > 0
    assert (record.environment["world"], record.environment["compiled"]) == (1, False)
    folder = runs.attempt_folder(record.key)
    assert [point.step for point in MetricLog(folder / "spool.jsonl").read()] == list(range(1, 21))
    assert not (folder / "checkpoints").exists(), "a finished run needs no checkpoints"

    measured = execute_run(write_spec(runs, evaluation), place)
    assert measured.state == "done"
    assert 30 < measured.results["linear_imagenet.top1"] <= measured.results["linear_imagenet.top5"] <= 100
    assert measured.selection == json.loads((runs.attempt_folder(measured.key) / "selection.json").read_text())
    assert measured.selection["chosen"] in measured.selection["candidates"]


def test_a_run_resumed_under_another_commit(runs: RunsFolder, place: RunContext, tiny: Tiny) -> None:
    """Check that the record of a run that was resumed under another commit names both commits."""
    key, asked = write_spec(runs, tiny[0]), itertools.count()
    with pytest.raises(Stopped):
        execute_run(key, replace(place, commit="first"), stop_requested=lambda: next(asked) == 5)
    for _ in range(2):  # the record must not name the same commit twice
        with pytest.raises(Stopped):
            execute_run(key, replace(place, commit="second"), stop_requested=lambda: True)
    record = execute_run(key, replace(place, commit="second"))
    assert record.state == "done"
    assert [one.commit for one in record.code_versions] == ["first", "second"]
    assert {one.code for one in record.code_versions} == {code_digest()}


@pytest.mark.usefixtures("kept_checkpoints")
def test_a_supervised_pretraining_and_its_evaluation(runs: RunsFolder, place: RunContext, tiny: Tiny) -> None:
    """Check that a supervised pretraining scores the test images with its own classifier and saves its encoder."""
    subject = expand_table("extras", "laptop", seeds=1, cell="supervised").replicates[0].encoder
    assert isinstance(subject, PretrainSpec)
    subject = replace(subject, schedule=replace(subject.schedule, epochs=3))
    record = execute_run(write_spec(runs, subject), place)
    assert (record.state, record.kind, record.flags) == ("done", "pretrain", {})
    assert set(record.results) == {f"pretrain.{name}" for name in ("loss", "train_top1", "top1", "top5")}
    assert record.results["pretrain.top1"] > 70
    checkpoint = torch.load(max((runs.attempt_folder(record.key) / "checkpoints").iterdir()))["state"]["method"]
    assert record.results["pretrain.top1"] == pytest.approx(_top1(subject, checkpoint, Path(place.data)))
    measured = execute_run(write_spec(runs, replace(tiny[1], subject=record.key)), place)
    assert measured.results["linear_imagenet.top1"] > 70


def _top1(spec: PretrainSpec, state: dict[str, torch.Tensor], data: Path) -> float:
    """Return a checkpoint's test accuracy on the digits dataset, computed without the harness's scorer."""
    dataset = open_dataset("digits", data)
    network = build_classifier(spec.model, build_resnet(spec.model), dataset.classes).eval()
    network.load_state_dict({name.removeprefix("network."): tensor for name, tensor in state.items()})

    def middle(_part: range, _index: Any, height: Any, width: Any) -> tuple[ViewParams]:
        return (centre_crop_params(height, width),)

    with Loader(dataset.beton_path("test"), 500, spec.data.image_size) as loader:
        (batch,) = loader.batches(dataset.positions("test"), middle)
    with torch.no_grad():
        named = network(
            augment.make_views_torch(batch.crops[0], batch.view_params[0], dataset.mean, dataset.std)
        ).argmax(1)
    return 100 * float(accuracy_score(batch.label, named))


def test_a_fine_tuning_and_its_choice(runs: RunsFolder, place: RunContext) -> None:
    """Check that the better of two fine-tunings is chosen on the validation split and tested without retraining."""
    replicate = expand_table("fractions", "laptop", seeds=1, cell="supervised_10").replicates[0]
    encoder = replace(replicate.encoder, seed=3)
    write_spec(runs, encoder)
    first, second = (replace(one, subject=run_key(encoder), epochs=10) for one in replicate.candidates[::2])
    assert isinstance(replicate.evaluation, ChoiceSpec)
    keys = (run_key(first), run_key(second))
    choice = replace(replicate.evaluation, subject=run_key(encoder), candidates=keys)
    key = write_spec(runs, choice)
    write_spec(runs, first)
    with pytest.raises(RuntimeError, match=f"candidate {keys[0]} has not finished"):
        execute_run(key, place)
    found = [execute_run(write_spec(runs, one), place) for one in (first, second)]
    assert [record.state for record in found] == ["done", "done"]
    assert all(set(record.results) == {selection_metric(first)} for record in found)
    record = execute_run(key, place)
    scores = [one.results[selection_metric(first)] for one in found]
    best = scores.index(max(scores))
    assert record.selection["scores"] == scores
    assert record.selection["chosen"] == record.selection["candidates"][best]
    assert keys[best] in str(record.selection["chosen"])
    network = load_file(runs.attempt_folder(keys[best]) / "network.safetensors")
    assert record.results["finetune.top1"] == pytest.approx(_top1(_as_pretrained(first), network, Path(place.data)))
    assert record.results["finetune.top1"] <= record.results["finetune.top5"] <= 100
    assert not (runs.attempt_folder(keys[1 - best]) / "network.safetensors").exists(), "nothing needs the other network"
    again = execute_run(write_spec(runs, replace(choice, evaluation="semi")), place)
    assert again.selection["chosen"] == record.selection["chosen"]
    assert again.results["semi.top1"] == record.results["finetune.top1"]


def _as_pretrained(spec: FinetuneSpec) -> PretrainSpec:
    """Return a supervised pretraining that has the same network as a fine-tuning, for use as argument of `_top1`."""
    subject = expand_table("extras", "laptop", seeds=1, cell="supervised").replicates[0].encoder
    assert isinstance(subject, PretrainSpec)
    assert subject.data.image_size == spec.data.image_size
    return subject


def test_a_diverged_candidate_is_never_chosen(runs: RunsFolder, place: RunContext, write: Any) -> None:
    """Check that a diverged fine-tuning is never selected as the best, and that nothing is tested if all diverged."""
    replicate = expand_table("fractions", "laptop", seeds=1, cell="supervised_10").replicates[0]
    write_spec(runs, replicate.encoder)
    good = replace(replicate.candidates[0], epochs=1)
    bad = replace(good, learning_rate=1e30)
    keys = tuple(write_spec(runs, one) for one in (bad, good))
    assert execute_run(keys[0], place).state == "diverged"
    execute_run(keys[1], place)
    choice = write_spec(runs, replace(replicate.evaluation, candidates=keys))
    record = execute_run(choice, place)
    assert record.selection["scores"][0] is None
    assert keys[1] in str(record.selection["chosen"])
    none = execute_run(write_spec(runs, replace(replicate.evaluation, candidates=keys[:1])), place)
    assert (none.state, none.error, none.results) == ("diverged", "all 1 candidates diverged", {})
    assert not (runs.attempt_folder(none.key) / "selection.json").exists()


@pytest.mark.usefixtures("kept_checkpoints")
def test_the_saved_encoder_is_the_online_encoder(runs: RunsFolder, place: RunContext, tiny: Tiny) -> None:
    """Check that the saved encoder is the online encoder after the last update, with its running statistics."""
    key = write_spec(runs, tiny[0])
    execute_run(key, place)
    encoder = load_file(runs.attempt_folder(key) / "encoder.safetensors")
    checkpoint = torch.load(max((runs.attempt_folder(key) / "checkpoints").iterdir()))["state"]["method"]
    prefix = "online.encoder."
    kept = {name.removeprefix(prefix): value for name, value in checkpoint.items() if name.startswith(prefix)}
    assert encoder.keys() == kept.keys()
    assert all(torch.equal(encoder[name], kept[name]) for name in kept)
    loaded = load_encoder(runs, key).state_dict()
    assert all(torch.equal(loaded[name], kept[name]) for name in kept)


def test_the_untrained_encoder_has_the_initial_weights(runs: RunsFolder, tiny: Tiny) -> None:
    """Check that the `untrained` baseline has the initial weights of a pretraining with the same seed."""
    spec = UntrainedEncoderSpec(kind="random", encoder="resnet_tiny", width=1, norm="batch", seed=tiny[0].seed)
    untrained = load_encoder(runs, write_spec(runs, spec)).state_dict()
    started = initial_state(tiny[0]).method.encoder.state_dict()
    assert all(torch.equal(untrained[name], started[name]) for name in started)


def test_an_error_is_recorded_and_raised(runs: RunsFolder, place: RunContext, tiny: Tiny, tmp_path: Path) -> None:
    """Check that an error is recorded, with its traceback, and also raised to the caller."""
    key = write_spec(runs, tiny[0])
    with pytest.raises(DataError):
        execute_run(key, replace(place, data=str(tmp_path / "nowhere")))
    record = runs.read(key)
    assert record is not None
    assert record.state == "failed"
    assert str(record.error).startswith("DataError: digits has not been prepared")
    assert record.ended_unix_s is not None
    assert "in open_dataset" in runs.log_file(key).read_text(), "the traceback must name the place of the error"


class Killed(BaseException):
    """An exception that no code of a task catches, so that it ends the task as SIGKILL would."""


def test_a_killed_run_resumes(runs: RunsFolder, place: RunContext, tiny: Tiny, monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that a killed run is recorded as `running`, and that it resumes with the results of an undisturbed run."""
    other = RunsFolder(runs.path.parent / "undisturbed")
    key = write_spec(runs, tiny[0])
    execute_run(write_spec(other, tiny[0]), replace(place, runs=str(other.path)))
    made = Pretraining.update

    def update(self: Pretraining, step: int, batch: Any) -> None:
        if step == 11:
            raise Killed
        made(self, step, batch)

    monkeypatch.setattr(Pretraining, "update", update)
    with pytest.raises(Killed):
        execute_run(key, replace(place, checkpoint_seconds=0.0))
    monkeypatch.setattr(Pretraining, "update", made)
    assert getattr(runs.read(key), "state", None) == "running"
    record = execute_run(key, place)
    assert record.state == "done"
    one, two = (load_file(folder.attempt_folder(key) / "encoder.safetensors") for folder in (runs, other))
    assert all(torch.equal(one[name], two[name]) for name in one)
    assert [point.step for point in MetricLog(runs.attempt_folder(key) / "spool.jsonl").read()] == list(range(1, 21))
    assert record.results == getattr(other.read(key), "results", None)


@pytest.mark.parametrize(("broken", "is_mistake"), [(5, True), (11, False)])
def test_a_diverged_run_is_recorded(
    runs: RunsFolder, place: RunContext, tiny: Tiny, monkeypatch: pytest.MonkeyPatch, broken: int, is_mistake: bool
) -> None:
    """Check that a diverged run raises no error, records its last update and metrics, and saves no encoder."""
    made = Pretraining.update

    def update(self: Pretraining, step: int, batch: Any) -> None:
        if step == broken - 1:
            self.state.method.online.encoder.conv1.weight.data.fill_(torch.nan)
        made(self, step, batch)

    monkeypatch.setattr(Pretraining, "update", update)
    key = write_spec(runs, tiny[0])
    record = execute_run(key, place)
    assert record == runs.read(key)
    assert record.state == "diverged"
    assert f"update {broken}" in str(record.error)
    assert ("optimizer.base_lr" in str(record.error)) == is_mistake
    assert str(record.error) in record.caveats[-1]
    assert record.results["pretrain.updates"] == broken
    assert "pretrain.loss" not in record.results
    assert record.cost["wall_s"] > 0
    assert not (runs.attempt_folder(key) / "encoder.safetensors").exists()


def test_a_full_gpu_outside_an_update(
    runs: RunsFolder, place: RunContext, tiny: Tiny, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Check that a lack of GPU memory is explained even if it is the augmentation that meets it."""
    monkeypatch.setattr(torch.cuda, "mem_get_info", lambda: (10**9, 80 * 10**9))
    monkeypatch.setattr(augment, "make_views", Mock(side_effect=torch.OutOfMemoryError("CUDA out of memory")))
    with pytest.raises(DeviceFullError, match="needs more than the GPU's 80 GB"):
        execute_run(write_spec(runs, tiny[0]), place)
