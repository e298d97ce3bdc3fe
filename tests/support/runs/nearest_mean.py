"""A toy evaluation, in which images get the class with the nearest mean feature: its spec and its runner."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Literal

import torch

from harness.evaluation.feature_cache import FeatureCache
from harness.evaluation.seal import Seal
from harness.evaluation.selection import score_only_candidate
from harness.execution.active_run import ActiveRun
from harness.execution.encoders import load_encoder
from harness.specs.base import CentreCropData, EvaluationConfig, EvaluationSpec, Spec
from harness.specs.costs import PARAMETER_BYTES, CostTable, Workload
from harness.specs.datasets import DATASETS
from harness.tracking.records import Record


@dataclass(frozen=True, kw_only=True)
class NearestMean(EvaluationSpec, EvaluationConfig):
    """Classifies the test images by the distance of their features to the mean of each class."""

    kind: Literal["nearest_mean"]
    evaluation: str
    evaluation_version: int
    subject: str
    data: CentreCropData

    def workload(self, costs: CostTable, others: Mapping[str, Spec]) -> Workload:
        shape = self.workload_shape(others, self.data.image_size)
        encoder, forward = costs.encoder_cost(shape)
        images = sum(DATASETS[self.data.dataset].images(split) for split in (self.data.train, self.data.test))
        return Workload(shape, 2.0 * images * forward, PARAMETER_BYTES * images * encoder.features)


def run_nearest_mean(run: ActiveRun, spec: NearestMean) -> Record:
    encoder = load_encoder(run.runs, spec.subject)
    size = spec.data.image_size
    store = FeatureCache(run.folder / "features", encoder, run.dataset, size, run.ranks, run.observer.note)

    def score_test_split() -> dict[str, float]:
        for split in (spec.data.train, spec.data.test):
            store.prepare(split)
        train = store.read(spec.data.train)
        test = store.read(spec.data.test)
        means = [train.values[train.labels == label].mean(0) for label in range(run.dataset.classes)]
        predicted = torch.cdist(test.values, torch.stack(means)).argmin(1)
        return {"top1": 100 * float((predicted == test.labels).double().mean())}

    return run.done_record(
        score_only_candidate(spec.evaluation, "top1", score_test_split, Seal(run.folder), run.ranks), {}
    )
