"""`evaluate RUN` and `weights=RUN` refer to a run, so their results follow whatever happens to that run."""

from __future__ import annotations

import re
import shutil
from pathlib import Path

import pytest

from harness.cli import main
from harness.specs.base import RunSpec
from harness.tracking.records import RunsFolder, read_spec
from tests.support.messages import mentions
from tests.support.public_commands import SHORT, read_scores, read_weights, run_here
from tests.support.stress.cheap_runs import DIVERGING_LR, SHARED_CODE, TRAINING_CODE, CheapRuns
from tests.support.stress.workspace import IMAGES, METHOD, Workspace, write_version
from tests.support.sweeps import without_hashes
from tests.support.tiers import soak_except

pytestmark = pytest.mark.slow
TRAINING = "run byol --name mine --snapshot-every 20"
ON_PHOTOS = f"--data {IMAGES} --set batch_size=32"
TOP1 = "linear.top1"
USES = {
    "final": ["evaluate mine --evaluate knn --name later"],
    "snapshots": ["evaluate mine@all --name later"],
    "weights": ["run byol --set weights=mine --name later"],
    "chain": [
        "run byol --set weights=mine@20 --name middle --snapshot-every 20",
        "evaluate middle@20 --name later",
    ],
}


def use(workspace: Workspace, kind: str) -> list[str]:
    """Give the commands that use `mine`, and return the names of their experiments."""
    for command in USES[kind]:
        workspace.do(command)
    return [command.partition("--name ")[2].split()[0] for command in USES[kind]]


def read_key(workspace: Workspace, name: str = "mine", seed: int = 0) -> str:
    return str(workspace.show(name).frame.query(f"seed == {seed}")["encoder_key"].iloc[0])


def read_values(workspace: Workspace, name: str, cell: str) -> dict[int, float]:
    numbers = workspace.show(name, test="all").numbers
    return {seed: value for (one, seed, metric), value in numbers.items() if (one, metric) == (cell, TOP1)}


def test_evaluate_uses_the_finished_seeds_and_never_pretrains(workspace: Workspace, cheap_runs: CheapRuns) -> None:
    workspace.do(f"{TRAINING} --seeds 2 --first-seed 5")
    work = cheap_runs.work
    workspace.do("evaluate mine --name later")
    assert read_values(workspace, "later", "mine") == read_values(workspace, "mine", "byol")
    assert list(read_values(workspace, "later", "mine")) == [5, 6]
    assert mentions(workspace.do("evaluate mine --seeds 3", code=2).warnings, "mine", 2, 3)
    assert mentions(workspace.do("run later --seeds 3 --replace", code=2).warnings, "mine", 2, 3)
    assert cheap_runs.work == work, "the run has this evaluation already"
    assert "import" not in (workspace.home / "experiments/later/supporting/later.notes.md").read_text()


def test_runs_with_different_seeds_keep_them_and_are_not_paired(workspace: Workspace) -> None:
    workspace.do(f"{TRAINING} --seeds 2")
    workspace.do("run byol --name five --first-seed 5 --seeds 2")
    workspace.do("evaluate mine five --seeds 2 --baseline mine --name later")
    for options in ({}, {"seeds": 2}):
        frame = workspace.show("later", **options).frame.query(f"cell == 'five' and metric == '{TOP1}'")
        assert dict(zip(frame["seed"], frame["value"], strict=True)) == read_values(workspace, "five", "byol")
        assert frame["seed_difference"].isna().all()
    for options in ("--seed 7", "--seed 1 --seeds 2"):
        workspace.do(f"evaluate mine {options}", code=2)


def test_the_summary_does_not_add_up_the_seeds_of_different_rows(workspace: Workspace) -> None:
    workspace.do("run byol --name five --first-seed 5")
    heading, *_ = workspace.do("run simclr --encoder five --seeds 2 --dry-run").output.splitlines()
    assert re.findall(r"\d+", without_hashes(heading)) == ["2"]


def test_files_and_grids_refer_to_runs_like_options(workspace: Workspace) -> None:
    workspace.do(f"{TRAINING} --seeds 2")
    Path("later.yaml").write_text("encoders: [mine]\n")
    workspace.do("run later.yaml --name later")
    assert read_values(workspace, "later", "mine") == read_values(workspace, "mine", "byol")
    Path("further.yaml").write_text("extends: byol\nweights: mine@20\n")
    workspace.do("run further.yaml --name further")
    workspace.do("run byol --set weights=mine@20 --name option")
    assert read_key(workspace, "further") == read_key(workspace, "option") != read_key(workspace)
    assert set(workspace.show("further").frame["cell"]) == {"further"}
    workspace.do("run byol --grid weights=mine:byol,mine:byol@20")
    workspace.do("run byol --set backbone=mine")


def read_evaluations(workspace: Workspace, name: str = "later") -> set[tuple[str, str]]:
    """Return the kind and the dataset of each evaluation of an experiment."""
    keys = workspace.show(name).frame["evaluation_key"]
    specs = [read_spec(RunsFolder(workspace.home / "runs"), key, RunSpec) for key in keys]
    return {(spec.kind, spec.data.dataset) for spec in specs}


def test_evaluate_uses_the_data_of_the_run_unless_other_data_is_named(
    workspace: Workspace, cheap_runs: CheapRuns
) -> None:
    workspace.do(f"{TRAINING} {ON_PHOTOS}")
    work = cheap_runs.work
    workspace.do("evaluate mine --name later")
    assert read_evaluations(workspace) == {("logistic", "photos")}
    assert cheap_runs.work == work, "the run has this evaluation already"
    Path("file.yaml").write_text("encoders: [mine]\n")
    Path("probe.yaml").write_text("extends: knn\ndataset: digits\n")
    for number, (command, expected) in enumerate(
        [
            ("run file.yaml", ("logistic", "photos")),
            (f"evaluate {read_key(workspace)}@20 --evaluate knn", ("knn", "photos")),
            ("evaluate mine --data digits", ("linear", "digits")),
            ("evaluate mine --evaluate-on digits", ("linear", "digits")),
            ("evaluate mine --set dataset=digits", ("linear", "digits")),
            ("evaluate mine --evaluate probe.yaml", ("knn", "digits")),
        ]
    ):
        workspace.do(f"{command} --name case{number}")
        assert read_evaluations(workspace, f"case{number}") == {expected}
    assert mentions(workspace.do("evaluate mine --evaluate linear,probe.yaml", code=2).warnings, "photos", "probe")


def test_runs_on_different_data_are_compared_only_on_named_data(workspace: Workspace) -> None:
    workspace.do(f"{TRAINING} {ON_PHOTOS}")
    workspace.do("run byol --name usual")
    assert mentions(workspace.do("evaluate mine usual", code=2).warnings, "photos", "digits", "--evaluate-on")
    workspace.do(f"evaluate mine usual --evaluate-on {IMAGES} --name later")
    assert read_evaluations(workspace) == {("logistic", "photos")}


def test_a_run_without_labels_is_evaluated_on_the_labelled_data_of_its_experiment(workspace: Workspace) -> None:
    shutil.copytree(Path(IMAGES, "train"), "bare")
    training = "run byol --data ./bare --set batch_size=32"
    workspace.do(f"{training} --evaluate none --name alone")
    assert mentions(workspace.do("evaluate alone", code=2).warnings, "bare", "--evaluate-on")
    workspace.do(f"{training} --evaluate-on {IMAGES} --name mine")
    workspace.do("evaluate mine --name later")
    assert read_evaluations(workspace) == {("logistic", "photos")}


def test_a_run_of_another_profile_is_evaluated_on_its_own_data(workspace: Workspace) -> None:
    workspace.do(TRAINING)
    output = workspace.do(f"evaluate {read_key(workspace)} --profile imagenet --dry-run").output
    (line,) = (line for line in output.splitlines() if line.startswith("evaluate:"))
    assert mentions(line, "digits")


def test_fewer_seeds_are_saved_with_the_evaluation(workspace: Workspace) -> None:
    workspace.do(f"{TRAINING} --seeds 2")
    workspace.do("evaluate mine --evaluate knn --seeds 1 --name later")
    assert set(workspace.show("later").frame["seed"]) == {0}


def test_the_name_of_a_removed_experiment_means_none_of_its_runs(workspace: Workspace) -> None:
    workspace.do(TRAINING)
    workspace.do("evaluate mine --name later")
    workspace.do("clean mine --yes")
    assert mentions(workspace.do("run byol --set weights=mine", code=2).warnings, "mine")


def test_a_table_of_the_paper_takes_a_run_with_any_seed(workspace: Workspace) -> None:
    workspace.do(f"{TRAINING} --first-seed 5")
    workspace.do("run 1a --encoder mine --name later")
    shown = workspace.show("later").frame.dropna(subset="value")
    assert read_key(workspace, seed=5) in set(shown["encoder_key"])


def test_a_diverged_seed_is_not_left_out_of_the_mean(workspace: Workspace) -> None:
    workspace.do(f"{TRAINING} --set lr={DIVERGING_LR}")
    workspace.do("evaluate mine --name later")
    assert set(workspace.show("later").frame["state"]) == {"diverged"}
    assert mentions(workspace.do("run byol --set weights=mine", code=2).warnings, read_key(workspace))


@pytest.mark.usefixtures("cheap_runs")
@pytest.mark.parametrize("command", soak_except(["report later", "mlflow sync"], "report later"))
def test_mlflow_has_the_evaluation_of_a_diverged_run(command: str, tmp_path: Path, data: Path) -> None:
    """Nothing is evaluated, so the experiment has a result but no run of its own."""
    workspace = Workspace(tmp_path / "checkout", data / "digits")  # the fixture would turn off MLflow
    workspace.do(f"{TRAINING} --set lr={DIVERGING_LR}")
    workspace.do("evaluate mine --name later")
    workspace.do(command)
    theirs = workspace.show("later", source=f"sqlite:///{workspace.home}/mlflow.db")
    assert set(theirs.frame["state"]) == {"diverged"}
    assert theirs.numbers == workspace.show("later").numbers


@pytest.mark.parametrize("kind", soak_except(USES, "snapshots", "chain"))
def test_results_follow_a_fix_to_the_code(workspace: Workspace, kind: str, tmp_path: Path, data: Path) -> None:
    workspace.do(TRAINING)
    names = use(workspace, kind)
    write_version(SHARED_CODE, 1)
    for name in names:
        workspace.do(f"run {name} --redo-changed --yes")
    assert mentions(workspace.show("later").warnings, read_key(workspace), SHARED_CODE)

    workspace.do("run mine --redo-changed --yes")
    assert "outdated" in set(workspace.show("later").frame["state"])
    for name in names:
        workspace.do(f"run {name}")
    new = Workspace(tmp_path / "new", data / "digits")
    new.do(TRAINING)
    use(new, kind)
    assert (workspace.show("later").numbers, workspace.show("later").warnings) == (new.show("later").numbers, "")


@pytest.mark.parametrize("kind", soak_except(USES, "final", "chain"))
def test_results_are_outdated_while_their_run_is_retired(
    workspace: Workspace, kind: str, cheap_runs: CheapRuns
) -> None:
    workspace.do(TRAINING)
    first, *_ = use(workspace, kind)
    before = workspace.show("later").numbers
    key = read_key(workspace)
    workspace.do(f"clean --retire {key} --reason wrong")
    shown = workspace.show("later")
    assert (shown.numbers, set(shown.frame["state"])) == ({}, {"outdated"})
    work = cheap_runs.work
    assert mentions(workspace.do(f"run {first}", code=2).warnings, key, "harness run mine")
    assert cheap_runs.work == work
    workspace.do(f"clean --restore {key}")
    assert workspace.show("later").numbers == before


def test_one_command_repeats_a_run_before_the_runs_that_need_it(workspace: Workspace) -> None:
    workspace.do(TRAINING)
    use(workspace, "chain")
    write_version(TRAINING_CODE, 1)
    workspace.do("run later middle mine --redo-changed --yes")
    shown = workspace.show("later")
    assert (set(shown.frame["state"]), shown.warnings) == ({"done"}, "")


@pytest.mark.parametrize(
    ("file", "training"),
    [(METHOD, f"run {METHOD} --name mine"), (IMAGES, f"run byol --data {IMAGES} --set batch_size=32 --name mine")],
)
def test_the_warning_about_an_edited_file_is_shared(workspace: Workspace, file: str, training: str) -> None:
    workspace.do(f"{training} --snapshot-every 20")
    use(workspace, "chain")
    write_version(file, 1)
    assert Path(file).name in workspace.show("later").warnings
    before = workspace.show("later").numbers
    workspace.do(f"{training} --snapshot-every 20 --replace")
    assert mentions(workspace.show("later").warnings, "mine", "middle")
    assert workspace.show("later").numbers == before
    for command in USES["chain"]:
        workspace.do(f"{command} --replace")
    assert not workspace.show("later").warnings


@pytest.mark.parametrize("lr", [0.2, DIVERGING_LR])
def test_the_score_of_a_snapshot_outlives_the_run_and_the_file(
    workspace: Workspace, lr: float, cheap_runs: CheapRuns
) -> None:
    cheap_runs.interrupt_at = 1
    workspace.do(f"{TRAINING} --set lr={lr}", code=130)
    cheap_runs.interrupt_at = None
    assert mentions(workspace.do("evaluate mine", code=2).warnings, "mine")
    workspace.do("evaluate mine@20 --name later")
    before = workspace.show("later").numbers
    assert before
    for command in ("run mine", "clean --snapshots --yes", "evaluate mine@20 --name later"):
        workspace.do(command)
        assert (workspace.show("later").numbers, workspace.show("later").warnings) == (before, "")

    write_version(SHARED_CODE, 1)
    assert mentions(workspace.do("run later --redo-changed --yes", code=2).warnings, 20, read_key(workspace))
    assert workspace.show("later").numbers == before, "a score that cannot be computed again is not retired"


def test_an_import_is_independent_and_its_knn_score_is_one_seed(workspace: Workspace) -> None:
    workspace.do(TRAINING)
    workspace.do("import mine --as kept")
    workspace.do("evaluate kept --evaluate knn --seeds 3 --name later")
    before = workspace.show("later").numbers
    assert {seed for _, seed, _ in before} == {0}
    workspace.do(f"clean {read_key(workspace)} --yes")
    assert (workspace.show("later").numbers, workspace.show("later").warnings) == (before, "")


@pytest.mark.usefixtures("project", "without_mlflow")
@pytest.mark.parametrize("backbone", soak_except(["resnet_tiny", "timm/test_resnet"], "resnet_tiny"))
def test_real_weights_reach_the_evaluation_and_the_next_run(backbone: str) -> None:
    """Check with real training that a reference gives the same scores as an imported copy of the same snapshot."""
    settings = ["--set", f"backbone={backbone}", "--set", "epochs=2", "--set", "image_size=8"]
    run_here("byol", *settings, "--evaluate", "none", "--snapshot-every", "1", "--name", "mine")
    assert main(["import", "mine@1", "--as", "copy"]) == 0
    scores = []
    for name, encoder in (("referring", "mine@1"), ("copying", "copy")):
        run_here("byol", *SHORT, "--set", f"weights={encoder}", "--name", name)
        scores.append(read_scores(name))
    assert scores[0] == scores[1]
    assert read_weights("referring:byol") == read_weights("copying:byol")
