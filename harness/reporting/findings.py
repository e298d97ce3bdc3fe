"""Judge the papers' findings by our results, and write them as one table; docs/protocol.md explains the rules."""

from __future__ import annotations

import csv
import io
import re
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, fields, replace
from pathlib import Path
from statistics import mean
from typing import Literal

from harness.config.experiment import read_table
from harness.config.profile import read_profile
from harness.config.yaml_document import document_to_dataclass, read_yaml
from harness.core.files import write_atomically
from harness.core.paths import definitions_root
from harness.reporting.latex import escape_latex
from harness.reporting.layouts.table_layout import PaperNumber
from harness.reporting.markdown import escape_markdown
from harness.reporting.statistics import CellNumber, Difference
from harness.reporting.table import Table

HEADINGS = ("Finding", "Table", "Published", "Ours", "95 % interval", "Seeds", "Verdict")
LEGEND = (
    "Differences are in points, with paired seeds. A finding holds if the interval lies above zero, and fails if it "
    "lies below. Findings name the papers' settings, which a profile may replace. R1 and R3 are tables of RAFT's paper."
)


@dataclass(frozen=True, kw_only=True)
class Finding:
    """A statement of a paper about cells of one table; tables/findings.yaml explains its kinds."""

    text: str
    table: str
    metric: str = "linear_imagenet.top1"
    above: tuple[str, ...] = ()
    by_more_than: tuple[str, ...] = ()
    collapses: str = ""
    learns: str = ""

    @property
    def cells(self) -> tuple[str, ...]:
        if self.above:
            return (*self.above, *self.by_more_than)
        return (self.collapses or self.learns,)

    @property
    def is_valid(self) -> bool:
        """Return whether it states exactly one thing: a difference, a difference of differences, or a diagnosis."""
        if self.collapses and self.learns:
            return False
        if self.collapses or self.learns:
            return not (self.above or self.by_more_than)
        return len(self.above) == 2 and len(self.by_more_than) in (0, 2)


@dataclass(frozen=True, kw_only=True)
class FindingsFile:
    """The content of tables/findings.yaml."""

    findings: tuple[Finding, ...]


@dataclass(frozen=True, kw_only=True)
class Judgement:
    """A finding with our evidence, and a row of findings.csv.

    Attributes:
        published, ours: the difference in the paper and here; None for a finding about a collapse.
        low, high: the ends of our difference's 95 % interval.
        collapsed: how many of our seeds have collapsed; None for a difference.
        reason: why a finding is undecided.

    """

    finding: Finding
    published: float | None = None
    ours: float | None = None
    low: float | None = None
    high: float | None = None
    collapsed: int | None = None
    seeds: int = 0
    verdict: Literal["holds", "fails", "undecided", "not run"] = "not run"
    reason: str = ""


def read_findings() -> tuple[Finding, ...]:
    document = read_yaml(definitions_root() / "tables" / "findings.yaml")
    findings = document_to_dataclass(FindingsFile, document).findings
    for place, finding in enumerate(findings):
        if not finding.is_valid:
            problem = "give two cells as `above` (and two as `by_more_than`), or one as `collapses` or `learns`"
            raise document.error(f"findings[{place}]", problem)
    return findings


def judge_findings(tables: Mapping[str, Table]) -> list[Judgement]:
    """Judge each finding whose cells are in these tables."""
    judgements = []
    for finding in read_findings():
        table = tables.get(finding.table)
        if table is None or not all((cell, finding.metric) in table.numbers for cell in finding.cells):
            continue
        numbers = [table.numbers[cell, finding.metric] for cell in finding.cells]
        if finding.above:
            judgements.append(_judge_difference(finding, numbers, table))
        else:
            judgements.append(_judge_collapse(finding, numbers[0]))
    return judgements


def _judge_difference(finding: Finding, numbers: Sequence[CellNumber], table: Table) -> Judgement:
    if finding.by_more_than:
        numbers = [_subtract_cells(*numbers[:2]), _subtract_cells(*numbers[2:])]
    repeats_training = read_table(finding.table).seeds_of == "encoder"
    difference = Difference(numbers[0], numbers[1], repeats_training=repeats_training)
    if difference.ours is None:
        return Judgement(finding=finding, published=difference.paper)

    low, high = difference.interval or (None, None)
    judgement = Judgement(
        finding=finding,
        published=difference.paper,
        ours=difference.ours,
        low=low,
        high=high,
        seeds=min(number.seeds for number in numbers),
        verdict="undecided",
    )
    if any(set(finding.above) <= set(equal) for equal in table.same_condition_cells):
        return replace(judgement, reason="equal cells at this profile")
    if difference.verdict == "better":
        return replace(judgement, verdict="holds")
    if difference.verdict == "worse":
        return replace(judgement, verdict="fails")
    return replace(judgement, reason=difference.obstacle or "within the noise")


def _subtract_cells(first: CellNumber, second: CellNumber) -> CellNumber:
    """Return the difference of two cells as a number of its own, which can be compared with another difference."""
    difference = Difference(first, second)
    values = difference.by_seed
    return replace(
        first,
        ours=mean(values.values()) if values else None,
        values=values,
        paper=None if difference.paper is None else PaperNumber(mean=difference.paper),
        status="complete" if difference.is_complete else "partial",
    )


def _judge_collapse(finding: Finding, number: CellNumber) -> Judgement:
    """Judge by the diagnosis of the pretrainings, which needs no interval: all seeds must agree."""
    if not number.seeds:
        return Judgement(finding=finding)
    judgement = Judgement(finding=finding, collapsed=number.collapsed, seeds=number.seeds, verdict="undecided")
    if number.status != "complete":
        return replace(judgement, reason="with missing or diverged seeds")
    if 0 < number.collapsed < number.seeds:
        return replace(judgement, reason="seeds disagree")
    if bool(number.collapsed) == bool(finding.collapses):
        return replace(judgement, verdict="holds")
    return replace(judgement, verdict="fails")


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
    description = read_profile(profile)[0].description
    return f"Ours at the profile {profile} ({description}), beside the published findings."


def number_in_paper(name: str) -> str:
    """Return the number of a table or figure of the papers, such as `5b`, or `R1` for RAFT's; otherwise empty."""
    return name.replace("raft", "R") if re.fullmatch(r"(raft)?\d+[a-z]?", name) else ""


def format_judgement(judgement: Judgement) -> tuple[str, ...]:
    """Return the text under each of HEADINGS."""
    finding = judgement.finding
    published = ours = interval = ""
    if finding.collapses:
        published = "collapse"
    elif finding.learns:
        published = "no collapse"
    elif judgement.published is not None:
        published = f"{judgement.published:+.1f}"
    if judgement.collapsed is not None:
        ours = f"{judgement.collapsed} collapsed"
    elif judgement.ours is not None:
        ours = f"{judgement.ours:+.2f}"
    if judgement.low is not None:
        interval = f"[{judgement.low:+.2f}, {judgement.high:+.2f}]"
    verdict = f"{judgement.verdict} ({judgement.reason})" if judgement.reason else judgement.verdict
    seeds = str(judgement.seeds or "")
    return finding.text, number_in_paper(finding.table), published, ours, interval, seeds, verdict


def render_findings_csv(judgements: Sequence[Judgement]) -> str:
    _, *evidence = (field.name for field in fields(Judgement))
    out = io.StringIO()
    writer = csv.DictWriter(out, ["finding", "table", "cells", "metric", *evidence], lineterminator="\n")
    writer.writeheader()
    for judgement in judgements:
        finding = judgement.finding
        row = {name: round(one, 9) if isinstance(one, float) else one for name, one in asdict(judgement).items()}
        row.update(finding=finding.text, table=finding.table, cells=" ".join(finding.cells), metric=finding.metric)
        writer.writerow(row)
    return out.getvalue()


def render_findings_markdown(judgements: Sequence[Judgement], profile: str) -> str:
    rows = [list(HEADINGS)]
    for judgement in judgements:
        texts = format_judgement(judgement)
        rows.append([escape_markdown(text) for text in texts])
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    rows.insert(1, ["-" * width for width in widths])
    lines = [f"**Findings.** {escape_markdown(caption_findings(profile))}", ""]
    for row in rows:
        padded = map(str.ljust, row, widths)
        lines.append(f"| {' | '.join(padded)} |")
    return "\n".join([*lines, "", LEGEND, ""])


def render_findings_latex(judgements: Sequence[Judgement], profile: str) -> str:
    """Return a float as wide as the page, in which the findings and the verdicts wrap."""
    lines = [
        r"% Needs \usepackage{booktabs,tabularx}.",
        r"\begin{table*}[tp]",
        rf"\caption{{Findings. {escape_latex(caption_findings(profile))} {escape_latex(LEGEND)}}}",
        r"\label{tab:findings}",
        r"\smallskip\footnotesize\setlength{\tabcolsep}{3pt}",
        r"\begin{tabularx}{\linewidth}{@{}>{\raggedright}Xlrrcc>{\raggedright\arraybackslash}p{0.21\linewidth}@{}}",
        r"\toprule",
        " & ".join(map(escape_latex, HEADINGS)) + r" \\",
        r"\midrule",
    ]
    for judgement in judgements:
        texts = map(escape_latex, format_judgement(judgement))
        lines.append(" & ".join(texts) + r" \\")
    return "\n".join([*lines, r"\bottomrule", r"\end{tabularx}", r"\end{table*}", ""])
