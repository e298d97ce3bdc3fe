"""Test what a command that declares a sweep writes, and that it never changes the results of another sweep."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from harness.cli import main
from harness.commands import encoders
from harness.config.expand import expand_table
from harness.config.sweep_file import sweep_file_path, sweep_folder, sweep_names
from tests.support import GOLDEN_FOLDER
from tests.support.foreign_encoders import write_python_encoder
from tests.support.runs.own_methods import EXAMPLE_METHODS
from tests.support.sweeps import declare

SWEEP = ["sweep", "byol_r50_300ep", "--name", "mine"]
RELEASED = str(GOLDEN_FOLDER / "checkpoints" / "byol_tiny_checkpoint.pkl")
SEARCH = ["search", "byol_r50_300ep", "--name", "mine", "--over", "optimizer.base_lr=log:0.1:1"]
TAU = "--grid=objective.tau_base="


@pytest.fixture(autouse=True)
def _here(own_checkout: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Run each test in a checkout that contains two different methods, one/loss.py and other/loss.py."""
    monkeypatch.chdir(own_checkout)
    for folder, method in (("one", "barlow_twins"), ("other", "vicreg")):
        Path(folder).mkdir()
        shutil.copy(EXAMPLE_METHODS[method], Path(folder, "loss.py"))


def read_tree(folder: Path) -> dict[Path, bytes | None]:
    """Return every file below a folder with its content, and every folder."""
    return {path: path.read_bytes() if path.is_file() else None for path in folder.rglob("*")}


def run_keys(sweep: str) -> set[str]:
    return set(expand_table(sweep, "laptop").runs())


def last_opening(capsys: pytest.CaptureFixture[str]) -> str:
    """Return the last line that says whether a sweep is started, extended or continued."""
    return [line for line in capsys.readouterr().out.splitlines() if line.startswith("this ")][-1]


@pytest.mark.parametrize(
    ("saved", "planned"),
    [
        (None, SWEEP),
        (None, [*SEARCH, "--trials", "2"]),
        ([*SWEEP, "--method", "one/loss.py"], [*SWEEP, "--method", "other/loss.py"]),
        ([*SWEEP, f"{TAU}0.9"], [*SWEEP, f"{TAU}0.9,0.99"]),
        ([*SEARCH, "--trials", "2"], ["search", "mine", "--trials", "3", "--budget-hours", "9"]),
        (["evaluate", RELEASED], ["evaluate", RELEASED, "--seeds", "2"]),
    ],
)
def test_a_plan_writes_nothing(
    saved: list[str] | None,
    planned: list[str],
    own_checkout: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    """Check that --plan lists runs, and leaves every file and folder of the checkout and the home as it was."""
    monkeypatch.setattr(encoders, "run_with_memory_limit", lambda work, *arguments, **_: work(*arguments))
    if saved:
        declare(saved)
    before = read_tree(own_checkout)
    assert main([*planned, "--plan"]) == 0
    assert read_tree(own_checkout) == before
    assert " missing " in capsys.readouterr().out


def test_a_sweep_that_cannot_be_planned_is_not_saved(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """Check a sweep whose settings are valid, but whose images are smaller than the encoder's first convolution."""
    monkeypatch.setattr(encoders, "run_with_memory_limit", lambda work, *arguments, **_: work(*arguments))
    file = write_python_encoder(Path("theirs.py"))
    assert main(["evaluate", str(file), "--name", "mine", "--set", "evaluate.data.image_size=2"]) == 2
    assert "cannot be computed for images of 2 px" in capsys.readouterr().err
    assert not sweep_folder("mine").exists()


@pytest.mark.parametrize("option", ["--method", "--beside"])
def test_methods_are_told_apart_by_content(option: str, capsys: pytest.CaptureFixture[str]) -> None:
    """Check that another method with the same file name gets its own sweep, and the same method elsewhere does not."""
    declare([*SWEEP, option, "one/loss.py"])
    before = run_keys("mine")
    declare([*SWEEP, option, "other/loss.py"])
    assert run_keys("mine") == before != run_keys("mine-2")
    Path("one").rename("moved")
    declare([*SWEEP, option, "moved/loss.py"])
    assert last_opening(capsys) == "this continues the sweep 'mine'"


def test_a_method_beside_the_declaration_stays_readable() -> None:
    """Check that a sweep whose copy of the method lies directly in its folder is extended, and keeps its runs."""
    sweep_folder("mine").mkdir(parents=True)
    shutil.copy("one/loss.py", sweep_folder("mine"))
    sweep_file_path("mine").write_text("sweep: mine\nrecipe: byol_r50_300ep\nmethod: loss.py\n")
    before = run_keys("mine")
    declare([*SWEEP, "--method", "one/loss.py", "--seeds", "2"])
    assert run_keys("mine") > before


@pytest.mark.parametrize(
    "options",
    [
        [f"{TAU}0.5,0.9,0.99"],
        [f"{TAU}0.9,0.99", "--seeds", "2"],
        [f"{TAU}0.9,0.99", "--beside", "simclr_r50_300ep"],
    ],
)
def test_more_values_extend_a_sweep(options: list[str], capsys: pytest.CaptureFixture[str]) -> None:
    """Check that a repeated command with a further value, seed or row adds runs to the same sweep, and says so."""
    declare([*SWEEP, f"{TAU}0.9,0.99"])
    before = run_keys("mine")
    declare([*SWEEP, *options])
    assert last_opening(capsys) == "this extends the sweep 'mine'"
    assert sweep_names() == ["mine"]
    assert run_keys("mine") > before


@pytest.mark.parametrize(
    ("options", "difference"),
    [
        ([f"{TAU}0.5,0.9", "--seeds", "2"], "--grid"),
        ([f"{TAU}0.9,0.99"], "--seeds"),
        ([f"{TAU}0.9,0.99", "--seeds", "2", "--set", "schedule.epochs=10"], "--set"),
    ],
)
def test_other_values_start_a_new_sweep(
    options: list[str], difference: str, capsys: pytest.CaptureFixture[str]
) -> None:
    """Check that a command which would take a result out of a table gets its own sweep, and finds it again."""
    declare([*SWEEP, f"{TAU}0.9,0.99", "--seeds", "2"])
    before = read_tree(sweep_folder("mine"))
    declare([*SWEEP, *options])
    reason = f"'mine' differs in {difference} and stays as it is"
    assert last_opening(capsys) == f"this starts the new sweep 'mine-2', because {reason}"
    declare([*SWEEP, *options])
    assert last_opening(capsys) == "this continues the sweep 'mine-2'"
    assert read_tree(sweep_folder("mine")) == before


def test_a_sweep_saved_during_the_plan_is_kept(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """Check that of two commands that begin at the same time with the same name, the slower one replaces nothing."""
    theirs = "sweep: mine\nrecipe: simclr_r50_300ep\n"

    def save_theirs(*_: object) -> None:
        sweep_folder("mine").mkdir(parents=True, exist_ok=True)
        sweep_file_path("mine").write_text(theirs)

    monkeypatch.setattr("harness.commands.plan.warn_of_changed_code", save_theirs)
    monkeypatch.setattr("harness.commands.sweep.run", lambda *_: 0)
    assert main(SWEEP) == 2
    assert "another command has just saved the sweep 'mine'" in capsys.readouterr().err
    assert sweep_file_path("mine").read_text() == theirs
