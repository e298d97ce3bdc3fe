"""Test that a mistake in experiments/ is reported in one sentence with file, line, key and, if possible, the remedy."""

import math
from collections.abc import Callable
from pathlib import Path

import pytest

from harness import Study
from harness.cli import main
from harness.config.expansion.expand import expand_table
from harness.core.errors import ConfigError
from tests.support.messages import mentions, raises_naming
from tests.support.tiers import soak_except

pytestmark = pytest.mark.slow
Edit = Callable[[str, str, str], None]

RECIPE = "recipes/byol_r50_300ep.yaml"
TABLE = "tables/table5b.yaml"
LAPTOP = "profiles/laptop.yaml"
LINEAR = "evaluations/linear_imagenet.yaml"
VIEWS = "views/byol.yaml"

# For each mistake: the file, the text to replace, the replacement, and the names or values that the error mentions.
MISTAKES: dict[str, tuple[str, ...]] = {
    "misspelt key": (RECIPE, "weight_decay:", "weight_decya:", "optimizer.weight_decya", "weight_decay"),
    "misspelt section": (RECIPE, "data: {", "date: {", "date", "data"),
    "missing key": (RECIPE, ", trust_coefficient: 1.0e-3", "", "optimizer.trust_coefficient"),
    "number as text in a profile": (LAPTOP, "{relative: 1.0e-4,", "{relative: 1e-4,", "relative", "0.0001"),
    "fraction for a whole number": (RECIPE, "epochs: 300", "epochs: 3e-2", "schedule.epochs", "0.03"),
    "no number": (RECIPE, "base_lr: 0.3", "base_lr: .nan", "optimizer.base_lr"),
    "no choice": (RECIPE, "target: ema", "target: EMA", "objective.target"),
    "unknown views": (RECIPE, "views: byol", "views: boyl", "boyl", "byol"),
    "unknown dataset": (RECIPE, "dataset: imagenet", "dataset: imagnet", "data.dataset", "imagenet"),
    "fact of the dataset": (RECIPE, "split: train+valid", "split: train+valid, store: raw", "data.store"),
    "predictor of another width": (RECIPE, "predictor: [4096, 256]", "predictor: [4096, 128]", "model.predictor"),
    "no predictor": (RECIPE, "predictor: [4096, 256]", "predictor: null", "model.predictor"),
    "no layer": (RECIPE, "projector: [4096, 256]", "projector: []", "model.projector"),
    "statistics batch": (RECIPE, "bn_batch_size: 4096", "bn_batch_size: 96", "schedule.bn_batch_size"),
    "warm-up": (RECIPE, "warmup_epochs: 10", "warmup_epochs: 301", "schedule.warmup_epochs"),
    "probability": (VIEWS, "solarize_prob: 0.2", "solarize_prob: 20", "data.views.second.solarize_prob"),
    "range": (
        VIEWS,
        "blur_prob: 0.1\n  blur_sigma: [0.1, 2.0]",
        "blur_prob: 0.1\n  blur_sigma: [2.0, 0.1]",
        "data.views.second.blur_sigma",
    ),
    "three operations": (
        VIEWS,
        "solarize_prob: 0.2",
        "solarize_prob: 0.2\n  operations: 3",
        "data.views.second.operations",
    ),
    "no learning rate": (LINEAR, "[0.4, 0.3, 0.2, 0.1, 0.05]", "[]", "learning_rates"),
    "no epoch of an evaluation": (LINEAR, "epochs: 80", "epochs: 0", "epochs"),
    "encoder of a width that is none": (RECIPE, "width: 1", "width: 5", "model.width"),
    "clip of nothing": (LINEAR, "batch_size: 1024", "batch_size: 1024\nlogit_clip: 0", "logit_clip"),
    "penalty below nothing": (LINEAR, "batch_size: 1024", "batch_size: 1024\nlogit_penalty: -1.0", "logit_penalty"),
    "unknown recipe": (TABLE, "byol_r50_300ep", "byol_r50_30ep", "byol_r50_30ep", "byol_r50_300ep"),
    "unknown evaluation": (
        TABLE,
        "evaluate: linear_imagenet",
        "evaluate: linear_imagnet",
        "linear_imagenet",
    ),
    "misspelt key of a cell": (TABLE, "id: byol, set", "id: byol, sets", "cells[0].sets", "set"),
    "misspelt setting of the evaluation in set": (
        TABLE,
        "id: byol, set: {}",
        "id: byol, set: {evaluate.epohcs: 3}",
        "evaluate.epohcs",
        "epochs",
    ),
    "cell id twice": (TABLE, "id: simclr", "id: byol", "byol"),
    "reserved cell id": (TABLE, "id: simclr", "id: untrained", "untrained"),
    "cell id that no tag can hold": (TABLE, "id: simclr", 'id: "sim:clr"', "sim:clr"),
    "profile that extends itself": (LAPTOP, "machine: cpu", "machine: cpu\nextends: laptop", "extends", "laptop"),
    "unknown base of a profile": (LAPTOP, "machine: cpu", "machine: cpu\nextends: cifar", "cifar", "cifar10"),
    "map of an unknown dataset": (LAPTOP, "{imagenet: digits}", "{imagnet: digits}", "imagnet", "imagenet"),
    "map to an unknown dataset": (LAPTOP, "{imagenet: digits}", "{imagenet: digit}", "digit", "digits"),
    "no seeds": (TABLE, "[0, 1, 2]", "[]", "seeds"),
    "seed twice": (TABLE, "[0, 1, 2]", "[0, 1, 1]", "seeds"),
    "another table": (TABLE, 'table: "5b"', 'table: "5a"', "table"),
    "map of an unknown key": (LAPTOP, "schedule.epochs: {table", "schedule.epoch: {table", "schedule.epoch"),
    "map of an unknown key of evaluations": (
        LAPTOP,
        "  batch_size: {value: 128}",
        "  batches: {value: 128}",
        "batches",
    ),
    "map without the value": (LAPTOP, "{1: 1, 2: 2, ", "{2: 2, ", "model.width"),
    "map with two meanings": (
        LAPTOP,
        "{horizon: 1.0}",
        "{horizon: 1.0, factor: 2.0}",
        "pretrain.objective.tau_base",
    ),
    "map with none": (LAPTOP, "{horizon: 1.0}", "{}", "pretrain.objective.tau_base"),
    "travel of another setting": (LAPTOP, "{relative: 1.0}", "{travel: 1.0}", "travel", "optimizer.trust_coefficient"),
    "map of a list by a ratio": (
        LAPTOP,
        "model.projector: {table: {4096: 256, 2048: 128, 512: 32,",
        "model.projector: {relative: 2.0} #",
        "model.projector",
    ),
    "width without an entry": (
        LAPTOP,
        "model.projector: {table: {4096: 256, 2048: 128, 512: 32,",
        "model.projector: {table: {2048: 128, 512: 32,",
        "model.projector",
    ),
    "own maps of nothing": (
        LAPTOP,
        "  raft_r18_300ep:",
        "  raft_r18:",
        "own.raft_r18",
        "raft_r18_300ep",
    ),
    "own map with none": (
        LAPTOP,
        "optimizer.base_lr: {relative: 1.0e-2}",
        "optimizer.base_lr: {}",
        "own.raft_r18_300ep.optimizer.base_lr",
    ),
    "condition on an unknown key": (
        LAPTOP,
        "tau_base: {horizon: 1.0}",
        "tau_base: {horizon: 1.0, when: {model.predicter: [256]}}",
        "model.predicter",
    ),
    "condition that is no mapping": (
        LAPTOP,
        "tau_base: {horizon: 1.0}",
        "tau_base: {horizon: 1.0, when: linear}",
        "pretrain.objective.tau_base.when",
    ),
    "condition without a map": (
        LAPTOP,
        "tau_base: {horizon: 1.0}",
        "tau_base: {when: {model.predictor: [256]}}",
        "pretrain.objective.tau_base",
    ),
    "factor of text": (LAPTOP, "objective.tau_base: {horizon: 1.0}", "data.split: {factor: 2.0}", "data.split"),
    "fraction of a pixel": (
        LAPTOP,
        "size: {value: 16}\n  data.views",
        "size: {value: 16.5}\n  data.views",
        "data.image_size",
    ),
}
# Mistakes that are refused by the same check as another one above, or as one in tests/specs/test_bounds.py.
VARIANTS = {"misspelt section", "probability", "range"}
VARIANTS |= {"three operations", "no learning rate", "no epoch of an evaluation", "clip of nothing"}
VARIANTS |= {"penalty below nothing", "unknown evaluation", "map with none", "own map with none"}


@pytest.mark.parametrize("mistake", soak_except(MISTAKES, *MISTAKES.keys() - VARIANTS))
def test_a_mistake_in_a_file_is_reported_with_its_line(edit: Edit, mistake: str) -> None:
    file, old, new, *named = MISTAKES[mistake]
    before = Path("experiments", file).read_text(encoding="utf-8").partition(old)[0]
    edit(file, old, new)
    with pytest.raises(ConfigError) as caught:
        expand_table("5b", "laptop")
    first = before.count("\n") + 1
    places = [f"experiments/{file}:{line}" for line in range(first, first + new.count("\n") + 1)]
    assert any(mentions(caught.value, place) for place in places), "the error must name the line of the mistake"
    assert mentions(str(caught.value).replace(file, ""), *named)
    assert "\n" not in str(caught.value)


@pytest.mark.parametrize(
    ("text", "key"),
    [
        ("extends: byol_r50_300ep\ndata: {image_size: -3}", "data.image_size"),
        ("extends: linear_imagenet\nepochs: 0", "evaluate.epochs"),
        ("recipe: byol_r50_300ep\ncells: [{id: mine, set: {data.image_size: -3}}]", "data.image_size"),
    ],
    ids=["recipe", "evaluation", "cell"],
)
def test_a_profile_does_not_hide_an_invalid_value(
    text: str, key: str, own_checkout: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(own_checkout)
    Path("mine.yaml").write_text(text)
    named = {"evaluate": "mine.yaml"} if key.startswith("evaluate.") else {}
    with raises_naming(ConfigError, "mine.yaml:2", key):
        Study("byol_r50_300ep" if named else "mine.yaml", grid={"optimizer.base_lr": [0.1, 0.2]}, **named)


def test_a_cell_may_be_complete_only_with_the_values_of_a_grid(
    own_checkout: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(own_checkout)
    Path("mine.yaml").write_text("recipe: byol_r50_300ep\ncells: [{id: mine, set: {objective.beta: 1.0}}]")
    plan = Study("mine.yaml", grid={"objective.temperature": [0.1, 0.2]}).plan().plan
    assert [run.spec.objective.temperature for run in plan.runs if run.spec.is_pretraining] == [0.1, 0.2]


@pytest.mark.parametrize(
    ("key", "value"),
    [
        ("evaluate.epochs", 0),
        ("evaluate.epohcs", 1),
        ("evaluate.data.dataset", "imagnet"),
        ("evaluate.data.view", "byol.third"),
        ("model.arguments.drop_rate", math.nan),
        ("model.arguments.dims", [math.inf]),
    ],
)
@pytest.mark.usefixtures("own_checkout")
def test_an_error_names_the_setting_as_the_user_wrote_it(key: str, value: object) -> None:
    with raises_naming(ConfigError, "--set", key):
        Study("byol_r50_300ep", set={"model.encoder": "timm/resnet18", key: value})


# Invalid settings of a cell. The test writes each of them to line 8 of a table's file.
CHANGES = [
    "objective.beta: 1",
    "objective.temperature: 0.1",
    "objective.beta: -1",
    "objective.tau_base: -0.1",
    "objective.tau_base: 1.5",
    "objective.tau_base: null",
    "objective.tau_bsae: 0.9",
    "objective.beta.more: 1",
    "objective.target: null",
    "objective.label_smoothing: 0.1",
    "objective: 5",
    "optimizer.weight_decay: 1e999",
    "optimizer.weight_decay: -1.0",
    "schedule.bn_batch_size: 1",
    "schedule.epochs: true",
    "schedule.epochs: 0",
]


@pytest.mark.parametrize("profile", soak_except(["laptop", "imagenet"], "laptop"))
@pytest.mark.parametrize("change", CHANGES)
def test_a_mistake_in_a_cell_is_reported_with_its_line(table: Callable[[str], None], change: str, profile: str) -> None:
    table(f"  - id: only\n    set: {{{change}}}\n")
    with raises_naming(ConfigError, f"experiments/{TABLE}:8", change.partition(":")[0]):
        expand_table("5b", profile)


# Invalid settings for supervised training. The test writes each of them to line 9 of a table's file.
UNSUPERVISED = [
    "model.projector: [4096, 256]",
    "model.predictor: [256]",
    "objective.predictor: true",
    "objective.target: ema",
    "objective.tau_base: 0.99",
    "objective.beta: 1.0",
    "optimizer.predictor_lr_multiplier: 2.0",
    "objective.label_smoothing: 1.0",
    "data.dataset: nyu-depth",
    "model.initial_scale: 0.0",
]


@pytest.mark.parametrize("change", UNSUPERVISED)
def test_settings_without_effect_on_supervised_training_are_refused(table: Callable[[str], None], change: str) -> None:
    table(f"  - id: only\n    recipe: supervised_r50\n    set: {{{change}}}\n")
    with raises_naming(ConfigError, f"experiments/{TABLE}:9", change.partition(":")[0]):
        expand_table("5b", "imagenet")


def test_a_supervised_run_with_two_different_views_is_refused(table: Callable[[str], None]) -> None:
    """Check that a supervised run with two different views is refused, since it uses only the first."""
    table("  - {id: only, recipe: supervised_r50, set: {data.views: byol}}\n")
    with raises_naming(ConfigError, f"{VIEWS}:", "data.views.second", "data.views.first"):
        expand_table("5b", "imagenet")


def test_a_temperature_of_0_is_refused(table: Callable[[str], None]) -> None:
    """Check that a temperature of 0, by which InfoNCE would divide, is refused."""
    table("  - {id: only, set: {objective.beta: 1.0, objective.temperature: 0}}\n")
    with raises_naming(ConfigError, f"{TABLE}:7", "objective.temperature"):
        expand_table("5b", "imagenet")


def test_unknown_names_get_a_suggestion(edit: Edit) -> None:
    """Check the suggestions for an unknown table, profile or cell and the error for no seeds."""
    for arguments, names in (
        (("5b", "labtop"), ["experiments/profiles", "labtop", "laptop"]),
        (("5bb", "laptop"), ["experiments/tables", "table5bb", "table5b"]),
        (("5b", "laptop", None, "simclear"), ["5b", "simclear", "simclr"]),
        (("5b", "laptop", 0), ["--seeds", 0, 1000]),
        (("5b", "laptop", 10**9), ["--seeds", 10**9, 1000]),
    ):
        with raises_naming(ConfigError, *names):
            expand_table(*arguments)


def test_the_path_of_a_profile_is_refused(own_checkout: Path) -> None:
    path = own_checkout / "experiments" / "profiles" / "laptop.yaml"
    with pytest.raises(ConfigError, match="experiments/profiles"):
        Study("5b", profile=str(path))


@pytest.mark.parametrize(
    ("command", "content", "names"),
    [
        ("byol --set epochs={}", "", ["--set", "epochs", "{}"]),
        ("byol --grid epochs=2,{}", "", ["--grid", "epochs", "{}"]),
        ("mine.yaml", "recipe: byol_r50_300ep\nset: {model: {width: {}}}", ["mine.yaml:2", "model.width", "{}"]),
        ("mine.yaml", "extends: byol_r50_300ep\nschedule: {epochs: {}}", ["mine.yaml:2", "schedule.epochs", "{}"]),
        ("mine.yaml", "recipe: byol_r50_300ep\nsearch:\n  over:\n    lr: log:1:0.1", ["mine.yaml:4", "log:1:0.1"]),
        ("mine.yaml", "recipe: byol_r50_300ep\nsearch: {trials: 3}", ["mine.yaml:2", "search"]),
        ("mine.yaml --over lr=log:2:1", "recipe: raft\nsearch: {over: {lr: 'log:1:2'}}", ["--over", "log:2:1"]),
    ],
)
def test_an_empty_value_or_range_is_refused_where_it_was_written(
    command: str,
    content: str,
    names: list[str],
    own_checkout: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    monkeypatch.chdir(own_checkout)
    Path("mine.yaml").write_text(content)
    assert main(["plan", *command.split()]) == 2
    assert mentions(capsys.readouterr().err, *names)


@pytest.mark.parametrize(
    ("left_out", "key"),
    [("image_size: 224, ", "data.image_size"), ("dataset: imagenet, ", "data.dataset"), (", width: 1", "model.width")],
)
def test_a_key_that_a_recipe_lacks_is_blamed_on_the_recipe(left_out: str, key: str, own_checkout: Path) -> None:
    recipe = own_checkout / "mine.yaml"
    recipe.write_text((own_checkout / "experiments" / RECIPE).read_text().replace(left_out, ""))
    with raises_naming(ConfigError, "mine.yaml", key):
        Study(recipe)
