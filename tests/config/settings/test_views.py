"""Check that a file in experiments/views inherits the settings of the file that it extends."""

from collections.abc import Callable
from pathlib import Path

import pytest

from harness.config.expansion.expand import expand_table
from harness.config.settings.views import read_views
from harness.core.errors import ConfigError
from tests.support.messages import raises_naming

Edit = Callable[[str, str, str], None]


@pytest.fixture
def chain(edit: Edit) -> None:
    """Make the recipe of Table 5b use the views `top`, which extend `middle`, which extend `byol`."""
    Path("experiments/views/top.yaml").write_text("extends: middle\nsecond: {flip_prob: 0.25}\n")
    Path("experiments/views/middle.yaml").write_text("extends: byol\nsecond:\n  flip_prob: 0.75\n  hue: 0.3\n")
    edit("recipes/byol_r50_300ep.yaml", "views: byol", "views: top")


@pytest.mark.usefixtures("chain")
def test_the_nearest_file_sets_each_value() -> None:
    """Check that a file's values override inherited values, and that reading it does not modify its base."""
    top = read_views("top")
    byol = read_views("byol")
    assert top == byol | {"data.views.second.flip_prob": 0.25, "data.views.second.hue": 0.3}
    assert (byol["data.views.second.flip_prob"], byol["data.views.second.hue"]) == (0.5, 0.1)


@pytest.mark.usefixtures("chain")
@pytest.mark.parametrize(
    ("file", "old", "new", "line", "names"),
    [
        ("top", "flip_prob: 0.25", "flip_prob: 25", 2, ["data.views.second.flip_prob", "25.0"]),
        ("middle", "hue: 0.3", "hue: much", 4, ["data.views.second.hue", "much"]),
        ("byol", "solarize_prob: 0.2", "solarize_prob: 20", 25, ["data.views.second.solarize_prob", "20.0"]),
        ("middle", "hue:", "huee:", 4, ["data.views.second.huee", "hue"]),
        ("top", "{flip_prob: 0.25}", "0.25", 2, ["data.views.second", "0.25"]),
        ("middle", "byol", "boyl", 1, ["boyl", "byol"]),
        ("middle", "byol", "top", 1, ["extends", "top"]),
        ("middle", "byol", "[byol]", 1, ["extends", "['byol']"]),
    ],
)
def test_a_mistake_is_reported_in_the_file_that_contains_it(
    edit: Edit, file: str, old: str, new: str, line: int, names: list[str]
) -> None:
    """Check that an error names the file and line of the mistake, however many files extend this file."""
    edit(f"views/{file}.yaml", old, new)
    with raises_naming(ConfigError, f"experiments/views/{file}.yaml:{line}", *names):
        expand_table("5b", "imagenet")
