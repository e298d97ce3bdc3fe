"""Check that two workers on Ray Train with FFCV take the same optimizer steps as one process without Ray."""

from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import pytest
import torch
from safetensors.torch import load_file

from harness.config.expansion.table_spec import TableSpec
from harness.data.preparation.prepare import prepare_dataset
from harness.evaluation.linear.spec import LinearSpec
from harness.execution.context import RunContext
from harness.execution.run import execute_run
from harness.planning.plan import Plan
from harness.planning.site import Site
from harness.specs.datasets import dataset_facts
from harness.specs.pretraining import PretrainSpec
from harness.specs.run_key import run_key
from harness.tracking.records import MetricLog, RunsFolder, write_spec
from tests.support.changed_tables import keep_only

pytest.importorskip("ray.tune")
from harness.launch.ray_tune.sweep import execute_plan

PHOTOS = "pets-synthetic"  # a dataset of JPEGs with many sizes, which FFCV reads
WITHIN = 1e-4  # tolerance for float32; for float64, tests/training/test_distributed.py uses 1e-8


@pytest.fixture
def photos(tiny_specs: tuple[PretrainSpec, LinearSpec], data: Path) -> PretrainSpec:
    """Return a BYOL pretraining run of about ten steps on photographs."""
    prepare_dataset(PHOTOS, data, lambda _: None)
    facts = dataset_facts(PHOTOS)
    epochs = 10 * tiny_specs[0].schedule.batch_size // facts.images("train") + 1
    # A large learning rate would amplify float32's rounding errors with every step.
    return replace(
        tiny_specs[0],
        optimizer=replace(tiny_specs[0].optimizer, base_lr=0.01 * tiny_specs[0].optimizer.base_lr),
        data=replace(tiny_specs[0].data, dataset=PHOTOS, **facts.spec_fields()),
        schedule=replace(tiny_specs[0].schedule, epochs=epochs),
    )


@pytest.mark.soak  # end_to_end/test_mock_gpus.py checks the same with NCCL
@pytest.mark.ray
@pytest.mark.ffcv
@pytest.mark.timeout(600)
def test_two_workers_make_the_same_updates_as_one(
    photos: PretrainSpec,
    two_cells: TableSpec,
    plan_tables: Callable[..., Plan],
    runs: RunsFolder,
    data: Path,
    tmp_path: Path,
) -> None:
    key = run_key(photos)
    cell_seed = replace(
        two_cells.cell_seeds[0],
        encoder=photos,
        encoder_key=key,
        evaluation=photos,
        evaluation_key=key,
        evaluation_config=None,
        candidates=(),
    )
    plan = plan_tables(keep_only(two_cells, cell_seed))
    said = list[str]()
    outcome = execute_plan(plan, Site(home=runs.path.parent, data=data, tracking_uri="", devices=2), said.append)
    assert set(outcome.statuses.values()) == {"done"}, said

    alone = RunsFolder(tmp_path / "alone")
    write_spec(alone, photos)
    execute_run(key, RunContext(runs=str(alone.path), data=str(data), commit="test"))
    records = [runs.read(key), alone.read(key)]
    worlds = [record.environment["world"] for record in records if record]
    assert worlds == [2, 1]
    assert len(losses(alone, key)) >= 10
    assert losses(runs, key) == pytest.approx(losses(alone, key), rel=WITHIN)
    check_states(runs, alone, key)


def losses(runs: RunsFolder, key: str) -> dict[int, float]:
    """Return the losses of a run by step."""
    return {
        point.step: point.metrics["pretrain.loss"]
        for point in MetricLog(runs.attempt_folder(key) / "spool.jsonl").read()
        if point.step
    }


def check_states(together: RunsFolder, alone: RunsFolder, key: str) -> None:
    """Check that the encoders of two runs have nearly equal weights and batch-norm statistics.

    All weights are compared as one long vector, because some single tensors contain only rounding errors: the gradient
    of a bias before batch norm is 0.
    """
    two, one = (load_file(runs.attempt_folder(key) / "encoder.safetensors") for runs in (together, alone))
    assert two.keys() == one.keys()
    for ending in (("weight", "bias"), "running_mean", "running_var"):
        names = [name for name in one if name.endswith(ending)]
        of_two = torch.cat([two[name].reshape(-1) for name in names])
        of_one = torch.cat([one[name].reshape(-1) for name in names])
        distance = float((of_two - of_one).norm() / of_one.norm())
        assert distance <= WITHIN, f"{ending}: {distance}"
