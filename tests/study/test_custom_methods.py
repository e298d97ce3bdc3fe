"""Test `harness sweep --method`: which runs it needs after an edit, and which mistakes it reports."""

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from harness.cli import main
from harness.config.expansion.expand import expand_table
from harness.config.experiment.cells import UNTRAINED_CELL
from harness.config.experiment.labels import UNTRAINED_TITLE
from harness.config.experiment.naming import complete_name
from harness.config.experiment.reading import saved_names
from harness.specs.pretraining import PretrainSpec
from harness.specs.run_key import run_key
from harness.tracking.records import RunsFolder, read_spec, write_spec
from tests.support.messages import mentions
from tests.support.runs.custom_methods import EXAMPLE_METHODS
from tests.support.sweeps import declare
from tests.support.tiers import soak_except

SWEEP = ["sweep", "byol_r50_300ep", "--method", "mine.py"]


@pytest.fixture(autouse=True)
def _here(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Run each test in a folder that contains only the method mine.py, with its own HARNESS_HOME."""
    monkeypatch.setenv("HARNESS_HOME", str(tmp_path / "home"))
    monkeypatch.chdir(tmp_path)
    shutil.copy(EXAMPLE_METHODS["barlow_twins"], "mine.py")


def subjects(sweep: str) -> list[PretrainSpec]:
    """Return the pretraining runs of a sweep."""
    return [cell_seed.pretraining for cell_seed in expand_table(sweep, "laptop").cell_seeds if cell_seed.pretraining]


def test_an_edited_method_makes_new_runs(runs: RunsFolder) -> None:
    grid = ["--grid", "objective.settings.weight=0.005,1"]
    declare([*SWEEP, *grid])
    name = complete_name("byol_r50_300ep-mine-weight")
    before = subjects(name)
    assert [one.objective.settings["weight"] for one in before] == [0.005, 1.0]
    assert all(one.model.predictor is None and one.objective.target == "online" for one in before)
    key = write_spec(runs, before[0])
    original = Path("mine.py").read_bytes()
    with Path("mine.py").open("a") as file:
        file.write("\nEDITED = True\n")
    assert subjects(name) == before
    declare([*SWEEP, *grid])
    (edited,) = set(saved_names()) - {name}
    assert not {run_key(one) for one in subjects(edited)} & {run_key(one) for one in before}
    assert (runs.run_folder(key) / "method.py").read_bytes() == original
    assert read_spec(runs, key) == before[0]


def test_a_sweep_file_names_its_method_relative_to_itself(tmp_path: Path) -> None:
    """Check that a method in a YAML file is found from every folder, and gives the same runs as the command."""
    declare([*SWEEP, "--name", "overridden"])
    folder = tmp_path / "elsewhere"
    folder.mkdir()
    Path("mine.py").rename(folder / "mine.py")
    (folder / "mine.yaml").write_text("name: written\nrecipe: byol_r50_300ep\nmethods: [mine.py]\n")
    declare(["sweep", "elsewhere/mine.yaml"])
    assert subjects("written") == subjects("overridden")


@pytest.mark.parametrize(
    ("options", "names"),
    [
        (["--set", "objective.target=ema"], ["--set", "objective.target", "mine.py"]),
        (["--grid", "objective.settings.weigth=1"], ["--grid", "objective.settings.weigth", "weight"]),
        (["--grid", "objective.settings.weight=a"], ["--grid", "objective.settings.weight", "'a'"]),
        (["--grid", "objective.settings.weight=1,-1"], ["--grid", "objective.settings.weight", 0]),
        (["--method", "boyl"], ["--method", "boyl"]),
        (["--method", "other/mine.py"], ["--method", "'mine'"]),
        (["--method", "none.py"], ["none.py", "No such file or directory"]),
    ],
)
def test_a_wrong_method_or_setting_gives_one_sentence(
    options: list[str], names: list[object], capsys: pytest.CaptureFixture[str]
) -> None:
    Path("other").mkdir()
    shutil.copy(EXAMPLE_METHODS["vicreg"], "other/mine.py")
    assert main(["plan", *SWEEP[1:], *options]) == 2
    (line,) = capsys.readouterr().err.splitlines()
    assert mentions(line, *names)


def test_plans_do_not_import_torch() -> None:
    """Check that a sweep with a custom method is planned without torch, and thus without executing the method."""
    program = f"import sys; from harness.cli import main; main({['plan', *SWEEP[1:]]}); print('torch' in sys.modules)"
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=True)
    assert done.stdout.splitlines()[-1] == "False"


def test_methods_beside_each_other(capsys: pytest.CaptureFixture[str]) -> None:
    """Check that custom methods and recipes become rows of one table, with the runs that each has alone.

    The value of the method's own setting applies to no other row.
    """
    shutil.copy(EXAMPLE_METHODS["vicreg"], "vicreg.py")
    common = ["--set", "schedule.epochs=10"]
    weight = ["--set", "objective.settings.weight=0.01"]
    declare([*SWEEP, *common, *weight, "--method", "byol", "--method", "vicreg.py", "--name", "together"])
    declare([*SWEEP, *common, *weight, "--name", "a"])
    declare([*SWEEP[:3], "byol", *common, "--name", "b"])
    declare([*SWEEP[:3], "vicreg.py", *common, "--name", "c"])

    def evaluation_keys(name: str) -> dict[str, str]:
        cell_seeds = expand_table(name, "laptop").cell_seeds
        return {one.cell_id: one.evaluation_key for one in cell_seeds if one.cell_id != UNTRAINED_CELL}

    together = evaluation_keys("together")
    assert together == evaluation_keys("a") | evaluation_keys("b") | evaluation_keys("c")
    assert list(together) == ["mine", "byol", "vicreg"]
    assert main(["report", "together"]) == 0
    lines = capsys.readouterr().out.splitlines()
    rows = [line.split("|")[1].strip() for line in lines if line.startswith("| ")]
    assert rows[2:] == ["mine", "BYOL", "VICReg", UNTRAINED_TITLE]


@pytest.mark.parametrize("profile", soak_except(["laptop", "imagenet"], "laptop"))
def test_the_sweep_of_the_examples(profile: str) -> None:
    """Check that all examples get rows beside BYOL and SimCLR, and that BYOL's run is shared with Table 5b."""
    declare(["sweep", str(EXAMPLE_METHODS["vicreg"].with_name("all_methods.yaml")), "--profile", profile])
    cell_seeds = expand_table("all-methods", profile).cell_seeds
    rows = {m.cell_id: m.pretraining for m in cell_seeds if m.pretraining and m.seed == 0}
    assert list(rows)[:2] == ["byol", "simclr"]
    assert sorted(list(rows)[2:]) == sorted(path.stem for path in EXAMPLE_METHODS["vicreg"].parent.glob("*.py"))
    assert run_key(rows["byol"]) in expand_table("5b", profile, cell_id="byol").runs()
    for name in ("barlow_twins", "vicreg"):
        assert rows[name].objective.method.name == name
