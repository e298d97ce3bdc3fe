"""Check that MLflow can accept runs: that it can be reached, has a compatible version, and allows writing."""

from __future__ import annotations

import importlib.metadata
import textwrap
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
from sqlalchemy import Connection, create_engine, inspect, text
from sqlalchemy.engine import make_url
from sqlalchemy.exc import SQLAlchemyError

from harness.core.check_result import CheckResult, fail, ok, warn
from harness.core.redaction import masked
from harness.tracking.store import EXPERIMENT

DATABASES = ("sqlite", "postgresql", "mysql", "mssql")
MIGRATIONS = Path(mlflow.__file__).parent / "store" / "db_migrations"
REACH = (
    "start MLflow, or set another MLFLOW_TRACKING_URI; runs work without MLflow, and `harness sync` sends them later"
)
DRIVER = "use the prefix postgresql+psycopg2://, whose driver is installed, or install the missing driver"
CREDENTIALS = "set MLFLOW_TRACKING_USERNAME and MLFLOW_TRACKING_PASSWORD"


def health(uri: str) -> CheckResult:
    """Check the MLflow server or database at an address without writing to it.

    If the database does not exist yet, the first sweep creates it.
    """
    look = _database if uri.startswith(DATABASES) else _server
    try:
        return look(uri)
    # an address that begins with postgresql:// makes SQLAlchemy import another driver than the installed one
    except ModuleNotFoundError as error:
        return fail("mlflow", f"{masked(uri)} needs a driver that is not installed ({error.name})", DRIVER)
    except (MlflowException, SQLAlchemyError) as error:
        reason = str(getattr(error, "orig", None) or error).rpartition("(Caused by ")[2]
        remedy = CREDENTIALS if any(code in reason for code in ("error code 401", "error code 403")) else REACH
        said = textwrap.shorten(reason, 200, placeholder=" ...")
        return fail("mlflow", f"{masked(uri)} cannot be used: {masked(said)}", remedy)


def _server(uri: str) -> CheckResult:
    """Check the version of an MLflow server and the state of our experiment, with the client that also sends runs."""
    known = MlflowClient(uri).get_experiment_by_name(EXPERIMENT)
    answer = http_request(get_default_host_creds(uri), "/version", "GET")
    ours, theirs = importlib.metadata.version("mlflow"), answer.text.strip() if answer.ok else "of unknown version"
    found = f"MLflow {theirs} at {masked(uri)}, {_experiment(known and known.experiment_id)}"
    if known is not None and known.lifecycle_stage == "deleted":
        return _deleted(found, known.experiment_id)
    if theirs.split(".")[:2] != ours.split(".")[:2]:
        return warn("mlflow", f"{found}; ours is {ours}", f"install MLflow {ours} there")
    return ok("mlflow", found)


def _database(uri: str) -> CheckResult:
    url = make_url(uri)
    where = f"{url.get_backend_name()} at {masked(uri)}"
    is_file = url.get_backend_name() == "sqlite" and not (url.database or "").startswith("file:")
    if is_file and not Path(url.database or "").exists():
        return ok("mlflow", f"{where} does not exist yet; the first sweep creates it")
    engine = create_engine(url)
    try:
        with engine.connect() as connection:
            return _schema(connection, uri, where)
    finally:
        engine.dispose()


def _schema(connection: Connection, uri: str, where: str) -> CheckResult:
    """Check the version of the database, the state of our experiment, and whether this user may change runs."""
    tables = inspect(connection).get_table_names()
    if not tables:
        return ok("mlflow", f"{where} is empty; the first sweep creates its tables")
    theirs = MigrationContext.configure(connection).get_current_revision()
    ours = ScriptDirectory(str(MIGRATIONS)).get_current_head()
    if theirs != ours:
        said = uri if masked(uri) == uri else "$MLFLOW_TRACKING_URI"
        found = f"{where} has schema {theirs}, but our MLflow {mlflow.__version__} needs {ours}"
        return fail("mlflow", found, f'copy the database, then run `.venv/bin/mlflow db upgrade "{said}"`')
    asked = text("SELECT experiment_id, lifecycle_stage FROM experiments WHERE name = :name")
    row = connection.execute(asked, {"name": EXPERIMENT}).first()
    found = f"{where} with the schema of MLflow {mlflow.__version__}, {_experiment(row and row[0])}"
    if row is not None and row[1] == "deleted":
        return _deleted(found, row[0])
    # this UPDATE changes no rows, but it fails if the user may not write to the database
    connection.execute(text("UPDATE runs SET name = name WHERE 1 = 0"))
    connection.rollback()
    return ok("mlflow", found)


def _experiment(number: object) -> str:
    return (
        f"experiment {EXPERIMENT} does not exist yet" if number is None else f"experiment {EXPERIMENT} has ID {number}"
    )


def _deleted(found: str, number: object) -> CheckResult:
    return fail("mlflow", f"{found} but is deleted", f"`.venv/bin/mlflow experiments restore --experiment-id {number}`")
