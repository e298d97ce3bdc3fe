"""State the budget and the ranges of a search, for the caption of the table that tests its winners."""

from __future__ import annotations

from typing import Any

from harness.config.expanded_table import ExpandedTable
from harness.config.experiment_files import short_name
from harness.config.labels import METHOD_COLUMN, lower_heading, title_settings
from harness.config.search import SearchRange, Tuning, parse_search_space
from harness.core.wording import join_words, pluralize


def describe_tuning(expansion: ExpandedTable, tuning: Tuning) -> str:
    """Return how many trials each method has had, from which ranges, and how the winners were chosen."""
    experiment, search, methods = expansion.experiment, tuning.search, dict[int, list[object]]()
    for cell, values in expansion.row_values.items():
        if cell in tuning.trials or not expansion.declared[cell].imported:
            methods.setdefault(tuning.trials.get(cell, 0), []).append(values[METHOD_COLUMN])
    has_several = sum(map(len, methods.values())) > 1
    budget = ", ".join(f"{pluralize(count, 'trial')} for {join_words(names)}" for count, names in methods.items())
    if len(methods) == 1:
        budget = pluralize(next(iter(methods)), "trial") + " per method" * has_several
    space, titles = parse_search_space(search.over), title_settings(experiment, experiment.varied)
    ranges = (_describe_range(lower_heading(title), space[name]) for name, title in titles.items() if name in space)
    details = "; ".join(("quasi-random search", *ranges))
    winner = "Each method's best trial" if has_several else "The best trial"
    choice = f"{winner} on the validation split was repeated with new seeds"
    return f"Budget: {budget} ({details}). {choice}"


def _describe_range(title: str, options: SearchRange | list[Any]) -> str:
    if isinstance(options, list):
        return f"{title} among {join_words(map(short_name, options))}"
    scale = " on a log scale" * (options.distribution == "log")
    return f"{'1 - ' * options.complement}{title} from {options.low:g} to {options.high:g}{scale}"
