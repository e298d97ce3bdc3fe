"""`evaluate NAME` shares the pretraining runs of an experiment. Any other use of our encoders copies the weights."""

import shutil
from pathlib import Path

import pytest

import harness
from harness.cli import main
from harness.evaluation.linear.spec import LinearSpec
from harness.specs.base import RunSpec
from harness.tracking.records import RunsFolder, read_spec
from tests.support.messages import mentions, raises_naming
from tests.support.public_commands import SHORT, read_weights, run_here
from tests.support.stress.cheap_runs import DIVERGING_LR, SCORING_CODE, TRAINING_CODE, CheapRuns
from tests.support.stress.command_model import read_name
from tests.support.stress.workspace import IMAGES, METHOD, Workspace, write_version
from tests.support.tiers import soak_except

pytestmark = pytest.mark.slow
TRAINING = "run byol --name mine --snapshot-every 20"
ON_PHOTOS = f"--data {IMAGES} --set batch_size=32"
TOP1 = "linear.top1"
COPYING = ("evaluate mine@20 --name later", "run byol --set weights=mine --name later")


def read_key(workspace: Workspace, name: str = "mine", seed: int = 0) -> str:
    return str(workspace.show(name).frame.query(f"seed == {seed}")["encoder_key"].iloc[0])


def read_values(workspace: Workspace, name: str, cell: str) -> dict[int, float]:
    numbers = workspace.show(name, test="all").numbers
    return {seed: value for (one, seed, metric), value in numbers.items() if (one, metric) == (cell, TOP1)}


def list_runs(workspace: Workspace, name: str) -> set[tuple[str, int, str, str]]:
    frame = workspace.show(name).frame
    return set(frame[["cell", "seed", "encoder_key", "evaluation_key"]].itertuples(index=False, name=None))


@pytest.mark.parametrize("training", soak_except([TRAINING, "run byol simclr --grid lr=0.2,0.4 --name mine"], TRAINING))
def test_evaluate_gives_the_runs_of_run_under_a_new_name(workspace: Workspace, training: str) -> None:
    workspace.do(f"{training} --seeds 2 --first-seed 5")
    before = workspace.show("mine").numbers
    assert read_name(workspace.do("evaluate mine --evaluate knn --dry-run")) != "mine"
    workspace.do("evaluate mine --evaluate knn --name later")
    workspace.do("run mine --evaluate knn --name same")
    assert list_runs(workspace, "later") == list_runs(workspace, "same") != list_runs(workspace, "mine")
    assert set(workspace.show("later").frame["seed"]) == {5, 6}
    assert workspace.show("mine").numbers == before


@pytest.mark.parametrize("epochs", ["--set evaluate.epochs=1", "--grid evaluate.epochs=1,2"])
def test_evaluate_drops_only_the_settings_that_the_new_evaluation_lacks(workspace: Workspace, epochs: str) -> None:
    workspace.do(f"run byol {epochs} --set evaluate.image_size=8 --name mine")
    assert mentions(workspace.do("evaluate mine --evaluate knn --name later").warnings, "evaluate.epochs")
    workspace.do("run byol --evaluate knn --set evaluate.image_size=8 --name same")
    assert list_runs(workspace, "later") == list_runs(workspace, "same")


def test_evaluate_uses_the_finished_seeds_and_names_the_others(workspace: Workspace, cheap_runs: CheapRuns) -> None:
    workspace.do(f"{TRAINING} --seeds 3 --first-seed 5")
    workspace.do(f"clean {read_key(workspace, seed=6)} --yes")
    work = cheap_runs.work
    assert mentions(workspace.do("evaluate mine --name later").warnings, "mine", 6)
    assert read_values(workspace, "later", "byol") == read_values(workspace, "mine", "byol")
    assert list(read_values(workspace, "later", "byol")) == [5, 7]
    workspace.do("evaluate mine --seeds 1 --name first")
    assert set(workspace.show("first").frame["seed"]) == {5}
    assert cheap_runs.work == work, "the runs have this evaluation already"


def test_evaluate_never_replaces_a_requested_seed_with_another(workspace: Workspace) -> None:
    workspace.do(f"{TRAINING} --seeds 3")
    key = read_key(workspace, seed=1)
    workspace.do(f"clean --retire {key} --reason wrong")
    for count in (2, 3):
        assert mentions(workspace.do(f"evaluate mine --seeds {count}", code=2).warnings, key, "retired")


def test_evaluate_explains_how_to_select_the_best_cell_of_a_sweep(workspace: Workspace) -> None:
    workspace.do("run byol --grid lr=0.2,0.4 --name mine")
    assert mentions(workspace.do("evaluate mine --evaluate knn --cell best", code=2).warnings, "evaluate mine:best")
    workspace.do("evaluate mine:best --evaluate knn")


def test_evaluate_with_another_profile_names_the_profile_and_accepts_a_run_key(workspace: Workspace) -> None:
    workspace.do(TRAINING)
    for encoder in ("mine", "mine:byol"):
        refusal = workspace.do(f"evaluate {encoder} --profile cifar10", code=2).warnings
        assert mentions(refusal, "--profile laptop", "harness plan mine --runs")
    workspace.do(f"evaluate {read_key(workspace)} --profile cifar10 --dry-run")


def test_evaluate_never_pretrains(workspace: Workspace, cheap_runs: CheapRuns, monkeypatch: pytest.MonkeyPatch) -> None:
    workspace.do(TRAINING)
    key = read_key(workspace)
    work = cheap_runs.work
    for options in ("--seeds 2", "--seed 7", "--set schedule.epochs=3"):
        assert mentions(workspace.do(f"evaluate mine {options}", code=2).warnings, "harness run mine")
    with monkeypatch.context() as patch, raises_naming(harness.ConfigError, "harness run mine"):
        patch.setenv("HARNESS_HOME", str(workspace.home))
        harness.evaluate("mine", seeds=2, debug=True)
    write_version(TRAINING_CODE, 1)
    assert mentions(workspace.do("evaluate mine --redo-changed --yes", code=2).warnings, key, TRAINING_CODE)
    workspace.do(f"clean --retire {key} --reason wrong")
    assert mentions(workspace.do("evaluate mine", code=2).warnings, key, "retired")
    assert cheap_runs.work == work


def test_a_search_over_the_evaluation_trains_no_new_seeds(workspace: Workspace) -> None:
    workspace.do(TRAINING)
    encoders = set(workspace.home.glob("runs/*/*/snapshots"))
    workspace.do("evaluate mine --over epochs=1,2 --trials 2 --name later")
    assert workspace.show("later.best").frame["encoder_key"].nunique() == 1
    assert set(workspace.home.glob("runs/*/*/snapshots")) == encoders


def test_the_row_of_a_copy_names_the_seed_and_the_run(workspace: Workspace) -> None:
    workspace.do(f"{TRAINING} --seeds 2 --first-seed 5")
    keys = {seed: read_key(workspace, seed=seed)[:8] for seed in (5, 6)}
    lines = workspace.do("evaluate mine mine:byol:6@20 --name later").output.splitlines()
    _, _, first, second = (line for line in lines if line.startswith("|"))
    assert mentions(first, 5, keys[5])
    assert mentions(second, 6, keys[6])
    assert "not trained" not in (workspace.home / "experiments/later/supporting/later.notes.md").read_text()
    assert mentions(workspace.do("run byol --set weights=mine --dry-run").output, 5, keys[5])
    assert mentions(workspace.do("evaluate mine:byol --label mine:byol=Ours --dry-run").output, "Ours", keys[5])


def test_the_copy_of_an_untrained_encoder_gets_the_images_of_its_cell(workspace: Workspace) -> None:
    workspace.do("run byol --set image_size=24 --set augmentation_style=torchvision --name mine")
    workspace.do("evaluate mine:untrained --name later")
    (key,) = set(workspace.show("later").frame["evaluation_key"])
    original = workspace.show("mine").frame.query("cell == 'untrained'")["evaluation_key"].iloc[0]
    store = RunsFolder(workspace.home / "runs")
    images = read_spec(store, key, LinearSpec).data
    assert images == read_spec(store, original, LinearSpec).data
    assert (images.image_size, images.augmentation_style) == (24, "torchvision")


def test_files_and_grids_refer_to_runs_like_options(workspace: Workspace) -> None:
    workspace.do(TRAINING)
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
            ("evaluate mine --data digits", ("logistic", "digits")),
            ("evaluate mine --set dataset=digits", ("logistic", "digits")),
            ("evaluate mine@20 --data digits", ("linear", "digits")),
            ("evaluate mine@20 --set dataset=digits", ("linear", "digits")),
            ("evaluate mine@20 --evaluate probe.yaml", ("knn", "digits")),
        ]
    ):
        workspace.do(f"{command} --name case{number}")
        assert read_evaluations(workspace, f"case{number}") == {expected}
    workspace.do("evaluate mine@20 --evaluate linear,probe.yaml --name both")
    assert {dataset for _, dataset in read_evaluations(workspace, "both")} == {"photos", "digits"}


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
    workspace.do(f"{training} --evaluate-on {IMAGES} --name mine")
    for number, cell in enumerate(("", ":byol")):
        assert mentions(workspace.do(f"evaluate alone{cell}", code=2).warnings, "bare", "--evaluate-on")
        for name, options in (("mine", ""), ("alone", f"--data {IMAGES}")):
            workspace.do(f"evaluate {name}{cell} {options} --name {name}{number}")
            assert read_evaluations(workspace, f"{name}{number}") == {("logistic", "photos")}


def test_a_run_of_another_profile_is_evaluated_on_its_own_data(workspace: Workspace) -> None:
    workspace.do(TRAINING)
    output = workspace.do(f"evaluate {read_key(workspace)} --profile imagenet --dry-run").output
    (line,) = (line for line in output.splitlines() if line.startswith("evaluate:"))
    assert mentions(line, "digits")


def test_the_name_of_a_removed_experiment_means_none_of_its_runs(workspace: Workspace) -> None:
    workspace.do(TRAINING)
    workspace.do("run byol --set weights=mine --name later")
    workspace.do("clean mine --yes")
    assert mentions(workspace.do("run byol --set weights=mine", code=2).warnings, "mine")


def test_a_table_of_the_paper_takes_a_run_with_any_seed(workspace: Workspace) -> None:
    workspace.do(f"{TRAINING} --first-seed 5")
    workspace.do("run 1a --encoder mine --name later")
    shown = workspace.show("later").frame.dropna(subset="value")
    assert len(shown.query("cell.str.contains('mine')")) > 0


def test_a_diverged_seed_is_not_left_out_of_the_mean(workspace: Workspace) -> None:
    workspace.do(f"{TRAINING} --set lr={DIVERGING_LR}")
    workspace.do("evaluate mine --name later")
    assert set(workspace.show("later").frame.query("cell == 'byol'")["state"]) == {"diverged"}
    assert mentions(workspace.do("run byol --set weights=mine", code=2).warnings, read_key(workspace))


def test_the_results_of_evaluate_follow_their_pretraining_run(workspace: Workspace) -> None:
    workspace.do(TRAINING)
    workspace.do("evaluate mine --evaluate knn --name later")
    before = workspace.show("later").numbers
    write_version(TRAINING_CODE, 1)
    assert mentions(workspace.show("later").warnings, TRAINING_CODE)
    workspace.do("run mine --redo-changed --yes")
    assert "byol" not in {cell for cell, _, _ in workspace.show("later").numbers}
    workspace.do("run later")
    after = workspace.show("later")
    assert (after.numbers.keys(), after.warnings) == (before.keys(), "")
    assert after.numbers != before


@pytest.mark.parametrize("command", COPYING)
def test_a_copy_keeps_its_results_and_says_that_its_run_has_changed(workspace: Workspace, command: str) -> None:
    workspace.do(TRAINING)
    key = read_key(workspace)
    workspace.do(command)
    before = workspace.show("later").numbers
    workspace.do(f"clean --retire {key} --reason wrong")
    assert mentions(workspace.show("later").warnings, key, "wrong")
    workspace.do(f"clean --restore {key}")
    assert not workspace.show("later").warnings
    write_version(TRAINING_CODE, 1)
    assert mentions(workspace.show("later").warnings, key[:8], TRAINING_CODE)
    workspace.do("run mine --redo-changed --yes")
    assert mentions(workspace.show("later").warnings, key[:8], "repeated")
    assert workspace.show("later").numbers == before

    workspace.do(f"{command} --replace")
    after = workspace.show("later")
    assert (after.numbers.keys(), after.warnings) == (before.keys(), "")
    assert after.numbers != before


def test_copying_warns_about_an_edited_method(workspace: Workspace) -> None:
    workspace.do(f"run {METHOD} --name mine")
    write_version(METHOD, 1)
    assert mentions(workspace.do("run byol --set weights=mine --dry-run").warnings, METHOD)


def test_the_copy_of_a_snapshot_outlives_the_run(workspace: Workspace, cheap_runs: CheapRuns) -> None:
    cheap_runs.interrupt_at = 1
    workspace.do(TRAINING, code=130)
    cheap_runs.interrupt_at = None
    key = read_key(workspace)
    assert mentions(workspace.do("evaluate mine", code=2).warnings, key)
    workspace.do("evaluate mine@20 --name later")
    before = workspace.show("later").numbers
    assert before
    write_version(SCORING_CODE, 1)
    for command in ("run mine", f"clean {key} --yes", "run later --redo-changed --yes"):
        workspace.do(command)
    after = workspace.show("later")
    assert after.numbers.keys() == before.keys()
    assert after.numbers != before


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
    """Check with real training that a copy gets the score of its run, and that a new run starts from its weights."""
    settings = ["--set", f"backbone={backbone}", "--set", "epochs=2", "--set", "image_size=8"]
    style = ["--set", "augmentation_style=torchvision", "--set", "mean=[0.1,0.2,0.3]", "--set", "std=[0.5,0.5,0.5]"]
    run_here("byol", *settings, *style, "--evaluate", "none", "--snapshot-every", "1", "--name", "mine")
    scores = []
    for encoder, cell in (("mine", "byol"), ("mine@2", "mine-2")):
        results = harness.evaluate(encoder, evaluate="knn", debug=True).query(f"cell == '{cell}'")
        scores.append(dict(zip(results["metric"], results["value"], strict=True)))
    assert scores[1]["knn.top1"] > 0
    assert scores[1].items() <= scores[0].items()

    assert main(["import", "mine@1", "--as", "copy"]) == 0
    for name, encoder in (("direct", "mine@1"), ("imported", "copy")):
        run_here("byol", *SHORT, "--set", f"weights={encoder}", "--name", name)
    assert read_weights("direct:byol") == read_weights("imported:byol") != read_weights("mine@1")
