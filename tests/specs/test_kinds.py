"""Check the conversion of a mapping to the spec of its kind."""

import pytest

from harness.core.from_dict import StructureError
from harness.specs.kinds import parse_spec
from tests.support.messages import raises_naming


@pytest.mark.parametrize(
    ("raw", "key", "name"),
    [({"kind": "linaer"}, "kind", "linaer"), ({"kind": "random"}, "encoder", "encoder"), ([], "kind", None)],
)
def test_an_unknown_kind_is_refused(raw: object, key: str, name: str | None) -> None:
    with raises_naming(StructureError, name) as caught:
        parse_spec(raw)
    assert caught.value.key == key
