"""Compare whole evaluations on classes with plain loops: linear probe, fine-tuning, logistic regression and kNN."""

import copy
from collections.abc import Iterator
from typing import Any

import numpy as np
import pytest
import torch
from sklearn.linear_model import LogisticRegression
from sklearn.metrics import log_loss
from sklearn.neighbors import KNeighborsClassifier
from torch import Tensor, nn
from torch.nn import functional as F

from harness.data.storage.prepared_dataset import Dataset
from harness.evaluation.finetune.spec import FinetuneSpec
from harness.evaluation.linear.spec import LinearSpec
from harness.models.initialisation import initialise_weights
from harness.models.norm import BatchNorm, update_running_stats
from harness.models.resnet import ResNet
from harness.specs.choice import NETWORK_FILE
from harness.specs.kinds import parse_spec
from harness.specs.views import ViewSpec
from tests.wiring.plain_parts import (
    Example,
    PlainOptimizer,
    augment_images,
    crop_centres,
    cut_batches,
    describe_crop_and_flip,
    follow_cosine,
    measure_accuracy,
    read_split,
    stack_labels,
)
from tests.wiring.small_runs import FLOWERS, SECOND_VIEW, SmallRuns, assert_same_weights, describe_data

# The probes of the paper, of its Table 7, of SimSiam and of RAFT; the best learning rate is never the first.
PROBES: dict[str, dict[str, Any]] = {
    "crop and flip": {"optimizer": "sgd", "learning_rates": [0.02, 4.0, 0.7]},
    "all augmentations": {"optimizer": "sgd", "learning_rates": [0.02, 4.0, 0.7], "view": SECOND_VIEW},
    "lars": {"optimizer": "lars", "learning_rates": [5000.0, 4.0]},
    "adam": {"optimizer": "adam", "learning_rates": [0.0002, 0.06]},
    "scored on whole images": {"optimizer": "sgd", "learning_rates": [0.02, 4.0, 0.7], "crop": "largest"},
    "cached centres": {"optimizer": "sgd", "learning_rates": [0.02, 4.0, 0.7], "augment": False},
    "all labels": {"optimizer": "adam", "learning_rates": [0.06], "train": "train+valid"},
    "all labels, cached": {"optimizer": "sgd", "learning_rates": [0.7], "train": "train+valid", "augment": False},
    "cached whole images": {"optimizer": "adam", "learning_rates": [0.0002, 0.06], "augment": False, "crop": "largest"},
}


@pytest.fixture(scope="module")
def small(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SmallRuns]:
    with pytest.MonkeyPatch.context() as patch:
        yield SmallRuns(tmp_path_factory.mktemp("small"), patch)


@pytest.fixture(scope="module")
def flowers(small: SmallRuns) -> Dataset:
    return small.prepare_flowers()


@pytest.fixture(scope="module")
def pretrained_once(small: SmallRuns, flowers: Dataset) -> tuple[str, ResNet]:
    return small.pretrain_encoder()


@pytest.fixture
def pretrained(pretrained_once: tuple[str, ResNet]) -> tuple[str, ResNet]:
    return copy.deepcopy(pretrained_once)


def describe_probe(subject: str, view: Any = None, train: str = "train", **settings: Any) -> dict[str, Any]:
    data = describe_data(FLOWERS, train=train, image_size=26, crop_scale=[0.55, 0.95], flip_prob=0.4, view=view)
    return {
        "kind": "linear",
        "evaluation": "linear_places365",
        "evaluation_version": 1,
        "subject": subject,
        "data": data,
        **settings,
        "momentum": 0.75,
        "weight_decay": 0.015,
        "logit_clip": 2.5,
        "logit_penalty": 0.035,
        "epochs": 2,
        "batch_size": 11,
        "seed": 7,
    }


def describe_finetuning(subject: str) -> dict[str, Any]:
    return {
        "kind": "finetune",
        "evaluation_version": 1,
        "subject": subject,
        "data": describe_data(FLOWERS, image_size=18, crop_scale=[0.45, 0.85], flip_prob=0.6),
        "learning_rate": 1.3,
        "epochs": 2,
        "batch_size": 5,
        "momentum": 0.65,
        "weight_decay": 0.025,
        "statistics_steps": 0.3,
        "seed": 11,
        "precision": "float64",
    }


def describe_knn(subject: str) -> dict[str, Any]:
    return {
        "kind": "knn",
        "evaluation": "knn_imagenet",
        "evaluation_version": 1,
        "subject": subject,
        "data": describe_data(FLOWERS, image_size=30),
        "neighbours": [19, 2, 4, 9],
        "temperature": 0.6,
        "crop": "largest",
        "precision": "float32",
    }


@pytest.mark.parametrize("probe", PROBES)
def test_a_linear_probe_equals_a_plain_loop(
    probe: str, small: SmallRuns, flowers: Dataset, pretrained: tuple[str, ResNet]
) -> None:
    key, encoder = pretrained
    settings = describe_probe(key, **PROBES[probe])
    spec = parse_spec(settings, LinearSpec)
    record = small.execute(settings)

    encoder.double().eval().requires_grad_(False)
    view = describe_crop_and_flip(spec.data.crop_scale, spec.data.flip_prob)
    if spec.data.view is not None:
        view = ViewSpec(**SECOND_VIEW | {"crop_scale": spec.data.crop_scale, "flip_prob": spec.data.flip_prob})
    fraction = {"224/256": 224 / 256, "largest": 1.0}[spec.crop]
    train = read_split(flowers, spec.data.train)
    batches = []
    for batch in cut_batches(
        train, seed=spec.seed, size=spec.batch_size, updates=spec.epochs * len(train) // spec.batch_size
    ):
        if spec.augment:
            images = augment_images(batch, view, seed=spec.seed, view_number=0, size=spec.data.image_size)
        else:
            images = crop_centres([example for _, example in batch], fraction=fraction, size=spec.data.image_size)
        batches.append((encoder(images), stack_labels(example for _, example in batch)))

    valid = read_split(flowers, "valid")
    valid_features = encoder(crop_centres(valid, fraction=fraction, size=spec.data.image_size))
    heads = []
    curves = []
    scores = []
    for rate in spec.learning_rates:
        head = build_head(encoder, flowers, spec.seed)
        curves.append(train_head(spec, head, rate, batches))
        scores.append(measure_accuracy(head(valid_features), valid))
        heads.append(head)
    test = read_split(flowers, "test")
    logits = heads[np.argmax(scores)](encoder(crop_centres(test, fraction=fraction, size=spec.data.image_size)))

    # the run computes in float32, and logs the lowest loss of its heads
    assert small.read_curve(record, "linear.loss") == pytest.approx(np.min(curves, axis=0), rel=1e-5)
    if spec.data.train == "train":
        assert record.selection["scores"] == pytest.approx(scores)
        assert np.argmax(scores) > 0
    else:
        assert record.validation_score == {}
    assert record.results["linear_places365.top1"] == pytest.approx(measure_accuracy(logits, test))
    assert record.results["linear_places365.top5"] == pytest.approx(measure_accuracy(logits, test, guesses=5))


def build_head(encoder: ResNet, dataset: Dataset, seed: int) -> nn.Linear:
    torch.manual_seed(seed)
    head = nn.Linear(encoder.features, dataset.classes)
    initialise_weights(head)
    return head.double()


def train_head(spec: LinearSpec, head: nn.Linear, base: float, batches: list[tuple[Tensor, Tensor]]) -> list[float]:
    """Train a classifier on batches of features and labels, and return the loss of each update."""
    optimizer = PlainOptimizer(spec.optimizer, spec.momentum)
    losses = []
    for step, (features, labels) in enumerate(batches):
        logits = spec.logit_clip * torch.tanh(head(features) / spec.logit_clip)
        loss = F.cross_entropy(logits, labels) + spec.logit_penalty * logits.square().mean()
        loss.backward()
        losses.append(loss.item())
        rate = base
        if spec.optimizer != "adam":
            rate *= spec.batch_size / 256 * follow_cosine(step, len(batches))
        for weight in head.parameters():
            optimizer.move_weight(weight, step, rate, spec.weight_decay, trust=0.001)
    return losses


def test_a_fine_tuning_and_its_test_equal_a_plain_loop(
    small: SmallRuns, flowers: Dataset, pretrained: tuple[str, ResNet]
) -> None:
    key, encoder = pretrained
    settings = describe_finetuning(key)
    spec = parse_spec(settings, FinetuneSpec)
    record = small.execute(settings)
    network, losses = finetune_plainly(spec, encoder, flowers, "train")

    assert small.read_curve(record, "finetune.loss") == pytest.approx(losses, rel=1e-8)
    assert_same_weights(small.read_weights(record, NETWORK_FILE), network)
    # the flowers are scored by the mean accuracy per class, and all classes have equally many images
    valid_score = score_network(network, read_split(flowers, "valid"), spec.data.image_size)
    assert record.results == pytest.approx({"finetune.valid.mean_per_class": valid_score})

    choice = {
        "kind": "choice",
        "evaluation": "transfer_finetune",
        "evaluation_version": 1,
        "subject": key,
        "data": settings["data"],
        "candidates": [record.key],
    }
    test = read_split(flowers, "test")
    tested = small.execute(choice)
    test_score = score_network(network, test, spec.data.image_size)
    assert tested.results["transfer_finetune.mean_per_class"] == pytest.approx(test_score)

    retrained = small.execute(choice | {"retrain": "train+valid"})
    network, losses = finetune_plainly(spec, encoder, flowers, "train+valid")
    assert small.read_curve(retrained, "finetune.loss") == pytest.approx(losses, rel=1e-8)
    test_score = score_network(network, test, spec.data.image_size)
    assert retrained.results["transfer_finetune.mean_per_class"] == pytest.approx(test_score)


def finetune_plainly(
    spec: FinetuneSpec, encoder: ResNet, dataset: Dataset, split: str
) -> tuple[nn.Module, list[float]]:
    """Return a trained copy of the encoder with its classifier, and the loss of each update."""
    examples = read_split(dataset, split)
    updates = spec.epochs * len(examples) // spec.batch_size
    network = nn.Sequential()
    network.add_module("encoder", copy.deepcopy(encoder).double())
    network.add_module("classifier", build_head(encoder, dataset, spec.seed))
    for layer in network.modules():
        if isinstance(layer, BatchNorm):
            layer.momentum = 1 - max(1 - spec.statistics_steps / (len(examples) / spec.batch_size), 0.9)
    view = describe_crop_and_flip(spec.data.crop_scale, spec.data.flip_prob)
    optimizer = PlainOptimizer("sgd", spec.momentum)

    losses = []
    for step, batch in enumerate(cut_batches(examples, seed=spec.seed, size=spec.batch_size, updates=updates)):
        images = augment_images(batch, view, seed=spec.seed, view_number=0, size=spec.data.image_size)
        loss = F.cross_entropy(network(images), stack_labels(example for _, example in batch))
        loss.backward()
        losses.append(loss.item())
        rate = spec.learning_rate * spec.batch_size / 256 * follow_cosine(step, updates)
        optimizer.move_network(network, step, rate, spec.weight_decay)
        update_running_stats([network])
    return network.eval(), losses


def score_network(network: nn.Module, examples: list[Example], size: int) -> float:
    return measure_accuracy(network(crop_centres(examples, fraction=224 / 256, size=size)), examples)


@torch.no_grad()
def compute_features(encoder: ResNet, dataset: Dataset, split: str, fraction: float, size: int) -> tuple[Any, Any]:
    """Return the features and the labels of a split, for scikit-learn."""
    examples = read_split(dataset, split)
    features = encoder.double().eval()(crop_centres(examples, fraction=fraction, size=size))
    return features.numpy(), stack_labels(examples).numpy()


@pytest.mark.parametrize(("crop", "fraction"), [("largest", 1.0), ("224/256", 224 / 256)])
def test_nearest_neighbours_equal_scikit_learns(
    crop: str, fraction: float, small: SmallRuns, flowers: Dataset, pretrained: tuple[str, ResNet]
) -> None:
    key, encoder = pretrained
    settings = describe_knn(key) | {"crop": crop}
    record = small.execute(settings)

    def weigh_votes(distances: np.ndarray) -> np.ndarray:
        return np.exp((1 - distances) / settings["temperature"])

    size = settings["data"]["image_size"]
    train = compute_features(encoder, flowers, "train", fraction, size)
    valid = compute_features(encoder, flowers, "valid", fraction, size)
    test = compute_features(encoder, flowers, "test", fraction, size)
    classifiers = []
    scores = []
    for neighbours in settings["neighbours"]:
        classifier = KNeighborsClassifier(neighbours, weights=weigh_votes, metric="cosine").fit(*train)
        classifiers.append(classifier)
        scores.append(100 * classifier.score(*valid))

    assert record.selection["scores"] == pytest.approx(scores)
    assert len(set(scores)) > 1
    assert record.results["knn_imagenet.top1"] == pytest.approx(100 * classifiers[np.argmax(scores)].score(*test))


def test_a_logistic_regression_equals_scikit_learns(
    small: SmallRuns, flowers: Dataset, pretrained: tuple[str, ResNet]
) -> None:
    key, encoder = pretrained
    settings = {
        "kind": "logistic",
        "evaluation": "transfer",
        "evaluation_version": 1,
        "subject": key,
        "data": describe_data(FLOWERS, image_size=28),
        "strengths": {"count": 3, "low": 0.02, "high": 8.0},
        "cross_validate_below": 49,  # training and validation images are just too many
    }
    record = small.execute(settings)

    train = compute_features(encoder, flowers, "train", fraction=1.0, size=28)
    valid = compute_features(encoder, flowers, "valid", fraction=1.0, size=28)
    test = compute_features(encoder, flowers, "test", fraction=1.0, size=28)
    strengths = [0.02, 0.4, 8.0]
    scores = []
    objectives = []
    for strength in strengths:
        classifier, objective = fit_classifier(*train, strength)
        scores.append(100 * classifier.score(*valid))
        objectives.append(objective)
    both = compute_features(encoder, flowers, "train+valid", fraction=1.0, size=28)
    classifier, last_objective = fit_classifier(*both, strengths[np.argmax(scores)])

    # the run begins with the strongest regularisation
    logged = small.read_curve(record, "logistic.objective")
    assert logged == pytest.approx([*reversed(objectives), last_objective], rel=1e-5)
    assert record.selection["scores"] == pytest.approx(scores)
    assert record.results["transfer.mean_per_class"] == pytest.approx(100 * classifier.score(*test))


def fit_classifier(features: np.ndarray, labels: np.ndarray, strength: float) -> tuple[LogisticRegression, float]:
    """Return the classifier that minimises the sum of the losses plus strength / 2 |W|^2, and this minimum."""
    classifier = LogisticRegression(alpha=strength, solver="newton-cg", tol=1e-8).fit(features, labels)
    losses = log_loss(labels, classifier.predict_proba(features), normalize=False)
    return classifier, losses + strength / 2 * np.square(classifier.coef_).sum()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("kind", "precision"),
    [("linear", "bfloat16"), ("linear", "float64"), ("finetune", "bfloat16"), ("knn", "bfloat16")],
)
def test_the_encoder_computes_in_the_precision_of_its_evaluation(
    kind: str, precision: str, small: SmallRuns, pretrained: tuple[str, ResNet]
) -> None:
    key, _ = pretrained
    evaluations = {
        "linear": describe_probe(key, optimizer="sgd", learning_rates=[0.7]),
        "finetune": describe_finetuning(key),
        "knn": describe_knn(key),
    }
    dtypes = set()

    def note_dtype(layer: nn.Module, _inputs: Any, output: Tensor) -> None:
        if isinstance(layer, nn.Conv2d) and layer.training == (kind == "finetune"):
            dtypes.add(output.dtype)

    with nn.modules.module.register_module_forward_hook(note_dtype):
        small.execute(evaluations[kind] | {"precision": precision})
    assert dtypes == {getattr(torch, precision)}
