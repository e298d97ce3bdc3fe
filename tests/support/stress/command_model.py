"""Remember what a user has asked for, and check the general rules about results and files after each step.

The model remembers only the command that last defined each experiment. The true numbers come from repeating these
commands in a new results directory, with the present files.
"""

import re
from collections.abc import Collection, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any
from unittest import mock

import yaml

from harness.config.experiment.flags import DISPLAY_OPTIONS
from harness.study.output.warnings import WARNINGS_FILE
from harness.study.report import Report
from tests.support.stress.cheap_runs import CheapRuns
from tests.support.stress.stated_facts import check_stated_facts
from tests.support.stress.workspace import EDITABLE, Answer, Place, Shown, Workspace, write_version
from tests.support.stress.written_files import (
    OTHER_PROFILE,
    TABLE,
    Files,
    Target,
    find_owner,
    list_changed,
    read_files,
    read_saved_files,
)

SNAPSHOT_EVERY = "20"
MOST_SEEDS = 3
REFUSED = 2
INTERRUPTED = 130
REPLACE = "--replace"
# like imagenet-node, this profile limits the images that share batch norm statistics
_OTHER_PROFILE_FILE = f"""\
profile: {OTHER_PROFILE}
description: fewer epochs and smaller images
machine: cpu
extends: laptop
pretrain:
  data.image_size: {{value: 12}}
  schedule.epochs: {{table: {{300: 30, 1000: 60}}}}
  schedule.bn_batch_size: {{table: {{4096: 32}}}}
"""

_CAPTION = r"Caption \d+\."

Words = tuple[str, ...]
Truth = dict[Place, float] | None  # None if the commands are refused in a new results directory


@dataclass(frozen=True)
class Definition:
    """The command that has defined an experiment.

    Attributes:
        words: the command without its profile and the options below, which change no number.
        source: the experiment whose encoder the command evaluates or continues, if any.
        source_keys: the pretraining runs of that experiment, and of its sources, when the command was given.
        source_state: the result of `describe_inputs` at that time; None if the source was stale already.

    """

    words: Words
    seeds: Words = ()
    snapshots: Words = ()
    source: Target | None = None
    source_keys: frozenset[str] = frozenset()
    source_state: object = None

    @property
    def is_self_contained(self) -> bool:
        """Return whether the words always mean the same settings, since they name no file and no other experiment."""
        return not (self.source or any(file in word for file in EDITABLE for word in self.words))


def read_name(answer: Answer) -> str:
    (line,) = (line for line in answer.output.splitlines() if line.startswith("experiment: "))
    return line.split()[1].rstrip(",")


def count_seeds(words: Words) -> int | None:
    return int(words[words.index("--seeds") + 1]) if "--seeds" in words else None


@dataclass
class Bench:
    """Holds a folder, the prepared digits, the cheap runs, and the true numbers that are known so far."""

    folder: Path
    digits: Path
    runs: CheapRuns
    truths: dict[object, Truth] = field(default_factory=dict)

    def make_workspace(self, name: str) -> Workspace:
        workspace = Workspace(self.folder / name, self.digits)
        (workspace.root / "experiments" / "profiles" / f"{OTHER_PROFILE}.yaml").write_text(_OTHER_PROFILE_FILE)
        return workspace


class CommandModel:
    """A results directory, and what the commands so far should have left in it.

    Attributes:
        definitions: the experiments that have run, and have not been replaced or removed.
        saved: the most recent definition of each name.
        captions: for each caption, the saved file that first had it, without its display options.
        replacements: how often a command has replaced or removed a saved file.
        shown: the results of each experiment after the last step.
        versions: the version of each editable file.

    """

    def __init__(self, bench: Bench) -> None:
        self.bench = bench
        self.workspace = bench.make_workspace("checkout")
        self.definitions: dict[Target, Definition] = {}
        self.captions: dict[str, object] = {}
        self.replacements = 0
        self.saved: dict[str, Definition] = {}
        self.shown: dict[Target, Shown] = {}
        self.versions = dict.fromkeys(EDITABLE, 0)
        for file in EDITABLE:
            write_version(file, 0)

    def command(self, *words: str) -> Answer:
        print("$ harness", *words)
        before = read_saved_files(self.workspace)
        answer = self.workspace.run(*words)
        print(f"{answer.warnings}exit code {answer.code}")
        assert answer.code in (0, REFUSED, INTERRUPTED), "a run has failed"
        self._check_saved_files(before, words)
        return answer

    def _check_saved_files(self, before: dict[str, str], words: Words) -> None:
        """Check that a saved file changes only by --replace, which keeps its runs, and that captions stay with them."""
        after = read_saved_files(self.workspace)
        runs = {name: _without_display(text) for name, text in after.items()}
        for name, text in before.items() - after.items():
            self.replacements += 1
            if words[:2] != ("clean", name):
                assert REPLACE in words, f"the file of {name} has changed without {REPLACE}"
                assert _without_display(text) in runs.values(), f"the former {name} is gone"
        for name, text in after.items():
            for caption in re.findall(_CAPTION, text):
                assert self.captions.setdefault(caption, runs[name]) == runs[name], (
                    f"{name} has a caption of other runs"
                )

    def show(self, target: Target, **options: Any) -> Shown:
        """Return the results of an experiment; of a table of the papers, those of all seeds that may have been run."""
        seeds = MOST_SEEDS if target.name == TABLE else None
        return self.workspace.show(target.name, profile=target.profile, seeds=seeds, **options)

    @contextmanager
    def check_step(self, named: Collection[Target] = (), may_lose: Collection[Target] = ()) -> Iterator[None]:
        """Check a step, which may change only the files of `named` and take results only from `may_lose`."""
        files = read_files(self.workspace)
        shown = self.shown
        yield
        self._check_files(files, named)
        self.shown = {one: self.show(one) for one in self.definitions}
        for target, now in self.shown.items():
            if target in shown and target not in may_lose:
                assert not shown[target].numbers.items() - now.numbers.items(), f"{target} has lost results"
            self._check_numbers(target, now)

    def _check_files(self, before: Files, named: Collection[Target]) -> None:
        after = read_files(self.workspace)
        for file in list_changed(before, after):
            if file.name == WARNINGS_FILE:
                _check_shared_warnings(before.get(file, b""), after.get(file, b""), named)
                continue
            owner = find_owner(file, named)
            assert owner, f"the command has changed {file}, which belongs to no experiment that it names"
            if file in after and file.suffix == ".tex" and owner in self.definitions:
                self._check_table(self.workspace.root / file, owner)

    def _check_table(self, file: Path, owner: Target) -> None:
        saved = read_saved_files(self.workspace).get(owner.name, "")
        for caption in re.findall(_CAPTION, file.read_text()):
            assert caption in saved, f"{file} does not belong to the file of {owner}"
        is_table = file.parent.name != "supporting" and file.with_suffix(".md").exists()  # rather than a figure
        if is_table:
            check_stated_facts(file.parent, file.stem, self.workspace.home / "runs")

    def _check_numbers(self, target: Target, shown: Shown) -> None:
        if shown.numbers and not shown.warnings and self.is_repeatable(target):
            truth = self._find_truth(target)
            assert truth is not None, f"{target} shows numbers that the present files cannot give"
            assert not shown.numbers.items() - truth.items(), f"{target} shows stale numbers without a warning"
        repeated = shown.frame.duplicated(["experiment", "cell", "metric", "evaluation_key"])
        assert not repeated.any(), f"{target} counts one run as several seeds"

    def is_repeatable(self, target: Target) -> bool:
        """Return whether a command would give the same experiment now; it keeps what it once took from its source."""
        definition = self.definitions[target]
        return definition.source is None or definition.source_state == self.describe_inputs()

    def describe_inputs(self) -> object:
        return tuple(self.versions.items()), self.replacements

    def _find_truth(self, target: Target) -> Truth:
        """Return the numbers of an experiment in a new results directory, with all seeds and snapshots."""
        lineage = tuple(self.saved[one.name].words for one in self.list_lineage(target))
        key = lineage, target.profile, tuple(self.versions.items())
        if key not in self.bench.truths:
            self.bench.truths[key] = self._compute_truth(target, lineage)
        return self.bench.truths[key]

    def _compute_truth(self, target: Target, lineage: Sequence[Words]) -> Truth:
        if not lineage:
            return None
        new = self.bench.make_workspace("new")
        with mock.patch("harness.study.stages.report_study", return_value=Report({})):  # it takes most of the time
            for words in lineage:
                seeds = ["--seeds", str(MOST_SEEDS)]
                snapshots = ["--snapshot-every", SNAPSHOT_EVERY] if "--name" in words and words[0] == "run" else []
                answer = new.run(*words, *seeds, *snapshots, "--profile", target.profile)
                if answer.code:
                    return None
        most_seeds = MOST_SEEDS if target.name == TABLE else None
        return new.show(read_name(answer), profile=target.profile, test="all", seeds=most_seeds).numbers

    def define(self, target: Target, definition: Definition) -> None:
        if target.name != TABLE:
            self.definitions = {one: other for one, other in self.definitions.items() if one.name != target.name}
        self.definitions[target] = definition
        self.saved[target.name] = definition

    def forget(self, target: Target) -> None:
        del self.definitions[target]
        del self.saved[target.name]

    def list_lineage(self, target: Target) -> list[Target]:
        """Return an experiment after its sources; empty if a source has been removed."""
        lineage = [target]
        while source := self.saved[lineage[0].name].source:
            if source.name not in self.saved:
                return []
            lineage.insert(0, Target(source.name, target.profile))
        return lineage

    def list_keys(self, target: Target) -> frozenset[str]:
        """Return the keys of the encoders on which an experiment depends."""
        frame = self.shown[target].frame
        return self.definitions[target].source_keys | set(frame[frame["cell"] != "untrained"]["encoder_key"])

    def list_users(self, keys: Collection[str]) -> list[Target]:
        return [target for target in self.definitions if not self.list_keys(target).isdisjoint(keys)]

    def list_warned(self) -> list[Target]:
        """Return the experiments that `--redo-changed` may affect, since it repeats the runs that they share."""
        return [target for target, shown in self.shown.items() if shown.warnings]


def _without_display(saved: str) -> object:
    return {key: value for key, value in yaml.safe_load(saved).items() if key not in (*DISPLAY_OPTIONS, "best")}


def _check_shared_warnings(before: bytes, after: bytes, named: Collection[Target]) -> None:
    """Check that a report of several tables changes only their lines in the file that all such reports share."""
    for line in set(before.decode().splitlines()) ^ set(after.decode().splitlines()):
        subject = line.partition(":")[0]
        assert any(target.name in subject for target in named), f"the command has changed another's warning: {line}"
