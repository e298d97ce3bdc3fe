"""Find out whether the decisions of a search to stop trainings still hold, or were made on replaced images."""

from __future__ import annotations

from dataclasses import replace

from harness.config.expanded_table import ExpandedTable
from harness.config.search_state import read_judged_inputs
from harness.tracking.inputs import inputs_differ, read_inputs
from harness.tracking.runs_folder import RunsFolder


def read_training_inputs(expansion: ExpandedTable, runs: RunsFolder) -> dict[str, str]:
    """Return the digests of the inputs of all trainings of a search, as they are now."""
    specs = (spec for replicate in expansion.replicates if (spec := replicate.pretraining))
    return {name: digest for spec in specs for name, digest in read_inputs(runs, spec).items()}


def drop_outdated_stops(expansion: ExpandedTable, runs: RunsFolder) -> ExpandedTable:
    """Return a table that needs its stopped trainings again if they were compared on other inputs than the present.

    The records of the trainings cannot tell, because another sweep may have begun them again since. Trainings that a
    budget of time has kept from beginning were never compared, and stay stopped.
    """
    if not expansion.stopped_trainings:
        return expansion
    judged_inputs = read_judged_inputs(expansion.name, expansion.profile)
    if not inputs_differ(judged_inputs, read_training_inputs(expansion, runs)):
        return expansion
    never_begun = {key: updates for key, updates in expansion.stopped_trainings.items() if not updates}
    return replace(expansion, stopped_trainings=never_begun)
