"""Derive an experiment's default name from its content: a short stem and a short hash, as in `byol-tau-3f2a`."""

import re
from collections.abc import Collection
from contextlib import suppress
from pathlib import Path

from harness.config.experiment.definition import FINAL_SUFFIX, Experiment, is_final_name, name_owner
from harness.config.experiment.reading import read_saved, saved_names
from harness.config.experiment.valid_names import is_reserved_name, is_valid_name
from harness.config.find_files import short_name
from harness.config.settings.names import shorten_name
from harness.core.errors import ConfigError
from harness.core.text import join_words
from harness.specs.encoders import FILE_ENDINGS

_SHORT_LENGTH = 40  # a longer stem leaves out details
_MAX_LENGTH = 70
_HASH_DIGITS = 4


def choose_default_name(experiment: Experiment) -> str:
    """Return the rows or the table, then what is changed, then the hash: `byol-tau-3f2a`, `table5b-epochs100-91c0`."""
    rows = sorted(map(_name_value, (*experiment.methods, *experiment.encoders)))
    if len("-and-".join(rows)) > _SHORT_LENGTH and len(rows) > 1:
        rows = [f"{len(rows)}-{'rows' if experiment.methods else 'encoders'}"]
    if experiment.table and rows:
        added = re.sub(r"[^A-Za-z0-9]+", "-", "-and-".join(rows))
        rows = [f"table{experiment.table}", "with", added[:_SHORT_LENGTH].strip("-")]
    elif experiment.table:
        rows = [f"table{experiment.table}"]
    elif experiment.recipe:
        rows = [short_name(experiment.recipe), *rows]
    elif not experiment.methods:
        rows = ["evaluate", *rows] if rows else ["cells"]

    data = [_name_value(name) for name in (experiment.data, experiment.evaluate_on) if name]
    fixed = []
    for setting, value in sorted(experiment.set.items()):
        separator = "_" if isinstance(value, str) else ""
        fixed.append(_name_setting(setting) + separator + _name_value(value))
    swept = sorted(map(_name_setting, experiment.varied))
    search = ["search"] if experiment.search else []

    parts = [*rows, *data, *fixed, *swept, *search]
    if len("-".join(parts)) > _SHORT_LENGTH:
        parts = [*rows, *data, *(swept[:2] or fixed[:1]), *search]
    if len(parts) == 1:  # the plain name belongs to the method or table
        parts.append("changed" if experiment.table else "run")
    name = f"{'-'.join(parts)[:_MAX_LENGTH]}-{experiment.origin.digest[:_HASH_DIGITS]}"
    is_free = experiment.table or (is_valid_name(name) and not is_reserved_name(name))
    return name if is_free else f"my-{name}"


def _name_setting(setting: str) -> str:
    return short_name(shorten_name(setting).replace(".", "_"))


def _name_value(value: object) -> str:
    """Return a value as part of a name; of a path, only the last part without its ending."""
    if not isinstance(value, str):
        return short_name(value)
    return short_name(FILE_ENDINGS.sub("", Path(value).name))


def has_default_name(experiment: Experiment) -> bool:
    """Return whether a name ends in the experiment's hash; a name that the user chose may also end in four digits."""
    return experiment.name.endswith(f"-{experiment.origin.digest[:_HASH_DIGITS]}")


def complete_name(word: str, exported: Collection[str] = ()) -> str:
    """Return the saved experiment or final table that a word names, also by its stem; "" if there is none.

    `exported` are the names in a results file or in MLflow, which come first. A stem always has several parts, so it
    never hides a method or a table of the papers.
    """
    owner = name_owner(word)
    ending = FINAL_SUFFIX if is_final_name(word) else ""
    saved = saved_names()
    spellings = (owner, f"table{owner}")
    for name in spellings:
        if name in exported or name in saved:
            return name + ending
    if "-" not in owner:
        return ""
    pattern = re.compile(rf"(table)?{re.escape(owner)}-([0-9a-f]{{{_HASH_DIGITS}}})")
    matches = list(filter(pattern.fullmatch, exported))
    if not matches:
        for name in filter(pattern.fullmatch, saved):
            with suppress(ConfigError):  # only its whole name leads to a damaged experiment
                if (experiment := read_saved(name)) and has_default_name(experiment):
                    matches.append(name)
    if len(matches) > 1:
        raise ConfigError(f"'{owner}' is ambiguous", f"name one of {join_words(sorted(matches))}")
    return matches[0] + ending if matches else ""
