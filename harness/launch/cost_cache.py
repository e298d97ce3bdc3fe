"""Count the cost of a network when it is first needed, and keep the result in HARNESS_HOME.

experiments/costs.yaml holds the counts for the networks of the papers' tables. With both caches, only the first plan
for a new encoder or image size imports torch.
"""

from __future__ import annotations

import hashlib
import json
from contextlib import suppress
from dataclasses import asdict, dataclass
from typing import TypeVar

import yaml

from harness.config.site_settings import home_folder
from harness.core.atomic_write import write_atomically
from harness.core.from_dict import StructureError, from_dict
from harness.specs.costs import CostTable, DenseNetworkCost, EncoderCost, WorkloadShape
from harness.tracking.runs_folder import RunsFolder

COSTS_FOLDER = "costs"  # in HARNESS_HOME; it may be deleted at any time
COUNTER_VERSION = 1  # raise this number if a change to the counter or to a network makes stored counts wrong
C = TypeVar("C", EncoderCost, DenseNetworkCost)


@dataclass(frozen=True, kw_only=True)
class CountingCostTable(CostTable):
    """The content of experiments/costs.yaml, to which every other network is added when its cost is asked for."""

    def count_encoder(self, shape: WorkloadShape) -> EncoderCost:
        return _read_or_count(EncoderCost, shape.encoder, shape.image_size, shape.image_size)

    def count_dense_network(self, shape: WorkloadShape, height: int, width: int) -> DenseNetworkCost:
        return _read_or_count(DenseNetworkCost, shape.encoder, height, width, shape.kind)


def _read_or_count(cost_class: type[C], encoder: str, height: int, width: int, task: str | None = None) -> C:
    """Return the cost of an encoder, or of the network of a dense task, from the home; count it if it is not there."""
    home, digest = home_folder(), hashlib.sha256(json.dumps([COUNTER_VERSION, encoder]).encode()).hexdigest()
    path = home / COSTS_FOLDER / f"{task or 'encoder'}-{digest[:16]}-{height}x{width}.yaml"
    with suppress(OSError, UnicodeError, yaml.YAMLError, StructureError):  # a missing or damaged count is repeated
        return from_dict(cost_class, yaml.safe_load(path.read_text(encoding="utf-8")))
    from harness.launch import cost_counter  # noqa: PLC0415  # imports torch

    runs = RunsFolder(home / "runs")
    counted = asdict(
        cost_counter.count_encoder(runs, encoder, height)
        if task is None
        else cost_counter.count_dense_network(runs, encoder, task, height, width)
    )
    with suppress(OSError):  # a plan must also work for a home that the user may only read
        path.parent.mkdir(parents=True, exist_ok=True)
        write_atomically(path, f"# {encoder}\n{yaml.safe_dump(counted, sort_keys=False)}".encode())
    return from_dict(cost_class, counted)
