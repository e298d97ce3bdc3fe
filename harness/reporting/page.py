"""Write all tables, figures and findings of a profile to a single HTML page.

The page is written to tables/built/<profile>/index.html. The page loads nothing from the network.
"""

from __future__ import annotations

import base64
import hashlib
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING, Any, get_args

from jinja2 import Environment, FileSystemLoader, StrictUndefined, select_autoescape
from markupsafe import Markup

from harness.config.expanded_table import ExpandedTable
from harness.core.atomic_write import write_atomically
from harness.reporting.findings import HEADINGS, LEGEND, Judgement, caption_findings, format_judgement
from harness.reporting.learning import SHOWN_METRICS, summarize_custom_pretrainings, summarize_learning
from harness.reporting.notes import note_sections
from harness.reporting.page_curves import collect_curves
from harness.reporting.page_outline import find_best_number, outline_page
from harness.reporting.page_table import html_body_rows, html_header_rows, typeset_powers
from harness.reporting.provenance import collect_provenance
from harness.reporting.statistics import NumberStatus
from harness.reporting.table import Table
from harness.reporting.text_table import format_our_number, legend_lines
from harness.tracking.record import FINISHED_STATES
from harness.tracking.results import Results

if TYPE_CHECKING:  # matplotlib is slow to import
    from harness.reporting.figures.drawing import FigureFile

TEMPLATE_FOLDER = Path(__file__).parent / "templates"
MAX_PICTURES = 8  # a picture adds about 200 kB to the page
IMAGE_TYPES = {".svg": "image/svg+xml", ".jpg": "image/jpeg"}


@dataclass(frozen=True, kw_only=True)
class Page:
    """Everything that the page shows.

    `run_progress` maps the key of each run that is being executed to its progress, from 0 to 1.
    """

    profile: str
    tables: tuple[Table, ...]
    expansions: tuple[ExpandedTable, ...]
    results: Results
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


@dataclass(frozen=True)
class RunCounts:
    """How many runs are required, finished, failed and being executed, for one table or for all tables."""

    required: int
    done: int
    failed: int
    running: int


def write_page(report: Page, folder: Path, name: str = "index") -> Path:
    """Write the page atomically and return its path; the same results always give an identical file."""
    path = folder / f"{name}.html"
    write_atomically(path, render_page(report).encode())
    return path


def render_page(report: Page) -> str:
    style, script = _read_template("page.css"), _read_template("page.js") + _read_template("plot.js")
    run_data = collect_provenance(report.tables, report.expansions, report.results, report.run_progress)
    numbers = [number for table in report.tables for number in table.numbers.values()]
    outline = outline_page(report.tables)
    learning = summarize_custom_pretrainings(report.tables, report.expansions, report.results)
    pictures: dict[str, tuple[int, Path]] = {}  # of the first seed of each cell
    for name, seed, summary in learning:
        if summary.picture and len(pictures) < MAX_PICTURES:
            pictures.setdefault(name, (seed, summary.picture))
    reported = {heading for _, _, summary in learning for heading in summary.changes}
    template = _template_environment().get_template("page.html")
    return template.render(
        report=report,
        outline=outline,
        best=find_best_number(outline.shown[0].table) if outline.shown else None,
        stand_in=any(table.stand_in and table.layout.has_paper for table in report.tables),
        style=style,
        script=script,
        policy=f"default-src 'none'; img-src data:; style-src {_hash(style)}; script-src {_hash(script)}",
        behind=run_data | {"curves": collect_curves(report.tables, report.expansions, report.results)},
        overall=_count_runs(report.expansions, run_data["runs"]),
        progress={expansion.table: _count_runs([expansion], run_data["runs"]) for expansion in report.expansions},
        learning=learning,
        learning_headings=[heading for heading, _ in SHOWN_METRICS.values() if heading in reported],
        pictures=pictures,
        running=_running_runs(report),
        statuses=Counter(number.status for number in numbers),
        collapsed=sum(number.collapsed > 0 for number in numbers),
    )


@cache
def _template_environment() -> Environment:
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
    templates.filters["powers"] = typeset_powers
    templates.filters["findings_row"] = format_judgement
    templates.filters["image"] = _data_url
    templates.globals |= {"status_names": get_args(NumberStatus)}
    templates.globals |= {
        "headings": html_header_rows,
        "rows": html_body_rows,
        "legend": legend_lines,
        "notes": note_sections,
        "findings_headings": HEADINGS,
        "findings_legend": LEGEND,
        "caption_findings": caption_findings,
    }
    return templates


def _read_template(name: str) -> Markup:
    """Return the content of one of our templates, marked as safe to insert into the page."""
    return Markup((TEMPLATE_FOLDER / name).read_text(encoding="utf-8"))  # noqa: S704  # our own templates are safe


def _hash(source: str) -> str:
    """Return the hash of a style or script; the browser uses only styles and scripts whose hash the page declares."""
    digest = hashlib.sha256(source.encode()).digest()
    return f"'sha256-{base64.b64encode(digest).decode()}'"


def _data_url(image: Path) -> str:
    """Return an SVG or JPEG file as a data URL, which embeds the image in the page.

    The ids and styles inside an embedded image cannot affect the page or other figures.
    """
    return f"data:{IMAGE_TYPES[image.suffix]};base64,{base64.b64encode(image.read_bytes()).decode()}"


def _count_runs(expansions: Sequence[ExpandedTable], runs: Mapping[str, Any]) -> RunCounts:
    keys = dict.fromkeys(key for expansion in expansions for key in expansion.runs())
    states = Counter(runs[key]["state"] for key in keys)
    return RunCounts(
        required=len(keys),
        done=sum(states[state] for state in FINISHED_STATES),
        failed=states["failed"],
        running=sum("share" in runs[key] for key in keys),
    )


def _running_runs(report: Page) -> list[tuple[str, float]]:
    """Return the progress of each run that is being executed, with the first cell that needs it and its diagnosis."""
    titles: dict[str, str] = {}
    for replicate in (replicate for expansion in report.expansions for replicate in expansion.replicates):
        for key, spec in replicate.specs.items():
            titles.setdefault(key, f"{spec.kind} {replicate.table}:{replicate.cell} seed {replicate.seed}")
    for key in titles.keys() & report.run_progress.keys():
        if (summary := summarize_learning(key, report.results)) is not None:
            titles[key] += f", {summary.diagnosis.describe()}"
    return [(title, report.run_progress[key]) for key, title in titles.items() if key in report.run_progress]
