"""Interpret the arguments of commands: find the requested tables, figures and cells, and plan their runs."""

from __future__ import annotations

import fnmatch
from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace

from harness.commands.screen import warn
from harness.config.declarations import profile_names, table_ids
from harness.config.expand import expand
from harness.config.members import Expansion
from harness.config.profile import read_profile
from harness.config.sweeps import declared_names, sweep_folder, sweep_names
from harness.core.errors import ConfigError
from harness.core.from_dict import unknown
from harness.planning.cost_model import Scale, speeds
from harness.planning.machines import machine_named
from harness.planning.plan import Plan, make_plan
from harness.planning.progress import title
from harness.planning.site import Site
from harness.planning.workers import with_sharing
from harness.reporting.layouts.figure_yaml import figure_ids, read_figure
from harness.reporting.layouts.prepared_datasets import Prepared
from harness.reporting.layouts.protocol_tables import COUNTED, DATASETS_COUNTED
from harness.reporting.layouts.table_yaml import layout_ids
from harness.specs.datasets import STAND_IN
from harness.tracking.record import RecordError, Runs


@dataclass(frozen=True)
class Request:
    """The ids of the requested tables and figures, without repetitions, in the order in which the user named them.

    everything: whether all tables and figures were requested; if so, an HTML page that shows them is written too.
    """

    tables: tuple[str, ...]
    figures: tuple[str, ...]
    everything: bool = False


def parse_request(names: Sequence[str]) -> Request:
    """Find out which tables and figures the user requested.

    `table5b` and `5b` name the same table, and `table14` names all parts of Table 14. `tables`, or no name at all,
    means all tables and figures of the papers. The name of a sweep stands for the sweep's table.
    """
    tables: list[str] = []
    figures: list[str] = []
    own = sweep_names()
    for name in names or ["tables"]:
        if name in ("tables", "figures"):
            tables += layout_ids() if name == "tables" else []
            figures += figure_ids()
        elif name in own:
            tables.append(name)
        elif name.startswith("figure"):
            figures += _parts(name.removeprefix("figure"), figure_ids(), "figure")
        else:
            tables += _parts(name.removeprefix("table"), layout_ids(), "table")
    return Request(tuple(dict.fromkeys(tables)), tuple(dict.fromkeys(figures)), not names or "tables" in names)


def _parts(name: str, known: Sequence[str], what: str) -> list[str]:
    parts = [one for one in known if one == name or (one[:-1] == name and one[-1].isalpha())]
    if not parts:
        whole = [f"table{one}" for one in layout_ids()] + [f"figure{one}" for one in figure_ids()]
        raise ConfigError(unknown(name, known, what, also=["tables", "figures", *whole, *sweep_names()]))
    return parts


def with_seed(address: str, seed: int | None) -> str:
    """Add a seed to the address of a cell."""
    if seed is None:
        return address
    if ":" not in address:
        raise ConfigError(f"seed {seed}: {address} is not a cell, such as table5b:byol; leave out the seed")
    if address.count(":") > 1:
        raise ConfigError(f"seed {seed}: {address} already names a seed; give only one of them")
    return f"{address}:{seed}"


def addressed_cell(address: str, profile: str) -> Expansion:
    """Return the runs of a table cell, for all seeds (address `table5b:byol`) or for one seed (`table5b:byol:1`)."""
    table, *rest = address.split(":")
    tables = parse_request([table]).tables
    if len(rest) not in (1, 2) or len(tables) != 1 or not all(rest):
        raise ConfigError(f"'{address}': name a run by its key, or by table and cell, such as table5b:byol")
    if tables[0] not in declared_names():
        raise ConfigError(
            f"no runs are declared for table {tables[0]}; its numbers come from the paper or from datasets"
        )
    if len(rest) == 1:
        return expand(tables[0], profile, None, rest[0])
    if not rest[1].isdigit():
        raise ConfigError(f"'{address}': the seed must be a number, such as table5b:byol:1")
    seed = int(rest[1])
    expansion = expand(tables[0], profile, None, rest[0], also=(seed,))
    members = tuple(member for member in expansion.members if member.seed == seed)
    if not members:
        known = ", ".join(str(member.seed) for member in expansion.members)
        raise ConfigError(f"'{address}': the seeds of this cell are {known}")
    return replace(expansion, members=members)


def addressed_run(address: str, profile: str, runs: Runs) -> str:
    """Return the full key of a run, given the beginning of the key or a table cell such as `table5b:byol`.

    If the user named a cell, return the key of the encoder that the cell evaluates. If the user named a cell without a
    seed, use the first seed.
    """
    if ":" in address:
        return addressed_cell(address, profile).members[0].subject_key
    fitting = [key for key in runs.keys() if key.startswith(address)]  # noqa: SIM118  # Runs is not a mapping
    if address in fitting:
        return address
    if len(fitting) == 1:
        return fitting[0]
    if not fitting:
        if (runs.path / address).is_dir():
            runs.read(address)  # `read` raises an error if the record belongs to another user
        raise ConfigError(
            f"there is no run {address} in {runs.path}; `harness status` lists the cells, such as table5b:byol"
        )
    raise ConfigError(
        f"{address} matches the keys of {len(fitting)} runs, {', '.join(fitting[:4])}; give more characters"
    )


def expansions_of(request: Request, profile: str, seeds: int | None) -> list[Expansion]:
    """Return the runs of the requested tables, and of all cells in other tables that the requested figures show.

    Tables for which no runs are declared are left out.
    """
    known = declared_names()
    found = {table: expand(table, profile, seeds) for table in request.tables if table in known}
    for figure in request.figures:
        shown = [
            one for one in read_figure(figure)[0].references() if one.table in known and one.table not in request.tables
        ]
        for table in dict.fromkeys(one.table for one in shown):
            cells = {one.cell for one in shown if one.table == table}
            before = found[table].cells if table in found else ()
            found[table] = _restricted(expand(table, profile, seeds), cells.union(before))
    return list(found.values())


def chosen_cells(expansions: Sequence[Expansion], patterns: Sequence[str]) -> list[Expansion]:
    """Return the tables with only those cells whose names match one of the patterns; without patterns, keep all cells.

    The patterns may contain wildcards as in a shell.
    """
    if not patterns:
        return list(expansions)
    known = dict.fromkeys(cell for expansion in expansions for cell in expansion.cells)
    if not known:
        raise ConfigError("--cell: no runs are declared for the requested names, so there are no cells to choose from")
    kept: set[str] = set()
    for pattern in patterns:
        if not (matches := fnmatch.filter(known, pattern)):
            raise ConfigError(f"--cell: {unknown(pattern, known, 'cell')}")
        kept.update(matches)
    return [left for expansion in expansions if (left := _restricted(expansion, kept)).cells]


def _restricted(expansion: Expansion, cells: set[str]) -> Expansion:
    members = tuple(member for member in expansion.members if member.cell in cells)
    return replace(expansion, cells=tuple(cell for cell in expansion.cells if cell in cells), members=members)


def plan_of(
    expansions: Sequence[Expansion], profile: str, site: Site, gpu: str | None = None, measured: bool = True
) -> Plan:
    """Plan the runs of the tables, and estimate their costs on the GPU `gpu`, or by default on the profile's machine.

    With `measured`, the estimates use the measured speeds of finished runs. Without `measured`, only the records of the
    tables' own runs are read.
    """
    file, document = read_profile(profile)
    machine = machine_named(gpu, "--gpu") if gpu else machine_named(file.machine, document.where("machine"))
    made = make_plan(expansions, site.runs, Scale(machine, speeds(site.runs, machine) if measured else {}))
    for run in made.runs:
        if run.status == "unreadable":
            _warn_of_record(run.key, site)
    return with_sharing(made, site.gpu_share)


def name_changed(plan: Plan) -> None:
    """Warn the user about finished runs that were computed by code that has changed since then."""
    changed = [title(run) for run in plan.runs if run.other_code]
    if changed:
        named = f"{', '.join(changed[:3])}{f' and {len(changed) - 3} more' if len(changed) > 3 else ''}"
        remedy = "`harness run ... --redo-changed` repeats these runs"
        warn(f"{named}: computed, at least in part, by code that has changed since then; {remedy}")


def _warn_of_record(key: str, site: Site) -> None:
    """Warn the user about a record that cannot be read; its run is left out, and all other runs continue."""
    try:
        site.runs.read(key)
    except RecordError as error:
        warn(str(error))


def all_plans(site: Site) -> list[Plan]:
    """Plan every table at the scale of every profile, with the declared seeds and all other seeds of existing runs.

    Sweeps are planned for the profiles at which they have been started.
    """
    seeds = _seeds(site.runs)
    plans = []
    for profile in profile_names():
        own = [name for name in sweep_names() if (sweep_folder(name) / profile).is_dir()]
        expansions = [expand(table, profile, also=seeds) for table in (*table_ids(), *own)]
        plans.append(plan_of(expansions, profile, site, measured=False))
    return plans


def _seeds(runs: Runs) -> set[int]:
    """Return the seeds of all runs that ever started; users may have requested more seeds than a table declares."""
    found = set()
    for key in runs.keys():  # noqa: SIM118  # Runs is not a mapping
        with suppress(RecordError):
            record = runs.read(key)
            seed = record.spec.get("seed") if record else None
            found |= {seed} if isinstance(seed, int) else set()
    return found


def counted_datasets(tables: Iterable[str], profile: str) -> dict[str, str]:
    """Map each cell of Table 10 to the dataset whose images it counts; return {} if Table 10 is not requested."""
    ending = STAND_IN if read_profile(profile)[0].stand_ins else ""
    return {name: name + ending for name in DATASETS_COUNTED} if COUNTED in tables else {}


def prepared_here(tables: Iterable[str], profile: str, site: Site, plan: Plan | None) -> Prepared:
    """Return the number of images in each dataset of Table 10, and the commands that prepare the missing datasets.

    `plan` contains the runs of the tables; it is None if the results come from an exported file or an MLflow server.
    """
    counted = counted_datasets(tables, profile)
    missing = plan.missing if plan else ()
    if not (counted or missing):
        return Prepared()
    from harness.data.preparation import inventory  # noqa: PLC0415  # imports readers and numpy
    from harness.data.storage.dataset_names import prepare_command  # noqa: PLC0415  # imports numpy

    counts: dict[tuple[str, str], float] = {}
    commands: dict[tuple[str, str], tuple[str, ...]] = {}
    for cell, name in counted.items():
        found = inventory.counts(name, site.data)
        counts |= {(cell, f"split.{what}"): float(count) for what, count in found.items()}
        if not found:
            commands[COUNTED, cell] = (prepare_command(name),)
    lacking = inventory.absent({run.dataset for run in missing}, site.data)
    for run in missing:
        for name in run.cells if run.dataset in lacking else ():
            table, _, cell = name.removeprefix("table").partition(":")
            known = commands.get((table, cell), ())
            commands[table, cell] = tuple(dict.fromkeys((*known, prepare_command(run.dataset))))
    return Prepared(counts, any(name.endswith(STAND_IN) for name in counted.values()), commands)
