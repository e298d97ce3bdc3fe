"""Read the settings that a custom method gives in `@method(recipe={...})`, which accept the same names as `--set`."""

from dataclasses import replace
from pathlib import Path

from harness.config.place import Place
from harness.config.settings.full_names import NameResolver
from harness.config.settings.names import EVALUATION_PREFIX
from harness.config.settings.scope import Scope
from harness.core.errors import ConfigError
from harness.specs.method_file import PROBE_PREFIX, MethodFile, read_method
from harness.specs.run_key import is_within

# the table determines the images and the loss of a linear probe
_PROBE_SETTINGS = ("optimizer", "learning_rates", "weight_decay", "epochs", "batch_size")


def read_method_settings(path: Path) -> MethodFile:
    """Read the file of a method, and give the settings of its recipe and of its probe their full names."""
    method = read_method(path)
    where = f"{method.where}: recipe"
    resolver = NameResolver(Scope({}, {}, methods=[method], kinds=["linear"]), {"": Place(where)})

    recipe = resolver.resolve_settings(method.recipe)
    for key in recipe:
        if key.startswith(EVALUATION_PREFIX):
            raise ConfigError(f"{where}: {key}: the settings of a method's probe start with `{PROBE_PREFIX}`")
        if key == "data.dataset":
            raise ConfigError(f"{where}: {key}: cannot be set by a method", "name the dataset with --data")
        if any(is_within(key, name) or is_within(name, key) for name in method.fixed if name not in method.unused):
            raise ConfigError(f"{where}: {key}: is fixed by the other arguments of @method and by the signature")
    if method.objective.get("objective.predictor") is False:
        recipe = {"model.predictor": None} | recipe

    probe = resolver.resolve_settings(method.probe, prefix=EVALUATION_PREFIX)
    for key in probe:
        if key not in _PROBE_SETTINGS:
            known = ", ".join(PROBE_PREFIX + name for name in _PROBE_SETTINGS)
            raise ConfigError(f"{where}: {PROBE_PREFIX}{key}: cannot be set by a method", f"use {known}")
    if isinstance(probe.get("learning_rates"), int | float):
        probe["learning_rates"] = [probe["learning_rates"]]
    return replace(method, recipe=recipe, probe=probe)
