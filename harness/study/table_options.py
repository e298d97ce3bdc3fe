"""Decide which table options an experiment has: what the user states, and what it inherits from a saved experiment.

An option that the user has just typed or written is refused if it does not fit the table. An inherited one is dropped.
"""

from collections.abc import Iterable
from dataclasses import replace

from harness.config.expansion.table_spec import TableSpec
from harness.config.experiment.cells import BEST_CELL
from harness.config.experiment.copies import read_originals
from harness.config.experiment.definition import Experiment, ExperimentError, find_recipe
from harness.config.experiment.display import Display
from harness.config.experiment.flags import DISPLAY_OPTIONS
from harness.config.experiment.labels import name_value, value_to_label
from harness.config.find_files import short_name
from harness.config.saving import experiment_folder, has_edited_file
from harness.core.from_dict import unknown_name_message
from harness.core.text import join_words, print_notice
from harness.reporting.baseline import find_baseline_cell, match_baseline_rows, pair_with_baseline
from harness.reporting.layouts.added_metrics import check_added_metrics
from harness.reporting.layouts.experiment_layout import build_layout
from harness.reporting.winners import describe_score


def drop_inherited_captions(experiment: Experiment) -> Experiment:
    """Keep only the captions that the user states, because a caption describes the runs that it was written for."""
    inherited = {"caption", "best.caption"}.difference(experiment.origin.new_options)
    options = experiment.display.flatten()
    return experiment.with_only_options({key: value for key, value in options.items() if key not in inherited})


def inherit_options(experiment: Experiment, saved: Experiment, *, replaces: bool) -> Experiment:
    """Give an experiment the table options that are saved under its name, except for those that the user states."""
    if replaces and has_edited_file(experiment):  # the user may have deleted an option there
        return experiment
    inherited = saved.display.flatten()
    if saved.origin.digest != experiment.origin.digest:
        inherited = _list_lasting_options(saved, experiment) | experiment.display.flatten()

    new_options = experiment.origin.new_options
    options = {key: value for key, value in inherited.items() if key not in new_options}
    options |= {key: value for key, value in experiment.display.flatten().items() if key in new_options}
    places = {key: place for key, place in saved.origin.places.items() if key.partition(".")[0] in vars(saved.display)}
    return experiment.with_only_options(options).with_origin(places=places | experiment.origin.places)


def _list_lasting_options(saved: Experiment, experiment: Experiment) -> dict[str, object]:
    """Return the options of a saved experiment that do not describe its runs, or a row that is replaced or gone."""
    saved_rows = {saved.recipe, *saved.methods, *saved.encoders, *read_originals(experiment_folder(saved.name))}
    new_rows = {experiment.recipe, *experiment.methods, *experiment.encoders} - saved_rows
    outdated = {"caption", *(f"labels.{short_name(row)}" for row in new_rows)}
    outdated |= {f"best.{key}" for key in outdated}
    # The final table depends on results, so its options are checked only after saving, too late to clean the file.
    removed = _list_row_names(saved) - _list_row_names(experiment)
    outdated |= {f"best.labels.{row}" for row in removed}
    if saved.display.best.get("baseline") in removed:
        outdated |= {"best.baseline", "best.differences"}
    options = saved.display.flatten()
    inheritable = (*DISPLAY_OPTIONS, "metrics", "best")
    lasting = [key for key in options if key.partition(".")[0] in inheritable and key not in outdated]
    return {key: options[key] for key in lasting}


def _list_row_names(experiment: Experiment) -> set[str]:
    return {short_name(row) for row in (*experiment.methods, *experiment.encoders)}


def drop_unfit_options(experiment: Experiment, table_spec: TableSpec) -> Experiment:
    """Return an experiment without the inherited options that do not fit its table; `table_spec` has its runs.

    Raises ConfigError if an option that the user has just stated does not fit.
    """
    try:
        _check_options(experiment, table_spec)
    except ExperimentError as error:
        options = experiment.display.flatten()
        key = error.key if error.key in options else error.key.partition(".")[0]
        if key not in options or key in experiment.origin.new_options:
            raise
        del options[key]
    else:
        return experiment
    rest = experiment.with_only_options(options)
    return drop_unfit_options(rest, replace(table_spec, experiment=rest.as_sweep()).relabel())


def check_stated_options(experiment: Experiment, table_spec: TableSpec) -> None:
    """Raise ConfigError if an option that the user has just stated does not fit the table."""
    drop_unfit_options(experiment, table_spec)


def _check_options(experiment: Experiment, table_spec: TableSpec) -> None:
    display = experiment.display
    for key in display.flatten():
        if key.startswith("best.") and not experiment.has_final_table:
            raise experiment.error(key, "applies only to a search, or to a sweep of several methods; leave it out")
    check_added_metrics(experiment, table_spec.profile)
    if display.labels or not experiment.is_packaged:
        build_layout(table_spec)
    if display.baseline not in ("", BEST_CELL):
        if not match_baseline_rows(table_spec):
            raise experiment.error("baseline", _explain_baseline(table_spec))
        _require_comparison(table_spec)
    # `--differences` for several tables applies to those that have a baseline, so `check_differences` refuses it
    if display.differences and not display.baseline and "differences" not in experiment.origin.new_options:
        raise experiment.error("differences", "needs a baseline")


def _explain_baseline(table_spec: TableSpec) -> str:
    name = table_spec.experiment.display.baseline
    rows = dict.fromkeys(cell.row for cell in table_spec.all_cells)
    if {name, find_recipe(name, table_spec.experiment.recipe)} & rows.keys():
        return f"{name} is the only method; name one of its cells, such as {table_spec.cells[0].id}"
    return unknown_name_message(name, [*rows, *table_spec.cell_ids], "cell, method or encoder")


def _require_comparison(table_spec: TableSpec) -> None:
    """Raise ConfigError if no cell will be compared with the baseline once all runs have finished."""
    losers = set[str]()
    if not (table_spec.shows_all_test_results or find_baseline_cell(table_spec)):
        for _, *others in table_spec.group_competing_cells():  # it does not matter here which cell wins
            losers.update(cell.id for cell in others)
    cells = [cell for cell in table_spec.all_cells if cell.declared.main_id not in losers]
    if any(pair_with_baseline(table_spec, [(cell, cell.test_metric) for cell in cells if cell.test_metric])):
        return

    name = table_spec.experiment.display.baseline
    baselines = [cell for cell in cells if cell.row == name]
    scores = dict.fromkeys(map(describe_score, cells))
    if len(scores) == 1 and len(baselines) > 1:
        problem = f"no other row has the swept values of {name}; name one of its cells, such as {baselines[0].id}"
    else:
        problem = f"no other row has the dataset and metric of {name} (the rows have {join_words(scores)})"
        problem += "; evaluate the rows alike, or leave out the baseline"
    raise table_spec.experiment.error("baseline", problem)


def check_differences(experiments: Iterable[Experiment]) -> None:
    """Raise ConfigError if differences are requested, but no table has a baseline."""
    tables = [experiment for experiment in experiments if experiment.has_runs]
    if tables and all(experiment.display.differences and not experiment.display.baseline for experiment in tables):
        raise tables[0].error("differences", "needs a baseline; name one with --baseline")


def mention_lost_options(experiment: Experiment, target: Experiment, saved: Experiment | None) -> None:
    """Print the options that an experiment has not inherited from its target, or from what is saved under its name."""
    earlier = {saved.name: saved} if saved else {}
    is_continued = saved is not None and saved.origin.digest == experiment.origin.digest
    if target.origin.was_saved and not is_continued:
        earlier[target.name] = target
    for name, predecessor in earlier.items():
        mention_dropped_options(experiment, name, predecessor.display)


def mention_dropped_options(experiment: Experiment, name: str, earlier: Display) -> None:
    """Print the `earlier` options, of the experiment `name`, that an experiment has lost without the user's asking."""
    kept = {*experiment.display.flatten(), *experiment.origin.new_options}
    dropped = [f"{key}: {value}" for key, value in earlier.flatten().items() if value and key not in kept]
    if dropped:
        print_notice(f"dropped table options of {name} that may no longer apply ({'; '.join(dropped)})")


def mention_ambiguous_labels(table_spec: TableSpec) -> None:
    """Say how to label a swept value that is named like a row, such as the augmentations `byol`."""
    experiment = table_spec.experiment
    labels = experiment.display.labels
    rows = [row for row in table_spec.rows if row in labels and f"labels.{row}" in experiment.origin.new_options]
    for cell in table_spec.all_cells:
        for setting, value in cell.declared.combination.items():
            row = value_to_label(value)
            if row in rows and name_value(setting, value) not in labels:
                spelling = f"{experiment.spell(setting)}:{row}"
                print_notice(f"the label of {row} renames the method; to rename the value, label {spelling} instead")
