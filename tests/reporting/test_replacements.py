"""Check how tables report the settings that a profile replaces."""

from collections.abc import Callable
from dataclasses import replace

import pytest

from harness.config.expansion.expand import expand_table
from harness.reporting.build_table import build_table
from harness.reporting.figures.papers import FIGURES
from harness.reporting.formats.notes import list_warnings
from harness.reporting.layouts.table_layout import read_table_layout
from harness.reporting.replacements import find_notable_replacements
from harness.reporting.table import Table
from tests.reporting.conftest import named_cells, notes_lost
from tests.support.changed_tables import change_cells, change_seeds
from tests.support.memory_store import MemoryStore
from tests.support.messages import mentions
from tests.support.table_notes import note_lines

pytestmark = pytest.mark.slow
Build = Callable[..., Table]


def told(table: Table, cell: str) -> dict[str, tuple[object, object]]:
    return {one.setting: (one.paper, one.here) for one in table.cells[cell].replaced}


def notes_on_equal_cells(table: Table) -> list[str]:
    return notes_lost(table, change_cells(table, table.cells, spec=None))


def test_rows_with_a_replaced_encoder_are_noted() -> None:
    table_spec = expand_table("9", "laptop")
    table = build_table(read_table_layout("9"), table_spec, MemoryStore())
    assert told(table, "byol_152x3") == {"model.encoder": ("resnet152", "resnet_tiny"), "model.width": (3, 2)}
    assert any({"byol_50x3", "byol_152x3"} <= set(cells) for cells in table.same_run_cells)
    lines = note_lines(table)
    assert any(mentions(line, "model.encoder", "resnet_tiny", "ResNet-152") for line in lines)
    separate = change_seeds(table_spec, lambda cell_seed: replace(cell_seed, evaluation_key=cell_seed.cell_id))
    equivalent = build_table(read_table_layout("9"), separate, MemoryStore())
    assert equivalent.same_condition_cells == table.same_condition_cells
    assert notes_lost(table, equivalent), "a shared run is told from separate runs of one condition"


def test_a_setting_that_is_changed_in_all_rows_is_said_once(example_table: Build) -> None:
    assert mentions(example_table("5b", "none", "imagenet-node").scale_note, "schedule.bn_batch_size", 512)
    assert not example_table("5b", "none", "imagenet").scale_note


def test_rows_of_one_condition_are_listed_together(example_table: Build) -> None:
    """Check that rows that differ only in augmentations without effect on greyscale images are listed together."""
    table = example_table("17", "none", "laptop")
    byol = []
    for cells in table.same_condition_cells:
        if "byol" in cells[0]:
            names = tuple(cell.removeprefix("byol_") for cell in cells)
            byol.append(names)
    assert byol == [
        ("baseline", "remove_flip", "remove_blur", "remove_grayscale", "remove_blur_in_t_prime"),
        ("remove_color", "remove_color_jitter"),
        ("remove_solarize_in_t_prime", "remove_blur_and_solarize_in_t_prime", "crop_and_color_only"),
        ("crop_only", "crop_and_flip_only", "crop_and_blur_only"),
    ]
    lines = notes_on_equal_cells(table)
    assert len(lines) == len(byol)
    rows = [table.layout.row_name(table.layout.locate_cells()[f"byol_{name}"][0]) for name in byol[1]]
    assert mentions(lines[1], *rows, "BYOL", "SimCLR (repro)")
    assert not example_table("17", "none", "imagenet").same_condition_cells


def test_cells_that_share_a_run_are_listed_once() -> None:
    table_spec = expand_table("16", "laptop")
    table = build_table(read_table_layout("16"), table_spec, MemoryStore())
    (line,) = notes_on_equal_cells(table)
    assert mentions(line, 128, 64, "BYOL", "SimCLR (repro)")
    across = change_cells(table, table.cells, spec=None)
    across = change_cells(across, ["byol_64", "simclr_64"], spec=table.cells["byol_64"].spec)
    (line,) = notes_on_equal_cells(across)
    assert named_cells(across, line) == {"byol_64", "simclr_64"}


def test_settings_that_are_tuned_for_some_rows_are_noted(example_table: Build, tuned_profile: str) -> None:
    table = example_table("raft1", "none", tuned_profile)
    assert told(table, "byol_lp") == {"optimizer.predictor_lr_multiplier": (None, 30.0)}, (
        "neutral values are not in a spec"
    )
    assert told(table, "byol_np") == {"objective.tau_base": (0.996, 0.5)}
    assert told(table, "byol") == {}


def test_settings_that_are_tuned_for_most_rows_are_noted_too(tuned_profile: str) -> None:
    shown = set(FIGURES["raft5"].cell_ids["raft3"])
    replaced = find_notable_replacements(expand_table("raft3", tuned_profile).with_cells(shown).cells)
    taus = {}
    for cell, told in replaced.items():
        taus[cell] = [one.here for one in told if one.setting == "objective.tau_base"]
    assert taus == {cell: [0.5] if "_np_" in cell else [] for cell in shown}


def test_evaluation_settings_that_became_equal_are_noted(example_table: Build) -> None:
    table = example_table("detection", "none", "laptop")
    assert told(table, "finetuned")["evaluate.learning_rate"] == (0.001, 0.02)
    assert told(table, "practical")["evaluate.learning_rate"] == (0.003, 0.02)


@pytest.mark.parametrize("name", ["5b", "14b", "raft1", "9"])
def test_nothing_is_marked_at_the_paper_s_scale(example_table: Build, name: str) -> None:
    for table in (example_table(name, "none"), example_table("5b", "none", "laptop")):
        assert not any(cell.replaced for cell in table.cells.values())


def test_equal_rows_are_warnings_at_once_and_changed_rows_once_they_have_results(example_table: Build) -> None:
    equal = list_warnings(example_table("9", "none", "laptop"))
    assert len(equal) == 3
    assert equal == notes_on_equal_cells(example_table("9", "none", "laptop"))
    *still_equal, changed = list_warnings(example_table("9", "complete", "laptop"))
    assert still_equal == equal
    assert "ResNet-50" in changed
    assert not list_warnings(example_table("9", "complete"))
