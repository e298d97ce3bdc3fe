"""Copy new records and metrics of runs to MLflow; copying them again changes nothing.

`sync_runs` sends runs, `sync_cached` spares a report the questions that MLflow has answered before, and
`BackgroundSync` sends runs while they are executed.
"""

from __future__ import annotations

import gzip
import json
import os
import threading
import zlib
from collections.abc import Callable, Container, Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field, replace
from pathlib import Path

from harness.core.atomic_write import write_atomically
from harness.core.storage_failures import list_folder
from harness.tracking.mlflow_tags import (
    NAME_TAG,
    STARTED_TAG,
    agrees_with_record,
    definition_tags,
    escape_tag_name,
    text_digest,
)
from harness.tracking.record import FINISHED_STATES, Record, RecordError
from harness.tracking.runs_folder import SPOOL_FILE, RunsFolder
from harness.tracking.store import TrackedRun, TrackingError, TrackingStore

STAMP_VERSION = 5  # increase this number when MLflow should store other data, so that every run is sent again
# MLflow needs milliseconds for each run that it returns, so its earlier answers are trusted from this many runs on.
CACHED_FROM_RUNS = 1000
CACHE_FILE = "mlflow-cache.json.gz"  # the file with these answers, beside the folder of all runs
RUNS_PER_TURN = 16  # how many runs a sweep sends at a time; each takes about 15 file operations


def run_stamp(runs: RunsFolder, key: str) -> str:
    """Return a text that changes with the record and metrics of a run, by which unchanged runs are recognised."""
    record = runs.record_file(key)
    spool, files = record.with_name(SPOOL_FILE), list_folder(record.parent)
    size = 0
    if spool in files:
        # NFS asks its server for the size only when a file is opened. Whoever reads the metrics reports errors.
        with suppress(OSError), spool.open("rb") as file:
            size = os.fstat(file.fileno()).st_size
    return f"{STAMP_VERSION}:{record.stat().st_mtime_ns}:{size}"


def merge_tags(key: str, stored_tags: Mapping[str, str], new_tags: Mapping[str, str]) -> dict[str, str]:
    """Append the tags in `new_tags` to the stored ones, because a run can belong to several tables and cells.

    The name of a run does not change, except if it contains the run's key, because no table had named the run yet.
    """
    new_tags = {escape_tag_name(name): value for name, value in new_tags.items()}
    merged = {
        name: ",".join(dict.fromkeys([*filter(None, stored_tags.get(name, "").split(",")), *value.split(",")]))
        for name, value in new_tags.items()
    }
    if NAME_TAG in new_tags:
        merged[NAME_TAG] = new_tags[NAME_TAG] if key in stored_tags.get(NAME_TAG, key) else stored_tags[NAME_TAG]
    return merged


def _with_validation_score(record: Record) -> Record:
    score = record.validation_score
    return replace(record, results={**score, **record.results}) if score else record


def find_copies(store: TrackingStore, records: Mapping[str, Record]) -> dict[str, TrackedRun]:
    """Return MLflow's copies of these records, without the runs of other homes that have the same keys."""
    start_times = {key: record.started_unix_s for key, record in records.items()}
    return store.find(start_times, start_times)


def as_recorded(record: Record, copy: TrackedRun | None) -> TrackedRun:
    """Return a run with the values of its record, whatever its copy in MLflow says."""
    return replace(
        copy or TrackedRun(record.key, "", record.state, ""),
        state=record.state,
        packages=record.packages,
        results=_with_validation_score(record).results,
        flags=record.flags,
        caveats=record.caveats,
        inputs=record.inputs,
        output=record.output,
        intact=True,
    )


def sync_runs(
    runs: RunsFolder,
    store: TrackingStore,
    keys: Iterable[str],
    tags: Mapping[str, Mapping[str, str]] | None = None,
    warn: Callable[[str], None] = print,
    rebuild: bool = False,
    unchanged: dict[str, TrackedRun] | None = None,
) -> list[str]:
    """Send every run that has a new record, new metrics or new tags, and return the keys of these runs.

    A run whose values in MLflow differ from its record is sent again.

    Args:
        runs: the folder of all runs.
        store: where the runs are sent.
        keys: the keys of the runs to check; runs that were never started are skipped.
        tags: the tags of each run, by its key.
        warn: a function that is called with a message for every record or log of metrics that cannot be read. Runs with
            unreadable files are skipped.
        rebuild: whether to remove every run from MLflow first and to send it again.
        unchanged: gets the runs that were up to date in MLflow, so that a report need not ask again.

    """
    records = runs.read_all(keys, warn)
    stored = find_copies(store, records)
    changed, corrected = [], []
    for key, first_read in records.items():
        merged = merge_tags(key, stored[key].tags if key in stored else {}, (tags or {}).get(key, {}))
        stamp = run_stamp(runs, key)
        sent_before = not rebuild and key in stored and stored[key].stamp == stamp
        if sent_before and agrees_with_record(stored[key], _with_validation_score(first_read)):
            if not merged.items() <= stored[key].tags.items():
                store.add_tags(stored[key], merged)
                changed.append(key)
            elif unchanged is not None:
                unchanged[key] = stored[key]
            continue
        try:
            record = runs.read(key)  # again, because what is sent must not be older than its stamp
            points, drop_count = runs.metric_log(key).history()
        except RecordError as error:
            warn(str(error))
            continue
        except OSError as error:  # shared storage fails now and then
            warn(f"{runs.attempt_folder(key)} cannot be read at the moment ({error.strerror}); its run is left out")
            continue
        assert record is not None, "the file of the record existed a moment ago"
        if sent_before and not agrees_with_record(stored[key], _with_validation_score(record)):
            corrected.append(key)
        if rebuild:
            store.delete(record)
        store.put(_with_validation_score(record), points, stamp, merged, drop_count)
        changed.append(key)
    if corrected:
        warn(f"MLflow differed from the records of {', '.join(corrected)}; it has been corrected")
    return changed


@dataclass(frozen=True)
class _Cache:
    """The finished runs as MLflow has last returned them, all of which were compared with their records.

    Attributes:
        revision: the revision of the store when the cache was written.
        confirmed: the keys of the runs that were looked up at this revision, and the digests of such definitions.

    """

    runs: dict[str, TrackedRun] = field(default_factory=dict)
    revision: str | None = None
    confirmed: frozenset[str] = frozenset()


def sync_cached(
    runs: RunsFolder,
    store: TrackingStore,
    keys: list[str],
    tags: Mapping[str, Mapping[str, str]],
    warn: Callable[[str], None],
    rebuild: bool = False,
    verify: bool = False,
    definitions: Mapping[str, str] | None = None,
) -> tuple[list[str], dict[str, TrackedRun]]:
    """Do what `sync_runs` does, but reuse MLflow's earlier answers for runs that have not changed.

    Thousands of unchanged runs cost a single query. Fewer runs are looked up again, unless the store shows that nobody
    has written to it since. With `verify`, every run is looked up. `definitions` of experiments are sent too.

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
    reused = {key: cache.runs[key] for key in keys if key in trusted and _is_current(runs, cache.runs[key], tags)}

    answers: dict[str, TrackedRun] = {}
    sent = sync_runs(runs, store, [key for key in keys if key not in reused], tags, warn, rebuild, answers)
    defined = {text_digest(f"{name} {text}") for name, text in (definitions or {}).items()}
    if definitions and (verify or not defined <= confirmed):
        try:
            _send_definitions(store, definitions)
        except TrackingError as error:
            warn(f"{error}; it lacks the definition of {', '.join(definitions)}, which the next report sends")
            defined = set()
    if sent or store.revision() != revision:
        # Sending has made a new revision. Confirming a few runs now saves the next report the import of MLflow.
        revision, confirmed, reused = store.revision(), frozenset(), reused | answers
        records = runs.read_all(sent if many or revision is None else [*reused, *sent])
        answers = {key: as_recorded(records[key], copy) for key, copy in find_copies(store, records).items()}

    current = reused | answers
    finished = {key: run for key, run in current.items() if run.state in FINISHED_STATES}
    if revision is not None:
        confirmed |= (finished.keys() & answers.keys()) | defined
    updated = _Cache(cache.runs | finished, revision, confirmed)
    if updated != cache and (updated.runs or defined) and (many or cache.runs or revision):
        # for a few runs, a cache that cannot be written costs only seconds, which is not worth a warning
        _write_cache(file, updated, warn if many else lambda _: None)
    return sent, current


def _send_definitions(store: TrackingStore, definitions: Mapping[str, str]) -> None:
    stored = store.read_experiment_tags()
    for name, text in definitions.items():
        for tag, value in definition_tags(name, text).items():
            if stored.get(tag) != value:
                store.tag_experiment(tag, value)


def _is_current(runs: RunsFolder, stored: TrackedRun, tags: Mapping[str, Mapping[str, str]]) -> bool:
    """Return whether a run has neither changed nor got new tags since MLflow returned it."""
    try:
        stamp = run_stamp(runs, stored.key)
    except OSError:  # `sync_runs` deals with runs that are deleted or unreadable
        return False
    merged = merge_tags(stored.key, stored.tags, tags.get(stored.key, {}))
    return stored.intact and stored.stamp == stamp and merged.items() <= stored.tags.items()


def _has_latest(store: TrackingStore, cached: Mapping[str, TrackedRun]) -> bool:
    """Return whether MLflow still has the run whose record was written last.

    Another server lacks this run, and so does a server that was emptied or restored from an older backup.
    """
    latest = max(cached.values(), key=lambda stored: int(stored.stamp.split(":")[1]))
    tracked = store.find([latest.key], {latest.key: float(latest.tags[STARTED_TAG])}).get(latest.key)
    return tracked is not None and (tracked.run_id, tracked.stamp) == (latest.run_id, latest.stamp)


def _read_cache(file: Path) -> _Cache:
    """Return the cache in a file, or an empty one if the file is missing or fails gzip's checksum."""
    try:
        content = json.loads(gzip.decompress(file.read_bytes()))
        cached_runs = {}
        for run in content["compared_runs"]:
            cached_runs[run["key"]] = TrackedRun(**run | {"caveats": tuple(run["caveats"]), "changed_files": ()})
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


@dataclass
class BackgroundSync:
    """Copies new results to MLflow in the background during a sweep.

    Only runs that can have changed are read: those whose keys are in `begun`, until they have been sent with their end.
    They take turns, so that shared storage gets few requests. The report after the sweep sends whatever is left.

    If MLflow does not answer, the user gets a single warning, and the results are sent later.
    """

    runs: RunsFolder
    store: TrackingStore
    keys: list[str]
    begun: Container[str]
    tags: Mapping[str, Mapping[str, str]]
    warn: Callable[[str], None]
    every_seconds: float = 10.0
    _stop: threading.Event = field(default_factory=threading.Event)
    _thread: threading.Thread | None = None
    _warnings: set[str] = field(default_factory=set)

    def __enter__(self) -> BackgroundSync:
        self._thread = threading.Thread(target=self._work, name="sync", daemon=True)
        self._thread.start()
        return self

    def __exit__(self, *error: object) -> None:
        self._stop.set()
        if self._thread is not None:
            self._thread.join()

    def _warn_once(self, line: str) -> None:
        if line not in self._warnings:
            self._warnings.add(line)
            self.warn(line)

    def send(self) -> None:
        """Send the runs whose turn it is."""
        due = [key for key in self.keys if key in self.begun][:RUNS_PER_TURN]
        # read first, because a run may end while it is sent
        unfinished = [key for key in due if not self._has_ended(key)]
        sync_runs(self.runs, self.store, due, self.tags, self._warn_once)
        self.keys = [key for key in self.keys if key not in due] + unfinished

    def _has_ended(self, key: str) -> bool:
        try:
            record = self.runs.read(key)
        except (OSError, RecordError):  # `sync_runs` warns about this run
            return False
        return record is not None and record.state in FINISHED_STATES

    def _work(self) -> None:
        warned = False
        while not self._stop.wait(self.every_seconds):
            try:
                self.send()
                warned = False
            except TrackingError as error:
                if not warned:
                    self.warn(f"{error}; results are kept in {self.runs.path} and will be sent later")
                warned = True
            except OSError as error:  # shared storage fails now and then, and the next attempt usually succeeds
                self._warn_once(f"{self.runs.path} cannot be read at the moment ({error}); trying again")
