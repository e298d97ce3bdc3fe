"""Check that a caption states the settings in which the rows differ, and none that a column shows."""

import json
import re
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from harness.config.expansion.descriptions import describe_unapplied_settings
from harness.config.expansion.expand import expand_table
from harness.reporting.formats.markdown import render_notes
from harness.reporting.layouts.differences import describe_differences
from harness.study.study import Study
from harness.tracking.records import Record
from tests.support.foreign_encoders import IMAGE_SIZE, write_timm_folder
from tests.support.messages import mentions
from tests.support.sweeps import declare, expand_named, finish

pytestmark = pytest.mark.usefixtures("outside_checkout", "without_mlflow")


def describe(*targets: str, **options: Any) -> str:
    (layout,) = Study(targets, **options).resolved.layouts.values()
    return layout.differences


def write(name: str, **content: Any) -> str:
    Path(name).write_text(json.dumps(content))
    return name


@pytest.mark.slow
@pytest.mark.parametrize("targets", [["byol", "simclr"], ["1a"]], ids=["sweep", "paper's table"])
def test_an_imported_encoder_is_named_with_its_network_and_image_size(targets: list[str]) -> None:
    write_timm_folder(Path("theirs"), "resnet")
    stated = describe(*targets, encoder="./theirs")
    assert mentions(stated, "theirs", "resnet_tiny", IMAGE_SIZE, 16)


@pytest.mark.slow
def test_an_encoder_that_is_evaluated_at_the_others_size_is_named_with_its_own() -> None:
    write_timm_folder(Path("theirs"), "resnet")
    assert mentions(describe("byol", encoder="./theirs", set={"evaluate.image_size": 16}), "pretraining", IMAGE_SIZE)


@pytest.mark.parametrize(
    ("cell", "word"),
    [
        ({"set": {"weight_decay": 0}}, "weight decay"),
        ({"set": {"tau": 0.5}}, "τ"),
        ({"set": {"normalization": "none"}}, "normalization"),
        ({"set": {"blur_prob": 0.3}}, "augmentations"),
        ({"evaluate": {"momentum": 0.5}}, "evaluation momentum"),
    ],
)
def test_listed_cells_state_what_their_names_hide(cell: dict[str, Any], word: str) -> None:
    assert word in describe(write("mine.yaml", recipe="byol", cells=[{"id": "usual"}, {"id": "other", **cell}]))


def test_two_methods_state_a_setting_of_the_objective_that_both_have() -> None:
    assert "τ" not in describe("byol", "simclr")
    assert "τ" in describe("byol", write("slow.yaml", extends="simclr", target="ema", tau=0.5))


@pytest.mark.parametrize(
    "grid",
    [
        {"bn_batch_size": [32, 64]},
        {"augmentations": ["byol", "crop_only"]},
        {"backbone": ["resnet18", "resnet34"]},
        {"grayscale_prob": [0, 0.5]},
        {"blur_prob": [0, 0.5]},
        {"color_jitter_prob": [0, 0.5]},
        {"crop_scale": [[0.2, 1], [0.5, 1]]},
    ],
    ids=lambda grid: next(iter(grid)),
)
def test_what_a_column_shows_is_not_repeated(grid: dict[str, Any]) -> None:
    assert describe("byol", grid=grid) == ""


def test_the_untrained_row_is_named_if_it_has_only_one_of_the_swept_sizes() -> None:
    stated = describe("byol", grid={"image_size": [16, 24]})
    assert mentions(stated, "Untrained", 16)
    assert "24" not in stated


@pytest.mark.slow
def test_the_papers_tables_keep_their_captions() -> None:
    assert {describe_differences(expand_table(table, "laptop")) for table in ("1b", "3", "5b", "16")} == {""}


def read_notes(*targets: str, **options: Any) -> str:
    (table,) = Study(targets, **options).report().tables.values()
    return render_notes(table)


def read_settings(notes: str) -> dict[str, list[str]]:
    """Return the other texts of each row of the table in the notes, by its first."""
    rows = [[text.strip() for text in line.split("|")[1:-1]] for line in notes.splitlines() if line.startswith("|")]
    return {first: others for first, *others in rows}


def test_the_target_network_and_the_own_settings_of_each_method_are_stated() -> None:
    for name, target, setting in (("slow", "ema", "weight"), ("fast", "online", "margin")):
        code = f"def {name}(batch, {setting}: float = 0.5):\n    return {setting} * batch.predictions[0].sum()\n"
        decorator = f"@method(predictor=True, target='{target}')"
        Path(f"{name}.py").write_text(f"from harness.methods import method\n\n{decorator}\n{code}")
    assert "target network" in describe("slow.py", "fast.py")
    settings = read_settings(read_notes("slow.py", "fast.py"))
    assert settings["Setting"] == ["slow", "fast"]
    assert settings["objective.target"] == ["ema", "online"]
    assert settings["objective.settings.weight"] == ["0.5", "--"]
    assert settings["objective.settings.margin"] == ["--", "0.5"]
    assert "schedule.epochs" not in settings


def test_a_value_that_follows_from_a_swept_one_is_given_for_each_swept_value() -> None:
    grid = {"epochs": [10, 20], "lr": [0.1, 0.2]}
    settings = read_settings(read_notes("byol", grid=grid))
    (table_spec,) = Study("byol", grid=grid).resolved.table_specs
    trained = {
        cell.settings["schedule.epochs"]: cell.settings["objective.tau_base"] for cell in table_spec.trained_cells
    }
    assert [name.split()[-1] for name in settings["Setting"]] == ["10", "20"]
    assert list(map(float, settings["objective.tau_base"])) == [trained[10], trained[20]]


def test_the_changes_of_the_profile_are_listed_only_if_they_hold_for_all_rows() -> None:
    assert "→" in read_notes("byol", grid={"lr": [0.1, 0.2]})
    assert "→" not in read_notes("byol", "simclr")


def test_a_swept_setting_that_a_method_lacks_does_not_apply_to_any_of_its_trials() -> None:
    paired = {"lr": [0.1, 0.2], "predictor_lr_multiplier": [1, 10]}
    (table_spec,) = Study(["byol", "simclr"], paired=paired).resolved.table_specs
    (note,) = describe_unapplied_settings(table_spec)
    assert "SimCLR" in note
    assert "0.2" not in note


@pytest.mark.parametrize(("profile", "trained"), [("laptop", 16), ("imagenet", 256)])
def test_a_sweep_of_a_papers_table_names_each_row_with_the_value_that_is_trained(profile: str, trained: int) -> None:
    resolved = Study("14b", profile=profile, grid={"lr": [0.1, 0.2]}).resolved
    (table_spec,) = resolved.table_specs
    (layout,) = resolved.layouts.values()
    cell = next(cell for cell in table_spec.cells if cell.row == "dim_256")
    assert cell.settings["model.projector"][-1] == trained
    (row,) = (row for row in layout.rows if row["cell"] == cell.id)
    assert set(re.findall(r"\d+", str(row["method"]))) == {"256", str(trained)}


def test_the_caption_of_the_best_rows_of_a_papers_table_names_the_table(write_record: Callable[..., Record]) -> None:
    declare(["sweep", "5a", "--grid", "lr=0.1,0.2", "--name", "mine"])
    cell_ids = expand_named("mine").cell_ids
    finish(write_record, "mine", {cell_id: 50.0 + place for place, cell_id in enumerate(cell_ids)})
    assert "Table 5a" in Study("mine.best").report().tables["mine.best"].layout.caption
