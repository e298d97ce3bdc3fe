"""Check the notes on a table."""

from __future__ import annotations

import re
from collections.abc import Callable
from dataclasses import replace
from importlib.metadata import version

import pytest

from harness.config.expand import expand_table
from harness.reporting.notes import compare_collapses, list_warnings, note_sections
from harness.reporting.table import Table, build_table
from harness.tracking.records import Record, RunsFolder
from harness.tracking.results import Results, read_results
from tests.support.table_notes import note_lines

Build = Callable[..., Table]


def test_float16_is_named_with_the_profile(table: Build, monkeypatch: pytest.MonkeyPatch) -> None:
    layout = table().layout
    monkeypatch.setenv("HARNESS_PRECISION", "float16")
    for profile, beginning in (("gpu-day", "Profile gpu-day in float16."), ("laptop", "Profile laptop.")):
        built = build_table(layout, expand_table("5b", profile, seeds=1, cell="byol"), Results())
        assert note_lines(built)[0].startswith(beginning)


def test_seeds_with_different_packages_are_noted(table: Build, runs: RunsFolder, write: Callable[..., Record]) -> None:
    expansion = expand_table("5b", "laptop", seeds=2, cell="byol")
    for replicate in expansion.replicates:
        packages = [f"einops==0.{replicate.seed}", f"numpy=={version('numpy')}"]
        write(replicate.encoder, "done", environment={"packages": packages})
    collected = read_results(runs, (), warn=pytest.fail)
    lines = note_lines(build_table(table().layout, expansion, collected))
    assert "Made with different versions of einops (0.0 and 0.1): BYOL." in lines
    assert "numpy" not in str(lines)


def test_cells_that_all_have_one_state_get_one_line(example: Build) -> None:
    assert note_sections(example("17", "none"))["Missing results"] == ["Pending, 0 of 3 seeds finished: every cell."]
    assert note_sections(example("10", "none"))["Missing results"] == ["Data not prepared here: every cell."]
    assert not [line for line in note_lines(example("17", "complete")) if "finished" in line]


def test_metrics_of_one_cell_in_different_states_are_named(example: Build) -> None:
    lines = note_lines(example("raft1", "partial"))
    assert "Diverged, 3 of 3 seeds finished: RAFT (Top-1); TanBYOL-LP (Top-1)." in lines
    assert "Diverged, 2 of 3 seeds finished: RAFT (Align, Uniform); TanBYOL-LP (Align, Uniform)." in lines


def test_fewer_seeds_than_declared_are_noted(table: Build) -> None:
    lines = note_lines(table(seeds=1, cell="nopred_ema_beta1"))
    assert [line for line in lines if "seeds" in line and "paper" not in line.lower()] == [
        "Our numbers use 1 of 3 seeds."
    ]
    assert not any("Our numbers use" in line for line in note_lines(table()))


def test_rows_with_fewer_seeds_are_named(example: Build) -> None:
    (line,) = (line for line in note_lines(example("extras", "complete")) if line.startswith("One seed: "))
    assert "1000" in line


def test_verdicts_are_listed_by_kind(table: Build) -> None:
    told = {
        "byol": ("72.5", "72.5", "72.5"),
        "simclr": ("60.0", "60.1", "60.2"),
        "pred_ema_beta1": ("66.9", "68.9", "70.9"),
        "nopred_ema_beta1": ("70.7", "70.7", "pending"),
    }
    count, different, undecided = (
        line for line in note_lines(table(results=told)) if re.search("a point|, 95 %", line)
    )
    assert "1 of 3" in count
    assert different == "Different: SimCLR (-9.30, 95 % interval -9.80 to -8.80)."
    assert "within the noise: BYOL + negatives (-2.00, " in undecided
    assert not any(re.search("a point|, 95 %", line) for line in note_lines(table("laptop", told)))


def test_the_verdict_on_a_single_run_is_marked(table: Build) -> None:
    lines = note_lines(table(results={"byol": ("70.0",)}, seeds=1))
    assert "Different: BYOL (-2.50, 95 % interval -3.97 to -1.03)." in lines
    assert sum(line.startswith("A single run is assumed") for line in lines) == 1
    assert not any("single run" in line for line in note_lines(table()))


def test_collapses_are_those_of_our_runs_and_of_the_published_numbers(table: Build) -> None:
    results = {"byol": ("9*", "9*", "9*"), "simclr": ("9*", "70", "70"), "pred_online_beta0": ("70", "70", "70")}
    here, published = (line.partition(":")[2].strip() for line in compare_collapses(table(results=results)))
    assert here == "BYOL; SimCLR (1 of 3 seeds) (so far, 3 of 8 rows)"
    assert published == "BYOL w/o target; BYOL w/o predictor; BYOL w/o both"
    assert not compare_collapses(table(results={}))


def test_changed_code_is_a_warning_for_results_from_elsewhere(table: Build) -> None:
    made = replace(table(), changed_code={"pred_ema_beta1": [0]}, origin="From a file.")
    (warning,) = list_warnings(made)
    assert warning.endswith(": BYOL + negatives.")
    assert not list_warnings(made, of_cells=["byol"])


def test_a_warning_names_the_trivial_score_of_a_cell_that_has_several(example: Build) -> None:
    made = example("4b", "complete")
    place, number = list(made.numbers.items())[1]
    numbers = {**made.numbers, place: replace(number, marks={"trivial": 1})}
    (warning,) = list_warnings(replace(made, numbers=numbers))
    assert made.layout.metric_title(number.metric) in warning


def test_the_edge_of_a_grid_is_a_warning_unless_the_encoder_has_collapsed(table: Build) -> None:
    made = table()
    numbers = dict(made.numbers)
    for cell in ("pred_ema_beta1", "pred_online_beta0"):
        number = numbers[cell, "linear_imagenet.top1"]
        numbers[cell, number.metric] = replace(number, marks={**number.marks, "grid_edge": 1})
    assert not list_warnings(made)
    (warning,) = list_warnings(replace(made, numbers=numbers))
    assert warning.endswith(": BYOL + negatives.")
