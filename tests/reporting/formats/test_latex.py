"""Check the LaTeX of tables by parsing it and by compiling it with pdflatex."""

import re
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import pytest

from harness.core.errors import ConfigError
from harness.reporting.formats.citations import name_cited_works
from harness.reporting.formats.latex import LATEX_PACKAGES, escape_latex, render_latex, render_number_macros
from harness.reporting.formats.table_files import write_table
from harness.reporting.formats.text_table import list_columns
from harness.reporting.layouts.table_layout import TableRow, cells_by_group, table_layout_ids
from harness.reporting.table import Table, take_papers_shape
from tests.reporting.conftest import TOP1, layout_of
from tests.support import CHECKOUT
from tests.support.latex import ONE_COLUMN, TWO_COLUMNS, CompiledDocument, compile_latex, compile_page, needs_pdflatex
from tests.support.messages import mentions, raises_naming
from tests.support.tiers import soak_except

pytestmark = pytest.mark.slow
Build = Callable[..., Table]
POINT = 2**16  # in the unit of pdflatex's positions
TEXT_LEFT = 134.27  # in points, for the class `article`
TEXT_WIDTH = 345
SPECIAL = 'a&b %c $d #e _f {g} ~h ^i \\j <k> |l "m" !` β Ω é ß ą 中 🙂 \x1b ± \u00d7 † ‡ § Δ ≈ ≠ ² ✓ 1e-06'


def compile_paper(folder: Path, body: str, options: str = "", passes: int = 1, check: bool = True) -> CompiledDocument:
    preamble = f"\\documentclass[{options}]{{article}}\\usepackage{{{LATEX_PACKAGES}}}"
    (folder / "main.tex").write_text(f"{preamble}\n\\begin{{document}}\n{body}\n\\end{{document}}\n")
    return compile_latex(folder / "main.tex", passes, check=check)


def read_rows(latex: str) -> list[list[str]]:
    """Return the cells of each row below the headings, of all tabulars."""
    bodies = "".join(re.findall(r"\\midrule(.*?)\\bottomrule", latex, re.DOTALL))
    rows = re.findall(r"(?m)^(?! *\\multicolumn)(.*) \\\\$", bodies)
    return [list(map(str.strip, row.split(" & "))) for row in rows]


def with_rows(table: Table, name: str, columns: dict[str, str], labels: list[TableRow]) -> Table:
    """Return a table with a row for each of these labels, which all show the number of BYOL."""
    rows = tuple({**row, "cell": "byol"} for row in labels)
    layout = replace(table.layout, table=name, name=f"table{name}", columns=columns, rows=rows)
    return replace(table.with_numbers([table.numbers["byol", TOP1]]), layout=layout)


@pytest.mark.parametrize("name", soak_except(table_layout_ids(), "1a", "5b", "16"))
def test_a_table_is_plain_latex_without_macro_programming(example_table: Build, name: str) -> None:
    latex = render_latex(example_table(name, "partial"))
    assert not re.search(r"\\(def|newcommand|if\w+|csname|\w*box\b|cite|harness)", latex)
    assert latex.count("\\caption{") == 1


def test_our_numbers_alone_have_the_papers_shape(example_table: Build) -> None:
    latex = render_latex(take_papers_shape(example_table("22", "complete")))
    assert [len(row) for row in read_rows(latex)] == [1 + 5] * 5


def test_only_the_view_that_needs_it_takes_both_columns(example_table: Build) -> None:
    table = example_table("16", "complete")
    assert "\\begin{table*}" in render_latex(table)
    assert "\\begin{table}" in render_latex(take_papers_shape(table))


@pytest.mark.parametrize("label", ["[64, 32]", "*", "a\n\nb"])
def test_a_label_neither_continues_the_line_break_above_nor_ends_a_paragraph(table: Build, label: str) -> None:
    made = with_rows(table(), "odd", {"a": "Label"}, [{"a": "first"}, {"a": label}])
    assert not re.search(r"\n *[\[*\n]", render_latex(replace(made, layout=replace(made.layout, caption=label))))


def test_merged_labels_are_printed_once(example_table: Build) -> None:
    rows = read_rows(render_latex(example_table("14a", "none")))
    assert [row[0] for row in rows] == ["1", "", "", "2", "", "", "3", "", ""]


@pytest.mark.soak
@pytest.mark.browser
@needs_pdflatex
@pytest.mark.parametrize("options", ["onecolumn", "twocolumn"])
@pytest.mark.parametrize("profile", ["laptop", "imagenet"])
def test_all_tables_stay_inside_the_margins(example_table: Build, tmp_path: Path, profile: str, options: str) -> None:
    inputs = []
    for name in table_layout_ids():
        write_table(example_table(name, "partial", profile), tmp_path)
        inputs.append(f"\\input{{table{name}}}\\input{{supporting/table{name}.ours}}\\clearpage")
    paper = compile_paper(tmp_path, "\n".join(inputs), options)
    assert not paper.overfull
    labels = re.findall(r"\\newlabel\{tab:(\w+)\}", (tmp_path / "main.aux").read_text())
    assert labels == table_layout_ids()


@pytest.mark.browser
@needs_pdflatex
@pytest.mark.parametrize(
    "names",
    [["4b", "5b", "9", "13", "extras"], pytest.param(table_layout_ids(), marks=pytest.mark.soak)],
    ids=["some", "all"],
)
@pytest.mark.parametrize("profile", soak_except(["laptop", "imagenet"], "laptop"))
def test_the_papers_tables_keep_legible_type(
    example_table: Build, tmp_path: Path, profile: str, names: list[str]
) -> None:
    for name in names:
        write_table(example_table(name, "complete", profile), tmp_path)
    body = "".join(f"\\input{{table{name}}}\\input{{supporting/table{name}.ours}}\\clearpage" for name in names)
    for page in (ONE_COLUMN, TWO_COLUMNS):
        paper = compile_page(tmp_path, page, body)
        assert len(paper.table_type_sizes) >= 2 * len(names)
        assert min(paper.table_type_sizes) > 6
        assert not paper.overfull


@pytest.mark.parametrize("name", ["9", "12", "fractions"])
def test_a_table_that_is_divided_into_parts_keeps_each_number_in_its_row(example_table: Build, name: str) -> None:
    table = example_table(name, "complete", "laptop")
    latex = render_latex(table)
    labels, numbers = list_columns(table)
    length = len(labels[0].entries)
    rows = read_rows(latex)
    assert len(rows) > length
    for place in range(length):
        cells = [cell for row in rows[place::length] for cell in row[len(labels) :]]
        expected = " ".join(column.entries[place].text for column in numbers)
        assert re.findall(r"\d+\.\d+", " ".join(cells)) == re.findall(r"\d+\.\d+", expected)


@pytest.mark.browser
@needs_pdflatex
@pytest.mark.parametrize("options", soak_except(["onecolumn", "twocolumn"], "twocolumn"))
def test_special_characters_and_many_settings_compile(table: Build, tmp_path: Path, options: str) -> None:
    special = with_rows(table(), "special", {"a": SPECIAL}, [{"a": text} for text in (SPECIAL, "[1]", "*", "x" * 200)])
    settings = {f"s{number}": f"optimizer.weight_decay_{number}" for number in range(12)}
    write_table(replace(special, layout=replace(special.layout, caption=SPECIAL)), tmp_path)
    write_table(with_rows(table(), "wide", settings, [dict.fromkeys(settings, 1.234e-06)] * 3), tmp_path)
    body = "\\input{supporting/tablespecial.numbers}\\input{tablespecial}\\input{tablewide}"
    paper = compile_paper(tmp_path, body, options)
    assert not paper.overfull


@pytest.mark.soak
@pytest.mark.browser
@needs_pdflatex
@pytest.mark.parametrize("options", ["onecolumn", "twocolumn"])
def test_no_row_of_a_long_table_runs_off_the_page(table: Build, tmp_path: Path, options: str) -> None:
    names = [f"trial {number}" for number in range(100)]
    write_table(with_rows(table(), "long", {"a": "Trial"}, [{"a": name} for name in names]), tmp_path)
    assert [row[0] for row in read_rows((tmp_path / "tablelong.tex").read_text())][:100] == names
    assert not compile_paper(tmp_path, "\\input{tablelong}", options).overfull


@pytest.mark.parametrize(
    ("text", "latex"),
    [
        ("Table 5-a: -0.6 to -1, ResNet-50, --", "Table 5-a: $-$0.6 to $-$1, ResNet-50, --"),
        ("1e-06 or 1.5e-06", "$10^{-6}$ or $1.5\\cdot10^{-6}$"),
        ("λ_1, not λ_1.5", "$\\lambda_{\\mathrm{1}}$, not $\\lambda$\\_1.5"),
        ("commit 12e4567", "commit 12e4567"),
        ("Hénaff Ω 中", "H\\'{e}naff $\\Omega$ [U+4E2D]"),
    ],
)
def test_minus_signs_powers_and_foreign_letters_are_typeset(text: str, latex: str) -> None:
    assert escape_latex(text) == latex


@pytest.mark.parametrize("name", table_layout_ids())
def test_quoted_methods_are_cited(name: str) -> None:
    layout = layout_of(name)
    shown = set()
    for row in layout.rows:
        for group, cell in cells_by_group(row).items():
            texts = {*(row.get(column) for column in layout.columns), group and layout.groups[group].title}
            shown |= texts
            assert cell not in layout.quoted or texts & layout.citations.keys(), cell
    assert shown >= layout.citations.keys()
    assert {key for keys in layout.citations.values() for key in keys} <= name_cited_works().keys()


@pytest.mark.browser
@needs_pdflatex
def test_a_wide_table_takes_both_columns_and_needs_no_bibliography(example_table: Build, tmp_path: Path) -> None:
    for name in ("1a", "12"):
        write_table(example_table(name, "complete"), tmp_path / "some folder")
    body = (
        "\\AddToHook{env/table/begin}{\\typeout{TAKES one}}\\AddToHook{env/table*/begin}{\\typeout{TAKES both}}"
        "\\input{some folder/table1a}\\input{some folder/table12}\\ref{tab:12}"
    )
    paper = compile_paper(tmp_path, body, "twocolumn", passes=2)
    assert re.findall(r"TAKES (\w+)", paper.log) == ["one", "both"]
    assert "undefined" not in paper.log
    assert not paper.overfull
    assert "PIRL (Misra and van der Maaten 2019)" in (tmp_path / "some folder" / "table1a.tex").read_text()


def test_macros_take_the_stored_and_the_shown_name_of_a_metric(table: Build) -> None:
    made = table()
    number = replace(made.numbers["byol", TOP1], metric="pretrain.spread", ours=0.5)
    text = render_number_macros(made.with_numbers([number]))
    assert "{5b}{byol}{spread}{0.500}" in text
    assert "{5b}{byol}{output_std}{0.500}" in text


def test_macros_keep_marks_apart_and_leave_out_verdicts(table: Build) -> None:
    made = table()
    assert made.numbers["byol", TOP1].verdict
    text = render_number_macros(made)
    assert "{5b}{byol}{top1}{72.5}{0.2}{72.5}{--}" in text
    assert "{5b}{pred_online_beta0}{top1}{0.2}{0.1}{0.3}{--}" in text
    assert "{5b}{pred_online_beta0}{top1}{$\\dagger$}{collapsed}" in text
    assert "{5b}{nopred_ema_beta1}{top1}{70.8}" in text
    _, meaning = text.split("{5b}{nopred_ema_beta1}{top1}{(2/3)}")
    assert mentions(meaning.splitlines()[0], 2, 3)
    assert "definemarks{5b}{byol}" not in text


@pytest.mark.browser
@needs_pdflatex
def test_a_mark_that_no_sentence_shows_is_a_warning(table: Build, tmp_path: Path) -> None:
    write_table(table(), tmp_path)
    cells = ("byol", "pred_online_beta0", "pred_online_beta0", "nopred_ema_beta1")
    calls = "".join(f"\\harnessnumber{{5b}}{{{cell}}}{{top1}}/" for cell in cells)
    body = (
        f"\\input{{supporting/table5b.numbers}}\\tracingoutput=1 \\showboxdepth=99 \\showboxbreadth=999 {calls}"
        "\\harnessmarks{5b}{nopred_ema_beta1}{top1}/\\harnessmarks{5b}{byol}{top1}/"
    )
    log = compile_paper(tmp_path, body).log
    assert "72.5/0.2/0.2/70.8/(2/3)//" in "".join(re.findall(r"^\.+\\OT1/\S+ (.)$", log, re.MULTILINE))
    (warning,) = re.findall(r"Package harness Warning: (.*)", log)
    assert mentions(warning, "{5b}{pred_online_beta0}{top1}", "collapsed", "\\harnessmarks")


@pytest.mark.browser
@needs_pdflatex
def test_macros_of_two_tables_work_together_and_an_unknown_name_is_an_error(
    table: Build, example_table: Build, tmp_path: Path
) -> None:
    write_table(table(), tmp_path)
    write_table(example_table("17", "none"), tmp_path)
    calls = (
        "\\harnessnumber{5b}{pred_ema_beta1}{top1}/\\harnesshalfrange{5b}{pred_ema_beta1}{top1}/"
        "$\\harnesspaper{17}{byol_crop_only}{top1}$/\\harnesspaperhalfrange{17}{byol_crop_only}{top1}"
    )
    body = (
        f"\\input{{supporting/table5b.numbers}}\\input{{supporting/table17.numbers}}\\section{{{calls}}}"
        "\\tracingoutput=1 \\showboxdepth=99 \\showboxbreadth=999 "
        "\\harnessnumber{5b}{by_ol}{top1}"
    )
    paper = compile_paper(tmp_path, body, check=False)
    assert "70.5/0.5/59.4/0.3" in "".join(re.findall(r"^\.+\\OT1/\S+ (.)$", paper.log, re.MULTILINE))
    (unknown,) = paper.errors
    assert mentions(unknown, "harness", "{5b}{by_ol}{top1}")


@pytest.mark.soak
@pytest.mark.browser
@needs_pdflatex
def test_the_macros_leave_no_gap_in_a_paragraph(table: Build, tmp_path: Path) -> None:
    write_table(table(), tmp_path)
    body = "\\tracingoutput=1 \\showboxdepth=99 \\showboxbreadth=999 @\\input supporting/table5b.numbers @"
    _, between, _ = re.split(r"\\OT1/\S+ @\n", compile_paper(tmp_path, body).log)
    assert "\\glue" not in between


def test_any_source_may_be_named_but_an_unknown_citation_is_refused(table: Build) -> None:
    made = table()
    source = "Doe et al. 2031 (arXiv 3101.00001), Table 2"
    assert source in render_latex(replace(made, layout=replace(made.layout, source=source)))
    with raises_naming(ConfigError, "5b", "doe2031", "references.bib"):
        render_latex(replace(made, layout=replace(made.layout, citations={"SimCLR": ("doe2031",)})))


def typeset_notes(table: Table, folder: Path, preamble: str = "") -> str:
    """Return the log of a paper with this table, in which two notes record where they begin and how wide they are."""
    probe = r"\leavevmode\pdfsavepos\write-1{NOTE AT \the\pdflastxpos}\typeout{NOTE WIDTH \the\hsize}"
    notes = (f"{probe}Short.", f"{probe}A longer note.")
    write_table(replace(table, layout=replace(table.layout, legend=notes, raw_latex=notes)), folder)
    measure = r"\let\oldrule\toprule\def\toprule{\noalign{\pdfsavepos\write-1{TABLE AT \the\pdflastxpos}}\oldrule}"
    return compile_paper(folder, measure + preamble + r"\input{table5b}").log


@pytest.mark.browser
@needs_pdflatex
def test_each_note_begins_at_the_left_edge_of_the_table_and_has_its_width(table: Build, tmp_path: Path) -> None:
    log = typeset_notes(table(), tmp_path)
    (edge,) = map(int, re.findall(r"TABLE AT (\d+)", log))
    first, second = map(int, re.findall(r"NOTE AT (\d+)", log))
    assert edge <= first == second <= edge + 4 * POINT, "between the rule's end and the first column's text"
    (width,) = set(re.findall(r"NOTE WIDTH ([\d.]+)pt", log))
    margin = (TEXT_WIDTH - float(width)) / 2  # the table is centred
    assert edge / POINT == pytest.approx(TEXT_LEFT + margin, abs=1)
    assert margin > 10


@pytest.mark.browser
@needs_pdflatex
def test_an_author_can_leave_out_the_notes_without_editing_the_table(table: Build, tmp_path: Path) -> None:
    (line,) = re.findall(r"`(\\RenewDocumentEnvironment.*?)`", (CHECKOUT / "docs" / "paper.md").read_text())
    log = typeset_notes(table(), tmp_path, line)
    assert "TABLE AT" in log
    assert "NOTE" not in log
