"""The paper's linear evaluation (linear probe): train a linear classifier on frozen features for each learning rate.

All classifiers are trained at the same time. Table 7 also tests this evaluation with the augmentations of pretraining,
with a loss that keeps the logits small, and with both. For logits x and labels y, the loss of Table 7 is

    cross_entropy(tclip(x), y) + beta * average(tclip(x)^2),  where tclip(x) = a * tanh(x / a).

The clipping function tclip does not change the order of the logits, so it cannot change the accuracy, and is left out
when scores are computed.
"""

from collections.abc import Iterator
from dataclasses import replace
from itertools import chain
from typing import Any

import torch
import torch.nn.functional as F
from torch import Tensor, nn

from harness.data.augmentation.random_params import crop_flip_view
from harness.data.storage.prepared_dataset import Dataset
from harness.evaluation.classification import Scorer
from harness.evaluation.feature_cache import FeatureCache
from harness.evaluation.frozen_encoder import prepare_for_inference
from harness.evaluation.linear.feature_feed import FeatureFeed
from harness.evaluation.linear.spec import LinearData, LinearSpec
from harness.evaluation.seal import Seal
from harness.evaluation.selection import EvaluationResult, choose_by_main_score
from harness.evaluation.work_meter import WorkMeter
from harness.models.encoder import Encoder
from harness.models.initialisation import initialise_weights
from harness.specs.optimizers import peak_learning_rate
from harness.specs.views import ViewSpec
from harness.training.batches import ViewFeed
from harness.training.distributed import Ranks, average_gradients
from harness.training.lars import LARS
from harness.training.loop import Diverged
from harness.training.schedules import cosine_decay, total_updates


class LinearProbe:
    """Trains a linear classifier (a "head") for each learning rate; everything else is the same for all heads.

    A probe without augmentations takes the features of its training images from `cache`.
    """

    name = "linear"

    def __init__(
        self,
        spec: LinearSpec,
        encoder: Encoder,
        dataset: Dataset,
        ranks: Ranks,
        meter: WorkMeter | None = None,
        cache: FeatureCache | None = None,
    ) -> None:
        self.spec = spec
        self.device = ranks.device
        self.ranks = ranks
        self._feed = _open_feed(spec, dataset, ranks, cache)
        self.total = total_updates(spec.epochs, self._feed.images, spec.batch_size)
        self.encoder = prepare_for_inference(encoder, self.device, spec.precision)
        if spec.precision == "float64":
            self.encoder.double()
        torch.manual_seed(spec.seed)
        first = nn.Linear(encoder.features, dataset.classes)
        initialise_weights(first)  # initialised like the classifier in the paper's released code
        self.heads = [nn.Linear(encoder.features, dataset.classes).to(self.device) for _ in spec.learning_rates]
        for head in self.heads:  # all heads have the same initial weights, and differ only in their learning rate
            head.load_state_dict(first.state_dict())
        groups = [{"params": list(head.parameters()), "weight_decay": spec.weight_decay} for head in self.heads]
        self.optimizer: torch.optim.Optimizer
        if spec.optimizer == "sgd":
            self.optimizer = torch.optim.SGD(groups, momentum=spec.momentum, nesterov=spec.momentum > 0)
        elif spec.optimizer == "lars":
            self.optimizer = LARS(groups, 0.0, spec.weight_decay, spec.momentum)
        else:
            self.optimizer = torch.optim.Adam(groups, betas=(spec.momentum, 0.999))
        self.norm = nn.BatchNorm1d(encoder.features, eps=1e-6, affine=False) if spec.batch_norm else nn.Identity()
        self.norm.to(self.device)
        self._scorer = Scorer(dataset, spec.data.image_size, ranks, meter, spec.data.style)
        self._last: tuple[int, Tensor] | None = None  # the index of the last step, and the loss of each head

    def feed(self, first: int) -> Iterator[tuple[Tensor, Tensor]]:
        """Yield features and labels; if several evaluations train together, the features are computed only once."""
        for batch in self._feed.batches(first, self.total):
            ((inputs,),) = batch.microbatches
            features = self._encode(inputs) if self.spec.augment else inputs.to(self.heads[0].weight.dtype)
            yield features, batch.labels

    def _encode(self, view: Tensor) -> Tensor:
        """Return the features of images in the dtype of the heads, whatever the precision of the encoder."""
        if self.spec.precision == "float64":  # validation and test images arrive in float32
            view = view.double()
        features: Tensor = self.encoder(view)
        return features.to(self.heads[0].weight.dtype)

    @staticmethod
    def _compute_logits(features: Tensor, heads: list[nn.Linear]) -> Tensor:
        """Return the logits of all heads, (heads, B, classes), which a single matrix product computes."""
        weight = torch.cat([head.weight for head in heads])
        bias = torch.cat([head.bias for head in heads])
        return F.linear(features, weight, bias).view(len(features), len(heads), -1).transpose(0, 1)

    def update(self, step: int, batch: tuple[Tensor, Tensor]) -> None:
        features, labels = batch
        if self.spec.batch_norm:  # with the statistics of the whole batch, on any number of processes
            normalised = self.norm(self.ranks.gather_all(features))
            features = normalised.split(len(features))[self.ranks.plan.rank]
        self.optimizer.zero_grad(set_to_none=True)
        losses = classification_losses(self._compute_logits(features, self.heads), labels, self.spec)
        losses.sum().backward()  # the gradient of each head depends only on its own loss
        average_gradients(chain.from_iterable(head.parameters() for head in self.heads), self.ranks.world_group)
        for group, base in zip(self.optimizer.param_groups, self.spec.learning_rates, strict=True):
            group["lr"] = self._learning_rate(step, base)
        self.optimizer.step()
        self._last = step, losses.detach()

    def _learning_rate(self, step: int, base: float) -> float:
        if self.spec.optimizer == "adam":
            return base
        return cosine_decay(step, self.total, peak_learning_rate(base, self.spec.batch_size))

    def stalled_ms(self) -> float | None:
        return self._feed.stalled_ms()

    def measure_next_gradient(self) -> None:
        """Do nothing: each head has a separate gradient, so there is no single norm to report."""

    def brief_metrics(self) -> dict[str, float]:
        return self.last_metrics()

    def last_metrics(self) -> dict[str, float]:
        """Return the lowest loss of all heads; raise Diverged if no head has a finite loss."""
        assert self._last is not None, "metrics are available only after a step"
        step, own_losses = self._last
        losses = self.ranks.average(own_losses)
        finite = losses[torch.isfinite(losses)]
        if len(finite) == 0:
            raise Diverged(step + 1, {})
        return {"loss": float(finite.min())}

    def state_dict(self) -> dict[str, Any]:
        heads = [head.state_dict() for head in self.heads]
        return {"heads": heads, "optimizer": self.optimizer.state_dict(), **self.norm.state_dict()}

    def load_state_dict(self, state: dict[str, Any]) -> None:
        for head, saved in zip(self.heads, state["heads"], strict=True):
            head.load_state_dict(saved)
        self.optimizer.load_state_dict(state["optimizer"])
        self.norm.load_state_dict({name: state[name] for name in self.norm.state_dict()})

    def score(self, seal: Seal) -> EvaluationResult:
        """Choose the best head by its score on the validation split, record the choice, and then test this head."""
        self.norm.eval()
        names = [f"learning_rate={rate}" for rate in self.spec.learning_rates]
        tried = dict(zip(names, self.heads, strict=True))
        return choose_by_main_score(self.spec, self.spec.data, tried, self._score_heads, seal, self.ranks)

    def _score_heads(self, split: str, heads: list[nn.Linear]) -> list[dict[str, float]]:
        """Return the metrics of each head on a split."""

        def logits(view: Tensor) -> Tensor:
            return self._compute_logits(self.norm(self._encode(view)), heads)

        return self._scorer.scores(split, len(heads), logits, crop=self.spec.crop)

    def close(self) -> None:
        self._feed.close()


def _open_feed(spec: LinearSpec, dataset: Dataset, ranks: Ranks, cache: FeatureCache | None) -> ViewFeed | FeatureFeed:
    if spec.augment:
        return ViewFeed(spec, (training_view(spec.data),), dataset, ranks)
    assert cache is not None, "a probe without augmentations trains on cached features"
    return FeatureFeed(cache, spec.data.train, spec.seed, ranks)


def training_view(data: LinearData) -> ViewSpec:
    """Return how training images are augmented: by crop and flip, and by other operations of `data.view` if given."""
    if data.view is None:
        return crop_flip_view(data.crop_scale, data.flip_prob)
    return replace(data.view, crop_scale=data.crop_scale, flip_prob=data.flip_prob)


def classification_losses(logits: Tensor, labels: Tensor, spec: LinearSpec) -> Tensor:
    """Return the loss of every head, given logits of shape (heads, B, classes) and labels of shape (B)."""
    if spec.logit_clip is not None:
        logits = spec.logit_clip * torch.tanh(logits / spec.logit_clip)
    each = F.cross_entropy(logits.flatten(0, 1), labels.repeat(len(logits)), reduction="none")
    losses = each.view(len(logits), -1).mean(1)
    if spec.logit_penalty:
        losses = losses + spec.logit_penalty * logits.square().mean((1, 2))
    return losses
