"""Commands that manage site settings, datasets, imported encoders and stored runs, and fill and show MLflow."""

from __future__ import annotations

import os
import signal
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from harness.commands.report import open_store
from harness.commands.request import addressed_run, all_plans, with_seed
from harness.commands.screen import say, warn
from harness.config.site_settings import VARIABLES, settings
from harness.core.errors import ConfigError, masked
from harness.core.from_dict import unknown
from harness.core.limited_process import room_for, run_limited
from harness.planning.plan import Plan
from harness.planning.site import Site, read_site
from harness.tracking import garbage_collection
from harness.tracking.git_commit import current_commit
from harness.tracking.results import Live, runs_page, write_results_file
from harness.tracking.store import ARTIFACTS, Store, Stored, StoreError
from harness.tracking.sync import sync, sync_cached

HOST = "127.0.0.1"  # other machines cannot reach this address, because the web interface has no password


def show_site(key: str | None) -> int:
    """Print every setting and where it was set.

    If a key is given, print only the value of that setting, for use in scripts.
    """
    site, settings_by_name = read_site(), settings()
    if key is not None and key not in VARIABLES:
        raise ConfigError(unknown(key, VARIABLES, "setting"))
    values = {name: "" if (value := getattr(site, name)) is None else str(value) for name in VARIABLES}
    if key is not None:
        say(values[key])
        return 0
    for name, value in values.items():
        by = settings_by_name[name].by if name in settings_by_name else "default"
        say(f"{name:13} {masked(value) or '-'}  ({by})")
    return 0


def prepare(dataset: str | None, **options: Any) -> int:
    """Prepare a dataset, add image lists to it, or check it; if no name is given, list all datasets."""
    from harness.data.preparation import prepare_command  # noqa: PLC0415  # imports numpy and dataset readers

    return prepare_command.prepare(dataset, prepare_command.PrepareOptions(**options), read_site().data, say)


def import_encoder(file: Path, name: str) -> int:
    """Store an encoder from another project as a finished run."""
    # import the module before memory is limited, so that torch's own memory does not count towards the limit
    module = "harness.interop.importing"
    return run_limited(_import_encoder, file, name, room=room_for(file), files=file, preload=module)


def _import_encoder(file: Path, name: str) -> int:
    from harness.interop import importing  # noqa: PLC0415  # imports torch

    return importing.import_encoder(file, name, read_site().runs, current_commit(), say)


def export_encoder(address: str, profile: str, form: str, out: Path | None, seed: int | None) -> int:
    """Write the encoder of a run to a file for use in other projects."""
    from harness.interop import exporting  # noqa: PLC0415  # imports torch

    site = read_site()
    key = addressed_run(with_seed(address, seed), profile, site.runs)
    return exporting.export_encoder(key, form, out, site.runs, say)


def sync_all(rebuild: bool, verify: bool) -> int:
    """Send the records and metrics of all runs to MLflow; repeating the command does no harm."""
    site = read_site()
    store, thorough = open_store(site), rebuild or verify
    sent, known = _synced(store, site, all_plans(site) if thorough else (), rebuild, verify)
    if sent and not thorough:  # only now find the tables of the runs, because planning all tables takes seconds
        _synced(store, site, all_plans(site), keys=sorted(known))
    say(f"{len(sent)} of {len(site.runs.keys())} runs sent to {masked(site.tracking_uri)}")
    return 0


def _synced(
    store: Store,
    site: Site,
    plans: Sequence[Plan],
    rebuild: bool = False,
    verify: bool = False,
    keys: list[str] | None = None,
) -> tuple[list[str], dict[str, Stored]]:
    labels = {key: own for plan in plans for key, own in plan.labels().items()}
    try:
        return sync_cached(site.runs, store, keys or site.runs.keys(), labels, warn, rebuild, verify)
    except StoreError as error:
        raise ConfigError(f"{error}; nothing is lost, repeat the command when MLflow answers again") from None


def export_results(file: Path) -> int:
    """Write everything that reports need, for every run of every table, to one file."""
    site = read_site()
    store, plans = open_store(site), all_plans(site)
    _, known = _synced(store, site, plans)
    keys = set().union(*(plan.keys() for plan in plans))
    try:
        written = write_results_file(file, Live(store, site.runs, known), keys, current_commit())
    except OSError as error:
        raise ConfigError(f"{file} cannot be written ({error.strerror})", "name another file") from None
    size = file.stat().st_size / 1e6
    say(f"{written} runs in {file}, {size:.1f} MB; `harness report --from {file}` rebuilds the tables")
    return 0


def retire(address: str, profile: str, reason: str) -> int:
    """Retire a run, so that tables leave it out; the next sweep that needs the run trains it again."""
    site = read_site()
    retired = garbage_collection.retire(site.runs, addressed_run(address, profile, site.runs), reason)
    for one in retired:
        say(f"retired {one.kind} {one.key}")
    try:
        sync(site.runs, open_store(site), [one.key for one in retired], warn=warn)
    except StoreError as error:
        raise ConfigError(f"{error}; the runs are retired here, and `harness sync` updates MLflow later") from None
    return 0


def gc(runs: bool, yes: bool) -> int:
    """List files that can be deleted, and delete them after confirmation.

    With `runs`, whole runs can be deleted too: runs that no table of this checkout needs, and finished runs that were
    retired.
    """
    site = read_site()
    plans = all_plans(site)
    named = set().union(*(plan.keys() for plan in plans))
    awaited = {key for plan in plans for run in plan.missing for key in run.spec.needs}

    def found() -> list[garbage_collection.Rubbish]:
        rest = garbage_collection.unnamed(site.runs, site.ray, named) if runs else ()
        return [*garbage_collection.rubbish(site.runs, site.ray, named, awaited), *rest]

    listed = found()
    for one in listed:
        say(f"{one.bytes / 1e6:9.1f} MB  {one.path}  ({one.why})")
    if not runs and (others := list(garbage_collection.unnamed(site.runs, site.ray, named))):
        said = f"runs that no table of this checkout names are kept ({len(others)}, {_megabytes(others)})"
        say(f"{said}; `harness gc --runs` lists them too")
    if not listed:
        say("nothing to delete")
        return 0
    if not (yes or _agreed(f"Delete everything listed, {_megabytes(listed)}? [y/N] ")):
        say(f"nothing was deleted; `harness gc {'--runs ' if runs else ''}--yes` deletes without asking")
        return 0
    agreed = {one.path for one in listed}
    # search again before deleting, since a sweep may have started while the user was answering
    going = [one for one in found() if one.path in agreed]
    stayed = {one: error for one in going if (error := _removal_error(one))}
    say(f"deleted {_megabytes([one for one in going if one not in stayed])}")
    if stayed:
        first, why = next(iter(stayed.items()))
        problem = f"{len(stayed)} of {len(going)} could not be deleted, such as {first.path} ({why})"
        raise ConfigError(f"{problem}; {garbage_collection.REMEDY}")
    return 0


def _removal_error(one: garbage_collection.Rubbish) -> str | None:
    """Delete a file or folder; return the reason if that fails, and None otherwise."""
    try:
        one.remove()
    except OSError as error:
        return error.strerror
    return None


def _megabytes(listed: Sequence[garbage_collection.Rubbish]) -> str:
    return f"{sum(one.bytes for one in listed) / 1e6:.1f} MB"


def _agreed(question: str) -> bool:
    """Ask the user for confirmation; return False if there is no terminal on which to answer."""
    if not sys.stdin.isatty():
        return False
    try:
        return input(question).strip().lower() in ("y", "yes")
    except EOFError:
        return False


def ui(port: int) -> int:
    """Start MLflow's web interface, print the address of the page that lists the runs, and wait for Ctrl-C.

    If the site uses an MLflow server, start nothing, and print the address of the server's page.
    """
    site = read_site()
    is_server = site.tracking_uri.startswith(("http://", "https://"))
    if not is_server:
        _check_free(port)
        say("starting MLflow ...")
    try:
        experiment = open_store(site).experiment()
    except StoreError as error:
        raise ConfigError(str(error), "`harness doctor` says how to fix this") from None
    if is_server:
        say(f"MLflow shows the runs at {masked(runs_page(site.tracking_uri, experiment))}")
    else:
        _serve(site, port, f"MLflow shows the runs at {runs_page(f'http://{HOST}:{port}', experiment)} until Ctrl-C")
    return 0


def _check_free(port: int) -> None:
    with socket.socket() as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)  # a port is free as soon as its server has ended
        try:
            probe.bind((HOST, port))
        except (OSError, OverflowError) as error:
            reason = getattr(error, "strerror", error)
            raise ConfigError(f"port {port} cannot be used ({reason}); choose another with --port") from None


def _serve(site: Site, port: int, ready: str) -> None:
    """Run MLflow's web interface until Ctrl-C or SIGTERM; print `ready` when the interface can be opened."""
    command = [sys.executable, "-m", "mlflow", "server", "--host", HOST, "--port", str(port), "--workers", "1"]
    environment = {
        **os.environ,
        "MLFLOW_BACKEND_STORE_URI": site.tracking_uri,  # `ps` would show the password of a database in an argument
        "MLFLOW_ARTIFACTS_DESTINATION": str(site.home / ARTIFACTS),
        "MLFLOW_SERVER_ENABLE_JOB_EXECUTION": "false",
    }
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with tempfile.TemporaryFile() as log, subprocess.Popen(command, env=environment, stdout=log, stderr=log) as server:
        try:
            while server.poll() is None and not _answers(port):
                time.sleep(0.1)
            if server.poll() is None:
                say(ready)
            server.wait()
        except KeyboardInterrupt:
            server.terminate()
            return
        log.seek(0)
        *_, reason = log.read().decode(errors="replace").splitlines() or ["no reason given"]
        raise ConfigError(f"MLflow's web interface has ended: {masked(reason)}")


def _answers(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex((HOST, port)) == 0
