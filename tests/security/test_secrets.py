"""Check that passwords in addresses are never printed or stored, whether or not a server answers."""

import socket
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st
from mlflow import MlflowClient
from mlflow.exceptions import MlflowException

from harness.cli import main
from harness.core.errors import ConfigError
from harness.core.text import mask_secrets
from harness.tracking.mlflow.client import Mlflow
from harness.tracking.records import Record, RunsFolder
from harness.tracking.results import TrackingError
from tests.support import copy_declarations
from tests.support.messages import mentions
from tests.support.programs.ports import free_port
from tests.support.tiers import soak_except
from tests.support.written_runs import write_sweep

SECRET, PART = "hunter2-S3cr/t@x", "S3cr"  # this password contains an unescaped slash and at sign
KEY = "0" * 16
COMMANDS = (
    ("report", "table5b"),
    ("status", "table5b", "--json"),
    ("plan", "table5b"),
    ("explain", "table5b:byol"),
    ("explain", "table5b:byol", "--json"),
    ("run", "table6"),
    ("mlflow", "sync"),
    ("report", "rates"),
    ("export", "results", "--out", "results.json"),
    ("clean", "--retire", KEY, "--reason", "a test"),
)
SYNC = COMMANDS.index(("mlflow", "sync"))


@pytest.mark.parametrize(
    ("text", "shown"),
    [
        ("https://user:secret@host/path", "https://***@host/path"),
        ("postgresql+psycopg2://u:p@ss/w@h:5432/db", "postgresql+psycopg2://***@h:5432/db"),
        ("https://token@host", "https://***@host"),
        ("postgresql://h/db?user=u&password=secret", "postgresql://h/db?***"),
        ("sqlite:////home/me@work/mlflow.db", "sqlite:////home/me@work/mlflow.db"),
        ("http://127.0.0.1:5000", "http://127.0.0.1:5000"),
        ("no answer at https://u:secret@host/: refused, ask a@b", "no answer at https://***@host/: refused, ask a@b"),
        ("'https://u:a@h', 'ray://u:b@h'", "'https://***@h', 'ray://***@h'"),
        ("nothing to hide", "nothing to hide"),
    ],
)
def test_credentials_in_addresses_are_masked(text: str, shown: str) -> None:
    assert mask_secrets(text) == shown
    assert mask_secrets(mask_secrets(text)) == shown


_WORD = st.text(st.characters(codec="ascii", exclude_categories=["C", "Z"]), min_size=1).map(lambda word: f"Q9{word}Q9")


@given(
    st.sampled_from(["https", "postgresql+psycopg2", "mysql", "ray"]), _WORD, _WORD, st.sampled_from(["", " x", "\n"])
)
def test_any_password_is_masked(scheme: str, user: str, password: str, after: str) -> None:
    assert "Q9" not in mask_secrets(f"at {scheme}://{user}:{password}@host:1/db{after}")


@pytest.fixture
def closed_port() -> Iterator[int]:
    with socket.socket() as held:
        held.bind(("127.0.0.1", 0))
        yield held.getsockname()[1]  # the port is taken, but nobody listens there


@pytest.fixture
def checkout(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Return a checkout; its HARNESS_HOME contains a finished sweep and one more run."""
    copy_declarations(tmp_path)
    monkeypatch.setenv("HARNESS_ROOT", str(tmp_path))
    monkeypatch.setenv("HARNESS_HOME", str(tmp_path / "home"))
    monkeypatch.chdir(tmp_path)
    write_sweep()
    facts = {"commit": "c", "environment": {}, "started_unix_s": time.time()}
    record = Record(key=KEY, kind="pretrain", state="running", spec={}, **facts)
    RunsFolder(tmp_path / "home" / "runs").write(record.with_end("done", time.time(), results={"pretrain.loss": 1.0}))
    return tmp_path


def kept(folder: Path) -> list[Path]:
    """Return the files that contain a part of the password."""
    return [path for path in folder.rglob("*") if path.is_file() and PART.encode() in path.read_bytes()]


@pytest.mark.parametrize("secret", soak_except([SECRET, "S3cr-plain"], SECRET))
@pytest.mark.parametrize("scheme", ["http", "postgresql", "nonsense"])
def test_failed_commands_print_no_password(
    scheme: str,
    secret: str,
    closed_port: int,
    checkout: Path,
    capfd: pytest.CaptureFixture[str],
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setenv("MLFLOW_TRACKING_URI", f"{scheme}://user:{secret}@127.0.0.1:{closed_port}/db")
    commands = COMMANDS if scheme == "http" else COMMANDS[SYNC : SYNC + 1]
    codes = [main(list(words)) for words in commands]
    said = capfd.readouterr()
    assert 2 in codes
    assert 1 not in codes
    assert mentions(said.err, f"{scheme}://***@127.0.0.1:{closed_port}/db")
    assert PART not in said.out + said.err
    assert "Traceback" not in said.err
    assert kept(checkout) == []


@pytest.mark.parametrize(
    "start",
    [
        "http://user:S3cr[x",
        "http://user:x[S3cr]x",
        "http://user:S3cr\u2100",
        "http://user:S3cr S3cr",
        "http://user:S3cr\nS3cr",
        "http:///user:S3cr",
        "http:/user:S3cr",
        "user:S3cr",
    ],
)
def test_a_malformed_uri_gives_an_error_without_its_password(
    start: str, closed_port: int, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    uri = f"{start}@127.0.0.1:{closed_port}"
    with pytest.raises(TrackingError) as caught:
        Mlflow(uri, Path()).list_experiments()
    monkeypatch.setenv("MLFLOW_TRACKING_URI", uri)
    assert main(["config", "site"]) == 0
    for shown in (str(caught.value), capsys.readouterr().out):
        assert f"***@127.0.0.1:{closed_port}" in shown
        assert PART not in shown


def test_successful_commands_print_no_password(
    checkout: Path, capfd: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    uri = f"https://user:{SECRET}@mlflow.example/base"
    monkeypatch.setenv("MLFLOW_TRACKING_URI", uri)
    client = MlflowClient(f"sqlite:///{checkout / 'server.db'}")
    monkeypatch.setattr("harness.tracking.mlflow.client.MlflowClient", lambda _uri: client)
    for words in (*COMMANDS, ("report", "rates", "--from", uri)):
        assert main(list(words)) == 0, words
    said = capfd.readouterr()
    assert "https://***@mlflow.example/base" in said.out
    assert (checkout / "home/experiments/rates/index.html").exists()
    assert PART not in said.out + said.err
    assert kept(checkout) == []


def test_an_address_is_masked_before_a_message_is_truncated(monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that a password is masked before a message is truncated, since truncated addresses are not recognised."""
    store = Mlflow(f"http://user:{SECRET}@127.0.0.1:1/", Path())

    def fail(_uri: str) -> None:
        raise MlflowException(f"{'x' * 80} https://user:{SECRET}{'y' * 60}@host/ says no")

    monkeypatch.setattr("harness.tracking.mlflow.client.MlflowClient", fail)
    with pytest.raises(TrackingError) as caught:
        store.list_experiments()
    assert PART not in str(caught.value)


def test_the_web_interface_listens_only_on_loopback(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Check also that it gets its database and its artifacts in the environment variables that MLflow reads."""
    started: list[tuple[list[str], dict[str, str]]] = []

    def start(command: list[str], env: dict[str, str], **_: object) -> None:
        started.append((command, env))
        raise ConfigError("nothing is started in this test")

    (tmp_path / "mlflow.db").touch()  # otherwise the shared fixture needs `create_database`, which is replaced below
    uri = f"sqlite:///{tmp_path}/mlflow.db"
    for name, value in {"HARNESS_HOME": str(tmp_path), "MLFLOW_TRACKING_URI": uri, "MLFLOW_HOST": "0.0.0.0"}.items():
        monkeypatch.setenv(name, value)
    monkeypatch.setattr(subprocess, "Popen", start)
    monkeypatch.setattr(Mlflow, "create_database", lambda _: None)
    monkeypatch.setattr(Mlflow, "list_pages", lambda _: {})
    assert main(["mlflow", "ui", "--port", str(free_port())]) == 2
    ((command, environment),) = started
    assert command[3:6] == ["server", "--host", "127.0.0.1"]
    assert environment["MLFLOW_BACKEND_STORE_URI"] == uri
    from mlflow.cli import cli  # noqa: PLC0415  # slow to import

    options = {option.name: option for option in cli.commands["server"].params}
    assert options["backend_store_uri"].envvar == "MLFLOW_BACKEND_STORE_URI"
    assert options["artifacts_destination"].envvar == "MLFLOW_ARTIFACTS_DESTINATION"
