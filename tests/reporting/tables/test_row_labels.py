"""Check the labels of a table's rows."""

from __future__ import annotations

from collections.abc import Callable

from harness.reporting.tables.row_labels import format_row_labels
from harness.reporting.tables.table import Table, visible_rows

Build = Callable[..., Table]


def test_a_label_shows_the_setting_of_the_profile(example: Build) -> None:
    """Check that a label shows the paper's setting, and also the profile's setting if it differs."""
    laptop = example("16", "none", "laptop")
    assert [format_row_labels(laptop, row) for row in visible_rows(laptop)][::3] == [
        ("4096 (here 128)",),
        ("512 (here 16)",),
        ("64 (here 4)",),
    ]
    paper = example("16", "none")
    assert next(format_row_labels(paper, row) for row in visible_rows(paper)) == ("4096",)
    taus = example("5a", "none", "laptop")
    assert [format_row_labels(taus, row)[1] for row in visible_rows(taus)] == [
        "1",
        "0.999 (here 0.995)",
        "0.99 (here 0.95)",
        "0.9 (here 0.5)",
        "0",
    ]
