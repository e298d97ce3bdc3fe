"""Check what a Ray user finds in Tune's folder after a sweep, with Tune's own tools."""

import json
import struct
import subprocess
import sys
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest

from harness.launch.driver import TrialRequest
from harness.planning.gpus import Resources
from harness.planning.plan import Plan
from harness.planning.site import Site
from harness.study.study import Study
from harness.tracking.cleanup import find_garbage
from harness.tracking.records import RunsFolder, read_spec
from tests.support import CHECKOUT
from tests.support.trial_requests import make_request
from tests.support.written_runs import SHOWN_VALID, TOP1, VALID_TOP1, write_run

pytest.importorskip("ray.tune")
from ray.tune import ExperimentAnalysis
from tensorboardX.proto.event_pb2 import Event
from tensorboardX.proto.plugin_hparams_pb2 import HParamsPluginData

from harness.launch.ray_tune import sweep, tuner
from harness.launch.ray_tune.results import list_callbacks, make_config, name_experiment, read_request, replay_run

TAU, DECAY = "objective.tau_base", "evaluate.weight_decay"
TEST_SCORE = 12.34375  # exact in float32


def plan_sweep() -> Plan:
    return Study("byol", grid={TAU: [0.5, 0.75], DECAY: [0, 0.25]}, seeds=1, name="mine").plan().plan


def read_summaries(trial_folder: Path) -> Iterator[tuple[int, Any]]:
    """Yield the steps and values in a TensorBoard file, whose records each have a length, an event and checksums."""
    (file,) = trial_folder.glob("events.out.tfevents.*")
    content = file.read_bytes()
    while content:
        (length,) = struct.unpack("<Q", content[:8])
        event = Event.FromString(content[12 : 12 + length])
        content = content[16 + length :]
        for value in event.summary.value:
            yield event.step, value


def read_scalars(trial_folder: Path) -> dict[str, list[tuple[int, float]]]:
    curves = defaultdict(list)
    for step, value in read_summaries(trial_folder):
        if value.HasField("simple_value"):
            curves[value.tag.removeprefix("ray/tune/")].append((step, value.simple_value))
    return dict(curves)


def log_trial(folder: Path, settings: dict[str, Any], reports: list[dict[str, Any]]) -> None:
    """Pass the reports of one trial to the callbacks, as Tune does."""
    trial = Mock(config=settings | {"run": {"key": "a"}}, local_path=str(folder), last_result={}, checkpoint=None)
    callbacks = list_callbacks(Mock(missing=()))
    for report in reports:
        for callback in callbacks:
            callback.on_trial_result(0, [trial], trial, report)
        trial.last_result = report
    for callback in callbacks:
        callback.on_trial_complete(0, [trial], trial)


def test_the_chosen_lambda_is_not_listed_with_the_accuracy_of_another(tmp_path: Path) -> None:
    last_tried = {"state": "running", "update": 45, "logistic.lambda": 1e-6, "logistic.valid.top1": 20.0}
    chosen = {"state": "running", "update": 46, "logistic.lambda": 0.1}
    log_trial(tmp_path, {}, [last_tried, chosen, {"state": "done", "transfer.valid.top1": 30.0}])
    row = json.loads((tmp_path / "result.json").read_text().splitlines()[-1])
    assert row == {"state": "done", "update": 46, "logistic.lambda": 0.1, "transfer.valid.top1": 30.0}


def test_tensorboard_shows_swept_lists_and_none(tmp_path: Path) -> None:
    settings = {"model.projector": [32, 16], "model.predictor": None, TAU: 0.5}
    log_trial(tmp_path, settings, [{"state": "done", SHOWN_VALID: 30.0}])
    (start,) = (value for _, value in read_summaries(tmp_path) if value.tag == "_hparams_/session_start_info")
    shown = HParamsPluginData.FromString(start.metadata.plugin_data.content).session_start_info.hparams
    assert shown["model.projector"].string_value == "[32, 16]"
    assert shown["model.predictor"].string_value == "None"
    assert shown[TAU].number_value == 0.5


@pytest.mark.usefixtures("outside_checkout")
def test_the_loggers_do_not_import_torch_in_the_driver_or_prevent_its_import() -> None:
    script = """
import sys
import harness.launch.ray_tune.sweep
from harness.launch.ray_tune.results import list_callbacks
from harness.study.study import Study
list_callbacks(Study("byol").plan().plan)
assert "tensorboardX" in sys.modules
assert "torch" not in sys.modules
"""
    subprocess.run([sys.executable, "-c", script], check=True)


@pytest.mark.usefixtures("outside_checkout")
def test_a_folder_is_named_after_the_only_experiment_with_missing_runs() -> None:
    """A search repeats its best trials in a second experiment, whose plan also has the finished search."""
    plan = plan_sweep()
    finished = Study("simclr", seeds=1, first_seed=5, name="other").plan().plan
    done = [replace(run, status="done") for run in finished.runs]
    both = replace(plan, runs=(*done, *plan.runs), table_specs=(*finished.table_specs, *plan.table_specs))
    assert name_experiment(both).startswith("mine_laptop_")


@pytest.mark.usefixtures("outside_checkout")
def test_a_trial_gets_the_request_that_the_searcher_made() -> None:
    run = plan_sweep().runs[0]
    request = make_request(run.key, Resources(workers=2, cpus=3, gpu=1.0, recomputes=True))
    assert read_request(make_config(run, request)) == request
    assert read_request(make_config(run, request=None)) is None


@pytest.mark.usefixtures("outside_checkout")
def test_jobs_that_start_together_get_different_folders(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("time.strftime", lambda _: "now")
    plan = plan_sweep()
    assert name_experiment(plan) != name_experiment(plan)


@pytest.mark.ray
@pytest.mark.timeout(900)
@pytest.mark.usefixtures("outside_checkout")
def test_a_sweep_is_a_tune_experiment_without_test_scores_in_which_the_baseline_cannot_win(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Ray is real, but training is not. The best cell shares another's trial; the untrained encoder beats all."""
    plan = plan_sweep()
    site = Site(home=tmp_path / "results", data=tmp_path, tracking_uri="")
    scores = {run.key: 100 * sum(dict(run.swept).values()) + 1 if run.swept else 999.0 for run in plan.runs}

    def invent_results(request: TrialRequest, setup: Any) -> None:
        runs = RunsFolder(Path(setup.context.runs))
        for key in (request.key, *request.companions):
            spec = read_spec(runs, key)
            results = {"pretrain.online_top1": TEST_SCORE}
            if not spec.is_pretraining:
                results = {VALID_TOP1: scores[key], TOP1: TEST_SCORE}
            write_run(runs, spec, updates=(0, 2, 6), results=results)
        replay_run(request.key, request.updates, runs)

    monkeypatch.setenv("PYTHONPATH", str(CHECKOUT))  # the trials import `write_run`
    monkeypatch.setattr(tuner, "_run_trial", invent_results)
    assert set(sweep.execute_plan(plan, site, print).statuses.values()) == {"done"}

    (folder,) = (site.home / "tune").iterdir()
    assert [one.path for one in find_garbage(site.store, site.ray_folder)] == [folder]
    analysis = ExperimentAnalysis(folder)
    frame = analysis.dataframe()
    assert sorted(frame["config/run/key"]) == sorted(run.key for run in plan.runs)
    assert frame.query("`config/kind` == 'pretrain'")["pretrain.loss"].tolist() == [1 / 8, 1 / 8]
    scored = frame.dropna(subset=SHOWN_VALID).set_index([f"config/{TAU}", f"config/{DECAY}"])[SHOWN_VALID]
    assert scored.to_dict() == {(0.5, 0): 51, (0.5, 0.25): 76, (0.75, 0): 76, (0.75, 0.25): 101}
    assert frame["untrained.linear.valid.top1"].max() == 999

    best = analysis.get_best_trial(SHOWN_VALID, "max")
    assert (best.config[TAU], best.config[DECAY]) == (0.75, 0.25)
    assert best.config["cell"].removeprefix("mine:").replace(",", "_") in str(best)
    assert read_scalars(Path(best.path)) == {
        "linear.loss": [(0, 0.5), (2, 0.25), (6, 0.125)],
        SHOWN_VALID: [(6, 101)],
    }

    files = [file for file in folder.rglob("*") if file.is_file()]
    assert sum(file.parent != folder for file in files) == 2 * len(plan.runs)
    spellings = (str(TEST_SCORE).encode(), struct.pack("<f", TEST_SCORE), struct.pack(">d", TEST_SCORE))
    for file in files:
        content = file.read_bytes()
        assert not any(spelling in content or spelling.hex().encode() in content for spelling in spellings), file
