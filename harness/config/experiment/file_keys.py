"""Convert between an `Experiment` and the keys of its YAML file, and merge further keys into an experiment.

A file has the fields of `Experiment` and of `Display` side by side. A file that extends an experiment, and the options
of a command, are merged into that experiment by these rules:

| key                                        | rule                                                               |
|--------------------------------------------|--------------------------------------------------------------------|
| `cells`, `metrics`, `legend`, `notes`      | new entries are appended                                           |
| `methods`, `encoders`                      | likewise, but a row replaces a row of the same name, and its label |
| `set`, `grid`, `paired`, `search.over`     | a new value replaces the former values that it covers, in any key  |
| `labels`, `best`, `search`, other mappings | updated by key                                                     |
| all others                                 | replaced                                                           |
"""

import re
from collections.abc import Callable, Iterable, Mapping
from dataclasses import asdict, fields, replace
from typing import Any

from harness.config.experiment.definition import (
    DATASET_KEYS,
    MAX_SEEDS,
    Experiment,
)
from harness.config.experiment.display import Display
from harness.config.find_files import (
    short_name,
)
from harness.config.place import Place
from harness.config.settings.layers import BASE_LR, OPTIMIZER
from harness.config.settings.names import CLEARABLE_SECTIONS, VIEWS_KEYS, split_views
from harness.core.from_dict import StructureError, from_dict, unknown_name_message
from harness.specs.run_key import is_within_any


def list_keys(experiment: Experiment) -> dict[str, Any]:
    """Return the value of every key that the experiment's file may have."""
    names = [key.name for key in fields(experiment) if key.name not in ("display", "origin")]
    return {name: getattr(experiment, name) for name in names} | vars(experiment.display)


def map_keys(experiment: Experiment, convert: Callable[[dict[str, Any]], Mapping[str, Any]]) -> Experiment:
    """Apply a function to the keys of the experiment's file, given as plain data."""
    nested = asdict(experiment)
    flat = nested | nested["display"]
    converted = convert({key: flat[key] for key in list_keys(experiment)})
    return _replace_keys(experiment, _parse_keys(converted))


def merge_keys(base: Experiment, keys: Mapping[str, Any], places: Mapping[str, Place]) -> Experiment:
    """Merge the keys of a file or of options into an experiment. `places` locates the keys, for error messages.

    >>> base = Experiment(methods=("byol",), set={"schedule.epochs": 5})
    >>> merged = merge_keys(base, {"methods": ["simclr"], "grid": {"schedule.epochs": [5, 10]}, "seeds": 2}, {})
    >>> merged.methods, merged.set, merged.grid, merged.seeds
    (('byol', 'simclr'), {}, {'schedule.epochs': [5, 10]}, (0, 1))
    """
    located = base.with_origin(places={**base.origin.places, **places})
    known = list_keys(base)
    for key in keys:
        if key not in known:
            raise located.error(str(key), unknown_name_message(key, ["extends", *known]))

    sections = _find_sections(keys)
    if OPTIMIZER in sections and BASE_LR not in sections and BASE_LR in (*base.set, *base.varied):
        problem = f"the learning rate at {base.where(base.find_key_of(BASE_LR))} was chosen before this optimizer"
        raise located.error(f"{sections[OPTIMIZER]}.{OPTIMIZER}", f"{problem}; set {BASE_LR} in the same place")
    base = _without_replaced_settings(base, sections)
    try:
        new = _parse_keys(_complete(keys, base))
    except StructureError as error:
        raise located.error(error.key, error.problem) from None

    base = _without_labels_of_replaced_rows(base, (*new["methods"], *new["encoders"]))
    old = list_keys(base)
    merged = _replace_keys(base, {key: _merge_values(key, old[key], new[key]) for key in keys})
    all_places = base.origin.places | _renumber_cells(places, len(base.cells))
    return merged.mark_options_as_new(keys).with_origin(places=all_places)


def _replace_keys(experiment: Experiment, values: Mapping[str, Any]) -> Experiment:
    shown = {key: value for key, value in values.items() if key in vars(experiment.display)}
    return replace(experiment.with_display(**shown), **{key: values[key] for key in values.keys() - shown})


def _parse_keys(data: Mapping[str, Any]) -> dict[str, Any]:
    """Convert the keys of a file to the types of `Experiment` and `Display`."""
    shown = {key: value for key, value in data.items() if key in vars(Display())}
    experiment = from_dict(Experiment, {key: value for key, value in data.items() if key not in shown})
    return list_keys(replace(experiment, display=from_dict(Display, shown)))


def _complete(keys: Mapping[str, Any], base: Experiment) -> dict[str, Any]:
    """Write out the short forms of `seeds` and `evaluate`, and add the fields of the base's search to a new one."""
    completed = dict(keys)
    if type(keys.get("seeds")) is int:
        completed["seeds"] = list(range(min(keys["seeds"], MAX_SEEDS + 1)))
    match keys.get("evaluate"):
        case [only]:  # so that equal experiments compare equal
            completed["evaluate"] = only
    search = keys.get("search")
    if base.search and isinstance(search, dict):
        completed["search"] = asdict(base.search) | search
        over = search.get("over", {})
        if isinstance(over, dict):
            completed["search"]["over"] = base.search.over | over
    return completed


def _find_sections(keys: Mapping[str, Any]) -> dict[str, str]:
    """Map each setting in a file to its section, such as `set` or `grid`. Types are validated later."""
    sections = {section: keys.get(section) for section in ("set", "grid", "paired")}
    if isinstance(search := keys.get("search"), dict):
        sections["search"] = search.get("over")
    found = {setting: key for key, setting in DATASET_KEYS.items() if keys.get(key)}
    for section, values in sections.items():
        if isinstance(values, dict):
            found |= dict.fromkeys(map(str, values), section)
    return found


def _without_replaced_settings(base: Experiment, sections: Mapping[str, str]) -> Experiment:
    """Return the experiment without the settings that move to other sections, or that a preset or all views replace."""
    whole = [name for name in sections if name in VIEWS_KEYS or name.endswith(CLEARABLE_SECTIONS)]
    former = (*base.set, *base.varied)
    covered = [name for name in former if is_within_any(name, whole) or name in split_views(sections, former)]
    dropped = tuple(name for name in covered if name not in sections)

    def keep(section: str, values: Mapping[str, Any]) -> dict[str, Any]:
        return {name: values[name] for name in values if sections.get(name, section) == section and name not in dropped}

    base = base.with_origin(dropped=(*base.origin.dropped, *dropped))
    base = _replace_keys(base, {key: None for key, setting in DATASET_KEYS.items() if setting in sections})
    search = base.search
    if search is not None:
        over = keep("search", search.over)
        search = replace(search, over=over) if over else None
    by_row = {}
    for row, combinations in base.row_combinations.items():
        kept = tuple(keep("", combination) for combination in combinations)
        if any(kept):
            by_row[row] = kept
    return replace(
        base,
        set=keep("set", base.set),
        grid=keep("grid", base.grid),
        paired=keep("paired", base.paired),
        row_combinations=by_row,
        search=search,
    )


def _without_labels_of_replaced_rows(base: Experiment, rows: Iterable[str]) -> Experiment:
    """Drop the label of each method or encoder that another file of the same name replaces."""
    old_rows = (*base.methods, *base.encoders)
    replaced = {short_name(row) for row in rows if row not in old_rows} & set(map(short_name, old_rows))
    return base.with_display(labels={row: text for row, text in base.display.labels.items() if row not in replaced})


def _merge_values(key: str, old: Any, new: Any) -> Any:
    """Merge a file's value for a key with the value in the experiment that the file extends."""
    if key == "best" and isinstance(new.get("labels"), dict):
        return old | new | {"labels": old.get("labels", {}) | new["labels"]}
    if isinstance(new, dict):
        return old | new
    if key in ("methods", "encoders"):
        replacing = {short_name(row): row for row in new}
        rows = [replacing.get(short_name(row), row) for row in old]
        return tuple(dict.fromkeys((*rows, *new)))
    if key in ("cells", "metrics", "legend", "notes"):
        added = [item for item in new if item not in old]
        return (*old, *added)
    return new


def _renumber_cells(places: Mapping[str, Place], earlier_cells: int) -> dict[str, Place]:
    """Shift the cell indices in a file's places by the number of inherited cells."""
    renumbered = {}
    for key, place in places.items():
        if match := re.fullmatch(r"cells\[(\d+)(.*)", key, re.DOTALL):
            number, rest = match.groups()
            renumbered[f"cells[{earlier_cells + int(number)}{rest}"] = place
        else:
            renumbered[key] = place
    return renumbered
