"""Write the caption of an experiment that has no table in a paper: what it compares, and in which setup."""

from collections import defaultdict
from collections.abc import Mapping, Sequence

from harness.config.expansion.cell import Cell
from harness.config.expansion.descriptions import describe_training, name_some_rows
from harness.config.expansion.table_spec import TableSpec
from harness.config.experiment.encoders import WEIGHTS, read_description
from harness.config.experiment.labels import (
    describe_values,
    join_titles,
    title_dataset,
    title_row,
    title_settings,
    value_to_label,
)
from harness.config.settings.names import EVALUATION_PREFIX
from harness.config.settings.profile import replace_bfloat16
from harness.core.text import join_words
from harness.reporting.layouts.differences import USUALLY_EQUAL
from harness.reporting.layouts.table_layout import (
    read_table_layout,
)
from harness.specs.pretraining import PretrainSpec

# the settings that every caption already describes
_MENTIONED_SETTINGS = ("model.encoder", WEIGHTS, "data.image_size", "schedule.epochs")


def write_sweep_caption(table_spec: TableSpec, shown: Sequence[Cell]) -> str:
    """Return what is compared, followed by the training and the evaluation of the cells that are shown."""
    cells = [cell for cell in shown if not cell.is_untrained_baseline]
    pretrainings = [cell.pretraining for cell in cells if cell.pretraining]
    setup = []
    if pretrainings:
        scope = "trained here: " if any(cell.declared.imported for cell in cells) else ""
        setup += [scope + _describe_encoders(table_spec, pretrainings), describe_training(pretrainings)]
    setup.append(_describe_evaluations(cells, {spec.data.dataset for spec in pretrainings}))
    if fixed := _describe_fixed_settings(table_spec):
        setup.append(fixed)
    return f"{_describe_topic(table_spec)} ({', '.join(setup)})"


def _describe_evaluations(cells: Sequence[Cell], pretrained_on: set[str]) -> str:
    """Name the evaluations, each with its datasets, unless everything uses the one dataset of the pretraining."""
    datasets_by_title = defaultdict[str, dict[str, None]](dict)
    for cell in cells:
        title = cell.evaluation_config.description if cell.evaluation_config else "no evaluation"
        datasets_by_title[title][title_dataset(cell.dataset)] = None
    if pretrained_on == {cell.dataset for cell in cells}:
        return join_words(datasets_by_title)
    titles_by_datasets = defaultdict[str, list[str]](list)
    for title, datasets in datasets_by_title.items():
        titles_by_datasets[join_words(datasets)].append(title)
    return ", ".join(f"{join_words(titles)} on {datasets}" for datasets, titles in titles_by_datasets.items())


def _describe_topic(table_spec: TableSpec) -> str:
    """Return what an experiment compares, such as `Effect of τ_base on BYOL, compared with SimCLR`."""
    experiment = table_spec.experiment
    cells = [cell.declared for cell in table_spec.compared_cells]
    titles = {cell.row: "pretrained encoders" if cell.imported else title_row(experiment, cell) for cell in cells}
    main_cells = [cell for cell in cells if cell.trial] or cells[:1]
    main = dict.fromkeys(titles[cell.row] for cell in main_cells)
    if experiment.table:
        base = read_table_layout(experiment.table)
        subject = f"the cells of {base.title}"
    else:
        subject = join_words(main)

    varied = join_titles(experiment, experiment.varied)
    if experiment.display.shows_trials:
        topic = f"Trials of {varied} for {subject}"
    elif experiment.is_final_table and experiment.table:
        topic = f"{subject} with tuned {varied}"
    elif experiment.is_final_table:
        topic = _describe_tuned(table_spec, titles)
    elif varied:
        topic = f"Effect of {varied} on {subject}"
    else:
        topic = subject

    others = dict.fromkeys(title for title in titles.values() if title not in main)
    if others and not experiment.table:
        comma = "," if varied else ""
        topic += f"{comma} compared with {join_words(others)}"
    if cells[0].imported or experiment.table:  # the name of a method keeps its spelling
        topic = topic[0].upper() + topic[1:]
    return topic


def _describe_tuned(table_spec: TableSpec, titles: Mapping[str, str]) -> str:
    """Name each method with only its own tuned settings: `BYOL with tuned τ_base; SimCLR with tuned temperature`."""
    methods_by_settings = defaultdict[str, dict[str, None]](dict)
    for cell in table_spec.compared_cells:
        if settings := join_titles(table_spec.experiment, cell.swept_settings):
            methods_by_settings[settings][titles[cell.row]] = None
    parts = [f"{join_words(methods)} with tuned {settings}" for settings, methods in methods_by_settings.items()]
    return "; ".join(parts)


def _describe_encoders(table_spec: TableSpec, pretrainings: Sequence[PretrainSpec]) -> str:
    """Return the networks and image sizes that are really trained, which a profile may have replaced."""
    encoders = []
    for spec in pretrainings:
        model = spec.model
        encoders.append(f"{model.encoder} x{model.width}" if model.width > 1 else model.encoder)
    text = join_words(dict.fromkeys(encoders))
    starts = {cell.effects.requested.get(WEIGHTS) for cell in table_spec.trained_cells}
    if len(starts) == 1 and (weights := starts.pop()) and weights.value:
        text += f" continued from {read_description(str(weights.value)).title}"
    sizes = sorted({spec.data.image_size for spec in pretrainings})
    return f"{text} at {join_words(sizes)} px"


def _describe_fixed_settings(table_spec: TableSpec) -> str:
    """Describe the overrides that apply to all cells and that the rest of the caption does not mention."""
    experiment = table_spec.experiment
    fixed = replace_bfloat16(experiment.set, experiment.precision)
    repeated = [name for name, other in USUALLY_EQUAL.items() if fixed.get(name) == fixed.get(other)]
    unmentioned = [name for name in fixed if name not in _MENTIONED_SETTINGS and name not in repeated]
    parts = []
    for setting, title in title_settings(experiment, unmentioned).items():
        cells = table_spec.compared_cells if setting.startswith(EVALUATION_PREFIX) else table_spec.trained_cells
        applying = [cell for cell in cells if setting not in cell.effects.unapplied]
        if not applying:  # the winners of a search may all lack it
            continue
        part = describe_values({title: value_to_label(fixed[setting])})
        rows = name_some_rows(applying, cells)
        parts.append(f"{part} for {rows}" if rows else part)
    return ", ".join(parts)
