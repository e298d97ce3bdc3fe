"""Remember what a user has asked for, and check the general rules about results and files after each step.

The model remembers only the command that last defined each experiment. The true numbers come from repeating these
commands in a new results directory, with the present files.
"""

from __future__ import annotations

import re
import zlib
from collections.abc import Collection, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from unittest import mock

from harness.study.report import Report
from tests.support.stress.cheap_runs import CheapRuns
from tests.support.stress.stated_facts import check_stated_facts
from tests.support.stress.workspace import EDITABLE, Answer, Place, Shown, Workspace, write_version
from tests.support.stress.written_files import OTHER_PROFILE, Files, Target, find_owner, list_changed, read_files

TABLE = "table5b"
SNAPSHOT_EVERY = "20"
MOST_SEEDS = 3
REFUSED = 2
INTERRUPTED = 130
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

Words = tuple[str, ...]
Truth = dict[Place, float] | None  # None if the commands are refused in a new results directory


@dataclass(frozen=True)
class Definition:
    """The command that has defined an experiment.

    Attributes:
        words: the command without its profile and the options below, which change no number.
        source: the experiment whose encoder the command evaluates or continues, if any.
        source_keys: the pretraining runs of that experiment, and of its sources, when the command was given.

    """

    words: Words
    seeds: Words = ()
    snapshots: Words = ()
    source: Target | None = None
    source_keys: frozenset[str] = frozenset()

    @property
    def is_self_contained(self) -> bool:
        """Return whether the words always mean the same settings, since they name no file and no other experiment."""
        return not (self.source or any(file in word for file in EDITABLE for word in self.words))

    def write_caption(self, profile: str) -> str:
        """Return a caption from which one can tell the settings and the profile that it was written for."""
        return f"Caption {zlib.crc32(repr((self.words, profile)).encode())}."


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
        definitions: the experiments that have run with their present definition.
        started: these experiments, and those whose name has since been redefined at another profile.
        most_seeds: the most seeds that a command has asked of each experiment.
        saved: the most recent definition of each name.
        shown: the results of each experiment after the last step.
        versions: the version of each editable file.

    """

    def __init__(self, bench: Bench) -> None:
        self.bench = bench
        self.workspace = bench.make_workspace("checkout")
        self.definitions: dict[Target, Definition] = {}
        self.started: set[Target] = set()
        self.most_seeds: dict[Target, int] = {}
        self.saved: dict[str, Definition] = {}
        self.shown: dict[Target, Shown] = {}
        self.versions = dict.fromkeys(EDITABLE, 0)
        for file in EDITABLE:
            write_version(file, 0)

    def command(self, *words: str) -> Answer:
        print("$ harness", *words)
        answer = self.workspace.run(*words)
        print(f"{answer.warnings}exit code {answer.code}")
        assert answer.code in (0, REFUSED, INTERRUPTED), "a run has failed"
        return answer

    @contextmanager
    def check_step(self, named: Collection[Target] = (), may_lose: Collection[Target] = ()) -> Iterator[None]:
        """Check a step, which may change only the files of `named` and take results only from `may_lose`."""
        files = read_files(self.workspace)
        shown = self.shown
        yield
        self._check_files(files, named)
        self.shown = {one: self.workspace.show(one.name, profile=one.profile) for one in self.definitions}
        for target, now in self.shown.items():
            if target in shown and target not in may_lose:
                assert not shown[target].numbers.items() - now.numbers.items(), f"{target} has lost results"
            self._check_numbers(target, now)

    def _check_files(self, before: Files, named: Collection[Target]) -> None:
        after = read_files(self.workspace)
        for file in list_changed(before, after):
            owner = find_owner(file, named)
            assert owner, f"the command has changed {file}, which belongs to no experiment that it names"
            if file in after and file.suffix == ".tex" and owner in self.definitions:
                self._check_table(self.workspace.root / file, owner)

    def _check_table(self, file: Path, owner: Target) -> None:
        definition = self.definitions[owner]
        for caption in re.findall(r"Caption \d+\.", file.read_text()):
            assert caption == definition.write_caption(owner.profile), f"{owner} has the caption of other runs"
        is_table = file.parent.name != "supporting" and file.with_suffix(".md").exists()  # rather than a figure
        if is_table:
            trains = definition.words[0] != "evaluate"
            check_stated_facts(file.parent, file.stem, self.workspace.home / "runs", trains=trains)

    def _check_numbers(self, target: Target, shown: Shown) -> None:
        if shown.numbers and not shown.warnings:
            truth = self._find_truth(target)
            assert truth is not None, f"{target} shows numbers that the present files cannot give"
            assert not shown.numbers.items() - truth.items(), f"{target} shows stale numbers without a warning"
        repeated = shown.frame.duplicated(["experiment", "cell", "metric", "evaluation_key"])
        assert not repeated.any(), f"{target} counts one run as several seeds"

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
        with mock.patch("harness.study.study.Study.report", return_value=Report({})):  # it takes most of the time
            for words in lineage:
                seeds = [] if words[0] == "evaluate" else ["--seeds", str(MOST_SEEDS)]
                snapshots = ["--snapshot-every", SNAPSHOT_EVERY] if "--name" in words and words[0] == "run" else []
                if new.run(*words, *seeds, *snapshots, "--profile", target.profile).code:
                    return None
        most_seeds = MOST_SEEDS if target.name.startswith("table") else None
        return new.show(target.name, profile=target.profile, test="all", seeds=most_seeds).numbers

    def list_replaced(self, target: Target, definition: Definition) -> list[Target]:
        """Return the other profiles at which this definition may replace a different definition of the same name."""
        replaced = []
        for other in self.started - {target}:
            earlier = self.definitions.get(other)
            is_same = earlier and (earlier.words, earlier.snapshots) == (definition.words, definition.snapshots)
            if other.name == target.name and not (is_same and definition.is_self_contained):
                replaced.append(other)
        return replaced

    def define(self, target: Target, definition: Definition) -> None:
        for other in self.list_replaced(target, definition):
            self.definitions.pop(other, None)
        self.definitions[target] = definition
        self.started.add(target)
        self.saved[target.name] = definition

    def ask_for_seeds(self, target: Target, words: Words) -> None:
        default = MOST_SEEDS if self.saved[target.name].words[0] in ("search", "evaluate") else 1
        self.most_seeds[target] = max(self.most_seeds.get(target, 1), count_seeds(words) or default)

    def forget(self, target: Target) -> None:
        del self.definitions[target]
        self.started.remove(target)
        del self.most_seeds[target]
        if all(other.name != target.name for other in self.started):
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
