"""Helpers for tests in several folders. This file gives tests the folders of this checkout."""

import os
import shutil
from pathlib import Path

CHECKOUT = Path(__file__).parents[2]
GOLDEN_FOLDER = CHECKOUT / "tests" / "golden"
LAPTOP_PROFILE = Path("experiments/profiles/laptop.yaml")
STARTUP_FOLDER = CHECKOUT / "tests" / "support" / "startup"
# Prints the commands of a target in the checkout, without those that would install something first.
MAKE_DRY_RUN = ("make", "--silent", "--dry-run", "--old-file=.venv/ready", "--old-file=.venv/ffcv")


def python_path(*folders: str | Path) -> dict[str, str]:
    """Return the variable PYTHONPATH with these folders, and with the folder that makes processes start faster."""
    return {"PYTHONPATH": os.pathsep.join(map(str, (*folders, STARTUP_FOLDER)))}


def copy_declarations(root: Path) -> None:
    """Copy experiments/ and tables/, without reports and imported encoders, into a temporary checkout.

    The laptop profile is replaced by a frozen copy, so that tests do not depend on its tuning.
    """
    outputs = shutil.ignore_patterns("built", "imported")
    for folder in ("experiments", "tables"):
        shutil.copytree(CHECKOUT / folder, root / folder, ignore=outputs, dirs_exist_ok=True)
    shutil.copyfile(GOLDEN_FOLDER / "laptop.yaml", root / LAPTOP_PROFILE)
