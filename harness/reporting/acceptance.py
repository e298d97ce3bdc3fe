"""Judge whether BYOL has reached a published number, and describe its runs for people who have no access to them."""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass
from typing import Any, Literal

from harness.config.profile import PublishedResult
from harness.core.redaction import mask_secrets
from harness.reporting.layouts.table_layout import PaperNumber
from harness.reporting.marks import count_marks, used_marks
from harness.reporting.seed_results import SeedResult
from harness.reporting.tables.verdict import MARGIN_POINTS, judge_number
from harness.specs.base import RunSpec
from harness.tracking.record import FINISHED_STATES
from harness.tracking.results import Results

# with one of these marks, the training has gone wrong, whatever its score is
_REJECTING_MARKS = frozenset(("collapsed", "diverged", "not_finite", "trivial"))


@dataclass(frozen=True)
class Acceptance:
    """The result of `harness accept`.

    Attributes:
        verdict: `finished` means that the runs are sound, but that the profile has no number to compare them with.
        reason: why this is the verdict, and what to do next.
        ours: the top-1 accuracy of each seed that has one, in percent.
        marks: what the marks of our number say.

    """

    verdict: Literal["accepted", "undecided", "rejected", "unfinished", "finished"]
    reason: str
    ours: tuple[float, ...]
    marks: tuple[str, ...]


def judge_acceptance(seeds: Sequence[SeedResult], metric: str, published: PublishedResult | None) -> Acceptance:
    """Compare the mean of our seeds with a published number, by the rule of the tables' verdicts."""
    ours = tuple(value for seed in seeds if (value := seed.value(metric)) is not None)
    marks = used_marks([count_marks(seeds, [metric])])
    meanings = tuple(mark.explain() for mark in marks)
    if faults := [mark.explain() for mark in marks if mark.name in _REJECTING_MARKS]:
        return Acceptance("rejected", f"the training has gone wrong ({'; '.join(faults)})", ours, meanings)
    if states := sorted({seed.state for seed in seeds if seed.state not in FINISHED_STATES}):
        return Acceptance("unfinished", f"a run is {' or '.join(states)}; the same command continues", ours, meanings)
    if published is None:
        return Acceptance("finished", "this profile names no published number to compare with", ours, meanings)
    verdict = judge_number(ours, PaperNumber(mean=published.top1, half_range=published.half_range))
    distance = f"{verdict.difference:+.2f} points from the published number"
    if verdict.name == "close":
        return Acceptance("accepted", f"{distance}, within {MARGIN_POINTS:.1f}", ours, meanings)
    if verdict.name == "different":
        return Acceptance("rejected", f"{distance}, more than seeds can explain", ours, meanings)
    return Acceptance("undecided", f"{distance}, which chance may explain; try SEEDS={len(ours) + 2}", ours, meanings)


def describe_run(key: str, spec: RunSpec, results: Results) -> dict[str, Any]:
    """Return the record of a run, which names its hardware and cost, with its speed and its learning curves.

    The speed is that of the whole run on all its devices, including start, compilation and scoring.
    """
    record = results.record(key)
    if record is None:
        return {"key": key, "kind": spec.kind, "state": "missing"}
    images, seconds = record.cost.get("updates", 0.0) * spec.update_batch, record.cost.get("wall_s")
    curves: dict[str, dict[int, float]] = {}
    for point in results.curve(key):
        for name, value in point.metrics.items():
            curves.setdefault(name, {})[point.step] = value
    return asdict(record) | {"images_per_s": images / seconds if images and seconds else None, "curves": curves}


def make_shareable(value: Any, private: Mapping[str, str]) -> Any:
    """Return a copy of `value` that is valid JSON, without passwords in addresses and without private texts.

    `private` maps each private text to the text that replaces it.
    """
    if isinstance(value, dict):
        return {name: make_shareable(item, private) for name, item in value.items()}
    if isinstance(value, list | tuple):
        return [make_shareable(item, private) for item in value]
    if isinstance(value, float) and not math.isfinite(value):
        return repr(value)
    if not isinstance(value, str):
        return value
    for text in sorted(private, key=len, reverse=True):  # a folder before the folders that contain it
        value = value.replace(text, private[text])
    return mask_secrets(value)
