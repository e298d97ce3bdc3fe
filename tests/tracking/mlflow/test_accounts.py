"""Start an MLflow server with accounts on PostgreSQL, and check which accounts get access."""

import base64
import json
import os
import signal
import subprocess
import sys
import time
import urllib.error
import urllib.request
from collections.abc import Callable, Iterator
from pathlib import Path
from urllib.parse import quote, unquote, urlsplit

import psycopg2
import pytest

import harness
from harness.cli import main
from harness.planning.site import read_site
from harness.tracking.mlflow.client import Mlflow
from harness.tracking.results import TrackingError
from tests.support.programs.ports import free_port
from tests.support.programs.postgres import NO_POSTGRES_REASON, PostgresServer, find_postgres
from tests.support.written_runs import write_sweep

pytestmark = [pytest.mark.server, pytest.mark.skipif(find_postgres() is None, reason=NO_POSTGRES_REASON)]
ACCOUNTS_CONFIG = """\
[mlflow]
database_uri = postgresql+psycopg2:///mlflow_accounts
default_permission = READ
admin_username = admin
authorization_function = mlflow.server.auth:authenticate_request_basic_auth
auth_cache_ttl_seconds = 60
"""
ADMIN = "an-admin's-password"
PASSWORD = "open/sesame@home"
START_SECONDS = 240


@pytest.fixture(scope="module")
def database() -> Iterator[dict[str, str]]:
    """Start PostgreSQL with a database for accounts, and return the login as environment variables of libpq."""
    with PostgresServer() as postgres:
        where = urlsplit(postgres.uri)
        connection = psycopg2.connect(postgres.uri.replace("+psycopg2", ""))
        connection.autocommit = True
        connection.cursor().execute("CREATE DATABASE mlflow_accounts;")
        connection.close()
        login = {"PGHOST": "127.0.0.1", "PGPORT": str(where.port), "PGUSER": str(where.username)}
        yield login | {"PGPASSWORD": unquote(str(where.password))}


@pytest.fixture(scope="module")
def server(database: dict[str, str], tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """Start the MLflow server, and return its address."""
    folder = tmp_path_factory.mktemp("server")
    port = free_port()
    (folder / "accounts.ini").write_text(ACCOUNTS_CONFIG)
    command = [
        "server",
        "--backend-store-uri=postgresql+psycopg2:///mlflow",
        f"--artifacts-destination={folder / 'artifacts'}",
        "--app-name=basic-auth",
        "--host=127.0.0.1",
        f"--port={port}",
        "--workers=1",
    ]
    environment = database | {
        "MLFLOW_AUTH_CONFIG_PATH": str(folder / "accounts.ini"),
        "MLFLOW_AUTH_ADMIN_PASSWORD": ADMIN,
        "MLFLOW_FLASK_SERVER_SECRET_KEY": "a long random word",
        "MLFLOW_SERVER_ALLOWED_HOSTS": "localhost:*,127.0.0.1:*",
        "MLFLOW_SERVER_ENABLE_JOB_EXECUTION": "false",
        "MLFLOW_DISABLE_TELEMETRY": "true",
    }
    inherited = {name: value for name, value in os.environ.items() if not name.startswith(("MLFLOW_", "PG"))}
    with (folder / "log").open("w") as log:
        process = subprocess.Popen(
            [sys.executable, "-m", "mlflow", *command],
            cwd=folder,
            env={**inherited, **environment},
            stdout=log,
            stderr=log,
            start_new_session=True,
        )
    try:
        ends = time.monotonic() + START_SECONDS
        while _status(f"http://127.0.0.1:{port}/health") != 200:
            assert process.poll() is None, (folder / "log").read_text()[-4000:]
            assert time.monotonic() < ends, (folder / "log").read_text()[-4000:]
            time.sleep(0.2)
        yield f"http://127.0.0.1:{port}"
    finally:
        if process.poll() is None:
            os.killpg(process.pid, signal.SIGKILL)  # the server's process group, with its workers
            process.wait(timeout=20)


def _status(url: str, told: dict[str, str] | None = None, account: str = "", host: str = "") -> int:
    """Return the status code of the server's answer, or 0 if the server does not answer."""
    headers = {"Content-Type": "application/json", **({"Host": host} if host else {})}
    if account:
        headers["Authorization"] = f"Basic {base64.b64encode(account.encode()).decode()}"
    request = urllib.request.Request(url, json.dumps(told).encode() if told else None, headers)
    try:
        with urllib.request.urlopen(request, timeout=20) as answer:
            status: int = answer.status
            return status
    except urllib.error.HTTPError as error:
        return error.code
    except OSError:
        return 0


@pytest.fixture
def log_in(monkeypatch: pytest.MonkeyPatch) -> Callable[[str, str], None]:
    def told(name: str, password: str) -> None:
        monkeypatch.setenv("MLFLOW_TRACKING_USERNAME", name)
        monkeypatch.setenv("MLFLOW_TRACKING_PASSWORD", password)

    return told


def _make(server: str, name: str, account: str = f"admin:{ADMIN}") -> int:
    return _status(f"{server}/api/2.0/mlflow/users/create", {"username": name, "password": PASSWORD}, account)


@pytest.mark.timeout(600)
@pytest.mark.usefixtures("own_checkout")
def test_each_account_writes_its_own_experiments_and_reads_all(
    server: str, log_in: Callable[[str, str], None], monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    assert _make(server, "harness", account="") == 401
    assert _make(server, "harness") == _make(server, "other") == 200
    monkeypatch.setenv("MLFLOW_TRACKING_URI", server)
    sweep = write_sweep()
    log_in("harness", PASSWORD)
    assert main(["mlflow", "sync"]) == 0

    log_in("other", PASSWORD)
    assert harness.results("rates", source=f"{server}#harness").equals(harness.results("rates"))
    password = quote(PASSWORD, safe="")
    with_login = server.replace("//", f"//other:{password}@") + "#harness"  # it counts as another server
    assert harness.results("rates", source=with_login).equals(harness.results("rates"))
    assert harness.curves("rates", source=with_login).equals(harness.curves("rates"))
    with pytest.raises(TrackingError, match="MLFLOW_TRACKING_USERNAME"):
        Mlflow(server, read_site().home, "harness").send_files(sweep, {"planted.md": b"theirs"})
    assert main(["mlflow", "sync"]) == 0
    assert Mlflow(server, tmp_path).read_experiments(pytest.fail)[-1].copies.keys() == sweep.runs().keys()


@pytest.mark.timeout(600)
@pytest.mark.parametrize(("name", "password"), [("harness", "no/sesame@home"), ("nobody", PASSWORD), ("", "")])
def test_wrong_credentials_get_one_sentence_without_the_password(
    server: str, name: str, password: str, log_in: Callable[[str, str], None]
) -> None:
    log_in(name, password)
    with pytest.raises(TrackingError, match="MLFLOW_TRACKING_USERNAME") as refused:
        Mlflow(server, Path()).list_experiments()
    assert "sesame" not in str(refused.value)
    assert "\n" not in str(refused.value)


@pytest.mark.timeout(600)
def test_a_request_for_an_unknown_host_name_is_refused(server: str) -> None:
    """Check that requests for an unknown host name are refused, which protects from DNS rebinding."""
    page = f"{server}/api/2.0/mlflow/experiments/get-by-name?experiment_name=Default"
    assert _status(page, account=f"admin:{ADMIN}") == 200
    assert _status(page, account=f"admin:{ADMIN}", host="elsewhere.example") == 403
