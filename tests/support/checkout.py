"""Create a temporary checkout with its own HARNESS_HOME, and run harness commands in it."""

import os
import shutil
import subprocess
import sys
import tarfile
from pathlib import Path
from typing import Any

import pandas as pd

from tests.support import CHECKOUT, GOLDEN_FOLDER, copy_declarations
from tests.support.ray_settings import RAY_TEST_ENVIRONMENT
from tests.support.yaml_files import edit_yaml

CELLS = ("byol", "simclr")


class Checkout:
    """A temporary copy of experiments/ and tables/ with only two cells, a few epochs, and an empty HARNESS_HOME."""

    def __init__(
        self, folder: Path, epochs: int = 2, cells: dict[str, dict[str, Any]] | None = None, pause_s: float = 0.0
    ) -> None:
        """Copy the YAML files of tables and experiments.

        cells: replaces the cells of Table 5b; maps each cell's id to its settings.
        pause_s: pause before each update, which gives a test time to interfere, and other processes CPU time.
        """
        self.root, self.home, self.elsewhere = folder / "root", folder / "home", folder / "elsewhere"
        self.elsewhere.mkdir(parents=True)
        copy_declarations(self.root)
        with edit_yaml(self.root / "experiments" / "tables" / "table5b.yaml") as table:
            kept = [cell for cell in table["cells"] if cell["id"] in CELLS]
            table["cells"] = [{"id": name, "set": changes} for name, changes in cells.items()] if cells else kept
            del table["baseline"]  # SimCLR may not be among them
        with edit_yaml(self.root / "tables" / "table5b.yaml") as layout:
            layout["rows"] = [{"cell": name} for name in cells or CELLS]
            del layout["shows_collapse"]  # as in the table of tests/golden/home
            layout["paper"] = {} if cells else {cell: layout["paper"][cell] for cell in CELLS}
        with edit_yaml(self.root / "experiments" / "profiles" / "laptop.yaml") as profile:
            profile["pretrain"]["schedule.epochs"] = {"value": epochs}
            profile["pretrain"]["schedule.warmup_epochs"] = {"value": 0}
            # A large learning rate would amplify float32's rounding errors with every step.
            profile["pretrain"]["optimizer.base_lr"] = {"relative": 0.01}
            # The rules for short runs would undo this learning rate, and tests/golden/home has these values.
            profile["pretrain"]["optimizer.trust_coefficient"] = {"factor": 1.0}
            profile["pretrain"]["objective.tau_base"] = {"complement": 5.0}
            profile["untrained"] = cells is None
            del profile["seeds"]  # the runs in tests/golden/home have several
            profile["linear"]["epochs"] = {"value": 2}
            del profile["linear"]["learning_rates"]  # the paper's low learning rates, for the same two reasons
        if pause_s:
            pause = f"        time.sleep(0 if __import__('os').path.exists('{self.root}/hurry') else {pause_s})\n"
            self.plant("training/loop.py", "        task = self.task\n", pause)

    def hurry(self) -> None:
        """End the pauses before steps, also in the runs that have started."""
        (self.root / "hurry").touch()

    def plant(self, file: str, code: str, fault: str) -> None:
        """Insert the code `fault` before the line `code` in a file of the package, to make the package fail there."""
        self.change(file, code, fault + code)

    def change(self, file: str, old: str, new: str) -> None:
        """Edit a copy of the harness package, which all later commands use."""
        package = self.elsewhere / "harness"  # commands run in `elsewhere` and therefore import this copy
        if not package.exists():
            shutil.copytree(CHECKOUT / "harness", package)  # also copies compiled extensions
        text = (package / file).read_text()
        assert text.count(old) == 1, f"{file} has changed"
        (package / file).write_text(text.replace(old, new))

    def command(self, *words: str, **variables: str) -> dict[str, Any]:
        """Return the arguments for `subprocess.run` that execute a harness command on this temporary checkout."""
        ours = ("HARNESS_", "RAY_", "MLFLOW_", "PROFILE")
        environment = {name: value for name, value in os.environ.items() if not name.startswith(ours)}
        environment |= RAY_TEST_ENVIRONMENT | {
            "HARNESS_ROOT": str(self.root),
            "HARNESS_HOME": str(self.home),
            **variables,
        }
        return {
            "args": [sys.executable, "-m", "harness", *words],
            "cwd": self.elsewhere,
            "env": environment,
            "text": True,
        }

    def harness(self, *words: str, **variables: str) -> subprocess.CompletedProcess[str]:
        """Run a harness command until it ends; only the timeout of the test limits its time."""
        return subprocess.run(**self.command(*words, **variables), capture_output=True, check=False)


def checkout_with_golden_home(folder: Path) -> Checkout:
    """Return a checkout with finished, interrupted and failed runs that an earlier version of the harness wrote."""
    checkout = Checkout(folder)
    with tarfile.open(GOLDEN_FOLDER / "home" / "small.tar.gz") as packed:
        packed.extractall(checkout.home)  # a trusted archive; Debian 12's Python does not support `filter`
    return checkout


def csv_matches_golden(built: Path, kept: Path) -> bool:
    """Return whether a table's details contain everything that an earlier version wrote; new columns are allowed."""
    now, then = (pd.read_csv(path, dtype=str) for path in (built, kept))
    then["metric"] = then["metric"].replace("linear_imagenet.top1", "linear.top1")  # the name that is shown today
    return bool(now[list(then)].equals(then))
