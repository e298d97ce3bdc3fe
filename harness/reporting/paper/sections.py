"""Sort the tables, figures and claims of the PDF report into its sections."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from harness.config.yaml_document import document_to_dataclass, read_yaml
from harness.core.paths import definitions_root
from harness.reporting.figures.drawing import Drawing
from harness.reporting.tables.table import Table


@dataclass(frozen=True, kw_only=True)
class SectionLayout:
    """A section of the report: its title, its first sentence, and the ids of its tables and figures."""

    title: str
    text: str
    tables: tuple[str, ...] = ()
    figures: tuple[str, ...] = ()


@dataclass(frozen=True, kw_only=True)
class DatasetSource:
    """The title of a dataset, and the keys of the works that describe it."""

    title: str
    works: tuple[str, ...] = ()


@dataclass(frozen=True, kw_only=True)
class PaperFile:
    """The content of tables/paper.yaml."""

    sections: tuple[SectionLayout, ...]
    datasets: dict[str, DatasetSource]


@dataclass(frozen=True)
class Section:
    """A section with the tables and figures that have results, and the claims about these tables."""

    layout: SectionLayout
    tables: list[Table]
    figures: list[Drawing]


def read_paper_file() -> PaperFile:
    return document_to_dataclass(PaperFile, read_yaml(definitions_root() / "tables" / "paper.yaml"))


def build_sections(tables: Sequence[Table], figures: Sequence[Drawing]) -> list[Section]:
    """Return the sections that have something to show.

    A claim stands in the section of the first of its tables that is shown; if none is shown, it is left out.
    """
    layouts = read_paper_file().sections
    tables_by_id = {table.layout.table: table for table in tables}
    figures_by_id = {figure.figure: figure for figure in figures}
    rest = SectionLayout(
        title="Further experiments",
        text="These experiments were added to those of the papers.",
        tables=tuple(name for name in tables_by_id if not any(name in layout.tables for layout in layouts)),
        figures=tuple(name for name in figures_by_id if not any(name in layout.figures for layout in layouts)),
    )
    sections = [
        Section(
            layout,
            [tables_by_id[name] for name in layout.tables if name in tables_by_id],
            [figures_by_id[name] for name in layout.figures if name in figures_by_id],
        )
        for layout in (*layouts, rest)
    ]
    return [section for section in sections if section.tables or section.figures]
