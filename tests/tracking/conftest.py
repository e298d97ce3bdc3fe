"""Fixtures for the tracking tests."""

from collections.abc import Callable
from typing import Any

import pytest

from harness.tracking.records import Record


@pytest.fixture(scope="session")
def record() -> Callable[..., Record]:
    """Return a function that creates the record of a finished pretraining; its arguments replace single fields."""

    def make(key: str = "0" * 16, **changes: Any) -> Record:
        known: dict[str, Any] = {
            "key": key,
            "kind": "pretrain",
            "state": "done",
            "spec": {"kind": "pretrain", "seed": 2, "model": {"encoder": "resnet50", "projector": [4096, 256]}},
            "commit": "c0ffee",
            "environment": {"python": "3.11"},
            "started_unix_s": 1_000.5,
            "ended_unix_s": 2_000.25,
            "results": {"pretrain.loss": 0.25},
            "flags": {"collapsed": False},
            "cost": {"wall_s": 999.75},
        }
        return Record(**{**known, **changes})

    return make
