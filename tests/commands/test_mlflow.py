"""Test `harness mlflow`, which shows the runs in MLflow's web interface, or sends them to MLflow."""

from __future__ import annotations

import json
import signal
import socket
import subprocess
import sys
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from unittest.mock import Mock

import psutil
import pytest
import requests

from harness.cli import main
from harness.config.expand import expand_table
from harness.tracking.local_store import open_tracking_store
from harness.tracking.mlflow_tags import NAME_TAG
from harness.tracking.record import Record
from harness.tracking.runs_folder import RunsFolder
from harness.tracking.store import TrackingError
from harness.tracking.sync import sync_runs
from tests.support.memory_store import MemoryStore
from tests.support.programs.ports import free_port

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


def test_a_port_in_use(capsys: pytest.CaptureFixture[str]) -> None:
    """Check that a port that another program uses gives a one-sentence error before MLflow starts."""
    with socket.socket() as other:
        other.bind(("127.0.0.1", 0))
        other.listen()
        port = other.getsockname()[1]
        assert main(["mlflow", "ui", "--port", str(port)]) == 2
    told = f"harness: port {port} cannot be used (Address already in use); choose another with --port\n"
    assert capsys.readouterr() == ("", told)


def test_the_page_of_a_server(monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> None:
    """Check that only the address of the runs is printed, without the password, if the site uses an MLflow server."""
    monkeypatch.setenv("MLFLOW_TRACKING_URI", "https://ann:secret@mlflow.example/")
    store = MemoryStore()
    monkeypatch.setattr("harness.commands.mlflow.open_tracking_store", lambda _uri: store)
    monkeypatch.setattr(subprocess, "Popen", lambda *_, **__: pytest.fail("a program was started"))
    assert main(["mlflow", "ui"]) == 0
    told = "MLflow shows the runs at https://***@mlflow.example/#/experiments/1/runs"
    assert capsys.readouterr().out == f"{told}?workflowType=machine_learning&viewStateShareKey=harness\n"
    view = json.loads(store.experiment_tags["mlflow.sharedViewState.harness"])
    assert view["selectedColumns"][0] == "metrics.`result.linear_imagenet.top1`"
    assert view["columnOrder"] == list(view["columnWidths"]), "MLflow cuts the names of runs without it"

    monkeypatch.setattr(store, "tag_experiment", Mock(side_effect=TrackingError("permission denied")))
    assert main(["mlflow", "ui"]) == 0
    assert capsys.readouterr() == (
        f"{told}\n",
        "harness: permission denied; the page opens with MLflow's own columns\n",
    )


@pytest.mark.server
def test_the_web_interface(
    tmp_path: Path, runs: RunsFolder, write: Callable[..., Record], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Check that the printed page has the runs and can filter them, and that Ctrl-C ends the interface quietly.

    Only the printed password lets anybody in, and MLflow must not leave files in the working folder.
    """
    from mlflow.tracking import MlflowClient  # noqa: PLC0415  # slow to import

    address, folder = f"http://127.0.0.1:{(port := free_port())}", tmp_path / "working folder"
    folder.mkdir()
    # a shell starts background jobs with SIGINT ignored, which the interface would inherit from the tests
    command = ["env", "--default-signal=INT", sys.executable, "-m", "harness", "mlflow", "ui", "--port", str(port)]
    with (
        subprocess.Popen(command, cwd=folder, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as interface,
        ExitStack() as held,
    ):
        held.callback(interface.terminate)  # if the test fails, `Popen` would wait forever
        assert interface.stdout is not None
        assert interface.stdout.readline() == "starting MLflow ...\n"
        page = interface.stdout.readline().split()[5]
        experiment = page.removeprefix(f"{address}/#/experiments/").partition("/runs?")[0]
        for method, path in INTRUSIONS:
            for account in (None, ("admin", "password1234"), ("harness", "")):
                answer = requests.request(method, address + path, json={"experiment_id": experiment}, auth=account)
                assert answer.status_code == 401, path
        *_, user, _, _, _, password = interface.stdout.readline().split()
        servers = psutil.Process(interface.pid).children(recursive=True)
        assert password not in str([server.cmdline() for server in servers])
        accounts = Path(servers[0].environ()["MLFLOW_AUTH_CONFIG_PATH"]).parent
        assert accounts.stat().st_mode & 0o077 == 0
        monkeypatch.setenv("MLFLOW_TRACKING_USERNAME", user)
        monkeypatch.setenv("MLFLOW_TRACKING_PASSWORD", password)
        assert (
            f"mlflow.sharedViewState.{page.rpartition('=')[2]}" in MlflowClient(address).get_experiment(experiment).tags
        )
        keys = [write(spec, "done").key for spec in expand_table("5b", "laptop", 1, "byol").runs().values()]
        sync_runs(
            runs, open_tracking_store(address), keys, {keys[0]: {"table.5b": "byol", "mlflow.runName": "table5b/byol"}}
        )
        found = MlflowClient(address).search_runs([experiment], "tags.`table.5b` != ''")
        assert [run.info.run_name for run in found] == ["table5b/byol"]
        interface.send_signal(signal.SIGINT)
        assert interface.communicate() == ("", "")
    assert interface.returncode == 0
    assert list(folder.iterdir()) == []
    assert not accounts.exists()


@pytest.mark.slow
@pytest.mark.usefixtures("home_with_garbage")
def test_sync_plans_the_tables_only_to_name_new_runs(
    runs: RunsFolder, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main(["mlflow", "sync"]) == 0
    found = open_tracking_store(f"sqlite:///{runs.path.parent / 'mlflow.db'}").find(runs.keys())
    assert [run.tags[NAME_TAG] for run in found.values() if "table.5b" in run.tags] == ["table5b/byol/seed0/pretrain"]
    monkeypatch.setattr("harness.commands.mlflow.plan_all_tables", lambda _: pytest.fail("the tables were planned"))
    assert main(["mlflow", "sync"]) == 0
    assert [line.split(" runs sent")[0] for line in capsys.readouterr().out.splitlines()] == ["2 of 2", "0 of 2"]
