"""A user's files and results directory, in which commands run with cheap training and are observed from outside."""

import io
import re
import shutil
from collections.abc import Iterator
from contextlib import contextmanager, redirect_stderr, redirect_stdout
from dataclasses import dataclass
from pathlib import Path
from typing import Any, NamedTuple
from unittest import mock

import numpy as np
import pandas as pd
from PIL import Image

import harness
from harness.cli import main
from harness.core.paths import PACKAGE_FOLDER
from harness.core.sources import read_sources
from harness.tracking.code_version import hash_files
from tests.support import CHECKOUT, copy_declarations
from tests.support.stress.cheap_runs import SCORING_CODE, SHARED_CODE, TRAINING_CODE

METHOD = "mine.py"
TRANSFORM = "views.py"
IMAGES = "./photos"
CODE_FILES = (TRAINING_CODE, SCORING_CODE, SHARED_CODE)
EDITABLE = (*CODE_FILES, METHOD, TRANSFORM, IMAGES)
FURTHER_SEEDS = re.compile(r"--seeds \d")
_EXAMPLES = {METHOD: "examples/methods/barlow_twins.py", TRANSFORM: "examples/my_transform.py"}

Place = tuple[str, int, str]  # a cell, a seed and a metric


class Answer(NamedTuple):
    """The exit code of a command, and what it has printed to stdout and stderr."""

    code: int
    output: str
    warnings: str


@dataclass(frozen=True)
class Shown:
    """The results of an experiment, the warnings that come with them, and any offer of further seeds."""

    frame: pd.DataFrame
    warnings: str
    further_seeds: str

    @property
    def numbers(self) -> dict[Place, float]:
        return self.frame.dropna(subset="value").set_index(["cell", "seed", "metric"])["value"].to_dict()


def write_version(file: str, version: int) -> None:
    """Write one of the versions of a user's file in the working folder, or of a file of the harness."""
    line = f"\nVERSION = {version}\n" if version else ""
    if file in _EXAMPLES:
        Path(file).write_text((CHECKOUT / _EXAMPLES[file]).read_text() + line)
    elif file == IMAGES:
        _write_images(version)
    else:  # only the text that a new process would read changes, which is all that the cheap runs use
        read_sources(PACKAGE_FOLDER)[file] = (PACKAGE_FOLDER / file).read_bytes() + line.encode()
        hash_files.cache_clear()


def _write_images(version: int) -> None:
    shutil.rmtree(IMAGES, ignore_errors=True)
    random = np.random.default_rng(version)
    for split, count in (("train", 48), ("test", 8)):
        for number in range(count):
            file = Path(IMAGES, split, str(number % 2), f"{version}-{number}.png")
            file.parent.mkdir(parents=True, exist_ok=True)
            Image.fromarray(random.integers(0, 256, (8, 8, 3), np.uint8)).save(file)


class Workspace:
    """A checkout with a new results directory."""

    def __init__(self, root: Path, digits: Path) -> None:
        shutil.rmtree(root / "home", ignore_errors=True)
        shutil.rmtree(root / "tables" / "built", ignore_errors=True)
        if not root.exists():
            copy_declarations(root)
        shutil.copytree(digits, root / "home" / "data" / "digits")
        self.root = root
        self.home = root / "home"

    def run(self, *words: str) -> Answer:
        """Execute a command; a traceback reaches the caller."""
        with self._new_process() as (output, warnings):
            code = main(list(words))
        return Answer(code, output.getvalue(), warnings.getvalue())

    def do(self, command: str, code: int = 0) -> Answer:
        """Execute a command line in this process, and check its exit code."""
        words = command.split()
        debug = ["--debug"] if words[0] in ("run", "evaluate") and "--submit" not in words else []
        answer = self.run(*words, *debug)
        assert answer.code == code, answer.warnings
        return answer

    def show(self, name: str, **options: Any) -> Shown:
        with self._new_process() as (_, warnings):
            frame = harness.results(name, **options)
        lines = warnings.getvalue().splitlines(keepends=True)
        offers = [line for line in lines if FURTHER_SEEDS.search(line)]
        return Shown(frame, "".join(line for line in lines if line not in offers), "".join(offers))

    @contextmanager
    def _new_process(self) -> Iterator[tuple[io.StringIO, io.StringIO]]:
        """Forget what earlier commands have read, and capture stdout and stderr."""
        with (
            mock.patch.dict("os.environ", HARNESS_ROOT=str(self.root), HARNESS_HOME=str(self.home)),
            mock.patch.dict("harness.specs.datasets._local", clear=True),
            mock.patch.dict("harness.specs.code_file.CODE_SOURCES", clear=True),
            redirect_stdout(io.StringIO()) as output,
            redirect_stderr(io.StringIO()) as warnings,
        ):
            yield output, warnings
