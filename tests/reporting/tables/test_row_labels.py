"""Check the labels of a table's rows."""

from __future__ import annotations

from collections.abc import Callable

from harness.reporting.tables.row_labels import labels
from harness.reporting.tables.table import Table, rows_of

Build = Callable[..., Table]


def test_a_label_shows_the_setting_of_the_profile(example: Build) -> None:
    """Check that a label shows the paper's setting, and also the profile's setting if it differs."""
    laptop = example("16", "none", "laptop")
    assert [labels(laptop, row) for row in rows_of(laptop)][::3] == [
        ("4096 (here 128)",),
        ("512 (here 16)",),
        ("64 (here 4)",),
    ]
    paper = example("16", "none")
    assert next(labels(paper, row) for row in rows_of(paper)) == ("4096",)
    taus = example("5a", "none", "laptop")
    assert [labels(taus, row)[1] for row in rows_of(taus)] == [
        "1",
        "0.999 (here 0.995)",
        "0.99 (here 0.95)",
        "0.9 (here 0.5)",
        "0",
    ]
