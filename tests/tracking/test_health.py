"""Check how faults of MLflow are reported: damaged or outdated databases, and dead, silent or protected servers."""

from __future__ import annotations

import importlib.util
import json
import shutil
import socket
import sqlite3
import threading
from collections.abc import Callable, Iterator
from contextlib import closing
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest
from mlflow.exceptions import MlflowException
from mlflow.tracking import MlflowClient

from harness.tracking.health import check_mlflow
from harness.tracking.mlflow_store import MlflowStore
from harness.tracking.store import EXPERIMENT_NAME

BEFORE = "1b5f0d9ad7c1"  # an older schema version


@pytest.fixture(scope="module")
def made(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return a database like that of a finished sweep."""
    path = tmp_path_factory.mktemp("made") / "mlflow.db"
    MlflowStore(f"sqlite:///{path}").find(["0" * 16])
    return path


@pytest.fixture
def database(made: Path, tmp_path: Path) -> Path:
    """Return a copy of the database for a test to damage."""
    return Path(shutil.copy(made, tmp_path / "mlflow.db"))


def spoil(database: Path, *statements: str) -> None:
    """Execute SQL statements without MLflow."""
    with closing(sqlite3.connect(database)) as connection, connection:
        for statement in statements:
            connection.execute(statement)


def test_a_valid_database(database: Path) -> None:
    """Check that the health check reports a valid database and the ID of its experiment, and changes nothing."""
    before = database.read_bytes()
    found = check_mlflow(f"sqlite:///{database}")
    assert (found.state, f"experiment {EXPERIMENT_NAME} has ID 1" in found.found) == ("ok", True)
    assert database.read_bytes() == before
    assert [path.name for path in database.parent.iterdir()] == ["mlflow.db"]


def test_a_database_that_does_not_exist_yet(tmp_path: Path) -> None:
    """Check that a missing or empty database counts as valid, and that the health check does not write to it."""
    found = check_mlflow(f"sqlite:///{tmp_path / 'mlflow.db'}")
    assert (found.state, "the first sweep creates it" in found.found) == ("ok", True)
    assert list(tmp_path.iterdir()) == []
    (tmp_path / "mlflow.db").touch()
    assert (check_mlflow(f"sqlite:///{tmp_path / 'mlflow.db'}").state, (tmp_path / "mlflow.db").stat().st_size) == (
        "ok",
        0,
    )


def test_an_outdated_schema(database: Path) -> None:
    """Check that an outdated schema is reported with MLflow's own upgrade command."""
    spoil(database, f"UPDATE alembic_version SET version_num = '{BEFORE}'")
    uri = f"sqlite:///{database}"
    with pytest.raises(MlflowException, match="out-of-date database schema"):
        MlflowClient(uri).search_experiments()
    found = check_mlflow(uri)
    assert (found.state, f'mlflow db upgrade "{uri}"' in found.remedy) == ("fail", True)
    assert f"has schema {BEFORE}" in found.found


def test_a_deleted_experiment(database: Path) -> None:
    """Check that a deleted experiment is reported, because MLflow would refuse its runs."""
    MlflowClient(f"sqlite:///{database}").delete_experiment("1")
    found = check_mlflow(f"sqlite:///{database}")
    assert (found.state, found.remedy) == ("fail", "`.venv/bin/mlflow experiments restore --experiment-id 1`")


def test_a_database_without_access(database: Path, tmp_path: Path) -> None:
    """Check that read-only and locked databases, and a file that is not a database, are reported as failures."""
    read_only = check_mlflow(f"sqlite:///file:{database}?mode=ro&uri=true")
    assert (read_only.state, "readonly database" in read_only.found) == ("fail", True)
    with closing(sqlite3.connect(database, isolation_level=None)) as other:
        other.execute("BEGIN EXCLUSIVE")
        locked = check_mlflow(f"sqlite:///{database}?timeout=0.1")
    assert (locked.state, "database is locked" in locked.found) == ("fail", True)
    (tmp_path / "text").write_text("this is no database, whatever its name may say" * 100)
    assert check_mlflow(f"sqlite:///{tmp_path / 'text'}").state == "fail"


def test_errors_about_a_dead_database_hide_its_password() -> None:
    """Check that errors about an unreachable database never contain the password."""
    with socket.socket() as free:
        free.bind(("127.0.0.1", 0))
        dead = check_mlflow(f"postgresql+psycopg2://user:secret@127.0.0.1:{free.getsockname()[1]}/mlflow")
    unknown = check_mlflow("mysql+nosuchdriver://user:secret@127.0.0.1/mlflow")
    assert (dead.state, "Connection refused" in dead.found) == ("fail", True)
    assert unknown.state == "fail"
    assert "secret" not in f"{dead} {unknown}"


@pytest.mark.skipif(importlib.util.find_spec("pymssql") is not None, reason="the driver is installed")
def test_a_missing_database_driver() -> None:
    """Check that the error names the missing database driver, and suggests an address with an installed driver."""
    found = check_mlflow("mssql+pymssql://user:secret@127.0.0.1/mlflow")
    assert (found.state, "needs a driver that is not installed (pymssql)" in found.found) == ("fail", True)
    assert "postgresql+psycopg2://" in found.remedy


class Answers(BaseHTTPRequestHandler):
    """An HTTP handler that answers each path with a fixed status and body."""

    said: dict[str, tuple[int, str]]

    def do_GET(self) -> None:  # the base class prescribes this name
        status, body = self.said[self.path.partition("?")[0]]
        self.send_response(status)
        self.send_header("Content-Type", "application/json")
        self.end_headers()
        self.wfile.write(body.encode())

    def log_message(self, *_told: object) -> None:
        """Print nothing."""


@pytest.fixture
def serve() -> Iterator[Callable[..., str]]:
    """Return a function that starts a simulated MLflow server of a given version and returns its address."""
    servers: list[ThreadingHTTPServer] = []

    def start(version: str, status: int = 200, **experiment: str) -> str:
        body = {"experiment": {"experiment_id": "7", "name": EXPERIMENT_NAME, **experiment}}
        if status == 401:
            body = "You are not authenticated."  # type: ignore[assignment]
        if status == 404:
            body = {"error_code": "RESOURCE_DOES_NOT_EXIST", "message": "no such experiment"}  # type: ignore[dict-item]
        said = {
            "/api/2.0/mlflow/experiments/get-by-name": (status, body if isinstance(body, str) else json.dumps(body)),
            "/version": (200, version),
        }
        server = ThreadingHTTPServer(("127.0.0.1", 0), type("These", (Answers,), {"said": said}))
        threading.Thread(target=server.serve_forever, daemon=True).start()
        servers.append(server)
        return f"http://127.0.0.1:{server.server_port}"

    yield start
    for server in servers:
        server.shutdown()
        server.server_close()


def test_a_valid_server(serve: Callable[..., str]) -> None:
    """Check that a server of the installed MLflow version is reported as valid, with and without the experiment."""
    from mlflow.version import VERSION  # noqa: PLC0415

    found = check_mlflow(serve(VERSION, lifecycle_stage="active"))
    assert (found.state, f"MLflow {VERSION} at http://127.0.0.1:" in found.found) == ("ok", True)
    assert found.found.endswith("has ID 7")
    assert check_mlflow(serve(VERSION, 404)).found.endswith("does not exist yet")


def test_a_server_of_another_version(serve: Callable[..., str]) -> None:
    """Check that a server of another version gives a warning, and that a deleted experiment is a failure."""
    found = check_mlflow(serve("2.9.2", lifecycle_stage="active"))
    assert (found.state, "MLflow 2.9.2 at" in found.found) == ("warn", True)
    assert check_mlflow(serve("2.9.2", lifecycle_stage="deleted")).state == "fail"


def test_a_server_that_refuses_the_credentials(serve: Callable[..., str]) -> None:
    """Check that a server that refuses the credentials is distinguished from a dead one."""
    found = check_mlflow(serve("3.0", 401))
    assert (found.state, "MLFLOW_TRACKING_PASSWORD" in found.remedy) == ("fail", True)


def test_dead_and_silent_servers(monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that dead servers, and servers that do not respond, are reported after a short timeout, with a remedy."""
    monkeypatch.setenv("MLFLOW_HTTP_REQUEST_TIMEOUT", "1")
    monkeypatch.setenv("MLFLOW_HTTP_REQUEST_MAX_RETRIES", "0")
    with socket.socket() as server:
        server.bind(("127.0.0.1", 0))
        uri = f"http://user:secret@127.0.0.1:{server.getsockname()[1]}"
        dead = check_mlflow(uri)
        server.listen()
        silent = check_mlflow(uri)
    for found in (dead, silent):
        assert (found.state, "harness mlflow sync" in found.remedy, "secret" in str(found)) == ("fail", True, False)
    assert "timed out" in silent.found
