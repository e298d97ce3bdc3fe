"""Run a method class before training to check that it uses the settings that it is given.

This covers the cases that the static analysis in specs/method_analysis.py cannot decide. Planning never runs a
method's code, so only commands that start or check runs do this.
"""

from collections.abc import Collection
from pathlib import Path

from harness.config.expansion.table_spec import TableSpec
from harness.core.errors import ConfigError
from harness.core.paths import display_path
from harness.core.text import print_notice
from harness.specs.code_file import CODE_PATHS
from harness.specs.meanings import list_defaults
from harness.specs.method_analysis import CLASS_SETTINGS, explain_unused_setting
from harness.specs.pretraining import PretrainSpec
from harness.tracking.records import RunsFolder

_OF_ALL_NETWORKS = {"model.norm", "model.init"}  # with an encoder from timm or a file, only the heads can apply them


def refuse_unused_settings(table_spec: TableSpec, methods: Collection[str], store: RunsFolder) -> None:
    """Raise ConfigError for a setting that every run ignores, and warn if only some method classes ignore it.

    Args:
        table_spec: the experiment.
        methods: the hashes of the methods that may be run.
        store: the folder with the imported encoders.

    """
    observer = _Observer(store)
    defaults = list_defaults(PretrainSpec)
    applied: set[str] = set()
    problems: dict[str, str] = {}  # the setting of each message
    for cell in table_spec.cells:
        spec = cell.pretraining
        method = cell.declared.method
        requested = cell.effects.requested
        if spec is None:
            continue
        # a value such as `output_norm: false` only says that the class lacks something
        at_default = {key for key in requested.keys() & defaults if requested[key].value == defaults[key]}
        settings = requested.keys() - cell.effects.unapplied - at_default
        if method and method.sha256 in methods and spec.objective.is_custom_class:
            for setting in observer.find_unused(spec, method.sha256, settings):
                reason = explain_unused_setting(method.name, setting)
                problems[f"{requested[setting].where}: {setting}: {reason}"] = setting
                settings.remove(setting)
        applied |= settings

    for message, setting in problems.items():
        if setting not in applied:
            raise ConfigError(message)
        print_notice(message)


class _Observer:
    """Runs each variant of a method class only once, since a grid may have hundreds of cells."""

    def __init__(self, store: RunsFolder) -> None:
        self._store = store
        self._unused: dict[str, list[str]] = {}

    def find_unused(self, spec: PretrainSpec, sha256: str, requested: set[str]) -> list[str]:
        settings = requested & CLASS_SETTINGS
        if not spec.has_feature_maps:
            settings |= requested & _OF_ALL_NETWORKS
        if not settings:
            return []
        # a value of 0 may disable a component, but otherwise a number does not affect which settings are read
        switches = [value if isinstance(value, str) else bool(value) for value in spec.objective.settings.values()]
        variant = repr((sha256, switches, sorted(settings)))
        if variant not in self._unused:
            from harness.execution.method_check import find_unused_settings  # noqa: PLC0415  # imports torch

            file = Path(display_path(CODE_PATHS[sha256]))
            self._unused[variant] = sorted(find_unused_settings(spec, file, self._store, settings))
        return self._unused[variant]
