"""Execute the cells of examples/free_gpu.ipynb as they are written, without Jupyter."""

import json
import os
import re
import shlex
import shutil
import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pandas as pd
import pytest

from harness.cli import parse_arguments
from harness.config.expansion.expand import expand_table
from harness.core.paths import record_trust
from harness.study.report import report_folder
from harness.study.study import Study
from tests.support import CHECKOUT, MAKE_DRY_RUN, copy_declarations
from tests.support.messages import mentions, raises_naming
from tests.support.ray_settings import RAY_TEST_ENVIRONMENT

NOTEBOOK = json.loads((CHECKOUT / "examples" / "free_gpu.ipynb").read_text())
CODE = {cell["id"]: "".join(cell["source"]) for cell in NOTEBOOK["cells"] if cell["cell_type"] == "code"}


def execute_cells(variables: dict[str, Any], *cells: str) -> None:
    for cell in cells:
        exec(compile(CODE[cell], f"cell {cell}", "exec"), variables)


@pytest.fixture
def notebook(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> dict[str, Any]:
    """Return the notebook's variables after its settings, beside a checkout; `shown` collects what it displays."""
    shown: list[str] = []
    display = SimpleNamespace(display=shown.append, Markdown=str, SVG=lambda filename: Path(filename).read_text())
    monkeypatch.setitem(sys.modules, "IPython", SimpleNamespace(display=display))
    variables: dict[str, Any] = {"shown": shown}
    execute_cells(variables, "settings")
    copy_declarations(tmp_path / variables["FOLDER"])
    shutil.copytree(CHECKOUT / "docs/results", tmp_path / variables["FOLDER"] / "docs/results")
    for name in list(os.environ):
        if name.startswith(("HARNESS_", "RAY_", "MLFLOW_")):
            monkeypatch.delenv(name)
    for name, value in RAY_TEST_ENVIRONMENT.items():
        monkeypatch.setenv(name, value)
    monkeypatch.chdir(tmp_path)
    record_trust(tmp_path / variables["FOLDER"])  # a real clone needs none, because the code is imported from it
    execute_cells(variables, "commands")
    variables["python"] = Path(sys.executable)
    return variables


def test_the_time_on_a_t4_is_predicted_first(
    notebook: dict[str, Any], capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Check that the notebook's own settings give runs of ten epochs that a T4 can execute, before any data exist."""
    assert list(CODE).index("plan") < list(CODE).index("data")
    execute_cells(notebook, "plan")
    lines = capsys.readouterr().out.splitlines()
    assert any(mentions(line, 3, 4, "notebook") for line in lines), "3 pretraining runs and 4 evaluations"
    assert any(mentions(line.upper(), "T4") and len(re.findall(r"\b\d+\b", line)) >= 2 for line in lines), (
        "a range of times"
    )
    monkeypatch.chdir(notebook["checkout"])
    byol = expand_table("5b", "notebook", seeds=1, cell_id="byol").cell_seeds[0].pretraining
    assert (byol.data.dataset, byol.model.encoder, byol.schedule.epochs) == ("cifar10", "resnet18_cifar", 10)
    assert parse_arguments(["prepare", *shlex.split(notebook["PREPARE"])]).download == ""


def test_the_table_is_read_where_the_notebooks_settings_write_it(
    notebook: dict[str, Any], monkeypatch: pytest.MonkeyPatch
) -> None:
    commands: list[str] = []
    notebook["run_harness"] = commands.append
    execute_cells(notebook, "plan", "train")
    monkeypatch.chdir(notebook["checkout"])
    monkeypatch.setenv("HARNESS_PRECISION", notebook["PRECISION"])
    options = parse_arguments(commands[-1].split())
    study = Study("5b", profile=options.profile, seeds=options.seeds)
    assert notebook["built"] == report_folder(study.resolved.variant)


def test_the_check_is_the_command_of_make_and_runs_only_on_request(notebook: dict[str, Any]) -> None:
    commands: list[str] = []
    notebook["run_harness"] = commands.append
    execute_cells(notebook, "check")
    assert not commands
    notebook["CHECK"] = True
    execute_cells(notebook, "check")
    of_make = subprocess.check_output(
        [*MAKE_DRY_RUN, "accept-imagenette"], cwd=CHECKOUT, env={"PATH": os.defpath}, text=True
    )
    assert [command.split() for command in commands] == [line.split()[2:] for line in of_make.splitlines()]


def test_a_failing_command_stops_the_notebook(notebook: dict[str, Any]) -> None:
    """Check that "run all" does not go on to show the results of an earlier execution."""
    with raises_naming(RuntimeError, 3):
        notebook["run_program"](sys.executable, "-c", "raise SystemExit(3)")


def test_the_installation_asks_for_what_it_lacks(notebook: dict[str, Any], monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that nothing is installed without a GPU or an address, and that the address is cloned before make runs."""
    programs: list[tuple[str, ...]] = []
    notebook["run_program"] = lambda *words, **_: programs.append(words)
    shutil.rmtree(notebook["checkout"])
    monkeypatch.setenv("PATH", "")
    with pytest.raises(RuntimeError, match="GPU"):
        execute_cells(notebook, "install")
    notebook["GPU"] = "cpu"
    with pytest.raises(RuntimeError, match="REPOSITORY"):
        execute_cells(notebook, "install")
    assert not programs
    notebook["REPOSITORY"] = "https://example.org/harness.git"
    execute_cells(notebook, "install")
    clone, install = programs
    assert clone[-2:] == (notebook["REPOSITORY"], str(notebook["checkout"]))
    assert install[0] == "make"


def test_a_new_environment_gets_the_torch_for_old_drivers(notebook: dict[str, Any]) -> None:
    programs: list[tuple[str, ...]] = []
    notebook.update(GPU="cpu", run_program=lambda *words, **_: programs.append(words))
    notebook["python"] = notebook["checkout"] / "missing"
    execute_cells(notebook, "install")
    *_, create, install = programs
    assert "venv" in create
    assert "HARNESS_TORCH=cuda12" in install
    assert "tools/setup.sh" in subprocess.check_output(
        [*install, "--dry-run", "--always-make"], cwd=CHECKOUT, text=True
    )


def test_only_one_of_kaggle_s_two_gpus_is_used(
    notebook: dict[str, Any], capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("CUDA_VISIBLE_DEVICES", "0,1")
    notebook["run_program"](sys.executable, "-c", "import os; print(os.environ['CUDA_VISIBLE_DEVICES'])")
    assert capsys.readouterr().out == "0\n"


def test_nothing_is_compiled(notebook: dict[str, Any], capsys: pytest.CaptureFixture[str]) -> None:
    """Check that commands get the switch that forbids compilation, whose minutes the predicted time leaves out."""
    notebook["run_program"](sys.executable, "-c", "import os; print(os.environ.get('HARNESS_COMPILE'))")
    assert capsys.readouterr().out == "0\n"


@pytest.mark.soak
@pytest.mark.ray
@pytest.mark.timeout(900)
def test_the_notebook_at_laptop_scale(notebook: dict[str, Any]) -> None:
    """Check that all cells after the installation lead to our table and curves, and to the published ones."""
    notebook.update(GPU="cpu", PRECISION="", PROFILE="laptop", EPOCHS=2, PREPARE="digits")
    execute_cells(notebook, *list(CODE)[list(CODE).index("install") + 1 :])
    table, curves, published_table, published_curves = notebook["shown"]
    numbers = pd.read_csv(notebook["built"] / "supporting" / "table5b.details.csv")
    ours = numbers[numbers["metric"] == "linear.top1"].set_index("cell")["ours"].dropna()
    assert set(ours.index) - {"untrained"} == {"byol", "simclr", "nopred_ema_beta0"}
    assert re.search(rf"BYOL .*{ours['byol']:.1f}.*72\.5", table)
    assert mentions(published_table, "CIFAR-10", 49.7)
    assert "<svg" in curves
    assert "<svg" in published_curves
    assert curves != published_curves
