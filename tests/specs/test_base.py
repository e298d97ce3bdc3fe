"""Test the errors for a run's settings with an unknown `kind` or without a field that their `kind` needs."""

from __future__ import annotations

import pytest

from harness.core.from_dict import StructureError
from harness.specs.base import spec_from


def test_an_unknown_kind_is_refused() -> None:
    """Check that the error for an unknown `kind` or a missing field names this kind or field."""
    with pytest.raises(StructureError, match="kind: 'linaer' is not a kind of run"):
        spec_from({"kind": "linaer"})
    with pytest.raises(StructureError, match="encoder: is missing"):
        spec_from({"kind": "random"})
    with pytest.raises(StructureError, match="kind: None is not a kind of run"):
        spec_from([])
