"""The test split chooses nothing, and methods that are compared get equal tuning and paired intervals.

How a search picks and repeats each method's winner is held in study/test_search.py.
"""

import re
import shutil
from collections.abc import Callable
from pathlib import Path

import pandas as pd
import pytest
from scipy import stats

import harness
from harness.cli import main
from harness.config.expansion.expand import expand_table
from harness.tracking.records import Record, RunsFolder
from tests.support.latex import compile_latex, needs_pdflatex
from tests.support.messages import mentions
from tests.support.public_commands import read_table, run_here, write_jpeg_digits
from tests.support.recorded_runs import RECORDED
from tests.support.sweeps import declare, expand_named, finish
from tests.support.written_runs import SHOWN_TOP1, SHOWN_VALID

pytestmark = pytest.mark.usefixtures("project")
TOP1 = "linear_imagenet.top1"
VALID_TOP1 = "linear_imagenet.valid.top1"
RAFT_TOP1 = "linear_raft.top1"
TAUS = ["--grid", "objective.tau_base=0.9,0.99"]
RATES = ["--grid", "optimizer.base_lr=0.2,0.4"]


@pytest.fixture
def runs(project: Path) -> RunsFolder:
    """Let `write_record` put its records into the project's results directory."""
    return RunsFolder(project / "home" / "runs")


def list_numbers(name: str) -> list[tuple[str, str, float]]:
    table = read_table(name)
    return list(zip(table["cell"], table["metric"], table["ours"], strict=True))


def read_counts(text: str) -> dict[str, int]:
    """Return the number of configurations that a text states for each method."""
    return {method: int(count) for count, method in re.findall(r"(\d+) (?:\w+ )?for (BYOL|SimCLR|Theirs)", text)}


@pytest.mark.slow
def test_wrong_test_labels_change_only_the_test_result() -> None:
    write_jpeg_digits(Path("right"), most_per_split=150)
    shutil.copytree("right", "wrong", ignore=shutil.ignore_patterns("test"))
    for digit in range(10):
        shutil.copytree(f"right/test/{digit}", f"wrong/test/{(digit + 1) % 10}")
    short = ["--set", "schedule.epochs=2", "--evaluate", "linear_imagenet"]
    for name in ("right", "wrong"):
        run_here("byol_r50_300ep", *RATES, *short, "--data", f"./{name}", "--name", name)
    right, wrong = (read_table(name).set_index(["metric", "cell"])["ours"] for name in ("right", "wrong"))
    assert right.index.equals(wrong.index), "the rows must have the same order, and the same one must have won"
    assert right[SHOWN_VALID].equals(wrong[SHOWN_VALID])
    assert (wrong[SHOWN_TOP1] < right[SHOWN_TOP1]).all()


@pytest.mark.slow
def test_only_the_best_cell_shows_its_test_result(write_record: Callable[..., Record]) -> None:
    declare(["sweep", "byol_r50_300ep", *TAUS, *RATES, "--seeds", "2", "--name", "mine"])
    low, high = "tau_base0.9-base_lr0.2", "tau_base0.99-base_lr0.4"
    finish(write_record, "mine", {low: 50.0, high: 80.0})
    assert main(["report", "mine"]) == 0
    assert list_numbers("mine") == [(low, SHOWN_VALID, 50.5), (high, SHOWN_VALID, 80.5)], "nothing has won yet"
    finish(write_record, "mine", {"tau_base0.9-base_lr0.4": 70.0, "tau_base0.99-base_lr0.2": 60.0})
    assert main(["report", "mine"]) == 0
    numbers = list_numbers("mine")
    assert [value for _, metric, value in numbers if metric == SHOWN_VALID] == [50.5, 70.5, 60.5, 80.5]
    assert [number for number in numbers if number[1] == SHOWN_TOP1] == [(high, SHOWN_TOP1, 81.5)]


def test_the_final_table_of_a_comparison_has_each_methods_best_row_on_the_validation_split(
    write_record: Callable[..., Record],
) -> None:
    declare(["sweep", "byol", "simclr", *RATES, "--seeds", "2", "--baseline", "simclr", "--name", "mine"])
    byol_low, simclr_low, byol_high, simclr_high, _ = expand_named("mine").cell_ids
    final = Path("home/experiments/mine/mine.best.csv")
    finish(write_record, "mine", {byol_low: 50.0, byol_high: 80.0, simclr_low: 70.0})
    assert main(["report", "mine"]) == 0
    assert not final.exists(), "SimCLR's other row may still win"

    finish(write_record, "mine", {simclr_high: 60.0})
    assert main(["report", "mine"]) == 0
    rows = pd.read_csv(final).dropna(subset="top1")
    assert rows[["lr", "top1"]].to_numpy().tolist() == [[0.4, 81.5], [0.2, 71.5]]
    assert rows["top1_difference"].tolist()[0] == 10.0
    assert expand_named("mine.best").runs().keys() < expand_named("mine").runs().keys()

    assert mentions(str(harness.Study("mine", test="all", replace=True).report()), "mine.best")
    assert not final.exists(), "nothing is selected any more"


@pytest.mark.slow
@pytest.mark.usefixtures("drawn_figures")
def test_the_final_table_counts_the_configurations_of_each_method(write_record: Callable[..., Record]) -> None:
    declare(["sweep", "byol", "simclr", *TAUS, *RATES, "--seeds", "2", "--name", "mine"])
    finish(write_record, "mine", dict.fromkeys(expand_named("mine").cell_ids, 50.0))
    assert main(["report", "mine"]) == 0
    for ending in ("md", "tex"):
        assert read_counts(Path(f"home/experiments/mine/mine.best.{ending}").read_text()) == {"BYOL": 4, "SimCLR": 2}
    relabelled = harness.Study("mine.best", labels={"simclr": "Theirs"}).report().tables["mine.best"]
    assert read_counts(relabelled.layout.tuning) == {"BYOL": 4, "Theirs": 2}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("arguments", "counts"),
    [
        (["sweep", "byol", "simclr", *TAUS, *RATES], {"BYOL": 4, "SimCLR": 2}),
        (["search", "byol", "simclr", "--over", "tau=0.9,0.95,0.99"], {"BYOL": 3, "SimCLR": 1}),
        (["sweep", "byol", "simclr", *RATES], {}),
        (["sweep", "byol", "simclr", *TAUS, "--test", "all"], {}),
    ],
    ids=["grid", "search", "equal", "nothing is selected"],
)
def test_unequal_tuning_is_a_warning_before_training(
    arguments: list[str], counts: dict[str, int], capsys: pytest.CaptureFixture[str]
) -> None:
    declare(arguments)
    warnings = [line for line in "".join(capsys.readouterr()).splitlines() if "Warning" in line]
    assert read_counts(" ".join(warnings)) == counts


@pytest.mark.slow
@pytest.mark.usefixtures("drawn_figures")
@needs_pdflatex
def test_best_never_stands_for_one_of_several_methods(
    write_record: Callable[..., Record], capsys: pytest.CaptureFixture[str]
) -> None:
    declare(["sweep", "byol_r50_300ep", "simclr", *RATES, "--name", "mine"])
    finish(write_record, "mine", dict.fromkeys(expand_named("mine").cell_ids, 50.0))
    assert main(["report", "mine"]) == 0
    capsys.readouterr()
    for address in ("mine:best", "mine"):
        assert main(["export", address]) == 2
        assert mentions(capsys.readouterr().err, "mine:byol_r50_300ep", "mine:simclr")

    numbers = r"\input{home/experiments/mine/supporting/mine.numbers}"
    body = r"\harnessnumber{mine}{best}{top1} \harnessnumber{mine}{simclr}{top1}"
    Path("paper.tex").write_text(rf"\documentclass{{article}}{numbers}\begin{{document}}{body}\end{{document}}")
    (error,) = compile_latex(Path("paper.tex").absolute(), check=False).errors
    assert mentions(error, "{mine}{best}", "byol_r50_300ep", "simclr")


@pytest.mark.slow
@pytest.mark.parametrize("evaluation", ["linear", "logistic", "transfer_linear"])
def test_each_probe_also_scores_the_untrained_encoder(evaluation: str) -> None:
    results = harness.Study(["byol", "simclr"], evaluate=evaluation).results()
    assert set(results["cell"]) == {"byol", "simclr", "untrained"}


@pytest.mark.slow
def test_no_file_contains_hidden_test_results(write_record: Callable[..., Record]) -> None:
    declare(["sweep", "byol_r50_300ep", *TAUS, "--name", "mine"])
    finish(write_record, "mine", {"tau_base0.9": 56.7, "tau_base0.99": 86.7, "untrained": 90.0})
    assert main(["report", "mine"]) == 0
    folder = Path("home/experiments/mine")
    supporting = ("supporting/mine.details.csv", "supporting/mine.numbers.tex")
    for name in ("index.html", "mine.csv", "mine.md", "mine.tex", *supporting):
        text = (folder / name).read_text()
        text = text.replace("}&\\textbf{.", ".").replace("&.", ".")  # LaTeX splits a number at its point
        assert "87.7" in text
        assert "57.7" not in text
    assert "57.7" not in (folder / "supporting" / "mine.notes.md").read_text()
    header = (folder / "index.html").read_text().partition("</header>")[0]
    assert "86.7" in header


@pytest.mark.parametrize("metric", ["pretrain.online_top1", "pretrain.top1", "pretrain.top5"])
def test_only_the_best_cell_shows_the_test_score_of_its_pretraining(
    write_record: Callable[..., Record], metric: str
) -> None:
    declare(["sweep", "byol_r50_300ep", *TAUS, "--name", "mine"])
    for cell_seed in expand_table("mine", "laptop").cell_seeds:
        if cell_seed.pretraining:
            choice = {"metric": VALID_TOP1, "candidates": ["a"], "chosen": "a"}
            score = 100 * cell_seed.pretraining.objective.tau_base
            write_record(cell_seed.encoder, "done", results={metric: 100 - score})
            write_record(cell_seed.evaluation, "done", results={TOP1: score}, selection=choice | {"scores": [score]})
    shown = harness.results("mine").query("metric == @metric")
    assert list(shown["cell"]) == ["tau_base0.99"]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("options", "remedy"),
    [
        ("--set evaluate.train=train+valid", "evaluate.learning_rates"),
        ("--set evaluate.train=train+valid --set evaluate.learning_rates=0.1 --grid lr=0.2,0.4", "--test all"),
        ("--evaluate linear_raft --grid evaluate.learning_rates=0.1,0.2", "--test all"),
        ("--evaluate linear_raft --grid evaluate.train=train,train+valid", "--test all"),
        ("--evaluate linear_raft --over lr=log:0.1:1 --stop-early --test all", "evaluate.data.train=train"),
        ("--evaluate linear_raft --grid lr=0.2,0.4 --test all --baseline best", "evaluate.data.train=train"),
        ("--evaluate linear_raft --grid lr=0.2,0.4 --test all --cell best", "evaluate.data.train=train"),
    ],
)
def test_a_probe_that_trains_on_the_validation_split_selects_nothing(
    options: str, remedy: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main(["run", "byol", *options.split(), "--debug"]) == 2
    (error,) = capsys.readouterr().err.splitlines()
    assert mentions(error, "train+valid", remedy)
    assert not list(Path("home").glob("runs/*"))


@pytest.mark.slow
def test_a_probe_that_trains_on_the_validation_split_has_only_test_scores(capsys: pytest.CaptureFixture[str]) -> None:
    sweep = ["byol", *RATES, "--set", "epochs=1", "--set", "data.image_size=8"]
    run_here(*sweep, "--evaluate", "linear_raft", "--test", "all", "--name", "open")
    cells = {"byol-base_lr0.2", "byol-base_lr0.4", "untrained"}
    assert {(cell, metric) for cell, metric, _ in list_numbers("open")} == {(cell, RAFT_TOP1) for cell in cells}
    assert not harness.results("open")["metric"].str.contains(".valid.", regex=False).any()
    capsys.readouterr()
    assert main(["export", "open:best"]) == 2
    assert mentions(capsys.readouterr().err, "train+valid")

    run_here(*sweep, "--evaluate", "knn_imagenet", "--evaluate", "linear_raft", "--name", "both")
    trained = harness.results("both").dropna(subset=["value", "optimizer.base_lr"]).set_index("optimizer.base_lr")
    best = trained.query("metric == 'knn.valid.top1'")["value"].idxmax()
    assert list(trained.query("metric == @RAFT_TOP1").index) == [best]


def test_a_search_tries_the_same_values_for_each_method() -> None:
    study = harness.Study(method=["byol", "simclr"], over={"optimizer.base_lr": "log:0.02:2"}, trials=5)
    trials = study.results().query("cell != 'untrained'").drop_duplicates("cell")
    byol, simclr = trials.groupby("objective.predictor")["optimizer.base_lr"].agg(set)
    assert byol == simclr
    assert len(byol) == 5


def test_each_winner_meets_the_winner_of_the_baseline(write_record: Callable[..., Record]) -> None:
    declare(["sweep", "--method", "byol", "--method", "simclr", *RATES, "--baseline", "simclr", "--name", "mine"])
    rows = harness.results("mine").query("cell != 'untrained'").drop_duplicates("cell")
    rows = rows.sort_values(["objective.predictor", "optimizer.base_lr"])
    simclr_low, simclr_high, byol_low, byol_high = rows["cell"]
    finish(write_record, "mine", {byol_low: 60, byol_high: 70, simclr_low: 65, simclr_high: 50})

    def list_pairs(**options: str) -> set[tuple[str, str, float]]:
        results = harness.results("mine", **options).dropna(subset="difference")
        return set(zip(results["cell"], results["baseline"], results["difference"], strict=True))

    assert list_pairs() == {(byol_high, simclr_low, 5)}, "another difference would give away a hidden test result"
    assert list_pairs(test="all") == {(byol_low, simclr_low, -5), (byol_high, simclr_high, 20)}


def test_the_interval_of_recorded_runs_matches_the_paired_t_test() -> None:
    results = harness.results("table5b", seeds=3, source=RECORDED).query("metric == 'linear.top1'")
    byol, simclr = (results[results["cell"] == cell] for cell in ("byol", "simclr"))
    interval = stats.ttest_rel(byol["value"], simclr["value"]).confidence_interval()
    assert byol["seed_difference"].tolist() == pytest.approx(byol["value"].to_numpy() - simclr["value"].to_numpy())
    assert (byol["difference_low"].iloc[0], byol["difference_high"].iloc[0]) == pytest.approx(tuple(interval))
    assert set(byol["baseline"]) == {"simclr"}
    assert simclr["difference"].isna().all()
