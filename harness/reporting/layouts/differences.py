"""Find the settings in which the rows of a table differ, although no column shows them.

The caption names these settings, and a small table in the notes has their values.
"""

import re
from collections import defaultdict
from collections.abc import Container, Iterator, Mapping, Sequence
from typing import Any, NamedTuple

from harness.config.expansion.cell import Cell
from harness.config.expansion.descriptions import abbreviate
from harness.config.expansion.expand import declared_cell_ids
from harness.config.expansion.table_spec import TableSpec
from harness.config.experiment.labels import (
    METHOD_COLUMN,
    describe_values,
    join_titles,
    lower_heading,
    title_settings,
    value_to_label,
)
from harness.config.find_files import short_name
from harness.config.settings.names import EVALUATION_PREFIX, split_views
from harness.core.text import join_words, shorten_hashes
from harness.reporting.layouts.adapted_layout import add_paper_names
from harness.specs.views import RESET_IF_ZERO

_PRETRAINING_SIZE = "data.image_size"
_EVALUATION_SIZE = "evaluate.data.image_size"
# The caption gives these for the trained rows, so a reader needs the values of the other rows, and not only the name.
_WITH_VALUES = ("model.encoder", "model.width", _PRETRAINING_SIZE, _EVALUATION_SIZE)
# the first setting of a pair needs no mention if it equals the second
USUALLY_EQUAL = {
    "schedule.bn_batch_size": "schedule.batch_size",
    _EVALUATION_SIZE: _PRETRAINING_SIZE,
    "evaluate.data.dataset": "data.dataset",
}
# settings that identify something, or that follow from a setting that is shown
_UNSHOWN = re.compile(
    r"(?!objective\.settings)(.*\.)?(kind|seed|recipe_version|version|split_id|store|is_toy)"
    r"|objective\.(predictor|method\..*)"
    r"|model\.(weights|definition)\.(?!tensors_sha256|definition_sha256).*"
)
# details that are not worth a line merely because some rows lack them
_DETAILS = re.compile(
    r"objective\.beta|data\.views\.(further\.\w+\.(?!count|size)|transform\.(?!sha256)|(first|second)\.).*"
)
_OF_BUILT_IN_LOSS = ("objective.beta", "objective.normalization", "objective.scaled")
_ABSENT = "--"
_MOST_COLUMNS = 4  # with more rows to compare, the settings become the columns if there are fewer of them


class _Differing(NamedTuple):
    """A setting that differs, with its value in the cells to which it applies, by the id of their main cell."""

    name: str
    values: dict[str, Any]
    evaluation: str


def describe_differences(table_spec: TableSpec) -> str:
    """Return a sentence such as `The rows also differ in encoder (Theirs: resnet18) and projector.`, or none."""
    table_spec, cells = _choose_cells(table_spec)
    topics = []
    parts = []
    for setting in _find_differing(cells, table_spec):
        if setting.name in _WITH_VALUES:
            title = join_titles(table_spec.experiment, [setting.name])
            if values := _list_values(setting, table_spec):
                parts.append(f"{'pretraining ' if setting.name == _PRETRAINING_SIZE else ''}{title} ({values})")
        elif _are_distinct(setting.values) or not setting.name.startswith("objective."):  # or it defines one method
            topics.append(re.sub(r"^(data\.views|model\.\w+)\..*", r"\1", setting.name))
    parts += map(lower_heading, title_settings(table_spec.experiment, topics).values())
    return f"The rows also differ in {join_words(sorted(set(parts)))}." if parts else ""


def tabulate_settings(table_spec: TableSpec) -> tuple[tuple[str, ...], ...]:
    """Return the headings and rows of a table with the values that differ; cells with equal values appear once.

    >>> from harness.study.study import Study
    >>> (table_spec,) = Study(["byol", "simclr"]).resolved.table_specs
    >>> headings, *rows = tabulate_settings(table_spec)
    >>> headings, [row for row in rows if row[0] == "objective.target"]
    (('Setting', 'BYOL', 'SimCLR'), [('objective.target', 'ema', 'online')])
    """
    table_spec, cells = _choose_cells(table_spec)
    experiment = table_spec.experiment
    settings = [setting for setting in _find_differing(cells, table_spec) if setting.name not in experiment.varied]
    groups = defaultdict[tuple[str, tuple[str, ...]], list[Cell]](list)  # by row and values
    for cell in cells:
        values = [setting.values.get(cell.id, _ABSENT) for setting in settings]
        if any(cell.id in setting.values for setting in settings):
            groups[cell.row, tuple(shorten_hashes(value_to_label(value)) for value in values)].append(cell)
    if not groups:
        return ()

    names = []
    for setting in settings:
        is_first = setting.evaluation in ("", experiment.evaluations[0])
        names.append(setting.name if is_first else f"{setting.name} ({short_name(setting.evaluation)})")
    rows = [(_name_group(group, table_spec), *texts) for (_, texts), group in groups.items()]
    if len(rows) > max(len(names), _MOST_COLUMNS):
        return ("Row", *names), *rows
    return tuple(zip(("Setting", *names), *rows, strict=True))


def _name_group(cells: Sequence[Cell], table_spec: TableSpec) -> str:
    """Name some cells of one row by their method and, unless they are the whole row, by their common swept values."""
    first = cells[0]
    if first.declared.custom or not first.declared.trial:
        return _name_cell(first)
    labels = first.labels.columns
    common = {}
    if len(cells) < len(table_spec.swept_rows[first.row]):
        for setting, title in title_settings(table_spec.experiment, first.swept_settings).items():
            if all(cell.labels.columns[setting] == labels[setting] for cell in cells):
                common[title] = labels[setting]
    return ", ".join(filter(None, (str(labels[METHOD_COLUMN]), describe_values(common))))


def _name_cell(cell: Cell) -> str:
    return cell.labels.row if cell.declared.custom else cell.labels.full


def _choose_cells(table_spec: TableSpec) -> tuple[TableSpec, Sequence[Cell]]:
    """Return the table with the names of its cells, and the cells to compare.

    The paper's labels say how its own rows differ. So a row that is added to its table is compared with only one of
    them: the cell that it repeats, or else the first.
    """
    if not table_spec.experiment.table:
        return table_spec, table_spec.all_cells
    papers_rows = declared_cell_ids(table_spec.experiment.table)
    added: dict[str, Cell] = {}
    for cell in table_spec.all_cells:
        if not (cell.row in papers_rows or cell.is_untrained_baseline):
            added.setdefault(cell.declared.custom.row if cell.declared.custom else cell.row, cell)
    if not added:
        return table_spec, ()
    rows = {cell.row for cell in added.values()}
    rows |= {cell.declared.custom.byol_cell_id if cell.declared.custom else papers_rows[0] for cell in added.values()}
    named = add_paper_names(table_spec)
    return named, [cell for cell in named.all_cells if cell.row in rows]


def _find_differing(cells: Sequence[Cell], table_spec: TableSpec) -> Iterator[_Differing]:
    """Yield the settings that differ among the networks, among the pretraining runs, or within an evaluation."""
    networks = {}
    pretrainings = defaultdict[str, dict[str, Any]](dict)
    evaluations = defaultdict[str, dict[str, dict[str, Any]]](dict)
    for cell in cells:
        main_id = cell.declared.main_id
        encoder, width, _ = cell.encoder.architecture
        networks[main_id] = {"model.encoder": encoder, "model.width": width}
        if size := cell.deviations.pretraining_size:
            networks[main_id][_PRETRAINING_SIZE] = size
        for name, value in _list_settings(cell).items():
            if name.startswith(EVALUATION_PREFIX):
                evaluations[cell.declared.evaluation_name].setdefault(main_id, {})[name] = value
            elif cell.pretraining and name not in _WITH_VALUES:
                pretrainings[main_id][name] = value

    stated = {name for cell in cells for name in cell.settings if not _DETAILS.fullmatch(name)}  # without defaults
    found = [*_compare(networks), *_compare(pretrainings, stated)]
    for evaluation, settings_by_cell in evaluations.items():
        found += _compare(settings_by_cell, evaluation=evaluation)
    values = {setting.name: setting.values.items() for setting in found}
    # of the two image sizes, the one that all rows have is stated
    repeated = USUALLY_EQUAL | {_PRETRAINING_SIZE: _EVALUATION_SIZE, _EVALUATION_SIZE: ""}
    swept = split_views(dict.fromkeys(table_spec.experiment.varied), earlier=values)
    for setting in found:
        is_swept = any(f"{setting.name}.".startswith(f"{name}.") for name in swept)
        repeats_another = setting.values.items() <= values.get(repeated.get(setting.name, ""), {}.items())
        if not repeats_another and (not is_swept or setting.name in _WITH_VALUES):
            yield setting


def _list_settings(cell: Cell) -> dict[str, Any]:
    """Return the settings that have an effect on a cell, with their defaults."""
    settings = dict(cell.settings_with_defaults)
    if method := cell.declared.method:
        settings |= {"objective.name": method.name} | dict.fromkeys((*method.unused, *_OF_BUILT_IN_LOSS))
    for name, value in cell.settings_with_defaults.items():
        view, _, switch = name.rpartition(".")
        if switch in RESET_IF_ZERO and value == 0:
            settings |= dict.fromkeys(f"{view}.{parameter}" for parameter in RESET_IF_ZERO[switch])
    return {name: value for name, value in settings.items() if value is not None}


def _compare(
    settings_by_cell: Mapping[str, Mapping[str, Any]], stated: Container[str] = (), evaluation: str = ""
) -> Iterator[_Differing]:
    """Yield the settings that have several values, and those among `stated` that only some of the cells have."""
    values_by_name = defaultdict[str, dict[str, Any]](dict)
    for cell_id, settings in settings_by_cell.items():
        for name, value in settings.items():
            values_by_name[name][cell_id] = value
    for name, values in sorted(values_by_name.items()):
        is_lacking = name in stated and len(values) < len(settings_by_cell)
        if (is_lacking or _are_distinct(values)) and not _UNSHOWN.fullmatch(name):
            yield _Differing(name, values, evaluation)


def _are_distinct(values: Mapping[str, Any]) -> bool:
    return len(set(map(repr, values.values()))) > 1


def _list_values(setting: _Differing, table_spec: TableSpec) -> str:
    """Return a text such as `Theirs: 224; others: 32`, without the cells whose labels show the value."""
    names_by_value = defaultdict[Any, dict[str, None]](dict)
    is_complete = True
    for cell_id, value in setting.values.items():
        cell = table_spec.find_cell(cell_id)
        swept = {setting.name, USUALLY_EQUAL.get(setting.name)} & cell.declared.combination.keys()
        if setting.name in swept or any(cell.declared.combination[str(name)] == value for name in swept):
            is_complete = False
        else:
            names_by_value[value_to_label(value)][_name_cell(cell)] = None

    rarest_first = sorted(names_by_value.items(), key=lambda item: len(item[1]))
    parts = [f"{abbreviate(names)}: {value}" for value, names in rarest_first]
    if is_complete and len(rarest_first[-1][1]) > 1:
        parts[-1] = f"others: {rarest_first[-1][0]}"
    return "; ".join(parts)
