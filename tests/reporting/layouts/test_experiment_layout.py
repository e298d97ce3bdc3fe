"""Test the labels and baselines of a sweep in its table, figure and progress lines."""

import re
from collections import Counter
from collections.abc import Callable
from pathlib import Path

import pandas as pd
import pytest
from matplotlib.figure import Figure

from harness.cli import main
from harness.config.expansion.expand import expand_table
from harness.config.experiment.labels import UNTRAINED_TITLE, title_settings
from harness.config.experiment.reading import find_experiment, saved_names
from harness.planning.plan import run_title
from harness.reporting.formats.latex import render_latex, render_number_macros
from harness.reporting.formats.markdown import escape_markdown, render_markdown
from harness.reporting.formats.text_table import MISSING_TEXT, legend_lines
from harness.reporting.layouts.protocol_tables import PreparedDatasets
from harness.reporting.table import Table
from harness.specs.kinds import get_metric
from harness.study.output.tables import build_tables
from harness.study.stages import summarize_study
from harness.study.study import Study
from harness.tracking.records import Record
from harness.tracking.results import Results
from tests.reporting.conftest import layout_of
from tests.support.messages import mentions
from tests.support.sweeps import declare, finish, saved_file
from tests.support.tiers import soak_except

pytestmark = pytest.mark.usefixtures("outside_checkout", "without_ray", "without_mlflow")
SWEEP = ["sweep", "byol_r50_300ep", "--name", "mine"]
TAU = ["--grid", "objective.tau_base=0.9,0.99"]
VALIDATION_TITLE = get_metric("linear_imagenet.valid.top1").title


def title_setting(setting: str) -> str:
    """Return a setting's heading in the Markdown table of the sweep `mine`."""
    return escape_markdown(title_settings(find_experiment("mine"), [setting])[setting])


def build_only_table(study: Study) -> Table:
    (table,) = build_tables(study.resolved, Results(), PreparedDatasets()).values()
    return table


def report_rows() -> tuple[str, list[list[str]]]:
    """Write the report of the sweep `mine`, and return the caption and the rows of its Markdown table."""
    caption, *lines = render_markdown(Study("mine").report().tables["mine"]).splitlines()
    rows = []
    for line in lines:
        if line.startswith("| "):
            texts = [text.strip(" *") for text in line[2:-2].split(" | ")]
            rows.append(texts)
    return caption, [rows[0], *rows[2:]]


@pytest.mark.slow
def test_methods_are_shown_beside_their_baselines(
    write_record: Callable[..., Record], drawn_figures: list[Figure]
) -> None:
    declare([*SWEEP, "--method", "simclr_r50_300ep"])
    finish(write_record, "mine", {"byol_r50_300ep": 60.0, "simclr_r50_300ep": 70.0, "untrained": 80.0})
    caption, rows = report_rows()
    evaluation = expand_table("mine", "laptop").cell_seeds[0].evaluation_config
    assert mentions(caption, "BYOL", "SimCLR", "resnet_tiny", 16, 40, "digits", evaluation.title)
    _, validation, test = rows[0]
    assert validation == VALIDATION_TITLE
    assert test != get_metric("linear_imagenet.top1").title, "the heading names the test split"
    assert rows[1:] == [["BYOL", "60.0", "61.0"], ["SimCLR", "70.0", "71.0"], [UNTRAINED_TITLE, "80.0", "81.0"]]
    (panel,) = drawn_figures[0].axes
    assert [label.get_text() for label in panel.get_yticklabels()] == ["BYOL", "SimCLR", UNTRAINED_TITLE]


@pytest.mark.slow
@pytest.mark.usefixtures("drawn_figures")
@pytest.mark.parametrize("test", soak_except(["chosen", "all"], "chosen"))
def test_the_best_row_has_macros_once_it_is_decided(write_record: Callable[..., Record], test: str) -> None:
    declare([*SWEEP, *TAU, "--test", test, "--label=tau_base0.99=Slow & steady"])
    macros = Path("experiments/mine/supporting/mine.numbers.tex")
    finish(write_record, "mine", {"tau_base0.9": 60.0, "untrained": 80.0})
    report_rows()
    assert "{mine}{best}" not in macros.read_text()
    finish(write_record, "mine", {"tau_base0.99": 70.0})
    report_rows()
    for definition in ("{top1}{71.0}", r"{Slow \& steady}"):
        assert f"{{mine}}{{best}}{definition}" in macros.read_text()
    assert ("{mine}{best}{valid.top1}{70.0}" in macros.read_text()) == (test == "chosen")


@pytest.mark.slow
@pytest.mark.usefixtures("drawn_figures")
def test_rows_keep_the_given_order(write_record: Callable[..., Record]) -> None:
    methods = ["--method", "simclr", "--method", "byol"]
    declare(["sweep", *methods, "--grid", "optimizer.base_lr=3,0.3,30", "--name", "mine"])
    finish(write_record, "mine", {"simclr-base_lr30": 90.0, "simclr-base_lr0.3": 80.0, "byol-base_lr0.3": 95.0})
    labels = [row[:2] for row in report_rows()[1][1:-1]]
    assert labels == [[method, rate] for method in ("SimCLR", "BYOL") for rate in ("3", "0.3", "30")]


@pytest.mark.slow
@pytest.mark.usefixtures("drawn_figures")
def test_two_grids_make_a_matrix_in_which_a_cell_fills_all_its_places(write_record: Callable[..., Record]) -> None:
    grids = ["--grid", "objective.beta=0,1", "--grid", "objective.temperature=0.3,0.1"]
    declare([*SWEEP, *grids, "--matrix", "--test", "all"])
    scores = {"beta0": 70.0, "beta1-temperature0.3": 60.0, "beta1-temperature0.1": 50.0, "untrained": 9.0}
    finish(write_record, "mine", scores)
    (rows, first, second), *numbers = report_rows()[1]
    assert (rows, "0.3" in first, "0.1" in second) == ("β", True, True)
    assert numbers == [["0", "71.0", "71.0"], ["1", "61.0", "51.0"], [UNTRAINED_TITLE, "10.0", "10.0"]]
    frame = pd.read_csv("experiments/mine/mine.csv").query("beta == 1")
    assert frame["top1"].tolist() == [61, 51]
    declare(["run", "mine", "--seeds", "2", "--replace"])
    finish(write_record, "mine", scores)
    assert re.findall(r"\*\*([\d.]+)", str(Study("mine").report())) == ["71.5", "71.5"]


@pytest.mark.usefixtures("drawn_figures")
def test_a_matrix_of_methods_shows_only_the_test_results_of_their_winners(write_record: Callable[..., Record]) -> None:
    methods = ["--method", "byol", "--method", "simclr"]
    declare(["sweep", *methods, "--grid", "schedule.batch_size=32,64", "--matrix", "--name", "mine"])
    scores = {"byol-batch_size32": 70, "byol-batch_size64": 80, "simclr-batch_size32": 60}
    finish(write_record, "mine", scores | {"simclr-batch_size64": 50})
    assert report_rows()[1][1:3] == [["32", "70.0", "60.0", "", "61.0"], ["64", "80.0", "50.0", "81.0", ""]]


def test_a_matrix_needs_more_than_one_grid(capsys: pytest.CaptureFixture[str]) -> None:
    assert main([*SWEEP, *TAU, "--matrix"]) == 2
    assert "--matrix" in capsys.readouterr().err
    assert saved_names() == []


BOTH = ["--evaluate", "linear_imagenet", "--evaluate", "knn_imagenet"]


@pytest.mark.usefixtures("drawn_figures")
def test_several_evaluations_share_pretraining_runs_and_the_first_selects_the_winner(
    write_record: Callable[..., Record],
) -> None:
    declare([*SWEEP, *TAU, *BOTH, "--set", "evaluate.epochs=3"])
    assert Counter(run.kind for run in Study("mine").plan().todo) == {"pretrain": 2, "linear": 3, "knn": 3}
    knn = {"tau_base0.9.knn": 90.0, "tau_base0.99.knn": 80.0}
    finish(write_record, "mine", {"tau_base0.9": 60.0, "tau_base0.99": 70.0, **knn})
    assert report_rows()[1][1:3] == [["0.9", "60.0", "", "90.0", ""], ["0.99", "70.0", "71.0", "80.0", "81.0"]]
    declare(["sweep", "mine", "--test", "all", "--replace"])
    assert report_rows()[1][:3] == [
        [title_setting("objective.tau_base"), "Linear", "kNN"],
        ["0.9", "61.0", "91.0"],
        ["0.99", "71.0", "81.0"],
    ]


def test_each_evaluation_is_compared_with_the_baseline_by_itself(write_record: Callable[..., Record]) -> None:
    Path("short.yaml").write_text(
        "extends: linear_imagenet\ndata: {image_size: 8}\n"
    )  # its metrics have the same names
    evaluations = ["--evaluate", "linear_imagenet", "--evaluate", "short.yaml", "--set", "evaluate.momentum=0.5"]
    declare(["sweep", "--method", "byol", "--method", "simclr", *evaluations, "--baseline", "simclr", "--name", "mine"])
    Path("short.yaml").unlink()
    finish(write_record, "mine", {"byol": 70.0, "simclr": 60.0, "byol.short": 30.0, "simclr.short": 50.0})
    differences = Study("mine").results().dropna(subset="difference").set_index("cell")["difference"]
    assert differences.to_dict() == {"byol": 10, "byol.short": -20}


def test_recipes_of_one_method_are_named_by_what_differs() -> None:
    declare([*SWEEP, "--method", "byol_r50_1000ep"])
    names = {cell.id: cell.labels.custom for cell in expand_table("mine", "laptop").cells}
    assert mentions(names["byol_r50_300ep"], "BYOL", "epochs", 40)
    assert mentions(names["byol_r50_1000ep"], "BYOL", "epochs", 80)


@pytest.mark.slow
@pytest.mark.parametrize(("grid", "is_noted"), [("evaluate.epochs=3,5", True), ("schedule.epochs=3,5", False)])
def test_a_table_says_if_the_untrained_encoder_is_left_out_of_a_probe_sweep(grid: str, is_noted: bool) -> None:
    declare([*SWEEP, "--grid", grid])
    (layout,) = Study("mine").resolved.layouts.values()
    assert bool(layout.legend) == is_noted


def test_a_label_reaches_a_built_in_method() -> None:
    (table_spec,) = Study("byol_r50_300ep", method="simclr", labels={"simclr": "Theirs"}).resolved.table_specs
    assert table_spec.find_cell("simclr").labels.custom == "Theirs"


@pytest.mark.slow
def test_progress_lines_name_rows() -> None:
    declare([*SWEEP, *TAU, "--method", "simclr_r50_300ep"])
    runs = [run for run in Study("mine").plan().todo if run.spec.is_pretraining]
    for run, row in zip(runs, (["BYOL", 0.9], ["BYOL", 0.99], ["SimCLR"]), strict=True):
        assert mentions(run_title(run), "pretrain", "mine", *row, 0)


def test_a_changed_table_keeps_the_names_of_its_rows() -> None:
    papers = Study("5b").resolved.layouts["5b"].cell_names()
    (changed,) = Study("5b", evaluate="knn_imagenet").resolved.layouts.values()
    assert changed.cell_names() == papers


@pytest.mark.slow
@pytest.mark.usefixtures("drawn_figures")
def test_labels_change_no_run(write_record: Callable[..., Record]) -> None:
    declare([*SWEEP, *TAU])
    finish(write_record, "mine", {"tau_base0.9": 60.0, "tau_base0.99": 70.0})
    keys = set(expand_table("mine", "laptop").runs())
    labels = ["objective.tau_base=Decay", "tau_base0.99=Ours = slow", "linear_imagenet.top1=Test", "untrained=Random"]
    declare(
        ["sweep", "mine", *(f"--label={label}" for label in labels), "--caption", "Slow targets help.", "--replace"]
    )
    declare(["sweep", "mine", *TAU])
    caption, rows = report_rows()
    assert caption.endswith("** Slow targets help.")
    assert mentions(Path("experiments/mine/supporting/mine.notes.md").read_text(), "resnet_tiny", 40, "digits")
    assert rows[0][1:] == ["Decay", VALIDATION_TITLE, "Test"]
    assert [row[0] for row in rows[1:]] == ["BYOL", "Ours = slow", "Random"]
    declare(["sweep", "mine", "--label", "tau_base0.99=", "--replace"])
    assert report_rows()[1][0][0] == "Decay"
    Path("mine.yaml").write_text(saved_file("mine").read_text().replace("Decay", "Rate"))
    declare(["sweep", "mine.yaml", "--name", "mine", "--replace"])
    assert report_rows()[1][0][0] == "Rate"
    assert saved_names() == ["mine"]
    assert set(expand_table("mine", "laptop").runs()) == keys


@pytest.mark.slow
@pytest.mark.usefixtures("drawn_figures")
def test_a_report_saves_its_labels_and_caption_only_with_replace(write_record: Callable[..., Record]) -> None:
    declare([*SWEEP, *TAU, "--label", "untrained=Random"])
    finish(write_record, "mine", {"tau_base0.9": 60.0, "tau_base0.99": 70.0})
    command = ["report", "mine", "--label", "tau=Decay", "--caption", "Slow."]
    before = report_rows()
    assert main([*command, "--test", "all"]) == 0
    assert report_rows() == before
    assert main([*command, "--replace"]) == 0
    caption, rows = report_rows()
    assert caption.endswith("** Slow.")
    assert [row[0] for row in rows] == ["Decay", "0.9", "0.99", "Random"]
    assert rows[1][-1] == ""
    assert main(["report", "mine", "--label", "tau=", "--caption", "", "--replace"]) == 0
    display = Study("mine").experiments[0].display
    assert (display.labels, display.caption) == ({"untrained": "Random"}, "")


@pytest.mark.slow
@pytest.mark.usefixtures("drawn_figures")
def test_a_report_saves_neither_other_runs_nor_the_text_of_a_file() -> None:
    declare([*SWEEP, *TAU])
    before = saved_file("mine").read_text()
    assert main(["report", "mine", "--grid", "tau=0.5,0.6", "--caption", "Other runs."]) == 2
    Path("mine.yaml").write_text(before + "name: mine\ncaption: Theirs.\nlabels: {untrained: Theirs}\n")
    assert main(["report", "mine.yaml", "--label", "tau=Decay"]) == 0
    assert saved_file("mine").read_text() == before


@pytest.mark.slow
def test_a_label_without_latex_is_plain_text_in_every_file(
    write_record: Callable[..., Record], capsys: pytest.CaptureFixture[str]
) -> None:
    label = "<b>[/x] 5% & a|b"
    declare([*SWEEP, *TAU, f"--label=objective.tau_base={label}", f"--label=untrained=_{label}", f"--caption={label}"])
    finish(write_record, "mine", {"tau_base0.9": 60.0, "tau_base0.99": 70.0, "untrained": 40.0})
    assert [len(row) for row in report_rows()[1]] == [3] * 4
    assert "<b>[/x]" not in Path("experiments/mine/index.html").read_text()
    latex = "".join(path.read_text() for path in Path("experiments/mine").rglob("*.tex"))
    assert r"5\% \& a" in latex
    capsys.readouterr()
    assert main(["plan", "mine", "--seeds", "2", "--runs", "--replace"]) == 0
    assert "[/x]" in capsys.readouterr().out


FORMULA = r"Decay $\tau_{\mathrm{base}}$ of the target"
CITING = r"As in \cite{theirs}, at 5\,\% of the cost"


def read_latex(folder: str) -> dict[str, str]:
    return {path.name.removeprefix("mine."): path.read_text() for path in Path(folder).rglob("mine.*tex")}


@pytest.mark.slow
def test_raw_latex_reaches_the_table_the_figure_and_the_macros_as_it_is(write_record: Callable[..., Record]) -> None:
    declare([*SWEEP, *TAU, f"--label=objective.tau_base={FORMULA}", f"--caption={CITING}"])
    finish(write_record, "mine", {"tau_base0.9": 60.0, "tau_base0.99": 70.0})
    Study("mine").report()
    latex = read_latex("experiments/mine")
    assert f"\\caption{{{CITING}}}" in latex["tex"]
    assert f"\\caption{{{CITING}}}" in latex["figure.tex"]
    assert f"{FORMULA} &" in latex["tex"]
    assert FORMULA[1:] in latex["numbers.tex"]
    assert not any("textbackslash" in text for text in latex.values())


@pytest.mark.slow
@pytest.mark.parametrize("labels", [[], [r"--label=tau=$\tau_{\mathrm{base}}$", r"--label=simclr=Theirs $\beta$"]])
def test_a_subscript_is_typeset_in_every_output(
    write_record: Callable[..., Record], drawn_figures: list[Figure], labels: list[str]
) -> None:
    declare([*SWEEP, *TAU, "--method", "simclr", *labels])
    finish(write_record, "mine", {"tau_base0.9": 60.0, "tau_base0.99": 70.0})
    study = Study("mine")
    printed = "\n".join([*summarize_study(study.resolved, study.plan()), *study.report().lines])
    folder = Path("experiments/mine")
    markdown = "".join(path.read_text() for path in folder.rglob("*.md"))
    page = (folder / "index.html").read_text().partition("<body>")[2].partition("<script")[0]
    assert "| τ_base " in printed
    assert "| τ<sub>base</sub> " in markdown
    assert ">τ<sub>base</sub></th>" in page
    assert not any("$" in text for text in (printed, markdown, page))
    assert r"& $\tau_{\mathrm{base}}$ " in (folder / "mine.tex").read_text()
    assert drawn_figures[0].axes[0].get_xlabel().endswith(r"_{\mathrm{base}}$")


@pytest.mark.slow
@pytest.mark.parametrize("origin", ["results file", "downloaded file"])
def test_untrusted_latex_stays_escaped(write_record: Callable[..., Record], origin: str) -> None:
    attack = r"\input{/etc/passwd}"
    declare([*SWEEP, *TAU, f"--label=objective.tau_base={attack}", f"--caption={attack}"])
    finish(write_record, "mine", {"tau_base0.9": 60.0, "tau_base0.99": 70.0})
    assert main(["export", "results", "--out", "theirs.json"]) == 0
    saved_file("mine").rename("mine.yaml")
    target, source = ("mine", "theirs.json") if origin == "results file" else ("mine.yaml", None)
    (table,) = Study(target, source=source, labels={"tau_base0.9": r"$\mu$"}).report().tables.values()
    for text in (render_latex(table), render_number_macros(table)):
        assert "passwd" in text
        assert attack not in text
    assert r"$\mu$" in render_latex(table)


@pytest.mark.slow
@pytest.mark.parametrize(("options", "environment"), [([], "table"), (["--wide"], "table*")])
def test_a_narrow_table_takes_one_column_unless_it_is_said_to_be_wide(options: list[str], environment: str) -> None:
    declare([*SWEEP, *TAU, *options])
    assert f"\\begin{{{environment}}}" in render_latex(Study("mine").report().tables["mine"])


def test_a_wrong_label_is_refused_and_leaves_the_sweep_as_it_was(capsys: pytest.CaptureFixture[str]) -> None:
    declare([*SWEEP, *TAU])
    before = saved_file("mine").read_text()
    assert main(["sweep", "mine", "--label", "objective.tau_bas=Decay"]) == 2
    (line,) = capsys.readouterr().err.splitlines()
    assert mentions(line, "--label", "objective.tau_bas", "objective.tau_base")
    Path("mine.yaml").write_text(before + 'caption: "\\e[2J"\n')
    assert main(["sweep", "mine.yaml"]) == 2
    assert mentions(capsys.readouterr().err, f"mine.yaml:{len(before.splitlines()) + 1}", "caption")
    assert saved_file("mine").read_text() == before


@pytest.mark.usefixtures("drawn_figures")
def test_a_search_ranks_its_trials_without_test_results(write_record: Callable[..., Record]) -> None:
    declare(["search", *SWEEP[1:], "--over", "optimizer.base_lr=0.1,0.3,3.0"])
    finish(write_record, "mine", {"base_lr0.1": 70.0, "base_lr0.3": 80.0})
    assert [row[1:] for row in report_rows()[1][:4]] == [
        [title_setting("optimizer.base_lr"), VALIDATION_TITLE],
        ["0.3", "80.0"],
        ["0.1", "70.0"],
        ["3.0", MISSING_TEXT],
    ]


@pytest.mark.slow
@pytest.mark.usefixtures("drawn_figures")
def test_long_values_are_rounded_and_short_ones_are_not() -> None:
    declare([*SWEEP, "--grid", f"objective.tau_base={1 / 3},0.99995", "--set", f"optimizer.base_lr={2 / 3}"])
    caption, rows = report_rows()
    assert mentions(caption, 0.6667)
    assert [row[0] for row in rows[1:3]] == ["0.3333", "0.99995"]


@pytest.mark.slow
def test_the_caption_has_a_value_that_the_runs_express_otherwise() -> None:
    declare([*SWEEP, "--set", "objective.tau_base=0"])
    assert mentions(report_rows()[0], title_setting("objective.tau_base"), 0)


@pytest.mark.slow
def test_a_variant_is_not_named_like_its_method() -> None:
    declare(["sweep", "byol_r50_300ep_optimal_predictor", "--name", "mine"])
    assert mentions(report_rows()[0], "BYOL", "optimal predictor")


def test_methods_that_are_trained_for_different_times_say_so() -> None:
    declare([*SWEEP, "--method", "simclr_r50_1000ep"])
    names = {cell.id: cell.labels.custom for cell in expand_table("mine", "laptop").cells}
    assert mentions(names["byol_r50_300ep"], "BYOL", "epochs", 40)
    assert mentions(names["simclr_r50_1000ep"], "SimCLR", "epochs", 80)


@pytest.mark.slow
def test_the_notes_below_a_sweep_use_its_labels() -> None:
    declare([*SWEEP, *TAU, "--method", "simclr", "--label", "tau=Decay", "--label", "simclr=Theirs"])
    assert any(mentions(line, "Decay", "Theirs") for line in legend_lines(build_only_table(Study("mine"))))


def test_the_notes_and_differences_of_a_papers_table_use_its_labels() -> None:
    table = build_only_table(Study("5b", labels={"pretrain.spread": "Width", "simclr": "Theirs"}))
    assert any(line.startswith("Width") for line in legend_lines(table))
    assert {difference.baseline_name for difference in table.differences} == {"Theirs"}


def test_a_relabelled_row_keeps_its_citation() -> None:
    table = build_only_table(Study("extras", labels={"group_norm": "GN"}))
    assert table.layout.citations == dict.fromkeys(["GN", *layout_of("extras").citations], ("richemond2020",))
