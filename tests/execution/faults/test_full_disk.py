"""Check that full or read-only storage gives one clear error and no loss of data, and that runs can resume."""

import shutil
import subprocess
from collections.abc import Callable, Iterator
from dataclasses import replace
from pathlib import Path

import pytest
from PIL import Image

from harness.cli import main
from harness.core.errors import ConfigError
from harness.evaluation.linear.spec import LinearSpec
from harness.execution import pretrain
from harness.execution.context import RunContext
from harness.execution.run import DiskFullError, execute_run
from harness.execution.run_observer import RunObserver
from harness.planning.site import check_home_writable, read_site
from harness.specs.pretraining import PretrainSpec
from harness.tracking.records import Record, RunsFolder, write_spec
from harness.training.checkpoint import Checkpoints
from tests.support.messages import raises_naming
from tests.support.small_disk import fill_disk, mount_small_disk
from tests.support.tiers import soak_except

Tiny = tuple[PretrainSpec, LinearSpec]


@pytest.fixture
def small(tmp_path: Path) -> Iterator[Path]:
    """Mount a file system of 6 MB."""
    yield from mount_small_disk(tmp_path / "small", megabytes=6)


@pytest.fixture(scope="module")
def undisturbed(data: Path, tiny_specs: Tiny, tmp_path_factory: pytest.TempPathFactory) -> Record:
    """Return the record of a run that always had enough space."""
    runs = RunsFolder(tmp_path_factory.mktemp("undisturbed"))
    return execute_run(write_spec(runs, tiny_specs[0]), RunContext(runs=str(runs.path), data=str(data), commit="test"))


@pytest.mark.slow
@pytest.mark.parametrize("where", soak_except(["checkpoint", "spool", "record"], "checkpoint"))
def test_a_full_disk_is_reported_and_the_run_resumes_with_the_same_results(
    where: str,
    small: Path,
    run_context: RunContext,
    tiny_specs: Tiny,
    undisturbed: Record,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    there = RunsFolder(small / "runs")
    key = write_spec(there, tiny_specs[0])
    run_context = replace(run_context, runs=str(there.path), checkpoint_seconds=0.0)

    def full_before(owner: object, name: str, due: Callable[..., bool]) -> None:
        real = getattr(owner, name)

        def instead(*arguments: object, **named: object) -> object:
            if due(*arguments):
                fill_disk(small)
            return real(*arguments, **named)

        monkeypatch.setattr(owner, name, instead)

    if where == "checkpoint":
        full_before(Checkpoints, "save", lambda _, step, __: step == 20)
    elif where == "spool":
        full_before(RunObserver, "report", lambda _, step, __: step == 12)
    else:
        full_before(pretrain, "replace", lambda *_: True)  # the disk is full when the final record is written
    with raises_naming(DiskFullError, there.path):
        execute_run(key, run_context)
    monkeypatch.undo()
    assert not list((small / "runs").rglob("*lease*"))
    (small / "filler").unlink()
    again = execute_run(key, run_context)
    assert again.state == "done"
    assert again.results == undisturbed.results
    assert not [path for path in (small / "runs").rglob(".*") if path.is_file()], "partial files must be deleted"


def test_a_read_only_results_directory_is_named_before_any_training(
    small: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    subprocess.run(["mount", "-o", "remount,ro", str(small)], check=True)
    monkeypatch.setenv("HARNESS_HOME", str(small / "home"))
    with raises_naming(ConfigError, f"HARNESS_HOME={small / 'home'}", "Read-only file system"):
        check_home_writable(read_site().home)


@pytest.mark.slow
def test_prepared_datasets_may_be_read_only(
    small: Path, data: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("HARNESS_DATA", str(small))
    monkeypatch.setenv("HARNESS_HOME", str(tmp_path / "home"))
    shutil.copytree(data / "digits", small / "digits")
    (tmp_path / "photos").mkdir()
    for shade in range(40):
        Image.new("RGB", (8, 8), (shade, 0, 0)).save(tmp_path / "photos" / f"{shade}.png")
    prepare_photos = ["prepare", "photos", "--imagefolder", str(tmp_path / "photos"), "--no-labels"]
    assert main(prepare_photos) == 0
    subprocess.run(["mount", "-o", "remount,ro", str(small)], check=True)

    assert main(prepare_photos) == 0
    assert main(["run", "byol", "--set=epochs=1", "--evaluate=knn", "--seeds=1", "--debug"]) == 0
    assert main(["prepare", "cifar10", "--synthetic"]) == 2
    assert "HARNESS_DATA" in capsys.readouterr().err.splitlines()[-1]
