"""Check the records and files of detection, depth and segmentation runs, also with unusual imported ResNets."""

import json
import math
from dataclasses import replace
from pathlib import Path

import pytest

from harness.config.expansion.expand import expand_table
from harness.data.preparation.prepare import prepare_dataset
from harness.evaluation.depth.spec import DepthSpec
from harness.evaluation.detection.spec import DetectionSpec
from harness.evaluation.segmentation.spec import SegmentationSpec
from harness.execution import evaluate
from harness.execution.context import RunContext
from harness.execution.run import execute_run
from harness.models.interop.resnets import DEEPMIND_CONVENTIONS, EncoderConventions, build_imported_encoder
from harness.planning.cost import MachineSpeeds
from harness.planning.machines import find_machine
from harness.planning.plan import make_plan
from harness.reporting.layouts.table_layout import cells_by_group, read_table_layout
from harness.specs.encoders import UntrainedEncoderSpec
from harness.specs.run_key import run_key
from harness.tracking.records import Record, RunsFolder, write_spec
from tests.execution.evaluations.test_progress import short_evaluation
from tests.support.tiers import soak_except

pytestmark = pytest.mark.timeout(180)
SUBJECT = UntrainedEncoderSpec(kind="random", encoder="resnet_tiny", width=1, norm="batch", seed=0)
SMALL = {"subject": run_key(SUBJECT), "steps": 3, "batch_size": 2}


RESNETS = {
    "bottleneck-20-1x5-1x7-2x9-1x11": DEEPMIND_CONVENTIONS,
    "basic-18-1x18-1x20-1x22-1x26-cifar": EncoderConventions(padding="wide_stem", mean=(0.5,) * 3, std=(0.2,) * 3),
}


def ended(
    runs: RunsFolder, run_context: RunContext, data: Path, spec: DetectionSpec | DepthSpec | SegmentationSpec
) -> Record:
    """Execute the evaluation of an untrained encoder and return its record."""
    prepare_dataset(spec.data.dataset, data, lambda _: None)
    write_spec(runs, SUBJECT)
    return execute_run(write_spec(runs, spec), run_context)


def printed(table: str, cell: str) -> set[str]:
    """Return the metrics that a table prints for a cell."""
    layout = read_table_layout(table)
    (group,) = (group for row in layout.rows for group, name in cells_by_group(row).items() if name == cell)
    return set(layout.group_metrics(group))


def check_tested_once(runs: RunsFolder, record: Record, spec: DetectionSpec | DepthSpec) -> None:
    """Check that a run compared no alternative settings, made all updates, and left no checkpoint."""
    folder = runs.attempt_folder(record.key)
    assert (record.state, record.kind, record.cost["updates"]) == ("done", spec.kind, 3)
    assert record.selection == json.loads((folder / "selection.json").read_text())
    assert record.selection["candidates"] == [record.selection["chosen"]]
    assert not (folder / "checkpoints").exists()


@pytest.mark.slow
def test_a_detection_reports_the_metric_of_table_4a(runs: RunsFolder, run_context: RunContext, data: Path) -> None:
    spec = expand_table("4a", "laptop", 1, "byol_detection").cell_seeds[0].evaluation
    assert isinstance(spec, DetectionSpec)
    small = replace(spec, **SMALL, samples=8, warmup_steps=0, test_edge=32)
    record = ended(runs, run_context, data, small)
    check_tested_once(runs, record, small)
    assert set(record.results) == printed("4a", "byol_detection")
    assert 0 <= record.results["detection.ap50"] <= 100


@pytest.mark.slow
def test_a_depth_estimation_reports_the_metrics_of_table_4b(
    runs: RunsFolder, run_context: RunContext, data: Path
) -> None:
    spec = expand_table("4b", "laptop", 1, "byol").cell_seeds[0].evaluation
    assert isinstance(spec, DepthSpec)
    small = replace(spec, **SMALL)
    record = ended(runs, run_context, data, small)
    check_tested_once(runs, record, small)
    assert set(record.results) == printed("4b", "byol")


def test_candidates_are_planned_before_their_choices(runs: RunsFolder) -> None:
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


@pytest.mark.slow
@pytest.mark.parametrize("shape", soak_except(RESNETS, "bottleneck-20-1x5-1x7-2x9-1x11"))
@pytest.mark.parametrize("kind", ["segmentation", "depth", "detection"])
def test_a_dense_task_ends_with_finite_scores(
    kind: str, shape: str, runs: RunsFolder, run_context: RunContext, data: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Check odd numbers of channels, a stride of 8, and paddings that change the size of the maps."""
    monkeypatch.setattr(evaluate, "load_encoder", lambda _runs, _key: build_imported_encoder(shape, 1, RESNETS[shape]))
    spec = short_evaluation(kind)
    prepare_dataset(spec.data.dataset, data, lambda _: None)
    write_spec(runs, SUBJECT)
    record = execute_run(write_spec(runs, spec), run_context)
    assert record.state == "done"
    assert record.results
    assert all(map(math.isfinite, record.results.values()))
