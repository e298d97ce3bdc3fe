"""Read and check tables/claims.yaml."""

from __future__ import annotations

import re
from dataclasses import dataclass
from fnmatch import fnmatchcase

from harness.config.yaml_document import YamlDocument, document_to_dataclass, read_yaml
from harness.core.from_dict import unknown_name_message
from harness.core.paths import definitions_root
from harness.reporting.claims.claim import EACH_PLACEHOLDER, Claim
from harness.reporting.claims.comparisons import COMPARISON_FIELDS
from harness.specs.metrics import METRICS

CELL_PATTERN = re.compile(r"[^\s:]+:\S+")


@dataclass(frozen=True, kw_only=True)
class ClaimsFile:
    claims: tuple[Claim, ...]


def read_claims() -> tuple[Claim, ...]:
    """Read and check tables/claims.yaml; claims about cells that are in no table are allowed, but stay undecided."""
    document = _document()
    claims = document_to_dataclass(ClaimsFile, document).claims
    ids: set[str] = set()
    for number, claim in enumerate(claims):
        where = f"claims[{number}]"
        if claim.id in ids:
            raise document.error(f"{where}.id", f"'{claim.id}' is used by two claims")
        ids.add(claim.id)
        if len(claim.comparisons) != 1:
            raise document.error(where, f"give exactly one of {', '.join(COMPARISON_FIELDS)}")
        _check_comparison(claim, document, f"{where}.{next(iter(claim.comparisons))}")
        if claim.at_least is not None and not 0 < claim.at_least <= len(claim.each):
            raise document.error(f"{where}.at_least", f"must be between 1 and {len(claim.each)}, the length of each")
        if not any(fnmatchcase(name, claim.metric) for name in METRICS):
            raise document.error(f"{where}.metric", unknown_name_message(claim.metric, METRICS, "metric"))
    return claims


def _document() -> YamlDocument:
    return read_yaml(definitions_root() / "tables" / "claims.yaml")


def _check_comparison(claim: Claim, document: YamlDocument, where: str) -> None:
    if not claim.cells:
        raise document.error(where, "names too few cells")
    if (EACH_PLACEHOLDER in str(claim.comparison)) != bool(claim.each):
        raise document.error(where, f"needs both a list `each` and {EACH_PLACEHOLDER} in its terms, or neither")
    for cell in claim.cells:
        if not CELL_PATTERN.fullmatch(cell):
            raise document.error(
                where, f"'{cell}' is not a cell; write table:cell, such as 5b:byol, or the difference of two cells"
            )
