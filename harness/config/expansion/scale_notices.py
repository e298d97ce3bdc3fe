"""Tell the user before any run how the profile and the table treat their values."""

from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path

from harness.config.expansion.descriptions import (
    abbreviate,
    describe_training,
    describe_tuning,
    describe_unapplied_settings,
)
from harness.config.expansion.table_spec import TableSpec
from harness.config.experiment.labels import title_dataset, title_row
from harness.config.find_files import is_file_name
from harness.config.settings.layers import select_literal
from harness.config.settings.names import CROP_SCALE, FURTHER_VIEWS, OF_BOTH_VIEWS, VIEWS, split_views
from harness.config.settings.views import read_views
from harness.core.formulas import to_plain_text
from harness.core.text import escape_controls, join_words, pluralize

_LENGTH_SETTINGS = ("schedule.epochs", "data.dataset")


def list_scale_notices(table_spec: TableSpec) -> list[str]:
    notices = [
        *_describe_unscaled(table_spec),
        *_describe_overruled(table_spec),
        *_describe_overridden_cells(table_spec),
        *describe_unapplied_settings(table_spec, in_users_words=True),
        *_describe_kept_crops(table_spec),
        *_describe_dropped_crops(table_spec),
        *describe_unequal_lengths(table_spec),
        *_describe_unequal_tuning(table_spec),
    ]
    return [escape_controls(to_plain_text(notice)) for notice in dict.fromkeys(notices)]


def _describe_unscaled(table_spec: TableSpec) -> Iterator[str]:
    for cell in table_spec.cells:
        spec = cell.pretraining
        if spec is None or not cell.is_unscaled:
            continue
        file = Path(cell.declared.recipe).name
        length = describe_training([spec], [cell])
        yield (
            f"The {table_spec.profile} profile does not scale down {file}, which does not extend a built-in recipe: "
            f"it trains {spec.model.encoder} at {spec.data.image_size} px for {length}. "
            "Built-in evaluations are still scaled down."
        )
        method = cell.declared.method
        in_file = select_literal(cell.effects.requested).keys() - cell.declared.overrides.keys()
        if method and (replaced := [name for name in split_views(method.recipe) if name in in_file]):
            yield f"{file} overrides {join_words(replaced)} in the recipe of {method.name}."


def _describe_overruled(table_spec: TableSpec) -> Iterator[str]:
    """Say which values in the user's files a cell or a preset replaces."""
    settings_by_row = defaultdict[str, list[str]](list)
    for cell in table_spec.all_cells:
        if custom := cell.declared.custom:
            settings_by_row[custom.label] += custom.overruled
        else:
            settings_by_row[Path(cell.declared.recipe).name] += cell.effects.overruled
    if dropped := table_spec.experiment.origin.dropped:
        yield f"A later statement overrides {join_words(dropped)} in the experiment's file."
    subject = "The table" if table_spec.experiment.cells else "A later preset"
    for row, settings in settings_by_row.items():
        if settings:
            yield f"{subject} overrides {join_words(dict.fromkeys(settings))} in the recipe of {row}."


def _describe_overridden_cells(table_spec: TableSpec) -> Iterator[str]:
    """Say which values of the cells an override replaces. It is refused if the cells compare these values."""
    rows_by_override = defaultdict[str, list[str]](list)
    for cell in table_spec.all_cells:
        changes = cell.declared.changes
        for setting, override in cell.declared.overrides.items():
            if setting in changes and changes[setting].value != override.value:
                rows_by_override[f"{override.where} overrides {setting}"].append(cell.row)
    for statement, rows in rows_by_override.items():
        yield f"{statement} in the cell {abbreviate(dict.fromkeys(rows))}."


def _describe_kept_crops(table_spec: TableSpec) -> Iterator[str]:
    """Say that a crop scale for both main views does not apply to the local crops."""
    for cell in table_spec.all_cells:
        of_user = select_literal(cell.effects.requested)
        if cell.pretraining and set(OF_BOTH_VIEWS[CROP_SCALE]) <= of_user.keys():
            for group in cell.pretraining.data.views.further:
                if f"{FURTHER_VIEWS}.{group}.crop_scale" not in of_user:
                    yield f"crop_scale applies only to the two main views; the others have further.{group}.crop_scale."


def _describe_dropped_crops(table_spec: TableSpec) -> Iterator[str]:
    """Warn if a multi-crop method gets augmentations that have only two views."""
    for cell in table_spec.cells:
        spec = cell.pretraining
        method = cell.declared.method
        views = cell.declared.overrides.get(VIEWS)
        if not (spec and method and views):
            continue
        preset = method.recipe.get(VIEWS)
        if not (isinstance(preset, str) and any(name.startswith(FURTHER_VIEWS) for name in read_views(preset))):
            continue
        if len(spec.data.views.with_sizes(spec.data.image_size)) == 2:
            chosen = Path(str(views.value)).name
            yield f"Warning: with augmentations={chosen}, {method.name} trains without its local crops."


def describe_unequal_lengths(table_spec: TableSpec) -> list[str]:
    """Return a warning if the recipes of compared rows have different epochs or datasets."""
    experiment = table_spec.experiment
    if experiment.table and not any(is_file_name(cell.recipe or cell.method) for cell in experiment.cells):
        return []  # the paper sets the training length of its rows, and custom rows use BYOL's
    lengths: dict[str, str] = {}
    for cell in table_spec.cells:
        spec = cell.pretraining
        if spec is None or any(setting in cell.declared.changes for setting in _LENGTH_SETTINGS):
            continue
        parts = []
        if "schedule.epochs" not in experiment.varied:
            parts.append(pluralize(spec.schedule.epochs, "epoch"))
        if "data.dataset" not in experiment.varied:
            parts.append(title_dataset(spec.data.dataset))
        lengths.setdefault(" on ".join(parts), title_row(experiment, cell.declared))
    if len(lengths) < 2:
        return []
    rows = "; ".join(f"{row}: {length}" for length, row in lengths.items())
    return [f"Warning: the training lengths differ ({rows}). Use --set epochs=N and --data for a fair comparison."]


def _describe_unequal_tuning(table_spec: TableSpec) -> Iterator[str]:
    """Warn if the best configurations of several methods are selected from different numbers of candidates."""
    counts = set(table_spec.count_configurations().values())
    if len(counts) > 1 and not table_spec.shows_all_test_results:
        yield (
            f"Warning: the methods are not tuned equally ({describe_tuning(table_spec, 'configuration')}). "
            "For a fair comparison, also vary settings of the methods that have fewer."
        )
