"""Test the conversion of plain data into dataclasses; errors name the setting by its dotted key."""

from __future__ import annotations

import json
from dataclasses import dataclass, fields, replace
from typing import Any, Literal, get_args, get_origin, get_type_hints

import pytest
import yaml
from hypothesis import given
from hypothesis import strategies as st

from harness.config.expand import expand_table
from harness.core.from_dict import StructureError, format_yaml_number, from_dict, unknown_name_message
from harness.specs.base import Spec
from harness.specs.kinds import parse_spec
from harness.specs.pretraining import PretrainSpec
from harness.specs.run_key import run_key, to_json_value
from harness.specs.views import FurtherViews, ViewPair


@dataclass(frozen=True, kw_only=True)
class Inner:
    number: float = 0.0
    pair: tuple[float, int] = (0.0, 0)


@dataclass(frozen=True, kw_only=True)
class Outer:
    inner: Inner
    count: int
    name: str
    flag: bool
    choice: Literal["a", "b"] = "a"
    several: tuple[int, ...] = ()
    maybe: float | None = None
    table: dict[str, float] | None = None
    either: int | str = 0


GOOD: dict[str, Any] = {"inner": {"number": 1.5}, "count": 1, "name": "x", "flag": True}


def _with(key: str, value: Any) -> dict[str, Any]:
    first, _, rest = key.partition(".")
    return {**GOOD, first: {rest: value} if rest else value}


@pytest.mark.parametrize(
    ("data", "message"),
    [
        (_with("counts", 1), "counts: unknown key 'counts'; did you mean 'count'?"),
        (_with("inner.nmber", 1), "inner.nmber: unknown key 'nmber'; did you mean 'number'?"),
        ({"inner": {}, "count": 1, "name": "x"}, "flag: is missing"),
        (_with("inner", 3), "inner: must be a mapping, not 3"),
        (_with("inner", None), "inner: must be a mapping, not empty"),
        (_with("inner.number", "1e-6"), "inner.number: must be a number, not the text '1e-6'"),
        (_with("inner.number", True), "inner.number: must be a number, not True"),
        (_with("inner.pair", [1.0]), "inner.pair: must have 2 values, not 1"),
        (_with("inner.pair", 1.0), "inner.pair: must be a list, not 1.0"),
        (_with("inner.pair", [1.0, 0.5]), "inner.pair[1]: must be a whole number, not 0.5"),
        (_with("count", 1.0), "count: must be a whole number, not 1.0"),
        (_with("count", False), "count: must be a whole number, not False"),
        (_with("name", 5), "name: must be text, not 5"),
        (_with("flag", 1), "flag: must be true or false, not 1"),
        (_with("flag", "true"), "flag: must be true or false, not the text 'true'"),
        (_with("choice", "c"), "choice: must be one of a, b, not the text 'c'"),
        (_with("choice", ["a"]), "choice: must be one of a, b, not ['a']"),
        (_with("several", [1, "2"]), "several[1]: must be a whole number, not the text '2'"),
        (_with("several", None), "several: must be a list, not empty"),
        (_with("maybe", "x"), "maybe: must be a number, not the text 'x'"),
        (_with("table", {1: 1.0}), "table: must be text, not 1"),
        (_with("table", {"k": None}), "table.k: must be a number, not empty"),
        (_with("either", 1.5), "either: 1.5 is none of int, str"),
    ],
)
def test_a_value_of_the_wrong_type(data: dict[str, Any], message: str) -> None:
    """Check the error message for a wrong value of each type of field."""
    with pytest.raises(StructureError) as caught:
        from_dict(Outer, data)
    assert str(caught.value).startswith(message)
    assert caught.value.key == message.partition(":")[0]


@given(st.floats(allow_nan=False, allow_infinity=False))
def test_the_suggested_number_is_a_number_in_yaml(number: float) -> None:
    """Check that YAML reads a number as a number, not as text, if it is written as our error message suggests."""
    assert yaml.safe_load(format_yaml_number(number)) == number


@given(st.text(max_size=12), st.integers(0, 400))
def test_any_text_in_place_of_a_number(text: str, exponent: int) -> None:
    """Check that any text in place of a number gives a StructureError."""
    for data in (text, f"1e{exponent}", f"-1.5E-{exponent}"):
        with pytest.raises(StructureError, match=r"^inner.number: must be a number"):
            from_dict(Outer, _with("inner.number", data))


def test_quoted_numbers() -> None:
    """Check the suggestion for a number that is invalid only because it is written in quotes."""
    with pytest.raises(StructureError, match=r"write 300 without quotes$"):
        from_dict(Outer, _with("count", "300"))


def test_unknown_names_of_any_type() -> None:
    """Check that the error for an unknown name works if some of the valid names are numbers, which YAML allows."""
    assert unknown_name_message(1, [1000, "epochs"], "size") == "unknown size '1'; known: 1000, epochs"


@st.composite
def specs(draw: st.DrawFn) -> Spec:
    """Generate specs with random values, except for settings that allow only certain values, such as `ema`."""
    base = draw(st.sampled_from(BASES))
    return _redrawn(draw, base)


def _redrawn(draw: st.DrawFn, value: Any) -> Any:
    if hasattr(value, "__dataclass_fields__"):
        hints = get_type_hints(type(value)).items()
        named = {name for name, hint in hints if Literal in (get_origin(hint), *map(get_origin, get_args(hint)))}
        drawn = {f.name: _redrawn(draw, getattr(value, f.name)) for f in fields(value) if f.name not in named}
        if isinstance(value, ViewPair):  # the only dictionary that holds more than plain values
            views = FurtherViews(**vars(value.first), count=1, size=1.0)
            drawn["further"] = {name: _redrawn(draw, views) for name in drawn["further"]}
        return replace(value, **drawn)
    if isinstance(value, tuple):
        return tuple(_redrawn(draw, item) for item in value)
    drawn = {
        bool: st.booleans(),
        int: st.integers(-(2**70), 2**70),
        float: st.floats(allow_nan=False, allow_infinity=False),
        str: st.text(max_size=8),
        type(None): st.none(),
        dict: st.dictionaries(st.text(max_size=8), st.floats(allow_nan=False, allow_infinity=False)),
    }
    return draw(drawn[type(value)])


BASES: list[Spec] = [
    *expand_table("5b", "laptop", 1).encoders().values(),
    expand_table("5b", "imagenet", 1, "byol").replicates[0].evaluation,
]


@given(specs())
def test_a_spec_survives_json(spec: Spec) -> None:
    """Check that a spec sent to a worker as JSON arrives unchanged and with the same key."""
    arrived = parse_spec(json.loads(json.dumps(to_json_value(spec))))
    assert arrived == spec
    assert run_key(arrived) == run_key(spec)


@given(st.integers(1, 10**6))
def test_a_whole_number_equals_a_real_number(value: int) -> None:
    """Check that the values `1` and `1.0` of a setting of type float give the same run key."""
    raw = to_json_value(BASES[0])
    as_int = from_dict(PretrainSpec, {**raw, "optimizer": {**raw["optimizer"], "base_lr": value}})
    as_float = from_dict(PretrainSpec, {**raw, "optimizer": {**raw["optimizer"], "base_lr": float(value)}})
    assert run_key(as_int) == run_key(as_float)
    assert type(as_int.optimizer.base_lr) is float
