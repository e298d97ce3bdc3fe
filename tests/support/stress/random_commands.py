"""Give a random sequence of commands, which depends only on a seed.

command_model.py has the rules that hold after every step. The rules here concern single commands.
"""

import json
import re
from collections.abc import Callable, Sequence
from dataclasses import replace
from itertools import count
from pathlib import Path
from random import Random

import pandas as pd
import pytest

from tests.support.stress.cheap_runs import DIVERGING_LR, SHARED_CODE
from tests.support.stress.command_model import (
    MOST_SEEDS,
    REFUSED,
    REPLACE,
    SNAPSHOT_EVERY,
    Bench,
    CommandModel,
    Definition,
    Words,
    count_seeds,
    read_name,
)
from tests.support.stress.stated_facts import LR_LABEL, UNTRAINED_LABEL, locate_details
from tests.support.stress.workspace import CODE_FILES, EDITABLE, IMAGES, METHOD, TRANSFORM, Answer, write_version
from tests.support.stress.written_files import (
    DEFAULT_PROFILE,
    PROFILES,
    TABLE,
    Files,
    Target,
    list_changed,
    read_files,
    read_tables,
)

# An experiment refers only to earlier names, so that there is no cycle. A search `one` must not touch `one-best`.
NAMES = ("one", "two", "one-best", "four")
SNAPSHOT = f"@{SNAPSHOT_EVERY}"
REDO = ("--redo-changed", "--yes")
OTHER_EPOCHS = ("--set", "epochs=36")
BRIGHTNESS = "--set brightness=0.7"
TRAININGS = (
    "run byol",
    "run byol --grid lr=0.2,0.4",
    f"run {METHOD} --evaluate knn",
    f"run byol --set augmentations={TRANSFORM}",
    f"run byol --data {IMAGES} --set batch_size=32",
    f"run byol --grid lr=0.2,0.4,{DIVERGING_LR}",
    "run byol simclr --evaluate linear --evaluate knn",
    "run byol simclr --grid batch_size=64,128",
    f"run byol --grid augmentations=byol,remove_color,crop_only {BRIGHTNESS}",
    "run byol --grid width=1,2",
    "search byol --over lr=log:0.1:1 --trials 2",
)
# A table shows the untrained encoder once any experiment has evaluated it, so a new results directory must run it too.
AUGMENTATION_CELLS = "byol_baseline,byol_remove_color,byol_crop_only,untrained"
TABLES = {
    TABLE: f"run {TABLE} --cell byol,simclr,untrained,pred_ema_beta1,no-{TABLE}:pred_ema_beta1",
    "table1a-x": "run table1a --name table1a-x",
    "table17-x": f"run table17 --cell {AUGMENTATION_CELLS} {BRIGHTNESS} --name table17-x",
}
UNNAMED = (  # several of them have the same stem
    "sweep lr=0.2,0.4",
    "sweep lr=0.2,0.3",
    "sweep lr=0.2,0.4 --evaluate knn",
    f"run {METHOD}",
    "run table1a --evaluate knn",
    "run table1a --evaluate linear --evaluate knn",
    "run table1a --set epochs=30",
    "run table1a --set evaluate.epochs=30",
)
# each display option, after the words that a command needs for it
DISPLAY_OPTIONS = (
    ("", ("--plus-minus", "std")),
    ("", ("--wide",)),
    ("", ("--label", f"untrained={UNTRAINED_LABEL}")),
    ("lr=", ("--label", f"lr={LR_LABEL}")),
    ("byol simclr", ("--baseline", "simclr", "--differences")),
    ("byol simclr --grid", ("--matrix",)),
)


class RandomCommands:
    """Takes random steps in a new results directory."""

    def __init__(self, bench: Bench, seed: int) -> None:
        print(f"\n# a new results directory, seed {seed}")
        self.bench = bench
        self.random = Random(seed)
        self.model = CommandModel(bench)
        self.retired: list[tuple[Target, str]] = []  # an experiment, and the key of one of its runs
        self.default_names: dict[object, str] = {}  # by command, profile, seeds and version of the method's file
        self.finished: list[tuple[object, Target, Words, Files]] = []  # `describe_inputs`, a command and its table
        self.captions = (f"Caption {number}." for number in count())

    def begin(self) -> None:
        """Start with experiments that depend on each other."""
        profile = self.random.choice(PROFILES)
        self.train(Target(NAMES[0], profile), interrupts=False)
        self.random.choice([self.evaluate, self.continue_training])(Target(NAMES[1], profile))
        self.random.choice([self.evaluate, self.copy, self.train])(Target(NAMES[2], profile))

    def take_step(self) -> None:
        steps = [self.define, self.define, self.run_without_name, self.edit]
        if self.model.definitions:
            steps += [self.repeat, self.repeat, self.repeat_earlier, self.remove, self.look, self.look]
        self.random.choice(steps)()

    def define(self) -> None:
        target = Target(self.random.choice(NAMES), self.random.choice(PROFILES))
        actions = [self.train, self.train, self.evaluate, self.evaluate, self.continue_training, self.copy]
        self.random.choice([*actions, self.train_table, self.train_table])(target)

    def run_without_name(self) -> None:
        definition = Definition(tuple(self.random.choice(UNNAMED).split()), self._choose_seeds())
        self._define(Target("", self.random.choice(PROFILES)), definition)

    def _name_by_default(self, definition: Definition, profile: str) -> str:
        """Check that a default name depends on nothing that was run before, and that no other experiment gets it."""
        version = self.model.versions[METHOD] if METHOD in definition.words else 0
        key = definition.words, profile, count_seeds(definition.seeds) or 1, version
        if key not in self.default_names:
            empty = self.bench.make_workspace("new")
            name = read_name(empty.run(*definition.words, *definition.seeds, "--profile", profile, "--dry-run"))
            assert name not in self.default_names.values(), f"{key} has the name of another experiment, {name}"
            self.default_names[key] = name
        return self.default_names[key]

    def edit(self) -> None:
        """Edit a file or undo its edit, and sometimes follow the advice to repeat runs."""
        model = self.model
        commands = " ".join(word for definition in model.definitions.values() for word in definition.words)
        file = self.random.choice([file for file in EDITABLE if file in CODE_FILES or file in commands])
        with model.check_step():
            model.versions[file] = 1 - model.versions[file]
            write_version(file, model.versions[file])
            print(f"# {file} now has version {model.versions[file]}")
        for target in model.list_warned():
            if target in model.definitions:
                self.random.choice([self.redo, self.repeat_command, lambda _target: None])(target)

    def repeat(self) -> None:
        redoing = [self.redo, self.repeat_command, self.redo_together, self.bring_up_to_date, self.accept_code]
        self._choose(*redoing, self.change_seeds, self.change_seeds, self.try_other_profile, self.try_other_profile)

    def repeat_earlier(self) -> None:
        """Check that an earlier command gives its table again, if its inputs are unchanged and no name was replaced."""
        earlier = [one for one in self.finished if one[0] == self.model.describe_inputs()]
        if not earlier:
            return
        _, target, words, table = self.random.choice(earlier)
        with self.model.check_step([target]):
            assert self.model.command(*words).code == 0
        assert self._read_main_table(target) == table, f"`{' '.join(words)}` gives another table than before"

    def remove(self) -> None:
        actions = [self.clean, self.clean, self.clean_files, self.remove_pretraining, self.remove_pretraining]
        self._choose(*actions, *(self.restore for _ in self.retired))

    def look(self) -> None:
        self._choose(self.report, self.report, self.report_best, self.share)

    def _choose(self, *actions: Callable[[Target], object]) -> None:
        self.random.choice(actions)(self.random.choice(list(self.model.definitions)))

    # Commands that start runs

    def train(self, target: Target, interrupts: bool = True) -> None:
        words = (*self.random.choice(TRAININGS).split(), "--name", target.name)
        every = self.random.choice([SNAPSHOT_EVERY] * 3 + ["0"])
        snapshots = ("--snapshot-every", every) if words[0] == "run" else ()
        self._define(target, Definition(words, self._choose_seeds(), snapshots), interrupts=interrupts)

    def train_table(self, target: Target) -> None:
        name = self.random.choice([TABLE, *TABLES])
        self._define(Target(name, target.profile), Definition(tuple(TABLES[name].split()), self._choose_seeds()))

    def evaluate(self, target: Target) -> None:
        if source := self._choose_source(target):
            address = self._choose_cell(source) + self.random.choice(["", SNAPSHOT, "@all"])
            words = ("evaluate", address, "--evaluate", self.random.choice(["linear", "knn"]), "--name", target.name)
            seeds = self.random.choice([(), self._choose_seeds()])
            self._define(target, Definition(words, seeds, source=source))

    def continue_training(self, target: Target) -> None:
        if source := self._choose_source(target):
            address = self._choose_cell(source) + self.random.choice(["", SNAPSHOT])
            words = ("run", "byol", "--set", f"weights={address}", "--name", target.name)
            self._define(target, Definition(words, (), ("--snapshot-every", SNAPSHOT_EVERY), source))

    def copy(self, target: Target) -> None:
        """Run a saved experiment with other epochs under another name."""
        original = self._choose_source(target)
        if not original or original.name == TABLE:
            return
        definition = self.model.definitions[original]
        if definition.is_self_contained and OTHER_EPOCHS[1] not in definition.words:
            changes = (*OTHER_EPOCHS, "--name", target.name)
            seeds = self._choose_seeds() or ("--seeds", "1")  # a copy would otherwise have the original's seeds
            copied = replace(definition, words=(*definition.words[:-2], *changes), seeds=seeds)
            self._define(target, copied, ("run", *self._address(original), *changes, *copied.seeds))

    def repeat_command(self, target: Target, interrupts: bool = True) -> Answer:
        return self._define(target, self.model.definitions[target], interrupts=interrupts, redo=True)

    def change_seeds(self, target: Target) -> None:
        """Run more or fewer seeds, by the experiment's name or by its full command."""
        definition = replace(self.model.definitions[target], seeds=("--seeds", str(self.random.randint(1, MOST_SEEDS))))
        by_name = definition.is_self_contained and self.random.random() < 0.5
        self._define(target, definition, (*self._run_by_name(target), *definition.seeds) if by_name else ())

    def try_other_profile(self, target: Target) -> None:
        definition = self.model.definitions[target]
        if definition.is_self_contained:
            (profile,) = set(PROFILES) - {target.profile}
            self._define(Target(target.name, profile), definition)

    def redo(self, target: Target) -> None:
        with self.model.check_step([target], may_lose=[target, *self.model.list_warned()]):
            words = (*self._run_by_name(target), *REDO)
            if self._start(*words).code == 0:
                self._check_finished(target, words)

    def redo_together(self, target: Target) -> None:
        targets = [Target(name, target.profile) for name in reversed(NAMES)]
        targets = [one for one in targets if one in self.model.definitions]
        if targets:
            with self.model.check_step(targets, may_lose=[*targets, *self.model.list_warned()]):
                self._start("run", *(one.name for one in targets), "--profile", target.profile, *REDO)

    def bring_up_to_date(self, target: Target) -> None:
        """Repeat the commands that lead to an experiment. Warning about everything must not satisfy the rules."""
        lineage = self.model.list_lineage(target)
        is_defined = lineage and all(one in self.model.definitions for one in lineage)
        if is_defined and all(self.repeat_command(one, interrupts=False).code == 0 for one in lineage):
            shown = self.model.shown[self._rename(target, self.model.definitions[target])]
            assert shown.numbers
            assert not shown.warnings, "a warning stays after everything has been repeated"

    def _rename(self, target: Target, definition: Definition) -> Target:
        """Return the experiment that the command of a definition means now."""
        if target.name == TABLE or "--name" in definition.words:
            return target
        return Target(self._name_by_default(definition, target.profile), target.profile)

    def _define(
        self,
        target: Target,
        definition: Definition,
        command: Words = (),
        *,
        interrupts: bool = True,
        redo: bool = False,
    ) -> Answer:
        """Give the full command of a definition, or a `command` that means the same. Replace what has its name."""
        model = self.model
        target = self._rename(target, definition)
        if definition.source in model.definitions:
            is_current = model.is_repeatable(definition.source) and not model.shown[definition.source].warnings
            state = model.describe_inputs() if is_current else None
            definition = replace(definition, source_keys=model.list_keys(definition.source), source_state=state)
        profile = () if target.profile == DEFAULT_PROFILE else ("--profile", target.profile)
        words = command or (*definition.words, *profile, *definition.seeds, *definition.snapshots)
        words = (*words, *REDO) if redo else words
        display = self._choose_display(target, definition)
        named = [target]
        may_lose = [target, *model.list_warned()] if redo else [target]
        with model.check_step(named, may_lose):
            files = read_files(model.workspace)
            answer = self._start(*words, *display, interrupts=interrupts)
            if answer.code == REFUSED and REPLACE in answer.warnings:
                assert read_files(model.workspace) == files, "a refused command has changed files"
                answer = self._start(*words, *display, REPLACE, interrupts=interrupts)
                named += self._check_former(target.name, answer, redo)
            if answer.code != REFUSED:
                assert read_name(answer) == target.name, f"{target.name} has changed its name"
                model.define(target, definition)
            if answer.code == 0:
                self._check_display(target, display, answer)
                self._check_finished(target, words)
        if answer.code == 0 and not definition.source:
            self._check_seeds(target, definition)
        if answer.code == 0 and not (command or redo or definition.source or "--cell" in words):
            self.finished.append((self.model.describe_inputs(), target, words, self._read_main_table(target)))
        return answer

    def _check_former(self, name: str, answer: Answer, redo: bool) -> list[Target]:
        """Return the experiment that has lost a name, after checking that it has kept its results."""
        if answer.code == REFUSED:
            return []
        ((earlier, shown),) = ((one, shown) for one, shown in self.model.shown.items() if one.name == name)
        (new_name,) = re.findall(rf"the former {name} is now (\S+)", answer.output)
        former = Target(new_name, earlier.profile)
        assert redo or not shown.numbers.items() - self.model.show(former).numbers.items(), f"{former} has lost results"
        return [former]

    def _start(self, *words: str, interrupts: bool = True) -> Answer:
        """Give a command that starts runs, and interrupt it now and then."""
        runs = self.bench.runs
        if interrupts and self.random.random() < 0.2:
            runs.interrupt_at = runs.work + self.random.randrange(6)
        answer = self.model.command(*words)
        runs.interrupt_at = None
        return answer

    # The rules about a command that has finished

    def _check_finished(self, target: Target, words: Words) -> None:
        """Check one of the commands that must now find the experiment finished. `words` have no display options."""
        address = self._address(target)
        commands = [words] if target.name == TABLE else [("report", *address), self._run_by_name(target), words]
        if "--cell" not in words:
            states = set(self.model.show(target).frame["state"])
            assert states <= {"done", "diverged"}, f"{target} has finished, but its table is incomplete"
            assert not {"partial", "pending"} & set(self._read_details(target)["status"])
            if self.random.random() < 0.15:
                runs = json.loads(self.model.command("status", *address, "--json").output)
                assert {run["state"] for run in runs} <= {"done", "diverged", "skipped"}, f"{target} seems unfinished"
        if self.random.random() < 0.6:
            self._check_nothing_changes(target, self.random.choice(commands))

    def _check_nothing_changes(self, target: Target, words: Words) -> None:
        work = self.bench.runs.work
        tables = read_tables(self.model.workspace, target)
        assert tables, f"{target} has no table"
        assert self.model.command(*words).code == 0
        assert self.bench.runs.work == work, f"`{' '.join(words)}` has trained, although {target} was finished"
        after = read_tables(self.model.workspace, target)
        changed = [file.name for file in list_changed(tables, after)]
        assert not changed, f"`{' '.join(words)}` has changed the finished table of {target}"

    def _check_seeds(self, target: Target, definition: Definition) -> None:
        """Check that an experiment has exactly the seeds of its command."""
        if target.name == TABLE:
            return
        is_search = definition.words[0] == "search"
        seeds = count_seeds(definition.seeds) or (MOST_SEEDS if is_search else 1)
        assert self.model.shown[target].frame["seed"].nunique() == seeds + is_search, "trials have one more seed"

    def _check_display(self, target: Target, display: Words, answer: Answer) -> None:
        """Check that the display options are in the files, unless the command says that they are not saved."""
        if not display or REPLACE in answer.output.splitlines()[-1]:
            return
        latex = (self.model.workspace.root / target.folder / f"{target.name}.tex").read_text()
        if "--caption" in display:
            assert display[display.index("--caption") + 1] in latex, f"{target} lacks its caption"
        if "--wide" in display:
            assert "table*" in latex, f"{target} is not wide"

    # Other commands

    def report(self, target: Target) -> None:
        """Check the written table, which is built from MLflow's copies of the records."""
        model = self.model
        display = self._choose_display(target, model.definitions[target])
        saves = (REPLACE,) if self.random.random() < 0.5 and target.name != TABLE else ()
        frame = model.shown[target].frame.dropna(subset="value")
        frame = (
            frame[frame["seed"] == 0] if target.name == TABLE else frame[frame["experiment"].isin(_list_ids(target))]
        )
        with model.check_step([target]):
            answer = model.command("report", *self._address(target), *display, *saves)
            assert answer.code == 0
            if all(cell.startswith("untrained") for cell in frame["cell"]):  # no file is written
                return
            self._check_display(target, display, answer)
            if saves or not display:
                self._check_nothing_changes(target, ("report", *self._address(target)))
            else:
                model.command("report", *self._address(target))
        assert answer.warnings or not model.shown[target].warnings or target.name == TABLE
        for row in self._read_details(target).dropna(subset="ours").itertuples():
            seeds = frame.query("cell == @row.cell and metric == @row.metric")
            assert (row.seeds, row.ours) == (len(seeds), pytest.approx(seeds["value"].mean(), abs=0.01))

    def report_best(self, target: Target) -> None:
        """Check that the caption of a final table does not reach the table of its trials."""
        final = self.model.workspace.root / target.folder / f"{target.name}.best.tex"
        caption = next(self.captions)
        with self.model.check_step([target]):
            if self.model.command("report", f"{target.name}.best", "--caption", caption, REPLACE).code == 0:
                assert caption in final.read_text()
                assert caption not in final.with_name(f"{target.name}.tex").read_text()

    def share(self, target: Target) -> None:
        """Check that a colleague sees the same numbers in an exported file or in MLflow."""
        model = self.model
        from_mlflow = self.random.random() < 0.5
        source = f"sqlite:///{model.workspace.home}/mlflow.db" if from_mlflow else "results.json.gz"
        export = ("mlflow", "sync") if from_mlflow else ("export", "results")
        Path("results.json.gz").unlink(missing_ok=True)  # it may have what `clean` has deleted since
        with model.check_step():
            if model.command(*export).code:
                return
        with model.check_step([target]):
            assert model.command("report", target.name, "--profile", target.profile, "--from", source).code == 0
        for one, shown in model.shown.items():
            if one.profile == target.profile:
                assert model.show(one, source=source).numbers == shown.numbers, f"{one} differs in {source}"

    def accept_code(self, target: Target) -> None:
        """Accept an edit and then undo it, so that the general rules show whether the acceptance hides other edits."""
        model = self.model
        before = model.shown[target]
        seeds = ("--seeds", str(MOST_SEEDS)) if target.name == TABLE else ()  # the seeds that the model shows
        with model.check_step():
            write_version(SHARED_CODE, 2)
            model.command("accept-code", *self._address(target), *seeds, "--reason", "a test", "--yes")
            accepted = model.show(target)
            write_version(SHARED_CODE, model.versions[SHARED_CODE])
        assert accepted.numbers == before.numbers
        if not model.definitions[target].source:  # the runs of a source are accepted under its own name
            assert REDO[0] not in accepted.warnings, f"{target} still warns about accepted code"
        others = {line for line in before.warnings.splitlines() if REDO[0] not in line}
        assert others <= set(accepted.warnings.splitlines()), "accepting code has silenced another warning"

    def clean(self, target: Target) -> None:
        model = self.model
        runs = set(model.workspace.home.glob("runs/*"))
        with model.check_step([target]):
            assert model.command("clean", target.name, "--yes").code == (REFUSED if target.name == TABLE else 0)
            if target.name != TABLE:
                model.forget(target)
        assert set(model.workspace.home.glob("runs/*")) == runs, "a name has deleted a run"
        listed = {line.split()[0] for line in model.command("list", "experiments").output.splitlines()}
        assert listed >= {one.name for one in model.definitions} - {TABLE}, "another experiment is no longer listed"
        assert target.name not in listed, f"{target.name} is still listed"

    def clean_files(self, _target: Target) -> None:
        with self.model.check_step():
            assert (
                self.model.command("clean", *self.random.choice([[], ["--snapshots"], ["--states"]]), "--yes").code == 0
            )

    def remove_pretraining(self, target: Target) -> None:
        key = self.random.choice(sorted(self.model.list_keys(target)))
        with self.model.check_step(may_lose=self.model.list_users({key})):
            if self.random.random() < 0.3:
                self.model.command("clean", key, "--yes")
            elif self.model.command("clean", "--retire", key, "--reason", "a test").code == 0:
                self.retired.append((target, key))

    def restore(self, _target: Target) -> None:
        model = self.model
        target, key = self.retired.pop(self.random.randrange(len(self.retired)))
        by_name = target in model.definitions and self.random.random() < 0.5
        keys = model.list_keys(target) if by_name else {key}
        with model.check_step(may_lose=model.list_users(keys)):  # an unfinished repetition's snapshots are set aside
            model.command("clean", "--restore", target.name if by_name else key)

    # The parts of commands

    def _address(self, target: Target) -> Words:
        """Return the name of an experiment, and mostly omit its profile if the name implies it."""
        if (target.name != TABLE or target.profile == DEFAULT_PROFILE) and self.random.random() < 0.7:
            return (target.name,)
        return (target.name, "--profile", target.profile)

    def _run_by_name(self, target: Target) -> Words:
        words = self.model.definitions[target].words
        cells = words[2:4] if "--cell" in words else ()
        return ("run", *self._address(target), *cells)

    def _choose_seeds(self) -> Words:
        count = self.random.randint(0, MOST_SEEDS)
        return ("--seeds", str(count)) if count else ()

    def _choose_display(self, target: Target, definition: Definition) -> Words:
        if target.name == TABLE or self.random.random() < 0.4:
            return ()
        command = " ".join(definition.words)
        options: list[Sequence[str]] = [option for needed, option in DISPLAY_OPTIONS if needed in command]
        options.append(("--caption", next(self.captions)))
        return tuple(word for option in options if self.random.random() < 0.5 for word in option)

    def _choose_source(self, target: Target) -> Target | None:
        """Return an earlier experiment at the same profile, except for a search, whose cells depend on its results."""
        earlier = [Target(name, target.profile) for name in (TABLE, *NAMES[: NAMES.index(target.name)])]
        definitions = self.model.definitions
        sources = [one for one in earlier if one in definitions and definitions[one].words[0] != "search"]
        return self.random.choice(sources) if sources else None

    def _choose_cell(self, target: Target) -> str:
        if target.name == TABLE:
            return f"{TABLE}:byol"
        cells = [cell for cell in self.model.shown[target].frame["cell"].unique() if not cell.startswith("untrained")]
        if len(cells) == 1 and self.random.random() < 0.5:
            return target.name
        return f"{target.name}:{self.random.choice(cells)}"

    def _read_details(self, target: Target) -> pd.DataFrame:
        file = locate_details(self.model.workspace.root / target.folder, target.name)
        return pd.read_csv(file)

    def _read_main_table(self, target: Target) -> Files:
        """Return a table without its notes, which say by which code each run was computed."""
        return {
            file: text
            for file, text in read_tables(self.model.workspace, target).items()
            if file.parent == target.folder
        }


def _list_ids(target: Target) -> list[str]:
    return [target.name, target.name.removeprefix("table")]
