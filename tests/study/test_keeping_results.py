"""Test that results survive a forgotten variable, a changed recipe and a pull."""

import errno
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from harness.cli import main
from harness.config.expansion.expand import expand_table
from harness.core.files import write_json
from harness.core.paths import PACKAGE_FOLDER
from harness.planning.plan import Plan
from harness.specs.base import ENCODER_FILE
from harness.tracking.attempts import Attempt
from harness.tracking.code_version import SHARED_FILES, hash_files
from harness.tracking.records import Record, RunsFolder
from harness.tracking.results_file import ResultsFile
from tests.support.messages import mentions

ASKED = ["1a", "--cell", "byol", "--profile", "imagenet"]
TABLE = Path("tables/built/imagenet/table1a.md")


@pytest.fixture(autouse=True)
def _instant_runs(
    own_checkout: Path, write_record: Callable[..., Record], monkeypatch: pytest.MonkeyPatch, without_mlflow: None
) -> None:
    """Let runs finish at once."""

    def execute(plan: Plan, *_: object) -> SimpleNamespace:
        for run in plan.missing:
            write_record(run.spec, "done", results={"linear_imagenet.top1": 61.5, "linear_imagenet.top5": 80.0})
        return SimpleNamespace(statuses={}, errors={})

    monkeypatch.chdir(own_checkout)
    monkeypatch.setattr("harness.core.lease.HEARTBEAT_SECONDS", 0.05)  # commands wait for a running run's heartbeat
    monkeypatch.setenv("HARNESS_HOME", str(own_checkout))
    monkeypatch.setattr("harness.study.running.ensure_datasets", lambda plan, *_: plan)
    monkeypatch.setattr("harness.study.running._execute_with_ray", execute)


@pytest.fixture(
    params=[["precision", "float16", "bfloat16"], ["optimizer.base_lr", "0.25", "0.2"]], ids=["variable", "recipe"]
)
def difference(request: pytest.FixtureRequest) -> list[str]:
    """Make results with a variable or a recipe that is then gone, and return the setting and its two values."""
    recipe = Path("experiments/recipes/byol_r50_1000ep.yaml")
    text = recipe.read_text()
    with pytest.MonkeyPatch.context() as patch:
        if "precision" in request.param:
            patch.setenv("HARNESS_PRECISION", "float16")
        else:
            recipe.write_text(text.replace("base_lr: 0.2", "base_lr: 0.25"))
        assert main(["run", *ASKED]) == 0
    recipe.write_text(text)
    return request.param


def test_a_report_keeps_the_table_and_points_to_its_results(
    difference: list[str], capsys: pytest.CaptureFixture[str]
) -> None:
    assert main(["report", *ASKED]) == 0
    (table,) = Path("tables/built").glob(f"*/{TABLE.name}")
    assert "61.5" in table.read_text()
    assert mentions(capsys.readouterr().err, *difference)


@pytest.mark.parametrize("command", ["plan", "run"])
def test_results_with_other_settings_are_named_before_any_cost(
    command: str, difference: list[str], capsys: pytest.CaptureFixture[str]
) -> None:
    capsys.readouterr()
    assert main([command, *ASKED]) == 0
    assert mentions(capsys.readouterr().err, *difference)


@pytest.mark.parametrize("name", ["table5b", "table5b:byol:0"])
def test_only_its_key_retires_or_deletes_a_run(name: str, runs: RunsFolder) -> None:
    assert main(["run", "5b", "--cell", "byol"]) == 0
    (byol,) = expand_table("5b", "laptop", seeds=1, cell_id="byol").cell_seeds
    assert main(["clean", "--retire", name, "--reason", "a test"]) == 2
    assert main(["clean", name, "--yes"]) == 2
    assert [runs.read(key).state for key in byol.keys] == ["done", "done"]
    assert main(["clean", "--retire", byol.evaluation_key, "--reason", "a test"]) == 0
    assert [runs.read(key).state for key in byol.keys] == ["done", "retired"]
    assert main(["clean", byol.encoder_key[:8], "--yes"]) == 0
    assert runs.keys() == [byol.evaluation_key]


def test_a_damaged_index_is_named_and_costs_no_result(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["run", *ASKED]) == 0
    Path("index/imagenet/table1a.json").write_text("{")
    TABLE.unlink()
    assert main(["run", *ASKED]) == 0
    assert "table1a.json" in capsys.readouterr().err
    assert "61.5" in TABLE.read_text()


@pytest.mark.usefixtures("difference")
def test_results_are_deleted_only_when_named(runs: RunsFolder) -> None:
    assert main(["clean", "--yes"]) == 0
    assert main(["clean", "1a", "--yes"]) == 2, "it could be the beginning of a key"
    assert len(runs.keys()) == 2


@pytest.mark.usefixtures("difference")
def test_an_export_holds_all_results(runs: RunsFolder) -> None:
    assert main(["export", "results"]) == 0
    assert ResultsFile(Path("results.json.gz")).keys() == runs.keys() != []


@pytest.fixture
def outdated_runs(runs: RunsFolder) -> dict[str, Record]:
    """Return finished runs, each in its first attempt, whose code had another LARS."""
    assert main(["run", *ASKED]) == 0
    for key, record in runs.read_all(runs.keys()).items():
        runs.record_file(key).unlink()
        (runs.run_folder(key) / "attempt-1").mkdir()
        runs.write(replace(record, code="0" * 16))
    write_json(
        Path("code", f"{'0' * 16}.json"), hash_files(PACKAGE_FOLDER, SHARED_FILES) | {"training/lars.py": "other"}
    )
    return runs.read_all(runs.keys())


@pytest.mark.usefixtures("outdated_runs")
def test_command_and_notes_name_the_changed_file_and_the_runs(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["report", *ASKED]) == 0
    assert mentions(capsys.readouterr().err, "training/lars.py", "table1a:byol")
    notes = (TABLE.parent / "supporting" / f"{TABLE.stem}.notes.md").read_text()
    (note,) = (line for line in notes.splitlines() if "training/lars.py" in line)
    assert "byol" in note


@pytest.mark.usefixtures("outdated_runs")
def test_a_change_outside_the_arithmetic_names_no_run(capsys: pytest.CaptureFixture[str]) -> None:
    write_json(
        Path("code", f"{'0' * 16}.json"),
        hash_files(PACKAGE_FOLDER, SHARED_FILES) | {"data/readers/places365.py": "other"},
    )
    assert main(["report", *ASKED]) == 0
    assert capsys.readouterr().err == ""


def test_redoing_says_its_cost_and_asks(
    outdated_runs: dict[str, Record], runs: RunsFolder, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main(["run", *ASKED, "--redo-changed"]) == 2
    assert mentions(capsys.readouterr().out, "table1a:byol", "A100")
    assert runs.read_all(runs.keys()) == outdated_runs


def test_retiring_can_be_undone_after_the_repetition_has_begun(
    outdated_runs: dict[str, Record], runs: RunsFolder, hold_run: Callable[[str], Attempt]
) -> None:
    (key,) = (key for key, record in outdated_runs.items() if record.kind == "pretrain")
    (runs.attempt_folder(key) / ENCODER_FILE).write_text("weights")
    assert main(["clean", "--retire", key, "--reason", "by mistake"]) == 0
    repetition = hold_run(key)
    restore = ["clean", "--restore", "table1a"]
    assert main(restore) == 2
    repetition.release()
    assert main(restore) == 0
    assert runs.read_all(runs.keys()) == outdated_runs
    assert (runs.attempt_folder(key) / ENCODER_FILE).read_text() == "weights"


def test_an_export_fails_if_the_storage_hides_a_run(
    outdated_runs: dict[str, Record], monkeypatch: pytest.MonkeyPatch
) -> None:
    read = RunsFolder.read
    failing = Mock(side_effect=OSError(errno.EIO, "Input/output error"))
    monkeypatch.setattr(
        RunsFolder, "read", lambda runs, key: failing() if key == min(outdated_runs) else read(runs, key)
    )
    assert main(["export", "results"]) == 2
    assert not Path("results.json.gz").exists()


def test_an_untrained_row_alone_does_not_replace_a_table() -> None:
    """Check a table in which one row is unaffected by the change of its recipe."""
    assert main(["run", "byol_r50_300ep", "--name", "mine"]) == 0
    table = Path("experiments/mine/mine.md")
    recipe = Path("experiments/recipes/byol_r50_300ep.yaml")
    before = table.read_text()
    recipe.write_text(recipe.read_text().replace("momentum: 0.9", "momentum: 0.8"))
    assert main(["report", "mine"]) == 0
    assert table.read_text() == before
