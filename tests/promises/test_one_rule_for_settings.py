"""A value means the same in a recipe, in `--set` and in a grid, and is never changed or dropped silently."""

import json
from collections.abc import Mapping
from functools import reduce
from pathlib import Path
from typing import Any

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from harness.cli import main
from harness.config.expansion.table_spec import TableSpec
from harness.config.experiment.cells import UNTRAINED_CELL
from harness.config.find_files import profile_names
from harness.core.errors import ConfigError
from harness.specs.run_key import to_json_value
from harness.study.study import Study
from tests.support import CHECKOUT, GOLDEN_FOLDER
from tests.support.messages import mentions, raises_naming

pytestmark = pytest.mark.usefixtures("without_ray", "without_mlflow")
TRANSFORM = str(CHECKOUT / "examples" / "my_transform.py")
WEIGHTS = str(GOLDEN_FOLDER / "checkpoints" / "byol_tiny_checkpoint.pkl")
# Most of these settings depend on another one, or disable it.
VALUES: dict[str, list[Any]] = {
    "data.dataset": ["digits", "cifar10", "pets-synthetic"],
    "data.image_size": [24],
    "data.views": ["byol", "crop_only", "simclr", "dino", TRANSFORM],
    "data.views.crop_scale": [[0.9, 1.0]],
    "data.views.first.flip_prob": [0.3],
    "data.views.color_jitter_prob": [0.0, 0.5],
    "data.views.hue": [0.3],
    "data.views.further.local.count": [2],
    "model.encoder": ["resnet18", "timm/resnet10t"],
    "model.width": [2],
    "model.residual_scale": [0.5],
    "model.projector": [[64, 8]],
    "model.predictor": [[32, 8]],
    "model.head_bias": [True, False],
    "objective.target": ["ema", "stop_gradient"],
    "objective.tau_base": [0.5, 0.9],
    "objective.beta": [0.0, 1.0],
    "objective.temperature": [0.2],
    "objective.normalization": ["none"],
    "objective.settings.temperature": [0.3],
    "optimizer.name": ["lars", "adamw"],
    "optimizer.base_lr": [0.3],
    "optimizer.weight_decay": [0.0, 0.01],
    "optimizer.trust_coefficient": [0.02],
    "schedule.epochs": [2, 50],
    "schedule.warmup_epochs": [1, 10],
    "schedule.batch_size": [64, 96, 256],
    "schedule.bn_batch_size": [32, 128],
    "precision": ["bfloat16", "float32"],
}
SECTIONS = [[name for name in VALUES if name.startswith(start)] for start in ("", "data", "model", "ob", "op", "sch")]
PLACES = ("file", "base", "set", "grid")  # `base` is a file that the recipe extends
REMOVED_BY_CROP_ONLY = ("data.views.first.flip_prob", "data.views.color_jitter_prob")
EARLIER_PLACES = {"file": ["base"], "set": ["base", "file"]}


@pytest.fixture(autouse=True)
def in_own_checkout(own_checkout: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(own_checkout)


def expand(*targets: str, **options: Any) -> TableSpec:
    (table,) = Study(targets, seeds=1, **options).resolved.table_specs
    return table


def write_recipe(values: Mapping[str, Any], name: str = "mine.yaml", extends: str = "byol") -> str:
    Path(name).write_text(json.dumps({"extends": extends, **values}))
    return name


def list_specs(*targets: str, **options: Any) -> list[Any]:
    return [one.pretraining for one in expand(*targets, **options).cell_seeds if one.pretraining]


@st.composite
def draw_commands(draw: st.DrawFn) -> tuple[dict[str, Any], dict[str, str], str, dict[str, Any]]:
    """Draw some values, a place for each, the recipe that they change, and the other options."""
    names = draw(st.lists(st.sampled_from(draw(st.sampled_from(SECTIONS))), min_size=1, max_size=3, unique=True))
    values = {name: draw(st.sampled_from(VALUES[name])) for name in names}
    if "data.views" not in values and draw(st.booleans()):
        values["data.views"] = draw(st.sampled_from(VALUES["data.views"]))
    places = {name: draw(st.sampled_from(PLACES)) for name in values}
    if places.get("optimizer.base_lr") == "base":  # a file that changes the optimizer of its base needs its own rate
        places["optimizer.base_lr"] = "file"
    recipe = draw(st.sampled_from(["byol", "simclr", "raft_r18_300ep", "supervised_r50"]))
    methods = draw(st.lists(st.sampled_from(["moco", "dino", "vicreg", "simsiam"]), max_size=2, unique=True))
    return values, places, recipe, {"method": methods, "profile": draw(st.sampled_from(profile_names()))}


def divide(values: Mapping[str, Any], places: Mapping[str, str], recipe: str, options: Mapping[str, Any]) -> Any:
    """Return the table with each value in its place, or None if the command is refused."""
    parts = {place: {name: values[name] for name in values if places[name] == place} for place in PLACES}
    write_recipe(parts["base"], "base.yaml", recipe)
    write_recipe(parts["file"], extends="base.yaml")
    grid = {name: [value] for name, value in parts["grid"].items()}
    try:
        return expand("mine.yaml", set=parts["set"], grid=grid, **options)
    except ConfigError:
        return None


def list_keys(table: TableSpec | None, with_baseline: bool) -> Any:
    return table and [one.keys for one in table.cell_seeds if with_baseline or one.cell_id != UNTRAINED_CELL]


def check_command(values: dict[str, Any], places: dict[str, str], recipe: str, options: dict[str, Any]) -> None:
    table = divide(values, places, recipe, options)
    if values.get("data.views") == "crop_only":  # a later preset removes these augmentations
        earlier = EARLIER_PLACES.get(places["data.views"], [])
        removed = [name for name in REMOVED_BY_CROP_ONLY if places.get(name) in earlier]
        values = {name: value for name, value in values.items() if name not in removed}
    usual_places = dict.fromkeys(values, "set")
    if places.get("data.views") == "grid":  # the preset then labels the row, so what it removes stays removed
        usual_places["data.views"] = "grid"
    expected = divide(values, usual_places, recipe, options)
    with_baseline = "grid" not in places.values()  # a grid does not apply to the untrained encoder
    assert list_keys(table, with_baseline) == list_keys(expected, with_baseline)
    if table is None:
        return
    trained = [one for one in table.cell_seeds if one.pretraining]
    for name in values.keys() - {"data.views"}:
        applying = [one for one in trained if name not in table.find_cell(one.cell_id).effects.unapplied]
        assert applying
        in_spec = name.replace("views.", "views.first.") if name.count(".") == 2 else name
        for one in applying:
            used = reduce(select, in_spec.split("."), one.pretraining)
            assert to_json_value(used) == values[name]


def select(section: Any, name: str) -> Any:
    return section[name] if isinstance(section, dict) else getattr(section, name)


@pytest.mark.slow
@pytest.mark.parametrize("examples", [60, pytest.param(3000, marks=[pytest.mark.soak, pytest.mark.timeout(3000)])])
def test_settings_mean_the_same_however_they_are_divided(examples: int) -> None:
    options = settings(max_examples=examples, deadline=None, suppress_health_check=list(HealthCheck))
    options(given(draw_commands())(lambda command: check_command(*command)))()


def test_a_preset_keeps_the_crops_of_a_file() -> None:
    write_recipe({"crop_scale": [0.9, 1.0]})
    specs = list_specs("mine.yaml", grid={"augmentations": ["byol", "crop_only"]})
    assert [spec.data.views.second.crop_scale for spec in specs] == [(0.9, 1.0)] * 2
    with raises_naming(ConfigError, "mine.yaml:1", "crop_scale", "transform"):
        expand("mine.yaml", set={"augmentations": TRANSFORM})


def test_a_transform_does_not_drop_a_probability_of_a_file_silently() -> None:
    with raises_naming(ConfigError, "mine.yaml:1", "blur_prob", "transform"):
        expand(write_recipe({"blur_prob": 0.3}), set={"augmentations": TRANSFORM})


def test_a_value_of_a_views_file_without_effect_is_refused() -> None:
    write_recipe({"hue": 0.3}, "views.yaml")
    with raises_naming(ConfigError, "views.yaml:1", "hue"):
        expand("byol", set={"augmentations": "views.yaml", "color_jitter_prob": 0})


def test_the_batch_norm_follows_the_batch_size_unless_a_file_sets_it() -> None:
    grid = {"batch_size": [128, 256, 512]}
    assert [spec.bn_batch_size for spec in list_specs("simclr", grid=grid)] == [128, 256, 512]
    write_recipe({"bn_batch_size": 128}, extends="simclr")
    assert [spec.bn_batch_size for spec in list_specs("mine.yaml", grid=grid)] == [128] * 3


def test_the_warm_up_of_a_file_is_never_shortened() -> None:
    write_recipe({"warmup_epochs": 10})
    assert [spec.schedule.warmup_epochs for spec in list_specs("mine.yaml", grid={"epochs": [12, 50]})] == [10, 10]
    with raises_naming(ConfigError, "mine.yaml:1", "--grid", "schedule.warmup_epochs", 5, 10):
        expand("mine.yaml", grid={"epochs": [5, 50]})


def test_the_learning_rate_of_a_file_does_not_change_the_trust_coefficient() -> None:
    (spec,) = list_specs(write_recipe({"lr": 0.3, "epochs": 2}))
    assert spec.optimizer.trust_coefficient == 0.0666  # travel / (peak learning rate × √steps) = 0.15 / (0.5 √20.3)


def test_precision_replaces_bfloat16_wherever_it_is_set(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("HARNESS_PRECISION", "float16")
    values = {"precision": "bfloat16"}
    specs = list_specs(write_recipe(values)) + list_specs("byol", set=values)
    assert [spec.precision for spec in specs] == ["float16"] * 2


@pytest.mark.slow
@pytest.mark.parametrize("method", [[], ["vicreg"]])
def test_the_weights_of_a_file_give_the_same_runs_as_with_set(method: list[str]) -> None:
    values = {"weights": WEIGHTS}
    in_file = expand(write_recipe(values), method=method, profile="imagenet")
    with_set = expand("byol_r50_300ep", set=values, method=method, profile="imagenet")
    assert list_keys(in_file, with_baseline=True) == list_keys(with_set, with_baseline=True)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("table", "name", "value"),
    [("17", "data.views.first.flip_prob", 0.4), ("1b", "model.width", 2), ("16", "schedule.batch_size", 100)],
)
def test_a_table_of_the_paper_says_which_values_it_replaces(table: str, name: str, value: float) -> None:
    notes = Study(table, method=write_recipe({name: value, "wd": 0.5}), seeds=1).plan().notes
    assert any(mentions(note, name, "mine") and not mentions(note, "optimizer.weight_decay") for note in notes)


@pytest.mark.slow
def test_table_17_ablates_the_recipe_that_replaces_its_own() -> None:
    Path("t17.yaml").write_text(f"extends: table17\nrecipe: {write_recipe({'blur_prob': 0.5})}")
    study = Study("t17.yaml", seeds=1)
    (table,) = study.resolved.table_specs
    blur = {cell.id: cell.settings.get("data.views.first.blur_prob") for cell in table.cells}
    assert (blur["byol_remove_flip"], blur["byol_remove_blur"], blur["byol_crop_only"]) == (0.5, 0, 0)
    assert any(mentions(note, "blur_prob", "remove", "blur") for note in study.plan().notes)


def test_a_value_that_some_cells_replace_and_the_others_ignore_is_accepted() -> None:
    Path("t5a.yaml").write_text(f"extends: table5a\nrecipe: {write_recipe({'tau': 0.9})}")
    assert list_specs("t5a.yaml") == list_specs("5a")


def test_the_plan_says_if_a_value_replaces_one_in_a_views_file() -> None:
    write_recipe({"crop_scale": [0.5, 1.0]}, "views.yaml")
    study = Study(write_recipe({"crop_scale": [0.9, 1.0]}), set={"augmentations": "views.yaml"})
    assert any(mentions(note, "mine.yaml:1", "crop_scale", "views.yaml:1") for note in study.plan().notes)


def test_a_cell_keeps_the_warm_up_that_it_ablates() -> None:
    cells = [{"id": "w{warmup_epochs}", "grid": {"warmup_epochs": [5, 10, 20]}}]
    Path("cells.yaml").write_text(json.dumps({"recipe": write_recipe({"epochs": 20}), "cells": cells}))
    assert [spec.schedule.warmup_epochs for spec in list_specs("cells.yaml", profile="imagenet")] == [5, 10, 20]


def test_an_example_accepts_another_optimizer() -> None:
    (spec,) = list_specs(str(CHECKOUT / "examples" / "byol_r18.yaml"), set={"optimizer": "adamw", "lr": 0.001})
    assert (spec.optimizer.name, spec.optimizer.trust_coefficient) == ("adamw", None)


def test_the_plan_says_which_row_cannot_apply_a_value(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["plan", "byol", "simclr", "--set", "tau=0.9"]) == 0
    assert any(mentions(line, "tau", "SimCLR") for line in capsys.readouterr().out.splitlines())


# Values that were tuned for the digits


def list_tuned_values(*targets: str, **options: Any) -> tuple[Any, ...]:
    cell_seed = expand(*targets, **options).cell_seeds[0]
    spec: Any = cell_seed.pretraining
    view = spec.data.views.second
    probe = cell_seed.evaluation.data
    of_views = view.crop_scale, view.flip_prob, probe.crop_scale, probe.flip_prob
    return *of_views, spec.model.projector, spec.model.predictor, spec.optimizer.weight_decay


@pytest.mark.slow
@pytest.mark.parametrize(
    ("dataset", "is_toy"), [("digits", True), ("pets-synthetic", True), ("cifar10", False), ("imagenet", False)]
)
def test_the_values_for_the_digits_apply_only_to_toy_datasets(dataset: str, is_toy: bool) -> None:
    expected = list_tuned_values("byol", profile="laptop" if is_toy else "imagenet")
    assert list_tuned_values("byol", data=dataset, evaluate="linear") == expected
    assert list_tuned_values("byol", grid={"dataset": [dataset]}) == expected
    assert list_tuned_values(write_recipe({"dataset": dataset})) == expected
    (spec,) = list_specs("byol", data=dataset)
    assert (spec.model.encoder, spec.data.image_size) == ("resnet_tiny", 16)
    assert (spec.schedule.epochs, spec.schedule.batch_size) == (40, 128)


def test_the_optimal_predictor_has_fewer_outputs_than_the_batch_on_real_images() -> None:
    solved = [spec for spec in list_specs("extras", data="cifar10") if spec.objective.predictor_fit != "learned"]
    solved += list_specs("byol", data="cifar10", grid={"predictor_fit": ["least_squares", "unit_least_squares"]})
    assert len(solved) == 5
    assert all(spec.model.projector[-1] < spec.bn_batch_size for spec in solved)
