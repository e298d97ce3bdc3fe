"""Have a candidate trained again if a choice needs its network, and this network was deleted."""

from __future__ import annotations

from dataclasses import replace

from harness.core.storage_failures import (
    shared_path_exists,
)
from harness.launch.plan import Plan
from harness.specs.choice import ChoiceSpec
from harness.tracking.record import FINISHED_STATES, RecordError
from harness.tracking.runs_folder import NETWORK_FILE, RunsFolder


def retire_lost_candidates(plan: Plan, runs: RunsFolder) -> list[str]:
    """Retire the best candidate of each missing choice if its network is gone; return the keys of these candidates.

    A choice deletes the networks that it has not chosen, but a later choice among fewer candidates may need one. The
    earlier choice is not retired: it counts again if the candidate is trained to the same weights.
    """
    retired = []
    for run in plan.missing:
        if not isinstance(run.spec, ChoiceSpec) or run.spec.retrain is not None:
            continue
        try:
            records = [runs.read(key) for key in run.spec.candidates]
        except RecordError:  # the plan has warned of this record
            continue
        finished = [record for record in records if record is not None and record.state in FINISHED_STATES]
        scored = [record for record in finished if record.state == "done" and record.results]
        if len(finished) < len(records) or not scored:
            continue
        best = max(scored, key=lambda record: max(record.results.values()))  # it has only a validation score
        if not shared_path_exists(runs.attempt_folder(best.key) / NETWORK_FILE):
            runs.write(replace(best, state="retired", error="its network was deleted, and another choice needs it"))
            retired.append(best.key)
    return retired
