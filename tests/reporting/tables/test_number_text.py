"""Check the texts of numbers in tables."""

from __future__ import annotations

from dataclasses import replace

import pytest

from harness.reporting.layouts.table_layout import PaperNumber
from harness.reporting.tables.aggregate import CellNumber
from harness.reporting.tables.number_text import format_our_number, format_paper_number

TOP1 = "linear_imagenet.top1"


def _number(ours: float | None, half: float | None = None, metric: str = TOP1, **rest: object) -> CellNumber:
    number = CellNumber("c", metric, ours, half, 3, 3, None, "complete", run_keys=())
    return replace(number, **rest)  # type: ignore[arg-type]


@pytest.mark.parametrize(
    ("number", "text"),
    [
        (_number(72.46, 0.25), "72.5"),
        (_number(72.46, 0.2501), "72.5 ± 0.3"),
        (_number(72.46, 0.5, "linear_raft.top1"), "72.46 ± 0.50"),
        (_number(-2.071, 0.0004, "pretrain.uniform"), "-2.07 ± 0.0004"),
        (_number(0.00785, 5.43e-5, "pretrain.align"), "0.00785 ± 0.00005"),
        (_number(-2.071, 0.1234, "pretrain.uniform"), "-2.07 ± 0.12"),
        (_number(1.94e-10, 5.43e-11, "pretrain.align"), "1.94e-10 ± 0.54e-10"),
        (_number(1.94e-10, None, "pretrain.align"), "1.94e-10"),
        (_number(0.54, None, "depth.rms"), "0.540"),
        (_number(1281167.0, None, "split.train"), "1281167"),
        (_number(0.2, marks={"collapsed": 3}), "0.2 †"),
        (_number(0.2, marks={"collapsed": 1, "diverged": 2}), "0.2 † 1/3 ‡ 2/3"),
        (_number(71.0, marks={"not_finite": 1}), "71.0 § 1/3"),
        (_number(None, marks={"not_finite": 3}), "-- §"),
        (_number(None, marks={"collapsed": 1}), "--"),
        (_number(None, marks={"diverged": 3}, metric="transfer.map11"), "-- ‡"),
        (_number(None, status="quoted"), ""),
        (_number(70.8, 0.5, seeds=2, seeds_unknown=1, marks={"collapsed": 1}), "70.8 ± 0.5 (2/3) † 1/2"),
        (_number(66.0, seeds=1, seeds_unknown=2, marks={"collapsed": 1}), "66.0 (1/3) †"),
    ],
)
def test_the_text_of_our_numbers(number: CellNumber, text: str) -> None:
    """Check how our numbers are printed: their spread, their number of digits, and their marks."""
    assert format_our_number(number) == text


def test_the_text_of_the_paper_s_numbers() -> None:
    """Check how the paper's numbers are printed: with the paper's spread, or as a dash if there is no number."""
    assert format_paper_number(_number(None, paper=PaperNumber(mean=18.8, half_range=0.7))) == "18.8 ± 0.7"
    assert format_paper_number(_number(None, paper=PaperNumber(mean=72.5))) == "72.5"
    for mean, text in ((-2.0, "-2.00"), (-0.1, "-0.10"), (-0.006, "-0.006")):
        assert format_paper_number(_number(None, metric="pretrain.uniform", paper=PaperNumber(mean=mean))) == text
    assert format_paper_number(_number(None)) == "--"
