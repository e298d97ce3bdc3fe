"""Fixtures that build tables for the reporting tests, from fixed or generated results."""

import hashlib
import math
from collections.abc import Callable, Mapping
from dataclasses import replace
from functools import cache
from typing import Any

import pytest

from harness.config.expansion.cell import CellSeed
from harness.config.expansion.expand import expand_table
from harness.config.expansion.resolve import list_metric_names
from harness.config.expansion.table_spec import TableSpec
from harness.config.experiment.built_in import table_ids
from harness.reporting.build_table import build_table
from harness.reporting.layouts.table_layout import TableLayout, read_table_layout
from harness.reporting.table import Table
from harness.specs.kinds import get_metric
from harness.tracking.results import Results
from tests.support.changed_tables import change_seeds
from tests.support.memory_store import MemoryStore, make_record
from tests.support.table_notes import note_lines

TOP1 = "linear_imagenet.top1"

# The outcome of each seed, by cell of Table 5b. A number is the result of a finished evaluation; `*` means a collapsed
# pretraining.
RESULTS = {
    "byol": ("72.4", "72.5", "72.75"),
    "pred_ema_beta1": ("70.0", "71.0", "70.5"),  # tables print half the range, 0.5, because it is above 0.25
    "nopred_ema_beta1": ("70.7", "pending", "70.8"),
    "simclr": ("pending", "pending", "pending"),
    "pred_online_beta1": ("69.1", "failed", "69.0"),
    "pred_online_beta0": ("0.3*", "0.1*", "0.2*"),
    "nopred_ema_beta0": ("0.2*", "0.1", "0.3"),
    "nopred_online_beta0": ("diverged", "pending", "pending"),
    "untrained": ("12.0", "13.0", "14.0"),
}


def readable(table_spec: TableSpec) -> TableSpec:
    """Replace the run keys by readable ones such as `byol.0`, so that expected outputs do not depend on hashes."""

    def rename(cell_seed: CellSeed) -> CellSeed:
        key = f"{cell_seed.cell_id}.{cell_seed.seed}"
        return replace(cell_seed, encoder_key=key, evaluation_key=f"{key}.linear")

    return change_seeds(table_spec, rename)


def filled(results: Mapping[str, tuple[str, ...]]) -> MemoryStore:
    """Return a store that contains the given results."""
    store = MemoryStore()
    for cell, seeds in results.items():
        for seed, told in enumerate(seeds):
            subject = f"{cell}.{seed}"
            evaluation = f"{cell}.{seed}.linear"
            if told in ("failed", "diverged"):
                store.records[subject] = make_record(subject, told)
            elif told != "pending":
                flags = {"collapsed": told.endswith("*")}
                store.records[subject] = make_record(subject, "done", {"pretrain.loss": 1.0}, flags)
                store.records[evaluation] = make_record(evaluation, "done", {TOP1: float(told.rstrip("*"))})
    return store


# Each entry lists the run states of three seeds; the cells of a table use the entries in turn. `nan` is a run that
# finished without a number.
FATES = {
    "none": (("pending",) * 3,),
    "partial": (
        ("done", "done", "done"),
        ("done", "done", "pending"),
        ("pending", "pending", "pending"),
        ("done", "failed", "done"),
        ("diverged", "done", "done"),
        ("done", "nan", "done"),
        ("done", "pending", "pending"),
    ),
    "complete": (("done", "done", "done"),),
}


@cache
def table_spec_of(table: str, profile: str, **chosen: Any) -> TableSpec:
    return readable(expand_table(table, profile, **chosen))


@cache
def layout_of(table: str) -> TableLayout:
    return read_table_layout(table)


def named_cells(table: Table, text: str) -> set[str]:
    """Return the cells whose names a text contains; `BYOL + negatives` does not name BYOL."""
    named = set()
    for cell, name in sorted(table.layout.cell_names().items(), key=lambda item: -len(item[1])):
        if name in text:
            named.add(cell)
            text = text.replace(name, "")
    return named


def notes_lost(table: Table, changed: Table) -> list[str]:
    """Return the notes that a table loses in a changed copy."""
    remaining = note_lines(changed)
    return [line for line in note_lines(table) if line not in remaining]


def change_numbers(table: Table, **changes: Any) -> Table:
    """Return a table with these changes in all numbers that are not quoted from other work."""
    changed = {(number.cell_id, number.metric): replace(number, **changes) for number in table.expected_numbers}
    return table.with_numbers((table.numbers | changed).values())


def made_up(cell: str, metric: str, seed: int) -> float:
    """Return a made-up result that depends on cell and metric, and differs slightly between seeds."""
    drawn = int.from_bytes(hashlib.sha256(f"{cell} {metric}".encode()).digest()[:4]) / 2**32
    return 20 + 70 * drawn + 0.3 * drawn * seed if get_metric(metric).unit == "percent" else -drawn * (1 + seed / 100)


@pytest.fixture(scope="session")
def example_table() -> Callable[..., Table]:
    """Return a function that builds any table with no, some or all results; the results are generated."""

    @cache
    def build(table: str, state: str, profile: str = "imagenet") -> Table:
        layout = layout_of(table)
        if table not in table_ids():
            return build_table(layout, None, Results(), profile)
        table_spec = table_spec_of(table, profile)
        store = MemoryStore()
        names = list_metric_names()
        for cell_seed in table_spec.cell_seeds:
            fates = FATES[state][table_spec.cell_ids.index(cell_seed.cell_id) % len(FATES[state])]
            told = fates[cell_seed.seed % len(fates)]
            of = cell_seed.encoder_key
            to = cell_seed.evaluation_key
            results = {
                metric: made_up(cell_seed.cell_id, metric, cell_seed.seed) if told == "done" else math.nan
                for metric in names
            }
            if told in ("failed", "diverged"):
                store.records[of] = make_record(of, told)
            elif told != "pending":
                store.records |= {key: make_record(key, "done", results) for key in (of, to)}
        return build_table(layout, table_spec, store)

    return build


@pytest.fixture(scope="session")
def table() -> Callable[..., Table]:
    """Return a function that builds Table 5b for any profile, from RESULTS or from other results."""

    @cache
    def build_once(profile: str, results: tuple[tuple[str, tuple[str, ...]], ...], **chosen: object) -> Table:
        return build_table(layout_of("5b"), table_spec_of("5b", profile, **chosen), filled(dict(results)))

    def build(profile: str = "imagenet", results: Mapping[str, tuple[str, ...]] = RESULTS, **chosen: object) -> Table:
        return build_once(profile, tuple(results.items()), **chosen)

    return build
