"""Read the results of runs for reports, from MLflow and the folders of the runs."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from dataclasses import replace
from functools import cache
from pathlib import Path
from typing import Protocol

from harness.core.notice import print_notice
from harness.tracking.code_digest import find_changed_files
from harness.tracking.inputs import OUTDATED, InputCheck, input_keys
from harness.tracking.metric_log import MetricPoint
from harness.tracking.mlflow_tags import CODE_TAG, parse_definitions
from harness.tracking.record import FINISHED_STATES, Record, RecordError
from harness.tracking.runs_folder import RunsFolder
from harness.tracking.store import TrackedRun, TrackingError, TrackingStore
from harness.tracking.sync import as_recorded, find_copies, sync_cached


class Results(Protocol):
    """The results of runs, by run key. Each run is read only once, so that all parts of a report agree."""

    @property
    def uri(self) -> str:
        """Return the address of the MLflow server or database from which the results come; empty if there is none."""
        ...

    def find(self, keys: Iterable[str]) -> dict[str, TrackedRun]:
        """Return the requested runs that exist, by key; all numbers of a report come from these runs.

        A finished run whose inputs have changed has the state `outdated`.
        """
        ...

    def record(self, key: str) -> Record | None:
        """Return the record of a run; None if it does not exist or cannot be read."""
        ...

    def curve(self, key: str) -> list[MetricPoint]:
        """Return the metrics that a run has reported during training, in order."""
        ...

    def folder(self, key: str) -> Path | None:
        """Return the folder that contains the files of a run; None if the files are not available."""
        ...

    def definitions(self) -> dict[str, str]:
        """Return the definitions of custom experiments that are stored with the results, by name."""
        ...


def read_results(
    runs: RunsFolder | None,
    keys: Iterable[str],
    store: TrackingStore | None = None,
    *,
    tags: Mapping[str, Mapping[str, str]] | None = None,
    definitions: Mapping[str, str] | None = None,
    warn: Callable[[str], None],
) -> Results:
    """Return the results in the records of runs, in MLflow, or in both, in which case the records win.

    Args:
        runs: the folder of all runs; None to read MLflow alone.
        keys: the runs that are sent to MLflow or looked up there. Other runs are found too, by their records alone.
        store: None to read the records alone, which saves the seconds that importing MLflow takes.
        tags: the tags of each run, by its key. With them, MLflow first gets what is new; without, nothing is written.
        definitions: those of custom experiments, by name, which are sent together with the runs.
        warn: gets a message for each of `keys` that cannot be read, and if MLflow does not answer.

    """
    if runs is None:
        return LiveResults(store, None)
    keys, warn, copies = list(keys), cache(warn), dict[str, TrackedRun]()  # `cache` drops repeated warnings
    records = runs.read_all(keys, warn)
    try:
        if store is not None and tags is not None:
            _, copies = sync_cached(runs, store, keys, tags, warn, definitions=definitions)
        elif store is not None:
            copies = find_copies(store, records)
    except TrackingError as error:
        later = "" if tags is None else ", and `harness mlflow sync` updates MLflow later"
        warn(f"{error}; reporting from {runs.path}{later}")
    return LiveResults(store, runs, copies, records)


def mlflow_runs_url(uri: str, experiment: str) -> str:
    """Return the address of the page on which an MLflow server lists the runs of an experiment."""
    return f"{uri.rstrip('/')}/#/experiments/{experiment}/runs"


def mlflow_run_url(uri: str, stored: TrackedRun) -> str:
    """Return the address of the page on which MLflow shows a run; empty if there is no server."""
    if not uri.startswith(("http://", "https://")) or not stored.experiment:
        return ""
    return f"{mlflow_runs_url(uri, stored.experiment)}/{stored.run_id}"


class LiveResults:
    """The results in the folder of runs, or those in MLflow if `runs` is None; `read_results` makes them.

    `copies` says where MLflow has the recorded runs, and `records` are those that have been read already.
    """

    def __init__(
        self,
        store: TrackingStore | None,
        runs: RunsFolder | None,
        copies: Mapping[str, TrackedRun] | None = None,
        records: Mapping[str, Record] | None = None,
    ) -> None:
        self.uri = "" if store is None else store.uri
        self._store, self._runs, self._copies = store, runs, copies or {}
        self._records: dict[str, Record | None] = dict(records or {})
        self._looked_up: dict[str, TrackedRun | None] = {}
        self._check = InputCheck(self._looked_up.get, None if runs is None else runs.datasets)

    def find(self, keys: Iterable[str]) -> dict[str, TrackedRun]:
        requested = list(keys)
        self._look_up(requested)
        return {key: run for key in requested if (run := self._looked_up[key]) is not None}

    def _look_up(self, keys: Iterable[str]) -> None:
        """Look up these runs and all runs from which they were made, with one query for each step back."""
        found: dict[str, TrackedRun] = {}
        while unseen := sorted({key for key in keys if key not in self._looked_up}):
            found |= self._read(unseen)
            self._looked_up.update({key: found.get(key) for key in unseen})
            keys = [key for run in found.values() for key in input_keys(run)]
        for key, run in found.items():
            if self._check.is_outdated(run):
                self._looked_up[key] = replace(run, state=OUTDATED)
            elif run.state in FINISHED_STATES:
                self._looked_up[key] = replace(run, changed_files=self._find_changed_files(run))

    def _read(self, keys: list[str]) -> dict[str, TrackedRun]:
        if self._runs is None and self._store is not None:
            return self._store.find(keys)
        return {key: as_recorded(record, self._copies.get(key)) for key in keys if (record := self.record(key))}

    def _find_changed_files(self, run: TrackedRun) -> tuple[str, ...]:
        if record := self.record(run.key):
            return find_changed_files(record.code_digests, self._runs)
        return find_changed_files(run.tags.get(CODE_TAG, "").split(","), None)

    def record(self, key: str) -> Record | None:
        if self._runs is not None and key not in self._records:
            self._records[key] = self._runs.read_all([key]).get(key)
        return self._records.get(key)

    def curve(self, key: str) -> list[MetricPoint]:
        if self._runs is not None:
            try:
                with suppress(RecordError):
                    return self._runs.metric_log(key).read()
            except OSError as error:
                print_notice(f"{error.filename} cannot be read at the moment ({error.strerror}); its curve is left out")
        elif self._store is not None and (stored := self.find([key]).get(key)):
            return self._store.curve(stored)
        return []

    def definitions(self) -> dict[str, str]:
        return {} if self._store is None else parse_definitions(self._store.read_experiment_tags())

    def folder(self, key: str) -> Path | None:
        return None if self._runs is None else self._runs.attempt_folder(key)
