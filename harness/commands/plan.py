"""`harness plan`: show which runs are missing, and what they cost."""

from __future__ import annotations

from argparse import ArgumentParser
from collections import Counter
from collections.abc import Sequence
from dataclasses import asdict, dataclass
from typing import Any

from harness.commands.arguments import add_json, add_selection, non_negative_hours, positive_int
from harness.commands.output import count, grid, print_grid, print_json, say
from harness.commands.planning import name_changed, plan_of
from harness.commands.selection import chosen_cells, expansions_of, parse_request
from harness.config.members import Expansion
from harness.core.errors import ConfigError
from harness.planning.budget import Completion, Purchase, buy, completions
from harness.planning.cost_model import Speed
from harness.planning.disk_space import kept_bytes, peak_bytes
from harness.planning.gpu_sharing import LAUNCHING_S
from harness.planning.gpus import Gpus
from harness.planning.plan import Plan, Planned, hours
from harness.planning.progress import title
from harness.planning.site import Site, read_site
from harness.planning.wall_time import ONE_AT_A_TIME, Cluster, wall_hours
from harness.planning.workers import check_precision, fewest_gpus, recomputing, workers_of
from harness.specs.costs import Form


@dataclass(frozen=True, kw_only=True)
class PlanOptions:
    """The options of `harness plan`, named as on the command line."""

    names: Sequence[str]
    profile: str
    seeds: int | None = None
    cell: Sequence[str] = ()
    gpu: str | None = None
    gpus: int | None = None
    gpus_per_run: int | None = None
    budget_gpu_hours: float | None = None
    runs: bool = False
    json: bool = False

    def expansions(self) -> list[Expansion]:
        """Return the runs and cells of each requested table. A table that is named twice is included once.

        Raises ConfigError if no runs are declared for the requested tables.
        """
        found = chosen_cells(expansions_of(parse_request(self.names), self.profile, self.seeds), self.cell)
        if not found:
            raise ConfigError(f"no runs are declared for {', '.join(self.names)}, so there is nothing to plan")
        return found

    def cluster(self, made: Plan, todo: Sequence[Planned], site: Site) -> Cluster | None:
        """Return the cluster that the option `--gpus` describes; None if the option is missing.

        Each run gets the number of GPUs that the user has set. If the user has not set how many GPUs a run gets, each
        run gets as many as in a sweep.
        """
        if self.gpus is None:
            return None
        machine = made.scale.machine
        asked = self.gpus_per_run or site.workers
        workers = workers_of(made, todo, Gpus(self.gpus, machine.memory_gb), asked)
        return Cluster(self.gpus, asked or 1, workers, recomputing(made, workers, machine.memory_gb))


@dataclass(frozen=True)
class _Answer:
    """The data that `harness plan` prints.

    `todo` contains the missing runs in execution order; with a budget, only the runs that the budget pays for.
    """

    plan: Plan
    expansions: list[Expansion]
    tables: tuple[Completion, ...]
    purchase: Purchase | None
    cluster: Cluster | None
    todo: tuple[Planned, ...]


def add_arguments(parser: ArgumentParser) -> None:
    add_selection(parser)
    add_json(parser)
    parser.add_argument(
        "--gpu", metavar="NAME", help="estimate costs for this type of GPU in experiments/machines.yaml, such as h100"
    )
    parser.add_argument("--gpus", type=positive_int, metavar="N", help="estimate the time on a cluster of N devices")
    parser.add_argument(
        "--gpus-per-run", type=positive_int, metavar="N", help="devices for each run (default: chosen as in a sweep)"
    )
    parser.add_argument(
        "--budget-gpu-hours", type=non_negative_hours, metavar="H", help="show which tables fit into H device-hours"
    )
    parser.add_argument("--runs", action="store_true", help="list every run, even with several tables")
    parser.set_defaults(command=plan)


def plan(**arguments: Any) -> int:
    """Print the state and cost of each run, the cost of each table, the effect of a budget, and the time needed."""
    options = PlanOptions(**arguments)
    if options.gpus is None and options.gpus_per_run is not None:
        raise ConfigError("--gpus-per-run has no effect without --gpus; give both")
    answer = _answer(options)
    if options.json:
        return print_json(_data(answer))
    _print(answer, every_run=options.runs or len(answer.expansions) == 1)
    return 0


def price(options: PlanOptions) -> None:
    """Print the cost of all missing runs, without the lists of runs and tables."""
    _print_cost(_answer(options))


def _answer(options: PlanOptions) -> _Answer:
    expansions = options.expansions()
    site = read_site()
    made = plan_of(expansions, options.profile, site, options.gpu)
    name_changed(made)
    names = [expansion.table for expansion in expansions]
    purchase = None if options.budget_gpu_hours is None else buy(made, names, options.budget_gpu_hours)
    bought = {run.key for run in (made.missing if purchase is None else purchase.runs)}
    todo = tuple(run for run in made.missing if run.key in bought)
    if not made.scale.machine.bfloat16:
        check_precision(todo)
    cluster = options.cluster(made, todo, site)
    return _Answer(made, expansions, completions(made, names), purchase, cluster, todo)


def _print(answer: _Answer, every_run: bool) -> None:
    made = answer.plan
    # the effect of the budget is what the user asked about, so print it before the long lists
    if answer.purchase is not None:
        _print_purchase(answer.purchase, made.scale.machine.device)
    if every_run:
        _print_runs(made)
    if len(answer.expansions) > 1:
        _print_tables(answer)
    _print_photographs(made)
    _print_cost(answer)


def _print_cost(answer: _Answer) -> None:
    for line in _speed_lines(answer.plan):
        say(line)
    if answer.cluster is not None:
        _print_shares(answer, answer.cluster)
        say(_wall_line(answer, answer.cluster))
    say(_disk_line(answer))
    say(_declared_line(answer.expansions))
    say(_totals_line(answer.plan))


def _print_runs(made: Plan) -> None:
    machine = made.scale.machine
    needed = ["fits on"] if machine.memory_gb else []
    shown = grid(["run", "key", "state"], ["PFLOP", f"{machine.device} hours", "disk MB", *needed])
    for one in made.runs:
        numbers = [f"{one.cost.flops / 1e15:.3g}", _number(one.cost.device_hours), f"{one.cost.disk_bytes / 1e6:.0f}"]
        if machine.memory_gb:
            gpus, gigabytes = fewest_gpus(made, one, machine.memory_gb)
            numbers.append(f"{gpus} x {gigabytes:.0f} GB")
        shown.add_row(title(one), one.key, one.status, *numbers)
    print_grid(shown)


def _print_tables(answer: _Answer) -> None:
    device = answer.plan.scale.machine.device
    numbers = ["cells", "runs", "done", "to run", f"{device} hours", "not in tables above", "GB kept"]
    shown = grid(["table"], numbers)
    for expansion, one in zip(answer.expansions, answer.tables, strict=True):
        counts = (len(expansion.cells), len(one.runs), _done(one.runs), len(one.missing))
        costs = (_number(hours(one.missing)), _number(hours(one.beyond)), f"{kept_bytes(one.missing) / 1e9:.2f}")
        shown.add_row(one.table, *map(str, counts), *costs)
    print_grid(shown)


def _print_photographs(made: Plan) -> None:
    """Print the disk space and CPU cores that ImageNet needs at each stored image size, if the plan is for GPUs."""
    forms = made.stored() if made.scale.machine.memory_gb else []
    if forms:
        shown = grid(["images to read"], ["GB", f"cores per {made.scale.machine.device}"])
        for one in forms:
            shown.add_row(one.dataset, f"{one.disk_bytes / 1e9:.0f}", f"{one.cores_a_gpu:.1f}")
        print_grid(shown)


def _print_shares(answer: _Answer, cluster: Cluster) -> None:
    """Print how many GPUs the runs of each kind get, and why; print nothing if the plan is for a CPU."""
    memory_gb = answer.plan.scale.machine.memory_gb
    if memory_gb is None:
        return
    alike = Counter(
        (run.kind, cluster.devices_of(run), fewest_gpus(answer.plan, run, memory_gb)[0]) for run in answer.todo
    )
    shown = grid(["runs"], ["fewest GPUs", "GPUs each", "reason"])
    for (kind, given, fewest), runs in alike.items():
        chosen = "shorter sweep" if given > fewest else "memory" if given > 1 else "one is enough"
        why = "requested" if cluster.gpus_per_run > 1 else chosen
        shown.add_row(f"{runs} {kind}", str(fewest), str(given), why)
    print_grid(shown)


def _done(runs: Sequence[Planned]) -> int:
    return sum(run.finished for run in runs)


def _speeds(made: Plan) -> dict[Form, Speed]:
    """Return the expected speed of the missing runs, for each combination of kind, encoder and image size."""
    return {form: made.scale.speed(form) for form in sorted({run.cost.form for run in made.missing})}


def _speed_lines(made: Plan) -> list[str]:
    machine = made.scale.machine
    memory = f" ({machine.memory_gb:g} GB)" if machine.memory_gb else ""
    found = _speeds(made)
    told = [
        f"{machine.device}{memory}, {form.kind} of {form.encoder} at {form.image_size} px: "
        f"{speed.tflops:.3g} TFLOP/s, measured on {count(speed.runs, 'run')}"
        for form, speed in found.items()
        if speed.runs
    ]
    if any(not speed.runs for speed in found.values()):
        share = f"{machine.assumed_fraction:.3g} of its {machine.assumed_precision} peak"
        told.append(
            f"{machine.device}{memory}, assumed speed where nothing was measured yet: "
            f"{machine.assumed_tflops:.3g} TFLOP/s ({share})"
        )
    if saved := [run.cost.saved_hours for run in made.missing if run.cost.saved_hours]:
        told.append(
            f"sharing GPUs saves {_number(sum(saved))} {machine.device} hours in {count(len(saved), 'small run')}, "
            f"assuming that an update takes at least {1000 * LAUNCHING_S:g} ms"
        )
    return told


def _print_purchase(purchase: Purchase, device: str) -> None:
    many = len(purchase.bought)
    say(f"{purchase.budget:g} {device} hours complete {count(many, 'table')}{', cheapest first:' * (many > 0)}")
    if many:
        shown = grid(["table"], ["to run", f"{device} hours", "total so far"])
        so_far: list[Planned] = []
        for one in purchase.bought:
            so_far += one.beyond
            shown.add_row(one.table, str(len(one.beyond)), _number(hours(one.beyond)), _number(hours(so_far)))
        print_grid(shown)
    say(f"{_number(hours(purchase.runs))} {device} hours used, {_number(purchase.over)} left")
    if purchase.left:
        say("tables beyond the budget, with the additional hours that each needs:")
        shown = grid(["table"], ["to run", f"{device} hours", "hours short"])
        for one in purchase.left:
            more = hours(one.beyond)
            shown.add_row(one.table, str(len(one.beyond)), _number(more), _number(more - purchase.over))
        print_grid(shown)


def _wall_line(answer: _Answer, cluster: Cluster) -> str:
    todo, wall = answer.todo, wall_hours(answer.todo, cluster)
    each = sorted({cluster.devices_of(run) for run in todo}) or [cluster.gpus_per_run]
    a_run = f"{each[0]} to {each[-1]}" if len(each) > 1 else str(each[0])
    saving = f"; {len(cluster.recomputing)} recompute activations to fit into memory" if cluster.recomputing else ""
    return (
        f"{cluster.gpus} x {answer.plan.scale.machine.device}, {a_run} per run: {_number(wall)} hours for "
        f"{count(len(todo), 'run')}; device utilisation {_busy(todo, wall, cluster):.0%}{saving}"
    )


def _disk_line(answer: _Answer) -> str:
    """Describe the disk space of the runs in `todo`; without `--gpus`, assume that one run is executed at a time."""
    cluster = answer.cluster
    where = f"on {cluster.gpus} x {answer.plan.scale.machine.device}" if cluster else "with one run at a time"
    kept, peak = kept_bytes(answer.todo) / 1e9, peak_bytes(answer.todo, cluster or ONE_AT_A_TIME) / 1e9
    return f"disk for {count(len(answer.todo), 'run')}: {kept:.2f} GB kept, at most {peak:.2f} GB at once {where}"


def _busy(todo: Sequence[Planned], wall: float, cluster: Cluster) -> float:
    return hours(todo) / (wall * cluster.gpus) if wall else 0.0


def _declared_line(expansions: Sequence[Expansion]) -> str:
    cells = sum(len(expansion.cells) for expansion in expansions)
    most = max(len(expansion.seeds) for expansion in expansions)
    return f"{count(len(expansions), 'table')}, {count(cells, 'cell')}, {count(most, 'seed')}"


def _totals_line(made: Plan) -> str:
    pretrainings, evaluations = _kinds(made)
    return (
        f"{count(pretrainings, 'pretraining')} and {count(evaluations, 'evaluation')} "
        f"({made.shared} saved by sharing); "
        f"{_done(made.runs)} finished, {len(made.missing)} to run: {_number(hours(made.missing))} "
        f"{made.scale.machine.device} hours{_basis(made)}"
    )


def _kinds(made: Plan) -> tuple[int, int]:
    """Return the number of pretrainings and the number of evaluations in a plan."""
    evaluations = sum(not run.spec.pretrains for run in made.runs)
    return len(made.runs) - evaluations, evaluations


def _basis(made: Plan) -> str:
    """Return a note that says whether the estimated hours are based on measured or on assumed speeds."""
    found = _speeds(made).values()
    measured, assumed = sum(speed.runs for speed in found), any(not speed.runs for speed in found)
    if not measured:
        return " (assumed speed)" if assumed else ""
    return f" (measured on {count(measured, 'run')}{', partly assumed' if assumed else ''})"


def _number(value: float) -> str:
    """Format a number of hours with two decimals, or with two significant digits if it is below 1."""
    return f"{value:.2f}" if abs(value) >= 1 or value == 0 else f"{value:#.2g}"


def _data(answer: _Answer) -> dict[str, Any]:
    """Return the data that `--json` prints; docs/planning.md describes every name in it."""
    made, machine = answer.plan, answer.plan.scale.machine
    pretrainings, evaluations = _kinds(made)
    return {
        "profile": made.profile,
        "machine": {
            "device": machine.device,
            "memory_gb": machine.memory_gb,
            "assumed_tflops": machine.assumed_tflops,
            "assumed_precision": machine.assumed_precision,
        },
        "speeds": [
            {**form._asdict(), "tflops": speed.tflops, "measured_runs": speed.runs}
            for form, speed in _speeds(made).items()
        ],
        "pretrainings": pretrainings,
        "evaluations": evaluations,
        "shared": made.shared,
        "done": _done(made.runs),
        "to_run": len(made.missing),
        "gpu_hours": hours(made.missing),
        "disk": {
            "kept_bytes": kept_bytes(answer.todo),
            "peak_bytes": peak_bytes(answer.todo, answer.cluster or ONE_AT_A_TIME),
        },
        "tables": [_table_data(one) for one in zip(answer.expansions, answer.tables, strict=True)],
        "budget": None if answer.purchase is None else _purchase_data(answer.purchase),
        "cluster": None if answer.cluster is None else _cluster_data(answer.todo, answer.cluster),
        "photographs": [asdict(one) for one in made.stored()],
        "runs": [_run_data(run, made) for run in made.runs],
    }


def _table_data(declared: tuple[Expansion, Completion]) -> dict[str, Any]:
    expansion, one = declared
    return {
        "table": one.table,
        "cells": len(expansion.cells),
        "seeds": len(expansion.seeds),
        "runs": len(one.runs),
        "done": _done(one.runs),
        "to_run": len(one.missing),
        "gpu_hours": hours(one.missing),
        "kept_bytes": kept_bytes(one.missing),
        "beyond_to_run": len(one.beyond),
        "beyond_gpu_hours": hours(one.beyond),
        "beyond_kept_bytes": kept_bytes(one.beyond),
    }


def _purchase_data(purchase: Purchase) -> dict[str, Any]:
    return {
        "gpu_hours": purchase.budget,
        "spent_gpu_hours": hours(purchase.runs),
        "bought": [
            {"table": one.table, "to_run": len(one.beyond), "gpu_hours": hours(one.beyond)} for one in purchase.bought
        ],
        "left_out": [
            {
                "table": one.table,
                "to_run": len(one.beyond),
                "gpu_hours": hours(one.beyond),
                "short_gpu_hours": hours(one.beyond) - purchase.over,
            }
            for one in purchase.left
        ],
    }


def _cluster_data(todo: Sequence[Planned], cluster: Cluster) -> dict[str, Any]:
    wall = wall_hours(todo, cluster)
    return {
        "gpus": cluster.gpus,
        "gpus_of_runs": {run.key: cluster.devices_of(run) for run in todo},
        "runs": len(todo),
        "wall_hours": wall,
        "busy_fraction": _busy(todo, wall, cluster),
    }


def _run_data(run: Planned, made: Plan) -> dict[str, Any]:
    memory_gb = made.scale.machine.memory_gb
    gpus, gigabytes = fewest_gpus(made, run, memory_gb) if memory_gb else (None, None)
    return {
        "key": run.key,
        "kind": run.kind,
        "cells": run.cells,
        "seed": run.seed,
        "state": run.status,
        "flops": run.cost.flops,
        "gpu_hours": run.cost.device_hours,
        "disk_bytes": run.cost.disk_bytes,
        "fits_on_gpus": gpus,
        "gpu_memory_gb": gigabytes,
    }
