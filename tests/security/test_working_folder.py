"""Plant modules, settings and libraries in the working folder, as a download may do, and check that none is used."""

import json
import os
import pkgutil
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

import harness
from harness.cli import COMMANDS
from harness.config.expansion.expand import expand_table
from harness.core.errors import ConfigError
from harness.data.raw_files.synthetic import encode_jpeg, generate_picture, write_file
from harness.specs.run_key import run_key
from tests.support import CHECKOUT, GOLDEN_FOLDER, python_path
from tests.support.checkout import Checkout
from tests.support.messages import mentions
from tests.support.processes import Child
from tests.support.programs.ports import free_port
from tests.support.recorded_runs import RECORDED
from tests.support.tiers import soak_except

PLANTED = """
import sys
with open({evidence!r}, "a") as file:
    print(__name__, sys.orig_argv, file=file)
sys.exit(1)
"""
# This script is outside the working folder, like the command `harness`. All commands share it, to save imports.
SCRIPT = """
import json, os, sys
from unittest.mock import patch
from harness.cli import main

if __name__ == "__main__":
    for words, code, variables in json.loads(sys.argv[1]):
        with patch.dict(os.environ, variables):
            assert main(words) == code, words
"""
# numba reads its settings when it is imported, and again whenever it compiles.
COMPILE = """
import harness.data.native.jit_cache, numba
print(repr(numba.config.CACHE_DIR), numba.njit(lambda: 1)(), repr(numba.config.CACHE_DIR))
"""
NO_RAY = {"RAY_ADDRESS": "127.0.0.1:1"}
# Arguments, exit code and variables of each command. Only the sweep starts Ray, with two workers so that Ray Train is
# used; the other commands that need Ray get as far as the connection, which they make in the same way.
INVOCATIONS: dict[str, tuple[str, int, dict[str, str]]] = {
    "prepare": ("mine --imagefolder images", 0, {}),
    "import": ("byol_tiny_checkpoint.pkl --as theirs", 0, {}),
    "sweep": ("byol_r50_300ep --method barlow_twins.py --name own", 0, {"HARNESS_DEVICES": "2"}),
    "run": ("table5b --seeds 1", 2, NO_RAY),
    "smoke-test": ("table5b", 2, NO_RAY),
    "search": ("byol_r50_300ep --over optimizer.base_lr=log:0.1:1 --trials 2", 2, NO_RAY),
    "evaluate": ("theirs", 2, NO_RAY),
    "doctor": ("table5b", 1, NO_RAY),
    "run --debug": ("table5b --seeds 1", 0, {}),
    "plan": ("table5b", 0, {}),
    "status": ("table5b", 0, {}),
    "explain": ("table5b:byol", 0, {}),
    "config settings": ("byol_r50_300ep", 0, {}),
    "list": ("", 0, {}),
    "config site": ("", 0, {}),
    "mlflow sync": ("", 0, {}),
    "export results": ("--out results.json", 0, {}),
    "report": ("table5b own --from results.json", 0, {}),
    "report --pdf": (
        "table5b --from laptop.json.gz",
        0,
        {"HARNESS_ROOT": os.environ["HARNESS_ROOT"]},
    ),
    "export": ("table5b:byol", 0, {}),
    "accept-code": ("table5b --reason test", 2, {}),
    "clean --retire": ("{key} --reason test", 0, {}),
    "clean": ("--yes", 0, {}),
    "mlflow ui": ("--port {port}", 0, {}),
}
# These commands start Ray's workers and MLflow's server, which choose their own paths for imports.
WITH_SERVERS = {
    "sweep": ("byol_r50_300ep --method barlow_twins.py --name own", 0, {}),
    "mlflow ui": INVOCATIONS["mlflow ui"],
}


def plant_modules(folder: Path) -> Path:
    """Imitate every module that can be imported, and return the file in which those that are executed leave a line."""
    evidence = folder.with_name("executed.txt")
    evidence.touch()
    for name in {*sys.stdlib_module_names, *(module.name for module in pkgutil.iter_modules())} - {"harness"}:
        (folder / f"{name}.py").write_text(PLANTED.format(evidence=str(evidence)))
    return evidence


def run_python(code: str, folder: Path) -> str:
    """Return what a new Python prints in a folder, without the variables that would hide the files in this folder."""
    variables = {
        name: value for name, value in os.environ.items() if name not in ("NUMBA_CACHE_DIR", "LD_LIBRARY_PATH")
    }
    command = [sys.executable, "-P", "-c", code]
    variables = {**variables, **python_path(CHECKOUT)}
    return subprocess.run(command, cwd=folder, env=variables, stdout=subprocess.PIPE, text=True, check=True).stdout


def test_no_command_is_forgotten() -> None:
    assert {command.split()[0] for command in INVOCATIONS} == COMMANDS.keys()


def test_python_m_harness_imports_nothing_from_the_working_folder(tmp_path: Path) -> None:
    """Check `python -m`, which puts the working folder first on the path."""
    checkout = Checkout(tmp_path)
    evidence = plant_modules(checkout.elsewhere)
    (checkout.elsewhere / "results.json").write_text("{}")
    done = checkout.harness("report", "table5b", "--from", "results.json")
    assert evidence.read_text() == ""
    assert mentions(done.stderr, "results.json", "harness export results")


@pytest.mark.ray
@pytest.mark.server
@pytest.mark.timeout(1200)
@pytest.mark.parametrize("invocations", soak_except([WITH_SERVERS, INVOCATIONS], WITH_SERVERS), ids=["servers", "all"])
def test_no_command_imports_from_the_working_folder(
    invocations: dict[str, tuple[str, int, dict[str, str]]], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Check commands and all processes that they start; a custom method in the same folder must still be trained."""
    checkout = Checkout(tmp_path, epochs=1, cells={"byol": {}})
    folder, script = checkout.elsewhere, tmp_path / "command.py"
    for table in (*checkout.root.glob("*/tables/table*.yaml"), *checkout.root.glob("tables/[tf]*.yaml")):
        if table.name != "table5b.yaml":  # several commands plan all tables
            table.unlink()
    evidence = plant_modules(folder)
    script.write_text(SCRIPT)
    shutil.copy(GOLDEN_FOLDER / "checkpoints" / "byol_tiny_checkpoint.pkl", folder)
    shutil.copy(CHECKOUT / "examples" / "methods" / "barlow_twins.py", folder)
    shutil.copy(RECORDED, folder)
    for number in range(60):
        write_file(
            folder / "images" / f"class{number % 3}" / f"{number}.jpg",
            encode_jpeg(generate_picture(number % 3, number)),
        )
    monkeypatch.setenv("HARNESS_ROOT", str(checkout.root))
    spec = expand_table("5b", "laptop", seeds=1).cell_seeds[0].encoder

    port = free_port()
    commands = [
        ([*command.split(), *words.format(key=run_key(spec), port=port).split()], code, variables)
        for command, (words, code, variables) in invocations.items()
    ]
    options = checkout.command() | {"args": [sys.executable, script, json.dumps(commands)]}
    said = tmp_path / "said.txt"
    with said.open("w") as output, Child(**options, stdout=output, stderr=output) as process:
        process.until(
            lambda: evidence.read_text() or mentions(said.read_text(), f":{port}") or process.poll() is not None,
            every_s=0.2,
        )
        process.terminate()
        assert evidence.read_text() == ""
    assert process.returncode == 0, said.read_text()
    without_ray = sum(variables is NO_RAY for *_, variables in commands)
    assert sum(mentions(line, "RAY_ADDRESS=127.0.0.1:1") for line in said.read_text().splitlines()) == without_ray


def test_the_functions_for_notebooks_import_nothing_from_the_working_folder(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Check the processes that `harness.sweep` starts, and that the notebook's own processes are not affected later."""
    (tmp_path / "download").mkdir()
    monkeypatch.chdir(tmp_path / "download")
    monkeypatch.setenv("HARNESS_HOME", str(tmp_path / "home"))
    monkeypatch.delenv("PYTHONSAFEPATH", raising=False)
    evidence = plant_modules(Path.cwd())
    child = [sys.executable, "-c", "import multiprocessing"]

    def start_child(*_: object, **__: object) -> None:
        raise ConfigError(f"exit code {subprocess.call(child)}")

    monkeypatch.setattr("harness.study.stages.execute_missing", start_child)
    with pytest.raises(ConfigError, match="exit code 0"):
        harness.sweep("byol_r50_300ep", {"objective.tau_base": [0.9]})
    assert evidence.read_text() == ""
    subprocess.call(child)
    # since Python 3.13, `-c` imports linecache before it executes the command
    assert evidence.read_text() in (f"multiprocessing {child}\n", f"linecache {child}\n")


@pytest.mark.parametrize("earlier", ["", "import numba"], ids=["command", "notebook"])
def test_a_file_cannot_choose_the_cache_of_numba(earlier: str, tmp_path: Path) -> None:
    """Check that a file cannot choose numba's cache, whose files are pickles, even if a notebook has imported numba."""
    pytest.importorskip("numba")
    (tmp_path / ".numba_config.yaml").write_text("cache_dir: planted")
    assert run_python(earlier + COMPILE, tmp_path).split() == ["''", "1", "''"]


@pytest.mark.ffcv
def test_ffcv_uses_no_settings_or_libraries_of_the_working_folder(tmp_path: Path) -> None:
    """Check that FFCV's import reads no settings of numba there, and that later programs load no libraries from it."""
    (tmp_path / ".numba_config.yaml").write_text("[")
    (tmp_path / "libc.so.6").write_text("no program that loads this file can start")
    code = "import os, harness.data.loading.ffcv_reader; print(os.system('true'), os.getenv('LD_LIBRARY_PATH'))"
    assert run_python(code, tmp_path) == "0 None\n"
