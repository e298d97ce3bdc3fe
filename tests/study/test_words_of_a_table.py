"""Check that the names, counts of seeds and notes of a table or figure come from the rows that they describe."""

from collections.abc import Callable
from pathlib import Path

import pytest

from harness.reporting.captions import write_caption
from harness.reporting.formats.text_table import legend_lines, list_number_columns
from harness.study.study import Study
from harness.tracking.records import Record
from tests.support.foreign_encoders import write_timm_folder
from tests.support.messages import mentions
from tests.support.recorded_runs import RECORDED
from tests.support.sweeps import declare, expand_named, finish

pytestmark = pytest.mark.usefixtures("outside_checkout", "without_ray", "without_mlflow", "drawn_figures")
Write = Callable[..., Record]


def finish_all(write_record: Write) -> None:
    finish(write_record, "mine", dict.fromkeys(expand_named("mine").cell_ids, 50.0))


@pytest.mark.parametrize(
    ("table_id", "baseline", "label"),
    [("3", "simclr", "SimCLR (repro)"), ("8", "simclr", "SimCLR (repro)"), ("16", "byol", "BYOL")],
)
def test_a_difference_is_headed_by_the_label_of_its_baseline(table_id: str, baseline: str, label: str) -> None:
    table = Study(table_id, baseline=baseline, differences=True).report().tables[table_id]
    assert {difference.baseline_name for difference in table.differences} == {label}


def test_a_caption_counts_the_seeds_that_have_finished() -> None:
    table = Study("5b", seeds=5, source=RECORDED).report().tables["5b"]
    (finished,) = {number.seeds for number in table.expected_numbers}
    assert finished == 3
    assert mentions(write_caption(table), 3)
    assert not mentions(write_caption(table).replace(table.layout.caption, ""), 5)


def test_a_caption_counts_a_checkpoint_as_one_seed(write_record: Write) -> None:
    write_timm_folder(Path("encoder"), "resnet")
    declare(["evaluate", "./encoder", "--evaluate", "linear", "--seeds", "3", "--name", "mine"])
    finish_all(write_record)
    assert "1 seed" in write_caption(Study("mine").report().tables["mine"])


@pytest.mark.parametrize("evaluations", [["logistic"], ["knn", "logistic"]], ids=" ".join)
def test_a_note_names_its_evaluation_if_there_are_others(evaluations: list[str]) -> None:
    (table,) = Study("byol", data="digits", evaluate=evaluations, grid={"lr": [0.1, 0.2]}).report().tables.values()
    (note,) = [line for line in legend_lines(table) if "cross-validation" in line]
    assert ("logistic" in note) == ("knn" in evaluations)


def test_a_final_table_spells_values_as_its_labels_do_and_names_no_other_dataset(write_record: Write) -> None:
    evaluations = ["--evaluate", "linear", "--evaluate", "linear_raft"]
    declare(["sweep", "byol", "simclr", "--grid", "projector=[256,16],[256,64]", *evaluations, "--name", "mine"])
    finish_all(write_record)
    table = Study("mine").report().tables["mine.best"]
    assert mentions(table.layout.tuning, "[256, 16]", "[256, 64]")
    first, second = (column.title for column in list_number_columns(table))
    assert "imagenet" not in first.lower()
    assert "raft" in second
