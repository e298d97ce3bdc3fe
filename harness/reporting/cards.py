"""Write the README.md of published encoders and results; the Hugging Face Hub reads the metadata at its beginning."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Any

import yaml

from harness.config.expanded_table import CellReplicate, ExpandedTable
from harness.reporting.explain import explain_cell
from harness.reporting.layouts.table_layout import TableLayout
from harness.reporting.marks import MarkCounts, count_marks, format_marks, used_marks
from harness.reporting.page import template_environment
from harness.reporting.seed_results import collect_results
from harness.specs.datasets import DATASETS
from harness.specs.metrics import METRICS
from harness.tracking.results import Results

# the Hub's names of tasks, by the labels of the dataset
HUB_TASKS = {
    "class": "image-classification",
    "labels": "image-classification",
    "mask": "image-segmentation",
    "boxes": "object-detection",
    "depth": "depth-estimation",
}


def render_model_card(
    expansion: ExpandedTable,
    replicate: CellReplicate,
    results: Results,
    facts: Mapping[str, Any],
    libraries: Sequence[str],
    licence: str,
) -> str:
    """Return the README.md of a published encoder.

    Args:
        expansion: the runs of the encoder's cell, for all seeds.
        replicate: the cell and seed of the encoder.
        results: the results of these runs.
        facts: the architecture and inputs of the encoder, as in the metadata of its file.
        libraries: those of torchvision and timm that have a model for the encoder.
        licence: the licence of the weights, as the Hub names it.

    """
    name = f"{expansion.name}:{replicate.cell}:{replicate.seed}"
    seeds = explain_cell(expansion, replicate.cell, results)["seeds"]
    numbers = {seed["seed"]: _seed_metrics(seed) for seed in seeds}
    marks = {
        result.seed: {metric: count_marks([result], {metric} & METRICS.keys()) for metric in numbers[result.seed]}
        for result in collect_results(expansion, results)[replicate.cell]
    }
    datasets = list(dict.fromkeys([facts["spec"]["data"]["dataset"], replicate.evaluation.data.dataset]))
    supervised = facts["spec"]["objective"]["name"] == "supervised"
    metadata = {
        "license": licence,
        "library_name": "timm" if "timm" in libraries else "byol-table-harness",
        "pipeline_tag": "image-feature-extraction",
        "tags": ["supervised-learning" if supervised else "self-supervised-learning", facts["encoder"]],
        "datasets": datasets,
        "model-index": [{"name": name, "results": _hub_results(replicate, seeds, marks[replicate.seed])}],
    }
    return _render(
        "model_card.md",
        metadata,
        name=name,
        profile=expansion.profile,
        replicate=replicate,
        seeds=seeds,
        facts=facts,
        libraries=libraries,
        datasets=datasets,
        numbers={
            seed: {metric: f"{value:.5g}{format_marks(marks[seed][metric], 1)}" for metric, value in of_seed.items()}
            for seed, of_seed in numbers.items()
        },
        mark_notes=[
            f"{mark.symbol} {mark.explain()}."
            for mark in used_marks(counts for of_seed in marks.values() for counts in of_seed.values())
        ],
        metrics=dict.fromkeys(metric for of_seed in numbers.values() for metric in of_seed),
        settings=_yaml(replicate.settings),
    )


def _hub_results(
    replicate: CellReplicate, seeds: Iterable[Mapping[str, Any]], marks: Mapping[str, MarkCounts]
) -> list[dict[str, Any]]:
    """Return the test results of an encoder in the form that the Hub reads; empty if there are none yet.

    The Hub shows these results apart from the text of the card, so the name of a metric is followed by its marks.
    """
    dataset = replicate.evaluation.data.dataset
    (*_, evaluation) = next(seed for seed in seeds if seed["seed"] == replicate.seed)["runs"].values()
    metrics = [
        {"type": metric.rpartition(".")[2], "name": ", ".join([metric, *marks[metric]]), "value": value}
        for metric, value in evaluation.get("results", {}).items()
        if metric in METRICS and ".valid." not in metric
    ]
    if not metrics or not (task := HUB_TASKS.get(DATASETS[dataset].record)):
        return []
    return [{"task": {"type": task}, "dataset": {"type": dataset, "name": dataset}, "metrics": metrics}]


def _seed_metrics(seed: Mapping[str, Any]) -> dict[str, float]:
    """Return all metrics that the runs of a seed have reported."""
    return {metric: value for run in seed["runs"].values() for metric, value in run.get("results", {}).items()}


def render_results_card(layouts: Iterable[TableLayout], profile: str, commit: str, licence: str) -> str:
    """Return the README.md of published tables, through which the Hub also shows their numbers."""
    shown = list(layouts)
    metadata = {
        "license": licence,
        "tags": ["self-supervised-learning"],
        "configs": [{"config_name": "numbers", "data_files": [f"{layout.name}.csv" for layout in shown]}],
    }
    return _render("results_card.md", metadata, layouts=shown, profile=profile, commit=commit)


def _render(template: str, metadata: Mapping[str, Any], **values: Any) -> str:
    values |= {"metadata": _yaml(metadata), "licence": metadata["license"]}
    return f"{template_environment().get_template(template).render(values)}\n"


def _yaml(value: Mapping[str, Any]) -> str:
    return yaml.safe_dump(dict(value), sort_keys=False, default_flow_style=None, width=120, allow_unicode=True)
