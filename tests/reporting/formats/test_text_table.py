"""Check what a reader sees in a table: caption, headings, labels, numbers, marks, bold type and legend."""

import re
from collections.abc import Callable
from dataclasses import replace
from typing import Any

import pytest

from harness.config.expansion.cell import ReplacedSetting
from harness.config.experiment.built_in import table_ids
from harness.reporting.captions import write_caption
from harness.reporting.formats.markdown import render_markdown
from harness.reporting.formats.text_table import (
    find_best_numbers,
    format_our_number,
    format_paper_number,
    legend_lines,
    list_label_columns,
    list_number_columns,
)
from harness.reporting.layouts.table_layout import BoldRule, PaperNumber, table_layout_ids
from harness.reporting.statistics import CellNumber
from harness.reporting.table import Table
from tests.reporting.conftest import change_numbers, named_cells
from tests.support.changed_tables import change_cells
from tests.support.messages import mentions
from tests.support.tiers import soak_except

Build = Callable[..., Table]
TOP1 = "linear_imagenet.top1"
# how each mark looks in a row, by the beginning of its line in the legend
PATTERNS = {"†": "†", "‡": "‡", "≠": "≠", "--": " -- ", "(k/n)": r"\(\d/\d\)", "Bold:": r"\*\*\d"}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("state", "profile"),
    soak_except([("none", "imagenet"), ("partial", "imagenet"), ("partial", "laptop")], ("partial", "imagenet")),
)
def test_the_legend_has_exactly_the_signs_that_the_rows_show(example_table: Build, state: str, profile: str) -> None:
    for name in table_layout_ids():
        made = example_table(name, state if name in table_ids() else "none", profile)
        rows = "\n".join([line for line in render_markdown(made).splitlines() if line.startswith("|")][2:])
        legend = legend_lines(made)
        for mark, pattern in PATTERNS.items():
            explained = any(line.startswith(f"{mark} ") for line in legend)
            assert explained == bool(re.search(pattern, rows)), (name, mark)


def read_facts(table: Table) -> str:
    """Return what a caption says about our runs."""
    return write_caption(table).replace(table.layout.caption.removesuffix("."), "")


def test_the_caption_names_scale_and_seeds(table: Build, example_table: Build) -> None:
    assert mentions(read_facts(table()), 3, "±", 0.25)
    laptop = table("laptop")
    assert mentions(read_facts(laptop), 40, "digits")
    assert write_caption(laptop) != write_caption(change_numbers(laptop, is_toy=False))
    assert write_caption(laptop) != write_caption(replace(laptop, tuned_on=()))
    assert mentions(read_facts(table("cpu-evening")), "CIFAR-10")
    assert mentions(read_facts(replace(table(), in_float16=True)), "float16")
    one_of_three = read_facts(table(seeds=1, cell_id="nopred_ema_beta1"))
    assert mentions(one_of_three, 3)
    assert "±" not in one_of_three
    assert mentions(read_facts(example_table("4a", "complete")), 5, 1)
    assert mentions(read_facts(example_table("extras", "complete")), 3, 1)


@pytest.mark.parametrize("name", ["5b", "1a", "2a", "9"])
def test_a_toy_caption_starts_with_the_subject_and_does_not_claim_imagenet(example_table: Build, name: str) -> None:
    made = example_table(name, "complete", "laptop")
    subject, _, setup = write_caption(made).partition(". Our ")
    assert subject.startswith(made.layout.caption.partition(" (")[0])
    assert "ImageNet" not in subject or "toy" in subject
    assert "epochs" not in subject
    assert "digits" in setup


def test_verdicts_and_missing_seeds_are_marks(table: Build) -> None:
    told = {
        "byol": ("72.5", "72.5", "72.5"),
        "simclr": ("60.0", "60.1", "60.2"),
        "pred_ema_beta1": ("70.6", "70.9", "71.2"),
        "nopred_ema_beta1": ("70.7", "70.7", "pending"),
    }
    numbers = table(results=told).numbers
    texts = [format_our_number(numbers[cell, TOP1]) for cell in told]
    assert texts == ["72.5", "60.1 ≠", "70.9 ± 0.3", "70.7 (2/3)"]


def test_the_legend_says_why_a_table_has_no_numbers(example_table: Build) -> None:
    _bold, pending = legend_lines(example_table("5b", "none"))
    unprepared, *_ = legend_lines(example_table("10", "none"))
    assert pending[:3] == unprepared[:3] == "-- "
    assert pending != unprepared


def test_the_caption_claims_no_runs_that_do_not_exist(example_table: Build) -> None:
    assert mentions(read_facts(example_table("1a", "complete", "laptop")), "digits")
    assert not re.search(r"\d|digits", read_facts(example_table("1a", "none", "laptop")))


def test_the_caption_says_which_ranges_are_hidden(example_table: Build) -> None:
    made = example_table("raft1", "complete")
    losses = {place: number for place, number in made.numbers.items() if place[1].startswith("pretrain.")}
    accuracies = {place: number for place, number in made.numbers.items() if place not in losses}
    facts = [read_facts(made.with_numbers(numbers.values())) for numbers in (made.numbers, accuracies, losses)]
    assert [mentions(text, 0.25) for text in facts] == [True, True, False]
    assert len(set(facts)) == 3


def test_an_imported_encoder_is_named(table: Build) -> None:
    made = change_cells(table(), ["simclr"], is_imported=True)
    (line,) = set(legend_lines(made)) - set(legend_lines(table()))
    assert named_cells(made, line) == {"simclr"}


def _number(ours: float | None, half: float = 0.0, metric: str = TOP1, seeds: int = 3, **rest: Any) -> CellNumber:
    values = {} if ours is None else dict(enumerate([ours - half, ours + half, ours][:seeds]))
    return replace(CellNumber("c", metric, "complete", ours, values=values, seeds_required=3), **rest)


@pytest.mark.parametrize(
    ("number", "text"),
    [
        (_number(72.5, 0.25), "72.5"),
        (_number(72.46, 0.2501), "72.5 ± 0.3"),
        (_number(72.46, 0.5, "linear_raft.top1"), "72.46 ± 0.50"),
        (_number(-2.071, 0.0004, "pretrain.uniform"), "-2.07"),
        (_number(0.00785, 5.43e-5, "pretrain.loss"), "0.00785 ± 0.00005"),
        (_number(0.00785, 5.43e-5, "pretrain.align"), "7.85e-03 ± 0.05e-03"),
        (_number(-1e-5, 1e-6, "pretrain.representation_uniform"), "0.00"),
        (_number(-2.071, 0.1234, "pretrain.uniform"), "-2.07 ± 0.12"),
        (_number(1.94e-10, 5.43e-11, "pretrain.align"), "1.94e-10 ± 0.54e-10"),
        (_number(1.94e-10, 0, "pretrain.align"), "1.94e-10"),
        (_number(0.54, 0, "depth.rms"), "0.540"),
        (_number(1281167.0, 0, "split.train"), "1281167"),
        (_number(0.2, marks={"collapsed": 3}), "0.2 †"),
        (_number(0.2, marks={"collapsed": 1, "diverged": 2}), "0.2 † 1/3 ‡ 2/3"),
        (_number(71.0, marks={"trivial": 3, "grid_edge": 1}), "71.0"),
        (_number(None, marks={"not_finite": 3}), "--"),
        (_number(None, marks={"collapsed": 1}), "--"),
        (_number(None, marks={"diverged": 3}, metric="transfer.map11"), "-- ‡"),
        (_number(None, status="quoted"), ""),
        (_number(70.8, 0.5, seeds=2, seeds_unknown=1, marks={"collapsed": 1}), "70.8 ± 0.5 (2/3) † 1/2"),
        (_number(66.0, seeds=1, seeds_unknown=2, marks={"collapsed": 1}), "66.0 (1/3) †"),
    ],
)
def test_our_numbers_are_printed_with_their_spread_and_signs(number: CellNumber, text: str) -> None:
    assert format_our_number(number) == text


@pytest.mark.parametrize("name", ["raft1", "raft3"])
def test_each_column_of_rafts_tables_has_one_number_format(example_table: Build, name: str) -> None:
    for column in list_number_columns(example_table(name, "complete")):
        fractions = [entry.text.split()[0].partition(".")[2] for entry in column.entries if entry.text]
        assert len({re.sub(r"[-+\d]", "0", fraction) for fraction in fractions}) == 1, column.title


def test_published_numbers_keep_their_digits() -> None:
    assert format_paper_number(_number(None, paper=PaperNumber(mean=18.8, half_range=0.7))) == "18.8 ± 0.7"
    assert format_paper_number(_number(None, paper=PaperNumber(mean=72.5))) == "72.5"
    for mean, text in ((-2.0, "-2.00"), (-0.1, "-0.10"), (-0.006, "-0.006")):
        assert format_paper_number(_number(None, metric="pretrain.uniform", paper=PaperNumber(mean=mean))) == text
    assert not format_paper_number(_number(None))


def read_labels(table: Table) -> list[list[str]]:
    return [[entry.text for entry in column.entries] for column in list_label_columns(table)]


def test_values_that_a_profile_replaces_get_a_column_beside_the_papers(example_table: Build) -> None:
    papers, ours = read_labels(example_table("16", "none", "laptop"))
    assert (papers[::3], ours[::3]) == (["4096", "512", "64"], ["128", "16", "4"])
    assert read_labels(example_table("16", "none")) == [papers]
    *_, papers, ours = read_labels(example_table("5a", "none", "laptop"))
    taus = dict(zip(papers, ours, strict=True))
    assert [taus[tau] for tau in ("1", "0.999", "0.99", "0.9", "0")] == ["1", "0.9951", "0.9515", "0.594", "0"]
    assert "cifar100" in read_labels(example_table("13", "none", "cifar10"))[-1]


def test_a_blank_label_hides_no_replaced_setting(example_table: Build) -> None:
    replaced = (ReplacedSetting("schedule.batch_size", 512, 64),)
    table = change_cells(example_table("extras", "none", "laptop"), ["byol", "batch_512"], replaced=replaced)
    assert table.find_hidden_replacements(table.cells["byol"]) == {"schedule.batch_size": "64"}
    assert not table.find_hidden_replacements(table.cells["batch_512"])


@pytest.mark.parametrize(
    ("name", "profile", "heads"),
    [
        ("5b", "imagenet", ["ours", "paper"]),
        ("5b", "cpu-evening", ["ours (CIFAR-10)", "paper (ImageNet)"]),
        ("raft1", "laptop", ["ours (digits)", "paper (CIFAR-10)"]),
    ],
)
def test_heads_name_the_data_that_a_profile_replaces(
    example_table: Build, name: str, profile: str, heads: list[str]
) -> None:
    assert [column.headings[-1] for column in list_number_columns(example_table(name, "none", profile))][:2] == heads


# The numbers that the paper prints in bold. If several equal numbers are the best and the paper prints only one of them
# in bold, all are listed.
BOLD = {
    "7": ["74.8", "91.8", "91.8", "91.8", "79.0", "94.5", "80.0", "95.0", "95.0"],
    "8": ["78.9", "94.2", "77.7", "93.9"],
    "9": ["79.6", "94.9", "80.9", "95.3", "95.3", "95.3"],
    "11": ["77.5", "76.3"],
    "12": ["84.6", "96.7", "99.1", "99.1", "0.399", "0.127"],
    "13": ["53.2", "58.5", "64.7", "84.5", "66.1", "28.8", "64.2", "55.6", "55.9", "68.5", "66.1", "84.3", "90.0"],
    "14a": ["72.5", "90.8"],
    "14b": ["72.6", "91.0", "91.0"],
    "15a": ["72.5", "90.8"],
    "15b": ["72.6", "91.0"],
    "16": ["72.5", "90.8", "90.8"],
    "18": ["72.7", "72.7", "72.7", "72.7", "72.7", "91.2"],
    "19": ["72.5"],
    "20": ["72.5", "72.5 ± 0.4", "90.8"],
    "22": [],
}


@pytest.mark.parametrize("table", soak_except(BOLD, "9", "12", "14b", "20"))
def test_the_best_numbers_of_the_paper_are_bold(example_table: Build, table: str) -> None:
    columns = list_number_columns(example_table(table, "none"))
    assert sorted(entry.text for column in columns for entry in column.entries if entry.bold) == sorted(BOLD[table])


def test_our_best_number_is_bold_once_all_cells_are_finished(table: Build) -> None:
    finished = dict.fromkeys(table().cell_ids, ("71.0", "71.0", "71.0")) | {"simclr": ("71.5", "71.5", "71.5")}
    best = {cell for cell, _, side in find_best_numbers(table(results=finished)) if side == "ours"}
    assert best == {"simclr"}
    for fate in ("pending", "failed"):
        unfinished = finished | {"byol": ("71.0", fate, "71.0")}
        assert not [1 for *_, side in find_best_numbers(table(results=unfinished)) if side == "ours"]
    plain = table(results=finished)
    assert not find_best_numbers(replace(plain, layout=replace(plain.layout, bold=BoldRule(best=False))))


@pytest.mark.slow
@pytest.mark.parametrize("table", soak_except(table_layout_ids(), "3", "5b", "16", "raft1"))
def test_every_published_number_is_printed(example_table: Build, table: str) -> None:
    made = example_table(table, "partial")
    texts = []
    for column in list_number_columns(made):
        if column.side == "paper":
            texts += [entry.text for entry in column.entries if entry.text]
    assert sorted(texts) == sorted(format_paper_number(number) for number in made.numbers.values() if number.paper)
