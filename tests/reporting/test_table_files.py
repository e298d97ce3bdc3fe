"""Check the files that are written for a table, and its CSV."""

from __future__ import annotations

import csv
import io
import os
from collections.abc import Callable

import pytest

from harness.reporting.table import Table
from harness.reporting.table_files import RENDERERS, render_csv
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


def _rows(table: Table) -> list[dict[str, str]]:
    return list(csv.DictReader(io.StringIO(render_csv(table))))


def test_the_csv_has_means_ranges_intervals_and_keys_in_the_papers_order(table: Build) -> None:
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


def test_stand_in_data_is_not_compared(table: Build) -> None:
    rows = _rows(table("laptop"))
    assert rows[0]["ours"]
    assert not any(row["delta"] or row["delta_low"] or row["verdict"] for row in rows)


def test_the_csv_lists_replaced_settings_and_equal_rows(example: Build) -> None:
    rows = {row["cell"]: row for row in _rows(example("9", "none", "laptop"))}
    assert rows["byol_152x3"]["replaced"] == "model.encoder=resnet_tiny; model.width=2"
    batches = {row["cell"]: row for row in _rows(example("16", "none", "laptop"))}
    assert batches["byol_128"]["replaced"] == "schedule.statistics_batch=4"
    assert (batches["byol_128"]["equal_to"], batches["byol_256"]["equal_to"]) == ("byol_64", "")
    views = {row["cell"]: row["equal_to"] for row in _rows(example("17", "none", "laptop"))}
    assert views["byol_crop_only"] == "byol_crop_and_flip_only byol_crop_and_blur_only"
    assert not any(row["replaced"] or row["equal_to"] for row in _rows(example("9", "none")))


def test_a_quoted_cell_has_no_number_of_ours(example: Build) -> None:
    rows = {(row["cell"], row["metric"]): row for row in _rows(example("1a", "none"))}
    quoted = rows["moco_v2", "linear_imagenet.top1"]
    ours = rows["byol", "linear_imagenet.top1"]
    assert (quoted["ours"], quoted["seeds"], quoted["paper"], quoted["status"]) == ("", "0", "71.1", "quoted")
    assert (ours["ours"], ours["paper"], ours["status"]) == ("", "74.3", "pending")


def test_numbers_that_we_may_have_misread_have_a_column(example: Build) -> None:
    assert sum(row["paper_uncertain"] == "1" for row in _rows(example("raft1", "none"))) == 6
