"""Change one bit in a file that a run reads, and check that the run fails and names the file."""

import os
import shutil
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import pytest

from harness.core.errors import DataError
from harness.data.storage.beton import Beton, DamagedDatasetError
from harness.evaluation.linear.spec import LinearSpec
from harness.execution.context import RunContext
from harness.execution.run import execute_run
from harness.models.resnet import ResNet
from harness.specs.pretraining import PretrainSpec
from harness.tracking.records import Record, RunsFolder, write_spec
from harness.training.checkpoint import save_encoder
from tests.support.messages import raises_naming

Tiny = tuple[PretrainSpec, LinearSpec]


@pytest.fixture
def encoder(runs: RunsFolder, tiny_specs: Tiny, write_record: Callable[..., Record]) -> Path:
    """Pretend that the pretraining is done, and return the file of its encoder."""
    write_record(tiny_specs[0], "done")
    path = runs.attempt_folder(write_spec(runs, tiny_specs[0])) / "encoder.safetensors"
    save_encoder(path, ResNet(*tiny_specs[0].architecture))
    return path


def flip(path: Path, place: int) -> None:
    """Change a bit as a faulty disk does, without changing the time of the file."""
    before = path.stat()
    content = bytearray(path.read_bytes())
    content[place] ^= 1
    with path.open("r+b") as file:
        file.write(content)
    os.utime(path, ns=(before.st_atime_ns, before.st_mtime_ns))


def test_a_changed_encoder_fails_its_evaluation(
    runs: RunsFolder, run_context: RunContext, tiny_specs: Tiny, encoder: Path
) -> None:
    flip(encoder, encoder.stat().st_size // 2)
    key = write_spec(runs, tiny_specs[1])
    with raises_naming(DataError, encoder):
        execute_run(key, run_context)
    record = runs.read(key)
    assert record is not None
    assert record.state == "failed"
    assert f"harness clean --retire {tiny_specs[1].subject}" in str(record.error)


@pytest.mark.slow
@pytest.mark.usefixtures("encoder")
def test_each_run_of_a_process_checks_the_images(
    runs: RunsFolder, run_context: RunContext, tiny_specs: Tiny, tmp_path: Path
) -> None:
    """Check that damage is noticed although an earlier run of the same process has found the image intact."""
    file = shutil.copytree(Path(run_context.data) / "digits", tmp_path / "digits") / "train.beton"
    run_context = replace(run_context, data=str(tmp_path))
    assert execute_run(write_spec(runs, tiny_specs[1]), run_context).state == "done"
    flip(file, int(Beton(file).starts[0]))
    with raises_naming(DamagedDatasetError, file):
        execute_run(write_spec(runs, replace(tiny_specs[1], epochs=2)), run_context)
