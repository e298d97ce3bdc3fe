"""Check the notes on a table."""

import re
from collections.abc import Callable
from dataclasses import replace
from importlib.metadata import version

import pytest

from harness.config.expansion.expand import expand_table
from harness.reporting.build_table import build_table
from harness.reporting.captions import describe_table
from harness.reporting.formats.notes import MEANINGS, compare_collapses, list_warnings
from harness.reporting.run_remarks import RunRemarks
from harness.reporting.statistics import MAX_HIDDEN_HALF_RANGE
from harness.reporting.table import Table
from harness.tracking.records import Record, RunsFolder
from harness.tracking.results import Results
from tests.reporting.conftest import change_numbers, layout_of, named_cells, notes_lost, table_spec_of
from tests.support.changed_tables import change_cells
from tests.support.memory_store import MemoryStore, make_record
from tests.support.messages import mentions
from tests.support.table_notes import note_lines

pytestmark = pytest.mark.slow
Build = Callable[..., Table]


def notes_on_missing_results(table: Table) -> list[str]:
    return notes_lost(table, change_numbers(table, status="complete"))


def notes_on_verdicts(table: Table) -> list[str]:
    return notes_lost(table, change_numbers(table, at_paper_scale=False))


def test_float16_is_named_with_the_profile(table: Build, monkeypatch: pytest.MonkeyPatch) -> None:
    layout = table().layout
    monkeypatch.setenv("HARNESS_PRECISION", "float16")
    for profile, in_float16 in (("cifar10", True), ("laptop", False)):
        built = build_table(layout, expand_table("5b", profile, seeds=1, cell_id="byol"), Results())
        assert mentions(note_lines(built)[0], profile)
        assert mentions(note_lines(built)[0], "float16") == in_float16


def test_seeds_with_different_packages_are_noted(
    table: Build, runs: RunsFolder, write_record: Callable[..., Record]
) -> None:
    table_spec = expand_table("5b", "laptop", seeds=2, cell_id="byol")
    for cell_seed in table_spec.cell_seeds:
        packages = [f"einops==0.{cell_seed.seed}", f"numpy=={version('numpy')}"]
        write_record(cell_seed.encoder, "done", environment={"packages": packages})
    collected = Results(runs)
    lines = note_lines(build_table(table().layout, table_spec, collected))
    assert any(mentions(line, "einops", "0.0", "0.1", "BYOL") for line in lines)
    assert "numpy" not in str(lines)


def test_cells_that_all_have_one_state_get_one_line(example_table: Build) -> None:
    (pending,) = notes_on_missing_results(example_table("17", "none"))
    (unprepared,) = notes_on_missing_results(example_table("10", "none"))
    assert mentions(pending.lower(), "pending", 0, 3)
    assert not mentions(unprepared, 0), "this table has no seeds"
    for name, line in (("17", pending), ("10", unprepared)):
        layout = example_table(name, "none").layout
        assert not any(layout.row_name(row) in line for row in layout.rows)
    assert not any(mentions(line.lower(), "complete") for line in note_lines(example_table("17", "complete")))


def test_metrics_of_one_cell_in_different_states_are_named(example_table: Build) -> None:
    lines = notes_on_missing_results(example_table("raft1", "partial"))
    losses, accuracy = (line for line in lines if mentions(line.lower(), "diverged", "raft", "tanbyol-lp"))
    assert mentions(accuracy, "Top-1", 3)
    assert not mentions(accuracy, "Align")
    assert mentions(losses, "Align", "Uniform", 2, 3)
    assert not mentions(losses, "Top-1")


@pytest.mark.parametrize("name", ["raft1", "raft3"])
def test_the_uniformity_of_projections_never_stands_in_rafts_tables(name: str) -> None:
    """Check a cell whose first seed has only the uniformity of projections, and whose second seed has both."""
    table_spec = table_spec_of(name, "laptop", seeds=2, cell_id="rand_baseline_lp")
    old = {"pretrain.align": 0.01, "pretrain.uniform": -2.4, "linear_raft.top1": 40.0}
    new = old | {"pretrain.representation_uniform": -0.6}
    store = MemoryStore()
    for seed, results in enumerate((old, new)):
        for key in (f"rand_baseline_lp.{seed}", f"rand_baseline_lp.{seed}.linear"):
            store.records[key] = make_record(key, "done", results)
    made = build_table(layout_of(name), table_spec, store)
    _, uniform, _ = (made.numbers["rand_baseline_lp", metric] for metric in made.layout.metrics)
    assert uniform.values == {1: -0.6}


def test_fewer_seeds_than_declared_are_noted(table: Build) -> None:
    made = table(seeds=1, cell_id="nopred_ema_beta1")
    line = describe_table(made)
    assert line != describe_table(replace(made, declared_seeds=None))
    assert mentions(line, 1, 3)
    assert table().declared_seeds is None


def test_rows_with_fewer_seeds_are_named(example_table: Build) -> None:
    made = example_table("extras", "complete")
    line, *_ = notes_lost(made, change_numbers(made, values=dict.fromkeys(range(3), 50.0)))
    assert named_cells(made, line) == {number.cell_id for number in made.numbers.values() if number.seeds_required == 1}
    assert "1000" in line


def test_verdicts_are_listed_by_kind(table: Build) -> None:
    told = {
        "byol": ("72.5", "72.5", "72.5"),
        "simclr": ("60.0", "60.1", "60.2"),
        "pred_ema_beta1": ("66.9", "68.9", "70.9"),
        "nopred_ema_beta1": ("70.7", "70.7", "pending"),
    }
    made = table(results=told)
    count, different, undecided = notes_on_verdicts(made)
    assert mentions(count, 1, 3)
    assert (named_cells(made, different), named_cells(made, undecided)) == ({"simclr"}, {"pred_ema_beta1"})
    assert mentions(different, "-9.3", "-9.8", "-8.8")
    assert mentions(undecided, "-2.0")
    assert not {count, different, undecided} & set(note_lines(table("laptop", told)))


def test_the_verdict_on_a_single_run_is_marked(table: Build) -> None:
    _, different, assumption = notes_on_verdicts(table(results={"byol": ("70.0",)}, seeds=1))
    assert mentions(different, "BYOL", "-2.5", "-4.0", "-1.0")
    assert mentions(assumption, MAX_HIDDEN_HALF_RANGE)
    assert assumption not in note_lines(table())


def test_collapses_are_those_of_our_runs_and_of_the_published_numbers(table: Build) -> None:
    results = {"byol": ("9*", "9*", "9*"), "simclr": ("9*", "70", "70"), "pred_online_beta0": ("70", "70", "70")}
    made = table(results=results)
    here, published = compare_collapses(made)
    assert named_cells(made, here) == {"byol", "simclr"}
    assert sorted(re.findall(r"\d+", here)) == ["1", "3", "3", "8"], "1 of SimCLR's 3 seeds; 3 of 8 rows have results"
    assert named_cells(made, published) == {"pred_online_beta0", "nopred_ema_beta0", "nopred_online_beta0"}
    assert not compare_collapses(table(results={}))


def test_changed_code_is_a_warning_for_results_from_mlflow(table: Build) -> None:
    made = replace(table(), origin="From MLflow.")
    made = change_cells(made, ["pred_ema_beta1"], remarks=RunRemarks(changed_seeds=[0]))
    (warning,) = list_warnings(made)
    assert named_cells(made, warning) == {"pred_ema_beta1"}
    assert not list_warnings(made, of_cells=["byol"])


def test_a_warning_names_the_trivial_score_of_a_cell_that_has_several(example_table: Build) -> None:
    made = example_table("4b", "complete")
    place, number = list(made.numbers.items())[1]
    numbers = {**made.numbers, place: replace(number, marks={"trivial": 1})}
    (warning,) = list_warnings(made.with_numbers(numbers.values()))
    assert made.layout.metric_title(number.metric) in warning


@pytest.mark.parametrize(
    ("chosen", "setting"),
    [("learning_rate=100.0", "learning_rates"), ("lambda=1e-06", "strengths"), ("neighbours=200", "neighbours")],
)
def test_the_warning_about_a_grid_names_the_chosen_value_and_its_setting(
    chosen: str, setting: str, table: Build, runs: RunsFolder, write_record: Callable[..., Record]
) -> None:
    table_spec = expand_table("5b", "laptop", seeds=1, cell_id="byol")
    (cell_seed,) = table_spec.cell_seeds
    write_record(cell_seed.encoder, "done")
    scores = {"linear_imagenet.top1": 90.0}
    selection = {"chosen": chosen}
    write_record(cell_seed.evaluation, "done", results=scores, flags={"grid_edge": True}, selection=selection)
    built = build_table(table().layout, table_spec, Results(runs))
    (warning,) = [line for line in list_warnings(built) if mentions(line, "BYOL", chosen)]
    assert re.findall(r"evaluate\.(\w+)", warning) == [setting]


def test_a_leak_of_test_images_is_a_warning(table: Build) -> None:
    leak = "3 of the 500 test images of digits are also in the pretraining dataset photos"
    made = change_cells(table(), ["pred_ema_beta1"], remarks=RunRemarks(leaks=[leak, leak]))
    (warning,) = list_warnings(made)
    assert leak in warning
    assert named_cells(made, warning) == {"pred_ema_beta1"}


def test_the_edge_of_a_grid_is_a_warning_unless_the_encoder_has_collapsed(table: Build) -> None:
    made = table()
    numbers = dict(made.numbers)
    for cell in ("pred_ema_beta1", "pred_online_beta0"):
        number = numbers[cell, "linear_imagenet.top1"]
        numbers[cell, number.metric] = replace(number, marks={**number.marks, "grid_edge": 1})
    assert not list_warnings(made)
    (warning,) = list_warnings(made.with_numbers(numbers.values()))
    assert named_cells(made, warning) == {"pred_ema_beta1"}
    assert MEANINGS["grid_edge"] in warning
