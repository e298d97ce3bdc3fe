"""Classify images by a vote of the training images with the most similar features, without any training.

This is the weighted k-nearest-neighbour classifier of Wu et al. (2018, arXiv 1805.01978). Each of the k most similar
training images votes for its class with the weight exp(s / temperature), where s is the cosine similarity.

`evaluate_knn` is an evaluation of its own, and `build_online_knn` observes an encoder during its pretraining.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from functools import reduce

import torch
from torch import Tensor
from torch.nn import functional as F

from harness.data.storage.prepared_dataset import Dataset
from harness.evaluation.classification import build_tally
from harness.evaluation.feature_cache import Extraction, FeatureCache, LabelledFeatures
from harness.evaluation.knn.spec import KnnSpec
from harness.evaluation.seal import Seal
from harness.evaluation.selection import EvaluationResult, choose_by_main_score
from harness.models.encoder import Encoder
from harness.models.norm import copy_network
from harness.specs.datasets import dataset_facts
from harness.specs.pretraining import PretrainSpec
from harness.training.distributed import Ranks

VOTE_BATCH = 256  # number of images whose neighbours are searched together
# a ResNet-50's multiply-adds per pixel, used to weight voting against feature extraction in the progress report
PIXEL_MULTIPLY_ADDS = 80_000
CHUNK_IMAGES = 1 << 14  # number of training images that are compared at a time, which limits the memory
NEIGHBOURS, TEMPERATURE = 20, 0.07  # for the online kNN monitor during pretraining
MOST_ONLINE_IMAGES = 100_000  # their features must fit on every GPU during pretraining: 0.4 GB for a ResNet-50


@dataclass(frozen=True)
class FeatureBank:
    """The features of all training images, scaled to length 1 (N, D), and the class of each image (N)."""

    features: Tensor
    labels: Tensor
    classes: int

    def votes(self, features: Tensor, neighbours: Sequence[int], temperature: float) -> Tensor:
        """Return the votes for each class, (len(neighbours), B, classes), given the features of other images (B, D).

        A number of neighbours that is larger than the bank means the whole bank.
        """
        similar, labels = self._find_nearest(F.normalize(features), max(neighbours))
        # dividing all weights by the largest changes no decision, and prevents an overflow at low temperatures
        weights = ((similar - similar[:, :1]) / temperature).exp()
        no_votes = weights.new_zeros(len(weights), self.classes)
        return torch.stack([no_votes.scatter_add(1, labels[:, :k], weights[:, :k]) for k in neighbours])

    def _find_nearest(self, features: Tensor, count: int) -> tuple[Tensor, Tensor]:
        """Return the similarities and classes of the most similar training images, the most similar first."""
        similar = features.new_empty(len(features), 0)
        labels = self.labels.new_empty(len(features), 0)
        for part, own in zip(self.features.split(CHUNK_IMAGES), self.labels.split(CHUNK_IMAGES), strict=True):
            similar = torch.cat([similar, features @ part.to(features.dtype).T], dim=1)
            labels = torch.cat([labels, own.expand(len(features), -1)], dim=1)
            similar, places = similar.topk(min(count, similar.shape[1]))
            labels = labels.gather(1, places)
        return similar, labels


class KnnClassifier:
    """Classifies images by their nearest training images in feature space.

    Every process holds the features of all training images, and classifies a part of the other images.
    """

    def __init__(
        self, cache: FeatureCache, temperature: float, ranks: Ranks, splits: Sequence[str] = ("train",)
    ) -> None:
        self._cache = cache
        self._temperature = temperature
        self._ranks = ranks
        train = reduce(LabelledFeatures.concatenate, map(cache.take, splits))
        for chunk in train.values.split(CHUNK_IMAGES):  # in place, because ImageNet's features take gigabytes
            chunk.copy_(F.normalize(chunk.float()))
        self.bank = FeatureBank(train.values, train.labels, cache.dataset.classes)

    def scores(self, split: str, neighbours: Sequence[int]) -> list[dict[str, float]]:
        """Return the metrics on a split for each number of neighbours."""
        cache, plan = self._cache, self._ranks.plan
        scored = cache.take(split)
        images = len(scored.labels)
        tally = build_tally("class", len(neighbours), images, self.bank.classes, cache.device)
        cache.meter.begin_phase(f"neighbours of {split}", images, "votes")
        own_rows = torch.arange(images, device=cache.device)[plan.rank :: plan.world]
        for start in range(0, len(own_rows), VOTE_BATCH):
            rows = own_rows[start : start + VOTE_BATCH]
            votes = self.bank.votes(scored.values[rows].float(), neighbours, self._temperature)
            labels = scored.labels[rows]
            # A class without votes must not fill up the top 5; the tally counts an image with NaN as wrong.
            has_vote = votes[:, torch.arange(len(rows), device=cache.device), labels] > 0
            tally.add(rows, votes.where(has_vote[..., None], torch.nan), labels)
            cache.meter.count_images(plan.world * len(rows))
        tally.gather(self._ranks)
        return tally.results()


def evaluate_knn(spec: KnnSpec, cache: FeatureCache, ranks: Ranks, seal: Seal) -> EvaluationResult:
    """Choose the number of neighbours on the validation split, and test it; broken features raise an error."""
    data = spec.data
    bank_splits = data.train.split("+")  # the cache stores them separately, so that other evaluations can use them too
    images = cache.expect((*bank_splits, *spec.scored_splits))
    cache.meter.expect("votes", images - len(cache.dataset.positions(data.train)), weight=_vote_weight(spec, cache))
    for split in bank_splits:
        cache.prepare(split)
    classifier = KnnClassifier(cache, spec.temperature, ranks, bank_splits)

    def score(split: str, neighbours: Sequence[int]) -> list[dict[str, float]]:
        cache.prepare(split)
        return classifier.scores(split, neighbours)

    tried = {f"neighbours={k}": k for k in spec.neighbours}
    return choose_by_main_score(spec, data, tried, score, seal, ranks)


def _vote_weight(spec: KnnSpec, cache: FeatureCache) -> float:
    """Return roughly how long the search for an image's neighbours takes, as a multiple of computing its features."""
    bank_values = len(cache.dataset.positions(spec.data.train)) * cache.features
    return bank_values / (PIXEL_MULTIPLY_ADDS * spec.data.image_size**2)


def max_online_images(spec: PretrainSpec) -> int:
    """Return the maximum number of images per split for an online kNN measurement.

    Training on an image costs at least six forward passes. Ten measurements, each on 1/200 as many images as the whole
    training, therefore cost less than 1 % of it. Very short runs pay more, so that enough neighbours remain.
    """
    facts = dataset_facts(spec.data.dataset)
    affordable = spec.schedule.epochs * facts.images(spec.data.split) // 200 - facts.images("valid")
    return min(MOST_ONLINE_IMAGES, max(10_000, affordable))


def can_measure_knn(dataset: Dataset) -> bool:
    """Return whether a dataset has class labels and validation images."""
    return dataset.facts.record == "class" and dataset.manifest.counts["valid"] > 0


def build_online_knn(
    spec: PretrainSpec, dataset: Dataset, ranks: Ranks, note: Callable[[str], None]
) -> Callable[[Encoder], dict[str, float]]:
    """Return a function that measures the validation accuracies of an encoder during its pretraining.

    The function works on a copy of the encoder, so the pretraining does not change.
    """
    most = max_online_images(spec)
    dataset = replace(dataset, max_images=min(dataset.max_images or most, most))

    def accuracies(encoder: Encoder) -> dict[str, float]:
        copied = copy_network(encoder).float().eval()
        size = spec.data.image_size
        extraction = Extraction(crop="224/256", style=spec.style, precision=spec.precision)
        cache = FeatureCache(None, copied, dataset, size, ranks, note, extraction)
        classifier = KnnClassifier(cache, TEMPERATURE, ranks)
        return classifier.scores("valid", [NEIGHBOURS])[0]

    return accuracies
