"""`harness plan`: show which runs are missing, and what they cost."""

from __future__ import annotations

from argparse import ArgumentParser
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

from harness.commands.arguments import RowChoice, add_json, add_selection, non_negative_hours, positive_int
from harness.commands.datasets import warn_of_missing_datasets
from harness.commands.output import print_json
from harness.commands.own_rows import name_tables_with_rows, print_own_row_advice
from harness.commands.plan_estimate import Estimate
from harness.commands.plan_json import describe_estimate
from harness.commands.plan_text import print_cost, print_estimate
from harness.commands.planning import estimate_shortcut_savings, plan_runs, warn_of_changed_code, warn_of_outdated_runs
from harness.commands.selection import expand_tables, filter_cells, parse_table_names
from harness.config.expanded_table import ExpandedTable
from harness.core.errors import ConfigError
from harness.planning.budget import runs_by_table, select_within_budget
from harness.planning.gpus import ClusterGpus
from harness.planning.plan import Plan, PlannedRun
from harness.planning.site import Site, read_site
from harness.planning.wall_time import GpuAllocation
from harness.planning.workers import check_no_bfloat16, choose_worker_counts, runs_needing_recomputation


@dataclass(frozen=True, kw_only=True)
class PlanOptions:
    """The options of `harness plan`, named as on the command line."""

    names: Sequence[str]
    profile: str
    seeds: int | None = None
    cell: Sequence[str] = ()
    rows: Sequence[RowChoice] = ()
    gpu: str | None = None
    gpus: int | None = None
    gpus_per_run: int | None = None
    budget_gpu_hours: float | None = None
    runs: bool = False
    json: bool = False
    draft: ExpandedTable | None = None  # a sweep that need not be saved, which is planned instead of `names`

    def expansions(self) -> list[ExpandedTable]:
        """Return the runs and cells of each requested table. A table that is named twice is included once.

        Raises ConfigError if no runs are declared for the requested tables.
        """
        if self.draft is not None:
            return [self.draft]
        names = name_tables_with_rows(self.names, self.rows, self.profile)
        expansions = filter_cells(expand_tables(parse_table_names(names), self.profile, self.seeds), self.cell)
        if not expansions:
            raise ConfigError(f"no runs are declared for {', '.join(self.names)}, so there is nothing to plan")
        return expansions

    def cluster(self, plan: Plan, todo: Sequence[PlannedRun], site: Site) -> GpuAllocation | None:
        """Return the cluster that the option `--gpus` describes; None if the option is missing.

        Each run gets the number of GPUs that the user has set. If the user has not set how many GPUs a run gets, each
        run gets as many as in a sweep.
        """
        if self.gpus is None:
            return None
        machine = plan.speeds.machine
        asked = self.gpus_per_run or site.workers
        workers = choose_worker_counts(plan, todo, ClusterGpus(self.gpus, machine.memory_gb), asked)
        return GpuAllocation(
            self.gpus, asked or 1, workers, runs_needing_recomputation(plan, workers, machine.memory_gb)
        )


def add_arguments(parser: ArgumentParser) -> None:
    add_selection(parser)
    add_json(parser)
    parser.add_argument(
        "--gpu",
        metavar="NAME",
        help="estimate costs for a GPU in experiments/machines.yaml, such as h100, or one that runs have used",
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
    estimate = estimate_plan(options)
    warn_of_missing_datasets(estimate.plan, read_site())
    if options.json:
        return print_json(describe_estimate(estimate))
    print_estimate(estimate, every_run=options.runs or len(estimate.expansions) == 1)
    print_own_row_advice(estimate.expansions)
    return 0


def print_cost_summary(options: PlanOptions) -> None:
    """Print the cost of all missing runs, without the lists of runs and tables."""
    print_cost(estimate_plan(options))


def estimate_plan(options: PlanOptions) -> Estimate:
    """Plan the requested runs; raise ConfigError if the profile's machine cannot execute them."""
    expansions = options.expansions()
    site = read_site()
    plan = plan_runs(expansions, options.profile, site, options.gpu)
    warn_of_changed_code(plan)
    warn_of_outdated_runs(plan)
    names = [expansion.table for expansion in expansions]
    purchase = None if options.budget_gpu_hours is None else select_within_budget(plan, names, options.budget_gpu_hours)
    bought = {run.key for run in (plan.missing if purchase is None else purchase.runs)}
    todo = tuple(run for run in plan.missing if run.key in bought)
    if not plan.speeds.machine.bfloat16:
        check_no_bfloat16(todo)
    cluster = options.cluster(plan, todo, site)
    savings = estimate_shortcut_savings(plan, expansions, site)
    return Estimate(plan, expansions, runs_by_table(plan, names), purchase, cluster, todo, savings)
