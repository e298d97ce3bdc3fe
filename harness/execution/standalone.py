"""`harness worker SPEC.json`: execute a single run from its spec, on a machine that needs only torch.

This module does not import Ray, MLflow, FFCV or PyYAML. `harness mlflow sync` can send the results later, from a
machine on which MLflow is installed.
"""

from __future__ import annotations

import json
import os
import re
from pathlib import Path

import torch

from harness.config.method_file import METHOD_COPY_NAME, read_method_copy
from harness.core.bounded_read import read_bounded
from harness.core.devices import require_gpu
from harness.core.errors import ConfigError, first_line
from harness.core.notice import print_notice
from harness.core.redaction import escape_controls
from harness.core.signals import StopSignal
from harness.core.storage_failures import shared_path_exists
from harness.execution.context import (
    RunContext,
    online_classifier_enabled,
    online_knn_enabled,
    requested_compilation,
    requested_scratch,
)
from harness.execution.run import DiskFullError, execute_run
from harness.specs.base import ENCODER_FILE, EncoderSpec, RunSpec, Spec, find_encoder_key
from harness.specs.kinds import parse_spec
from harness.specs.pretraining import PretrainSpec
from harness.specs.run_key import KEY_LENGTH
from harness.tracking.attempt import RunBusyError, find_busy_attempts
from harness.tracking.inputs import InputCheck
from harness.tracking.record import FINISHED_STATES
from harness.tracking.runs_folder import RunsFolder
from harness.tracking.spec_file import read_spec, write_spec
from harness.training.loop import DeviceFullError, Stopped
from harness.training.precision import prepare_device, run_precision

MAX_SPEC_BYTES = 1_000_000  # the largest allowed size of a spec file in bytes; real specs are much smaller
_RUN_FOLDER = re.compile(rf"/runs/[0-9a-f]{{{KEY_LENGTH}}}$")


def train_spec_file(spec: Path, device: str, threads: int, home: Path, data: Path | None) -> int:
    """Execute the run that the file `spec` describes and print its results.

    If SIGTERM or SIGINT ends the run, it can be resumed.
    """
    try:
        parsed: Spec = parse_spec(json.loads(read_bounded(spec, MAX_SPEC_BYTES)))
    except RecursionError:
        raise ConfigError(f"{spec}: is nested too deeply") from None
    # the file cannot be read, is too large, or is not valid JSON or a valid spec
    except (OSError, ValueError) as error:
        raise ConfigError(f"{spec}: {error}") from None
    if spec.name == "spec.json" and _RUN_FOLDER.search(str(folder := spec.resolve().parent)):
        parsed = read_spec(RunsFolder(folder.parent), folder.name)  # the key shows whether the file has changed
    if isinstance(parsed, PretrainSpec) and parsed.objective.method is not None:
        read_method_copy(spec.with_name(METHOD_COPY_NAME), parsed.objective.method.sha256)
    runs = RunsFolder(home.resolve() / "runs", (data or home / "data").resolve())
    _check_runnable(spec, parsed, device, runs)
    context = RunContext(
        runs=str(runs.path),
        data=str(runs.datasets),
        commit=os.environ.get("HARNESS_COMMIT", "unknown"),
        threads=threads,
        device=device,
        online_classifier=online_classifier_enabled(),
        online_knn=online_knn_enabled(),
        compiles=requested_compilation(),
        scratch=requested_scratch(),
    )
    key = write_spec(runs, parsed)
    find_busy_attempts(
        [runs.attempt_folder(key)]
    )  # wait until it is clear whether another process is still working on the run
    with StopSignal() as notice:
        try:
            record = execute_run(key, context, stop_requested=notice.is_requested)
        except Stopped as end:
            print_notice(f"{end}; progress is saved, and the same command resumes from there")
            return notice.exit_code
        except (RunBusyError, DiskFullError, DeviceFullError) as error:
            raise ConfigError(str(error)) from None
    print(f"{record.state}: {runs.attempt_folder(key)}")
    for note in record.notes:
        print(f"note: {escape_controls(note)}")
    for name, value in {**record.results, **record.flags}.items():
        print(f"  {name}: {value:g}")
    return 0


def _check_runnable(path: Path, spec: Spec, device: str, runs: RunsFolder) -> None:
    """Raise ConfigError if the run cannot succeed, before any file is written."""
    if not isinstance(spec, RunSpec):
        which = "imported" if spec.kind == "imported" else "untrained"
        raise ConfigError(
            f"{path}: an {which} encoder needs no training; give the spec of a pretraining or an evaluation"
        )
    encoder_key = find_encoder_key(spec)
    check = InputCheck(runs.read, runs.datasets)
    for key in spec.needs:
        record = runs.read(key)
        if record is not None and check.is_outdated(record):
            raise ConfigError(f"{path}: needs {key}, whose inputs have changed since it was trained; train it again")
        if key != encoder_key and (record is None or record.state not in FINISHED_STATES):
            raise ConfigError(f"{path}: needs candidate {key}, which has not finished in {runs.path}; train it first")
    if encoder_key is not None and (encoder_key in spec.needs or spec.retrain_candidates):
        _check_encoder(path, encoder_key, runs)
    if device.startswith("cuda"):
        require_gpu(device)
    try:
        torch.empty(0, device=device)
    except (RuntimeError, AssertionError) as error:
        raise ConfigError(f"--device {device}: {first_line(error)}") from None
    prepare_device(run_precision(spec), torch.device(device))


def _check_encoder(path: Path, encoder_key: str, runs: RunsFolder) -> None:
    """Raise ConfigError if the encoder to evaluate does not exist.

    An untrained encoder needs no file, because it is created when it is evaluated.
    """
    if shared_path_exists(runs.attempt_folder(encoder_key) / ENCODER_FILE):
        return
    if (
        not (runs.run_folder(encoder_key) / "spec.json").exists()
        or read_spec(runs, encoder_key, EncoderSpec).initial_seed is None
    ):
        raise ConfigError(f"{path}: evaluates {encoder_key}, which has no encoder in {runs.path}; train it first")
