"""Execute the short runs of a rehearsal differently from full ones, and predict how long they take."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace

from harness.execution.context import RunContext
from harness.launch.gpus import ClusterGpus, Resources, predict_resources
from harness.launch.plan import Plan, PlannedRun
from harness.launch.site import Site
from harness.specs.base import SMOKE_TEST_STEPS
from harness.specs.pretraining import SMOKE_TEST_EPOCHS

# The least and the most minutes in which a run on GPUs starts its processes and compiles. Predicted, not measured.
START_MINUTES = (2, 4)
RANK_TIMEOUT_S = 300.0  # for a process that does not answer; full runs wait longer


@dataclass(frozen=True)
class FullRuns:
    """The full runs that a rehearsal tries in short versions."""

    plan: Plan
    full_run_keys: Mapping[str, str]  # by the key of the short run

    def choose_resources(self, site: Site, gpus: ClusterGpus) -> dict[str, Resources]:
        """Return for each short run the resources of its full run; of a finished one, those that it would have had."""
        plan = self.plan.without_rescoring()
        unstarted = tuple(replace(run, status="missing") for run in plan.runs)
        of_full_runs = predict_resources(replace(plan, runs=unstarted), site, gpus)
        of_full_runs |= predict_resources(plan, site, gpus)
        return {short: of_full_runs[full] for short, full in self.full_run_keys.items() if full in of_full_runs}


def adapt_context(context: RunContext, runs: Sequence[PlannedRun]) -> RunContext:
    """Return the settings with which the short runs are executed."""
    return replace(
        context,
        smoke_test=True,
        smoke_test_starts=assign_images(runs),
        snapshot_epochs={},
        silent_rank_s=RANK_TIMEOUT_S,
        checkpoint_seconds=0.0,
    )


def assign_images(runs: Sequence[PlannedRun]) -> dict[str, int]:
    """Return for each training, by its key, how many images of its dataset the trainings before it take.

    A training skips these images, because they may be in the memory of its node, which would hide slow storage.
    """
    taken = Counter[str]()
    starts = {}
    for run in runs:
        if run.spec.global_batch_size:
            starts[run.key] = taken[run.dataset]
            taken[run.dataset] += run.spec.smoke_test_images
    return starts


def describe_duration(runs: Sequence[PlannedRun], demands: Mapping[str, Resources], gpus: int) -> str:
    """Say how often a rehearsal on `gpus` GPUs starts a run, and how many minutes it is predicted to take."""
    pretrainings = [run for run in runs if run.spec.is_pretraining]
    with_one_worker = [run for run in pretrainings if demands[run.key].workers == 1]
    resumed = with_one_worker or pretrainings[:1]
    starts = [demands[run.key] for run in (*runs, *resumed)]
    # on a cluster of any size, a pretraining starts, starts again, and is then evaluated
    fewest_in_a_row = 3 if pretrainings else 1
    in_a_row = max(fewest_in_a_row, sum(start.workers * start.gpu for start in starts) / gpus)

    device_hours = 0.0
    for run in runs:
        if run.spec.updates:
            epochs = SMOKE_TEST_EPOCHS if run.spec.is_pretraining else 1
            updates = SMOKE_TEST_STEPS * epochs
            device_hours += run.cost.device_hours * min(1.0, updates / run.spec.updates)
    least, most = (in_a_row * minutes + 60 * device_hours / gpus for minutes in START_MINUTES)
    return f"predicted {least:.0f} to {most:.0f} minutes, most of them to start and compile runs {len(starts)} times"
