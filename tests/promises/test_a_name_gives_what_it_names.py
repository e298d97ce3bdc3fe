"""A target, a cell, a label or a method means one thing, and a command says if it could have meant another."""

import shutil
from pathlib import Path

import pandas as pd
import pytest

from tests.support.messages import mentions
from tests.support.stress.workspace import IMAGES, METHOD, Workspace, write_version

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("without_ray", "drawn_figures")]
SWEEP = "run byol simclr --grid lr=0.2,0.4 --name mine"


@pytest.mark.parametrize("option", ["--grid lr=0.2,0.4", "--over lr=0.2,0.4 --seeds 1"])
def test_the_final_table_has_only_the_winners(workspace: Workspace, option: str) -> None:
    workspace.do(f"run byol simclr {option} --name mine")
    name = "mine.best"
    table = pd.read_csv(workspace.home / "experiments/mine/supporting/mine.best.details.csv")
    frame = workspace.show(name).frame
    assert set(frame["experiment"]) == {name}
    assert set(frame["cell"]) == set(table["cell"])
    assert "mine.{" not in workspace.do(f"report {name}").output


def test_results_have_only_the_selected_cells_and_hide_the_same_test_scores(workspace: Workspace) -> None:
    workspace.do(f"{SWEEP} --baseline simclr")
    whole = workspace.show("mine").frame
    for cell in ("byol-base_lr0.2", "byol-base_lr0.4"):
        expected = whole[whole["cell"] == cell].reset_index(drop=True)
        pd.testing.assert_frame_equal(workspace.show("mine", cell=cell).frame, expected)


def test_results_mention_further_seeds(workspace: Workspace) -> None:
    workspace.do("run byol --name one")
    assert not workspace.show("one").further_seeds
    workspace.do("run byol --name two --seeds 2")
    assert "--seeds 2" in workspace.show("one").further_seeds


@pytest.mark.parametrize(("option", "reason"), [("--test all", "--test"), ("--cell byol*", "harness run mine")])
def test_a_missing_final_table_is_explained(workspace: Workspace, option: str, reason: str) -> None:
    workspace.do(f"{SWEEP} {option}")
    assert reason in workspace.do("report mine.best", code=2).warnings


def test_a_label_renames_either_a_method_or_a_preset(workspace: Workspace) -> None:
    answer = workspace.do("run byol simclr --grid augmentations=byol,crop_only --name mine --label byol=Ours")
    assert "augmentations:byol" in answer.warnings
    assert "Ours" not in set(pd.read_csv(workspace.home / "experiments/mine/mine.csv")["augmentations"])
    workspace.do("report mine --label augmentations:byol=Full --replace")
    table = pd.read_csv(workspace.home / "experiments/mine/mine.csv")
    assert {"Ours", "SimCLR"} <= set(table["method"])
    assert set(table["augmentations"].dropna()) == {"Full", "crop only"}


def test_a_file_with_the_name_of_an_example_is_mentioned(workspace: Workspace) -> None:
    assert "barlow_twins.py" not in workspace.do("plan barlow_twins").warnings
    shutil.copy(METHOD, "barlow_twins.py")
    assert workspace.do("plan barlow_twins").warnings.count("barlow_twins.py") == 1
    assert "barlow_twins.py" not in workspace.do("plan barlow_twins.py").warnings


def test_a_moved_project_still_warns_of_edited_files(workspace: Workspace, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(workspace.root)
    for file in (METHOD, IMAGES):
        write_version(file, 0)
    workspace.do(f"run {METHOD} --data {IMAGES} --set batch_size=32 --name mine")
    workspace.root = workspace.root.rename(workspace.root.with_name("moved"))
    workspace.home = workspace.root / "home"
    assert not workspace.show("mine").warnings
    write_version(METHOD, 1)
    write_version(IMAGES, 1)
    assert mentions(workspace.show("mine").warnings.replace("/", " "), METHOD, Path(IMAGES).name)
