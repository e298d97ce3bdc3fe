"""Measure the k-nearest-neighbour accuracy of an encoder during its pretraining."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace

from harness.data.storage.prepared_dataset import Dataset
from harness.evaluation.feature_cache import Extraction, FeatureCache
from harness.evaluation.knn import KnnClassifier
from harness.models.encoder import Encoder
from harness.models.norm import copy_network
from harness.specs.datasets import DATASETS
from harness.specs.pretraining import PretrainSpec
from harness.training.distributed import Ranks

NEIGHBOURS, TEMPERATURE = 20, 0.07  # of the classifier that observes a pretraining


def max_online_images(spec: PretrainSpec) -> int:
    """Return how many images of a split a measurement during a pretraining uses at most.

    Training on an image costs at least six forward passes. Ten measurements, each on 1/200 as many images as the whole
    training, therefore cost less than 1 % of it. Very short trainings pay more, so that enough neighbours remain.
    """
    facts = DATASETS[spec.data.dataset]
    return max(10_000, spec.schedule.epochs * facts.images(spec.data.split) // 200 - facts.images("valid"))


def can_measure_knn(dataset: Dataset) -> bool:
    """Return whether a dataset has class labels and validation images."""
    return dataset.facts.record == "class" and dataset.manifest.counts["valid"] > 0


def build_online_knn(
    spec: PretrainSpec, dataset: Dataset, ranks: Ranks, note: Callable[[str], None]
) -> Callable[[Encoder], dict[str, float]] | None:
    """Return a function that measures the validation accuracies of an encoder during its pretraining.

    The function works on a copy of the encoder, so the pretraining does not change. If the dataset has no class labels
    or no validation images, call `note` with a message, and return None.
    """
    if not can_measure_knn(dataset):
        note(f"no kNN accuracy is reported, because {spec.data.dataset} lacks class labels or validation images")
        return None
    most = max_online_images(spec)
    dataset = replace(dataset, rehearsal_images=min(dataset.rehearsal_images or most, most))

    def accuracies(encoder: Encoder) -> dict[str, float]:
        copied, size = copy_network(encoder).float().eval(), spec.data.image_size
        extraction = Extraction(crop="224/256", precision=spec.precision)
        store = FeatureCache(None, copied, dataset, size, ranks, note, extraction)
        classifier = KnnClassifier(store, TEMPERATURE, ranks)
        return classifier.scores("valid", [NEIGHBOURS])[0]

    return accuracies
