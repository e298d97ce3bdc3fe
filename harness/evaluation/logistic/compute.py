"""The linear evaluation for transfer to other datasets: logistic regression on frozen features.

The regularisation strength is chosen on the validation split. The final classifier is fitted on the training and
validation images together, and tested.
"""

import math
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial, reduce

import numpy as np
import torch
from torch import Tensor

from harness.data.storage.targets import PRESENT
from harness.evaluation.classification import build_tally, check_every_class_occurs
from harness.evaluation.feature_cache import FeatureCache, LabelledFeatures
from harness.evaluation.logistic.solver import LogisticFit
from harness.evaluation.logistic.spec import FOLDS, LogisticSpec, RegularisationRange
from harness.evaluation.running import Observer
from harness.evaluation.seal import Seal, SealError, Selection
from harness.evaluation.selection import EvaluationResult
from harness.training import loop
from harness.training.distributed import broadcast_from_rank0

SCORE_BATCH = 1 << 12  # number of images that are scored together
# Until fits have been timed, each is assumed to take this share of the time in which all features are computed.
FIT_SHARE = 0.002

# A function of features, labels, number of classes and regularisation strengths; it returns a fit for each strength.
Solver = Callable[[Tensor, Tensor, int, Sequence[float]], Iterable[LogisticFit]]


class NonFiniteWeightsError(loop.Diverged):
    """Raised if the weights are not finite for any regularisation strength."""

    def __init__(self, fits: int) -> None:
        super().__init__(fits, {})
        self.args = (f"none of the {fits} fits has finite weights",)


class LogisticEvaluation:
    """Executes a transfer evaluation; every process has an instance of this class.

    All processes compute features. Only the first process fits and scores classifiers, and it sends the results to the
    others.
    """

    def __init__(self, spec: LogisticSpec, cache: FeatureCache, solver: Solver, observer: Observer) -> None:
        check_every_class_occurs(cache.dataset, spec.data.train)
        self.spec = spec
        self.strengths = log_spaced_strengths(spec.strengths)
        self.total = len(self.strengths) + 1  # one fit for each regularisation strength, and a final fit with the best
        self._metric = cache.dataset.facts.metric
        self._cache = cache
        self._solver = solver
        self._observer = observer
        self._started = time.monotonic()
        self._resumed_at = 0
        self._unconverged: list[str] = []
        self._final_fit: LogisticFit  # the fit on training and validation images together

    def score(self, seal: Seal) -> EvaluationResult:
        """Choose the regularisation strength on the validation split, fit again with this split too, and test.

        If an interrupted attempt has already recorded the best strength, this strength is used without repeating the
        fits. If a stop is requested, Stopped is raised only after the features so far have been saved, or after the
        best strength has been recorded. At any other time, unfinished work would be lost.
        """
        data = self.spec.data
        record = broadcast_from_rank0(lambda: self._resume_choice(seal))
        images = self._cache.expect((data.train, data.select, data.test))
        self._cache.meter.expect("updates", self.total, self._resumed_at, FIT_SHARE * images, is_guess=True)
        for split in (data.train, data.select):
            self._cache.prepare(split)
            broadcast_from_rank0(lambda: self._end_if_asked(self._resumed_at))
        broadcast_from_rank0(lambda: self._note_absent(data.select))
        if record is None:
            selection = self._compare_strengths()
            record = broadcast_from_rank0(lambda: seal.record(selection))
        chosen = str(record["chosen"])
        broadcast_from_rank0(lambda: self._end_if_asked(len(self.strengths)))
        strength = self.strengths[self._candidates.index(chosen)]
        is_finite = broadcast_from_rank0(lambda: self._fit_on_all(strength))
        if not is_finite:
            raise NonFiniteWeightsError(self.total)
        metrics = seal.open(chosen, self._score_test_split)
        return EvaluationResult({f"{self.spec.evaluation}.{name}": value for name, value in metrics.items()}, record)

    def _end_if_asked(self, done: int) -> None:
        if self._observer.stopping():
            raise loop.Stopped(done)

    def _compare_strengths(self) -> Selection:
        """Fit a classifier for every regularisation strength, and score it on the validation split.

        A classifier whose weights are not finite gets no score.

        The fits run from the strongest regularisation to the weakest, because each starts from the previous results.
        """
        data, strengths = self.spec.data, self.strengths[::-1]
        fits = self._cross_validate(strengths) if self.spec.cross_validates else self._validate(strengths)

        def score(done: int) -> float | None:
            fit, metrics = next(fits)
            self._report_fit(fit, done, {f"{data.select}.{name}": value for name, value in metrics.items()})
            return metrics.get(self._metric)

        # let the processes wait for each other after every fit, so that no process waits too long and gives up
        scores = tuple(broadcast_from_rank0(partial(score, done)) for done in range(1, self.total))[::-1]
        if all(value is None for value in scores):
            raise NonFiniteWeightsError(len(scores))
        return Selection(f"{self.spec.evaluation}.{data.select}.{self._metric}", self._candidates, scores)

    def _validate(self, strengths: Sequence[float]) -> Iterator[tuple[LogisticFit, dict[str, float]]]:
        """Yield the fit on the training images for each strength, with its metrics on the validation split."""
        for fit in self._fit(strengths, self.spec.data.train):
            metrics = self._score_fits([fit], self._cache.read(self.spec.data.select)) if _is_finite(fit) else {}
            yield fit, metrics

    def _cross_validate(self, strengths: Sequence[float]) -> Iterator[tuple[LogisticFit, dict[str, float]]]:
        """Yield for each strength a fold's fit, unconverged if any is, and the out-of-fold metrics."""
        data, dataset = self.spec.data, self._cache.dataset
        pooled = self._cache.read(data.train).concatenate(self._cache.read(data.select))
        order = pooled.labels.argsort(stable=True)  # dealing the images out in this order stratifies the folds
        features = LabelledFeatures(pooled.values[order], pooled.labels[order])
        images = np.concatenate([dataset.identify_images(split) for split in (data.train, data.select)])
        folds = torch.tensor(_deal_into_folds(images[order.tolist()].tolist()), device=order.device)
        paths = []
        for fold in range(FOLDS):
            rest = folds != fold
            paths.append(self._solver(features.values[rest], features.labels[rest], dataset.classes, strengths))
        for fits in zip(*paths, strict=True):
            worst = min(fits, key=lambda fit: fit.converged)
            metrics = self._score_fits(fits, features, folds) if all(_is_finite(fit) for fit in fits) else {}
            yield worst, metrics

    def _resume_choice(self, seal: Seal) -> dict[str, object] | None:
        """Return the record in which an interrupted attempt has noted the best strength; None if there is no record.

        This method also tells the observer how many fits need not be repeated.
        """
        choice = seal.read_choice()
        if choice is not None:
            self._resumed_at = len(self.strengths)
        self._observer.resumed(self._resumed_at)
        if choice is not None and choice["candidates"] != list(self._candidates):
            raise SealError(
                "the recorded choice used different regularisation strengths; retire the run to choose again"
            )
        return choice

    @property
    def _candidates(self) -> tuple[str, ...]:
        return tuple(_candidate_name(strength) for strength in self.strengths)

    def _fit(self, strengths: Sequence[float], *splits: str) -> Iterator[LogisticFit]:
        """Yield a fit for each regularisation strength on the images of all `splits`, computed when it is requested."""
        features = reduce(LabelledFeatures.concatenate, [self._cache.read(split) for split in splits])
        yield from self._solver(features.values, features.labels, self._cache.dataset.classes, strengths)

    def _fit_on_all(self, strength: float) -> bool:
        """Fit a classifier on the training and validation images together; return whether its weights are finite."""
        (self._final_fit,) = self._fit([strength], self.spec.data.train, self.spec.data.select)
        self._report_fit(self._final_fit, self.total, {})
        if self._unconverged:
            unfinished = f"{len(self._unconverged)} of {self.total - self._resumed_at} fits"
            self._observer.note(f"{unfinished} did not converge, such as {self._unconverged[0]}")
        return _is_finite(self._final_fit)

    def _score_test_split(self) -> dict[str, float]:
        test = self.spec.data.test
        self._cache.prepare(test)
        broadcast_from_rank0(lambda: self._note_absent(test))
        return broadcast_from_rank0(lambda: self._score_fits([self._final_fit], self._cache.read(test)))

    def _score_fits(
        self, fits: Sequence[LogisticFit], features: LabelledFeatures, folds: Tensor | None = None
    ) -> dict[str, float]:
        """Return the metrics of one classifier on some images; with `folds`, each fit scores the images of its fold."""
        data = self._cache.dataset
        every_row = torch.arange(len(features.labels), device=self._cache.device)
        tally = build_tally(data.facts.record, 1, len(features.labels), data.classes, self._cache.device)
        for fold, fit in enumerate(fits):
            own_rows = every_row if folds is None else every_row[folds == fold]
            for rows in own_rows.split(SCORE_BATCH):
                logits = features.values[rows].to(fit.weight) @ fit.weight.T + fit.bias
                tally.add(rows, logits[None], features.labels[rows])
        (metrics,) = tally.results()
        return metrics

    def _report_fit(self, fit: LogisticFit, done: int, scores: dict[str, float]) -> None:
        """Report the metrics of a finished fit, and the progress, to the observer."""
        if not fit.converged:
            self._unconverged.append(_candidate_name(fit.strength))
        numbers = {"lambda": fit.strength, "iterations": float(fit.iterations), "objective": fit.objective, **scores}
        finite = {f"logistic.{name}": value for name, value in numbers.items() if math.isfinite(value)}
        self._observer.report(done, finite)
        seconds = time.monotonic() - self._started
        self._observer.progress(loop.TrainingProgress(done, self.total, seconds, self._resumed_at))

    def _note_absent(self, split: str) -> None:
        """Tell the observer how many classes have no image in a split, if this affects the metric."""
        labels = self._cache.read(split).labels
        classes = self._cache.dataset.classes
        present = int((labels == PRESENT).any(0).sum()) if labels.ndim > 1 else len(labels.unique())
        if present < classes and self._metric != "top1":
            absent = f"{classes - present} of the {classes} classes"
            self._observer.note(f"{split} has no image of {absent}; {self._metric} averages over the others")


def log_spaced_strengths(limits: RegularisationRange) -> tuple[float, ...]:
    """Return the regularisation strengths from the weakest to the strongest, evenly spaced on a logarithmic scale."""
    return tuple(np.geomspace(limits.low, limits.high, limits.count).tolist())


def _deal_into_folds(images: Sequence[int]) -> list[int]:
    """Give the images to the folds in turn. A copy joins its original, so that no fit is scored on what it has seen."""
    folds = {image: turn % FOLDS for turn, image in enumerate(dict.fromkeys(images))}
    return [folds[image] for image in images]


def _candidate_name(strength: float) -> str:
    return f"lambda={strength:.6g}"


def _is_finite(fit: LogisticFit) -> bool:
    return bool(torch.isfinite(fit.weight).all() and torch.isfinite(fit.bias).all())
