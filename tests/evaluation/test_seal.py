"""Test that the test split is readable only after a choice has been recorded, and only for the chosen candidate."""

import json
from dataclasses import replace
from pathlib import Path

import pytest

from harness.evaluation.seal import Seal, SealError, Selection
from tests.support.messages import raises_naming

CHOICE = Selection(metric="valid.top1", candidates=("a", "b", "c"), scores=(50.0, 70.0, 60.0))


class Test:
    """A test split that counts how often it was opened."""

    __test__ = False

    def __init__(self) -> None:
        self.looks = 0

    def __call__(self) -> str:
        self.looks += 1
        return "opened"


def test_the_test_split_is_closed_without_a_record(tmp_path: Path) -> None:
    """Check that the test split stays closed until it is recorded which candidate was chosen."""
    test = Test()
    with pytest.raises(SealError):
        Seal(tmp_path).open("b", test)
    assert test.looks == 0
    Seal(tmp_path).record(CHOICE)
    assert Seal(tmp_path).open("b", test) == "opened"


def test_the_recorded_choice_opens_the_test_split_again(tmp_path: Path) -> None:
    """Check that the chosen candidate can be tested a second time, as needed after a crash."""
    test = Test()
    first = Seal(tmp_path).record(CHOICE)
    assert first["chosen"] == "b"
    assert Seal(tmp_path).open("b", test) == "opened"
    assert Seal(tmp_path).record(CHOICE) == first, "the record on disk must be unchanged"
    assert Seal(tmp_path).open("b", test) == "opened"
    assert test.looks == 2


def test_a_choice_is_kept_on_another_device(tmp_path: Path) -> None:
    close = Selection(metric="valid.top1", candidates=("a", "b"), scores=(70.0, 70.00001))
    first = Seal(tmp_path).record(close)
    assert first["chosen"] == "b"
    elsewhere = replace(close, scores=(70.00001, 70.0))
    assert elsewhere.chosen == 0
    assert Seal(tmp_path).record(elsewhere) == first
    assert Seal(tmp_path).open("b", Test()) == "opened"


def test_a_second_choice_is_refused(tmp_path: Path) -> None:
    test = Test()
    Seal(tmp_path).record(CHOICE)
    with raises_naming(SealError, "b"):
        Seal(tmp_path).open("a", test)
    for other in (replace(CHOICE, candidates=("a", "x", "c")), replace(CHOICE, metric="valid.top5")):
        with raises_naming(SealError, "selection.json", "b"):
            Seal(tmp_path).record(other)
    assert test.looks == 0
    assert json.loads((tmp_path / "selection.json").read_text())["scores"] == [50.0, 70.0, 60.0]
