"""Read the notes on a table without their headings."""

from harness.reporting.formats.notes import note_sections
from harness.reporting.table import Table


def note_lines(table: Table) -> list[str]:
    return [sentence for sentences in note_sections(table).values() for sentence in sentences]
