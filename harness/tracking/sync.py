"""Copy new records and metrics of runs to MLflow; copying them again changes nothing."""

from __future__ import annotations

import gzip
import json
import threading
import zlib
from collections.abc import Callable, Container, Iterable, Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path

from harness.core.file_io import write_whole
from harness.tracking.metric_log import MetricLog, Point
from harness.tracking.record import FINISHED, STOPPED_EARLY, Record, RecordError, Runs
from harness.tracking.sqlite_store import PREFIX
from harness.tracking.store import NAME, STARTED, Store, Stored, StoreError

FORM = 4  # increase this number when MLflow should store other data, so that every run is sent again
AT_ONCE = 16  # how many runs a sweep sends at a time; each takes about 15 file operations
# A server needs about 7 ms for each run that it returns. Its earlier answers are reused for at least this many runs.
CACHED_FROM_RUNS = 1000
CACHE = "mlflow-cache.json.gz"  # the file with these answers, beside the folder of all runs


def _stamp(runs: Runs, key: str) -> str:
    """Return a text that changes with the record and metrics of a run, by which unchanged runs are recognised."""
    record = runs.record_file(key)
    spool = record.with_name("spool.jsonl")
    stopped = STOPPED_EARLY if record.with_name(STOPPED_EARLY).exists() else ""
    return f"{FORM}:{record.stat().st_mtime_ns}:{spool.stat().st_size if spool.exists() else 0}{stopped}"


def _joined(key: str, known: Mapping[str, str], own: Mapping[str, str]) -> dict[str, str]:
    """Append the labels in `own` to the stored ones, because a run can belong to several tables and cells.

    The name of a run does not change, except if it contains the run's key, because no table had named the run yet.
    """
    joined = {
        name: ",".join(dict.fromkeys([*filter(None, known.get(name, "").split(",")), *value.split(",")]))
        for name, value in own.items()
    }
    if NAME in own:
        joined[NAME] = own[NAME] if key in known.get(NAME, key) else known[NAME]
    return joined


def _as_sent(record: Record, points: list[Point], stamp: str) -> Record:
    """Return a record with its held-out score among the results, and with an end if a search has stopped its run."""
    if stamp.endswith(STOPPED_EARLY) and record.state == "running" and points:
        stopped = f"stopped at update {points[-1].step} by a search"
        return record.ended("running", points[-1].time_unix_ms / 1000, error=stopped)
    return replace(record, results={**record.held_out, **record.results})


def sync(
    runs: Runs,
    store: Store,
    keys: Iterable[str],
    labels: Mapping[str, Mapping[str, str]] | None = None,
    warn: Callable[[str], None] = print,
    rebuild: bool = False,
    unchanged: dict[str, Stored] | None = None,
) -> list[str]:
    """Send every run that has a new record, new metrics or new labels, and return the keys of these runs.

    Args:
        runs: the folder of all runs.
        store: where the runs are sent.
        keys: the keys of the runs to check; runs that were never started are skipped.
        labels: the tags of each run, by its key.
        warn: a function that is called with a message for every record or log of metrics that cannot be read. Runs with
            unreadable files are skipped.
        rebuild: whether to remove every run from MLflow first and to send it again.
        unchanged: gets the runs that were up to date in MLflow, so that a report need not ask again.

    """
    began = runs.began(keys, warn)
    stored = store.find(began, began)
    changed, mended = [], []
    for key in began:
        own = _joined(key, stored[key].labels if key in stored else {}, (labels or {}).get(key, {}))
        stamp = _stamp(runs, key)
        if not rebuild and key in stored and stored[key].stamp == stamp:
            if stored[key].intact:
                if not own.items() <= stored[key].labels.items():
                    store.label(stored[key], own)
                    changed.append(key)
                elif unchanged is not None:
                    unchanged[key] = stored[key]
                continue
            mended.append(key)
        try:
            record = runs.read(key)
            points, forgotten = MetricLog(runs.folder(key) / "spool.jsonl").history()
        except RecordError as error:
            warn(str(error))
            continue
        except OSError as error:  # shared storage fails now and then
            warn(f"{runs.folder(key)} cannot be read at the moment ({error.strerror}); its run is left out")
            continue
        assert record is not None, "the file of the record existed a moment ago"
        if rebuild:
            store.forget(record)
        store.put(_as_sent(record, points, stamp), points, stamp, own, forgotten)
        changed.append(key)
    if mended:
        warn(f"MLflow differed from the records of {', '.join(mended)}; it has been corrected")
    return changed


def sync_cached(
    runs: Runs,
    store: Store,
    keys: list[str],
    labels: Mapping[str, Mapping[str, str]],
    warn: Callable[[str], None],
    rebuild: bool = False,
    verify: bool = False,
) -> tuple[list[str], dict[str, Stored]]:
    """Do what `sync` does, with a single query for thousands of unchanged runs.

    Return the keys of the runs that were sent, and all runs as MLflow has them now. Every run is looked up if `verify`
    is set, or if that is cheap: for few runs, or in a local database.
    """
    file, remote = runs.path.with_name(CACHE), not store.uri.startswith(PREFIX)
    many = remote and len(keys) >= CACHED_FROM_RUNS
    cached = _read_cache(file) if remote else {}
    if cached and (rebuild or not _has_latest(store, cached)):
        cached = {}
        _write_cache(file, cached, warn)  # at once, because sending may be interrupted
    reused = cached.keys() & keys if many and not verify else ()
    found = {key: cached[key] for key in reused if _is_current(runs, cached[key], labels)}
    sent = sync(runs, store, [key for key in keys if key not in found], labels, warn, rebuild, found)
    found |= store.find(began := runs.began(sent), began)
    updated = cached | {key: run for key, run in found.items() if run.state in FINISHED}
    if (many or cached) and updated != cached:
        _write_cache(file, updated, warn)
    return sent, found


def _is_current(runs: Runs, stored: Stored, labels: Mapping[str, Mapping[str, str]]) -> bool:
    """Return whether a run has neither changed nor got new labels since MLflow returned it."""
    try:
        stamp = _stamp(runs, stored.key)
    except OSError:  # `sync` deals with runs that are deleted or unreadable
        return False
    own = _joined(stored.key, stored.labels, labels.get(stored.key, {}))
    return stored.intact and stored.stamp == stamp and own.items() <= stored.labels.items()


def _has_latest(store: Store, cached: Mapping[str, Stored]) -> bool:
    """Return whether MLflow still has the run whose record was written last.

    Another server lacks this run, and so does a server that was emptied or restored from an older backup.
    """
    latest = max(cached.values(), key=lambda stored: int(stored.stamp.split(":")[1]))
    found = store.find([latest.key], {latest.key: float(latest.labels[STARTED])}).get(latest.key)
    return found is not None and (found.run_id, found.stamp) == (latest.run_id, latest.stamp)


def _read_cache(file: Path) -> dict[str, Stored]:
    """Return the cached runs, or none if the file is missing or fails gzip's checksum."""
    try:
        return {run["key"]: Stored(**run) for run in json.loads(gzip.decompress(file.read_bytes()))}
    except (EOFError, LookupError, OSError, TypeError, ValueError, zlib.error):
        return {}


def _write_cache(file: Path, cached: Mapping[str, Stored], warn: Callable[[str], None]) -> None:
    try:
        write_whole(file, gzip.compress(json.dumps([vars(run) for run in cached.values()]).encode(), compresslevel=1))
    except OSError as error:
        warn(f"{file} cannot be written ({error.strerror}), so the next report asks MLflow for these runs again")


@dataclass
class Syncer:
    """Copies new results to MLflow in the background during a sweep.

    Only runs that can have changed are read: those whose keys are in `begun`, until they have been sent with their end.
    They take turns, so that shared storage gets few requests. The report after the sweep sends whatever is left.

    If MLflow does not answer, the user gets a single warning, and the results are sent later.
    """

    runs: Runs
    store: Store
    keys: list[str]
    begun: Container[str]
    labels: Mapping[str, Mapping[str, str]]
    warn: Callable[[str], None]
    every_seconds: float = 10.0
    _stop: threading.Event = field(default_factory=threading.Event)
    _thread: threading.Thread | None = None
    _said: set[str] = field(default_factory=set)

    def __enter__(self) -> Syncer:
        self._thread = threading.Thread(target=self._work, name="sync", daemon=True)
        self._thread.start()
        return self

    def __exit__(self, *error: object) -> None:
        self._stop.set()
        if self._thread is not None:
            self._thread.join()

    def _warn_once(self, line: str) -> None:
        if line not in self._said:
            self._said.add(line)
            self.warn(line)

    def send(self) -> None:
        """Send the runs whose turn it is."""
        due = [key for key in self.keys if key in self.begun][:AT_ONCE]
        going = [key for key in due if not self._has_ended(key)]  # read first, because a run may end while it is sent
        sync(self.runs, self.store, due, self.labels, self._warn_once)
        self.keys = [key for key in self.keys if key not in due] + going

    def _has_ended(self, key: str) -> bool:
        try:
            record = self.runs.read(key)
        except (OSError, RecordError):  # `sync` warns about this run
            return False
        return record is not None and record.state in FINISHED

    def _work(self) -> None:
        warned = False
        while not self._stop.wait(self.every_seconds):
            try:
                self.send()
                warned = False
            except StoreError as error:
                if not warned:
                    self.warn(f"{error}; results are kept in {self.runs.path} and will be sent later")
                warned = True
            except OSError as error:  # shared storage fails now and then, and the next attempt usually succeeds
                self._warn_once(f"{self.runs.path} cannot be read at the moment ({error}); trying again")
