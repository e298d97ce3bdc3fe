"""Check what a Ray user finds in Tune's folder after a sweep, with Tune's own tools."""

from __future__ import annotations

import struct
from collections import defaultdict
from pathlib import Path
from typing import Any

import pytest

from harness.planning.plan import Plan
from harness.planning.site import Site
from harness.study.study import Study
from harness.tracking.records import RunsFolder, read_spec
from tests.support import CHECKOUT
from tests.support.written_runs import TOP1, VALID_TOP1, write_run

pytest.importorskip("ray.tune")
from ray.tune import ExperimentAnalysis
from tensorboardX.proto.event_pb2 import Event

from harness.launch import tune
from harness.launch.tune_results import name_experiment, replay_run

TAU, DECAY = "objective.tau_base", "evaluate.weight_decay"
TEST_SCORE = 12.34375  # exact in float32


def plan_sweep() -> Plan:
    return Study("byol", grid={TAU: [0.5, 0.75], DECAY: [0, 0.25]}, seeds=1, name="mine").plan().plan


def read_scalars(trial_folder: Path) -> dict[str, list[tuple[int, float]]]:
    """Return the curves in a TensorBoard file, each of whose records has a length, an event and two checksums."""
    (file,) = trial_folder.glob("events.out.tfevents.*")
    content = file.read_bytes()
    curves = defaultdict(list)
    while content:
        (length,) = struct.unpack("<Q", content[:8])
        event = Event.FromString(content[12 : 12 + length])
        content = content[16 + length :]
        for value in event.summary.value:
            if value.HasField("simple_value"):
                curves[value.tag.removeprefix("ray/tune/")].append((event.step, value.simple_value))
    return dict(curves)


@pytest.mark.usefixtures("elsewhere")
def test_jobs_that_start_together_get_different_folders(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("time.strftime", lambda _: "now")
    plan = plan_sweep()
    assert name_experiment(plan) != name_experiment(plan)


@pytest.mark.ray
@pytest.mark.slow
@pytest.mark.timeout(900)
@pytest.mark.usefixtures("elsewhere")
def test_a_sweep_is_a_tune_experiment_without_test_scores_in_which_the_baseline_cannot_win(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Ray is real, but training is not. The best cell is a companion, and the untrained encoder beats all cells."""
    plan = plan_sweep()
    site = Site(home=tmp_path / "results", data=tmp_path, tracking_uri="")
    scores = {run.key: 100 * sum(dict(run.swept).values()) + 1 if run.swept else 999.0 for run in plan.runs}

    def invent_results(config: dict[str, Any], setup: Any) -> None:
        runs = RunsFolder(Path(setup.context.runs))
        for key in (config["key"], *config["companions"]):
            spec = read_spec(runs, key)
            results = {"pretrain.online_top1": TEST_SCORE}
            if not spec.is_pretraining:
                results = {VALID_TOP1: scores[key], TOP1: TEST_SCORE}
            write_run(runs, spec, updates=(0, 2, 6), results=results)
        replay_run(config, runs)

    monkeypatch.setenv("PYTHONPATH", str(CHECKOUT))  # the trials import `write_run`
    monkeypatch.setattr(tune, "_run_trial", invent_results)
    assert set(tune.execute_plan(plan, site, print).statuses.values()) == {"done"}

    (folder,) = (site.home / "tune").iterdir()
    analysis = ExperimentAnalysis(folder)
    frame = analysis.dataframe()
    assert sorted(frame["config/run/key"]) == sorted(run.key for run in plan.runs)
    assert frame.query("`config/kind` == 'pretrain'")["pretrain.loss"].tolist() == [1 / 8, 1 / 8]
    scored = frame.dropna(subset=VALID_TOP1).set_index([f"config/{TAU}", f"config/{DECAY}"])[VALID_TOP1]
    assert scored.to_dict() == {(0.5, 0): 51, (0.5, 0.25): 76, (0.75, 0): 76, (0.75, 0.25): 101}
    assert frame[f"untrained.{VALID_TOP1}"].max() == 999

    best = analysis.get_best_trial(VALID_TOP1, "max")
    assert (best.config[TAU], best.config[DECAY]) == (0.75, 0.25)
    assert best.config["cell"].removeprefix("mine:").replace(",", "_") in str(best)
    assert read_scalars(Path(best.path)) == {"linear.loss": [(0, 0.5), (2, 0.25), (6, 0.125)], VALID_TOP1: [(6, 101)]}

    files = [file for file in folder.rglob("*") if file.is_file()]
    assert sum(file.parent != folder for file in files) == 2 * len(plan.runs)
    spellings = (str(TEST_SCORE).encode(), struct.pack("<f", TEST_SCORE), struct.pack(">d", TEST_SCORE))
    for file in files:
        content = file.read_bytes()
        assert not any(spelling in content or spelling.hex().encode() in content for spelling in spellings), file
