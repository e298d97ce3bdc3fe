"""Store runs in MLflow."""

from __future__ import annotations

import bisect
import logging
import math
import os
import tempfile
import textwrap
from collections.abc import Iterable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, nullcontext
from dataclasses import replace
from pathlib import Path
from typing import Any
from urllib.parse import unquote

# By default, MLflow repeats a failed call for four minutes, so a dead server would delay every report.
os.environ.setdefault("MLFLOW_HTTP_REQUEST_MAX_RETRIES", "1")
os.environ.setdefault("MLFLOW_HTTP_REQUEST_TIMEOUT", "10")
os.environ.setdefault("PGCONNECT_TIMEOUT", "10")
os.environ.setdefault("MLFLOW_DISABLE_TELEMETRY", "true")
os.environ.setdefault("MLFLOW_SUPPRESS_PRINTING_URL_TO_STDOUT", "true")
os.environ.setdefault("GIT_PYTHON_REFRESH", "quiet")

# MLflow must be imported after its environment variables are set
from mlflow.entities import Metric, Param, Run, RunTag
from mlflow.exceptions import MlflowException
from mlflow.tracking import MlflowClient
from sqlalchemy import Connection, Engine, NullPool, create_engine, event, text
from sqlalchemy.exc import DBAPIError, SQLAlchemyError

from harness.core.atomic_write import link_once, temporary_path, write_durably
from harness.core.redaction import mask_secrets
from harness.core.storage_failures import make_folder, shared_path_exists
from harness.tracking import mlflow_tags, store
from harness.tracking.metric_log import MetricPoint
from harness.tracking.record import Record
from harness.tracking.sqlite_file import connection_uri, take_turn
from harness.tracking.store import EXPERIMENT_NAME, TrackedRun, TrackingError

METRICS_PER_CALL = 1000  # MLflow accepts at most this many metrics in a call
PARAMS_PER_CALL = 100
# the number of parallel searches, which save time if the server is far away
PARALLEL_SEARCHES = 8
# for at least this many keys, searching for each key takes longer than listing ten thousand runs
LIST_ALL_FROM_KEYS = 1000
# the number of runs to request at once, so that the server can answer within ten seconds
RUNS_PER_PAGE = 200
OLDEST_FIRST = ("attributes.start_time ASC",)
LATEST_FIRST = ("attributes.start_time DESC",)
# the number of attempts to send a run while another sweep is creating or deleting it
PUT_ATTEMPTS = 3
# MLflow uses this error code for deleted runs, and for other errors too
DELETED_RUN_ERROR = "INVALID_PARAMETER_VALUE"
# the largest number of runs with the same key that a search returns
MAX_DUPLICATES = 10
# the number that identifies our lock in PostgreSQL; no other program should use this number
POSTGRES_LOCK_ID = 5_716_093
REFUSED_STATUS_CODES = (401, 403)
ACCOUNT_REMEDY = "MLFLOW_TRACKING_USERNAME and MLFLOW_TRACKING_PASSWORD must name an account with write access"
# MLflow's status for a run that has ended in each state
_STATUS = {
    "done": "FINISHED",
    "failed": "FAILED",
    "diverged": "FINISHED",
    "stopped": "KILLED",
    "retired": "KILLED",
}


class MlflowStore:
    """The runs in the experiment `byol-tables` of an MLflow server or database."""

    def __init__(self, uri: str) -> None:
        _silence_logs()
        self.uri = uri
        # where MLflow keeps files that users attach to runs; None lets the server choose
        self._artifacts: str | None = None
        self._file: Path | None = None
        if uri.startswith(store.SQLITE_PREFIX) and "?" not in uri:
            self._file = Path(uri.removeprefix(store.SQLITE_PREFIX)).absolute()
            folder = self._file.parent
            make_folder(folder)
            self._artifacts = str(folder / store.ARTIFACTS_FOLDER)
        self._client: Any = None
        self._experiment_id = ""

    def experiment_id(self) -> str:
        with self._connected():
            return self._experiment_id

    def tag_experiment(self, name: str, value: str) -> None:
        with self._connected() as client:
            client.set_experiment_tag(self._experiment_id, name, value)

    def read_experiment_tags(self) -> dict[str, str]:
        with self._connected() as client:
            return dict(client.get_experiment(self._experiment_id).tags)

    def revision(self) -> str | None:
        return None

    def find(self, keys: Iterable[str], start_times: Mapping[str, float] | None = None) -> dict[str, TrackedRun]:
        """Find runs by their start times, because a search accepts only one key, but a range of times.

        Without start times, search for each key separately, or list all runs if there are many keys.
        """
        requested, start_times = list(keys), start_times or {}
        with self._connected() as client:
            if start_times.keys() >= set(requested):
                by_key = self._search_start_times(
                    client, sorted({_start_time_ms(start_times[key]) for key in requested})
                )
            elif len(requested) < LIST_ALL_FROM_KEYS:
                with ThreadPoolExecutor(PARALLEL_SEARCHES) as pool:
                    searches = pool.map(lambda key: self._search_key(client, key, start_times.get(key)), requested)
                    by_key = dict(zip(requested, searches, strict=True))
            else:
                by_key = self._list_all(client, set(requested))
        chosen = {key: _pick_run(by_key.get(key, ()), start_times.get(key)) for key in requested}
        return {key: _parse_run(key, run) for key, run in chosen.items() if run is not None}

    def curve(self, stored: TrackedRun) -> list[MetricPoint]:
        with self._connected() as client:
            return mlflow_tags.group_metrics(
                (metric.timestamp, metric.step, name, metric.value)
                for name in client.get_run(stored.run_id).data.metrics
                if not name.startswith((mlflow_tags.RESULT_PREFIX, mlflow_tags.COST_PREFIX))
                for metric in client.get_metric_history(stored.run_id, name)
            )

    def put(
        self, record: Record, points: Iterable[MetricPoint], stamp: str, tags: Mapping[str, str], drop_count: int = 0
    ) -> TrackedRun:
        all_tags, all_points = {**tags, **mlflow_tags.run_tags(record, stamp, drop_count)}, list(points)
        with self._connected() as client:
            for retries_left in reversed(range(PUT_ATTEMPTS)):
                try:
                    run_id = self._put(client, record, all_points, all_tags, drop_count)
                    break
                except MlflowException as error:
                    if error.error_code != DELETED_RUN_ERROR or not retries_left:
                        raise
        results, flags = dict(record.results), dict(record.flags)
        sent = TrackedRun(record.key, run_id, record.state, stamp, results, flags, dict(tags), self._experiment_id)
        return replace(sent, inputs=dict(record.inputs), output=record.output, caveats=record.caveats)

    def _put(
        self, client: Any, record: Record, points: Sequence[MetricPoint], tags: Mapping[str, str], drop_count: int
    ) -> str:
        run = self._only_run(client, record)
        if run is not None and not _is_still_valid(run, record, drop_count):
            # MLflow cannot remove single metrics from a run, so the whole run is deleted and sent again
            client.delete_run(run.info.run_id)
            run = None
        run = run or self._create(client, record, tags)
        run_id: str = run.info.run_id
        _log_metrics(client, run_id, record, points)
        for name in run.data.tags.keys() - tags.keys():
            # remove tags that describe an earlier end of the run and are no longer valid
            if name.startswith(mlflow_tags.OUTCOME_TAG_PREFIXES):
                client.delete_tag(run_id, name)
        if record.ended_unix_s is None:
            client.update_run(run_id, status="RUNNING")
        else:
            client.set_terminated(run_id, _STATUS[record.state], round(record.ended_unix_s * 1000))
        # these tags are sent last, because they mark the run as complete
        client.log_batch(run_id, tags=_as_run_tags(tags))
        return run_id

    def add_tags(self, stored: TrackedRun, tags: Mapping[str, str]) -> None:
        with self._connected() as client:
            client.log_batch(stored.run_id, tags=_as_run_tags(tags))

    def delete(self, record: Record) -> None:
        with self._connected() as client:
            for run in self._search_key(client, record.key, record.started_unix_s):
                client.delete_run(run.info.run_id)

    def _create(self, client: Any, record: Record, tags: Mapping[str, str]) -> Run:
        """Create a run with the tags that identify it, so that other processes can recognise it immediately."""
        client.create_run(
            self._experiment_id,
            start_time=_start_time_ms(record.started_unix_s),
            tags={mlflow_tags.KEY_TAG: record.key} | {name: tags[name] for name in mlflow_tags.CREATION_TAGS},
            run_name=tags.get(mlflow_tags.NAME_TAG, f"{record.kind}-{record.key}"),
        )
        run = self._only_run(client, record)
        if run is None or any(run.data.tags.get(name) != tags[name] for name in mlflow_tags.CREATION_TAGS):
            raise MlflowException.invalid_parameter_value(f"another process is also sending {record.key}")
        params = [Param(name, value) for name, value in mlflow_tags.run_parameters(record.spec)]
        for start in range(0, len(params), PARAMS_PER_CALL):
            client.log_batch(run.info.run_id, params=params[start : start + PARAMS_PER_CALL])
        return run

    def _only_run(self, client: Any, record: Record) -> Run | None:
        """Return the MLflow run that belongs to a record, and delete duplicates that other processes have created."""
        copies = self._search_key(client, record.key, record.started_unix_s)
        run = _pick_run(copies, record.started_unix_s)
        for other in copies:
            if other is not run:
                client.delete_run(other.info.run_id)
        return run

    def _search_start_times(self, client: Any, times_unix_ms: list[int]) -> dict[str, list[Run]]:
        """Return, by key, all runs that started at one of the sorted times.

        The runs of a sweep follow each other, so one search usually finds a whole page of them. Each search begins at
        the first time that is still open. If a page contains mostly other runs, the next page is smaller.
        """
        by_key: dict[str, list[Run]] = {}
        requested, first, size = set(times_unix_ms), 0, min(RUNS_PER_PAGE, 2 * len(times_unix_ms))
        while first < len(times_unix_ms):
            earliest, latest = times_unix_ms[first], times_unix_ms[-1]
            condition = f"attributes.start_time >= {earliest} AND attributes.start_time <= {latest}"
            page = client.search_runs([self._experiment_id], condition, max_results=size, order_by=list(OLDEST_FIRST))
            # more runs may have the same start time as the last one of a full page
            end = page[-1].info.start_time if len(page) == size else math.inf
            matching = [run for run in page if run.info.start_time in requested and run.info.start_time < end]
            for run in matching:
                by_key.setdefault(run.data.tags.get(mlflow_tags.KEY_TAG), []).append(run)
            first = bisect.bisect_left(times_unix_ms, end)
            size = 2 * size if end == earliest else min(RUNS_PER_PAGE, 2 * len(matching) + 2)
        return by_key

    def _list_all(self, client: Any, requested: set[str]) -> dict[str, list[Run]]:
        """Return the runs of each requested key, by listing all runs page by page."""
        by_key: dict[str, list[Run]] = {}
        token = None
        while True:
            page = client.search_runs(
                [self._experiment_id], max_results=RUNS_PER_PAGE, order_by=list(OLDEST_FIRST), page_token=token
            )
            for run in page:
                key = run.data.tags.get(mlflow_tags.KEY_TAG)
                if key in requested:
                    by_key.setdefault(key, []).append(run)
            token = page.token
            if not token:
                return by_key

    def _search_key(self, client: Any, key: str, start_time: float | None) -> list[Run]:
        """Return the latest runs with a key; if `start_time` is given, return only runs that started at this time."""
        condition = f"tags.`{mlflow_tags.KEY_TAG}` = '{key}'"
        if start_time is not None:
            condition += f" AND tags.`{mlflow_tags.STARTED_TAG}` = '{start_time!r}'"
        runs: list[Run] = client.search_runs(
            [self._experiment_id], condition, max_results=MAX_DUPLICATES, order_by=list(LATEST_FIRST)
        )
        return runs

    @contextmanager
    def _connected(self) -> Iterator[Any]:
        try:
            with nullcontext() if self._file is None else _open_database(self._file):
                if self._client is None:
                    with _schema_lock(self.uri):
                        client = MlflowClient(connection_uri(self.uri))
                        self._experiment_id = _get_or_create_experiment(client, self._artifacts)
                    self._client = client
                yield self._client
        except (
            MlflowException,
            SQLAlchemyError,
            ImportError,
        ) as error:  # an ImportError means that the driver for the database is missing
            if isinstance(error, MlflowException) and error.get_http_status_code() in REFUSED_STATUS_CODES:
                raise TrackingError(
                    f"MLflow at {mask_secrets(self.uri)} refuses this account: {ACCOUNT_REMEDY}"
                ) from error
            # hide passwords before shortening the text
            reason = textwrap.shorten(mask_secrets(_database_error(error)), 120, placeholder=" ...")
            raise TrackingError(f"MLflow at {mask_secrets(self.uri)} does not answer: {reason}") from error


_sqlite_engines: set[Engine] = set()  # those that may have a file open; MLflow's client has no way to close it


@event.listens_for(Engine, "engine_connect")
def _remember_engine(connection: Connection) -> None:
    if connection.dialect.name == "sqlite":
        _sqlite_engines.add(connection.engine)


@contextmanager
def _open_database(path: Path) -> Iterator[None]:
    """Take a turn with a SQLite file, create it if necessary, and close it before another host gets its turn."""
    with take_turn(path):
        if not shared_path_exists(path):
            _create_database(path)
        try:
            yield
        finally:
            for engine in _sqlite_engines.copy():
                if unquote(engine.url.database or "").endswith(path.name):
                    _sqlite_engines.discard(engine)
                    engine.dispose()


def _create_database(path: Path) -> None:
    """Create a SQLite file with all its tables or not at all, because MLflow cannot complete a half-made one."""
    try:
        with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as folder:
            MlflowClient(f"{store.SQLITE_PREFIX}{folder}/empty.db").search_experiments(max_results=1)
            content = Path(folder, "empty.db").read_bytes()
        temporary = temporary_path(path.with_name(Path(folder).name))  # another thread may be doing the same
        write_durably(temporary, lambda file: file.write(content))
        try:
            link_once(temporary, path)
        finally:
            temporary.unlink()
    except OSError as error:
        raise TrackingError(f"MLflow's database {path} cannot be created ({error.strerror})") from error


def _start_time_ms(started_unix_s: float) -> int:
    """Return the start time under which MLflow stores a run; never 0, which MLflow would replace by the present."""
    return max(1, round(started_unix_s * 1000))


def _database_error(error: BaseException) -> BaseException:
    """Return the database's own error without the lines that SQLAlchemy and MLflow add, or `error` if there is none."""
    link: BaseException | None = error
    while link is not None:
        if isinstance(link, DBAPIError) and link.orig is not None:
            return link.orig
        link = link.__cause__ or link.__context__
    return error


@contextmanager
def _schema_lock(uri: str) -> Iterator[None]:
    """Keep other processes from creating the tables of the database while this context is active.

    MLflow's own lock only works between processes on the same machine. If a PostgreSQL server does not answer, this
    function also raises an error immediately, whereas MLflow would try again for 100 seconds.
    """
    if not uri.startswith("postgresql"):
        yield
        return
    engine = create_engine(uri, poolclass=NullPool)
    with engine.begin() as connection:
        # wait at most 60 s for the lock, because its owner may have lost the connection
        connection.execute(text("SET LOCAL lock_timeout = '60s'"))
        connection.execute(text("SELECT pg_advisory_xact_lock(:lock)"), {"lock": POSTGRES_LOCK_ID})
        if not connection.scalar(text("SELECT to_regclass('alembic_version')")):
            yield
            return
    yield  # the tables exist already, so no lock is needed


def _get_or_create_experiment(client: Any, artifacts: str | None) -> str:
    """Return the id of our experiment, and create the experiment if necessary."""
    experiment = client.get_experiment_by_name(EXPERIMENT_NAME)
    if experiment is None:
        try:
            experiment_id: str = client.create_experiment(EXPERIMENT_NAME, artifacts)
        except MlflowException:
            experiment = client.get_experiment_by_name(EXPERIMENT_NAME)
            if experiment is None:
                raise
        else:
            return experiment_id
    return str(experiment.experiment_id)


def _pick_run(runs: Sequence[Run], start_time: float | None) -> Run | None:
    run_id = mlflow_tags.pick_mlflow_run([(run.info.run_id, run.data.tags) for run in runs], start_time)
    return next((run for run in runs if run.info.run_id == run_id), None)


def _parse_run(key: str, run: Run) -> TrackedRun:
    return mlflow_tags.parse_mlflow_run(key, run.info.run_id, run.info.experiment_id, run.data.tags, run.data.metrics)


def _as_run_tags(tags: Mapping[str, str]) -> list[RunTag]:
    return [RunTag(name, value) for name, value in tags.items()]


def _is_still_valid(run: Run, record: Record, drop_count: int) -> bool:
    """Return whether everything that MLflow has stored for a run is still valid, so that new data can be added."""
    if run.data.tags.get("harness.forgotten", "0") != str(drop_count):
        return False
    costs = {f"{mlflow_tags.COST_PREFIX}{name}": value for name, value in record.cost.items()}
    sent_costs = {name: value for name, value in run.data.metrics.items() if name.startswith(mlflow_tags.COST_PREFIX)}
    sent, recorded = {**_parse_run(record.key, run).results, **sent_costs}, {**record.results, **costs}
    return all(name in recorded and _same(value, recorded[name]) for name, value in sent.items())


def _same(first: float, second: float) -> bool:
    return first == second or (math.isnan(first) and math.isnan(second))


def _log_metrics(client: Any, run_id: str, record: Record, points: Iterable[MetricPoint]) -> None:
    """Send the metrics of a run's training, its results and its costs.

    The names of results and costs begin with `result.` and `cost.`, because a metric of the training may have the same
    name.
    """
    metrics = [
        Metric(name, value, point.time_unix_ms, point.step) for point in points for name, value in point.metrics.items()
    ]
    ended = round((record.ended_unix_s or record.started_unix_s) * 1000)
    metrics += [Metric(f"{mlflow_tags.RESULT_PREFIX}{name}", value, ended, 0) for name, value in record.results.items()]
    metrics += [Metric(f"{mlflow_tags.COST_PREFIX}{name}", value, ended, 0) for name, value in record.cost.items()]
    for start in range(0, len(metrics), METRICS_PER_CALL):
        client.log_batch(run_id, metrics=metrics[start : start + METRICS_PER_CALL])


def _silence_logs() -> None:
    """Turn off the log messages of alembic, MLflow and SQLAlchemy, because this module reports errors itself."""
    for name in ("alembic", "mlflow", "sqlalchemy"):
        logging.getLogger(name).setLevel(logging.CRITICAL)
