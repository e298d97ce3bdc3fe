"""Check that reading results from an MLflow server or SQLite file tells the server nothing, and changes no file."""

import base64
import json
import os
import shutil
import sqlite3
import struct
import threading
from collections.abc import Iterator
from contextlib import closing
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from typing import Any

import pytest

import harness
from harness.cli import main
from harness.study.sharing.sources import open_results
from harness.tracking.mlflow.client import _name_file_tag
from harness.tracking.mlflow.sqlite_file import copy_database
from harness.tracking.results import DEFINITION_FILE, TrackingError
from tests.support.messages import mentions, raises_naming
from tests.support.written_runs import write_sweep

pytestmark = pytest.mark.usefixtures("own_checkout")

LOGIN = {"MLFLOW_TRACKING_USERNAME": "ann", "MLFLOW_TRACKING_PASSWORD": "sesame"}
AUTHORIZATION = f"Basic {base64.b64encode(b'ann:sesame').decode()}"
TAGS = [{"key": "harness.name", "value": "theirs"}, {"key": "harness.owner", "value": "bob"}]
RUN = {
    "info": {"run_id": "1", "artifact_uri": "mlflow-artifacts:/1", "status": "FINISHED"},
    "data": {"tags": [{"key": _name_file_tag(DEFINITION_FILE), "value": "0"}]},
}
JOURNAL_MAGIC = bytes.fromhex("d9d505f920a163d7")  # https://www.sqlite.org/fileformat.html#the_rollback_journal


class Recorder(BaseHTTPRequestHandler):
    """Answers like an MLflow server that has one experiment with a definition, and records each request."""

    server: Any

    def do_GET(self) -> None:
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        self.server.requests.append((self.path, self.headers.get("Authorization")))
        body = json.dumps(self.server.answer).encode()
        self.send_response(self.server.status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def do_POST(self) -> None:
        self.do_GET()


@pytest.fixture
def server() -> Iterator[Any]:
    server: Any = HTTPServer(("127.0.0.1", 0), Recorder)
    server.uri = f"http://127.0.0.1:{server.server_port}"
    server.requests = []
    server.status = 200
    server.answer = {"experiments": [{"experiment_id": "1", "name": "theirs", "tags": TAGS}], "runs": [RUN]}
    threading.Thread(target=server.serve_forever, args=[0.01], daemon=True).start()
    yield server
    server.shutdown()
    server.server_close()


def read_authorizations(server: Any, address: str) -> set[str | None]:
    """Read the server's experiment and its definition, and return the credentials that the server has received."""
    open_results(f"{address}#bob")
    assert any(path.endswith(DEFINITION_FILE) for path, _ in server.requests)
    return {authorization for _, authorization in server.requests}


@pytest.mark.parametrize("own", ["", "http://127.0.0.1:1", "{server}/mine"])
@pytest.mark.parametrize("login", [LOGIN, {"MLFLOW_TRACKING_TOKEN": "sesame"}], ids=["password", "token"])
def test_another_server_gets_no_credentials(
    server: Any, own: str, login: dict[str, str], monkeypatch: pytest.MonkeyPatch
) -> None:
    for name, value in (login | {"MLFLOW_TRACKING_URI": own.format(server=server.uri)}).items():
        monkeypatch.setenv(name, value)
    assert read_authorizations(server, server.uri) == {None}


def test_another_server_gets_no_credentials_from_mlflows_file(
    server: Any, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("HOME", str(tmp_path))
    (tmp_path / ".mlflow").mkdir()
    lines = [f"{name.lower()} = {value}" for name, value in LOGIN.items()]
    (tmp_path / ".mlflow" / "credentials").write_text("\n".join(["[mlflow]", *lines]))
    assert read_authorizations(server, server.uri) == {None}


def test_the_configured_server_gets_its_credentials(server: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    for name, value in (LOGIN | {"MLFLOW_TRACKING_URI": f"{server.uri}/"}).items():
        monkeypatch.setenv(name, value)
    assert read_authorizations(server, server.uri) == {AUTHORIZATION}


def test_another_server_gets_the_credentials_in_its_address(server: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("MLFLOW_TRACKING_TOKEN", "for another server")
    assert read_authorizations(server, server.uri.replace("//", "//ann:sesame@")) == {AUTHORIZATION}


def test_a_server_that_wants_a_login_is_explained(server: Any) -> None:
    server.status = 401
    server.answer = "log in"
    with raises_naming(TrackingError, server.uri, "MLFLOW_TRACKING_URI"):
        open_results(server.uri)


@pytest.mark.parametrize("answer", [[], {"experiments": 3}, {"runs": [{"info": {"start_time": "now"}}]}])
def test_a_senseless_answer_gives_one_sentence(server: Any, answer: Any) -> None:
    server.answer = server.answer | answer if answer else answer
    with raises_naming(TrackingError, server.uri):
        open_results(f"{server.uri}#bob")


def describe_files(folder: Path) -> dict[Path, object]:
    """Return the content of each file, and the time at which a file was last added to or removed from each folder."""
    paths = [folder, *folder.rglob("*")]
    return {path: path.read_bytes() if path.is_file() else path.stat().st_mtime_ns for path in paths}


@pytest.fixture
def download(own_checkout: Path) -> Path:
    """Return the database of another results directory, which has the sweep `rates`."""
    write_sweep()
    assert main(["mlflow", "sync"]) == 0
    return (own_checkout / "home").rename(own_checkout / "download") / "mlflow.db"


@pytest.mark.parametrize("options", ["", "?timeout=5"])
def test_a_link_to_another_database_changes_nothing(options: str, tmp_path: Path) -> None:
    folder = tmp_path / "files"
    folder.mkdir()
    with closing(sqlite3.connect(folder / "private.db")) as private:
        private.execute("CREATE TABLE notes (text)")
    (folder / "mlflow.db").symlink_to("private.db")
    before = describe_files(folder)
    main(["report", "5b", "--from", f"sqlite:///{folder}/mlflow.db{options}"])
    assert describe_files(folder) == before


def test_a_missing_database_is_an_error(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    os.mkfifo(tmp_path / "pipe.db")
    for name in ("typo.db", "pipe.db"):
        assert main(["report", "5b", "--from", f"sqlite:///{tmp_path / name}"]) == 2
        assert mentions(capsys.readouterr().err, name)
    assert not (tmp_path / "typo.db").exists()


@pytest.mark.parametrize("mode", ["DELETE", "WAL"])
def test_a_report_has_the_committed_results_and_changes_no_file(download: Path, mode: str, tmp_path: Path) -> None:
    """The files are copied in the middle of a transaction, as if their writer had been killed."""
    expected = harness.results("rates", source=f"sqlite:///{download}")
    assert "done" in set(expected["state"])
    with closing(sqlite3.connect(download, isolation_level=None)) as writer:
        writer.executescript(f"""
            UPDATE experiments SET lifecycle_stage = 'deleted';
            PRAGMA journal_mode = {mode};
            UPDATE experiments SET lifecycle_stage = 'active';
            PRAGMA cache_size = 1;
            BEGIN;
            DELETE FROM tags;
            CREATE TABLE filler AS SELECT zeroblob(1000000);
        """)
        killed = Path(shutil.copytree(download.parent, tmp_path / "killed"))
    before = describe_files(killed)
    assert harness.results("rates", source=f"sqlite:///{killed}/mlflow.db").equals(expected)
    assert describe_files(killed) == before


def test_a_journal_cannot_delete_a_file(download: Path, tmp_path: Path) -> None:
    """After it has rolled back a journal, SQLite deletes the super-journal that the journal names."""
    victim = tmp_path / "thesis-mj0123459AB"
    victim.write_text("years of work")
    name = os.fsencode(victim)
    header = JOURNAL_MAGIC + struct.pack(">5I", 0, 0, download.stat().st_size // 4096, 512, 4096)
    pointer = bytes(4) + name + struct.pack(">2I", len(name), sum(name)) + JOURNAL_MAGIC
    Path(f"{download}-journal").write_bytes(header.ljust(512, b"\0") + pointer)
    main(["report", "rates", "--from", f"sqlite:///{download}"])
    assert victim.exists()


def test_a_database_that_changes_meanwhile_is_copied_again(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    file = tmp_path / "mlflow.db"
    file.write_bytes(b"before")
    copyfile = shutil.copyfile

    def copy_and_commit(source: Path, target: Path) -> None:
        copyfile(source, target)
        file.write_bytes(b"after")

    monkeypatch.setattr(shutil, "copyfile", copy_and_commit)
    copy_database(file, tmp_path / "copy.db")
    assert (tmp_path / "copy.db").read_bytes() == b"after"
