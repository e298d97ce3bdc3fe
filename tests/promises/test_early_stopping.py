"""Check that the stopped trials and the final table of a search follow from its definition and its curves alone."""

import json
import re
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from typing import Any

import pytest

from harness.cli import main
from harness.launch.queue import RunQueue
from harness.planning.plan import Plan, is_stopped
from harness.specs.pretraining import PretrainSpec
from harness.study.report import Report
from harness.study.study import Study
from harness.tracking.attempts import Attempt, begin_attempt
from harness.tracking.records import Record, RunsFolder
from harness.tracking.results import Results
from tests.support.sweeps import expand_named
from tests.support.written_runs import VALID_TOP1, write_compared_accuracy

pytestmark = pytest.mark.usefixtures("outside_checkout", "without_mlflow")
SEARCH = ["search", "byol", "--over", "lr=log:0.1:1", "--trials", "4", "--stop-early", "--seeds", "1", "--name", "t"]


@dataclass
class Trainer:
    """Finishes runs at once. Trial 2 starts badly and ends best, and trial 1 wins if trial 2 is stopped."""

    runs: RunsFolder
    write_record: Callable[..., Record]
    rates: list[float]  # of the trials, in their order
    early: list[float] = field(default_factory=lambda: [50, 70, 40, 30, 20])
    final: tuple[float, ...] = (60, 80, 90, 50, 40)
    trained: list[tuple[int, int]] = field(default_factory=list)  # the trial and the seed

    def find_trial(self, spec: PretrainSpec) -> int:
        return self.rates.index(spec.optimizer.base_lr)

    def find_winner(self, name: str) -> int:
        (cell,) = expand_named(f"{name}.best").trained_cells
        return self.find_trial(cell.encoder)

    def execute(self, plan: Plan, *_: object, **_options: bool) -> list[str]:
        queue = RunQueue(plan, self.runs)
        while run := next(queue.list_ready(), None):
            if not queue.take(run):
                continue
            if isinstance(run.spec, PretrainSpec):
                self._train(run.key, run.spec)
                state = "stopped" if is_stopped(run.key, run.rival_groups, Results(self.runs)) else "done"
                self.write_record(run.spec, state)
            else:
                encoder = plan.specs[run.spec.subject]
                score = self.final[self.find_trial(encoder)] if isinstance(encoder, PretrainSpec) else 10.0
                chosen = {"metric": VALID_TOP1, "candidates": ["a"], "chosen": "a", "scores": [score]}
                state = self.write_record(run.spec, "done", selection=chosen).state
            queue.end(run, state)
        return []

    def _train(self, key: str, spec: PretrainSpec) -> None:
        record = Record(key=key, kind=spec.kind, state="running", spec={}, commit="", environment={}, started_unix_s=0)
        attempt = begin_attempt(self.runs, key, lambda _: record)
        assert isinstance(attempt, Attempt)
        write_compared_accuracy(self.runs, spec, self.early[self.find_trial(spec)])
        attempt.release()
        self.trained.append((self.find_trial(spec), spec.seed))

    def change_records(self, **changes: Any) -> None:
        for record in self.runs.read_all(self.runs.keys()).values():
            self.runs.write(replace(record, **changes))


@pytest.fixture
def trainer(monkeypatch: pytest.MonkeyPatch, runs: RunsFolder, write_record: Callable[..., Record]) -> Trainer:
    """Return the trainer after it has finished the search `t`."""
    (trials,) = Study("byol", over={"lr": "log:0.1:1"}, trials=5).resolved.table_specs
    made = Trainer(runs, write_record, [cell.settings["optimizer.base_lr"] for cell in trials.trained_cells])
    monkeypatch.setattr("harness.study.stages.execute_missing", made.execute)
    monkeypatch.setattr("harness.study.stages.report_study", lambda *_: Report({}))
    assert main(SEARCH) == 0
    assert made.trained == [(0, 0), (1, 0), (2, 0), (3, 0), (1, 1)]
    made.trained.clear()
    return made


def find_former_name(capsys: pytest.CaptureFixture[str]) -> str:
    (name,) = re.findall(r"\bbyol-[\w-]+-[0-9a-f]{4}\b", capsys.readouterr().out)
    return str(name)


def test_redoing_changed_runs_repeats_the_stopped_trials_too(trainer: Trainer) -> None:
    trainer.change_records(code="earlier")
    trainer.early[2] = 75
    assert main(["run", "t", "--redo-changed", "--yes"]) == 0
    assert trainer.trained == [(0, 0), (1, 0), (2, 0), (3, 0), (2, 1)]


def test_without_early_stopping_the_new_winner_is_tested_and_the_former_search_keeps_its_own(
    trainer: Trainer, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main(["search", "t", "--no-stop-early", "--replace"]) == 0
    assert trainer.trained == [(2, 0), (3, 0), (2, 1)]
    assert (trainer.find_winner("t"), trainer.find_winner(find_former_name(capsys))) == (2, 1)


def test_a_search_stays_complete_under_another_name(trainer: Trainer, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["search", "t", "--trials", "5", "--replace"]) == 0
    assert trainer.trained == [(4, 0)]
    former = find_former_name(capsys)
    assert not Study(former).plan().todo
    assert not Study([former, "t"]).plan().todo


def test_a_trial_that_one_search_has_stopped_can_win_another(trainer: Trainer) -> None:
    over = f"lr={trainer.rates[2]},{trainer.rates[3]}"
    assert main(["search", "byol", "--over", over, "--stop-early", "--seeds", "1", "--name", "u"]) == 0
    assert trainer.find_winner("u") == 2


def test_a_stopped_trial_is_not_judged_by_its_accuracy_on_other_inputs(trainer: Trainer) -> None:
    key = expand_named("t").trained_cells[2].seeds[0].encoder_key
    trainer.runs.write(replace(trainer.runs.read(key), inputs={"run:0123456789abcdef": "gone"}))
    assert key in {run.key for run in Study("t").plan().todo}


def test_a_stopped_trial_is_explained_and_the_printed_command_finishes_it(
    trainer: Trainer, capsys: pytest.CaptureFixture[str]
) -> None:
    address = f"t:{expand_named('t').trained_cells[2].id}"
    capsys.readouterr()
    assert main(["explain", address, "--json"]) == 0
    assert [seed["state"] for seed in json.loads(capsys.readouterr().out)["seeds"]] == ["stopped"]
    assert main(["evaluate", address]) == 2
    (command,) = re.findall(r"`harness (.+?)`", capsys.readouterr().err)
    assert main(command.split()) == 0
    assert (2, 0) in trainer.trained


def test_the_printed_command_restores_the_trials_and_the_final_runs(
    trainer: Trainer, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    trainer.change_records(code="earlier")
    before = trainer.runs.read_all(trainer.runs.keys())
    monkeypatch.setattr("harness.study.stages.execute_missing", lambda *_, **_options: ["interrupted"])
    monkeypatch.setattr("harness.commands.clean.update_mlflow", lambda _site: None)
    assert main(["run", "t", "--redo-changed", "--yes"]) == 1
    (command,) = re.findall(r"`harness (clean --restore .+?)`", capsys.readouterr().out)
    assert main(command.split()) == 0
    assert trainer.runs.read_all(trainer.runs.keys()) == before
