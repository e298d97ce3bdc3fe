"""Try a plan's custom methods and transforms in this process, so that a mistake shows before Ray starts."""

from collections import defaultdict
from collections.abc import Hashable, Mapping
from functools import partial
from pathlib import Path

from harness.core.custom_code import has_packages
from harness.core.errors import ConfigError
from harness.core.paths import display_path
from harness.core.text import Say, print_notice
from harness.planning.plan import (
    Plan,
    PlannedRun,
)
from harness.planning.site import Site
from harness.specs.code_file import CODE_PATHS, CODE_SOURCES
from harness.specs.method_file import check_required_packages
from harness.specs.pretraining import PretrainSpec
from harness.study.unused_settings import refuse_unused_settings


def check_custom_methods(plan: Plan, site: Site, say: Say, widths: Mapping[str, int]) -> None:
    """Raise ConfigError if a method that still has to be trained fails the method check, before Ray starts.

    Only the first pretraining run of each method file is checked here, because a grid may have hundreds. The workers
    check the other runs, and any method whose packages are installed only on the cluster. `widths` maps run keys to
    the number of workers, where known.
    """
    runs_by_method = defaultdict[str, list[tuple[PlannedRun, PretrainSpec]]](list)  # by the hash of the method's code
    for run in plan.runs:
        if isinstance(run.spec, PretrainSpec) and (method := run.spec.objective.method):
            runs_by_method[method.sha256].append((run, run.spec))

    checked = set()
    for sha256, runs in runs_by_method.items():
        unfinished = [(run, spec) for run, spec in runs if not run.finished]
        if unfinished and (site.is_local or _can_import_method(sha256)):
            _, first = runs[0]
            is_shared = any(_shares_batch(spec, widths.get(run.key) or site.devices or 1) for run, spec in unfinished)
            _check_method(first, Path(display_path(CODE_PATHS[sha256])), site, say, shares_batch=is_shared)
            checked.add(sha256)
    for table_spec in plan.table_specs:
        refuse_unused_settings(table_spec, checked, site.store)


def _check_method(spec: PretrainSpec, file: Path, site: Site, say: Say, *, shares_batch: bool) -> None:
    from harness.execution import method_check  # noqa: PLC0415  # imports torch

    announce = partial(say, f"checking {file.name} with a few training steps on random data")
    remarks = method_check.check_at_first_use(spec, file, site.store, announce)
    method = spec.objective.method
    if shares_batch and method and method.is_class:  # a loss function always gets the gathered batch
        remarks += method_check.check_shared_batch(spec, file, site.store)
    for remark in remarks:
        print_notice(remark)


def check_custom_transforms(plan: Plan, site: Site) -> None:
    """Raise ConfigError if a transform of the missing runs fails its check, before Ray starts.

    Every run repeats the check, which also covers a dataset or a package that only the cluster has.
    """
    distinct: dict[Hashable, tuple[PretrainSpec, str]] = {}
    for run in plan.without_rescoring().missing:
        if isinstance(run.spec, PretrainSpec) and (transform := run.spec.data.views.transform):
            form = transform, run.dataset, *run.spec.image_shapes
            distinct.setdefault(form, (run.spec, transform.sha256))
    for spec, sha256 in distinct.values():
        if site.is_local or has_packages(CODE_SOURCES[sha256]):
            from harness.execution import transform_check  # noqa: PLC0415  # imports torch

            transform_check.check_if_prepared(spec, Path(display_path(CODE_PATHS[sha256])), site.data)


def _shares_batch(spec: PretrainSpec, workers: int) -> bool:
    """Return whether there are more workers than batch norm groups, so that a group spans several workers."""
    return workers > spec.schedule.batch_size // spec.schedule.bn_batch_size


def _can_import_method(sha256: str) -> bool:
    try:
        check_required_packages(CODE_SOURCES[sha256], CODE_PATHS[sha256])
    except ConfigError:
        return False
    return has_packages(CODE_SOURCES[sha256])
