"""Describe how the runs of the PDF report were made: their datasets, and all that differs from the papers."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass
from fnmatch import fnmatchcase
from functools import reduce
from typing import Any

from harness.config.expanded_table import CellReplicate, ExpandedTable
from harness.config.experiment import EVALUATION_PREFIX
from harness.config.labels import value_to_label
from harness.reporting.deviations import (
    Deviation,
    ReleasedSetting,
    format_setting,
    our_value,
    read_deviations,
    read_released_settings,
)
from harness.reporting.paper.sections import DatasetSource, read_paper_file
from harness.specs.datasets import DATASETS, STAND_IN_SUFFIX

BASELINE_CELL = ("5b", "byol")
# these are listed even if they are the paper's
MAIN_SETTINGS = {
    "data.dataset": "Dataset",
    "data.image_size": "Image size (px)",
    "model.encoder": "Encoder",
    "model.projector": "Projector",
    "model.predictor": "Predictor",
    "objective.tau_base": "Target decay τ",
    "optimizer.name": "Optimizer",
    "optimizer.base_lr": "Base learning rate",
    "optimizer.trust": "Trust coefficient of LARS",
    "optimizer.weight_decay": "Weight decay",
    "schedule.epochs": "Epochs",
    "schedule.warmup_epochs": "Warm-up epochs",
    "schedule.update_batch": "Batch size",
    "schedule.statistics_batch": "Batch of statistics",
}
_DATASET_FACTS = ("data.version", "data.split_id", "data.store", "data.stand_in")  # these follow from the dataset


@dataclass(frozen=True, kw_only=True)
class Protocol:
    """How the finished runs were made.

    Attributes:
        baseline: the cell whose settings are shown as a table.
        settings: for its pretraining and its evaluation, the title of each setting, the paper's value, and ours.
        further: what else differs in other cells: our values, by stage, title and the paper's value.
        deviations: our choices that concern these runs, where the papers are silent or differ from the released code.
        released: the settings of the used recipes and evaluations that are not the paper's or the code's, with ours.

    """

    datasets: list[DatasetSource]
    baseline: CellReplicate | None
    settings: dict[str, list[tuple[str, str, str]]]
    further: dict[str, dict[str, dict[str, list[str]]]]
    deviations: list[Deviation]
    released: list[tuple[ReleasedSetting, Any]]


def describe_protocol(expansions: Sequence[ExpandedTable], finished: Collection[str]) -> Protocol:
    done = [(table, one) for table in expansions for one in table.replicates if one.evaluation_key in finished]
    datasets = dict.fromkeys(spec.data.dataset for _, one in done for spec in (one.pretraining, one.evaluation) if spec)
    cells = [(table.experiment.table, table.declared[one.cell]) for table, one in done]
    used = {*datasets, *(name for table, cell in cells for name in (table, cell.recipe, cell.evaluation_name) if name)}
    baseline, settings = choose_baseline(expansions, finished), dict[str, list[tuple[str, str, str]]]()
    listed = list(_compare_settings(baseline, MAIN_SETTINGS)) if baseline else []
    for stage, title, paper, here in listed:
        settings.setdefault(stage, []).append((title, paper, here))
    further: dict[str, dict[str, dict[str, list[str]]]] = {}
    changes = (row for table, one in done if table.experiment.has_protocol for row in _compare_settings(one))
    for stage, title, paper, here in dict.fromkeys(row for row in changes if row not in listed):
        further.setdefault(stage, {}).setdefault(title, {}).setdefault(paper, []).append(here)
    released = ((one, our_value(one)) for one in read_released_settings().settings if one.of.rpartition("/")[2] in used)
    return Protocol(
        datasets=list(dict.fromkeys(map(find_dataset_source, datasets))),
        baseline=baseline,
        settings=settings,
        further=further,
        deviations=[one for one in read_deviations() if any(fnmatchcase(name, of) for of in one.of for name in used)],
        released=[(setting, ours) for setting, ours in released if setting.differs_from(ours)],
    )


def find_dataset_source(dataset: str) -> DatasetSource:
    """Return the title and the citations of a dataset, also for a variant such as `imagenet-256px`."""
    if dataset.endswith(STAND_IN_SUFFIX):
        return DatasetSource(title="generated images in place of the papers' other datasets")
    known = (one for name, one in read_paper_file().datasets.items() if f"{dataset}-".startswith(f"{name}-"))
    custom = DatasetSource(title=dataset)
    return next(known, custom) if dataset in DATASETS and not DATASETS[dataset].is_custom else custom


def choose_baseline(expansions: Sequence[ExpandedTable], finished: Collection[str]) -> CellReplicate | None:
    """Return the finished pretraining whose settings the report lists: BYOL of Table 5b, a custom method, or any BYOL.

    Sweeps are left out, because their settings have no counterpart at the paper's scale.
    """
    trained = [
        replicate
        for expansion in expansions
        for replicate in expansion.replicates
        if expansion.experiment.has_protocol and replicate.pretraining and replicate.encoder_key in finished
    ]
    custom_cells = {cell for expansion in expansions for cell in expansion.custom_cells}
    return min(
        trained,
        key=lambda one: ((one.table, one.cell) != BASELINE_CELL, one.cell not in custom_cells, "byol" not in one.cell),
        default=None,
    )


def _compare_settings(replicate: CellReplicate, also: Iterable[str] = ()) -> Iterator[tuple[str, str, str, str]]:
    """Yield stage, title, the paper's value and ours for each setting that differs, and for those in `also`."""
    values = {name: (value, value) for name in also if (value := replicate.settings.get(name)) is not None}
    values |= {one.setting: (one.paper, one.here) for one in replicate.replaced}
    for setting, pair in values.items():
        if (name := setting.removeprefix(EVALUATION_PREFIX)) in _DATASET_FACTS:
            continue
        kind = (*replicate.candidates, replicate.evaluation)[0].kind
        stage = "Pretraining" if name == setting else f"Evaluation ({kind})"
        default = _find_default(replicate.encoder if name == setting else replicate.evaluation_config, name)
        paper, here = (_format_value(default if value is None else value) for value in pair)
        yield stage, _title_setting(name), paper, here


def _find_default(spec: object, setting: str) -> object:
    """Return the default of a setting, which a spec leaves unsaid; None if it has none."""
    *parts, last = setting.split(".")
    return getattr(type(reduce(lambda part, name: getattr(part, name, None), parts, spec)), last, None)


def _title_setting(setting: str) -> str:
    """Return a setting in words: `data.views.first.crop_area` is `Crop area, first view`."""
    *parts, last = setting.split(".")
    view = f", {' '.join(parts[2:])} view" if parts[1:2] == ["views"] and parts[2:] else ""
    return MAIN_SETTINGS.get(setting, last.replace("_", " ").capitalize() + view)


def _format_value(value: object) -> str:
    if isinstance(value, list | tuple):
        return f"({', '.join(map(_format_value, value))})"
    return "none" if value is None else format_setting(value_to_label(value) if isinstance(value, float) else value)
