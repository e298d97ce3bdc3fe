"""Check that real networks of timm and transformers are planned, and pass the short runs of a rehearsal."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest

from harness.config.rehearsal import shorten_for_rehearsal
from harness.execution.context import RunContext
from harness.execution.run import execute_run
from harness.launch.site import read_site
from harness.study import references, rehearsal
from harness.study.study import Study
from harness.tracking.records import write_spec
from tests.support.foreign_encoders import IMAGE_SIZE, write_timm_folder, write_transformers_folder


@pytest.mark.slow
@pytest.mark.parametrize(
    ("write_folder", "family", "evaluations"),
    [
        (write_timm_folder, "vit", ("knn_imagenet", "linear_imagenet", "transfer_linear", "finetune_semi")),
        (write_transformers_folder, "dinov2", ("finetune_semi",)),
    ],
)
def test_classification_takes_a_foreign_encoder(
    write_folder: Callable[[Path, str], object],
    family: str,
    evaluations: tuple[str, ...],
    own_checkout: Path,
    data: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Check the way from a library's folder to test results, in the home of a rehearsal and at the encoder's size."""
    write_folder(own_checkout / "theirs", family)
    name, real = references.resolve_encoder(str(own_checkout / "theirs"), "laptop").name, read_site()
    context = RunContext(runs=str(real.rehearsal.runs.path), data=str(data), commit="test")
    for evaluation in evaluations:
        study = Study(encoder=name, evaluate=evaluation, set={"evaluate.data.dataset": "digits"})
        short = shorten_for_rehearsal(study.selection.requested)
        plan = rehearsal._reset_and_plan(short, "laptop", real.rehearsal, real.runs)
        assert {run.cost.shape.image_size for run in plan.runs} == {IMAGE_SIZE}
        records = [execute_run(write_spec(real.rehearsal.runs, run.spec), context) for run in plan.runs]
        assert {record.state for record in records} == {"done"}, evaluation
        assert records[-1].results
