"""Plan the runs with which a search will test its best trials, so that an estimate can count them beforehand."""

import math
from dataclasses import replace

from harness.config.expansion.cell import Cell
from harness.planning.compile_time import add_compile_time
from harness.planning.plan import Plan, make_plan
from harness.study.resolved import ResolvedStudy
from harness.study.search import BestTrials


def plan_reruns(resolved: ResolvedStudy, plan: Plan) -> Plan | None:
    """Return the runs that follow if the most expensive trial of each method wins; None if no search will end.

    Their keys are a guess, so they must never be started or recorded.
    """
    hours = {run.key: run.cost.device_hours for run in plan.runs}
    searches = [trials for trials in resolved.unfinished_searches if trials.runs().keys() <= hours.keys()]
    if not (searches and resolved.runs_all_trials):
        return None

    def count_hours(cell: Cell) -> float:
        return math.fsum(hours.get(key, 0.0) for key in cell.seeds[0].keys)

    finals = []
    for trials in searches:
        winners = {row: max(cells, key=count_hours) for row, cells in trials.swept_rows.items()}
        assumed = BestTrials(resolved.experiments[trials.table_id], trials, winners, scores={})
        finals.append(resolved.expand_final(assumed))

    # They are planned together with the trials, whose runs and compiled code they may share.
    site = resolved.site
    whole = add_compile_time(make_plan([*plan.table_specs, *finals], site.store, plan.speeds), site.compiles)
    final_keys = {key for final in finals for key in final.runs()}
    return replace(whole, runs=tuple(run for run in whole.runs if run.key in final_keys and run.key not in hours))
