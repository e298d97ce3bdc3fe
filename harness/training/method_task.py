"""The part of a training task that pretraining shares with the evaluations that train the encoder."""

from collections.abc import Iterator, Sequence
from typing import Any

from torch import Tensor

from harness.methods.base import Outputs
from harness.training.batches import BatchFeed
from harness.training.invariants import FirstUpdatesCheck
from harness.training.state import TrainingState
from harness.training.step import train_step


class MethodTask:
    """Trains the method in `state` on the batches of `feed`; subclasses add the rest of `loop.Task`."""

    def __init__(self, state: TrainingState, feed: BatchFeed[Any]) -> None:
        self.state = state
        self.total = state.total
        self.ranks = state.ranks
        self._feed = feed
        self._first_updates = FirstUpdatesCheck(feed.expected_images, state.ranks, state.method)
        self._last_loss: Tensor | None = None

    def feed(self, first: int) -> Iterator[Any]:
        return self._feed.batches(first, self.total)

    def train_on(self, step: int, microbatches: Sequence[tuple[Any, ...]], images: Tensor) -> Outputs:
        """Run one optimizer step and return its outputs; `images` holds the index of each image in the dataset."""
        self._last_loss, outputs = train_step(self.state, microbatches)
        self._first_updates.record(step, images, self._last_loss)
        return outputs

    def stalled_ms(self) -> float | None:
        return self._feed.stalled_ms()

    def measure_next_gradient(self) -> None:
        self.state.measures_next_gradient = True

    def brief_metrics(self) -> dict[str, float]:
        assert self._last_loss is not None, "metrics are available only after a step"
        self._first_updates.check()
        return self.state.last_update_metrics(self._last_loss)

    def close(self) -> None:
        self._feed.close()
        # the GPU reserves a graph's memory as long as the graph exists, or a gradient that it has computed
        self.state.cuda_graph = None
        self.state.optimizer.zero_grad(set_to_none=True)
