"""Run the checks of `harness doctor`: first the local checks, then the cluster checks in nodes.py."""

import json
import os
import pickle
import shutil
import socket
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator, Mapping
from dataclasses import replace
from urllib.parse import urlsplit

from harness.core.errors import ConfigError, DataError, UserError, first_line
from harness.core.paths import nearest_existing_path
from harness.core.text import escape_controls, format_bytes, mask_secrets
from harness.data.preparation.inventory import find_missing_datasets, require_image_lists
from harness.data.storage.dataset_names import is_generated, list_commands_to_prepare
from harness.launch.doctor.check_result import (
    STORAGE_LIMIT_S,
    STORAGE_REMEDY,
    WORKER_LIMIT_S,
    CheckResult,
    call_with_time_limit,
    explain_error,
)
from harness.planning.plan import Plan
from harness.planning.simulation import simulate_schedule
from harness.planning.site import Site, read_site
from harness.specs.datasets import MANIFEST

NODES_COMMAND = (sys.executable, "-m", "harness.launch.doctor.nodes")
SILENCE_LIMIT_S = 3 * WORKER_LIMIT_S  # a check queries the nodes at most twice, so a longer silence means Ray hangs
EXIT_LIMIT_S = 30.0  # for stopping a local Ray
MLFLOW_LIMIT_S = 10.0
DEFAULT_PORTS = {"http": 80, "https": 443}


def require_answering_storage() -> None:
    """Raise ConfigError if the results or data directory is unresponsive, because planning would hang too."""

    def ask_file_systems() -> None:
        site = read_site()
        for folder in (site.home, site.data):
            os.statvfs(nearest_existing_path(folder))  # unlike stat, this is not answered from a cache

    try:
        call_with_time_limit(ask_file_systems, STORAGE_LIMIT_S)
    except OSError as error:
        raise ConfigError(f"HARNESS_HOME or HARNESS_DATA: {error}", STORAGE_REMEDY) from None


def run_checks(site: Site, make_plan: Callable[[], Plan]) -> Iterator[CheckResult]:
    """Yield each result as soon as it is known, masking any passwords in error messages from libraries."""
    for result in _run_checks(site, make_plan):
        found = escape_controls(mask_secrets(result.found))
        remedy = escape_controls(mask_secrets(result.remedy))
        yield replace(result, found=found, remedy=remedy)


def _run_checks(site: Site, make_plan: Callable[[], Plan]) -> Iterator[CheckResult]:
    try:
        plan = call_with_time_limit(make_plan, WORKER_LIMIT_S)
        yield call_with_time_limit(lambda: check_free_space(plan, site), STORAGE_LIMIT_S)
    except OSError as error:
        yield explain_error("storage", "HARNESS_HOME", error, STORAGE_REMEDY)
        return
    try:
        yield from call_with_time_limit(lambda: check_datasets(plan, site), STORAGE_LIMIT_S)
    except (OSError, UserError) as error:
        yield explain_error("data", "HARNESS_DATA", error, STORAGE_REMEDY)
    yield from check_mlflow(site.tracking_uri)
    yield from check_nodes(plan, site)


def check_free_space(plan: Plan, site: Site) -> CheckResult:
    """Compare the free space in the results directory with the peak usage of the missing runs, run sequentially."""
    free = shutil.disk_usage(nearest_existing_path(site.home)).free
    needed = simulate_schedule(plan.missing).peak_disk_bytes
    found = f"{format_bytes(free)} free, {format_bytes(needed)} needed"
    if free < needed:
        remedy = "free some space (`harness clean` deletes caches), or set HARNESS_HOME to another folder"
        return CheckResult("fail", "storage", "HARNESS_HOME", found, remedy)
    return CheckResult("ok", "storage", "HARNESS_HOME", found)


def check_datasets(plan: Plan, site: Site) -> list[CheckResult]:
    """Check that the required datasets are prepared. A missing dataset is only a warning if other runs can start."""
    needed = {run.dataset for run in plan.missing}
    absent = find_missing_datasets(needed, site.data)
    results = []
    if present := sorted(needed - absent.keys()):
        results.append(CheckResult("ok", "data", "", ", ".join(present)))
    failures = _explain_absent_datasets(absent, site)
    if plan.without_datasets(absent).runs and not plan.all_pretrainings_wait_for(absent):
        failures = [replace(failure, state="warn") for failure in failures]
    results += failures

    splits = set()
    for run in plan.missing:
        if run.dataset not in absent and not is_generated(run.dataset):
            splits.add((run.dataset, run.spec.training_split))
    require_image_lists(splits, site.data)
    return results


def _explain_absent_datasets(absent: Mapping[str, DataError], site: Site) -> list[CheckResult]:
    """Return one line for all datasets that were never prepared, and one for each that is damaged."""
    never_prepared = []
    failures = []
    for name, error in absent.items():
        if (site.data / name / MANIFEST).exists():
            failures.append(explain_error("data", "", error, f"run `harness prepare {name} --check`"))
        else:
            never_prepared.append(name)
    if never_prepared:
        commands = ", ".join(list_commands_to_prepare(never_prepared))
        found = f"not prepared: {', '.join(never_prepared)}"
        failures.append(CheckResult("fail", "data", "", found, f"run {commands}"))
    return failures


def check_mlflow(uri: str) -> list[CheckResult]:
    """Check that the MLflow server's port is open; report nothing for a local SQLite file."""
    remedy = "start the server, or fix MLFLOW_TRACKING_URI; `harness mlflow sync` sends finished runs later"
    try:
        parts = urlsplit(uri)
        port = parts.port or DEFAULT_PORTS.get(parts.scheme)
    except ValueError:  # its message could quote a password
        return [CheckResult("warn", "mlflow", "", "MLFLOW_TRACKING_URI is not a valid URI", remedy)]
    if parts.scheme not in (*DEFAULT_PORTS, "sqlite"):
        return [CheckResult("warn", "mlflow", "", "MLFLOW_TRACKING_URI is not an HTTP(S) or SQLite URI", remedy)]
    if not parts.hostname or not port:
        return []
    try:
        socket.create_connection((parts.hostname, port), MLFLOW_LIMIT_S).close()
    except OSError as error:
        return [CheckResult("warn", "mlflow", parts.hostname, f"port {port}: {first_line(error)}", remedy)]
    return [CheckResult("ok", "mlflow", parts.hostname, f"port {port} is open")]


def check_nodes(plan: Plan, site: Site) -> Iterator[CheckResult]:
    """Run nodes.py in a subprocess, because Ray blocks or kills its client if the head node stops responding."""
    remedy = "check the head node with `ray status`"
    reading, writing = os.pipe()  # not stdout, because libraries print there
    with (
        tempfile.TemporaryFile() as request,
        tempfile.TemporaryFile("w+", errors="replace") as log,
        os.fdopen(reading) as results,
    ):
        pickle.dump((plan, site), request)
        request.seek(0)
        command = [*NODES_COMMAND, str(writing)]
        process = subprocess.Popen(command, stdin=request, stdout=log, stderr=log, pass_fds=[writing])
        os.close(writing)
        try:
            while line := call_with_time_limit(results.readline, SILENCE_LIMIT_S):
                yield CheckResult(**json.loads(line))
        except TimeoutError as error:
            yield explain_error("ray", "", error, remedy)
            return
        finally:
            _end_process(process)
        if process.returncode:
            log.seek(0)
            last_line = log.read().strip().rpartition("\n")[2]
            found = f"the checks exited with code {process.returncode}: {last_line}"
            yield CheckResult("fail", "ray", "", found, remedy)


def _end_process(process: subprocess.Popen[bytes]) -> None:
    try:
        process.wait(EXIT_LIMIT_S)
    except subprocess.TimeoutExpired:
        process.kill()
        process.wait()
