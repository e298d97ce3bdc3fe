"""Generate results and curves by a fixed rule, so that tests know every number that a table or figure must show."""

import math
from collections.abc import Callable, Iterable
from dataclasses import replace

from harness.config.expansion.table_spec import TableSpec
from harness.reporting.layouts.table_layout import TableLayout, read_table_layout
from harness.specs.datasets import dataset_facts
from harness.specs.metrics import DirectionCounts
from harness.specs.pretraining import PretrainSpec
from harness.tracking.records import MetricPoint, Record
from tests.support.memory_store import MemoryStore, make_record

StateRule = Callable[[str, int], str]  # a function that returns the state of a run for a cell and a seed
CURVE_METRICS = ("loss", "align", "representation_uniform", "representation_norm", "projection_norm", "knn_valid")
POINTS_PER_CURVE = 12


def always_done(_cell: str, _seed: int) -> str:
    return "done"


def generated_score(cell: str, metric: str, seed: int) -> float:
    """Return a number between 40 and 60 that depends on cell, metric and seed."""
    return 50 + 10 * math.sin(sum(map(ord, cell + metric)) + 0.1 * seed)


class GeneratedResults(MemoryStore):
    """Generated results for every run of the given tables; unfinished runs have only half of their learning curves."""

    def __init__(
        self,
        table_specs: Iterable[TableSpec],
        state: StateRule = always_done,
        number: Callable[..., float] = generated_score,
    ) -> None:
        super().__init__()
        self._curves: dict[str, list[MetricPoint]] = {}
        for table_spec in table_specs:
            metrics = {metric for numbers in _layout(table_spec.table_id).paper.values() for metric in numbers}
            for cell_seed in table_spec.cell_seeds:
                run_state = state(cell_seed.cell_id, cell_seed.seed)
                results = {metric: number(cell_seed.cell_id, metric, cell_seed.seed) for metric in metrics}
                for key in (cell_seed.encoder_key, cell_seed.evaluation_key):
                    if run_state != "pending":
                        self.records[key] = make_record(key, run_state, results)
                if isinstance(cell_seed.encoder, PretrainSpec):
                    self._curves[cell_seed.encoder_key] = list(
                        _points(cell_seed.encoder, cell_seed.cell_id, cell_seed.seed, run_state)
                    )

    def curve(self, key: str) -> list[MetricPoint]:
        return self._curves.get(key, [])


class GeneratedResultsWithRecords(GeneratedResults):
    """Generated results whose pretraining runs have direction histograms, with three sectors of 1, 0 and 3 images."""

    def record(self, key: str) -> Record | None:
        if key not in self.records:
            return None
        directions = tuple(DirectionCounts(point.step, (1, 0, 3)) for point in self.curve(key)[2::3])
        return replace(self.records[key], directions=directions)


def reported_steps(spec: PretrainSpec) -> list[int]:
    """Return the steps at which a generated run reports; the last one is the run's last step."""
    images = dataset_facts(spec.data.dataset).images(spec.data.split)
    total = spec.schedule.epochs * images // spec.schedule.batch_size
    return [total * (i + 1) // POINTS_PER_CURVE for i in range(POINTS_PER_CURVE)]


def generated_curve_value(cell: str, name: str, seed: int, report: int) -> float:
    """Return a value of a generated learning curve; it is positive, like the norms and alignments of real runs."""
    return 2 + math.sin(len(cell) + ord(name[0]) + report / 3) + 0.1 * seed


def _points(spec: PretrainSpec, cell: str, seed: int, run_state: str) -> Iterable[MetricPoint]:
    reached = {"done": POINTS_PER_CURVE, "diverged": POINTS_PER_CURVE // 2, "running": POINTS_PER_CURVE // 2}.get(
        run_state, 0
    )
    for report, step in enumerate(reported_steps(spec)[:reached]):
        numbers = {f"pretrain.{name}": generated_curve_value(cell, name, seed, report) for name in CURVE_METRICS}
        yield MetricPoint(1_700_000_000_000 + step, step, numbers)


def _layout(table: str) -> TableLayout:
    return read_table_layout(table)
