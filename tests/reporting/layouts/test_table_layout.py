"""Check the names that a layout gives to its cells."""

from __future__ import annotations

import pytest

from harness.config.expand import declared_cell_ids
from harness.config.experiment import table_ids
from harness.reporting.layouts.table_layout import read_table_layout, table_layout_ids


@pytest.mark.parametrize("table", table_layout_ids())
def test_every_cell_has_its_own_name(table: str) -> None:
    """Check that every cell of a table has a unique name, which the notes below the table use instead of its id."""
    names = read_table_layout(table, declared_cell_ids(table) if table in table_ids() else ()).cell_names().values()
    assert len(set(names)) == len(names)
    assert all(names)


@pytest.mark.parametrize("table", table_ids())
def test_no_row_begins_with_a_blank(table: str) -> None:
    """Check that every row has a first label, because a blank one reads as that of the row above."""
    layout = read_table_layout(table, declared_cell_ids(table))
    assert [row for row in layout.rows if row.get(next(iter(layout.columns))) is None] == []


def test_how_cells_are_named() -> None:
    """Check that a cell is named by its label if that is unique, and otherwise by column titles and values."""
    names = read_table_layout("19", declared_cell_ids("19")).cell_names()
    assert names["simclr"] == "SimCLR"
    assert names["nopred_sg_beta0"] == "BYOL w/o both, no predictor, stop gradient, β 0"
    batches = read_table_layout("16", declared_cell_ids("16"))
    assert batches.short_names(["byol_256", "simclr_64", "byol_64"]) == ["batch size 256, BYOL", "batch size 64"]
