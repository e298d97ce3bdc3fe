"""Render a table as a plain booktabs float, and its numbers as macros for use in running text."""

import re
import unicodedata
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import replace
from itertools import groupby
from pathlib import Path

from harness.config.experiment.labels import METHOD_COLUMN, describe_values
from harness.core.formulas import PLAIN_SUBSCRIPT, SYMBOLS
from harness.core.text import escape_controls
from harness.reporting.captions import write_caption
from harness.reporting.formats.citations import cite_sources
from harness.reporting.formats.fitting import (
    COLUMN_PADDING,
    COLUMN_WIDTH,
    NARROWEST_NOTES,
    PAGE_WIDTH,
    estimate_width,
    split_columns,
    wrap_heading,
    wrap_long_labels,
)
from harness.reporting.formats.text_table import (
    MISSING_TEXT,
    POWER_OF_TEN,
    Column,
    format_our_mean,
    format_published,
    format_seed_signs,
    format_spread,
    legend_lines,
    list_columns,
    select_signed_marks,
    split_at_point,
)
from harness.reporting.statistics import CellNumber
from harness.reporting.table import Table
from harness.specs.metric_names import shown_name

LATEX_PACKAGES = "adjustbox,amssymb,booktabs,threeparttable"
NUMBER_MACROS = Path(__file__).parents[1] / "templates" / "table_numbers.tex"
PAGE_ROWS = 40  # a float cannot break across pages, so a table with more rows is split
HEADING_ROWS = 7  # the room that the headings and rules of a part take, with a reserve for broken labels


def render_latex(table: Table) -> str:
    """Return a table as a float with caption, label and legend. A wide table spans both columns of a paper."""
    layout = table.layout
    labels, numbers = list_columns(table)
    if layout.tuned_columns and not layout.wide and _estimate_width(labels, numbers) > COLUMN_WIDTH:
        kept = {name: title for name, title in layout.columns.items() if name not in layout.tuned_columns}
        labels, numbers = list_columns(replace(table, layout=replace(layout, columns=kept)))
        table = replace(table, layout=replace(layout, tuning=f"{layout.tuning} {_describe_tuned_values(table)}"))
    notes = [*legend_lines(table), *cite_sources(layout)]
    environment = "table*" if layout.wide or _estimate_width(labels, numbers) > COLUMN_WIDTH else "table"
    label = f"tab:{layout.table}-ours" if table.in_papers_shape else f"tab:{layout.table}"

    floats = _fill_floats(labels, numbers)
    is_narrow = _estimate_width(labels, numbers) < NARROWEST_NOTES
    if not is_narrow:
        floats[-1] += _render_notes(notes)
    lines = [f"% Needs \\usepackage{{{LATEX_PACKAGES}}}"]
    for place, body in enumerate(floats):
        lines += [f"\\begin{{{environment}}}[tbp]", "  \\centering"]
        if place == 0:
            lines += [f"  \\caption{{{escape_latex(write_caption(table))}}}", f"  \\label{{{label}}}"]
        else:
            lines.append(f"  Table~\\ref{{{label}}}, continued.\\par")
        lines += [
            "  \\medskip",
            "  \\footnotesize",
            f"  \\setlength{{\\tabcolsep}}{{{COLUMN_PADDING}pt}}",
            "  \\begin{adjustbox}{max width=\\linewidth}",
            "  \\begin{threeparttable}",
            *(f"    {line}" for line in body),
            "  \\end{threeparttable}",
            "  \\end{adjustbox}",
        ]
        if is_narrow and place == len(floats) - 1:
            lines += [f"  {line}" for line in render_float_notes(notes)]
        lines.append(f"\\end{{{environment}}}")
    return restore_raw_latex("\n".join(lines) + "\n", layout.raw_latex)


def _describe_tuned_values(table: Table) -> str:
    """Return a sentence with the selected hyperparameters of each method in a table of winners."""
    layout = table.layout
    parts = []
    for row in table.rows:
        values = {layout.columns[name]: row[name] for name in layout.tuned_columns if row.get(name) is not None}
        if values:
            parts.append(f"{row[METHOD_COLUMN]}: {describe_values(values)}")
    return f"{'; '.join(parts)}."


def _has_group_titles(labels: Sequence[Column]) -> bool:
    """Return whether each group of rows has its title on a separate line, which leaves more room for the numbers."""
    first = labels[0].entries
    has_groups = any(entry.repeated for entry in first)
    return has_groups and len(labels) > 1 and all(entry.text[:1].isalpha() for entry in first)


def _drop_group_titles(labels: Sequence[Column]) -> Sequence[Column]:
    return labels[1:] if _has_group_titles(labels) else labels


def _estimate_width(labels: Sequence[Column], numbers: Sequence[Column]) -> float:
    return estimate_width([*_drop_group_titles(labels), *numbers])


def _fill_floats(labels: Sequence[Column], numbers: Sequence[Column]) -> list[list[str]]:
    """Return the lines of each float. The parts of a table that is wider than the page are set below each other."""
    if _estimate_width(labels, numbers) > PAGE_WIDTH:
        labels = list(map(wrap_long_labels, labels))
    parts = split_columns(_drop_group_titles(labels), numbers)
    length = len(labels[0].entries)
    if len(parts) > 1 and len(parts) * (length + HEADING_ROWS) <= PAGE_ROWS:
        lines = _render_tabular(labels, parts[0])
        for part in parts[1:]:
            lines += ["\\par\\medskip", *_render_tabular(labels, part)]
        return [lines]
    floats = []
    for part in parts:
        pages = range(0, length, PAGE_ROWS)
        floats += [_render_tabular(_cut_page(labels, first), _cut_page(part, first)) for first in pages]
    return floats


def _cut_page(columns: Sequence[Column], first: int) -> list[Column]:
    """Return the rows of the page that begins with row `first`, which repeats the labels of its group."""
    page = []
    for column in columns:
        top, *others = column.entries[first : first + PAGE_ROWS]
        page.append(replace(column, entries=[replace(top, repeated=False), *others]))
    return page


def _render_tabular(labels: Sequence[Column], numbers: Sequence[Column]) -> list[str]:
    """Return the lines of a tabular environment, with the columns aligned in the source."""
    first = labels[0].entries
    has_groups = any(entry.repeated for entry in first)
    has_titles = _has_group_titles(labels)
    columns = [*_drop_group_titles(labels), *numbers]

    alignments = [_choose_alignment(column) for column in columns]
    headings = list(map(wrap_heading, columns))
    height = max(map(len, headings))
    sources = []
    for column, heading, alignment in zip(columns, headings, alignments, strict=True):
        typeset = [""] * (height - len(heading)) + [*map(escape_latex, heading), *_render_cells(column, alignment)]
        width = max(map(len, typeset))
        sources.append([source.ljust(width) for source in typeset])
    rows = [" & ".join(cells) + " \\\\" for cells in zip(*sources, strict=True)]

    lines = ["\\toprule", *_render_upper_headings(columns), *rows[:height], "\\midrule"]
    for place, row in enumerate(rows[height:]):
        if has_groups and not first[place].repeated:
            if place > 0:
                lines.append("\\midrule")
            if has_titles:
                title = escape_latex(first[place].text)
                lines.append(f"\\multicolumn{{{len(columns)}}}{{l}}{{\\textit{{{title}}}}} \\\\")
        lines.append(row)
    lines.append("\\bottomrule")
    return [f"\\begin{{tabular}}{{{''.join(alignments)}}}", *(f"  {line}" for line in lines), "\\end{tabular}"]


def _choose_alignment(column: Column) -> str:
    """Centre check marks and right-align integers. Other numbers are left-aligned, because ± or a mark may follow."""
    if column.wrap_at:
        return f"p{{{column.wrap_at}pt}}"
    texts = {entry.text for entry in column.entries} - {"", MISSING_TEXT}
    if texts == {"✓"}:
        return "c"
    if texts and all(text.lstrip("-").isdigit() for text in texts):
        return "r"
    return "l"


def _render_cells(column: Column, alignment: str) -> list[str]:
    digits = [len(split_at_point(entry.text)[0]) for entry in column.entries]
    typeset = []
    for entry, own_digits in zip(column.entries, digits, strict=True):
        text = "" if entry.repeated else entry.text
        source = escape_latex(text).replace(" $\\pm$ ", "\\,$\\pm$\\,")
        if entry.bold:
            source = f"\\textbf{{{source}}}"
        if column.metric and alignment == "l" and 0 < own_digits < max(digits):
            source = f"\\phantom{{{'0' * (max(digits) - own_digits)}}}{source}"
        if column.wrap_at:
            source = f"\\raggedright\\hangindent=1em {source}"
        typeset.append(source)
    return typeset


def _render_upper_headings(columns: Sequence[Column]) -> list[str]:
    """Return the upper header rows, in which adjacent columns share a common heading."""
    lines = []
    for level in range(1, max(len(column.headings) for column in columns)):
        typeset = []
        rules = []
        first = 1
        for headings, neighbours in groupby(column.headings[:-1][:level] for column in columns):
            span = len(list(neighbours))
            if headings:
                typeset.append(f"\\multicolumn{{{span}}}{{c}}{{{escape_latex(headings[-1])}}}")
                rules.append(f"\\cmidrule(lr){{{first}-{first + span - 1}}}")
            else:
                typeset += [""] * span
            first += span
        lines += [" & ".join(typeset).lstrip() + " \\\\", " ".join(rules)]
    return lines


def render_float_notes(notes: Sequence[str]) -> list[str]:
    """Return the lines that set notes at the full width of a float."""
    if not notes:
        return []
    # outside a threeparttable of their own, the notes would have the width of the previous table
    return ["\\par\\smallskip\\begin{threeparttable}", *_render_notes(notes), "\\end{threeparttable}"]


def _render_notes(notes: Sequence[str]) -> list[str]:
    """Return the lines that set notes flush left, one per line."""
    if not notes:
        return []
    # no line break between a symbol and its meaning
    items = [re.sub(r"^(\$\S+\$|--|\{\}\*) ", r"\1~", escape_latex(note)) for note in notes]
    return ["\\begin{tablenotes}[flushleft]\\raggedright", *(f"  \\item {item}" for item in items), "\\end{tablenotes}"]


def render_number_macros(table: Table) -> str:
    """Return LaTeX definitions with which `\\harnessnumber{5b}{byol}{top1}` prints a number in running text.

    `\\harnessmarks` prints the number's marks (except the verdict), and LaTeX warns if they are never printed. Metric
    names omit the evaluation prefix unless this is ambiguous. The half-range is defined even if the table omits it.
    """
    layout = table.layout
    lines = [f"% {escape_latex(write_caption(table))}", NUMBER_MACROS.read_text(encoding="ascii").rstrip()]
    for (cell_id, name), number in _name_numbers(table).items():
        for macro, texts in _list_definitions(table, number):
            lines += _define_macro(table, macro, [cell_id, name], texts)
    for cell_id, name in layout.row_names.items():
        lines += _define_macro(table, "harnessdefinelabel", [cell_id], [name])
    if table.rival_rows:
        lines.append(f"\\harnessdefinemethods{{{layout.table}}}{{{', '.join(table.rival_rows)}}}%")
    return restore_raw_latex("\n".join(lines) + "\n", layout.raw_latex)


def _name_numbers(table: Table) -> dict[tuple[str, str], CellNumber]:
    """Return the numbers by their macro arguments: the cell, and the metric's stored or shown name."""
    short_names = Counter((cell_id, metric.partition(".")[2]) for cell_id, metric in table.numbers)
    named = {}
    for (cell_id, metric), number in table.numbers.items():
        stored = metric
        shown = shown_name(metric)
        if short_names[cell_id, metric.partition(".")[2]] == 1:
            stored = stored.partition(".")[2]
            shown = shown.partition(".")[2]
        named[cell_id, stored] = number
        named.setdefault((cell_id, shown), number)  # never in place of another number's stored name
    return named


def _list_definitions(table: Table, number: CellNumber) -> Iterator[tuple[str, list[str]]]:
    """Yield the macros of NUMBER_MACROS that store a number, with their texts."""
    published = ["", ""]
    if number.paper:
        published = [format_published(value, number.metric) for value in (number.paper.mean, number.paper.half_range)]
    half_range = format_spread(number.half_range, number)
    yield "harnessdefine", [format_our_mean(number), half_range, *published, format_spread(number.std, number)]
    if signs := format_seed_signs(number):
        yield "harnessdefinemarks", [signs, _describe_marks(number)]
    if difference := table.find_difference(number):
        value = "" if difference.ours is None else difference.format_value(difference.ours)
        seeds = difference.describe_seeds(table.layout.cell_names()[number.cell_id])
        yield "harnessdefinedifference", [value, difference.format_interval(), difference.format_paper(), seeds]
        if not (difference.is_complete and difference.is_paired):
            yield "harnessdefinewarning", [seeds]


def _define_macro(table: Table, macro: str, address: Sequence[str], texts: Sequence[str]) -> Iterator[str]:
    """Yield a definition for the cell in `address`, and for each of the cell's aliases, such as `best`."""
    cell_id, *metric = address
    aliases = [name for name, winner in table.winners.items() if winner == cell_id and name not in table.cell_ids]
    escaped = [escape_latex(text or MISSING_TEXT) for text in texts]
    for name in (cell_id, *aliases):
        arguments = "}{".join([table.layout.table, name, *metric, *escaped])
        yield f"\\{macro}{{{arguments}}}%"


def _describe_marks(number: CellNumber) -> str:
    meanings = list(select_signed_marks(number))
    if number.lacks_seeds:
        meanings.insert(0, f"mean of only {number.seeds} of {number.seeds_required} seeds")
    return "; ".join(meanings)


# Text

_MINUS = "\u2212"
_ACCENTS = dict(
    zip("\u0300\u0301\u0302\u0303\u0304\u0306\u0307\u0308\u030a\u030b\u030c\u0327", "`'^~=u.\"rHvc", strict=True)
)
_ESCAPED_SUBSCRIPT = re.compile(r"\$(\\[A-Za-z]+)\$\\" + PLAIN_SUBSCRIPT)
_LETTERS = {"ß": "ss", "ø": "o", "Ø": "O", "æ": "ae", "Æ": "AE", "œ": "oe", "ł": "l", "Ł": "L"}
_ESCAPES = {
    **{letter: f"\\{letter}" for letter in "&%$#_{}"},
    **{letter: f"$\\{name}$" for name, letter in SYMBOLS.items()},
    **{letter: f"\\{name}{{}}" for letter, name in _LETTERS.items()},
    "\\": "\\textbackslash{}",
    "~": "\\textasciitilde{}",
    "^": "\\textasciicircum{}",
    "<": "\\textless{}",
    ">": "\\textgreater{}",
    "|": "\\textbar{}",
    '"': "''",
    "`": "{`}",  # after ! or ?, it would turn them upside down
    _MINUS: "$-$",
    "°": "$^\\circ$",
    "§": "\\S{}",
    "¶": "\\P{}",
    "\u00b5": "$\\mu$",
    "²": "$^2$",
    "³": "$^3$",
    "\u00a0": "~",
    "\u2013": "--",
    "—": "---",
    "…": "\\dots{}",
    "\u2018": "{`}",
    "\u2019": "'",
    "“": "{``}",
    "”": "''",
}


def escape_latex(text: str) -> str:
    """Turn any text into ASCII that pdflatex accepts with its default fonts.

    A hyphen that begins a number becomes a minus sign, 1e-06 a power of ten, and τ_base a subscript. A character that
    the default fonts lack is printed as its code, such as [U+4E2D].
    """
    text = unicodedata.normalize("NFC", escape_controls(text))
    text = re.sub(r"(?<![\w.-])-(?=\d)", _MINUS, text)
    escaped = POWER_OF_TEN.sub(_render_power, "".join(map(_escape_letter, text)))
    escaped = _ESCAPED_SUBSCRIPT.sub(r"$\1_{\\mathrm{\2}}$", escaped)
    # at the beginning of a row, [ and * would be read as arguments of the command that ends the row above
    if escaped.lstrip().startswith(("[", "*")):
        return f"{{}}{escaped}"
    return escaped


def restore_raw_latex(latex: str, raw_texts: Sequence[str]) -> str:
    """Undo the escaping of every string that is meant as LaTeX."""
    if not raw_texts:
        return latex
    # A bare % would turn the rest of the line, with its closing brace, into a comment, and pdflatex rejects a τ.
    originals = {escape_latex(text): re.sub(r"(?<!\\)%|[^ -~\s]", _escape_in_any_mode, text) for text in raw_texts}
    longest_first = sorted(originals, key=len, reverse=True)
    return re.sub("|".join(map(re.escape, longest_first)), lambda found: originals[found[0]], latex)


def _escape_in_any_mode(letter: re.Match[str]) -> str:
    return re.sub(r"^\$(.+)\$$", r"\\ensuremath{\1}", _escape_letter(letter[0]))


def _render_power(power: re.Match[str]) -> str:
    factor = "" if power[1] == "1" else f"{power[1]}\\cdot"
    return f"${factor}10^{{{int(power[2])}}}$"


def _escape_letter(letter: str) -> str:
    if letter in _ESCAPES or letter.isascii():
        return _ESCAPES.get(letter, letter)
    base, *accents = list(unicodedata.normalize("NFD", letter))
    if base.isascii() and base.isalpha() and len(accents) == 1 and accents[0] in _ACCENTS:
        return f"\\{_ACCENTS[accents[0]]}{{{base}}}"
    return f"[U+{ord(letter):04X}]"
