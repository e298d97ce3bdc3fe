"""Cache MLflow's answers, so that a report need not ask again for runs that have not changed."""

from __future__ import annotations

import gzip
import json
import zlib
from collections.abc import Callable, Mapping
from pathlib import Path

from harness.core.atomic_write import write_atomically
from harness.tracking.mlflow_tags import STARTED_TAG
from harness.tracking.record import FINISHED_STATES
from harness.tracking.runs_folder import RunsFolder
from harness.tracking.sqlite_store import PREFIX
from harness.tracking.store import TrackedRun, TrackingStore
from harness.tracking.sync import merge_labels, run_stamp, sync_runs

# A server needs about 7 ms for each run that it returns. Its earlier answers are reused for at least this many runs.
CACHED_FROM_RUNS = 1000
CACHE_FILE = "mlflow-cache.json.gz"  # the file with these answers, beside the folder of all runs


def sync_cached(
    runs: RunsFolder,
    store: TrackingStore,
    keys: list[str],
    labels: Mapping[str, Mapping[str, str]],
    warn: Callable[[str], None],
    rebuild: bool = False,
    verify: bool = False,
) -> tuple[list[str], dict[str, TrackedRun]]:
    """Do what `sync_runs` does, with a single query for thousands of unchanged runs.

    Return the keys of the runs that were sent, and all runs as MLflow has them now. Every run is looked up if `verify`
    is set, or if that is cheap: for few runs, or in a local database.
    """
    file, remote = runs.path.with_name(CACHE_FILE), not store.uri.startswith(PREFIX)
    many = remote and len(keys) >= CACHED_FROM_RUNS
    cached = _read_cache(file) if remote else {}
    if cached and (rebuild or not _has_latest(store, cached)):
        cached = {}
        _write_cache(file, cached, warn)  # at once, because sending may be interrupted
    reused = cached.keys() & keys if many and not verify else ()
    found = {key: cached[key] for key in reused if _is_current(runs, cached[key], labels)}
    sent = sync_runs(runs, store, [key for key in keys if key not in found], labels, warn, rebuild, found)
    found |= store.find(began := runs.start_times(sent), began)
    updated = cached | {key: run for key, run in found.items() if run.state in FINISHED_STATES}
    if (many or cached) and updated != cached:
        _write_cache(file, updated, warn)
    return sent, found


def _is_current(runs: RunsFolder, stored: TrackedRun, labels: Mapping[str, Mapping[str, str]]) -> bool:
    """Return whether a run has neither changed nor got new labels since MLflow returned it."""
    try:
        stamp = run_stamp(runs, stored.key)
    except OSError:  # `sync_runs` deals with runs that are deleted or unreadable
        return False
    own = merge_labels(stored.key, stored.labels, labels.get(stored.key, {}))
    return stored.intact and stored.stamp == stamp and own.items() <= stored.labels.items()


def _has_latest(store: TrackingStore, cached: Mapping[str, TrackedRun]) -> bool:
    """Return whether MLflow still has the run whose record was written last.

    Another server lacks this run, and so does a server that was emptied or restored from an older backup.
    """
    latest = max(cached.values(), key=lambda stored: int(stored.stamp.split(":")[1]))
    found = store.find([latest.key], {latest.key: float(latest.labels[STARTED_TAG])}).get(latest.key)
    return found is not None and (found.run_id, found.stamp) == (latest.run_id, latest.stamp)


def _read_cache(file: Path) -> dict[str, TrackedRun]:
    """Return the cached runs, or none if the file is missing or fails gzip's checksum."""
    try:
        return {run["key"]: TrackedRun(**run) for run in json.loads(gzip.decompress(file.read_bytes()))}
    except (EOFError, LookupError, OSError, TypeError, ValueError, zlib.error):
        return {}


def _write_cache(file: Path, cached: Mapping[str, TrackedRun], warn: Callable[[str], None]) -> None:
    try:
        write_atomically(
            file, gzip.compress(json.dumps([vars(run) for run in cached.values()]).encode(), compresslevel=1)
        )
    except OSError as error:
        warn(f"{file} cannot be written ({error.strerror}), so the next report asks MLflow for these runs again")
