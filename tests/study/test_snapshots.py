"""Test `--snapshot-every`, and the commands that take snapshots: evaluate, export, plan and clean."""

import shutil
from collections.abc import Callable
from pathlib import Path

import pytest
import torch
from safetensors import safe_open
from safetensors.torch import load_file

import harness
from harness.cli import main
from harness.config.expansion.expand import expand_table
from harness.launch.driver import make_run_context
from harness.planning.site import read_site
from harness.study.names import save_study
from harness.study.slurm_job import open_job, write_job
from harness.study.stages import plan_study
from harness.tracking.mlflow.rows import describe_view
from harness.tracking.records import Record, RunsFolder, snapshot_file
from tests.support.messages import mentions, raises_naming
from tests.support.public_commands import read_plan, read_weights, run_here
from tests.support.sweeps import declare, expand_named, finish

Capture = pytest.CaptureFixture[str]
SETTINGS = ["--set", "schedule.epochs=3", "--set", "data.image_size=8", "--evaluate", "none"]
TRAINING = ["byol_r50_300ep", *SETTINGS, "--name", "mine"]
TOP1 = "linear.top1"
VALID_TOP1 = "linear.valid.top1"
pytestmark = pytest.mark.usefixtures("without_mlflow")


@pytest.fixture(scope="module")
def trained_home(tmp_path_factory: pytest.TempPathFactory, data: Path) -> Path:
    """Return a results directory in which `mine` has finished three epochs, with a snapshot after each."""
    home = tmp_path_factory.mktemp("snapshots")
    shutil.copytree(data / "digits", home / "data" / "digits")
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("HARNESS_HOME", str(home))
        run_here(*TRAINING, "--snapshot-every", "1")
    return home


@pytest.fixture
def key(trained_home: Path, outside_checkout: Path) -> str:
    """Work in a copy of that directory, and return the key of its run."""
    shutil.copytree(trained_home, outside_checkout, dirs_exist_ok=True)
    return expand_table("mine", "laptop").cell_seeds[0].encoder_key


def refuse(capsys: Capture, *words: str) -> str:
    assert main(list(words)) == 2
    return capsys.readouterr().err.splitlines()[-1]


def list_shown(name: str, metric: str, source: str | None = None) -> list[str]:
    """Return the cells for which an experiment shows a metric."""
    results = harness.results(name, source=source).dropna(subset="value")
    return list(results[results["metric"] == metric]["cell"])


@pytest.mark.usefixtures("outside_checkout")
def test_the_option_changes_no_key_and_no_name() -> None:
    plain, keeping = (harness.Study("5b", cell="byol", **options) for options in ({}, {"snapshot_every": 10}))
    assert [one.name for one in keeping.experiments] == ["table5b"]
    assert [run.key for run in keeping.plan().todo] == [run.key for run in plain.plan().todo]


@pytest.mark.usefixtures("outside_checkout")
def test_a_job_passes_the_epochs_to_its_workers() -> None:
    declare(["run", *TRAINING, "--snapshot-every", "2"])
    site = read_site()
    with open_job(write_job(harness.Study("mine", snapshot_every=2).resolved, site.home)) as job:
        plan = plan_study(job).plan
    assert make_run_context(plan, site).snapshot_epochs == {plan.runs[0].key: (2,)}


@pytest.mark.usefixtures("outside_checkout")
@pytest.mark.parametrize(("every", "names"), [("3", [3, "laptop"]), ("-1", [-1])])
@pytest.mark.parametrize("command", ["plan", "run"])
def test_an_interval_that_keeps_nothing_is_refused(
    command: str, every: str, names: list[object], capsys: Capture
) -> None:
    assert mentions(refuse(capsys, command, *TRAINING, f"--snapshot-every={every}"), "--snapshot-every", *names)


def test_the_plan_counts_the_size_of_the_files(key: str, runs: RunsFolder) -> None:
    other_seed = [*TRAINING, "--first-seed", "1", "--replace"]
    without, with_two = (read_plan(*other_seed, "--snapshot-every", every)["disk"] for every in "01")
    written = sum(file.stat().st_size for file in runs.run_folder(key).rglob("epoch-*"))
    for name in ("kept_bytes", "peak_bytes"):
        assert with_two[name] - without[name] == pytest.approx(written, rel=0.05)


def test_export_and_load_encoder_give_the_named_epoch(key: str, runs: RunsFolder, capsys: Capture) -> None:
    saved = load_file(snapshot_file(runs.attempt_folder(key), 2))
    assert main(["export", "mine:byol_r50_300ep@2", "--seed", "0"]) == 0
    (file,) = Path().glob("*.safetensors")
    torch.testing.assert_close(load_file(file), saved, rtol=0, atol=0)
    with safe_open(file, "pt") as opened:
        assert opened.metadata()["epoch"] == "2"
    assert torch.equal(harness.load_encoder(f"{key[:8]}@2").state_dict()["conv1.weight"], saved["conv1.weight"])
    cell = "mine:byol_r50_300ep"
    assert read_weights(f"{cell}@3") == read_weights(cell) != read_weights(f"{cell}@2")
    for wrong in ("mine@7", "mine@all"):
        assert mentions(refuse(capsys, "export", wrong), wrong, 1, 2, 3)
    with raises_naming(harness.ConfigError, "mine@2", "load_encoder"):
        harness.load_method("mine@2")


@pytest.mark.usefixtures("key")
@pytest.mark.parametrize("encoders", [["mine@all"], ["mine@1", "mine@2", "mine"]])
def test_only_the_best_snapshot_shows_its_test_result(
    encoders: list[str], write_record: Callable[..., Record], capsys: Capture
) -> None:
    declare(["evaluate", *encoders, "--name", "epochs"])
    table_spec = expand_table("epochs", "laptop")
    first, second, last = table_spec.cell_ids
    assert len(table_spec.encoders()) == 3
    finish(write_record, "epochs", {first: 56.7, second: 80.0})
    assert list_shown("epochs", TOP1) == [], "nothing has won yet"
    finish(write_record, "epochs", {last: 70.0})
    assert main(["export", "results"]) == 0
    for source in (None, "results.json.gz"):
        assert list_shown("epochs", VALID_TOP1, source) == [first, second, last]
        assert list_shown("epochs", TOP1, source) == [second]
    assert read_weights("epochs:best") == read_weights("mine:byol_r50_300ep@2")
    assert TOP1 not in describe_view(table_spec)

    capsys.readouterr()
    assert main(["report", "epochs"]) == main(["explain", f"epochs:{first}"]) == 0
    printed = capsys.readouterr().out
    assert mentions(printed, "56.7", "81.0")
    assert not mentions(printed, "57.7")
    assert len(harness.results("epochs", test="all").query(f"metric == '{TOP1}'")) == 3


@pytest.mark.usefixtures("key")
def test_snapshots_and_a_grid_of_the_evaluation_have_one_winner(write_record: Callable[..., Record]) -> None:
    declare(["evaluate", "mine@1", "mine@2", "--grid", "evaluate.epochs=1,2", "--name", "epochs"])
    cells = expand_table("epochs", "laptop").cell_ids
    finish(write_record, "epochs", dict(zip(cells, (50.0, 60.0, 80.0, 70.0), strict=True)))
    assert list_shown("epochs", TOP1) == [cells[2]]


@pytest.mark.usefixtures("key")
def test_snapshots_compete_in_a_table_of_the_paper(write_record: Callable[..., Record]) -> None:
    declare(["run", "1a", "--encoder", "mine@1", "--encoder", "mine@2", "--name", "epochs"])
    first, second = (cell.id for cell in expand_table("epochs", "laptop").custom_cells)
    finish(write_record, "epochs", {first: 80.0, second: 60.0})
    assert list_shown("epochs", TOP1) == [first]
    assert main(["report", "epochs"]) == 0


@pytest.mark.usefixtures("key")
def test_a_search_over_the_evaluation_tests_only_one_snapshot(write_record: Callable[..., Record]) -> None:
    study = harness.Study(encoder=["mine@1", "mine@2"], over={"evaluate.epochs": [1, 2]}, trials=2, name="epochs")
    save_study(study.resolved, print)
    (trials,) = study.resolved.table_specs
    finish(write_record, "epochs", dict.fromkeys(trials.cell_ids, 50.0))
    first, second = expand_named("epochs.best").cell_ids
    finish(write_record, "epochs.best", {first: 60.0, second: 70.0})
    assert set(list_shown("epochs", TOP1)) == {second}


@pytest.mark.usefixtures("key")
def test_snapshots_are_not_chosen_by_an_evaluation_without_a_validation_score(capsys: Capture) -> None:
    assert mentions(refuse(capsys, "plan", "4b", "--encoder", "mine@all"), "--test all")
    assert main(["plan", "4b", "--encoder", "mine@2"]) == 0
    assert mentions(refuse(capsys, "evaluate", "mine@all", "--evaluate", "linear_raft"), "train+valid", "--test all")


def test_clean_deletes_snapshots_only_on_request(key: str, runs: RunsFolder, capsys: Capture) -> None:
    files = set(runs.path.rglob("*"))
    assert main(["clean", "--yes"]) == 0
    assert mentions(capsys.readouterr().out, "--snapshots")
    assert set(runs.path.rglob("*")) == files
    assert main(["clean", "--snapshots", key, "--yes"]) == 0
    folder = snapshot_file(runs.attempt_folder(key), 1).parent
    assert set(runs.path.rglob("*")) == {file for file in files if not file.is_relative_to(folder)}


def test_a_finished_run_without_snapshots_says_how_to_get_them(key: str, runs: RunsFolder, capsys: Capture) -> None:
    shutil.rmtree(snapshot_file(runs.attempt_folder(key), 1).parent)
    remedy = (f"--retire {key}", "--snapshot-every")
    assert mentions(refuse(capsys, "evaluate", "mine@all"), *remedy)
    assert mentions(refuse(capsys, "export", "mine@1"), *remedy)
    for command in ("plan", "run"):
        assert main([command, *TRAINING, "--snapshot-every", "2"]) == 0
        assert mentions(capsys.readouterr().err, *remedy)

    assert main(["clean", "--retire", key, "--reason", "no snapshots"]) == 0
    run_here("mine", "--snapshot-every", "2")
    assert main(["export", "mine@2"]) == 0
    assert not mentions(capsys.readouterr().err, "--snapshot-every")
