"""Test a search: what it declares, which combination it chooses, and how it continues."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest

import harness
from harness.cli import main
from harness.config.cells import UNTRAINED_CELL
from harness.config.expand import expand_table
from harness.config.experiment import find_experiment
from harness.config.search_state import stopped_trainings_path
from harness.core.atomic_write import write_json
from harness.planning.plan import Plan
from harness.study.report import Report
from harness.study.study import Study
from harness.tracking.record import Record
from tests.support.runs.custom_methods import EXAMPLE_METHODS
from tests.support.sweeps import declare, saved_file

pytestmark = pytest.mark.usefixtures("elsewhere", "without_ray")
REPORT = Study.report
OVER = ["--over", "optimizer.base_lr=log:0.1:1", "--over", "objective.tau_base=1-log:0.001:0.1"]


@pytest.fixture
def executed(monkeypatch: pytest.MonkeyPatch, write: Callable[..., Record]) -> list[tuple[str, int]]:
    """Let runs finish at once; the score of a training is its learning rate. Return all sweeps and their cells."""
    found: list[tuple[str, int]] = []

    def run(plan: Plan, *_: object, **_options: bool) -> list[str]:
        latest = plan.expansions[-1]
        replicates = [replicate for replicate in latest.replicates if replicate.cell != UNTRAINED_CELL]
        found.append((latest.name, len(replicates)))
        for replicate in replicates:
            assert replicate.pretraining is not None
            score = 50 + replicate.pretraining.optimizer.base_lr
            chosen = {"metric": "linear_imagenet.valid.top1", "candidates": ["a"], "chosen": "a", "scores": [score]}
            write(replicate.subject, "done")
            write(replicate.evaluation, "done", results={"linear_imagenet.top1": score}, selection=chosen)
        return []

    monkeypatch.setattr("harness.study.study.execute_missing", run)
    monkeypatch.setattr(Study, "report", lambda _: Report({}))  # figures and MLflow take seconds
    return found


def test_the_best_combination_gets_seeds_of_its_own(executed: list[tuple[str, int]]) -> None:
    """Check that the combination with the best held-out score is trained with seeds that the search has not used."""
    assert main(["search", "byol_r50_300ep", *OVER, "--trials", "5", "--seeds", "2", "--name", "mine"]) == 0
    assert executed == [("mine", 5), ("mine-best", 2)]
    rates = [m.pretraining.optimizer.base_lr for m in expand_table("mine", "laptop").replicates if m.pretraining]
    best = [
        (m.seed, m.pretraining.optimizer.base_lr)
        for m in expand_table("mine-best", "laptop").replicates
        if m.pretraining
    ]
    assert best == [(1, max(rates)), (2, max(rates))]


def test_one_combination_for_two_recipes(
    monkeypatch: pytest.MonkeyPatch, write: Callable[..., Record], capsys: pytest.CaptureFixture[str]
) -> None:
    """Check that the best mean wins, which is the best of neither recipe, and on the requested seeds."""
    scores = {0.1: (70.0, 40.0), 0.2: (62.0, 60.0), 0.4: (45.0, 65.0)}  # of BYOL and of SimCLR, by learning rate

    def run(plan: Plan, *_: object, **_options: bool) -> list[str]:
        for replicate in plan.expansions[-1].replicates:
            if spec := replicate.pretraining:
                score = scores[spec.optimizer.base_lr][spec.objective.beta == 1]
                chosen = {"metric": "linear_imagenet.valid.top1", "candidates": ["a"], "chosen": "a", "scores": [score]}
                write(spec, "done")
                write(replicate.evaluation, "done", results={"linear_imagenet.top1": 100 - score}, selection=chosen)
        return []

    monkeypatch.setattr("harness.study.study.execute_missing", run)
    options = ["--method", "simclr_r50_300ep", "--scheduler", "none", "--first-seed", "100", "--seeds", "1"]
    assert main(["search", "byol_r50_300ep", "--over", "optimizer.base_lr=0.1,0.2,0.4", *options, "--name", "a"]) == 0
    assert {replicate.seed for replicate in expand_table("a", "laptop").replicates} == {100}
    best = [spec for replicate in expand_table("a-best", "laptop").replicates if (spec := replicate.pretraining)]
    assert [(spec.objective.beta, spec.optimizer.base_lr, spec.seed) for spec in best] == [(0, 0.2, 101), (1, 0.2, 101)]
    capsys.readouterr()
    assert main(["report", "a"]) == 0
    printed = capsys.readouterr().out
    assert "Search for the best base learning rate of BYOL and SimCLR" in printed
    assert "Stopped at update" not in printed, "nothing was stopped, and there is no scheduler that could"
    rows = [[cell.strip(" *") for cell in line.split("|")[2:-1]] for line in printed.splitlines() if line[:1] == "|"]
    assert [(row[0], row[1], float(row[-2])) for row in rows[2:4]] == [("BYOL", "0.2", 61.0), ("SimCLR", "0.2", 61.0)]
    page = (saved_file("a").parent / "laptop" / "index.html").read_text()
    assert "<strong>62.0</strong> BYOL, base learning rate 0.2</dd>" in page, "70.0 belongs to a trial that has lost"


@pytest.mark.usefixtures("executed")
def test_the_best_combination_keeps_the_label_of_its_method() -> None:
    Study(method="simclr", labels={"simclr": "Theirs"}, over={"optimizer.base_lr": [0.1, 0.2]}, name="mine").run()
    assert find_experiment("mine-best").labels == {"simclr": "Theirs"}


def test_a_search_trains_no_row_that_its_table_lacks() -> None:
    """Check a method on which the searched setting has no effect."""
    study = Study("byol_r50_300ep", over={"objective.tau_base": [0.9, 0.99]}, method="simclr", scheduler="none")
    (layout,), (expansion,) = study.selection.layouts.values(), study.selection.requested
    assert tuple(row["cell"] for row in layout.rows) == expansion.cells
    assert sum(run.spec.is_pretraining for run in study.plan().todo) == 3


def test_a_search_reaches_the_settings_of_a_module(executed: list[tuple[str, int]]) -> None:
    """Check that a search varies a parameter of a method's class, and that its best run keeps the method's recipe."""
    options = ["--method", str(EXAMPLE_METHODS["moco"]), "--over", "objective.settings.temperature=log:0.3:0.9"]
    assert main(["search", "byol_r50_300ep", *options, "--trials", "3", "--seeds", "1", "--name", "mine"]) == 0
    assert executed == [("mine", 3), ("mine-best", 1)]
    specs = [m.pretraining for name, _ in executed for m in expand_table(name, "laptop").replicates if m.pretraining]
    temperatures = {spec.objective.settings["temperature"] for spec in specs}
    assert len(temperatures) == 3
    assert min(temperatures) >= 0.3
    assert {spec.optimizer.name for spec in specs} == {"sgd"}


def test_a_search_continues(executed: list[tuple[str, int]]) -> None:
    """Check that the same command and the name of a search continue it, and that trials can be added."""
    command = ["search", "byol_r50_300ep", *OVER, "--trials", "3", "--name", "mine"]
    assert main(command) == 0
    first = find_experiment("mine")
    assert main(command) == 0
    assert find_experiment("mine") == first
    assert main(["search", "mine", "--trials", "6"]) == 0
    longer = find_experiment("mine")
    assert {name: values[:3] for name, values in longer.paired.items()} == first.paired
    assert [count for name, count in executed if name == "mine"] == [3, 3, 6]


def test_a_repeated_search_with_other_values(
    executed: list[tuple[str, int]], capsys: pytest.CaptureFixture[str]
) -> None:
    """Check that the same command with more trials extends a search, and that one with another range starts anew."""
    command, name = ["search", "byol_r50_300ep", "--seeds", "1"], "byol_r50_300ep-base_lr-search"
    assert main([*command, *OVER[:2], "--trials", "2"]) == 0
    assert main([*command, *OVER[:2], "--trials", "3"]) == 0
    assert f"this extends the experiment '{name}'" in capsys.readouterr().out
    assert main([*command, "--over", "optimizer.base_lr=log:1:2", "--trials", "2"]) == 0
    assert f"this starts the new experiment '{name}-2'" in capsys.readouterr().out
    endings = [(one.removeprefix(name), count) for one, count in executed]
    assert endings == [("", 2), ("-best", 1), ("", 3), ("-best", 1), ("-2", 2), ("-2-best", 1)]


@pytest.mark.parametrize("search", [["mine"], ["byol_r50_300ep", *OVER, "--name", "mine"]], ids=["name", "recipe"])
def test_a_repeated_search_keeps_its_seeds(
    search: list[str], executed: list[tuple[str, int]], capsys: pytest.CaptureFixture[str]
) -> None:
    """Check that fewer --seeds take no result out of the table of the best combination, and that more add some."""
    assert main(["search", "byol_r50_300ep", *OVER, "--name", "mine", "--trials", "2", "--seeds", "2"]) == 0
    assert main(["search", *search, "--trials", "2", "--seeds", "1"]) == 0
    assert "this continues the experiment 'mine'" in capsys.readouterr().out
    assert main(["search", *search, "--trials", "3", "--seeds", "1"]) == 0
    assert main(["search", *search, "--trials", "3", "--seeds", "3"]) == 0
    assert [seeds for name, seeds in executed if name == "mine-best"] == [2, 2, 2, 3]


def test_a_search_keeps_a_sweep_with_the_name_of_its_best(
    executed: list[tuple[str, int]], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Check that a user's sweep `mine-best` stays, and that the search, its table and Python agree on another name."""
    declare(["sweep", "simclr_r50_300ep", "--name", "mine-best"])
    before = saved_file("mine-best").read_text()
    assert main(["search", "byol_r50_300ep", *OVER[:2], "--trials", "2", "--name", "mine"]) == 0
    assert saved_file("mine-best").read_text() == before
    found = harness.search("byol_r50_300ep", {"optimizer.base_lr": "log:0.1:1"}, trials=3, name="mine")
    assert set(found["experiment"]) == {"mine", "mine-best-2"}
    assert set(found.query("metric == 'linear_imagenet.top1'")["experiment"]) == {"mine-best-2"}
    assert executed == [("mine", 2), ("mine-best-2", 3), ("mine", 3), ("mine-best-2", 3)]
    monkeypatch.setattr(Study, "report", REPORT)
    assert "is in the table mine-best-2." in str(Study("mine").report())


def test_a_budget(executed: list[tuple[str, int]], capsys: pytest.CaptureFixture[str]) -> None:
    """Check that a budget pays for whole trainings at first, and then for more with what stopped ones have saved."""
    each = sum(run.cost.device_hours for run in Study("byol_r50_300ep").plan().todo)
    assert main(["search", "byol_r50_300ep", *OVER, "--budget-gpu-hours", str(4.5 * each), "--name", "mine"]) == 0
    assert executed == [("mine", 4), ("mine-best", 3)]
    *_, third, last = (
        replicate for replicate in expand_table("mine", "laptop").replicates if replicate.cell != UNTRAINED_CELL
    )
    assert third.pretraining
    half = int(third.pretraining.updates // 2)
    write_json(stopped_trainings_path("mine", "laptop"), {third.subject_key: half, last.subject_key: half})
    del executed[:]
    assert main(["search", "mine"]) == 0
    # the two stopped trainings leave half of their own cost and all of their evaluations' cost
    assert executed == [("mine", 4), ("mine", 5), ("mine-best", 3)]
    for hours in (each / 2, 0):
        assert main(["search", "byol_r50_300ep", *OVER, "--budget-gpu-hours", str(hours), "--name", "poor"]) == 2
        assert "hours does not pay for one training with its evaluation, which takes" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("arguments", "problem"),
    [
        (["byol_r50_300ep"], "a search needs at least one range; add --over"),
        (["byol_r50_300ep", "--over", "optimizer.lr=log:1:2"], "--over: optimizer.lr: unknown key 'lr'"),
        (
            ["byol_r50_300ep", "--over", "optimizer.base_lr=log:2:1"],
            "--over optimizer.base_lr=log:2:1: must be a range",
        ),
        (["supervised_r50", *OVER[:2]], "supervised_r50 on digits: a search compares trainings by their nearest"),
        (["known", "--over", "optimizer.base_lr=log:1:2", "--name", "known"], "--name: the experiment 'known' differs"),
        (["byol_r50_300ep", *OVER, "--metric", "linear_imagenet.top1"], "--metric linear_imagenet.top1: trainings do"),
        (["byol_r50_300ep", *OVER, "--method", "simclr_r50_300ep"], "--over: methods learn at different paces"),
        (["byol_r50_300ep", *OVER, "--first-seed", "-1"], "--first-seed: must be 0 or more"),
        (["--trials", "3"], "name what to search"),
        (["listed"], "a search needs at least one range"),
    ],
)
def test_mistakes(arguments: list[str], problem: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """Check that each mistake gives one line and exit code 2, and leaves no search behind."""
    declare(["search", "byol_r50_300ep", *OVER, "--trials", "2", "--name", "known"])
    declare(["sweep", "byol_r50_300ep", "--name", "listed"])
    capsys.readouterr()
    assert main(["search", *arguments]) == 2
    (line,) = capsys.readouterr().err.splitlines()
    assert line.startswith(f"harness: {problem}")
    assert sorted(path.name for path in (tmp_path / "experiments").iterdir()) == ["known", "listed"]
