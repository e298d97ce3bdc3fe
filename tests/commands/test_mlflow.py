"""Test `harness mlflow`, which shows the runs in MLflow's web interface, or sends them to MLflow."""

import re
import signal
import socket
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

import psutil
import pytest
import requests

from harness.cli import main
from harness.commands.mlflow import USER_NAME
from harness.tracking.mlflow.client import FILES_ROW
from tests.support.messages import mentions
from tests.support.programs.ports import free_port
from tests.support.written_runs import write_sweep

INTRUSIONS = (
    ("POST", "/api/2.0/mlflow/experiments/delete"),
    ("PUT", "/api/2.0/mlflow-artifacts/artifacts/planted.json"),
    ("POST", "/ajax-api/2.0/mlflow/runs/search"),
    ("POST", "/api/2.0/mlflow/users/create"),
    ("POST", "/graphql"),
)


@pytest.fixture(autouse=True)
def home(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setenv("HARNESS_HOME", str(tmp_path / "home"))
    monkeypatch.delenv("MLFLOW_TRACKING_URI", raising=False)


def test_a_port_in_use_is_refused_before_mlflow_starts(capsys: pytest.CaptureFixture[str]) -> None:
    with socket.socket() as other:
        other.bind(("127.0.0.1", 0))
        other.listen()
        port = other.getsockname()[1]
        assert main(["mlflow", "ui", "--port", str(port)]) == 2
    printed, told = capsys.readouterr()
    assert (printed, len(told.splitlines())) == ("", 1)
    assert mentions(told, port, "Address already in use", "--port")


def test_the_address_of_a_server_is_printed_without_its_password(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("MLFLOW_TRACKING_URI", "https://ann:secret@mlflow.example/")
    monkeypatch.setattr("harness.tracking.mlflow.client.Mlflow.list_pages", lambda _: {"rates (laptop, ann)": "#/page"})
    monkeypatch.setattr(subprocess, "Popen", lambda *_, **__: pytest.fail("a program was started"))
    assert main(["mlflow", "ui"]) == 0
    assert "rates (laptop, ann)  https://***@mlflow.example/#/page\n" in capsys.readouterr().out


@pytest.mark.server
def test_the_web_interface(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that the printed page has the runs and the tables, and that Ctrl-C ends the interface quietly.

    Only the printed password lets anybody in, and MLflow must not leave files in the working folder.
    """
    from mlflow.tracking import MlflowClient  # noqa: PLC0415  # slow to import

    address = f"http://127.0.0.1:{(port := free_port())}"
    folder = tmp_path / "working folder"
    folder.mkdir()
    write_sweep()
    assert main(["report", "rates"]) == 0
    # a shell starts background jobs with SIGINT ignored, which the interface would inherit from the tests
    command = ["env", "--default-signal=INT", sys.executable, "-m", "harness", "mlflow", "ui", "--port", str(port)]
    with (
        subprocess.Popen(command, cwd=folder, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as interface,
        ExitStack() as held,
    ):
        held.callback(interface.terminate)  # if the test fails, `Popen` would wait forever
        assert interface.stdout is not None
        assert mentions(interface.stdout.readline(), "MLflow")
        page = interface.stdout.readline().removeprefix(f"rates (laptop)  {address}/#/experiments/")
        experiment = page.partition("/runs?")[0]
        assert address in interface.stdout.readline()
        for method, path in INTRUSIONS:
            for account in (None, ("admin", "password1234"), ("harness", "")):
                answer = requests.request(method, address + path, json={"experiment_id": experiment}, auth=account)
                assert answer.status_code == 401, path
        sign_in = interface.stdout.readline()
        assert mentions(sign_in, USER_NAME)
        (password,) = re.findall("[0-9a-f]{32}", sign_in)
        servers = psutil.Process(interface.pid).children(recursive=True)
        assert password not in str([server.cmdline() for server in servers])
        accounts = Path(servers[0].environ()["MLFLOW_AUTH_CONFIG_PATH"]).parent
        assert accounts.stat().st_mode & 0o077 == 0
        monkeypatch.setenv("MLFLOW_TRACKING_USERNAME", USER_NAME)
        monkeypatch.setenv("MLFLOW_TRACKING_PASSWORD", password)
        client = MlflowClient(address)
        assert f"mlflow.sharedViewState.{page.split('=')[-1].strip()}" in client.get_experiment(experiment).tags
        (files,) = client.search_runs([experiment], f"attributes.run_name = '{FILES_ROW}'")
        asked = {"run_uuid": files.info.run_id, "path": "rates.md"}
        table = requests.get(f"{address}/get-artifact", params=asked, auth=(USER_NAME, password))
        assert table.content == (tmp_path / "home/experiments/rates/rates.md").read_bytes()
        interface.send_signal(signal.SIGINT)
        assert interface.communicate() == ("", "")
    assert interface.returncode == 0
    assert list(folder.iterdir()) == []
    assert not accounts.exists()


def test_a_damaged_database_can_be_deleted_and_rebuilt(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    file = tmp_path / "mlflow.db"
    monkeypatch.setenv("MLFLOW_TRACKING_URI", f"sqlite:///{file}")
    write_sweep()
    assert main(["mlflow", "sync"]) == 0
    content = file.read_bytes()
    file.write_bytes(content[: len(content) // 2])
    assert main(["mlflow", "sync"]) != 0
    assert mentions(capsys.readouterr().err, "delete")
    file.unlink()
    assert main(["mlflow", "sync"]) == 0
    assert file.exists()
