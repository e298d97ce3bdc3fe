"""Test how the file of a table, or the options of a sweep, define cells and their runs."""

import math
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st

from harness.config.expansion.cell import EDITED
from harness.config.expansion.expand import declared_cell_ids, expand_table
from harness.config.experiment.built_in import table_ids
from harness.config.experiment.cells import UNTRAINED_CELL, DeclaredCell, list_rows, vary_rows
from harness.config.experiment.definition import Experiment
from harness.config.experiment.options import modify_experiment, parse_options
from harness.config.experiment.reading import read_experiment
from harness.config.experiment.writing import format_yaml, to_file_content
from harness.core.errors import ConfigError
from harness.evaluation.linear.spec import LinearSpec
from harness.evaluation.logistic.spec import LogisticSpec
from harness.specs.encoders import UntrainedEncoderSpec
from harness.specs.pretraining import PretrainSpec
from harness.study.slurm_job import open_job, write_job
from harness.study.study import Study
from tests.support.messages import raises_naming
from tests.support.pretrainings_by_cell import pretrainings_by_cell

Edit = Callable[[str, str, str], None]
Write = Callable[[str], None]
FIRST_CELL = "experiments/tables/table5b.yaml:7"  # where the fixture `table` writes it


def test_the_baseline_has_the_values_of_the_paper() -> None:
    byol = pretrainings_by_cell(expand_table("5b", "imagenet", 1, "byol"))["byol"]
    assert (byol.data.dataset, byol.data.split, byol.data.image_size) == ("imagenet", "train+valid", 224)
    assert (byol.model.encoder, byol.model.width) == ("resnet50", 1)
    assert byol.model.projector == byol.model.predictor == (4096, 256)
    assert (byol.objective.target, byol.objective.tau_base, byol.objective.beta) == ("ema", 0.99, 0.0)
    assert (byol.optimizer.base_lr, byol.optimizer.weight_decay, byol.optimizer.momentum) == (0.3, 1e-6, 0.9)
    assert (byol.schedule.epochs, byol.schedule.warmup_epochs, byol.schedule.batch_size) == (300, 10, 4096)
    first, second = byol.data.views.first, byol.data.views.second
    assert (first.blur_prob, first.solarize_prob, second.blur_prob, second.solarize_prob) == (1.0, 0.0, 0.1, 0.2)
    for view in (first, second):
        assert (view.crop_scale, view.flip_prob, view.blur_sigma) == ((0.08, 1.0), 0.5, (0.1, 2.0))
        assert (view.color_jitter_prob, view.grayscale_prob) == (0.8, 0.2)
        assert (view.brightness, view.contrast, view.saturation, view.hue) == (0.4, 0.4, 0.2, 0.1)


def test_the_supervised_recipe_has_the_values_of_the_paper() -> None:
    """Check the values that Appendix D.2 of the paper gives for the supervised baselines of Table 9."""
    run = pretrainings_by_cell(expand_table("extras", "imagenet", 1, "supervised"))["supervised"]
    assert (run.objective.name, run.objective.label_smoothing, run.optimizer.name) == ("supervised", 0.1, "sgd")
    assert (run.optimizer.momentum, run.optimizer.weight_decay, run.optimizer.base_lr) == (0.9, 1e-4, 0.1)
    assert (run.schedule.epochs, run.schedule.warmup_epochs, run.schedule.decay) == (200, 5, "cosine")
    assert (run.schedule.batch_size, run.data.split) == (1024, "train+valid")
    view = run.data.views.first
    assert (view.crop_scale, view.flip_prob, view.color_jitter_prob, view.grayscale_prob) == (
        (0.08, 1.0),
        0.5,
        0.0,
        0.0,
    )
    assert (view.blur_prob, view.solarize_prob) == (0.0, 0.0)


def test_large_supervised_baselines_have_randaugment() -> None:
    """Check that Table 9's large supervised baselines differ from the smallest only in network and RandAugment.

    According to Appendix C.2 of the paper, all large baselines use RandAugment.
    """
    cells = pretrainings_by_cell(expand_table("9", "imagenet", 1))
    smallest = cells["supervised_50x1"]
    assert smallest == pretrainings_by_cell(expand_table("extras", "imagenet", 1, "supervised"))["supervised"]
    for name, run in cells.items():
        if name.startswith("supervised") and run != smallest:
            view = run.data.views.first
            assert (view.operations, view.magnitude) == (2, 27)
            assert replace(view, operations=0, magnitude=0) == smallest.data.views.first
            assert replace(run, model=smallest.model, data=smallest.data) == smallest


def test_a_cell_can_set_optional_fields(table: Write) -> None:
    table("  - {id: only, set: {objective.normalization: none, schedule.decay: none}, evaluate: {optimizer: adam}}\n")
    cell_seed = expand_table("5b", "laptop", 1, "only").cell_seeds[0]
    assert isinstance(cell_seed.encoder, PretrainSpec)
    assert (cell_seed.encoder.objective.normalization, cell_seed.encoder.schedule.decay) == ("none", "none")
    assert cell_seed.evaluation.optimizer == "adam"


def test_a_grid_gives_cells_with_their_ids_and_values_in_order(table: Write) -> None:
    table(
        '  - {id: "b{beta}_t{temperature}", set: {objective.predictor: false},'
        " grid: {objective.beta: [0.5, 1.0], objective.temperature: [0.1, 0.3]}}\n"
    )
    table_spec = expand_table("5b", "imagenet")
    assert table_spec.cell_ids == declared_cell_ids("5b") == ("b0.5_t0.1", "b0.5_t0.3", "b1.0_t0.1", "b1.0_t0.3")
    objective = pretrainings_by_cell(table_spec)["b0.5_t0.3"].objective
    assert (objective.beta, objective.temperature, objective.predictor) == (0.5, 0.3, False)


@pytest.mark.parametrize(
    ("cell", "names"),
    [
        ('{id: "x_{tau}", grid: {objective.beta: [0.0]}}', ["x_{tau}"]),
        ('{id: "x_{beta.no}", grid: {objective.beta: [0.0]}}', ["x_{beta.no}"]),
        ("{id: x, grid: {objective.beta: []}}", ["objective.beta"]),
        ("{id: x, set: {objective.beta: 0.0}, grid: {objective.beta: [0.0]}}", ["objective.beta", "set"]),
        ("{id: twice, grid: {schedule.epochs: [100, 300]}}", ["twice"]),
    ],
)
def test_a_grid_without_cells_or_with_equal_ids_is_refused(table: Write, cell: str, names: list[str]) -> None:
    """Check that a grid is refused if its cells would have the same id, or if it has no cells."""
    table(f"  - {cell}\n")
    with raises_naming(ConfigError, FIRST_CELL, *names):
        expand_table("5b", "imagenet")


def test_cells_with_other_evaluations_share_their_pretraining(table: Write) -> None:
    table("  - {id: a, set: {}}\n  - {id: b, set: {}, evaluate: {epochs: 90}}\n")
    table_spec = expand_table("5b", "imagenet", 1)
    a, b = table_spec.cell_seeds
    assert a.encoder_key == b.encoder_key
    assert (a.evaluation.epochs, b.evaluation.epochs) == (80, 90)
    assert [spec.kind for spec in table_spec.runs().values()] == ["pretrain", "linear", "linear"]


def test_a_cell_can_name_its_own_evaluation(table: Write) -> None:
    table("  - {id: a}\n  - {id: b, evaluation: linear_places365, evaluate: {epochs: 90}}\n")
    a, b = (cell_seed.evaluation for cell_seed in expand_table("5b", "imagenet", 1).cell_seeds)
    assert isinstance(a, LinearSpec)
    assert isinstance(b, LinearSpec)
    assert a.subject == b.subject
    assert (a.evaluation, a.data.dataset, a.epochs) == ("linear_imagenet", "imagenet", 80)
    assert (b.evaluation, b.data.dataset, b.epochs) == ("linear_places365", "places365", 90)


def test_a_job_marks_an_edited_table_although_it_reads_a_copy(table: Write, tmp_path: Path) -> None:
    table("  - {id: byol}\n")
    with open_job(write_job(Study("5b", profile="imagenet").resolved, tmp_path)) as job:
        changes = job.table_specs[0].find_cell("byol").deviations.from_paper
    assert [(change.setting, change.here) for change in changes] == [("tables/table5b.yaml", EDITED)]


def test_a_cell_without_an_evaluation_shows_training_metrics(table: Write) -> None:
    table("  - {id: byol}\n  - {id: supervised, recipe: supervised_r50, evaluation: none}\n")
    table_spec = expand_table("5b", "imagenet", 1)
    byol, supervised = table_spec.cell_seeds
    assert supervised.evaluation == supervised.encoder
    assert supervised.evaluation_key == supervised.encoder_key
    changes = table_spec.find_cell("supervised").deviations.from_paper
    assert [change.here for change in changes] == [EDITED], "only the table's file is not the released one"
    assert [spec.kind for spec in table_spec.runs().values()] == ["pretrain", "pretrain", "linear"]
    assert list(table_spec.runs()) == [byol.encoder_key, supervised.encoder_key, byol.evaluation_key]


@pytest.mark.parametrize("need", ["untrained: true", "evaluate: {epochs: 1}"])
def test_evaluation_none_is_rejected_if_the_cell_needs_an_evaluation(table: Write, need: str) -> None:
    table(f"  - {{id: x, {need}}}\n")
    assert expand_table("5b", "imagenet").cell_ids == ("x",)
    table(f"  - {{id: x, {need}, evaluation: none}}\n")
    with raises_naming(ConfigError, FIRST_CELL, "x", "none"):
        expand_table("5b", "imagenet")


def test_an_evaluation_can_use_the_views_of_pretraining(table: Write) -> None:
    """Check that Table 7's linear evaluation adds pretraining's augmentations to the evaluation's crop and flip."""
    table("  - {id: plain}\n  - {id: changed, evaluate: {data.view: byol.first}}\n")
    for profile, crop, flip in (("imagenet", (0.08, 1.0), 0.5), ("laptop", (0.4, 1.0), 0.0)):
        plain, changed = (cell_seed.evaluation for cell_seed in expand_table("5b", profile, 1).cell_seeds[:2])
        subject = pretrainings_by_cell(expand_table("5b", profile, 1))["plain"]
        assert isinstance(plain, LinearSpec)
        assert isinstance(changed, LinearSpec)
        assert plain.data.view is None
        assert changed.data.view == replace(subject.data.views.first, crop_scale=crop, flip_prob=flip)
        assert (changed.data.crop_scale, changed.data.flip_prob) == (crop, flip)


@pytest.mark.parametrize("view", ["byol", "byol.third"])
def test_an_evaluation_must_name_one_of_the_two_views(table: Write, view: str) -> None:
    table(f"  - {{id: x, evaluate: {{data.view: {view}}}}}\n")
    with raises_naming(ConfigError, FIRST_CELL, "evaluate.data.view", "byol.first", "byol.second"):
        expand_table("5b", "imagenet")


def test_a_cell_can_change_its_views(table: Write) -> None:
    """Check that a cell can take its augmentations from a file, and change the probability of one of them."""
    table("  - {id: a, set: {data.views: byol, data.views.second.blur_prob: 0.5}}\n")
    views = pretrainings_by_cell(expand_table("5b", "imagenet"))["a"].data.views
    assert (views.first.blur_prob, views.second.blur_prob) == (1.0, 0.5)


def test_selecting_seeds_and_a_cell_changes_no_key() -> None:
    full = expand_table("5b", "laptop")
    few = expand_table("5b", "laptop", 2, "simclr")
    assert few.seeds == (0, 1)
    assert few.cell_ids == ("simclr",)
    assert [m for m in full.cell_seeds if m.cell_id == "simclr" and m.seed < 2] == list(few.cell_seeds)
    assert all(cell_seed.evaluation.subject == cell_seed.encoder_key for cell_seed in full.cell_seeds)


def test_a_profile_adds_an_untrained_encoder_that_needs_no_training() -> None:
    full = expand_table("5b", "laptop")
    rows = [cell_seed for cell_seed in full.cell_seeds if cell_seed.cell_id == UNTRAINED_CELL]
    assert full.cell_ids[-1] == UNTRAINED_CELL
    assert [cell_seed.seed for cell_seed in rows] == [0, 1, 2]
    assert all(isinstance(cell_seed.encoder, UntrainedEncoderSpec) for cell_seed in rows)
    assert not {cell_seed.encoder_key for cell_seed in rows} & full.runs().keys()
    assert UNTRAINED_CELL not in expand_table("5b", "imagenet").cell_ids
    assert UNTRAINED_CELL not in declared_cell_ids("5b")


def test_a_table_can_declare_untrained_encoders(table: Write) -> None:
    table("  - {id: rand, untrained: true}\n  - {id: small, recipe: raft_r18_300ep, untrained: true}\n")
    for profile in ("laptop", "imagenet"):
        table_spec = expand_table("5b", profile, 2)
        assert table_spec.cell_ids == ("rand", "small")
        assert [spec.kind for spec in table_spec.runs().values()] == ["linear"] * len(table_spec.runs())
    encoders = [cell_seed.encoder for cell_seed in table_spec.cell_seeds]
    assert encoders == [
        UntrainedEncoderSpec(kind="random", encoder=encoder, width=1, norm="batch", seed=seed)
        for encoder in ("resnet50", "resnet18")
        for seed in (0, 1)
    ]


@pytest.mark.parametrize("change", ["set: {objective.beta: 0.0}", "grid: {objective.beta: [0.0]}"])
def test_an_untrained_encoder_has_no_settings(table: Write, change: str) -> None:
    """Check that a cell with an untrained encoder cannot change training settings, which would have no effect."""
    table(f"  - {{id: x, {change}}}\n")
    assert expand_table("5b", "imagenet").cell_ids == ("x",)
    table(f"  - {{id: x, untrained: true, {change}}}\n")
    with raises_naming(ConfigError, FIRST_CELL, "untrained"):
        expand_table("5b", "imagenet")


def test_tables_are_in_the_order_of_the_paper(edit: Callable[[str, str, str], None]) -> None:
    for table in Path("experiments/tables").iterdir():
        table.unlink()
    for name in ("raft1", "14a", "10", "5b", "extras", "5a"):
        Path(f"experiments/tables/table{name}.yaml").touch()
    assert table_ids() == ["5a", "5b", "10", "14a", "extras", "raft1"]


def test_a_grid_can_change_the_evaluation(table: Callable[[str], None]) -> None:
    """Check that grid keys that begin with `evaluate.` change the evaluation, and all other keys the training."""
    table(
        """  - id: "{dataset}_{tau_base}"
    evaluation: transfer_linear
    grid: {evaluate.data.dataset: [dtd, pets], objective.tau_base: [0.9, 0.99]}
"""
    )
    found = expand_table("5b", "imagenet", 1)
    assert found.cell_ids == ("dtd_0.9", "dtd_0.99", "pets_0.9", "pets_0.99")
    for cell_seed in found.cell_seeds:
        assert isinstance(cell_seed.encoder, PretrainSpec)
        assert isinstance(cell_seed.evaluation, LogisticSpec)
        assert cell_seed.cell_id == f"{cell_seed.evaluation.data.dataset}_{cell_seed.encoder.objective.tau_base}"


@pytest.mark.parametrize(
    ("cell", "names"),
    [
        (
            "grid: {evaluate.data.dataset: [dtd]}, evaluate: {data.dataset: pets}",
            ["evaluate.data.dataset", "`evaluate`"],
        ),
        ("grid: {evaluate.data.dataset: []}", ["evaluate.data.dataset"]),
        ("grid: {evaluate.data.dataset: [dtt]}", ["data.dataset", "dtt", "dtd"]),
        ("grid: {evaluate.data.epochs: [3]}", ["data.epochs"]),
        ("untrained: true, grid: {model.width: [1, 2]}", ["untrained"]),
    ],
)
def test_an_error_in_an_evaluation_grid_names_its_line(table: Write, cell: str, names: list[str]) -> None:
    table(f"  - {{id: only, evaluation: transfer_linear, {cell}}}\n")
    with raises_naming(ConfigError, FIRST_CELL, *names):
        expand_table("5b", "imagenet")


VALUES = st.one_of(
    st.lists(st.floats(1e-6, 1e6), min_size=1, max_size=4, unique=True),
    st.builds("log:{}:{}:{}".format, st.integers(1, 9), st.integers(10, 99), st.integers(2, 5)),
)


def read(**options: Any) -> Experiment:
    """Return a recipe with the given options applied."""
    return modify_experiment(Experiment(recipe="byol_r50_300ep"), parse_options({"name": "mine", **options}))


def list_cells(experiment: Experiment) -> list[DeclaredCell]:
    return vary_rows(experiment, list(list_rows(experiment)), find_key=lambda cell: repr(cell.overrides))


def combinations(**options: Any) -> list[dict[str, Any]]:
    """Return the values of each cell of a sweep."""
    values = []
    for cell in list_cells(read(**options)):
        of_cell = {name: change.value for name, change in cell.overrides.items()}
        values.append(of_cell)
    return values


def test_a_grid_gives_all_combinations_and_paired_values_stay_together() -> None:
    found = combinations(grid={"a.x": [1, 2]}, paired={"a.y": [3, 4], "a.z": [5, 6]})
    assert found == [{"a.x": x, "a.y": y, "a.z": z} for x in (1, 2) for y, z in ((3, 5), (4, 6))]
    assert combinations() == [{}]


def test_ranges_match_numpy() -> None:
    """Check the values of logarithmic and linear ranges. Long values are shortened to three digits."""
    log = [one["a"] for one in combinations(grid={"a": "log:0.003:2:7"})]
    linear = [one["a"] for one in combinations(grid={"a": "linear:10:50:5"})]
    np.testing.assert_allclose(log, np.geomspace(0.003, 2, 7), rtol=5e-3)
    assert linear == [10, 20, 30, 40, 50]
    assert all(isinstance(value, int) for value in linear)
    assert all(float(f"{value:.3g}") == value for value in log)


@pytest.mark.slow
@given(grid=st.dictionaries(st.sampled_from(["model.x", "data.x", "model.c"]), VALUES), seeds=st.integers(1, 9))
def test_a_sweep_survives_a_yaml_round_trip(
    grid: dict[str, Any], seeds: int, tmp_path_factory: pytest.TempPathFactory
) -> None:
    """Check that a sweep that is written to a file and read again is equal, and that its cells have distinct names."""
    sweep = read(grid=grid, seeds=seeds)
    path = tmp_path_factory.mktemp("written") / "mine.yaml"
    path.write_text(format_yaml(to_file_content(sweep)))
    again = read_experiment(path)
    assert again == replace(sweep, name="")
    cells = list_cells(again)
    assert len({cell.id for cell in cells}) == len(cells)
    assert len(cells) == math.prod(int(axis[-1]) if isinstance(axis, str) else len(axis) for axis in grid.values())


@pytest.mark.parametrize(
    ("options", "names"),
    [
        ({"name": "5b"}, ["--name", "5b"]),
        ({"name": "../x"}, ["--name", "../x"]),
        ({"seeds": 0}, ["--seeds", 0, 1000]),
        ({"grid": {"a.x": [1, 1]}}, ["--grid", "a.x", "x1"]),
        ({"grid": {"a.x": [1, 1.0]}}, ["--grid", "a.x", "x1"]),
        ({"grid": {"a.x": []}}, ["--grid", "a.x", "[]"]),
        ({"grid": {"a.x": "log:0:1:5"}}, ["--grid", "a.x", "log:0:1:5"]),
        ({"grid": {"a.x": "log:1e999:1:2"}}, ["--grid", "a.x", "log:1e999:1:2"]),
        ({"grid": {"a.x": "linear:1:1e999:2"}}, ["--grid", "a.x", "linear:1:1e999:2"]),
        ({"grid": {"a.x": "log:1:2:1"}}, ["--grid", "a.x", "log:1:2:1"]),
        ({"paired": {"a.x": [7, 8], "a.y": [7]}}, ["--paired", "a.x", 2, "a.y", 1]),
        ({"grid": {"a.x": [1]}, "paired": {"a.x": [1]}}, ["--paired", "a.x"]),
        ({"grid": {"a.x": [1]}, "set": {"a.x": 1}}, ["--set", "a.x"]),
        ({"grid": dict.fromkeys("abc", "linear:1:99:99")}, ["--grid", 10000]),
        ({"gird": {}}, ["gird", "grid"]),
    ],
)
def test_a_mistake_is_reported_with_its_option(options: dict[str, Any], names: list[object]) -> None:
    """Check the error for each mistake in a sweep's command-line options."""
    with raises_naming(ConfigError, *names):
        combinations(**options)
