"""Stop the trainings of a search that are worse than others after the same part of their updates.

The parts after which trainings are compared are called rungs. At each rung, a training saves a checkpoint and frees its
resources. A scheduler of Ray Tune then judges the trainings in the order of their trial numbers, and not in the order
in which they arrive. Its decisions therefore depend neither on the speed of the machines nor on interruptions.
Methods learn at different paces, so each has a scheduler of its own, which never sees another's accuracies.
"""

from __future__ import annotations

import itertools
import math
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

from harness.config.expand import expand_experiment
from harness.config.expanded_table import ExpandedTable
from harness.config.search import RUNG_FRACTIONS, SearchConfig, find_rung_accuracies, list_rung_updates
from harness.config.search_state import (
    elapsed_hours_path,
    judged_inputs_path,
    read_elapsed_hours,
    stopped_trainings_path,
)
from harness.core.atomic_write import write_json
from harness.monitoring.progress import run_title
from harness.planning.plan import Plan, PlannedRun
from harness.planning.stopped_trainings import drop_outdated_stops, read_training_inputs
from harness.scheduling.search_algorithms import read_accuracies
from harness.specs.pretraining import PretrainSpec
from harness.tracking.record import RecordError
from harness.tracking.runs_folder import STOPPED_EARLY_FILE, RunsFolder

if TYPE_CHECKING:  # a plan without a search needs no Ray
    from ray.tune.schedulers import TrialScheduler

REDUCTION_FACTOR = 4  # with ASHA, the best of this many trainings continues at each rung, as by default in Ray Tune
SAVE_INTERVAL_S = 10.0  # how often the elapsed time of a search is saved


@dataclass(eq=False)
class _Training:
    """A training of a search; the schedulers of Ray Tune know it by `trial_id`, which is its run key.

    run: the training in the plan, as long as this driver has to work on it.
    reached: for each rung that the training has reached, the number of updates and the accuracy.
    passed: the number of rungs at which the scheduler has let the training continue.
    """

    trial_id: str
    spec: PretrainSpec
    run: PlannedRun | None
    reached: list[tuple[int, float]] = field(default_factory=list)
    passed: int = 0


@dataclass
class _Bracket:
    """The trainings of one method and seed, which are compared with each other.

    next_to_judge: for each rung, the position of the training that is judged next.
    """

    scheduler: TrialScheduler
    next_to_judge: list[int]
    trainings: list[_Training] = field(default_factory=list)


def make_tune_scheduler(search: SearchConfig) -> TrialScheduler:
    """Return the Tune scheduler of a search; for this scheduler, rung r is at the time REDUCTION_FACTOR ** r."""
    from ray.tune.schedulers import AsyncHyperBandScheduler, FIFOScheduler, MedianStoppingRule  # noqa: PLC0415

    options: dict[str, Any] = {"time_attr": "time", "metric": "accuracy", "mode": "max", "grace_period": 1}
    if search.scheduler == "asha":
        return AsyncHyperBandScheduler(
            **options, max_t=REDUCTION_FACTOR ** len(RUNG_FRACTIONS["asha"]), reduction_factor=REDUCTION_FACTOR
        )
    # the rule must not pause trainings itself, so it gets an infinite time between two pauses
    return MedianStoppingRule(**options, min_time_slice=math.inf) if search.scheduler == "median" else FIFOScheduler()


class EarlyStopper:
    """Decides which trainings of one search continue.

    The schedulers of Ray Tune store nothing. When a search continues, they get all earlier accuracies again. Trainings
    that another table of the plan needs are compared with the others, but never paused or stopped.
    """

    def __init__(self, expansion: ExpandedTable, plan: Plan, runs: RunsFolder, say: Callable[[str], None]) -> None:
        name, search = expansion.name, expansion.experiment.search
        assert search is not None, "only a search stops trainings"
        self._started_at = self._saved_at = time.monotonic()
        self._name, self._search, self._profile, self._runs, self._say = name, search, plan.profile, runs, say
        self._fractions = RUNG_FRACTIONS[search.scheduler]
        missing = {run.key: run for run in plan.missing}
        self._trainings = {
            replicate.encoder_key: _Training(replicate.encoder_key, spec, missing.get(replicate.encoder_key))
            for replicate in expansion.replicates
            if (spec := replicate.pretraining)
        }
        keys = {replicate.cell: replicate.encoder_key for replicate in expansion.replicates}
        self._trials = [[keys[cell] for cell in cells] for cells in expansion.group_cells("trial")]
        self._stoppable = {
            run.key for run in plan.missing if run.tables == {expansion.table} and run.key in self._trainings
        }
        self._not_started = {key for key in self._stoppable if missing[key].status == "missing"}
        self._stopped, self._inputs = dict(expansion.stopped_trainings), read_training_inputs(expansion, runs)
        self._earlier_hours = read_elapsed_hours(name, plan.profile)
        self._judged = [0] * len(self._fractions)
        groups = {one.encoder_key: (expansion.declared[one.cell].row, one.seed) for one in expansion.replicates}
        self._brackets = {
            group: _Bracket(make_tune_scheduler(search), [0] * len(self._fractions))
            for group in dict.fromkeys(groups.values())
        }
        for key, training in self._trainings.items():
            bracket = self._brackets[groups[key]]
            bracket.trainings.append(training)
            bracket.scheduler.on_trial_add(None, training)
            self._read_rungs(training)
        self._judge()

    def on_run_start(self, key: str) -> int | None:
        """Note that a run begins; return the update of its next rung, or None if it continues to its end."""
        self._not_started.discard(key)
        if key not in self._stoppable or self._trainings[key].passed == len(self._fractions):
            return None
        training = self._trainings[key]
        return list_rung_updates(int(training.spec.updates), self._search)[training.passed]

    def on_run_return(self, key: str, *, ended: bool) -> None:
        """Read the accuracies of a run on which no process works any more; `ended` means that none will follow."""
        if (training := self._trainings.get(key)) is not None:
            self._read_rungs(training)
            training.run = None if ended else training.run
            self._judge()

    def is_paused(self, key: str) -> bool:
        """Return whether a run waits at a rung until earlier trials have reached it too."""
        return key in self._stoppable and len(self._trainings[key].reached) > self._trainings[key].passed

    def has_stopped(self, key: str) -> bool:
        """Return whether the search does not continue a run."""
        return key in self._stoppable and key in self._stopped

    def check_time_budget(self, now: float) -> None:
        """Count the time until `now` on the monotonic clock; once the time is over, begin no more trials."""
        hours = self._earlier_hours + (now - self._started_at) / 3600
        too_late = self._find_late_trainings() if self._search.is_over(hours) else set()
        if too_late or now - self._saved_at >= SAVE_INTERVAL_S:
            self._saved_at = now
            with suppress(OSError):  # shared storage fails now and then, and the time is saved again soon
                write_json(elapsed_hours_path(self._name, self._profile), hours)
        if too_late:
            self._say(f"{self._name}: its time is over; trainings that do not begin: {len(too_late)}")
            self._stop(dict.fromkeys(too_late, 0))
            self._not_started -= too_late
            self._judge()

    def _find_late_trainings(self) -> set[str]:
        """Return the trainings of the trials that have not begun; all methods get a trial, or none does.

        Trials share the training of a recipe that ignores their values, which begins only the first of these trials.
        """
        late, earlier = set(self._not_started), set[str]()
        for trial in self._trials:
            own = [key for key in trial if key in self._trainings and key not in earlier]
            if any(key not in self._not_started and self._stopped.get(key) != 0 for key in own):
                late.difference_update(trial)
            earlier.update(trial)
        return late

    def describe_rungs(self) -> list[str]:
        """Return a line for each rung that says how many trainings were compared, and how many have continued."""
        return [
            f"{self._name}, rung at {fraction:.0%}: {judged} compared, "
            f"{sum(training.passed > rung for training in self._trainings.values())} continued"
            for rung, (fraction, judged) in enumerate(zip(self._fractions, self._judged, strict=True))
        ]

    def _read_rungs(self, training: _Training) -> None:
        """Add the rungs that a training has reached, with the first accuracy from the rung's update on."""
        # if storage does not answer, the training continues to its next measurement, and is then read again
        with suppress(OSError, RecordError):
            points = read_accuracies(self._runs, training.spec, self._search)
            reached = find_rung_accuracies(points, int(training.spec.updates), self._search)
            training.reached += reached[len(training.reached) :]

    def _judge(self) -> None:
        """At each rung, judge each bracket's trainings in order, up to the first one that is still on its way there."""
        for bracket, rung in itertools.product(self._brackets.values(), range(len(self._fractions))):
            positions = bracket.next_to_judge
            for training in bracket.trainings[positions[rung] : positions[rung - 1] if rung else None]:
                if training.passed == rung:
                    if len(training.reached) > rung:
                        self._compare(training, rung, bracket.scheduler)
                    elif training.run is not None:
                        break
                positions[rung] += 1

    def _compare(self, training: _Training, rung: int, scheduler: TrialScheduler) -> None:
        key, (update, accuracy) = training.trial_id, training.reached[rung]
        self._judged[rung] += 1
        result = {"time": REDUCTION_FACTOR**rung, "accuracy": accuracy}
        if scheduler.on_trial_result(None, training, result) != scheduler.STOP:
            training.passed += 1
        elif training.run is not None and key in self._stoppable:
            score = f"{self._search.metric} {accuracy:.1f}"
            self._say(f"stopped early: {run_title(training.run)} at update {update} with {score}; others are better")
            with suppress(OSError):  # without this file, MLflow shows the run as running
                (self._runs.attempt_folder(key) / STOPPED_EARLY_FILE).touch()
            self._stop({key: update})

    def _stop(self, updates: dict[str, int]) -> None:
        """Write down after how many updates trainings were stopped, so that later plans leave them out."""
        self._stopped |= updates
        for key in updates:
            self._trainings[key].run = None
        with suppress(OSError):  # if the file cannot be written, the next driver comes to the same decisions
            write_json(stopped_trainings_path(self._name, self._profile), self._stopped)
            # written second, so that a crash cannot leave earlier decisions with the present inputs
            write_json(judged_inputs_path(self._name, self._profile), self._inputs)


def make_early_stoppers(plan: Plan, runs: RunsFolder, say: Callable[[str], None]) -> list[EarlyStopper]:
    """Return an early stopper for each search in a plan; it compares all trials, even if only some are planned."""
    searches = (expand_experiment(one.experiment, plan.profile) for one in plan.expansions if one.experiment.search)
    return [EarlyStopper(drop_outdated_stops(search, runs), plan, runs, say) for search in searches]
