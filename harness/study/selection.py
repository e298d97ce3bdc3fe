"""Find the experiments and figures that targets and modifiers stand for. No name is looked up after this."""

from __future__ import annotations

import fnmatch
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cache, cached_property
from typing import Any

from harness.config.cells import UNTRAINED_CELL
from harness.config.custom_rows import list_cells_of
from harness.config.encoder_descriptions import read_description
from harness.config.expand import declared_cell_ids, expand_experiment
from harness.config.expanded_table import ExpandedTable
from harness.config.experiment import (
    STATISTICS_KEYS,
    Experiment,
    find_base,
    find_experiment,
    find_recipe,
    read_table,
    saved_names,
    table_ids,
)
from harness.config.experiment_files import PAPER_PROFILE, experiment_file_names, is_file_name
from harness.core.errors import ConfigError
from harness.core.from_dict import unknown_name_message
from harness.core.notice import Say, print_notice
from harness.core.wording import join_words, pluralize
from harness.reporting.layouts.custom_rows import add_custom_series
from harness.reporting.layouts.experiment_layout import build_layout, describe_changes
from harness.reporting.layouts.figure_layout import FigureLayout
from harness.reporting.layouts.figure_yaml import check_references, figure_ids, read_figure_layout
from harness.reporting.layouts.table_layout import TableLayout
from harness.reporting.layouts.table_yaml import read_table_layout, table_layout_ids
from harness.reporting.tables.difference import match_baseline_rows
from harness.reporting.tables.versus import VERSUS_LAYOUT
from harness.specs.datasets import DATASETS
from harness.study.modifiers import (
    Reference,
    import_inputs,
    modify_experiment,
    parse_modifiers,
    read_target_file,
    to_plain,
)
from harness.study.saving import Source, match_saved

Target = Reference | Experiment


@dataclass(frozen=True, kw_only=True)
class Selection:
    """The experiments and figures of a study, with their runs at its profile.

    Attributes:
        experiments: all that are needed, by id, also for figures.
        tables: the ids of those whose tables are requested, in the order in which the user has named them.
        expansions: the runs of the requested tables, and of those cells of others that the figures show.
        patterns: the cells that are to be executed, with wildcards as in a shell; empty for all.
        everything: whether all tables and figures of the papers are requested, which then get an HTML page.
        openings: for each custom experiment, whether it is new, or extends or continues a saved one.

    """

    profile: str
    experiments: dict[str, Experiment]
    tables: tuple[str, ...]
    figures: tuple[FigureLayout, ...] = ()
    expansions: tuple[ExpandedTable, ...]
    patterns: tuple[str, ...] = ()
    everything: bool = False
    openings: tuple[str, ...] = ()

    @cached_property
    def layouts(self) -> dict[str, TableLayout]:
        """Return the layout of each experiment's table."""
        layouts = {expansion.table: build_layout(expansion) for expansion in self.expansions}
        layouts[VERSUS_LAYOUT.table] = VERSUS_LAYOUT
        return {name: layouts.get(name) or read_table_layout(name, ()) for name in self.experiments}

    @cached_property
    def requested(self) -> list[ExpandedTable]:
        """Return the experiments with only those cells that are to be executed."""
        expansions = [one.with_cells(list_requested_cells(one)) for one in self.expansions]
        known, kept = dict.fromkeys(cell for one in expansions for cell in one.cells), set()
        if self.patterns and not known:
            raise ConfigError(
                "--cell: no runs are declared for the requested names, so there are no cells to choose from"
            )
        for pattern in self.patterns:
            if not (matches := fnmatch.filter(known, pattern)):
                raise ConfigError(f"--cell: {unknown_name_message(pattern, known, 'cell')}")
            kept.update(matches)
        return [some for one in expansions if (some := one.with_cells(kept) if self.patterns else one).cells]

    def with_experiment(self, experiment: Experiment) -> Selection:
        """Return the selection with a further table, which takes the place of one with the same name."""
        expansions = {one.table: one for one in (*self.expansions, expand_experiment(experiment, self.profile))}
        return replace(
            self,
            experiments=self.experiments | {experiment.id: experiment},
            tables=tuple(dict.fromkeys((*self.tables, experiment.id))),
            expansions=tuple(expansions.values()),
        )


def list_requested_cells(expansion: ExpandedTable) -> list[str]:
    """Return all cells; but of a paper's table with methods or encoders, only those of the rows that the user named."""
    experiment, cells = expansion.experiment, expansion.declared
    if not (experiment.table and (experiment.methods or experiment.encoders)):
        return list(expansion.cells)
    papers = {*declared_cell_ids(experiment.table), UNTRAINED_CELL}
    named = {name for method in experiment.methods for name in list_cells_of(method, cells.values())}
    return [name for name in expansion.cells if name in named or cells[name].row not in papers]


def select_experiments(
    targets: Sequence[Target], modifiers: Mapping[str, Any], profile: str, say: Say, source: Source | None = None
) -> Selection:
    """Apply modifiers to targets. One that they do not fit is left out with a warning, unless none would remain."""
    changes = parse_modifiers(modifiers)
    if not targets and changes.keys() & {"methods", "encoders"}:
        targets = [Experiment()]
    named, figure_names, everything = read_targets(targets, profile, say, source)
    is_modified, refusals = bool(changes.keys() - {"seeds", *STATISTICS_KEYS}), dict[str, list[str]]()
    figures = _read_figures(figure_names, changes, refusals)
    of_figures = [
        _read_papers_table(name) for name in dict.fromkeys(name for one in figures for name in one.table_ids())
    ]
    bases = [*named, *(base for base in of_figures if base not in named)]
    if "name" in changes and len(bases) > 1:
        raise ConfigError(f"--name: names one experiment, but these targets are {len(bases)}", "leave it out")

    # imports can take minutes, so they wait until it is clear that some target can use them
    fitting = [(base, keys) for base in bases if (keys := _list_fitting_keys(base, changes, refusals)) is not None]
    refusals = {} if everything else refusals
    changes = import_inputs(changes, profile, say) if fitting else changes
    made: list[tuple[Experiment, Experiment, ExpandedTable | None, str]] = []
    for base, keys in fitting:
        try:
            experiment = modify_experiment(base, _fit_encoders(base, {key: changes[key] for key in keys}))
            made.append((base, *_settle(experiment, profile, source)))
        except ConfigError as error:
            if not (is_modified and base.is_packaged) or len(bases) == 1:
                raise
            refusals.setdefault(str(error), []).append(base.name)
    sentences = [f"{', '.join(names)}: {reason}" for reason, names in refusals.items()]
    if sentences and not made:
        raise ConfigError("; ".join(sentences[-2:]))
    for sentence in sentences:
        print_notice(f"left out of {sentence}")

    experiments = {experiment.id: experiment for _, experiment, _, _ in made}
    if clashing := [experiment.name for _, experiment, _, _ in made if experiment != experiments[experiment.id]]:
        raise ConfigError(f"two of these targets are named {clashing[0]}", "give one of them another `name`")
    tables = tuple(dict.fromkeys(experiment.id for base, experiment, _, _ in made if base in named))
    expansions = {expansion.table: expansion for _, _, expansion, _ in made if expansion}
    _check_baselines(list(expansions.values()))
    by_table = {base.table: expansion for base, _, expansion, _ in made if expansion and base.is_packaged}
    drawn = _adapt_figures(figures, by_table, [expansions[name] for name in tables if name in expansions])
    for name in expansions.keys() - tables:
        cells = {one.cell for figure in drawn for one in figure.cell_references() if one.table == name}
        expansions[name] = expansions[name].with_cells(cells)
    return Selection(
        profile=profile,
        experiments=experiments,
        tables=tables,
        figures=drawn,
        expansions=tuple(expansions.values()),
        everything=everything and not is_modified,
        openings=tuple(opening for *_, opening in made if opening),
    )


def read_targets(
    targets: Sequence[Target], profile: str, say: Say, source: Source | None = None
) -> tuple[list[Experiment], list[str], bool]:
    """Return the experiments and the ids of the figures that targets name, and whether these are all of the papers.

    `table5b` and `5b` name the same table, and `table14` names all parts of Table 14. `tables`, or no target at all,
    means all tables and figures of the papers. `no-table9` leaves out Table 9, and every figure that draws its cells.
    """
    custom = [*saved_names(), *(source.definitions if source else ())]
    named = [one if isinstance(one, Experiment) else str(to_plain(one, "target")) for one in targets]
    exclusions = [
        one
        for one in named
        if isinstance(one, str) and one.startswith("no-") and one not in custom and not is_file_name(one)
    ]
    named = [one for one in named if one not in exclusions] or ["tables"]
    found, figures = list[Experiment](), list[str]()
    for target in named:
        if isinstance(target, Experiment):
            found.append(target)
        elif target in ("tables", "figures"):
            found += map(_read_papers_table, table_layout_ids() if target == "tables" else ())
            figures += figure_ids()
        elif name := next((name for name in (target, f"table{target}") if name in custom), None):
            found.append(source.unpack(name) if source and name in source.definitions else find_experiment(name))
        elif is_file_name(target):
            found.append(read_target_file(target, profile, say))
        elif target in experiment_file_names("recipes"):
            found.append(Experiment(recipe=target))
        elif target.startswith("figure"):
            figures += _match_ids(target.removeprefix("figure"), figure_ids(), "figure", custom)
        else:
            known = [*table_layout_ids(), VERSUS_LAYOUT.table]
            found += map(_read_papers_table, _match_ids(target.removeprefix("table"), known, "table", custom))
    for target in exclusions:
        left_out = _match_ids(target.removeprefix("no-").removeprefix("table"), table_layout_ids(), "table", ())
        found = [one for one in found if one.id not in left_out]
        figures = [one for one in figures if set(read_figure_layout(one)[0].table_ids()).isdisjoint(left_out)]
    distinct = [one for number, one in enumerate(found) if one not in found[:number]]
    return distinct, list(dict.fromkeys(figures)), "tables" in named and not exclusions


def _read_papers_table(table: str) -> Experiment:
    """Return a table of the papers; one that shows settings or counts images has no runs."""
    return read_table(table) if table in table_ids() else Experiment(name=f"table{table}", table=table)


def _match_ids(name: str, known: Sequence[str], noun: str, custom: Sequence[str]) -> list[str]:
    if parts := [one for one in known if one == name or (one[:-1] == name and one[-1].isalpha())]:
        return parts
    papers = [*(f"table{one}" for one in table_layout_ids()), *(f"figure{one}" for one in figure_ids())]
    others = ["tables", "figures", *papers, *experiment_file_names("recipes"), *custom]
    raise ConfigError(
        unknown_name_message(name, known, noun if noun == "figure" or name[:1].isdigit() else "target", also=others)
    )


def _read_figures(
    names: Sequence[str], changes: Mapping[str, Any], refusals: dict[str, list[str]]
) -> list[FigureLayout]:
    """Return the figures that can be drawn with these modifiers, and note why the others cannot."""
    figures, read_layout = [], cache(lambda table: read_table_layout(table, declared_cell_ids(table)))
    for layout, document in map(read_figure_layout, names):
        check_references(layout, document, {one: read_layout(one) for one in layout.table_ids() if one in table_ids()})
        unfit = {"grid", "paired", "search", "evaluate", *(() if layout.custom_series else ("methods", "encoders"))}
        if keys := sorted(unfit & changes.keys()):
            reason = f"the paper's figure has no place for {join_words(keys)}; name a table instead"
            refusals.setdefault(reason, []).append(f"figure{layout.figure}")
        else:
            figures.append(layout)
    return figures


def _adapt_figures(
    figures: Sequence[FigureLayout], by_table: Mapping[str, ExpandedTable], shown: Sequence[ExpandedTable]
) -> tuple[FigureLayout, ...]:
    """Return the figures that draw what modifiers have made of their tables; custom rows bring their table's figure."""
    pairs = [(figure, by_table) for figure in figures]
    for expansion in (
        one for one in shown if one.custom_cells and find_base(one.experiment) and not one.experiment.varied
    ):
        layouts = (read_figure_layout(figure)[0] for figure in figure_ids())
        pairs += [(layout, {expansion.experiment.table: expansion}) for layout in layouts if layout.custom_series]
    adapted = {}
    for papers, tables in ((figure, tables) for figure, tables in pairs if tables.keys() >= set(figure.table_ids())):
        figure, first = papers, tables[papers.table_ids()[0]]
        if not first.experiment.is_packaged:
            changes, ending = describe_changes(first.experiment), first.table.removeprefix(f"{first.experiment.table}-")
            figure = papers.with_tables({name: expansion.table for name, expansion in tables.items()})
            figure = replace(
                figure,
                figure=f"{figure.figure}-{ending}",
                caption=figure.caption + (changes and f", changed to {changes}"),
            )
        adapted[figure.figure] = add_custom_series(figure, first.custom_cells) if first.custom_cells else figure
    return tuple(adapted.values())


def _list_fitting_keys(
    base: Experiment, changes: Mapping[str, Any], refusals: dict[str, list[str]]
) -> list[str] | None:
    """Return the modifiers that apply to a target, and note why others do not; None if the target is left out."""
    if base.table and not base.has_runs and changes.keys() - {"seeds", *STATISTICS_KEYS}:
        refusals.setdefault("no runs are declared that could be changed", []).append(base.name)
        return None

    def takes(table: Experiment, key: str) -> bool:
        return bool(table.custom_cells) and (key == "methods" or not table.custom_needs_method)

    rows = [key for key in ("methods", "encoders") if key in changes]
    unfit = [key for key in rows if base.table and not takes(base, key)]
    for key in unfit:
        suited = ", ".join(table for table in table_ids() if takes(read_table(table), key))
        reason = f"--{key[:-1]} adds no row where the papers study parts and settings of their own trainings"
        refusals.setdefault(f"{reason}; choose among the tables {suited}", []).append(base.name)
    return None if unfit and unfit == rows else [key for key in changes if key not in unfit]


def _fit_encoders(base: Experiment, changes: dict[str, Any]) -> dict[str, Any]:
    """Return the modifiers without encoders that lack the feature maps for a dense task, if any other row is left."""
    encoders = changes.get("encoders", ()) if base.table else ()
    lacking = [name for name in encoders if not read_description(name).spec.has_feature_maps]
    kept = [name for name in encoders if name not in lacking]
    if not lacking or not (kept or "methods" in changes):
        return changes
    if not any(
        one.evaluation_config and one.evaluation_config.needs_feature_maps
        for one in expand_experiment(base, PAPER_PROFILE).replicates
    ):
        return changes
    print_notice(f"no row for {join_words(lacking)} in {base.name}: the dense tasks need the feature maps of a ResNet")
    labels = {name: text for name, text in changes.get("labels", {}).items() if name not in lacking}
    return changes | {"encoders": kept, "labels": labels}


def _settle(
    experiment: Experiment, profile: str, source: Source | None
) -> tuple[Experiment, ExpandedTable | None, str]:
    """Return an experiment under its final name, its checked runs, and how it relates to the saved experiments."""
    if experiment.is_packaged:
        return experiment, expand_experiment(experiment, profile) if experiment.has_runs else None, ""
    if source and experiment.name in source.unpacked:
        return experiment, expand_experiment(experiment, profile), ""
    experiment, opening = match_saved(experiment)
    expansion = expand_experiment(experiment, profile)
    _check_runs(expansion)
    build_layout(expansion)
    return experiment, expansion, opening


def _check_baselines(expansions: Sequence[ExpandedTable]) -> None:
    """Raise ConfigError if a baseline has nothing to compare, or if differences are requested without any."""
    for expansion in (one for one in expansions if one.experiment.baseline and not match_baseline_rows(one)):
        name, rows = expansion.experiment.baseline, dict.fromkeys(cell.row for cell in expansion.declared.values())
        problem = unknown_name_message(name, [*rows, *expansion.cells], "cell, method or encoder")
        if {name, find_recipe(name, expansion.experiment.recipe)} & rows.keys():
            problem = f"there is no other method than {name}; name one of its cells, such as {expansion.cells[0]}"
        raise expansion.experiment.error("baseline", problem)
    if expansions and all(one.experiment.differences and not one.experiment.baseline for one in expansions):
        raise expansions[0].experiment.error("differences", "needs a baseline; name one with --baseline")


def _check_runs(expansion: ExpandedTable) -> None:
    """Raise ConfigError if a batch would hold images twice, or if `set` undoes what tells two cells apart."""
    for spec in (replicate.pretraining for replicate in expansion.replicates):
        if spec is not None and DATASETS[spec.data.dataset].is_custom and spec.images < spec.update_batch:
            problem = f"{spec.data.dataset} has {pluralize(spec.images, 'image')} to train on"
            smaller = f", or use a batch of at most {spec.images} (--batch, or --set schedule.update_batch)"
            raise ConfigError(
                f"{problem}, fewer than a batch of {spec.update_batch}", f"add images{smaller * (spec.images > 1)}"
            )
    first_with: dict[tuple[str, int], tuple[str, dict[str, Any]]] = {}
    for replicate in expansion.replicates:
        cell = expansion.declared[replicate.cell]
        changes = (*cell.recipe_changes.items(), *cell.evaluation_changes.items())
        undone = {key: one for key, one in changes if one.origin == "experiment" and one.replaces}
        other, others = first_with.setdefault((replicate.evaluation_key, cell.trial), (cell.name, undone))
        for key, change in (undone | others).items() if other != cell.name else ():
            if key not in undone.keys() & others.keys() or undone[key].replaces != others[key].replaces:
                problem = f"tells {other} from {cell.name} ({change.replaces and change.replaces.where})"
                raise ConfigError(f"{change.where}: {key}: {problem}", "change it in a recipe instead")
