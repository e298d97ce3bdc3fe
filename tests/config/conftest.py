"""Define a fixture that changes a table in a copy of experiments/."""

from collections.abc import Callable
from pathlib import Path

import pytest

Edit = Callable[[str, str, str], None]


@pytest.fixture
def table(edit: Edit) -> Callable[[str], None]:  # `edit` copies the file that `table` changes
    """Return a function that replaces the cells of Table 5b by the given cells, written as YAML lines."""

    def write(cells: str) -> None:
        head = 'table: "5b"\nquestion: none\nrecipe: byol_r50_300ep\nseeds: [0, 1, 2]\nevaluate: linear_imagenet\n'
        Path("experiments/tables/table5b.yaml").write_text(f"{head}cells:\n{cells}", encoding="utf-8")

    return write
