"""Choose the winner of each method in a search on the validation split, and test it with new seeds."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

from harness.config.expanded_table import ExpandedTable
from harness.config.experiment import Experiment, name_best
from harness.config.grid import list_combinations
from harness.config.search import Tuning
from harness.core.errors import ConfigError
from harness.core.wording import pluralize
from harness.reporting.frame import score_cells, tabulate_results
from harness.reporting.seed_results import collect_results
from harness.tracking.results import Results


def declare_best(expansion: ExpandedTable, results: Results) -> Experiment:
    """Return the experiment that tests each method's winner, all with the same seeds, which the search has not used."""
    experiment = expansion.experiment
    assert experiment.search is not None, "the caller has a search"
    winners = _choose_winners(expansion, results)
    # the other labels name columns and rows that only the table of the search has
    kept = {
        *experiment.varied,
        *experiment.set,
        *experiment.methods,
        *(cell.row for cell in expansion.declared.values()),
    }
    kept.update(str(value) for values in winners.values() for value in values.values())
    first_seed = max(experiment.seeds) + 1
    return replace(
        experiment,
        name=name_best(experiment.name),
        row_combinations={row: (values,) for row, values in winners.items()},
        best_of=experiment.name,
        tuning=Tuning(experiment.search, {row: _count_trials(expansion, row) for row in winners}),
        search=None,
        seeds=tuple(range(first_seed, first_seed + experiment.search.seeds)),
        test="all",
        baseline=trial.row if (trial := expansion.declared.get(experiment.baseline)) else experiment.baseline,
        caption="",
        labels={name: text for name, text in experiment.labels.items() if name in kept},
    )


def _count_trials(expansion: ExpandedTable, row: str) -> int:
    """Return how many trials a row has had; those that differ only in a setting which it lacks are one."""
    keys = {}  # one for each cell, however many seeds it has
    for replicate in expansion.replicates:
        if expansion.declared[replicate.cell].row == row:
            keys[replicate.cell] = replicate.evaluation_key
    return len(set(keys.values()))


def _choose_winners(expansion: ExpandedTable, results: Results) -> dict[str, dict[str, Any]]:
    """Return for each searched row the combination with the best validation score; of equal ones, the first."""
    scores = score_cells(expansion, tabulate_results(expansion, collect_results(expansion, results)))
    first = list_combinations(expansion.experiment)[0]  # stays for a row whose trials were all the same run
    trained = (expansion.declared[one.cell] for one in expansion.replicates if one.pretraining)
    winners = {cell.row: first for cell in trained if cell.varied}
    for cells in expansion.group_cells_by_row():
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
