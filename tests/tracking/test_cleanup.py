"""Check which files `harness clean` may delete, and how it retires runs."""

import errno
import subprocess
import sys
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from unittest.mock import Mock

import pytest

from harness.config.expansion.expand import expand_table
from harness.config.expansion.table_spec import TableSpec
from harness.core import lease
from harness.core.errors import ConfigError
from harness.core.files import pid_namespace_id
from harness.core.lease import Heartbeat, write_lease
from harness.evaluation.linear.spec import LinearSpec
from harness.execution.context import RunContext
from harness.execution.run import execute_run
from harness.launch.driver import driver_folder
from harness.planning.plan import read_status
from harness.planning.site import Site
from harness.specs.choice import NETWORK_FILE
from harness.specs.encoders import ImportedEncoderSpec
from harness.specs.pretraining import PretrainSpec
from harness.specs.run_key import run_key
from harness.tracking.attempts import Attempt
from harness.tracking.cleanup import driver_is_running, find_garbage, restore_runs, retire_runs
from harness.tracking.records import FEATURES_FOLDER, Record, RunsFolder, write_spec
from tests.support.messages import raises_naming

Tiny = tuple[PretrainSpec, LinearSpec]


def test_unreadable_runs_of_other_users_are_left_alone(
    runs: RunsFolder,
    tmp_path: Path,
    write_record: Callable[..., Record],
    two_cells: TableSpec,
    forbid: Callable[[Path], None],
) -> None:
    theirs, mine = (write_record(cell_seed.encoder, "done").key for cell_seed in two_cells.cell_seeds[:2])
    sweep = tmp_path / "ray" / "sweep-theirs"
    for folder in (sweep, *(runs.attempt_folder(key) / "checkpoints" for key in (theirs, mine))):
        folder.mkdir(parents=True)
    forbid(runs.attempt_folder(theirs))
    forbid(sweep)
    assert [one.path for one in find_garbage(runs, tmp_path / "ray")] == [runs.attempt_folder(mine) / "checkpoints"]
    assert driver_is_running(tmp_path / "ray"), "a sweep that cannot be read may still be running"


def test_the_chosen_network_is_kept_because_a_wider_grid_may_choose_it_again(
    runs: RunsFolder, write_record: Callable[..., Record], tmp_path: Path
) -> None:
    cell_seed = expand_table("8", "laptop", seeds=1, cell_id="byol").cell_seeds[0]
    for spec in (cell_seed.encoder, *cell_seed.candidates):
        write_record(spec, "done")
    (runs.attempt_folder(run_key(cell_seed.candidates[0])) / NETWORK_FILE).write_bytes(b"0" * 1000)
    write_record(cell_seed.evaluation, "done")
    assert list(find_garbage(runs, tmp_path / "ray")) == []


def test_tunes_results_are_a_cache_unless_a_sweep_is_writing_them(
    runs: RunsFolder, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(lease, "HEARTBEAT_SECONDS", 0.01)
    site = Site(home=runs.path.parent, data=tmp_path, tracking_uri="")
    ours = site.home / "tune" / "table5b_laptop_2026-01-02_10-14-01_5d1592"
    users = site.home / "tune" / "train_2026-01-02_10-14-01"  # Tune's default name
    for folder in (ours, users):
        folder.mkdir(parents=True)
    (users / "tuner.pkl").touch()
    with driver_folder(site):
        assert list(find_garbage(runs, site.ray_folder)) == []
    assert [one.path for one in find_garbage(runs, site.ray_folder)] == [ours]


def test_features_are_deleted_and_their_encoders_stay(
    runs: RunsFolder, tiny_specs: Tiny, write_record: Callable[..., Record], tmp_path: Path
) -> None:
    imported = ImportedEncoderSpec(
        kind="imported", encoder="resnet_tiny", width=1, padding="torch", tensors_sha256="0" * 64
    )
    keys = [write_record(tiny_specs[0], "done").key, write_record(imported, "done").key]
    folders = [runs.attempt_folder(key) / FEATURES_FOLDER for key in keys]
    for folder in folders:
        folder.mkdir()
        (folder / "digits-train-0123456789abcdef.safetensors").write_bytes(b"0" * 1000)
        (folder.parent / "encoder.safetensors").write_bytes(b"0")
    found = list(find_garbage(runs, tmp_path / "ray"))
    assert [(one.path, one.bytes) for one in found] == [(folder, 1000) for folder in sorted(folders)]
    for one in found:
        one.remove()
    assert all((folder.parent / "encoder.safetensors").exists() for folder in folders)
    assert list(find_garbage(runs, tmp_path / "ray")) == []


def test_only_old_checkpoints_partial_files_and_rays_files_are_deleted(
    runs: RunsFolder, tiny_specs: Tiny, write_record: Callable[..., Record], tmp_path: Path
) -> None:
    retired = runs.run_folder(run_key(tiny_specs[0])) / "attempt-1"
    retired.mkdir(parents=True)
    write_record(tiny_specs[0], "retired", results={})
    retired.with_name("attempt-2").mkdir()
    needed = write_record(tiny_specs[0], "done")
    with subprocess.Popen([sys.executable, "-c", ""]) as ended:
        pass
    half = f".encoder.{pid_namespace_id()}.{ended.pid}"
    going = {
        runs.attempt_folder(needed.key) / half,
        retired / "checkpoints",
        runs.attempt_folder(needed.key) / "checkpoints",
        tmp_path / "ray" / "sweep-1",
    }
    for folder in going:
        folder.mkdir(parents=True, exist_ok=True)
        (folder / "bulk").write_bytes(b"0" * 1000)
    found = {one.path: one for one in find_garbage(runs, tmp_path / "ray")}
    assert set(found) == going
    assert found[tmp_path / "ray" / "sweep-1"].bytes == 1000
    for one in found.values():
        one.remove()
    assert not any(folder.exists() for folder in going)
    assert runs.read(needed.key) == needed
    assert list(find_garbage(runs, tmp_path / "ray")) == []


def test_runs_retired_after_they_finished_are_kept(
    runs: RunsFolder, tiny_specs: Tiny, tmp_path: Path, hold_run: Callable[[str], Attempt]
) -> None:
    attempt = hold_run(run_key(tiny_specs[0]))
    finished = replace(attempt.record, state="done", results={"pretrain.loss": 1.0})
    attempt.end(finished)
    attempt.release()
    retire_runs(runs, [finished.key], "the code has changed since")
    assert list(find_garbage(runs, tmp_path / "ray")) == []
    again = hold_run(finished.key)
    again.end(finished)
    again.release()
    assert list(find_garbage(runs, tmp_path / "ray")) == []


@pytest.mark.parametrize("state", ["running", "failed", "stopped", "retired"])
def test_checkpoints_from_which_a_run_may_continue_are_kept(
    runs: RunsFolder, tiny_specs: Tiny, write_record: Callable[..., Record], tmp_path: Path, state: str
) -> None:
    (runs.attempt_folder(write_record(tiny_specs[0], state).key) / "checkpoints").mkdir()
    assert list(find_garbage(runs, tmp_path / "ray")) == []


def test_a_run_with_a_damaged_record_is_kept(
    runs: RunsFolder, tiny_specs: Tiny, write_record: Callable[..., Record], tmp_path: Path
) -> None:
    folder = runs.attempt_folder(write_record(tiny_specs[0], "done").key)
    (folder / "record.json").write_bytes(b"\x7b\xff")
    (folder / "checkpoints").mkdir()
    assert list(find_garbage(runs, tmp_path / "ray")) == []


def test_files_that_are_in_use_are_kept(
    runs: RunsFolder,
    tiny_specs: Tiny,
    write_record: Callable[..., Record],
    tmp_path: Path,
    hold_run: Callable[[str], Attempt],
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    record = write_record(tiny_specs[0], "running")
    idle = write_record(tiny_specs[1], "done")
    (runs.attempt_folder(idle.key) / FEATURES_FOLDER).mkdir()
    (scratch := tmp_path / "ray" / "sweep-1").mkdir(parents=True)
    monkeypatch.setattr(lease, "HEARTBEAT_SECONDS", 0.01)
    write_lease(scratch)
    working = [hold_run(record.key).release, Heartbeat(scratch).stop]
    assert list(find_garbage(runs, tmp_path / "ray")) == []
    for stop in working:
        stop()
    assert {one.path for one in find_garbage(runs, tmp_path / "ray")} == {
        runs.attempt_folder(idle.key) / FEATURES_FOLDER,
        scratch,
    }


def test_retiring_an_encoder_retires_its_evaluations(
    runs: RunsFolder, two_cells: TableSpec, write_record: Callable[..., Record]
) -> None:
    for cell_seed in two_cells.cell_seeds[:2]:
        write_record(cell_seed.encoder, "done")
        write_record(cell_seed.evaluation, "done")
    mine, other = two_cells.cell_seeds[:2]
    retired = retire_runs(runs, [mine.encoder_key], "wrong data")
    assert {record.key for record in retired} == {mine.encoder_key, mine.evaluation_key}
    for cell_seed, expected in ((mine, "missing"), (other, "done")):
        assert read_status(runs, cell_seed.encoder_key, cell_seed.encoder) == expected
        assert read_status(runs, cell_seed.evaluation_key, cell_seed.evaluation) == expected
    record = runs.read(mine.encoder_key)
    assert record is not None
    assert record.error == "wrong data"


@pytest.mark.parametrize("order", [1, -1], ids=["before", "after"])
def test_an_evaluation_that_was_retired_alone_does_not_return_with_its_encoder(
    order: int, runs: RunsFolder, two_cells: TableSpec, write_record: Callable[..., Record]
) -> None:
    cell_seed = two_cells.cell_seeds[0]
    encoder = write_record(cell_seed.encoder, "done").key
    alone = write_record(cell_seed.evaluation, "done").key
    following = write_record(replace(cell_seed.evaluation, seed=1), "done").key
    for key in (alone, encoder)[::order]:
        retire_runs(runs, [key], "wrong")
    assert {record.key for record in restore_runs(runs, [encoder])} == {encoder, following}
    assert [record.key for record in restore_runs(runs, [alone])] == [alone]


def test_retiring_in_a_read_only_results_directory_gets_one_sentence(
    runs: RunsFolder, tiny_specs: Tiny, write_record: Callable[..., Record], monkeypatch: pytest.MonkeyPatch
) -> None:
    key = write_record(tiny_specs[0], "done").key
    monkeypatch.setattr(Path, "replace", Mock(side_effect=OSError(errno.EROFS, "Read-only file system")))
    with raises_naming(ConfigError, runs.path, "Read-only file system"):
        retire_runs(runs, [key], "wrong data")


def test_retiring_a_candidate_retires_the_choice(runs: RunsFolder, write_record: Callable[..., Record]) -> None:
    cell_seed = expand_table("8", "laptop", seeds=1, cell_id="byol").cell_seeds[0]
    for spec in cell_seed.specs.values():
        write_record(spec, "done")
    first, second = (run_key(candidate) for candidate in cell_seed.candidates)
    assert {record.key for record in retire_runs(runs, [first], "wrong")} == {first, cell_seed.evaluation_key}
    assert read_status(runs, second, cell_seed.candidates[1]) == "done"
    assert {record.key for record in retire_runs(runs, [cell_seed.encoder_key], "wrong")} == set(cell_seed.keys)


@pytest.mark.slow
def test_a_retired_run_starts_from_scratch(runs: RunsFolder, run_context: RunContext, tiny_specs: Tiny) -> None:
    key = write_spec(runs, tiny_specs[0])
    first = execute_run(key, run_context)
    (runs.attempt_folder(key) / FEATURES_FOLDER).mkdir()
    retire_runs(runs, [key], "try again")
    again = execute_run(key, run_context)
    assert again.started_unix_s > first.started_unix_s
    assert again.results == first.results
    aside = runs.run_folder(key) / "attempt-1"
    assert {"record.json", "spool.jsonl", "encoder.safetensors", FEATURES_FOLDER} <= {
        path.name for path in aside.iterdir()
    }
    assert not (runs.attempt_folder(key) / FEATURES_FOLDER).exists(), (
        "the cached features of the retired encoder must be gone"
    )
    steps = [point.step for point in runs.metric_log(key).read()]
    assert steps == sorted(set(steps)), "the old and the new metrics are mixed"


def test_a_running_run_cannot_be_retired(
    runs: RunsFolder,
    tiny_specs: Tiny,
    write_record: Callable[..., Record],
    hold_run: Callable[[str], Attempt],
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    record = write_record(tiny_specs[0], "running")
    monkeypatch.setattr(lease, "HEARTBEAT_SECONDS", 0.01)
    attempt = hold_run(record.key)
    with raises_naming(ConfigError, record.key):
        retire_runs(runs, [record.key], "why not")
    attempt.release()
    assert [retired.key for retired in retire_runs(runs, [record.key], "why not")] == [record.key]
