"""Define `ResolvedStudy`, the frozen value that every command works on, and expand a request into it."""

import fnmatch
from collections.abc import Collection, Iterable, Mapping, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass, replace
from functools import cached_property

from harness.config.expansion.expand import expand_experiment
from harness.config.expansion.table_spec import TableSpec
from harness.config.experiment.built_in import find_base
from harness.config.experiment.definition import FINAL_SUFFIX, Experiment
from harness.config.settings.profile import DEFAULT_PRECISION
from harness.core.errors import ConfigError
from harness.core.from_dict import unknown_name_message
from harness.core.text import join_words, pluralize
from harness.planning.oversized import EXCLUSION_PREFIX
from harness.planning.site import Site, read_site
from harness.reporting.figures.papers import FIGURES, PaperFigure
from harness.reporting.findings import list_finding_cells
from harness.reporting.layouts.adapted_layout import describe_changes
from harness.reporting.layouts.experiment_layout import build_layout
from harness.reporting.layouts.table_layout import TableLayout, read_table_layout
from harness.reporting.requested import list_requested_cells
from harness.specs.datasets import assume_datasets
from harness.study.search import BestTrials, find_best_trials
from harness.study.sharing.sources import Source
from harness.study.table_options import drop_unfit_options
from harness.tracking.results import Results

FINDINGS_SEEDS = 3  # even where the paper's table has only one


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
        states_seeds: whether the command has chosen the number of seeds.

    """

    experiments: tuple[Experiment, ...]
    tables: tuple[str, ...]
    figures: tuple[str, ...] = ()
    drawn: tuple[str, ...] = ()
    findings: bool = False
    everything: bool = False
    states_seeds: bool = False


@dataclass(frozen=True, kw_only=True)
class ResolvedStudy:
    """A request, expanded into runs for one profile.

    Attributes:
        table_specs: the runs of the requested tables, and of any other cells that the figures and findings show.
        patterns: the cells to run, as shell-style patterns; empty for all cells. `no-TABLE:CELL` leaves cells out,
            and `TABLE:CELL` is a cell of only that table.
        finals: the final table of each search whose trials have ended, and in a report also of each sweep.
        only_finals: the names of the experiments of which the user has named only the final table.
        source: the results that are read instead of HARNESS_HOME, if any.
        replaces: whether the experiments take their names from the experiments that are saved under them.
        has_skipped_code: whether an encoder is the last import of its Python file, which was not run.

    """

    request: Request
    profile: str
    figures: tuple[PaperFigure, ...] = ()
    table_specs: tuple[TableSpec, ...]
    patterns: tuple[str, ...] = ()
    finals: tuple[Experiment, ...] = ()
    only_finals: tuple[str, ...] = ()
    source: Source | None = None
    replaces: bool = False
    has_skipped_code: bool = False

    @cached_property
    def site(self) -> Site:
        return read_site()

    def read_results(self) -> Results:
        return self.source.results if self.source else Results(self.site.store)

    def use_datasets(self) -> AbstractContextManager[None]:
        return assume_datasets(self.source.datasets if self.source else {})

    @property
    def variant(self) -> str:
        """Return the name of the folder for the papers' tables, such as `laptop-3seeds` or `imagenet-float16`."""
        papers = [experiment for experiment in self.request.experiments if experiment.is_packaged]
        seeds = {
            pluralize(len(experiment.seeds), "seed").replace(" ", "")
            for experiment in papers
            if self.request.states_seeds
        }
        precisions = {experiment.precision for experiment in papers} - {DEFAULT_PRECISION}
        source = [f"from-{self.source.name}"] if self.source else []
        if source and not self.shown_profile:
            return source[0]
        return "-".join([self.profile, *sorted(seeds), *sorted(precisions), *source])

    @property
    def shown_profile(self) -> str:
        """Return the profile, or "" if it affects none of the experiments, as with `values: recipe`."""
        is_ignored = all(experiment.values == "recipe" for experiment in self.request.experiments)
        return "" if is_ignored else self.profile

    @cached_property
    def experiments(self) -> dict[str, Experiment]:
        return {experiment.id: experiment for experiment in (*self.request.experiments, *self.finals)}

    @property
    def tables(self) -> tuple[str, ...]:
        return (*self.request.tables, *(final.id for final in self.finals))

    @property
    def unfinished_searches(self) -> list[TableSpec]:
        """Return the trials of the searches that have no final table."""
        searches = [table_spec for table_spec in self.table_specs if self.experiments[table_spec.table_id].search]
        return [table_spec for table_spec in searches if table_spec.table_id + FINAL_SUFFIX not in self.experiments]

    @cached_property
    def layouts(self) -> dict[str, TableLayout]:
        """Return the layout of each experiment's table; one without runs, such as Table 6, is read as it is."""
        layouts = {table_spec.table_id: build_layout(table_spec) for table_spec in self.table_specs}
        return {name: layouts.get(name) or read_table_layout(name) for name in self.experiments}

    @property
    def selection(self) -> list[str]:
        """Return the patterns that name cells to run, without those that leave cells out."""
        return [pattern for pattern in self.patterns if not (pattern.startswith(EXCLUSION_PREFIX) and ":" in pattern)]

    @property
    def runs_all_trials(self) -> bool:
        """Return whether no cells are named, and no trial of a search is left out."""
        requested = {table_spec.table_id: list(table_spec.cell_ids) for table_spec in self.requested}
        searches = self.unfinished_searches
        return not self.selection and all(
            requested.get(table_spec.table_id) == list_requested_cells(table_spec) for table_spec in searches
        )

    @cached_property
    def requested(self) -> list[TableSpec]:
        """Return the experiments, restricted to the cells to run."""
        table_specs = [table_spec.with_cells(list_requested_cells(table_spec)) for table_spec in self.table_specs]
        if self.selection:
            known = list(dict.fromkeys(cell_id for table_spec in table_specs for cell_id in table_spec.cell_ids))
            if not known:
                problem = "no runs are declared for the requested names, so there are no cells to choose from"
                raise ConfigError(f"--cell: {problem}")
            addresses = {f"{spec.name}:{cell_id}" for spec in table_specs for cell_id in spec.cell_ids}
            matching = _match_names([pattern for pattern in self.selection if pattern not in addresses], known)
            table_specs = [
                spec.with_cells(matching | {cell for cell in spec.cell_ids if f"{spec.name}:{cell}" in self.selection})
                for spec in table_specs
            ]
        if exclusions := [pattern for pattern in self.patterns if pattern not in self.selection]:
            table_specs = _exclude_cells(exclusions, table_specs)
        return [table_spec for table_spec in table_specs if table_spec.cells]

    def with_experiments(self, experiments: Iterable[Experiment]) -> ResolvedStudy:
        """Return a copy with other forms of its experiments, such as the saved ones. They must give the same runs."""
        request = replace(self.request, experiments=tuple(experiments))
        if request == self.request:
            return self
        expanded = expand_request(request, self.profile)
        changed = replace(self, request=request, figures=expanded.figures, table_specs=expanded.table_specs)
        return changed.with_finals(self.read_results())

    def with_displays(self, stated: Sequence[Experiment]) -> ResolvedStudy:
        """Return a copy in which each experiment has the display of its counterpart in `stated`."""
        return self.with_experiments(
            # the places tell which texts are the user's options, and may therefore contain LaTeX
            replace(experiment, display=other.display).with_origin(places=other.origin.places)
            for experiment, other in zip(self.request.experiments, stated, strict=True)
        )

    def with_finals(self, results: Results, *, of_sweeps: Collection[str] = ()) -> ResolvedStudy:
        """Return a copy in which each search has the final table that follows from these results, or none.

        The final table of a sweep repeats some of its results, so it is added only for the names in `of_sweeps`.
        """
        requested = {experiment.id: experiment for experiment in self.request.experiments}
        table_specs = [table_spec for table_spec in self.table_specs if table_spec.table_id in requested]
        finals = []
        for trials in table_specs:
            experiment = requested[trials.table_id]
            if not (experiment.search or experiment.name in of_sweeps):
                continue
            try:
                best = find_best_trials(experiment, trials, results)
            except ConfigError:  # they are not known yet
                continue
            finals.append(self.expand_final(best))
        return replace(self, table_specs=(*table_specs, *finals), finals=tuple(final.experiment for final in finals))

    def expand_final(self, best: BestTrials) -> TableSpec:
        """Return the runs of a final table. They are derived again only if its winners have changed."""
        name = best.experiment.name + FINAL_SUFFIX
        for known in self.table_specs:
            if known.name == name and known.experiment.row_combinations == best.row_combinations:
                return known
        # whether an option fits depends on the winners, so none counts as stated, which would stop the command
        final = best.declare_table().with_origin(new_options=())
        table_spec = expand_experiment(final, self.profile)
        fitting = drop_unfit_options(final, table_spec)
        return table_spec if fitting == final else expand_experiment(fitting, self.profile)

    def without_unnamed_trials(self) -> ResolvedStudy:
        """Return a copy in which NAME.best does not also request NAME; raise ConfigError if there is no such table."""
        if not self.only_finals:
            return self
        hidden = [table_spec for table_spec in self.table_specs if table_spec.name in self.only_finals]
        with self.use_datasets():
            for trials in hidden:
                find_best_trials(self.experiments[trials.table_id], trials, self.read_results())
        table_ids = [name for name in self.request.tables if self.experiments[name].name not in self.only_finals]
        return replace(self, request=replace(self.request, tables=tuple(table_ids)))


def _exclude_cells(exclusions: Sequence[str], table_specs: Sequence[TableSpec]) -> list[TableSpec]:
    """Leave out cells by patterns such as `no-table9:byol_*`. They name the table, because tables share cell names."""
    known = [f"{EXCLUSION_PREFIX}{spec.name}:{cell_id}" for spec in table_specs for cell_id in spec.cell_ids]
    excluded = _match_names(exclusions, known)
    if excluded.issuperset(known):
        raise ConfigError(f"--cell: {join_words(exclusions)} would leave no cell")
    remaining = []
    for table_spec in table_specs:
        cell_ids = [
            cell_id
            for cell_id in table_spec.cell_ids
            if f"{EXCLUSION_PREFIX}{table_spec.name}:{cell_id}" not in excluded
        ]
        remaining.append(table_spec.with_cells(cell_ids))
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


def expand_request(request: Request, profile: str, known: Mapping[str, TableSpec] | None = None) -> ResolvedStudy:
    """Expand a valid request, unless its runs are `known`. A table that figures or findings need keeps their cells."""
    table_specs = dict(
        known
        or {
            experiment.id: expand_experiment(experiment, profile)
            for experiment in request.experiments
            if experiment.has_runs
        }
    )

    # A table with custom rows also gets its corresponding figure.
    by_table = {table_specs[name].experiment.table: table_specs[name] for name in request.drawn}
    pairs = [(FIGURES[name], by_table) for name in request.figures]
    for name in request.tables:
        table_spec = table_specs.get(name)
        if table_spec is None:  # a table of settings has no runs
            continue
        if table_spec.custom_cells and find_base(table_spec.experiment) and not table_spec.experiment.varied:
            own_table = {table_spec.experiment.table: table_spec}
            pairs += [(figure, own_table) for figure in FIGURES.values() if figure.takes_rows]
    adapted = [_adapt_figure(figure, tables) for figure, tables in pairs if tables.keys() >= set(figure.table_ids())]
    figures = {figure.figure: figure for figure in adapted}

    of_findings = list_finding_cells() if request.findings else {}
    for name in table_specs.keys() - request.tables:
        table_spec = table_specs[name]
        cell_ids = set(of_findings.get(name, ()))
        for figure in figures.values():
            if name in figure.table_ids():
                cell_ids.update(figure.cell_ids[table_spec.experiment.table])
        for cell in table_spec.cells:
            if cell.declared.custom and cell.declared.custom.byol_cell_id in cell_ids:
                cell_ids.add(cell.id)
        table_specs[name] = table_spec.with_cells(cell_ids)
    return ResolvedStudy(
        request=request, profile=profile, figures=tuple(figures.values()), table_specs=tuple(table_specs.values())
    )


def _adapt_figure(figure: PaperFigure, tables: Mapping[str, TableSpec]) -> PaperFigure:
    """Return a figure that plots these experiments instead of the papers' tables, with a matching id and caption."""
    experiment = tables[figure.table_ids()[0]].experiment
    if experiment.is_packaged:
        return figure
    caption = figure.caption
    if changes := describe_changes(experiment):
        caption += f", changed to {changes}"
    ending = experiment.id.removeprefix(f"{experiment.table}-")
    experiments = {name: table_spec.table_id for name, table_spec in tables.items()}
    return replace(figure, experiments=experiments, figure=f"{figure.figure}-{ending}", caption=caption)


def resolve_findings(resolved: ResolvedStudy, results: Results) -> ResolvedStudy:
    """Return only the cells of the requested findings. Unless seeds are stated, they use up to three finished seeds."""
    tables = [resolved.experiments[name] for name in list_finding_cells()] if resolved.request.findings else []
    longer = [
        experiment
        if resolved.request.states_seeds
        else experiment.with_seed_count(max(len(experiment.seeds), FINDINGS_SEEDS))
        for experiment in tables
    ]
    request = replace(resolved.request, experiments=tuple(longer), tables=(), figures=(), drawn=(), everything=False)
    findings = expand_request(request, resolved.profile)
    table_specs = []
    for table, table_spec in zip(tables, findings.table_specs, strict=True):
        pending = [
            cell_seed.position for cell_seed in table_spec.cell_seeds if results.seed_state(cell_seed) == "pending"
        ]
        count = min(pending, default=len(table_spec.seeds))
        table_specs.append(table_spec.with_first_seeds(max(count, len(table.seeds))))
    return replace(findings, table_specs=tuple(table_specs))
