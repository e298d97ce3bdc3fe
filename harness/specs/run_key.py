"""Compute the key of a run, a hash of the canonical JSON of its spec.

`Spec.canonical` resets every setting that has no effect, so that two specs have the same key if they describe the same
run in different ways. The JSON leaves out every setting that has its default, so that a new setting does not change
the keys of existing runs. For the same reason, a default must never change.
"""

import hashlib
import json
import math
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import MISSING, fields, is_dataclass
from functools import cache
from typing import Any

from harness.specs.base import Spec

# the number of hexadecimal digits in a key; with these 64 bits, two runs practically never get the same key
KEY_LENGTH = 16
# Most values have these types, which need no conversion. Checking for them first makes `to_json_value` much faster,
# which matters because the runs of all tables have a million settings in total.
_JSON_SCALARS = frozenset((type(None), bool, int, str))
# The keys of the papers' runs were computed with these names. To rename a field without moving keys, add it here.
_HASHED_AS = {
    "is_toy": "stand_in",
    "crop_scale": "crop_area",
    "flip_prob": "flip",
    "color_jitter_prob": "jitter",
    "grayscale_prob": "grayscale",
    "blur_prob": "blur",
    "solarize_prob": "solarize",
    "trust_coefficient": "trust",
    "predictor_lr_multiplier": "predictor_multiplier",
    "projector_lr_multiplier": "projector_multiplier",
    "batch_size": "batch",
    "ScheduleSpec.batch_size": "update_batch",
    "bn_batch_size": "statistics_batch",
}
_JSON_ENCODER = json.JSONEncoder(sort_keys=True, separators=(",", ":"), ensure_ascii=True, allow_nan=False)


def to_json_value(value: Any, for_key: bool = False) -> Any:
    """Convert `value` to JSON types; raise ValueError or TypeError if this is impossible.

    With `for_key`, settings get the names under which they are hashed.
    """
    if value is None or isinstance(value, bool | int | str):
        return value
    if isinstance(value, float):
        if not math.isfinite(value):
            raise ValueError(f"{value} has no canonical form")
        return value + 0.0  # adding 0.0 turns -0.0 into 0.0
    if isinstance(value, tuple):
        return [item if type(item) in _JSON_SCALARS else to_json_value(item, for_key) for item in value]
    if is_dataclass(value) and not isinstance(value, type):
        settings = {}
        for name, json_name, default in _list_fields(type(value), for_key):
            item = getattr(value, name)
            if default is MISSING or item != default:
                settings[json_name] = item if type(item) in _JSON_SCALARS else to_json_value(item, for_key)
        return settings
    if isinstance(value, dict):
        if not all(isinstance(name, str) for name in value):
            raise TypeError(f"only text keys have a canonical form, not {list(value)!r}")
        return {name: to_json_value(item, for_key) for name, item in value.items()}
    raise TypeError(f"{type(value).__name__} has no canonical form: {value!r}")


@cache
def _list_fields(cls: type, for_key: bool) -> list[tuple[str, str, Any]]:
    """Return the name of each field of a dataclass, its name in JSON, and its default or MISSING."""
    listed = []
    for field in fields(cls):
        json_name = field.name
        if for_key:
            json_name = _HASHED_AS.get(f"{cls.__name__}.{field.name}") or _HASHED_AS.get(field.name, field.name)
        default = field.default if field.default_factory is MISSING else field.default_factory()
        listed.append((field.name, json_name, default))
    return listed


def is_within(key: str, section: str) -> bool:
    """Return whether a dotted key is the given section, or a setting or list item inside it."""
    return key == section or key.startswith((f"{section}.", f"{section}["))


def is_within_any(key: str, sections: Iterable[str]) -> bool:
    return any(is_within(key, section) for section in sections)


def flatten_settings(spec: Mapping[str, Any], prefix: str = "") -> Iterator[tuple[str, Any]]:
    """Yield every value of a nested mapping with its dotted name."""
    for name, value in spec.items():
        if isinstance(value, Mapping):
            yield from flatten_settings(value, f"{prefix}{name}.")
        else:
            yield f"{prefix}{name}", value


def canonical_json(spec: Spec) -> str:
    return _JSON_ENCODER.encode(to_json_value(spec.canonical(), for_key=True))


def run_key(spec: Spec) -> str:
    """Return the key of a run, which identifies the run in folder names, records, MLflow and tables."""
    return hashlib.sha256(canonical_json(spec).encode()).hexdigest()[:KEY_LENGTH]
