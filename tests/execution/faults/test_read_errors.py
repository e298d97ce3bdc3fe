"""Check that a read error is retried and then fails a run, and is never taken for a damaged or missing file."""

import errno
from dataclasses import replace
from itertools import count
from pathlib import Path
from unittest.mock import Mock

import pytest
import torch
from safetensors import safe_open

from harness.data.storage.prepared_dataset import Dataset
from harness.evaluation.feature_cache import FeatureCache
from harness.evaluation.linear.spec import LinearSpec
from harness.evaluation.seal import Seal
from harness.execution.context import RunContext
from harness.execution.run import execute_run
from harness.execution.run_dataset import LocalCopies
from harness.models import tensor_files
from harness.models.resnet import ResNet
from harness.specs.pretraining import PretrainSpec
from harness.tracking.records import RunsFolder, write_spec
from harness.tracking.results import Results
from harness.training.checkpoint import Checkpoints
from harness.training.distributed import Ranks
from harness.training.loop import Stopped
from tests.support.failing_storage import LIST, OPEN, STAT, failing
from tests.support.messages import mentions

Tiny = tuple[PretrainSpec, LinearSpec]


@pytest.fixture
def key(runs: RunsFolder, run_context: RunContext, tiny_specs: Tiny, few_images: None) -> str:
    """Return the key of a pretraining that was stopped after a few updates."""
    key = write_spec(runs, tiny_specs[0])
    asked = count()
    with pytest.raises(Stopped):
        execute_run(key, replace(run_context, checkpoint_seconds=0.0), stop_requested=lambda: next(asked) > 2)
    return key


def read_checkpoints(runs: RunsFolder, key: str) -> dict[str, bytes]:
    """Return the checkpoints of a run's last attempt by their names."""
    return {path.name: path.read_bytes() for path in (runs.attempt_folder(key) / "checkpoints").iterdir()}


@pytest.mark.slow
@pytest.mark.parametrize("files", ["*.pt", "*/runs/*", "*/digits/*.[jn]*"])
def test_passing_errors_cost_no_update(
    files: str, key: str, runs: RunsFolder, run_context: RunContext, tiny_specs: Tiny
) -> None:
    """Check that a pretraining resumes, and is evaluated, although the first two reads of each file fail."""
    before = runs.metric_log(key).read()
    with failing(files, times=2):
        records = [execute_run(one, run_context) for one in (key, write_spec(runs, tiny_specs[1]))]
    assert [(record.state, record.notes) for record in records] == [("done", ())] * 2
    assert before[-1].step > 0
    assert runs.metric_log(key).read()[: len(before)] == before, "repeated updates would have other times"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("files", "calls", "code"),
    [
        ("*.pt", OPEN, errno.EIO),
        pytest.param("*.pt", OPEN, errno.EACCES, marks=pytest.mark.soak),  # a ticket of Kerberos has expired
        ("*/attempt-1/checkpoints", LIST, errno.EACCES),
        pytest.param("*/progress.json", OPEN, errno.ESTALE, marks=pytest.mark.soak),
        ("*/manifest.json", OPEN, errno.EIO),
        pytest.param("*.npy", OPEN, errno.EIO, marks=pytest.mark.soak),
    ],
)
def test_a_lasting_error_fails_the_run_and_deletes_nothing(
    files: str, calls: tuple[str, ...], code: int, key: str, runs: RunsFolder, run_context: RunContext
) -> None:
    before = read_checkpoints(runs, key)
    with failing(files, calls=calls, code=code), pytest.raises(OSError, match=f"Errno {code}"):
        execute_run(key, run_context)
    assert read_checkpoints(runs, key) == before
    assert not list(runs.path.rglob("lease.json"))


def test_a_lack_of_memory_is_no_damage(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Check the RuntimeError of torch's allocator, which has the same type as that for a damaged file."""
    Checkpoints(tmp_path).save(1, {})
    monkeypatch.setattr(torch, "load", lambda *_, **__: torch.empty(1 << 60, dtype=torch.uint8))
    with pytest.raises(RuntimeError, match="allocate"):
        Checkpoints(tmp_path).latest()


@pytest.mark.slow
def test_a_finished_run_does_not_seem_unfinished(key: str, runs: RunsFolder, run_context: RunContext) -> None:
    """Check that started.json does not take the place of record.json, after which the run would be trained again."""
    done = execute_run(key, run_context)
    said = list[str]()
    with failing("*/record.json", times=2, calls=STAT):
        assert runs.read(key) == done
    with failing("*/record.json", calls=STAT):
        assert runs.read_all([key], said.append) == {}
    (warning,) = said
    assert mentions(warning, runs.record_file(key), "Input/output error")


def test_a_curve_is_not_left_out_silently(runs: RunsFolder, capsys: pytest.CaptureFixture[str]) -> None:
    runs.metric_log("key").append(1, {"loss": 0.5})
    with failing("*/spool.jsonl"):
        assert Results(runs).curve("key") == []
    assert mentions(capsys.readouterr().err, "spool.jsonl", "Input/output error")


def test_a_choice_is_not_forgotten(tmp_path: Path) -> None:
    """Check that the seal waits for its file, without which another candidate could be tested."""
    (tmp_path / "selection.json").write_text('{"chosen": "first"}')
    with failing("*/selection.json", times=2, calls=STAT), failing("*/selection.json", times=2):
        assert Seal(tmp_path).read_choice() == {"chosen": "first"}


def test_tensors_do_not_seem_missing(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Check the error that safetensors raises whenever it cannot open a file."""
    path = tmp_path / "tensors"
    tensor_files.save_tensors(path, {"weight": torch.ones(1)})
    monkeypatch.setattr(tensor_files, "safe_open", Mock(side_effect=[FileNotFoundError(), safe_open(path, "pt")]))
    assert tensor_files.load_tensors(path, "remedy")["weight"].item() == 1


def test_features_are_not_replaced(tmp_path: Path, digits: Dataset) -> None:
    encoder = ResNet("resnet_tiny", 1, "batch")
    first, second = (FeatureCache(tmp_path, encoder, digits, 16, ranks=Ranks.split(1), note=pytest.fail) for _ in "12")
    first.prepare("valid")
    with failing("*.safetensors"), pytest.raises(OSError, match="Input/output error"):
        second.prepare("valid")


def test_an_unfinished_copy_is_kept(tmp_path: Path, digits: Dataset) -> None:
    """Check that a failure of the shared storage does not delete what a node has copied so far."""
    file = digits.folder / "train.beton"
    observer = Mock(stopping=lambda: False)
    copy = LocalCopies(digits.manifest, tmp_path, observer).nearest(file)
    unfinished = copy.rename(copy.with_name(".train.beton.partial"))
    with failing(str(file)):
        assert LocalCopies(digits.manifest, tmp_path, observer).nearest(file) == file
    assert unfinished.exists()
    with failing(str(file), times=2):
        assert LocalCopies(digits.manifest, tmp_path, observer).nearest(file) == copy
