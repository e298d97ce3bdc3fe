"""The package's words for each kind of verdict, taken from obvious cases; a golden file records them for review."""

from statistics import mean

from harness.reporting.findings import Finding, Judgement, _judge_collapse
from harness.reporting.layouts.table_layout import PaperNumber
from harness.reporting.statistics import CellNumber, Difference

TOP1 = "linear_imagenet.top1"


def _number(scores: list[float], published: float | None = None, collapsed: int = 0) -> CellNumber:
    paper = None if published is None else PaperNumber(mean=published)
    values = dict(enumerate(scores))
    marks = {"collapsed": collapsed}
    return CellNumber("c", TOP1, "complete", mean(scores), values=values, paper=paper, marks=marks)


def _compare_with_50(scores: list[float], published: float | None) -> str:
    return Difference(_number(scores, published), _number([50.0] * len(scores), 50.0)).verdict


def _judge_published_collapse(collapsed_seeds: int) -> str:
    finding = Finding(text="", section="", table="", collapses="c")
    judgement = Judgement(finding=finding, metric=TOP1, seeds=3, verdict="")
    return _judge_collapse(judgement, _number([50.0] * 3, collapsed=collapsed_seeds)).verdict


VERDICTS = {
    "same direction": _compare_with_50([59, 60, 61], published=60),
    "opposite direction": _compare_with_50([59, 60, 61], published=40),
    "same direction, one run": _compare_with_50([60], published=60),
    "opposite direction, one run": _compare_with_50([60], published=40),
    "inconclusive": _compare_with_50([49, 50, 51], published=60),
    "better": _compare_with_50([59, 60, 61], published=None),
    "worse": _compare_with_50([39, 40, 41], published=None),
    "same outcome": _judge_published_collapse(3),
    "opposite outcome": _judge_published_collapse(0),
    "mixed outcome": _judge_published_collapse(1),
}
