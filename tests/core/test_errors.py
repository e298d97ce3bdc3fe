"""Test that an error stores its problem and its remedy separately, and prints both as one sentence."""

from __future__ import annotations

import pickle

from harness.core.errors import ConfigError, DataError


def test_an_error_prints_its_parts_as_one_sentence() -> None:
    """Check that the printed sentence joins problem and remedy, and that a remedy is optional."""
    error = DataError("pets has 3 images; 5 are needed", "run `harness prepare pets`")
    assert str(error) == "pets has 3 images; 5 are needed; run `harness prepare pets`"
    assert (str(ConfigError("no such table")), ConfigError("no such table").remedy) == ("no such table", None)


def test_an_error_can_be_pickled() -> None:
    """Check that an error keeps problem and remedy when it is pickled, as Ray and process pools do."""
    again = pickle.loads(pickle.dumps(DataError("damaged", "fetch it again")))
    assert (type(again), again.problem, again.remedy, str(again)) == (
        DataError,
        "damaged",
        "fetch it again",
        "damaged; fetch it again",
    )
