"""Test that short names, synonyms and other programs' spellings give the same runs as our full names."""

import json
import os
import shlex
from pathlib import Path

import pytest
import torch

import harness
from harness.cli import main, parse_arguments
from harness.commands.grammar import resolve_arguments
from harness.config.find_methods import list_methods
from harness.config.saving import save_experiment
from harness.config.settings.scope import list_pretraining_names
from harness.config.yaml_document import read_yaml
from harness.core.errors import ConfigError
from harness.models.resnet import ResNet
from harness.specs.pretraining import PretrainSpec
from harness.study.resolved import ResolvedStudy
from harness.study.study import Study
from tests.support.messages import mentions, raises_naming

BYOL = "byol_r50_300ep"
PLAN_OPTIONS = ("command", "command_line", "json", "yaml", "runs", "details", "gpu", "gpus")


@pytest.fixture(autouse=True)
def in_own_checkout(own_checkout: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(own_checkout)


def select(command: str) -> ResolvedStudy:
    arguments = vars(parse_arguments(["plan", *shlex.split(command)]))
    return resolve_arguments({name: value for name, value in arguments.items() if name not in PLAN_OPTIONS})


def list_keys(study: Study | ResolvedStudy) -> set[str]:
    (table,) = (study.resolved if isinstance(study, Study) else study).table_specs
    return set(table.runs())


def find_pretraining(command: str) -> PretrainSpec:
    spec = select(command).table_specs[0].cell_seeds[0].pretraining
    assert spec is not None
    return spec


@pytest.mark.slow
@pytest.mark.parametrize(
    ("short", "full"),
    [
        ("byol --grid tau=0,0.9,0.99,1", f"{BYOL} --grid objective.tau_base=0,0.9,0.99,1"),
        ("byol simclr --grid batch_size=32,512", f"{BYOL} --method simclr --grid schedule.batch_size=32,512"),
        ("byol --grid augmentations=byol,crop_only", f"{BYOL} --grid data.views=byol,crop_only"),
        (
            "byol --set tau=0 --grid predictor_lr_multiplier=1,10",
            f"{BYOL} --set objective.target=stop_gradient --grid optimizer.predictor_lr_multiplier=1,10",
        ),
        (
            "byol --grid beta=0,1 --grid alpha=0.1,0.3 --evaluate linear --evaluate knn",
            f"{BYOL} --grid objective.beta=0,1 --grid objective.temperature=0.1,0.3 --evaluate linear_imagenet "
            "--evaluate knn_imagenet",
        ),
        ("byol --over lr=log:0.1:1 --trials 2", f"{BYOL} --over optimizer.base_lr=log:0.1:1 --trials 2"),
        ("simclr --set momentum=0.8", "simclr_r50_300ep --set optimizer.momentum=0.8"),
        ("byol --set evaluate.lr=0.1", f"{BYOL} --set evaluate.learning_rates=[0.1]"),
        (
            "byol --optimizer adamw --lr 1e-3 --weight-decay=0.1",
            f"{BYOL} --set optimizer.name=adamw --set optimizer.base_lr=0.001 --set optimizer.weight_decay=0.1",
        ),
        (
            "--seed 4 max_epochs=2 BYOL --backbone resnet18 --precision 16-mixed",
            f"{BYOL} --first-seed 4 --set schedule.epochs=2 --set model.encoder=resnet18 --set precision=float16",
        ),
        ("byol --knn --evaluate.k 5", f"{BYOL} --evaluate knn --set evaluate.neighbours=5"),
        ("dino --count 2", "dino --set data.views.further.local.count=2"),
        ("method=simclr seed=4 evaluate=knn ++batch-size=32", "simclr --first-seed 4 --knn --set batch_size=32"),
        ("raft --cross-model -10", f"{BYOL} --set objective.name=align --set objective.cross_model=-10"),
        ("byol lr=0.1,0.3 --epochs 2,3", f"{BYOL} --grid optimizer.base_lr=0.1,0.3 --grid schedule.epochs=2,3"),
        ("-m method=byol,simclr evaluate=linear,knn seed=4,5", "byol simclr --linear --knn --first-seed 4 --seeds 2"),
        ("byol lr=log:0.01:1:3", f"{BYOL} --grid optimizer.base_lr=0.01,0.1,1"),
        ("tau=0.9,0.99", f"{BYOL} --grid objective.tau_base=0.9,0.99"),
        ("--over lr=log:0.1:1 --trials 2", f"{BYOL} --over optimizer.base_lr=log:0.1:1 --trials 2"),
        ("byol projector=[64,8]", f"{BYOL} --set model.projector=64,8"),
        ("byol projector=[64,8],[64,16]", f"{BYOL} --grid model.projector=[64,8],[64,16]"),
        ("byol evaluate.lr=[0.1],[0.3]", f"{BYOL} --grid evaluate.learning_rates=0.1,0.3"),
        ("moco temperature=0.1", "--method moco --set objective.settings.temperature=0.1"),
        (
            "byol --grid hue=0,0.2",
            f"{BYOL} --paired data.views.first.hue=0,0.2 --paired data.views.second.hue=0,0.2",
        ),
    ],
)
def test_a_short_command_has_the_run_keys_of_the_full_one(short: str, full: str) -> None:
    assert list_keys(select(short)) == list_keys(select(full)) != list_keys(select(BYOL))


@pytest.mark.slow
def test_python_and_experiment_files_accept_the_same_names() -> None:
    expected = list_keys(select(f"{BYOL} --set schedule.epochs=3 --grid objective.tau_base=0.5,0.9"))
    assert list_keys(Study("byol", set={"epochs": 3}, grid={"tau": [0.5, 0.9]})) == expected
    assert list_keys(Study(harness.experiment("byol", set={"epochs": 3}, grid={"tau": [0.5, 0.9]}))) == expected
    Path("mine.yaml").write_text("methods: [byol]\nevaluate: linear\nset: {epochs: 3}\ngrid: {tau: [0.5, 0.9]}\n")
    assert list_keys(select("--config mine.yaml")) == expected


@pytest.mark.parametrize("key", ["extends", "method"])
def test_a_recipe_can_name_the_method_that_it_changes(key: str) -> None:
    Path("mine.yaml").write_text(f"{key}: simclr\nepochs: 3\n")
    assert list_keys(select("mine.yaml")) == list_keys(select("simclr_r50_300ep --set schedule.epochs=3"))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("content", "command", "full"),
    [
        ("extends: byol\nhue: 0.3", "byol --augmentations mine.yaml", "byol hue=0.3"),
        ("extends: simclr\nhue: 0.3", "byol --augmentations mine.yaml", "byol augmentations=simclr hue=0.3"),
        ("extends: knn\nk: 5", "byol --evaluate mine.yaml", "byol --knn evaluate.k=5"),
        ("extends: simclr\nepochs: 3", "mine.yaml", "simclr epochs=3"),
        ("method: raft\nepochs: 3", "mine.yaml", "raft epochs=3"),
        ("recipe: simclr", "mine.yaml", "simclr"),
    ],
)
def test_a_short_name_means_a_file_of_the_right_kind_also_after_saving(content: str, command: str, full: str) -> None:
    Path("mine.yaml").write_text(content)
    study = select(f"{command} --name saved")
    save_experiment(study.experiments["saved"], study.table_specs[0])
    assert list_keys(study) == list_keys(select("saved")) == list_keys(select(full))


def test_an_augmentation_setting_of_a_cell_changes_the_views_of_its_grid() -> None:
    Path("mine.yaml").write_text("cells: [{id: a, set: {hue: 0.3}, grid: {augmentations: [simclr]}}]")
    assert find_pretraining("mine.yaml") == find_pretraining("byol augmentations=simclr hue=0.3")


@pytest.mark.parametrize(
    ("content", "names"),
    [
        ("extends: byol\noptimizer.base_lr: 1\noptimizer: {base_lr: 2}", ["mine.yaml:3", "optimizer.base_lr"]),
        ("extends: byol\nevaluate.epochs: 3", ["mine.yaml:2", "recipe: mine.yaml"]),
        ("extends: byol\ngrid: {lr: [1, 2]}", ["mine.yaml:2", "recipe: mine.yaml"]),
        ("extends: byol\nmethod: simclr", ["mine.yaml:2", "extends: simclr"]),
        ("extends: byol\nmethod: moco", ["mine.yaml:2", "harness run moco mine.yaml"]),
        ("method: byol\nmethod_kwargs: {proj_output_dim: 256}", ["mine.yaml", "docs/coming-from.md"]),
        ("extends: dino", ["harness run dino mine.yaml"]),
    ],
)
def test_a_recipe_error_suggests_the_correct_form(content: str, names: list[str]) -> None:
    Path("mine.yaml").write_text(content)
    with raises_naming(ConfigError, *names):
        select("mine.yaml")


@pytest.mark.parametrize(("text", "value"), [("010", 10), ("[064, -010, 0]", [64, -10, 0]), ("run-010", "run-010")])
def test_a_leading_zero_does_not_mean_octal(text: str, value: object) -> None:
    assert parse_arguments(["plan", "byol", "--set", f"epochs={text}"]).set == {"epochs": value}
    Path("mine.yaml").write_text(f"epochs: {text}")
    assert read_yaml(Path("mine.yaml")).data == {"epochs": value}


@pytest.mark.parametrize("text", ["Ours (k=4)", r"$\lambda=25$"])
def test_a_label_can_contain_an_equals_sign(text: str) -> None:
    for label in (text, f"vicreg={text}"):
        assert parse_arguments(["plan", "--method", "vicreg", "--label", label]).labels == {"vicreg": text}


def test_help_is_not_a_setting() -> None:
    with pytest.raises(SystemExit) as end:
        parse_arguments(["run", "--help", "byol"])
    assert end.value.code == 0


def test_a_number_names_a_table_where_it_cannot_be_a_second_value() -> None:
    with raises_naming(ConfigError, "table3"):
        parse_arguments(["plan", "--seeds", "1", "3", "7"])
    assert parse_arguments(["plan", "3", "--runs", "7", "--seeds", "1", "5b"]).targets == ["3", "7", "5b"]


def test_the_id_of_a_cell_can_use_a_short_name() -> None:
    Path("mine.yaml").write_text('cells:\n  - {id: "lr_{lr}", grid: {lr: [0.1, 0.2]}, evaluate: {batch_size: 64}}\n')
    (table,) = Study("mine.yaml", profile="imagenet").resolved.table_specs
    assert table.cell_ids == ("lr_0.1", "lr_0.2")
    assert [one.settings["optimizer.base_lr"] for one in table.cell_seeds] == [0.1, 0.2]
    assert table.cell_seeds[0].settings["evaluate.batch_size"] == 64


@pytest.mark.parametrize("order", ["hue=0.3 second.hue=0.05", "second.hue=0.05 hue=0.3"])
def test_the_value_for_one_view_wins_over_the_value_for_both(order: str) -> None:
    views = find_pretraining(f"dino {order}").data.views
    assert (views.first.hue, views.second.hue, views.further["local"].hue) == (0.3, 0.05, 0.3)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("command", "names"),
    [
        ("byol momentum=0.9", ["optimizer.momentum", "objective.tau_base"]),
        ("simclr target=ema momentum=0.9", ["optimizer.momentum", "objective.tau_base"]),
        ("raft beta=1", ["objective.beta", "objective.cross_model"]),
        ("byol raft --grid alpha=1,2", ["objective.temperature", "objective.cross_model"]),
        ("raft1 beta=1", ["objective.beta", "objective.cross_model"]),
        ("moco simclr temperature=0.1", ["objective.temperature", "objective.settings.temperature"]),
        ("byol predictor=false", ["objective.predictor", "model.predictor"]),
        ("byol lr=1 base_lr=2", ["optimizer.base_lr"]),
        ("byol weight_decy=1", ["optimizer.weight_decay"]),
        ("byol --proj-dim 128", ["model.projector"]),
        ("byol --knn neighbours=5", ["evaluate.neighbours"]),
        ("byol color_jitter_prob=0 hue=0.3", ["data.views.hue"]),
        ("byol --profle imagenet", ["--profile"]),
        ("byol --resume last.ckpt", ["--weights"]),
        ("byol --set augmentations=crop,flip", ["crop_and_flip_only"]),
        ("byol --grid warmup_epochs=1 3", ["table3"]),
        ("byol --seeds 1 2 3", ["table2"]),
        ("byol warmup_epochs=1 3", ["table3"]),
        ("byol --epochs", ["--epochs VALUE"]),
        ("byol --set lr=0.1,0.2", ["--grid optimizer.base_lr=0.1,0.2"]),
        ("byol projector=256,64", ["projector=[256,64]", "projector=[256,64],[...]"]),
        ("byol --grid mean=0.5,0.5,0.5", ["mean=[0.5,0.5,0.5]"]),
        ("dino --local.crop_scale 0.1,0.3", ["local.crop_scale=[0.1,0.3]"]),
        ("byol evaluate.lr=0.1,0.3", ["evaluate.lr=[0.1,0.3]"]),
        ("byol seed=1,5", ["--first-seed"]),
        ("byol --grid seed=0,1,2", ["--seeds", "--first-seed"]),
        ("--config-name byol.yaml", ["docs/coming-from.md"]),
        ("dino --temperature 0.2", ["teacher_temperature"]),
        ("byl", ["byol"]),
    ],
)
def test_an_ambiguous_or_unknown_name_is_rejected_with_suggestions(command: str, names: list[str]) -> None:
    with raises_naming(ConfigError, *names):
        select(command)


@pytest.mark.parametrize(
    "command", ["plan byol --workers 3", "plan byol --optimizer.foo 3", "evaluate a.pt --workers 3", "run --quiet byol"]
)
def test_an_unknown_option_is_not_blamed_on_set(command: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(command.split()) == 2
    error = capsys.readouterr().err
    assert mentions(error, command.split()[-2])
    assert "--set" not in error


@pytest.mark.slow
@pytest.mark.parametrize(
    ("short", "full"),
    [("table5b --seeds 1", "run table5b --seeds 1"), ("5b", "run 5b"), ("sweep epochs=3", "sweep byol epochs=3")],
)
def test_a_command_or_method_can_be_left_out(short: str, full: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert main([*short.split(), "--dry-run"]) == 0
    planned = capsys.readouterr().out
    assert main([*full.split(), "--dry-run"]) == 0
    assert planned == capsys.readouterr().out


def test_a_mistake_after_a_short_name_is_located_in_its_line() -> None:
    Path("mine.yaml").write_text("methods: [byol]\nset:\n  epochs: 3\n  lr: -1\n")
    with raises_naming(ConfigError, "mine.yaml:4", "optimizer.base_lr"):
        Study("mine.yaml")


def test_a_label_can_use_the_short_name_of_a_varied_setting() -> None:
    sweep = harness.experiment("byol", grid={"objective.tau_base": [0.5, 0.9]})
    assert harness.experiment(sweep, labels={"tau": "Decay"}).display.labels == {"objective.tau_base": "Decay"}


@pytest.mark.slow
def test_no_option_shadows_a_pretraining_setting() -> None:
    """Check that `--NAME VALUE` reaches every setting, except those whose names the command itself uses."""
    words = {name.rpartition(".")[2] for name in list_pretraining_names()}
    hidden = {word for word in words if not parse_arguments(["plan", f"--{word.replace('_', '-')}", "1"]).set}
    assert hidden == {"dataset", "encoder", "method", "name"}


def test_the_name_of_a_method_never_means_a_file_in_the_working_folder() -> None:
    for planted in ("dino.py", "examples/methods/dino.py", "examples/methods/planted.py"):
        Path(planted).parent.mkdir(parents=True, exist_ok=True)
        Path(planted).write_text("not a method")
    method = find_pretraining("dino").objective.method
    assert method is not None
    assert method.name == "DINO"
    with raises_naming(ConfigError, "planted"):
        select("planted")


@pytest.mark.slow
def test_all_methods_give_one_table() -> None:
    (table,) = Study(list(list_methods())).resolved.table_specs
    assert table.rows == tuple(list_methods())
    assert {"byol", "simclr", "raft", "barlow_twins", "dino", "moco"} <= set(table.rows)


def test_a_new_experiment_cannot_hide_a_method() -> None:
    with raises_naming(ConfigError, "dino"):
        select("byol --name dino")


def test_the_plan_shows_the_peak_learning_rate(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["pretrain", "byol", "--lr", "0.7", "--batch-size", "64", "trust_coefficient=0.02", "--dry-run"]) == 0
    assert mentions(capsys.readouterr().out, 0.7 * 64 / 256, 0.02)
    assert not list(Path().glob("**/runs/*"))


@pytest.mark.slow
def test_short_names_mean_the_evaluation_for_the_command_evaluate(capsys: pytest.CaptureFixture[str]) -> None:
    torch.save(ResNet("resnet_tiny", 1, "batch").state_dict(), "encoder.pt")
    assert main(["plan", "--encoder", "encoder.pt", "--set", "evaluate.epochs=3", "--json"]) == 0
    (run,) = json.loads(capsys.readouterr().out)["runs"]
    assert main(["eval", "encoder.pt", "--epochs", "3", "--dry-run", "--runs"]) == 0
    assert run["key"] in capsys.readouterr().out


def test_the_option_list_lists_only_for_run() -> None:
    assert parse_arguments(["reproduce", "--list"]) == parse_arguments(["list"])
    assert (
        parse_arguments(["prepare", "imagenet", "--list", "mine=mine.txt"]).command != parse_arguments(["list"]).command
    )


def test_options_for_resources_set_the_variables(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(os, "environ", dict(os.environ))
    site = select("byol --devices 2 --num-workers 3").site
    assert (site.devices, site.threads) == (2, 3)
