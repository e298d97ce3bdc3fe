"""Test that every setting is applied, or refused if it affects no run of a command."""

from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
import torch

from harness.config.expansion.table_spec import TableSpec
from harness.core.errors import ConfigError
from harness.execution.method_check import find_unused_settings
from harness.specs.method_analysis import CLASS_SETTINGS
from harness.specs.method_file import read_method
from harness.specs.pretraining import PretrainSpec
from harness.study.study import Study
from harness.tracking.records import RunsFolder
from harness.training.step import train_step
from tests.support.messages import mentions, raises_naming
from tests.support.runs.custom_methods import EXAMPLE_METHODS, example_spec, write_module_method
from tests.support.runs.small_pretrainings import initial_state, noise_views
from tests.support.tiers import soak_except

pytestmark = pytest.mark.usefixtures("outside_checkout", "without_ray", "without_mlflow")

MULTIPLIER = "optimizer.predictor_lr_multiplier"
TIMM = "timm/resnet10t"
WITH_PREDICTOR = {"init": "self.predictor = torch.nn.Linear(4, 4)", "loss": "z = self.predictor(z)"}
OPAQUE = "self.seed = getattr(spec, 'seed')"  # only executing such a class tells what it reads
CLASS_VALUES = {
    "model.projector": [8, 8],
    "model.projector_norm": False,
    "model.output_norm": True,
    "model.head_bias": True,
    "model.predictor": [8, 16],
    "model.predictor_norm": False,
    "model.predictor_start": "identity",
    "model.target_start": "random",
    "objective.tau_base": 0.5,
    "objective.tau_schedule": "constant",
    "objective.predictor_fit": "least_squares",
    "optimizer.projector_lr_multiplier": 2,
    MULTIPLIER: 10,
}


def write_class(decorator: str = "", **lines: str) -> str:
    """Write a method class that builds its own head, with these arguments of `@method`."""
    path = write_module_method(Path(), **lines)
    path.write_text(path.read_text().replace("@method()", f"@method({decorator})"))
    return path.name


def expand(*methods: str, **options: Any) -> TableSpec:
    (table_spec,) = Study(method=list(methods), **options).resolved.table_specs
    return table_spec


def list_keys(table_spec: TableSpec, row: str) -> list[str]:
    """Return the keys of the pretraining runs of a row."""
    return [one.encoder_key for one in table_spec.cell_seeds if table_spec.find_cell(one.cell_id).row == row]


def read_legend(study: Study) -> list[str]:
    (table,) = study.report().tables.values()
    return list(table.layout.legend)


# Method classes


@pytest.mark.parametrize("source", ["override", "recipe"])
def test_the_multiplier_scales_the_step_of_a_class_with_its_own_predictor(source: str) -> None:
    steps = {}
    for multiplier in (1, 10):
        values = {MULTIPLIER: multiplier, "schedule.warmup_epochs": 0}
        method = write_class(f"recipe={values}" if source == "recipe" else "", **WITH_PREDICTOR)
        spec = expand(method, set=values if source == "override" else {}).cell_seeds[0].pretraining
        assert spec is not None
        spec = replace(spec, schedule=replace(spec.schedule, batch_size=8, bn_batch_size=8))
        state = initial_state(spec, method_file=Path(method))
        biases = [state.method.get_parameter(f"{part}.bias") for part in ("head", "predictor")]
        before = torch.stack(biases).detach()
        train_step(state, [noise_views(8)])
        steps[multiplier] = torch.stack(biases).detach() - before
    assert steps[1].abs().min() > 0
    torch.testing.assert_close(steps[10], steps[1] * torch.tensor([[1], [10]]))


@pytest.mark.parametrize("setting", sorted(CLASS_SETTINGS))
def test_a_setting_that_a_class_never_reads_is_refused(setting: str) -> None:
    method = write_class('predictor=True, target="ema"')
    with raises_naming(ConfigError, "--set", setting, "Mine"):
        expand(method, set={setting: CLASS_VALUES[setting]})


def test_a_part_with_the_name_of_a_setting_does_not_count_as_reading_it() -> None:
    method = write_class(init="self.projector = torch.nn.Linear(4, 4)", loss="z = self.projector(z)")
    expand(method, set={"projector_lr_multiplier": 2})
    with raises_naming(ConfigError, "--grid", "model.projector"):
        expand(method, grid={"projector": [[8, 8], [4, 4]]})


@pytest.mark.parametrize(
    "init",
    ["self.widths = spec.model.projector", "model = spec.model; model.projector", "vars(spec.model)", "import mylab"],
)
def test_a_class_that_may_read_a_setting_gets_it(init: str) -> None:
    spec = expand(write_class(init=init), set={"projector": [8, 8]}).cell_seeds[0].pretraining
    assert spec is not None
    assert spec.model.projector == (8, 8)


def test_a_subclass_of_siamese_has_the_settings_of_byols_networks() -> None:
    header = "from harness.methods import Siamese, method\n@method(predictor=True, target='ema')\n"
    Path("mine.py").write_text(f"{header}class Mine(Siamese): ...")
    settings = {"tau": 0.5, "tau_schedule": "constant", "target_start": "random", "head_bias": True, MULTIPLIER: 2}
    spec = expand("mine.py", set=settings).cells[0].pretraining
    assert spec is not None
    assert (spec.objective.tau_schedule, spec.model.target_start) == ("constant", "random")


def test_a_parameter_that_a_loss_function_never_uses_is_refused() -> None:
    header = "from harness.methods import method\n@method(predictor=False, target='online')\n"
    Path("mine.py").write_text(
        f"{header}def mine(batch, used: float = 1, spare: float = 1): return used * batch.projections[0].sum()"
    )
    expand("mine.py", set={"used": 2})
    with raises_naming(ConfigError, "objective.settings.spare"):
        expand("mine.py", set={"spare": 2})


@pytest.mark.parametrize(
    "recipe",
    [
        {MULTIPLIER: 10},
        {"model.head_bias": True},
        {"optimizer.clip_lr": True, "optimizer.name": "sgd", "optimizer.base_lr": 0.1},
        {"model.residual_scale": 0.0, "model.encoder": TIMM},
    ],
)
def test_a_value_without_effect_in_the_recipe_of_a_method_is_refused(recipe: dict[str, Any]) -> None:
    with raises_naming(ConfigError, "mine.py:4", next(iter(recipe))):
        expand(write_class(f"recipe={recipe}"))


def test_a_recipe_may_describe_a_class_or_depend_on_overrides() -> None:
    def resolve(decorator: str, **overrides: Any) -> PretrainSpec:
        spec = expand(write_class(decorator), set=overrides).cell_seeds[0].pretraining
        assert spec is not None
        return spec

    described = {"model.projector": (64, 16), "model.residual_scale": 0.0}
    assert resolve(f"recipe={described}", encoder=TIMM).model.projector == (8, 4)  # scaled by the profile
    constant = {"objective.tau_schedule": "constant"}
    assert resolve(f"target='ema', recipe={constant}").objective.tau_schedule == "constant"
    clipped = {"optimizer.clip_lr": True, "optimizer.name": "sgd", "optimizer.base_lr": 0.1}
    assert resolve(f"recipe={clipped}", optimizer="lars", lr=0.1, trust_coefficient=0.01).optimizer.clip_lr


def test_the_multiplier_of_a_recipe_file_keeps_the_key_of_a_class_without_a_predictor() -> None:
    Path("fast.yaml").write_text("extends: byol_r50_300ep\noptimizer: {predictor_lr_multiplier: 10}")
    (table_spec,) = Study("fast.yaml", method=["moco", "simsiam"]).resolved.table_specs
    assert list_keys(table_spec, "moco") == list_keys(expand("moco"), "moco")
    assert list_keys(table_spec, "simsiam") != list_keys(expand("simsiam"), "simsiam")


@pytest.mark.parametrize("name", soak_except(["dino", "moco"], "moco"))
def test_reading_an_example_and_executing_it_find_the_same_unused_settings(name: str, runs: RunsFolder) -> None:
    """Only the source of a direct subclass of `Method` shows which settings it reads."""
    file = EXAMPLE_METHODS[name]
    assert find_unused_settings(example_spec(name), file, runs, CLASS_SETTINGS) == set(read_method(file).unused)


@pytest.mark.parametrize(
    ("method", "values"),
    [
        ("mine.py", {"model.head_bias": True}),
        ("mine.py", {"model.init": "torchvision", "model.encoder": TIMM}),
        ("simsiam", {MULTIPLIER: 10, "predict": False}),
    ],
)
def test_the_method_check_refuses_a_setting_that_the_source_does_not_rule_out(
    method: str, values: dict[str, Any]
) -> None:
    write_class(init=OPAQUE)
    study = Study(method=method, set=values)
    with raises_naming(ConfigError, "--set", next(iter(values))):
        study.check()


@pytest.mark.parametrize("name", soak_except(EXAMPLE_METHODS, "moco"))
def test_the_example_methods_accept_a_timm_encoder(name: str) -> None:
    assert Study(method=name, set={"encoder": TIMM}).check().plan.missing


def test_the_method_check_accepts_a_late_read_and_only_warns_in_a_comparison(
    capsys: pytest.CaptureFixture[str],
) -> None:
    late = "self.spec.objective.tau_base if step > 0.9 * total else None"
    method = write_class('target="ema"', init=f"self.spec = spec; {OPAQUE}", after=late)
    Study(method=[method, "byol"], set={"tau": 0.5, "head_bias": True, "init": "torchvision"}).check()
    (warning,) = (line for line in capsys.readouterr().err.splitlines() if mentions(line, "Mine"))
    assert mentions(warning, "model.head_bias")


# Comparisons


@pytest.mark.parametrize(
    ("having", "lacking", "setting", "values"),
    [
        ("byol", "moco", "model.head_bias", [True, False]),
        ("byol", "moco", MULTIPLIER, [2, 10]),
        ("byol", "lejepa", "objective.tau_schedule", ["constant", "cosine"]),
        ("byol", "moco", "objective.predictor_fit", ["least_squares", "learned"]),
        ("byol", "simsiam", "optimizer.trust_coefficient", [0.01, 0.02]),
        ("byol", "simclr", "objective.normalization", ["layer", "none"]),
        ("byol", "raft", "objective.normalization", ["layer", "none"]),
        ("byol", "supervised_r50", "data.views.second.solarize_prob", [0.5, 1.0]),
        ("dino", "byol", "data.views.further.local.count", [2, 4]),
    ],
)
def test_a_method_that_lacks_a_setting_keeps_its_one_run(
    having: str, lacking: str, setting: str, values: list[Any]
) -> None:
    usual = list_keys(expand(having, lacking), lacking)
    assert list_keys(expand(having, lacking, set={setting: values[0]}), lacking) == usual
    swept = expand(having, lacking, grid={setting: values})
    assert list_keys(swept, lacking) == usual
    assert len(set(list_keys(swept, having))) == 2
    assert swept.find_cell(lacking).labels.columns[setting] is None
    with raises_naming(ConfigError, "--grid", setting):
        expand(lacking, grid={setting: values})


@pytest.mark.parametrize(("setting", "changed"), [("model.residual_scale", 0), ("model.arguments.drop_rate", 1)])
def test_a_setting_of_one_encoder_leaves_the_other_unchanged(setting: str, changed: int) -> None:
    grid = {"encoder": ["resnet_tiny", TIMM]}
    usual = list_keys(expand("byol", grid=grid), "byol")
    keys = list_keys(expand("byol", grid=grid, set={setting: 0.5}), "byol")
    assert [place for place in range(2) if keys[place] != usual[place]] == [changed]


def test_group_norm_is_refused_for_supervised_training_of_a_timm_encoder() -> None:
    expand("supervised_r50", set={"norm": "group"})
    with raises_naming(ConfigError, "model.norm"):
        expand("supervised_r50", set={"norm": "group", "encoder": TIMM})


def test_the_table_names_the_method_that_lacks_a_setting() -> None:
    legend = read_legend(Study(method=["byol", "moco"], set={"head_bias": True}, name="mine"))
    (line,) = (line for line in legend if mentions(line, "Head bias"))
    assert mentions(line, "MoCo")
    assert not mentions(line, "BYOL")


# Evaluations

UNAUGMENTED = {"evaluate.augment": False}
WITH_VIEW = {"evaluate.data.view": "remove_color_jitter.first"}


@pytest.mark.parametrize(
    ("evaluation", "others", "setting", "value"),
    [
        ("linear", UNAUGMENTED, "evaluate.data.crop_scale", [0.5, 1]),
        ("linear", UNAUGMENTED, "evaluate.data.flip_prob", 0.3),
        ("linear", UNAUGMENTED, "evaluate.data.view", "byol.first"),
        ("linear", WITH_VIEW, "evaluate.data.view.brightness", 0.1),
        ("linear", WITH_VIEW | {"evaluate.data.flip_prob": 0.1}, "evaluate.data.view.flip_prob", 0.3),
        (["knn", "linear"], UNAUGMENTED, "evaluate.data.flip_prob", 0.3),
        ("knn", {"evaluate.neighbours": 1}, "evaluate.temperature", 0.5),
    ],
)
def test_an_evaluation_setting_without_effect_is_refused(
    evaluation: str | list[str], others: dict[str, Any], setting: str, value: object
) -> None:
    expand("byol", evaluate=evaluation, set=others)
    with raises_naming(ConfigError, "--set", setting):
        expand("byol", evaluate=evaluation, set=others | {setting: value})


def test_an_evaluation_setting_needs_only_one_run_that_it_affects() -> None:
    expand("byol", evaluate=["linear", "finetune"], set=UNAUGMENTED | {"evaluate.data.flip_prob": 0.3})
    expand("byol", evaluate=["knn", "linear"], set=WITH_VIEW | {"evaluate.data.view.grayscale_prob": 0.5})
    expand("byol", set={"evaluate.epochs": 20, "evaluate.data.image_size": "encoder"})  # as without them
    swept = expand("byol", grid={"evaluate.augment": [True, False], "evaluate.data.flip_prob": [0.1, 0.3]})
    assert len(list_keys(swept, "byol")) == 3


def test_a_grid_may_vary_only_the_second_evaluation() -> None:
    swept = expand("byol", evaluate=["linear", "knn"], grid={"evaluate.neighbours": [3, 5]})
    knn = [one.evaluation for one in swept.cell_seeds if one.pretraining and one.evaluation.kind == "knn"]
    assert [vars(spec)["neighbours"] for spec in knn] == [(3,), (5,)]


@pytest.mark.parametrize(
    ("values", "crop", "flip"),
    [
        ({"evaluate.data.view": "byol.first"}, (0.4, 1.0), 0.0),  # the profile's, as without a view
        ({"evaluate.data.view": "moco.first"}, (0.4, 1.0), 0.0),  # the profile scales every built-in preset
        ({"evaluate.data.view": "moco.first", "dataset": "cifar10"}, (0.2, 1.0), 0.5),
        ({"evaluate.data.view": "mine.yaml.first"}, (0.7, 0.9), 0.5),
        ({"evaluate.data.view": "mine.yaml.first", "evaluate.data.flip_prob": 0.1}, (0.7, 0.9), 0.1),
        ({"evaluate.data.view": "byol.first", "evaluate.data.view.crop_scale": [0.6, 1]}, (0.6, 1.0), 0.0),
    ],
)
def test_a_probe_uses_the_crop_and_flip_of_its_view(
    values: dict[str, Any], crop: tuple[float, float], flip: float
) -> None:
    Path("mine.yaml").write_text("extends: byol\nfirst: {crop_scale: [0.7, 0.9], flip_prob: 0.5}")
    data = expand("byol", set=values).cell_seeds[0].evaluation.data
    assert (data.crop_scale, data.flip_prob) == (crop, flip)
