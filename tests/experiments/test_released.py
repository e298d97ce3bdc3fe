"""A table claims the paper's protocol only if its settings are the released ones."""

from collections.abc import Callable

import pytest
import yaml

from harness import Study
from harness.config.expansion.expand import expand_table
from harness.config.expansion.released import RELEASED_FILE, hash_settings
from harness.reporting.captions import write_caption
from harness.reporting.replacements import describe_scale
from tests.support import CHECKOUT
from tests.support.messages import mentions

Edit = Callable[[str, str, str], None]


def test_the_hashes_are_those_of_the_files_in_the_checkout() -> None:
    released = yaml.safe_load((CHECKOUT / RELEASED_FILE).read_text())
    assert {name: hash_settings(CHECKOUT / "experiments" / name) for name in released} == released


@pytest.mark.parametrize(
    ("file", "old", "new", "epochs"),
    [
        ("recipes/byol_r50_300ep.yaml", "epochs: 300", "epochs: 100", 100),
        ("evaluations/linear_imagenet.yaml", "epochs: 80", "epochs: 8", 300),
        ("tables/table5b.yaml", "recipe: byol_r50_300ep", "recipe: byol_r50_1000ep", 1000),
    ],
)
def test_an_edited_built_in_file_is_named_as_a_deviation(
    edit: Edit, file: str, old: str, new: str, epochs: int
) -> None:
    edit(file, old, new)
    cells = expand_table("5b", "imagenet", seeds=1).cells
    assert not any(one.at_paper_scale for one in cells)
    assert mentions(describe_scale(cells), file, f"{epochs} epochs")


def test_a_comment_and_a_file_of_other_tables_are_no_deviation(edit: Edit) -> None:
    edit("recipes/byol_r50_300ep.yaml", "precision: bfloat16 ", "# a comment\nprecision: bfloat16 ")
    edit("tables/table5a.yaml", "recipe: byol_r50_300ep", "recipe: byol_r50_1000ep")
    assert all(one.at_paper_scale for one in expand_table("5b", "imagenet", seeds=1).cells)


@pytest.mark.usefixtures("without_mlflow")
def test_a_table_without_results_names_the_edit_too(edit: Edit) -> None:
    edit("recipes/byol_r50_300ep.yaml", "epochs: 300", "epochs: 100")
    caption = write_caption(Study("5b", profile="imagenet").report().tables["5b"])
    assert mentions(caption, "100 epochs", "byol_r50_300ep.yaml")
