"""Test that `harness run` runs only the selected cells and reports the whole table."""

import csv
import errno
import sys
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace

import pytest

from harness import Study
from harness.cli import main
from harness.config.expansion.expand import declared_cell_ids, expand_table
from harness.planning.plan import Plan
from harness.tracking.code_version import code_digest
from harness.tracking.records import Record, RunsFolder
from tests.support import copy_declarations
from tests.support.messages import mentions


@pytest.fixture(autouse=True)
def _here(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Run each test in its own checkout with its own HARNESS_HOME."""
    copy_declarations(tmp_path)
    monkeypatch.setenv("HARNESS_ROOT", str(tmp_path))
    monkeypatch.setenv("HARNESS_HOME", str(tmp_path))


@pytest.fixture
def sweeping(monkeypatch: pytest.MonkeyPatch) -> Callable[[Callable[[], None]], None]:
    """Return a function that makes sweeps call a given function instead of starting Ray."""

    def replace_by(act: Callable[[], None]) -> None:
        def execute_plan(*_: object, **__: object) -> SimpleNamespace:
            act()
            return SimpleNamespace(statuses={}, errors={})

        monkeypatch.setitem(sys.modules, "harness.launch.ray_tune.sweep", SimpleNamespace(execute_plan=execute_plan))

    return replace_by


@pytest.mark.usefixtures("without_mlflow")
@pytest.mark.parametrize("name", ["tune", "ray"])
def test_a_folder_to_which_ray_cannot_write_is_refused_before_ray_starts(
    name: str, tmp_path: Path, sweeping: Callable[[Callable[[], None]], None], capsys: pytest.CaptureFixture[str]
) -> None:
    (tmp_path / name).touch()  # unlike missing permissions, this also stops root
    sweeping(lambda: pytest.fail("a run was started"))
    assert main(["run", "5b", "--seeds", "1", "--cell", "byol"]) == 2
    assert mentions(capsys.readouterr().err, tmp_path / name)


@pytest.mark.usefixtures("without_mlflow")
def test_selected_cells_do_not_limit_the_report(
    write_record: Callable[..., Record],
    tmp_path: Path,
    sweeping: Callable[[Callable[[], None]], None],
    capsys: pytest.CaptureFixture[str],
) -> None:
    """Check that --cell limits which cells are run, while the written table still has all rows and all results."""
    for cell, top1 in (("byol", 90.0), ("simclr", 80.0)):
        (cell_seed,) = expand_table("5b", "laptop", seeds=1, cell_id=cell).cell_seeds
        write_record(cell_seed.encoder, "done")
        write_record(cell_seed.evaluation, "done", results={"linear_imagenet.top1": top1})
    sweeping(lambda: pytest.fail("a run was started"))
    assert main(["run", "5b", "--seeds", "1", "--cell", "byol"]) == 0
    lines = capsys.readouterr().out.splitlines()
    assert any(mentions(line, 2, "runs") for line in lines), "the number of finished runs"
    with (tmp_path / "tables" / "built" / "laptop-1seed" / "supporting" / "table5b.details.csv").open() as file:
        ours = {row["cell"]: row["ours"] for row in csv.DictReader(file) if "top1" in row["metric"]}
    assert {cell: number for cell, number in ours.items() if number} == {"byol": "90.0", "simclr": "80.0"}
    assert set(ours) >= set(declared_cell_ids("5b"))


@pytest.mark.usefixtures("without_mlflow")
def test_results_of_changed_code_are_named_and_repeated_on_request(
    write_record: Callable[..., Record],
    tmp_path: Path,
    sweeping: Callable[[Callable[[], None]], None],
    capsys: pytest.CaptureFixture[str],
) -> None:
    """Check that commands name results that were computed by older code, and that --redo-changed repeats their runs."""
    (cell_seed,) = expand_table("5b", "laptop", seeds=1, cell_id="byol").cell_seeds
    write_record(cell_seed.encoder, "done", code=code_digest(cell_seed.encoder))
    evaluation = write_record(cell_seed.evaluation, "done", results={"linear_imagenet.top1": 90.0}, code="0" * 16)
    asked = ["5b", "--seeds", "1", "--cell", "byol"]
    for command in ("plan", "status", "run"):
        assert main([command, *asked]) == 0
        assert mentions(capsys.readouterr().err, "linear", "table5b:byol", 0, "--redo-changed")
    sweeping(lambda: None)  # the test does not execute the runs that are to be repeated
    assert main(["run", *asked, "--redo-changed", "--yes"]) == 0
    assert any(mentions(line, "linear", "table5b:byol", 0) for line in capsys.readouterr().out.splitlines())
    runs = RunsFolder(tmp_path / "runs")
    keys = runs.keys()
    states = {}
    for key in keys:
        record = runs.read(key)
        if record:
            states[key] = record.state
    assert states == {cell_seed.encoder_key: "done", evaluation.key: "retired"}


@pytest.mark.usefixtures("without_mlflow")
def test_a_failed_run_that_another_job_has_finished_is_evaluated(
    write_record: Callable[..., Record], monkeypatch: pytest.MonkeyPatch
) -> None:
    """The other job may have ended already, because it has left the remaining runs to this job."""
    (cell_seed,) = expand_table("5b", "laptop", seeds=1, cell_id="byol").cell_seeds

    def execute_plan(plan: Plan, *_: object, **__: object) -> SimpleNamespace:
        if len(plan.missing) == 2:
            write_record(cell_seed.encoder, "done")  # by the other job
            statuses = {cell_seed.encoder_key: "failed", cell_seed.evaluation_key: "skipped"}
        else:
            write_record(cell_seed.evaluation, "done", results={"linear_imagenet.top1": 90.0})
            statuses = {cell_seed.evaluation_key: "done"}
        return SimpleNamespace(statuses=statuses, errors={})

    monkeypatch.setitem(sys.modules, "harness.launch.ray_tune.sweep", SimpleNamespace(execute_plan=execute_plan))
    study = Study("5b", seeds=1, cell="byol")
    study.run()
    assert [snapshot.status for snapshot in study.status()] == ["done", "done"]


def test_a_storage_error_after_the_sweep_does_not_prevent_the_report(
    write_record: Callable[..., Record],
    tmp_path: Path,
    sweeping: Callable[[Callable[[], None]], None],
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    """Check that the table is still written, with a message, if a record cannot be read after the sweep."""
    byol, simclr = (expand_table("5b", "laptop", seeds=1, cell_id=cell).cell_seeds[0] for cell in ("byol", "simclr"))
    write_record(simclr.encoder, "done")
    write_record(simclr.evaluation, "done", results={"linear_imagenet.top1": 80.0})
    read = Path.read_bytes

    def stale(path: Path) -> bytes:
        if path.parent.name == byol.evaluation_key:
            raise OSError(errno.ESTALE, "Stale file handle")
        return read(path)

    def act() -> None:
        write_record(byol.encoder, "done")
        write_record(byol.evaluation, "done", results={"linear_imagenet.top1": 90.0})
        monkeypatch.setattr(Path, "read_bytes", stale)

    sweeping(act)
    assert main(["run", "5b", "--seeds", "1", "--cell", "byol"]) == 1
    record = tmp_path / "runs" / byol.evaluation_key / "record.json"
    assert any(mentions(line, 1, 2, "Stale file handle", record) for line in capsys.readouterr().err.splitlines())
    with (tmp_path / "tables" / "built" / "laptop-1seed" / "supporting" / "table5b.details.csv").open() as file:
        assert {row["cell"]: row["ours"] for row in csv.DictReader(file) if "top1" in row["metric"]}["simclr"] == "80.0"


@pytest.mark.usefixtures("without_mlflow")
def test_a_note_of_many_runs_is_printed_once(
    sweeping: Callable[[Callable[[], None]], None],
    write_record: Callable[..., object],
    capsys: pytest.CaptureFixture[str],
) -> None:
    """Check that a missing scratch folder, which every run notes, gives one line after the sweep."""

    def finish() -> None:
        for spec in expand_table("5b", "laptop", seeds=2, cell_id="byol").runs().values():
            write_record(spec, "done", notes=("no scratch",))

    sweeping(finish)
    main(["run", "5b", "--seeds", "2", "--cell", "byol"])
    (line,) = (line for line in capsys.readouterr().err.splitlines() if "no scratch" in line)
    assert line.count("table5b:byol") == 3, "only three of the four runs are named"


@pytest.mark.parametrize(("finished_before", "printed"), [(0, 2), (1, 1)])
@pytest.mark.usefixtures("without_mlflow")
def test_a_table_is_printed_midway_only_when_it_gets_its_first_seed(
    write_record: Callable[..., Record],
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
    finished_before: int,
    printed: int,
) -> None:
    def finish_seed(seed: int) -> None:
        for cell_seed in expand_table("5b", "laptop", seeds=3).cell_seeds:
            if cell_seed.seed == seed:
                if cell_seed.pretraining:
                    write_record(cell_seed.encoder, "done", results={"pretrain.spread": 0.9})
                write_record(cell_seed.evaluation, "done", results={"linear_imagenet.top1": 90.0})

    def execute_plan(*_: object, on_result: Callable[[], None], **__: object) -> SimpleNamespace:
        for seed in range(finished_before, 3):
            finish_seed(seed)
            on_result()
        return SimpleNamespace(statuses={}, errors={})

    for seed in range(finished_before):
        finish_seed(seed)
    monkeypatch.setitem(sys.modules, "harness.launch.ray_tune.sweep", SimpleNamespace(execute_plan=execute_plan))
    assert main(["run", "5b", "--seeds", "3"]) == 0
    assert capsys.readouterr().out.count("**Table 5b.**") == printed


@pytest.mark.usefixtures("without_mlflow")
@pytest.mark.parametrize("options", [[], ["--cell", "byol"]])
def test_warnings_appear_once_and_only_for_the_selected_cells(
    write_record: Callable[..., Record],
    tmp_path: Path,
    sweeping: Callable[[Callable[[], None]], None],
    capsys: pytest.CaptureFixture[str],
    options: list[str],
) -> None:
    for cell in ("byol", "pred_ema_beta1"):
        (cell_seed,) = expand_table("5b", "laptop", seeds=1, cell_id=cell).cell_seeds
        write_record(cell_seed.encoder, "done", code="0" * 16)
        results = {cell_seed.test_metric: 90.0}
        write_record(cell_seed.evaluation, "done", code="0" * 16, results=results, flags={"grid_edge": True})
    sweeping(lambda: None)
    main(["run", "5b", "--seeds", "2", *options])
    printed = "".join(capsys.readouterr())
    assert printed.count("--redo-changed") == 1
    assert ("BYOL + negatives" in printed) == ("pred_ema_beta1" in printed) == (not options)
    assert "BYOL + negatives" in (tmp_path / "tables" / "built" / "laptop-2seeds" / "table5b.tex").read_text()
