"""Check the names that a layout gives to its cells."""

from __future__ import annotations

import pytest

from harness.config.declarations import table_ids
from harness.config.expand import declared_cells
from harness.reporting.layouts.table_yaml import layout_ids, read_layout


@pytest.mark.parametrize("table", layout_ids())
def test_every_cell_has_its_own_name(table: str) -> None:
    """Check that every cell of a table has a unique name, which the notes below the table use instead of its id."""
    names = read_layout(table, declared_cells(table) if table in table_ids() else ()).names().values()
    assert len(set(names)) == len(names)
    assert all(names)


def test_how_cells_are_named() -> None:
    """Check that a cell is named by its label if that is unique, and otherwise by column titles and values."""
    names = read_layout("5b", declared_cells("5b")).names()
    assert names["simclr"] == "SimCLR"
    assert names["pred_online_beta0"] == "predictor, no target network, β 0"
    batches = read_layout("16", declared_cells("16"))
    assert batches.names_of(["byol_256", "simclr_64", "byol_64"]) == ["batch size 256, BYOL", "batch size 64"]
