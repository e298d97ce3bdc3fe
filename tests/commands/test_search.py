"""Test `harness search`: what it declares, which combination it chooses, and how it continues."""

from __future__ import annotations

import json
from collections.abc import Callable
from pathlib import Path

import pytest

import harness
from harness.cli import main
from harness.config.cells import UNTRAINED_CELL
from harness.config.expand import expand_table
from harness.config.search_state import stopped_trainings_path
from harness.config.sweep_file import read_sweep, sweep_file_path
from harness.core.atomic_write import write_json
from harness.core.errors import ConfigError
from harness.tracking.record import Record
from tests.support.runs.own_methods import EXAMPLE_METHODS
from tests.support.sweeps import declare

pytestmark = pytest.mark.usefixtures("elsewhere")
OVER = ["--over", "optimizer.base_lr=log:0.1:1", "--over", "objective.tau_base=1-log:0.001:0.1"]


@pytest.fixture
def executed(monkeypatch: pytest.MonkeyPatch, write: Callable[..., Record]) -> list[tuple[str, int]]:
    """Let runs finish at once; the score of a training is its learning rate. Return all sweeps and their cells."""
    found: list[tuple[str, int]] = []

    def run(name: str, profile: str) -> int:
        replicates = [
            replicate for replicate in expand_table(name, profile).replicates if replicate.cell != UNTRAINED_CELL
        ]
        found.append((name, len(replicates)))
        for replicate in replicates:
            assert replicate.pretraining is not None
            score = 50 + replicate.pretraining.optimizer.base_lr
            chosen = {"metric": "linear_imagenet.valid.top1", "candidates": ["a"], "chosen": "a", "scores": [score]}
            write(replicate.subject, "done")
            write(replicate.evaluation, "done", results={"linear_imagenet.top1": score}, selection=chosen)
        return 0

    monkeypatch.setattr("harness.commands.search.run_sweep", run)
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
    """Check that with --also the best mean wins, which is the best of neither recipe, and on the requested seeds."""
    scores = {0.1: (70.0, 40.0), 0.2: (62.0, 60.0), 0.4: (45.0, 65.0)}  # of BYOL and of SimCLR, by learning rate

    def run(name: str, profile: str) -> int:
        for replicate in expand_table(name, profile).replicates:
            if spec := replicate.pretraining:
                score = scores[spec.optimizer.base_lr][spec.objective.beta == 1]
                chosen = {"metric": "linear_imagenet.valid.top1", "candidates": ["a"], "chosen": "a", "scores": [score]}
                write(spec, "done")
                write(replicate.evaluation, "done", results={"linear_imagenet.top1": 100 - score}, selection=chosen)
        return 0

    monkeypatch.setattr("harness.commands.search.run_sweep", run)
    options = ["--also", "simclr_r50_300ep", "--scheduler", "none", "--first-seed", "100", "--seeds", "1"]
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
    page = (sweep_file_path("a").parent / "laptop" / "index.html").read_text()
    assert "<strong>62.0</strong> BYOL, base learning rate 0.2</dd>" in page, "70.0 belongs to a trial that has lost"


def test_a_search_refuses_further_rows() -> None:
    """Check that a search trains no baseline, which its table would not show."""
    with pytest.raises(ConfigError, match="--beside: a search has no rows but its trials"):
        harness.search("byol_r50_300ep", {"optimizer.base_lr": "log:0.1:1"}, beside=["simclr_r50_300ep"])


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
    first = read_sweep(sweep_file_path("mine"))[0]
    assert main(command) == 0
    assert read_sweep(sweep_file_path("mine"))[0] == first
    assert main(["search", "mine", "--trials", "6"]) == 0
    longer = read_sweep(sweep_file_path("mine"))[0]
    assert {name: values[:3] for name, values in longer.paired.items()} == first.paired
    assert [count for name, count in executed if name == "mine"] == [3, 3, 6]


def test_a_repeated_search_with_other_values(
    executed: list[tuple[str, int]], capsys: pytest.CaptureFixture[str]
) -> None:
    """Check that the same command with more trials extends a search, and that one with another range starts anew."""
    command = ["search", "byol_r50_300ep", "--name", "mine", "--seeds", "1"]
    assert main([*command, *OVER, "--trials", "2"]) == 0
    assert main([*command, *OVER, "--trials", "3"]) == 0
    assert "this extends the search 'mine'" in capsys.readouterr().out
    assert main([*command, *OVER[:2], "--trials", "2"]) == 0
    assert "this starts the new search 'mine-2'" in capsys.readouterr().out
    assert executed == [("mine", 2), ("mine-best", 1), ("mine", 3), ("mine-best", 1), ("mine-2", 2), ("mine-2-best", 1)]


@pytest.mark.parametrize("search", [["mine"], ["byol_r50_300ep", *OVER, "--name", "mine"]], ids=["name", "recipe"])
def test_a_repeated_search_keeps_its_seeds(
    search: list[str], executed: list[tuple[str, int]], capsys: pytest.CaptureFixture[str]
) -> None:
    """Check that fewer --seeds take no result out of the table of the best combination, and that more add some."""
    assert main(["search", "byol_r50_300ep", *OVER, "--name", "mine", "--trials", "2", "--seeds", "2"]) == 0
    assert main(["search", *search, "--trials", "2", "--seeds", "1"]) == 0
    assert "this continues the search 'mine'" in capsys.readouterr().out
    assert main(["search", *search, "--trials", "3", "--seeds", "1"]) == 0
    assert main(["search", *search, "--trials", "3", "--seeds", "3"]) == 0
    assert [seeds for name, seeds in executed if name == "mine-best"] == [2, 2, 2, 3]


def test_a_search_keeps_a_sweep_with_the_name_of_its_best(
    executed: list[tuple[str, int]], capsys: pytest.CaptureFixture[str]
) -> None:
    """Check that a user's sweep `mine-best` stays, and that the search, its table and Python agree on another name."""
    declare(["sweep", "simclr_r50_300ep", "--name", "mine-best"])
    before = sweep_file_path("mine-best").read_text()
    assert main(["search", "byol_r50_300ep", *OVER[:2], "--trials", "2", "--name", "mine"]) == 0
    assert sweep_file_path("mine-best").read_text() == before
    found = harness.search("byol_r50_300ep", {"optimizer.base_lr": "log:0.1:1"}, trials=3, name="mine")
    assert set(found["table"]) == {"mine-best-2"}
    assert executed == [("mine", 2), ("mine-best-2", 3), ("mine", 3), ("mine-best-2", 3)]
    capsys.readouterr()
    assert main(["report", "mine"]) == 0
    assert "is in the table mine-best-2." in capsys.readouterr().out


def test_a_budget(executed: list[tuple[str, int]], capsys: pytest.CaptureFixture[str]) -> None:
    """Check that a budget pays for whole trainings at first, and then for more with what stopped ones have saved."""
    declare(["sweep", "byol_r50_300ep", "--name", "one"])
    capsys.readouterr()
    assert main(["plan", "one", "--json"]) == 0
    each = json.loads(capsys.readouterr().out)["gpu_hours"]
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
    assert executed == [("mine", 5), ("mine-best", 3)]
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
        (["known", "--over", "optimizer.base_lr=log:1:2"], "search 'known' exists, and only --trials, --budget"),
        (["byol_r50_300ep", *OVER, "--metric", "linear_imagenet.top1"], "--metric linear_imagenet.top1: trainings do"),
        (["known", "--name", "other"], "search 'known' exists, and only --trials, --budget"),
        (["byol_r50_300ep", *OVER, "--also", "simclr_r50_300ep"], "--also: recipes learn at different paces"),
        (["byol_r50_300ep", *OVER, "--also", "byol_r50_300ep"], "--also: must name other recipes"),
        (["byol_r50_300ep", *OVER, "--first-seed", "-1"], "--first-seed: must be 0 or more"),
        (["--trials", "3"], "name a recipe or a search; `harness search` without arguments lists"),
        (["listed"], "'listed' is a sweep, whose values are listed; `harness sweep listed` continues it"),
    ],
)
def test_mistakes(arguments: list[str], problem: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """Check that each mistake gives one line and exit code 2, and leaves no search behind."""
    declare(["search", "byol_r50_300ep", *OVER, "--trials", "2", "--name", "known"])
    declare(["sweep", "byol_r50_300ep", "--name", "listed"])
    capsys.readouterr()
    assert main(["search", *arguments, "--plan"]) == 2
    (line,) = capsys.readouterr().err.splitlines()
    assert line.startswith(f"harness: {problem}")
    assert sorted(path.name for path in (tmp_path / "experiments").iterdir()) == ["known", "listed"]
