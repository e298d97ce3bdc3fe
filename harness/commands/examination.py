"""Examine the own methods of a plan in the command's process, so that a refusal comes once, and before Ray starts."""

from __future__ import annotations

from functools import partial
from pathlib import Path

from harness.commands.output import print_line
from harness.config.method_file import METHOD_PATHS, METHOD_SOURCES, check_required_packages
from harness.core.errors import ConfigError
from harness.core.paths import display_path
from harness.planning.plan import Plan
from harness.planning.site import Site
from harness.specs.pretraining import PretrainSpec


def examine_own_methods(plan: Plan, site: Site) -> None:
    """Raise ConfigError if a method that still has to be trained fails its examination.

    Only the first pretraining of each file is examined here, because a grid may have hundreds. The workers examine
    the others, and also a method whose packages are installed only on the cluster.
    """
    first: dict[str, PretrainSpec] = {}
    waiting = set()
    for run in plan.runs:
        if isinstance(run.spec, PretrainSpec) and run.spec.objective.method is not None:
            sha256 = run.spec.objective.method.sha256
            first.setdefault(sha256, run.spec)
            if not run.finished:
                waiting.add(sha256)
    for sha256, spec in first.items():
        if sha256 in waiting and (site.is_local or _has_packages(sha256)):
            from harness.execution.method_check import check_at_first_use  # noqa: PLC0415  # imports torch

            file = Path(display_path(METHOD_PATHS[sha256]))
            announce = partial(print_line, f"examining {file.name} with a few updates on noise")
            check_at_first_use(spec, file, site.runs, announce)


def _has_packages(sha256: str) -> bool:
    try:
        check_required_packages(METHOD_SOURCES[sha256], METHOD_PATHS[sha256])
    except ConfigError:
        return False
    return True
