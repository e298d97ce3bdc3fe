"""Show experiments in MLflow, and read their results from there.

An experiment at a profile is one MLflow experiment. Each cell and seed is one MLflow run, here called a row
(mlflow_rows.py). One more MLflow run has the definition and the tables as artifacts.

Records are the log from which MLflow is filled. Sending compares each row with its records, and adds what is missing,
so it can be interrupted, repeated, and done by several commands at once. MLflow cannot take back a metric or a
parameter; a row with a wrong one is deleted and sent anew.
"""

from __future__ import annotations

import getpass
import logging
import math
import os
import re
import tempfile
import textwrap
import time
from collections import defaultdict
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import TypeVar
from urllib.parse import quote, unquote

# By default, MLflow repeats a failed call for four minutes, so a dead server would delay every report.
os.environ.setdefault("MLFLOW_HTTP_REQUEST_MAX_RETRIES", "1")
os.environ.setdefault("MLFLOW_HTTP_REQUEST_TIMEOUT", "10")
os.environ.setdefault("PGCONNECT_TIMEOUT", "10")
os.environ.setdefault("MLFLOW_DISABLE_TELEMETRY", "true")
os.environ.setdefault("MLFLOW_SUPPRESS_PRINTING_URL_TO_STDOUT", "true")
os.environ.setdefault("MLFLOW_ENABLE_ARTIFACTS_PROGRESS_BAR", "false")
os.environ.setdefault("GIT_PYTHON_REFRESH", "quiet")

# MLflow must be imported after its environment variables are set
from mlflow import MlflowClient
from mlflow.entities import Experiment, Param, Run, RunTag
from mlflow.exceptions import MlflowException
from mlflow.store.artifact.mlflow_artifacts_repo import MlflowArtifactsRepository
from mlflow.store.entities import PagedList
from sqlalchemy import Connection, Engine, NullPool, create_engine, event, text
from sqlalchemy.exc import DBAPIError, SQLAlchemyError

from harness.config.expanded_table import CellReplicate, ExpandedTable
from harness.core.files import (
    link_once,
    make_folder,
    shared_path_exists,
    temporary_path,
    write_atomically,
    write_durably,
)
from harness.core.text import escape_controls, mask_secrets
from harness.tracking.mlflow_rows import (
    OUTDATED_TAG,
    POINTS_TAG,
    ROW_TAG,
    Row,
    build_row,
    can_be_completed,
    describe_view,
    is_complete,
    is_dropped,
    is_only_copy,
    list_unsent,
    name_row,
    read_curves,
    restore_infinity,
    short_digest,
    unpack_records,
)
from harness.tracking.records import MetricPoint, RecordError
from harness.tracking.results import DEFINITION_FILE, Copy, Results, TrackingError
from harness.tracking.sqlite_file import ARTIFACTS_FOLDER, SQLITE_PREFIX, connection_uri, find_sqlite_file, take_turn

FILES_ROW = "definition and tables"
VIEW_NAME = "harness"
RUNS_PER_PAGE = 200  # a server can answer this within ten seconds
SEND_ATTEMPTS = 4
ROWS_TO_ANNOUNCE = 50  # fewer take only seconds
POSTGRES_LOCK_ID = 5_716_093  # any number that no other program uses
SERVED_ARTIFACTS = re.compile(r"mlflow-artifacts:(/\w[\w.-]*)+")  # without a host, so on the server itself

Warn = Callable[[str], None]
Item = TypeVar("Item")


class RefusedError(TrackingError):
    """Raised if MLflow answers, but does not take a row."""


@dataclass
class Synced:
    """Where MLflow has each run of an experiment, also those that the home lacks, and how many rows were sent."""

    copies: dict[str, Copy]
    sent: int = 0
    postponed: int = 0


class Mlflow:
    """The experiments of one person in an MLflow server or database.

    Every method raises TrackingError if MLflow cannot be used.

    Args:
        uri: the address of the server or database.
        home: the folder whose `artifacts` a database server gets, because it cannot keep files itself.
        owner: the person; by default, MLflow's account or else the login. A SQLite file has no owners.

    """

    def __init__(self, uri: str, home: Path, owner: str = "") -> None:
        for library in ("alembic", "mlflow", "sqlalchemy"):
            logging.getLogger(library).setLevel(logging.CRITICAL)  # their errors reach the user as one sentence
        self.uri = uri
        self._is_server = uri.startswith(("http://", "https://"))
        self._file = find_sqlite_file(uri)
        self._artifacts = (self._file.parent if self._file else home) / ARTIFACTS_FOLDER
        self._owner = ""
        if self._file is None:
            self._owner = owner or _find_user()
        self._client: MlflowClient | None = None

    # Sending

    def sync_experiment(
        self, expansion: ExpandedTable, results: Results, warn: Warn, deadline: float = math.inf
    ) -> Synced:
        """Send the rows that differ from their records, until `time.monotonic()` reaches the deadline."""
        has_begun = any(map(results.has_begun, expansion.replicates))
        experiment_id = self._open_experiment(expansion) if has_begun else self._find_experiment_id(expansion)
        if experiment_id is None:
            return Synced({})
        stored = defaultdict[str, list[Run]](list)
        for run in self._search_runs(experiment_id):
            if is_dropped(run, expansion, results):
                with self._connect(writes=True) as client:
                    client.delete_run(run.info.run_id)
            else:
                stored[run.data.tags.get(ROW_TAG, "")].append(run)

        copies: dict[str, Copy] = {}
        only_copies = []
        due = []
        for replicate in expansion.replicates:
            runs = stored[name_row(replicate)]
            with _skip_faulty_row(warn):
                kept = [run for run in runs if is_only_copy(run, replicate, results)]
                if kept:
                    only_copies += kept
                    continue
                row = build_row(expansion, replicate, results)
                if row is None:
                    continue
                if len(runs) == 1 and is_complete(runs[0], row):
                    copies |= row.list_copies(experiment_id, runs[0].info.run_id)
                else:
                    due.append(row)

        if len(due) >= ROWS_TO_ANNOUNCE and time.monotonic() < deadline:
            warn(f"sending {len(due)} rows of {expansion.name} to MLflow")
        synced = self._send_until(deadline, experiment_id, due, warn)
        return replace(synced, copies=self._parse_rows(only_copies, warn) | copies | synced.copies)

    def send_rows(
        self, expansion: ExpandedTable, replicates: Sequence[CellReplicate], results: Results, warn: Warn
    ) -> None:
        """Send a few rows, without listing all others."""
        experiment_id = self._open_experiment(expansion)
        for replicate in replicates:
            with _skip_faulty_row(warn):
                row = build_row(expansion, replicate, results)
                if row is None:
                    continue
                runs = self._search_runs(experiment_id, f"tags.`{ROW_TAG}` = '{row.name}'")
                if not any(is_only_copy(run, replicate, results) for run in runs):
                    self._send_row(experiment_id, row)

    def send_files(self, expansion: ExpandedTable, files: Mapping[str, bytes]) -> None:
        """Make files the artifacts of an experiment, by their names, unless MLflow has no row of it."""
        experiment_id = self._find_experiment_id(expansion)
        if experiment_id is None:
            return
        digests = {_name_file_tag(name): short_digest(content) for name, content in files.items()}

        def send(client: MlflowClient) -> str:
            run = _find_only_run(client, experiment_id, FILES_ROW) or _create_run(client, experiment_id, FILES_ROW)
            run_id: str = run.info.run_id
            if digests.items() <= run.data.tags.items():
                return run_id
            client.set_terminated(run_id)
            with tempfile.TemporaryDirectory() as temporary:
                folder = Path(temporary) if self._is_server else self._find_local_artifacts(run)
                for name, content in files.items():
                    write_atomically(folder / name, content)
                if self._is_server:
                    self._open_served_artifacts(run).log_artifacts(temporary)
            client.log_batch(run_id, tags=[RunTag(name, value) for name, value in digests.items()])
            return run_id

        self._repeat_on_conflict(FILES_ROW, send)

    def delete_rows(self, keys: Collection[str]) -> None:
        """Delete the rows whose encoder or evaluation is one of these runs."""
        for experiment in self._search_experiments():
            for run in self._search_runs(experiment.experiment_id):
                if run.data.params.get("encoder_key") in keys or run.data.params.get("evaluation_key") in keys:
                    with self._connect(writes=True) as client:
                        client.delete_run(run.info.run_id)

    def _send_until(self, deadline: float, experiment_id: str, rows: Sequence[Row], warn: Warn) -> Synced:
        synced = Synced({})
        for row in rows:
            if time.monotonic() >= deadline:
                synced.postponed += 1
                continue
            with _skip_faulty_row(warn):
                synced.copies |= row.list_copies(experiment_id, self._send_row(experiment_id, row))
                synced.sent += 1
        return synced

    def _send_row(self, experiment_id: str, row: Row) -> str:
        versions, curves = read_curves(row)
        parameters = row.parameters | versions

        def send(client: MlflowClient) -> str:
            run = _find_only_run(client, experiment_id, row.name)
            if run and not can_be_completed(run, row, parameters, curves):
                client.delete_run(run.info.run_id)
                run = None
            if run is None:
                run = _create_run(client, experiment_id, row.name, row.started_unix_ms)
            run_id: str = run.info.run_id
            if is_complete(run, row):
                return run_id
            missing = parameters.items() - run.data.params.items()
            client.log_batch(run_id, params=[Param(name, value) for name, value in missing])
            # MLflow ignores a point that it has already, with the same time, update and value
            client.log_batch(run_id, metrics=[*list_unsent(run, curves), *row.scores.values()])
            if row.status in ("RUNNING", "SCHEDULED"):
                client.update_run(run_id, row.status)
            else:
                client.set_terminated(run_id, row.status, row.ended_unix_ms)
            counts = {f"{POINTS_TAG}.{role}": str(len(metrics)) for role, metrics in curves.items()}
            tags = {"harness.sent": str(time.time_ns()), **counts, **row.tags}
            client.log_batch(run_id, tags=[RunTag(name, value) for name, value in tags.items()])
            return run_id

        return self._repeat_on_conflict(row.name, send)

    def _repeat_on_conflict(self, name: str, send: Callable[[MlflowClient], str]) -> str:
        """Send a row; try again if another command has deleted it or has set its parameters meanwhile."""
        with self._connect(writes=True) as client:
            for _ in range(SEND_ATTEMPTS - 1):
                try:
                    return send(client)
                except MlflowException as error:
                    if error.error_code not in ("INVALID_PARAMETER_VALUE", "BAD_REQUEST"):
                        raise
            try:
                return send(client)
            except MlflowException as error:
                if error.error_code != "INVALID_PARAMETER_VALUE":
                    raise
                reason = textwrap.shorten(mask_secrets(error), 120)
                raise RefusedError(f"MLflow at {mask_secrets(self.uri)} refuses the row {name}: {reason}") from error

    def _open_experiment(self, expansion: ExpandedTable) -> str:
        """Return the id of an experiment, which is created or restored if necessary."""
        name = self._name_experiment(expansion)
        tags = {
            "harness.name": expansion.name,
            "harness.profile": expansion.profile,
            "harness.owner": self._owner,
            f"mlflow.sharedViewState.{VIEW_NAME}": describe_view(expansion),
        }
        with self._connect(writes=True) as client:
            experiment = client.get_experiment_by_name(name)
            if experiment is None:
                try:
                    return str(client.create_experiment(name, None if self._is_server else str(self._artifacts), tags))
                except MlflowException:
                    experiment = client.get_experiment_by_name(name)  # another command may have been faster
                    if experiment is None:
                        raise
            if experiment.lifecycle_stage == "deleted":
                client.restore_experiment(experiment.experiment_id)
            for tag, value in tags.items() - experiment.tags.items():
                client.set_experiment_tag(experiment.experiment_id, tag, value)
        return str(experiment.experiment_id)

    def _name_experiment(self, expansion: ExpandedTable) -> str:
        if self._owner:
            return f"{expansion.name} ({expansion.profile}, {self._owner})"
        return f"{expansion.name} ({expansion.profile})"

    # Reading

    def list_experiments(self) -> dict[tuple[str, str], str]:
        """Return the id of each experiment, by its profile and its name."""
        found = self._search_experiments()
        return {(one.tags.get("harness.profile", ""), one.tags["harness.name"]): one.experiment_id for one in found}

    def list_pages(self) -> dict[str, str]:
        """Return the page of each experiment by its name, as the end of an address in the web interface."""
        options = f"workflowType=machine_learning&viewStateShareKey={VIEW_NAME}"  # the default is for language models
        return {one.name: f"#/experiments/{one.experiment_id}/runs?{options}" for one in self._search_experiments()}

    def read_copies(self, warn: Warn) -> dict[str, Copy]:
        """Return the runs of all experiments by their keys."""
        runs = []
        for experiment in self._search_experiments():
            runs += self._search_runs(experiment.experiment_id)
        if not runs and self._owner:
            remedy = "end the address with #NAME to read those of another account"
            warn(f"MLflow at {mask_secrets(self.uri)} has no runs of {self._owner}; {remedy}")
        return self._parse_rows(runs, warn)

    def read_lacking(self, expansion: ExpandedTable, results: Results, warn: Warn) -> dict[str, Copy]:
        """Return the runs of those rows of an experiment that the home lacks, without changing MLflow."""
        experiment_id = self._find_experiment_id(expansion)
        if experiment_id is None:
            return {}
        replicates = {name_row(replicate): replicate for replicate in expansion.replicates}
        kept = []
        for run in self._search_runs(experiment_id):
            replicate = replicates.get(run.data.tags.get(ROW_TAG, ""))
            if replicate and is_only_copy(run, replicate, results):
                kept.append(run)
        return self._parse_rows(kept, warn)

    def read_definitions(self, profile: str, warn: Warn) -> dict[str, str]:
        """Return the definitions of custom experiments by their names; of several, the one of this profile."""
        experiments = sorted(self._search_experiments(), key=lambda one: one.tags.get("harness.profile") == profile)
        has_definition = f"tags.`{_name_file_tag(DEFINITION_FILE)}` != ''"
        definitions = {}
        for experiment in experiments:
            for run in self._search_runs(experiment.experiment_id, has_definition):
                try:
                    definitions[experiment.tags["harness.name"]] = self._read_artifact(run, DEFINITION_FILE)
                except TrackingError as error:
                    warn(f"{error}; the definition of {escape_controls(experiment.name)} is left out")
        return definitions

    def _read_artifact(self, run: Run, name: str) -> str:
        with self._connect(), tempfile.TemporaryDirectory() as temporary:
            if self._is_server:
                self._open_served_artifacts(run).download_artifacts(name, temporary)
                folder = Path(temporary)
            else:
                folder = self._find_local_artifacts(run)
            if not shared_path_exists(folder / name):
                raise TrackingError(f"{self._artifacts} lacks the artifacts of MLflow at {mask_secrets(self.uri)}")
            return (folder / name).read_text(encoding="utf-8", errors="replace")

    def _find_local_artifacts(self, run: Run) -> Path:
        """Return our own folder for a run's artifacts; the one that a moved or foreign database names may be any."""
        return self._artifacts / quote(run.info.run_id, safe="") / "artifacts"

    def _open_served_artifacts(self, run: Run) -> MlflowArtifactsRepository:
        """Return a run's artifacts on the server; MLflow's client would go to any folder or host, with the password."""
        if not SERVED_ARTIFACTS.fullmatch(run.info.artifact_uri):
            where = f"MLflow at {mask_secrets(self.uri)}"
            raise TrackingError(f"{where} keeps artifacts elsewhere than under mlflow-artifacts:/")
        return MlflowArtifactsRepository(run.info.artifact_uri, self.uri)

    def _parse_rows(self, runs: Sequence[Run], warn: Warn) -> dict[str, Copy]:
        """Return the records in rows by their keys; of a run that is in several rows, the one that was sent last."""
        copies = {}
        for run in sorted(runs, key=lambda run: run.data.tags.get("harness.sent", "")):
            try:
                records = unpack_records(run)
            except (RecursionError, ValueError):
                warn(f"the tags of the run {escape_controls(run.info.run_name)} in MLflow are damaged; it is left out")
                continue
            for record in records:
                names = [name for name in run.data.metrics if name.startswith(f"{record.kind}.")]
                read_curve = partial(self._read_curve, run.info.run_id, names)
                is_outdated = record.key in run.data.tags.get(OUTDATED_TAG, "").split()
                copies[record.key] = Copy(record, run.info.experiment_id, run.info.run_id, read_curve, is_outdated)
        return copies

    def _read_curve(self, run_id: str, names: Sequence[str]) -> list[MetricPoint]:
        points = defaultdict[tuple[int, int], dict[str, float]](dict)
        with self._connect() as client:
            for name in names:
                for metric in client.get_metric_history(run_id, name):
                    points[metric.step, metric.timestamp][name] = restore_infinity(metric.value)
        return [MetricPoint(time_unix_ms, step, metrics) for (step, time_unix_ms), metrics in sorted(points.items())]

    def _find_experiment_id(self, expansion: ExpandedTable) -> str | None:
        if self._file and not shared_path_exists(self._file):
            return None
        with self._connect() as client:
            experiment = client.get_experiment_by_name(self._name_experiment(expansion))
        return None if experiment is None or experiment.lifecycle_stage == "deleted" else experiment.experiment_id

    def _search_experiments(self) -> list[Experiment]:
        if self._file and not shared_path_exists(self._file):
            return []
        found: list[Experiment] = self._read_pages(lambda client, token: client.search_experiments(page_token=token))
        return [one for one in found if "harness.name" in one.tags and one.tags.get("harness.owner", "") == self._owner]

    def _search_runs(self, experiment_id: str, condition: str = "") -> list[Run]:
        def search(client: MlflowClient, token: str | None) -> PagedList[Run]:
            return client.search_runs([experiment_id], condition, max_results=RUNS_PER_PAGE, page_token=token)

        return self._read_pages(search)

    def _read_pages(self, search: Callable[[MlflowClient, str | None], PagedList[Item]]) -> list[Item]:
        items = []
        token = None
        while True:
            with self._connect() as client:
                page = search(client, token)
            items += page
            token = page.token
            if not token:
                return items

    # Connecting

    def create_database(self) -> None:
        """Make sure that the database has its tables."""
        with self._connect():
            return

    @contextmanager
    def _connect(self, *, writes: bool = False) -> Iterator[MlflowClient]:
        """Yield MLflow's client, and turn all of its errors into TrackingError."""
        where = f"MLflow at {mask_secrets(self.uri)}"
        try:
            with ExitStack() as stack:
                if self._file:
                    # MLflow itself would try for minutes
                    if (writes or not shared_path_exists(self._file)) and not _is_writable(self._file):
                        raise TrackingError(f"{where} cannot be written")
                    stack.enter_context(_open_sqlite_file(self._file))
                if self._client is None:
                    with _lock_schema(self.uri):
                        self._client = MlflowClient(connection_uri(self.uri))
                yield self._client
        except (MlflowException, SQLAlchemyError, OSError, ImportError) as error:  # a database's driver may be missing
            if isinstance(error, MlflowException) and error.get_http_status_code() in (401, 403):
                remedy = "MLFLOW_TRACKING_USERNAME and MLFLOW_TRACKING_PASSWORD must name an account with write access"
                raise TrackingError(f"{where} refuses this account: {remedy}") from error
            reason = mask_secrets(_find_cause(error))  # before it is cut, or a part of a password might stay
            raise TrackingError(f"{where} does not answer: {textwrap.shorten(reason, 120)}") from error


def _name_file_tag(name: str) -> str:
    """Return the tag that has the digest of an artifact."""
    return f"harness.file.{short_digest(name.encode())}"


def _find_user() -> str:
    try:
        return os.environ.get("MLFLOW_TRACKING_USERNAME") or getpass.getuser()
    except (KeyError, OSError):  # the user of a container may have no name
        return str(os.getuid())


@contextmanager
def _skip_faulty_row(warn: Warn) -> Iterator[None]:
    try:
        yield
    except (RecordError, RefusedError) as error:
        warn(str(error))
    except OSError as error:  # shared storage fails now and then
        warn(f"{error.filename} cannot be read at the moment ({error.strerror}); MLflow gets its run later")


def _find_only_run(client: MlflowClient, experiment_id: str, name: str) -> Run | None:
    """Return the run of a row, and delete its duplicates; all commands keep the same one."""
    runs = client.search_runs([experiment_id], f"tags.`{ROW_TAG}` = '{name}'")
    runs.sort(key=lambda run: run.info.run_id)
    for duplicate in runs[1:]:
        client.delete_run(duplicate.info.run_id)
    return runs[0] if runs else None


def _create_run(client: MlflowClient, experiment_id: str, name: str, started_unix_ms: int | None = None) -> Run:
    """Create the run of a row; raise MlflowException if another command has created the one that is kept."""
    created = client.create_run(experiment_id, started_unix_ms, {ROW_TAG: name}, name)
    run = _find_only_run(client, experiment_id, name)
    if run is None or run.info.run_id != created.info.run_id:
        raise MlflowException.invalid_parameter_value(f"another command is also sending {name}")
    return run


def _find_cause(error: BaseException) -> BaseException:
    """Return the database's own error without the lines that SQLAlchemy and MLflow add, or else `error`."""
    link: BaseException | None = error
    while link is not None:
        if isinstance(link, DBAPIError) and link.orig is not None:
            return link.orig
        link = link.__cause__ or link.__context__
    return error


def _is_writable(file: Path) -> bool:
    folder = next(parent for parent in file.parents if parent.exists())  # SQLite writes its journal there
    if shared_path_exists(file) and not os.access(file, os.W_OK):
        return False
    return folder.is_dir() and os.access(folder, os.W_OK)


_sqlite_engines: set[Engine] = set()  # those that may have a file open; MLflow's client has no way to close it


@event.listens_for(Engine, "engine_connect")
def _remember_engine(connection: Connection) -> None:
    if connection.dialect.name == "sqlite":
        _sqlite_engines.add(connection.engine)


@contextmanager
def _open_sqlite_file(file: Path) -> Iterator[None]:
    """Take a turn with a SQLite file, create it if necessary, and close it before another host gets its turn."""
    make_folder(file.parent)
    with take_turn(file):
        if not shared_path_exists(file):
            _create_sqlite_file(file)
        try:
            yield
        finally:
            for engine in _sqlite_engines.copy():
                if unquote(engine.url.database or "").endswith(file.name):
                    _sqlite_engines.discard(engine)
                    engine.dispose()


def _create_sqlite_file(file: Path) -> None:
    """Create a SQLite file with all its tables or not at all, because MLflow cannot complete a half-made one."""
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as folder:
        MlflowClient(f"{SQLITE_PREFIX}{folder}/empty.db").search_experiments(max_results=1)
        content = Path(folder, "empty.db").read_bytes()
    temporary = temporary_path(file.with_name(Path(folder).name))  # another thread may be doing the same
    write_durably(temporary, lambda opened: opened.write(content))
    try:
        link_once(temporary, file)
    finally:
        temporary.unlink()


@contextmanager
def _lock_schema(uri: str) -> Iterator[None]:
    """Keep other hosts from creating the tables of a PostgreSQL database; MLflow's own lock works only on one.

    This also raises an error at once if the database does not answer, where MLflow would try for 100 seconds.
    """
    if not uri.startswith("postgresql"):
        yield
        return
    with create_engine(uri, poolclass=NullPool).begin() as connection:
        connection.execute(text("SET LOCAL lock_timeout = '60s'"))  # its owner may have lost the connection
        connection.execute(text("SELECT pg_advisory_xact_lock(:lock)"), {"lock": POSTGRES_LOCK_ID})
        if not connection.scalar(text("SELECT to_regclass('alembic_version')")):
            yield
            return
    yield  # the tables exist, so no lock is needed
