"""Simulate a reproduction at the papers' scale, whose seeds scatter around the published numbers."""

from collections.abc import Mapping
from random import Random

from harness.specs.kinds import get_metric
from harness.study.resolved import ResolvedStudy
from tests.support.generated_results import GeneratedResultsWithRecords, generated_score
from tests.support.memory_store import make_record

SEED_NOISE = 0.15  # in points, or in percent of a number that is no percentage
COLLAPSED_BELOW = 6  # the papers print no diagnostics, so their accuracy has to tell of a collapse


class Reproduction(GeneratedResultsWithRecords):
    """The results of all runs of a study; `means` replaces published numbers, by cells such as `5b:byol`."""

    def __init__(self, resolved: ResolvedStudy, means: Mapping[str, float] | None = None) -> None:
        super().__init__(resolved.table_specs)
        self._fill_unpublished(resolved)
        draw = Random(0)
        measured: dict[str, dict[str, float]] = {}  # by key, because tables share runs
        for table_spec in resolved.table_specs:
            for cell_seed in table_spec.cell_seeds:
                published = resolved.layouts[table_spec.table_id].paper.get(cell_seed.cell_id, {})
                replaced = (means or {}).get(f"{table_spec.table_id}:{cell_seed.cell_id}")
                for metric, number in published.items():
                    is_percent = get_metric(metric).unit == "percent"
                    noise = SEED_NOISE if is_percent else SEED_NOISE * abs(number.mean) / 100
                    key = cell_seed.encoder_key if metric.startswith("pretrain.") else cell_seed.evaluation_key
                    results = measured.setdefault(key, {})
                    if replaced is not None:
                        results[metric] = draw.gauss(replaced, noise)
                    results.setdefault(metric, draw.gauss(number.mean, noise))
                    if metric.endswith("top1") and cell_seed.pretraining:
                        self._store(cell_seed.encoder_key, {}, collapsed=results[metric] < COLLAPSED_BELOW)
        for key, results in measured.items():
            self._store(key, results, collapsed=self.records[key].flags.get("collapsed", False))

    def _fill_unpublished(self, resolved: ResolvedStudy) -> None:
        """Give a score to the cells of which the papers only draw a point, or say nothing."""
        for table_spec in resolved.table_specs:
            metrics = resolved.layouts[table_spec.table_id].metrics
            for cell_seed in table_spec.cell_seeds:
                scores = {metric: generated_score(cell_seed.cell_id, metric, cell_seed.seed) for metric in metrics}
                self._store(cell_seed.evaluation_key, scores, collapsed=False)

    def _store(self, key: str, results: Mapping[str, float], collapsed: bool) -> None:
        results = {**self.records[key].results, **results}
        self.records[key] = make_record(key, "done", results, {"collapsed": collapsed})
