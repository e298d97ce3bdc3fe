"""Cite the sources of published numbers by author and year, so that a table needs no bibliography."""

import re
from collections.abc import Iterator

from harness.core.errors import ConfigError
from harness.core.paths import definitions_root
from harness.reporting.layouts.table_layout import TableLayout

_ENTRY = re.compile(r"^@\w+\{([^,]+),\s+author = \{(.+)\},$(?s:.*?)year = \{(\d+)\}", re.MULTILINE)


def read_bibliography() -> str:
    """Return the text of tables/references.bib."""
    path = definitions_root() / "tables" / "references.bib"
    try:
        return path.read_text(encoding="utf-8")
    except OSError as error:
        raise ConfigError(f"{path} cannot be read ({error.strerror})", "restore it from the repository") from None


def name_cited_works() -> dict[str, str]:
    """Return authors and year of each work, such as `Grill et al. 2020`, by its key."""
    names = {}
    for key, authors, year in _ENTRY.findall(read_bibliography()):
        surnames = [author.partition(",")[0] for author in authors.split(" and ")]
        short = f"{surnames[0]} et al." if len(surnames) > 2 else " and ".join(surnames)
        names[key] = f"{short} {year}"
    return names


def cite_sources(layout: TableLayout) -> Iterator[str]:
    """Yield a line on the paper that prints a table's numbers, and a line on the works from which it quotes."""
    if layout.source:
        yield f"Published numbers: {layout.source}."
    works = name_cited_works() if layout.citations else {}
    cited = []
    for label, keys in layout.citations.items():
        if unknown := [key for key in keys if key not in works]:
            raise ConfigError(
                f"{layout.title} cites '{unknown[0]}'", "add an entry with this key to tables/references.bib"
            )
        cited.append(f"{label} ({'; '.join(works[key] for key in keys)})")
    if cited:
        yield f"Sources: {', '.join(cited)}."
