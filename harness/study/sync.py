"""Keep MLflow up to date with a home: while runs are executed, before a report, and on request."""

from __future__ import annotations

import json
import threading
import time
from collections.abc import Collection, Container, Iterable, Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from harness.config.expand import expand_experiment
from harness.config.expanded_table import ExpandedTable
from harness.config.experiment import find_experiment
from harness.config.names import EXPERIMENT_FILE
from harness.config.saving import experiment_folder, is_superseded
from harness.core.errors import ConfigError
from harness.core.files import list_folder, shared_path_exists
from harness.core.paths import display_path
from harness.core.text import pluralize, print_notice
from harness.launch.plan import Plan
from harness.launch.site import Site
from harness.study.sharing import pack_definitions
from harness.tracking.records import FINISHED_STATES
from harness.tracking.results import DEFINITION_FILE, Copy, Results, TrackingError, read_results
from harness.tracking.run_index import list_keys, list_seeds, read_all_indexes
from harness.tracking.sqlite_file import find_sqlite_file

if TYPE_CHECKING:
    from harness.tracking.mlflow import Mlflow

RUNS_PER_TURN = 16  # of the runs that are executed, so that shared storage gets few requests
REPORT_SENDING_S = 60.0  # after this, a report writes its tables and leaves the other rows for later
STOP_TIMEOUT_S = 15.0  # for the row that is being sent when the runs end
TABLE_ENDINGS = (".csv", ".md", ".tex", ".svg", ".html")  # PDF files differ each time that they are written


def open_mlflow(site: Site) -> Mlflow:
    from harness.tracking.mlflow import Mlflow  # noqa: PLC0415  # MLflow takes seconds to import

    return Mlflow(site.tracking_uri, site.home)


def sync_results(plan: Plan, site: Site) -> Results:
    """Send MLflow what is new, and return its results; if it does not answer, those of the records, with a notice."""
    results = _read_planned(plan, site)
    expansions = _list_named(plan.expansions)
    has_begun = any(_has_begun(expansion, results) for expansion in expansions)
    if not expansions or (_is_empty(site) and not has_begun):
        return results
    mlflow = open_mlflow(site)
    copies: dict[str, Copy] = {}
    deadline = time.monotonic() + REPORT_SENDING_S
    postponed = 0
    try:
        for expansion in expansions:
            synced = mlflow.sync_experiment(expansion, results, print_notice, deadline)
            copies |= synced.copies
            postponed += synced.postponed
    except TrackingError as error:
        print_notice(f"{error}; reporting from {site.runs.path}, and `harness mlflow sync` updates MLflow later")
        return results
    if postponed:
        print_notice(
            f"MLflow still lacks {pluralize(postponed, 'row')} of these tables; `harness mlflow sync` sends all"
        )
    return _add_copies(results, copies, site)


def fetch_results(plan: Plan, site: Site) -> Results:
    """Return the results that `sync_results` does, but send nothing, and ask MLflow only if the home lacks a run."""
    results = _read_planned(plan, site)
    if _is_empty(site) or all(results.read_record(run.key) for run in plan.runs):
        return results
    mlflow = open_mlflow(site)
    copies: dict[str, Copy] = {}
    try:
        for expansion in _list_named(plan.expansions):
            copies |= mlflow.read_lacking(expansion, results, print_notice)
    except TrackingError as error:
        print_notice(f"{error}; reading only {site.runs.path}")
        return results
    return _add_copies(results, copies, site)


def _read_planned(plan: Plan, site: Site) -> Results:
    keys = [run.key for run in plan.runs if run.status != "unreadable"]  # the plan has already warned of these
    return read_results(site.runs, keys, warn=print_notice)


def _add_copies(results: Results, copies: dict[str, Copy], site: Site) -> Results:
    if elsewhere := [key for key in copies if results.read_record(key) is None]:
        folder = display_path(site.runs.path)
        print_notice(f"{folder} lacks {pluralize(len(elsewhere), 'run')}, for which the tables show what MLflow has")
    return results.with_copies(copies, site.tracking_uri)


def send_files(expansions: Sequence[ExpandedTable], written: Sequence[Path], site: Site) -> None:
    """Make the definition of each experiment, and its files among those of a report, its artifacts."""
    mlflow = open_mlflow(site)
    try:
        for expansion in _list_named(expansions):
            files = _pack_definition(expansion)
            for path in written:
                if path.name.startswith(f"{expansion.name}.") and path.suffix in TABLE_ENDINGS:
                    files[path.name] = path.read_bytes()
            if files:
                mlflow.send_files(expansion, files)
    except (OSError, TrackingError) as error:
        print_notice(f"{error}; MLflow lacks the present definitions and tables")


def sync_home(site: Site) -> int:
    """Send the experiments that this home has run or that MLflow has of it; return the number of rows sent."""
    mlflow = open_mlflow(site)
    keys = site.runs.keys()
    results = read_results(site.runs, keys, warn=print_notice)
    unknown = set()  # the runs that belong to no experiment
    for key in keys:
        record = results.record(key)
        if record and record.kind != "imported":
            unknown.add(record.key)
    indexes = read_all_indexes(site.home)
    for index in indexes.values():
        unknown -= list_keys(index)

    total = 0
    for profile, name in sorted({*indexes, *mlflow.list_experiments()}):
        try:
            experiment = find_experiment(name)
            # a command may have asked for more seeds; lower ones may be those with which a search has chosen
            seeds = list_seeds(indexes.get((profile, name), {}))
            later_seeds = [seed for seed in seeds if seed > max(experiment.seeds)]
            expansion = expand_experiment(experiment, profile, also=later_seeds)
        except ConfigError:  # it was never saved here, has been deleted, or no longer fits this profile
            continue
        if _has_begun(expansion, results):
            synced = mlflow.sync_experiment(expansion, results, print_notice)
            send_files([expansion], list(list_folder(experiment_folder(experiment, profile))), site)
            total += synced.sent
            unknown -= synced.copies.keys()
    if unknown:  # the homes of earlier versions have no index
        remedy = "`harness report NAME` sends those of an experiment"
        print_notice(f"the home does not know the experiments of {pluralize(len(unknown), 'run')}; {remedy}")
    return total


def delete_rows(keys: Collection[str], site: Site) -> None:
    """Remove deleted runs from MLflow, from where reports would otherwise take them."""
    try:
        if keys and not _is_empty(site):
            open_mlflow(site).delete_rows(keys)
    except TrackingError as error:
        print_notice(f"{error}; delete the rows of these runs there, or tables will go on showing them")


def _has_begun(expansion: ExpandedTable, results: Results) -> bool:
    return any(results.has_begun(replicate) for replicate in expansion.replicates)


def _is_empty(site: Site) -> bool:
    """Return whether MLflow certainly has nothing, which saves the seconds of its import."""
    file = find_sqlite_file(site.tracking_uri)
    return file is not None and not shared_path_exists(file)


def _list_named(expansions: Iterable[ExpandedTable]) -> list[ExpandedTable]:
    """Leave out the experiments whose names mean other runs, whose rows they would replace."""
    return [one for one in expansions if one.experiment.is_packaged or not is_superseded(one.experiment)]


def _pack_definition(expansion: ExpandedTable) -> dict[str, bytes]:
    """Return the definition of a saved experiment for `--from`, and its YAML file for people."""
    definition = pack_definitions([expansion.name]).get(expansion.name)
    if definition is None:
        return {}
    yaml = json.loads(definition)["files"][EXPERIMENT_FILE]
    return {DEFINITION_FILE: definition.encode(), EXPERIMENT_FILE: yaml.encode("latin-1")}


class BackgroundSync:
    """Sends the rows of a plan's missing runs while they are executed; an outage of MLflow gets a single notice.

    Only the runs in `begun` are read, in turns, until they have been sent with their end. The report sends the rest.
    """

    def __init__(self, site: Site, plan: Plan, begun: Container[str], every_seconds: float = 10.0) -> None:
        self._site = site
        self._begun = begun
        self._every_seconds = every_seconds
        self._mlflow = open_mlflow(site)
        self._expansions = _list_named(plan.expansions)
        self._waiting = [run.key for run in plan.missing]
        self._warnings: set[str] = set()
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._work, name="sync", daemon=True)

    def __enter__(self) -> BackgroundSync:
        self._thread.start()
        return self

    def __exit__(self, *error: object) -> None:
        self._stop.set()
        self._thread.join(STOP_TIMEOUT_S)

    def send(self) -> None:
        """Send the rows of the runs whose turn it is."""
        due = [key for key in self._waiting if key in self._begun][:RUNS_PER_TURN]
        results = read_results(self._site.runs, due, warn=self._warn_once)
        for expansion in self._expansions:
            for replicate in expansion.replicates:
                if self._stop.is_set():
                    return
                if not set(due).isdisjoint(replicate.keys):
                    self._mlflow.send_rows(expansion, [replicate], results, self._warn_once)
        for key in due:
            self._waiting.remove(key)
            record = results.record(key)
            if record is None or record.state not in FINISHED_STATES:
                self._waiting.append(key)

    def _warn_once(self, line: str) -> None:
        if line not in self._warnings:
            self._warnings.add(line)
            print_notice(line)

    def _work(self) -> None:
        is_down = False
        while not self._stop.wait(self._every_seconds):
            try:
                self.send()
                is_down = False
            except TrackingError as error:
                if not is_down:
                    print_notice(f"{error}; results are kept in {self._site.runs.path} and will be sent later")
                is_down = True
            except OSError as error:  # shared storage fails now and then, and the next attempt usually succeeds
                self._warn_once(f"{self._site.runs.path} cannot be read at the moment ({error}); trying again")
