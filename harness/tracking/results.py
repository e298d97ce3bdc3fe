"""Read the results of runs for reports: their records, or MLflow's copies of them."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Protocol

from harness.config.expanded_table import CellReplicate
from harness.core.errors import ConfigError
from harness.core.notice import print_notice
from harness.tracking.code_digest import find_changed_files
from harness.tracking.inputs import OUTDATED, InputCheck
from harness.tracking.metric_log import MetricLog, MetricPoint
from harness.tracking.record import FINISHED_STATES, Record, RecordError
from harness.tracking.runs_folder import RunsFolder
from harness.tracking.store import TrackedRun

DEFINITION_FILE = "definition.json"  # the artifact from which `--from` reads a custom experiment


class TrackingError(ConfigError):
    """Raised if MLflow cannot be used at the moment; the message is a sentence that names the server or database."""


@dataclass(frozen=True)
class Copy:
    """A record as MLflow has it, with the ids of the MLflow experiment and run that show it."""

    record: Record
    experiment_id: str
    run_id: str
    read_curve: Callable[[], list[MetricPoint]] = list  # needed only if the record is not at hand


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


def find_seed_state(replicate: CellReplicate, runs: Mapping[str, TrackedRun]) -> str:
    """Return one state for all runs of a cell's seed: done, diverged, stopped, failed, outdated or pending."""
    states = [runs[key].state for key in (replicate.evaluation_key, replicate.encoder_key) if key in runs]
    for state in states:
        if state in ("failed", "diverged", "stopped"):
            return state
    evaluation = runs.get(replicate.evaluation_key)
    # a diverged candidate is no failure, because another one can be chosen
    if evaluation is None and any(runs[key].state == "failed" for key in replicate.keys if key in runs):
        return "failed"
    if OUTDATED in states:
        return OUTDATED
    return "done" if evaluation and evaluation.state == "done" else "pending"


def read_results(runs: RunsFolder, keys: Iterable[str] = (), *, warn: Callable[[str], None]) -> LiveResults:
    """Return the results in the records of a home; `warn` gets a message for each of `keys` that cannot be read."""
    results = LiveResults(runs)
    for key in keys:
        results.read_record(key, warn)
    return results


def mlflow_run_url(uri: str, stored: TrackedRun) -> str:
    """Return the address of the page on which MLflow shows a run; empty if there is no server."""
    if not uri.startswith(("http://", "https://")) or not stored.experiment:
        return ""
    return f"{uri.rstrip('/')}/#/experiments/{stored.experiment}/runs/{stored.run_id}"


class LiveResults:
    """The results in the folder of runs and in MLflow's copies, where a record that is at hand wins.

    Attributes:
        unreadable: the keys of the runs whose records were found to be damaged or out of reach.

    """

    def __init__(self, runs: RunsFolder | None, copies: Mapping[str, Copy] | None = None, uri: str = "") -> None:
        self.uri = uri
        self.unreadable: set[str] = set()
        self._runs = runs
        self._copies = copies or {}
        self._at_hand: dict[str, Record | None] = {}
        self._found: dict[str, TrackedRun] = {}
        self._check = InputCheck(self.record, runs.datasets if runs else None)

    def with_copies(self, copies: Mapping[str, Copy], uri: str) -> LiveResults:
        """Return these results together with what MLflow has, without reading any record again."""
        joined = LiveResults(self._runs, copies, uri)
        joined._at_hand = self._at_hand
        joined.unreadable = self.unreadable
        return joined

    def read_record(self, key: str, warn: Callable[[str], None] = lambda _: None) -> Record | None:
        """Return the record of a run if it is at hand."""

        def note_unreadable(message: str) -> None:
            self.unreadable.add(key)
            warn(message)

        if self._runs and key not in self._at_hand:
            self._at_hand[key] = self._runs.read_all([key], note_unreadable).get(key)
        return self._at_hand.get(key)

    def has_begun(self, replicate: CellReplicate) -> bool:
        """Return whether a run of a cell's seed has begun in this home; an imported encoder is no run."""
        keys = replicate.keys[1:] if replicate.encoder.is_imported else replicate.keys
        return any(self.read_record(key) or key in self.unreadable for key in keys)

    def record(self, key: str) -> Record | None:
        record = self.read_record(key)
        if record is None and key in self._copies and key not in self.unreadable:
            return self._copies[key].record
        return record

    def find(self, keys: Iterable[str]) -> dict[str, TrackedRun]:
        found = {}
        for key in keys:
            if key not in self._found and (record := self.record(key)):
                self._found[key] = self._describe(record)
            if key in self._found:
                found[key] = self._found[key]
        return found

    def _describe(self, record: Record) -> TrackedRun:
        copy = self._copies.get(record.key)
        run = TrackedRun(
            key=record.key,
            run_id=copy.run_id if copy else "",
            state=record.state,
            stamp="",
            results=record.validation_score | record.results,
            flags=record.flags,
            experiment=copy.experiment_id if copy else "",
            inputs=record.inputs,
            output=record.output,
            caveats=record.caveats,
            packages=record.packages,
        )
        if self._check.is_outdated(record):
            return replace(run, state=OUTDATED)
        if record.state in FINISHED_STATES:
            return replace(run, changed_files=find_changed_files(record.code_digests, self._runs))
        return run

    def metric_log(self, key: str) -> MetricLog:
        assert self._runs is not None, "only a record that is at hand has a log"
        return self._runs.metric_log(key)

    def curve(self, key: str) -> list[MetricPoint]:
        if key in self._copies and self.read_record(key) is None:
            return self._copies[key].read_curve()
        if self._runs is not None:
            try:
                with suppress(RecordError):
                    return self.metric_log(key).read()
            except OSError as error:
                print_notice(f"{error.filename} cannot be read at the moment ({error.strerror}); its curve is left out")
        return []

    def folder(self, key: str) -> Path | None:
        return None if self._runs is None else self._runs.attempt_folder(key)
