"""Sync the results directory to MLflow: during training, before a report, and on request."""

from __future__ import annotations

import json
import math
import threading
from collections import Counter
from collections.abc import Callable, Container, Sequence
from concurrent.futures import Future
from dataclasses import replace
from functools import cached_property, partial
from pathlib import Path
from typing import TYPE_CHECKING

from harness.config.expansion.expand import expand_experiment
from harness.config.expansion.table_spec import TableSpec
from harness.config.experiment.definition import Experiment, is_final_name
from harness.config.find_files import EXPERIMENT_FILE
from harness.config.saving import experiment_folder, read_if_valid
from harness.config.settings.profile import choose_precision
from harness.core.errors import ConfigError
from harness.core.files import list_folder, path_exists
from harness.core.text import Say, print_notice
from harness.planning.plan import NeededRun, Plan
from harness.planning.site import Site
from harness.reporting.formats.table_files import SUPPORTING_FOLDER
from harness.reporting.layouts.adapted_layout import add_paper_names
from harness.study.search import recall_experiment
from harness.study.sharing.packing import pack_definitions
from harness.tracking.history import read_history
from harness.tracking.mlflow.sqlite_file import find_sqlite_file
from harness.tracking.records import FINISHED_STATES
from harness.tracking.results import DEFINITION_FILE, Copy, Results, TrackingError, read_results
from harness.tracking.run_index import list_keys, list_seeds, read_all_indexes, read_index

if TYPE_CHECKING:
    from harness.tracking.mlflow.client import Mlflow

RUNS_PER_TURN = 16  # active runs to sync at a time, which limits the load on shared storage
ROWS_PER_POLL = 4  # on average, for each active run, because sending rows takes CPU time from training
REPORT_WAITING_S = 60.0  # after this timeout, a report uses the local records and leaves the sync for later
STOP_TIMEOUT_S = 15.0  # for the row that is being sent when the runs end
TABLE_ENDINGS = (".csv", ".md", ".tex", ".svg", ".html")  # PDF files differ each time that they are written


def open_mlflow(site: Site) -> Mlflow:
    from harness.tracking.mlflow.client import Mlflow  # noqa: PLC0415  # MLflow takes seconds to import

    return Mlflow(site.tracking_uri, site.home)


def sync_results(table_specs: Sequence[TableSpec], runs: Sequence[NeededRun], site: Site) -> Results:
    """Sync to MLflow and read the results back. If MLflow is unreachable, warn and use the local records."""
    keys = [run.key for run in runs if run.status != "unreadable"]  # the command has already warned of these
    results = read_results(site.store, keys, warn=print_notice)
    begun = [table_spec for table_spec in table_specs if results.list_records(table_spec.runs())]
    if not begun:
        return results
    mlflow = open_mlflow(site)
    try:
        results.copies = _wait_for(partial(_sync, mlflow, begun, results, site))
        results.uri = site.tracking_uri
    except (OSError, TrackingError) as error:
        print_notice(f"{error}; reporting from {site.store.path}, and `harness mlflow sync` updates MLflow later")
    return results


def send_files(table_specs: Sequence[TableSpec], written: Sequence[Path], site: Site) -> None:
    """Upload each experiment's current definition and report files as MLflow artifacts."""
    mlflow = open_mlflow(site)
    try:
        for table_spec in table_specs:
            files = _pack_definition(table_spec)
            for path in written:
                if path.name.startswith(f"{table_spec.name}.") and path.suffix in TABLE_ENDINGS:
                    files[path.name] = path.read_bytes()
            if files:
                _wait_for(partial(mlflow.send_files, table_spec, files))
    except (OSError, TrackingError) as error:
        print_notice(f"{error}; the current definitions and tables were not uploaded to MLflow")


def sync_home(site: Site, warn: Say = print_notice) -> int:
    """Sync this results directory's experiments, whether indexed locally or in MLflow; return the row count."""
    mlflow = open_mlflow(site)
    results = read_results(site.store, site.store.keys(), warn=warn)
    mlflow.tag_lost_rows(site.store)
    for profile, name in sorted({*read_all_indexes(site.home), *mlflow.list_experiments()}):
        folder = experiment_folder(name)
        try:
            table_spec = expand_experiment(_recall_as_last_run(name, profile, site), profile)
        except OSError as error:
            warn(f"{error}; {name} was not sent to MLflow")
            continue
        except ConfigError as error:  # such as an experiment that was never saved here, or has been deleted
            saved = read_if_valid(name)
            has_other_profile = saved is not None and saved.profile not in ("", profile)
            if is_final_name(name):  # the best trials of its search are no longer known
                mlflow.hide_experiment(profile, name)
            elif path_exists(folder / EXPERIMENT_FILE) and not has_other_profile:
                warn(f"{error}; {name} was not sent to MLflow")
            continue
        if results.list_records(table_spec.runs()):
            _sync(mlflow, [table_spec], results, site, warn)
            send_files([table_spec], [*list_folder(folder), *list_folder(folder / SUPPORTING_FOLDER)], site)
        elif results.list_records(list_keys(read_index(site.home, profile, name))):
            print_notice(f"{name} ({profile}) was not sent to MLflow, because its settings have changed since its runs")
    return mlflow.rows_sent


def _recall_as_last_run(name: str, profile: str, site: Site) -> Experiment:
    """Return an experiment. A table of the papers has the precision of its last command, unless one is chosen now."""
    experiment = recall_experiment(name, profile)
    entries = [entry for entry in read_history(site.home, name) if entry.profile == profile]
    if experiment.is_packaged and entries:
        return replace(experiment, precision=choose_precision(entries[0].precision))
    return experiment


def update_mlflow(site: Site, removed: Sequence[tuple[str, str]] = ()) -> None:
    """Sync the results directory, and hide the `removed` experiments, which are given by profile and name."""
    file = find_sqlite_file(site.tracking_uri)
    try:
        if file is None or file.exists():  # importing MLflow takes seconds, so skip it if there is no store yet
            for profile, name in removed:
                open_mlflow(site).hide_experiment(profile, name)
            sync_home(site)
    except TrackingError as error:
        print_notice(f"{error}; `harness mlflow sync` updates MLflow later")


def _sync(
    mlflow: Mlflow, table_specs: Sequence[TableSpec], results: Results, site: Site, warn: Say = print_notice
) -> dict[str, Copy]:
    """Send the rows of experiments, and return the records that were read back."""
    copies: dict[str, Copy] = {}
    for requested in table_specs:
        copies |= mlflow.sync_experiment(_expand_definition(requested, site), requested, results, warn)
    return copies


def _wait_for[Answer](ask: Callable[[], Answer]) -> Answer:
    """Call MLflow in a daemon thread, so that a hanging store cannot block a report or Ctrl-C."""
    answer = Future[Answer]()

    def work() -> None:
        try:
            answer.set_result(ask())
        except Exception as error:
            answer.set_exception(error)

    threading.Thread(target=work, name="report", daemon=True).start()
    try:
        return answer.result(REPORT_WAITING_S)
    except TimeoutError:
        raise TrackingError("MLflow timed out") from None


def _expand_definition(requested: TableSpec, site: Site) -> TableSpec:
    """Return all cells of an experiment, even if the command selects only some.

    MLflow has one experiment for a table of the papers, so that gets the seeds of all commands.
    """
    experiment = read_if_valid(requested.name) or requested.experiment
    seeds = list_seeds(read_index(site.home, requested.profile, requested.name)) if experiment.is_packaged else set()
    try:
        return add_paper_names(expand_experiment(experiment, requested.profile, also=seeds))
    except ConfigError:  # the saved file has been edited
        return requested


def _pack_definition(table_spec: TableSpec) -> dict[str, bytes]:
    """Return the definition of a saved experiment for `--from`, and its human-readable YAML file."""
    definition = pack_definitions([table_spec.name]).get(table_spec.name)
    if definition is None:
        return {}
    yaml = json.loads(definition)["files"][EXPERIMENT_FILE]
    return {DEFINITION_FILE: definition.encode(), EXPERIMENT_FILE: yaml.encode("latin-1")}


class BackgroundSync:
    """Syncs a plan's runs to MLflow while they are running, and warns once per MLflow outage.

    The runs in `begun` are polled round-robin until their final state has been sent. The report syncs the rest.
    A run has one row for each cell that shares it, so the progress of a widely shared run is sent less often.
    """

    def __init__(self, site: Site, plan: Plan, begun: Container[str], every_seconds: float = 10.0) -> None:
        self._site = site
        self._begun = begun
        self._every_seconds = every_seconds
        self._mlflow = open_mlflow(site)
        self._table_specs = plan.table_specs
        self._waiting = [run.key for run in plan.missing]
        self._polls = Counter[tuple[str, str | None]]()  # by run key and state, so a new state is sent at once
        self._periods = {run.key: math.ceil(len(run.cells) / ROWS_PER_POLL) for run in plan.missing}
        self._warnings: set[str] = set()
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._work, name="sync", daemon=True)

    def __enter__(self) -> BackgroundSync:
        self._thread.start()
        return self

    def __exit__(self, *error: object) -> None:
        self._stop.set()
        self._thread.join(STOP_TIMEOUT_S)

    @cached_property
    def _definitions(self) -> list[TableSpec]:
        return [_expand_definition(table_spec, self._site) for table_spec in self._table_specs]

    def send(self) -> None:
        """Sync the next group of runs."""
        polled = [key for key in self._waiting if key in self._begun][:RUNS_PER_TURN]
        records = self._site.store.read_all(polled, self._warn_once)
        states = {key: records[key].state if key in records else None for key in polled}
        due = {key for key, state in states.items() if self._polls[key, state] % self._periods[key] == 0}
        for defined, table_spec in zip(self._definitions, self._table_specs, strict=True):
            for cell in table_spec.cells:
                for cell_seed in cell.seeds:
                    if self._stop.is_set():
                        return
                    if not due.isdisjoint(cell_seed.keys):
                        requested = replace(table_spec, cells=(replace(cell, seeds=(cell_seed,)),))
                        self._mlflow.send_rows(defined, requested, self._site.store, self._warn_once)
        self._polls.update(states.items())
        for key in polled:
            self._waiting.remove(key)
            if states[key] not in FINISHED_STATES:
                self._waiting.append(key)

    def _warn_once(self, line: str) -> None:
        if line not in self._warnings:
            self._warnings.add(line)
            print_notice(line)

    def _work(self) -> None:
        is_down = False
        has_definitions = False
        while not self._stop.wait(self._every_seconds):
            try:
                if not has_definitions:  # this also hides the rows of earlier definitions
                    _sync(self._mlflow, self._table_specs, Results(self._site.store), self._site)
                    send_files(self._table_specs, (), self._site)
                    has_definitions = True
                self.send()
                is_down = False
            except TrackingError as error:
                if not is_down:
                    print_notice(f"{error}; results are kept in {self._site.store.path} and will be sent later")
                is_down = True
            except OSError as error:  # shared storage fails now and then, and the next attempt usually succeeds
                self._warn_once(f"{self._site.store.path} cannot be read at the moment ({error}); trying again")
