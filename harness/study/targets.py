"""Resolve targets and options into experiments and figures. All name lookups happen here."""

from __future__ import annotations

import fnmatch
import os
import re
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import cached_property
from pathlib import Path
from typing import Any

from harness.config.expansion.expand import expand_experiment
from harness.config.expansion.table_spec import TableSpec
from harness.config.experiment.cells import BEST_CELL
from harness.config.experiment.definition import (
    FINAL_SUFFIX,
    Experiment,
    find_base,
    find_recipe,
    is_method_file,
    name_owner,
    read_table,
    table_ids,
)
from harness.config.experiment.display import DISPLAY_OPTIONS
from harness.config.experiment.encoders import read_description
from harness.config.experiment.naming import complete_name
from harness.config.experiment.options import (
    Reference,
    choose_probe,
    modify_experiment,
    parse_options,
    to_plain,
    use_finished_seeds,
    use_full_names,
)
from harness.config.experiment.reading import find_experiment, read_experiment, recall_command, saved_names
from harness.config.experiment.saved_state import list_profiles
from harness.config.find_files import (
    PAPER_PROFILE,
    experiment_file_names,
    is_file_name,
    read_experiment_file,
    short_name,
)
from harness.config.find_methods import find_method, list_methods
from harness.config.saving import inherit_display, refuse_taken_name
from harness.config.settings.profile import read_profile
from harness.core.errors import ConfigError
from harness.core.from_dict import unknown_name_message
from harness.core.text import join_words, pluralize, print_notice
from harness.planning.oversized import EXCLUSION_PREFIX
from harness.reporting.baseline import match_baseline_rows
from harness.reporting.figures.papers import FIGURES, PaperFigure
from harness.reporting.findings import read_findings
from harness.reporting.layouts.adapted_layout import describe_changes
from harness.reporting.layouts.experiment_layout import build_layout
from harness.reporting.layouts.table_layout import TableLayout, read_table_layout, table_layout_ids
from harness.reporting.requested import USUAL_SEEDS, choose_seeds, keep_finished_seeds, restrict_to_requested
from harness.specs.datasets import dataset_facts
from harness.study.encoders.source_runs import use_training_data
from harness.study.inputs import Importer, names_own_runs, refuse_runs_of_other_profiles, warn_of_changed_inputs
from harness.study.profiles import choose_profile, find_profile
from harness.study.search import declare_final_table
from harness.study.sharing import Source
from harness.tracking.results import Results

Target = Reference | Experiment
Refusals = dict[str, list[str]]  # the skipped targets, grouped by reason
BYOL_TABLES = range(1, 23)  # the numbers of the tables in the BYOL paper


@dataclass(frozen=True, kw_only=True)
class Request:
    """The experiments and figures to produce, written out in full so that redefining a name cannot change them.

    Attributes:
        experiments: all required experiments, including the experiments behind figures.
        tables: the ids of the requested tables, in the order given by the user.
        figures: the ids of the requested figures of the papers.
        drawn: the ids of the experiments that figures plot in place of the papers' tables.
        findings: whether the table of the papers' findings is requested.
        everything: whether the target is `all`, which also writes the findings and an HTML page.

    """

    experiments: tuple[Experiment, ...]
    tables: tuple[str, ...]
    figures: tuple[str, ...] = ()
    drawn: tuple[str, ...] = ()
    findings: bool = False
    everything: bool = False


@dataclass(frozen=True, kw_only=True)
class ResolvedStudy:
    """A request, expanded into runs for one profile.

    Attributes:
        table_specs: the runs of the requested tables, and of any other cells that the figures and findings show.
        patterns: the cells to run, as shell-style patterns; empty for all cells. `no-TABLE:CELL` leaves cells out.
        finals: the final table of each search whose trials have ended.

    """

    request: Request
    profile: str
    figures: tuple[PaperFigure, ...] = ()
    table_specs: tuple[TableSpec, ...]
    patterns: tuple[str, ...] = ()
    finals: tuple[Experiment, ...] = ()

    @cached_property
    def experiments(self) -> dict[str, Experiment]:
        return {experiment.id: experiment for experiment in (*self.request.experiments, *self.finals)}

    @property
    def tables(self) -> tuple[str, ...]:
        return (*self.request.tables, *(final.id for final in self.finals))

    @property
    def unfinished_searches(self) -> list[TableSpec]:
        """Return the trials of the searches that have no final table."""
        searches = [one for one in self.table_specs if self.experiments[one.table].search]
        return [one for one in searches if one.table + FINAL_SUFFIX not in self.experiments]

    @cached_property
    def layouts(self) -> dict[str, TableLayout]:
        """Return the layout of each experiment's table."""
        layouts = {table_spec.table: build_layout(table_spec) for table_spec in self.table_specs}
        return {name: layouts.get(name) or read_table_layout(name) for name in self.experiments}

    @property
    def selection(self) -> list[str]:
        """Return the patterns that name cells to run, without those that leave cells out."""
        return [one for one in self.patterns if not (one.startswith(EXCLUSION_PREFIX) and ":" in one)]

    @property
    def runs_all_trials(self) -> bool:
        """Return whether no cells are named, and no trial of a search is left out."""
        requested = {one.table: one.cells for one in self.requested}
        searches = map(restrict_to_requested, self.unfinished_searches)
        return not self.selection and all(requested.get(one.table, ()) == one.cells for one in searches)

    @cached_property
    def requested(self) -> list[TableSpec]:
        """Return the experiments, restricted to the cells to run."""
        table_specs = list(map(restrict_to_requested, self.table_specs))
        if self.selection:
            matching = _match_cells(self.selection, table_specs)
            table_specs = [one.with_cells(matching) for one in table_specs]
        if exclusions := [one for one in self.patterns if one not in self.selection]:
            table_specs = _exclude_cells(exclusions, table_specs)
        return [one for one in table_specs if one.cells]

    def with_definition(self, experiment: Experiment) -> ResolvedStudy:
        """Return a copy with an experiment's definition replaced. The new definition must give the same runs."""
        experiments = tuple(experiment if one.id == experiment.id else one for one in self.request.experiments)
        return replace(self, request=replace(self.request, experiments=experiments))

    def with_seeds(self, results: Results) -> ResolvedStudy:
        """Return a copy in which each table also has the further seeds that it has finished."""
        return replace(self, table_specs=tuple(choose_seeds(one, results) for one in self.table_specs))

    def with_finals(self, results: Results) -> ResolvedStudy:
        """Return a copy in which each search has the final table that follows from these results, or none."""
        table_specs = [one for one in self.table_specs if one.name == name_owner(one.name)]
        finals = []
        for trials in table_specs:
            if (search := self.experiments[trials.table]).search:
                with suppress(ConfigError):  # its best trials are not known
                    finals.append(declare_final_table(search, trials, results))
        table_specs += [choose_seeds(expand_experiment(final, self.profile), results) for final in finals]
        return replace(self, table_specs=tuple(table_specs), finals=tuple(finals))


def _match_cells(patterns: Sequence[str], table_specs: Sequence[TableSpec]) -> set[str]:
    """Return the cells that match any pattern; raise ConfigError if a pattern matches none."""
    known: dict[str, None] = {}
    for table_spec in table_specs:
        known |= dict.fromkeys(table_spec.cells)
    if not known:
        raise ConfigError("--cell: no runs are declared for the requested names, so there are no cells to choose from")
    return _match_names(patterns, list(known))


def _exclude_cells(exclusions: Sequence[str], table_specs: Sequence[TableSpec]) -> list[TableSpec]:
    """Leave out cells by patterns such as `no-table9:byol_*`. They name the table, because tables share cell names."""
    known = [f"{EXCLUSION_PREFIX}{one.name}:{cell}" for one in table_specs for cell in one.cells]
    excluded = _match_names(exclusions, known)
    if excluded.issuperset(known):
        raise ConfigError(f"--cell: {join_words(exclusions)} would leave no cell")
    remaining = []
    for one in table_specs:
        cells = [cell for cell in one.cells if f"{EXCLUSION_PREFIX}{one.name}:{cell}" not in excluded]
        remaining.append(one.with_cells(cells))
    return remaining


def _match_names(patterns: Sequence[str], known: Sequence[str]) -> set[str]:
    """Return the names that match any pattern of `--cell`; raise ConfigError if a pattern matches none."""
    matching = set()
    for pattern in patterns:
        matches = fnmatch.filter(known, pattern)
        if not matches:
            raise ConfigError(f"--cell: {unknown_name_message(pattern, known, 'cell')}")
        matching.update(matches)
    return matching


def find_target_profile(targets: Sequence[Target], options: Mapping[str, Any], source: Source | None = None) -> str:
    """Return the profile of a command that names none. Only saved experiments have another than the default."""
    if not targets and not options.get("method"):
        encoders = to_plain(options.get("encoder") or [], "encoder")
        return find_profile(map(str, encoders if isinstance(encoders, list) else [encoders]))
    profiles: dict[str, Iterable[str]] = {}
    for target in targets:
        if isinstance(target, Experiment):
            profiles[target.name] = target.origin.setups
            continue
        word = str(to_plain(target, "target"))
        name = _find_custom(word, source)
        if source and name in source.definitions:
            profiles[name] = source.unpack(name).origin.setups
        else:
            profiles[name or word] = list_profiles(name) if name else []
    return choose_profile(profiles)


def resolve_targets(
    targets: Sequence[Target], options: Mapping[str, Any], importer: Importer, source: Source | None = None
) -> ResolvedStudy:
    """Apply options to targets. Skip incompatible targets with a warning, or raise ConfigError if none is left."""
    options = dict(options)
    shorthands = options.pop("shorthands", {})  # only the command line has them
    targets, changes = parse_input(targets, options, source)
    named, figure_names, everything = read_targets(targets, importer, source)
    is_modified = _changes_runs(changes)
    refusals: Refusals = {}
    figures = _read_figures(figure_names, changes, refusals)
    bases = named + [base for base in _read_tables_of_figures(figures) if base not in named]
    bases += [base for base in _read_tables_of_findings(targets, is_modified) if base not in bases]
    if "name" in changes and len(bases) > 1:
        raise ConfigError(f"--name: needs a single experiment, but the targets select {len(bases)}", "leave it out")

    command = use_full_names(changes, bases, shorthands)
    changes = command.changes
    if names_own_runs(changes):
        command = replace(command, profile=importer.profile)
    fitting = _list_fitting_targets(bases, changes, refusals)
    if everything or "tables" in targets:  # the user did not explicitly ask for the skipped tables
        refusals.clear()
    if fitting:  # imports can take minutes, so they wait until it is clear that some target can use them
        changes = importer.import_inputs(changes)
    made: list[tuple[Experiment, Experiment]] = []  # each target before and after applying the options
    table_specs = {}
    for base, keys in fitting:
        try:
            its_changes = _fit_encoders(base, {key: changes[key] for key in keys})
            experiment = _apply_options(command.select(keys).sign(base), its_changes, importer)
            if experiment.has_runs:
                table_specs[experiment.id] = _expand_and_check(experiment, importer.profile)
            made.append((base, experiment))
        except ConfigError as error:
            if not ((is_modified or "labels" in changes) and base.is_packaged) or len(bases) == 1:
                raise
            refusals.setdefault(str(error), []).append(base.name)
    _say_refusals(refusals, is_any_left=bool(made))
    _check_baselines(list(table_specs.values()))
    experiments = [experiment for _, experiment in made]
    warn_of_changed_inputs(experiments, source.unpacked if source else ())
    request = Request(
        experiments=_drop_repetitions(experiments),
        tables=tuple(dict.fromkeys(experiment.id for base, experiment in made if base in named)),
        figures=tuple(figure.figure for figure in figures),
        drawn=tuple(experiment.id for base, experiment in made if base.is_packaged and experiment.has_runs),
        findings="findings" in targets or (everything and not is_modified),
        everything=everything and not is_modified,
    )
    return _add_figures(request, table_specs, importer.profile)


def _apply_options(target: Experiment, changes: Mapping[str, Any], importer: Importer) -> Experiment:
    """Return a target with the options, with its inputs imported, and with what is saved under its name."""
    profile = importer.profile
    experiment = importer.import_from_recipes(modify_experiment(target, changes).with_setup(profile))
    if "encoders" in changes or target.origin.files:
        experiment = use_training_data(experiment, profile)
    if target.origin.was_saved:
        refuse_runs_of_other_profiles(experiment, profile)
    refuse_taken_name(experiment)
    return inherit_display(experiment, profile)


def parse_input(
    targets: Sequence[Target], options: Mapping[str, Any], source: Source | None = None
) -> tuple[list[Target], dict[str, Any]]:
    """Return the targets and the parsed options; a method among the targets means the same as `--method`.

    A sweep or search without a target is one of BYOL.
    """
    is_varied = any(options.get(key) for key in ("grid", "paired", "over"))
    if is_varied and not (targets or options.get("method") or options.get("encoder")):
        targets = ["byol"]
    saved = _list_saved(source)
    methods = [one for one in targets if one not in saved and _names_method(one)]
    others = [one for one in targets if one not in methods]
    if methods:
        further = to_plain(options.get("method") or [], "method")
        options = {**options, "method": methods + (further if isinstance(further, list) else [further])}
    changes = parse_options(options)
    if not others and changes.keys() & {"methods", "encoders"}:
        others = [Experiment()]
    return others, changes


def _names_method(target: Target) -> bool:
    if isinstance(target, Experiment):
        return False
    word = str(to_plain(target, "target"))
    return is_method_file(word) or find_method(word) is not None


def _list_saved(source: Source | None) -> list[str]:
    return [*saved_names(), *(source.definitions if source else ())]


def _changes_runs(changes: Mapping[str, Any]) -> bool:
    """Return whether the options change more than the number of seeds and how results are displayed."""
    return bool(changes.keys() - {"seeds", "snapshot_every", *DISPLAY_OPTIONS})


def _read_tables_of_figures(figures: Sequence[PaperFigure]) -> list[Experiment]:
    tables: dict[str, None] = {}
    for figure in figures:
        tables |= dict.fromkeys(figure.table_ids())
    return [_read_papers_table(table) for table in tables]


def _read_tables_of_findings(targets: Sequence[Target], is_modified: bool) -> list[Experiment]:
    """Return the tables that the target `findings` needs; none if it is not among the targets."""
    if "findings" not in targets:
        return []
    if is_modified:
        raise ConfigError("the findings apply only to the papers' unmodified tables", "name a table to change it")
    tables: dict[str, str] = {}
    for finding in read_findings():
        tables.update(finding.places)
    return [read_table(table) for table in tables]


def _say_refusals(refusals: Refusals, is_any_left: bool) -> None:
    """Report the skipped targets, grouped by reason; raise ConfigError if no target is left."""
    sentences = [f"{', '.join(names)}: {reason}" for reason, names in refusals.items()]
    if sentences and not is_any_left:
        raise ConfigError("; ".join(sentences[-2:]))
    for sentence in sentences:
        print_notice(f"not applied to {sentence}")


def _drop_repetitions(experiments: Sequence[Experiment]) -> tuple[Experiment, ...]:
    """Return each experiment once; raise ConfigError if two different ones have the same name."""
    by_id: dict[str, Experiment] = {}
    for experiment in experiments:
        if by_id.setdefault(experiment.id, experiment) != experiment:
            raise ConfigError(f"two of these targets are named {experiment.name}", "give one of them another `name`")
    return tuple(by_id.values())


def resolve_request(request: Request, profile: str) -> ResolvedStudy:
    """Expand a request that `resolve_targets` has already created and validated."""
    table_specs = {one.id: expand_experiment(one, profile) for one in request.experiments if one.has_runs}
    return _add_figures(request, table_specs, profile)


def resolve_findings(resolved: ResolvedStudy, results: Results) -> ResolvedStudy:
    """Return only the cells of the requested findings, which may have more seeds than the rest of their tables."""
    tables = _read_tables_of_findings(["findings"], is_modified=False) if resolved.request.findings else []
    experiments = []
    for table in tables:
        experiment = resolved.experiments[table.id]
        experiments.append(replace(experiment, seed_count=experiment.seed_count or max(len(table.seeds), USUAL_SEEDS)))
    request = Request(experiments=tuple(experiments), tables=(), findings=resolved.request.findings)
    findings = resolve_request(request, resolved.profile)
    default = read_profile(resolved.profile).seeds
    counts = {one.table: one.experiment.seed_count or default or len(one.seeds) for one in resolved.table_specs}
    table_specs = [keep_finished_seeds(one, counts[one.table], results) for one in findings.table_specs]
    return replace(findings, table_specs=tuple(table_specs))


def _add_figures(request: Request, table_specs: Mapping[str, TableSpec], profile: str) -> ResolvedStudy:
    """Resolve a request with its figures. Tables needed only for figures or findings keep just the cells shown."""
    by_table = {table_specs[name].experiment.table: table_specs[name] for name in request.drawn}
    shown = [table_specs[name] for name in request.tables if name in table_specs]
    figures = _adapt_figures([FIGURES[name] for name in request.figures], by_table, shown)
    findings = read_findings() if request.findings else ()
    needed = dict(table_specs)
    for name in table_specs.keys() - request.tables:
        cells = _list_drawn_cells(table_specs[name], figures)
        for finding in findings:
            cells.update(cell for table, cell in finding.places if table == name)
        needed[name] = table_specs[name].with_cells(cells)
    return ResolvedStudy(request=request, profile=profile, figures=figures, table_specs=tuple(needed.values()))


def _list_drawn_cells(table_spec: TableSpec, figures: Sequence[PaperFigure]) -> set[str]:
    """Return the cells of an experiment that the figures show, and their counterparts in custom rows."""
    cells: set[str] = set()
    for figure in figures:
        if table_spec.table in figure.table_ids():
            cells.update(figure.cells[table_spec.experiment.table])
    return cells | {name for name, custom in table_spec.custom_cells.items() if custom.repeats in cells}


def read_targets(
    targets: Sequence[Target], importer: Importer, source: Source | None = None
) -> tuple[list[Experiment], list[str], bool]:
    """Return the experiments and figure ids that the targets name, and whether they cover the papers completely.

    `table5b` and `5b` name the same table, and `table14` names all parts of Table 14. `tables` means Tables 1 to 22 of
    the BYOL paper. `all`, or no target, means every table and figure. `no-table9` leaves out Table 9, and every figure
    that draws its cells; without another target, it means `tables no-table9`.
    """
    custom = _list_saved(source)
    named = [one if isinstance(one, Experiment) else str(to_plain(one, "target")) for one in targets] or ["all"]
    exclusions = [str(one) for one in named if _is_exclusion(one, custom)]
    named = [one for one in named if one not in exclusions] or ["tables"]
    found: list[Experiment] = []
    figures: list[str] = []
    for target in named:
        if isinstance(target, Experiment):
            found.append(target)
        else:
            its_experiments, its_figures = _read_target(target, custom, importer, source)
            found += its_experiments
            figures += its_figures
    for exclusion in exclusions:
        table = exclusion.removeprefix(EXCLUSION_PREFIX).removeprefix("table")
        left_out = _match_ids(table, table_layout_ids(), "table", ())
        found = [one for one in found if one.id not in left_out]
        figures = [one for one in figures if FIGURES[one].cells.keys().isdisjoint(left_out)]
    distinct = [one for number, one in enumerate(found) if one not in found[:number]]
    return distinct, list(dict.fromkeys(figures)), "all" in named and not exclusions


def _read_target(
    target: str, custom: Sequence[str], importer: Importer, source: Source | None
) -> tuple[list[Experiment], list[str]]:
    """Return the experiments and the ids of the figures that one target names."""
    experiments = []
    figures = []
    if target == "all":
        experiments = [_read_papers_table(table) for table in table_layout_ids()]
        figures = list(FIGURES)
    elif target == "tables":
        experiments = [_read_papers_table(table) for table in table_layout_ids() if is_byol_table(table)]
    elif target == "figures":
        figures = list(FIGURES)
    elif target == "findings":
        pass  # `_read_tables_of_findings` adds the tables that it needs
    elif name := _find_custom(target, source):
        experiments = [source.unpack(name) if source and name in source.definitions else find_experiment(name)]
        if target.endswith(FINAL_SUFFIX) and not experiments[0].search:
            raise ConfigError(f"there is no table {target}, because {name} is not a search")
    elif is_file_name(target):
        experiments = [_read_target_file(target, importer)]
    elif target in experiment_file_names("recipes"):
        experiments = [Experiment(recipe=target)]
    elif target.startswith("figure"):
        figures = _match_ids(target.removeprefix("figure"), list(FIGURES), "figure", custom)
    else:
        tables = _match_ids(target.removeprefix("table"), table_layout_ids(), "table", custom)
        experiments = [_read_papers_table(table) for table in tables]
    return experiments, figures


def is_byol_table(table: str) -> bool:
    """Return whether an id such as `5b` belongs to one of the numbered tables of the BYOL paper."""
    numbered = re.fullmatch(r"(\d+)[a-z]?", table)
    return numbered is not None and int(numbered[1]) in BYOL_TABLES


def _read_target_file(path: str, importer: Importer) -> Experiment:
    """Read an experiment file. For a recipe file, return an experiment that trains the recipe."""
    root = read_experiment_file("recipes", path)  # the loop follows `extends` to the last custom file
    seen = {str(root.path)}
    base = root.data.get("extends")
    while is_file_name(base) and base not in seen:
        root = read_experiment_file("recipes", str(base), root.where("extends"))
        seen.add(str(root.path))
        base = root.data.get("extends")
    if root.data.keys() & {"recipe_version", "objective"} or base in experiment_file_names("recipes"):
        return Experiment(recipe=os.path.abspath(path))
    if find_method(str(base)) or not root.data.keys() & {"extends", "recipe", "methods", "encoders", "cells"}:
        recipe = (
            f"a recipe starts with a line such as `extends: byol`, and `harness run dino {path}` applies it to DINO"
        )
        experiment_keys = "an experiment has `recipe`, `methods`, `encoders`, `cells` or `extends`"
        raise root.error("", f"is neither a recipe nor an experiment; {recipe}; {experiment_keys}")
    experiment = read_experiment(Path(path))
    if not experiment.origin.files:  # an earlier definition of a saved experiment, whose inputs are already imported
        return recall_command(experiment)
    experiment = choose_probe(experiment.map_keys(importer.import_inputs))
    return experiment if "seeds" in experiment.origin.places else use_finished_seeds(experiment)


def _is_exclusion(target: Target, custom: Sequence[str]) -> bool:
    return (
        isinstance(target, str)
        and target.startswith(EXCLUSION_PREFIX)
        and target not in custom
        and not is_file_name(target)
    )


def _find_custom(target: str, source: Source | None) -> str:
    """Return the name of the custom experiment that a target names, or an empty string."""
    return name_owner(complete_name(target, source.definitions if source else ()))


def _read_papers_table(table: str) -> Experiment:
    """Return a table of the papers. Tables of settings or dataset sizes have no runs."""
    return read_table(table) if table in table_ids() else Experiment(name=f"table{table}", table=table)


def _match_ids(name: str, known: Sequence[str], noun: str, custom: Sequence[str]) -> list[str]:
    if parts := [one for one in known if one == name or (one[:-1] == name and one[-1].isalpha())]:
        return parts
    papers = [f"table{one}" for one in table_layout_ids()] + [f"figure{one}" for one in FIGURES]
    groups = ["all", "tables", "figures", "findings"]
    others = [*groups, *papers, *list_methods(), *experiment_file_names("recipes"), *custom]
    what = noun if noun == "figure" or name[:1].isdigit() else "target"
    raise ConfigError(f"{unknown_name_message(name, known, what, also=others)} (`harness list` describes them)")


def _read_figures(names: Sequence[str], changes: Mapping[str, Any], refusals: Refusals) -> list[PaperFigure]:
    """Return the figures that can be drawn with these options, and record why the others cannot."""
    figures = []
    for name in names:
        figure = FIGURES[name]
        unfit = {"grid", "paired", "search", "evaluate"}
        if not figure.takes_rows:
            unfit |= {"methods", "encoders"}
        if keys := sorted(unfit & changes.keys()):
            reason = f"the paper's figure does not support {join_words(keys)}; name a table instead"
            refusals.setdefault(reason, []).append(f"figure{name}")
        else:
            figures.append(figure)
    return figures


def _adapt_figures(
    figures: Sequence[PaperFigure], by_table: Mapping[str, TableSpec], shown: Sequence[TableSpec]
) -> tuple[PaperFigure, ...]:
    """Adapt the figures to the modified tables. A table with custom rows also gets its corresponding figure."""
    pairs = [(figure, by_table) for figure in figures]
    for table_spec in shown:
        if table_spec.custom_cells and find_base(table_spec.experiment) and not table_spec.experiment.varied:
            own_table = {table_spec.experiment.table: table_spec}
            pairs += [(figure, own_table) for figure in FIGURES.values() if figure.takes_rows]
    adapted = [_adapt_figure(figure, tables) for figure, tables in pairs if tables.keys() >= set(figure.table_ids())]
    by_id = {figure.figure: figure for figure in adapted}
    return tuple(by_id.values())


def _adapt_figure(figure: PaperFigure, tables: Mapping[str, TableSpec]) -> PaperFigure:
    """Return a figure that plots these experiments instead of the papers' tables, with a matching id and caption."""
    experiment = tables[figure.table_ids()[0]].experiment
    if experiment.is_packaged:
        return figure
    caption = figure.caption
    if changes := describe_changes(experiment):
        caption += f", changed to {changes}"
    ending = experiment.id.removeprefix(f"{experiment.table}-")
    experiments = {name: table_spec.table for name, table_spec in tables.items()}
    return replace(figure, experiments=experiments, figure=f"{figure.figure}-{ending}", caption=caption)


def _list_fitting_targets(
    bases: Sequence[Experiment], changes: Mapping[str, Any], refusals: Refusals
) -> list[tuple[Experiment, list[str]]]:
    """Return the compatible targets with the options that apply to each, and record why the rest are skipped."""
    rows = [key for key in ("methods", "encoders") if key in changes]
    fitting = []
    for base in bases:
        if base.table and not base.has_runs and (_changes_runs(changes) or changes.keys() & {"labels", "caption"}):
            refusals.setdefault("there are no runs to apply the options to", []).append(base.name)
            continue
        unfit = [key for key in rows if base.table and not _takes_rows(base, key)]
        for key in unfit:
            suited = ", ".join(table for table in table_ids() if _takes_rows(read_table(table), key))
            option = f"--{key.removesuffix('s')}"
            reason = f"{option} cannot add a row to an ablation of the papers' own training setup"
            refusals.setdefault(f"{reason}; choose among the tables {suited}", []).append(base.name)
        if not unfit or unfit != rows:
            fitting.append((base, [key for key in changes if key not in unfit]))
    return fitting


def _takes_rows(table: Experiment, key: str) -> bool:
    """Return whether a table of the papers can get rows for `methods`, or for `encoders`."""
    return bool(table.custom_cells) and (key == "methods" or not table.custom_needs_method)


def _fit_encoders(base: Experiment, changes: dict[str, Any]) -> dict[str, Any]:
    """Drop encoders that lack the feature maps for a dense task from the options, unless no row would remain."""
    encoders = changes.get("encoders", ()) if base.table else ()
    lacking = [name for name in encoders if not read_description(name).spec.has_feature_maps]
    kept = [name for name in encoders if name not in lacking]
    if not lacking or not (kept or "methods" in changes):
        return changes
    evaluations = [one.evaluation_config for one in expand_experiment(base, PAPER_PROFILE).cell_seeds]
    if not any(evaluation and evaluation.needs_feature_maps for evaluation in evaluations):
        return changes
    print_notice(f"no row for {join_words(lacking)} in {base.name}: the dense tasks need the feature maps of a ResNet")
    labels = {name: text for name, text in changes.get("labels", {}).items() if name not in map(short_name, lacking)}
    return changes | {"encoders": kept, "labels": labels}


def _expand_and_check(experiment: Experiment, profile: str) -> TableSpec:
    """Expand an experiment into runs, with extra validation unless it is an unmodified built-in table."""
    table_spec = expand_experiment(experiment, profile)
    if not experiment.is_packaged:
        _check_batches(table_spec)
        _check_source_seeds(table_spec)
    if experiment.display.labels or not experiment.is_packaged:
        build_layout(table_spec)
    return table_spec


def _check_baselines(table_specs: Sequence[TableSpec]) -> None:
    """Raise ConfigError if a baseline has nothing to compare, or if differences are requested without a baseline."""
    for table_spec in table_specs:
        name = table_spec.experiment.display.baseline
        if name in ("", BEST_CELL) or match_baseline_rows(table_spec):
            continue
        rows = dict.fromkeys(cell.row for cell in table_spec.declared.values())
        problem = unknown_name_message(name, [*rows, *table_spec.cells], "cell, method or encoder")
        if {name, find_recipe(name, table_spec.experiment.recipe)} & rows.keys():
            problem = f"{name} is the only method; name one of its cells, such as {table_spec.cells[0]}"
        raise table_spec.experiment.error("baseline", problem)
    if table_specs and all(
        one.experiment.display.differences and not one.experiment.display.baseline for one in table_specs
    ):
        raise table_specs[0].experiment.error("differences", "needs a baseline; name one with --baseline")


def _check_source_seeds(table_spec: TableSpec) -> None:
    """Raise ConfigError if the user asks for seeds that an evaluated run lacks, and that no method could use."""
    experiment = table_spec.experiment
    is_test_of_search = bool(experiment.row_combinations)  # the search has chosen its seeds
    if experiment.trained_methods or experiment.seeds_of == "evaluation" or is_test_of_search:
        return
    first = experiment.seeds[0]
    is_stated = experiment.origin.files and "seeds" in experiment.origin.places and not experiment.table
    wanted = len(table_spec.seeds) if experiment.origin.has_chosen_seeds or is_stated else 1
    for described in map(read_description, experiment.encoders):
        usable = [seed for seed in described.runs if seed >= first]
        if described.runs and len(usable) < wanted:
            problem = f"{described.title} has only {pluralize(len(usable), 'finished seed')}"
            if first:
                problem += f" from seed {first} on"
            remedy = f"train more seeds with `harness run`, and then name {described.title} again"
            raise ConfigError(f"{problem}, not {wanted}", remedy)


def _check_batches(table_spec: TableSpec) -> None:
    """Raise ConfigError if a batch would contain duplicate images, or a run would end before its first step."""
    for cell_seed in table_spec.cell_seeds:
        spec = cell_seed.pretraining
        if spec is not None and dataset_facts(spec.data.dataset).is_custom and spec.images < spec.global_batch_size:
            problem = f"{spec.data.dataset} has {pluralize(spec.images, 'image')} to train on"
            remedy = "add images"
            if spec.images > 1:
                remedy += f", or use a batch size of at most {spec.images} (--set schedule.batch_size)"
            raise ConfigError(f"{problem}, fewer than the batch size of {spec.global_batch_size}", remedy)
        for run in filter(None, (spec, cell_seed.evaluation, *cell_seed.candidates)):
            if 0 < run.updates < 1:
                problem = f"the {run.kind} run sees fewer images in total than one batch of {run.global_batch_size}"
                raise ConfigError(f"cell '{cell_seed.cell}': {problem}", "reduce the batch size, or train longer")
