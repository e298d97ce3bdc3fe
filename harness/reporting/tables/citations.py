"""Read the bibliography of the papers, the datasets and the quoted methods, and cite it in a float."""

from __future__ import annotations

import re
from collections.abc import Sequence
from pathlib import Path

from harness.core.errors import ConfigError
from harness.core.paths import definitions_root
from harness.reporting.tables.latex_text import escape_latex

BIBLIOGRAPHY_FILE = "harness.bib"  # the name of the copy beside the tables; a paper often has its own references.bib
KEY_PREFIX = "harness:"
CITE_MACROS = Path(__file__).parents[1] / "templates" / "cite.tex"
SOURCE_HEADING = "Published numbers (``paper'')"
_SOURCE = re.compile(r"(\w+) et al\. (\d{4}) \((?:arXiv [^)]*|([^)]*))\), ([^;]+)")
_ENTRY = re.compile(r"^@\w+\{([^,]+),\s+author = \{(.+)\},$(?s:.*?)year = \{(\d+)\}", re.MULTILINE)


def read_bibliography() -> str:
    """Return the text of tables/references.bib."""
    path = definitions_root() / "tables" / "references.bib"
    try:
        return path.read_text(encoding="utf-8")
    except OSError as error:
        raise ConfigError(f"{path} cannot be read ({error.strerror})", "restore it from the repository") from None


def name_cited_works() -> dict[str, str]:
    """Return authors and year of each work in LaTeX, such as `Grill et al.\\ 2020`, by its key without the prefix."""
    names = {}
    for key, authors, year in _ENTRY.findall(read_bibliography()):
        surnames = [author.partition(",")[0] for author in authors.split(" and ")]
        short = f"{surnames[0]} et al.\\" if len(surnames) > 2 else " and ".join(surnames)
        names[key.removeprefix(KEY_PREFIX)] = f"{short} {year}"
    return names


def join_keys(keys: Sequence[str]) -> str:
    return ",".join(KEY_PREFIX + key for key in keys)


def cite_works(keys: Sequence[str], citing: str) -> str:
    """Return a citation that needs `CITE_MACROS`; raise ConfigError, which names `citing`, for an unknown key."""
    works = name_cited_works()
    if unknown := [key for key in keys if key not in works]:
        remedy = f"add an entry {KEY_PREFIX}{unknown[0]} to tables/references.bib"
        raise ConfigError(f"{citing} cites '{unknown[0]}', which references.bib lacks", remedy)
    return f"\\harnesscite{{{join_keys(keys)}}}{{{'; '.join(works[key] for key in keys)}}}"


def cite_source(source: str) -> str:
    """Return the sentence in LaTeX that says where the published numbers are from, with known works as citations."""

    def cite_work(work: re.Match[str]) -> str:
        author, year, version, place = work.groups()
        if (key := author.lower() + year) not in name_cited_works():
            return work[0]
        return ", ".join(filter(None, (version, place))) + cite_works([key], source)

    return f"{SOURCE_HEADING}: {_SOURCE.sub(cite_work, escape_latex(source))}."
