"""Declare sweeps, searches and evaluations of imported encoders without executing their runs."""

import re
from collections.abc import Callable
from pathlib import Path
from unittest.mock import Mock

import pytest

from harness.cli import main
from harness.config.expansion.expand import expand_experiment
from harness.config.expansion.table_spec import TableSpec
from harness.config.find_files import EXPERIMENT_FILE
from harness.config.site_settings import experiments_folder
from harness.study.search import recall_experiment
from harness.tracking.records import Record


def declare(arguments: list[str]) -> None:
    """Execute a command that saves an experiment, and end it before its first run."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("harness.study.stages.check_custom_methods", lambda *_: None)
        patch.setattr("harness.study.stages.hold_packages", Mock(side_effect=InterruptedError))
        with pytest.raises(InterruptedError):
            main(arguments)


def saved_file(name: str) -> Path:
    return experiments_folder() / name / EXPERIMENT_FILE


def without_hashes(text: str) -> str:
    """Return a text in which each default name is reduced to its stem."""
    return re.sub(r"-[0-9a-f]{4}\b", "", text)


def find_file(folder: Path, stem: str, ending: str) -> Path:
    """Return the file of the only table or figure in a folder whose default name has this stem."""
    (file,) = folder.glob(f"{stem}-????.{ending}")
    return file


def expand_named(name: str) -> TableSpec:
    """Return the runs of a saved experiment, or of the final table of a search, with the laptop profile."""
    return expand_experiment(recall_experiment(name, "laptop"), "laptop")


def finish(write_record: Callable[..., Record], sweep: str, validation: dict[str, float]) -> None:
    """Record results for all runs of the given cells; the test result of a cell is its validation score plus 1."""
    table_spec = expand_named(sweep)
    for cell_seed in table_spec.cell_seeds:
        if cell_seed.cell_id in validation:
            score = validation[cell_seed.cell_id] + cell_seed.seed
            chosen = {"metric": cell_seed.validation_metric, "candidates": ["a", "b"], "chosen": "b"}
            if cell_seed.pretraining:
                write_record(cell_seed.encoder, "done")
            write_record(
                cell_seed.evaluation,
                "done",
                results={cell_seed.test_metric: score + 1},
                selection={**chosen, "scores": [0.0, score]},
            )
