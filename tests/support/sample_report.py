"""Build a report in which runs of every state occur, with random but reproducible numbers near the paper's."""

import random
from collections.abc import Iterable
from typing import Any

from harness.config.expansion.cell import CellSeed
from harness.config.expansion.expand import expand_table
from harness.config.expansion.resolve import list_metric_names
from harness.config.experiment.built_in import table_ids
from harness.reporting.build_table import build_table
from harness.reporting.layouts.table_layout import TableLayout, read_table_layout, table_layout_ids
from harness.reporting.page import Page
from harness.reporting.table import Table
from harness.specs.encoders import UntrainedEncoderSpec
from harness.specs.run_key import to_json_value
from harness.tracking.records import MetricPoint, Record, RunState
from harness.tracking.results import Copy, Results

SERVER = "https://someone:secret@mlflow.example.org/lab/"
TRANSFER_METRICS = tuple(
    name for name in list_metric_names() if name.startswith(("transfer.", "segmentation.", "detection.", "depth."))
)
SCORE_METRICS = ("linear_imagenet.top1", "linear_imagenet.top5", "linear_raft.top1", *TRANSFER_METRICS)
RANDOM_STATES: tuple[RunState | None, ...] = (*["done"] * 30, "failed", "diverged", "running", None, None)
FIXED_STATES: tuple[RunState, ...] = (
    "failed",
    "diverged",
    "running",
)  # the states of seed 0 in the second to fourth cell


class InMemoryResults(Results):
    """Results as if a server had them."""

    def __init__(self, uri: str = SERVER, records: Iterable[Record] = ()) -> None:
        super().__init__(uri=uri)
        self.records: dict[str, Record] = {}
        for record in records:
            self.add(record)

    def curve(self, key: str) -> list[MetricPoint]:
        """Return a falling loss curve for every pretraining that has started."""
        if key not in self.records or self.records[key].kind != "pretrain":
            return []
        return [MetricPoint(0, 100 * step, {"pretrain.loss": 2 / step}) for step in range(1, 101)]

    def add(self, record: Record) -> None:
        self.records[record.key] = record
        self.copies[record.key] = Copy(record, "7", f"run-{record.key}")


def sample_report(profile: str = "imagenet", tables: Iterable[str] | None = None, **changes: Any) -> Page:
    """Build a report of these tables, or of all tables that have a layout."""
    results = InMemoryResults()
    built = []
    table_specs = []
    for name in tables or table_layout_ids():
        if name not in table_ids():
            built.append(build_table(read_table_layout(name), None, Results(), profile))
            continue
        layout = read_table_layout(name)
        table_spec = expand_table(name, profile)
        for cell_seed in table_spec.cell_seeds:
            _add_cell_records(results, cell_seed, layout, table_spec.cell_ids.index(cell_seed.cell_id))
        built.append(build_table(layout, table_spec, results))
        table_specs.append(table_spec)
    running = [key for key, record in results.records.items() if record.state == "running"]
    fields: dict[str, Any] = {
        "profile": profile,
        "tables": tuple(built),
        "table_specs": tuple(table_specs),
        "results": results,
        "run_progress": {key: 0.25 + place / (2 * len(running)) for place, key in enumerate(running)},
    }
    return Page(**fields | changes)


def find_table(report: Page, name: str) -> Table:
    return next(table for table in report.tables if table.layout.table == name)


def _add_cell_records(results: InMemoryResults, cell_seed: CellSeed, layout: TableLayout, place: int) -> None:
    """Store the records of a cell's pretraining and evaluation.

    Only fully pretrained and untrained encoders have an evaluation. If several cells share a pretraining run, its
    record is stored once.
    """
    rule = random.Random(f"{layout.table}:{cell_seed.cell_id}:{cell_seed.seed}")
    paper = layout.paper.get(cell_seed.cell_id, {})
    mean = next((paper[metric].mean for metric in SCORE_METRICS if metric in paper), 60.0)
    fate = "done" if place == 0 else rule.choice(RANDOM_STATES)
    if cell_seed.seed == 0 and 0 < place <= len(FIXED_STATES):
        fate = FIXED_STATES[place - 1]
    untrained = isinstance(cell_seed.encoder, UntrainedEncoderSpec)
    if cell_seed.encoder_key in results.records:
        fate = results.records[cell_seed.encoder_key].state
    elif fate is not None and not untrained:
        own = {"pretrain.align": 0.2, "pretrain.representation_uniform": -3.1} if fate == "done" else {}
        results.add(_record(cell_seed.encoder_key, cell_seed.encoder, fate, own, {"collapsed": mean < 1.0}))
    if fate == "done" or untrained:
        top1 = max(0.1, rule.gauss(mean, 0.15))
        scores = {
            "linear_imagenet.top1": top1,
            "linear_imagenet.top5": min(top1 + 18.3, 99.0),
            "linear_raft.top1": top1,
            **dict.fromkeys(TRANSFER_METRICS, top1),
        }
        results.add(_record(cell_seed.evaluation_key, cell_seed.evaluation, "done", scores, {}))


def _record(key: str, spec: Any, state: RunState, results: dict[str, float], flags: dict[str, bool]) -> Record:
    return Record(
        key=key,
        kind=spec.kind,
        state=state,
        spec=to_json_value(spec),
        commit="0123456789abcdef0123456789abcdef01234567",
        environment={"device": "NVIDIA A100-SXM4-80GB", "world": 8, "threads": 12},
        started_unix_s=0.0,
        results=results,
        flags=flags,
        cost={"worker_s": 86400.0} if state == "done" else {},
        error="OutOfMemoryError: CUDA out of memory" if state == "failed" else None,
        notes=("the checkpoint of update 900 could not be read; went on from 600",) if state == "diverged" else (),
    )
