"""Choose the trials of a search, and test the winner of each method with other seeds."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace
from statistics import fmean
from typing import Any

from harness.config.expand import expand_experiment
from harness.config.expanded_table import ExpandedTable
from harness.config.experiment import Experiment, name_best
from harness.config.grid import list_combinations
from harness.config.search import SearchConfig, Tuning
from harness.config.search_state import read_elapsed_hours
from harness.core.errors import ConfigError
from harness.core.wording import pluralize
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
from harness.specs.base import find_encoder_key
from harness.specs.datasets import DATASETS
from harness.study.plans import plan_runs
from harness.tracking.results import Results


def expand_here(experiment: Experiment, profile: str) -> ExpandedTable:
    """Return the runs of an experiment, with the decisions of its search that still hold in this home."""
    expansion = expand_experiment(experiment, profile)
    return drop_outdated_stops(expansion, read_site().runs) if experiment.search else expansion


def add_trials(experiment: Experiment, profile: str) -> Experiment:
    """Add the combinations that a search tries next; none if it has made all its trials, or spent its budget.

    Every method gets equally many. New combinations depend on the results of all earlier ones, so an interrupted
    search finishes those first.
    """
    search, spent = experiment.search, 0.0
    assert search is not None, "the caller has a search"
    tried: dict[str, list[ScoredCombination]] = {"": []}
    if experiment.paired:
        expansion = expand_here(experiment, profile)
        missing = plan_runs([expansion], profile, read_site(), measured=False).missing
        if any(run.spec.is_pretraining for run in missing) or search.is_over(
            read_elapsed_hours(experiment.name, profile)
        ):
            return experiment
        tried, spent = _read_trials(expansion, search), _gpu_hours(expansion, profile)

    counts = {len(scored) for scored in tried.values()}
    total = max(counts, default=0)
    if len(counts) == 1:  # otherwise, a method that was added later catches up first
        total += _count_further_trials(experiment, next(iter(tried.values())), spent, profile)
    longer = experiment
    for row, scored in tried.items():
        new = next_combinations(search, scored, total - len(scored))
        if not row:
            longer = _with_trials(longer, [*(values for values, _ in scored), *new])
        elif new:
            own = (*longer.row_combinations.get(row, ()), *new)
            longer = replace(longer, row_combinations=longer.row_combinations | {row: own})
    return longer


def _read_trials(expansion: ExpandedTable, search: SearchConfig) -> dict[str, list[ScoredCombination]]:
    """Return the trials so far of each row that gets proposals of its own, or under the empty name those of all."""
    if search.algorithm == "random":  # its draws depend on no score
        return {"": [(values, None) for values in list_combinations(expansion.experiment)]}
    runs = read_site().runs
    curves = {
        one.cell: read_accuracies(runs, one.pretraining, search) for one in expansion.replicates if one.pretraining
    }

    def score(cells: Sequence[str]) -> float | None:
        return fmean(curves[cell][-1][1] for cell in cells) if all(map(curves.get, cells)) else None

    return {
        row: [(expansion.declared[cells[0]].combination, score(cells)) for cells in trials]
        for row, trials in expansion.group_trials().items()
    }


def _count_further_trials(
    experiment: Experiment, tried: Sequence[ScoredCombination], spent: float, profile: str
) -> int:
    """Return how many more trials the budget allows for each method, of which `spent` device-hours are used."""
    search = experiment.search
    assert search is not None, "the caller has a search"
    if search.budget_gpu_hours is None:
        return search.trials - len(tried)
    if not (some := next_combinations(search, tried, OPTUNA_PROPOSALS_PER_ROUND)):
        return 0
    # Each new combination is expected to be trained to its end. What early stops save pays for a later round.
    sample = _with_trials(replace(experiment, row_combinations={}), some)
    each = _gpu_hours(expand_experiment(sample, profile), profile) / len(some)
    count = int((search.budget_gpu_hours - spent) / each)
    if not (count or tried):
        problem = f"a budget of {search.budget_gpu_hours:g} hours does not pay for one trial"
        raise ConfigError(f"{problem} of each method, which takes {each:.2g} hours")
    return count


def _with_trials(experiment: Experiment, tried: Sequence[Mapping[str, Any]]) -> Experiment:
    return replace(experiment, paired={name: [combination[name] for combination in tried] for name in tried[0]})


def check_comparable(expansion: ExpandedTable, search: SearchConfig) -> None:
    """Raise ConfigError if a search would compare trainings by an accuracy that they lack, or that says nothing."""
    if search.shared and search.scheduler != "none" and len(expansion.group_cells("row")) > 1:
        problem = "methods learn at different paces, so their shared trials are only compared at their end"
        raise ConfigError(f"{expansion.experiment.where('search.shared')}: {problem}", "add --scheduler none")
    for replicate in expansion.replicates if (search.scheduler, search.algorithm) != ("none", "random") else ():
        cell = expansion.declared[replicate.cell]
        used = replicate.pretraining if cell.trial else None
        if used and (used.objective.name == "supervised" or DATASETS[used.data.dataset].record != "class"):
            problem = (
                "a search compares trainings by their nearest neighbours on a validation split, which this one lacks"
            )
            raise ConfigError(f"{cell.recipe} on {used.data.dataset}: {problem}", "add --scheduler none")


def _gpu_hours(expansion: ExpandedTable, profile: str) -> float:
    """Return the cost of all runs of a search; of a training that was stopped, only the cost of its updates so far."""
    hours, stopped = 0.0, expansion.stopped_trainings
    for run in plan_runs([replace(expansion, stopped_trainings={})], profile, read_site()).runs:
        trained = run.key if run.spec.is_pretraining else find_encoder_key(run.spec)
        done = stopped.get(trained or "")
        share = 1.0 if done is None else done / run.spec.updates if run.spec.is_pretraining else 0.0
        hours += share * run.cost.device_hours
    return hours


def declare_best(expansion: ExpandedTable, results: Results) -> Experiment:
    """Return the experiment that tests each method's winner, all with the same seeds, which the search has not used."""
    experiment, winners = expansion.experiment, _choose_winners(expansion, results)
    assert experiment.search is not None, "the caller has a search"
    # the other labels name columns and rows that only the table of the search has
    kept = {
        *experiment.varied,
        *experiment.set,
        *experiment.methods,
        *(cell.row for cell in expansion.declared.values()),
    }
    kept.update(str(value) for values in winners.values() for value in values.values())
    # trials that differ only in a setting which a method lacks are one trial for this method
    begun = {
        one.cell: one.evaluation_key
        for one in expansion.replicates
        if expansion.stopped_trainings.get(one.encoder_key) != 0
    }
    trials = {row: len({key for cell, key in begun.items() if expansion.declared[cell].row == row}) for row in winners}
    first_seed = max(experiment.seeds) + 1
    return replace(
        experiment,
        name=name_best(experiment.name),
        paired={},
        row_combinations={row: (values,) for row, values in winners.items()},
        best_of=experiment.name,
        tuning=Tuning(experiment.search, trials),
        search=None,
        seeds=tuple(range(first_seed, first_seed + experiment.search.seeds)),
        test="all",
        baseline=trial.row if (trial := expansion.declared.get(experiment.baseline)) else experiment.baseline,
        caption="",
        labels={name: text for name, text in experiment.labels.items() if name in kept},
    )


def _choose_winners(expansion: ExpandedTable, results: Results) -> dict[str, dict[str, Any]]:
    """Return for each searched row the combination with the best validation score; of equal ones, the first."""
    scores = score_trials(expansion, tabulate_results(expansion, collect_results(expansion, results)))
    first = list_combinations(expansion.experiment)[0]  # stays for a row whose trials were all the same run
    trained = (expansion.declared[one.cell] for one in expansion.replicates if one.pretraining)
    winners = {cell.row: first for cell in trained if cell.varied}
    for cells in expansion.group_cells("row"):
        row = expansion.declared[cells[0]].row
        if not (scored := [cell for cell in cells if cell in scores]):
            problem = f"no trial of {row} in the search '{expansion.name}' has a result"
            raise ConfigError(problem, "add --trials, or try other ranges under another --name")
        winners[row] = dict(expansion.declared[max(scored, key=scores.__getitem__)].combination)
    return winners


def describe_winners(best: ExpandedTable) -> str:
    """Return the line that announces the test of a search's winners."""
    names = [name for cell, name in best.row_names.items() if best.declared[cell].trial]
    test = f"{best.name} tests {'them' if names[1:] else 'it'} with {pluralize(len(best.seeds), 'other seed')}"
    return f"best on the validation split: {'; '.join(names)}; {test}"
