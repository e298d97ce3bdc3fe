"""Declare sweeps, searches and evaluations of imported encoders without executing their runs."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from harness.cli import main
from harness.config.expand import expand_table
from harness.tracking.record import Record


def declare(arguments: list[str]) -> None:
    """Execute a command that plans and saves a sweep, and end it before its first run."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("harness.commands.sweep.run", lambda *_: 0)
        patch.setattr("harness.commands.sweep.examine_own_methods", lambda *_: None)
        patch.setattr("harness.commands.search.run_search", lambda *_: 0)
        assert main(arguments) == 0


def finish(write: Callable[..., Record], sweep: str, held_out: dict[str, float]) -> None:
    """Record results for all runs of the given cells; the test result of a cell is its held-out score plus 1."""
    expansion = expand_table(sweep, "laptop")
    for replicate in expansion.replicates:
        if replicate.cell in held_out:
            score = held_out[replicate.cell] + replicate.seed
            chosen = {"metric": "linear_imagenet.valid.top1", "candidates": ["a", "b"], "chosen": "b"}
            if replicate.pretraining:
                write(replicate.subject, "done")
            write(
                replicate.evaluation,
                "done",
                results={"linear_imagenet.top1": score + 1},
                selection={**chosen, "scores": [0.0, score]},
            )
