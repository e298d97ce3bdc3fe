"""Test how profiles scale down the paper's settings."""

from collections.abc import Callable

import pytest

from harness.config.expansion.expand import expand_table
from harness.config.find_files import profile_names
from harness.config.settings.profile import Profile
from harness.core.errors import ConfigError
from tests.support import CHECKOUT
from tests.support.messages import raises_naming
from tests.support.pretrainings_by_cell import pretrainings_by_cell
from tests.support.tiers import soak_except

Edit = Callable[[str, str, str], None]
Write = Callable[[str], None]
RECIPES = sorted(path.stem for path in (CHECKOUT / "experiments" / "recipes").glob("*.yaml"))


@pytest.mark.parametrize("profile", ["cifar10", "imagenette", "imagenet100"])
def test_single_gpu_profiles_adapt_the_probe_except_in_raft_tables(profile: str) -> None:
    probe, raft = (expand_table(table, profile, 1, "byol").cell_seeds[0].evaluation for table in ("5b", "raft1"))
    assert (probe.batch_size, min(probe.learning_rates), max(probe.learning_rates)) == (256, 0.1, 100)
    assert (raft.batch_size, raft.learning_rates) == (512, (5e-4,))


def test_the_imagenette_profile_has_the_settings_of_the_release(table: Write) -> None:
    """Check that profile imagenette has the settings of DeepMind's small example, whose README reports 92.3 top-1."""
    table("  - {id: only, recipe: byol_r50_1000ep}\n")
    run = pretrainings_by_cell(expand_table("5b", "imagenette", 1))["only"]
    assert (run.data.dataset, run.data.image_size, run.data.split) == ("imagenette", 128, "train+valid")
    assert (run.model.encoder, run.model.projector) == ("resnet18", (4096, 256))
    assert (run.schedule.epochs, run.schedule.batch_size, run.schedule.bn_batch_size) == (1000, 256, 256)
    assert (run.optimizer.base_lr, run.optimizer.trust_coefficient, run.optimizer.weight_decay) == (2.0, 1e-3, 1e-6)
    assert run.objective.tau_base == 0.996


@pytest.mark.parametrize("recipe", ["byol_r50_300ep", "byol_r50_1000ep"])
def test_the_short_profile_has_the_preset_of_the_release(table: Write, recipe: str) -> None:
    """Check imagenet-short against the release's configs/byol.py for 40 epochs, and against its configs/eval.py."""
    table(f"  - {{id: only, recipe: {recipe}}}\n")
    (cell_seed,) = expand_table("5b", "imagenet-short", 1).cell_seeds
    released = {
        "data.dataset": "imagenet",
        "data.image_size": 224,
        "model.encoder": "resnet50",
        "model.residual_scale": 0.0,
        "model.target_start": "random",
        "objective.tau_base": 0.97,
        "optimizer.base_lr": 0.45,
        "optimizer.weight_decay": 1e-6,
        "schedule.epochs": 40,
        "schedule.warmup_epochs": 10,
        "schedule.batch_size": 4096,
        "schedule.bn_batch_size": 4096,
        "evaluate.learning_rates": [0.2],
        "evaluate.batch_size": 4096,
        "evaluate.epochs": 80,
    }
    assert {name: cell_seed.settings[name] for name in released} == released


def test_the_short_profile_trains_byol_once(table: Write) -> None:
    """Check that the recipes for 300 and 1000 epochs become the same run, although 0.45 * 0.3 / 0.3 is not 0.45."""
    table("  - {id: short, recipe: byol_r50_300ep}\n  - {id: long, recipe: byol_r50_1000ep}\n")
    short, long = expand_table("5b", "imagenet-short", 1).cell_seeds
    assert short.encoder_key == long.encoder_key


def test_a_profile_extends_another() -> None:
    small, usual = (pretrainings_by_cell(expand_table("5b", name, 1))["byol"] for name in ("cpu-evening", "cifar10"))
    assert (small.model.encoder, usual.model.encoder) == ("resnet_tiny", "resnet18_cifar")
    assert small.optimizer.base_lr == usual.optimizer.base_lr == 2.0
    raft = [pretrainings_by_cell(expand_table("raft1", name, 1, "byol"))["byol"] for name in ("cpu-evening", "cifar10")]
    assert [run.schedule.epochs for run in raft] == [10, 300]
    assert [run.data.image_size for run in (small, usual, *raft)] == [32, 32, 32, 96]


def test_a_specific_rule_of_a_base_profile_wins_over_a_general_rule() -> None:
    raft = pretrainings_by_cell(expand_table("raft1", "cpu-evening", 1, "byol"))["byol"]
    assert (raft.global_batch_size, raft.bn_batch_size) == (128, 128)


def test_conversions_of_the_laptop_profile() -> None:
    byol = pretrainings_by_cell(expand_table("5b", "laptop", 1, "byol"))["byol"]
    assert (byol.data.dataset, byol.data.image_size, byol.model.encoder) == ("digits", 16, "resnet_tiny")
    assert byol.data.views.second.crop_scale == (0.4, 1.0)
    assert byol.model.projector == byol.model.predictor == (256, 16)
    assert byol.schedule.batch_size == byol.schedule.bn_batch_size == 128
    assert (byol.schedule.epochs, byol.schedule.warmup_epochs) == (40, 2)
    assert (byol.optimizer.base_lr, byol.optimizer.weight_decay) == (1.0, 1e-4)
    assert (byol.optimizer.trust_coefficient, byol.objective.tau_base) == (
        0.0149,
        0.9515,
    )  # 0.15 / 0.5 / √405 and exp(-1 / √405)
    assert byol.data.is_toy
    assert byol.optimizer.momentum == 0.9, "a setting without a conversion keeps the paper's value"


@pytest.mark.parametrize(
    ("profile", "dataset", "expected"),
    [
        ("laptop", "imagenet", ("digits", 64, "float32")),
        ("laptop", "imagenette", ("imagenette-synthetic", 64, "float32")),
        ("cpu-evening", "imagenet", ("cifar10", 32, "float32")),
        ("imagenet100", "places365", ("imagenet100", 224, "bfloat16")),
        ("imagenette", "pets", ("pets", 128, "bfloat16")),
    ],
)
def test_common_rules_apply_to_evaluations_without_a_profile_section(
    profile: str, dataset: str, expected: tuple[str, int, str], edit: Edit, table: Write
) -> None:
    edit("evaluations/knn_imagenet.yaml", "image_size: encoder", "image_size: 224")
    table(f"  - {{id: only, evaluation: knn_imagenet, evaluate: {{data.dataset: {dataset}}}}}\n")
    assert not any(sections["knn"] for *_, sections in Profile.read(profile).files)
    knn = expand_table("5b", profile, 1, "only").cell_seeds[0].evaluation
    assert (knn.data.dataset, knn.data.image_size, knn.precision) == expected


def test_conversions_preserve_the_ratio_to_the_recipe(table: Write) -> None:
    """Check that a cell that halves its recipe's learning rate also halves the learning rate that a profile sets."""
    table(
        "  - {id: lr, set: {optimizer.base_lr: 0.15}}\n"
        "  - {id: wd, set: {optimizer.weight_decay: 0}}\n"
        "  - {id: tau, set: {objective.tau_base: 0.999}}\n"
        "  - {id: batch, set: {schedule.batch_size: 4096, schedule.bn_batch_size: 256}}\n"
        "  - {id: smallest, set: {schedule.bn_batch_size: 64}}\n"
        "  - {id: heads, set: {model.projector: [2048, 64], model.predictor: [64]}}\n"
    )
    cells = pretrainings_by_cell(expand_table("5b", "laptop"))
    assert cells["lr"].optimizer.base_lr == 0.5
    assert cells["wd"].optimizer.weight_decay == 0.0
    assert cells["tau"].objective.tau_base == 0.99507
    assert (cells["batch"].schedule.batch_size, cells["batch"].schedule.bn_batch_size) == (128, 8)
    assert cells["smallest"].schedule.bn_batch_size == 4, "the value is at least `floor`"
    assert cells["heads"].model.projector == (128, 8)
    assert cells["heads"].model.predictor == (8,)


def test_a_value_of_0_stays_0(table: Write) -> None:
    """Check that a profile keeps a recipe's weight decay of 0.

    If a cell replaces a recipe's 0 by another weight decay, an error is raised, because their ratio is undefined.
    """
    table("  - {id: raft, recipe: raft_r18_300ep, set: {}}\n")
    assert pretrainings_by_cell(expand_table("5b", "laptop"))["raft"].optimizer.weight_decay == 0.0
    table("  - {id: raft, recipe: raft_r18_300ep, set: {optimizer.weight_decay: 1.0e-6}}\n")
    with raises_naming(ConfigError, "laptop.yaml:", "optimizer.weight_decay", 0.0):
        expand_table("5b", "laptop")


def test_recipe_specific_rules_take_precedence(table: Write) -> None:
    table("  - {id: byol, set: {}}\n  - {id: raft, recipe: raft_r18_300ep, set: {optimizer.base_lr: 6.0e-4}}\n")
    cells = pretrainings_by_cell(expand_table("5b", "laptop"))
    assert (cells["byol"].optimizer.base_lr, cells["raft"].optimizer.base_lr) == (1.0, 2e-2)
    assert (cells["raft"].schedule.batch_size, cells["raft"].schedule.epochs) == (64, 40)
    assert cells["raft"].model.projector == (128, 32)
    assert expand_table("raft1", "laptop", 1, "byol").cell_seeds[0].evaluation.learning_rates == (5e-3,)
    assert expand_table("5b", "laptop", 1, "byol").cell_seeds[0].evaluation.learning_rates == (
        100,
        30,
        10,
        3,
        1,
        0.3,
        0.1,
    )


def test_a_conversion_may_apply_to_some_cells_only(edit: Edit, table: Write) -> None:
    """Check that a rule in a profile applies only to cells that meet every part of the rule's condition `when`."""
    table(
        "  - {id: mlp, set: {}}\n"
        "  - {id: linear, set: {model.predictor: [256]}}\n"
        "  - {id: longer, set: {model.predictor: [256], schedule.epochs: 1000}}\n"
    )
    shorter = "{factor: 0.5, floor: 0, when: {model.predictor: [256], schedule.epochs: 300}}"
    edit("profiles/laptop.yaml", "{table: {10: 2, 0: 0}}", shorter)
    cells = pretrainings_by_cell(expand_table("5b", "laptop"))
    assert {name: cell.schedule.warmup_epochs for name, cell in cells.items()} == {"mlp": 10, "linear": 5, "longer": 10}


def test_the_general_rule_is_the_fallback_for_a_recipe_specific_rule(tuned_profile: str) -> None:
    """Check that a profile's rule for all recipes applies if the condition of its rule for one recipe is not met."""
    cells = pretrainings_by_cell(expand_table("raft1", tuned_profile))
    assert {cells[name].objective.tau_base for name in ("byol_np", "raft_np", "byol_prime_np")} == {0.5}
    assert {cells[name].objective.tau_base for name in ("byol", "raft", "byol_lp")} == {0.98}


@pytest.mark.usefixtures("real_laptop_profile")
@pytest.mark.parametrize("profile", profile_names())
def test_no_profile_is_tuned_for_single_rows(profile: str) -> None:
    """Check that all cells of a recipe get the same conversions, so that the rows of a table can be compared.

    One exception is the optimal predictor, which cannot be computed with the usual heads. The other is the share of
    labels for fine-tuning, which distinguishes the columns of a table and not its rows.
    """
    *_, sections = Profile.read(profile).files[0]
    for section, rules in sections.items():
        conditions = {name for rule in rules.values() for name in rule.value.when}
        if section in ("own.finetune_semi", "own.finetune_imagenet"):
            assert conditions <= {"data.train"}
        elif section.startswith(("pretrain", "own.")):
            assert conditions <= {"data.is_toy", "objective.predictor_fit"}


@pytest.mark.slow
@pytest.mark.parametrize("profile", soak_except(profile_names(), "laptop", "cpu-evening"))
@pytest.mark.parametrize("recipe", soak_except(RECIPES, "simclr_r50_1000ep_places365", "supervised_r50"))
def test_every_profile_can_scale_every_recipe(table: Write, recipe: str, profile: str) -> None:
    table(f"  - {{id: only, recipe: {recipe}, set: {{}}}}\n")
    assert pretrainings_by_cell(expand_table("5b", profile))["only"].optimizer.base_lr > 0


def test_null_values_are_not_scaled(table: Write) -> None:
    """Check that profiles leave settings that are null unchanged, such as tau without a moving-average target."""
    table("  - {id: only, set: {objective.target: online, objective.tau_base: null}}\n")
    assert pretrainings_by_cell(expand_table("5b", "laptop"))["only"].objective.tau_base is None


@pytest.mark.parametrize(
    ("table", "profile", "cells"), [("5b", "imagenet", 8), ("5b", "cifar10", 0), ("raft1", "cifar10", 15)]
)
def test_which_cells_are_at_the_paper_s_scale(table: str, profile: str, cells: int) -> None:
    assert sum(cell.at_paper_scale for cell in expand_table(table, profile).compared_cells) == cells


@pytest.mark.parametrize(("table_id", "cell"), [("5b", "byol"), ("2a", "byol_10pct")])
def test_one_variable_replaces_bfloat16(table_id: str, cell: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that HARNESS_PRECISION changes the bfloat16 runs and no others."""
    usual, on_cpu = (expand_table(table_id, name, 1, cell).cell_seeds[0] for name in ("cifar10", "laptop"))
    monkeypatch.setenv("HARNESS_PRECISION", "float16")
    half = expand_table(table_id, "cifar10", 1, cell).cell_seeds[0]
    assert {spec.precision for spec in (half.encoder, *(half.candidates or [half.evaluation]))} == {"float16"}
    assert half.encoder_key != usual.encoder_key
    assert expand_table(table_id, "laptop", 1, cell).cell_seeds[0].evaluation_key == on_cpu.evaluation_key
    monkeypatch.setenv("HARNESS_PRECISION", "fp16")
    with raises_naming(ConfigError, "HARNESS_PRECISION=fp16", "bfloat16", "float16", "float32"):
        expand_table(table_id, "cifar10", 1, cell)


@pytest.mark.parametrize(("profile", "floor"), [("laptop", 16), ("cifar10", 64)])
def test_batch_statistics_follow_a_batch_size_at_its_floor(table: Write, profile: str, floor: int) -> None:
    table("  - {id: only, set: {schedule.batch_size: 384}}\n")
    schedule = pretrainings_by_cell(expand_table("5b", profile, 1))["only"].schedule
    assert (schedule.batch_size, schedule.bn_batch_size) == (floor, floor)


def test_a_value_that_cannot_be_scaled_is_refused_with_the_alternatives(table: Write) -> None:
    table("  - {id: only, set: {model.projector: [1024, 256]}}\n")
    with raises_naming(ConfigError, 1024, 2048, "grid"):
        expand_table("5b", "laptop", 1)
