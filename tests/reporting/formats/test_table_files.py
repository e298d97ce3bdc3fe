"""Check the files that are written for a table, its two views, and its CSV files."""

from __future__ import annotations

import csv
import io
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
    """Return the headings and the rows, without bold type and escapes, and with subscripts as in CSV files."""
    text = re.sub(r"<sub>(\w+)</sub>", r"_\1", render_markdown(table))
    lines = [line for line in text.splitlines() if line.startswith("|")]
    del lines[1]
    return [[re.sub(r"(?<!\\)\*\*|\\", "", cell).strip() for cell in line.split("|")[1:-1]] for line in lines]


# a plain table, a pivoted one, one with groups of columns and replaced labels, one with losses, and one without runs
SHAPES = [("5b", "imagenet"), ("3", "imagenet"), ("16", "laptop"), ("raft1", "laptop"), ("10", "imagenet")]


@pytest.mark.slow
@pytest.mark.parametrize(("name", "profile"), soak_except(product(table_layout_ids(), ["imagenet", "laptop"]), *SHAPES))
def test_the_three_formats_of_each_view_are_one_table(example_table: Build, name: str, profile: str) -> None:
    beside = example_table(name, "partial", profile)
    for view in (beside, take_papers_shape(beside)):
        headings, *rows = read_markdown(view)
        frame = read_csv(view)
        assert [column for column in frame if not column.endswith((" ±", " signs"))] == headings
        for heading, texts in zip(headings, zip(*rows, strict=True), strict=True):
            for text, value in zip(texts, frame[heading], strict=True):
                if number := re.fullmatch(r"(-?\d+\.(\d+))([ *].*)?", text):
                    assert value == pytest.approx(float(number[1]), abs=0.51 * 10 ** -len(number[2]))
        (body,) = re.findall(r"\\midrule(.*?)\\bottomrule", render_latex(view), re.DOTALL)
        assert len([line for line in body.splitlines() if " & " in line]) == len(rows)


@pytest.mark.parametrize("name", soak_except(["3", "8", "13"], "3"))
def test_a_pivoted_table_has_each_number_once(example_table: Build, name: str) -> None:
    table = example_table(name, "complete")
    frame = read_csv(table)
    ours = frame.filter(regex="ours$").melt()["value"].dropna()
    published = frame.filter(regex="paper$").melt()["value"].dropna()
    assert sorted(ours) == pytest.approx(sorted(number.ours or 0 for number in table.expected_numbers))
    assert sorted(published) == sorted(number.paper.mean for number in table.numbers.values() if number.paper)


def test_the_datasets_of_a_wide_table_are_rows_beside_the_papers_numbers(example_table: Build) -> None:
    table = example_table("3", "complete")
    cars = read_csv(table).set_index(["Protocol", "Dataset"]).loc["Fine-tuned", "Cars"]
    assert (cars["BYOL, paper"], cars["SimCLR, paper"]) == (91.6, 91.3)
    assert cars["BYOL, ours"] == pytest.approx(table.numbers["finetune_byol_cars", "transfer.top1"].ours)
    assert "Cars" in read_csv(take_papers_shape(table))


@pytest.mark.slow
def test_rows_of_datasets_name_the_data_that_a_profile_replaces(example_table: Build) -> None:
    frame = read_csv(example_table("13", "none", "laptop"))
    ours = dict(frame.iloc[:, :2].to_numpy())  # the paper's dataset and ours
    assert ours["ImageNet"] == "digits"
    assert ours["Cars"] == ours["Pets"] != "digits", "all synthetic datasets have one title"
    assert any(mentions(column, "BYOL", "ImageNet", "digits") for column in frame)


def test_the_csv_has_spreads_and_signs_in_columns_of_their_own(table: Build) -> None:
    rows = read_csv(table()).set_index("Method")
    assert rows.loc["BYOL + negatives"].dropna().to_dict() == {
        "Predictor": True,
        "Target network": True,
        "β": 1,
        "Top-1, ours": 70.5,
        "Top-1, ours ±": 0.5,
        "Top-1, paper": 70.9,
    }
    assert rows["Top-1, ours signs"][["SimCLR + target", "BYOL w/o target"]].tolist() == ["(2/3)", "†"]


def test_words_stay_out_of_a_column_of_numbers_and_are_no_formulas(table: Build) -> None:
    made = table()
    first, *others = made.layout.rows
    rows = read_csv(replace(made, layout=replace(made.layout, rows=({**first, "beta": "=1+1"}, *others))))
    assert rows["β"].sum() == 4
    assert rows["β text"].dropna().tolist() == ["'=1+1"]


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
    rows = read_csv(view)
    quoted = rows[rows["Top-1 signs"] == "*"]
    assert quoted["Top-1"].tolist() == [74.2, 70.6, 71.5, 68.6, 76.5]
    assert rows.drop(quoted.index)["Method"].tolist() == ["BYOL"] * 3
    assert "CPC v2 (Hénaff et al. 2019)" in render_markdown(view)
    assert "harness:henaff2019" in render_latex(view)


@pytest.mark.parametrize(("name", "quoted", "run"), [("1a", "PIRL", "SimCLR"), ("8", "MaxUp", "Supervised")])
def test_a_row_that_we_have_run_is_not_cited(example_table: Build, name: str, quoted: str, run: str) -> None:
    latex = render_latex(take_papers_shape(example_table(name, "complete")))
    assert f"{quoted}\\harnesscite" in latex
    assert f"{run}\\harnesscite" not in latex


def test_a_quoted_number_can_be_the_best(example_table: Build) -> None:
    table = example_table("1a", "complete")
    numbers = {place: replace(one, ours=70.0) if one.ours else one for place, one in table.numbers.items()}
    bold = re.findall(r"\*\*(\d+\.\d)", render_markdown(take_papers_shape(replace(table, numbers=numbers))))
    assert bold == ["73.0", "91.1"]


@pytest.mark.parametrize("profile", ["laptop", "imagenet-short"])
def test_nothing_is_quoted_beside_runs_with_another_protocol(example_table: Build, profile: str) -> None:
    view = take_papers_shape(example_table("1a", "complete", profile))
    assert read_csv(view)["Method"].tolist() == ["SimCLR", "BYOL"]
    assert "cite" not in render_latex(view)


def test_nothing_is_quoted_in_the_column_of_a_dataset_that_differs(example_table: Build) -> None:
    table = example_table("3", "complete")
    place = ("linear_byol_cars", "transfer.top1")
    numbers = table.numbers | {place: replace(table.numbers[place], at_paper_scale=False)}
    quoted = read_csv(take_papers_shape(replace(table, numbers=numbers))).query("Method == 'SimCLR'")
    assert quoted["Cars"].isna().all()
    assert quoted["Pets"].tolist() == [83.6, 89.2]


def test_the_second_view_goes_with_the_published_numbers(table: Build, tmp_path: Path) -> None:
    made = table()
    write_table(made, tmp_path)
    assert len(list(tmp_path.rglob("*.ours.*"))) == 3
    write_table(replace(made, layout=replace(made.layout, paper_table="", paper={})), tmp_path)
    assert not list(tmp_path.rglob("*.ours.*"))


def _rows(table: Table) -> list[dict[str, str]]:
    return list(csv.DictReader(io.StringIO(render_details(table))))


def test_the_details_have_each_seed_and_the_settings_that_vary(table: Build) -> None:
    row = _rows(table())[2]
    assert row["name"] == "SimCLR + target"
    assert [row[f"seed_{seed}"] for seed in range(3)] == ["70.7", "", "70.8"]
    assert (row["objective.beta"], row["objective.target"]) == ("1.0", "ema")
    assert "schedule.epochs" not in row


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
    assert rows["byol_152x3"]["model.width"] == "2"
    batches = {row["cell"]: row for row in _rows(example_table("16", "none", "laptop"))}
    assert batches["byol_128"]["schedule.bn_batch_size"] == "4"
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
