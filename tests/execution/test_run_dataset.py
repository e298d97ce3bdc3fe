"""Check that datasets are copied once to a node's own disk and verified, and that runs also work without a copy."""

import fcntl
import hashlib
import math
import os
import shutil
import socket
import subprocess
import sys
import tempfile
import threading
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest

from harness.core.errors import ConfigError, DataError
from harness.data.storage.beton import DamagedDatasetError
from harness.data.storage.prepared_dataset import Dataset
from harness.evaluation.linear.spec import LinearSpec
from harness.execution import run_dataset
from harness.execution.context import RunContext
from harness.execution.run import execute_run
from harness.execution.run_dataset import open_run_dataset
from harness.execution.run_observer import RunObserver
from harness.planning.site import read_site
from harness.specs.pretraining import PretrainSpec
from harness.tracking.records import RunsFolder, write_spec
from tests.support.messages import mentions, raises_naming


@pytest.fixture
def scratch(tmp_path: Path) -> Path:
    """Return an empty folder that represents the node's own disk."""
    folder = tmp_path / "scratch"
    folder.mkdir()
    return folder


@pytest.fixture
def shared_data(data: Path, tmp_path: Path) -> Path:
    """Return a private copy of the prepared digits dataset, which a test may change."""
    return Path(shutil.copytree(data, tmp_path / "data"))


@pytest.fixture
def observer(tmp_path: Path) -> RunObserver:
    """Return an observer for a run that is never asked to stop."""
    return RunObserver(tmp_path / "run", lambda: None)


@pytest.fixture
def open_digits(runs: RunsFolder, shared_data: Path, scratch: Path, observer: RunObserver) -> Callable[..., Dataset]:
    """Return a function that opens the digits dataset in the same way as a run."""

    def opening(**changes: Any) -> Dataset:
        place = RunContext(runs=str(runs.path), data=str(shared_data), commit="test", scratch=str(scratch))
        return open_run_dataset("digits", replace(place, **changes), observer)

    return opening


def copies(scratch: Path) -> list[str]:
    """Return the names of all files in the scratch folder except locks."""
    return sorted(path.name for path in scratch.rglob("*") if path.is_file() and path.name != ".lock")


def change(file: Path, pixels: int) -> str:
    """Invert some bytes in the middle of a file and return its new SHA-256."""
    content = bytearray(file.read_bytes())
    middle = len(content) // 2
    for at in range(middle, middle + pixels):
        content[at] = 255 - content[at]
    file.write_bytes(content)
    return hashlib.sha256(content).hexdigest()


def test_only_the_files_that_a_run_reads_are_copied(
    open_digits: Callable[..., Dataset], shared_data: Path, scratch: Path, observer: RunObserver
) -> None:
    dataset = open_digits()
    assert dataset.file_name("test") == "test.beton"
    assert copies(scratch) == []
    copy = dataset.beton_path("train+valid")
    assert copies(scratch) == ["train.beton"]
    assert copy.is_relative_to(scratch)
    assert copy.read_bytes() == (shared_data / "digits" / "train.beton").read_bytes()
    assert open_digits(scratch="").beton_path("train") == shared_data / "digits" / "train.beton"
    assert observer.notes == []


@pytest.mark.slow
def test_a_run_gives_the_same_results_from_a_copy_and_replaces_a_damaged_one(
    runs: RunsFolder,
    shared_data: Path,
    scratch: Path,
    tiny_specs: tuple[PretrainSpec, LinearSpec],
    run_context: RunContext,
) -> None:
    spec = tiny_specs[0]
    run_context = replace(run_context, data=str(shared_data), scratch=str(scratch))
    elsewhere = [RunsFolder(runs.path.with_name(name)) for name in ("shared", "changed")]
    record = execute_run(write_spec(runs, spec), run_context)
    assert (copies(scratch), record.notes) == (["test.beton", "train.beton"], ())
    key = write_spec(elsewhere[0], spec)
    assert record.results == execute_run(key, replace(run_context, runs=str(elsewhere[0].path), scratch="")).results
    change(next(scratch.rglob("train.beton")), 1000)
    key = write_spec(elsewhere[1], spec)
    again = replace(run_context, runs=str(elsewhere[1].path))
    with raises_naming(DamagedDatasetError, scratch, "train.beton", "HARNESS_SCRATCH"):
        execute_run(key, again)
    assert execute_run(key, again).results == record.results


def test_an_original_is_never_discarded(shared_data: Path, run_context: RunContext) -> None:
    """Check that a damaged dataset stays, even if it is prepared below the folder for copies."""
    original = shared_data / "digits" / "train.beton"
    for scratch in ("", str(shared_data), str(shared_data.parent)):
        run_dataset.discard_copy(original, replace(run_context, data=str(shared_data), scratch=scratch))
    assert original.exists()


def test_a_folder_that_others_can_write_is_not_read(scratch: Path, open_digits: Callable[..., Dataset]) -> None:
    old = open_digits().beton_path("train").parents[2]
    old.chmod(0o777)
    (scratch / "other").mkdir(mode=0o700)
    (scratch / f"harness-{os.getuid()}-0").symlink_to(scratch / "other")
    new = open_digits().beton_path("train").parents[2]
    assert new != old
    assert (new.parent, new.lstat().st_mode) == (scratch, 0o40700)


def test_the_name_of_the_folder_cannot_be_guessed(open_digits: Callable[..., Dataset]) -> None:
    first = open_digits().beton_path("train")
    assert open_digits().beton_path("train") == first
    shutil.rmtree(first.parents[2])
    assert open_digits().beton_path("train") != first


@pytest.mark.parametrize("ending", ["0", "z"])
def test_a_process_that_is_overtaken_uses_the_folder_of_the_other(
    ending: str, open_digits: Callable[..., Dataset], scratch: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Check that two processes that both found no folder agree on one, whichever of their names sorts first."""
    copies_of_the_other = []

    def create_after_the_other(**_: Any) -> str:
        monkeypatch.undo()
        copies_of_the_other.append(open_digits().beton_path("train"))
        late = scratch / f"harness-{os.getuid()}-{ending * 9}"
        late.mkdir(mode=0o700)
        return str(late)

    monkeypatch.setattr(tempfile, "mkdtemp", create_after_the_other)
    assert [open_digits().beton_path("train")] == copies_of_the_other
    assert copies(scratch) == ["train.beton"]


@pytest.mark.soak
def test_two_processes_share_one_copy(shared_data: Path, scratch: Path, tmp_path: Path) -> None:
    program = f"""
import pathlib, time
from harness.execution import run_dataset
from harness.execution.run_observer import RunObserver
from harness.execution.context import RunContext
made = run_dataset.LocalCopies._make_copy
def slowly(*given):
    print("copying")
    time.sleep(1)
    return made(*given)
run_dataset.LocalCopies._make_copy = slowly
watched = RunObserver(pathlib.Path({str(tmp_path)!r}), lambda: None)
place = RunContext(runs="", data={str(shared_data)!r}, commit="test", scratch={str(scratch)!r})
print("ready", flush=True)
input()
print(run_dataset.open_run_dataset("digits", place, watched).beton_path("train"), watched.notes)
"""
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    both = [subprocess.Popen([sys.executable, "-c", program], text=True, **pipes) for _ in range(2)]  # type: ignore[call-overload]
    for each in both:
        assert each.stdout.readline() == "ready\n"
    for each in both:
        each.stdin.write("go\n")
        each.stdin.flush()
    said = sorted((each.communicate(timeout=120)[0].splitlines() for each in both), key=len)
    (copy,) = scratch.rglob("train.beton")
    assert said == [[f"{copy} []"], ["copying", f"{copy} []"]]
    assert copies(scratch) == ["train.beton"]


@pytest.mark.parametrize("torn", ["train.beton", ".train.beton.partial"])
def test_a_truncated_copy_is_replaced(
    torn: str, open_digits: Callable[..., Dataset], shared_data: Path, scratch: Path, observer: RunObserver
) -> None:
    copy = open_digits().beton_path("train")
    copy.unlink()
    copy.with_name(torn).write_bytes(b"torn")
    assert open_digits().beton_path("train") == copy
    assert copy.read_bytes() == (shared_data / "digits" / "train.beton").read_bytes()
    assert copies(scratch) == ["train.beton"]
    assert observer.notes == []


def test_new_data_gets_a_new_copy(open_digits: Callable[..., Dataset], shared_data: Path, scratch: Path) -> None:
    before = open_digits()
    first = before.beton_path("train")
    stated = before.manifest.files["train.beton"]
    digest = change(shared_data / "digits" / "train.beton", 1)
    files = before.manifest.files | {"train.beton": {**stated, "sha256": digest}}
    replace(before.manifest, files=files).save(shared_data / "digits")
    second = open_digits().beton_path("train")
    assert second != first
    assert hashlib.sha256(second.read_bytes()).hexdigest() == digest
    lists = {**before.manifest.lists, "mine": before.manifest.lists["train"]}
    replace(before.manifest, files=files, lists=lists).save(shared_data / "digits")
    assert open_digits().beton_path("train") == second
    assert copies(scratch) == ["train.beton", "train.beton"]


def test_a_damaged_dataset_is_detected_while_copying(
    open_digits: Callable[..., Dataset], shared_data: Path, scratch: Path
) -> None:
    change(shared_data / "digits" / "train.beton", 1)
    with raises_naming(DataError, shared_data / "digits" / "train.beton", "harness prepare digits --check"):
        open_digits().beton_path("train")
    assert copies(scratch) == []


def full(monkeypatch: pytest.MonkeyPatch, _scratch: Path) -> None:
    monkeypatch.setattr(run_dataset.shutil, "disk_usage", lambda _: SimpleNamespace(total=1000, free=1000))


def nearly_full(monkeypatch: pytest.MonkeyPatch, _scratch: Path) -> None:
    monkeypatch.setattr(run_dataset.shutil, "disk_usage", lambda _: SimpleNamespace(total=10**12, free=10**9))


def absent(_monkeypatch: pytest.MonkeyPatch, scratch: Path) -> None:
    scratch.rmdir()


def filled_meanwhile(monkeypatch: pytest.MonkeyPatch, _scratch: Path) -> None:
    def refuse(_file: int) -> None:
        raise OSError(28, "No space left on device")

    monkeypatch.setattr(run_dataset.os, "fsync", refuse)


@pytest.mark.parametrize(
    ("trouble", "why"),
    [
        (full, ["2.4 MB", "0.0 MB"]),
        (nearly_full, ["2.4 MB", "20.0 GB"]),
        (absent, []),
        (filled_meanwhile, ["No space left on device"]),
    ],
)
def test_a_run_reads_the_shared_file_if_copying_fails(
    trouble: Callable[..., None],
    why: list[str],
    open_digits: Callable[..., Dataset],
    shared_data: Path,
    scratch: Path,
    observer: RunObserver,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    trouble(monkeypatch, scratch)
    dataset = open_digits()
    for _ in range(2):
        assert dataset.beton_path("train") == shared_data / "digits" / "train.beton"
    (note,) = observer.notes
    assert mentions(note, f"HARNESS_SCRATCH={scratch}", socket.gethostname(), *why)
    assert copies(scratch) == []


def test_only_small_files_are_copied_into_memory(
    open_digits: Callable[..., Dataset], shared_data: Path, observer: RunObserver, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(run_dataset, "MAX_BYTES_IN_MEMORY", (shared_data / "digits" / "test.beton").stat().st_size)
    with tempfile.TemporaryDirectory(dir="/dev/shm") as memory:
        dataset = open_digits(scratch=memory)
        assert dataset.beton_path("train") == shared_data / "digits" / "train.beton"
        assert dataset.beton_path("test").is_relative_to(memory)
    (note,) = observer.notes
    assert mentions(note, "train.beton", f"HARNESS_SCRATCH={memory}", "2.4 MB")


def test_large_files_are_copied_to_a_disk(
    open_digits: Callable[..., Dataset], scratch: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    if subprocess.check_output(["stat", "--file-system", "--format=%T", scratch], text=True).strip() == "tmpfs":
        pytest.skip("the temporary folder is not on a disk")
    monkeypatch.setattr(run_dataset, "MAX_BYTES_IN_MEMORY", 0)
    assert open_digits().beton_path("train").is_relative_to(scratch)


@pytest.mark.parametrize("waiting", [False, True], ids=["before it copies", "while it waits"])
def test_a_requested_stop_ends_the_copying(
    waiting: bool, open_digits: Callable[..., Dataset], shared_data: Path, scratch: Path, tmp_path: Path
) -> None:
    copy = open_digits().beton_path("train")
    copy.unlink()
    place = RunContext(runs="", data=str(shared_data), commit="test", scratch=str(scratch))
    asked = RunObserver(tmp_path / "run", lambda: None, lambda: True)
    with copy.with_name(".lock").open("w") as lock:
        if waiting:
            fcntl.flock(lock, fcntl.LOCK_EX)
        assert open_run_dataset("digits", place, asked).beton_path("train") == shared_data / "digits" / "train.beton"
    assert copies(scratch) == []
    assert asked.notes == []


def test_a_rank_that_waits_for_a_copy_reports_only_while_the_copy_advances(
    open_digits: Callable[..., Dataset], observer: RunObserver, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Otherwise, the waiting ranks would hide from the watchdog that the copying rank hangs."""
    copy = open_digits().beton_path("train")
    partial = copy.rename(copy.with_name(".train.beton.partial"))
    times = iter([1, 2, 2, 2, 3, 3])

    def let_copy_advance(_seconds: float) -> None:
        if changed := next(times, None):
            os.utime(partial, (changed, changed))
        else:
            partial.rename(copy)
            fcntl.flock(lock, fcntl.LOCK_UN)

    monkeypatch.setattr(observer, "report_copying", report := Mock())
    monkeypatch.setattr(run_dataset, "time", SimpleNamespace(sleep=let_copy_advance))
    with (copy.parent / ".lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        assert open_digits().beton_path("train") == copy
    assert report.call_count == 1 + 3, "the first sight of the file, and each change"


def test_a_copy_reports_every_chunk(
    open_digits: Callable[..., Dataset], observer: RunObserver, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(observer, "report_copying", report := Mock())
    monkeypatch.setattr(run_dataset, "CHUNK_BYTES", 10_000)
    size = open_digits().beton_path("train").stat().st_size
    assert report.call_count == math.ceil(size / 10_000) > 1


def test_an_interrupted_copy_is_continued(
    open_digits: Callable[..., Dataset],
    shared_data: Path,
    scratch: Path,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Check that the next attempt reads only the rest of a file from the shared storage, and needs only its space."""
    monkeypatch.setattr(run_dataset, "CHUNK_BYTES", 1 << 16)
    original = shared_data / "digits" / "train.beton"
    content = original.read_bytes()

    def is_mostly_copied() -> bool:
        return any(part.stat().st_size > 0.6 * len(content) for part in scratch.rglob("*.partial"))

    place = RunContext(runs="", data=str(shared_data), commit="test", scratch=str(scratch))
    stopped = open_run_dataset("digits", place, RunObserver(tmp_path / "run", lambda: None, is_mostly_copied))
    assert stopped.beton_path("train") == original
    dataset = open_digits()
    change(original, 1)  # a copy that read the middle again would be refused
    monkeypatch.setattr(run_dataset.shutil, "disk_usage", lambda _: SimpleNamespace(total=0, free=len(content) // 2))
    assert dataset.beton_path("train").read_bytes() == content
    assert copies(scratch) == ["train.beton"]


@pytest.mark.slow
def test_no_rank_is_silent_while_nodes_copy(
    runs: RunsFolder,
    scratch: Path,
    tiny_specs: tuple[PretrainSpec, LinearSpec],
    run_context: RunContext,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Check that a rank answers collectives during its own copy, and trains only when a slower node has its copy."""
    answers: list[bool] = []
    answered = threading.Event()
    make_copy = run_dataset.LocalCopies._make_copy

    def copy_slowly(*arguments: Any) -> bool:
        assert threading.current_thread() is not threading.main_thread(), "the rank is silent while it copies"
        answered.wait()
        return make_copy(*arguments)

    def gather_with_slower_node(done: bool) -> list[bool]:
        answers.append(done)
        if len(answers) == 3:
            answered.set()
        return [done, answers.count(True) >= 3]

    monkeypatch.setattr(run_dataset, "WAIT_SECONDS", 0.001)
    monkeypatch.setattr(run_dataset.LocalCopies, "_make_copy", copy_slowly)
    monkeypatch.setattr(run_dataset, "gather_objects", gather_with_slower_node, raising=False)
    monkeypatch.setattr("harness.execution.run.world_and_rank", lambda: (2, 0), raising=False)
    record = execute_run(write_spec(runs, tiny_specs[0]), replace(run_context, scratch=str(scratch)))
    assert (record.state, copies(scratch)) == ("done", ["test.beton", "train.beton"])
    assert (answers[:3], answers.count(True)) == ([False] * 3, 4), "three for the first file, and one for the second"


@pytest.mark.slow
def test_no_rank_is_silent_while_nodes_copy_the_test_images(
    runs: RunsFolder,
    scratch: Path,
    tiny_specs: tuple[PretrainSpec, LinearSpec],
    run_context: RunContext,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Check that an evaluation makes no copy between two collectives, in the second of which others would wait."""
    subject = execute_run(write_spec(runs, tiny_specs[0]), run_context).key
    is_silent: dict[str, bool] = {}
    make_copy = run_dataset.LocalCopies._make_copy

    def note_thread(local: run_dataset.LocalCopies, file: Path, *arguments: Any) -> bool:
        is_silent[file.name] = threading.current_thread() is threading.main_thread()
        return make_copy(local, file, *arguments)

    monkeypatch.setattr(run_dataset, "WAIT_SECONDS", 0.001)
    monkeypatch.setattr(run_dataset.LocalCopies, "_make_copy", note_thread)
    monkeypatch.setattr("harness.execution.run.world_and_rank", lambda: (2, 0))
    execute_run(write_spec(runs, replace(tiny_specs[1], subject=subject)), replace(run_context, scratch=str(scratch)))
    assert is_silent == {"train.beton": False, "test.beton": False}


def test_the_scratch_folder_must_be_absolute(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    for text, wanted in (("", ""), (str(tmp_path), str(tmp_path))):
        monkeypatch.setenv("HARNESS_SCRATCH", text)
        assert read_site().scratch == wanted
    monkeypatch.setenv("HARNESS_SCRATCH", "scratch")
    with raises_naming(ConfigError, "HARNESS_SCRATCH=scratch"):
        read_site()
