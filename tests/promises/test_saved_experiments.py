"""A saved experiment holds all that is needed to repeat it, and changes only by --replace."""

import json
import os
import re
import shutil
from pathlib import Path

import pytest

from tests.support.messages import mentions
from tests.support.programs.slurm import FakeSlurm
from tests.support.stress.cheap_runs import CheapRuns
from tests.support.stress.workspace import METHOD, Workspace, write_version
from tests.support.stress.written_files import read_files

pytestmark = pytest.mark.usefixtures("without_ray", "drawn_figures")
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


def read_table(workspace: Workspace, name: str, folder: str = "") -> dict[str, str]:
    """Return the text of a table's files, by their endings. A table of the papers needs its `folder`."""
    parent = (
        workspace.root / "tables/built" / folder if folder else workspace.home / "experiments" / name.partition(".")[0]
    )
    files = {ending: parent / f"{name}.{ending}" for ending in ("md", "tex", "csv")}
    return {ending: file.read_text() for ending, file in files.items() if file.exists()}


def replace_name(workspace: Workspace, command: str) -> str:
    """Give a command with --replace, and return the new name of the former experiment."""
    (former,) = re.findall(r"is now (\S+)", workspace.do(f"{command} --replace").output)
    return former


def read_plan(workspace: Workspace, arguments: str) -> tuple[str, int, int]:
    """Return the profile, the number of seeds, and the number of missing runs of a command."""
    plan = json.loads(workspace.do(f"plan {arguments} --json").output)
    return plan["profile"], max(table["seeds"] for table in plan["tables"]), plan["to_run"]


def read_states(workspace: Workspace) -> dict[tuple[str, str], str]:
    """Return the end of each line of `harness status`, by experiment and profile."""
    _, *lines = workspace.do("status").output.partition("\n\n")[0].splitlines()
    return {(words[0], words[1]): " ".join(words[4:]) for words in map(str.split, lines)}


@pytest.mark.parametrize(
    ("command", "difference"),
    [
        ("run mine --seeds 2", "seeds"),
        ("report mine --seeds 2", "seeds"),
        ("plan mine --profile other", "profile"),
        ("run mine --set lr=0.1", "optimizer.base_lr"),
        ("run byol --grid tau=0.5,0.9,0.99 --name mine", "objective.tau_base"),
    ],
)
def test_a_name_never_gets_other_runs_unasked(workspace: Workspace, command: str, difference: str) -> None:
    workspace.do(f"{SWEEP} --cell untrained")
    files = read_files(workspace)
    assert mentions(
        workspace.do(command, code=2).warnings.replace(".", " . "), *difference.split("."), "--replace", "--name"
    )
    assert read_files(workspace) == files


def test_replacing_keeps_the_former_experiment_even_if_the_new_one_is_interrupted(
    workspace: Workspace, cheap_runs: CheapRuns
) -> None:
    workspace.do(f"{SWEEP} --caption Single")
    written = read_table(workspace, "mine")
    numbers = workspace.show("mine").numbers
    cheap_runs.interrupt_at = cheap_runs.work + 3
    (former,) = re.findall(r"is now (byol-tau-\w{4})", workspace.do("run mine --seeds 3 --replace", code=130).output)
    cheap_runs.interrupt_at = None
    assert (workspace.home / "experiments" / former / "mine.md").read_text() == written["md"]
    assert workspace.show(former).numbers == numbers
    assert "Single" not in workspace.do("report mine").output
    workspace.do(SWEEP, code=2)
    assert mentions(workspace.do("sweep byol --grid tau=0.9,0.99").output, former, "Single")
    assert read_states(workspace)["mine", "laptop"].startswith("interrupted")


@pytest.mark.slow
def test_replacing_back_and_forth_loses_no_file(workspace: Workspace) -> None:
    workspace.do("run byol --name mine --caption First")
    first = replace_name(workspace, "run mine --seeds 2")
    replace_name(workspace, "run mine --seeds 1 --caption Second")
    second = replace_name(workspace, "run mine --seeds 2")
    assert "First" in workspace.do(f"report {first}").output
    assert "Second" in workspace.do(f"report {second}").output


@pytest.mark.slow
def test_a_damaged_file_is_replaced_only_on_request_and_kept(workspace: Workspace) -> None:
    workspace.do("run byol --name mine")
    (workspace.home / "experiments/mine/experiment.yaml").write_text("seeds: {")
    workspace.do("run byol --name mine", code=2)
    former = replace_name(workspace, "run byol --name mine")
    assert (workspace.home / "experiments" / former / "experiment.yaml").read_text() == "seeds: {"


@pytest.mark.slow
def test_a_name_means_its_profile_precision_and_seeds(workspace: Workspace, monkeypatch: pytest.MonkeyPatch) -> None:
    with monkeypatch.context() as patch:
        patch.setenv("HARNESS_PRECISION", "float32")
        workspace.do("run byol --name mine --profile other --seeds 2")
    written = read_table(workspace, "mine")
    monkeypatch.setenv("PROFILE", "imagenet")
    assert read_plan(workspace, "mine") == ("other", 2, 0)
    assert read_plan(workspace, "byol")[0] == "imagenet"
    workspace.do("report mine")
    assert read_table(workspace, "mine") == written != {}
    workspace.do("explain mine:byol:1")
    workspace.do("export mine --seed 1")
    assert read_plan(workspace, "--encoder mine")[0] == "other"
    assert read_plan(workspace, "mine --profile laptop --name small") == ("laptop", 2, 4 + 2), (
        "with the untrained encoder"
    )
    assert mentions(workspace.do("plan mine table5b", code=2).warnings, "other", "imagenet", "--profile")
    assert mentions(workspace.do("export mine --profile laptop", code=2).warnings, "--profile other")
    monkeypatch.setenv("HARNESS_PRECISION", "float16")
    assert mentions(workspace.do("plan mine", code=2).warnings, "float32", "float16")


@pytest.mark.slow
def test_a_precision_that_changes_no_run_changes_no_experiment(
    workspace: Workspace, monkeypatch: pytest.MonkeyPatch
) -> None:
    workspace.do("run byol --name mine")
    monkeypatch.setenv("HARNESS_PRECISION", "float16")
    assert read_plan(workspace, "mine") == ("laptop", 1, 0)


@pytest.mark.slow
def test_a_table_of_the_papers_inherits_no_profile(workspace: Workspace) -> None:
    workspace.do("run 1a --profile other --cell byol")
    assert read_plan(workspace, "1a")[0] == "laptop"
    assert mentions(workspace.do("status 1a").warnings, "table1a", "--profile other")


@pytest.mark.slow
def test_later_table_options_are_only_printed_until_they_are_saved(workspace: Workspace) -> None:
    workspace.do(f"{SWEEP} --label tau=Decay --plus-minus std")
    files = read_files(workspace)
    for command in ("report mine", "run mine", SWEEP):
        assert mentions(workspace.do(f"{command} --caption Slow").output, "Slow", "Decay", "--replace")
        assert "Slow" not in workspace.do(command).output
    assert read_files(workspace) == files
    workspace.do("report mine --caption Slow --replace")
    written = read_table(workspace, "mine")
    assert mentions(written["md"], "Slow", "Decay")
    workspace.do(SWEEP)
    assert read_table(workspace, "mine") == written
    workspace.do("report mine --label tau= --replace")
    assert "Decay" not in read_table(workspace, "mine")["md"]
    assert len(list(workspace.home.glob("experiments/*/experiment.yaml"))) == 1


@pytest.mark.slow
def test_a_run_that_prints_another_caption_still_writes_the_saved_table(workspace: Workspace) -> None:
    workspace.do(f"{SWEEP} --caption Saved")
    written = read_table(workspace, "mine")
    (workspace.home / "experiments/mine/mine.md").unlink()
    assert "Printed" in workspace.do("run mine --caption Printed").output
    assert read_table(workspace, "mine") == written


@pytest.mark.slow
def test_a_derived_experiment_inherits_the_labels_but_not_the_caption(workspace: Workspace) -> None:
    workspace.do(f"{SWEEP} --label tau=First --caption Original")
    for number, options in enumerate(["--seeds 2", "--set epochs=4", "--profile other"]):
        printed = workspace.do(f"run mine {options} --name copy{number}").output
        assert [word for word in ("First", "Original") if word in printed] == ["First"]
    assert "Original" in workspace.do("run mine --name same").output
    copy = "run mine --set epochs=5 --name longer"
    workspace.do(f"{copy} --label tau=Second --caption Longer")
    assert mentions(workspace.do(copy).output, "Second", "Longer")


@pytest.mark.slow
def test_a_label_does_not_move_to_another_file_of_the_same_name(workspace: Workspace) -> None:
    for version, folder in enumerate(("v1", "v2")):
        write_version(METHOD, version)
        Path(folder).mkdir()
        shutil.copy(METHOD, f"{folder}/loss.py")
    workspace.do("run v1/loss.py simclr --label v1/loss.py=Older --name mine")
    assert "Older" not in workspace.do("run mine --method v2/loss.py --name next").output
    assert mentions(
        workspace.do("run v2/loss.py --label v1/loss.py=Older", code=2).warnings, "v1/loss.py", "v2/loss.py"
    )


@pytest.mark.slow
def test_files_of_the_same_name_are_different_experiments_and_keep_their_captions(workspace: Workspace) -> None:
    for folder, epochs in (("cifar", 3), ("stl", 4)):
        Path(folder).mkdir()
        Path(folder, "ablation.yaml").write_text(f"methods: [byol]\nset: {{epochs: {epochs}}}\ncaption: On {folder}\n")
        workspace.do(f"sweep {folder}/ablation.yaml")
    tables = sorted(workspace.home.glob("experiments/*/*.md"))
    assert [re.findall(r"On \w+", table.read_text()) for table in tables] == [["On cifar"], ["On stl"]]
    assert "On stl" in workspace.do("report stl/ablation.yaml --seeds 2").output
    Path("longer.yaml").write_text("extends: stl/ablation.yaml\nset: {epochs: 5}\n")
    assert "On stl" not in workspace.do("report longer.yaml").output


@pytest.mark.slow
def test_a_saved_file_that_was_edited_by_hand_runs_what_it_says(workspace: Workspace) -> None:
    workspace.do("run byol --set epochs=3 --name mine")
    file = workspace.home / "experiments/mine/experiment.yaml"
    edited = file.read_text().replace("epochs: 3", "epochs: 4") + "caption: Brief  # mine\n"
    file.write_text(edited)
    workspace.do("run mine")
    assert mentions(read_table(workspace, "mine")["md"], "Brief", "4 epochs")
    assert file.read_text() == edited


@pytest.mark.slow
def test_an_unnamed_debug_command_and_a_report_save_nothing(workspace: Workspace) -> None:
    assert "BYOL" in workspace.do("run byol --set epochs=3").output
    assert "--replace" in workspace.do("report byol --set epochs=3 --name mine").output
    assert not read_files(workspace)
    workspace.do("report byol --set epochs=3 --name mine --replace")
    assert read_table(workspace, "mine")


def test_a_table_has_exactly_its_seeds_and_names_the_command_for_more(workspace: Workspace) -> None:
    workspace.do("run 1a --seeds 2")
    written = read_table(workspace, "table1a", "laptop-2seeds")
    (command,) = re.findall(r"`harness (report .*)`", workspace.do("report 1a").output)
    assert mentions(read_table(workspace, "table1a", "laptop")["md"], "1 seed")
    assert read_table(workspace, "table1a", "laptop-2seeds") == written
    assert mentions(workspace.do(command).output, "2 seeds")


@pytest.mark.slow
def test_a_sweep_names_the_command_for_further_seeds(workspace: Workspace) -> None:
    workspace.do("run byol --name one")
    workspace.do("run byol --name three --seeds 3")
    workspace.do("export results")
    for source in ("", " --from results.json.gz"):
        (command,) = re.findall(r"`harness (report one .*)`", workspace.do(f"report one{source}").output)
        assert mentions(workspace.do(command).output, "Mean of 3 seeds")
    assert set(workspace.show("one").frame["seed"]) == {0}


@pytest.mark.slow
def test_further_seeds_of_only_the_best_rows_are_not_offered_for_a_sweep(workspace: Workspace) -> None:
    workspace.do("run byol simclr --grid epochs=3,4 --name mine")
    tested = workspace.show("mine").frame.query("metric == 'linear.top1'")
    workspace.do(f"run mine --seeds 2 --name more --cell {','.join(tested['cell'])}")
    assert "--seeds" not in workspace.do("report mine").output
    workspace.do("run more")
    assert workspace.do("report mine").output.count("--seeds 2") == 1


@pytest.mark.slow
def test_the_folder_of_a_papers_table_names_its_precision(
    workspace: Workspace, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("HARNESS_PRECISION", "float32")
    workspace.do("run 1a --profile other --cell byol")
    assert read_table(workspace, "table1a", "other-float32")
    assert not read_table(workspace, "table1a", "other")


@pytest.mark.parametrize("target", ["1a", pytest.param("all", marks=pytest.mark.slow)])
def test_a_wrong_results_directory_overwrites_nothing(workspace: Workspace, target: str) -> None:
    workspace.do("run 1a")
    workspace.do(f"report {target}")
    built = {file: file.read_bytes() for file in (workspace.root / "tables/built").rglob("*.*")}
    workspace.home = workspace.root / "forgotten"
    assert mentions(workspace.do(f"report {target}").output, "forgotten", "table1a.md")
    assert {file: file.read_bytes() for file in (workspace.root / "tables/built").rglob("*.*")} == built


@pytest.mark.slow
def test_a_queued_job_keeps_its_name_and_its_precision(
    workspace: Workspace, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    slurm = FakeSlurm(tmp_path / "slurm")
    monkeypatch.setenv("PATH", f"{slurm.folder}:{os.defpath}")
    with monkeypatch.context() as patch:
        patch.setenv("HARNESS_PRECISION", "float32")
        workspace.do("run byol --name mine --profile other --label byol=Ours --submit")
    (job,) = workspace.home.glob("jobs/*")
    slurm.state("16\n17")
    for command in ("run mine --seeds 2 --replace", "report mine --caption Later --replace", "clean mine --yes"):
        assert mentions(workspace.do(command, code=2).warnings, job.name)
    for _ in ("first start", "requeued"):
        workspace.do(f"run --frozen-config {job}")
        assert "Ours" in read_table(workspace, "mine")["md"]
        assert read_plan(workspace, "mine") == ("other", 1, 0)
    slurm.state("16")
    workspace.do("run mine --seeds 2 --replace")


@pytest.mark.slow
def test_a_running_command_keeps_its_name(workspace: Workspace, monkeypatch: pytest.MonkeyPatch) -> None:
    answers = []

    def interfere(*_: object, **_options: object) -> list[str]:
        answers.extend(
            workspace.run(*words.split()) for words in ("report mine --seeds 2 --replace", "clean mine --yes")
        )
        return []

    monkeypatch.setattr("harness.study.stages.execute_missing", interfere)
    workspace.do("run byol --name mine")
    assert [answer.code for answer in answers] == [2, 2]
    workspace.do("clean mine --yes")


@pytest.mark.slow
def test_replacing_an_experiment_changes_no_evaluation_of_its_encoders(workspace: Workspace) -> None:
    workspace.do("run byol --name mine")
    workspace.do("evaluate mine --evaluate knn --name scores")
    numbers = workspace.show("scores").numbers
    workspace.do("run mine --set epochs=3 --profile other --replace")
    workspace.do("run scores")
    assert workspace.show("scores").numbers == numbers != {}
    workspace.do("evaluate mine --evaluate knn --name scores", code=2)


@pytest.mark.slow
def test_exported_results_know_their_profile(workspace: Workspace) -> None:
    workspace.do("run byol --name mine --profile other --seeds 2 --caption Short")
    numbers = workspace.show("mine").numbers
    workspace.do("export results")
    shutil.rmtree(workspace.home)
    assert workspace.show("mine", source="results.json.gz").numbers == numbers != {}
    assert "Short" in workspace.do("report mine --from results.json.gz").output
    assert read_table(workspace, "mine", "other-from-results")
    assert not (workspace.home / "experiments").exists()


@pytest.mark.slow
def test_an_export_does_not_overwrite_the_archive_of_other_results(workspace: Workspace) -> None:
    workspace.do("run byol --name mine")
    other = shutil.copytree(workspace.home, workspace.root / "second")
    workspace.do("export results")
    workspace.do("run simclr --name theirs")
    workspace.do("export results")
    archive = Path("results.json.gz").read_bytes()
    workspace.home = other
    assert mentions(workspace.do("export results", code=2).warnings, "theirs", "--out")
    assert Path("results.json.gz").read_bytes() == archive


@pytest.mark.slow
def test_the_final_table_of_a_search_follows_its_trials(workspace: Workspace) -> None:
    workspace.do("run simclr --name tuned-best")
    own = read_table(workspace, "tuned-best")
    workspace.do(f"{SEARCH} --seeds 1")
    former = replace_name(workspace, "run tuned --seeds 4")
    final = read_table(workspace, "tuned.best")
    assert mentions(final["md"], "4 seeds")
    workspace.do(f"{SEARCH} --seeds 1", code=2)
    for command in ("run tuned", "report tuned", f"report {former}.best"):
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


@pytest.mark.slow
def test_the_final_table_takes_table_options_but_no_other_runs(workspace: Workspace) -> None:
    workspace.do(f"{SEARCH} --seeds 1 --caption Trials")
    for option in ("--set epochs=2", "--seeds 2", "--name other"):
        assert mentions(workspace.do(f"run tuned.best {option}", code=2).warnings, "tuned")
    workspace.do("report tuned.best --label nothing=Wrong --replace", code=2)
    workspace.do("report tuned.best --caption Winners --label byol=Ours --replace")
    workspace.do(f"{SEARCH} --seeds 1")
    words = ("Trials", "Winners", "Ours")
    assert [word for word in words if word in read_table(workspace, "tuned")["md"]] == ["Trials", "Ours"]
    assert [word for word in words if word in read_table(workspace, "tuned.best")["md"]] == ["Winners", "Ours"]


@pytest.mark.slow
def test_a_replaced_search_leaves_no_final_table(workspace: Workspace) -> None:
    workspace.do(f"{SEARCH} --seeds 1")
    workspace.do("run simclr --name tuned --replace")
    assert read_table(workspace, "tuned.best") == {}
    workspace.do("report tuned.best", code=2)


@pytest.mark.slow
def test_the_final_table_claims_new_seeds_only_if_it_trains(workspace: Workspace) -> None:
    workspace.do(f"{SEARCH} --seeds 1")
    assert "new seeds" in read_table(workspace, "tuned.best")["md"]
    workspace.do("evaluate tuned.best --over evaluate.epochs=1,2 --name probes")
    assert "new seeds" not in read_table(workspace, "probes.best")["md"]


@pytest.mark.slow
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


def test_an_export_does_not_overwrite_other_results_of_the_same_runs(workspace: Workspace, data: Path) -> None:
    workspace.do("run byol --name mine")
    workspace.do("export results")
    workspace.do("export results")
    other = Workspace(workspace.root.with_name("other"), data / "digits")
    other.do("run byol --name mine")
    assert mentions(other.do("export results", code=2).warnings, "results.json.gz", "--out")


def test_a_final_table_refuses_another_profile(workspace: Workspace) -> None:
    workspace.do("search byol --over lr=0.1,0.2 --seeds 1 --name tuned --debug")
    assert mentions(workspace.do("run tuned.best --profile cpu-evening --replace", code=2).warnings, "tuned.best")


@pytest.mark.parametrize("text", ["methods: [byol]\nprecision: float16", "extends: table5b\nset: {epochs: 2}"])
def test_a_saved_file_runs_as_it_was_edited(workspace: Workspace, text: str) -> None:
    workspace.do("run byol --name mine")
    (workspace.home / "experiments/mine/experiment.yaml").write_text(f"profile: laptop\n{text}\n")
    workspace.do("run mine --cell byol")


def test_replace_saves_the_table_that_the_same_command_has_shown(workspace: Workspace) -> None:
    workspace.do("run byol --name mine --caption Captioned --label byol=Ours")
    workspace.do("run byol --name mine --plus-minus std --replace")
    assert mentions((workspace.home / "experiments/mine/mine.md").read_text(), "Captioned", "Ours")


def test_a_renamed_experiment_has_one_set_of_tables_after_its_next_report(workspace: Workspace) -> None:
    workspace.do("run byol --name mine")
    workspace.do("run mine --seeds 2 --replace")
    (former,) = (workspace.home / "experiments").glob("byol-*")
    assert (former / "mine.md").exists()
    workspace.do(f"report {former.name}")
    assert [file.stem for file in former.glob("*.md")] == [former.name]


@pytest.mark.parametrize(
    "command", [SWEEP, "run mine", pytest.param("run sweep.yaml --name mine", marks=pytest.mark.slow)]
)
def test_replacing_the_runs_keeps_the_table_options_and_prints_the_caption(workspace: Workspace, command: str) -> None:
    Path("sweep.yaml").write_text("methods: [byol]\ngrid: {tau: [0.9, 0.99]}\n")
    first = SWEEP if command == "run mine" else command
    workspace.do(f"{first} --label tau=Decay --wide --caption Single --cell *0.9")
    assert workspace.do(f"{command} --seeds 2 --replace --cell *0.9").warnings.count("Single") == 1
    latex = read_table(workspace, "mine")["tex"]
    assert [word for word in ("Decay", "table*", "Single") if word in latex] == ["Decay", "table*"]


@pytest.mark.slow
@pytest.mark.parametrize(
    "command",
    [
        "run mine --set augmentations=byol --replace --name mine",
        "run mine --set augmentations=byol --name other",
        "run byol simclr --replace --name mine",
    ],
)
def test_an_inherited_option_that_no_longer_fits_is_dropped_with_a_notice(workspace: Workspace, command: str) -> None:
    options = "--label crop_only=Crops --label simclr=Theirs --matrix --baseline simclr-viewscrop_only --differences"
    workspace.do(f"run byol simclr --grid augmentations=byol,crop_only --name mine {options}")
    workspace.do("report mine.best --caption Winners --plus-minus std --replace")
    answer = workspace.do(command)
    assert mentions(answer.warnings, "Crops", "matrix", "baseline", "differences", "Winners", "std")
    assert "Theirs" in answer.output
    assert "Crops" not in workspace.do(f"report {command.rsplit(maxsplit=1)[-1]}").warnings
    assert "crop_only" in workspace.do(f"{command} --label crop_only=Crops", code=2).warnings


@pytest.mark.slow
def test_a_label_of_a_former_winner_does_not_stop_the_report(workspace: Workspace) -> None:
    workspace.do("run byol simclr --grid augmentations=byol,crop_only --name mine")
    with (workspace.home / "experiments/mine/experiment.yaml").open("a") as file:
        file.write("best: {labels: {remove_color: Grey, simclr: Theirs}}\n")
    assert "Grey" in workspace.do("report mine").warnings
    assert "Theirs" in read_table(workspace, "mine.best")["md"]


@pytest.mark.slow
def test_a_wrong_option_in_a_file_is_refused_until_it_is_replaced(workspace: Workspace) -> None:
    Path("own.yaml").write_text("methods: [byol]\nbest: {caption: Winners}\n")
    assert "own.yaml:2" in workspace.do("run own.yaml", code=2).warnings
    workspace.do("run byol --name mine")
    (workspace.home / "experiments/mine/experiment.yaml").write_text("methods: [byol]\nlabels: {boyl: Ours}\n")
    assert "experiment.yaml:2" in workspace.do("run mine", code=2).warnings
    assert "Ours" in workspace.do("run mine --replace").warnings
    workspace.do("run mine")


@pytest.mark.slow
def test_an_edited_file_decides_about_its_own_options(workspace: Workspace) -> None:
    Path("own.yaml").write_text("name: mine\nmethods: [byol]\ncaption: Short\n")
    workspace.do("run own.yaml")
    Path("own.yaml").write_text("name: mine\nmethods: [byol]\n")
    assert "Short" in workspace.do("report own.yaml --replace").warnings
    assert "Short" not in read_table(workspace, "mine")["md"]


@pytest.mark.slow
def test_a_label_survives_an_edit_to_its_method_but_not_another_file(workspace: Workspace) -> None:
    workspace.do(f"run {METHOD} --label {METHOD}=Ours --name mine")
    write_version(METHOD, 1)
    assert "Ours" in workspace.do(f"run {METHOD} --name mine --replace").output
    write_version(METHOD, 0)
    Path("other").mkdir()
    answer = workspace.do(f"run {shutil.copy(METHOD, 'other')} --name mine --replace")
    assert "Ours" not in answer.output
    assert "Ours" in answer.warnings


@pytest.mark.parametrize("options", ["1a", "1a --caption Mine", "1a byol_r50_300ep --wide"])
def test_replace_is_refused_for_a_table_that_is_never_saved(workspace: Workspace, options: str) -> None:
    assert mentions(workspace.do(f"report {options} --replace", code=2).warnings, "table1a", "--name")


@pytest.mark.slow
def test_a_search_announces_the_best_values_of_a_labelled_method(workspace: Workspace) -> None:
    answer = workspace.do(f"{SEARCH} --method byol --method simclr --label simclr=Theirs")
    (line,) = [line for line in (answer.output + answer.warnings).splitlines() if mentions(line, "tests", "tuned.best")]
    assert re.search(r"Theirs lr=0\.[12]", line)


@pytest.mark.slow
def test_the_final_table_loses_the_options_of_a_removed_method_only_once(workspace: Workspace) -> None:
    workspace.do(f"run {METHOD} byol simclr --grid lr=0.1,0.2 --name mine")
    workspace.do("report mine.best --label simclr=Theirs --label byol=Ours --baseline simclr --replace")
    answer = workspace.do(f"run {METHOD} byol --grid lr=0.1,0.2 --name mine --replace")
    assert mentions(answer.warnings, "Theirs", "baseline")
    later = workspace.do("report mine.best")
    assert "Ours" in later.output
    assert not later.warnings


@pytest.mark.slow
def test_preparing_the_data_for_another_profile_drops_no_table_option(workspace: Workspace) -> None:
    workspace.do("report byol --name mine --caption Precious --replace")
    assert "Precious" not in workspace.do("prepare mine --profile other").warnings
