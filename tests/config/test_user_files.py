"""Test that a value in a user's recipe or evaluation file means the same as with `--set`."""

import json
from collections.abc import Iterator
from functools import reduce
from pathlib import Path
from types import NoneType
from typing import Any, Literal, get_args, get_origin, get_type_hints

import pytest

from harness.cli import main
from harness.config.expansion.cell import CellSeed
from harness.config.yaml_document import read_yaml
from harness.core.errors import ConfigError
from harness.specs.kinds import find_kinds
from harness.specs.meanings import list_settings
from harness.specs.pretraining import PretrainSpec
from harness.specs.run_key import to_json_value
from harness.study.sharing.packing import pack_definitions
from harness.study.slurm_job import open_job, write_job
from harness.study.study import Study
from harness.tracking.results import Results
from harness.tracking.results_file import write_results_file
from tests.support import CHECKOUT, GOLDEN_FOLDER
from tests.support.foreign_encoders import write_python_encoder
from tests.support.messages import mentions, raises_naming
from tests.support.sweeps import declare
from tests.support.tiers import soak_except

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("without_ray", "without_mlflow")]
Capture = pytest.CaptureFixture[str]
BYOL = "byol_r50_300ep"
COMPLETE = (CHECKOUT / "experiments" / "recipes" / f"{BYOL}.yaml").read_text()
CIFAR = "dataset: cifar10\nimage_size: 32\n"


@pytest.fixture(autouse=True)
def in_own_checkout(own_checkout: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(own_checkout)


def write(name: str, text: str, extends: str = BYOL) -> str:
    Path(name).write_text(f"extends: {extends}\n{text}" if extends else text)
    return name


def expand(*targets: str, **options: Any) -> dict[str, Any]:
    (table,) = Study(targets, seeds=1, **options).resolved.table_specs
    return {cell_seed.cell_id: cell_seed for cell_seed in table.cell_seeds}


def first(*targets: str, **options: Any) -> Any:
    return next(iter(expand(*targets, **options).values()))


def read_notes(*targets: str, **options: Any) -> str:
    return "\n".join(Study(targets, **options).plan().notes)


# Every setting

EVALUATIONS = {
    read_yaml(file).data["kind"]: file.stem
    for file in sorted((CHECKOUT / "experiments" / "evaluations").glob("*.yaml"), reverse=True)
}
NEGATIVES = {"objective.beta": 0.5, "objective.temperature": 0.2}
NORMALISATION = {"data.mean": [0.5, 0.5, 0.5], "data.std": [0.25, 0.25, 0.25]}
WEIGHTS = {"model.weights": str(GOLDEN_FOLDER / "checkpoints" / "byol_tiny_checkpoint.pkl")}
VIEW = dict(read_yaml(CHECKOUT / "experiments" / "views" / "byol.yaml").data["first"])
# The settings whose value does not follow from their type, or needs others.
EXAMPLES: dict[str, dict[str, Any]] = {
    "data.dataset": {"data.dataset": "cifar10"},
    "data.mean": NORMALISATION,
    "data.std": NORMALISATION,
    "data.views.first.magnitude": {"data.views.first.magnitude": 5, "data.views.first.operations": 1},
    "data.views.second.magnitude": {"data.views.second.magnitude": 5, "data.views.second.operations": 1},
    "data.views.further": {"data.views.further": {"small": VIEW | {"count": 2, "size": 0.5}}},
    "model.encoder": {"model.encoder": "resnet18_cifar"},
    "model.predictor": {"model.predictor": [48, 16]},
    "model.predictor_start": {"model.predictor_start": "identity", "model.predictor": [16]},
    "model.weights": WEIGHTS,
    "optimizer.nesterov": {"optimizer.nesterov": False, "optimizer.name": "sgd", "optimizer.base_lr": 0.1},
    "model.calibrate_norms": {"model.calibrate_norms": False} | WEIGHTS,
    "model.arguments": {"model.arguments": {"drop_rate": 0.1}, "model.encoder": "timm/resnet10t"},
    "objective.name": {"objective.name": "align", "objective.cross_model": -1},
    "objective.cross_model": {"objective.name": "align", "objective.cross_model": -1},
    "objective.beta": NEGATIVES,
    "objective.temperature": NEGATIVES,
    "objective.scaled": {"objective.scaled": False} | NEGATIVES,
    "objective.label_smoothing": {
        "objective.label_smoothing": 0.2,
        "objective.name": "supervised",
        "data.views": "crop_only",
    },
    "objective.settings": {"objective.settings.queue": 256},
    "optimizer.name": {"optimizer.name": "adamw", "optimizer.base_lr": 1e-5},
    "optimizer.no_decay": {"optimizer.no_decay": []},
    "schedule.bn_batch_size": {"schedule.bn_batch_size": 32},
    "evaluate.data.dataset": {},  # our file's own dataset, which the profile would replace
    "evaluate.data.train": {"data.train": "train"},
    "evaluate.over_learning_rate": {"over_learning_rate": True, "weight_decays": [0.1]},
    "evaluate.data.view": {"data.view": "byol.second"},
}
WITH_METHOD = {"data.views.further": "dino", "objective.settings": "moco"}


def list_all_settings() -> Iterator[tuple[str, str]]:
    for name in list_settings(PretrainSpec):
        if name != "objective.method":  # only `--method` can name it
            yield "", name
    for kind, config in find_kinds().items():
        for name in list_settings(config):
            yield EVALUATIONS[kind], name


def find_value(spec: object, name: str) -> Any:
    return reduce(getattr, name.split("."), spec)


def choose_values(spec: object, name: str, prefix: str) -> dict[str, Any]:
    """Return another value for a setting than the spec has, with the values that it needs."""
    if name == "steps" and find_value(spec, name) is None:  # fine-tuning counts either steps or epochs
        return {"steps": 3, "epochs": None, "retrain": "train+valid"}
    if name == "crop" and isinstance(find_value(spec, name), int):  # segmentation needs 1 plus a multiple of 16
        return {name: find_value(spec, name) + 16}
    if prefix + name in EXAMPLES:
        return EXAMPLES[prefix + name] or {name: find_value(spec, name).removesuffix("-synthetic")}
    section, _, last = name.rpartition(".")
    hint = get_type_hints(type(find_value(spec, section) if section else spec))[last]
    usual = find_value(spec, name)
    if NoneType in get_args(hint):
        (hint,) = set(get_args(hint)) - {NoneType}
    if get_origin(hint) is Literal:
        return {name: next((option for option in get_args(hint) if option != usual), usual)}
    return {name: 3 if usual is None else change(usual)}


def change(value: Any) -> Any:
    if isinstance(value, tuple):
        return [change(item) for item in value]
    if isinstance(value, bool):
        return not value
    return value + 1 if isinstance(value, int) else 0.5 * value or 1e-5


def nest(values: dict[str, Any]) -> dict[str, Any]:
    nested: dict[str, Any] = {}
    for name, value in values.items():
        *sections, last = name.split(".")
        reduce(lambda inner, section: inner.setdefault(section, {}), sections, nested)[last] = value
    return nested


@pytest.mark.parametrize(("evaluation", "name"), list(list_all_settings()))
def test_every_setting_has_the_same_effect_in_a_file_as_with_set(evaluation: str, name: str) -> None:
    def find_spec(cell_seed: CellSeed) -> Any:
        return cell_seed.evaluation_config if evaluation else cell_seed.encoder

    prefix = "evaluate." if evaluation else ""
    options: dict[str, Any] = {"evaluate": evaluation or "none", "method": WITH_METHOD.get(name), "test": "all"}
    values = choose_values(find_spec(first(BYOL, **options)), name, prefix)
    expected = find_spec(first(BYOL, set={prefix + key: value for key, value in values.items()}, **options))
    Path("mine.yaml").write_text(json.dumps({"extends": evaluation or BYOL} | nest(values)))
    if evaluation:
        found = find_spec(first(BYOL, **options | {"evaluate": "mine.yaml"}))
    else:
        found = find_spec(first("mine.yaml", **options))
    assert found == expected
    if name in values and name not in ("model.weights", "data.view", "data.views.further"):
        assert to_json_value(find_value(found, name)) == values[name]


# Names and values


@pytest.mark.parametrize(
    ("text", "values"),
    [
        ("epochs: 3\nwd: 1e-5", {"schedule.epochs": 3, "optimizer.weight_decay": 0.00001}),
        ("optimizer: adamw\nlr: 1e-3", {"optimizer.name": "adamw", "optimizer.base_lr": 0.001}),
        ("optimizer: {name: sgd, lr: 0.1}", {"optimizer.name": "sgd", "optimizer.base_lr": 0.1}),
        ("data: {views: {hue: 0.3}}", {"data.views.first.hue": 0.3, "data.views.second.hue": 0.3}),
        ("flip_prob: 0.3\naugmentations: crop_only", {"data.views": "crop_only", "data.views.flip_prob": 0.3}),
        ("precision: bf16\nbackbone: {name: resnet18}", {"precision": "bfloat16", "model.encoder": "resnet18"}),
        ("schedule: {batch_size: 64}", {"schedule.batch_size": 64, "schedule.bn_batch_size": 64}),
    ],
)
def test_a_recipe_accepts_the_names_that_set_accepts(text: str, values: dict[str, Any]) -> None:
    assert first(write("mine.yaml", text)).encoder == first(BYOL, set=values).encoder != first(BYOL).encoder


def test_evaluations_and_views_files_accept_these_names_too() -> None:
    write("probe.yaml", "lr: 1e-2\nbatch_size: 32\nflip_prob: 0.25", "linear_imagenet")
    write("views.yaml", "hue: 3e-1\nsecond: {blur_prob: 0.7}", "byol")
    cell_seed = first(write("mine.yaml", "augmentations: views.yaml"), evaluate="probe.yaml")
    probe = cell_seed.evaluation
    views = cell_seed.encoder.data.views
    assert (probe.learning_rates, probe.batch_size, probe.data.flip_prob) == ((0.01,), 32, 0.25)
    assert (views.first.hue, views.second.hue, views.second.blur_prob) == (0.3, 0.3, 0.7)


def test_a_recipe_can_set_the_settings_of_a_method_and_wins_over_its_recipe() -> None:
    spec = first(write("mine.yaml", "temperature: 0.3\nbatch_size: 200"), method="moco").encoder
    assert (spec.objective.settings["temperature"], spec.global_batch_size, spec.optimizer.name) == (0.3, 200, "sgd")


def write_method(recipe: dict[str, Any]) -> str:
    Path("mine.py").write_text(f"@method(recipe={recipe})\nclass Mine:\n    def __init__(self, spec, encoder): ...\n")
    return "mine.py"


def test_the_recipe_of_a_method_accepts_short_names() -> None:
    recipe = {"batch_size": 512, "local.crop_scale": (0.1, 0.2), "augmentations": "dino", "linear.batch_size": 64}
    cell_seed = first(write_method(recipe), profile="imagenet")
    spec = cell_seed.encoder
    assert (spec.global_batch_size, spec.bn_batch_size, cell_seed.evaluation.batch_size) == (512, 512, 64)
    assert spec.data.views.further["local"].crop_scale == (0.1, 0.2)


def test_a_cell_can_name_a_batch_size_alone_and_the_encoder_for_cifar() -> None:
    write("cells.yaml", "cells: [{id: a, set: {batch_size: 1024, encoder: resnet18_cifar, wd: 1e-5}}]", "")
    spec = first("cells.yaml", profile="cifar10").encoder
    assert (spec.global_batch_size, spec.bn_batch_size, spec.model.encoder) == (128, 128, "resnet18_cifar")


def test_a_recipe_can_name_the_file_of_an_encoder(capsys: Capture, monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that only `run` executes the file, and that the saved experiment and its results file need no original."""
    Path("lab").mkdir()
    net = write_python_encoder(Path("lab/net.py"))
    write("lab/recipe.yaml", "backbone: net.py")
    assert main(["plan", "--method", "lab/recipe.yaml"]) == 2
    assert mentions(capsys.readouterr().err, "net.py")
    declare(["run", "lab/recipe.yaml", "--name", "mine"])
    keys = first(BYOL, set={"backbone": str(net)}).keys
    assert first("lab/recipe.yaml").keys == first("mine").keys == keys

    net.write_text(f"{net.read_text()}\nCHANGED = 1\n")
    capsys.readouterr()
    assert first("mine").keys == keys
    assert mentions(capsys.readouterr().err, "net.py")

    write_results_file(Path("results.json"), Results(), [], "commit", pack_definitions(["mine"]))
    monkeypatch.setenv("HARNESS_HOME", "empty")
    assert first("mine", source="results.json").keys == keys


# What the profile scales


def test_the_profile_scales_only_what_a_recipe_inherits() -> None:
    spec = first(write("mine.yaml", "lr: 1.0\ntau: 0.99\nepochs: 1000\nimage_size: 32"), profile="cifar10").encoder
    assert (spec.optimizer.base_lr, spec.objective.tau_base, spec.schedule.epochs) == (1.0, 0.99, 1000)
    assert spec.data.image_size == 32
    assert (spec.data.dataset, spec.model.encoder, spec.global_batch_size) == ("cifar10", "resnet18_cifar", 512)


def test_an_override_wins_over_a_file_and_a_file_over_the_one_it_extends() -> None:
    write("parent.yaml", "epochs: 80\nwarmup_epochs: 30\nbatch_size: 50\nhue: 0.3")
    write("child.yaml", "batch_size: 60\naugmentations: moco", "parent.yaml")
    spec = first("child.yaml", set={"epochs": 40}).encoder
    assert (spec.schedule.epochs, spec.schedule.warmup_epochs, spec.bn_batch_size) == (40, 30, 60)
    assert spec.data.views == first(BYOL, set={"augmentations": "moco"}).encoder.data.views
    with raises_naming(ConfigError, "parent.yaml:3", "--set", "schedule.warmup_epochs", 30, 4):
        first("child.yaml", set={"epochs": 4})


def test_a_run_lists_the_values_of_methods_and_cells_that_it_has_scaled(capsys: Capture) -> None:
    write_method({"model.projector": (2048, 64)})
    write("cells.yaml", "cells: [{id: a, method: mine.py, set: {lr: 0.6}}]", "")
    declare(["run", "cells.yaml"])
    assert mentions(capsys.readouterr().out, "optimizer.base_lr", 0.6, 2.0, "model.projector", 2048)
    declare(["run", "15a", "--set", "epochs=2"])
    assert not mentions(capsys.readouterr().out, "optimizer.base_lr"), "these cells are not the user's"


def test_a_standalone_recipe_is_not_scaled_and_the_command_says_so(capsys: Capture) -> None:
    write("full.yaml", COMPLETE, "")
    assert first("full.yaml").encoder == first(BYOL, profile="imagenet").encoder
    declare(["run", "full.yaml"])
    assert mentions(capsys.readouterr().out, "laptop", "full.yaml", "resnet50", 224, 300)
    assert not mentions(read_notes("full.yaml", profile="imagenet"), "full.yaml")


def test_a_standalone_recipe_can_use_short_names_and_omit_irrelevant_settings() -> None:
    text = (
        "recipe_version: 1\ndataset: digits\nsplit: train\nimage_size: 8\nblur_prob: 0\naugmentations: byol\n"
        "model: {encoder: resnet_tiny, width: 1, norm: batch, projector: [32, 8]}\n"
        "objective: {name: bootstrap, predictor: false, target: online, beta: 1, temperature: 0.5}\n"
        "optimizer: {name: sgd, lr: 1e-1, wd: 0, momentum: 0.9}\nepochs: 2\nwarmup_epochs: 0\nbatch_size: 50\n"
    )
    spec = first(write("full.yaml", text, "")).encoder
    assert (spec.optimizer.base_lr, spec.bn_batch_size, spec.data.views.first.blur_prob) == (0.1, 50, 0)


# The evaluation follows


@pytest.mark.parametrize("source", ["file", "option"])
@pytest.mark.parametrize(
    ("evaluation", "dataset"),
    [
        ("linear", "cifar10"),
        ("logistic", "cifar10"),
        ("transfer_linear", "cifar10"),
        ("linear_places365", "places365-synthetic"),
    ],
)
def test_the_evaluation_takes_the_dataset_and_image_size(evaluation: str, dataset: str, source: str) -> None:
    options: dict[str, Any] = {"set": {"dataset": "cifar10", "image_size": 32}} if source == "option" else {}
    cell_seeds = expand(BYOL if options else write("mine.yaml", CIFAR), evaluate=evaluation, **options)
    evaluated = {(one.evaluation.data.dataset, one.evaluation.data.image_size) for one in cell_seeds.values()}
    assert evaluated == {(dataset, 32)}


def test_the_dataset_of_an_evaluation_can_still_be_chosen() -> None:
    write("mine.yaml", CIFAR)
    write("probe.yaml", "dataset: cifar100", "linear_imagenet")
    for options in ({"evaluate": "probe.yaml"}, {"evaluate_on": "cifar100"}, {"set": {"dataset": "cifar100"}}):
        assert first("mine.yaml", **options).evaluation.data.dataset == "cifar100"


def test_data_does_not_replace_the_own_dataset_of_an_evaluation_for_an_imported_encoder() -> None:
    options = {"encoder": WEIGHTS["model.weights"], "data": "cifar10", "profile": "imagenet"}
    cell_seeds = expand(evaluate=["linear", "linear_places365"], **options)
    assert [one.evaluation.data.dataset for one in cell_seeds.values()] == ["cifar10", "places365"]
    with raises_naming(ConfigError, "cifar10", "--evaluate-on"):
        expand(evaluate="linear_places365", **options)


def test_each_dataset_of_a_grid_is_evaluated_on_itself_also_for_an_imported_encoder() -> None:
    cell_seeds = expand(BYOL, grid={"dataset": ["cifar10", "cifar100"]}, encoder=WEIGHTS["model.weights"])
    assert [one.evaluation.data.dataset for one in cell_seeds.values()] == 2 * ["cifar10"] + 2 * ["cifar100"]


# Comparisons


@pytest.mark.parametrize("profile", soak_except(["laptop", "imagenet"], "laptop"))
@pytest.mark.parametrize("recipe", ["raft", "mine.yaml", "full.yaml"])
def test_a_built_in_table_overrides_the_epochs_and_dataset_of_a_recipe(recipe: str, profile: str) -> None:
    write("mine.yaml", f"{CIFAR}epochs: 7")
    write("full.yaml", COMPLETE, "")
    cell_seeds = expand("1a", method=recipe, profile=profile)
    row, byol = cell_seeds[f"custom.{Path(recipe).stem}"], cell_seeds["byol"]
    assert (row.encoder.schedule.epochs, row.encoder.images) == (byol.encoder.schedule.epochs, byol.encoder.images)
    assert row.evaluation.data.dataset == byol.evaluation.data.dataset
    study = Study("1a", method=recipe, profile=profile)
    (layout,) = study.resolved.layouts.values()
    assert set(layout.notes) & {note.partition(": ")[2] for note in study.plan().notes if "schedule.epochs" in note}


def test_a_table_of_the_paper_ablates_a_recipe_like_byol() -> None:
    write("mine.yaml", "batch_size: 100\nhue: 0.3\nflip_prob: 0.4\nwd: 0.5")
    batches = expand("16", method="mine.yaml")
    assert batches["custom.mine_512"].encoder.schedule == batches["byol_512"].encoder.schedule
    assert batches["custom.mine_512"].encoder.optimizer.weight_decay == 0.5
    views = expand("17", method="mine.yaml")
    for cell, flip_prob in (("baseline", 0.4), ("remove_flip", 0)):
        view = views[f"custom.mine_{cell}"].encoder.data.views.first
        assert (view.hue, view.flip_prob) == (0.3, flip_prob)


def test_another_comparison_warns_if_the_training_lengths_differ() -> None:
    rows = ["simclr", write("mine.yaml", "epochs: 77")]
    assert mentions(read_notes(method=rows), "SimCLR", 40, "mine", 77)
    assert not mentions(read_notes(method=rows, set={"epochs": 5}), "SimCLR")
    assert not mentions(read_notes(method=rows, grid={"epochs": [5, 6]}), "SimCLR")


def test_the_plan_says_if_an_override_replaces_the_value_of_a_cell() -> None:
    assert mentions(read_notes("raft3", set={"epochs": 5}), "schedule.epochs", "rand_baseline_lp")
    assert not mentions(read_notes("5a", set={"epochs": 5}), "schedule.epochs")


@pytest.mark.parametrize(
    ("method", "preset", "warns"), [("dino", "simclr", True), ("dino", "dino", False), ("vicreg", "simclr", False)]
)
def test_a_method_that_loses_its_local_crops_gets_a_warning(method: str, preset: str, warns: bool) -> None:
    assert mentions(read_notes(method, set={"augmentations": preset}), f"augmentations={preset}") == warns


# Values without effect


@pytest.mark.parametrize(
    ("text", "extends", "named"),
    [
        ("temperature: 0.5", BYOL, ["mine.yaml:2", "objective.temperature"]),
        ("objective: {cross_model: -1}", BYOL, ["mine.yaml:2", "objective.cross_model"]),
        ("optimizer: sgd\nlr: 0.1\ntrust_coefficient: 0.01", BYOL, ["mine.yaml:4", "trust_coefficient", "lars"]),
        ("tau: 0.9", "simclr_r50_300ep", ["mine.yaml:2", "objective.tau_base"]),
        ("color_jitter_prob: 0\nhue: 0.3", BYOL, ["mine.yaml:3", "hue"]),
        ("objective: {settings: {queue: 8}}", BYOL, ["mine.yaml:2", "objective.settings.queue"]),
        (COMPLETE.replace("temperature: null", "temperature: 0.5"), "", ["mine.yaml:6", "objective.temperature"]),
        ("augment: false\nflip_prob: 0.3", "linear_imagenet", ["mine.yaml:3", "data.flip_prob"]),
    ],
    ids=["temperature", "cross_model", "trust", "tau", "hue", "method", "complete", "evaluation"],
)
def test_a_value_that_affects_no_run_is_refused(text: str, extends: str, named: list[str]) -> None:
    write("mine.yaml", text, extends)
    is_evaluation = extends.startswith("linear")
    with raises_naming(ConfigError, *named):
        expand(BYOL, evaluate="mine.yaml") if is_evaluation else expand("mine.yaml")


@pytest.mark.parametrize("name", ["knn.v2", "knn.valid", "pretrain"])
def test_an_evaluation_name_that_makes_metric_names_ambiguous_is_refused(name: str) -> None:
    write("mine.yaml", f"evaluation: {name}", "knn_imagenet")
    with raises_naming(ConfigError, "mine.yaml:2", "evaluation", name):
        expand(BYOL, evaluate="mine.yaml")


def test_a_method_and_an_evaluation_refuse_values_that_they_ignore() -> None:
    with raises_naming(ConfigError, "mine.yaml:2", "objective.temperature"):
        expand(write("mine.yaml", "objective: {temperature: 0.5}", "simclr_r50_300ep"), method="vicreg")
    with raises_naming(ConfigError, "--set", "evaluate.data.flip_prob"):
        expand(BYOL, set={"evaluate.augment": False, "evaluate.flip_prob": 0.3})


def test_a_value_that_only_one_of_the_methods_can_apply_is_left_out_for_the_other() -> None:
    write("mine.yaml", "trust_coefficient: 0.002")
    cells = expand("mine.yaml", method=["moco", "vicreg"])
    assert [cells[name].encoder.optimizer.trust_coefficient for name in ("moco", "vicreg")] == [None, 0.002]
    with raises_naming(ConfigError, "mine.yaml:2", "optimizer.trust_coefficient"):
        expand("mine.yaml", method="moco")
    with raises_naming(ConfigError, "head.yaml:2", "model.head_bias"):
        expand(write("head.yaml", "head_bias: true"), method=str(CHECKOUT / "examples/conv4/simclr_variant.py"))


def test_a_value_that_affects_some_run_or_its_own_file_is_accepted() -> None:
    write("warm.yaml", "temperature: 0.5")
    cells = expand("warm.yaml", grid={"beta": [0, 1]})
    assert (cells["beta0"].encoder.objective.temperature, cells["beta1"].encoder.objective.temperature) == (None, 0.5)
    assert first(write("negatives.yaml", "beta: 1"), grid={"temperature": [0.1, 0.2]}).encoder.objective.beta == 1
    write("both.yaml", "beta: 1", "warm.yaml")
    assert first("both.yaml", set={"beta": 0}).keys == first(write("off.yaml", "beta: 0", "both.yaml")).keys


def test_a_standalone_evaluation_may_contain_required_but_inactive_settings() -> None:
    text = Path("experiments/evaluations/linear_imagenet.yaml").read_text()
    probe = first(BYOL, evaluate=write("probe.yaml", f"{text}augment: false", "")).evaluation
    assert (probe.epochs, probe.data.dataset, probe.data.flip_prob) == (80, "digits", 0)


# Saving


def test_a_queued_job_keeps_literal_values() -> None:
    study = Study(write("mine.yaml", "epochs: 1000"))
    with open_job(write_job(study.resolved, study.resolved.site.home)) as queued:
        (table,) = queued.table_specs
    assert table.cell_seeds[0].settings["schedule.epochs"] == 1000


def test_a_new_experiment_keeps_its_literal_values_when_it_is_saved() -> None:
    declare(["run", write("mine.yaml", f"{CIFAR}epochs: 1000"), "--name", "new"])
    assert first("new").keys == first("mine.yaml").keys
