"""Configure the short runs of a smoke test, and estimate how long they take."""

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace

from harness.execution.context import RunContext
from harness.planning.gpus import ClusterGpus, Resources, predict_resources
from harness.planning.plan import Plan, PlannedRun
from harness.planning.site import Site
from harness.specs.base import SMOKE_TEST_STEPS
from harness.specs.pretraining import SMOKE_TEST_EPOCHS

# The range of minutes that a GPU run needs for start-up and compilation. Estimated, not measured.
START_MINUTES = (2, 4)
RANK_TIMEOUT_S = 300.0  # for an unresponsive rank; full runs wait longer


@dataclass(frozen=True)
class FullRuns:
    """The full runs that a smoke test runs in shortened form."""

    plan: Plan
    full_run_keys: Mapping[str, str]  # by the key of the short run

    def choose_resources(self, site: Site, gpus: ClusterGpus) -> dict[str, Resources]:
        """Give each short run the resources of its full run, treating finished full runs as not yet started."""
        plan = self.plan.without_rescoring()
        unstarted = tuple(replace(run, status="missing") for run in plan.runs)
        of_full_runs = predict_resources(replace(plan, runs=unstarted), site, gpus)
        of_full_runs |= predict_resources(plan, site, gpus)
        return {short: of_full_runs[full] for short, full in self.full_run_keys.items() if full in of_full_runs}


def adapt_context(context: RunContext, runs: Sequence[PlannedRun]) -> RunContext:
    """Return the run context for the short runs."""
    return replace(
        context,
        smoke_test=True,
        smoke_test_starts=assign_images(runs),
        snapshot_epochs={},
        compiled_hours={},
        silent_rank_s=RANK_TIMEOUT_S,
        checkpoint_seconds=0.0,
    )


def assign_images(runs: Sequence[PlannedRun]) -> dict[str, int]:
    """Return, by run key, how many images of a training run's dataset the preceding runs read.

    Each run skips these images, because they may be in the node's page cache, which would hide slow storage.
    """
    taken = Counter[str]()
    starts = {}
    for run in runs:
        if run.spec.global_batch_size:
            starts[run.key] = taken[run.dataset]
            taken[run.dataset] += run.spec.smoke_test_images
    return starts


def describe_duration(runs: Sequence[PlannedRun], demands: Mapping[str, Resources], gpus: int) -> str:
    """Describe the estimated duration of a smoke test on `gpus` GPUs, and its number of run starts."""
    pretrainings = [run for run in runs if run.spec.is_pretraining]
    with_one_worker = [run for run in pretrainings if demands[run.key].workers == 1]
    resumed = with_one_worker or pretrainings[:1]
    starts = [demands[run.key] for run in (*runs, *resumed)]
    # on a cluster of any size, three starts are sequential: pretraining, resuming and evaluation
    fewest_in_a_row = 3 if pretrainings else 1
    in_a_row = max(fewest_in_a_row, sum(start.workers * start.gpu for start in starts) / gpus)

    device_hours = 0.0
    for run in runs:
        if run.spec.updates:
            epochs = SMOKE_TEST_EPOCHS if run.spec.is_pretraining else 1
            updates = SMOKE_TEST_STEPS * epochs
            device_hours += run.cost.device_hours * min(1.0, updates / run.spec.updates)
    least, most = (in_a_row * minutes + 60 * device_hours / gpus for minutes in START_MINUTES)
    return f"estimated time: {least:.0f} to {most:.0f} minutes, mostly start-up and compilation ({len(starts)} starts)"
