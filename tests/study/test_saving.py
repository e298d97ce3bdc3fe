"""Test what is saved of an experiment, and that this never changes the results of another."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from harness.cli import main
from harness.config.expand import expand_table
from harness.config.experiment import saved_names
from harness.core.errors import ConfigError
from harness.study.study import Study
from tests.support import GOLDEN_FOLDER
from tests.support.foreign_encoders import write_python_encoder
from tests.support.runs.custom_methods import EXAMPLE_METHODS
from tests.support.sweeps import declare, saved_file

SWEEP = ["sweep", "mine.yaml"]
RELEASED = str(GOLDEN_FOLDER / "checkpoints" / "byol_tiny_checkpoint.pkl")
SEARCH = ["search", "byol_r50_300ep", "--name", "mine", "--over", "optimizer.base_lr=log:0.1:1"]
TAU = "--grid=objective.tau_base="


@pytest.fixture(autouse=True)
def _here(own_checkout: Path, without_ray: None, monkeypatch: pytest.MonkeyPatch) -> None:
    """Run each test in a checkout that contains mine.yaml and two different methods, one/loss.py and other/loss.py."""
    monkeypatch.chdir(own_checkout)
    Path("mine.yaml").write_text("recipe: byol_r50_300ep\n")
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
        ([*SEARCH, "--trials", "2"], ["search", "mine", "--trials", "3"]),
        (["evaluate", RELEASED], ["run", "--encoder", RELEASED, "--seeds", "2"]),
    ],
)
def test_a_plan_writes_nothing(
    saved: list[str] | None,
    planned: list[str],
    own_checkout: Path,
    capsys: pytest.CaptureFixture[str],
) -> None:
    """Check that a plan lists runs, and leaves every file and folder of the checkout and the home as it was."""
    if saved:
        declare(saved)
    before = read_tree(own_checkout)
    assert main(["plan", *planned[1:]]) == 0
    assert read_tree(own_checkout) == before
    assert " missing " in capsys.readouterr().out


def test_a_sweep_that_cannot_be_planned_is_not_saved(capsys: pytest.CaptureFixture[str]) -> None:
    """Check a sweep whose settings are valid, but whose images are smaller than the encoder's first convolution."""
    file = write_python_encoder(Path("theirs.py"))
    assert main(["evaluate", str(file), "--name", "mine", "--set", "evaluate.data.image_size=2"]) == 2
    assert "cannot be computed for images of 2 px" in capsys.readouterr().err
    assert not saved_file("mine").parent.exists()


def test_methods_are_told_apart_by_content(capsys: pytest.CaptureFixture[str]) -> None:
    """Check that another method with the same file name gets its own sweep, and the same method elsewhere does not."""
    declare([*SWEEP, "--method", "one/loss.py"])
    before = run_keys("mine")
    declare([*SWEEP, "--method", "other/loss.py"])
    assert run_keys("mine") == before != run_keys("mine-2")
    Path("one").rename("moved")
    declare([*SWEEP, "--method", "moved/loss.py"])
    assert last_opening(capsys) == "this continues the experiment 'mine'"


def test_a_method_beside_the_declaration_stays_readable() -> None:
    """Check that a sweep whose copy of the method lies directly in its folder is extended, and keeps its runs."""
    saved_file("mine").parent.mkdir(parents=True)
    shutil.copy("one/loss.py", saved_file("mine").parent)
    saved_file("mine").write_text("name: mine\nrecipe: byol_r50_300ep\nmethods: [byol, loss.py]\n")
    before = run_keys("mine")
    declare([*SWEEP, "--method", "one/loss.py", "--seeds", "2"])
    assert run_keys("mine") > before


@pytest.mark.parametrize(
    "options",
    [
        [f"{TAU}0.5,0.9,0.99"],
        [f"{TAU}0.9,0.99", "--seeds", "2"],
        [f"{TAU}0.9,0.99", "--method", "simclr"],
    ],
)
def test_more_values_extend_a_sweep(options: list[str], capsys: pytest.CaptureFixture[str]) -> None:
    """Check that a repeated command with a further value, seed or row adds runs to the same sweep, and says so."""
    declare([*SWEEP, f"{TAU}0.9,0.99"])
    before = run_keys("mine-tau_base")
    declare([*SWEEP, *options])
    assert last_opening(capsys) == "this extends the experiment 'mine-tau_base'"
    assert saved_names() == ["mine-tau_base"]
    assert run_keys("mine-tau_base") > before


@pytest.mark.parametrize(
    ("options", "difference"),
    [
        ([f"{TAU}0.5,0.9", "--seeds", "2"], "grid"),
        ([f"{TAU}0.9,0.99", "--first-seed", "5"], "seeds"),
        ([f"{TAU}0.9,0.99", "--seeds", "2", "--paper-scale"], "values"),
    ],
)
def test_other_values_start_a_new_sweep(
    options: list[str], difference: str, capsys: pytest.CaptureFixture[str]
) -> None:
    """Check that a command which would take a result out of a table gets its own sweep, and finds it again."""
    declare([*SWEEP, f"{TAU}0.9,0.99", "--seeds", "2"])
    before = read_tree(saved_file("mine-tau_base").parent)
    declare([*SWEEP, *options])
    reason = f"'mine-tau_base' differs in {difference} and stays as it is"
    assert last_opening(capsys) == f"this starts the new experiment 'mine-tau_base-2', because {reason}"
    declare([*SWEEP, *options])
    assert last_opening(capsys) == "this continues the experiment 'mine-tau_base-2'"
    assert read_tree(saved_file("mine-tau_base").parent) == before


def test_another_fixed_value_gets_another_name() -> None:
    """Check that `--set` leaves a saved experiment as it is, and that it is refused under this experiment's name."""
    declare(SWEEP)
    before = read_tree(saved_file("mine").parent)
    declare([*SWEEP, "--set", "schedule.epochs=10"])
    with pytest.raises(ConfigError, match="--name: the experiment 'mine' differs in set"):
        Study("mine", set={"schedule.epochs": 10}, name="mine")
    assert saved_names() == ["mine", "mine-epochs10"]
    assert read_tree(saved_file("mine").parent) == before


def test_fewer_seeds_take_none_away() -> None:
    declare([*SWEEP, "--seeds", "3"])
    for options in ([], ["--seeds", "1"]):
        declare([*SWEEP, *options])
    assert saved_names() == ["mine"]
    assert set(Study("mine", seeds=1).results()["seed"]) == {0}
    assert set(Study("mine").results()["seed"]) == {0, 1, 2}


def test_a_sweep_saved_during_the_plan_is_kept(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """Check that of two commands that begin at the same time with the same name, the slower one replaces nothing."""
    theirs = "name: mine\nrecipe: simclr_r50_300ep\n"

    def save_theirs(*_: object) -> None:
        saved_file("mine").parent.mkdir(parents=True, exist_ok=True)
        saved_file("mine").write_text(theirs)

    monkeypatch.setattr("harness.study.study.check_custom_methods", save_theirs)
    assert main(SWEEP) == 2
    assert "another command has just saved the experiment 'mine'" in capsys.readouterr().err
    assert saved_file("mine").read_text() == theirs
