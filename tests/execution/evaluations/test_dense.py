"""Check the records and files of detection, depth and segmentation runs."""

from __future__ import annotations

import json
from dataclasses import replace
from pathlib import Path

import pytest

from harness.config.expand import declared_cell_ids, expand_table
from harness.data.preparation.prepare import prepare_dataset
from harness.execution.context import RunContext
from harness.execution.run import execute_run
from harness.launch.cost import MachineSpeeds
from harness.launch.machines import find_machine
from harness.launch.plan import make_plan, read_status
from harness.reporting.layouts.table_layout import cells_by_group, read_table_layout
from harness.specs.choice import CandidateSpec
from harness.specs.depth import DepthSpec
from harness.specs.detection import DetectionSpec
from harness.specs.encoders import UntrainedEncoderSpec
from harness.specs.run_key import run_key
from harness.specs.segmentation import SegmentationSpec
from harness.tracking.records import Record, RunsFolder, write_spec

pytestmark = pytest.mark.timeout(180)
SUBJECT = UntrainedEncoderSpec(kind="random", encoder="resnet_tiny", width=1, norm="batch", seed=0)
SMALL = {"subject": run_key(SUBJECT), "steps": 3, "batch": 2}


def ended(
    runs: RunsFolder, place: RunContext, data: Path, spec: DetectionSpec | DepthSpec | SegmentationSpec
) -> Record:
    """Execute the evaluation of an untrained encoder and return its record."""
    prepare_dataset(spec.data.dataset, data, lambda _: None)
    write_spec(runs, SUBJECT)
    return execute_run(write_spec(runs, spec), place)


def printed(table: str, cell: str) -> set[str]:
    """Return the metrics that a table prints for a cell."""
    layout = read_table_layout(table, declared_cell_ids(table))
    (group,) = (group for row in layout.rows for group, name in cells_by_group(row).items() if name == cell)
    return set(layout.group_metrics(group))


def check_tested_once(runs: RunsFolder, record: Record, spec: DetectionSpec | DepthSpec) -> None:
    """Check that a run compared no alternative settings, made all updates, and left no checkpoint."""
    folder = runs.attempt_folder(record.key)
    assert (record.state, record.kind, record.cost["updates"]) == ("done", spec.kind, 3)
    assert record.selection == json.loads((folder / "selection.json").read_text())
    assert record.selection["chosen"] == "as printed"
    assert not (folder / "checkpoints").exists()


@pytest.mark.slow
def test_a_detection_reports_the_metric_of_table_4a(runs: RunsFolder, place: RunContext, data: Path) -> None:
    """Check that a detection run uses the test images once, and reports the metric that Table 4a prints."""
    spec = expand_table("4a", "laptop", 1, "byol_detection").replicates[0].evaluation
    assert isinstance(spec, DetectionSpec)
    small = replace(spec, **SMALL, samples=8, warmup_steps=0)
    record = ended(runs, place, data, small)
    check_tested_once(runs, record, small)
    assert set(record.results) == printed("4a", "byol_detection")
    assert 0 <= record.results["detection.ap50"] <= 100


def test_a_depth_estimation_reports_the_metrics_of_table_4b(runs: RunsFolder, place: RunContext, data: Path) -> None:
    """Check that depth estimation uses the test images once, and reports the five metrics that Table 4b prints."""
    spec = expand_table("4b", "laptop", 1, "byol").replicates[0].evaluation
    assert isinstance(spec, DepthSpec)
    small = replace(spec, **SMALL)
    record = ended(runs, place, data, small)
    check_tested_once(runs, record, small)
    assert set(record.results) == printed("4b", "byol")


def test_a_diverged_segmentation_does_not_delay_the_choice(runs: RunsFolder, place: RunContext, data: Path) -> None:
    """Check that a segmentation that diverges counts as ended, so that the best of the others can be selected."""
    replicate = expand_table("4a", "laptop", 1, "byol_segmentation").replicates[0]
    one = replicate.candidates[0]
    assert isinstance(one, SegmentationSpec)
    wild = replace(one, **SMALL, learning_rate=1e30, crop=17)
    record = ended(runs, place, data, wild)
    assert record.state == "diverged"
    assert isinstance(wild, CandidateSpec)
    assert read_status(runs, record.key, wild) == "diverged"
    assert replicate.evaluation.needs == tuple(run_key(candidate) for candidate in replicate.candidates)


def test_candidates_are_planned_before_their_choices(runs: RunsFolder) -> None:
    """Check that the best segmentation is selected right after its candidates, and check the numbers of updates."""
    plan = make_plan(
        [expand_table("4a", "laptop", 1), expand_table("4b", "laptop", 1)],
        runs,
        MachineSpeeds(find_machine("cpu", "here")),
    )
    kinds = [run.kind for run in plan.runs]
    assert kinds.count("pretrain") == 3  # supervised, SimCLR and BYOL
    assert {kind: kinds.count(kind) for kind in ("segmentation", "choice", "detection", "depth")} == {
        "segmentation": 6,
        "choice": 3,
        "detection": 3,
        "depth": 3,
    }
    assert all(kinds[place - 2 : place] == ["segmentation"] * 2 for place, kind in enumerate(kinds) if kind == "choice")
    for run in plan.runs:
        if isinstance(run.spec, SegmentationSpec | DetectionSpec | DepthSpec):
            assert run.spec.updates == run.spec.steps
