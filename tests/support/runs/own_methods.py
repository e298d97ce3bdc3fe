"""Create small pretrainings with a method from a Python file."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from harness.config.method_file import read_method_settings
from harness.specs.own_method import METHOD_RECIPE_KEY, MethodSource
from harness.specs.pretraining import PretrainSpec
from tests.support import CHECKOUT
from tests.support.runs.small_pretrainings import pretrain_spec

EXAMPLE_METHODS = {
    name: CHECKOUT / "examples" / "methods" / f"{name}.py"
    for name in ("barlow_twins", "vicreg", "simsiam", "moco", "dino", "lejepa")
}


def own_method_spec(path: Path, **how: Any) -> PretrainSpec:
    """Return a small pretraining with the method in a file; `how` is passed on to `pretrain_spec`."""
    told = {name.removeprefix("objective."): value for name, value in read_method_settings(path, path.name).items()}
    del told[METHOD_RECIPE_KEY]
    return pretrain_spec({**told, "method": MethodSource(**told["method"]), "tau_base": 0.9}, **how)
