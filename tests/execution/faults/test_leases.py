"""Check that a process leaves a run alone if another process is executing it, has finished it or takes it over."""

from collections.abc import Callable

import pytest

from harness.evaluation.linear.spec import LinearSpec
from harness.execution.context import RunContext
from harness.execution.run import execute_run
from harness.execution.run_observer import RunObserver
from harness.planning.plan import read_status
from harness.specs.pretraining import PretrainSpec
from harness.tracking import attempts
from harness.tracking.attempts import Attempt, RunBusyError, TakenOverError
from harness.tracking.records import Record, RunsFolder, write_spec

Tiny = tuple[PretrainSpec, LinearSpec]


@pytest.mark.slow
@pytest.mark.usefixtures("few_images")
def test_a_run_of_another_process_is_left_alone(
    runs: RunsFolder, run_context: RunContext, tiny_specs: Tiny, hold_run: Callable[[str], Attempt]
) -> None:
    key = write_spec(runs, tiny_specs[0])
    other = hold_run(key)
    with pytest.raises(RunBusyError):
        execute_run(key, run_context)
    assert runs.attempt_folder(key) == other.folder
    other.release()
    assert execute_run(key, run_context).state == "done"
    assert not list(runs.run_folder(key).rglob("*lease*")), "the lease must be released"


@pytest.mark.slow
def test_a_process_stops_when_another_has_taken_over_its_run(
    runs: RunsFolder,
    run_context: RunContext,
    tiny_specs: Tiny,
    monkeypatch: pytest.MonkeyPatch,
    hold_run: Callable[[str], Attempt],
) -> None:
    key = write_spec(runs, tiny_specs[0])
    report = RunObserver.report
    taken = list[Attempt]()

    def lose(watched: RunObserver, step: int, metrics: dict[str, float]) -> None:
        if step == 5:
            with monkeypatch.context() as elsewhere:
                elsewhere.setattr(attempts, "is_abandoned", lambda _: True)
                taken.append(hold_run(key))
        report(watched, step, metrics)

    monkeypatch.setattr(RunObserver, "report", lose)
    with pytest.raises(TakenOverError):
        execute_run(key, run_context)
    record = runs.read(key)
    assert record is not None
    assert record.state == "running", "only the new owner may write the final record"
    assert runs.attempt_folder(key) == taken[0].folder
    assert (runs.run_folder(key) / "attempt-1" / "spool.jsonl").read_text().count("\n") == 5  # updates 0 to 4


def test_the_status_depends_on_the_lease(
    runs: RunsFolder, tiny_specs: Tiny, write_record: Callable[..., Record], hold_run: Callable[[str], Attempt]
) -> None:
    record = write_record(tiny_specs[0], "running")
    assert read_status(runs, record.key, tiny_specs[0]) == "interrupted"
    owner = hold_run(record.key)
    assert read_status(runs, record.key, tiny_specs[0]) == "running"
    owner.release()
    assert read_status(runs, record.key, tiny_specs[0]) == "interrupted"
    (runs.attempt_folder(record.key) / "record.json").write_text('{"state": "splendid"}')
    assert read_status(runs, record.key, tiny_specs[0]) == "unreadable"
