"""Let Ray Tune take its trials from the scheduler, in its order and with the resources that it has chosen."""

from __future__ import annotations

from typing import Any

from ray.tune import PlacementGroupFactory
from ray.tune.schedulers import FIFOScheduler
from ray.tune.search import Searcher

from harness.launch.gpus import Resources
from harness.launch.nodes import node_label_selector
from harness.launch.scheduler import Scheduler

COORDINATOR_BUNDLE = {"memory": 2.0**20}  # a process that only starts the workers of a run reserves no CPU


class PlanSearcher(Searcher):
    """Presents the scheduler as a search algorithm, although all runs are known in advance."""

    def __init__(self, scheduler: Scheduler) -> None:
        super().__init__(metric=None, mode=None)
        self._scheduler = scheduler

    def suggest(self, trial_id: str) -> dict[str, Any] | str | None:
        return self._scheduler.suggest(trial_id)

    def on_trial_complete(self, trial_id: str, result: dict[str, Any] | None = None, error: bool = False) -> None:
        self._scheduler.on_trial_complete(trial_id, result, error)

    def save(self, checkpoint_path: str) -> None:
        """Do nothing, because a new driver reads the state of all runs from their records."""

    def restore(self, checkpoint_path: str) -> None:
        """Do nothing, because `save` stores nothing."""


class InOrderTrialScheduler(FIFOScheduler):
    """Starts trials in the order in which they were suggested.

    When a trial finishes, Tune's own FIFO scheduler gives its process to the oldest trial that has not begun. Tune then
    ends the new process that it was starting for this oldest trial. The same happens with every following trial. A
    large plan would therefore need a new process for every run, and most would be ended while they still import torch.
    """

    def choose_trial_to_run(self, tune_controller: Any) -> None:
        """Return None, so that Tune starts the new trials itself, in the processes of finished trials if possible."""


def trial_resources(config: dict[str, Any], stop_file: str = "") -> PlacementGroupFactory:
    """Return the resources that Tune reserves for a trial, on a node that the driver has not excluded."""
    demand = Resources(**config["demand"])
    bundle = COORDINATOR_BUNDLE if demand.workers > 1 else {"CPU": demand.cpus, "GPU": demand.gpu}
    selector = node_label_selector(stop_file)
    return PlacementGroupFactory([bundle], bundle_label_selector=[selector] if selector else None)
