"""Make the declaration of a sweep from the user's options, and store it in the sweep's folder."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any

import yaml

from harness.config.expand import expand_table_file
from harness.config.experiment_files import experiment_file_names
from harness.config.sweep_file import (
    SweepDocument,
    SweepFile,
    is_method_file,
    method_files,
    read_sweep,
    sweep_file_path,
    write_sweep,
)
from harness.config.sweep_table import sweep_to_table
from harness.core.errors import ConfigError
from harness.core.paths import display_path
from harness.reporting.layouts.sweep_layout import build_sweep_layout


def compose_sweep(fields: Mapping[str, Any], name: str | None) -> tuple[SweepFile, SweepDocument]:
    """Return the sweep with the given declaration.

    By default, it is named after its recipes or encoders, its methods, its dataset and the varied settings; the name
    of a search ends in `search`. The paths of own methods are relative to the working directory.
    """
    parts = [str(fields["recipe"])] if "recipe" in fields else ["evaluate", *fields["encoders"]]
    named = [*filter(None, [fields.get("method")]), *fields.get("beside", ())]
    parts += [Path(name).stem if is_method_file(name) else name for name in named]
    parts += [str(fields["data"])] if fields.get("data") else []
    if fields.get("method"):
        fields = {**fields, "method": str(Path(fields["method"]).resolve())}
    if fields.get("beside"):
        fields = {
            **fields,
            "beside": [str(Path(row).resolve()) if is_method_file(row) else row for row in fields["beside"]],
        }
    over = fields.get("search", {}).get("over", {})
    settings = (*fields.get("grid", ()), *fields.get("paired", ()), *over)
    parts += [setting.rpartition(".")[2] for setting in settings]
    if over or len(parts) == 1:  # the name of the recipe alone is not allowed
        parts.append("search" if over else "sweep")
    name = name or "-".join(parts)
    return read_sweep(sweep_file_path(name), typed=yaml.safe_dump({"sweep": name, **fields}, sort_keys=False))


def save_sweep(declared: SweepFile, document: SweepDocument, profile: str) -> str:
    """Write the declaration of a sweep to the sweep's folder, and return the name of the sweep.

    If the file of the sweep's method was edited, the sweep continues with the new version.

    Raises ConfigError if a setting is wrong, or if there is another sweep with this name.
    """
    check_sweep(declared, document, profile)
    path, methods = sweep_file_path(declared.sweep), method_files(declared, document)
    copied = tuple(Path(name).name if is_method_file(name) else name for name in declared.beside)
    declared = replace(declared, method=declared.method and Path(declared.method).name, beside=copied)
    if path.exists() and read_sweep(path)[0] != declared:
        problem = f"sweep '{declared.sweep}' exists with other settings ({display_path(path)})"
        raise ConfigError(f"{problem}; choose another name with --name, or delete its folder")
    write_sweep(declared, methods)
    return declared.sweep


def check_sweep(declared: SweepFile, document: SweepDocument, profile: str) -> None:
    """Raise ConfigError if any run of a sweep has a wrong setting, or if its cells cannot be compared."""
    if declared.sweep in experiment_file_names("recipes"):  # `harness sweep RECIPE` would from then on mean this sweep
        raise document.error("sweep", f"'{declared.sweep}' is the name of a recipe; choose another name")
    method_files(declared, document)  # checks the names of the files
    build_sweep_layout(declared, document, expand_table_file(*sweep_to_table(declared, document), profile))
