"""Create transfer evaluations of an untrained encoder, and record what they report."""

from collections.abc import Iterable, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

import torch
from torch import Tensor

from harness.data.storage.prepared_dataset import Dataset
from harness.evaluation.feature_cache import FeatureCache
from harness.evaluation.logistic.compute import LogisticEvaluation, Solver
from harness.evaluation.logistic.solver import LogisticFit, fit_regularisation_path
from harness.evaluation.logistic.spec import LogisticSpec, RegularisationRange
from harness.models.resnet import ResNet
from harness.specs.base import CentreCropData
from harness.specs.datasets import DatasetFacts
from harness.training import loop
from harness.training.distributed import Ranks, world_and_rank

CPU = torch.device("cpu")
STRENGTHS = RegularisationRange(count=4, low=1e-2, high=1e4)


def logistic_spec(
    dataset: str, facts: DatasetFacts, subject: str = "subject", strengths: RegularisationRange = STRENGTHS
) -> LogisticSpec:
    """Return an evaluation by the paper's protocol, but with images of 16 pixels and few regularisation strengths."""
    data = CentreCropData(
        dataset=dataset, train="train", select="valid", test="test", image_size=16, **facts.spec_fields()
    )
    return LogisticSpec(
        kind="logistic",
        evaluation="transfer",
        evaluation_version=1,
        subject=subject,
        data=data,
        strengths=strengths,
    )


def untrained_encoder() -> ResNet:
    """Return an untrained encoder."""
    torch.manual_seed(0)
    return ResNet("resnet_tiny", 1, "batch")


class StoppingObserver:
    """An observer that records reports, and stops the evaluation at the `stop_at`-th call of `stopping`."""

    def __init__(self, stop_at: int | None = None) -> None:
        self.looks, self.stop_at = 0, stop_at
        self.notes: list[str] = []
        self.reports: dict[int, dict[str, float]] = {}
        self.seen: list[loop.TrainingProgress] = []

    def note(self, line: str) -> None:
        self.notes.append(line)

    def resumed(self, step: int) -> None:
        self.reports = {done: report for done, report in self.reports.items() if done <= step}

    def report(self, step: int, metrics: dict[str, float]) -> None:
        assert step not in self.reports
        self.reports[step] = metrics

    def progress(self, progress: loop.TrainingProgress) -> None:
        self.seen.append(progress)

    def stopping(self) -> bool:
        self.looks += 1
        return self.looks == self.stop_at


class CountingSolver:
    """Wraps the solver and records the number of images and of regularisation strengths in each call."""

    def __init__(self) -> None:
        self.asked: list[tuple[int, int]] = []

    def __call__(
        self, values: Tensor, labels: Tensor, classes: int, strengths: Sequence[float]
    ) -> Iterable[LogisticFit]:
        self.asked.append((len(values), len(strengths)))
        return fit_regularisation_path(values, labels, classes, strengths)


def logistic_evaluation(
    dataset: Dataset,
    folder: Path,
    solver: Solver = fit_regularisation_path,
    told: StoppingObserver | None = None,
    **changes: Any,
) -> LogisticEvaluation:
    """Return the evaluation of an untrained encoder, whose cached features are below `folder`."""
    told = told or StoppingObserver()
    net = changes.pop("net", None) or untrained_encoder()
    ranks = Ranks.split(world_and_rank()[0])
    store = FeatureCache(folder / "features", net, dataset, 16, ranks, told.note)
    spec = replace(logistic_spec(dataset.manifest.dataset, dataset.facts), **changes)
    return LogisticEvaluation(spec, store, solver, told)
