"""Hold the state of a run that is being executed, from the start of its attempt to its final record."""

import math
import platform
import shutil
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import asdict, dataclass, replace
from functools import cached_property
from pathlib import Path
from typing import Any

import torch

from harness.core.custom_code import find_versions, list_packages
from harness.core.devices import device_name, is_accelerator, peak_memory_bytes, reset_peak_memory
from harness.core.errors import UserError
from harness.core.files import path_exists
from harness.core.from_dict import from_dict
from harness.data.storage.prepared_dataset import Dataset
from harness.execution import caveats
from harness.execution.compile_check import decide_compilation
from harness.execution.context import RunContext
from harness.execution.run_dataset import check_dataset_unchanged, check_opened_dataset, open_run_dataset
from harness.execution.run_observer import RunObserver, SmokeTestObserver, skip_takeover_check
from harness.models.interop.backbones import define_backbone
from harness.specs.base import EncoderSpec, RunSpec, Spec, find_encoder_key
from harness.specs.choice import NETWORK_FILE, ChoiceSpec
from harness.specs.code_file import read_code_copy
from harness.specs.encoders import find_backbone
from harness.specs.run_key import run_key, to_json_value
from harness.tracking.attempts import Attempt, begin_attempt
from harness.tracking.code_version import code_digest, remember_code
from harness.tracking.inputs import output_digest, read_inputs
from harness.tracking.records import (
    CAPTURED_FILE,
    CHECKPOINTS_FOLDER,
    CodeVersion,
    Record,
    RunsFolder,
    attempt_number,
    list_code_copies,
    read_spec,
    read_training_spec,
)
from harness.training import loop
from harness.training.checkpoint import Checkpoints
from harness.training.compilation import compile_networks
from harness.training.distributed import Ranks, broadcast_from_rank0, world_and_rank
from harness.training.loop import Diverged
from harness.training.method_task import MethodTask

EARLY_UPDATES = 10  # a pretraining run that diverges within this many steps probably has a mistake
EARLY_ADVICE = "early divergence suggests a bug: check optimizer.base_lr, and divisions or logarithms in the loss"


@dataclass(frozen=True)
class ActiveRun:
    """A run that is being executed, with everything that its execution needs.

    Each process that works on a run has an `ActiveRun`, but only the first process has an `attempt` and writes the
    run's files. `record` is the run's record in state "running".
    """

    spec: RunSpec
    record: Record
    store: RunsFolder
    folder: Path
    attempt: Attempt | None
    observer: RunObserver
    context: RunContext
    compiles: bool  # whether the run compiles its networks

    @cached_property
    def dataset(self) -> Dataset:
        """Return the dataset on which the run works; raise DataError if it is not the one that the run's key names."""
        dataset = open_run_dataset(self.spec.data.dataset, self.context, self.observer)
        check_opened_dataset(dataset, self.spec, self.record)
        if self.context.smoke_test:
            start = self.context.smoke_test_starts.get(self.record.key)
            return replace(dataset, max_images=self.training_spec.smoke_test_images, subset_start=start)
        return dataset

    @cached_property
    def training_spec(self) -> RunSpec:
        return read_training_spec(self.store, self.spec)

    @cached_property
    def ranks(self) -> Ranks:
        """Return which part of each batch this process computes."""
        return assign_ranks(self.training_spec, self.context)

    def start_training(self, task: loop.Task) -> loop.Training:
        """Prepare the training of a task, which continues from the latest checkpoint in the run's folder."""
        cadence = loop.Cadence(checkpoint_seconds=self.context.checkpoint_seconds)
        if isinstance(self.observer, SmokeTestObserver):
            self.observer.time_updates(task)
            # Only the first and the last step are saved, and only the last is reported: in a pause between timed
            # steps, the loader would fill its queues again.
            cadence = replace(cadence, reports=1, checkpoint_share=1e-9)
        training = loop.Training(
            task,
            checkpoints=Checkpoints(self.folder / CHECKPOINTS_FOLDER, self.observer.note),
            observer=self.observer,
            cadence=cadence,
            ranks=self.ranks,
        )
        passes = self.training_spec.encoder_passes * self.training_spec.global_batch_size
        # a step on cached features passes no image through the encoder, and takes roughly as long as one such pass
        self.observer.meter.expect("updates", task.total, training.done, passes or 1, is_guess=not passes)
        return training

    def train(self, task: loop.Task) -> None:
        """Run all remaining steps of a task."""
        try:
            if self.compiles and isinstance(task, MethodTask):
                compile_networks(task.state)
            loop.train_to_end(self.start_training(task))
        finally:
            task.close()

    def diverged_record(self, divergence: Diverged) -> Record:
        """Return the final record of a run whose loss is no longer finite."""
        diagnostics = {f"{self.spec.kind}.{name}": value for name, value in divergence.diagnostics.items()}
        finite = {name: value for name, value in diagnostics.items() if math.isfinite(value)}
        error = str(divergence)
        if self.spec.is_pretraining and divergence.step <= EARLY_UPDATES:  # evaluations may diverge by design
            error += f"; {EARLY_ADVICE}"
        return replace(self.record, state="diverged", error=error, results=finite)

    def end(self, record: Record) -> Record:
        """Write the final record, with the cost of the run and the digest of its output added, and return it."""
        check_dataset_unchanged(Path(self.context.data), self.spec, self.record)
        record = replace(record, output=output_digest(record))
        if self.training_spec.is_compiled:
            record = replace(record, environment=record.environment | {"compiled": self.compiles})
        if self.spec.is_pretraining and is_accelerator(torch.device(self.context.device)):
            has_graph = path_exists(self.folder / CAPTURED_FILE)
            record = replace(record, environment=record.environment | {"cuda_graph": has_graph})
        world, _ = world_and_rank()
        observer = self.observer
        spent_s = observer.spent_s
        cost = {"wall_s": spent_s, "worker_s": spent_s * world}
        if record.state == "done" and observer.meter.updates:
            cost |= {"first_update_s": observer.first_update_s, "updates": float(observer.meter.updates)}
        if observer.companions_s:
            cost["companions_worker_s"] = observer.companions_s * world
        peak = peak_memory_bytes()
        if peak is not None:
            cost["gpu_peak_bytes"] = float(peak)
        if isinstance(observer, SmokeTestObserver):
            cost |= observer.mean_durations
        ended = record.with_end(record.state, time.time(), cost=cost, notes=tuple(observer.notes))
        if self.attempt is not None:
            ended = replace(ended, caveats=tuple(self._find_caveats(ended)), leaks=tuple(self._find_leaks(ended)))
            self.attempt.end(ended)
            delete_checkpoints(self.folder)
            _delete_unchosen_networks(self.store, ended)
        return ended

    def _find_caveats(self, record: Record) -> Iterator[str]:
        yield from record.caveats
        if not self.spec.is_candidate:  # its choice has the same data
            yield from caveats.describe_copy(self.spec)
        yield from caveats.describe_first_weights(self.spec, self.store)
        yield from caveats.describe_chosen_candidate(self.spec, record, self.store)
        yield from caveats.describe_skipped_updates(self.spec, self.observer.reports)
        if record.state == "diverged" and self.spec.is_pretraining:
            yield f"in a pretraining run, {record.error}"

    def _find_leaks(self, record: Record) -> Iterator[str]:
        if record.state == "done" and self.spec.is_scored and not self.spec.is_candidate:
            encoder = find_encoder_key(self.spec) or record.key  # a pretraining run scores its own classifier
            yield from caveats.describe_seen_images(self.dataset, encoder, self.store, Path(self.context.data))


def start_run(key: str, context: RunContext, stop_requested: Callable[[], bool]) -> ActiveRun | Record | None:
    """Begin an attempt at the run `key`, and return the run.

    If the run has already ended, return its record instead; if another process is working on the run, return None. The
    run stops early once `stop_requested` returns True.
    """
    store = context.runs_folder
    spec = read_spec(store, key, RunSpec)
    compiles, compile_note = decide_compilation(spec, context)
    attempt: Attempt | None = None  # only the first process gets one

    def begin() -> dict[str, Any] | None:
        nonlocal attempt
        inputs = read_inputs(store, spec)
        begun = begin_attempt(store, key, lambda before: _first_record(spec, key, context, inputs, before), inputs)
        if begun is None:
            return None
        if isinstance(begun, Record):
            return {"record": asdict(begun), "attempt": None}
        attempt = begun
        return {"record": asdict(begun.record), "attempt": attempt_number(begun.folder)}

    outcome = broadcast_from_rank0(begin)
    if outcome is None:
        return None
    record = from_dict(Record, outcome["record"])
    if outcome["attempt"] is None:
        return record
    folder = (
        store.run_folder(key) / f"attempt-{outcome['attempt']:d}"
    )  # a path from another process could lead anywhere
    guard = attempt.raise_if_taken_over if attempt else skip_takeover_check
    try:
        if context.smoke_test:
            observer: RunObserver = SmokeTestObserver(folder, guard, stop_requested, interrupts=spec.is_pretraining)
        else:
            observer = RunObserver(folder, guard, stop_requested)
    except OSError:  # the earlier progress cannot be read
        if attempt is not None:
            attempt.release()
        raise
    if compile_note is not None:
        observer.note(compile_note)
    reset_peak_memory()
    return ActiveRun(spec, record, store, folder, attempt, observer, context, compiles)


def _first_record(
    spec: RunSpec, key: str, context: RunContext, inputs: dict[str, str], before: Record | None
) -> Record:
    """Return the first record of a new attempt, which continues from the attempt with the record `before`."""
    store = context.runs_folder
    computing = read_spec(store, spec.candidates[0], RunSpec) if isinstance(spec, ChoiceSpec) else spec
    code = CodeVersion(context.commit, code_digest(computing))
    remember_code(store, computing)
    packages = set(list_package_versions(store, spec))
    earlier: tuple[CodeVersion, ...] = ()
    if before is not None:
        packages.update(before.packages.split())
        earlier = tuple(version for version in before.code_versions if version != code)
        # an input that is missing at the moment keeps the digest with which the checkpoints were made
        inputs = inputs | before.inputs
    environment = _describe_machine(context)
    if packages:
        environment["packages"] = sorted(packages)
    return Record(
        key=key,
        kind=spec.kind,
        state="running",
        spec=to_json_value(spec),
        commit=code.commit,
        code=code.code,
        earlier=earlier,
        inputs=inputs,
        environment=environment,
        started_unix_s=before.started_unix_s if before else time.time(),
    )


def _describe_machine(context: RunContext) -> dict[str, object]:
    """Return the properties of this machine that may affect a run's speed, or the last digits of its results."""
    device = torch.device(context.device)
    world, _ = world_and_rank()
    gpu: dict[str, object] = {}
    if is_accelerator(device):
        gpu["gpu_share"] = context.gpu_share
    if device.type == "cuda":
        gpu["cudnn"] = torch.backends.cudnn.version()
        gpu["gpu_memory_gb"] = torch.cuda.get_device_properties(device).total_memory / 1e9
    return gpu | {
        "python": platform.python_version(),
        "torch": torch.__version__,
        "machine": platform.machine(),
        "device": device_name(device),
        "threads": context.threads,
        "world": world,
    }


def assign_ranks(spec: RunSpec, context: RunContext) -> Ranks:
    """Return this process's rank among the processes that execute a run, and its part of the work."""
    device = torch.device(context.device)
    threads = context.threads
    if not spec.global_batch_size:  # each rank takes a part of the images
        world, _ = world_and_rank()
        return Ranks.split(world, device, threads)
    if spec.bn_batch_size is None:
        return Ranks.split(spec.global_batch_size, device, threads)
    return Ranks.join(spec.global_batch_size, spec.bn_batch_size, device, threads, context.silent_rank_s)


def list_package_versions(store: RunsFolder, spec: Spec) -> list[str]:
    """Return the installed packages that a run's method, transform and encoder import, such as `einops==0.8.0`."""
    try:
        modules = _list_modules(store, spec)
    except FileNotFoundError, UserError:  # the run needs the same files, and records why it fails
        return []
    return [f"{name}=={version}" for name, version in find_versions(frozenset(modules)).items()]


def _list_modules(store: RunsFolder, spec: Spec) -> set[str]:
    modules: set[str] = set()
    for name, sha256 in list_code_copies(spec).items():
        modules |= list_packages(read_code_copy(store.run_folder(run_key(spec)) / name, sha256))
    encoder_key = find_encoder_key(spec)
    encoder = read_spec(store, encoder_key) if encoder_key else spec
    backbone = find_backbone(encoder) if isinstance(encoder, EncoderSpec) else None
    if backbone:
        library = backbone.imported.library if backbone.imported else "timm"
        if library == "python":
            _, code = define_backbone(backbone, store)
            modules |= list_packages(code)
        else:
            modules.add(library)
    return modules - {"harness"}


def delete_checkpoints(folder: Path) -> None:
    """Delete the checkpoints of a run that has ended, because they are large, and it never resumes from them."""
    shutil.rmtree(folder / CHECKPOINTS_FOLDER, ignore_errors=True)


def _delete_unchosen_networks(store: RunsFolder, record: Record) -> None:
    """Delete the networks of all candidates that a finished run has compared, except the network that it has chosen.

    The chosen network is kept, because another run that compares the same candidates, or more of them, may choose it
    too. If a run among fewer candidates needs one of the others, a sweep trains it again (planning/plan.py).
    """
    for key in record.spec.get("candidates", ()):
        if key != record.chosen_key:
            with suppress(OSError):  # most kinds of candidates save no network
                (store.attempt_folder(key) / NETWORK_FILE).unlink()
