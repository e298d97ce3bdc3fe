"""Test the whole pipeline on small runs through the command line: YAML, Ray, training, MLflow and the table."""

from __future__ import annotations

import csv
import json
import signal
import subprocess

import pytest

from harness.tracking.metric_log import MetricLog
from harness.tracking.runs_folder import RunsFolder
from tests.support.checkout import CELLS, Checkout
from tests.support.processes import Child
from tests.support.yaml_files import edit_yaml

pytestmark = [pytest.mark.ray, pytest.mark.timeout(1200)]
WILD = "wild"


@pytest.fixture(scope="module")
def checkout(tmp_path_factory: pytest.TempPathFactory) -> Checkout:
    """Return a copy of the project's YAML files in which one training of Table 5b diverges; all tests here share it."""
    made = Checkout(tmp_path_factory.mktemp("chain"))
    with edit_yaml(made.root / "experiments" / "tables" / "table5b.yaml") as table:
        table["cells"].append({"id": WILD, "set": {"optimizer.base_lr": 1.0e30}})
    with edit_yaml(made.root / "tables" / "table5b.yaml") as layout:
        layout["rows"].append({"cell": WILD})
    return made


@pytest.mark.slow
def test_ctrl_c_ends_a_sweep(checkout: Checkout) -> None:
    """Check that Ctrl-C ends a sweep with one line of output and exit code 130, and that started runs are kept."""
    pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
    one_cell = ("table5b", "--seeds", "1", "--cell", "byol")
    with Child(**checkout.command("run", *one_cell), **pipes) as process:
        process.until(RunsFolder(checkout.home / "runs").keys)
        process.send_signal(signal.SIGINT)
        said, complaint = process.communicate()
    assert process.returncode == 130, said + complaint
    assert "digits: ready in" in said
    assert "to do: 1 pretraining and 1 evaluation" in said
    assert complaint.splitlines()[-1].startswith("harness: stopped; finished runs are kept")
    begun = checkout.harness("status", *one_cell).stdout
    assert "missing" in begun, "the sweep must have been stopped before it finished"
    assert "interrupted" in begun or "done" in begun


def test_one_command_makes_a_table(checkout: Checkout) -> None:
    """Check that one command makes a table, and that repeating the command starts no new run.

    If the loss of a run becomes NaN or infinite, other runs are not affected, and the run is not retried. Tables show
    the accuracy of random guessing for a diverged run.
    """
    first = checkout.harness("run", "table5b", "--seeds", "1")
    assert first.returncode == 0, first.stdout + first.stderr
    for text in ("to do: ", "done: linear table5b:byol seed 0", "written: "):
        assert text in first.stdout
    built = checkout.root / "tables" / "built" / "laptop"
    with (built / "table5b.csv").open() as file:
        rows = {row["cell"]: row for row in csv.DictReader(file) if row["cell"] in (*CELLS, WILD)}
    wild = rows.pop(WILD)
    assert (wild["status"], wild["ours"]) == ("diverged", "10.0"), (
        "a diverged run counts as chance accuracy, 10 % for ten digits"
    )
    assert "10.0 ‡" in first.stdout
    assert set(rows) == set(CELLS)
    assert all(row["status"] == "complete" and 10 < float(row["ours"]) <= 100 for row in rows.values())
    assert f"{float(rows['byol']['ours']):.1f}" in (built / "table5b.md").read_text()
    assert r"\begin{tabular}" in (built / "table5b.tex").read_text()
    assert not list((checkout.home / "ray").iterdir()), "Ray's temporary files must be deleted"
    assert not list(checkout.elsewhere.iterdir()), "nothing may be written into the working directory"
    _check_mlflow(checkout)

    second = checkout.harness("run", "table5b", "--seeds", "1", PYTHONPROFILEIMPORTTIME="1")
    assert second.returncode == 0, second.stdout + second.stderr[-2000:]
    assert "7 of 7 runs are finished; nothing is left to run" in second.stdout
    imported = {line.rpartition("|")[2].strip() for line in second.stderr.splitlines() if "|" in line}
    assert "harness.tracking.local_store" in imported, "the list of imports was not read"
    assert not {"ray", "torch", "ffcv", "mlflow"} & imported, "a report must not import slow packages"

    explained = checkout.harness("explain", "table5b:byol", "--json")
    assert explained.returncode == 0, explained.stderr
    key = rows["byol"]["run_keys"].split()[0]
    assert key in explained.stdout
    json.loads(explained.stdout)

    before = {path.name: path.read_bytes() for path in built.iterdir()}
    assert checkout.harness("export", "results", "--out", str(checkout.home / "results.json.gz")).returncode == 0
    told = ("report", "table5b", "--seeds", "1", "--from", str(checkout.home / "results.json.gz"))
    rebuilt = checkout.harness(*told, HARNESS_HOME=str(checkout.home / "nowhere"), MLFLOW_TRACKING_URI="nonsense://")
    assert rebuilt.returncode == 0, rebuilt.stderr
    assert {path.name: path.read_bytes() for path in built.iterdir()} == before, (
        "a report from a file must not replace the tables of this home"
    )
    again = {path.name: path.read_text() for path in (built.parent / "laptop-from-results").iterdir()}
    assert again.keys() == before.keys()
    for name, text in again.items():  # tables that were made only from results.json.gz
        kept = [line for line in text.splitlines() if "Our numbers come from results.json.gz" not in line]
        assert kept == before[name].decode().splitlines()
        assert len(kept) == len(text.splitlines()) - name.endswith(".notes.md")
    assert not (checkout.home / "nowhere").exists()


def _check_mlflow(checkout: Checkout) -> None:
    """Check that MLflow has one run for each run key, with its results, its logged metrics and tags to search by."""
    from mlflow.tracking import MlflowClient  # noqa: PLC0415  # importing MLflow takes seconds

    runs = RunsFolder(checkout.home / "runs")
    client = MlflowClient(f"sqlite:///{checkout.home / 'mlflow.db'}")
    experiment = client.get_experiment_by_name("byol-tables")
    stored = {run.data.tags["harness.key"]: run for run in client.search_runs([experiment.experiment_id])}
    assert sorted(stored) == runs.keys()
    assert len(stored) == 6, "the diverged pretraining has no evaluation"
    for key, run in stored.items():
        record = runs.read(key)
        assert record is not None
        assert run.info.status == "FINISHED"
        assert run.data.tags["harness.state"] == ("diverged" if run.data.tags["table.5b"] == WILD else "done")
        assert run.data.tags["table.5b"] in (*CELLS, WILD, "untrained")
        assert {name: run.data.metrics[f"result.{name}"] for name in record.results} == record.results
    byol = next(run for run in stored.values() if run.data.tags["table.5b"] == "byol")
    name = "pretrain.loss" if byol.data.tags["harness.kind"] == "pretrain" else "linear.loss"
    points = MetricLog(runs.attempt_folder(byol.data.tags["harness.key"]) / "spool.jsonl").read()
    history = {metric.step for metric in client.get_metric_history(byol.info.run_id, name)}
    assert {point.step for point in points} <= history
