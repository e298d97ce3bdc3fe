"""Test which settings change a run key and which do not, and that the recorded keys of all tables are unchanged."""

import json
import os
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import pytest

from harness.config.expansion.expand import expand_table
from harness.config.experiment.built_in import table_ids
from harness.config.find_files import profile_names
from harness.core.from_dict import from_dict
from harness.evaluation.linear.spec import LinearSpec
from harness.specs.pretraining import ObjectiveSpec, PretrainSpec
from harness.specs.run_key import run_key, to_json_value
from tests.support import GOLDEN_FOLDER
from tests.support.messages import raises_naming

GOLDEN = GOLDEN_FOLDER / "keys"


def _byol() -> PretrainSpec:
    subject = expand_table("5b", "imagenet", 1, "byol").cell_seeds[0].encoder
    assert isinstance(subject, PretrainSpec)
    return subject


BYOL = _byol()


def _objective(**changes: Any) -> str:
    return run_key(replace(BYOL, objective=replace(BYOL.objective, **changes)))


def _keys(table: str, profile: str) -> dict[str, dict[str, dict[str, str]]]:
    """Return the keys of a table's runs, by cell and seed."""
    keys: dict[str, dict[str, dict[str, str]]] = {}
    for cell_seed in expand_table(table, profile).cell_seeds:
        both = {"subject": cell_seed.encoder_key, "evaluation": cell_seed.evaluation_key}
        keys.setdefault(cell_seed.cell_id, {})[f"seed {cell_seed.seed}"] = both
    return keys


def _text(keys: dict[str, dict[str, dict[str, dict[str, str]]]]) -> str:
    """Return JSON with one line for each cell, so that diffs are readable."""
    profiles = []
    for profile, cells in keys.items():
        lines = ",\n".join(f"  {json.dumps(cell)}: {json.dumps(seeds)}" for cell, seeds in cells.items())
        profiles.append(f" {json.dumps(profile)}: {{\n{lines}\n }}")
    return "{\n" + ",\n".join(profiles) + "\n}\n"


@pytest.mark.parametrize("profile", profile_names())
def test_recorded_keys_never_change(profile: str) -> None:
    """Check that run keys equal the recorded keys, since a run with a new key would have to be trained again.

    Here, `laptop` is the frozen copy; experiments/test_laptop_profile.py checks the keys of the real profile.
    After an intended change of a recipe, a profile or a version, write the recorded keys again and review the diff:
    HARNESS_WRITE_GOLDEN=1 python -m pytest tests/specs/test_run_key.py
    """
    changed = []
    for table in table_ids():
        path = GOLDEN / f"table{table}.json"
        recorded = json.loads(path.read_text(encoding="utf-8")) if path.exists() else {}
        keys = _keys(table, profile)
        if os.environ.get("HARNESS_WRITE_GOLDEN"):
            recorded[profile] = keys
            path.write_text(_text({name: recorded.get(name, {}) for name in profile_names()}), encoding="utf-8")
        if keys != recorded.get(profile):
            changed.append(table)
    assert not changed, "the keys of these tables have changed; see the docstring of this test"


def test_tau_of_1_equals_a_constant_target() -> None:
    assert _objective(tau_base=1.0) == _objective(target="constant") == _objective(target="constant", tau_base=None)


@pytest.mark.parametrize("target", ["constant", "stop_gradient", "online"])
def test_tau_has_no_effect_without_a_moving_average(target: str) -> None:
    assert _objective(target=target, tau_base=0.5) == _objective(target=target, tau_base=None)
    assert _objective(target=target) != _objective()


def test_temperature_without_negatives_and_an_unused_predictor_have_no_effect() -> None:
    assert _objective(temperature=0.1) == _objective(temperature=None)
    assert _objective(beta=1.0, temperature=0.1) != _objective(beta=1.0, temperature=0.2)
    bare = replace(BYOL, objective=replace(BYOL.objective, predictor=False))
    other = replace(bare, model=replace(bare.model, predictor=(8, 256)))
    assert run_key(bare) == run_key(other) == run_key(replace(bare, model=replace(bare.model, predictor=None)))
    assert run_key(bare) != run_key(BYOL)


@pytest.mark.parametrize(
    ("objective", "model", "setting", "has_effect"),
    [
        ({}, {}, {"projector_norm": False}, True),
        ({}, {"projector": (256,)}, {"projector_norm": False}, False),
        ({"name": "supervised"}, {}, {"projector_norm": False}, False),
        ({"name": "supervised"}, {}, {"head_bias": True}, False),
        ({"name": "supervised"}, {}, {"init": "torchvision"}, True),
        ({"predictor": False}, {}, {"head_bias": True}, True),
        ({"predictor": False}, {"output_norm": True}, {"head_bias": True}, False),
        ({"predictor": False}, {"output_norm": True, "norm": "group"}, {"head_bias": True}, True),
        ({}, {"output_norm": True}, {"head_bias": True}, True),
    ],
)
def test_settings_of_the_heads_change_the_key_only_if_they_have_an_effect(
    objective: dict[str, Any], model: dict[str, Any], setting: dict[str, Any], has_effect: bool
) -> None:
    spec = replace(BYOL, objective=replace(BYOL.objective, **objective), model=replace(BYOL.model, **model))
    changed = replace(spec, model=replace(spec.model, **setting))
    assert (run_key(changed) != run_key(spec)) == has_effect


@pytest.mark.parametrize("name", ["lars", "sgd", "adam", "adamw"])
def test_only_lars_is_clipped(name: Any) -> None:
    optimizers = [replace(BYOL.optimizer, name=name, clip_lr=clip_lr) for clip_lr in (False, True)]
    keys = {run_key(replace(BYOL, optimizer=optimizer)) for optimizer in optimizers}
    assert len(keys) == (2 if name == "lars" else 1)


def test_the_crop_and_flip_of_a_view_have_no_effect() -> None:
    """Check that crop and flip of `data.view` do not affect run keys: a linear evaluation has its own crop and flip.

    If `data.view` adds no other augmentation, the run key is the same as without `data.view`.
    """
    plain_one, changed = (
        expand_table("7", "imagenet", 1, cell).cell_seeds[0].evaluation for cell in ("r50x1_plain", "r50x1_aug")
    )
    assert isinstance(plain_one, LinearSpec)
    assert isinstance(changed, LinearSpec)
    view = changed.data.view
    assert view is not None

    def key(**other: Any) -> str:
        return run_key(replace(changed, data=replace(changed.data, view=replace(view, **other))))

    assert key(flip_prob=0.1, crop_scale=(0.2, 0.9)) == run_key(changed) != key(hue=0.2)
    off = {"color_jitter_prob": 0.0, "grayscale_prob": 0.0, "blur_prob": 0.0, "solarize_prob": 0.0}
    assert key(**off) == run_key(plain_one) == expand_table("1a", "imagenet", 1, "byol").cell_seeds[0].evaluation_key


def test_a_probe_without_augmentations_ignores_their_settings() -> None:
    plain_one, with_view = (
        expand_table("7", "imagenet", 1, cell).cell_seeds[0].evaluation for cell in ("r50x1_plain", "r50x1_aug")
    )
    other_crops = replace(plain_one, data=replace(plain_one.data, crop_scale=(0.5, 0.6), flip_prob=0.1))
    (key,) = {run_key(replace(spec, augment=False)) for spec in (plain_one, with_view, other_crops)}
    assert key != run_key(plain_one)
    assert key != run_key(replace(plain_one, augment=False, crop="largest"))


def _leaves(raw: Any, path: tuple[str | int, ...] = ()) -> list[tuple[str | int, ...]]:
    if isinstance(raw, dict):
        return [leaf for name, value in raw.items() for leaf in _leaves(value, (*path, name))]
    if isinstance(raw, list):
        return [leaf for index, value in enumerate(raw) for leaf in _leaves(value, (*path, index))]
    return [path]


@pytest.mark.parametrize("cell", ["byol", "pred_ema_beta1"])
def test_every_field_affects_the_key(cell: str) -> None:
    """Check that every setting affects the run key: otherwise two different runs would count as one."""
    spec = expand_table("5b", "imagenet", 1, cell).cell_seeds[0].encoder
    raw = to_json_value(spec)
    seen = {run_key(spec)}
    for *parents, last in _leaves(raw):
        if last in ("kind", "name", "norm", "temperature"):
            continue
        changed = json.loads(json.dumps(raw))
        inner = changed
        for name in parents:
            inner = inner[name]
        old = inner[last]
        others = {"split": "train", "target": "online", "precision": "tf32"}
        new: Any = others.get(str(last), f"{old}x") if isinstance(old, str) else not old
        inner[last] = new if isinstance(old, bool | str) else old + 1
        key = run_key(from_dict(PretrainSpec, changed, bounded=False))
        assert key not in seen, f"{[*parents, last]} does not change the key"
        seen.add(key)


def test_negative_zero_equals_zero() -> None:
    decay = replace(BYOL, optimizer=replace(BYOL.optimizer, weight_decay=0.0))
    assert run_key(decay) == run_key(replace(decay, optimizer=replace(BYOL.optimizer, weight_decay=-0.0)))


@dataclass(frozen=True, kw_only=True)
class Older:
    epochs: int


@dataclass(frozen=True, kw_only=True)
class Newer:
    epochs: int
    trick: bool = False


def test_a_new_field_at_its_default_has_no_effect() -> None:
    assert to_json_value(Newer(epochs=3)) == to_json_value(Older(epochs=3)) == {"epochs": 3}
    assert to_json_value(Newer(epochs=3, trick=True)) == {"epochs": 3, "trick": True}
    for value in (Newer(epochs=3), Newer(epochs=3, trick=True)):
        assert from_dict(Newer, to_json_value(value)) == value


@pytest.mark.parametrize("value", [float("nan"), float("inf"), float("-inf")])
def test_nan_and_infinity_are_refused(value: float) -> None:
    """Check that settings of NaN and infinity are refused, since JSON has no standard form for them."""
    with raises_naming(ValueError, value):
        run_key(replace(BYOL, optimizer=replace(BYOL.optimizer, base_lr=value)))


@pytest.mark.parametrize("value", [{1, 2}, [1, 2], Path("x"), b"x", {1: 2}, ObjectiveSpec])
def test_other_types_are_refused(value: Any) -> None:
    """Check that settings of unsupported types are refused, since their text may change with a library's version."""
    with raises_naming(TypeError, list(value) if isinstance(value, dict) else repr(value)):
        to_json_value({"value": value})
