"""Check the conversion of a mapping to the spec of its kind."""

from __future__ import annotations

import pytest

from harness.core.from_dict import StructureError
from harness.specs.kinds import parse_spec


def test_an_unknown_kind_is_refused() -> None:
    with pytest.raises(StructureError, match="kind: 'linaer' is not a kind of run"):
        parse_spec({"kind": "linaer"})
    with pytest.raises(StructureError, match="encoder: is missing"):
        parse_spec({"kind": "random"})
    with pytest.raises(StructureError, match="kind: None is not a kind of run"):
        parse_spec([])
