"""Check that an error reaches another process with its problem and its remedy."""

import pickle

from harness.core.errors import DataError
from tests.support.messages import mentions


def test_an_error_can_be_pickled() -> None:
    again = pickle.loads(pickle.dumps(DataError("damaged", "fetch it again")))
    assert (type(again), again.problem, again.remedy) == (DataError, "damaged", "fetch it again")
    assert mentions(again, "damaged", "fetch it again")
