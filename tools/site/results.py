"""Write docs/results/laptop/: one page with the findings, tables and figures of the recorded runs, and their PDF."""

import shutil
from collections.abc import Iterator
from pathlib import Path

from harness import Study
from harness.reporting.figures.drawing import Drawing, render_drawing
from harness.reporting.figures.paper_figure import draw_paper_figure
from harness.reporting.formats.markdown import escape_markdown, render_markdown
from harness.reporting.formats.notes import describe_origin, list_warnings
from harness.reporting.table import Table
from harness.study.report import Report
from harness.tracking.results_file import ResultsFile

CHECKOUT = Path(__file__).parents[2]
RESULTS = "docs/results/laptop.json.gz"
FOLDER = "docs/results/laptop"
INTRODUCTION = f"""\
# All tables and figures, on two CPU cores

<!-- `python -m tools.site.results` writes this page, and `make docs` calls it. -->

**These results come from toy data (handwritten digits and synthetic images). They demonstrate the harness and say
nothing about ImageNet.** The `laptop` [profile](../../profiles.md) replaces every network with a tiny ResNet and
shortens every run. For natural images, see the [results on CIFAR-10](../README.md).

[PDF version](paper.pdf) · [Findings](#findings) · [Tables](#tables) · [Figures](#figures)

The tables have one seed, and the findings three. The [quickstart](../../quickstart.md#run-the-whole-table) has Table 5b
with three seeds. The digits have 500 test images, so a
difference of a point or two may be noise, and top-5 accuracy means little with ten classes. Most synthetic datasets
have 50 test images, so one image is worth two points.

```
make report ARGS='--from {RESULTS}'    # rebuilds these tables and figures in tables/built/, without training
make paper ARGS='--from {RESULTS}'     # rebuilds the PDF
make all && .venv/bin/harness run findings 5b --seeds 3    # repeats the runs, in 1.5 to 4 hours
```
"""


def compose_page(report: Report, drawings: list[Drawing]) -> str:
    (findings,) = (path for path in report.files if path.name == "findings.md")
    origin = escape_markdown(describe_origin(*report.tables.values())) + "\n"
    parts = [INTRODUCTION, origin, "## Findings\n", findings.read_text(encoding="utf-8"), "## Tables\n"]
    parts.append(" · ".join(map(link_table, report.tables.values())) + "\n")
    for table in report.tables.values():
        parts += describe_table(table)
    parts.append("## Figures\n")
    for drawing in drawings:
        parts += describe_figure(drawing)
    return "\n".join(parts)


def link_table(table: Table) -> str:
    title = table.layout.title
    anchor = title.lower().replace(" ", "-")
    return f"[{title.removeprefix('Table ')}](#{anchor})"


def describe_table(table: Table) -> Iterator[str]:
    yield f"### {table.layout.title}\n"
    yield render_markdown(table).removeprefix(f"**{escape_markdown(table.layout.title)}.** ")
    if warnings := list_warnings(table, with_advice=False):  # advice is meant for the user who trained the runs
        yield "".join(f"- {escape_markdown(warning)}\n" for warning in warnings)


def describe_figure(drawing: Drawing) -> Iterator[str]:
    yield f"### Figure {drawing.figure}\n"
    yield f"![Figure {drawing.figure}]({drawing.name}.svg)\n"
    yield escape_markdown(" ".join([drawing.caption, *drawing.notes])) + "\n"


def draw_figures(study: Study, report: Report) -> list[Drawing]:
    results = ResultsFile(CHECKOUT / RESULTS)
    resolved = study.resolved
    drawings = [draw_paper_figure(one, report.tables, resolved.table_specs, results) for one in resolved.figures]
    return list(filter(None, drawings))


def write_results() -> None:
    folder = CHECKOUT / FOLDER
    study = Study("all", profile="laptop", source=CHECKOUT / RESULTS)
    report = study.report()
    drawings = draw_figures(study, report)
    (folder / "README.md").write_text(compose_page(report, drawings), encoding="utf-8")
    for drawing in drawings:
        (folder / f"{drawing.name}.svg").write_bytes(render_drawing(drawing, ["svg"])["svg"])
    paper = study.report(pdf=True)
    if paper.files[-1].suffix == ".pdf":
        shutil.copyfile(paper.files[-1], folder / "paper.pdf")
    else:
        print(f"{FOLDER}/paper.pdf was not updated: {paper.lines[-1]}")


if __name__ == "__main__":
    write_results()
