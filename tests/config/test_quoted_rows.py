"""Test the cells for numbers that the papers give in their text or quote from other work, and what remains quoted."""

from __future__ import annotations

import re
from dataclasses import replace

import pytest

from harness.config.expand import declared_cell_ids, expand_table
from harness.config.expanded_table import CellReplicate
from harness.config.experiment import table_ids
from harness.reporting.layouts.table_layout import TableLayout, read_table_layout
from harness.specs.encoders import UntrainedEncoderSpec
from harness.specs.pretraining import PretrainSpec
from tests.support import CHECKOUT


def _replicate(address: str) -> CellReplicate:
    table, _, cell = address.partition(":")
    return expand_table(table, "imagenet", 1, cell).replicates[0]


def _pretraining(address: str) -> PretrainSpec:
    spec = _replicate(address).pretraining
    assert spec is not None
    return spec


def _layout(table: str) -> TableLayout:
    return read_table_layout(table, declared_cell_ids(table))


@pytest.mark.parametrize(
    ("address", "trained_for", "first_number"),
    [
        ("1a:simclr", "3:linear_simclr_repro_pets", 69.3),
        ("2a:simclr_1pct", "3:linear_simclr_repro_pets", 48.3),
        ("2a:simclr_10pct", "3:linear_simclr_repro_pets", 65.6),
        ("3:linear_supervised_pets", "9:supervised_50x1", 91.5),
        ("3:finetune_supervised_pets", "9:supervised_50x1", 92.1),
        ("4a:supervised_detection", "9:supervised_50x1", 74.4),
        ("4a:supervised_segmentation", "9:supervised_50x1", 74.4),
        ("4b:supervised", "9:supervised_50x1", 81.1),
        ("8:supervised", "9:supervised_50x1", 76.5),
        ("11:supervised_detection", "9:supervised_50x1", 74.4),
        ("12:supervised", "9:supervised_50x1", 81.1),
    ],
)
def test_a_quoted_row_uses_an_encoder_that_is_trained_anyway(
    address: str, trained_for: str, first_number: float
) -> None:
    """Check that our run of a quoted row needs no new pretraining, and that a note says how the two differ."""
    assert _replicate(address).encoder_key == _replicate(trained_for).encoder_key
    table, _, cell = address.partition(":")
    layout = _layout(table)
    assert next(iter(layout.paper[cell].values())).mean == first_number
    method = "simclr" if "simclr" in cell else "supervised"
    assert any("quotes" in note and method in note.lower() for note in layout.notes)


@pytest.mark.parametrize("part", ["1pct", "10pct"])
def test_the_supervised_row_of_table_2a_sees_no_other_labels(part: str) -> None:
    """Check that this row starts from random weights: the supervised encoder of Table 9 has seen all labels."""
    supervised, byol = _replicate(f"2a:supervised_{part}"), _replicate(f"2a:byol_{part}")
    assert isinstance(supervised.encoder, UntrainedEncoderSpec)
    assert {run.data for run in supervised.candidates} == {run.data for run in byol.candidates}


@pytest.mark.parametrize("percent", [1, 10])
def test_the_supervised_baseline_of_figure_4_is_that_of_table_2a(percent: int) -> None:
    """Check that they differ only in their images: the short protocol of fine-tuning would leave it untrained."""
    figure, table = _replicate(f"fractions:supervised_{percent}"), _replicate(f"2a:supervised_{percent}pct")
    differing = {name for name, value in figure.settings.items() if table.settings[name] != value}
    assert differing == {"evaluate.evaluation", "evaluate.data.train"}


def test_the_numbers_in_the_paper_s_text_have_cells() -> None:
    """Check the settings and numbers of Appendix H, of Section 5's optimal predictor, and of group norm."""
    small, group = _pretraining("extras:batch_512"), _pretraining("extras:group_norm_1000ep")
    assert (small.schedule.epochs, small.schedule.update_batch) == (1000, 512)
    assert (small.optimizer.base_lr, small.objective.tau_base) == (0.4, 0.9995)
    assert (group.schedule.epochs, group.model.norm) == (1000, "group")
    optimal = _pretraining("extras:optimal_linear_predictor_256")
    assert (optimal.objective.predictor_fit, optimal.objective.target) == ("least_squares", "stop_gradient")
    assert optimal.model.projector == _pretraining("5b:byol").model.projector
    printed = {cell: numbers["linear_imagenet.top1"].mean for cell, numbers in _layout("extras").paper.items()}
    assert printed.items() >= {("batch_512", 73.7), ("group_norm_1000ep", 73.9), ("optimal_linear_predictor_256", 52.5)}


@pytest.mark.parametrize("method", ["byol", "simclr"])
def test_only_the_weight_decay_is_removed(method: str) -> None:
    """Check that the runs that should diverge differ from the baselines of Table 16 in nothing else."""
    baseline = _pretraining(f"16:{method}_4096")
    without = replace(baseline, optimizer=replace(baseline.optimizer, weight_decay=0.0))
    assert _pretraining(f"extras:{method}_no_weight_decay") == without


def test_the_documentation_names_every_table_with_quoted_rows() -> None:
    """Check that docs/protocol.md, to which the README refers, lists exactly the tables with rows that get no run."""
    section = (CHECKOUT / "docs" / "protocol.md").read_text().partition("## What is only quoted")[2]
    listed = re.findall(r"^\| (\d+[ab]?) \|", section.partition("\n## ")[0], re.MULTILINE)
    assert listed == [table for table in table_ids() if _layout(table).quoted]
