"""Shorten the runs of tables to a few steps each, for a smoke test that finds problems early.

Runs that differ only in numbers such as the learning rate are replaced by the same short run.
"""

import json
from collections.abc import Sequence
from dataclasses import replace
from typing import Any

from harness.config.expansion.cell import Cell, CellSeed, ReplacedSetting
from harness.config.expansion.table_spec import TableSpec
from harness.specs.base import EncoderSpec, RunSpec, Spec, replace_settings
from harness.specs.run_key import flatten_settings, run_key, to_json_value

# shown below the tables of a smoke test
_SMOKE_TEST_NOTE = (ReplacedSetting("smoke test", None, "a few steps on a subset of the images"),)
_LENGTH_SETTINGS = ("epochs", "warmup_epochs", "steps", "warmup_steps", "hopeless_points")
_IDENTITY_SETTINGS = ("seed", "subject", "candidates")


def shorten_for_smoke_test(table_specs: Sequence[TableSpec]) -> list[TableSpec]:
    """Return the tables with every run replaced by a representative short run."""
    encoders: dict[str, EncoderSpec] = {}
    evaluations: dict[str, tuple[RunSpec, tuple[RunSpec, ...]]] = {}

    def shorten(cell_seed: CellSeed) -> CellSeed:
        encoder = encoders.setdefault(_smoke_test_signature(cell_seed.encoder), cell_seed.encoder.for_smoke_test())
        key = run_key(encoder)
        evaluation = cell_seed.evaluation.for_smoke_test()
        candidates = cell_seed.candidates
        # in a cell without an evaluation, both keys refer to the pretraining run
        if cell_seed.evaluation_key != cell_seed.encoder_key:
            signatures = [_smoke_test_signature(run) for run in (cell_seed.evaluation, *candidates[:1])]
            signature = f"{encoder.kind} {encoder.architecture} {encoder.cost_name} {signatures}"
            short = _short_evaluation(cell_seed.evaluation, cell_seed.candidates, key)
            evaluation, candidates = evaluations.setdefault(signature, short)
        return replace(
            cell_seed,
            encoder=encoder,
            encoder_key=key,
            evaluation=evaluation,
            evaluation_key=run_key(evaluation),
            candidates=candidates,
        )

    def shorten_cell(cell: Cell) -> Cell:
        deviations = replace(cell.deviations, from_paper=_SMOKE_TEST_NOTE)
        return replace(cell, seeds=tuple(map(shorten, cell.seeds)), deviations=deviations)

    return [replace(table_spec, cells=tuple(map(shorten_cell, table_spec.cells))) for table_spec in table_specs]


def map_short_to_full_keys(short: Sequence[TableSpec], full: Sequence[TableSpec]) -> dict[str, str]:
    """Map the key of each short run to the key of one of the full runs that it replaces."""
    full_keys: dict[str, str] = {}
    for short_table, full_table in zip(short, full, strict=True):
        for short_runs, full_runs in zip(short_table.cell_seeds, full_table.cell_seeds, strict=True):
            full_keys[short_runs.encoder_key] = full_runs.encoder_key
            for candidate in short_runs.keys[1:-1]:
                full_keys[candidate] = full_runs.keys[1]
            full_keys[short_runs.evaluation_key] = full_runs.evaluation_key
    return full_keys


def _smoke_test_signature(spec: Spec) -> str:
    """Return a string that is equal for two runs if a single short run can test both.

    The string contains the run's settings, except its length, its seed and the keys of other runs. For floating-point
    settings, it records only whether the value is 0.
    """
    settings = flatten_settings(to_json_value(spec))
    ignored = _LENGTH_SETTINGS + _IDENTITY_SETTINGS
    return json.dumps([(name, _reduce_floats(value)) for name, value in settings if name.split(".")[-1] not in ignored])


def _reduce_floats(value: Any) -> Any:
    if isinstance(value, list):
        return [_reduce_floats(item) for item in value]
    return value != 0 if isinstance(value, float) else value


def _short_evaluation(
    evaluation: RunSpec, candidates: Sequence[RunSpec], subject: str
) -> tuple[RunSpec, tuple[RunSpec, ...]]:
    """Shorten an evaluation of the encoder `subject`.

    An evaluation that chooses the best of several candidates keeps only the first and the last candidate.
    """
    short = replace_settings(evaluation.for_smoke_test(), subject=subject)
    if not candidates:
        return short, ()
    ends = dict.fromkeys((candidates[0], candidates[-1]))
    kept = tuple(replace_settings(run.for_smoke_test(), subject=subject) for run in ends)
    return replace_settings(short, candidates=tuple(map(run_key, kept))), kept
