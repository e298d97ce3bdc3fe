"""Test how experiments are saved, and that saving never changes another experiment's results."""

import shutil
from pathlib import Path

import pytest

from harness.cli import main
from harness.config.expansion.expand import expand_table
from harness.config.experiment.reading import saved_names
from harness.study.study import Study
from tests.support import GOLDEN_FOLDER
from tests.support.foreign_encoders import write_python_encoder
from tests.support.messages import mentions
from tests.support.runs.custom_methods import EXAMPLE_METHODS
from tests.support.sweeps import declare, saved_file, without_hashes

pytestmark = pytest.mark.slow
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


@pytest.mark.parametrize(
    ("saved", "planned"),
    [
        (None, SWEEP),
        pytest.param(None, [*SEARCH, "--trials", "2"], marks=pytest.mark.soak),
        ([*SWEEP, "--method", "one/loss.py"], [*SWEEP, "--method", "other/loss.py"]),
        pytest.param([*SWEEP, f"{TAU}0.9"], [*SWEEP, f"{TAU}0.9,0.99"], marks=pytest.mark.soak),
        ([*SEARCH, "--trials", "2"], ["search", "mine", "--trials", "3", "--replace"]),
        (["evaluate", RELEASED], ["run", "--encoder", RELEASED, "--seeds", "2"]),
    ],
)
def test_a_plan_writes_nothing(
    saved: list[str] | None,
    planned: list[str],
    own_checkout: Path,
    capsys: pytest.CaptureFixture[str],
) -> None:
    """Check that `plan` lists runs without modifying the checkout or the results directory."""
    if saved:
        declare(saved)
    before = read_tree(own_checkout)
    assert main(["plan", *planned[1:], "--runs"]) == 0
    assert read_tree(own_checkout) == before
    assert " missing " in capsys.readouterr().out


def test_a_sweep_that_cannot_be_planned_is_not_saved(capsys: pytest.CaptureFixture[str]) -> None:
    """Check a sweep whose settings are valid, but whose images are smaller than the encoder's first convolution."""
    file = write_python_encoder(Path("theirs.py"))
    assert main(["evaluate", str(file), "--name", "mine", "--set", "evaluate.data.image_size=2"]) == 2
    assert mentions(capsys.readouterr().err, 2, "--set evaluate.data.image_size", "Kernel size")
    assert not saved_file("mine").parent.exists()


def test_a_moved_file_is_the_same_experiment_and_another_file_is_not() -> None:
    declare([*SWEEP, "--method", "one/loss.py", "--name", "mine"])
    before = run_keys("mine")
    Path("one").rename("moved")
    declare([*SWEEP, "--method", "moved/loss.py", "--name", "mine"])
    assert main(["sweep", "mine", "--method", "other/loss.py"]) == 2
    declare(["sweep", "mine", "--method", "other/loss.py", "--replace"])
    (former,) = set(saved_names()) - {"mine"}
    assert run_keys(former) == before != run_keys("mine")
    assert set(Study("mine").results()["cell"]) == {"loss", "untrained"}


@pytest.mark.parametrize(
    "options",
    [
        [f"{TAU}0.5,0.9,0.99"],
        pytest.param([f"{TAU}0.9,0.99", "--seeds", "2"], marks=pytest.mark.soak),
        pytest.param([f"{TAU}0.9,0.99", "--method", "simclr"], marks=pytest.mark.soak),
    ],
)
def test_an_extended_sweep_is_a_new_experiment_that_shares_the_runs(options: list[str]) -> None:
    declare([*SWEEP, f"{TAU}0.9,0.99"])
    (name,) = saved_names()
    before = run_keys(name)
    declare(["sweep", name, *options])
    (extended,) = set(saved_names()) - {name}
    assert run_keys(extended) > run_keys(name) == before


def test_a_search_does_not_take_the_name_of_a_sweep_over_the_same_setting() -> None:
    declare(["sweep", "byol_r50_300ep", "--grid", "optimizer.base_lr=0.1,1"])
    declare(["search", "byol_r50_300ep", "--over", "optimizer.base_lr=log:0.1:1", "--trials", "2"])
    sweep, search = saved_names()
    assert without_hashes(search) == f"{without_hashes(sweep)}-search"


def test_a_sweep_saved_during_planning_is_not_overwritten(monkeypatch: pytest.MonkeyPatch) -> None:
    theirs = "recipe: simclr_r50_300ep\n"

    def save_theirs(*_: object, **_options: bool) -> None:
        saved_file("mine").parent.mkdir(parents=True, exist_ok=True)
        saved_file("mine").write_text(theirs)

    monkeypatch.setattr("harness.study.stages.warn_of_plan", save_theirs)
    assert main([*SWEEP, "--name", "mine"]) == 2
    assert saved_file("mine").read_text() == theirs


def test_a_method_that_is_edited_during_planning_is_not_saved_for_other_runs(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("harness.study.stages.check_custom_methods", lambda *_: shutil.copy("other/loss.py", "one"))
    assert main(["sweep", "one/loss.py"]) == 2
    assert saved_names() == []


def test_a_copied_and_edited_folder_is_another_experiment() -> None:
    declare([*SWEEP, "--name", "mine"])
    shutil.copytree(saved_file("mine").parent, saved_file("copy").parent)
    saved_file("copy").write_text(saved_file("mine").read_text().replace("linear_imagenet", "knn"))
    assert Study("copy").experiments[0].name == "copy"
    assert run_keys("copy") != run_keys("mine")
