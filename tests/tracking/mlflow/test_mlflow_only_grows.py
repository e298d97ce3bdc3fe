"""The harness deletes nothing in MLflow, and a report never mixes its sources."""

import errno
import math
import shutil
import sqlite3
import threading
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from unittest.mock import Mock

import pandas as pd
import pytest
from mlflow import MlflowClient
from mlflow.entities import Run, ViewType

import harness
from harness.cli import main
from harness.config.expansion.cell import CellSeed
from harness.config.site_settings import experiments_folder
from harness.planning.site import read_site
from harness.specs.datasets import dataset_facts
from harness.study.mlflow_sync import BackgroundSync
from harness.study.slurm_job import write_job
from harness.tracking.mlflow.rows import ROW_TAG
from tests.support.failing_storage import failing
from tests.support.mlflow_page import list_shown_runs
from tests.support.public_commands import SHORT, write_jpeg_digits
from tests.support.sweeps import declare
from tests.support.tiers import soak_except
from tests.support.written_runs import SHOWN_VALID, VALID_TOP1, write_run, write_sweep

pytestmark = pytest.mark.slow
REPORT = ["report", "rates"]
NOTE = "mlflow.note.content"


@pytest.fixture(autouse=True)
def store(own_checkout: Path, monkeypatch: pytest.MonkeyPatch) -> str:
    """Return the address of a store that all homes of a test share."""
    uri = f"sqlite:///{own_checkout / 'shared.db'}"
    monkeypatch.setenv("MLFLOW_TRACKING_URI", uri)
    monkeypatch.setattr("harness.study.output.files._add_custom_page", lambda *_: None)  # its figure takes seconds
    return uri


def list_rows(store: str) -> list[Run]:
    """Return all rows of all experiments, after checking that none has been deleted."""
    client = MlflowClient(store)
    experiments = [one.experiment_id for one in client.search_experiments()]
    assert not client.search_runs(experiments, run_view_type=ViewType.DELETED_ONLY)
    return list(client.search_runs(experiments, "params.seed != ''"))


def list_scores(rows: list[Run]) -> list[float]:
    return sorted(row.data.metrics[SHOWN_VALID] for row in rows if SHOWN_VALID in row.data.metrics)


def list_shown_scores(store: str, name: str = "rates (laptop)") -> list[float]:
    client = MlflowClient(store)
    return list_scores(list_shown_runs(client, client.get_experiment_by_name(name).experiment_id))


def read_scores(source: str | None = None) -> list[float]:
    return sorted(harness.results("rates", source=source).query("metric == 'linear.valid.top1'")["value"].dropna())


def repeat_evaluation(cell_seed: CellSeed, score: float) -> None:
    runs = read_site().store
    shutil.rmtree(runs.run_folder(cell_seed.evaluation_key), ignore_errors=True)
    write_run(runs, cell_seed.evaluation, results={VALID_TOP1: score}, started_unix_s=1_500.0)


def test_a_row_gets_the_new_name_of_a_renamed_setting(store: str) -> None:
    write_sweep()
    assert main(REPORT) == 0
    with closing(sqlite3.connect(store.removeprefix("sqlite:///"), isolation_level=None)) as database:
        database.execute("UPDATE params SET key = 'optimizer.trust' WHERE key = 'optimizer.trust_coefficient'")
    assert main(REPORT) == 0
    first, second = (row.data.params for row in list_rows(store))
    for parameters in (first, second):
        assert parameters["optimizer.trust_coefficient"] == parameters["optimizer.trust"]


def test_a_redefined_sweep_keeps_its_earlier_rows_out_of_sight(store: str) -> None:
    write_sweep((0.1, 0.2))
    assert main(REPORT) == 0
    ids = {row.info.run_id for row in list_rows(store)}
    write_sweep((0.3, 0.4))
    assert main(REPORT) == 0
    assert list_scores(list_rows(store)) == [10, 10, 20, 20, 30, 40], "the former sweep has its own experiment too"
    assert list_shown_scores(store) == read_scores(store) == [30, 40]

    write_sweep((0.1, 0.3), finished=False)
    assert main(REPORT) == 0
    assert list_shown_scores(store) == read_scores(store) == [10, 30]
    assert len(list_rows(store)) == 4 + 2 + 2, "this name's rows, and those of the two former sweeps"
    assert ids < {row.info.run_id for row in list_rows(store)}


@pytest.mark.soak
def test_a_queued_sweep_arrives_although_its_name_has_a_new_meaning(store: str) -> None:
    sweep = write_sweep((0.1, 0.2))
    untrained = harness.Study("rates", cell="untrained").resolved.requested[0].cell_seeds[0]
    write_run(read_site().store, untrained.evaluation)
    job = write_job(harness.Study("rates").resolved, read_site().home)
    write_sweep((0.3,))
    assert main(["run", "--frozen-config", str(job)]) == 0
    assert {row.data.params["evaluation_key"] for row in list_rows(store)} > {
        one.evaluation_key for one in sweep.cell_seeds
    }
    assert main(REPORT) == 0
    assert list_scores(list_rows(store)) == [10, 20, 30]
    assert list_shown_scores(store) == read_scores(store) == [30]


def test_the_trials_of_a_search_arrive_with_its_report(store: str) -> None:
    write_sweep((0.1, 0.2))
    declare(["search", "byol_r50_300ep", "--over", "optimizer.base_lr=0.1,0.2", "--name", "hunt"])
    assert main(["report", "hunt"]) == 0
    assert list_shown_scores(store, "hunt (laptop)") == [10, 20]


@pytest.mark.soak
def test_rows_keep_their_ids_and_notes_whatever_a_report_shows(store: str) -> None:
    write_sweep()
    assert main(REPORT) == 0
    notes = {row.info.run_id: f"seen {row.info.run_name}" for row in list_rows(store)}
    for run_id, note in notes.items():
        MlflowClient(store).set_tag(run_id, NOTE, note)
    assert main([*REPORT, "--test", "all"]) == main(REPORT) == 0
    assert {row.info.run_id: row.data.tags.get(NOTE) for row in list_rows(store)} == notes


def test_a_repeated_result_gets_a_new_row_beside_the_cleaned_one(store: str) -> None:
    first, _ = write_sweep().cell_seeds
    assert main(REPORT) == 0
    assert main(["clean", first.evaluation_key, "--yes"]) == 0
    assert list_shown_scores(store) == read_scores(store) == [20]
    repeat_evaluation(first, 98.2)
    assert main(REPORT) == 0
    assert list_scores(list_rows(store)) == [10, 20, 98.2]
    assert list_shown_scores(store) == read_scores(store) == [20, 98.2]


@pytest.mark.parametrize("is_live", [False, True])
def test_a_repeated_run_hides_its_old_row_in_other_experiments(is_live: bool, store: str) -> None:
    write_sweep()
    assert main(REPORT) == 0
    declare(["sweep", "byol_r50_300ep", "--grid", "optimizer.base_lr=0.1,0.3", "--name", "other"])
    other = harness.Study("other")
    shared = next(one for one in other.resolved.table_specs[0].cell_seeds if one.pretraining)
    shutil.rmtree(other.resolved.site.store.run_folder(shared.evaluation_key))
    background = BackgroundSync(other.resolved.site, other.plan().plan, {shared.evaluation_key})
    repeat_evaluation(shared, 97.4)
    if is_live:
        background.send()
    else:
        assert main(["report", "other"]) == 0
    assert list_shown_scores(store, "other (laptop)") == [97.4]
    assert list_shown_scores(store) == read_scores(store) == [20]
    assert main(["mlflow", "sync"]) == 0
    assert list_shown_scores(store) == read_scores(store) == [20, 97.4]


@pytest.mark.soak
def test_a_retired_row_returns_with_its_id(store: str) -> None:
    first, _ = write_sweep().cell_seeds
    assert main(REPORT) == 0
    ids = {row.info.run_id for row in list_rows(store)}
    assert main(["clean", "--retire", first.encoder_key, "--reason", "a faulty GPU"]) == 0
    assert list_shown_scores(store) == read_scores(store) == [20]
    assert "a faulty GPU" in str([row.data.tags for row in list_rows(store)])
    assert main(["clean", "--restore", first.encoder_key]) == 0
    assert list_shown_scores(store) == read_scores(store) == [10, 20]
    assert {row.info.run_id for row in list_rows(store)} == ids


def test_a_result_that_was_cleaned_during_an_outage_does_not_come_back(
    store: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    first, _ = write_sweep().cell_seeds
    assert main(REPORT) == 0
    with monkeypatch.context() as patch:
        patch.setenv("MLFLOW_TRACKING_URI", "nonsense://somewhere")
        assert main(["clean", first.evaluation_key, "--yes"]) == 0
    assert read_scores() == [20]
    table = harness.Study("rates").report().tables["rates"]
    assert table.numbers[first.cell_id, VALID_TOP1].values == {}
    assert read_scores(store) == [20]


@pytest.mark.parametrize("is_copy", soak_except([False, True], True))
def test_cleaning_in_a_scratch_folder_leaves_the_rows_of_another(
    is_copy: bool, store: str, own_checkout: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    keys = write_sweep().runs()
    assert main(REPORT) == 0
    if is_copy:
        shutil.copytree(read_site().home, own_checkout / "scratch")
    monkeypatch.setenv("HARNESS_HOME", str(own_checkout / "scratch"))
    write_sweep(finished=not is_copy)
    assert main(REPORT) == 0
    assert main(["clean", *keys, "--yes"]) == 0
    assert list_scores(list_rows(store)) == [10, 10, 20, 20]
    assert list_shown_scores(store) == [10, 20]


@pytest.mark.soak
def test_the_newest_definition_is_read_whichever_folder_has_reported_last(
    store: str, own_checkout: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("HARNESS_HOME", str(own_checkout / "older"))
    write_sweep((0.1, 0.2))
    monkeypatch.setenv("HARNESS_HOME", str(own_checkout / "newer"))
    repeat_evaluation(write_sweep((0.2, 0.3)).cell_seeds[0], 97.4)
    for home in ("newer", "older", "newer", "older"):
        monkeypatch.setenv("HARNESS_HOME", str(own_checkout / home))
        assert main(REPORT) == 0
        assert read_scores(store) == [30, 97.4]
    capsys.readouterr()
    assert main([*REPORT, "--from", store]) == 0
    assert str(own_checkout / "newer") in capsys.readouterr().err


@pytest.mark.parametrize("change", ["definition", "run", "run of a paper's table"])
def test_copying_an_old_folder_does_not_make_it_the_newest(
    change: str, store: str, own_checkout: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    name = "table5b" if change == "run of a paper's table" else "rates"
    site = read_site()
    write_sweep()
    first = next(one for one in harness.Study(name).resolved.table_specs[0].cell_seeds if one.pretraining)
    write_run(site.store, first.encoder, updates=())
    write_run(site.store, first.evaluation, updates=(), results={VALID_TOP1: 2.4})
    old = shutil.copytree(site.home, own_checkout / "old")

    if change == "definition":
        first = write_sweep((0.3, 0.4)).cell_seeds[0]
    repeat_evaluation(first, 97.4)  # it is the newest run
    assert main(["report", name]) == 0
    expected = harness.results(name)

    shutil.copytree(old, own_checkout / "copy", copy_function=shutil.copy)  # like `cp -r`, this renews all file times
    monkeypatch.setenv("HARNESS_HOME", str(own_checkout / "copy"))
    assert main(["report", name]) == 0
    assert not harness.results(name).equals(expected)
    pd.testing.assert_frame_equal(harness.results(name, source=store), expected)


@pytest.mark.soak
def test_an_experiment_that_was_renamed_in_mlflow_is_continued(store: str) -> None:
    first, _ = write_sweep().cell_seeds
    assert main(REPORT) == 0
    client = MlflowClient(store)
    client.rename_experiment(client.get_experiment_by_name("rates (laptop)").experiment_id, "first try")
    write_sweep((0.1, 0.3), finished=False)
    repeat_evaluation(first, 97.4)
    assert main(REPORT) == 0
    assert list_shown_scores(store, "first try") == read_scores(store) == [97.4]


@pytest.mark.slow
def test_a_report_from_elsewhere_counts_the_test_images_of_its_source(
    store: str, own_checkout: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(own_checkout)
    monkeypatch.delenv("HARNESS_DATA", raising=False)
    write_jpeg_digits(Path("birds"), most_per_split=150)
    declare(["run", "byol_r50_300ep", *SHORT, "--data", "./birds", "--name", "mine"])
    for cell_seed in harness.Study("mine").resolved.table_specs[0].cell_seeds:
        write_run(read_site().store, cell_seed.evaluation, results={cell_seed.test_metric: 50.0})
    legend = harness.Study("mine").report().tables["mine"].layout.legend
    assert "150" in str(legend)

    monkeypatch.setenv("HARNESS_HOME", str(own_checkout / "other"))
    write_jpeg_digits(Path("few"), most_per_split=70)
    assert main(["prepare", "birds", "--imagefolder", "few"]) == 0
    local = replace(dataset_facts("birds"))
    assert harness.Study("mine", source=store).report().tables["mine"].layout.legend == legend
    assert dataset_facts("birds") == local


def test_a_locked_store_holds_up_no_table(store: str, monkeypatch: pytest.MonkeyPatch) -> None:
    first, _ = write_sweep().cell_seeds
    assert main(REPORT) == 0
    repeat_evaluation(first, 97.4)
    monkeypatch.setattr("harness.study.mlflow_sync.REPORT_WAITING_S", 0.0)
    with closing(sqlite3.connect(store.removeprefix("sqlite:///"), isolation_level=None)) as other:
        other.execute("BEGIN EXCLUSIVE")
        table = harness.Study("rates").report().tables["rates"]
        waiting = [thread for thread in threading.enumerate() if thread.name == "report"]
    assert waiting
    for thread in waiting:  # that of the first report may not have exited yet
        thread.join()
    assert table.numbers[first.cell_id, VALID_TOP1].values == {0: 97.4}


def test_a_failing_read_of_the_index_holds_up_no_table(monkeypatch: pytest.MonkeyPatch) -> None:
    first, _ = write_sweep().cell_seeds
    monkeypatch.setattr(
        "harness.study.mlflow_sync.read_index", Mock(side_effect=OSError(errno.EIO, "Input/output error"))
    )
    assert harness.Study("rates").report().tables["rates"].numbers[first.cell_id, VALID_TOP1].values == {0: 10}


def test_no_database_server_is_written_to_directly(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    write_sweep()
    monkeypatch.setenv("MLFLOW_TRACKING_URI", "postgresql://127.0.0.1:1/mlflow")
    monkeypatch.setattr("harness.tracking.mlflow.client.MlflowClient", Mock(side_effect=AssertionError))
    assert main(REPORT) == 0
    assert "mlflow server" in capsys.readouterr().err


@pytest.mark.parametrize(("failures", "code"), [(2, 0), (math.inf, 1)])
def test_sync_retries_a_read_and_fails_if_a_row_is_still_missing(
    failures: float, code: int, store: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("harness.core.files.RETRY_PAUSES_S", (0, 0))
    write_sweep()
    with failing("*/spool.jsonl", failures):
        assert main(["mlflow", "sync"]) == code
    assert list_scores(list_rows(store)) == ([] if code else [10, 20])


@pytest.mark.usefixtures("store")
def test_sync_fails_if_it_cannot_read_an_experiment(capsys: pytest.CaptureFixture[str]) -> None:
    write_sweep()
    (file,) = experiments_folder().glob("*/experiment.yaml")
    file.write_text(file.read_text() + "x: [")
    assert main(["mlflow", "sync"]) == 1
    assert file.parent.name in capsys.readouterr().err


def test_sync_closes_the_empty_row_of_a_concurrent_command(store: str) -> None:
    write_sweep()
    assert main(REPORT) == 0
    row, *_ = list_rows(store)
    client = MlflowClient(store)
    twin = client.create_run(row.info.experiment_id, tags={ROW_TAG: row.data.tags[ROW_TAG]})
    assert main(["mlflow", "sync"]) == 0
    assert [client.get_run(one.info.run_id).info.status for one in (row, twin)] == ["FINISHED", "KILLED"]
