"""`harness search`: look for the best values of settings, then train and test the best combination with other seeds."""

from __future__ import annotations

from argparse import ArgumentParser
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any

from harness.commands.arguments import add_profile, non_negative_hours, positive_int
from harness.commands.output import pluralize, print_line
from harness.commands.planning import plan_runs
from harness.commands.rendering import build_tables, read_layouts
from harness.commands.results import read_results_without_sync
from harness.commands.selection import expand_tables, parse_table_names
from harness.commands.sweep import list_sweeps, plan_or_run, run_sweep
from harness.commands.sweep_declaration import compose_sweep, save_sweep
from harness.commands.sweep_options import SweepOptions, add_settings, add_training_options, parse_setting_values
from harness.config.cells import UNTRAINED_CELL
from harness.config.expand import expand_table, expand_table_file
from harness.config.expanded_table import ExpandedTable
from harness.config.search_space import SearchConfig
from harness.config.search_state import read_elapsed_hours, read_stopped_trainings, stopped_trainings_path
from harness.config.sweep_file import (
    SweepDocument,
    SweepFile,
    method_files,
    read_sweep,
    sweep_file_path,
    sweep_names,
    write_sweep,
)
from harness.config.sweep_table import sweep_combinations, sweep_to_table, varied_settings
from harness.core.atomic_write import write_json
from harness.core.errors import ConfigError
from harness.planning.site import read_site
from harness.reporting.layouts.prepared_datasets import PreparedDatasets
from harness.reporting.layouts.sweep_layout import TRIAL_COLUMN, SweepLayout
from harness.scheduling.search_algorithms import (
    OPTUNA_PROPOSALS_PER_ROUND,
    ScoredCombination,
    next_combinations,
    read_accuracies,
)
from harness.specs.base import subject_key
from harness.specs.datasets import DATASETS


def add_arguments(parser: ArgumentParser) -> None:
    add_profile(parser)
    parser.add_argument(
        "what",
        nargs="?",
        metavar="RECIPE|SEARCH",
        help="a recipe such as byol_r50_300ep, or a search to continue; without it, list all searches and sweeps",
    )
    ranges = "optimizer.base_lr=log:0.05:1, evaluate.epochs=int:10:50, objective.tau_base=1-log:0.001:0.1"
    add_settings(parser, {"--over": f"the range of a setting, such as {ranges}, or a list of values"})
    add_training_options(parser)
    length = parser.add_mutually_exclusive_group()
    length.add_argument("--trials", type=positive_int, metavar="N", help="combinations to try (default: 20)")
    length.add_argument(
        "--budget-gpu-hours",
        type=non_negative_hours,
        metavar="H",
        help="try as many combinations as H device-hours pay for",
    )
    parser.add_argument(
        "--budget-hours",
        type=non_negative_hours,
        metavar="H",
        help="begin no more trainings after H hours of wall time",
    )
    parser.add_argument("--metric", help="what trainings are compared by: knn.valid.top1 (default) or knn.valid.top5")
    parser.add_argument(
        "--scheduler",
        choices=["asha", "median", "none"],
        help="stop trainings that are worse than others, as Ray Tune's ASHA (default) or its median rule does",
    )
    parser.add_argument(
        "--algorithm", choices=["random", "optuna"], help="how combinations are chosen (default: random)"
    )
    parser.add_argument(
        "--seeds", type=positive_int, metavar="N", help="further seeds for the best combination (default: 3)"
    )
    parser.set_defaults(command=search)


def search(
    *,
    over: Sequence[tuple[str, str]],
    trials: int | None,
    budget_gpu_hours: float | None,
    budget_hours: float | None,
    metric: str | None,
    algorithm: str | None,
    scheduler: str | None,
    seeds: int | None,
    **of_sweep: Any,
) -> int:
    """Begin a search or continue an existing one; return 1 if a run failed.

    A search is a sweep whose combinations are chosen by an algorithm, so all commands for sweeps also work for
    searches. The best combination becomes a sweep of its own, which has the name of the search with `-best` at the end.
    """
    options = SweepOptions(**of_sweep)
    if options.what is None:
        return list_sweeps()
    fields: dict[str, Any] = {
        "over": parse_setting_values("--over", over),
        "algorithm": algorithm,
        "scheduler": scheduler,
    }
    fields |= {"seeds": seeds, "trials": trials, "budget_gpu_hours": budget_gpu_hours}
    fields |= {"budget_hours": budget_hours, "metric": metric}
    fields = {name: value for name, value in fields.items() if value}
    if options.what in sweep_names():
        name = _update_search(options, fields)
    else:
        name = declare_search(
            {**options.declaration(), "search": {"over": {}, **fields}}, options.name, options.profile
        )
    return plan_or_run(name, options, run_search)


def run_search(name: str, profile: str) -> int:
    """Execute the missing runs of a search, then those of its best combination; return 1 if a run failed."""
    while True:
        if run_sweep(name, profile):
            return 1
        if not _add_trials(name, profile):
            return _test_best(name, profile)


def declare_search(fields: Mapping[str, Any], name: str | None, profile: str) -> str:
    """Declare a search with its first combinations, and return its name; if it exists already, it is continued."""
    declared, document = compose_sweep(fields, name)
    asked = _search_settings(declared)
    path = sweep_file_path(declared.sweep)
    if path.exists():
        known = read_sweep(path)[0]
        # the combinations of a search by Optuna depend on earlier results
        declared = replace(declared, paired=known.paired if known.search == asked else {})
    if not declared.paired:
        declared = replace(declared, paired=_values_by_setting(_next_trials(declared, document, [], profile)))
    _check_metric_is_reported(declared, document, profile)
    return save_sweep(declared, document, profile)


def _update_search(options: SweepOptions, fields: Mapping[str, Any]) -> str:
    """Return the name of an existing search, after changing its number of trials, budget or seeds if requested."""
    name = str(options.what)
    declared, document = read_sweep(sweep_file_path(name))
    if declared.search is None:
        raise ConfigError(f"'{name}' is a sweep, whose values are listed; `harness sweep {name}` continues it")
    if (set(fields) - {"trials", "budget_gpu_hours", "budget_hours", "seeds"}) or len(options.declaration()) > 1:
        changeable = "--trials, --budget-gpu-hours, --budget-hours and --seeds"
        raise ConfigError(f"search '{name}' exists, and only {changeable} can be changed; name a recipe instead")
    budget = {"budget_gpu_hours": None} if "trials" in fields else {}  # a number of trials replaces a budget
    changed = replace(declared, search=replace(declared.search, **{**budget, **fields}))
    if changed != declared:
        write_sweep(changed, method_files(declared, document))
    if "budget_hours" in fields:  # the trainings for which there was no time get another chance
        begun = {key: updates for key, updates in read_stopped_trainings(name, options.profile).items() if updates}
        write_json(stopped_trainings_path(name, options.profile), begun)
    # new combinations depend on the results of all earlier ones, so an interrupted search finishes those first
    plan = plan_runs([expand_table(name, options.profile)], options.profile, read_site(), measured=False)
    if not any(run.spec.is_pretraining for run in plan.missing):
        _add_trials(name, options.profile)
    return name


def _search_settings(declared: SweepFile) -> SearchConfig:
    assert declared.search is not None, "the caller has a search"
    return declared.search


def _check_metric_is_reported(declared: SweepFile, document: SweepDocument, profile: str) -> None:
    """Raise ConfigError if the trainings do not report the accuracy by which a search compares them."""
    search = _search_settings(declared)
    if (search.scheduler, search.algorithm) == ("none", "random"):
        return
    for replicate in expand_table_file(*sweep_to_table(declared, document), profile).replicates:
        used = replicate.pretraining
        if used and (used.objective.name == "supervised" or DATASETS[used.data.dataset].record != "class"):
            problem = "a search compares trainings by their nearest neighbours on held-out images, which this one lacks"
            raise ConfigError(f"{declared.recipe} on {used.data.dataset}: {problem}", "add --scheduler none")


def _values_by_setting(tried: Sequence[Mapping[str, Any]]) -> dict[str, list[Any]]:
    """Return the values of each setting in all combinations, as `paired` contains them."""
    return {setting: [combination[setting] for combination in tried] for setting in tried[0]}


def _add_trials(name: str, profile: str) -> bool:
    """Add the combinations that a search tries next, which may depend on the results; return False if it has ended."""
    declared, document = read_sweep(sweep_file_path(name))
    tried, runs = list(sweep_combinations(declared, document)), read_site().runs
    keys = [
        replicate.subject_key
        for replicate in expand_table(name, profile).replicates
        if replicate.cell != UNTRAINED_CELL
    ]
    scores = [read_accuracies(runs, key, _search_settings(declared)) for key in keys]
    scored = list(zip(tried, (score[-1][1] if score else None for score in scores), strict=True))
    if new := _next_trials(declared, document, scored, profile):
        longer = replace(declared, paired=_values_by_setting([*tried, *new]))
        write_sweep(longer, method_files(declared, document))
    return bool(new)


def _next_trials(
    declared: SweepFile, document: SweepDocument, tried: Sequence[ScoredCombination], profile: str
) -> list[dict[str, Any]]:
    """Return the combinations that a search tries next; none if it has made all its trials, or spent its budget."""
    search = _search_settings(declared)
    if search.is_over(read_elapsed_hours(declared.sweep, profile)):
        return []
    count = search.trials - len(tried)
    if search.budget_gpu_hours:
        count = _affordable_trials(declared, document, tried, profile)
    return next_combinations(search, tried, count)


def _affordable_trials(
    declared: SweepFile, document: SweepDocument, tried: Sequence[ScoredCombination], profile: str
) -> int:
    """Return how many further combinations the budget of a search pays for.

    Every new combination is expected to be trained to its end. If some are stopped early, the rest of their cost pays
    for more combinations, once all others have ended.

    Raises ConfigError if the budget does not pay for a single training.
    """
    search = _search_settings(declared)
    assert search.budget_gpu_hours, "the caller has a search with a budget"
    some = next_combinations(search, tried, OPTUNA_PROPOSALS_PER_ROUND)
    if not some:
        return 0
    draft = replace(declared, paired=_values_by_setting(some))
    each = _gpu_hours(expand_table_file(*sweep_to_table(draft, document), profile), profile) / len(some)
    spent = _gpu_hours(expand_table(declared.sweep, profile), profile) if tried else 0.0
    count = int((search.budget_gpu_hours - spent) / each)
    if not (count or tried):
        problem = f"a budget of {search.budget_gpu_hours:g} hours does not pay for one training"
        raise ConfigError(f"{problem} with its evaluation, which takes {each:.2g} hours")
    return max(count, 0)


def _gpu_hours(expansion: ExpandedTable, profile: str) -> float:
    """Return the cost of all runs of a search; of a training that was stopped, only the cost of its updates so far."""
    hours, stopped = 0.0, expansion.stopped_trainings
    for run in plan_runs([replace(expansion, stopped_trainings={})], profile, read_site()).runs:
        trained = run.key if run.spec.is_pretraining else subject_key(run.spec)
        done = stopped.get(trained or "")
        share = 1.0 if done is None else done / run.spec.updates if run.spec.is_pretraining else 0.0
        hours += share * run.cost.device_hours
    return hours


def _test_best(name: str, profile: str) -> int:
    """Train the best combination of a search with seeds that the search has not used, and show its test results."""
    declared, document = read_sweep(sweep_file_path(name))
    values = list(sweep_combinations(declared, document))[_best_trial(name, profile) - 1]
    search, titles = _search_settings(declared), varied_settings(declared)
    best = replace(
        declared,
        sweep=f"{name}-best",
        paired=_values_by_setting([values]),
        search=None,
        seeds=search.seeds,
        first_seed=declared.first_seed + declared.seeds,
        test="all",
    )
    write_sweep(best, method_files(declared, document))
    print_line("")
    best_values = ", ".join(f"{titles[setting]} {value}" for setting, value in values.items())
    seeds = pluralize(search.seeds, "other seed")
    print_line(f"best on held-out images: {best_values}; it is now trained with {seeds} and tested ({best.sweep})")
    return run_sweep(best.sweep, profile)


def _best_trial(name: str, profile: str) -> int:
    """Return the number of the trial with the best score on held-out images, counted from 1.

    Raises ConfigError if no training has succeeded.
    """
    site, selection = read_site(), parse_table_names([name])
    expansions = expand_tables(selection, profile, None)
    results = read_results_without_sync(plan_runs(expansions, profile, site, measured=False), site)
    table = build_tables(read_layouts(selection, expansions), expansions, profile, results, PreparedDatasets())[name]
    layout = table.layout
    assert isinstance(layout, SweepLayout), "a search has the layout of a sweep"
    best = layout.rows[0]
    if table.numbers[str(best["cell"]), layout.held_out_metric].ours is None:
        raise ConfigError(f"no training of search '{name}' has a result; try other ranges under another --name")
    return int(str(best[TRIAL_COLUMN]))
