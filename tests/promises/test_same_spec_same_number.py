"""The same spec has the same key and the same number.

The recorded keys of all tables are held in specs/test_run_key.py, the recorded trajectories in
training/test_trajectories.py, whole updates in methods/test_released_updates.py, and the results folder of an earlier
version in test_golden_home.py.
"""

import json

import pytest

import harness
from harness.tracking.results_file import ResultsFile
from tests.support import GOLDEN_FOLDER
from tests.support.public_commands import SHORT, read_plan, read_scores, read_weights, run_here
from tests.support.recorded_runs import RECORDED

pytestmark = pytest.mark.usefixtures("project")


@pytest.mark.parametrize("profile", ["laptop", "imagenet"])
def test_a_plan_has_the_recorded_keys(profile: str) -> None:
    recorded = set()
    for seeds in json.loads((GOLDEN_FOLDER / "keys" / "table5b.json").read_text())[profile].values():
        for keys in seeds.values():
            recorded.add(keys["evaluation"])
    runs = read_plan("table5b", "--seeds", "3", "--profile", profile)["runs"]
    assert {run["key"] for run in runs if run["kind"] == "linear"} == recorded


def test_recorded_runs_are_still_found() -> None:
    results = harness.results("table5b", seeds=3, source=RECORDED)
    assert set(results["state"]) == {"done"}
    means = results.query("metric == 'linear.top1'").groupby("cell")["value"].mean()
    assert means[["byol", "simclr", "untrained"]].round(1).tolist() == [96.3, 97.4, 80.4]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("words", "pretrainings"),
    [
        ("table5b", 8),
        ("table5b --set schedule.epochs=3", 8),
        ("table5b --seeds 3", 24),
        ("table5b --profile imagenet", 24),
    ],
)
def test_a_laptop_runs_one_seed_unless_more_are_asked_for(words: str, pretrainings: int) -> None:
    kinds = [run["kind"] for run in read_plan(*words.split())["runs"]]
    assert kinds.count("pretrain") == pretrainings


@pytest.mark.slow
def test_a_table_shows_only_its_own_seeds_and_mentions_further_ones() -> None:
    study = harness.Study(["table5b", "table19"], seeds=3)
    keys = [run.key for run in study.plan().plan.runs]
    for record in ResultsFile(RECORDED).list_records(keys):
        study.resolved.site.store.write(record)
    for options in ({}, {"source": RECORDED}):
        assert set(harness.results("table5b", **options)["seed"]) == {0}
        assert set(harness.results("table5b", seeds=3, **options)["seed"]) == {0, 1, 2}
    assert "--seeds 3" in str(harness.Study("table5b").report())
    assert "--seeds 3" not in str(harness.Study("table19").report()), "it shares only some runs with Table 5b"


@pytest.mark.slow
def test_a_run_has_the_same_bits_whatever_ran_before_it(monkeypatch: pytest.MonkeyPatch) -> None:
    command = ["byol_r50_300ep", *SHORT, "--name", "mine"]
    run_here(*command, "--seeds", "2")
    scores = read_scores("mine")
    first, second = (read_weights("mine:byol_r50_300ep", seed) for seed in (0, 1))
    assert first != second

    monkeypatch.setenv("HARNESS_HOME", "another home")
    run_here(*command, "--first-seed", "1", "--seeds", "1")
    assert read_weights("mine:byol_r50_300ep", seed=1) == second
    assert read_scores("mine") == {place: score for place, score in scores.items() if place[1] == 1}
