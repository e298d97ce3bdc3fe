"""Test Tables 3 and 13: the dataset and the protocol of each cell, and the runs that the tables share."""

from __future__ import annotations

import pytest

from harness.config.expand import declared_cell_ids, expand_table
from harness.config.names import profile_names
from harness.reporting.layouts.table_layout import TableLayout, cells_by_group, read_table_layout
from harness.specs.choice import ChoiceSpec
from harness.specs.datasets import DATASETS
from harness.specs.encoders import UntrainedEncoderSpec
from harness.specs.logistic import LogisticSpec
from harness.specs.pretraining import PretrainSpec


def _layout(table: str) -> TableLayout:
    return read_table_layout(table, declared_cell_ids(table))


@pytest.mark.variants
@pytest.mark.parametrize("profile", profile_names())
@pytest.mark.parametrize("table", ["3", "13"])
def test_each_cell_uses_the_dataset_of_its_column(table: str, profile: str) -> None:
    """Check that each cell uses the dataset of its column (or its stand-in), and prints the metric of this dataset."""
    layout = _layout(table)
    groups = {cell: group for row in layout.rows for group, cell in cells_by_group(row).items()}
    transfers = [
        (replicate.cell, replicate.evaluation.data.dataset)
        for replicate in expand_table(table, profile).replicates
        if isinstance(replicate.evaluation, LogisticSpec | ChoiceSpec) and replicate.evaluation.evaluation == "transfer"
    ]
    assert len(transfers) == {"3": 84, "13": 33}[table]
    for cell, dataset in transfers:
        assert dataset == groups[cell] + "-stand-in" * (profile == "laptop")
        assert layout.group_metrics(groups[cell]) == (f"transfer.{DATASETS[dataset].metric}",)


def test_the_rows_name_the_protocol_and_the_method() -> None:
    """Check that the rows of Table 3 name the protocol and the method of their runs."""
    rows = {cell: row for row in _layout("3").rows for cell in cells_by_group(row).values()}
    for replicate in expand_table("3", "imagenet").replicates:
        logistic, subject = isinstance(replicate.evaluation, LogisticSpec), replicate.encoder
        assert rows[replicate.cell]["protocol"] == ("Linear evaluation" if logistic else "Fine-tuned")
        if isinstance(subject, UntrainedEncoderSpec):
            assert (rows[replicate.cell]["method"], subject.encoder) == ("Random init", "resnet50")
            continue
        assert isinstance(subject, PretrainSpec)
        method = "BYOL" if subject.objective.predictor else "SimCLR (repro)"
        expected = ("Supervised-IN", 200) if subject.objective.name == "supervised" else (method, 1000)
        assert (rows[replicate.cell]["method"], subject.schedule.epochs) == expected
        assert subject.data.dataset == "imagenet"


def test_the_two_tables_share_runs() -> None:
    """Check that Table 13 reuses the runs of Table 3's linear BYOL row, except for VOC 2007, which it leaves out."""
    three, thirteen = (
        {m.cell: m.evaluation_key for m in expand_table(table, "imagenet").replicates} for table in ("3", "13")
    )
    pairs = {cell: cell.replace("linear_byol", "byol_imagenet") for cell in three if cell.startswith("linear_byol")}
    assert {cell for cell, other in pairs.items() if thirteen.get(other) != three[cell]} == {"linear_byol_voc2007"}
    assert len(pairs) == 12
