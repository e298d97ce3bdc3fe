"""A fixed note is printed whatever the results are, so it may only describe the setup or quote a publication."""

import re

import pytest
import yaml

from harness.reporting.figures.papers import FIGURES
from tests.support import CHECKOUT

FILES = ("experiments/*.yaml", "experiments/profiles/*.yaml", "tables/*.yaml", "examples/**/*.yaml")
OUTCOME = re.compile(r"collaps|diverg|\bfail| learns?\b|recover|\bscores?\b|better|worse|exceed|\bbeats?\b|works well")
# These sentences quote a publication, or tell how to read a table or figure.
ALLOWED = ("According to", "The paper says", "Other recipes for BYOL", "Lower is better", "Centring hides")


def list_fixed_notes() -> list[str]:
    notes = [note for figure in FIGURES.values() for note in (figure.caption, *figure.notes)]
    for pattern in FILES:
        for file in CHECKOUT.glob(pattern):
            content = yaml.safe_load(file.read_text(encoding="utf-8"))
            declared = content.get("notes", [])
            notes += declared.values() if isinstance(declared, dict) else declared
            notes.append(content.get("caption", ""))
    return notes


def find_outcomes(note: str) -> list[str]:
    sentences = re.split(r"(?<=\.) (?=[A-Z])", note)
    return [sentence for sentence in sentences if OUTCOME.search(sentence) and not sentence.startswith(ALLOWED)]


def test_no_fixed_note_describes_an_outcome() -> None:
    notes = list_fixed_notes()
    assert any("Places365 has 150 images" in note for note in notes), "the profiles' notes were not read"
    assert [sentence for note in notes for sentence in find_outcomes(note)] == []


@pytest.mark.parametrize(
    "note", ["The highest learning rates fail, as in the paper.", "It has one layer. An untrained encoder scores 80."]
)
def test_an_outcome_is_recognised(note: str) -> None:
    assert find_outcomes(note)
