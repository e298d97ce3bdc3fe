"""`harness clean NAME` removes that experiment, and harms no other."""

from __future__ import annotations

import os
import shutil
from pathlib import Path
from unittest import mock

import pytest

from tests.support.messages import mentions
from tests.support.programs.slurm import FakeSlurm
from tests.support.stress.workspace import METHOD, Workspace

pytestmark = pytest.mark.slow
SMALL = "run byol --grid lr=0.2,0.8 --name small"
LARGE = "run byol --grid lr=0.1,0.2,0.4 --name large"


def list_experiments(workspace: Workspace) -> list[str]:
    return sorted(path.parent.name for path in workspace.home.glob("experiments/*/experiment.yaml"))


def read_keys(workspace: Workspace, name: str, column: str) -> set[str]:
    return set(workspace.show(name).frame.query("cell != 'untrained'")[column])


def list_runs(workspace: Workspace) -> set[str]:
    return {path.parents[1].name for path in workspace.home.glob("runs/*/attempt-*/record.json")}


def test_only_what_no_other_experiment_uses_is_removed(workspace: Workspace) -> None:
    workspace.do(SMALL)
    workspace.do(LARGE)
    (unused,) = read_keys(workspace, "small", "encoder_key") - read_keys(workspace, "large", "encoder_key")
    own = read_keys(workspace, "small", "evaluation_key") - read_keys(workspace, "large", "evaluation_key")
    runs = list_runs(workspace)
    before = workspace.show("large").numbers
    assert mentions(workspace.do("rm small --yes").output, f"`harness clean {unused}`", "large")
    assert runs - list_runs(workspace) == own
    assert workspace.show("large").numbers == before
    assert [path.name for path in workspace.home.glob("experiments/[!.]*/")] == ["large"]
    assert mentions(workspace.do("clean small --yes", code=2).warnings, "small")


@pytest.mark.parametrize("command", ["clean --retire small --reason wrong", "clean small:byol-base_lr0.2 --yes"])
def test_retiring_and_naming_a_cell_spare_shared_evaluations(workspace: Workspace, command: str) -> None:
    workspace.do(SMALL)
    workspace.do(LARGE)
    before = workspace.show("large").numbers
    workspace.do(command)
    assert workspace.show("large").numbers == before


def test_experiments_that_are_named_together_lose_what_they_share(workspace: Workspace) -> None:
    workspace.do(SMALL)
    workspace.do(LARGE)
    pretrainings = read_keys(workspace, "small", "encoder_key") | read_keys(workspace, "large", "encoder_key")
    assert mentions(workspace.do("clean small large --yes").output, *pretrainings)
    assert list_runs(workspace) == pretrainings


@pytest.mark.parametrize(
    ("training", "target", "options"),
    [
        ("byol", "5b", {}),
        ("byol --seeds 4", "5b", {"seeds": 4}),
        ("byol", "1a", {"encoder": "mine:byol"}),
    ],
)
def test_a_table_that_was_only_reported_keeps_its_numbers(
    workspace: Workspace, training: str, target: str, options: dict[str, object]
) -> None:
    workspace.do(f"run {training} --name mine")
    workspace.do(f"report {target} {' '.join(f'--{name} {value}' for name, value in options.items())}")
    keys = set(
        workspace.show(target, **options).frame.query("state == 'done' and cell != 'untrained'")["evaluation_key"]
    )
    assert keys
    workspace.do("clean mine --yes")
    assert keys <= list_runs(workspace)


def test_a_table_with_its_details_at_the_former_path_keeps_its_numbers(workspace: Workspace) -> None:
    workspace.do("run byol --name mine")
    workspace.do("report 5b")
    before = workspace.show("5b").numbers
    assert before
    folder = workspace.root / "tables/built/laptop"
    (folder / "supporting/table5b.details.csv").rename(folder / "table5b.details.csv")
    workspace.do("clean mine --yes")
    assert workspace.show("5b").numbers == before


def test_the_figures_of_another_table_stay(workspace: Workspace) -> None:
    workspace.do("run 5a --set lr=0.1 --cell untrained --name table5a-low")
    figure = workspace.root / "tables/built/laptop/figure3a-low.svg"
    figure.touch()
    workspace.do("clean table5a-low --yes")
    assert figure.exists()


@pytest.mark.parametrize("use", ["run byol --set weights=mine --name later", "evaluate mine@20 --name later"])
def test_a_run_is_listed_as_unused_only_after_its_last_user(workspace: Workspace, use: str) -> None:
    workspace.do("run byol --snapshot-every 20 --name mine")
    (key,) = read_keys(workspace, "mine", "encoder_key")
    workspace.do(use)
    assert key not in workspace.do("clean mine --yes").output
    assert workspace.show("later").numbers
    assert key in workspace.do("clean later --yes").output


def test_built_in_files_and_files_of_the_user_stay(workspace: Workspace) -> None:
    workspace.do(f"run {METHOD} --name mine")
    workspace.do("run 5b --cell byol")
    with mock.patch("harness.reporting.paper.find_missing_program", return_value="pdflatex"):
        workspace.do("report mine --pdf")
    workspace.do("run 5b --cell byol --set lr=0.1 --name table5b-low")
    built = workspace.root / "tables/built/laptop"
    folder = workspace.home / "experiments/mine"
    own = {folder / "notes.txt", folder / "laptop/mine.draft.tex", folder / "files/todo.txt", built / "table5b.old.csv"}
    for file in own:
        file.write_text("mine")
    other = set(built.rglob("table5b-low.*"))
    workspace.do("clean mine table5b --yes")
    left = {file for top in (folder, built) for file in top.rglob("*") if file.is_file()}
    assert left == own | other | {built / "supporting/harness.bib"}
    assert Path(METHOD).exists()
    workspace.do("plan 5b")


def test_a_definition_that_was_edited_by_hand_stays(workspace: Workspace) -> None:
    workspace.do("run byol --name mine")
    with (workspace.home / "experiments/mine/experiment.yaml").open("a") as file:
        file.write("caption: My own words\n")
    workspace.do("clean mine --yes")
    assert list_experiments(workspace) == ["mine"]


def test_the_definition_stays_until_no_profile_has_results(workspace: Workspace) -> None:
    profile = "profile: other\ndescription: the same runs\nmachine: cpu\nextends: laptop\n"
    (workspace.root / "experiments/profiles/other.yaml").write_text(profile)
    workspace.do("run byol --name mine")
    workspace.do("run mine --profile other")
    before = workspace.show("mine", profile="other").numbers
    workspace.do("clean mine --profile laptop --yes")
    assert workspace.show("mine", profile="other").numbers == before
    assert [path.parent.name for path in workspace.home.glob("experiments/mine/*/mine.csv")] == ["other"]
    workspace.do("clean mine --profile other --yes")
    assert list_experiments(workspace) == []


def test_the_definition_stays_while_its_job_is_queued(
    workspace: Workspace, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    slurm = FakeSlurm(tmp_path / "slurm")
    monkeypatch.setenv("PATH", f"{slurm.folder}:{os.defpath}")
    workspace.do("run byol --name mine")
    runs = list_runs(workspace)
    workspace.do("run mine --seeds 2 --submit")
    slurm.state("16\n17")
    assert not any(key in workspace.do("clean mine --yes").output for key in runs), "the job needs them"
    (slurm.folder / "squeue").rename(slurm.folder / "missing")
    workspace.do("clean mine --yes")
    assert list_experiments(workspace) == ["mine"]
    (slurm.folder / "missing").rename(slurm.folder / "squeue")
    slurm.state("16")
    workspace.do("clean mine --yes")
    assert list_experiments(workspace) == []


@pytest.mark.parametrize("name", ["table5b", "mine"])
def test_reports_from_another_results_directory_stay(
    workspace: Workspace, name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Check two directories with the same runs, which share tables/built and the folder of the experiments."""
    monkeypatch.setenv("HARNESS_EXPERIMENTS", str(workspace.root / "sweeps"))
    first = workspace.home
    second = shutil.copytree(first, workspace.root / "second")
    for workspace.home in (first, second):
        workspace.do("run 5b --cell byol" if name == "table5b" else "run byol --name mine")
        with mock.patch("harness.reporting.paper.find_missing_program", return_value="pdflatex"):
            workspace.do(f"report {name} --pdf")
    reports = [*workspace.root.glob(f"tables/built/**/{name}.*"), *workspace.root.glob("sweeps/mine/**/*.*")]
    assert reports
    workspace.home = first
    assert mentions(workspace.do(f"clean {name} --yes").output, first)
    assert all(file.exists() for file in reports)
    workspace.home = second
    workspace.do(f"clean {name} --yes")
    assert not list(workspace.root.glob(f"**/laptop/{name}.*"))
    assert not list(workspace.root.glob(f"**/laptop/supporting/{name}.*"))


@pytest.mark.parametrize("name", ["first", "first:byol"])
def test_only_a_run_key_deletes_snapshots_that_experiments_share(workspace: Workspace, name: str) -> None:
    workspace.do("run byol --snapshot-every 20 --name first")
    workspace.do("run byol --grid lr=0.2,0.3 --snapshot-every 20 --name second")
    workspace.do("run byol --set lr=0.8 --name third")
    workspace.do("evaluate first@20 --name later")
    (key,) = read_keys(workspace, "first", "encoder_key")
    folders = set(workspace.home.glob("runs/*/*/snapshots"))

    printed = workspace.do(f"clean --snapshots {name} --yes").output
    assert mentions(printed, f"harness clean --snapshots {key}", "first", "later")
    asked = workspace.do("clean --snapshots").output
    assert mentions(asked, "first", "second", "later")
    assert not mentions(asked, "third")
    assert set(workspace.home.glob("runs/*/*/snapshots")) == folders

    workspace.do(f"clean --snapshots {key} --yes")
    (deleted,) = folders - set(workspace.home.glob("runs/*/*/snapshots"))
    assert key in deleted.parts
