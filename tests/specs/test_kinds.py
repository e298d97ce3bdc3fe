"""Check the tables from `kind` to class, and the conversion of a mapping to the spec of its kind."""

from __future__ import annotations

from typing import get_args, get_type_hints

import pytest

from harness.core.from_dict import StructureError
from harness.specs.kinds import EVALUATION_CONFIGS, KINDS, parse_spec


def test_an_unknown_kind_is_refused() -> None:
    """Check that the error for an unknown `kind` or a missing field names this kind or field."""
    with pytest.raises(StructureError, match="kind: 'linaer' is not a kind of run"):
        parse_spec({"kind": "linaer"})
    with pytest.raises(StructureError, match="encoder: is missing"):
        parse_spec({"kind": "random"})
    with pytest.raises(StructureError, match="kind: None is not a kind of run"):
        parse_spec([])


def test_every_class_is_listed_under_its_own_kind() -> None:
    """Check that the tables agree with the field `kind` of their classes."""
    for kind, cls in (*KINDS.items(), *EVALUATION_CONFIGS.items()):
        assert get_args(get_type_hints(cls)["kind"]) == (kind,)
