"""Find what the notes on tables must say about a run; its record keeps these caveats."""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping, Sequence

from harness.specs.base import RunSpec
from harness.specs.choice import ChoiceSpec
from harness.specs.pretraining import PretrainSpec
from harness.specs.run_key import run_key
from harness.tracking.record import Record
from harness.tracking.runs_folder import RunsFolder


def describe_first_weights(spec: RunSpec, runs: RunsFolder) -> Iterator[str]:
    """Yield the caveats of the encoder from which a pretraining continues."""
    if isinstance(spec, PretrainSpec) and spec.model.weights and (first := runs.read(run_key(spec.model.weights))):
        yield from (f"for its first weights, {caveat}" for caveat in first.caveats)


def describe_chosen_candidate(spec: RunSpec, record: Record, runs: RunsFolder) -> Iterator[str]:
    """Yield the caveats of the candidate whose network a choice has tested without training it again."""
    if isinstance(spec, ChoiceSpec) and spec.retrain is None:
        for key in spec.candidates:
            if str(record.selection.get("chosen")).endswith(key) and (chosen := runs.read(key)):
                yield from chosen.caveats


def describe_skipped_updates(spec: RunSpec, reports: Sequence[Mapping[str, float]]) -> Iterator[str]:
    """Yield the share of the updates that float16 has skipped, given all metrics that a run has reported.

    The share is rounded up to a whole percent, so that the many runs with a few overflows share one note.
    """
    last = {name.partition(".")[2]: value for report in reports for name, value in report.items()}
    if skipped := last.get("skipped_updates"):
        percent = math.ceil(100 * skipped / last["updates"])
        training = "pretraining" if spec.is_pretraining else "evaluation"
        yield f"float16 skipped up to {percent} % of the updates of the {training}, which overflowed"
