"""Check the files that are written for a table, and its CSV."""

from __future__ import annotations

import csv
import io
import os
from collections.abc import Callable
from pathlib import Path

import pytest

from harness.reporting.latex import read_bibliography, render_our_latex
from harness.reporting.layouts.table_layout import table_layout_ids
from harness.reporting.table import Table
from harness.reporting.table_files import RENDERERS, render_csv, write_table
from tests.support import GOLDEN_FOLDER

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


def test_written_files(table: Build, tmp_path: Path) -> None:
    """Check the names and contents of the files of a table, and that no temporary files are left."""
    folder = tmp_path / "built" / "imagenet"
    written = write_table(table(), folder)
    assert [path.name for path in written] == [
        *(f"table5b.{form}" for form in ("csv", "md", "tex", "numbers.tex", "notes.md", "ours.tex")),
        "harness.bib",
    ]
    assert sorted(folder.iterdir()) == sorted(written)
    assert [path.read_text(encoding="utf-8") for path in written] == [
        *(form(table()) for form in RENDERERS.values()),
        render_our_latex(table()),
        read_bibliography(),
    ]


COLUMNS = (
    "table,cell,metric,ours,ours_half_range,seeds,paper,paper_half_range,delta,status,verdict,"
    "run_keys,replaced,equal_to,delta_low,delta_high,"
    "ours_std,baseline,difference,difference_low,difference_high,paper_difference,difference_verdict,"
    "collapsed,diverged,not_finite,trivial,grid_edge,changed_code,paper_uncertain"
)


def _rows(table: Table) -> list[dict[str, str]]:
    return list(csv.DictReader(io.StringIO(render_csv(table))))


def test_csv_columns(table: Build) -> None:
    """Check the columns of a table's CSV, and that it has a row for each cell and metric in the paper's order."""
    text = render_csv(table())
    assert text.splitlines()[0] == COLUMNS
    rows = _rows(table())
    assert [row["cell"] for row in rows] == [row["cell"] for row in table().layout.rows]
    byol, unfinished = rows[0], rows[3]
    assert float(byol["ours"]) == pytest.approx(72.55)
    assert float(byol["ours_half_range"]) == pytest.approx(0.175)
    assert float(byol["delta"]) == pytest.approx(0.05)
    assert (float(byol["delta_low"]), float(byol["delta_high"])) == pytest.approx((-0.505, 0.605), abs=1e-3)
    assert byol["run_keys"] == "byol.0.linear byol.1.linear byol.2.linear"
    assert (unfinished["ours"], unfinished["delta"], unfinished["status"]) == ("", "", "pending")
    assert unfinished["paper"] == "69.4"


def test_only_finished_cells_have_a_verdict(table: Build) -> None:
    """Check that only finished cells have a verdict on the comparison with the paper."""
    verdicts = {row["cell"]: row["verdict"] for row in _rows(table())}
    assert verdicts["byol"] == "close"
    assert {cell for cell, text in verdicts.items() if text} == {
        *("byol", "pred_ema_beta1", "pred_online_beta0", "nopred_ema_beta0")
    }


def test_stand_in_data_is_not_compared(table: Build) -> None:
    """Check that results on stand-in data have neither a difference to the paper nor a verdict."""
    rows = _rows(table("laptop"))
    assert rows[0]["ours"]
    assert not any(row["delta"] or row["delta_low"] or row["verdict"] for row in rows)


def test_replaced_settings_and_equal_rows(example: Build) -> None:
    """Check that the CSV lists the settings that a profile changes, and the cells whose settings become equal."""
    rows = {row["cell"]: row for row in _rows(example("9", "none", "laptop"))}
    assert rows["byol_152x3"]["replaced"] == "model.encoder=resnet_tiny; model.width=2"
    batches = {row["cell"]: row for row in _rows(example("16", "none", "laptop"))}
    assert batches["byol_128"]["replaced"] == "schedule.statistics_batch=4"
    assert (batches["byol_128"]["equal_to"], batches["byol_256"]["equal_to"]) == ("byol_64", "")
    views = {row["cell"]: row["equal_to"] for row in _rows(example("17", "none", "laptop"))}
    assert views["byol_crop_only"] == "byol_crop_and_flip_only byol_crop_and_blur_only"
    assert not any(row["replaced"] or row["equal_to"] for row in _rows(example("9", "none")))


def test_quoted_cells(example: Build) -> None:
    """Check that cells that only quote the paper's number have the status `quoted` and no number of ours."""
    rows = {(row["cell"], row["metric"]): row for row in _rows(example("1a", "none"))}
    quoted, ours = rows["moco_v2", "linear_imagenet.top1"], rows["byol", "linear_imagenet.top1"]
    assert (quoted["ours"], quoted["seeds"], quoted["paper"], quoted["status"]) == ("", "0", "71.1", "quoted")
    assert (ours["ours"], ours["paper"], ours["status"]) == ("", "74.3", "pending")


@pytest.mark.parametrize("table", table_layout_ids())
def test_every_number_of_the_paper_has_a_row(example: Build, table: str) -> None:
    """Check that every number in the paper's table is also in the table's CSV."""
    made = example(table, "partial")
    found = {(row["cell"], row["metric"]): row["paper"] for row in _rows(made)}
    wanted = {(cell, metric): n.mean for cell, told in made.layout.paper.items() for metric, n in told.items()}
    assert {key: float(text) for key, text in found.items() if text} == pytest.approx(wanted)
    assert len(found) == len(_rows(made))


def test_numbers_that_we_may_have_misread_have_a_column(example: Build) -> None:
    assert sum(row["paper_uncertain"] == "1" for row in _rows(example("raft1", "none"))) == 6
