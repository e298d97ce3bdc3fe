"""Check that the dense tasks train and score imported ResNets whose shapes and conventions are none of ours."""

from __future__ import annotations

import math
from pathlib import Path

import pytest

from harness.data.preparation.prepare import prepare_dataset
from harness.execution import evaluate
from harness.execution.context import RunContext
from harness.execution.run import execute_run
from harness.models.interop.resnets import DEEPMIND_CONVENTIONS, EncoderConventions, build_imported_encoder
from harness.tracking.records import RunsFolder, write_spec
from tests.execution.evaluations.test_logistic import SUBJECT
from tests.execution.evaluations.test_progress import short_evaluation

RESNETS = {
    "bottleneck-20-1x5-1x7-2x9-1x11": DEEPMIND_CONVENTIONS,
    "basic-18-1x18-1x20-1x22-1x26-cifar": EncoderConventions(padding="wide_stem", mean=(0.5,) * 3, std=(0.2,) * 3),
}


@pytest.mark.slow
@pytest.mark.parametrize("shape", RESNETS)
@pytest.mark.parametrize("kind", ["segmentation", "depth", "detection"])
def test_a_dense_task_ends_with_finite_scores(
    kind: str, shape: str, runs: RunsFolder, place: RunContext, data: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Check odd numbers of channels, a stride of 8, and paddings that change the size of the maps."""
    monkeypatch.setattr(evaluate, "load_encoder", lambda _runs, _key: build_imported_encoder(shape, 1, RESNETS[shape]))
    spec = short_evaluation(kind)
    prepare_dataset(spec.data.dataset, data, lambda _: None)
    write_spec(runs, SUBJECT)
    record = execute_run(write_spec(runs, spec), place)
    assert record.state == "done"
    assert record.results
    assert all(map(math.isfinite, record.results.values()))
