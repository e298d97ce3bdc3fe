"""Test how the declaration of a sweep becomes cells, and which mistakes in a declaration are reported."""

from __future__ import annotations

import math
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st

from harness.config.cells import DeclaredCell, list_rows, vary_rows
from harness.config.experiment import Experiment, format_yaml, read_experiment
from harness.config.modifiers import modify_experiment, parse_modifiers
from harness.core.errors import ConfigError

VALUES = st.one_of(
    st.lists(st.floats(1e-6, 1e6), min_size=1, max_size=4, unique=True),
    st.builds("log:{}:{}:{}".format, st.integers(1, 9), st.integers(10, 99), st.integers(2, 5)),
)


def read(**told: Any) -> Experiment:
    """Return a recipe with modifiers, as if the user had typed them."""
    return modify_experiment(Experiment(recipe="byol_r50_300ep"), parse_modifiers({"name": "mine", **told}))


def list_cells(experiment: Experiment) -> list[DeclaredCell]:
    return vary_rows(experiment, list(list_rows(experiment)), find_key=lambda cell: repr(cell.typed))


def combinations(**told: Any) -> list[dict[str, Any]]:
    """Return the values of each cell of a sweep."""
    return [{name: change.value for name, change in cell.typed.items()} for cell in list_cells(read(**told))]


def test_a_cell_for_each_combination() -> None:
    """Check that a grid gives all combinations, and that paired values stay together."""
    found = combinations(grid={"a.x": [1, 2]}, paired={"a.y": [3, 4], "a.z": [5, 6]})
    assert found == [{"a.x": x, "a.y": y, "a.z": z} for x in (1, 2) for y, z in ((3, 5), (4, 6))]
    assert combinations() == [{}]


def test_ranges_equal_numpys() -> None:
    """Check the values of logarithmic and linear ranges, which are rounded to three digits."""
    (log,), (linear,) = (
        ([one["a"] for one in combinations(grid={"a": told})],) for told in ("log:0.003:2:7", "linear:10:50:5")
    )
    np.testing.assert_allclose(log, np.geomspace(0.003, 2, 7), rtol=5e-3)
    assert linear == [10, 20, 30, 40, 50]
    assert all(isinstance(value, int) for value in linear)
    assert all(float(f"{value:.3g}") == value for value in log)


@given(grid=st.dictionaries(st.sampled_from(["a.x", "b.x", "c"]), VALUES), seeds=st.integers(1, 9))
def test_a_written_sweep_is_read_as_the_same(
    grid: dict[str, Any], seeds: int, tmp_path_factory: pytest.TempPathFactory
) -> None:
    """Check that a sweep that is written to a file and read again is equal, and that its cells have distinct names."""
    sweep = read(grid=grid, seeds=seeds)
    path = tmp_path_factory.mktemp("written") / "mine.yaml"
    path.write_text(format_yaml(sweep.to_dict()))
    again = read_experiment(path)
    assert again == sweep
    cells = list_cells(again)
    assert len({cell.name for cell in cells}) == len(cells)
    assert len(cells) == math.prod(int(told[-1]) if isinstance(told, str) else len(told) for told in grid.values())


@pytest.mark.parametrize(
    ("told", "problem"),
    [
        ({"name": "5b"}, r"^--name: '5b' is the name of a table"),
        ({"name": "../x"}, r"^--name: '../x' must be a short word of letters"),
        ({"seeds": 0}, r"^SEEDS=0: must be 1 to 1000"),
        ({"grid": {"a": []}}, r"^--grid: a: must list values, or be a range such as log:0.01:1:5"),
        ({"grid": {"a": "log:0:1:5"}}, r"^--grid: a: must list values"),
        ({"grid": {"a": "log:1e999:1:2"}}, r"^--grid: a: must list values"),
        ({"grid": {"a": "linear:1:1e999:2"}}, r"^--grid: a: must list values"),
        ({"grid": {"a": "log:1:2:1"}}, r"^--grid: a: must list values"),
        ({"paired": {"a": [1, 2], "b": [1]}}, r"^--paired: needs the same number .* not 2 of a, 1 of b"),
        ({"grid": {"a": [1]}, "paired": {"a": [1]}}, r"^--paired: a: is also in grid"),
        ({"grid": {"a": [1]}, "set": {"a": 1}}, r"^--set: a: also has several values"),
        ({"grid": dict.fromkeys("abc", "linear:1:99:99")}, r"^--grid: has more than 10000 combinations"),
        ({"gird": {}}, r"unknown modifier 'gird'; did you mean 'grid'"),
    ],
)
def test_a_mistake_is_reported_with_its_option(told: dict[str, Any], problem: str) -> None:
    """Check the error for each mistake in a sweep that was typed as a command."""
    with pytest.raises(ConfigError, match=problem):
        combinations(**told)


def test_a_mistake_in_a_file_is_reported_with_its_line(tmp_path: Path) -> None:
    """Check that the error for a value in a grid names the line of this value, and not the cell made from it."""
    path = tmp_path / "mine.yaml"
    path.write_text("name: mine\nrecipe: byol_r50_300ep\ngrid:\n  a: [1]\n  b: [2]\n")
    (cell,) = list_cells(read_experiment(path))
    assert cell.typed["b"].where.endswith("mine.yaml:5")
