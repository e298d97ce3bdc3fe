"""Test how a smoke test interprets the records of its short runs; end_to_end/test_smoke_test.py launches them."""

import sys
from types import SimpleNamespace

import pytest

from harness import Study
from harness.launch.driver import Outcome
from harness.planning.gpus import ClusterGpus
from harness.planning.plan import Plan
from harness.planning.site import Site
from harness.specs.run_key import to_json_value
from harness.tracking.records import Record

ERROR = "the loss is not finite at update 2"


def diverge(plan: Plan, site: Site, *_: object) -> Outcome:
    """Mock Ray's driver, and record every pretraining run as diverged."""
    statuses = {}
    for run in plan.missing:
        if run.spec.is_pretraining:
            facts = {"spec": to_json_value(run.spec), "commit": "test", "environment": {}, "started_unix_s": 0.0}
            site.store.write(Record(key=run.key, kind=run.kind, state="diverged", error=ERROR, **facts))
        statuses[run.key] = "diverged"
    return Outcome(statuses, {}, ClusterGpus(0))


@pytest.mark.usefixtures("own_checkout")
def test_a_run_that_diverges_within_a_few_steps_is_a_problem(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sys.modules, "harness.launch.ray_tune.sweep", SimpleNamespace(execute_plan=diverge))
    (problem,) = Study("5b", cell="byol").smoke_test().problems
    assert "table5b:byol" in problem
    assert ERROR in problem
