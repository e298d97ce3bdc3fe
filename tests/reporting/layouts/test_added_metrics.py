"""Test the columns that an experiment's file adds with `metrics:`."""

import math
from collections.abc import Callable
from pathlib import Path

import pytest

from harness.config.saving import takes_name
from harness.core.errors import ConfigError
from harness.reporting.formats.notes import list_warnings
from harness.reporting.formats.text_table import find_best_numbers, legend_lines
from harness.reporting.layouts.experiment_layout import build_layout
from harness.study.study import Study
from harness.tracking.records import Record, RunsFolder
from tests.support import GOLDEN_FOLDER
from tests.support.messages import raises_naming
from tests.support.sweeps import declare, expand_named, finish

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("outside_checkout", "without_ray", "without_mlflow")]
NORM = "pretrain.gradient_norm"
TOP5 = "linear_imagenet.top5"
STEPS = "pretrain.updates"
SWEEP = "recipe: byol_r50_300ep\ngrid: {tau: [0.9, 0.99]}\nseeds: 1\n"


def write_experiment(keys: str, *metrics: str) -> str:
    Path("mine.yaml").write_text(f"name: mine\n{keys}metrics: [{', '.join(metrics)}]\n")
    return "mine.yaml"


def list_columns(keys: str, *metrics: str) -> list[str]:
    (table_spec,) = Study(write_experiment(keys, *metrics)).resolved.table_specs
    return [column.metric for column in build_layout(table_spec).number_columns()]


def test_finished_runs_show_a_logged_metric_or_that_they_lack_it(
    write_record: Callable[..., Record], runs: RunsFolder
) -> None:
    declare(["run", write_experiment(SWEEP)])
    table_spec = expand_named("mine")
    finish(write_record, "mine", dict.fromkeys(table_spec.cell_ids, 50.0))
    newer, older = [one for one in table_spec.cell_seeds if one.pretraining]
    for step in range(1, 8):
        runs.metric_log(newer.encoder_key).append(10 * step - 5, {NORM: 1000.0}, is_brief=True)
        runs.metric_log(newer.encoder_key).append(10 * step, {STEPS: 10.0 * step, NORM: step, "pretrain.tau": math.nan})
        runs.metric_log(older.encoder_key).append(10 * step, {STEPS: 20.0 * step})

    study = Study(write_experiment(SWEEP, NORM, STEPS))
    assert not takes_name(study.resolved.table_specs[0].experiment)
    (table,) = study.report().tables.values()
    assert table.numbers[newer.cell_id, NORM].ours == (3 + 4 + 5 + 6 + 7) / 5
    assert table.numbers[newer.cell_id, STEPS].ours == 70
    assert study.results().set_index(["cell", "metric"]).loc[(newer.cell_id, STEPS), "value"] == 70
    missing = table.numbers[older.cell_id, NORM]
    assert (missing.ours, missing.status, missing.marks) == (None, "not recorded", {})
    assert any(missing.status in line for line in legend_lines(table))
    assert not any("NaN" in warning for warning in list_warnings(table))
    assert STEPS not in {metric for _, metric, _ in find_best_numbers(table)}

    (table,) = Study(write_experiment(SWEEP, "pretrain.tau")).report().tables.values()
    assert table.numbers[newer.cell_id, "pretrain.tau"].marks == {"not_finite": 1}


@pytest.mark.parametrize(
    ("keys", "columns"),
    [
        (SWEEP + "evaluate: [linear_imagenet, knn_imagenet]\n", 1),
        ("extends: table5b\n", 1),
        ("extends: table16\n", 2),
    ],
    ids=["two evaluations", "a paper's table", "a group for each method"],
)
def test_a_metric_has_one_column_for_each_encoder_of_a_row(keys: str, columns: int) -> None:
    assert list_columns(keys, NORM).count(NORM) == columns


def test_the_winners_show_another_metric_of_the_evaluation(write_record: Callable[..., Record]) -> None:
    keys = "methods: [byol, simclr]\ngrid: {lr: [0.2, 0.4]}\nlabels: {linear.top5: Five}\n"
    declare(["run", write_experiment(keys, "linear.top5")])
    for place, one in enumerate(expand_named("mine").cell_seeds):
        selection = {"metric": one.validation_metric, "candidates": ["a"], "chosen": "a", "scores": [50.0 + place]}
        if one.pretraining:
            write_record(one.encoder, "done")
        write_record(one.evaluation, "done", results={one.test_metric: 60.0, TOP5: 90.0 + place}, selection=selection)
    report = Study("mine").report()
    for name in ("mine", "mine.best"):
        table = report.tables[name]
        assert sorted(one.ours or 0 for one in table.numbers.values() if one.metric == TOP5) == [92, 93, 94]
        assert table.layout.number_columns()[-1].headings == ("Five",)
    assert "mine.svg" in [file.name for file in report.files]


def test_a_metric_is_a_column_only_for_its_own_evaluation() -> None:
    (table_spec,) = Study(write_experiment(SWEEP + "evaluate: [linear, knn]\n", TOP5)).resolved.table_specs
    columns = build_layout(table_spec).number_columns()
    assert [column.metric for column in columns].count(TOP5) == 1
    _, top1, top5, *_ = columns
    assert top5.headings == tuple(heading.replace("1", "5") for heading in top1.headings)
    assert "test" in top5.headings[-1]


def test_a_search_checks_the_metrics_of_its_final_table_before_training() -> None:
    search = "recipe: byol\nsearch: {over: {lr: [0.2, 0.4]}}\nevaluate: [linear, knn]\n"
    assert list_columns(search, TOP5, "knn.top5") == ["linear_imagenet.valid.top1"], "trials have no test scores"
    with raises_naming(ConfigError, "mine.yaml:5", "transfer.top5", "linear.top5", "knn.top5"):
        list_columns(search, "transfer.top5")


@pytest.mark.parametrize(("evaluation", "kept"), [("linear", ("linear.top5",)), ("knn", ())])
def test_a_replacing_experiment_inherits_the_metrics_that_it_can_show(evaluation: str, kept: tuple[str, ...]) -> None:
    declare(["run", write_experiment(SWEEP, "linear.top5")])
    (experiment,) = Study("byol", evaluate=evaluation, name="mine", replace=True).experiments
    assert experiment.display.metrics == kept


def test_a_table_of_the_paper_gets_the_metric_in_each_group() -> None:
    assert list_columns("extends: table16\n", "linear.top5").count(TOP5) == 2


def test_only_a_custom_method_can_log_an_undeclared_metric() -> None:
    term = "pretrain.term_variance"
    assert term in list_columns("methods: [vicreg]\n", term)
    with raises_naming(ConfigError, term, "mine.yaml:5"):
        list_columns(SWEEP, term)


def test_divergence_changes_only_the_metrics_of_the_run_that_diverged(write_record: Callable[..., Record]) -> None:
    declare(["run", write_experiment(SWEEP + "test: all\n")])
    healthy, diverged = [one for one in expand_named("mine").cell_seeds if one.pretraining]
    write_record(healthy.encoder, "done", results={"pretrain.loss": 0.125})
    write_record(healthy.evaluation, "diverged")
    write_record(diverged.encoder, "diverged")

    study = Study(write_experiment(SWEEP + "test: all\n", "pretrain.loss", "pretrain.top1"))
    (table,) = study.report().tables.values()
    loss = table.numbers[healthy.cell_id, "pretrain.loss"]
    assert (loss.ours, loss.marks) == (0.125, {})
    assert table.numbers[healthy.cell_id, healthy.test_metric].marks == {"diverged": 1}
    assert table.numbers[diverged.cell_id, "pretrain.top1"].ours is None, "BYOL has no supervised classifier"


def test_an_experiment_without_pretraining_refuses_the_metrics() -> None:
    checkpoint = GOLDEN_FOLDER / "checkpoints" / "byol_tiny_checkpoint.pkl"
    with raises_naming(ConfigError, "mine.yaml:3"):
        list_columns(f"encoders: [{checkpoint}]\n", NORM)


def test_the_accuracy_of_supervised_pretraining_has_a_heading_of_its_own() -> None:
    (table_spec,) = Study(write_experiment("methods: [supervised_r50]\n", "pretrain.top1")).resolved.table_specs
    headings = [column.headings for column in build_layout(table_spec).number_columns()]
    assert len(set(headings)) == len(headings)


@pytest.mark.parametrize("name", ["pretrain.spread", "pretrain.output_std", "final.output_std"])
def test_a_metric_can_be_named_as_in_a_record_a_frame_or_mlflow(name: str, write_record: Callable[..., Record]) -> None:
    study = Study(write_experiment(SWEEP, name), labels={name: "Mine", "linear.top1": "Test"})
    (table_spec,) = study.resolved.table_specs
    first = table_spec.cell_seeds[0]
    write_record(first.encoder, "done", results={"pretrain.spread": 0.5})
    write_record(first.evaluation, "done", results={"linear_imagenet.top1": 50.0})
    headings = [column.headings for column in build_layout(table_spec).number_columns()]
    assert headings[-2:] == [("Test",), ("Mine",)]
    assert study.results().set_index(["cell", "metric"])["value"][first.cell_id, "pretrain.output_std"] == 0.5


@pytest.mark.parametrize("name", ["linear_imagenet.top1", "linear.top1"])
def test_a_published_number_can_have_either_name(name: str) -> None:
    published = f"recipe: byol\ncells: [{{id: a}}]\npublished: {{a: {{{name}: 61.5}}}}\nsource: a paper\n"
    (table_spec,) = Study(write_experiment(published), profile="imagenet").resolved.table_specs
    assert build_layout(table_spec).paper["a"]["linear_imagenet.top1"].mean == 61.5
