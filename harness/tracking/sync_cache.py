"""Cache MLflow's answers, so that a report need not ask again for runs that have not changed."""

from __future__ import annotations

import gzip
import json
import zlib
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from pathlib import Path

from harness.core.atomic_write import write_atomically
from harness.tracking.mlflow_tags import STARTED_TAG
from harness.tracking.record import FINISHED_STATES
from harness.tracking.runs_folder import RunsFolder
from harness.tracking.store import TrackedRun, TrackingStore
from harness.tracking.sync import find_recorded_runs, merge_labels, run_stamp, sync_runs

# MLflow needs milliseconds for each run that it returns, so its earlier answers are trusted from this many runs on.
CACHED_FROM_RUNS = 1000
CACHE_FILE = "mlflow-cache.json.gz"  # the file with these answers, beside the folder of all runs


@dataclass(frozen=True)
class _Cache:
    """The finished runs as MLflow has last returned them, all of which were compared with their records.

    Attributes:
        revision: the revision of the store when the cache was written.
        confirmed: the keys of the runs that were looked up at this revision.

    """

    runs: dict[str, TrackedRun] = field(default_factory=dict)
    revision: str | None = None
    confirmed: frozenset[str] = frozenset()


def sync_cached(
    runs: RunsFolder,
    store: TrackingStore,
    keys: list[str],
    labels: Mapping[str, Mapping[str, str]],
    warn: Callable[[str], None],
    rebuild: bool = False,
    verify: bool = False,
) -> tuple[list[str], dict[str, TrackedRun]]:
    """Do what `sync_runs` does, but reuse MLflow's earlier answers for runs that have not changed.

    Thousands of unchanged runs cost a single query. Fewer runs are looked up again, unless the store shows that nobody
    has written to it since. With `verify`, every run is looked up.

    Return the keys of the runs that were sent, and all runs as MLflow has them now.
    """
    file, many = runs.path.with_name(CACHE_FILE), len(keys) >= CACHED_FROM_RUNS
    cache, revision = _read_cache(file), store.revision()
    untouched = revision is not None and revision == cache.revision
    if cache.runs and (rebuild or not (untouched or _has_latest(store, cache.runs))):
        cache, untouched = _Cache(), False
        _write_cache(file, cache, warn)  # at once, because sending may be interrupted
    confirmed = cache.confirmed if untouched else frozenset()
    trusted = frozenset() if verify else frozenset(cache.runs) if many else confirmed
    reused = {key: cache.runs[key] for key in keys if key in trusted and _is_current(runs, cache.runs[key], labels)}

    answers: dict[str, TrackedRun] = {}
    sent = sync_runs(runs, store, [key for key in keys if key not in reused], labels, warn, rebuild, answers)
    if sent:
        # Sending has made a new revision. Confirming a few runs now saves the next report the import of MLflow.
        revision, confirmed, reused = store.revision(), frozenset(), reused | answers
        answers = find_recorded_runs(runs, store, sent if many or revision is None else [*reused, *sent])

    current = reused | answers
    finished = {key: run for key, run in current.items() if run.state in FINISHED_STATES}
    if revision is not None:
        confirmed |= finished.keys() & answers.keys()
    updated = _Cache(cache.runs | finished, revision, confirmed)
    if updated != cache and updated.runs and (many or cache.runs or revision):
        # for a few runs, a cache that cannot be written costs only seconds, which is not worth a warning
        _write_cache(file, updated, warn if many else lambda _: None)
    return sent, current


def _is_current(runs: RunsFolder, stored: TrackedRun, labels: Mapping[str, Mapping[str, str]]) -> bool:
    """Return whether a run has neither changed nor got new labels since MLflow returned it."""
    try:
        stamp = run_stamp(runs, stored.key)
    except OSError:  # `sync_runs` deals with runs that are deleted or unreadable
        return False
    run_labels = merge_labels(stored.key, stored.labels, labels.get(stored.key, {}))
    return stored.intact and stored.stamp == stamp and run_labels.items() <= stored.labels.items()


def _has_latest(store: TrackingStore, cached: Mapping[str, TrackedRun]) -> bool:
    """Return whether MLflow still has the run whose record was written last.

    Another server lacks this run, and so does a server that was emptied or restored from an older backup.
    """
    latest = max(cached.values(), key=lambda stored: int(stored.stamp.split(":")[1]))
    tracked = store.find([latest.key], {latest.key: float(latest.labels[STARTED_TAG])}).get(latest.key)
    return tracked is not None and (tracked.run_id, tracked.stamp) == (latest.run_id, latest.stamp)


def _read_cache(file: Path) -> _Cache:
    """Return the cache in a file, or an empty one if the file is missing or fails gzip's checksum."""
    try:
        content = json.loads(gzip.decompress(file.read_bytes()))
        cached_runs = {run["key"]: TrackedRun(**run) for run in content["compared_runs"]}
        return _Cache(cached_runs, content["revision"], frozenset(content["confirmed"]))
    except (EOFError, LookupError, OSError, TypeError, ValueError, zlib.error):
        return _Cache()


def _write_cache(file: Path, cache: _Cache, warn: Callable[[str], None]) -> None:
    cached_runs = [vars(run) for run in cache.runs.values()]
    content = {"compared_runs": cached_runs, "revision": cache.revision, "confirmed": sorted(cache.confirmed)}
    try:
        write_atomically(file, gzip.compress(json.dumps(content).encode(), compresslevel=1))
    except OSError as error:
        warn(f"{file} cannot be written ({error.strerror}), so the next report asks MLflow for these runs again")
