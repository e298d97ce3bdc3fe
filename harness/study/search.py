"""Derive the final table of a search or sweep, NAME.best, which has each method's best trial on the validation split.

A search is an ordinary sweep (`Experiment.as_sweep`), and its final table tests the winners with new seeds. The final
table of a sweep shows runs that exist already. Neither is saved: every command derives it from the results.
"""

import math
from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Any

from harness.config.expansion.cell import Cell
from harness.config.expansion.expand import expand_experiment
from harness.config.expansion.table_spec import TableSpec
from harness.config.experiment.definition import FINAL_SUFFIX, Experiment, is_final_name, name_owner
from harness.config.experiment.display import Display
from harness.config.experiment.file_keys import merge_keys
from harness.config.experiment.labels import name_value
from harness.config.experiment.reading import find_experiment
from harness.config.find_files import short_name
from harness.config.settings.profile import choose_precision
from harness.core.errors import ConfigError
from harness.planning.plan import ENDED_STATUSES
from harness.planning.site import read_site
from harness.reporting.baseline import find_baseline_cell
from harness.reporting.layouts.adapted_layout import name_swept_rows
from harness.reporting.requested import list_requested_cells
from harness.reporting.winners import describe_edges, find_winners, read_scores, require_validation_scores
from harness.specs.metric_names import shown_name
from harness.study.search_descriptions import describe_grid, describe_search
from harness.tracking.results import Results


@dataclass(frozen=True)
class BestTrials:
    """The outcome of a search or sweep whose trials have all ended.

    Attributes:
        experiment: the search or sweep, as the user has defined it.
        trials: its cells, one for each row and combination of values.
        winners: the cell with the best validation score, by row id.
        scores: the validation score of each cell, so that higher is better.

    """

    experiment: Experiment
    trials: TableSpec
    winners: dict[str, Cell]
    scores: dict[str, float]

    @property
    def row_combinations(self) -> dict[str, tuple[dict[str, Any], ...]]:
        """Return the winning values of each row, such as `{"byol": ({"optimizer.base_lr": 0.3},)}`."""
        return {row: (dict(cell.declared.combination),) for row, cell in self.winners.items()}

    def declare_table(self) -> Experiment:
        """Return the experiment NAME.best: the same rows, each with only its winning values."""
        experiment = self.experiment
        seeds = experiment.seeds
        if experiment.search:  # the seeds of the trials would flatter the winners
            first = max(seeds) + 1
            seeds = tuple(range(first, first + experiment.search.seeds))
        # the notes must name the methods as the final table does
        labels = _without_empty(experiment.display.labels | experiment.display.best.get("labels", {}))
        trials = replace(self.trials, experiment=self.trials.experiment.with_display(labels=labels)).relabel()
        trials = name_swept_rows(trials)
        tuning = describe_search(experiment.search, trials) if experiment.search else describe_grid(trials)
        final = replace(
            experiment,
            name=experiment.name + FINAL_SUFFIX,
            search=None,
            grid={},
            paired={},
            row_combinations=self.row_combinations,
            seeds=seeds,
            display=self._derive_display(trials),
        )
        return _apply_own_options(final.with_origin(tuning=tuning), experiment.display.best)

    def _derive_display(self, trials: TableSpec) -> Display:
        """Return the display of the trials, adapted to a table with one cell in each row."""
        display = self.experiment.display
        baseline = find_baseline_cell(self.trials)
        shown = self._list_shown_names()
        return replace(
            display,
            test="chosen" if trials.snapshot_groups else "all",  # the snapshots of one run still compete
            baseline=baseline.row if baseline else display.baseline,
            caption="",
            matrix=False,
            notes=(*display.notes, *describe_edges(trials, self.scores)),
            labels={name: text for name, text in display.labels.items() if name in shown},
            best={},
        )

    def _list_shown_names(self) -> set[str]:
        """Return what the final table can label. Any other label belongs to a column or a value of the trials."""
        experiment = self.experiment
        names = {*experiment.varied, *experiment.set, *experiment.display.metrics}
        names.update(map(short_name, experiment.evaluations))
        names.update(cell.row for cell in self.trials.all_cells)
        names.update(shown_name(cell.test_metric) for cell in self.trials.cells)
        for winner in self.winners.values():
            for setting, value in winner.declared.combination.items():
                names |= {short_name(value), name_value(setting, value)}
        return names


def _apply_own_options(final: Experiment, options: Mapping[str, Any]) -> Experiment:
    """Apply the options under `best:`, as in `report NAME.best --caption TEXT`. Their keys lose that prefix."""
    origin = final.origin
    places = {key.removeprefix("best."): place for key, place in origin.places.items() if key.startswith("best.")}
    new_options = tuple(key.removeprefix("best.") for key in origin.new_options if key.startswith("best."))
    final = merge_keys(final, options, places).with_origin(new_options=new_options)
    differences = options.get("differences", bool(final.display.baseline))
    return final.with_display(differences=differences, labels=_without_empty(final.display.labels))


def _without_empty(labels: Mapping[str, str]) -> dict[str, str]:
    """Return the labels that remain, because an empty text removes a label."""
    return {name: text for name, text in labels.items() if text}


def require_final_table(experiment: Experiment) -> None:
    """Raise ConfigError, with the reason, if an experiment has no final table whatever its results."""
    name = experiment.name
    problem = f"there is no table {name}{FINAL_SUFFIX}, because {name}"
    if not experiment.has_final_table:
        raise ConfigError(f"{problem} is neither a search nor a sweep of several methods")
    if not experiment.search and experiment.display.test != "chosen":
        remedy = f"`harness report {name} --test chosen --replace` selects them"
        raise ConfigError(f"{problem} selects no rows with --test {experiment.display.test}", remedy)


def find_best_trials(experiment: Experiment, trials: TableSpec, results: Results) -> BestTrials:
    """Choose the best cell of each swept row; raise ConfigError, with the reason, if they are not known."""
    require_final_table(experiment)
    for cells in trials.swept_rows.values():
        remedy = f"use the table {trials.name}, which has each method's best row on each dataset"
        require_validation_scores(trials, cells, f"the rows of {trials.name}{FINAL_SUFFIX}", remedy)
    scores = read_scores(trials, results)
    ranking = dict.fromkeys(trials.cell_ids, -math.inf) | scores  # no score ranks last
    leaders = find_winners(trials, ranking)
    for row, cells in trials.swept_rows.items():
        has_ended = all(results.seed_state(cell_seed) in ENDED_STATUSES for cell in cells for cell_seed in cell.seeds)
        # a search may stop a trial before it has a score, but the table of a sweep waits for every score
        has_scores = trials.experiment.display.shows_trials or all(cell.id in scores for cell in cells)
        if not (has_ended and has_scores):
            problem = f"the best trials of {trials.name} are not known until all its trials have ended"
            remedy = f"`harness run {trials.name} --profile {trials.profile}` runs them"
            if cells[0].id not in list_requested_cells(trials):
                remedy = f"to tune the paper's row {row} too, repeat the sweep without --method, --encoder and --name"
            raise ConfigError(problem, remedy)
        if not math.isfinite(scores.get(leaders[row].id, math.nan)):
            raise ConfigError(f"no trial of {row} in '{trials.name}' has a result", "add --trials, or try other ranges")
    return BestTrials(experiment, trials, {row: leaders[row] for row in trials.swept_rows}, ranking)


def recall_experiment(name: str, profile: str) -> Experiment:
    """Return a built-in table, a saved experiment, or its final table."""
    experiment = find_experiment(name_owner(name))
    if experiment.is_packaged:
        return replace(experiment, precision=choose_precision())
    require_profile(experiment, profile)
    if not is_final_name(name):
        return experiment
    results = Results(read_site().store)
    return find_best_trials(experiment, expand_experiment(experiment, profile), results).declare_table()


def require_profile(experiment: Experiment, profile: str) -> None:
    """Raise ConfigError if the runs of a saved experiment belong to another profile."""
    if experiment.profile not in ("", profile):
        problem = f"{experiment.name} has the {experiment.profile} profile, not {profile}"
        listing = f"`harness plan {experiment.name} --runs` lists the keys"
        raise ConfigError(problem, f"use --profile {experiment.profile}, or name a run by its key ({listing})")
