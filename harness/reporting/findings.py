"""Check the papers' findings against our results, and write them as a table. See docs/protocol.md for the rules."""

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from statistics import mean

from harness.config.settings.profile import read_profile
from harness.config.yaml_document import document_to_dataclass, read_yaml
from harness.core.files import write_atomically
from harness.core.paths import definitions_root
from harness.reporting.formats.csv_files import join_rows
from harness.reporting.formats.latex import escape_latex
from harness.reporting.formats.markdown import escape_markdown, render_rows
from harness.reporting.layouts.table_layout import PaperNumber
from harness.reporting.statistics import INTERVAL_NAME, CellNumber, Difference, Verdict, qualify_verdict
from harness.reporting.table import Table
from harness.specs.metric_names import shown_name

HEADINGS = ("Finding", "Section", "Table", "Published", "Ours", INTERVAL_NAME, "Seeds", "Verdict")
CSV_COLUMNS = (
    *("finding", "section", "table", "published", "ours", "low", "high", "collapsed", "seeds", "verdict"),
    *("cells", "metric"),
)
LEGEND = (
    "A finding may use more seeds than its table shows, so the two can disagree, even in sign. "
    "Differences in accuracy are in percentage points, with paired seeds. Same or opposite direction: the sign of our "
    "difference compared with the paper's. Inconclusive: our confidence interval (CI) includes zero. A claimed match "
    "is close if within one point, and otherwise different or inconclusive. Single run: based on one pretraining run, "
    "so possibly due to chance. Toy data: digits or synthetic images. Findings are stated with the papers' settings, "
    "which a profile may change. Section and table numbers refer to Grill et al. 2020 (arXiv 2006.07733v3) or, with "
    "the prefix R, to Shi et al. 2020 (arXiv 2011.10944)."
)


@dataclass(frozen=True, kw_only=True)
class Finding:
    """A paper's claim about cells in its tables. See tables/findings.yaml for the fields."""

    text: str
    section: str
    table: str
    metric: str = ""
    above: tuple[str, ...] = ()
    by_more_than: tuple[str, ...] = ()
    matches: tuple[str, ...] = ()
    collapses: str = ""
    learns: str = ""

    @property
    def cells(self) -> tuple[str, ...]:
        return tuple(filter(None, (*self.above, *self.by_more_than, *self.matches, self.collapses, self.learns)))

    @property
    def places(self) -> list[tuple[str, str]]:
        """Return the table and the id of each cell."""
        places = []
        for name in self.cells:
            table_id, _, cell_id = name.rpartition(":")
            places.append((table_id or self.table, cell_id))
        return places

    @property
    def is_valid(self) -> bool:
        """Return whether the finding has exactly one of the supported forms."""
        if self.collapses or self.learns:
            return len(self.cells) == 1
        if self.by_more_than:
            return len(self.above) == len(self.by_more_than) == 2 and not self.matches
        return len(self.above or self.matches) == len(self.cells) == 2


@dataclass(frozen=True, kw_only=True)
class FindingsFile:
    """The content of tables/findings.yaml."""

    findings: tuple[Finding, ...]


@dataclass(frozen=True, kw_only=True)
class Judgement:
    """A finding with our evidence: either a difference or the number of collapsed seeds."""

    finding: Finding
    metric: str
    seeds: int
    verdict: str
    difference: Difference | None = None
    collapsed: int | None = None


def read_findings() -> tuple[Finding, ...]:
    document = read_yaml(definitions_root() / "tables" / "findings.yaml")
    findings = document_to_dataclass(FindingsFile, document).findings
    for place, finding in enumerate(findings):
        if not finding.is_valid:
            problem = "give two cells as `above` (and `by_more_than`) or `matches`, or one as `collapses` or `learns`"
            raise document.error(f"findings[{place}]", problem)
    return findings


def list_finding_cells() -> dict[str, set[str]]:
    """Return the cells that the findings compare, by the id of their table."""
    cells: dict[str, set[str]] = {}
    for finding in read_findings():
        for table_id, cell_id in finding.places:
            cells.setdefault(table_id, set()).add(cell_id)
    return cells


def judge_findings(tables: Mapping[str, Table]) -> list[Judgement]:
    """Judge each finding whose cells are in these tables."""
    judgements = []
    for finding in read_findings():
        found = [_find_number(tables.get(table_id), cell_id, finding.metric) for table_id, cell_id in finding.places]
        numbers = [number for number in found if number]
        if len(numbers) < len(found):
            continue
        judgement = Judgement(
            finding=finding, metric=numbers[0].metric, seeds=min(number.seeds for number in numbers), verdict="not run"
        )
        if len(numbers) > 1:
            judgement = _judge_difference(judgement, numbers, tables[finding.table])
        elif judgement.seeds:
            judgement = _judge_collapse(judgement, numbers[0])
        judgements.append(judgement)
    return judgements


def _find_number(table: Table | None, cell_id: str, metric: str) -> CellNumber | None:
    """Return a cell's number in a metric, or its first number if the metric is empty."""
    if table is None:
        return None
    for number in table.numbers.values():
        if number.cell_id == cell_id and metric in ("", number.metric):
            return number
    return None


def _judge_difference(judgement: Judgement, numbers: Sequence[CellNumber], table: Table) -> Judgement:
    finding = judgement.finding
    if finding.by_more_than:
        numbers = [_subtract_cells(*numbers[:2]), _subtract_cells(*numbers[2:])]
    difference = Difference(numbers[0], numbers[1])
    if difference.ours is None:
        verdict = judgement.verdict
    elif any(set(finding.cells[:2]) <= set(equal) for equal in table.same_condition_cells):
        verdict = "no verdict (the cells are equivalent with this profile)"
    elif difference.obstacle:
        verdict = f"no verdict ({difference.obstacle})"
    elif finding.matches:
        words = Verdict(difference.ours, *difference.ends).name
        verdict = qualify_verdict(words, difference.is_one_run, numbers[0].is_toy)
    else:
        verdict = difference.verdict
    return replace(judgement, difference=difference, verdict=verdict)


def _subtract_cells(first: CellNumber, second: CellNumber) -> CellNumber:
    """Return the difference of two cells as a `CellNumber`, so that it can be compared with another difference."""
    difference = Difference(first, second)
    values = difference.by_seed
    return replace(
        first,
        ours=mean(values.values()) if values else None,
        values=values,
        paper=None if difference.paper is None else PaperNumber(mean=difference.paper),
        status="complete" if difference.is_complete else "partial",
    )


def _judge_collapse(judgement: Judgement, number: CellNumber) -> Judgement:
    """Judge a finding about collapse. All seeds must agree; no confidence interval is used."""
    judgement = replace(judgement, collapsed=number.collapsed)
    if number.status != "complete":
        return replace(judgement, verdict="no verdict (missing or diverged seeds)")
    if 0 < number.collapsed < number.seeds:
        words = "seeds disagree"
    elif bool(number.collapsed) == bool(judgement.finding.collapses):
        words = "same outcome"
    else:
        words = "opposite outcome"
    return replace(judgement, verdict=qualify_verdict(words, number.seeds == 1, number.is_toy))


def write_findings(judgements: Sequence[Judgement], profile: str, folder: Path) -> list[Path]:
    """Write the table of findings in three formats, and return their paths."""
    texts = {
        folder / "findings.csv": render_findings_csv(judgements),
        folder / "findings.md": render_findings_markdown(judgements, profile),
        folder / "findings.tex": render_findings_latex(judgements, profile),
    }
    for path, text in texts.items():
        write_atomically(path, text.encode())
    return list(texts)


def caption_findings(profile: str) -> str:
    description = read_profile(profile).description
    return f"The papers' findings compared with our results ({profile} profile: {description})."


def number_in_paper(name: str) -> str:
    """Return the number of a table or figure of the papers, such as `5b`, or `R1` for RAFT's; otherwise empty."""
    return name.replace("raft", "R") if re.fullmatch(r"(raft)?\d+[a-z]?", name) else ""


def format_judgement(judgement: Judgement) -> tuple[str, ...]:
    """Return the text under each of HEADINGS."""
    finding = judgement.finding
    published = "collapse" if finding.collapses else "no collapse"
    ours = "" if judgement.collapsed is None else f"{judgement.collapsed} collapsed"
    interval = ""
    if difference := judgement.difference:
        published = difference.format_paper()
        if difference.ours is not None:
            ours = difference.format_value(difference.ours)
        if difference.interval:
            interval = f"[{difference.format_interval(', ')}]"
    table_id = number_in_paper(finding.table) or finding.table
    seeds = str(judgement.seeds or "")
    return finding.text, finding.section, table_id, published, ours, interval, seeds, judgement.verdict


def render_findings_csv(judgements: Sequence[Judgement]) -> str:
    rows: list[Sequence[object]] = [CSV_COLUMNS]
    for judgement in judgements:
        finding = judgement.finding
        row: dict[str, object] = {
            "finding": finding.text,
            "section": finding.section,
            "table": finding.table,
            "collapsed": judgement.collapsed,
            "seeds": judgement.seeds,
            "verdict": judgement.verdict,
            "cells": " ".join(finding.cells),
            "metric": shown_name(judgement.metric),
        }
        if difference := judgement.difference:
            low, high = difference.interval or (None, None)
            row |= {"published": difference.paper, "ours": difference.ours, "low": low, "high": high}
        rows.append([row.get(column) for column in CSV_COLUMNS])
    return join_rows(rows)


def render_findings_markdown(judgements: Sequence[Judgement], profile: str) -> str:
    rows = [HEADINGS, *map(format_judgement, judgements)]
    return f"**{escape_markdown(caption_findings(profile))}**\n\n{render_rows(rows)}\n\n{LEGEND}\n"


def render_findings_latex(judgements: Sequence[Judgement], profile: str) -> str:
    """Return a float that is scaled to the text width, because wrapping it would overflow a narrow page."""
    lines = [
        r"% Needs \usepackage{adjustbox,booktabs,tabularx}",
        r"\begin{table*}[tp]",
        rf"\caption{{{escape_latex(caption_findings(profile))}}}",
        r"\label{tab:findings}",
        r"\smallskip\footnotesize\setlength{\tabcolsep}{3pt}",
        r"\begin{adjustbox}{max width=\linewidth}",
        r"\begin{tabularx}{7.6in}{@{}>{\raggedright\hangindent=1em}Xllrrcc>{\raggedright\arraybackslash}p{1.2in}@{}}",
        r"\toprule",
        " & ".join(map(escape_latex, HEADINGS)) + r" \\",
        r"\midrule",
    ]
    for judgement in judgements:
        texts = map(escape_latex, format_judgement(judgement))
        lines.append(" & ".join(texts) + r" \\")
    lines += [r"\bottomrule", r"\end{tabularx}", r"\end{adjustbox}"]
    lines += [rf"\par\smallskip {escape_latex(LEGEND)}", r"\end{table*}"]
    return "\n".join(lines) + "\n"
