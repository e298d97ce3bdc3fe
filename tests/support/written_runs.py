"""Write the records and curves of runs into a results directory, without running anything."""

import math
from collections.abc import Iterable, Sequence
from typing import Any

from harness.config.expansion.table_spec import TableSpec
from harness.specs.base import Spec
from harness.specs.pretraining import PretrainSpec
from harness.specs.run_key import run_key, to_json_value
from harness.study.names import save_study
from harness.study.study import Study
from harness.tracking.early_stopping import ASHA_METRIC, ASHA_TENTHS
from harness.tracking.records import Record, RunsFolder, RunState
from harness.tracking.run_index import add_to_index

TOP1, VALID_TOP1 = "linear_imagenet.top1", "linear_imagenet.valid.top1"  # as records store them
SHOWN_TOP1, SHOWN_VALID = "linear.top1", "linear.valid.top1"


def write_run(
    runs: RunsFolder, spec: Spec, state: RunState = "done", updates: Iterable[int] = (1, 2, 3), **changes: Any
) -> None:
    """Write the record of a run, and append a loss for each of these steps to its curve."""
    key = run_key(spec)
    fields = {"started_unix_s": 1_000.5, "ended_unix_s": None if state == "running" else 2_000.25}
    fields |= {"environment": {}, "commit": "c0"}
    runs.write(Record(key=key, kind=spec.kind, state=state, spec=to_json_value(spec), **fields | changes))
    for update in updates:
        runs.metric_log(key).append(update, {f"{spec.kind}.loss": 1 / (update + 2)})


def write_compared_accuracy(runs: RunsFolder, spec: PretrainSpec, accuracy: float) -> None:
    """Log the kNN accuracy by which a search decides whether to stop a run."""
    runs.metric_log(run_key(spec)).append(math.ceil(spec.updates * ASHA_TENTHS / 10), {ASHA_METRIC: accuracy})


def write_sweep(rates: Sequence[float] = (0.1, 0.2), finished: bool = True, seeds: int = 1) -> TableSpec:
    """Save the sweep `rates` in HARNESS_HOME, and return its trained cells.

    The validation result of a finished run is 100 times its learning rate plus its seed, and its test result is 1 less.
    """
    study = Study("byol_r50_300ep", grid={"optimizer.base_lr": list(rates)}, seeds=seeds, name="rates", replace=True)
    (table_spec,) = study.resolved.table_specs
    save_study(study.resolved, print)
    add_to_index(study.resolved.site.home, table_spec)
    trained = table_spec.with_cells([cell_seed.cell_id for cell_seed in table_spec.cell_seeds if cell_seed.pretraining])
    if not finished:
        return trained
    for cell_seed in trained.cell_seeds:
        score = 100 * cell_seed.settings["optimizer.base_lr"] + cell_seed.seed
        write_run(
            study.resolved.site.store, cell_seed.encoder, results={"pretrain.loss": 0.25}, flags={"collapsed": False}
        )
        write_run(study.resolved.site.store, cell_seed.evaluation, results={VALID_TOP1: score, TOP1: score - 1})
    return trained
