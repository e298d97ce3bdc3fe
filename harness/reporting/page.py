"""Write tables, figures, findings and learning curves as one HTML page, which loads nothing from the network."""

import base64
import hashlib
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cache
from itertools import groupby
from pathlib import Path
from typing import TYPE_CHECKING, Any, get_args

from jinja2 import Environment, FileSystemLoader, StrictUndefined, select_autoescape
from markupsafe import Markup

from harness.config.expansion.table_spec import TableSpec
from harness.core.files import write_atomically
from harness.core.formulas import split_scripts, to_plain_text
from harness.reporting.captions import write_caption
from harness.reporting.findings import HEADINGS, LEGEND, Judgement, caption_findings, format_judgement
from harness.reporting.formats.notes import describe_origin, note_sections
from harness.reporting.formats.text_table import (
    MISSING_TEXT,
    POWER_OF_TEN,
    Column,
    Side,
    format_our_number,
    legend_lines,
    list_label_columns,
    list_number_columns,
    split_at_point,
)
from harness.reporting.page_runs import (
    SHOWN_METRICS,
    collect_curves,
    collect_provenance,
    summarize_custom_pretrainings,
    summarize_learning,
)
from harness.reporting.statistics import CellNumber, NumberStatus
from harness.reporting.table import Table
from harness.specs.kinds import get_metric
from harness.tracking.records import FINISHED_STATES
from harness.tracking.results import Results

if TYPE_CHECKING:  # matplotlib is slow to import
    from harness.reporting.figures.drawing import FigureFile

TEMPLATE_FOLDER = Path(__file__).parent / "templates"
MAX_PICTURES = 8  # a picture adds about 200 kB to the page
IMAGE_TYPES = {".svg": "image/svg+xml", ".jpg": "image/jpeg"}
MAX_INDENT = 3  # page.css has a class for each indent up to this one
_RAISED = str.maketrans("-0123456789", "⁻⁰¹²³⁴⁵⁶⁷⁸⁹")


@dataclass(frozen=True, kw_only=True)
class Page:
    """Everything that the page shows.

    `run_progress` maps the key of each active run to its progress, from 0 to 1.
    `profile` is empty if it affects no run. `seeds` is the number that the command has chosen for the papers' tables.
    """

    profile: str
    tables: tuple[Table, ...]
    table_specs: tuple[TableSpec, ...]
    results: Results
    seeds: int | None = None
    figures: tuple[FigureFile, ...] = ()
    judgements: tuple[Judgement, ...] = ()
    run_progress: Mapping[str, float] = field(default_factory=dict)

    @property
    def has_paper(self) -> bool:
        """Return whether the page shows tables of the papers, and not the table of a sweep."""
        return any(table.layout.has_paper for table in self.tables)

    @property
    def title(self) -> str:
        return "BYOL tables" if self.has_paper else self.tables[0].layout.title

    def write_command(self, table: Table) -> str:
        """Return the command that computes the missing numbers of a table."""
        profile = f" --profile {table.profile}" if table.profile else ""
        seeds = f" --seeds {self.seeds}" if self.seeds else ""
        return f"harness run {table.layout.name}{profile}{seeds}"


@dataclass(frozen=True)
class RunCounts:
    """How many runs are required, finished, failed and running, for one table or for all tables."""

    required: int
    done: int
    failed: int
    running: int


def write_page(page: Page, folder: Path, name: str = "index") -> Path:
    """Write the page atomically and return its path; the same results always give an identical file."""
    path = folder / f"{name}.html"
    write_atomically(path, render_page(page).encode())
    return path


def render_page(page: Page) -> str:
    style = _read_template("page.css")
    script = _read_template("page.js") + _read_template("plot.js")
    policy = f"default-src 'none'; img-src data:; style-src {_hash_source(style)}; script-src {_hash_source(script)}"
    script_data = collect_provenance(page.tables, page.table_specs, page.results, page.run_progress)
    script_data["curves"] = collect_curves(page.tables, page.table_specs, page.results)

    outline = _outline_page(page.tables)
    numbers: list[CellNumber] = []
    for table in page.tables:
        numbers += table.numbers.values()

    learning = summarize_custom_pretrainings(page.tables, page.table_specs, page.results)
    pictures: dict[str, tuple[int, Path]] = {}  # of the first seed of each cell
    reported: set[str] = set()
    for name, seed, summary in learning:
        reported.update(summary.changes)
        if summary.picture and len(pictures) < MAX_PICTURES:
            pictures.setdefault(name, (seed, summary.picture))

    template = _load_templates().get_template("page.html")
    return template.render(
        report=page,
        outline=outline,
        origin=describe_origin(*page.tables),
        best=outline.shown[0].table.best_so_far if outline.shown else None,
        is_toy=any(table.is_toy and table.layout.has_paper for table in page.tables),
        style=style,
        script=script,
        policy=policy,
        behind=script_data,
        overall=_count_runs(page.table_specs, script_data["runs"]),
        progress={
            table_spec.table_id: _count_runs([table_spec], script_data["runs"]) for table_spec in page.table_specs
        },
        learning=learning,
        learning_headings=[heading for heading, _ in SHOWN_METRICS.values() if heading in reported],
        pictures=pictures,
        running=_list_running_runs(page),
        statuses=Counter(number.status for number in numbers),
        collapsed=sum(number.collapsed > 0 for number in numbers),
    )


@cache
def _load_templates() -> Environment:
    """Return the templates, with the functions that they use."""
    templates = Environment(
        loader=FileSystemLoader(TEMPLATE_FOLDER),
        autoescape=select_autoescape(),
        undefined=StrictUndefined,
        trim_blocks=True,
        lstrip_blocks=True,
    )
    templates.policies["json.dumps_kwargs"] = {"sort_keys": True, "separators": (",", ":")}
    templates.filters["ours"] = lambda number: typeset_powers(format_our_number(number))
    templates.filters["caption"] = write_caption
    templates.filters["powers"] = typeset_powers
    templates.filters["formulas"] = _typeset_formulas
    templates.filters["plain"] = to_plain_text
    templates.filters["findings_row"] = format_judgement
    templates.filters["image"] = _embed_image
    templates.globals |= {
        "status_names": get_args(NumberStatus),
        "headings": _list_header_rows,
        "rows": _list_body_rows,
        "legend": legend_lines,
        "notes": note_sections,
        "findings_headings": HEADINGS,
        "findings_legend": LEGEND,
        "caption_findings": caption_findings,
    }
    return templates


def _typeset_formulas(text: str) -> Markup:
    """Return text as HTML with subscripts and superscripts; `format` and `join` escape everything else."""
    tagged = Markup("<{0}>{1}</{0}>")
    return Markup().join(tagged.format(script, piece) if script else piece for piece, script in split_scripts(text))


def _read_template(name: str) -> Markup:
    """Return the content of one of our templates, marked as safe to insert into the page."""
    return Markup((TEMPLATE_FOLDER / name).read_text(encoding="utf-8"))  # noqa: S704  # our own templates are safe


def _hash_source(source: str) -> str:
    """Return the hash of a style or script; the browser uses only styles and scripts whose hash the page declares."""
    digest = hashlib.sha256(source.encode()).digest()
    return f"'sha256-{base64.b64encode(digest).decode()}'"


def _embed_image(image: Path) -> str:
    """Return an SVG or JPEG file as a data URL, which embeds the image in the page.

    The ids and styles inside an embedded image cannot affect the page or other figures.
    """
    return f"data:{IMAGE_TYPES[image.suffix]};base64,{base64.b64encode(image.read_bytes()).decode()}"


def _count_runs(table_specs: Sequence[TableSpec], runs: Mapping[str, Any]) -> RunCounts:
    keys: set[str] = set()
    for table_spec in table_specs:
        keys.update(table_spec.runs())
    states = Counter(runs[key]["state"] for key in keys)
    return RunCounts(
        required=len(keys),
        done=sum(states[state] for state in FINISHED_STATES),
        failed=states["failed"],
        running=sum("share" in runs[key] for key in keys),
    )


def _list_running_runs(page: Page) -> list[tuple[str, float]]:
    """Return the progress of each active run, with the first cell that needs it and its diagnosis."""
    running: dict[str, tuple[str, float]] = {}
    for table_spec in page.table_specs:
        for cell_seed in table_spec.cell_seeds:
            for key, spec in cell_seed.specs.items():
                if key in running or key not in page.run_progress:
                    continue
                title = f"{spec.kind} {table_spec.table_id}:{cell_seed.cell_id} seed {cell_seed.seed}"
                if summary := summarize_learning(key, page.results):
                    title += f", {summary.diagnosis.describe()}"
                running[key] = (title, page.run_progress[key])
    return list(running.values())


# Which tables are shown first, and which are folded away


@dataclass(frozen=True)
class TableProgress:
    """A table and its progress.

    Attributes:
        expected: how many numbers of ours the finished table has.
        known: how many of them have a result of at least one seed; a diverged run is a result.
        final: how many of them have the results of all seeds.

    """

    table: Table
    expected: int
    known: int
    final: int

    @property
    def finished(self) -> bool:
        return self.final == self.expected

    @property
    def needs_runs(self) -> bool:
        """Return whether the table shows results of runs, and not settings or the sizes of datasets."""
        return any(number.run_keys for number in self.table.numbers.values())


@dataclass(frozen=True)
class PageOutline:
    """The tables of the page, by section.

    Attributes:
        shown: the table specs, with the most complete table first.
        begun: the tables in which at least half of the numbers are missing.
        empty: the tables of runs that have no result.
        without_runs: the tables of settings and of the sizes of datasets.

    """

    shown: list[TableProgress] = field(default_factory=list)
    begun: list[TableProgress] = field(default_factory=list)
    empty: list[TableProgress] = field(default_factory=list)
    without_runs: list[TableProgress] = field(default_factory=list)


def _outline_page(tables: Sequence[Table]) -> PageOutline:
    """Sort the tables into the parts of the page; within a part they keep their order, the finished ones first."""
    outline = PageOutline()
    with_results = []
    for progress in map(_count_numbers, tables):
        if not progress.needs_runs:
            outline.without_runs.append(progress)
        elif not progress.known:
            outline.empty.append(progress)
        else:
            with_results.append(progress)
    if not with_results:
        return outline

    lead = max(with_results, key=_rank_as_lead)
    outline.shown.append(lead)
    for progress in sorted(with_results, key=lambda progress: not progress.finished):
        if progress is lead:
            continue
        if 2 * progress.known > progress.expected:
            outline.shown.append(progress)
        else:
            outline.begun.append(progress)
    return outline


def _rank_as_lead(progress: TableProgress) -> tuple[bool, float, bool, bool, int]:
    """Prefer the most complete table. Break ties in favour of Table 5b, then the BYOL paper's other tables."""
    name = progress.table.layout.table
    return progress.finished, progress.known / progress.expected, name == "5b", name[0].isdigit(), progress.known


def _count_numbers(table: Table) -> TableProgress:
    ours = table.expected_numbers
    return TableProgress(
        table,
        expected=len(ours),
        known=sum(number.has_outcome for number in ours),
        final=sum(map(_is_final, ours)),
    )


def _is_final(number: CellNumber) -> bool:
    """Return whether all seeds of a number have finished.

    A diverged seed has a value, the chance level, only if the metric is an accuracy or an error rate.
    """
    if number.status != "diverged":
        return number.status in ("complete", "stopped", "not recorded")
    without_value = number.diverged if get_metric(number.metric).guesses is None else 0
    return number.seeds + without_value >= number.seeds_required


# The headings and rows of a table


def typeset_powers(text: str) -> str:
    """Write 1.95e-05 as 1.95×10⁻⁵; the exponent is plain text, so that it survives copying and the page's dialogs."""
    return POWER_OF_TEN.sub(lambda power: f"{power[1]}\u00d710{str(int(power[2])).translate(_RAISED)}", text)


@dataclass(frozen=True)
class HtmlHeading:
    """A heading cell of a table, with the number of columns and rows that it spans."""

    text: str
    columns: int = 1
    rows: int = 1


def _list_header_rows(table: Table) -> list[list[HtmlHeading]]:
    """Return the header rows of a table from top to bottom.

    The columns with labels come first, and their headings span all header rows. The last header row says which columns
    contain our numbers and which the paper's.
    """
    paths = [column.headings for column in list_number_columns(table)]
    levels = []
    for depth in range(len(paths[0])):
        shared = groupby(path[: depth + 1] for path in paths)
        levels.append([HtmlHeading(above[-1], columns=len(list(same))) for above, same in shared])
    labels = [HtmlHeading(column.headings[0], rows=len(levels)) for column in list_label_columns(table)]
    levels[0] = labels + levels[0]
    return levels


@dataclass(frozen=True)
class HtmlCell:
    """A cell of a table on the page, which shows either our number or the paper's.

    `column` is the heading that our number and the paper's have in common. `first` is true for the leftmost cell below
    this heading; this cell also shows the state of our number. `indent` is the number of digits by which the number
    moves to the right, so that the decimal points of a column line up.
    """

    number: CellNumber
    side: Side
    text: str
    first: bool
    best: bool
    column: str
    indent: int


@dataclass(frozen=True)
class HtmlRow:
    """A row of a table on the page: its name, its labels, and its numbers; None stands for an empty cell."""

    name: str
    labels: tuple[str, ...]
    cells: tuple[HtmlCell | None, ...]


def _list_body_rows(table: Table) -> Iterator[HtmlRow]:
    labels = list_label_columns(table)
    columns = []
    for _, neighbours in groupby(list_number_columns(table), key=lambda column: (column.group, column.metric)):
        sides = list(neighbours)
        columns += [_list_cells(table, column, sides[0]) for column in sides]
    for place, row in enumerate(table.rows):
        texts = tuple(column.entries[place].text for column in labels)
        yield HtmlRow(table.layout.row_name(row), texts, tuple(cells[place] for cells in columns))


def _list_cells(table: Table, column: Column, first: Column) -> list[HtmlCell | None]:
    """Return the cells of a column; `first` is the leftmost one of the same group and metric."""
    shared = {(column.group, column.metric): column.headings for column in table.layout.number_columns()}
    heading = ", ".join(shared[column.group, column.metric])
    widest = max(_count_whole_digits(entry.text) for entry in column.entries)
    cells: list[HtmlCell | None] = []
    for entry in column.entries:
        if entry.number is None:
            cells.append(None)
        else:
            indent = min(widest - _count_whole_digits(entry.text), MAX_INDENT)
            cells.append(HtmlCell(entry.number, column.side, entry.text, column is first, entry.bold, heading, indent))
    return cells


def _count_whole_digits(text: str) -> int:
    """Return how many characters precede the decimal point of a printed number."""
    return 1 if text.startswith(MISSING_TEXT) else len(split_at_point(text)[0])
