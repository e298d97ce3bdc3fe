"""Check that a plan is executed without Ray, and that a method can be debugged there."""

import pickle
import re
import signal
import subprocess
import sys
import threading
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from harness.config.expansion.table_spec import TableSpec
from harness.core.driver_shutdown import StoppedBySignal
from harness.evaluation.linear.spec import LinearSpec
from harness.execution.context import RunContext
from harness.execution.run import execute_run
from harness.execution.run_observer import RunObserver
from harness.launch import debug, queue
from harness.launch.debug import execute_in_process
from harness.launch.driver import write_specs
from harness.planning.plan import Plan
from harness.planning.site import Site
from harness.specs.code_file import CODE_SOURCES
from harness.specs.pretraining import PretrainSpec
from harness.specs.run_key import run_key
from harness.tracking.attempts import Attempt
from harness.tracking.records import RunsFolder
from tests.support.changed_tables import keep_only
from tests.support.messages import mentions
from tests.support.runs.custom_methods import custom_method_spec, write_module_method

Planning = Callable[..., Plan]
DEBUGGED = """import pickle, sys
from harness.specs.code_file import CODE_SOURCES
from harness.launch.debug import execute_in_process
plan, site, sources = pickle.load(open(sys.argv[1], "rb"))
CODE_SOURCES.update(sources)
sys.ps1 = ">>> "  # as in an interactive session; elsewhere, quitting pdb ends the process
try:
    execute_in_process(plan, site, print)
except KeyboardInterrupt:
    print("interrupted; Ray was imported:", "ray" in sys.modules)
"""


@pytest.fixture
def site(tmp_path: Path, data: Path) -> Site:
    return Site(home=tmp_path, data=data, tracking_uri="")


@pytest.fixture
def plan_cell(
    plan_tables: Planning, two_cells: TableSpec, tiny_specs: tuple[PretrainSpec, LinearSpec], tmp_path: Path
) -> Planning:
    """Return a function that plans a short pretraining and its probe; `loss` is a line of a custom method."""

    def plan(loss: str = "") -> Plan:
        subject = tiny_specs[0]
        if loss:
            objective = custom_method_spec(write_module_method(tmp_path, loss=loss)).objective
            subject = replace(subject, objective=objective).canonical()
        probe = replace(tiny_specs[1], subject=run_key(subject))
        cell = replace(two_cells.cell_seeds[0], encoder=subject, encoder_key=probe.subject)
        return plan_tables(keep_only(two_cells, replace(cell, evaluation=probe, evaluation_key=run_key(probe))))

    return plan


@pytest.mark.parametrize(("gpus", "device"), [([], "cpu"), ([("NVIDIA H200", 141 * 10**9, True)], "cuda:0")])
def test_runs_train_on_the_gpu_if_there_is_one(
    gpus: list[tuple[str, int, bool]], device: str, plan_cell: Planning, site: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(debug, "list_local_gpus", lambda: gpus)
    monkeypatch.setattr(debug, "require_gpu", self_test := Mock())
    monkeypatch.setattr(debug, "execute_run", execute := Mock(return_value=Mock(state="done")))
    execute_in_process(plan_cell(), site, print)
    assert [call.args[1].device for call in execute.call_args_list] == [device, device]
    assert self_test.call_count == len(gpus[:1])


def test_preliminary_tables_are_written_between_runs_and_not_by_another_thread(
    plan_cell: Planning, site: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Two threads that import pandas at the same time can see it partially initialised."""
    monkeypatch.setattr(debug, "list_local_gpus", list)
    monkeypatch.setattr(debug, "execute_run", execute := Mock(return_value=Mock(state="done")))
    calls = []
    execute_in_process(plan_cell(), site, print, lambda: calls.append((execute.call_count, threading.current_thread())))
    assert calls == [(1, threading.current_thread())]


def test_ctrl_c_changes_no_number(plan_cell: Planning, site: Site, run_context: RunContext) -> None:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(RunObserver, "resumed", lambda *_: signal.raise_signal(signal.SIGINT))
        with pytest.raises(StoppedBySignal):
            execute_in_process(plan_cell(), site, print)
    plan = plan_cell()
    said = list[str]()
    assert [run.status for run in plan.runs] == ["interrupted", "missing"]
    outcome = execute_in_process(plan, site, said.append)
    assert outcome.statuses == {run.key: "done" for run in plan.runs}
    assert [sum(mentions(line, "done", run.kind) for line in said) for run in plan.runs] == [1, 1]
    write_specs(plan, alone := RunsFolder(site.home / "alone"))
    for key, record in site.store.read_all(run.key for run in plan.runs).items():
        expected = execute_run(key, replace(run_context, runs=str(alone.path)))
        assert (record.state, record.output, record.results) == ("done", expected.output, expected.results)


def test_a_mistake_is_executed_once(plan_cell: Planning, site: Site, capsys: pytest.CaptureFixture[str]) -> None:
    plan = plan_cell("print('rows:', len(z)); z @ torch.ones(5)")
    training, probe = plan.runs
    outcome = execute_in_process(plan, site, print)
    assert outcome.statuses == {training.key: "failed", probe.key: "skipped"}
    assert re.search(r"method\.py\D+15\b", outcome.errors[training.key])
    assert re.findall(r"^rows: (\d+)", capsys.readouterr().out, re.MULTILINE) == ["4", "64"], "few images, then all"
    assert "rows: 64\nTraceback" in site.store.log_file(training.key).read_text()


@pytest.mark.soak
def test_a_busy_run_is_continued_once_it_is_free(
    plan_cell: Planning, site: Site, hold_run: Callable[[str], Attempt], monkeypatch: pytest.MonkeyPatch
) -> None:
    plan = plan_cell()
    other = hold_run(plan.runs[0].key)
    monkeypatch.setattr(queue, "POLL_INTERVAL_S", 0.0)
    monkeypatch.setattr(debug, "time", SimpleNamespace(monotonic=float, sleep=lambda _: other.release()))
    execute_in_process(plan, site, print)
    assert not plan_cell().missing


@pytest.mark.soak
def test_pdb_shows_the_method(plan_cell: Planning, site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PYTHONBREAKPOINT", "ray.util.rpdb._driver_set_trace")  # as after a run with Ray
    plan = plan_cell("if len(z) == 64: breakpoint()")
    arguments = site.home / "arguments"
    arguments.write_bytes(pickle.dumps((plan, site, CODE_SOURCES)))
    command = [sys.executable, "-c", DEBUGGED, arguments]
    shown = subprocess.check_output(command, input="list\np z.shape\nquit\n", text=True)
    assert "z = self.head(y)" in shown
    assert "torch.Size([64, 4])" in shown
    assert shown.endswith("interrupted; Ray was imported: False\n")
