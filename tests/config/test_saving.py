"""Test how experiments are saved, and that saving never changes another experiment's results."""

from __future__ import annotations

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


def list_earlier(name: str) -> list[str]:
    return sorted(path.name for path in saved_file(name).parent.glob("earlier-*"))


def run_keys(sweep: str) -> set[str]:
    return set(expand_table(sweep, "laptop").runs())


@pytest.mark.parametrize(
    ("saved", "planned"),
    [
        (None, SWEEP),
        pytest.param(None, [*SEARCH, "--trials", "2"], marks=pytest.mark.soak),
        ([*SWEEP, "--method", "one/loss.py"], [*SWEEP, "--method", "other/loss.py"]),
        pytest.param([*SWEEP, f"{TAU}0.9"], [*SWEEP, f"{TAU}0.9,0.99"], marks=pytest.mark.soak),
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


def test_a_definition_is_backed_up_only_if_it_changes() -> None:
    declare([*SWEEP, "--method", "one/loss.py", "--name", "mine"])
    before = run_keys("mine")
    Path("one").rename("moved")
    declare([*SWEEP, "--method", "moved/loss.py", "--name", "mine"])
    assert list_earlier("mine") == []
    declare(["sweep", "mine", "--method", "other/loss.py"])
    assert list_earlier("mine") == ["earlier-1.yaml"]
    assert run_keys("mine") != before
    assert set(Study("mine").results()["cell"]) == {"loss", "untrained"}


@pytest.mark.parametrize(
    "options",
    [
        [f"{TAU}0.5,0.9,0.99"],
        pytest.param([f"{TAU}0.9,0.99", "--seeds", "2"], marks=pytest.mark.soak),
        pytest.param([f"{TAU}0.9,0.99", "--method", "simclr"], marks=pytest.mark.soak),
    ],
)
def test_more_values_extend_a_sweep_that_is_named(options: list[str]) -> None:
    declare([*SWEEP, f"{TAU}0.9,0.99"])
    (name,) = saved_names()
    before = run_keys(name)
    declare(["sweep", name, *options])
    assert saved_names() == [name]
    assert run_keys(name) > before


def test_a_search_does_not_take_the_name_of_a_sweep_over_the_same_setting() -> None:
    declare(["sweep", "byol_r50_300ep", "--grid", "optimizer.base_lr=0.1,1"])
    declare(["search", "byol_r50_300ep", "--over", "optimizer.base_lr=log:0.1:1", "--trials", "2"])
    sweep, search = saved_names()
    assert without_hashes(search) == f"{without_hashes(sweep)}-search"


def test_requesting_fewer_seeds_keeps_the_saved_seeds() -> None:
    declare([*SWEEP, "--seeds", "3"])
    for options in ([], ["--seeds", "1"]):
        declare(["run", "mine", *options])
    assert saved_names() == ["mine"]
    assert set(Study("mine", seeds=1).results()["seed"]) == {0}
    assert set(Study("mine").results()["seed"]) == {0, 1, 2}


def test_a_sweep_saved_during_planning_is_backed_up(monkeypatch: pytest.MonkeyPatch) -> None:
    theirs = "name: mine\nrecipe: simclr_r50_300ep\n"

    def save_theirs(*_: object, **_options: bool) -> None:
        saved_file("mine").parent.mkdir(parents=True, exist_ok=True)
        saved_file("mine").write_text(theirs)

    monkeypatch.setattr("harness.study.study.warn_of_plan", save_theirs)
    declare(SWEEP)
    assert saved_file("mine").with_name("earlier-1.yaml").read_text() == theirs


def test_a_copied_and_edited_folder_gets_its_own_tables() -> None:
    declare(SWEEP)
    shutil.copytree(saved_file("mine").parent, saved_file("copy").parent)
    saved_file("copy").write_text(f"{saved_file('mine').read_text()}evaluate: linear_imagenet\n")
    assert main(["report", "copy"]) == 0
    assert (saved_file("copy").parent / "laptop" / "copy.md").exists()
