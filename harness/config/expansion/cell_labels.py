"""Name the cells of a table: by the user's labels, or else by what differs between the cells."""

from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import replace

from harness.config.expansion.cell import Cell, CellLabels
from harness.config.experiment.cells import UNTRAINED_CELL
from harness.config.experiment.definition import Experiment
from harness.config.experiment.encoders import DEFINITION, ENCODER, WEIGHTS, read_description
from harness.config.experiment.labels import (
    METHOD_COLUMN,
    UNTRAINED_TITLE,
    SettingLabel,
    describe_values,
    name_value,
    spell_value,
    title_dataset,
    title_row,
    title_settings,
    value_to_label,
)
from harness.config.find_files import USUAL_EVALUATIONS, short_name
from harness.core.formulas import to_plain_text
from harness.core.text import join_words

MAX_DISTINGUISHING_SETTINGS = 2  # how many settings a name lists to tell two recipes of one method apart
# the settings that characterise a recipe, which are preferred in row names
_MAIN_SETTINGS = ("data.dataset", "model.encoder", "schedule.epochs", "schedule.batch_size")


def label_cells(experiment: Experiment, cells: Sequence[Cell], paper_names: Mapping[str, str]) -> tuple[Cell, ...]:
    """Return all cells of a table with their labels. `paper_names` has the paper's name of a cell, by its id."""
    labeller = _Labeller(experiment, cells, paper_names)
    return tuple(replace(cell, labels=labeller.label(cell)) for cell in cells)


def title_evaluations(experiment: Experiment, cells: Iterable[Cell]) -> dict[str, str]:
    """Return the column heading of each evaluation file: its kind, and what tells it from others of that kind.

    The name of a file comes last, because it may name a dataset that a profile or an option has replaced.
    """
    kinds = {}
    datasets = defaultdict[str, dict[str, None]](dict)
    for cell in cells:
        config = cell.evaluation_config
        file = cell.declared.evaluation_name
        kinds[file] = (config.heading or config.title.capitalize()) if config else "No evaluation"
        datasets[file][title_dataset(cell.dataset)] = None
    headings = {}
    for file, kind in kinds.items():
        heading = kind
        others = [other for other in kinds if other != file and kinds[other] == kind]
        if any(datasets[other] != datasets[file] for other in others):
            heading += f" on {join_words(datasets[file])}"
        if any(datasets[other] == datasets[file] for other in others) and file not in USUAL_EVALUATIONS.values():
            heading += f" ({short_name(file)})"
        headings[file] = experiment.display.labels.get(short_name(file), heading)
    return headings


class _Labeller:
    """Knows the titles of a table's rows, swept settings and evaluations, and combines them for each cell."""

    def __init__(self, experiment: Experiment, cells: Sequence[Cell], paper_names: Mapping[str, str]) -> None:
        compared = [cell for cell in cells if not cell.is_untrained_baseline]
        self._experiment = experiment
        self._unlabelled = experiment.with_display(labels={})
        self._user_labels = experiment.display.labels
        self._paper_names = paper_names
        self._has_several_rows = len({cell.row for cell in compared}) > 1
        self._row_titles = _title_rows(experiment, compared, paper_names)
        self._setting_titles = title_settings(experiment, experiment.varied)
        self._evaluation_titles = title_evaluations(experiment, cells)

    def label(self, cell: Cell) -> CellLabels:
        experiment = self._experiment
        custom = cell.declared.custom
        columns = {} if cell.is_untrained_baseline else self._label_columns(cell)
        full_name = custom_name = self._name_in_full(cell, columns)
        has_papers_cells = experiment.table and not experiment.varied and len(experiment.evaluations) == 1
        if has_papers_cells:
            custom_name = custom.title if custom else ""
        return CellLabels(
            row=custom.label if custom else title_row(experiment, cell.declared),
            original=self._paper_names.get(cell.row) or title_row(self._unlabelled, cell.declared),
            columns=columns,
            full=full_name,
            custom=custom_name,
            terminal=to_plain_text(self._name_as_typed(cell, columns) or custom_name),
            paper=self._paper_names.get(cell.id, ""),
        )

    def _label_columns(self, cell: Cell) -> dict[str, SettingLabel]:
        method = self._row_titles[cell.row]
        if cell.declared.trial:
            method = self._user_labels.get(cell.declared.main_id, method)
        return {METHOD_COLUMN: method, **_label_swept_values(self._experiment, cell, self._row_titles)}

    def _name_in_full(self, cell: Cell, columns: Mapping[str, SettingLabel]) -> str:
        declared = cell.declared
        if cell.is_untrained_baseline:
            return self._add_evaluation(cell, self._user_labels.get(UNTRAINED_CELL, UNTRAINED_TITLE))
        values = ""
        if declared.trial and declared.main_id not in self._user_labels:
            swept = [setting for setting in self._setting_titles if setting in declared.combination]
            values = describe_values({self._setting_titles[setting]: columns[setting] for setting in swept})
        needs_method = self._has_several_rows or declared.imported or not values
        return self._add_evaluation(cell, str(columns[METHOD_COLUMN]) if needs_method else "", values)

    def _name_as_typed(self, cell: Cell, columns: Mapping[str, SettingLabel]) -> str:
        """Return a name such as `BYOL tau=0.9`; empty if the cell is not swept, or if the user has labelled it."""
        declared = cell.declared
        # in a table of winners, a cell has the id of its row, whose label names only the method
        has_label = declared.main_id in self._user_labels and declared.main_id != declared.row
        if has_label or not declared.trial:
            return ""
        words = [str(columns[METHOD_COLUMN])]
        for setting, value in declared.combination.items():
            words.append(f"{self._experiment.spell(setting)}={spell_value(value)}")
        return self._add_evaluation(cell, " ".join(words))

    def _add_evaluation(self, cell: Cell, *parts: str) -> str:
        """Join the parts of a name. Only an additional evaluation is named."""
        if cell.declared.is_extra_evaluation:
            parts += (self._evaluation_titles[cell.declared.evaluation_name],)
        return ", ".join(filter(None, parts))


def _label_swept_values(experiment: Experiment, cell: Cell, rows: Collection[str]) -> dict[str, SettingLabel]:
    """Return a cell's swept values. The label of a value that is named like one of the `rows` needs its setting."""
    labels = experiment.display.labels
    applied = cell.declared.overrides.keys() - cell.effects.unapplied
    swept = {setting: value for setting, value in cell.declared.combination.items() if setting in applied}
    values = {}
    for setting in experiment.varied:
        value = None if setting in cell.effects.unapplied else cell.settings.get(setting)
        # prefer the swept value: specs omit views file names, defaults and τ = 0, and turn 1 into 1.0
        if setting in swept and (value is None or value == swept[setting]):
            value = swept[setting]
        values[setting] = value_to_label(value)
    if ENCODER in swept and f"{DEFINITION}.kind" in cell.settings:  # two files may build networks of the same class
        values[ENCODER] = value_to_label(swept[ENCODER])
    if weights := swept.get(WEIGHTS):
        values[WEIGHTS] = labels.get(short_name(weights), read_description(str(weights)).title)
    for setting, value in values.items():
        if isinstance(value, str):
            words = value.replace("_", " ") if setting.startswith(("objective.", "data.views")) else value
            default = words if value in rows else labels.get(value, words)
            values[setting] = labels.get(name_value(setting, value), default)
    return values


def _title_rows(experiment: Experiment, cells: Sequence[Cell], paper_names: Mapping[str, str]) -> dict[str, str]:
    """Return the title of each row by its id. Rows with a recipe also name the settings that distinguish them."""
    titles = {cell.row: title_row(experiment, cell.declared) for cell in cells}
    for row, name in paper_names.items():
        titles[row] = experiment.display.labels.get(row, name)

    with_recipe = {cell.row: cell for cell in cells if not (cell.declared.imported or cell.row in paper_names)}
    detailed = {}
    for row, cell in with_recipe.items():
        namesakes = [other for other in with_recipe.values() if titles[other.row] == titles[row]]
        differing = _list_differing(experiment, _MAIN_SETTINGS, cell, with_recipe.values())
        differing = differing or _list_differing(experiment, cell.settings, cell, namesakes)
        headings = title_settings(experiment, differing[:MAX_DISTINGUISHING_SETTINGS])
        details = describe_values({text: value_to_label(cell.settings[name]) for name, text in headings.items()})
        detailed[row] = f"{titles[row]} ({details})" if details else titles[row]

    uses = Counter(detailed.values())
    return titles | {row: title if uses[title] == 1 else f"{titles[row]} ({row})" for row, title in detailed.items()}


def _list_differing(experiment: Experiment, settings: Iterable[str], cell: Cell, others: Collection[Cell]) -> list[str]:
    """Return the settings, other than swept ones, in which a cell differs from any of the others."""
    varied = experiment.varied
    differing = []
    for name in settings:
        is_fixed = name in cell.settings and name not in varied
        if is_fixed and any(other.settings.get(name) != cell.settings[name] for other in others):
            differing.append(name)
    return differing
