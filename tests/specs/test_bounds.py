"""Try invalid values for every numeric setting of every spec, so that a new setting without bounds fails here."""

import math
from collections.abc import Iterator
from dataclasses import is_dataclass, replace
from itertools import product
from pathlib import Path
from types import NoneType, UnionType
from typing import Any, Union, get_args, get_origin, get_type_hints

import pytest

from harness import Study
from harness.config.expansion.expand import expand_table
from harness.config.yaml_document import read_yaml
from harness.core.errors import ConfigError
from harness.specs.encoders import ImportedEncoderSpec
from harness.specs.kinds import find_kinds
from harness.specs.method_file import read_method
from harness.specs.pretraining import PretrainSpec
from harness.specs.views import FurtherViews
from harness.tracking.records import RunsFolder, read_spec, write_spec
from tests.support import CHECKOUT
from tests.support.messages import mentions
from tests.support.runs.custom_methods import EXAMPLE_METHODS
from tests.support.tiers import soak_except

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("outside_checkout")]
RECIPE = "byol_r50_300ep"
# The first file of each kind of evaluation.
EVALUATIONS = {
    read_yaml(file).data["kind"]: file.stem
    for file in sorted((CHECKOUT / "experiments" / "evaluations").glob("*.yaml"), reverse=True)
}
VIEWS = """extends: dino
first: {operations: 0, magnitude: 0}
further: {local: {operations: 0, magnitude: 0}}
"""
# All these are last parts of names.
FILLED_IN = {"seed", "version", "recipe_version", "evaluation_version", "method", "transform"}
SHARES = {
    "flip_prob",
    "color_jitter_prob",
    "brightness",
    "contrast",
    "saturation",
    "hue",
    "grayscale_prob",
    "blur_prob",
    "solarize_prob",
}
SHARES |= {"tau_base", "label_smoothing", "momentum", "warmup_fraction", "mean"}
AT_MOST_100 = SHARES | {"crop_scale", "size", "drops", "operations", "magnitude", "hopeless_points"}
MAY_BE_0 = SHARES | {"operations", "magnitude", "hopeless_points", "warmup_epochs", "warmup_steps", "beta"}
MAY_BE_0 |= {"base_lr", "weight_decay", "weight_decays", "predictor_lr_multiplier", "projector_lr_multiplier"}
MAY_BE_0 |= {"residual_scale", "logit_penalty", "cross_validate_below", "count"}


def list_numeric_settings(hint: Any, key: str) -> Iterator[tuple[str, int]]:
    """Yield the name of each numeric setting and its minimum list length, or 0 for a scalar."""
    parts = [part for part in get_args(hint) if part is not NoneType]
    if hint in (int, float):
        yield key, 0
    elif get_origin(hint) is tuple and parts[0] in (int, float):
        yield key, 1 if parts[1] is Ellipsis else len(parts)
    elif get_origin(hint) in (Union, UnionType):
        yield from list_numeric_settings(parts[0], key)
    elif FurtherViews in parts:
        yield from list_numeric_settings(FurtherViews, f"{key}.local")
    elif is_dataclass(hint) and hint is not ImportedEncoderSpec:
        for name, inner in get_type_hints(hint).items():
            if name not in FILLED_IN:
                yield from list_numeric_settings(inner, f"{key}.{name}".lstrip("."))


def list_cases() -> Iterator[tuple[str, str, int]]:
    for key, length in list_numeric_settings(PretrainSpec, ""):
        yield "none", key, length
    for kind, config in find_kinds().items():
        for key, length in list_numeric_settings(config, "evaluate"):
            yield EVALUATIONS[kind], key, length


def list_wrong_numbers(key: str, length: int) -> list[float]:
    """Return finite numbers that a setting must refuse."""
    name = key.rpartition(".")[2]
    if name == "cross_model":  # RAFT's is negative
        return []
    wrong: list[float] = [-1]
    if name not in MAY_BE_0 or key.endswith("strengths.count"):
        wrong.append(0)
    if name in AT_MOST_100 and (name, length) != ("saturation", 2):  # a range of saturations holds factors
        wrong.append(101)
    return wrong


def expand(**options: Any) -> Any:
    return Study(RECIPE, **options).resolved.table_specs[0].cell_seeds[0]


def names_option_and_number(error: ConfigError, key: str, number: float) -> bool:
    return mentions(error, "--set", key, number) or mentions(error, "--set", key, float(number))


def check_refused(evaluation: str, key: str, length: int, numbers: list[float]) -> None:
    Path("views.yaml").write_text(VIEWS)
    views = {}
    if ".further." in key:
        views = {"data.views": "views.yaml"}
    elif ".view." in key:
        views = {"evaluate.data.view": "views.yaml.first"}
    for number in numbers:
        value = length * [number] or number
        with pytest.raises(ConfigError) as caught:
            expand(evaluate=evaluation, set=views | {key: value})
        assert names_option_and_number(caught.value, key, number)


@pytest.mark.parametrize(("evaluation", "key", "length"), list(list_cases()))
def test_a_wrong_number_is_refused_with_its_option(evaluation: str, key: str, length: int) -> None:
    check_refused(evaluation, key, length, list_wrong_numbers(key, length))


@pytest.mark.parametrize(
    ("evaluation", "key", "length"),
    soak_except(
        list_cases(),
        ("none", "objective.cross_model", 0),
        ("none", "schedule.epochs", 0),
        ("linear_imagenet", "evaluate.learning_rates", 1),
    ),
)
def test_nan_and_infinity_are_refused_with_their_option(evaluation: str, key: str, length: int) -> None:
    check_refused(evaluation, key, length, [math.nan, math.inf, -math.inf])


@pytest.mark.parametrize(
    ("evaluation", "key", "value"),
    [
        ("none", "data.views.first.crop_scale", [0.9, 0.1]),
        ("none", "optimizer.momentum", 1),
        ("linear_imagenet", "evaluate.learning_rates", []),
        ("linear_imagenet", "evaluate.learning_rates", [0.1, 0.1]),
        ("linear_imagenet", "evaluate.data.crop_scale", [0.9, 0.1]),
        ("transfer_linear", "evaluate.strengths.high", 1e-9),
        ("depth_nyu", "evaluate.frame", [1, 1]),
        ("detection_voc", "evaluate.drops", [0.5, 0.5]),
        ("detection_voc", "evaluate.steps", 1),
    ],
)
def test_numbers_that_do_not_fit_together_are_refused_with_their_option(evaluation: str, key: str, value: Any) -> None:
    with pytest.raises(ConfigError, match="--set"):
        expand(evaluate=evaluation, set={key: value})


@pytest.mark.parametrize(
    ("key", "value"),
    [
        ("optimizer.base_lr", 0),
        ("optimizer.base_lr", 1000),
        ("optimizer.momentum", 0),
        ("optimizer.trust_coefficient", 5),
        ("optimizer.predictor_lr_multiplier", 0),
        ("model.residual_scale", 0),
        ("data.views.first.crop_scale", (1, 1)),
        ("data.views.first.hue", 0.5),
        ("schedule.epochs", 100_000),
        ("evaluate.data.flip_prob", 1),
        ("evaluate.momentum", 0),
        ("evaluate.batch_size", 1),
    ],
)
def test_an_unusual_number_is_accepted(key: str, value: Any) -> None:
    cell_seed = expand(set={key: value})
    found = cell_seed.evaluation if key.startswith("evaluate.") else cell_seed.encoder
    for name in key.removeprefix("evaluate.").split("."):
        found = getattr(found, name)
    assert found == value


@pytest.mark.parametrize("method", EXAMPLE_METHODS.values(), ids=EXAMPLE_METHODS)
def test_a_wrong_number_for_an_example_method_is_refused(method: Path) -> None:
    numeric = [name for name, default in read_method(method).settings.items() if type(default) in (int, float)]
    for name, number in product(numeric, (math.nan, math.inf, -1)):
        key = f"objective.settings.{name}"
        with pytest.raises(ConfigError) as caught:
            expand(method=method, set={key: number})
        assert names_option_and_number(caught.value, key, number)


def test_a_run_that_was_recorded_beyond_the_bounds_stays_readable(tmp_path: Path) -> None:
    probe = expand_table("5b", "laptop", 1, "byol").cell_seeds[0].evaluation
    probe = replace(probe, data=replace(probe.data, flip_prob=50.0))
    runs = RunsFolder(tmp_path / "runs")
    assert read_spec(runs, write_spec(runs, probe)) == probe
