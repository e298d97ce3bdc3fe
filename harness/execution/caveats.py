"""Find what the notes on tables must say about a run; its record keeps these caveats."""

from __future__ import annotations

from collections.abc import Iterator

from harness.specs.base import RunSpec
from harness.specs.pretraining import PretrainSpec
from harness.specs.run_key import run_key
from harness.tracking.runs_folder import RunsFolder


def describe_first_weights(spec: RunSpec, runs: RunsFolder) -> Iterator[str]:
    """Yield the caveats of the encoder from which a pretraining continues."""
    if isinstance(spec, PretrainSpec) and spec.model.weights and (first := runs.read(run_key(spec.model.weights))):
        yield from (f"for its first weights, {caveat}" for caveat in first.caveats)
