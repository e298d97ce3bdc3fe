"""End a pretraining and its evaluation at operations that change a file, resume them, and compare all results.

The process ends without cleaning up: before the operation, after it, or after it with torn files. A torn file has lost
half of the bytes that were written since its last fsync, as after a power failure. Leases are never synced, so they are
always torn in this case. The loss of names in a folder that was not synced is not simulated.
"""

import io
import itertools
import os
import shutil
import traceback
from collections import Counter
from collections.abc import Callable, Iterator
from dataclasses import replace
from multiprocessing.pool import Pool
from pathlib import Path
from typing import Any

import pytest
import torch

from harness.core import lease
from harness.data.storage.prepared_dataset import open_dataset
from harness.evaluation.linear.spec import LinearSpec
from harness.execution import run_dataset, run_observer
from harness.execution.context import RunContext
from harness.execution.run import execute_run
from harness.models.tensor_files import tensors_sha256
from harness.specs.pretraining import PretrainSpec
from harness.specs.run_key import run_key
from harness.tracking.records import RunsFolder, write_spec
from tests.support.curves import read_curve
from tests.support.ranks import preloaded_process_context
from tests.support.runs.small_pretrainings import BYOL, pretrain_spec
from tests.support.tiers import soak_except

Tiny = tuple[PretrainSpec, LinearSpec]
OPERATIONS = ("fsync", "replace", "rename", "link", "unlink", "mkdir", "rmdir")
CRASHED = 77  # the exit code of a process that has reached its crash point
IMAGES, BATCH = 12, 4  # three updates, so that a checkpoint is deleted too
MOMENTS = ("before", "after", "torn")
SAMPLE_STRIDE = 19  # a prime, so that the sample meets different steps of the atomic writes, which repeat


class Crash:
    """Ends this process at the operation with the number `point`."""

    def __init__(self, folder: Path, point: int, how: str) -> None:
        self._folder, self._left, self._how = folder, point, how
        self._synced: dict[int, int] = {}  # for each inode, its size at the last fsync

    def install(self) -> None:
        for module, name in (*((os, name) for name in OPERATIONS), (io, "open")):
            setattr(module, name, self._counted(name, getattr(module, name)))

    def _counted(self, name: str, call: Callable[..., Any]) -> Callable[..., Any]:
        def operation(*arguments: Any, **options: Any) -> Any:
            mode = (*arguments, options.get("mode", "r"))[1] if name == "open" else ""
            if mode in ("r", "rb"):
                return call(*arguments, **options)
            self._left -= 1
            # a file is torn in the middle of its fsync, because nothing can be lost afterwards
            if self._left < 0 and (self._how == "before" or (self._how, name) == ("torn", "fsync")):
                self._end()
            try:
                result = call(*arguments, **options)
                if name == "fsync":
                    found = os.fstat(arguments[0])
                    self._synced[found.st_ino] = found.st_size
                elif name == "open" and not result.tell():  # a new file may get the inode of a deleted one
                    self._synced[os.fstat(result.fileno()).st_ino] = 0
                return result
            finally:
                if self._left < 0:
                    self._end()

        return operation

    def _end(self) -> None:
        if self._how == "torn":
            for path in filter(Path.is_file, self._folder.rglob("*")):
                found = path.stat()
                os.truncate(path, (self._synced.get(found.st_ino, 0) + found.st_size) // 2)
        os._exit(CRASHED)


def outcome(specs: Tiny, run_context: RunContext) -> list[object]:
    """Execute both runs, and return their results, notes, curves and weights."""
    runs = RunsFolder(Path(run_context.runs))
    found = list[object]()
    for spec in specs:
        record = execute_run(write_spec(runs, spec), run_context)
        assert record.state == "done"
        curve = read_curve(runs.attempt_folder(record.key))
        choice = {name: value for name, value in record.selection.items() if name != "recorded_unix_s"}
        found += [record.results, choice, record.flags, list(record.notes), curve]
    folder = runs.attempt_folder(run_key(specs[0]))
    last_state = tensors_sha256(torch.load(folder / "method.pt")["method"])
    return [*found, (folder / "encoder.safetensors").read_bytes(), last_state]


def crashes(specs: Tiny, run_context: RunContext, crash: Crash) -> bool:
    """Execute both runs in a copy of this process; return False if they finish before the crash point."""
    if not (child := os.fork()):
        try:
            crash.install()
            outcome(specs, run_context)
            os._exit(0)
        finally:
            traceback.print_exc()
            os._exit(1)
    code = os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
    assert code in (0, CRASHED)
    return code == CRASHED


def try_points(specs: Tiny, run_context: RunContext, how: str, first: int, stride: int) -> Counter[str]:
    """Crash and resume at every `stride`-th point; count the points, and the torn leases that were left."""
    folder = Path(run_context.runs)
    counts = Counter[str]()
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(run_dataset, "open_dataset", lambda *where: replace(open_dataset(*where), max_images=IMAGES))
        patch.setattr(run_observer, "FILE_INTERVAL_S", 0.0)  # the operations must not depend on the machine's speed
        patch.setattr(os, "fsync", lambda _: None)  # `Crash` decides what is lost
        if how == "torn":  # a torn lease names no process, so it has to expire
            patch.setattr(lease, "LEASE_TIMEOUT_SECONDS", 0.0)
        undisturbed = outcome(specs, run_context)
        for point in itertools.count(first, stride):
            shutil.rmtree(folder)
            if not crashes(specs, run_context, Crash(folder, point, how)):
                break
            counts["points"] += 1
            leases = folder.glob("*/attempt-*/lease.json")
            counts["torn leases"] += sum(not lease.read_lease(path.parent) for path in leases)
            assert outcome(specs, run_context) == undisturbed, f"operation {point}"
    return counts


@pytest.fixture(scope="module")
def process() -> Iterator[Pool]:
    """Return a process that can be forked, unlike that of the tests, in which earlier tests have started threads."""
    with preloaded_process_context().Pool(1) as pool:
        yield pool


@pytest.mark.parametrize(
    "stride",
    [
        pytest.param(SAMPLE_STRIDE, marks=pytest.mark.slow, id="sample"),
        pytest.param(1, marks=[pytest.mark.soak, pytest.mark.timeout(1800)], id="all"),
    ],
)
@pytest.mark.parametrize("how", soak_except(MOMENTS, "torn"))
def test_no_crash_changes_a_result(
    how: str, stride: int, tiny_specs: Tiny, run_context: RunContext, process: Pool
) -> None:
    subject = pretrain_spec(BYOL, update=2 * BATCH, statistics=2 * BATCH, epochs=1)
    specs = subject, replace(tiny_specs[1], subject=run_key(subject), batch_size=BATCH)
    first = MOMENTS.index(how) * stride // len(MOMENTS)  # the three samples have no point in common
    counts = process.apply(try_points, (specs, replace(run_context, checkpoint_seconds=0.0), how, first, stride))
    print(f"{how}: {dict(counts)}")
    assert counts["points"] > 100 / stride
    assert bool(counts["torn leases"]) == (how == "torn")
