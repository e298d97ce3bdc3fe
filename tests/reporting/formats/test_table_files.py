"""Check the files that are written for a table, its two views, and its CSV files."""

import csv
import io
import json
import os
import re
import runpy
from collections.abc import Callable
from dataclasses import replace
from itertools import product
from pathlib import Path

import matplotlib.pyplot as plt
import pandas as pd
import pytest

from harness.reporting.formats.csv_files import render_csv, render_details
from harness.reporting.formats.latex import render_latex
from harness.reporting.formats.markdown import render_markdown
from harness.reporting.formats.table_files import RENDERERS, write_table
from harness.reporting.layouts.table_layout import table_layout_ids
from harness.reporting.table import Table, take_papers_shape
from tests.reporting.conftest import TOP1
from tests.support import CHECKOUT, GOLDEN_FOLDER
from tests.support.messages import mentions
from tests.support.tiers import soak_except

Build = Callable[..., Table]
GOLDEN = GOLDEN_FOLDER / "reporting"


@pytest.mark.parametrize("profile", ["imagenet", "laptop"])
@pytest.mark.parametrize("form", RENDERERS)
def test_golden_forms(table: Build, profile: str, form: str) -> None:
    """Check Table 5b, with cells in every state, against golden files in all three formats.

    After an intended change, write the golden files again as described in test_markdown.py.
    """
    path = GOLDEN / f"table5b_{profile}.{form}"
    text = RENDERERS[form](table(profile))
    if os.environ.get("HARNESS_WRITE_GOLDEN"):
        path.write_text(text, encoding="utf-8")
    assert text == path.read_text(encoding="utf-8"), "the text has changed; see test_markdown.py"


def read_csv(table: Table) -> pd.DataFrame:
    return pd.read_csv(io.StringIO(render_csv(table)))


def read_markdown(table: Table) -> list[list[str]]:
    """Return the headings and the rows, without bold type and escapes, and with plain subscripts."""
    text = re.sub(r"<sub>(\w+)</sub>", r"_\1", render_markdown(table))
    lines = [line for line in text.splitlines() if line.startswith("|")]
    del lines[1]
    return [[re.sub(r"(?<!\\)\*\*|\\", "", cell).strip() for cell in line.split("|")[1:-1]] for line in lines]


def read_texts(table: Table) -> pd.DataFrame:
    headings, *rows = read_markdown(table)
    return pd.DataFrame(rows, columns=headings)


# a plain table, a pivoted one, one with groups of columns and replaced labels, one with losses, and one without runs
SHAPES = [("5b", "imagenet"), ("3", "imagenet"), ("16", "laptop"), ("raft1", "laptop"), ("10", "imagenet")]


@pytest.mark.slow
@pytest.mark.parametrize(("name", "profile"), soak_except(product(table_layout_ids(), ["imagenet", "laptop"]), *SHAPES))
def test_markdown_and_latex_have_the_same_rows(example_table: Build, name: str, profile: str) -> None:
    beside = example_table(name, "partial", profile)
    for view in (beside, take_papers_shape(beside)):
        _, *rows = read_markdown(view)
        parts = re.findall(r"\\midrule(.*?)\\bottomrule", render_latex(view), re.DOTALL)
        assert {sum(" & " in line for line in part.splitlines()) for part in parts} == {len(rows)}


@pytest.mark.parametrize("name", soak_except(table_layout_ids(), "3", "4a", "raft1"))
def test_the_csv_has_each_number_once(example_table: Build, name: str) -> None:
    table = example_table(name, "complete")
    frame = read_csv(table)
    published = frame.filter(regex="_paper$")
    ours = frame[[column.removesuffix("_paper") for column in published]]
    numbers = [number for number in table.numbers.values() if not table.layout.is_diagnostic(number.metric)]
    assert sorted(ours.melt()["value"].dropna()) == pytest.approx(sorted(n.ours for n in numbers if n.ours is not None))
    assert sorted(published.melt()["value"].dropna()) == sorted(number.paper.mean for number in numbers if number.paper)


@pytest.mark.parametrize("name", soak_except(table_layout_ids(), "5b", "16"))
def test_csv_files_have_the_same_plain_columns_at_every_profile_and_for_any_results(
    example_table: Build, name: str
) -> None:
    tables = [example_table(name, *case) for case in product(["none", "partial", "complete"], ["imagenet", "laptop"])]
    for render in (render_csv, render_details):
        (header,) = {render(table).partition("\n")[0] for table in tables}
        assert re.fullmatch(r"[a-z0-9_,]+", header)


def test_the_csv_of_a_wide_table_has_a_row_for_each_method_and_dataset(example_table: Build) -> None:
    table = example_table("3", "complete")
    cars = read_csv(table).set_index("cell").loc["finetune_byol_cars"]
    assert (cars["group"], cars["top1_paper"]) == ("Cars", 91.6)
    assert cars["top1"] == pytest.approx(table.numbers["finetune_byol_cars", "transfer.top1"].ours)


@pytest.mark.slow
def test_rows_of_datasets_name_the_data_that_a_profile_replaces(example_table: Build) -> None:
    headings, *rows = read_markdown(example_table("13", "none", "laptop"))
    ours = {row[0]: row[1] for row in rows}  # the paper's dataset and ours
    assert ours["ImageNet"] == "digits"
    assert ours["Cars"] == ours["Pets"] != "digits", "all synthetic datasets have one title"
    assert any(mentions(heading, "BYOL", "ImageNet", "digits") for heading in headings)


def test_the_csv_has_words_and_counts_instead_of_signs(table: Build) -> None:
    rows = read_csv(table()).set_index("name")
    columns = ["predictor", "beta", "top1", "top1_half_range", "top1_paper", "seeds", "status", "collapsed"]
    assert rows.loc["BYOL + negatives", columns].tolist() == [True, 1, 70.5, 0.5, 70.9, 3, "complete", 0]
    assert rows.loc["SimCLR + target", ["seeds", "status"]].tolist() == [2, "partial"]
    assert rows.loc["BYOL w/o target", "collapsed"] == 3


def test_the_label_of_the_untrained_encoder_stays_out_of_a_column_of_numbers(example_table: Build) -> None:
    assert read_csv(example_table("5b", "none", "laptop"))["beta"].sum() == 4


def test_a_label_is_no_formula(table: Build) -> None:
    made = table()
    first, *others = made.layout.rows
    rows = read_csv(replace(made, layout=replace(made.layout, rows=({**first, "beta": "=1+1"}, *others))))
    assert rows["beta"][0] == "'=1+1"


@pytest.mark.slow
def test_the_documented_lines_plot_table_16(
    example_table: Build, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    table = example_table("16", "complete")
    write_table(table, tmp_path / "tables" / "built" / "imagenet")
    (code,) = re.findall(r"```python\n(.*?)```", (CHECKOUT / "docs" / "paper.md").read_text(), re.DOTALL)
    monkeypatch.chdir(tmp_path)
    Path("plot.py").write_text(code)
    runpy.run_path("plot.py")
    ours, paper = (dict(line.get_xydata()) for line in plt.gca().lines)  # type: ignore[arg-type]
    plt.close()
    assert ours[512] == pytest.approx(table.numbers["byol_512", TOP1].ours)
    assert (paper[4096], paper[64]) == (72.5, 59.7)


# The paper's shape


def test_quoted_rows_stand_among_ours_with_a_sign_and_a_citation(example_table: Build) -> None:
    view = take_papers_shape(example_table("1b", "complete"))
    rows = read_texts(view)
    quoted = rows[rows["Top-1"].str.endswith("*")]
    assert quoted["Top-1"].tolist() == ["74.2*", "70.6*", "71.5*", "68.6*", "76.5*"]
    assert rows.drop(quoted.index)["Method"].tolist() == ["BYOL"] * 3
    assert "CPC v2 (Hénaff et al. 2019)" in render_markdown(view)
    assert "CPC v2 (H\\'{e}naff et al. 2019)" in render_latex(view)


@pytest.mark.parametrize(("name", "quoted", "run"), [("1a", "PIRL", "SimCLR"), ("8", "MaxUp", "Supervised")])
def test_a_row_that_we_have_run_is_not_cited(example_table: Build, name: str, quoted: str, run: str) -> None:
    latex = render_latex(take_papers_shape(example_table(name, "complete")))
    (sources,) = re.findall(r"Sources: .*", latex)
    assert f"{quoted} (" in sources
    assert f"{run} (" not in sources


def test_a_quoted_number_can_be_the_best(example_table: Build) -> None:
    table = example_table("1a", "complete")
    numbers = {place: replace(one, ours=70.0) if one.ours else one for place, one in table.numbers.items()}
    bold = re.findall(r"\*\*(\d+\.\d)", render_markdown(take_papers_shape(table.with_numbers(numbers.values()))))
    assert bold == ["73.0", "91.1"]


@pytest.mark.parametrize("profile", ["laptop", "imagenet-short"])
def test_nothing_is_quoted_beside_runs_with_another_protocol(example_table: Build, profile: str) -> None:
    view = take_papers_shape(example_table("1a", "complete", profile))
    assert read_texts(view)["Method"].tolist() == ["SimCLR", "BYOL"]
    assert "et al." not in render_latex(view)


def test_nothing_is_quoted_in_the_column_of_a_dataset_that_differs(example_table: Build) -> None:
    table = example_table("3", "complete")
    place = ("linear_byol_cars", "transfer.top1")
    numbers = table.numbers | {place: replace(table.numbers[place], at_paper_scale=False)}
    quoted = read_texts(take_papers_shape(table.with_numbers(numbers.values()))).query("Method == 'SimCLR'")
    assert quoted["Cars"].tolist() == ["", ""]
    assert quoted["Pets"].tolist() == ["83.6*", "89.2*"]


def test_the_second_view_goes_with_the_published_numbers(table: Build, tmp_path: Path) -> None:
    made = table()
    write_table(made, tmp_path)
    assert len(list(tmp_path.rglob("*.ours.*"))) == 2
    write_table(replace(made, layout=replace(made.layout, paper_table="", paper={})), tmp_path)
    assert not list(tmp_path.rglob("*.ours.*"))


def _rows(table: Table) -> list[dict[str, str]]:
    return list(csv.DictReader(io.StringIO(render_details(table))))


def test_the_details_have_each_seed_and_the_settings_that_vary(table: Build) -> None:
    row = _rows(table())[2]
    assert row["name"] == "SimCLR + target"
    assert json.loads(row["by_seed"]) == {"0": 70.7, "2": 70.8}
    settings = json.loads(row["settings"])
    assert (settings["objective.beta"], settings["objective.target"]) == (1.0, "ema")
    assert "schedule.epochs" not in settings


def test_the_details_have_means_ranges_intervals_and_keys_in_the_papers_order(table: Build) -> None:
    rows = _rows(table())
    assert [row["cell"] for row in rows] == [row["cell"] for row in table().layout.rows]
    byol = rows[0]
    unfinished = rows[3]
    assert float(byol["ours"]) == pytest.approx(72.55)
    assert float(byol["ours_half_range"]) == pytest.approx(0.175)
    assert float(byol["delta"]) == pytest.approx(0.05)
    assert (float(byol["delta_low"]), float(byol["delta_high"])) == pytest.approx((-0.505, 0.605), abs=1e-3)
    assert byol["run_keys"] == "byol.0.linear byol.1.linear byol.2.linear"
    assert (unfinished["ours"], unfinished["delta"], unfinished["status"]) == ("", "", "pending")
    assert unfinished["paper"] == "69.4"


def test_toy_data_is_not_compared(table: Build) -> None:
    rows = _rows(table("laptop"))
    assert rows[0]["ours"]
    assert not any(row["delta"] or row["delta_low"] or row["verdict"] for row in rows)


@pytest.mark.slow
def test_the_details_have_the_settings_of_the_profile_and_equal_rows(example_table: Build) -> None:
    rows = {row["cell"]: row for row in _rows(example_table("9", "none", "laptop"))}
    assert json.loads(rows["byol_152x3"]["settings"])["model.width"] == 2
    batches = {row["cell"]: row for row in _rows(example_table("16", "none", "laptop"))}
    assert json.loads(batches["byol_128"]["settings"])["schedule.bn_batch_size"] == 4
    assert (batches["byol_128"]["equal_to"], batches["byol_256"]["equal_to"]) == ("byol_64", "")
    views = {row["cell"]: row["equal_to"] for row in _rows(example_table("17", "none", "laptop"))}
    assert views["byol_crop_only"] == "byol_crop_and_flip_only byol_crop_and_blur_only"
    assert not any(row["equal_to"] for row in _rows(example_table("9", "none")))


def test_a_quoted_cell_has_no_number_of_ours(example_table: Build) -> None:
    rows = {(row["cell"], row["metric"]): row for row in _rows(example_table("1a", "none"))}
    quoted = rows["moco_v2", "linear.top1"]
    ours = rows["byol", "linear.top1"]
    assert (quoted["ours"], quoted["seeds"], quoted["paper"], quoted["status"]) == ("", "0", "71.1", "quoted")
    assert (ours["ours"], ours["paper"], ours["status"]) == ("", "74.3", "pending")


def test_numbers_that_we_may_have_misread_have_a_column(example_table: Build) -> None:
    assert sum(row["paper_uncertain"] == "1" for row in _rows(example_table("raft1", "none"))) == 6
