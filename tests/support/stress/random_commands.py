"""A state machine that gives random commands, and checks general rules about the results after each of them.

The model remembers only the command that last defined each experiment. The true numbers come from repeating these
commands in a new results directory, with the present files.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from random import Random
from unittest import mock

import pandas as pd
import pytest
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, precondition, rule

from harness.config.cells import is_before_training
from harness.study.report import Report
from tests.support.stress.cheap_runs import DIVERGING_LR, CheapRuns
from tests.support.stress.workspace import (
    CODE_FILES,
    EDITABLE,
    IMAGES,
    METHOD,
    TRANSFORM,
    Answer,
    Place,
    Shown,
    Workspace,
    write_version,
)

NAMES = ("one", "two", "three", "four")  # an experiment refers only to earlier names, so that there is no cycle
TABLE = "table5b"
SNAPSHOT = "@20"
MOST_SEEDS = 3
INTERRUPTED = 130
REDO = ("--redo-changed", "--yes")
TRAININGS = (
    "byol",
    "byol --grid lr=0.2,0.4",
    f"{METHOD} --evaluate knn",
    f"byol --set augmentations={TRANSFORM}",
    f"byol --data {IMAGES} --set batch_size=32",
    f"byol --grid lr=0.2,0.4,{DIVERGING_LR}",
    "byol simclr --evaluate linear --evaluate knn",
)
UNNAMED = ("sweep lr=0.2,0.4", "sweep lr=0.2,0.3", "sweep lr=0.2,0.4 --evaluate knn")  # with the same short name
Truth = dict[Place, float] | None  # None if the commands are refused in a new results directory
has_experiments = precondition(lambda machine: machine.definitions)


@dataclass(frozen=True)
class Definition:
    """The command that has defined an experiment.

    Attributes:
        words: the command without `options`, which choose seeds and snapshots but change no number.
        source: the experiment whose encoder the command evaluates or continues, if any.
        source_keys: the pretraining runs of that experiment, and of its sources, when the command was given.

    """

    words: tuple[str, ...]
    options: Sequence[str]
    source: str = ""
    source_keys: frozenset[str] = frozenset()


@dataclass
class Bench:
    """Holds what all sequences share: a folder, the prepared digits, the true numbers, and the count of commands."""

    folder: Path
    digits: Path
    runs: CheapRuns
    truths: dict[object, Truth] = field(default_factory=dict)
    commands: Counter[str] = field(default_factory=Counter)


class RandomCommands(RuleBasedStateMachine):
    """Hypothesis chooses the kind of each step, and a seeded generator chooses the command and its arguments.

    Hypothesis's own choices repeat the simplest value very often, which is too wasteful at a second per command.
    """

    def __init__(self, bench: Bench) -> None:
        super().__init__()
        self.bench = bench
        self.random = Random(0)
        self.workspace = Workspace(bench.folder / "checkout", bench.digits)
        self.definitions: dict[str, Definition] = {}
        self.shown: dict[str, Shown] = {}
        self.retired: list[str] = []
        self.default_names: dict[str, str] = {}  # by command
        self.versions = dict.fromkeys(EDITABLE, 0)
        for file in EDITABLE:
            write_version(file, 0)

    @initialize(seed=st.integers(0, 2**32))
    def begin(self, seed: int) -> None:
        """Start with experiments that depend on each other."""
        print(f"\n# a new results directory, seed {seed}")
        self.random.seed(seed)
        self.train(NAMES[0], interrupts=False)
        self.random.choice([self.evaluate, self.continue_training])(NAMES[1])
        self.random.choice([self.evaluate, self.train])(NAMES[2])

    @rule()
    def define(self) -> None:
        name = self.random.choice(NAMES)
        actions = [self.train, self.train, self.evaluate, self.evaluate, self.continue_training, self.train_table]
        self.random.choice(actions if self._list_sources(name) else [self.train])(name)

    @rule()
    def sweep_without_name(self) -> None:
        """Check that a command keeps its default name, even after `clean`, and that no other command gets it."""
        command = self.random.choice(UNNAMED)
        options = self._choose_seeds()
        name = self._command(*command.split(), *options, "--dry-run").output.split()[1]
        assert self.default_names.setdefault(command, name) == name
        assert list(self.default_names.values()).count(name) == 1
        with self._check_step([name]):
            with mock.patch("harness.study.study._is_named", return_value=True):  # --debug would not save it
                assert self._run(*command.split(), *options, interrupts=False).code == 0
            self.definitions[name] = Definition(("run", "byol", *command.split()[1:], "--name", name), options)

    @rule()
    def edit(self) -> None:
        """Edit a file or undo its edit, and sometimes follow the advice to repeat runs."""
        commands = " ".join(word for definition in self.definitions.values() for word in definition.words)
        file = self.random.choice([file for file in EDITABLE if file in CODE_FILES or file in commands])
        with self._check_step():
            self.versions[file] = 1 - self.versions[file]
            write_version(file, self.versions[file])
            print(f"# {file} now has version {self.versions[file]}")
        for name in self._list_warned():
            self.random.choice([self.redo, self.repeat_command, lambda _name: None])(name)

    @has_experiments
    @rule()
    def repeat(self) -> None:
        self._choose(self.add_seeds, self.redo, self.repeat_command, self.redo_together, self.bring_up_to_date)

    @has_experiments
    @rule()
    def remove(self) -> None:
        actions = [self.clean, self.clean, self.clean_files, self.retire, self.remove_pretraining]
        self._choose(*actions, *(self.restore for _ in self.retired))

    @has_experiments
    @rule()
    def look(self) -> None:
        self._choose(self.report, self.share)

    def _choose(self, *actions: Callable[[str], object]) -> None:
        self.random.choice(actions)(self.random.choice(sorted(self.definitions)))

    # Commands that start runs

    def train(self, name: str, interrupts: bool = True) -> None:
        words = ("run", *self.random.choice(TRAININGS).split(), "--name", name)
        every = self.random.choice([SNAPSHOT[1:]] * 3 + ["0"])
        self._define(name, words, [*self._choose_seeds(), "--snapshot-every", every], interrupts=interrupts)

    def train_table(self, _name: str) -> None:
        self._define(TABLE, ("run", TABLE, "--cell", "byol,simclr,untrained"), self._choose_seeds())

    def evaluate(self, name: str) -> None:
        source = self.random.choice(self._list_sources(name))
        address = self._choose_cell(source) + self.random.choice(["", SNAPSHOT, "@all"])
        words = ("evaluate", address, "--evaluate", self.random.choice(["linear", "knn"]), "--name", name)
        self._define(name, words, self.random.choice([[], [], self._choose_seeds()]), source)

    def continue_training(self, name: str) -> None:
        source = self.random.choice(self._list_sources(name))
        address = self._choose_cell(source) + self.random.choice(["", SNAPSHOT])
        words = ("run", "byol", "--set", f"weights={address}", "--name", name)
        self._define(name, words, ["--snapshot-every", SNAPSHOT[1:]], source)

    def repeat_command(self, name: str, interrupts: bool = True) -> Answer:
        definition = self.definitions[name]
        return self._define(name, definition.words, definition.options, definition.source, interrupts, redo=True)

    def add_seeds(self, name: str) -> None:
        with self._check_step([name]):
            self._run(*self._name_in_command(name), *self._choose_seeds())

    def redo(self, name: str) -> None:
        with self._check_step([name, *self._list_warned()]):
            self._run(*self._name_in_command(name), *REDO)

    def redo_together(self, _name: str) -> None:
        names = [name for name in reversed(NAMES) if name in self.definitions]
        with self._check_step([*names, *self._list_warned()]):
            self._run("run", *names, *REDO)

    def bring_up_to_date(self, name: str) -> None:
        """Repeat the commands that lead to an experiment. Warning about everything must not satisfy the rules."""
        lineage = self._list_lineage(name)
        if lineage and all(self.repeat_command(one, interrupts=False).code == 0 for one in lineage):
            assert self.shown[name].numbers
            assert not self.shown[name].warnings, "a warning stays after everything has been repeated"

    # Other commands

    def report(self, name: str) -> None:
        """Check the written table, which is built from MLflow's copies of the records."""
        with self._check_step():
            caption = [] if name == TABLE else self.random.choice([[], ["--caption", "Saved with the experiment."]])
            answer = self._command("report", name, *caption)
        assert answer.code == 0
        assert answer.warnings or not self.shown[name].warnings
        if not self.shown[name].numbers:  # the files may be kept from other settings
            return
        folder = "tables/built/laptop" if name == TABLE else f"home/experiments/{name}/laptop"
        details = pd.read_csv(self.workspace.root / folder / f"{name}.details.csv").dropna(subset="ours")
        frame = self.shown[name].frame.dropna(subset="value")
        for row in details.itertuples():
            seeds = frame[(frame["cell"] == row.cell) & (frame["metric"] == row.metric)]
            assert (row.seeds, row.ours) == (len(seeds), pytest.approx(seeds["value"].mean(), abs=0.01))

    def share(self, name: str) -> None:
        """Check that a colleague sees the same numbers in an exported file or in MLflow."""
        from_mlflow = self.random.random() < 0.5
        source = f"sqlite:///{self.workspace.home}/mlflow.db" if from_mlflow else "results.json.gz"
        with self._check_step():
            answer = self._command("mlflow", "sync") if from_mlflow else self._command("export", "results")
        if answer.code:
            return
        assert self._command("report", name, "--from", source).code == 0
        for one, shown in self.shown.items():
            theirs = self.workspace.show(one, source=source).numbers
            if one == TABLE:  # a file shows every finished seed, also those of other experiments
                theirs = {place: value for place, value in theirs.items() if place in shown.numbers}
            assert theirs == shown.numbers, f"{one} differs in {source}"

    def clean(self, name: str) -> None:
        with self._check_step([name]):
            assert self._command("clean", name, "--yes").code == 0
            del self.definitions[name]
        listed = [line.split()[0] for line in self._command("list", "experiments").output.splitlines()]
        names = {*NAMES, *self.default_names.values()}
        assert set(listed) & names == self.definitions.keys() - {TABLE}, f"{name} is still listed"

    def clean_files(self, _name: str) -> None:
        with self._check_step():
            assert self._command("clean", *self.random.choice([[], ["--snapshots"], ["--states"]]), "--yes").code == 0

    def retire(self, name: str) -> None:
        with self._check_step([name]):
            if self._command("clean", "--retire", name, "--reason", "a test").code == 0:
                self.retired.append(name)

    def remove_pretraining(self, name: str) -> None:
        key = self.random.choice(sorted(self._list_keys(name)))
        deletes = self.random.random() < 0.3
        words = [key, "--yes"] if deletes else ["--retire", key, "--reason", "a test"]
        with self._check_step(self._list_users({key})):
            if self._command("clean", *words).code == 0 and not deletes:
                self.retired.append(key)

    def restore(self, _name: str) -> None:
        name = self.retired.pop(self.random.randrange(len(self.retired)))
        keys = self._list_keys(name) if name in self.definitions else {name}
        with self._check_step(self._list_users(keys)):  # the snapshots of an unfinished repetition are set aside
            self._command("clean", "--restore", name)

    # The rules that hold after every step

    @contextmanager
    def _check_step(self, named: Collection[str] = ()) -> Iterator[None]:
        """Check all experiments after a step, which may take results only from the `named` experiments."""
        before = self.shown
        yield
        self.shown = {name: self.workspace.show(name) for name in self.definitions}
        for name, shown in self.shown.items():
            if name in before and name not in named:
                lost = before[name].numbers.items() - shown.numbers.items()
                assert not lost, f"{name} has lost results"
            if shown.numbers and not shown.warnings:
                truth = self._find_truth(name)
                assert truth is not None, f"{name} shows numbers that the present files cannot give"
                assert not shown.numbers.items() - truth.items(), f"{name} shows stale numbers without a warning"
            repeated = shown.frame.duplicated(["cell", "metric", "evaluation_key"])
            assert not repeated.any(), f"{name} counts one run as several seeds"

    def _run(self, *words: str, interrupts: bool = True) -> Answer:
        """Give a command that starts runs. Now and then, interrupt it, or check that repeating it trains nothing."""
        runs = self.bench.runs
        if interrupts and self.random.random() < 0.2:
            runs.interrupt_at = runs.work + self.random.randrange(6)
        answer = self._command(*words, "--debug")
        runs.interrupt_at = None
        work = runs.work
        if answer.code == 0 and self.random.random() < 0.2:
            assert self._command(*words, "--debug").code == 0
            assert runs.work == work, "a finished command has trained again"
        return answer

    def _command(self, *words: str) -> Answer:
        self.bench.commands[words[0]] += 1
        print("$ harness", *words)
        answer = self.workspace.run(*words)
        print(f"{answer.warnings}exit code {answer.code}")
        assert answer.code in (0, 2, INTERRUPTED), "a run has failed"
        return answer

    def _find_truth(self, name: str) -> Truth:
        """Return the numbers of an experiment in a new results directory, with all seeds and snapshots."""
        lineage = tuple(self.definitions[one].words for one in self._list_lineage(name))
        files = tuple(self.versions.items())
        if (lineage, files) not in self.bench.truths:
            self.bench.truths[lineage, files] = self._compute_truth(name, lineage)
        return self.bench.truths[lineage, files]

    def _compute_truth(self, name: str, lineage: Sequence[tuple[str, ...]]) -> Truth:
        if not lineage:
            return None
        new = Workspace(self.bench.folder / "new", self.bench.digits)
        with mock.patch("harness.study.study.Study.report", return_value=Report({})):  # it takes most of the time
            for words in lineage:
                more = ["--seeds", str(MOST_SEEDS), "--snapshot-every", SNAPSHOT[1:]] if words[0] == "run" else []
                if new.run(*words, *more, "--debug").code:
                    return None
        return new.show(name, test="all", seeds=MOST_SEEDS if name == TABLE else None).numbers

    # The model

    def _define(
        self,
        name: str,
        words: tuple[str, ...],
        options: Sequence[str],
        source: str = "",
        interrupts: bool = True,
        redo: bool = False,
    ) -> Answer:
        keys = self._list_keys(source) if source in self.definitions else frozenset()
        with self._check_step([name, *self._list_warned()] if redo else [name]):
            answer = self._run(*words, *options, *(REDO if redo else ()), interrupts=interrupts)
            if answer.code != 2:
                self.definitions[name] = Definition(words, options, source, keys)
        return answer

    def _name_in_command(self, name: str) -> Sequence[str]:
        return self.definitions[name].words if name == TABLE else ["run", name]

    def _choose_seeds(self) -> list[str]:
        return ["--seeds", str(self.random.randint(1, MOST_SEEDS))]

    def _choose_cell(self, name: str) -> str:
        if name == TABLE:
            return f"{TABLE}:byol"
        cells = [cell for cell in self.shown[name].frame["cell"].unique() if not is_before_training(cell)]
        return name if len(cells) == 1 and self.random.random() < 0.5 else f"{name}:{self.random.choice(cells)}"

    def _list_sources(self, name: str) -> list[str]:
        return [one for one in (TABLE, *NAMES[: NAMES.index(name)]) if one in self.definitions]

    def _list_lineage(self, name: str) -> list[str]:
        """Return an experiment after its sources; empty if a source has been removed."""
        lineage = [name]
        while source := self.definitions[lineage[0]].source:
            if source not in self.definitions:
                return []
            lineage.insert(0, source)
        return lineage

    def _list_keys(self, name: str) -> frozenset[str]:
        """Return the keys of the encoders on which an experiment depends."""
        frame = self.shown[name].frame
        cells = frame["cell"].isin(["byol", "simclr"]) if name == TABLE else frame["cell"] != "untrained"
        return self.definitions[name].source_keys | set(frame[cells]["encoder_key"])

    def _list_users(self, keys: Collection[str]) -> list[str]:
        return [name for name in self.definitions if not self._list_keys(name).isdisjoint(keys)]

    def _list_warned(self) -> list[str]:
        """Return the experiments that `--redo-changed` may affect, since it repeats the runs that they share."""
        return [name for name, shown in self.shown.items() if shown.warnings]
