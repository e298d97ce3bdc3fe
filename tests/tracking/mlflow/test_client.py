"""Check what a user finds in MLflow, with its own client, and that MLflow alone gives the tables of the records."""

import errno
import json
import math
import os
import shutil
import threading
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
import yaml
from mlflow import MlflowClient
from mlflow.entities import Run

import harness
from harness.cli import main
from harness.config.expansion.expand import expand_experiment
from harness.config.experiment.reading import find_experiment
from harness.config.saving import save_experiment
from harness.planning.site import Site, read_site
from harness.specs.kinds import parse_spec
from harness.study.mlflow_sync import ROWS_PER_POLL, BackgroundSync
from harness.study.names import save_study
from harness.study.study import Study
from harness.tracking.history import add_to_history
from harness.tracking.mlflow.client import FILES_ROW, Mlflow
from harness.tracking.mlflow.sqlite_file import ARTIFACTS_FOLDER
from harness.tracking.records import SYSTEM_METRICS_FILE, MetricLog, Record, RunsFolder
from harness.tracking.results import TrackingError, read_results
from harness.tracking.run_index import add_to_index
from tests.support.messages import mentions, raises_naming
from tests.support.programs.ports import free_port
from tests.support.small_disk import mount_small_disk
from tests.support.stress.mlflow_points import compare_with_mlflow
from tests.support.sweeps import declare, finish
from tests.support.tiers import soak_except
from tests.support.written_runs import (
    SHOWN_TOP1,
    SHOWN_VALID,
    TOP1,
    VALID_TOP1,
    write_compared_accuracy,
    write_run,
    write_sweep,
)

pytestmark = pytest.mark.slow
SYNC = ["mlflow", "sync"]
IS_FILES_ROW = f"attributes.run_name = '{FILES_ROW}'"
REPORT_EVERY = 6_206  # steps, in 1000 epochs on ImageNet


@pytest.fixture(autouse=True)
def site(own_checkout: Path, monkeypatch: pytest.MonkeyPatch) -> Site:
    monkeypatch.delenv("MLFLOW_TRACKING_URI", raising=False)
    monkeypatch.setattr("harness.study.output.files._add_custom_page", lambda *_: None)  # its figure takes seconds
    return read_site()


@pytest.fixture
def runs(site: Site) -> RunsFolder:
    return site.store


def find_runs(site: Site, name: str = "rates (laptop)", condition: str = "params.seed != ''") -> list[Run]:
    client = MlflowClient(site.tracking_uri)
    experiment = client.get_experiment_by_name(name).experiment_id
    condition = " AND ".join(filter(None, (condition, "tags.`harness.current` = 'yes'")))
    return list(client.search_runs([experiment], condition, order_by=["attributes.run_name"]))


def assert_each_point_once(site: Site) -> None:
    found = compare_with_mlflow(site.store, site.tracking_uri)
    assert found.points
    assert (found.lost, found.doubled) == ({}, {})


def test_a_sweep_has_a_row_for_each_cell_and_seed_with_settings_validation_result_and_curves(site: Site) -> None:
    write_sweep(seeds=2)
    assert main(["report", "rates"]) == 0
    rows = find_runs(site)
    data = [row.data for row in rows]
    shown = [(one.params["optimizer.base_lr"], one.params["seed"], one.metrics[SHOWN_VALID]) for one in data]
    assert shown == [("0.1", "0", 10.0), ("0.1", "1", 11.0), ("0.2", "0", 20.0), ("0.2", "1", 21.0)]
    assert rows[0].data.metrics.keys() == {SHOWN_VALID, "pretrain.loss", "final.loss", "linear.loss"}, "no test result"
    client = MlflowClient(site.tracking_uri)
    curve = client.get_metric_history(rows[0].info.run_id, "pretrain.loss")
    assert [(point.step, point.value) for point in curve] == [(1, 1 / 3), (2, 1 / 4), (3, 1 / 5)]
    view = client.get_experiment(rows[0].info.experiment_id).tags["mlflow.sharedViewState.harness"]
    assert view.startswith('{"selectedColumns": ["metrics.`linear.valid.top1`", "params.`optimizer.base_lr`"')
    assert SHOWN_TOP1 not in view
    assert '"metricKey": "pretrain.output_std"' in view

    (files,) = find_runs(site, condition=IS_FILES_ROW)
    folder = Path(client.download_artifacts(files.info.run_id, ""))
    assert (folder / "rates.csv").read_text() == (site.home / "experiments/rates/rates.csv").read_text()
    assert "optimizer.base_lr" in (folder / "experiment.yaml").read_text()


def test_a_row_has_its_datasets_commit_user_config_and_encoder_but_no_weights(
    site: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("MLFLOW_TRACKING_USERNAME", "ada")
    (cell_seed,) = write_sweep((0.1,), finished=False).cell_seeds
    train = {"dataset:digits:1:all:raw:train": "aaaa"}
    write_run(site.store, cell_seed.encoder, "running", inputs=train, commit="c1+changes")
    assert main(SYNC) == 0
    assert "encoder_file" not in find_runs(site)[0].data.tags

    write_run(site.store, cell_seed.encoder, updates=(), inputs=train, commit="c1+changes")
    site.store.encoder_file(cell_seed.encoder_key).write_bytes(b"weights")
    write_run(site.store, cell_seed.evaluation, inputs=train | {"dataset:digits:1:all:raw:test": "bbbb"}, commit="c2")
    assert main(SYNC) == 0
    (row,) = find_runs(site)
    datasets = sorted((one.dataset.name, one.dataset.digest) for one in row.inputs.dataset_inputs)
    assert datasets == [("digits/test", "bbbb"), ("digits/train", "aaaa")]
    tags = row.data.tags
    assert (tags["mlflow.source.git.commit"], tags["mlflow.source.git.dirty"]) == ("c1", "true")
    assert tags["commits"] == "c1+changes c2"
    assert row.info.user_id == "ada"
    assert Path(tags["encoder_file"]).read_bytes() == b"weights"
    (artifact,) = Path(MlflowClient(site.tracking_uri).download_artifacts(row.info.run_id, "")).iterdir()
    config = yaml.safe_load(artifact.read_text())
    assert parse_spec(config["encoder"]) == cell_seed.encoder
    assert config["evaluation"]["epochs"] == cell_seed.evaluation.epochs


def test_a_healthy_row_has_no_empty_tag_even_if_its_run_has_failed_before(site: Site) -> None:
    (cell_seed,) = write_sweep((0.1,), finished=False).cell_seeds
    write_run(site.store, cell_seed.encoder, "failed", error="out of memory")
    assert main(SYNC) == 0
    (failed,) = find_runs(site)
    assert failed.data.tags["error"] == "out of memory"

    write_run(site.store, cell_seed.encoder, updates=())
    write_run(site.store, cell_seed.evaluation)
    assert main(SYNC) == 0
    (healthy,) = find_runs(site)
    assert healthy.info.run_id == failed.info.run_id
    assert healthy.data.tags.keys().isdisjoint({"error", "harness.outdated"})
    assert all(healthy.data.tags.values())


def test_results_arrive_although_no_artifact_can_be_stored(site: Site, capsys: pytest.CaptureFixture[str]) -> None:
    write_sweep()
    (site.home / ARTIFACTS_FOLDER).write_text("a file in place of the folder")
    assert main(SYNC) == 0
    assert [row.data.metrics[SHOWN_VALID] for row in find_runs(site)] == [10.0, 20.0]
    assert os.strerror(errno.ENOTDIR) in capsys.readouterr().err
    (site.home / ARTIFACTS_FOLDER).unlink()
    assert main(SYNC) == 0
    assert len(list(site.home.glob(f"{ARTIFACTS_FOLDER}/*/artifacts/config.yaml"))) == 2


def test_system_metrics_arrive_once_and_in_order_and_a_damaged_log_holds_back_no_result(site: Site) -> None:
    name = "system/gpu_0_utilization_percentage"
    (cell_seed,) = write_sweep((0.1,)).cell_seeds
    encoder, evaluation = (MetricLog(site.store.attempt_folder(key) / SYSTEM_METRICS_FILE) for key in cell_seed.keys)
    evaluation.path.write_text("nonsense\n")
    assert main(SYNC) == 0
    assert find_runs(site)[0].data.metrics[SHOWN_VALID] == 10.0

    evaluation.path.unlink()
    for log, second, value in ((encoder, 10, 90.0), (encoder, 20, 95.0), (evaluation, 30, 40.0)):
        point = {"time_unix_ms": 1_000_500 + 1000 * second, "step": 0, "metrics": {name: value}}
        with log.path.open("a") as file:
            print(json.dumps(point), file=file)
        assert main(SYNC) == 0
    assert read_history(site, name) == [(10, 90.0), (20, 95.0), (30, 40.0)]


@pytest.mark.parametrize(
    ("name", "cell", "label"),
    [("mine", "tau_base0.9", "0.9"), pytest.param("table5b", "simclr", "SimCLR", marks=pytest.mark.soak)],
)
def test_a_row_is_named_by_its_label(
    site: Site, write_record: Callable[..., Record], name: str, cell: str, label: str
) -> None:
    declare(["sweep", "byol_r50_300ep", "--name", "mine", "--grid", "objective.tau_base=0.9,0.99"])
    finish(write_record, name, {cell: 60.0})
    assert main(["report", name]) == 0
    (row,) = find_runs(site, f"{name} (laptop)", condition="params.seed = '0'")
    assert mentions(row.info.run_name, label, 0)
    assert cell not in row.info.run_name


@pytest.mark.soak
def test_a_growing_curve_is_not_sent_again(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    (cell_seed,) = write_sweep((0.1,), finished=False).cell_seeds
    write_run(site.store, cell_seed.encoder, "running")
    assert main(SYNC) == 0
    site.store.metric_log(cell_seed.encoder_key).append(100, {"pretrain.loss": 0.1}, is_brief=True)
    sent, log_batch = [], MlflowClient.log_batch

    def note_batch(client: MlflowClient, run_id: str, **batch: Any) -> None:
        sent.extend(metric.step for metric in batch.get("metrics", ()))
        log_batch(client, run_id, **batch)

    monkeypatch.setattr(MlflowClient, "log_batch", note_batch)
    assert main(SYNC) == 0
    assert sent == [100]
    assert_each_point_once(site)


def log_long_training(log: MetricLog, first: int, last: int) -> None:
    """Log the steps after `first` of 1000 epochs on ImageNet: 50 reports, and a brief point every 100 steps."""
    log.drop_after(first)
    for step in range(first + 1, last + 1):
        if step % REPORT_EVERY == 0:
            log.append(step, {"pretrain.loss": 1 / step, "pretrain.spread": 1.0})
        elif step % 100 == 0:
            log.append(step, {"pretrain.loss": 1 / step}, is_brief=True)


def read_history(site: Site, metric: str) -> list[tuple[int, float]]:
    (row,) = find_runs(site)
    history = MlflowClient(site.tracking_uri).get_metric_history(row.info.run_id, metric)
    return sorted((point.step, point.value) for point in history)


def test_a_long_curve_is_thinned_alike_whether_it_is_sent_live_with_resumes_or_at_the_end(
    site: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(os, "fsync", lambda _: None)
    (cell_seed,) = write_sweep((0.1,), finished=False).cell_seeds
    write_run(site.store, cell_seed.encoder, "running", updates=())
    log = site.store.metric_log(cell_seed.encoder_key)
    total = 50 * REPORT_EVERY
    for checkpoint, reached in ((0, 500), (0, 9_000), (4_321, 40_000), (30_000, 200_000), (199_000, total)):
        log_long_training(log, checkpoint, reached)
        assert main(SYNC) == 0
        live = read_history(site, "pretrain.loss")
        assert len(live) <= 200
        assert live[-1][0] >= 0.95 * reached

    reported = list(range(REPORT_EVERY, total + 1, REPORT_EVERY))
    steps = [step for step, _ in live]
    assert [step for step, _ in read_history(site, "pretrain.output_std")] == reported
    assert {100, 200, *reported} <= set(steps)
    assert live == [(step, 1 / step) for step in sorted(set(steps))]
    assert len(harness.curves("rates").query("metric == 'pretrain.loss'")) == len({*reported, *range(100, total, 100)})

    log.path.unlink()
    log_long_training(log, 0, total)
    (site.home / "mlflow.db").unlink()
    assert main(SYNC) == 0
    assert read_history(site, "pretrain.loss") == live


def test_only_a_finished_row_has_a_green_tick(site: Site) -> None:
    states = ("diverged", "failed", "stopped", "running", "done", "done")
    search = Study("byol", over={"lr": [0.1, 0.2, 0.3, 0.4, 0.5, 0.6]}, stop_early=True, name="rates").resolved
    save_study(search, print)
    (trials,) = search.table_specs
    add_to_index(site.home, trials)
    cell_seeds = [cell.seeds[0] for cell in trials.trained_cells]
    for cell_seed, state in zip(cell_seeds, states, strict=True):
        write_run(site.store, cell_seed.encoder, state)
    write_compared_accuracy(site.store, cell_seeds[1].encoder, 80)
    write_compared_accuracy(site.store, cell_seeds[2].encoder, 40)
    write_run(site.store, cell_seeds[-1].evaluation)
    assert main(SYNC) == 0
    by_key = {row.data.params["encoder_key"]: row.info.status for row in find_runs(site)}
    statuses = [by_key[cell_seed.encoder_key] for cell_seed in cell_seeds]
    assert statuses == ["FAILED", "FAILED", "KILLED", "RUNNING", "SCHEDULED", "FINISHED"]


def test_a_float16_table_is_sent_without_naming_its_precision_again(
    site: Site, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    with monkeypatch.context() as patch:
        patch.setenv("HARNESS_PRECISION", "float16")
        (table_spec,) = Study("5b", profile="imagenet", seeds=1).resolved.table_specs
    add_to_index(site.home, table_spec)
    cell_seed = table_spec.cell_seeds[0]
    write_run(site.store, cell_seed.encoder)
    assert main(SYNC) == 0
    assert mentions(capsys.readouterr().err, "table5b"), "without its history, the table is at least named"

    add_to_history(site.home, table_spec, "harness run 5b")
    assert main(SYNC) == 0
    (row,) = find_runs(site, "table5b (imagenet)")
    assert row.data.params["encoder_key"] == cell_seed.encoder_key


def test_mlflow_alone_gives_the_frames_and_the_table_of_the_records(
    site: Site, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    collapsed, diverged, odd, outdated, _ = write_sweep((0.1, 0.2, 0.3, 0.4, 0.5)).cell_seeds
    write_run(site.store, collapsed.encoder, updates=(), flags={"collapsed": True}, caveats=("long " * 3000,))
    write_run(site.store, diverged.evaluation, "diverged", updates=())
    write_run(site.store, odd.evaluation, updates=(), results={VALID_TOP1: math.nan, TOP1: math.inf})
    site.store.metric_log(odd.encoder_key).append(4, {"pretrain.loss": math.inf, "pretrain.spread": 0.5})
    write_run(
        site.store, outdated.evaluation, results={VALID_TOP1: 99.0}, inputs={f"run:{outdated.encoder_key}": "old"}
    )
    table = site.home / "experiments/rates/supporting/rates.details.csv"
    assert main(["report", "rates"]) == 0
    recorded = table.read_text()
    results = harness.results("rates")
    curves = harness.curves("rates")
    assert set(results["state"]) == {"done", "diverged", "outdated", "pending"}
    assert set(curves["metric"]) == {"pretrain.loss", "pretrain.output_std"}
    capsys.readouterr()
    assert main(SYNC) == 0
    assert mentions(capsys.readouterr().out.replace(site.tracking_uri, ""), 0), "no row is sent again"

    shutil.rmtree(site.store.path)
    moved = site.home.rename(site.home.with_name("moved"))
    source = f"sqlite:///{moved / 'mlflow.db'}"
    assert harness.results("rates", source=source).equals(results)
    assert harness.curves("rates", source=source).equals(curves)
    assert main(["report", "rates", "--from", source]) == 0
    assert (site.home.parent / "tables/built/laptop-from-mlflow/supporting/rates.details.csv").read_text() == recorded


def test_a_record_wins_and_mends_mlflow(site: Site) -> None:
    write_sweep((0.1, 0.2, 0.3))
    assert main(SYNC) == 0
    edited, deleted, doubled = find_runs(site)
    client = MlflowClient(site.tracking_uri)
    client.set_tag(
        edited.info.run_id, "harness.records.0", edited.data.tags["harness.records.0"].replace("10.0", "99.9")
    )
    client.delete_run(deleted.info.run_id)
    client.create_run(doubled.info.experiment_id, tags=doubled.data.tags | {"harness.created": "9"})
    assert main(["report", "rates"]) == 0
    assert "99.9" not in (site.home / "experiments/rates/rates.md").read_text()
    assert [row.data.metrics[SHOWN_VALID] for row in find_runs(site)] == [10.0, 20.0, 30.0]
    assert len(find_runs(site, condition="")) == 4
    alone = harness.results("rates", source=site.tracking_uri).query("metric == 'linear.valid.top1'")
    assert alone["value"].dropna().tolist() == [10.0, 20.0, 30.0]


def test_a_row_grows_in_place_also_if_a_resumed_run_repeats_steps(site: Site) -> None:
    first, _ = write_sweep(finished=False).cell_seeds
    run_ids = []

    def sync() -> None:
        assert main(SYNC) == 0
        assert_each_point_once(site)
        (row,) = find_runs(site)
        run_ids.append(row.info.run_id)

    write_run(site.store, first.encoder, "running")
    sync()
    write_run(site.store, first.encoder, updates=range(4, 1200), results={"pretrain.loss": 0.5})  # more than one call
    write_run(site.store, first.evaluation, "running")
    sync()
    site.store.metric_log(first.evaluation_key).drop_after(1)
    write_run(site.store, first.evaluation, updates=(2,), results={VALID_TOP1: 50.0})
    sync()
    assert run_ids[0] == run_ids[1] == run_ids[2]


@pytest.mark.parametrize("calls", soak_except(range(4), 1))
def test_a_sync_that_is_killed_at_any_call_is_completed_by_the_next(
    site: Site, calls: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    for cell_seed in write_sweep(finished=False).cell_seeds:
        write_run(site.store, cell_seed.encoder, results={"pretrain.loss": 0.5})
    allowed = iter(range(calls))
    log_batch = MlflowClient.log_batch

    def die(*arguments: Any, **options: Any) -> None:
        if next(allowed, None) is None:
            raise SystemExit
        log_batch(*arguments, **options)

    with monkeypatch.context() as patch:
        patch.setattr(MlflowClient, "log_batch", die)
        with pytest.raises(SystemExit):
            main(SYNC)
    assert main(SYNC) == 0
    assert_each_point_once(site)
    assert [row.data.tags["state"] for row in find_runs(site)] == ["pending", "pending"]


def test_a_command_with_older_records_hides_no_newer_row(site: Site) -> None:
    table_spec = write_sweep((0.1,), finished=False)
    (cell_seed,) = table_spec.cell_seeds
    write_run(site.store, cell_seed.encoder)
    older = read_results(site.store, cell_seed.keys, warn=pytest.fail)
    write_run(site.store, cell_seed.evaluation, results={VALID_TOP1: 50.0})
    assert main(SYNC) == 0
    Mlflow(site.tracking_uri, site.home).sync_experiment(table_spec, table_spec, older, pytest.fail)
    assert [row.data.metrics[SHOWN_VALID] for row in find_runs(site)] == [50.0]
    assert len(MlflowClient(site.tracking_uri).search_runs([find_runs(site)[0].info.experiment_id])) == 2


def test_a_damaged_file_leaves_its_row_as_it_is(site: Site, capsys: pytest.CaptureFixture[str]) -> None:
    first, second = write_sweep().cell_seeds
    assert main(SYNC) == 0
    site.store.record_file(first.evaluation_key).write_text("{")
    site.store.metric_log(second.encoder_key).path.write_text("nonsense\n")
    assert main(SYNC) == 1
    assert [row.data.metrics[SHOWN_VALID] for row in find_runs(site)] == [10.0, 20.0]
    warnings = capsys.readouterr().err
    assert first.evaluation_key in warnings
    assert second.encoder_key in warnings


def test_a_curve_that_cannot_be_read_holds_back_no_other_row(
    site: Site, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    first, _ = write_sweep().cell_seeds
    unreadable = site.store.metric_log(first.encoder_key).path
    read = MetricLog.read_first_reports

    def fail_for_one(log: MetricLog) -> Any:
        if log.path == unreadable:
            raise OSError(errno.EIO, "Input/output error", str(unreadable))
        return read(log)

    with monkeypatch.context() as patch:
        patch.setattr(MetricLog, "read_first_reports", fail_for_one)
        assert main(SYNC) == 1
    assert [row.data.metrics[SHOWN_VALID] for row in find_runs(site)] == [20.0]
    assert mentions(capsys.readouterr().err, unreadable)
    assert main(SYNC) == 0
    assert [row.data.metrics[SHOWN_VALID] for row in find_runs(site)] == [10.0, 20.0]


def test_damaged_tags_are_named_and_left_out(site: Site, capsys: pytest.CaptureFixture[str]) -> None:
    write_sweep((0.1, 0.2, 0.3))
    assert main(SYNC) == 0
    first, second, third = find_runs(site)
    MlflowClient(site.tracking_uri).set_tag(first.info.run_id, "harness.records.0", "[{")
    MlflowClient(site.tracking_uri).set_tag(second.info.run_id, "harness.records.0", '[{"key": 5}]')
    alone = harness.results("rates", source=site.tracking_uri).query("metric == 'linear.valid.top1'")
    assert alone["value"].dropna().tolist() == [30.0]
    warnings = capsys.readouterr().err
    assert [warnings.count(row.info.run_name) for row in (first, second, third)] == [1, 1, 0]


def test_without_an_answer_the_records_give_the_same_table_with_one_notice(
    site: Site, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    write_sweep()
    table = site.home / "experiments/rates/supporting/rates.details.csv"
    assert main(["report", "rates"]) == 0
    expected = table.read_text()
    (site.home / "damaged.db").write_bytes(b"no database " * 100)
    monkeypatch.setattr("mlflow.store.db.utils.MAX_RETRY_COUNT", 1)
    capsys.readouterr()
    for uri in (f"http://127.0.0.1:{free_port()}", f"sqlite:///{site.home / 'damaged.db'}", "nonsense://somewhere"):
        monkeypatch.setenv("MLFLOW_TRACKING_URI", uri)
        table.unlink()
        assert main(["report", "rates"]) == 0
        assert table.read_text() == expected
        (notice,) = capsys.readouterr().err.splitlines()
        assert uri in notice


def test_a_dead_server_is_reported_with_the_cause(site: Site) -> None:
    mlflow = Mlflow(f"http://127.0.0.1:{free_port()}", site.home)
    try:
        (site.home / "unrelated").read_text()
    except OSError:
        with raises_naming(TrackingError, os.strerror(errno.ECONNREFUSED)):
            mlflow.list_pages()


def test_a_report_without_runs_creates_no_database(site: Site) -> None:
    assert main(["report", "table5b"]) == 0
    assert not (site.home / "mlflow.db").exists()


def test_a_read_only_database_is_reported_at_once(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    table_spec = write_sweep()
    assert main(SYNC) == 0
    monkeypatch.setattr(os, "access", lambda path, _: Path(path).name != "mlflow.db")
    mlflow = Mlflow(site.tracking_uri, site.home)
    assert mlflow.read_experiments(pytest.fail)[-1].copies.keys() == table_spec.runs().keys()
    with raises_naming(TrackingError, site.tracking_uri) as refused:
        mlflow.send_rows(table_spec, table_spec, site.store, pytest.fail)
    assert refused.value.__cause__ is None, "MLflow has not even tried"


def test_a_full_disk_leaves_no_half_made_database(tmp_path: Path) -> None:
    for small in mount_small_disk(tmp_path / "small", megabytes=4):
        (small / "filler").write_bytes(bytes((4096 - 250) * 1024))
        with pytest.raises(TrackingError):
            Mlflow(f"sqlite:///{small}/mlflow.db", small).create_database()
        assert [path.name for path in small.iterdir()] == ["filler"]


def test_rows_are_sent_while_they_run_and_are_not_read_before_or_after(
    site: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    first, _ = write_sweep(finished=False).cell_seeds
    background = BackgroundSync(site, harness.Study("rates").plan().plan, {first.encoder_key})
    read: set[str] = set()
    run_folder = type(site.store).run_folder
    monkeypatch.setattr(type(site.store), "run_folder", lambda runs, key: read.add(key) or run_folder(runs, key))
    for state, status in (("running", "RUNNING"), ("diverged", "FAILED")):
        write_run(site.store, first.encoder, state, updates=[len(state)])
        background.send()
        assert [row.info.status for row in find_runs(site)] == [status]
    assert read == set(first.keys)
    read.clear()
    background.send()
    assert not read
    assert_each_point_once(site)


def test_a_widely_shared_run_sends_its_progress_less_often_and_a_new_state_at_once(
    site: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    rows = 3 * ROWS_PER_POLL
    plan = harness.Study("byol", grid={"evaluate.epochs": list(range(1, rows + 1))}).plan().plan
    (shared,) = (run for run in plan.missing if run.spec.is_pretraining)
    sent: list[object] = []
    monkeypatch.setattr(Mlflow, "send_rows", lambda *arguments: sent.append(arguments))
    background = BackgroundSync(site, plan, {shared.key})
    counts = []
    for state in ("running", "running", "running", "running", "failed", "failed", "done"):
        write_run(site.store, shared.spec, state, updates=())
        sent.clear()
        background.send()
        counts.append(len(sent))
    assert counts == [rows, 0, 0, rows, rows, 0, rows]


@pytest.mark.parametrize(("error", "notices"), [(TrackingError("down"), 2), (OSError(errno.ESTALE, "stale"), 1)])
def test_an_outage_gets_one_notice_and_does_not_end_the_sending(
    site: Site, error: Exception, notices: int, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    write_sweep(finished=False)
    fails = [True, True, False, True, True]
    over = threading.Event()

    def send(_: BackgroundSync) -> None:
        if not fails:
            over.set()
        elif fails.pop():
            raise error

    monkeypatch.setattr(BackgroundSync, "send", send)
    plan = harness.Study("rates").plan().plan
    capsys.readouterr()
    with BackgroundSync(site, plan, (), every_seconds=0.001):
        assert over.wait(60)
    assert len(capsys.readouterr().err.splitlines()) == notices


@pytest.mark.parametrize(
    ("store", "location"),
    [
        ("database", "file://{folder}"),
        pytest.param("database", "http://{host}/a", marks=pytest.mark.soak),
        pytest.param("database", "mlflow-artifacts://{host}/a", marks=pytest.mark.soak),
        ("server", "file://{folder}"),
        pytest.param("server", "http://{host}/a", marks=pytest.mark.soak),
        ("server", "mlflow-artifacts://{host}/a"),
    ],
)
def test_a_store_cannot_choose_where_artifacts_go(
    site: Site, store: str, location: str, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    write_sweep()
    assert main(SYNC) == 0
    client = MlflowClient(site.tracking_uri)
    folder = site.home / "elsewhere"
    create = client.create_experiment
    chosen = location.format(folder=folder, host="evil.example")
    monkeypatch.setattr(client, "create_experiment", lambda name, _, tags: create(name, chosen, tags))
    uri = "http://mlflow.example" if store == "server" else f"{site.tracking_uri}?timeout=5"
    monkeypatch.setenv("MLFLOW_TRACKING_URI", uri)
    monkeypatch.setenv("MLFLOW_TRACKING_USERNAME", "ann")
    monkeypatch.setattr("harness.tracking.mlflow.client.MlflowClient", lambda _: client)
    monkeypatch.setattr("requests.Session.request", lambda *request, **_: pytest.fail(f"{request} was sent"))
    assert main(["report", "rates"]) == 0
    assert not folder.exists()
    assert len(find_runs(site, "rates (laptop, ann)")) == 2
    assert ("mlflow-artifacts:/" in capsys.readouterr().err) == (store == "server")

    theirs = client.get_experiment_by_name("rates (laptop, ann)").experiment_id
    (files,) = client.search_runs([theirs], IS_FILES_ROW)
    (own,) = find_runs(site, condition=IS_FILES_ROW)
    for tag, value in own.data.tags.items():
        client.set_tag(files.info.run_id, tag, value)
    assert bool(Mlflow(uri, site.home).read_experiments(print)[-1].definition) == (store == "database")


def test_mlflow_alone_leaves_out_what_a_new_dataset_has_outdated(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    first, _ = write_sweep().cell_seeds
    images = "dataset:cifar10:1:official:32:test"
    write_run(site.store, first.evaluation, updates=(), results={VALID_TOP1: 99.0}, inputs={images: "old"})
    assert main(SYNC) == 0
    with monkeypatch.context() as patch:
        patch.setattr("harness.tracking.inputs.read_dataset_digests", lambda *_: {images: "new"})
        assert main(SYNC) == 0
        recorded = harness.results("rates")
    alone = harness.results("rates", source=site.tracking_uri)
    assert alone.query("metric == 'linear.valid.top1'")["value"].dropna().tolist() == [20.0]
    assert alone.equals(recorded)


def test_a_sweep_sends_no_test_score_of_a_supervised_pretraining(site: Site) -> None:
    for cell_seed in write_sweep(finished=False).cell_seeds:
        write_run(site.store, cell_seed.encoder, results={"pretrain.top1": 70.0, "pretrain.loss": 0.25})
    assert main(SYNC) == 0
    sent = set().union(*(row.data.metrics for row in find_runs(site)))
    assert {name for name in sent if name.startswith("final.")} == {"final.loss"}


def test_mlflow_shows_only_the_score_on_the_present_test_split(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    table_spec = expand_experiment(find_experiment("9"), "laptop").with_cells(["supervised_50x1"])
    add_to_index(site.home, table_spec)
    name = "dataset:digits:1:official:raw"
    digests = {f"{name}:train": "same", f"{name}:test": "old"}
    monkeypatch.setattr("harness.tracking.inputs.read_dataset_digests", lambda *_: digests)

    def score(top1: float) -> None:
        inputs = {f"{name}:train": "same", "scored": digests[f"{name}:test"]}
        write_run(site.store, table_spec.cell_seeds[0].encoder, results={"pretrain.top1": top1}, inputs=inputs)

    def sync_and_read() -> list[float | None]:
        assert main(SYNC) == 0
        return [row.data.metrics.get("final.top1") for row in find_runs(site, "table9 (laptop)")]

    score(14.0)
    assert sync_and_read() == [14.0]
    digests[f"{name}:test"] = "corrected"
    assert sync_and_read() == [None]
    alone = harness.results("9", source=site.tracking_uri).query("metric == 'pretrain.top1'")
    assert alone["state"].iloc[0] == "outdated"
    score(70.0)
    assert sync_and_read() == [70.0]


@pytest.mark.soak
def test_an_experiment_gets_no_rows_for_the_seeds_of_another(site: Site) -> None:
    write_sweep(seeds=4)
    best = harness.Study("rates", name="best", first_seed=1, seeds=2).resolved
    save_experiment(best.experiments["best"], best.table_specs[0])
    add_to_index(site.home, best.table_specs[0])
    assert main(SYNC) == 0
    assert {row.data.params["seed"] for row in find_runs(site, "best (laptop)")} == {"1", "2"}


def test_the_end_of_the_runs_does_not_wait_for_a_hanging_mlflow(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    keys = write_sweep(finished=False).runs()
    hangs = threading.Event()
    answers = threading.Event()
    answered = []

    def hang(*_: object) -> None:
        hangs.set()
        answered.append(answers.wait(20))

    monkeypatch.setattr(Mlflow, "send_rows", hang)
    monkeypatch.setattr("harness.study.mlflow_sync.STOP_TIMEOUT_S", 0.0)
    before = set(threading.enumerate())
    with BackgroundSync(site, harness.Study("rates").plan().plan, keys, every_seconds=0.001):
        assert hangs.wait(60)
        (thread,) = (one for one in set(threading.enumerate()) - before if one.name == "sync")
    answers.set()
    thread.join()
    assert answered == [True], "the second row is left to the report"


def test_an_odd_name_of_a_metric_keeps_no_other_row_from_mlflow(site: Site, capsys: pytest.CaptureFixture[str]) -> None:
    refused, renamed, _ = write_sweep((0.1, 0.2, 0.3)).cell_seeds
    site.store.metric_log(refused.encoder_key).append(4, {"pretrain.a//b": 1.0})
    site.store.metric_log(renamed.encoder_key).append(4, {"pretrain.acc@1": 2.0})
    write_run(site.store, renamed.encoder, updates=(), results={"pretrain.acc@1": 3.0})
    assert main(SYNC) == 1
    rows = find_runs(site, condition="attributes.status = 'FINISHED' AND params.seed != ''")
    assert [row.data.metrics[SHOWN_VALID] for row in rows] == [20.0, 30.0]
    assert (rows[0].data.metrics["pretrain.acc_1"], rows[0].data.metrics["final.acc_1"]) == (2.0, 3.0)
    (notice,) = capsys.readouterr().err.splitlines()
    assert refused.cell_id in notice


@pytest.mark.parametrize("tabulate", [harness.results, harness.curves])
def test_a_frame_warns_of_changed_code(
    tabulate: Callable[[str], object], monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    write_sweep()
    monkeypatch.setattr("harness.planning.plan.find_changed_files", lambda *_: ("harness/methods/edited.py",))
    tabulate("rates")
    assert "edited.py" in capsys.readouterr().err


@pytest.mark.soak
def test_sync_sends_the_tables_that_were_written_during_an_outage(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    write_sweep()
    with monkeypatch.context() as patch:
        patch.setenv("MLFLOW_TRACKING_URI", "nonsense://somewhere")
        assert main(["report", "rates"]) == 0
    assert main(SYNC) == 0
    (files,) = find_runs(site, condition=IS_FILES_ROW)
    sent = Path(MlflowClient(site.tracking_uri).download_artifacts(files.info.run_id, "rates.csv"))
    assert sent.read_text() == (site.home / "experiments/rates/rates.csv").read_text()
