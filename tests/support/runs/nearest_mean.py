"""A toy evaluation in one file, like those in harness/kinds: images get the class with the nearest mean feature."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING, ClassVar, Literal

from harness.specs.base import Declaration, Evaluation, Metric, Spec, register
from harness.specs.costs import PARAMETER_BYTES, Costs, Work
from harness.specs.datasets import DATASETS
from harness.specs.logistic import FrozenData

if TYPE_CHECKING:
    from harness.execution.active_run import ActiveRun
    from harness.tracking.record import Record


@register
@dataclass(frozen=True, kw_only=True)
class NearestMean(Evaluation, Declaration):
    """Classify the test images by the distance of their features to the mean of each class."""

    kind: Literal["nearest_mean"]
    evaluation: str
    evaluation_version: int
    subject: str
    data: FrozenData

    metrics: ClassVar[tuple[Metric, ...]] = (Metric("toy.top1", "Nearest mean", "percent", 1, guesses=1),)

    def work(self, costs: Costs, others: Mapping[str, Spec]) -> Work:
        form = self.form(others, self.data.image_size)
        encoder, forward = costs.encoder(form)
        images = sum(DATASETS[self.data.dataset].images(split) for split in (self.data.train, self.data.test))
        return Work(form, 2.0 * images * forward, PARAMETER_BYTES * images * encoder.features)

    def evaluate(self, run: ActiveRun) -> Record:
        import torch  # noqa: PLC0415

        from harness.evaluation.feature_cache import FeatureStore  # noqa: PLC0415
        from harness.evaluation.seal import Seal, take  # noqa: PLC0415
        from harness.execution.active_run import load_encoder  # noqa: PLC0415

        encoder, size = load_encoder(run.runs, self.subject), self.data.image_size
        store = FeatureStore(run.folder / "features", encoder, run.dataset, size, run.ranks, run.observer.note)

        def tested() -> dict[str, float]:
            for split in (self.data.train, self.data.test):
                store.keep(split)
            train, test = store.read(self.data.train), store.read(self.data.test)
            means = [train.values[train.labels == label].mean(0) for label in range(run.dataset.classes)]
            named = torch.cdist(test.values, torch.stack(means)).argmin(1)
            return {"top1": 100 * float((named == test.labels).double().mean())}

        return run.done(take(self.evaluation, "top1", tested, Seal(run.folder), run.ranks), {})
