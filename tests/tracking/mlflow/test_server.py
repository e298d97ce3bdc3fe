"""Check that no number is lost or duplicated if a real MLflow server dies, returns, or loses its data."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from mlflow.tracking import MlflowClient

import harness
from harness.cli import main
from harness.tracking.records import RunsFolder
from tests.support.programs.mlflow_server import MlflowServer
from tests.support.stress.mlflow_points import compare_with_mlflow
from tests.support.written_runs import write_run, write_sweep

pytestmark = pytest.mark.server
DATABASE = "server.db"


@pytest.fixture
def server(tmp_path: Path) -> Iterator[MlflowServer]:
    with MlflowServer(tmp_path, f"sqlite:///{tmp_path / DATABASE}") as server:
        yield server


@pytest.mark.timeout(300)
def test_a_server_that_dies_returns_and_loses_its_data(
    server: MlflowServer, own_checkout: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("MLFLOW_TRACKING_URI", server.uri)
    runs = RunsFolder(own_checkout / "home" / "runs")
    (first, *others) = write_sweep(finished=False).cell_seeds
    write_run(runs, first.encoder, "running", updates=range(10))
    assert main(["report", "rates"]) == 0

    server.kill()
    write_run(runs, first.encoder, updates=range(10, 20))
    for cell_seed in others:
        write_run(runs, cell_seed.encoder)
    assert main(["mlflow", "sync"]) == 2

    for loses_data in (False, True):
        if loses_data:
            server.kill()
            (tmp_path / DATABASE).unlink()
        server.start()
        assert main(["mlflow", "sync"]) == 0
        found = compare_with_mlflow(runs, server.uri)
        assert (found.lost, found.doubled) == ({}, {})
        assert harness.curves("rates", source=server.uri).equals(harness.curves("rates"))


@pytest.mark.soak
@pytest.mark.timeout(300)
def test_two_people_keep_their_experiments_of_one_name(
    server: MlflowServer, own_checkout: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("MLFLOW_TRACKING_URI", server.uri)
    frames = {}
    for person, rates in (("ann", (0.1, 0.2)), ("bob", (0.2, 0.4))):
        monkeypatch.setenv("LOGNAME", person)
        monkeypatch.setenv("HARNESS_HOME", str(own_checkout / person))
        write_sweep(rates)
        assert main(["report", "rates"]) == 0
        frames[person] = harness.results("rates")
    names = {experiment.name for experiment in MlflowClient(server.uri).search_experiments()}
    assert names == {"Default", "rates (laptop, ann)", "rates (laptop, bob)"}
    monkeypatch.setenv("HARNESS_HOME", str(own_checkout / "empty"))
    assert harness.results("rates", source=server.uri).equals(frames["bob"])
    assert harness.results("rates", source=f"{server.uri}#ann").equals(frames["ann"])
