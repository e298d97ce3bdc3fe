"""Convert between records or definitions of experiments, and the tags, parameters and metrics in MLflow."""

from __future__ import annotations

import hashlib
import itertools
import math
import re
import sys
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import replace
from typing import Any

from harness.specs.run_key import flatten_settings
from harness.tracking.metric_log import MetricPoint
from harness.tracking.record import FINISHED_STATES, Record
from harness.tracking.store import TrackedRun

KEY_TAG = "harness.key"
# MLflow's own tag for the name of a run
NAME_TAG = "mlflow.runName"
STARTED_TAG = "harness.started"
CODE_TAG = "harness.code"  # the digests of all code that has worked on a run, separated by commas
_DIGEST_TAG = "harness.digest"
_PACKAGES_TAG = "harness.packages"
_STATE_TAG = "harness.state"
MLFLOW_INFINITY = sys.float_info.max  # MLflow stores an infinite number as the largest floating-point number
RESULT_PREFIX = "result."
COST_PREFIX = "cost."
# the tags that are set when a run is created in MLflow
CREATION_TAGS = (STARTED_TAG, "harness.forgotten")
_FLAG_PREFIX = "harness.flag."
_INPUTS_PREFIX = "harness.inputs."
_CAVEATS_TAG = "harness.caveats"  # one in each line
# the beginnings of the names of tags that only some runs have
OUTCOME_TAG_PREFIXES = ("harness.error", "harness.selection", _FLAG_PREFIX, _INPUTS_PREFIX, _CAVEATS_TAG)
_OUTPUT_TAG = "harness.output"
INPUTS_PER_TAG = 100  # a tag has at most 5000 characters, and a choice may have hundreds of candidates
_DEFINITION_PREFIX = "harness.definition."
CHARACTERS_PER_TAG = 5000


def run_tags(record: Record, stamp: str, drop_count: int) -> dict[str, str]:
    tags = {
        "harness.kind": record.kind,
        _STATE_TAG: record.state,
        _DIGEST_TAG: _digest(record),
        "harness.seed": str(record.spec.get("seed", "")),
        "harness.commit": record.commit,
        CODE_TAG: ",".join(record.code_digests),
        _OUTPUT_TAG: record.output,
        STARTED_TAG: repr(record.started_unix_s),
        "harness.forgotten": str(drop_count),
        "harness.stamp": stamp,
    }
    tags.update({f"{_FLAG_PREFIX}{flag}": str(value).lower() for flag, value in record.flags.items()})
    inputs = [f"{name}={digest}" for name, digest in sorted(record.inputs.items())]
    for start in range(0, len(inputs), INPUTS_PER_TAG):
        tags[f"{_INPUTS_PREFIX}{start}"] = " ".join(inputs[start : start + INPUTS_PER_TAG])
    if record.packages:
        tags[_PACKAGES_TAG] = record.packages[:4900]
    if record.selection:
        tags["harness.selection"] = ", ".join(f"{what}={value}" for what, value in record.selection.items())[:4900]
    if record.caveats:
        tags[_CAVEATS_TAG] = _join_caveats(record)
    if record.error:
        tags["harness.error"] = record.error[:4900]
    return tags


def parse_mlflow_run(
    key: str, run_id: str, experiment: str, tags: Mapping[str, str], metrics: Mapping[str, float]
) -> TrackedRun:
    """Convert the tags and the last metrics of a run in MLflow to the form in which reports use them."""
    results = {
        metric.removeprefix(RESULT_PREFIX): _restore_infinity(value)
        for metric, value in metrics.items()
        if metric.startswith(RESULT_PREFIX)
    }
    flags = {
        tag.removeprefix(_FLAG_PREFIX): value == "true" for tag, value in tags.items() if tag.startswith(_FLAG_PREFIX)
    }
    state, stamp = tags.get(_STATE_TAG, "running"), tags.get("harness.stamp", "")
    entries = " ".join(value for tag, value in tags.items() if tag.startswith(_INPUTS_PREFIX)).split()
    inputs = {name: digest for name, _, digest in (entry.partition("=") for entry in entries)}
    output = tags.get(_OUTPUT_TAG, "")
    caveats = tuple(tags[_CAVEATS_TAG].split("\n")) if _CAVEATS_TAG in tags else ()
    run = TrackedRun(key, run_id, state, stamp, results, flags, dict(tags), experiment, True, inputs, output, caveats)
    return replace(run, intact=tags.get(_DIGEST_TAG) == _digest(run), packages=tags.get(_PACKAGES_TAG, ""))


def group_metrics(values: Iterable[tuple[int, int, str, float]]) -> list[MetricPoint]:
    """Join MLflow's single values, each with its time, update and name, to the points that a run has reported."""
    points: dict[tuple[int, int], dict[str, float]] = {}
    for time_unix_ms, step, name, value in values:
        points.setdefault((step, time_unix_ms), {})[name] = _restore_infinity(value)
    return [MetricPoint(time_unix_ms, step, metrics) for (step, time_unix_ms), metrics in sorted(points.items())]


def agrees_with_record(stored: TrackedRun, record: Record) -> bool:
    """Return whether MLflow has all values of a record that reports use, and their digest.

    The digest alone proves nothing, because whoever changes a number in MLflow can change this tag too.
    """
    return stored.intact and _digest(stored) == _digest(record)


def _restore_infinity(value: float) -> float:
    return math.copysign(math.inf, value) if abs(value) >= MLFLOW_INFINITY else value


def _join_caveats(run: Record | TrackedRun) -> str:
    return "\n".join(run.caveats)[:CHARACTERS_PER_TAG]


def _digest(run: Record | TrackedRun) -> str:
    """Return a hash of all values that reports use, by which a report notices if numbers were changed in MLflow."""
    # adding 0.0 turns -0.0 into 0.0, so that both give the same hash
    numbers = sorted((name, repr(_restore_infinity(value) + 0.0)) for name, value in run.results.items())
    values = (run.state, numbers, sorted(run.flags.items()), sorted(run.inputs.items()), run.output)
    return text_digest(repr(values) + _join_caveats(run))


def text_digest(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()[:16]


def pick_mlflow_run(runs: Iterable[tuple[str, Mapping[str, str]]], start_time: float | None) -> str | None:
    """Choose one of several MLflow runs with the same key, given their ids and tags, and return its id.

    If two processes have sent the same run at the same time, MLflow may contain it twice. If two copies of a run have
    the same start time, the copy with the smaller id is chosen.

    Without `start_time`, the latest copy that is finished or retired is chosen. Copies that it has superseded stay
    finished in MLflow, and must not return when it is retired. A later copy that is running or has failed may be
    another user's, and says nothing against a result.
    """
    if start_time is not None:
        return min((run for run, tags in runs if tags.get(STARTED_TAG) == repr(start_time)), default=None)

    def place(run: tuple[str, Mapping[str, str]]) -> tuple[bool, float, str]:
        settled = run[1].get(_STATE_TAG) in (*FINISHED_STATES, "retired")
        return not settled, -float(run[1].get(STARTED_TAG, 0.0)), run[0]

    return min(runs, key=place, default=("", {}))[0] or None


def run_parameters(spec: Mapping[str, Any]) -> Iterator[tuple[str, str]]:
    """Yield the name and value of each setting in a spec, in a form and length that MLflow accepts."""
    return ((name, str(value)[:6000]) for name, value in flatten_settings(spec))


def escape_tag_name(name: str) -> str:
    """Replace `+`, which the name of an experiment may contain, and which MLflow refuses, by a space."""
    return name.replace("+", " ")


def definition_tags(name: str, text: str) -> dict[str, str]:
    """Return the tags of MLflow's experiment that hold a definition: its numbered parts, then its length and digest."""
    head, starts = _DEFINITION_PREFIX + escape_tag_name(name), range(0, len(text), CHARACTERS_PER_TAG)
    parts = {f"{head}/{number}": text[start : start + CHARACTERS_PER_TAG] for number, start in enumerate(starts)}
    return {**parts, head: f"{len(text)} {text_digest(text)}"}


def parse_definitions(tags: Mapping[str, str]) -> dict[str, str]:
    """Return the definitions in the tags of MLflow's experiment, except those that are incomplete or were edited."""
    definitions = {}
    for head, value in tags.items():
        if head.startswith(_DEFINITION_PREFIX) and (match := re.fullmatch(r"(\d{1,9}) (\w+)", value)):
            parts = itertools.takewhile(bool, (tags.get(f"{head}/{number}", "") for number in itertools.count()))
            text = "".join(parts)[: int(match[1])]  # a longer definition may have left parts behind
            if text_digest(text) == match[2]:
                definitions[head.removeprefix(_DEFINITION_PREFIX).replace(" ", "+")] = text
    return definitions
