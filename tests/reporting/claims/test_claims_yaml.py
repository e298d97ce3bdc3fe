"""Check that tables/claims.yaml refers to existing cells, and the errors for mistakes in it."""

from __future__ import annotations

import shutil
from fnmatch import fnmatchcase
from pathlib import Path

import pytest

from harness.config.expand import declared_cell_ids
from harness.config.experiment import table_ids
from harness.core.errors import ConfigError
from harness.reporting.claims.claims_yaml import read_claims
from harness.reporting.claims.judge import collect_evidence
from harness.reporting.layouts.table_layout import TableLayout
from harness.reporting.layouts.table_yaml import read_table_layout, table_layout_ids
from harness.reporting.tables.build import build_table
from tests.support import CHECKOUT

CLAIMS = {claim.id: claim for claim in read_claims()}


def layout_of(table: str) -> TableLayout:
    return read_table_layout(table, declared_cell_ids(table) if table in table_ids() else ())


LAYOUTS = {table: layout_of(table) for table in table_layout_ids()}


def test_there_are_claims_about_every_table() -> None:
    """Check that there are claims about every table of results that a paper draws conclusions from."""
    tables = {cell.partition(":")[0] for claim in CLAIMS.values() for cell in claim.cells}
    # Tables 6 and 10 print no results, and for the other tables in this set, the papers print no numbers.
    results = set(LAYOUTS) - {"6", "10", "detection", "fractions", "fractions_encoders", "raft_supervised"}
    assert results - tables == {"11", "12"}  # Tables 11 and 12 repeat Table 4, so no claim refers to them
    assert sum(claim.source.startswith("RAFT") for claim in CLAIMS.values()) >= 10


def test_every_claim_refers_to_existing_cells() -> None:
    """Check that every claim refers to existing cells and metrics."""
    printed = collect_evidence(build_table(layout, None, {}, "imagenet") for layout in LAYOUTS.values())
    for claim in CLAIMS.values():
        for cell in claim.cells:
            fits = [number for number in printed[cell] if fnmatchcase(number.metric, claim.metric)]
            assert len(fits) == 1, f"{claim.id}: {cell} has {len(fits)} metrics like {claim.metric}"


@pytest.mark.parametrize(
    ("old", "new", "problem"),
    [
        ("  - id: byol_beats_simclr\n", "  - id: best_r50\n", "'best_r50' is used by two claims"),
        ("metric: segmentation.miou\n    falling", "metric: miou\n    falling", "unknown metric 'miou'"),
        ("    marked: {cells: [\"5b:byol\"], mark: collapsed, present: false}\n", "", "give exactly one of above"),
        ("than: 72", "than: 72, by: lots", "by: must be a number, not the text 'lots'"),
        ("than: 72", "then: 72", "then: unknown key 'then'; did you mean 'than'?"),
        ("than: 72", "than: 5b", "'5b' is not a cell; write table:cell"),
        (" - 19:simclr", " -19:simclr", "-19:simclr' is not a cell"),
        ("at_least: 7\n    above", "at_least: 13\n    above", "must be between 1 and 12, the length of each"),
        ("    each: [50x2, 50x4]\n", "", "needs both a list `each`"),
        ('falling: {cells: ["16:byol_256", "16:byol_128", "16:byol_64"]}', "falling: {cells: []}", "too few"),
        ("source: Section 3.2", "sauce: Section 3.2", "sauce: unknown key 'sauce'; did you mean 'source'?"),
    ],
)  # fmt: skip
def test_mistakes_in_the_file(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, old: str, new: str, problem: str
) -> None:
    """Check that a mistake in claims.yaml is reported in one sentence with file and line."""
    line = _edited(tmp_path, monkeypatch, old, new)
    with pytest.raises(ConfigError) as caught:
        read_claims()
    place, _, told = str(caught.value).partition(": ")
    assert place.startswith("tables/claims.yaml:")
    assert abs(int(place.rpartition(":")[2]) - line) <= 4, "the error must name a line of the claim"
    assert problem in told


def _edited(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, old: str, new: str) -> int:
    """Copy claims.yaml, replace the first occurrence of `old` in the copy, and return its line number."""
    (tmp_path / "experiments" / "recipes").mkdir(parents=True)
    (tmp_path / "tables").mkdir()
    path = tmp_path / "tables" / "claims.yaml"
    shutil.copy(CHECKOUT / "tables" / "claims.yaml", path)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("HARNESS_ROOT", str(tmp_path))
    text = path.read_text(encoding="utf-8")
    before, found, after = text.partition(old)
    assert found
    path.write_text(before + new + after, encoding="utf-8")
    return before.count("\n") + 1
