"""Check that every kind of evaluation counts its images in progress.json, and says that it is done only at its end."""

from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from harness.config.expansion.expand import expand_table
from harness.data.preparation.prepare import prepare_dataset
from harness.data.storage.prepared_dataset import open_dataset
from harness.evaluation.knn.spec import KnnSpec
from harness.execution import run_observer
from harness.execution.context import RunContext
from harness.execution.progress_file import RunProgress, read_progress
from harness.execution.run import execute_run
from harness.specs.run_key import run_key
from harness.tracking.records import RunsFolder, write_spec
from tests.execution.evaluations.test_logistic import SUBJECT, logistic

PHASES = {  # the split that each phase reads
    "logistic": ["train", "valid", "test"],
    "knn": ["train", "valid", "valid", "test", "test"],  # the features of a split, and then its neighbours
    "linear": ["valid", "test"],
    "finetune": ["valid"],
    "segmentation": ["valid"],
    "depth": ["test"],
    "detection": ["test"],
}


def short_evaluation(kind: str) -> Any:
    """Return an evaluation of an untrained encoder that makes only a few updates."""
    if kind == "logistic":
        return logistic()
    if kind == "knn":
        shared: dict[str, Any] = {"evaluation_version": 1, "subject": run_key(SUBJECT), "data": logistic().data}
        return KnnSpec(
            kind="knn", evaluation="transfer_knn", neighbours=(5,), temperature=0.07, precision="float32", **shared
        )
    few = {"steps": 2, "batch_size": 2}
    table, cell, changes = {
        "linear": ("5b", "byol", {"epochs": 1}),
        "finetune": ("3", "finetune_byol_pets", few),
        "segmentation": ("4a", "byol_segmentation", few | {"crop": 17}),
        "depth": ("4b", "byol", few),
        "detection": ("4a", "byol_detection", few | {"samples": 8, "warmup_steps": 0, "test_edge": 32}),
    }[kind]
    cell_seed = expand_table(table, "laptop", 1, cell).cell_seeds[0]
    spec: Any = cell_seed.candidates[0] if cell_seed.candidates else cell_seed.evaluation
    return replace(spec, subject=run_key(SUBJECT), **changes)


@pytest.mark.slow
@pytest.mark.parametrize("kind", PHASES)
def test_every_phase_counts_its_images(
    kind: str, runs: RunsFolder, run_context: RunContext, data: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    spec = short_evaluation(kind)
    written = list[RunProgress]()
    write = run_observer.write_atomically

    def write_and_read(path: Path, content: bytes) -> None:
        write(path, content)
        progress = read_progress(path.parent)
        assert progress is not None
        written.append(progress)

    monkeypatch.setattr(run_observer, "write_atomically", write_and_read)
    prepare_dataset(spec.data.dataset, data, lambda _: None)
    write_spec(runs, SUBJECT)
    assert execute_run(write_spec(runs, spec), run_context).state == "done"
    phases = [progress.phase for progress in written if progress.phase is not None]
    dataset = open_dataset(spec.data.dataset, data)
    splits = dict(zip(dict.fromkeys(phase.name for phase in phases), PHASES[kind], strict=True))
    assert all(split in name for name, split in splits.items())
    sizes = [(name, len(dataset.positions(split))) for name, split in splits.items()]
    assert [(phase.name, phase.total) for phase in phases if phase.done == 0] == sizes
    assert [(phase.name, phase.done) for phase in phases if phase.done == phase.total] == sizes
    shares = [progress.share for progress in written if progress.share is not None]
    assert len(shares) == len(written)
    assert shares == sorted(shares)
    assert shares[-2] < shares[-1] == 1
