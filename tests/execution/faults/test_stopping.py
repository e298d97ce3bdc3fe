"""Check that a run that was asked to stop, or was killed, resumes and ends as if undisturbed."""

import itertools
import os
import signal
import subprocess
from dataclasses import replace
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest
import torch
import torch.multiprocessing

from harness.config.expansion.expand import expand_table
from harness.data.storage.prepared_dataset import open_dataset
from harness.evaluation.linear.compute import LinearProbe
from harness.evaluation.linear.spec import LinearSpec
from harness.execution import run_dataset
from harness.execution.context import RunContext
from harness.execution.run import execute_run
from harness.planning.plan import read_status
from harness.specs.encoders import UntrainedEncoderSpec
from harness.specs.pretraining import PretrainSpec
from harness.specs.run_key import run_key
from harness.tracking.attempts import find_busy_attempts
from harness.tracking.records import RunsFolder, write_spec
from harness.training.loop import Stopped
from tests.support.checkout import Checkout
from tests.support.curves import read_curve
from tests.support.processes import Child
from tests.support.ranks import preloaded_process_context, run_on_two_ranks
from tests.support.runs.custom_methods import example_spec, with_tiny_vit
from tests.support.runs.small_pretrainings import BYOL, pretrain_spec
from tests.support.runs.task_checks import bitwise_equal
from tests.support.tiers import soak_except

Tiny = tuple[PretrainSpec, LinearSpec]
UPDATES, SEEN = 40, 5


def checkpoints(folder: Path) -> list[str]:
    return sorted(path.name for path in (folder / "checkpoints").iterdir())


@pytest.mark.usefixtures("kept_checkpoints")
def test_a_resumed_pretraining_and_its_resumed_evaluation_are_bit_identical_to_uninterrupted_ones(
    runs: RunsFolder, run_context: RunContext, tiny_specs: Tiny, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Stop each run after 3 of its 8 steps, inside the first of two epochs; compare results, curves and all state."""
    monkeypatch.setattr(run_dataset, "open_dataset", lambda *where: replace(open_dataset(*where), max_images=16))
    pretraining = pretrain_spec(BYOL, update=8, statistics=8, epochs=2)
    whole = RunsFolder(tmp_path / "uninterrupted")
    for spec in (pretraining, replace(tiny_specs[1], subject=run_key(pretraining), batch_size=4, epochs=2)):
        expected = execute_run(write_spec(whole, spec), replace(run_context, runs=str(whole.path)))
        key = write_spec(runs, spec)
        with pytest.raises(Stopped) as end:
            execute_run(key, run_context, stop_requested=Mock(side_effect=[False, False, True]))
        before = runs.metric_log(key).read()
        resumed = execute_run(key, run_context)

        assert (end.value.step, resumed.cost["updates"]) == (3, 8)
        assert runs.metric_log(key).read()[: len(before)] == before, "repeated steps would have other times"
        assert (resumed.state, resumed.output, resumed.results) == ("done", expected.output, expected.results)
        folders = [each.attempt_folder(key) for each in (runs, whole)]
        assert read_curve(folders[0]) == read_curve(folders[1])
        assert bitwise_equal(*(torch.load(max((folder / "checkpoints").iterdir())) for folder in folders))


@pytest.mark.slow
def test_sigterm_saves_a_run_which_then_ends_as_if_undisturbed(
    run_context: RunContext, data: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    checkout = Checkout(tmp_path / "checkout", epochs=UPDATES // 10, cells={"byol": {}}, pause_s=0.2)
    monkeypatch.setenv("HARNESS_ROOT", str(checkout.root))
    spec = expand_table("5b", "laptop", seeds=1).cell_seeds[0].encoder
    runs = RunsFolder(checkout.home / "runs")
    key = run_key(spec)
    command = checkout.command("run", "table5b", "--seeds", "1", "--debug", HARNESS_DATA=str(data))

    with Child(**command, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as process:
        process.until(lambda: len(read_curve(runs.attempt_folder(key))) > SEEN, every_s=0.02)
        process.send_signal(signal.SIGTERM)
        _, said = process.communicate(timeout=60)
    assert process.returncode == 143, said
    (newest,) = checkpoints(runs.attempt_folder(key))[-1:]
    at = int(newest.removeprefix("checkpoint-").removesuffix(".pt"))
    assert SEEN <= at < UPDATES
    assert read_status(runs, key, spec) == "interrupted"
    assert not list(runs.run_folder(key).rglob("*lease*"))

    undisturbed = RunsFolder(tmp_path / "whole" / "runs")
    record = execute_run(key, replace(run_context, runs=str(runs.path)))
    whole = execute_run(write_spec(undisturbed, spec), replace(run_context, runs=str(undisturbed.path)))
    assert (record.state, record.results, record.flags) == ("done", whole.results, whole.flags)
    assert read_curve(runs.attempt_folder(key)) == read_curve(undisturbed.attempt_folder(key))
    encoders = [(home.attempt_folder(key) / "encoder.safetensors").read_bytes() for home in (runs, undisturbed)]
    assert encoders[0] == encoders[1]
    assert "dropped_after" not in runs.metric_log(key).path.read_text(), "a resumed run must not repeat any update"


@pytest.mark.slow
@pytest.mark.usefixtures("few_images")
def test_a_stop_file_ends_a_run(runs: RunsFolder, run_context: RunContext, tiny_specs: Tiny, tmp_path: Path) -> None:
    key = write_spec(runs, tiny_specs[0])
    stop = tmp_path / "stop"
    stop.touch()
    with pytest.raises(Stopped) as end:
        execute_run(key, replace(run_context, checkpoint_seconds=3600.0), stop_requested=stop.exists)
    assert end.value.step == 1
    assert checkpoints(runs.attempt_folder(key)) == ["checkpoint-000000001.pt"]
    assert read_status(runs, key, tiny_specs[0]) == "interrupted"
    assert "Traceback" not in runs.log_file(key).read_text()
    stop.unlink()
    record = execute_run(key, run_context, stop_requested=stop.exists)
    other = RunsFolder(tmp_path / "undisturbed")
    whole = execute_run(write_spec(other, tiny_specs[0]), replace(run_context, runs=str(other.path)))
    assert (record.state, record.results) == ("done", whole.results)
    assert read_curve(runs.attempt_folder(key)) == read_curve(other.attempt_folder(key))


def rank_main(_rank: int, run_context: RunContext, key: str) -> str:
    """Execute the run on one of two ranks and return the name of the exception that ended it."""
    try:
        execute_run(key, run_context, stop_requested=lambda: True)
    except Exception as error:  # the test checks the type of the exception
        return type(error).__name__
    return "its end"


@pytest.mark.slow
def test_rank_0_stops_all_ranks(runs: RunsFolder, run_context: RunContext, tiny_specs: Tiny) -> None:
    """Check that after a stop request rank 0 saves and stops, and the other rank fails at its next collective."""
    encoder = UntrainedEncoderSpec(kind="random", encoder="resnet_tiny", width=1, norm="batch", seed=0)
    write_spec(runs, encoder)
    spec = replace(tiny_specs[1], subject=run_key(encoder))
    key = write_spec(runs, spec)
    run_context = replace(run_context, checkpoint_seconds=3600.0)
    told = run_on_two_ranks(rank_main, run_context, key)
    assert told[0] == "Stopped"
    assert told[1] != "Stopped"
    assert checkpoints(runs.attempt_folder(key)) == ["checkpoint-000000001.pt"]
    assert read_status(runs, key, spec) == "interrupted"


@pytest.fixture
def stop_request(monkeypatch: pytest.MonkeyPatch) -> list[bool]:
    """Return a request to stop: a list whose only value becomes true at the 12th update of a linear evaluation."""
    given, made = [False], LinearProbe.update

    def update(self: LinearProbe, step: int, batch: Any) -> None:
        given[0] = given[0] or step == 11
        made(self, step, batch)

    monkeypatch.setattr(LinearProbe, "update", update)
    return given


@pytest.mark.slow
@pytest.mark.usefixtures("kept_checkpoints")
def test_the_runs_of_a_group_stop_together(
    runs: RunsFolder, run_context: RunContext, tiny_specs: Tiny, tmp_path: Path, stop_request: list[bool]
) -> None:
    encoder = UntrainedEncoderSpec(kind="random", encoder="resnet_tiny", width=1, norm="batch", seed=0)
    first = replace(tiny_specs[1], subject=run_key(encoder))
    both = (first, replace(first, logit_clip=2.0, logit_penalty=0.05))
    other = RunsFolder(tmp_path / "alone")
    for each in (runs, other):
        write_spec(each, encoder)
    keys = [write_spec(runs, spec) for spec in both]
    with pytest.raises(Stopped) as end:
        execute_run(keys[0], run_context, keys[1:], lambda: stop_request[0])
    assert end.value.step == 12
    for key, spec in zip(keys, both, strict=True):
        assert checkpoints(runs.attempt_folder(key))[-1] == "checkpoint-000000012.pt"
        assert read_status(runs, key, spec) == "interrupted"
    execute_run(keys[0], run_context, keys[1:])
    for key, spec in zip(keys, both, strict=True):
        record = runs.read(key)
        alone = execute_run(write_spec(other, spec), replace(run_context, runs=str(other.path)))
        assert record is not None
        assert record.results == alone.results
        last = [torch.load(max((each.attempt_folder(key) / "checkpoints").iterdir())) for each in (runs, other)]
        for mine, theirs in zip(last[0]["state"]["heads"], last[1]["state"]["heads"], strict=True):
            assert all(torch.equal(mine[name], theirs[name]) for name in theirs)
        assert read_curve(runs.attempt_folder(key)) == read_curve(other.attempt_folder(key))


KILLED_AFTER, METHOD_UPDATES = 3, 5


def run_until_killed(key: str, run_context: RunContext) -> None:
    """Execute a run, and kill this process without warning after KILLED_AFTER updates."""
    updates = itertools.count(1)

    def kill_when_due() -> bool:
        if next(updates) == KILLED_AFTER:
            os.kill(os.getpid(), signal.SIGKILL)
        return False

    execute_run(key, run_context, stop_requested=kill_when_due)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "is_vit"), soak_except([("moco", False), ("dino", False), ("dino", True)], ("dino", True))
)
def test_killed_and_resumed_equals_undisturbed(name: str, is_vit: bool, data: Path, tmp_path: Path) -> None:
    """Check the encoder and all results after SIGKILL; the ViT has dropout and stochastic depth."""
    spec = example_spec(name, update=256, statistics=256, epochs=1)
    spec = with_tiny_vit(spec, drop_path_rate=0.5, proj_drop_rate=0.1) if is_vit else spec
    whole, killed = (RunsFolder(tmp_path / home / "runs") for home in ("whole", "killed"))
    first, second = (
        RunContext(runs=str(runs.path), data=str(data), commit="test", checkpoint_seconds=0.0)
        for runs in (whole, killed)
    )
    undisturbed = execute_run(write_spec(whole, spec), first)
    assert (undisturbed.state, undisturbed.cost["updates"]) == ("done", METHOD_UPDATES)

    key = write_spec(killed, spec)
    process = preloaded_process_context().Process(target=run_until_killed, args=(key, second), daemon=True)
    process.start()
    process.join()
    assert process.exitcode == -signal.SIGKILL
    assert not find_busy_attempts([killed.attempt_folder(key)])
    resumed = execute_run(key, second, stop_requested=(after_update := Mock(return_value=False)))
    assert METHOD_UPDATES - KILLED_AFTER <= after_update.call_count < METHOD_UPDATES, (
        "the run must continue from a checkpoint"
    )
    assert (resumed.output, resumed.results) == (undisturbed.output, undisturbed.results)
