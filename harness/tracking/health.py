"""Check that MLflow can accept runs: that it can be reached, has a compatible version, and allows writing."""

from __future__ import annotations

import importlib.metadata
import textwrap
from contextlib import nullcontext
from pathlib import Path

from harness.tracking import mlflow_store  # noqa: F401  # sets environment variables before MLflow is imported

# isort: split
import mlflow
from alembic.runtime.migration import MigrationContext
from alembic.script import ScriptDirectory
from mlflow.exceptions import MlflowException
from mlflow.tracking import MlflowClient
from mlflow.utils.credentials import get_default_host_creds
from mlflow.utils.rest_utils import http_request
from sqlalchemy import Connection, create_engine, false, inspect, table
from sqlalchemy.engine import make_url
from sqlalchemy.exc import SQLAlchemyError

from harness.core.check_result import CheckResult, fail_result, ok_result, warn_result
from harness.core.redaction import mask_secrets
from harness.tracking.sqlite_file import connection_uri, take_turn
from harness.tracking.store import EXPERIMENT_NAME, TrackingError

DATABASE_SCHEMES = ("sqlite", "postgresql", "mysql", "mssql")
MIGRATIONS_FOLDER = Path(mlflow.__file__).parent / "store" / "db_migrations"
UNREACHABLE_REMEDY = (
    "start MLflow, or set another MLFLOW_TRACKING_URI; runs need none, and `harness mlflow sync` sends them later"
)
DRIVER_REMEDY = "use the prefix postgresql+psycopg2://, whose driver is installed, or install the missing driver"
CREDENTIALS_REMEDY = "set MLFLOW_TRACKING_USERNAME and MLFLOW_TRACKING_PASSWORD"


def check_mlflow(uri: str) -> CheckResult:
    """Check the MLflow server or database at an address without writing to it.

    If the database does not exist yet, the first sweep creates it.
    """
    check = _check_database if uri.startswith(DATABASE_SCHEMES) else _check_server
    try:
        return check(uri)
    # an address that begins with postgresql:// makes SQLAlchemy import another driver than the installed one
    except ModuleNotFoundError as error:
        return fail_result(
            "mlflow", f"{mask_secrets(uri)} needs a driver that is not installed ({error.name})", DRIVER_REMEDY
        )
    except (MlflowException, SQLAlchemyError, TrackingError) as error:
        reason = str(getattr(error, "orig", None) or error).rpartition("(Caused by ")[2]
        remedy = (
            CREDENTIALS_REMEDY
            if any(code in reason for code in ("error code 401", "error code 403"))
            else UNREACHABLE_REMEDY
        )
        short_reason = textwrap.shorten(reason, 200, placeholder=" ...")
        return fail_result("mlflow", f"{mask_secrets(uri)} cannot be used: {mask_secrets(short_reason)}", remedy)


def _check_server(uri: str) -> CheckResult:
    """Check the version of an MLflow server and the state of our experiment, with the client that also sends runs."""
    experiment = MlflowClient(uri).get_experiment_by_name(EXPERIMENT_NAME)
    answer = http_request(get_default_host_creds(uri), "/version", "GET")
    our_version = importlib.metadata.version("mlflow")
    server_version = answer.text.strip() if answer.ok else "of unknown version"
    experiment_id = None if experiment is None else experiment.experiment_id
    summary = f"MLflow {server_version} at {mask_secrets(uri)}, {_describe_experiment(experiment_id)}"
    if experiment is not None and experiment.lifecycle_stage == "deleted":
        return _deleted_experiment_result(summary, experiment_id)
    if server_version.split(".")[:2] != our_version.split(".")[:2]:
        return warn_result("mlflow", f"{summary}; ours is {our_version}", f"install MLflow {our_version} there")
    return ok_result("mlflow", summary)


def _check_database(uri: str) -> CheckResult:
    url = make_url(uri)
    where = f"{url.get_backend_name()} at {mask_secrets(uri)}"
    is_file = url.get_backend_name() == "sqlite" and not (url.database or "").startswith("file:")
    if is_file and not Path(url.database or "").exists():
        return ok_result("mlflow", f"{where} does not exist yet; the first sweep creates it")
    engine = create_engine(connection_uri(uri))
    try:
        with take_turn(Path(url.database or "")) if is_file else nullcontext(), engine.connect() as connection:
            return _check_tables(connection, uri, where)
    finally:
        engine.dispose()


def _check_tables(connection: Connection, uri: str, where: str) -> CheckResult:
    """Check the version of the database, the state of our experiment, and whether this user may change runs."""
    tables = inspect(connection).get_table_names()
    if not tables:
        return ok_result("mlflow", f"{where} is empty; the first sweep creates its tables")
    schema = MigrationContext.configure(connection).get_current_revision()
    our_schema = ScriptDirectory(str(MIGRATIONS_FOLDER)).get_current_head()
    if schema != our_schema:
        safe_uri = uri if mask_secrets(uri) == uri else "$MLFLOW_TRACKING_URI"
        summary = f"{where} has schema {schema}, but our MLflow {mlflow.__version__} needs {our_schema}"
        return fail_result("mlflow", summary, f'copy the database, then run `.venv/bin/mlflow db upgrade "{safe_uri}"`')
    for name in tables:  # this deletes no rows, but it fails if the user may not write to the table
        connection.execute(table(name).delete().where(false()))
    connection.rollback()
    experiment = MlflowClient(uri).get_experiment_by_name(EXPERIMENT_NAME)
    experiment_id = None if experiment is None else experiment.experiment_id
    summary = f"{where} with the schema of MLflow {mlflow.__version__}, {_describe_experiment(experiment_id)}"
    if experiment is not None and experiment.lifecycle_stage == "deleted":
        return _deleted_experiment_result(summary, experiment_id)
    return ok_result("mlflow", summary)


def _describe_experiment(experiment_id: object) -> str:
    return (
        f"experiment {EXPERIMENT_NAME} does not exist yet"
        if experiment_id is None
        else f"experiment {EXPERIMENT_NAME} has ID {experiment_id}"
    )


def _deleted_experiment_result(summary: str, experiment_id: object) -> CheckResult:
    return fail_result(
        "mlflow", f"{summary} but is deleted", f"`.venv/bin/mlflow experiments restore --experiment-id {experiment_id}`"
    )
