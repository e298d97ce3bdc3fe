"""Test a search: what it declares, which combination it chooses, and how it continues."""

import re
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from matplotlib.figure import Figure

import harness
from harness.cli import main
from harness.config.experiment.cells import UNTRAINED_CELL
from harness.config.experiment.reading import saved_names
from harness.core.errors import ConfigError
from harness.evaluation.knn.spec import KnnSpec
from harness.planning.plan import Plan
from harness.reporting.formats.markdown import render_markdown
from harness.study.report import Report
from harness.study.search import recall_experiment
from harness.study.stages import report_study
from harness.study.study import Study
from harness.tracking.records import Record
from tests.support.messages import mentions, raises_naming
from tests.support.runs.custom_methods import EXAMPLE_METHODS
from tests.support.sweeps import declare, expand_named

pytestmark = pytest.mark.usefixtures("outside_checkout", "without_ray")
BYOL, SIMCLR = "byol", "simclr"
BOTH = ["--method", "byol", "--method", "simclr", "--name", "a"]
OVER = ["--over", "optimizer.base_lr=log:0.1:1", "--over", "objective.tau_base=1-log:0.001:0.1"]


@pytest.fixture
def executed(monkeypatch: pytest.MonkeyPatch, write_record: Callable[..., Record]) -> list[tuple[str, int]]:
    """Let runs finish at once; the score of a run is its learning rate. Return all sweeps and their cells."""
    found: list[tuple[str, int]] = []

    def run(plan: Plan, *_: object, **_options: bool) -> list[str]:
        latest = plan.table_specs[-1]
        cell_seeds = [cell_seed for cell_seed in latest.cell_seeds if cell_seed.cell_id != UNTRAINED_CELL]
        found.append((latest.name, len(cell_seeds)))
        for cell_seed in cell_seeds:
            assert cell_seed.pretraining is not None
            score = 50 + cell_seed.pretraining.optimizer.base_lr
            chosen = {"metric": "linear_imagenet.valid.top1", "candidates": ["a"], "chosen": "a", "scores": [score]}
            write_record(cell_seed.encoder, "done")
            write_record(cell_seed.evaluation, "done", results={"linear_imagenet.top1": score}, selection=chosen)
        return []

    monkeypatch.setattr("harness.study.stages.execute_missing", run)
    monkeypatch.setattr("harness.study.stages.report_study", lambda *_: Report({}))  # figures and MLflow take seconds
    return found


@pytest.fixture
def scorers(
    monkeypatch: pytest.MonkeyPatch, write_record: Callable[..., Record]
) -> dict[str, Callable[[float], float | None]]:
    """Let runs finish at once, and return each method's validation score as a function of its learning rate.

    The test result is 100 minus this score, so a choice by it would be the worst. Without a score, a training diverges.
    """
    found: dict[str, Callable[[float], float | None]] = {
        BYOL: {0.1: 70.0, 0.2: 62.0, 0.4: 45.0}.get,
        SIMCLR: {0.1: 40.0, 0.2: 60.0, 0.4: 65.0}.get,
    }

    def run(plan: Plan, *_: object, **_options: bool) -> list[str]:
        latest = plan.table_specs[-1]
        missing = {run.key for run in plan.missing}
        for cell_seed in latest.cell_seeds:
            if (spec := cell_seed.pretraining) and cell_seed.encoder_key in missing:
                score = found[latest.find_cell(cell_seed.cell_id).row](spec.optimizer.base_lr)
                write_record(spec, "diverged" if score is None else "done")
                if score is not None:
                    chosen = {
                        "metric": cell_seed.validation_metric,
                        "candidates": ["a"],
                        "chosen": "a",
                        "scores": [score],
                    }
                    write_record(
                        cell_seed.evaluation, "done", results={"linear_imagenet.top1": 100 - score}, selection=chosen
                    )
        return []

    monkeypatch.setattr("harness.study.stages.execute_missing", run)
    monkeypatch.setattr("harness.study.stages.report_study", lambda *_: Report({}))
    return found


def list_trainings(name: str, row: str) -> list[tuple[float, int]]:
    """Return the learning rate and the seed of each training run of one method."""
    table = expand_named(name)
    specs = (one.pretraining for one in table.cell_seeds if table.find_cell(one.cell_id).row == row)
    return [(spec.optimizer.base_lr, spec.seed) for spec in specs if spec]


def count_trials(name: str) -> dict[str, str]:
    """Return the number of trials that the legend of an experiment states for each method."""
    line = recall_experiment(name, "laptop").origin.tuning
    whole_numbers = re.findall(r"(?<![\d.])\d+(?!\.?\d| - )", line)  # but not the 1 of `1 - tau`
    return dict(zip(re.findall("BYOL|SimCLR", line), whole_numbers, strict=True))


def split_rows(printed: str) -> list[list[str]]:
    rows = []
    for line in printed.splitlines():
        if line.startswith("|"):
            cells = [cell.strip() for cell in line.split("|")[1:-1]]
            rows.append(cells)
    return rows[2:]


@pytest.mark.usefixtures("scorers")
def test_each_method_has_its_own_winner(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, drawn_figures: list[Figure]
) -> None:
    """Check the trials, the winners and their seeds, and the tables and the figure that an export gives elsewhere."""
    command = ["search", *BOTH, "--over", "optimizer.base_lr=0.1,0.2,0.4", "--seeds", "2"]
    assert main(command) == main(command) == 0
    assert list_trainings("a", BYOL) == list_trainings("a", SIMCLR)
    assert list_trainings("a.best", BYOL) == [(0.1, 1), (0.1, 2)]
    assert list_trainings("a.best", SIMCLR) == [(0.4, 1), (0.4, 2)]
    assert expand_named("a.best").cell_ids == (BYOL, SIMCLR, UNTRAINED_CELL)
    later = Study("a", trials=20, over={"optimizer.base_lr": [0.3, 0.5]}, name="b").plan().later_runs
    seeds = sorted(run.seed for run in later if run.spec.is_pretraining)
    assert seeds == [1, 1, 2, 2], "two winners, with two seeds each"
    assert count_trials("a.best") == {"BYOL": "3", "SimCLR": "3"}, "20 were allowed, but there are only three values"
    legend = recall_experiment("a.best", "laptop").origin.tuning

    assert main(["export", "results", "--out", "results.json"]) == 0
    monkeypatch.setenv("HARNESS_HOME", str(tmp_path / "another"))
    trials, best = map(render_markdown, report_study(Study("a", source="results.json").resolved).tables.values())
    assert [row[-1] for row in split_rows(trials)[:6]] == ["70.0", "62.0", "45.0", "65.0", "60.0", "40.0"]
    assert split_rows(best)[:2] == [["BYOL", "0.1", "30.0"], ["SimCLR", "0.4", "35.0"]]
    assert legend in best
    assert {line.get_label(): dict(line.get_xydata()) for line in drawn_figures[0].axes[0].lines[:2]} == {
        "BYOL": {0.1: 70, 0.2: 62, 0.4: 45},
        "SimCLR": {0.1: 40, 0.2: 60, 0.4: 65},
    }


@pytest.mark.slow
@pytest.mark.usefixtures("scorers")
def test_only_a_search_that_leaves_out_trials_waits_with_its_final_table() -> None:
    command = ["search", "--method", "byol", "--name", "a", "--over", "optimizer.base_lr=0.1,0.4", "--seeds", "1"]
    assert main([*command, "--cell", "no-a:*0.4"]) == 0
    assert not Study("a").resolved.finals
    assert main(["run", "a", "5b", "--seeds", "1", "--cell", "no-table5b:*"]) == 0
    tested = Study("a").results().query(f"experiment == 'a.best' and cell == '{BYOL}' and metric == 'linear.top1'")
    assert list(tested["value"]) == [30]


@pytest.mark.slow
@pytest.mark.usefixtures("scorers")
def test_a_trial_as_baseline_stands_for_the_winner_of_its_method() -> None:
    baseline = f"{SIMCLR}-base_lr0.1"
    assert main(["search", *BOTH, "--over", "optimizer.base_lr=0.1,0.4", "--baseline", baseline]) == 0
    tested = Study("a").results().query(f"cell == '{BYOL}' and metric == 'linear.top1'")
    assert list(tested["difference"]) == [30 - 35] * 3


@pytest.mark.slow
def test_a_repeat_trains_nothing_and_additions_train_only_what_is_new(scorers: dict[str, Any]) -> None:
    trained: list[tuple[str, float]] = []

    def score(method: str, rate: float) -> float:
        trained.append((method, rate))
        return 50 + rate

    scorers |= {BYOL: partial(score, BYOL), SIMCLR: partial(score, SIMCLR)}
    command = ["search", "--method", "byol", "--name", "a", *OVER[:2], "--trials", "3", "--seeds", "1"]
    assert main(command) == 0
    rates = [rate for rate, _ in list_trainings("a", BYOL)]
    assert len(set(rates)) == 3
    assert trained == [(BYOL, rate) for rate in (*rates, max(rates))]

    trained.clear()
    assert main(command) == 0
    assert trained == []
    assert main(["search", "a", "--trials", "2", "--replace"]) == 0
    assert len(list_trainings("a", BYOL)) == 2
    assert main(["search", "a", "--trials", "3", "--replace"]) == 0
    assert {rate for _, rate in trained} <= {max(rates[:2])}, "only another winner is tested"

    trained.clear()
    assert main(["search", "a", "--method", "simclr", "--replace"]) == 0
    assert trained == [(SIMCLR, rate) for rate in (*rates, max(rates))]

    trained.clear()
    assert main(["search", "a", "--trials", "4", "--replace"]) == 0
    *earlier, added = (rate for rate, _ in list_trainings("a", BYOL))
    assert earlier == rates
    assert set(trained) == {(BYOL, added), (SIMCLR, added)}


@pytest.mark.usefixtures("scorers")
def test_best_trials_use_the_seeds_after_the_search_seeds() -> None:
    assert main(["search", *BOTH, "--over", "optimizer.base_lr=0.1,0.2", "--first-seed", "100", "--seeds", "1"]) == 0
    assert sorted(list_trainings("a", BYOL)) == [(0.1, 100), (0.2, 100)]
    assert list_trainings("a.best", BYOL) == [(0.1, 101)]


@pytest.mark.slow
@pytest.mark.usefixtures("executed")
def test_a_search_on_a_table_with_an_added_method_tunes_every_row() -> None:
    command = ["search", "1a", "--method", "raft", "--over", "optimizer.base_lr=0.1,0.2", "--seeds", "1", "--name", "a"]
    assert main(command) == 0
    tested = Study("a").results().query("experiment == 'a.best' and metric == 'linear.top1' and state == 'done'")
    assert {"BYOL", "SimCLR", "RAFT"} <= set(tested["method"])


@pytest.mark.slow
@pytest.mark.usefixtures("executed")
def test_a_grid_on_a_table_with_an_added_method_says_how_to_get_the_other_winners() -> None:
    sweep = ["sweep", "1a", "--grid", "optimizer.base_lr=0.1,0.2"]
    assert main([*sweep, "--method", "raft", "--name", "a"]) == 0
    with pytest.raises(ConfigError, match="--method"):
        Study("a.best").results()

    assert main(sweep) == 0
    assert {"BYOL", "SimCLR", "RAFT"} <= set(Study("a.best").results()["method"])


@pytest.mark.slow
def test_a_method_that_always_diverges_keeps_its_row(scorers: dict[str, Any]) -> None:
    scorers[SIMCLR] = lambda _rate: None
    assert main(["search", *BOTH, "--over", "optimizer.base_lr=0.1,0.2"]) == 0
    states = Study("a").results().query("experiment == 'a.best'").groupby("cell")["state"].agg(set)
    assert (states[BYOL], states[SIMCLR]) == ({"done"}, {"diverged"})


@pytest.mark.slow
@pytest.mark.usefixtures("executed")
def test_the_legend_counts_the_trials_that_were_made() -> None:
    """Check a method that lacks the searched setting."""
    assert main(["search", *BOTH, *OVER[2:], "--trials", "3"]) == 0
    assert count_trials("a.best") == {"BYOL": "3", "SimCLR": "1"}


@pytest.mark.slow
@pytest.mark.usefixtures("executed")
def test_the_best_combination_keeps_the_label_of_its_method() -> None:
    Study(method="simclr", labels={"simclr": "Theirs"}, over={"optimizer.base_lr": [0.1, 0.2]}, name="mine").run()
    assert recall_experiment("mine.best", "laptop").display.labels == {"simclr": "Theirs"}


@pytest.mark.slow
def test_a_search_trains_no_row_that_its_table_lacks() -> None:
    """Check a method on which the searched setting has no effect."""
    study = Study("byol_r50_300ep", over={"objective.tau_base": [0.9, 0.99]}, method="simclr")
    (layout,) = study.resolved.layouts.values()
    (table_spec,) = study.resolved.requested
    assert tuple(row["cell"] for row in layout.rows) == table_spec.cell_ids
    assert sum(run.spec.is_pretraining for run in study.plan().todo) == 3


@pytest.mark.slow
def test_a_search_reaches_the_settings_of_a_module(executed: list[tuple[str, int]]) -> None:
    """Check that a search varies a parameter of a method's class, and that its best run keeps the method's recipe."""
    options = ["--method", str(EXAMPLE_METHODS["moco"]), "--over", "objective.settings.temperature=log:0.3:0.9"]
    assert main(["search", "byol_r50_300ep", *options, "--trials", "3", "--seeds", "1", "--name", "mine"]) == 0
    assert executed == [("mine", 3), ("mine.best", 1)]
    specs = [m.pretraining for name, _ in executed for m in expand_named(name).cell_seeds if m.pretraining]
    temperatures = {spec.objective.settings["temperature"] for spec in specs}
    assert len(temperatures) == 3
    assert min(temperatures) >= 0.3
    assert {spec.optimizer.name for spec in specs} == {"sgd"}


@pytest.mark.slow
def test_a_search_with_other_values_gets_another_name_and_new_winners(executed: list[tuple[str, int]]) -> None:
    assert main(["search", "byol_r50_300ep", "--seeds", "1", *OVER[:2], "--trials", "3"]) == 0
    (name,) = saved_names()
    assert main(["search", name, "--over", "optimizer.base_lr=log:1:2", "--trials", "2"]) == 0
    (other,) = set(saved_names()) - {name}
    assert executed == [(name, 3), (f"{name}.best", 1), (other, 2), (f"{other}.best", 1)]
    winner, _untrained = expand_named(f"{other}.best").cell_seeds
    assert winner.pretraining.optimizer.base_lr >= 1


@pytest.mark.slow
@pytest.mark.usefixtures("executed")
def test_a_search_saves_one_experiment_and_returns_both_tables() -> None:
    found = harness.search("byol_r50_300ep", {"optimizer.base_lr": "log:0.1:1"}, trials=2, name="mine")
    assert set(found["experiment"]) == {"mine", "mine.best"}
    assert saved_names() == ["mine"]
    assert main(["sweep", "simclr", "--name", "mine.best"]) == 2


@pytest.mark.slow
@pytest.mark.parametrize(
    ("arguments", "names"),
    [
        (["byol_r50_300ep"], ["--over lr="]),
        (["byol_r50_300ep", "--over", "optimizer.bas_lr=log:1:2"], ["--over", "optimizer.bas_lr", "optimizer.base_lr"]),
        (["byol_r50_300ep", "--over", "optimizer.base_lr=log:2:1"], ["--over", "optimizer.base_lr", "log:2:1"]),
        (["byol_r50_300ep", *OVER, "--first-seed", "-1"], ["--first-seed", "-1"]),
        (["byol_r50_300ep", *OVER, "--paired", "schedule.epochs=1,2"], ["--paired", "--over"]),
        (["byol_r50_300ep", *OVER, "--trials", "1001"], ["--trials", "1000"]),
        (["--trials", "3"], ["harness search --help"]),
        (["listed"], ["--over lr="]),
    ],
)
def test_a_mistake_gives_one_sentence_and_saves_no_search(
    arguments: list[str], names: list[str], tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    declare(["search", "byol_r50_300ep", *OVER, "--trials", "2", "--name", "known"])
    declare(["sweep", "byol_r50_300ep", "--name", "listed"])
    capsys.readouterr()
    assert main(["search", *arguments]) == 2
    (line,) = capsys.readouterr().err.splitlines()
    assert mentions(line, *names)
    assert sorted(path.name for path in (tmp_path / "experiments").glob("[!.]*")) == ["known", "listed"]


@pytest.mark.slow
@pytest.mark.usefixtures("scorers")
def test_a_winner_belongs_to_the_profile_at_which_it_was_chosen() -> None:
    assert main(["search", "--method", "byol", "--name", "a", "--over", "optimizer.base_lr=0.1,0.2"]) == 0
    assert Study("a").resolved.tables == ("a", "a.best")
    assert Study("a", profile="cifar10", name="b").resolved.tables == ("b",)


def test_a_setting_of_a_later_evaluation_applies_to_the_best_trial() -> None:
    options: dict[str, Any] = {"over": {"lr": "log:0.1:1"}, "trials": 2, "evaluate": ["linear", "knn"]}
    with raises_naming(ConfigError, "evaluate.neighbours", -3):
        Study("byol", set={"evaluate.k": -3}, **options).plan()
    reruns = Study("byol", set={"evaluate.k": 7}, **options).plan().later_runs
    assert {run.spec.neighbours for run in reruns if isinstance(run.spec, KnnSpec)} == {(7,)}
