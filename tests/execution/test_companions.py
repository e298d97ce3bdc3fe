"""Check which linear evaluations can share the encoder's features."""

from __future__ import annotations

from collections import defaultdict
from dataclasses import fields, replace
from typing import Any

import pytest

from harness.config.expand import expand_table
from harness.specs.linear import LinearSpec


def test_table_7_forms_pairs() -> None:
    """Check that Table 7's four evaluations of an encoder form two pairs; within a pair, only the losses differ."""
    specs = expand_table("7", "imagenet", seeds=1).runs()
    evaluations = {key: spec for key, spec in specs.items() if isinstance(spec, LinearSpec)}
    groups = defaultdict[object, list[str]](list)
    for key, spec in specs.items():
        if spec.shared_features is not None:
            groups[spec.shared_features].append(key)
    pairs = {key: tuple(other for other in group if other != key) for group in groups.values() for key in group}
    assert len(evaluations) == 12
    assert pairs.keys() == evaluations.keys()
    for key, (other,) in pairs.items():
        assert pairs[other] == (key,)
        one, its = evaluations[key], evaluations[other]
        assert one != its
        assert replace(one, logit_clip=None, logit_penalty=0.0) == replace(its, logit_clip=None, logit_penalty=0.0)


@pytest.mark.parametrize(
    "change",
    [
        {"logit_clip": 2.0},
        {"logit_penalty": 0.1},
        {"learning_rates": (1.0,)},
        {"momentum": 0.5},
        {"weight_decay": 1e-3},
        {"optimizer": "adam"},
        {"evaluation": "other"},
        {"evaluation_version": 2},
    ],
    ids=lambda change: next(iter(change)),
)
def test_evaluations_that_share_features(tiny: tuple[Any, LinearSpec], change: dict[str, Any]) -> None:
    """Check that evaluations can share features even if loss, learning rates, optimizer or name differ."""
    spec = tiny[1]
    other = replace(spec, **change)
    assert other != spec
    assert spec.shared_features == other.shared_features is not None


@pytest.mark.parametrize(
    "change",
    [
        {"subject": "other"},
        {"precision": "tf32"},
        {"seed": 1},
        {"epochs": 3},
        {"batch": 32},
        {"flip": 0.25},
        {"image_size": 32},
    ],
    ids=lambda change: next(iter(change)),
)
def test_evaluations_that_share_nothing(tiny: tuple[Any, LinearSpec], change: dict[str, Any]) -> None:
    """Check that evaluations share no features if the encoder, the images, their order or the views differ."""
    spec = tiny[1]
    own = spec.__dataclass_fields__.keys() & change.keys()
    other = replace(spec, **change) if own else replace(spec, data=replace(spec.data, **change))
    assert spec.shared_features != other.shared_features


def test_every_setting_of_a_linear_evaluation_is_classified() -> None:
    """Check which settings of a linear evaluation affect the encoder's features; any new setting fails the test."""
    apart = {
        "kind", "evaluation", "evaluation_version", "learning_rates", "momentum", "optimizer", "logit_clip",
        "logit_penalty", "weight_decay",
    }  # fmt: skip
    assert {field.name for field in fields(LinearSpec)} - apart == {
        "subject",
        "data",
        "seed",
        "epochs",
        "batch",
        "precision",
    }
