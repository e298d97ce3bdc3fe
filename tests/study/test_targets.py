"""Test how the names on the command line select tables, figures and cells."""

from pathlib import Path

import pytest

from harness.config.experiment.built_in import table_ids
from harness.core.errors import ConfigError
from harness.reporting.figures.papers import FIGURES
from harness.reporting.layouts.table_layout import table_layout_ids
from harness.study.study import Study
from harness.study.targets import read_targets
from tests.support.messages import mentions, raises_naming

pytestmark = pytest.mark.usefixtures("outside_checkout")


@pytest.mark.parametrize(
    ("names", "tables", "figures"),
    [
        (["5b"], ["5b"], []),
        (["table14", "14a", "figure3"], ["14a", "14b"], ["3a", "3b"]),
        (["table1"], ["1a", "1b"], []),
        (["figureraft4", "raft1"], ["raft1"], ["raft4"]),
        (["figures", "6"], ["6"], list(FIGURES)),
    ],
)
def test_names_select_tables_and_figures(names: list[str], tables: list[str], figures: list[str]) -> None:
    targets = read_targets(names)
    assert ([one.id for one in targets.experiments], targets.figures, targets.is_everything) == (tables, figures, False)


@pytest.mark.parametrize("names", [[], ["all"], ["5b", "all"]])
def test_all_or_no_target_selects_everything(names: list[str]) -> None:
    targets = read_targets(names)
    assert targets.is_everything
    assert sorted(one.id for one in targets.experiments) == sorted(table_layout_ids())
    assert targets.figures == list(FIGURES)


@pytest.mark.parametrize(
    ("names", "left_out"), [(["tables"], set()), (["tables", "no-table9"], {9}), (["no-table9"], {9})]
)
def test_tables_selects_only_the_numbered_tables_of_the_byol_paper(names: list[str], left_out: set[int]) -> None:
    targets = read_targets(names)
    assert {int(one.id.rstrip("ab")) for one in targets.experiments} == set(range(1, 23)) - left_out
    assert {"14a", "14b"} <= {one.id for one in targets.experiments}
    assert not targets.figures
    assert not targets.is_everything, "the page and the findings of a full report must not be replaced by a part"


def test_an_experiment_cannot_take_the_name_of_the_target_all() -> None:
    with raises_naming(ConfigError, "all"):
        Study("byol", name="all")


def test_several_recipes_are_compared_in_one_table_with_the_runs_of_each() -> None:
    Path("fast.yaml").write_text("extends: byol\ntau: 0.9\n")
    Path("warm.yaml").write_text("extends: simclr\ntemperature: 0.5\n")
    targets = ["fast.yaml", "simclr", "warm.yaml", "byol_r50_300ep"]
    (together,) = Study(targets, name="mine").resolved.table_specs
    assert together.rows == ("fast", "simclr", "warm", "byol_r50_300ep")
    for target, row in zip(targets, together.rows, strict=True):
        (alone,) = Study(target).resolved.table_specs
        assert together.with_cells([row]).runs() == alone.with_cells([row]).runs()


@pytest.mark.slow
@pytest.mark.parametrize("targets", [["dino", "a.yaml", "b.yaml"], ["a.yaml", "experiment.yaml"]])
def test_recipes_stay_apart_beside_a_python_method_or_an_experiment(targets: list[str]) -> None:
    Path("a.yaml").write_text("extends: byol\nepochs: 2\n")
    Path("b.yaml").write_text("extends: byol\nepochs: 3\n")
    Path("experiment.yaml").write_text("recipe: simclr\n")
    assert [len(one.rows) for one in Study(targets).resolved.table_specs] == [1, 1]


def test_a_figure_runs_only_its_own_cells() -> None:
    (table_spec,) = Study(["figureraft4"]).resolved.requested
    assert table_spec.table_id == "raft1"
    assert set(table_spec.cell_ids) == {"byol", "byol_lp", "byol_lpi", "byol_np"}
    assert {cell_seed.cell_id for cell_seed in table_spec.cell_seeds} == set(table_spec.cell_ids)


def test_a_table_requested_with_its_figure_is_run_completely() -> None:
    (alone,) = Study(["16"], seeds=1).resolved.requested
    assert Study(["figure3a", "16"], seeds=1).resolved.requested == [alone]


@pytest.mark.parametrize("exclusion", ["no-table8:byoll", "no-table9:byol", "no-table8:*"])
def test_an_exclusion_must_leave_out_some_cells_but_not_all(exclusion: str) -> None:
    with raises_naming(ConfigError, "--cell", exclusion):
        Study("8", cell=exclusion).status()


def test_a_table_without_runs_has_no_cells_to_select() -> None:
    assert "6" not in table_ids()
    assert Study(["6", "10"]).resolved.requested == []
    with raises_naming(ConfigError, "--cell") as raised:
        Study(["6", "10"], cell="flip_prob").status()
    assert not mentions(raised.value, "flip_prob"), "no other name would do either"


@pytest.mark.parametrize(
    ("patterns", "left"),
    [
        (
            [],
            {
                "2a": [f"{method}_{part}" for method in ("supervised", "simclr", "byol") for part in ("1pct", "10pct")],
                "8": ["supervised", "simclr_repro", "byol"],
            },
        ),
        (["byol"], {"8": ["byol"]}),
        (["byol_10*", "simclr_repro"], {"2a": ["byol_10pct"], "8": ["simclr_repro"]}),
        (["no-table2a:*", "no-table8:byol"], {"8": ["supervised", "simclr_repro"]}),
        (["byol*", "no-table2a:*_1pct"], {"2a": ["byol_10pct"], "8": ["byol"]}),
        (["*_1pct"], {"2a": ["supervised_1pct", "simclr_1pct", "byol_1pct"]}),
    ],
)
def test_cells_selected_by_names_and_patterns(patterns: list[str], left: dict[str, list[str]]) -> None:
    """Check that --cell accepts several names and patterns for several tables, and drops tables without a match."""
    found = Study(["2a", "8"], seeds=1, cell=patterns).resolved.requested
    assert {one.table_id: list(one.cell_ids) for one in found} == left
    for one in found:
        assert {cell_seed.cell_id for cell_seed in one.cell_seeds} == set(one.cell_ids)


def test_leaving_out_a_figure_is_refused_by_its_full_word() -> None:
    with raises_naming(ConfigError, "no-figure3a"):
        read_targets(["all", "no-figure3a"])
