"""Train and test a network for depth estimation, which consists of an encoder and up-projection blocks.

The errors are computed over all pixels of a split, as Laina et al. (2016) do for NYU Depth v2.
"""

from collections.abc import Callable

import torch
from torch import Tensor

from harness.core.errors import DataError
from harness.data.storage.prepared_dataset import Dataset
from harness.evaluation.depth.frames import DepthBatch, DepthTestTransform, DepthTrainTransform
from harness.evaluation.depth.network import UP_PROJECTION_FILTERS, DepthNetwork
from harness.evaluation.depth.spec import DepthSpec
from harness.evaluation.end_to_end import DenseTask, NetworkMethod
from harness.evaluation.seal import Seal
from harness.evaluation.selection import EvaluationResult, score_only_candidate
from harness.evaluation.work_meter import WorkMeter
from harness.methods.base import Outputs
from harness.models.resnet import ResNet
from harness.training.batches import DenseFeed
from harness.training.distributed import Ranks
from harness.training.schedules import warmup_and_decay

RESNET50_FEATURES = 2048  # the paper's numbers of filters, UP_PROJECTION_FILTERS, are for this encoder

HUBER_THRESHOLD_FRACTION = 0.2  # errors above this fraction of the largest error in the batch are squared

THRESHOLDS = {"pct_1.25": 1, "pct_1.25_2": 2, "pct_1.25_3": 3}  # the power of 1.25 for each metric


class DepthRegression(NetworkMethod[DepthNetwork]):
    """Trains a network to predict the depth of every pixel."""

    def loss(self, images: Tensor, depths: Tensor) -> tuple[Tensor, Outputs]:
        return reverse_huber_loss(self.network(images), depths, gather=self.gather), {}


class DepthTraining(DenseTask[DepthNetwork]):
    """Trains a depth network, and tests it once after the last step.

    Batch norm uses the statistics of the whole batch in training, and the running statistics in the test.
    """

    name = "depth"

    def __init__(
        self, spec: DepthSpec, encoder: ResNet, dataset: Dataset, ranks: Ranks, meter: WorkMeter | None = None
    ) -> None:
        self.spec = spec
        transform = DepthTrainTransform(
            spec.frame,
            spec.crop,
            spec.flip_prob,
            spec.grayscale_prob,
            spec.brightness,
            spec.saturation,
            spec.hue,
            spec.seed,
        )
        feed = DenseFeed(dataset, spec.data.train, spec.seed, transform, DepthBatch.stack, ranks)
        torch.manual_seed(spec.seed)
        network = DepthNetwork(encoder, decoder_filters(encoder))
        super().__init__(spec, feed, DepthRegression(network), dataset, ranks, meter)

    def learning_rate(self, step: int) -> float:
        spec = self.spec
        warmup_steps = round(spec.warmup_fraction * spec.steps)
        return warmup_and_decay(step, spec.steps, warmup_steps, spec.learning_rate, spec.decay)

    def update(self, step: int, batch: DepthBatch) -> None:
        self.train_on(step, [(self._normalise_images(batch), batch.depths)], batch.numbers)

    def score(self, seal: Seal) -> EvaluationResult:
        """Open the test split, and return the scores of the network after the last step."""
        return score_only_candidate(self.spec, self._score_test_split, seal, self.ranks)

    def _normalise_images(self, batch: DepthBatch) -> Tensor:
        """Return the images of a batch, normalised for the network."""
        return batch.normalized_images(self.dataset.mean, self.dataset.std, self.network.prediction.weight.dtype)

    @torch.no_grad()
    def _score_test_split(self) -> dict[str, float]:
        """Return the errors on the centre crop of each test image; the crop has the same size as in training.

        Each process works on a part of the images.
        """
        device = self.ranks.device
        tally = DepthTally(device)
        for frames in self.scored_batches(self.spec.data.test, DepthTestTransform(self.spec.frame, self.spec.crop)):
            batch = DepthBatch.stack(frames, device)
            tally.add(self.network(self._normalise_images(batch)), batch.depths)
        tally.gather(self.ranks)
        return tally.results()


def decoder_filters(encoder: ResNet) -> tuple[int, ...]:
    """Return the number of filters in each up-projection, which is proportional to the encoder's number of features."""
    return tuple(max(1, number * encoder.features // RESNET50_FEATURES) for number in UP_PROJECTION_FILTERS)


def reverse_huber_loss(predicted: Tensor, depth: Tensor, *, gather: Callable[[Tensor], Tensor]) -> Tensor:
    """Return the reverse Huber loss of the depth errors x = predicted - depth, which is 1/P sum_p b(x_p).

    b(x) = |x| if |x| <= c, else (x^2 + c^2) / (2 c), with c = 0.2 max |x|, which is treated as a constant in the
    gradient. Only pixels whose depth was measured (finite and positive) count. The sum contains the pixels of this
    process, but the maximum is computed over the pixels of all processes. P is the mean number of pixels per process,
    so the losses of the processes must be averaged. `gather` concatenates a tensor over the processes.
    """
    measured = torch.isfinite(depth) & (depth > 0)
    x = (predicted - depth.where(measured, predicted.detach())).where(measured, 0).abs()
    c = HUBER_THRESHOLD_FRACTION * gather(x.detach().max()[None]).max()
    # a positive c avoids 0 / 0 if all errors are 0; the loss and its gradient are then 0
    c = c.clamp_min(torch.finfo(x.dtype).tiny)
    loss = torch.where(x <= c, x, (x.square() + c.square()) / (2 * c)).sum()
    pixels = gather(measured.sum()[None].to(x.dtype)).mean()
    return loss / pixels.clamp_min(1)


class DepthTally:
    """Collects depth errors over all pixels whose depth was measured (finite and positive); all pixels count equally.

    A predicted depth that is not positive counts as wrong at every threshold. If the prediction is NaN, its error is
    infinite.
    """

    def __init__(self, device: torch.device) -> None:
        self._sums = torch.zeros(len(THRESHOLDS) + 3, dtype=torch.float64, device=device)

    def add(self, predicted: Tensor, depth: Tensor) -> None:
        """Add predicted and true depths in metres, two tensors of the same shape."""
        measured = torch.isfinite(depth) & (depth > 0)
        truth = depth[measured].double()
        estimate = predicted[measured].double().nan_to_num(torch.inf, torch.inf, -torch.inf)
        ratio = torch.maximum(truth / estimate, estimate / truth).where(estimate > 0, torch.inf)
        error = (estimate - truth).abs()
        parts = [(ratio < 1.25**n).double() for n in THRESHOLDS.values()]
        parts += [error.square(), error / truth, torch.ones_like(truth)]
        self._sums += torch.stack([part.sum() for part in parts])

    def gather(self, ranks: Ranks) -> None:
        """Add up the errors of all processes."""
        self._sums = ranks.sum_counts(self._sums)

    def results(self) -> dict[str, float]:
        """Map the short name of each depth metric to its value.

        pct_1.25, pct_1.25_2 and pct_1.25_3 are the percentages of pixels with max(truth / prediction, prediction /
        truth) below 1.25, 1.25^2 and 1.25^3. rms is the root mean square error in metres, rel the mean of the error
        divided by the truth.
        """
        *shares, squares, relative, pixels = self._sums.tolist()
        if not pixels:
            raise DataError("no pixel has a depth, so there is no error to average")
        within = {name: 100 * share / pixels for name, share in zip(THRESHOLDS, shares, strict=True)}
        return within | {"rms": (squares / pixels) ** 0.5, "rel": relative / pixels}
