"""Stale results are never shown silently: after an edit, they are either not used or come with a warning."""

import re
import shutil
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

import harness
from harness.cli import main
from tests.support import CHECKOUT
from tests.support.checkout import Checkout
from tests.support.foreign_encoders import PYTHON_ENCODER
from tests.support.messages import mentions
from tests.support.public_commands import SHORT, read_plan, run_here, write_jpeg_digits
from tests.support.stress.cheap_runs import TRAINING_CODE, CheapRuns
from tests.support.stress.workspace import METHOD, TRANSFORM, Workspace, write_version
from tests.support.sweeps import saved_file
from tests.support.tiers import soak_except

pytestmark = pytest.mark.usefixtures("project")


def edit_file(path: Path, old: str, new: str) -> None:
    text = path.read_text()
    assert text.count(old) == 1
    path.write_text(text.replace(old, new))


def list_missing_runs(*command: str) -> list[tuple[str, str]]:
    """Return the kind and the cell of each run that the command would execute."""
    missing = [run for run in read_plan(*command)["runs"] if run["state"] != "done"]
    return sorted((run["kind"], run["cells"][0].rpartition(":")[2]) for run in missing)


@pytest.mark.slow
def test_an_edited_method_is_trained_again_and_no_other() -> None:
    shutil.copy(CHECKOUT / "examples/methods/barlow_twins.py", "mine.py")
    command = ["--method", "mine.py", "--method", "simclr", *SHORT]
    run_here(*command)
    assert list_missing_runs(*command) == []
    edit_file(Path("mine.py"), "errors.sum() - diagonal", "errors.sum() + diagonal")
    assert list_missing_runs(*command) == [("knn", "mine"), ("pretrain", "mine")]


@pytest.mark.slow
def test_an_edited_encoder_is_evaluated_again() -> None:
    Path("net.py").write_text(PYTHON_ENCODER)
    command = ["--encoder", "net.py", "--evaluate", "knn_imagenet"]
    run_here(*command)
    assert list_missing_runs(*command) == []
    edit_file(Path("net.py"), "nn.ReLU()", "nn.Tanh()")
    ((kind, cell),) = list_missing_runs(*command)
    assert kind == "knn"
    assert cell.startswith("net")


@pytest.mark.soak
def test_a_relabelled_image_makes_all_runs_on_its_folder_new() -> None:
    write_jpeg_digits(Path("photos"), most_per_split=150)
    command = ["byol_r50_300ep", *SHORT, "--data", "./photos"]
    run_here(*command)
    assert read_plan(*command)["to_run"] == 0
    image = min(Path("photos/train/3").iterdir())
    image.rename(Path("photos/train/8", image.name))
    plan = read_plan(*command)
    assert (plan["done"], plan["to_run"]) == (0, 3)


def read_warnings(capsys: pytest.CaptureFixture[str]) -> list[str]:
    """Return what `report` and `run` say of the experiment `mine`, in another working folder."""
    Path("elsewhere").mkdir(exist_ok=True)
    warnings = []
    with pytest.MonkeyPatch.context() as patch:
        patch.chdir("elsewhere")
        for command in ("report", "run"):
            capsys.readouterr()
            assert main([command, "mine"]) == 0
            warnings.append(capsys.readouterr().err)
    return warnings


@pytest.mark.slow
@pytest.mark.usefixtures("without_mlflow")
def test_mended_labels_are_named_until_their_folder_is_named_again(capsys: pytest.CaptureFixture[str]) -> None:
    write_jpeg_digits(Path("photos"), most_per_split=150)
    run_here("byol_r50_300ep", *SHORT, "--data", "./photos", "--name", "mine")
    folder = str(Path("photos").absolute())
    assert folder not in str(read_warnings(capsys))
    image = min(Path("photos/train/3").iterdir())
    image.rename(Path("photos/train/8", image.name))
    assert all(folder in warning for warning in read_warnings(capsys))
    assert read_plan("mine", "--data", "./photos", "--replace")["to_run"] == 3
    run_here("mine", "--data", "./photos", "--replace")
    assert folder not in str(read_warnings(capsys))


@pytest.mark.slow
@pytest.mark.usefixtures("without_mlflow")
def test_an_edited_encoder_is_named_in_any_folder(capsys: pytest.CaptureFixture[str]) -> None:
    Path("net.py").write_text(PYTHON_ENCODER)
    run_here("--encoder", "net.py", "--evaluate", "knn_imagenet", "--name", "mine")
    assert "net.py" not in str(read_warnings(capsys))
    edit_file(Path("net.py"), "nn.ReLU()", "nn.Tanh()")
    assert all("net.py" in warning for warning in read_warnings(capsys))


@pytest.mark.slow
@pytest.mark.usefixtures("without_mlflow")
@pytest.mark.parametrize("option", soak_except(["--method", "--encoder"], "--encoder"))
def test_an_upgraded_package_is_named_without_being_imported(
    option: str, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    package = f"lab_{option.removeprefix('--')}s"
    facts = Path("site-packages", f"{package}-1.0.dist-info")
    facts.mkdir(parents=True)
    (facts / "top_level.txt").write_text(package)
    (facts / "METADATA").write_text(f"Name: {package}\nVersion: 1.0\n")
    Path("site-packages", f"{package}.py").touch()
    monkeypatch.syspath_prepend(facts.parent.absolute())
    if option == "--method":
        source = (CHECKOUT / "examples/methods/barlow_twins.py").read_text()
        Path("own.py").write_text(f"{source}\nimport {package}\n")
        run_here("--method", "own.py", *SHORT, "--name", "mine")
    else:
        Path("own.py").write_text(f"{PYTHON_ENCODER}\nimport {package}\n")
        run_here("--encoder", "own.py", "--evaluate", "knn_imagenet", "--name", "mine")
    assert package not in str(read_warnings(capsys))

    edit_file(facts / "METADATA", "1.0", "2.0")
    del sys.modules[package]
    assert all(mentions(warning, package, "1.0") for warning in read_warnings(capsys))
    assert package not in sys.modules


@pytest.mark.slow
def test_an_edit_to_our_arithmetic_is_named(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    checkout = Checkout(tmp_path / "checkout")
    monkeypatch.setenv("HARNESS_ROOT", str(checkout.root))
    monkeypatch.setenv("HARNESS_HOME", str(checkout.home))
    run_here("table5b", "--seeds", "1", "--cell", "byol")
    checkout.change("training/lars.py", 'alpha=-group["lr"]', 'alpha=-2 * group["lr"]')
    reported = checkout.harness("report", "table5b", "--seeds", "1")
    assert reported.returncode == 0, reported.stderr
    assert "lars.py" in reported.stdout + reported.stderr
    assert "table5b:byol" in reported.stdout + reported.stderr
    assert "schedules.py" not in reported.stdout + reported.stderr


def test_redo_changed_does_not_resume_the_checkpoint_of_old_code(workspace: Workspace, cheap_runs: CheapRuns) -> None:
    cheap_runs.interrupt_at = 1
    workspace.do("run byol --name mine", code=130)
    cheap_runs.interrupt_at = None
    write_version(TRAINING_CODE, 1)
    assert TRAINING_CODE in workspace.do("plan mine").warnings
    workspace.do("run mine --redo-changed --yes")
    assert not workspace.show("mine").warnings


@pytest.mark.slow
def test_a_retired_checkpoint_can_be_restored(workspace: Workspace, cheap_runs: CheapRuns) -> None:
    cheap_runs.interrupt_at = 1
    workspace.do("run byol --evaluate none --name mine", code=130)
    cheap_runs.interrupt_at = None
    (key,) = set(workspace.show("mine").frame["encoder_key"])
    for command in (f"clean --retire {key} --reason wrong", "clean --restore mine", "run mine"):
        workspace.do(command)
    assert cheap_runs.work == 2, "each half of the run is trained once"


def test_results_with_other_settings_are_pointed_out(capsys: pytest.CaptureFixture[str]) -> None:
    run_here("byol_r50_300ep", *SHORT, "--name", "mine")
    assert "optimizer.momentum" not in "".join(capsys.readouterr())
    edit_file(Path("experiments/recipes/byol_r50_300ep.yaml"), "momentum: 0.9", "momentum: 0.8")
    assert main(["report", "mine"]) == 0
    assert "optimizer.momentum" in "".join(capsys.readouterr())


@pytest.mark.slow
@pytest.mark.usefixtures("cheap_runs")
@pytest.mark.parametrize(
    ("file", "command"),
    soak_except([(METHOD, ["run", "--debug"]), (METHOD, ["plan"]), (TRANSFORM, ["report"])], (METHOD, ["plan"])),
)
def test_an_edited_file_is_named_with_the_experiment_that_has_its_old_copy(
    file: str, command: list[str], capsys: pytest.CaptureFixture[str]
) -> None:
    experiment = [METHOD, "--set", f"augmentations={TRANSFORM}"]
    run_here(*experiment, "--name", "first")
    old = Path(file).read_text()
    write_version(file, 1)
    capsys.readouterr()
    assert main([*command, *experiment]) == 0
    (notice,) = capsys.readouterr().err.splitlines()
    assert [name for name in (METHOD, TRANSFORM) if mentions(notice, name)] == [file]
    assert mentions(notice, "first")
    (copy,) = saved_file("first").parent.rglob(Path(file).name)
    assert copy.read_text() == old
    assert "HARNESS_PRECISION" not in notice


@pytest.mark.soak
def test_no_message_about_an_edit_shows_a_whole_hash(capsys: pytest.CaptureFixture[str]) -> None:
    shutil.copy(CHECKOUT / "examples/methods/barlow_twins.py", "mine.py")
    Path("net.py").write_text(PYTHON_ENCODER)
    command = ["--method", "mine.py", *SHORT, "--set", "model.weights=net.py", "--name", "own"]
    run_here(*command)
    assert main(["explain", "own:mine", "--details"]) == 0
    edit_file(Path("mine.py"), "errors.sum() - diagonal", "errors.sum() + diagonal")
    assert main(["plan", *command]) == 2
    assert main(["plan", *command, "--replace"]) == 0
    assert main(["report", "5b", "--set", "model.weights=net.py"]) == 0
    said = "".join(capsys.readouterr())
    assert "mine.py" in said
    assert not re.search("[0-9a-f]{64}", said)


@pytest.mark.slow
@pytest.mark.usefixtures("without_mlflow")
def test_every_use_of_an_encoder_warns_of_an_edited_method(capsys: pytest.CaptureFixture[str]) -> None:
    shutil.copy(CHECKOUT / "examples/methods/barlow_twins.py", "mine.py")
    run_here("--method", "mine.py", *SHORT, "--name", "own")

    def find_warned_uses() -> set[str]:
        uses: dict[str, Callable[[], object]] = {
            "export": lambda: main(["export", "own", "--out", "own.safetensors"]),
            "import": lambda: main(["import", "own:mine", "--as", "copied"]),
            "load_encoder": lambda: harness.load_encoder("own", seed=0),
            "load_method": lambda: harness.load_method("own"),
        }
        warned = set()
        for name, use in uses.items():
            capsys.readouterr()
            assert use() not in (1, 2)
            if mentions(capsys.readouterr().err, "mine.py", "own"):
                warned.add(name)
        return warned

    assert find_warned_uses() == set()
    edit_file(Path("mine.py"), "errors.sum() - diagonal", "errors.sum() + diagonal")
    assert find_warned_uses() == {"export", "import", "load_encoder", "load_method"}
