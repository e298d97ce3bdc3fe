"""Choose the trials of a search, and test its best combination with other seeds."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace
from statistics import fmean
from typing import Any

from harness.config.expand import expand_experiment
from harness.config.expanded_table import ExpandedTable
from harness.config.experiment import Experiment, name_best
from harness.config.grid import list_combinations
from harness.config.search import SearchConfig
from harness.config.search_state import read_elapsed_hours
from harness.core.errors import ConfigError
from harness.planning.site import read_site
from harness.planning.stopped_trainings import drop_outdated_stops
from harness.reporting.frame import score_trials, tabulate_results
from harness.reporting.seed_results import collect_results
from harness.scheduling.search_algorithms import (
    OPTUNA_PROPOSALS_PER_ROUND,
    ScoredCombination,
    next_combinations,
    read_accuracies,
)
from harness.specs.base import subject_key
from harness.specs.datasets import DATASETS
from harness.study.plans import plan_runs
from harness.tracking.results import Results


def expand_here(experiment: Experiment, profile: str) -> ExpandedTable:
    """Return the runs of an experiment, with the decisions of its search that still hold in this home."""
    expansion = expand_experiment(experiment, profile)
    return drop_outdated_stops(expansion, read_site().runs) if experiment.search else expansion


def add_trials(experiment: Experiment, profile: str) -> Experiment:
    """Add the combinations that a search tries next; none if it has made all its trials, or spent its budget.

    New combinations depend on the results of all earlier ones, so an interrupted search finishes those first.
    """
    search, site, scored, spent = experiment.search, read_site(), list[ScoredCombination](), 0.0
    assert search is not None, "the caller has a search"
    if experiment.paired:
        expansion = expand_here(experiment, profile)
        missing = plan_runs([expansion], profile, site, measured=False).missing
        if any(run.spec.is_pretraining for run in missing) or search.is_over(
            read_elapsed_hours(experiment.name, profile)
        ):
            return experiment
        curves = {
            one.cell: read_accuracies(site.runs, one.pretraining, search) if one.pretraining else []
            for one in expansion.replicates
        }
        trials = [[curves[cell] for cell in cells] for cells in expansion.group_cells("trial")]
        scores = [fmean(curve[-1][1] for curve in trial) if all(trial) else None for trial in trials]
        scored, spent = list(zip(list_combinations(experiment), scores, strict=True)), _gpu_hours(expansion, profile)

    count = search.trials - len(scored)
    if search.budget_gpu_hours is not None and (some := next_combinations(search, scored, OPTUNA_PROPOSALS_PER_ROUND)):
        # Each new combination is expected to be trained to its end. What early stops save pays for a later round.
        each = _gpu_hours(expand_experiment(_with_trials(experiment, some), profile), profile) / len(some)
        count = int((search.budget_gpu_hours - spent) / each)
        if not (count or scored):
            problem = f"a budget of {search.budget_gpu_hours:g} hours does not pay for one training"
            raise ConfigError(f"{problem} with its evaluation, which takes {each:.2g} hours")
    longer = _with_trials(experiment, [*(values for values, _ in scored), *next_combinations(search, scored, count)])
    if not scored:
        _check_comparable(expand_experiment(longer, profile), search)
    return longer


def _with_trials(experiment: Experiment, tried: Sequence[Mapping[str, Any]]) -> Experiment:
    return replace(experiment, paired={name: [combination[name] for combination in tried] for name in tried[0]})


def _check_comparable(expansion: ExpandedTable, search: SearchConfig) -> None:
    """Raise ConfigError if a search would compare trainings by an accuracy that they lack, or that says nothing."""
    if search.scheduler != "none" and len({expansion.declared[cell].row for cell in expansion.row_values}) > 1:
        problem = "methods learn at different paces, so their trainings are only compared at their end"
        raise ConfigError(f"{expansion.experiment.where('search.over')}: {problem}", "add --scheduler none")
    for replicate in expansion.replicates if (search.scheduler, search.algorithm) != ("none", "random") else ():
        used, recipe = replicate.pretraining, expansion.declared[replicate.cell].recipe
        if used and (used.objective.name == "supervised" or DATASETS[used.data.dataset].record != "class"):
            problem = (
                "a search compares trainings by their nearest neighbours on a validation split, which this one lacks"
            )
            raise ConfigError(f"{recipe} on {used.data.dataset}: {problem}", "add --scheduler none")


def _gpu_hours(expansion: ExpandedTable, profile: str) -> float:
    """Return the cost of all runs of a search; of a training that was stopped, only the cost of its updates so far."""
    hours, stopped = 0.0, expansion.stopped_trainings
    for run in plan_runs([replace(expansion, stopped_trainings={})], profile, read_site()).runs:
        trained = run.key if run.spec.is_pretraining else subject_key(run.spec)
        done = stopped.get(trained or "")
        share = 1.0 if done is None else done / run.spec.updates if run.spec.is_pretraining else 0.0
        hours += share * run.cost.device_hours
    return hours


def declare_best(expansion: ExpandedTable, results: Results) -> Experiment:
    """Return the experiment that tests the best combination of a search, with seeds that the search has not used."""
    experiment = expansion.experiment
    assert experiment.search is not None, "the caller has a search"
    scores = score_trials(expansion, tabulate_results(expansion, collect_results(expansion, results)))
    if not scores:
        raise ConfigError(
            f"no training of search '{experiment.name}' has a result; try other ranges under another --name"
        )
    values, first_seed = (
        list_combinations(experiment)[max(scores, key=scores.__getitem__) - 1],
        max(experiment.seeds) + 1,
    )
    # the other labels name columns and rows that only the table of the search has
    kept = {*values, *map(str, values.values()), *experiment.set, *(cell.row for cell in expansion.declared.values())}
    kept.update(experiment.methods)
    return replace(
        _with_trials(experiment, [values]),
        name=name_best(experiment.name),
        best_of=experiment.name,
        search=None,
        seeds=tuple(range(first_seed, first_seed + experiment.search.seeds)),
        test="all",
        caption="",
        labels={name: text for name, text in experiment.labels.items() if name in kept},
    )
