"""`harness clean NAME` deletes the folder of that experiment, and no run."""

import re

import pytest

from tests.support.messages import mentions
from tests.support.stress.workspace import Workspace

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("drawn_figures")]
SMALL = "run byol --grid lr=0.2,0.8 --name small"
LARGE = "run byol --grid lr=0.1,0.2,0.4 --name large"


def read_keys(workspace: Workspace, name: str, column: str) -> set[str]:
    return set(workspace.show(name).frame.query("cell != 'untrained'")[column])


def list_runs(workspace: Workspace) -> set[str]:
    return {path.parents[1].name for path in workspace.home.glob("runs/*/attempt-*/record.json")}


def test_a_name_deletes_the_listed_files_and_suggests_only_the_runs_of_no_other_experiment(
    workspace: Workspace,
) -> None:
    workspace.do(SMALL)
    workspace.do(LARGE)
    columns = ("encoder_key", "evaluation_key")
    own = {key for one in columns for key in read_keys(workspace, "small", one) - read_keys(workspace, "large", one)}
    runs = list_runs(workspace)
    before = workspace.show("large").numbers
    (workspace.home / "experiments/small/notes.txt").write_text("mine")
    assert mentions(workspace.do("clean small").output, "notes.txt", "small.md", "experiment.yaml")
    assert (workspace.home / "experiments/small/notes.txt").exists(), "nobody has confirmed"

    (command,) = re.findall(r"harness (clean .*)", workspace.do("rm small --yes").output)
    assert list_runs(workspace) == runs
    assert not list(workspace.home.rglob("small*"))
    assert mentions(workspace.do("clean small --yes", code=2).warnings, "small")
    workspace.do(f"{command} --yes")
    assert runs - list_runs(workspace) == own
    assert workspace.show("large").numbers == before


@pytest.mark.parametrize(
    "arguments",
    ["--retire small --reason wrong", "small:byol-base_lr0.2 --yes", "table5b --yes", "--snapshots small --yes"],
)
def test_only_a_key_names_a_run(workspace: Workspace, arguments: str) -> None:
    workspace.do(f"{SMALL} --cell *0.2")
    before = workspace.show("small").numbers
    assert mentions(workspace.do(f"clean {arguments}", code=2).warnings, "key")
    assert workspace.show("small").numbers == before


def test_a_run_that_another_experiment_evaluates_is_not_suggested(workspace: Workspace) -> None:
    workspace.do("run byol --snapshot-every 20 --name mine")
    (key,) = read_keys(workspace, "mine", "encoder_key")
    workspace.do("evaluate mine --evaluate knn --name later")
    assert key not in workspace.do("clean mine --yes").output
    assert workspace.show("later").numbers


@pytest.mark.parametrize("theirs", [SMALL, LARGE], ids=["the same name", "another name"])
def test_the_runs_of_another_folder_of_experiments_are_not_suggested(
    workspace: Workspace, theirs: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    with monkeypatch.context() as patch:
        patch.setenv("HARNESS_EXPERIMENTS", str(workspace.home / "theirs"))
        workspace.do(theirs)
    their_runs = list_runs(workspace)
    for _ in range(2):  # the first round must not make the results directory forget them
        workspace.do(SMALL)
        output = workspace.do("clean small --yes").output
        suggested = " ".join(re.findall(r"harness clean (.*)", output)).split()
        assert their_runs.isdisjoint(suggested)


def test_cleaning_a_search_removes_its_final_table(workspace: Workspace) -> None:
    workspace.do("run byol --over lr=0.1,0.2 --name tuned --seeds 1")
    workspace.do("clean tuned --yes")
    assert not list(workspace.home.rglob("tuned*"))


def test_deleting_snapshots_names_the_experiments_that_use_them(workspace: Workspace) -> None:
    workspace.do("run byol --snapshot-every 20 --name first")
    workspace.do("run byol --grid lr=0.2,0.3 --snapshot-every 20 --name second")
    workspace.do("run byol --set lr=0.8 --name third")
    workspace.do("evaluate first@20 --name later")
    (key,) = read_keys(workspace, "first", "encoder_key")
    folders = set(workspace.home.glob("runs/*/*/snapshots"))

    asked = workspace.do("clean --snapshots").output
    assert mentions(asked, "first", "second")
    assert not mentions(asked, "third")
    assert not mentions(asked, "later"), "it has its own copy"
    assert set(workspace.home.glob("runs/*/*/snapshots")) == folders

    workspace.do(f"clean --snapshots {key} --yes")
    (deleted,) = folders - set(workspace.home.glob("runs/*/*/snapshots"))
    assert key in deleted.parts


@pytest.mark.parametrize("options", ["--grid lr=0.2,0.8", "--over lr=0.1,0.2 --seeds 1"])
def test_the_runs_of_a_table_that_was_only_reported_are_not_suggested(workspace: Workspace, options: str) -> None:
    workspace.do(f"run byol {options} --name first")
    workspace.do("report first --name final --replace")
    runs = list_runs(workspace)
    assert runs.isdisjoint(workspace.do("clean first --yes").output.split())
    assert runs <= set(workspace.do("clean final --yes").output.split())


def test_no_run_is_suggested_while_another_experiment_cannot_be_read(workspace: Workspace) -> None:
    workspace.do(SMALL)
    workspace.do("report small --name final --replace")
    (workspace.home / "experiments/final/experiment.yaml").write_text("seeds: {")
    printed = workspace.do("clean small --yes").output
    assert list_runs(workspace).isdisjoint(printed.split())
    assert mentions(printed, "final")
    workspace.do("clean final --yes")
