"""Check whether the datasets that runs need are prepared."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from harness.core.check_result import CheckResult, error_result, ok_result, warn_result
from harness.core.errors import DataError, UserError
from harness.data.preparation.inventory import require_image_lists
from harness.data.storage.dataset_names import is_generated
from harness.data.storage.prepared_dataset import open_dataset
from harness.launch.plan import Plan
from harness.launch.site import Site
from harness.specs.datasets import STAND_IN_SUFFIX


def check_datasets(plan: Plan, counted: Iterable[str], site: Site) -> Iterator[CheckResult]:
    """Check the datasets that unfinished runs need, and the datasets whose images are counted in Table 10."""
    wanted = {run.dataset for run in plan.missing} | set(counted)
    if not wanted:
        yield ok_result("dataset", "none needed")
    for name in sorted(wanted):
        yield _check_dataset(f"dataset {name}", name, plan, site)


def _check_dataset(title: str, name: str, plan: Plan, site: Site) -> CheckResult:
    try:
        return ok_result(title, _describe_dataset(name, plan, site))
    except UserError as error:
        if isinstance(error, DataError) and is_generated(name):
            return ok_result(title, "generated on first use")
        result = error_result(title, error, "`harness prepare` lists the datasets")
        if isinstance(error, DataError) and _sweep_starts_without(name, plan):
            return warn_result(title, f"{result.found}; only the cells that need it stay empty", result.remedy)
        return result


def _sweep_starts_without(name: str, plan: Plan) -> bool:
    return bool(plan.without_datasets({name}).runs) and not plan.all_pretrainings_wait_for({name})


def _describe_dataset(name: str, plan: Plan, site: Site) -> str:
    """Describe a prepared dataset; raise DataError or ConfigError, with the remedy, if runs could not use it."""
    manifest = open_dataset(name, site.data).manifest
    lists = {run.spec.training_split for run in plan.missing if run.dataset == name}
    require_image_lists({(name, split) for split in lists}, site.data)
    kind = (
        "stand-in" if name.endswith(STAND_IN_SUFFIX) else f"from {manifest.source}" if manifest.source else "built in"
    )
    images = ", ".join(f"{count} {split}" for split, count in manifest.counts.items())
    return f"{images} images, {kind}"
