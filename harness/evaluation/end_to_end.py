"""Train an encoder together with new layers: what fine-tuning, segmentation, detection and depth share."""

from abc import ABC, abstractmethod
from collections.abc import Iterator
from typing import Any

import numpy as np
from torch import nn

from harness.data.loading.dense import DenseLoader, Transform
from harness.data.storage.prepared_dataset import Dataset
from harness.evaluation.work_meter import WorkMeter
from harness.methods.base import Method, Outputs
from harness.specs.base import EndToEndSpec
from harness.specs.optimizers import OptimizerSpec
from harness.training.batches import BatchFeed
from harness.training.distributed import Ranks
from harness.training.method_task import MethodTask
from harness.training.precision import run_precision
from harness.training.state import TrainingState

SCORE_BATCH = 16  # images with masks, boxes or depths


class FinetuneTask[N: nn.Module](MethodTask, ABC):
    """Trains `network` with SGD; `method` holds this network and defines its loss."""

    def __init__(
        self, spec: EndToEndSpec, feed: BatchFeed[Any], network: N, method: Method, total: int, ranks: Ranks
    ) -> None:
        self.network = network
        sgd = OptimizerSpec(
            name="sgd",
            base_lr=spec.learning_rate,
            weight_decay=spec.weight_decay,
            momentum=spec.momentum,
            trust_coefficient=None,
        )
        state = TrainingState(method, sgd, self.learning_rate, total, run_precision(spec), ranks)
        super().__init__(state, feed)

    @abstractmethod
    def learning_rate(self, step: int) -> float:
        """Return the learning rate of a step, counted from 0."""

    def output_metrics(self, outputs: Outputs) -> dict[str, float]:
        """Return the metrics that follow from the method's outputs in a step."""
        return {}

    def last_metrics(self) -> dict[str, float]:
        metrics = self.brief_metrics()
        if "loss" not in metrics:  # the outputs have overflowed in float16
            return metrics
        return metrics | self.output_metrics(self.state.method.outputs)

    def state_dict(self) -> dict[str, Any]:
        return self.state.state_dict()

    def load_state_dict(self, state: dict[str, Any]) -> None:
        self.state.load_state_dict(state)


class NetworkMethod[N: nn.Module](Method):
    """Trains one network; a subclass defines the loss."""

    def __init__(self, network: N) -> None:
        super().__init__()
        self.network = network


class DenseTask[N: nn.Module](FinetuneTask[N]):
    """Trains a network on masks, boxes or depths."""

    def __init__(
        self,
        spec: EndToEndSpec,
        feed: BatchFeed[Any],
        method: NetworkMethod[N],
        dataset: Dataset,
        ranks: Ranks,
        meter: WorkMeter | None,
    ) -> None:
        self.dataset = dataset
        self._meter = meter or WorkMeter()
        method.network.to(ranks.device).train()
        super().__init__(spec, feed, method.network, method, int(spec.updates), ranks)

    def scored_batches[ExampleT](self, split: str, transform: Transform[ExampleT]) -> Iterator[list[ExampleT]]:
        """Yield this process's images of a split, of which it has every n-th; the network is in eval mode meanwhile."""
        plan = self.ranks.plan
        loader = DenseLoader(self.dataset, split, self.ranks.threads)
        self._meter.begin_phase(f"scores on {split}", len(loader))
        self.network.eval()
        try:
            for batch in loader.batches(np.arange(plan.rank, len(loader), plan.world), SCORE_BATCH, transform):
                yield batch
                self._meter.count_images(plan.world * len(batch))
        finally:
            loader.close()
            self.network.train()
