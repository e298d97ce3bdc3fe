"""Check the layouts in tables/table<ID>.yaml: the paper's numbers, the names of cells, and the errors for mistakes."""

from pathlib import Path

import pytest

from harness.config.expansion.expand import expand_table
from harness.core.errors import ConfigError
from harness.reporting.layouts.table_layout import PaperNumber, read_table_layout, table_layout_ids
from harness.specs.pretraining import PretrainSpec
from tests.support import copy_declarations
from tests.support.messages import mentions, raises_naming

TOP1 = "linear_imagenet.top1"

# Table 5(b) of Grill et al. 2020 (arXiv 2006.07733v3): our label, predictor, target network, beta, top-1.
PAPER_5B = [
    ("BYOL", True, True, 0, 72.5),
    ("BYOL + negatives", True, True, 1, 70.9),
    ("SimCLR + target", False, True, 1, 70.7),
    ("SimCLR", False, False, 1, 69.4),
    ("SimCLR + predictor", True, False, 1, 69.1),
    ("BYOL w/o target", True, False, 0, 0.3),
    ("BYOL w/o predictor", False, True, 0, 0.2),
    ("BYOL w/o both", False, False, 0, 0.1),
]


def test_table_5b_has_the_rows_and_numbers_of_the_paper() -> None:
    layout = read_table_layout("5b")
    rows: list[object] = [
        (row.get("label"), row["predictor"], row["target"], row["beta"], layout.paper[str(row["cell"])][TOP1].mean)
        for row in layout.rows
    ]
    assert rows == PAPER_5B
    assert all(number.half_range is None for numbers in layout.paper.values() for number in numbers.values())


def test_the_labels_of_a_row_match_its_objective() -> None:
    layout = read_table_layout("5b")
    rows = {row["cell"]: row for row in layout.rows}
    for cell_seed in expand_table("5b", "imagenet", 1).cell_seeds:
        assert isinstance(cell_seed.encoder, PretrainSpec)
        objective = cell_seed.encoder.objective
        row = rows[cell_seed.cell_id]
        assert (objective.predictor, objective.target == "ema", objective.beta) == (
            row["predictor"],
            row["target"],
            row["beta"],
        )
        assert objective.temperature == (0.1 if objective.beta else None)


# The number of the paper's values in each table, and their sum; experiments/test_tables.py checks the others.
SUMS = {
    "1a": (13, 985.5),
    "1b": (15, 1244.6),
    "2a": (16, 1034.8),
    "2b": (22, 1758.1),
    "3": (108, 8637.6),
    "4a": (8, 600.4),
    "4b": (15, 836.561),
    "6": (20, 8.5),
    "7": (24, 2056.2),
    "8": (11, 931.7),
    "9": (51, 4388.4),
    "10": (73, 6919115),
    "11": (14, 1032.6),
    "12": (40, 2175.242),
    "13": (39, 2583.6),
}


@pytest.mark.parametrize("table", SUMS)
def test_the_papers_numbers_add_up(table: str) -> None:
    """Check how many of the paper's numbers each table layout contains, and their sum, to find typing errors."""
    numbers = [number for told in read_table_layout(table).paper.values() for number in told.values()]
    assert (len(numbers), round(sum(number.mean for number in numbers), 3)) == SUMS[table]
    assert not any(number.half_range for number in numbers)


def test_a_number_that_two_tables_print_is_equal_in_both() -> None:
    named = ("1a", "1b", "4a", "4b", "7", "9", "11", "12")
    numbers = {table: read_table_layout(table).paper for table in named}
    for short, long in (("4a", "11"), ("4b", "12")):
        assert numbers[short].items() <= numbers[long].items()
    for table, cell, nine, seven in (
        ("1a", "byol", "byol_50x1", "r50x1_plain"),
        ("1b", "byol_50x4", "byol_50x4", "r50x4_plain"),
        ("1b", "byol_200x2", "byol_200x2", "r200x2_plain"),
    ):
        assert numbers[table][cell] == numbers["7"][seven]
        assert numbers[table][cell][TOP1] == numbers["9"][nine][TOP1]
    assert numbers["9"]["byol_200x2"]["linear_imagenet.top5"] == PaperNumber(mean=94.9), (
        "the paper prints 94.9 here, but 94.8 in Tables 1b and 7"
    )


METRICS = "metrics: [linear_imagenet.top1]"
SIMCLR_ROW = "  - {cell: simclr, label: SimCLR, predictor: false, target: false, beta: 1}\n"
LAST_ROW = '  - {cells: "{group}_64"'


@pytest.mark.slow
@pytest.mark.parametrize(
    ("table", "old", "new", "line", "names"),
    [
        ("5b", "{cell: simclr,", "{cell: simclear,", 10, "rows[3] simclear simclr"),
        ("5b", "  - {cell: byol, label: BYOL,", "  - {label: BYOL,", 7, "rows[0]:"),
        ("5b", "label: SimCLR,", "lable: SimCLR,", 10, "rows[3] lable label"),
        ("5b", "label: BYOL, predictor: true", "label: BYOL, predictor: []", 7, "rows[0].predictor []"),
        ("5b", METRICS, "metrics: [linaer.top1]", 4, "metrics linaer.top1 linear.top1"),
        ("5b", "  simclr: {", "  simclear: {", 19, "paper.simclear simclr"),
        ("5b", "  byol: {linear_imagenet.top1", "  byol: {linaer.top1", 16, "paper.byol linaer.top1"),
        ("5b", "{mean: 72.5}", "{mean: 725e-1}", 16, "mean 725e-1"),
        ("5b", 'table: "5b"', 'table: "5a"', 2, "table: 5a 5b"),
        ("5b", "caption:", "captoin:", 3, "captoin caption"),
        ("5b", "rows:\n", "hidden_cells: [byol]\nrows:\n", 6, "hidden_cells"),  # a derived field
        ("5b", SIMCLR_ROW, "", 6, "rows simclr"),
        ("5b", "{cell: pred_ema_beta1, label", "{cell: byol, label", 6, "rows pred_ema_beta1"),
        ("5b", "beta: 0}\npaper:", "beta: 0}\n  - {cell: byol}\npaper:", 6, "rows:"),
        ("5b", "rows:\n", "quoted: [byol]\nrows:\n", 6, "quoted byol experiments/tables/table5b.yaml"),
        ("5b", "rows:\n", "quoted: [further_cell]\nrows:\n", 7, "rows further_cell"),
        ("5b", "rows:\n", "merged: [lable]\nrows:\n", 6, "merged lable label"),
        ("5b", "rows:\n", "bold: {within: lable}\nrows:\n", 6, "bold.within lable"),
        ("5b", "rows:\n", "settings: {beta: objective.bta}\nrows:\n", 6, "settings.beta objective.bta"),
        ("5b", METRICS, "metrics: []", 4, "metrics:"),
        ("5b", METRICS, "metrics: [linear_imagenet.top5]", 16, "paper.byol linear.top1"),
        ("5b", "rows:\n", "groups: {a: {title: A}}\nrows:\n", 8, "rows[0] cell cells"),
        ("16", LAST_ROW, "  - {cells: {byol: byol_64, simclr: simclear_64}", 18, "rows[6] simclear_64"),
        ("16", LAST_ROW, "  - {cells: {bjol: byol_64, simclr: simclr_64}", 18, "cells bjol"),
        ("16", LAST_ROW, "  - {cells: {byol: byol_64}", 11, "rows simclr_64"),
        ("16", LAST_ROW, '  - {cells: "{gruop}_64"', 18, "rows[6] {gruop}_64 {group}"),
        ("16", "simclr: {title: SimCLR (repro)}", "simclr: {title: S, metrics: [top1]}", 8, "metrics top1"),
    ],
)
def test_a_mistake_in_a_layout_is_refused_with_its_line(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, table: str, old: str, new: str, line: int, names: str
) -> None:
    copy_declarations(tmp_path)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("HARNESS_ROOT", str(tmp_path))
    path = tmp_path / "tables" / f"table{table}.yaml"
    text = path.read_text(encoding="utf-8")
    assert text.count(old) == 1
    path.write_text(text.replace(old, new), encoding="utf-8")
    with raises_naming(ConfigError, f"tables/table{table}.yaml:{line}", *names.split()):
        read_table_layout(table)


@pytest.mark.slow
@pytest.mark.parametrize("table", table_layout_ids())
def test_every_cell_has_its_own_name(table: str) -> None:
    names = read_table_layout(table).cell_names().values()
    assert len(set(names)) == len(names)
    assert all(names)


def test_a_cell_is_named_by_its_unique_label_or_else_by_all() -> None:
    names = read_table_layout("21").cell_names()
    assert names["byol"] == "Baseline (moving average)"
    assert mentions(names["lambda_2.0"], "No moving average", "λ 2")
    batches = read_table_layout("16")
    assert batches.short_names(["byol_256", "simclr_64", "byol_64"]) == ["batch size 256, BYOL", "batch size 64"]


@pytest.mark.slow
@pytest.mark.parametrize("table", table_layout_ids())
def test_no_table_has_the_same_label_for_different_rows(table: str) -> None:
    """A variant's name may repeat only beside different numbers, such as the values of λ in Table 21."""
    layout = read_table_layout(table)
    labels = []
    for row in layout.rows:
        values = [row.get(column) for column in layout.columns]
        if "label" in layout.columns:
            values = [row["label"], *(value for value in values if type(value) in (int, float))]
        labels.append(tuple(values))
    assert [label for label in labels if labels.count(label) > 1] == []


def test_table_19_names_the_rows_of_table_5b_alike() -> None:
    assert read_table_layout("5b").cell_names().items() <= read_table_layout("19").cell_names().items()


def test_a_layout_may_use_the_shown_names_of_metrics(own_checkout: Path) -> None:
    with_stored_names = read_table_layout("9")
    path = own_checkout / "tables" / "table9.yaml"
    path.write_text(path.read_text(encoding="utf-8").replace("linear_imagenet.", "linear."), encoding="utf-8")
    assert read_table_layout("9") == with_stored_names
