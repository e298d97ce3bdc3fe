"""Describe a search or a sweep: what was tried, and which trials have won."""

from collections.abc import Mapping
from typing import Any

from harness.config.expansion.descriptions import describe_tuning, name_some_rows
from harness.config.expansion.table_spec import TableSpec
from harness.config.experiment.labels import lower_heading, title_settings
from harness.config.settings.search import SearchConfig, SearchRange, parse_search_space
from harness.core.text import join_words, pluralize


def describe_search(search: SearchConfig, trials: TableSpec) -> str:
    """Describe the number of distinct trials per method, the search ranges, and how the best trials were selected."""
    ranges = _describe_ranges(parse_search_space(search.over), trials)
    choice = f"the best trial on the validation split was {'repeated with new seeds' if _trains(trials) else 'tested'}"
    if search.stop_early:
        choice = f"poor trials could be stopped early, and {choice}"
    return f"Quasi-random search with {describe_tuning(trials, 'trial')} ({'; '.join(ranges)}); {choice}."


def describe_grid(sweep: TableSpec) -> str:
    """Describe the number of configurations per method, and the values that were tried."""
    ranges = _describe_ranges({}, sweep)
    pairs = " (some only in fixed combinations)" if sweep.experiment.paired else ""
    counts = describe_tuning(sweep, "configuration")
    return f"Selected on the validation split from {counts}: {'; '.join(ranges)}{pairs}."


def _trains(table_spec: TableSpec) -> bool:
    """Return whether every searched row is pretrained. The seeds of a given encoder need not be new."""
    return not any(cell.declared.imported for cell in table_spec.all_cells if cell.declared.trial)


def _describe_ranges(space: Mapping[str, SearchRange | list[Any]], trials: TableSpec) -> list[str]:
    """Describe each setting by its range in `space`, or else by the labels of the values that were tried."""
    tuned = [cell for cell in trials.cells if cell.declared.trial]
    texts = []
    for setting, heading in title_settings(trials.experiment, trials.experiment.varied).items():
        cells = [cell for cell in tuned if setting in cell.swept_settings]
        if not cells:
            continue
        title = lower_heading(heading)
        if rows := name_some_rows(cells, tuned):
            title += f" of {rows}"
        options = space.get(setting)
        if not isinstance(options, SearchRange):
            labels = dict.fromkeys(cell.labels.columns[setting] for cell in cells)
            texts.append(f"{title} among {join_words('none' if label is None else label for label in labels)}")
            continue
        if options.complement:
            title = f"1 - {title}"
        scale = " on a log scale" if options.distribution == "log" else ""
        texts.append(f"{title} from {options.low:g} to {options.high:g}{scale}")
    return texts


def describe_winners(best: TableSpec) -> str:
    """Return the message that announces the best trials and their test runs."""
    names = [cell.labels.terminal for cell in best.cells if cell.declared.trial]
    pronoun = "them" if len(names) > 1 else "it"
    test = f"{best.name} tests {pronoun}"
    if _trains(best):
        test += f" with {pluralize(len(best.seeds), 'new seed')}"
    return f"best on the validation split: {'; '.join(names)}; {test}"
