"""A value means the same wherever it is stated, the later one wins, and none is changed or dropped silently."""

import json
from collections.abc import Mapping
from dataclasses import dataclass, field
from functools import reduce
from pathlib import Path
from typing import Any

import pytest
import yaml
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from harness.cli import main
from harness.config.expansion.cell import Cell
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
EARLIER_PLACES = {"base": [], "file": ["base"], "set": ["base", "file"], "grid": ["base", "file"]}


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
    if {"optimizer.name", "optimizer.base_lr"} <= places.keys():  # an optimizer needs its own learning rate
        places["optimizer.base_lr"] = places["optimizer.name"]
    recipe = draw(st.sampled_from(["byol", "simclr", "raft_r18_300ep", "supervised_r50"]))
    methods = draw(st.lists(st.sampled_from(["moco", "dino", "vicreg", "simsiam"]), max_size=2, unique=True))
    return values, places, recipe, {"method": methods, "profile": draw(st.sampled_from(profile_names()))}


def divide(values: Mapping[str, Any], places: Mapping[str, str], recipe: str, options: Mapping[str, Any]) -> Any:
    """Return the table with each value in its place, or None if the command is refused."""
    parts = {place: {name: values[name] for name in values if places[name] == place} for place in PLACES}
    write_recipe(parts["base"] | {"split": "train"}, "base.yaml", recipe)  # a supervised sweep needs held-out labels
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
    if "data.views" in values:  # a later preset replaces all augmentations
        replaced = [name for name in values if places[name] in EARLIER_PLACES[places["data.views"]]]
        values = {name: values[name] for name in values if not (name in replaced and name.startswith("data.views."))}
    expected = divide(values, dict.fromkeys(values, "set"), recipe, options)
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


@pytest.mark.parametrize("preset", ["crop_only", TRANSFORM])
@pytest.mark.parametrize("earlier", [{"extends": "byol"}, {"recipe": "byol"}])
def test_the_plan_says_which_values_a_preset_replaces(preset: str, earlier: dict[str, str]) -> None:
    values = {"first.crop_scale": [0.9, 1.0]}
    Path("mine.yaml").write_text(json.dumps(earlier | (values if "extends" in earlier else {"set": values})))
    assert list_specs("mine.yaml", set={"augmentations": preset}) == list_specs("byol", set={"augmentations": preset})
    notes = Study("mine.yaml", set={"augmentations": preset}).plan().notes
    assert any(mentions(note, "data.views.first.crop_scale") for note in notes)


def test_a_later_mapping_keeps_the_other_values_of_its_section() -> None:
    Path("mine.yaml").write_text("recipe: byol\nset: {schedule: {epochs: 7, batch_size: 64}}")
    (spec,) = list_specs("mine.yaml", set={"schedule": {"epochs": 9}})
    assert (spec.schedule.epochs, spec.schedule.batch_size) == (9, 64)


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


def test_a_value_that_some_cells_replace_and_the_others_ignore_is_accepted() -> None:
    Path("t5a.yaml").write_text(f"extends: table5a\nrecipe: {write_recipe({'tau': 0.9})}")
    assert list_specs("t5a.yaml") == list_specs("5a")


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


# Commands that mix all sources of values

PRESET = "data.views"
DATASET = "data.dataset"
PROBED = "evaluate.data.dataset"
OPTIMIZER = "optimizer.name"
RATE = "optimizer.base_lr"
TAU = "objective.tau_base"
SCHEDULE = "objective.tau_schedule"
PROBABILITIES = ("blur_prob", "color_jitter_prob")
# The values of a command come from one group, so that they often replace each other.
GROUPS: list[dict[str, list[Any]]] = [
    {
        PRESET: ["byol", "simclr", "crop_only", "crop_and_blur_only"],
        "data.views.blur_prob": [0, 0.3],
        "data.views.first.blur_prob": [0.5, 0.7],
        "data.views.color_jitter_prob": [0, 0.5],
    },
    {DATASET: ["cifar10", "cifar100"], PROBED: ["pets", "dtd"], "schedule.epochs": [20, 50]},
    {OPTIMIZER: ["lars", "adamw"], RATE: [0.001, 1.0], "optimizer.weight_decay": [0, 0.01]},
    {TAU: [0, 0.9], SCHEDULE: ["cosine", "constant"], RATE: [0.1, 0.2]},
    {"schedule.batch_size": [256, 1024], "schedule.bn_batch_size": [128, 2048], "schedule.epochs": [20, 50]},
]
RANGES = {
    TAU: ("linear", 0.99, 0.9999),
    RATE: ("log", 0.012345, 2),
    "data.views.blur_prob": ("linear", 0, 1),
    "schedule.epochs": ("log", 1024, 4096),
}


@dataclass(frozen=True)
class Command:
    """An experiment's file and the options of a command. The values are listed from the earliest to the latest."""

    base: str = "byol"
    method: str = ""
    recipe: dict[str, Any] = field(default_factory=dict)
    cells: list[dict[str, Any]] = field(default_factory=list)
    in_file: dict[str, Any] = field(default_factory=dict)
    typed: dict[str, Any] = field(default_factory=dict)
    swept: dict[str, Any] = field(default_factory=dict)  # lists, or the entries of `RANGES`
    sweep: str = "grid"
    evaluation: str = "linear"
    profile: str = "imagenet"

    def run(self) -> TableSpec:
        file: dict[str, Any] = {"recipe": write_recipe(self.recipe, extends=self.base), "set": self.in_file}
        method = {"method": self.method} if self.method else {}
        if self.cells:
            file["cells"] = [{"id": f"c{number}", "set": values} | method for number, values in enumerate(self.cells)]
        elif self.method:
            file["methods"] = [self.method]
        Path("experiment.yaml").write_text(json.dumps(file))

        typed = dict(self.typed)
        options = {"data": typed.pop(DATASET, None), "evaluate_on": typed.pop(PROBED, None), "set": typed}
        options[self.sweep] = dict(self.swept)
        for name, values in self.swept.items():
            if isinstance(values, tuple):
                options[self.sweep][name] = ":".join(map(str, values if self.sweep == "over" else (*values, 3)))
        if self.swept and self.sweep == "over":
            options["trials"] = 3
        study = Study("experiment.yaml", seeds=1, evaluate=self.evaluation, profile=self.profile, **options)
        return study.resolved.table_specs[0]


@st.composite
def draw_mixed_commands(draw: st.DrawFn) -> Command:
    group = draw(st.sampled_from(GROUPS))

    def draw_values(most: int) -> dict[str, Any]:
        names = draw(st.lists(st.sampled_from(list(group)), max_size=most, unique=True))
        return {name: draw(st.sampled_from(group[name])) for name in names}

    cells = [draw_values(1) for _ in range(draw(st.integers(0, 2)))]
    typed = draw_values(1)
    swept: dict[str, Any] = {name: group[name] for name in draw_values(1) if name not in typed}
    if draw(st.booleans()):
        swept = {name: RANGES.get(name, values) for name, values in swept.items()}
    return Command(
        base=draw(st.sampled_from(["byol", "raft_r18_300ep"])),
        method=draw(st.sampled_from(["", "dino", "moco", *(["byol"] if cells else [])])),
        recipe=draw_values(2),
        cells=cells,
        in_file=draw_values(1),
        typed=typed,
        swept=swept,
        sweep=draw(st.sampled_from(["grid", "over"])),
        evaluation=draw(st.sampled_from(["linear", "logistic", "transfer_linear", "linear_places365"])),
        profile=draw(st.sampled_from(["imagenet", "imagenet", *profile_names()])),
    )


def read_probabilities(preset: str) -> dict[str, float]:
    """Read a preset without the code under test."""
    content = yaml.safe_load((CHECKOUT / "experiments" / "views" / f"{preset}.yaml").read_text())
    values = read_probabilities(content["extends"]) if "extends" in content else {}
    for view in ("first", "second"):
        values |= {f"{PRESET}.{view}.{name}": value for name, value in content[view].items() if name in PROBABILITIES}
    return values


def name_single_values(values: Mapping[str, Any], cell: Cell) -> dict[str, Any]:
    """Return the values that one source states, with each view's probabilities under their own names."""
    assert cell.pretraining
    views = ["first", "second", *(f"further.{name}" for name in cell.pretraining.data.views.further)]
    single: dict[str, Any] = read_probabilities(values[PRESET]) if PRESET in values else {}
    for name in sorted(values.keys() - {PRESET}, key=len):
        last = name.removeprefix(f"{PRESET}.")
        names = [f"{PRESET}.{view}.{last}" for view in views] if last in PROBABILITIES else [name]
        single |= dict.fromkeys(names, values[name])
    return single


def read_trained_value(cell: Cell, name: str) -> Any:
    assert cell.pretraining
    if name == PROBED:
        return cell.dataset
    if cell.pretraining.objective.target == "stop_gradient" and name in (TAU, SCHEDULE):
        return 0 if name == TAU else "constant"
    return reduce(select, name.split("."), cell.pretraining)


def list_sources(command: Command, cell: Cell) -> list[dict[str, Any]]:
    """Return the values of the recipe, the cell, the file and the options, with those of the cell's label."""
    of_cell = command.cells[int(cell.row.removeprefix("c"))] if command.cells else {}
    return [command.recipe, of_cell, command.in_file, command.typed | dict(cell.declared.combination)]


def list_latest_values(command: Command, cell: Cell) -> dict[str, Any]:
    """Return the latest value of each setting, except those that a profile may scale."""
    recipe, of_cell, *overrides = list_sources(command, cell)
    latest = name_single_values(recipe, cell) | name_single_values(of_cell, cell)
    if command.profile != "imagenet":
        latest = {name: latest[name] for name in latest if name not in of_cell or name.startswith(PRESET)}
    for source in overrides:
        latest |= name_single_values(source, cell)
    without_effect = dict.fromkeys(command.swept.keys() - cell.declared.combination.keys(), "byol")
    return {name: latest[name] for name in latest.keys() - name_single_values(without_effect, cell)}


def check_cell(command: Command, cell: Cell) -> None:
    """Check that a cell's specs have the latest value of each setting, unless the plan says that it does not apply."""
    sources = list_sources(command, cell)
    expected = list_latest_values(command, cell)
    for name, value in expected.items():
        assert name in cell.effects.unapplied or read_trained_value(cell, name) == value, name

    if expected.get(TAU) == 0:
        assert read_trained_value(cell, SCHEDULE) == "constant"
    if not any(PROBED in source for source in sources):
        if command.evaluation != "linear_places365":
            assert cell.dataset == read_trained_value(cell, DATASET)
        elif command.profile == "imagenet":
            assert cell.dataset == "places365"
    if command.base == "byol" and expected.get(OPTIMIZER) == "adamw":  # all earlier learning rates are for LARS or SGD
        first = next(position for position, source in enumerate(sources) if source.get(OPTIMIZER) == "adamw")
        assert any(RATE in source for source in sources[first:])


def check_mixed_command(command: Command) -> bool:
    """Return whether a command is accepted. If so, check its values, and that its rows differ as they state."""
    try:
        cells = command.run().trained_cells
    except ConfigError:
        return False
    for cell in cells:
        check_cell(command, cell)

    for name, values in command.swept.items():
        used = {cell.declared.combination[name] for cell in cells if name in cell.declared.combination}
        if isinstance(values, tuple):
            _, low, high = values
            assert low <= min(used) < max(used) <= high
            assert command.sweep == "over" or (min(used), max(used), len(used)) == (low, high, 3)
    if len(command.cells) == 2 and command.profile == "imagenet":
        first, second = (next(cell for cell in cells if cell.row == row) for row in ("c0", "c1"))
        ours, theirs = name_single_values(command.cells[0], first), name_single_values(command.cells[1], second)
        for name in ours.keys() & theirs.keys() - {*first.effects.unapplied, *second.effects.unapplied}:
            assert ours[name] == theirs[name] or read_trained_value(first, name) != read_trained_value(second, name)
    return True


@pytest.mark.slow
@pytest.mark.parametrize("examples", [150, pytest.param(3000, marks=[pytest.mark.soak, pytest.mark.timeout(3000)])])
def test_a_mixed_command_is_refused_or_trains_what_it_states(examples: int) -> None:
    accepted = []
    options = settings(max_examples=examples, deadline=None, suppress_health_check=list(HealthCheck))
    options(given(draw_mixed_commands())(lambda command: accepted.append(check_mixed_command(command))))()
    assert sum(accepted) > len(accepted) / 3


BLUR = "data.views.blur_prob"
BATCH_NORMS = [{"schedule.bn_batch_size": size} for size in (4096, 2048, 512)]
ACCEPTED = {
    "a cell's method keeps the recipe": Command(method="byol", recipe={RATE: 0.7}, cells=[{}]),
    "all views after one view": Command(in_file={"data.views.first.blur_prob": 0.5}, typed={BLUR: 0}),
    "a preset after a value": Command(recipe={BLUR: 0}, swept={PRESET: ["crop_only", "crop_and_blur_only"]}),
    "local crops": Command(method="dino", typed={"data.views.color_jitter_prob": 0}),
    "no placeholder": Command(swept={TAU: [0.9, 0.99]}, evaluation="logistic"),
    "an inherited dataset": Command(base="raft_r18_300ep"),
    "an evaluation's own dataset": Command(typed={DATASET: "imagenet100"}, evaluation="linear_places365"),
    "an option after the file's dataset": Command(in_file={PROBED: "pets"}, typed={PROBED: "dtd"}),
    "no rising tau": Command(method="dino", swept={TAU: [0, 0.99]}),
    "the ends of a range": Command(swept={TAU: RANGES[TAU]}),
}
REFUSED = {
    "a cell's method is not the recipe's": Command(method="simclr", recipe={RATE: 0.7}, cells=[{}]),
    "a batch below a cell's statistics": Command(cells=BATCH_NORMS, typed={"schedule.batch_size": 1024}),
    "a recipe's rate for LARS": Command(recipe={RATE: 1.0}, typed={OPTIMIZER: "adamw"}),
    "a file's rate for LARS": Command(in_file={RATE: 1.0}, typed={OPTIMIZER: "adamw"}),
    "a schedule for a tau of 0": Command(typed={TAU: 0, SCHEDULE: "cosine"}),
    "an ablation undone": Command(cells=[{PRESET: "byol"}, {PRESET: "crop_only"}], typed={BLUR: 0.3}),
}


@pytest.mark.parametrize("case", ACCEPTED | REFUSED)
def test_the_later_statement_wins_or_the_command_is_refused(case: str) -> None:
    assert check_mixed_command((ACCEPTED | REFUSED)[case]) == (case in ACCEPTED)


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
