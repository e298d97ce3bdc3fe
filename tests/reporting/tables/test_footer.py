"""Check the short form of a table: its caption, the marks in its cells, and the legend below it."""

from __future__ import annotations

import re
from collections.abc import Callable
from dataclasses import replace

import pytest

from harness.config.experiment import table_ids
from harness.reporting.layouts.table_yaml import table_layout_ids
from harness.reporting.markdown import render_markdown
from harness.reporting.marks import MARKS
from harness.reporting.tables.footer import legend_lines
from harness.reporting.tables.number_text import format_our_number
from harness.reporting.tables.table import Table

Build = Callable[..., Table]
TOP1 = "linear_imagenet.top1"
# how each mark looks in a row, by the beginning of its line in the legend
PATTERNS = {
    **{symbol: re.escape(symbol) for symbol in (*(mark.symbol for mark in MARKS), "≠", "◊", "°")},
    "--": " -- ",
    "(k/n)": r"\(\d/\d\)",
    "k/n": r" \d/\d[ *]",
    "(here X)": r"\(here ",
}


@pytest.mark.variants
@pytest.mark.parametrize(("state", "profile"), [("none", "imagenet"), ("partial", "imagenet"), ("partial", "laptop")])
def test_every_table_is_short_and_explains_its_marks(example: Build, state: str, profile: str) -> None:
    """Check that a caption has two sentences at most, and that the legend has exactly the marks that the rows show."""
    for name in table_layout_ids():
        made = example(name, state if name in table_ids() else "none", profile)
        assert made.caption.endswith(".")
        assert made.caption.count(". ") <= 1, made.caption
        rows = "\n".join([line for line in render_markdown(made).splitlines() if line.startswith("|")][2:])
        legend = legend_lines(made)
        for mark, pattern in PATTERNS.items():
            explained = any(line.startswith(f"{mark} ") for line in legend)
            assert explained == bool(re.search(pattern, rows)), (name, mark)
        # inside somebody's own paper, "the paper" would be theirs
        assert "the paper" not in " ".join((made.caption, *legend, made.layout.source)), name
        assert all(len(line.split()) <= 14 for line in legend[made.layout.metrics_in_footer :]), name


def test_uncertain_numbers_of_the_paper_are_marked(example: Build) -> None:
    """Check that the six numbers of RAFT's Table 1 that we may have misread have a mark, and the legend one more."""
    assert render_markdown(example("raft1", "complete")).count("°") == 6 + 1


def test_the_caption_names_scale_and_seeds(table: Build, example: Build) -> None:
    """Check that a reader of the caption alone learns of stand-in data, tuning, float16 and the number of seeds."""
    assert table().caption.endswith("ImageNet). Ours: mean of 3 seeds, ± half the range if above 0.25.")
    assert "Ours: 40 epochs on digits (stand-in data, not comparable" in table("laptop").caption
    assert "tuned on this table" in table("laptop").caption
    assert "in float16" in replace(table(), in_float16=True).caption
    assert table(seeds=1, cell="nopred_ema_beta1").caption.endswith("Ours: one seed instead of 3.")
    assert "mean of 5 seeds (1 for AP50)" in example("4a", "complete").caption
    assert "mean of 3 seeds (1 in some rows)" in example("extras", "complete").caption


def test_verdicts_and_missing_seeds_are_marks(table: Build) -> None:
    """Check that only a different number is marked, and that a mean of too few seeds is not compared."""
    told = {
        "byol": ("72.5", "72.5", "72.5"),
        "simclr": ("60.0", "60.1", "60.2"),
        "pred_ema_beta1": ("70.6", "70.9", "71.2"),
        "nopred_ema_beta1": ("70.7", "70.7", "pending"),
    }
    numbers = table(results=told).numbers
    texts = [format_our_number(numbers[cell, TOP1]) for cell in told]
    assert texts == ["72.5", "60.1 ≠", "70.9 ± 0.3", "70.7 (2/3)"]
    assert "2 of 3 compared" in legend_lines(table(results=told))[-1]


def test_a_table_without_a_finished_run(example: Build) -> None:
    assert legend_lines(example("5b", "none")) == ["-- no result yet."]
    assert legend_lines(example("10", "none"))[0].startswith("-- data not prepared")


def test_the_caption_claims_no_runs_that_do_not_exist(example: Build) -> None:
    """Check that epochs, data and seeds are not stated before the first result."""
    assert example("1a", "none", "laptop").caption.endswith("(1000 epochs). Ours: no results yet.")


def test_the_edge_of_a_grid_is_the_evaluations(table: Build) -> None:
    """Check that the legend cannot be taken to speak of the values that a sweep compares."""
    made = table()
    numbers = {place: replace(number, marks={"grid_edge": 3}) for place, number in made.numbers.items()}
    assert legend_lines(replace(made, numbers=numbers))[0].startswith("◁ the evaluation's learning rate or regul")


def test_metrics_are_listed_by_dataset(example: Build) -> None:
    """Check that the legend of Table 3 names the metric of each dataset, which the headings do not name."""
    assert (
        "Top-1: Food101, CIFAR10, CIFAR100, Birdsnap, SUN397, Cars, DTD; "
        "Mean per class: Aircraft, Pets, Caltech-101, Flowers; 11-point mAP: VOC2007."
    ) in legend_lines(example("3", "none"))
    assert not any(line.startswith("AP50: AP50") for line in legend_lines(example("4a", "complete")))


def test_the_caption_says_which_ranges_are_hidden(example: Build) -> None:
    """Check that the limit of 0.25 is claimed only for percentages; the range of an error or a loss is never hidden."""
    made = example("raft1", "complete")
    assert made.caption.endswith("± half the range (of a percentage only if above 0.25).")
    losses = {place: number for place, number in made.numbers.items() if place[1].startswith("pretrain.")}
    assert replace(made, numbers=losses).caption.endswith("± half the range.")


def test_an_imported_encoder_is_named(table: Build) -> None:
    """Check that a row is not taken for our training, of which the caption speaks, if its encoder was imported."""
    made = replace(table(), imported_cells=("simclr",))
    assert "SimCLR: an imported encoder, not trained here." in legend_lines(made)
