"""Test the conversion of plain data into dataclasses; errors name the setting by its dotted key."""

import json
from dataclasses import dataclass, fields, replace
from typing import Any, Literal, get_args, get_origin, get_type_hints

import pytest
import yaml
from hypothesis import given
from hypothesis import strategies as st

from harness.config.expansion.expand import expand_table
from harness.core.from_dict import StructureError, format_yaml_number, from_dict, unknown_name_message
from harness.specs.base import Spec
from harness.specs.kinds import parse_spec
from harness.specs.pretraining import PretrainSpec
from harness.specs.run_key import run_key, to_json_value
from harness.specs.views import FurtherViews, ViewPair
from tests.support.messages import mentions, raises_naming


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
    ("key", "value"),
    [
        ("inner", 3),
        ("inner", None),
        ("inner.number", "1e-6"),
        ("inner.number", True),
        ("inner.pair", [1.0]),
        ("inner.pair", 1.0),
        ("count", 1.0),
        ("count", False),
        ("name", 5),
        ("flag", 1),
        ("flag", "true"),
        ("choice", "c"),
        ("choice", ["a"]),
        ("several", None),
        ("maybe", "x"),
        ("table", {1: 1.0}),
        ("either", 1.5),
    ],
)
def test_a_value_of_the_wrong_type_is_refused_by_its_key(key: str, value: Any) -> None:
    with pytest.raises(StructureError) as caught:
        from_dict(Outer, _with(key, value))
    assert caught.value.key == key


@pytest.mark.parametrize(
    ("data", "key"),
    [
        ({"inner": {}, "count": 1, "name": "x"}, "flag"),
        (_with("inner.pair", [1.0, 0.5]), "inner.pair[1]"),
        (_with("several", [1, "2"]), "several[1]"),
        (_with("table", {"k": None}), "table.k"),
    ],
)
def test_a_missing_field_or_a_wrong_item_is_named(data: dict[str, Any], key: str) -> None:
    with pytest.raises(StructureError) as caught:
        from_dict(Outer, data)
    assert caught.value.key == key


def test_a_misspelt_key_gets_the_nearest_one() -> None:
    with raises_naming(StructureError, "number") as caught:
        from_dict(Outer, _with("inner.nmber", 1))
    assert caught.value.key == "inner.nmber"
    assert not mentions(caught.value, "pair")


@given(st.floats(allow_nan=False, allow_infinity=False))
def test_the_suggested_number_is_a_number_in_yaml(number: float) -> None:
    assert yaml.safe_load(format_yaml_number(number)) == number


@given(st.text(max_size=12), st.integers(0, 400))
def test_any_text_in_place_of_a_number_is_refused(text: str, exponent: int) -> None:
    for data in (text, f"1e{exponent}", f"-1.5E-{exponent}"):
        with pytest.raises(StructureError) as caught:
            from_dict(Outer, _with("inner.number", data))
        assert caught.value.key == "inner.number"


def test_a_quoted_number_gets_a_hint() -> None:
    """Check that `"300"` gets other advice than `3e2`, for which it is enough to write 300."""
    advice = {}
    for text in ("300", "3e2", "many"):
        with raises_naming(StructureError, "count", text) as caught:
            from_dict(Outer, _with("count", text))
        advice[text] = str(caught.value).replace(text, "300")
    assert len(set(advice.values())) == 3


def test_known_names_may_be_numbers() -> None:
    assert mentions(unknown_name_message(1, [1000, "epochs"], "size"), 1000, "epochs")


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
    expand_table("5b", "imagenet", 1, "byol").cell_seeds[0].evaluation,
]


@given(specs())
def test_a_spec_survives_json(spec: Spec) -> None:
    arrived = parse_spec(json.loads(json.dumps(to_json_value(spec))))
    assert arrived == spec
    assert run_key(arrived) == run_key(spec)


@given(st.integers(1, 10**6))
def test_a_whole_number_gives_the_key_of_the_real_number(value: int) -> None:
    raw = to_json_value(BASES[0])
    as_int = from_dict(PretrainSpec, {**raw, "optimizer": {**raw["optimizer"], "base_lr": value}})
    as_float = from_dict(PretrainSpec, {**raw, "optimizer": {**raw["optimizer"], "base_lr": float(value)}})
    assert run_key(as_int) == run_key(as_float)
    assert type(as_int.optimizer.base_lr) is float
