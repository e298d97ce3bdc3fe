"""Check with real runs that no result outlives the encoder, the candidates or the dataset from which it was made."""

import json
import shutil
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import pytest
import torch

import harness
from harness.cli import main
from harness.core.errors import DataError
from harness.data.preparation import prepare
from harness.data.raw_files.synthetic import encode_jpeg, generate_picture, write_file
from harness.data.readers.digits import read_digits
from harness.evaluation.linear.spec import LinearSpec
from harness.execution import run as run_module
from harness.execution.active_run import ActiveRun
from harness.execution.context import RunContext
from harness.execution.run import execute_run
from harness.models.resnet import ResNet
from harness.planning.cost import MachineSpeeds, RunCost
from harness.planning.machines import find_machine
from harness.planning.plan import Plan, PlannedRun, read_status, retire_lost_candidates
from harness.specs.choice import NETWORK_FILE, ChoiceSpec
from harness.specs.costs import WorkloadShape
from harness.specs.datasets import dataset_facts
from harness.specs.pretraining import PretrainSpec
from harness.specs.run_key import run_key
from harness.tracking.records import Record, RunsFolder, write_spec
from harness.training.checkpoint import save_encoder
from harness.training.loop import Stopped
from harness.training.pretraining import Pretraining
from tests.execution.evaluations.test_choice_finetune import candidates
from tests.support.messages import mentions, raises_naming

Tiny = tuple[PretrainSpec, LinearSpec]
Execute = Callable[..., Record]


@pytest.fixture
def runs(tmp_path: Path, data: Path) -> RunsFolder:
    """Return an empty runs folder, with a copy of the datasets that the test may change."""
    return RunsFolder(tmp_path / "runs", shutil.copytree(data, tmp_path / "data"))


@pytest.fixture
def short(tiny_specs: Tiny) -> Tiny:
    """Return a pretraining and its linear evaluation with a few updates each."""
    schedule = replace(tiny_specs[0].schedule, batch_size=512, bn_batch_size=512)
    subject = replace(tiny_specs[0], schedule=schedule, data=replace(tiny_specs[0].data, image_size=8))
    return subject, replace(
        tiny_specs[1], subject=run_key(subject), batch_size=256, data=replace(tiny_specs[1].data, image_size=8)
    )


@pytest.fixture
def execute(runs: RunsFolder, tmp_path: Path) -> Execute:
    """Return a function that executes the run of a spec."""
    context = RunContext(runs=str(runs.path), data=str(tmp_path / "data"), commit="test", checkpoint_seconds=0.0)
    return lambda spec, **how: execute_run(write_spec(runs, spec), context, **how)


def change_training(monkeypatch: pytest.MonkeyPatch) -> None:
    """Make pretraining runs end with different weights, as a bug fix would."""

    def save(task: Pretraining, path: Path) -> None:
        with torch.no_grad():
            task.state.method.encoder.conv1.weight.neg_()
        save_encoder(path, task.state.method.encoder)

    monkeypatch.setattr(Pretraining, "save_encoder", save)


def prepare_digits(folder: Path, shift: int) -> None:
    """Prepare the digits again, with the labels of images that are `shift` places away."""
    digits = read_digits()
    order = torch.arange(len(digits.labels)).roll(shift).numpy()
    shutil.rmtree(folder / "digits")
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("harness.data.readers.digits.read_digits", lambda: replace(digits, labels=digits.labels[order]))
        prepare.prepare_dataset("digits", folder, lambda _: None)


@pytest.mark.slow
def test_an_evaluation_does_not_outlive_its_encoder(
    runs: RunsFolder, short: Tiny, execute: Execute, monkeypatch: pytest.MonkeyPatch
) -> None:
    subject = execute(short[0]).key
    first = execute(short[1])
    other = execute(replace(short[1], momentum=0.5))
    shutil.rmtree(runs.run_folder(subject))
    assert read_status(runs, first.key, short[1]) == "outdated"
    execute(short[0])
    assert read_status(runs, first.key, short[1]) == "done"
    assert execute(short[1]).started_unix_s == first.started_unix_s

    shutil.rmtree(runs.run_folder(subject))
    change_training(monkeypatch)
    execute(short[0])
    assert read_status(runs, first.key, short[1]) == "outdated"
    second = execute(short[1], other_keys=[other.key])
    assert second.results != first.results
    assert [read_status(runs, key, short[1]) for key in (first.key, other.key)] == ["done", "done"]
    assert (
        json.loads((runs.run_folder(first.key) / "attempt-1" / "record.json").read_text())["results"] == first.results
    )


@pytest.mark.slow
def test_an_evaluation_does_not_resume_with_another_encoder(
    runs: RunsFolder, short: Tiny, execute: Execute, monkeypatch: pytest.MonkeyPatch
) -> None:
    subject = execute(short[0]).key
    key = run_key(short[1])
    with pytest.raises(Stopped):
        execute(short[1], stop_requested=lambda: any(runs.attempt_folder(key).glob("checkpoints/*")))
    shutil.rmtree(runs.run_folder(subject))
    change_training(monkeypatch)
    execute(short[0])
    resumed = execute(short[1])
    shutil.rmtree(runs.run_folder(key))
    undisturbed = execute(short[1])
    assert (resumed.results, resumed.selection["scores"]) == (undisturbed.results, undisturbed.selection["scores"])


@pytest.mark.slow
def test_a_replaced_encoder_file_is_refused(runs: RunsFolder, short: Tiny, execute: Execute) -> None:
    save_encoder(runs.attempt_folder(execute(short[0]).key) / "encoder.safetensors", ResNet(*short[0].architecture))
    with raises_naming(DataError, "encoder.safetensors", f"harness clean --retire {short[1].subject}"):
        execute(short[1])


@pytest.mark.slow
def test_a_choice_follows_its_candidates(
    runs: RunsFolder, short: Tiny, execute: Execute, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Check that a choice needs the records of its candidates, but not the networks that `harness clean` deletes."""
    subject = execute(short[0]).key
    candidate = replace(candidates("digits", subject)[1], epochs=1, steps=None, batch_size=512, precision="float32")
    candidate = replace(candidate, data=replace(candidate.data, image_size=8))
    key = execute(candidate).key
    facts = {"evaluation": "semi", "evaluation_version": 1, "subject": subject, "data": candidate.data}
    choice = ChoiceSpec(kind="choice", candidates=(key,), **facts)
    first = execute(choice)
    (runs.attempt_folder(key) / NETWORK_FILE).unlink()
    assert read_status(runs, first.key, choice) == "done"

    shutil.rmtree(runs.run_folder(key))
    monkeypatch.setattr("harness.execution.evaluate.load_encoder", lambda *_: ResNet(*short[0].architecture))
    execute(candidate)
    assert read_status(runs, first.key, choice) == "outdated"
    assert execute(choice).results != first.results
    assert read_status(runs, first.key, choice) == "done"


@pytest.mark.slow
@pytest.mark.parametrize("new", [(), ("0123456789abcdef",)], ids=["fewer candidates", "a new candidate"])
def test_a_deleted_network_is_trained_again(
    runs: RunsFolder, short: Tiny, execute: Execute, new: tuple[str, ...]
) -> None:
    """Check that a candidate can be tested after a grid has chosen another one."""
    subject = execute(short[0]).key
    first = replace(candidates("digits", subject)[1], epochs=1, steps=None, batch_size=512, precision="float32")
    first = replace(first, data=replace(first.data, image_size=8))
    specs = {execute(spec).key: spec for spec in (first, replace(first, learning_rate=0.01))}
    facts = {"evaluation": "semi", "evaluation_version": 1, "subject": subject, "data": first.data}
    whole = ChoiceSpec(kind="choice", candidates=tuple(specs), **facts)
    chosen = execute(whole)
    (loser,) = (key for key in specs if not str(chosen.selection["chosen"]).endswith(key))
    single = replace(whole, candidates=(loser,))

    def plan_choice(choice: ChoiceSpec) -> Plan:
        cost = RunCost(WorkloadShape("choice", "resnet_tiny_x1", 8, "float32"), 0, 0, 0)
        planned = PlannedRun(run_key(choice), choice, "missing", (), 0, cost=cost)
        return Plan((planned,), MachineSpeeds(find_machine("cpu", "here")))

    assert retire_lost_candidates(plan_choice(whole), runs) == []
    assert retire_lost_candidates(plan_choice(replace(single, candidates=(loser, *new))), runs) == [loser]
    assert read_status(runs, loser, specs[loser]) == "missing"
    execute(specs[loser])
    assert execute(single).state == "done"
    assert read_status(runs, chosen.key, whole) == "done"


@pytest.mark.slow
def test_results_follow_the_content_of_their_dataset(
    runs: RunsFolder, short: Tiny, execute: Execute, tmp_path: Path
) -> None:
    first = execute(short[0])
    prepare_digits(tmp_path / "data", shift=0)
    assert read_status(runs, first.key, short[0]) == "done"
    assert read_status(RunsFolder(runs.path, tmp_path / "empty"), first.key, short[0]) == "done"
    prepare_digits(tmp_path / "data", shift=1)
    assert read_status(runs, first.key, short[0]) == "outdated"
    assert execute(short[0]).inputs != first.inputs
    assert read_status(runs, first.key, short[0]) == "done"


@pytest.mark.slow
def test_the_order_in_which_images_were_read_outdates_nothing(
    runs: RunsFolder, short: Tiny, execute: Execute, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Check that results survive if the same images are prepared from another layout, such as parquet for folders."""
    key = execute(short[0]).key
    file = tmp_path / "data" / "digits" / "train.beton"
    first = file.read_bytes()
    digits = read_digits()
    shutil.rmtree(file.parent)
    backwards = torch.arange(len(digits.labels)).flip(0).numpy()
    monkeypatch.setattr("harness.data.readers.digits.read_digits", lambda: replace(digits, read_order=backwards))
    prepare.prepare_dataset("digits", tmp_path / "data", lambda _: None)
    assert file.read_bytes() != first
    assert read_status(runs, key, short[0]) == "done"


@pytest.mark.slow
def test_an_outdated_encoder_is_not_handed_out_silently(
    runs: RunsFolder,
    short: Tiny,
    execute: Execute,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    monkeypatch.setenv("HARNESS_HOME", str(tmp_path))
    monkeypatch.setenv("HARNESS_DATA", str(tmp_path / "data"))
    key = execute(short[0]).key

    def count_warnings() -> int:
        assert main(["export", key, "--out", str(tmp_path / "encoder.safetensors")]) == 0
        harness.load_encoder(key)
        return sum(mentions(line, key) for line in capsys.readouterr().err.splitlines())

    assert count_warnings() == 0
    prepare_digits(tmp_path / "data", shift=1)
    assert count_warnings() == 2


@pytest.mark.slow
def test_a_dataset_that_is_replaced_during_a_run_fails_it(
    runs: RunsFolder, short: Tiny, execute: Execute, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    pretrain = run_module.pretrain

    def disturbed(run: ActiveRun, spec: PretrainSpec) -> Record:
        record = pretrain(run, spec)
        prepare_digits(tmp_path / "data", shift=1)
        return record

    monkeypatch.setattr(run_module, "pretrain", disturbed)
    with raises_naming(DataError, tmp_path / "data" / "digits"):
        execute(short[0])
    assert read_status(runs, run_key(short[0]), short[0]) == "failed"
    monkeypatch.setattr(run_module, "pretrain", pretrain)
    assert execute(short[0]).state == "done"


@pytest.mark.slow
def test_a_run_refuses_other_images_than_its_key_names(
    runs: RunsFolder, short: Tiny, execute: Execute, tmp_path: Path
) -> None:

    def prepare_images(first: int) -> None:
        for label in range(2):
            for number in range(first, first + 30):
                picture = encode_jpeg(generate_picture(label, number))
                write_file(tmp_path / f"images{first}" / str(label) / f"{number}.jpg", picture)
        shutil.rmtree(tmp_path / "data" / "own", ignore_errors=True)
        prepare.prepare_custom_dataset("own", tmp_path / "data", lambda _: None, tmp_path / f"images{first}")

    prepare_images(0)
    data = replace(short[0].data, dataset="own", **dataset_facts("own").spec_fields())
    spec = replace(short[0], data=data, schedule=replace(short[0].schedule, batch_size=32, bn_batch_size=32))
    finished = execute(spec)
    prepare_images(100)
    with raises_naming(DataError, tmp_path / "data" / "own", "split_id", data.split_id):
        execute(replace(spec, seed=1))
    assert execute(spec).results == finished.results
    assert read_status(runs, finished.key, spec) == "done"
