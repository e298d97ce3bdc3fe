"""Test how the step size and τ scale with the number of steps, against published recipes."""

import math
from collections.abc import Callable
from dataclasses import replace
from typing import Any

import pytest
import yaml

from harness.config.expansion.expand import expand_experiment, expand_table
from harness.config.experiment.definition import Experiment
from harness.config.experiment.file_keys import merge_keys
from harness.config.experiment.labels import lower_heading, title_settings
from harness.config.settings.profile import Rule
from harness.config.settings.training_length import follow_training_length
from harness.reporting.layouts.experiment_layout import build_layout
from harness.specs.optimizers import peak_learning_rate
from harness.specs.pretraining import PretrainSpec
from harness.study.study import Study
from tests.support.pretrainings_by_cell import pretrainings_by_cell
from tests.support.runs.custom_methods import EXAMPLE_METHODS

Write = Callable[[str], None]
# images, epochs, batch, peak learning rate, τ, and the travel and horizon that docs/profiles.md lists; trust is 0.001
PUBLISHED = [
    (1_281_167, 40, 4096, 7.2, 0.97, 0.81, 0.29),
    (1_281_167, 100, 4096, 7.2, 0.99, 1.27, 0.56),
    (1_281_167, 300, 4096, 4.8, 0.99, 1.47, 0.32),
    (1_281_167, 1000, 4096, 3.2, 0.996, 1.79, 0.45),
    (1_281_167, 1000, 512, 0.8, 0.9995, 1.27, 1.26),
    (9_469, 1000, 256, 2.0, 0.996, 0.38, 1.30),
    (50_000, 800, 512, 2.0, 0.996, 0.56, 0.89),
]


def measure_step(spec: PretrainSpec) -> float:
    """Return the relative weight change of a LARS step at the peak learning rate."""
    assert spec.optimizer.trust_coefficient is not None
    return spec.optimizer.base_lr * spec.schedule.batch_size / 256 * spec.optimizer.trust_coefficient


def expand_sweep(profile: str, **changes: Any) -> PretrainSpec:
    """Return the pretraining spec with the given overrides. Two underscores in a name stand for a dot."""
    sweep = Experiment(recipe="byol_r50_300ep", set={name.replace("__", "."): new for name, new in changes.items()})
    return pretrainings_by_cell(expand_experiment(sweep, profile))["byol_r50_300ep"]


@pytest.mark.parametrize("profile", ["cifar10", "imagenette", "imagenet100"])
@pytest.mark.parametrize("table", ["5b", "1a"])
def test_gpu_profiles_are_in_the_range_of_published_recipes(profile: str, table: str) -> None:
    """Check the untuned GPU profiles at the training lengths of the ablations and of the main results."""
    for images, epochs, batch, rate, tau, travel, horizon in PUBLISHED:
        root = math.sqrt(images * epochs / batch)
        assert (rate * 0.001 * root, -1 / math.log(tau) / root) == pytest.approx((travel, horizon), abs=0.005)
    spec = pretrainings_by_cell(expand_table(table, profile, 1, "byol"))["byol"]
    travels = [one[5] for one in PUBLISHED]
    horizons = [one[6] for one in PUBLISHED]
    assert spec.objective.tau_base is not None
    assert min(travels) <= measure_step(spec) * math.sqrt(spec.updates) <= max(travels)
    assert min(horizons) <= -1 / math.log(spec.objective.tau_base) / math.sqrt(spec.updates) <= max(horizons)


def test_the_rule_reproduces_a_published_recipe() -> None:
    """Check cifar10 for 800 epochs against ADevillers/BYOL (learning rate 2.0, trust coefficient 0.001)."""
    assert measure_step(expand_sweep("cifar10", schedule__epochs=800)) == pytest.approx(2.0 * 0.001, rel=0.005)


def test_four_times_as_many_steps_halve_the_step_size() -> None:
    """Check that more epochs and smaller batches count alike, and that the target then averages twice as long."""
    usual = expand_sweep("cifar10")
    for longer in (
        expand_sweep("cifar10", schedule__epochs=600),
        expand_sweep("cifar10", schedule__batch_size=128, schedule__bn_batch_size=128),
    ):
        assert measure_step(longer) == pytest.approx(measure_step(usual) / 2, rel=0.01)
        assert usual.objective.tau_base is not None
        assert longer.objective.tau_base == pytest.approx(math.sqrt(usual.objective.tau_base), abs=1e-4)


def test_clipped_lars_gets_the_same_largest_step() -> None:
    """The step of clipped LARS is at most its trust coefficient, whatever the learning rate."""
    clipped = expand_sweep("laptop", optimizer__clip_lr=True)
    assert clipped.optimizer.trust_coefficient == pytest.approx(measure_step(expand_sweep("laptop")), rel=0.01)


def expand_example(method: str, profile: str, **changes: Any) -> PretrainSpec:
    settings = {name.replace("__", "."): new for name, new in changes.items()}
    study = Study(method=EXAMPLE_METHODS[method], profile=profile, seeds=1, set=settings)
    return study.resolved.table_specs[0].cell_seeds[0].pretraining


@pytest.mark.parametrize(("method", "written"), [("simsiam", 0.05), ("lejepa", 5e-4)])
def test_sgd_and_adam_step_sizes_scale_like_lars(method: str, written: float) -> None:
    ratios = []
    for profile, changes in [("laptop", {}), ("laptop", {"schedule__epochs": 160}), ("cifar10", {})]:
        spec = expand_example(method, profile, **changes)
        peak = peak_learning_rate(spec.optimizer.base_lr, spec.global_batch_size, spec.optimizer.name)
        byol = expand_sweep(profile, **changes)
        ratios.append(peak / measure_step(byol))
    assert ratios == pytest.approx(3 * ratios[:1], rel=0.01)
    assert expand_example(method, "laptop").optimizer.base_lr > 4 * written
    assert expand_example(method, "imagenet").optimizer.base_lr == written
    assert expand_example(method, "laptop", optimizer__base_lr=0.007).optimizer.base_lr == 0.007


def test_cells_with_another_optimizer_keep_their_learning_rate_ratio(table: Write) -> None:
    table('  - {id: "rate_{base_lr}", set: {optimizer.name: sgd}, grid: {optimizer.base_lr: [0.05, 0.1]}}\n')
    slow, fast = pretrainings_by_cell(expand_table("5b", "laptop", 1)).values()
    assert slow.optimizer.base_lr == expand_example("simsiam", "laptop").optimizer.base_lr
    assert fast.optimizer.base_lr == pytest.approx(2 * slow.optimizer.base_lr, rel=0.01)


def test_overrides_are_not_scaled() -> None:
    """Check that overrides of τ and the trust coefficient are kept, and a learning rate override is not undone."""
    spec = expand_sweep("cifar10", optimizer__trust_coefficient=0.02, objective__tau_base=0.5)
    assert (spec.optimizer.trust_coefficient, spec.objective.tau_base) == (0.02, 0.5)
    assert (
        expand_sweep("cifar10", optimizer__base_lr=0.1).optimizer.trust_coefficient
        == expand_sweep("cifar10").optimizer.trust_coefficient
    )


def test_scaling_preserves_ablations(table: Write) -> None:
    """Check that the ablations of the learning rate and of τ are still ablations, in the paper's ratios."""
    table(
        "  - {id: usual, set: {}}\n"
        "  - {id: rate, set: {optimizer.base_lr: 0.6}}\n"
        "  - {id: fast, set: {objective.tau_base: 0.9}}\n"
        "  - {id: constant, set: {objective.tau_base: 1.0}}\n"
        "  - {id: supervised, recipe: supervised_r50}\n"
    )
    cells = pretrainings_by_cell(expand_table("5b", "cifar10", 1))
    assert measure_step(cells["rate"]) == 2 * measure_step(cells["usual"])
    assert cells["usual"].objective.tau_base == 0.9728  # exp(-1 / (0.3 √14648))
    assert cells["fast"].objective.tau_base == pytest.approx(0.9728 ** (math.log(0.9) / math.log(0.99)), abs=1e-3)
    assert cells["constant"].objective.target == "constant"
    assert cells["supervised"].optimizer.trust_coefficient is None


def test_overrides_of_a_whole_section_are_not_scaled() -> None:
    """Check that the trust coefficient is also kept if the whole optimizer section is overridden."""
    optimizer = {"name": "lars", "base_lr": 0.3, "weight_decay": 0.0, "momentum": 0.9, "trust_coefficient": 0.02}
    assert expand_sweep("cifar10", optimizer=optimizer).optimizer.trust_coefficient == 0.02


def test_cells_differ_in_a_setting_that_their_recipe_lacks(table: Write) -> None:
    """Check that ablating τ for SimCLR, or the trust coefficient for supervised training, gives distinct runs."""
    table(
        "  - {id: usual, set: {}}\n"
        '  - {id: "tau_{tau_base}", recipe: simclr_r50_300ep, set: {objective.target: ema},\n'
        "     grid: {objective.tau_base: [0.99, 0.9]}}\n"
        '  - {id: "trust_{trust_coefficient}", recipe: supervised_r50,\n'
        "     set: {optimizer.name: lars, optimizer.base_lr: 0.1},\n"
        "     grid: {optimizer.trust_coefficient: [0.001, 0.002]}}\n"
    )
    usual, slow, fast, small, large = pretrainings_by_cell(expand_table("5b", "cifar10", 1)).values()
    assert usual.objective.tau_base == slow.objective.tau_base != fast.objective.tau_base
    assert measure_step(large) == pytest.approx(2 * measure_step(small), rel=0.01)


def test_a_zero_learning_rate_or_zero_steps_skips_scaling() -> None:
    """Check that a learning rate of 0, or a run without steps, causes no division by zero."""
    spec = expand_sweep("imagenet")
    recipe = {"optimizer.trust_coefficient": 0.001}
    rules = {"optimizer.trust_coefficient": Rule(travel=0.5)}
    assert follow_training_length(spec, rules, recipe, base_lr=0.0) == spec
    empty = replace(spec, schedule=replace(spec.schedule, epochs=0))
    assert follow_training_length(empty, rules, recipe, base_lr=0.3) == empty


@pytest.mark.parametrize(
    ("profile", "declared", "named"),
    [
        ("laptop", "grid: {schedule.epochs: [10, 40]}", ["objective.tau_base", "optimizer.trust_coefficient"]),
        (
            "laptop",
            "paired: {schedule.epochs: [10, 40], objective.tau_base: [0.5, 0.9]}",
            ["optimizer.trust_coefficient"],
        ),
        (
            "laptop",
            "grid: {optimizer.base_lr: [0.5, 1.0]}, methods: [byol_r50_1000ep]",
            ["objective.tau_base", "optimizer.trust_coefficient"],
        ),
        ("imagenet", "grid: {schedule.epochs: [10, 40]}", []),
    ],
)
def test_a_caption_lists_length_dependent_settings(profile: str, declared: str, named: list[str]) -> None:
    """Check that a sweep over epochs says, once, that its rows also differ in the trust coefficient and τ."""
    sweep = merge_keys(Experiment(name="a", recipe="byol_r50_300ep"), yaml.safe_load(f"{{{declared}}}"), {})
    caption = build_layout(expand_experiment(sweep, profile)).differences
    titles = title_settings(sweep, ["optimizer.base_lr", "optimizer.trust_coefficient", "objective.tau_base"])
    for setting, title in titles.items():
        assert caption.count(lower_heading(title)) == named.count(setting), setting
