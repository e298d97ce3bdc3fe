"""A saved experiment holds all that is needed to repeat it, and a command changes only what it names."""

from __future__ import annotations

import json
import os
import shutil
from pathlib import Path

import pytest

from tests.support.messages import mentions
from tests.support.programs.slurm import FakeSlurm
from tests.support.stress.cheap_runs import CheapRuns
from tests.support.stress.workspace import Workspace

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("without_ray")]  # `--debug` saves only named experiments
SWEEP = "run byol --grid tau=0.9,0.99 --name mine"
SEARCH = "run byol --over lr=0.1,0.2 --name tuned"
OTHER_PROFILE = """\
profile: other
description: fewer epochs, in the precision that the user chooses
machine: cpu
extends: laptop
precision: bfloat16
pretrain:
  schedule.epochs: {value: 6}
"""


@pytest.fixture(autouse=True)
def _other_profile(workspace: Workspace) -> None:
    (workspace.root / "experiments/profiles/other.yaml").write_text(OTHER_PROFILE)


def read_table(workspace: Workspace, name: str, profile: str = "laptop") -> dict[str, str]:
    """Return the text of a table's files, by their endings."""
    folders = [*workspace.home.glob(f"experiments/*/{profile}"), workspace.root / "tables/built" / profile]
    files = [file for folder in folders for file in (*folder.glob("*"), *folder.glob("supporting/*"))]
    endings = {f"{name}.{ending}": ending for ending in ("md", "tex", "csv", "numbers.tex")}
    return {endings[file.name]: file.read_text() for file in files if file.name in endings}


def read_plan(workspace: Workspace, arguments: str) -> tuple[str, int, int]:
    """Return the profile, the number of seeds, and the number of missing runs of a command."""
    plan = json.loads(workspace.do(f"plan {arguments} --json").output)
    return plan["profile"], max(table["seeds"] for table in plan["tables"]), plan["to_run"]


def read_states(workspace: Workspace) -> dict[tuple[str, str], str]:
    """Return the end of each line of `harness status`, by experiment and profile."""
    _, *lines = workspace.do("status").output.partition("\n\n")[0].splitlines()
    return {(words[0], words[1]): " ".join(words[4:]) for words in map(str.split, lines)}


def test_a_name_means_the_profile_precision_and_seeds_that_it_ran_with(
    workspace: Workspace, monkeypatch: pytest.MonkeyPatch
) -> None:
    with monkeypatch.context() as patch:
        patch.setenv("HARNESS_PRECISION", "float32")
        workspace.do("run byol --name mine --profile other --seeds 2")
    written = read_table(workspace, "mine", "other")
    assert read_plan(workspace, "mine") == ("other", 2, 0)
    workspace.do("report mine")
    assert read_table(workspace, "mine", "other") == written != {}
    workspace.do("explain mine:byol:1")
    workspace.do("export mine --seed 1")
    assert read_plan(workspace, "--encoder mine")[:2] == ("other", 2)
    assert read_plan(workspace, "mine --profile laptop") == ("laptop", 2, 4 + 2), "with the untrained encoder"
    assert set(workspace.show("mine", profile="imagenet").frame["precision"]) == {"bfloat16"}

    assert read_plan(workspace, "byol --name mine")[:2] == ("laptop", 1), "a full command inherits no cost"
    assert mentions(workspace.do("plan mine table5b", code=2).warnings, "other", "laptop", "--profile")


def test_a_name_with_several_profiles_needs_one(workspace: Workspace) -> None:
    workspace.do("run byol --name mine --seeds 2")
    workspace.do("run byol --name mine --profile other")
    for command in ("run mine", "report mine", "status mine", "export mine", "evaluate mine", "clean mine --yes"):
        assert mentions(workspace.do(command, code=2).warnings, "laptop", "other", "--profile")
    assert read_plan(workspace, "mine --profile laptop") == ("laptop", 2, 0)
    assert read_plan(workspace, "mine --profile other") == ("other", 1, 0)
    for command in ("report", "status"):
        assert mentions(workspace.do(f"{command} mine --profile laptop").warnings, "--profile other")
    workspace.do("clean mine --profile laptop --yes")
    assert read_plan(workspace, "mine") == ("other", 1, 0)


@pytest.mark.parametrize("grid", ["tau=0,1 --set epochs=3", "lr=0.1,0.2"], ids=["same cells", "other cells"])
def test_a_redefinition_leaves_the_table_of_another_profile(workspace: Workspace, grid: str) -> None:
    workspace.do("sweep byol --grid tau=0,1 --name mine --profile other")
    written = read_table(workspace, "mine", "other")
    workspace.do(f"sweep byol --grid {grid} --name mine")
    workspace.do("report mine --profile other")
    assert read_table(workspace, "mine", "other") == written != {}
    workspace.do("run mine --profile other")
    assert read_table(workspace, "mine", "other") != written


def test_a_table_of_the_papers_inherits_no_profile(workspace: Workspace) -> None:
    workspace.do("run 1a --profile other --cell byol")
    assert read_plan(workspace, "1a")[0] == "laptop"
    assert mentions(workspace.do("status 1a").warnings, "table1a", "--profile other")


def test_repeating_a_command_keeps_its_table(workspace: Workspace) -> None:
    workspace.do(f"{SWEEP} --seeds 2 --label tau=Decay --plus-minus std --test all")
    workspace.do("report mine --caption Slow --wide")
    written = read_table(workspace, "mine")
    definition = (workspace.home / "experiments/mine/experiment.yaml").read_text()
    workspace.do(SWEEP)
    assert read_table(workspace, "mine") == written
    assert (workspace.home / "experiments/mine/experiment.yaml").read_text() == definition
    workspace.do(f"{SWEEP} --label tau=")
    assert "Decay" not in read_table(workspace, "mine")["md"]


def test_repeating_a_copy_keeps_its_own_texts(workspace: Workspace) -> None:
    workspace.do(f"{SWEEP} --label tau=First --caption Original")
    copy = "run mine --set epochs=4 --name longer"
    workspace.do(f"{copy} --label tau=Second --caption Longer")
    written = read_table(workspace, "longer")
    workspace.do(copy)
    assert read_table(workspace, "longer") == written
    assert "Longer" not in workspace.do("run mine --set epochs=5 --name longer").output


def test_cells_without_results_do_not_count_in_the_stated_seeds(workspace: Workspace) -> None:
    file = workspace.root / "tables/built/laptop/table5b.md"
    workspace.do("run 5b --cell byol,simclr,untrained --seeds 2")
    caption = file.read_text().splitlines()[0]
    workspace.do("report 5b")
    assert file.read_text().splitlines()[0] == caption


def test_a_file_decides_what_it_says_and_what_it_no_longer_says(workspace: Workspace) -> None:
    Path("own.yaml").write_text("methods: [byol, simclr]\nlabels: {byol: First}\ncaption: Old\n")
    workspace.do("run own.yaml --label simclr=Second")
    Path("own.yaml").write_text("methods: [byol, simclr]\n")
    workspace.do("run own.yaml")
    table = read_table(workspace, "own")["md"]
    assert [word for word in ("First", "Second", "Old") if word in table] == ["Second"]


@pytest.mark.parametrize(
    ("command", "name"),
    [("run 1a --seeds 2 --name table1a-x", "table1a-x"), ("run 1a --seeds 2", "table1a")],
)
def test_a_report_keeps_the_seeds_that_were_run(workspace: Workspace, command: str, name: str) -> None:
    workspace.do(command)
    written = read_table(workspace, name)
    workspace.do(f"report {name}")
    assert read_table(workspace, name) == written
    workspace.do("export results")
    assert workspace.show(name, source="results.json.gz").numbers == workspace.show(name).numbers
    assert set(workspace.show(name).frame["seed"]) == {0, 1}
    assert set(workspace.show(name, seeds=1).frame["seed"]) == {0}


def test_a_table_of_the_papers_keeps_the_further_seeds_of_one_cell(workspace: Workspace) -> None:
    workspace.do("run 1a --seeds 2 --cell byol")
    assert {seed for cell, seed, _ in workspace.show("1a").numbers if cell == "byol"} == {0, 1}
    assert read_plan(workspace, "1a --cell simclr")[2] == 2, "one seed, as without the earlier command"


def test_a_repeated_sweep_shows_its_unfinished_seeds_but_does_not_run_them(workspace: Workspace) -> None:
    workspace.do(SWEEP)
    workspace.do("run mine --seeds 2 --cell *0.99*")
    written = read_table(workspace, "mine")
    for command in (SWEEP, "report mine"):
        workspace.do(command)
        assert read_table(workspace, "mine") == written


def test_exported_tables_do_not_borrow_the_seeds_of_other_experiments(workspace: Workspace) -> None:
    workspace.do("run 5b --cell byol")
    workspace.do("run byol --seeds 2 --name mine")
    workspace.do("export results")
    assert workspace.show("5b", source="results.json.gz").numbers == workspace.show("5b").numbers


def test_a_late_job_keeps_its_precision_and_takes_nothing_from_the_table(
    workspace: Workspace, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PATH", f"{FakeSlurm(tmp_path / 'slurm').folder}:{os.defpath}")
    with monkeypatch.context() as patch:
        patch.setenv("HARNESS_PRECISION", "float32")
        workspace.do("run byol --name mine --profile other --seeds 1 --submit")
    workspace.do("run mine --seeds 2 --label byol=Ours --caption Later")
    written = read_table(workspace, "mine", "other")
    (job,) = workspace.home.glob("jobs/*")
    workspace.do(f"run --frozen-config {job}")
    assert read_table(workspace, "mine", "other") == written


def test_the_evaluation_of_a_run_belongs_to_the_profile_of_that_run(workspace: Workspace) -> None:
    for profile in ("laptop", "other"):
        workspace.do(f"run byol --name mine --profile {profile}")
        workspace.do(f"sweep --encoder mine --profile {profile}")
    assert len(list(workspace.home.glob("experiments/evaluate-mine-*/experiment.yaml"))) == 2
    workspace.do("evaluate mine --profile other --name scores")
    assert mentions(workspace.do("run scores --profile laptop", code=2).warnings, "mine", "--profile other")


def test_a_default_name_never_states_another_value_than_its_runs(workspace: Workspace) -> None:
    workspace.do("sweep byol --set epochs=3")
    assert mentions(workspace.do("run byol-epochs3 --set epochs=5", code=2).warnings, "--name")


def test_repeating_a_command_repairs_its_damaged_state(workspace: Workspace) -> None:
    workspace.do("sweep byol --profile other")
    (file,) = workspace.home.glob("experiments/*/saved.json")
    file.write_text("{")
    assert mentions(workspace.do(f"plan {file.parent.name}").warnings, "saved.json")
    workspace.do("sweep byol --profile other")
    assert read_plan(workspace, "byol-run") == ("other", 1, 0)


def test_a_caption_that_was_written_into_the_saved_file_stays_with_its_profile(workspace: Workspace) -> None:
    workspace.do("run byol --name mine --profile other")
    with (workspace.home / "experiments/mine/experiment.yaml").open("a") as file:
        file.write("caption: Brief\n")
    assert "Brief" not in workspace.do("run mine --profile laptop").output
    assert "Brief" in workspace.do("report mine --profile other").output


def test_exported_results_know_their_profile(workspace: Workspace) -> None:
    workspace.do("run byol --name mine --profile other --seeds 2 --caption Short")
    numbers = workspace.show("mine").numbers
    workspace.do("export results")
    shutil.rmtree(workspace.home)
    assert workspace.show("mine", source="results.json.gz").numbers == numbers != {}
    assert "Short" in workspace.do("report mine --from results.json.gz").output


def test_a_caption_stays_with_its_settings_and_profile(workspace: Workspace) -> None:
    workspace.do("run byol --set epochs=3 --name mine --caption Brief")
    assert mentions(read_table(workspace, "mine")["md"], "Brief", "3 epochs", "digits", "1 seed")
    assert mentions(read_table(workspace, "mine")["tex"], "Brief", "3 epochs", "digits", "1 seed")
    assert "Brief" in workspace.do("run mine --seeds 2 --name same").output
    assert "Brief" not in workspace.do("run mine --set epochs=4 --name longer").output
    assert "Brief" not in workspace.do("run mine --profile other").output
    assert "Brief" in workspace.do("report mine --profile laptop").output

    copy = shutil.copytree(workspace.home / "experiments/same", workspace.home / "experiments/edited")
    (copy / "experiment.yaml").write_text((copy / "experiment.yaml").read_text().replace("epochs: 3", "epochs: 4"))
    assert "Brief" not in workspace.do("report edited").output

    assert "Brief" in workspace.do("run mine --set epochs=4 --profile other").warnings
    assert "Brief" not in workspace.do("report mine --profile laptop").output


def test_the_caption_of_a_file_is_not_inherited_by_other_settings(workspace: Workspace) -> None:
    Path("own.yaml").write_text("methods: [byol]\nset: {epochs: 3}\ncaption: Brief\n")
    Path("longer.yaml").write_text("extends: own.yaml\nset: {epochs: 4}\n")
    assert "Brief" in workspace.do("report own.yaml --seeds 2").output
    assert "Brief" not in workspace.do("report own.yaml --set epochs=4").output
    assert "Brief" not in workspace.do("report longer.yaml").output


def test_the_final_table_of_a_search_follows_its_trials(workspace: Workspace) -> None:
    workspace.do("run simclr --name tuned-best")
    own = read_table(workspace, "tuned-best")
    workspace.do(f"{SEARCH} --seeds 1")
    workspace.do("run tuned --seeds 4")
    final = read_table(workspace, "tuned.best")
    assert mentions(final["md"], "4 seeds")
    for command in (SEARCH, "run tuned", "report tuned"):
        workspace.do(command)
        assert read_table(workspace, "tuned.best") == final
    assert read_table(workspace, "tuned-best") == own
    workspace.do("export tuned.best --seed 4")

    trial = workspace.show("tuned").frame.query("experiment == 'tuned'")["encoder_key"].iloc[0]
    workspace.do(f"clean --retire {trial} --reason wrong")
    workspace.do("report tuned")
    assert read_table(workspace, "tuned.best") == {}
    assert set(workspace.show("tuned").frame["experiment"]) == {"tuned"}
    assert mentions(workspace.do("export tuned.best", code=2).warnings, "harness run tuned")


def test_a_replaced_search_leaves_no_final_table(workspace: Workspace) -> None:
    workspace.do(f"{SEARCH} --seeds 1")
    workspace.do("run simclr --name tuned")
    assert read_table(workspace, "tuned.best") == {}
    workspace.do("report tuned.best", code=2)


def test_the_final_table_claims_new_seeds_only_if_it_trains(workspace: Workspace) -> None:
    workspace.do(f"{SEARCH} --seeds 1")
    assert "new seeds" in read_table(workspace, "tuned.best")["md"]
    workspace.do("evaluate tuned.best --over evaluate.epochs=1,2 --name probes")
    assert "new seeds" not in read_table(workspace, "probes.best")["md"]


def test_cleaning_a_search_removes_its_final_table(workspace: Workspace) -> None:
    workspace.do(f"{SEARCH} --seeds 1")
    workspace.do("clean tuned --yes")
    assert not list(workspace.home.rglob("tuned*"))
    records = [json.loads(file.read_text()) for file in workspace.home.glob("runs/*/attempt-*/record.json")]
    assert [record["kind"] for record in records] == ["pretrain"] * 3


def test_status_lists_what_was_run(workspace: Workspace, cheap_runs: CheapRuns) -> None:
    workspace.do("run 1a --cell byol")
    workspace.do(f"{SEARCH} --seeds 1 --profile other")
    cheap_runs.interrupt_at = cheap_runs.work + 3
    workspace.do(SWEEP, code=130)
    states = read_states(workspace)
    assert list(states) == [("mine", "laptop"), ("tuned", "other"), ("table1a", "laptop")]
    assert list(states.values()) == ["interrupted 1 of 5", "finished 6 of 6", "finished 2 of 2"]

    cheap_runs.interrupt_at = None
    workspace.do("run mine")
    assert read_states(workspace)["mine", "laptop"] == "finished 5 of 5"
    assert f"harness {SWEEP}" in workspace.do("status mine").output
    workspace.do("clean mine --yes")
    assert ("mine", "laptop") not in read_states(workspace)
