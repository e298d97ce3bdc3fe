"""Execute single runs in this process, and check everything from reading the spec to writing the record."""

import itertools
import json
import math
import sys
from dataclasses import replace
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest
import torch
from safetensors.torch import load_file
from sklearn.metrics import accuracy_score

from harness.config.expansion.expand import expand_table
from harness.core.custom_code import hash_code
from harness.core.errors import ConfigError, DataError
from harness.data.augmentation import augment
from harness.data.augmentation.random_params import ViewParams, centre_crop_params
from harness.data.loading.loader import Loader
from harness.data.storage.prepared_dataset import open_dataset
from harness.evaluation.finetune.spec import FinetuneSpec
from harness.evaluation.linear.spec import LinearSpec
from harness.evaluation.selection import selection_metric
from harness.execution.context import RunContext
from harness.execution.encoders import load_encoder
from harness.execution.run import RunLog, execute_run
from harness.models.heads import build_classifier, build_resnet
from harness.specs.choice import ChoiceSpec
from harness.specs.encoders import UntrainedEncoderSpec
from harness.specs.pretraining import PretrainSpec
from harness.specs.run_key import run_key
from harness.tracking.code_version import code_digest
from harness.tracking.records import MetricLog, RunsFolder, write_spec
from harness.training.loop import DeviceFullError, Stopped
from harness.training.pretraining import Pretraining
from tests.support.messages import mentions, raises_naming
from tests.support.runs.custom_methods import EXAMPLE_METHODS, custom_method_spec
from tests.support.runs.small_pretrainings import initial_state
from tests.support.tiers import soak_except

Tiny = tuple[PretrainSpec, LinearSpec]
PRETRAINING_RESULTS = {
    "loss",
    "spread",
    "effective_rank",
    "projection_norm",
    "align",
    "representation_uniform",
    "uniform",
    "online_top1",
}


@pytest.mark.slow
def test_pretraining_and_evaluation_store_records_metrics_and_choice(
    runs: RunsFolder, run_context: RunContext, tiny_specs: Tiny
) -> None:
    subject = tiny_specs[0]
    evaluation = replace(tiny_specs[1], epochs=4)
    record = execute_run(write_spec(runs, subject), replace(run_context, checkpoint_seconds=3600.0))
    assert record == runs.read(record.key)
    assert (record.state, record.kind, record.commit, record.error) == ("done", "pretrain", "test", None)
    assert set(record.results) == {f"pretrain.{name}" for name in PRETRAINING_RESULTS}
    assert all(math.isfinite(value) for value in record.results.values())
    assert record.flags == {"collapsed": False}
    assert record.cost["updates"] == 20
    assert record.cost["worker_s"] >= record.cost["first_update_s"] > 0
    assert (record.environment["world"], record.environment["compiled"]) == (1, False)
    folder = runs.attempt_folder(record.key)
    assert [point.step for point in MetricLog(folder / "spool.jsonl").read()] == list(range(21))
    assert not (folder / "checkpoints").exists(), "a finished run needs no checkpoints"

    measured = execute_run(write_spec(runs, evaluation), run_context)
    assert measured.state == "done"
    assert 30 < measured.results["linear_imagenet.top1"] <= measured.results["linear_imagenet.top5"] <= 100
    assert measured.selection == json.loads((runs.attempt_folder(measured.key) / "selection.json").read_text())
    assert measured.selection["chosen"] in measured.selection["candidates"]


@pytest.mark.slow
def test_a_run_resumed_under_another_commit_names_both(
    runs: RunsFolder, run_context: RunContext, tiny_specs: Tiny
) -> None:
    key = write_spec(runs, tiny_specs[0])
    asked = itertools.count()
    with pytest.raises(Stopped):
        execute_run(key, replace(run_context, commit="first"), stop_requested=lambda: next(asked) == 5)
    for _ in range(2):  # the record must not name the same commit twice
        with pytest.raises(Stopped):
            execute_run(key, replace(run_context, commit="second"), stop_requested=lambda: True)
    record = execute_run(key, replace(run_context, commit="second"))
    assert record.state == "done"
    assert [one.commit for one in record.code_versions] == ["first", "second"]
    assert {one.code for one in record.code_versions} == {code_digest(tiny_specs[0])}


@pytest.mark.usefixtures("kept_checkpoints")
def test_a_supervised_pretraining_has_the_accuracy_that_scikit_learn_counts(
    runs: RunsFolder, run_context: RunContext, tiny_specs: Tiny
) -> None:
    subject = expand_table("extras", "laptop", seeds=1, cell_id="supervised").cell_seeds[0].encoder
    assert isinstance(subject, PretrainSpec)
    subject = replace(subject, schedule=replace(subject.schedule, epochs=3))
    record = execute_run(write_spec(runs, subject), run_context)
    assert (record.state, record.kind, record.flags) == ("done", "pretrain", {})
    assert set(record.results) == {f"pretrain.{name}" for name in ("loss", "train_top1", "top1", "top5")}
    assert record.results["pretrain.top1"] > 70
    checkpoint = torch.load(max((runs.attempt_folder(record.key) / "checkpoints").iterdir()))["state"]["method"]
    assert record.results["pretrain.top1"] == pytest.approx(_top1(subject, checkpoint, Path(run_context.data)))
    measured = execute_run(write_spec(runs, replace(tiny_specs[1], subject=record.key)), run_context)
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


@pytest.mark.slow
def test_the_better_fine_tuning_is_chosen_on_validation_and_tested(runs: RunsFolder, run_context: RunContext) -> None:
    cell_seed = expand_table("fractions", "laptop", seeds=1, cell_id="supervised_10").cell_seeds[0]
    encoder = replace(cell_seed.encoder, seed=3)
    write_spec(runs, encoder)
    first, second = (replace(one, subject=run_key(encoder), epochs=10) for one in cell_seed.candidates[::2])
    assert isinstance(cell_seed.evaluation, ChoiceSpec)
    keys = (run_key(first), run_key(second))
    choice = replace(cell_seed.evaluation, subject=run_key(encoder), candidates=keys)
    key = write_spec(runs, choice)
    write_spec(runs, first)
    with raises_naming(RuntimeError, keys[0]):
        execute_run(key, run_context)
    found = [execute_run(write_spec(runs, one), run_context) for one in (first, second)]
    assert [record.state for record in found] == ["done", "done"]
    assert all(set(record.results) == {selection_metric(first)} for record in found)
    record = execute_run(key, run_context)
    scores = [one.results[selection_metric(first)] for one in found]
    best = scores.index(max(scores))
    assert record.selection["scores"] == scores
    assert record.selection["chosen"] == record.selection["candidates"][best]
    assert keys[best] in str(record.selection["chosen"])
    network = load_file(runs.attempt_folder(keys[best]) / "network.safetensors")
    assert record.results["finetune.top1"] == pytest.approx(
        _top1(_as_pretrained(first), network, Path(run_context.data))
    )
    assert record.results["finetune.top1"] <= record.results["finetune.top5"] <= 100
    assert not (runs.attempt_folder(keys[1 - best]) / "network.safetensors").exists(), "nothing needs the other network"
    again = execute_run(write_spec(runs, replace(choice, evaluation="semi")), run_context)
    assert again.selection["chosen"] == record.selection["chosen"]
    assert again.results["semi.top1"] == record.results["finetune.top1"]


def _as_pretrained(spec: FinetuneSpec) -> PretrainSpec:
    """Return a supervised pretraining that has the same network as a fine-tuning, for use as argument of `_top1`."""
    subject = expand_table("extras", "laptop", seeds=1, cell_id="supervised").cell_seeds[0].encoder
    assert isinstance(subject, PretrainSpec)
    assert subject.data.image_size == spec.data.image_size
    return subject


def test_a_diverged_candidate_is_never_chosen(runs: RunsFolder, run_context: RunContext, write_record: Any) -> None:
    cell_seed = expand_table("fractions", "laptop", seeds=1, cell_id="supervised_10").cell_seeds[0]
    write_spec(runs, cell_seed.encoder)
    good = replace(cell_seed.candidates[0], epochs=1)
    bad = replace(good, learning_rate=1e30)
    keys = tuple(write_spec(runs, one) for one in (bad, good))
    assert execute_run(keys[0], run_context).state == "diverged"
    execute_run(keys[1], run_context)
    choice = write_spec(runs, replace(cell_seed.evaluation, candidates=keys))
    record = execute_run(choice, run_context)
    assert record.selection["scores"][0] is None
    assert keys[1] in str(record.selection["chosen"])
    none = execute_run(write_spec(runs, replace(cell_seed.evaluation, candidates=keys[:1])), run_context)
    assert (none.state, none.results) == ("diverged", {})
    assert mentions(none.error, 1), "the error must give the number of candidates"
    assert not (runs.attempt_folder(none.key) / "selection.json").exists()


@pytest.mark.slow
@pytest.mark.usefixtures("kept_checkpoints", "few_images")
def test_the_saved_encoder_is_the_online_encoder(runs: RunsFolder, run_context: RunContext, tiny_specs: Tiny) -> None:
    key = write_spec(runs, tiny_specs[0])
    execute_run(key, run_context)
    encoder = load_file(runs.attempt_folder(key) / "encoder.safetensors")
    checkpoint = torch.load(max((runs.attempt_folder(key) / "checkpoints").iterdir()))["state"]["method"]
    prefix = "online.encoder."
    kept = {name.removeprefix(prefix): value for name, value in checkpoint.items() if name.startswith(prefix)}
    assert encoder.keys() == kept.keys()
    assert all(torch.equal(encoder[name], kept[name]) for name in kept)
    loaded = load_encoder(runs, key).state_dict()
    assert all(torch.equal(loaded[name], kept[name]) for name in kept)


def test_the_untrained_encoder_has_the_initial_weights(runs: RunsFolder, tiny_specs: Tiny) -> None:
    spec = UntrainedEncoderSpec(kind="random", encoder="resnet_tiny", width=1, norm="batch", seed=tiny_specs[0].seed)
    untrained = load_encoder(runs, write_spec(runs, spec)).state_dict()
    started = initial_state(tiny_specs[0]).method.encoder.state_dict()
    assert all(torch.equal(untrained[name], started[name]) for name in started)


def test_an_error_is_recorded_and_raised(
    runs: RunsFolder, run_context: RunContext, tiny_specs: Tiny, tmp_path: Path
) -> None:
    key = write_spec(runs, tiny_specs[0])
    with pytest.raises(DataError):
        execute_run(key, replace(run_context, data=str(tmp_path / "nowhere")))
    record = runs.read(key)
    assert record is not None
    assert record.state == "failed"
    assert mentions(record.error, "DataError", tmp_path / "nowhere" / "digits", "harness prepare digits")
    assert record.ended_unix_s is not None
    assert "in open_dataset" in runs.log_file(key).read_text(), "the traceback must name the place of the error"


@pytest.mark.slow
@pytest.mark.parametrize(("broken", "is_mistake"), [(5, True), (11, False)])
def test_a_diverged_run_is_recorded(
    runs: RunsFolder,
    run_context: RunContext,
    tiny_specs: Tiny,
    monkeypatch: pytest.MonkeyPatch,
    broken: int,
    is_mistake: bool,
) -> None:
    made = Pretraining.update

    def update(self: Pretraining, step: int, batch: Any) -> None:
        if step == broken - 1:
            self.state.method.online.encoder.conv1.weight.data.fill_(torch.nan)
        made(self, step, batch)

    monkeypatch.setattr(Pretraining, "update", update)
    key = write_spec(runs, tiny_specs[0])
    record = execute_run(key, run_context)
    assert record == runs.read(key)
    assert record.state == "diverged"
    assert mentions(record.error, broken)
    assert ("optimizer.base_lr" in str(record.error)) == is_mistake
    assert str(record.error) in record.caveats[-1]
    assert record.results["pretrain.updates"] == broken
    assert "pretrain.loss" not in record.results
    assert record.cost["wall_s"] > 0
    assert not (runs.attempt_folder(key) / "encoder.safetensors").exists()


def test_a_full_gpu_outside_an_update_is_explained(
    runs: RunsFolder, run_context: RunContext, tiny_specs: Tiny, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(torch.cuda, "mem_get_info", lambda: (10**9, 80 * 10**9))
    monkeypatch.setattr(augment, "make_views", Mock(side_effect=torch.OutOfMemoryError("CUDA out of memory")))
    with raises_naming(DeviceFullError, "80 GB"):
        execute_run(write_spec(runs, tiny_specs[0]), run_context)


@pytest.mark.slow
@pytest.mark.parametrize("name", soak_except(["vicreg", "moco"], "moco"))
def test_a_run_trains_the_copy_of_its_method_unless_it_was_edited(
    name: str, tiny_specs: tuple[PretrainSpec, LinearSpec], runs: RunsFolder, run_context: RunContext
) -> None:
    spec = replace(tiny_specs[0], objective=custom_method_spec(EXAMPLE_METHODS[name]).objective).canonical()
    spec = replace(spec, schedule=replace(spec.schedule, epochs=1, batch_size=256, bn_batch_size=256))
    key = write_spec(runs, spec)
    source = EXAMPLE_METHODS[name].read_bytes()
    copy = runs.run_folder(key) / "method.py"
    assert copy.read_bytes() == source

    copy.write_text("x = 1")
    with raises_naming(ConfigError, copy):
        execute_run(key, run_context)

    copy.write_bytes(source)
    record = execute_run(key, run_context)
    assert record.state == "done"
    assert record.cost["updates"] == 5
    assert record.inputs["method"] == hash_code(source)


def test_output_is_shown_and_kept(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    path = tmp_path / "run.log"
    for rank in range(2):
        with RunLog(path, rank).copy_output():
            print("loss", rank)
            kept = sys.stderr
            kept.write("no end")
        kept.write(" of a later run\n")
    assert path.read_text() == "loss 0\nno end\n[rank 1] loss 1\n[rank 1] no end\n"
    assert capsys.readouterr() == ("loss 0\nloss 1\n", 2 * "no end of a later run\n")


def test_a_log_that_cannot_be_written_is_no_error(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    with RunLog(tmp_path, 0).copy_output():
        print("shown")
    assert capsys.readouterr().out == "shown\n"
