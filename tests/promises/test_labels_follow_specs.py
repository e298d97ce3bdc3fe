"""What a table and its summary say about the runs agrees with their specs."""

import json
import shutil
from pathlib import Path
from typing import Any

import pytest

from harness.config.expansion.table_spec import TableSpec
from harness.config.experiment.cells import UNTRAINED_CELL
from harness.core.errors import ConfigError
from harness.specs.pretraining import PretrainSpec
from harness.study.stages import summarize_study
from harness.study.study import Study
from tests.support import CHECKOUT, GOLDEN_FOLDER
from tests.support.messages import mentions, raises_naming
from tests.support.stress.workspace import Workspace

pytestmark = pytest.mark.usefixtures("project", "without_mlflow")
WEIGHTS = str(GOLDEN_FOLDER / "checkpoints" / "byol_tiny_checkpoint.pkl")
JITTER = {"color_jitter_prob": 0.5}
PRESETS = ["byol", "remove_color", "crop_only"]


def write(name: str, **content: Any) -> str:
    Path(name).write_text(json.dumps(content))
    return name


def expand(*targets: str, **options: Any) -> TableSpec:
    (table,) = Study(targets, seeds=1, **options).resolved.table_specs
    return table


def read_specs(table: TableSpec) -> dict[str, PretrainSpec]:
    return {one.cell_id: one.pretraining for one in table.cell_seeds if one.pretraining}


def read_views(table: TableSpec, setting: str) -> dict[str, list[float]]:
    """Return the value of an augmentation setting in each kind of view of each cell."""
    values = {}
    for cell, spec in read_specs(table).items():
        views = spec.data.views
        values[cell] = [getattr(view, setting) for view in (views.first, views.second, *views.further.values())]
    return values


def summarize(*targets: str, **options: Any) -> list[str]:
    study = Study(targets, seeds=1, **options)
    estimate = study.plan()
    return [*summarize_study(study.resolved, estimate), *estimate.notes]


# Presets of augmentations


def write_presets(route: str, **values: Any) -> str:
    """Write an experiment that compares presets, on a recipe with these values."""
    rows: Any = {"augmentations": PRESETS}
    if route == "cells":
        rows = [{"id": "{augmentations}", "grid": rows}]
    return write("mine.yaml", recipe=write("recipe.yaml", extends="byol", **values), **{route: rows})


@pytest.mark.parametrize("route", ["grid", "paired", "cells"])
def test_compared_presets_replace_the_values_of_a_recipe_and_say_so(route: str) -> None:
    file = write_presets(route, blur_prob=0)
    assert list(read_views(expand(file), "blur_prob").values()) == [[1, 0.1], [1, 0.1], [0, 0]]
    assert any(mentions(line, "data.views.first.blur_prob", "recipe.yaml") for line in summarize(file))


@pytest.mark.parametrize("route", ["grid", "paired", "cells"])
def test_an_override_is_refused_only_if_the_compared_presets_differ_in_it(route: str) -> None:
    file = write_presets(route)
    with raises_naming(ConfigError, "--set", "data.views.first.color_jitter_prob"):
        expand(file, set=JITTER)
    crops = read_views(expand(file, set={"crop_scale": [0.9, 1.0]}), "crop_scale")
    assert list(crops.values()) == [[(0.9, 1.0)] * 2] * 3


@pytest.mark.parametrize(
    ("table", "options", "setting"),
    [
        ("5a", {"set": {"tau": 0.9}}, "objective.tau_base"),
        ("5a", {"grid": {"tau": [0.5, 0.9]}}, "objective.tau_base"),
        ("7", {"set": {"evaluate.logit_clip": 20.0}}, "evaluate.logit_clip"),
        ("13", {"data": "cifar10"}, "data.dataset"),
        ("16", {"set": {"batch_size": 1024}, "profile": "imagenet"}, "schedule.bn_batch_size"),
        ("17", {"set": {"blur_prob": 0.3}}, "data.views.first.blur_prob"),
        ("3", {"evaluate_on": "pets"}, "evaluate.data.dataset"),
    ],
)
def test_no_override_falsifies_the_labels_of_a_table(table: str, options: dict[str, Any], setting: str) -> None:
    with raises_naming(ConfigError, setting):
        expand(table, **options)


def test_an_override_applies_to_cells_that_state_it_but_do_not_compare_it() -> None:
    specs = read_specs(expand("5b", set={"temperature": 0.3})).values()
    assert {spec.objective.temperature for spec in specs if spec.objective.beta} == {0.3}
    assert {spec.schedule.epochs for spec in read_specs(expand("raft3", set={"epochs": 2})).values()} == {2}


@pytest.mark.slow
def test_table_17_keeps_its_ablations_beside_an_override() -> None:
    table = expand("17", method="dino", set={"hue": 0.3})
    hue = read_views(table, "hue")
    for row, views in (("byol", 2), ("simclr", 2), ("custom.dino", 3)):
        assert hue[f"{row}_baseline"] == hue[f"{row}_remove_grayscale"] == [0.3] * views
        assert hue[f"{row}_remove_color"] == hue[f"{row}_crop_only"] == [0] * views


def test_a_value_changes_a_preset_that_is_not_compared() -> None:
    assert read_views(expand("byol", set=JITTER | {"augmentations": "crop_only"}), *JITTER) == {"byol": [0.5, 0.5]}
    file = write("mine.yaml", cells=[{"id": "own", "set": JITTER | {"augmentations": "crop_only"}}])
    assert read_views(expand(file), *JITTER) == {"own": [0.5, 0.5]}


def test_a_preset_for_all_cells_cannot_erase_what_they_compare() -> None:
    file = write("mine.yaml", cells=[{"id": "usual"}, {"id": "no_blur", "set": {"blur_prob": 0}}])
    with raises_naming(ConfigError, "--set", "data.views.first.blur_prob", "usual", "no_blur"):
        expand(file, set={"augmentations": "simclr"})


def test_a_setting_without_a_view_applies_to_local_crops_except_their_scale() -> None:
    assert read_views(expand("dino", set={"color_jitter_prob": 0}), "color_jitter_prob") == {"dino": [0, 0, 0]}
    options = {"set": {"crop_scale": [0.9, 1.0]}, "profile": "imagenet"}
    assert read_views(expand("dino", **options), "crop_scale") == {"dino": [(0.9, 1), (0.9, 1), (0.05, 0.14)]}
    assert any(mentions(line, "further.local.crop_scale") for line in summarize("dino", **options))


def test_a_caption_has_the_value_of_the_rows_that_apply_it() -> None:
    study = Study("byol", set={"first.brightness": 0.5}, grid={"augmentations": ["crop_only", "byol"]})
    (layout,) = study.resolved.layouts.values()
    assert "0.5" in layout.caption


@pytest.mark.slow
def test_a_caption_names_the_weights_of_a_recipe_and_every_evaluation_dataset() -> None:
    (layout,) = Study(write("mine.yaml", extends="byol", weights=WEIGHTS)).resolved.layouts.values()
    assert Path(WEIGHTS).name in layout.caption
    study = Study([], encoder=WEIGHTS, grid={"evaluate.dataset": ["digits", "pets-synthetic"]})
    (layout,) = study.resolved.layouts.values()
    assert mentions(layout.caption, "digits", "pets-synthetic")


# The untrained encoder


@pytest.mark.slow
@pytest.mark.parametrize(
    "rows",
    [
        {"grid": {"backbone": ["resnet18", "resnet34"]}},
        {"grid": {"width": [1, 2]}},
        {"grid": {"width": [2]}},
        {"grid": {"model.norm": ["batch", "group"]}},
        {"grid": {"evaluate.dataset": ["cifar10", "cifar100"]}},
        {"paired": {"width": [2, 3], "lr": [0.1, 0.2]}},
        {"search": {"over": {"width": [2, 3]}}},
        {"cells": [{"id": "usual"}, {"id": "wide", "set": {"width": 2}}]},
        {"methods": ["byol", "wide.yaml"]},
        {"methods": ["byol", "wide.py"]},
        pytest.param({"set": {"weights": WEIGHTS}}, marks=pytest.mark.slow),
    ],
    ids=lambda rows: str(rows)[:50],
)
def test_there_is_no_untrained_row_unless_all_rows_start_from_its_network(rows: dict[str, Any]) -> None:
    write("wide.yaml", extends="byol", width=2)
    method = (CHECKOUT / "examples/methods/vicreg.py").read_text()
    Path("wide.py").write_text(method.replace("recipe={", 'recipe={"model.width": 2,'))
    table = expand(write("mine.yaml", recipe="byol", **rows))
    assert all(one.pretraining for one in table.cell_seeds)


def test_the_untrained_row_stays_if_the_profile_gives_all_rows_one_network() -> None:
    cells = [{"id": "{encoder}", "grid": {"encoder": ["resnet50", "resnet101"]}}]
    table = expand(write("mine.yaml", cells=cells))
    assert UNTRAINED_CELL in table.cell_ids
    assert len({one.encoder.architecture for one in table.cell_seeds}) == 1


@pytest.mark.slow
def test_a_cell_that_is_called_untrained_does_not_get_the_given_weights() -> None:
    file = write("mine.yaml", cells=[{"id": "trained"}, {"id": "random", "untrained": True}])
    trained, random = expand(file, set={"weights": WEIGHTS}).cell_seeds
    assert (random.encoder.kind, random.encoder.architecture) == ("random", trained.encoder.architecture)
    assert not random.encoder.describe_backbone().continues


@pytest.mark.slow
def test_a_papers_table_with_several_networks_names_the_untrained_one() -> None:
    notes = Study("1b").report().tables["1b"].layout.notes
    assert any(mentions(note, "untrained", "resnet_tiny") for note in notes)


# The batch size of the batch norm


@pytest.mark.slow
@pytest.mark.parametrize(("profile", "differs"), [("imagenet-node", True), ("imagenet", False)])
def test_the_summary_and_the_notes_say_if_batch_norm_uses_a_part_of_the_batch(profile: str, differs: bool) -> None:
    options = {"grid": {"batch_size": [1024, 4096]}, "profile": profile, "name": "mine"}
    assert any("bn_batch_size=512" in line for line in summarize("simclr", **options)) == differs
    notes = Study("simclr", **options).report().tables["mine"].layout.notes
    assert any(mentions(note, "bn_batch_size", 512, 1024, 4096) for note in notes) == differs


def test_the_profile_is_not_blamed_for_a_setting_that_follows_an_override() -> None:
    for size, scaled in ((256, []), (1024, [("schedule.bn_batch_size", 512)])):
        (cell,) = expand("simclr", set={"batch_size": size}, profile="imagenet-node").cells
        assert [(one.setting, one.here) for one in cell.deviations.from_files] == scaled


# Values for all cells

CELLS = [{"id": "usual", "set": {"lr": 0.9}}, {"id": "no_decay", "set": {"lr": 0.9, "wd": 0}}]


@pytest.mark.parametrize(
    ("everywhere", "cell", "setting"),
    [
        ({"set": {"lr": 0.5}}, {"set": {"optimizer.base_lr": 0.9}}, "optimizer.base_lr"),
        ({"set": {"lr": 0.5}}, {"grid": {"lr": [0.9]}}, "optimizer.base_lr"),
        ({"grid": {"lr": [0.1, 0.5]}}, {"set": {"lr": 0.9}}, "optimizer.base_lr"),
        ({"set": {"evaluate.epochs": 3}}, {"evaluate": {"epochs": 5}}, "evaluate.epochs"),
        ({"set": {"blur_prob": 0.5}}, {"set": {"first.blur_prob": 0}}, "data.views.first.blur_prob"),
        ({"data": "cifar10"}, {"set": {"dataset": "pets"}}, "data.dataset"),
    ],
)
def test_a_file_that_replaces_the_value_of_its_own_cell_is_refused(
    everywhere: dict[str, Any], cell: dict[str, Any], setting: str
) -> None:
    cells = [{"id": "usual"}, {"id": "own", **cell}]
    with raises_naming(ConfigError, "mine.yaml:1", "own", setting):
        expand(write("mine.yaml", cells=cells, **everywhere))
    with raises_naming(ConfigError, "base.yaml:1", "own", setting):
        expand(write("mine.yaml", extends=write("base.yaml", recipe="byol", **everywhere), cells=cells))


def test_a_file_may_replace_the_values_of_the_cells_that_it_inherits() -> None:
    table = expand(write("mine.yaml", extends=write("base.yaml", cells=CELLS), set={"lr": 0.5}))
    assert [spec.optimizer.base_lr for spec in read_specs(table).values()] == [0.5, 0.5]


@pytest.mark.slow
def test_an_override_beats_a_cell_in_every_copy_of_the_saved_experiment(workspace: Workspace) -> None:
    def read_keys(target: str, **options: Any) -> set[str]:
        return set(workspace.show(target, **options).frame.query("cell != 'untrained'")["encoder_key"])

    workspace.do(f"run {write('mine.yaml', cells=CELLS)} --set lr=0.5 --name saved")
    expected = read_keys("byol", set={"lr": 0.5}) | read_keys("byol", set={"lr": 0.5, "wd": 0})
    shutil.copy(workspace.home / "experiments/saved/experiment.yaml", "copy.yaml")
    workspace.do("export results")
    assert read_keys("saved") == read_keys("copy.yaml") == expected
    workspace.do("run saved --set lr=0.7 --replace")
    (former,) = {file.parent.name for file in workspace.home.glob("experiments/*/experiment.yaml")} - {"saved"}
    assert read_keys(former) == expected
    assert read_keys("saved", source="results.json.gz") == expected


@pytest.mark.parametrize("option", ["set", "grid"])
def test_a_preset_removes_the_augmentations_of_an_earlier_recipe(option: str) -> None:
    recipe = write("mine.yaml", extends="byol", **JITTER)
    assert list(read_views(expand(recipe), *JITTER).values()) == [[0.5, 0.5]]
    table = expand(recipe, **{option: {"augmentations": "crop_only" if option == "set" else ["crop_only", "byol"]}})
    assert next(iter(read_views(table, *JITTER).values())) == [0, 0]
