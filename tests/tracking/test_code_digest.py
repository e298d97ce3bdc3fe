"""Check which code changes alter a run's code digest, the hash of all code that can affect its results."""

from __future__ import annotations

import re
import shutil
from collections.abc import Iterator
from functools import cache
from pathlib import Path

import pytest

import harness
from harness.specs.base import Run, kinds
from harness.tracking import code_digest
from harness.tracking.code_digest import _module, digest, reached, roots

PACKAGE = Path(harness.__file__).parent
ROOTS = {kind: roots(kind) for kind, cls in kinds().items() if issubclass(cls, Run)}
# Definitions that affect no result, although their packages compute results. A dot at the end means a whole module.
# Code that imports encoders is listed too, because the key of an imported encoder depends on a hash of its tensors.
MAKES_NO_NUMBER = (
    "harness.evaluation.knn.online_knn",  # used to observe pretrainings
    "harness.evaluation.knn.online_images",  # used to observe pretrainings
    "harness.evaluation.knn.NEIGHBOURS",  # used to observe pretrainings
    "harness.evaluation.knn.TEMPERATURE",  # used to observe pretrainings
    "harness.interop.infer_architecture.DEEPMIND",  # used to import encoders
    "harness.interop.infer_architecture.SIMCLR",  # used to import encoders
    "harness.interop.deepmind_pickle.",  # used to import encoders
    "harness.interop.infer_architecture.",  # used to import encoders
    "harness.interop.simclr.",  # used to import encoders
    "harness.interop.simclr.",  # used to import encoders
    "harness.interop.torch_files.",  # used to import encoders
    "harness.models.pass_cost.",  # used for planning only
    "harness.models.resnet.parameter_count",  # used for planning only
    "harness.training.state.copied",  # used to compare compiled updates with plain ones
    "harness.training.state.S",  # a type variable, used in annotations only
    "harness.evaluation.seal.ScoredTask",  # a protocol, used in annotations only
    "harness.training.loop.Stopped",  # an exception, which affects no result
)


@pytest.fixture
def package(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Return a copy of the package that a test can edit; files that it does not change are parsed only once."""
    parse = code_digest._module

    @cache
    def module(folder: Path, name: str) -> code_digest._Module:
        ours, theirs = (room.joinpath(*name.split(".")[1:]).with_suffix(".py") for room in (PACKAGE, folder))
        same = ours.exists() and theirs.exists() and ours.read_bytes() == theirs.read_bytes()
        return parse(PACKAGE if same else folder, name)

    monkeypatch.setattr(code_digest, "_module", module)
    return Path(shutil.copytree(PACKAGE, tmp_path / "harness", ignore=shutil.ignore_patterns("__pycache__")))


def edit(package: Path, file: str, pattern: str, text: str) -> None:
    path = package / file
    changed, count = re.subn(pattern, text, path.read_text(), count=1)
    assert count == 1, "the text to replace must occur exactly once"
    path.write_text(changed)


@cache
def installed() -> dict[str, str]:
    """Return the code digest of each kind of run for the installed package."""
    return {kind: digest(PACKAGE, own) for kind, own in ROOTS.items()}


def moved(package: Path) -> set[str]:
    """Return the kinds of runs whose code digest differs between the given and the installed package."""
    return {kind for kind, own in ROOTS.items() if digest(package, own) != installed()[kind]}


@pytest.mark.parametrize(
    ("file", "pattern", "text"),
    [
        ("training/optimizers.py", r'^"""', '"""Other words. '),
        ("training/optimizers.py", r"\n\n\n", "\n\n\n# A comment.\n"),
        ("reporting/page.py", r"\n\n\n", "\n\n\nMORE = 1\n\n\n"),
        ("training/schedules.py", r"\n\n\n", "\n\n\nUNUSED = 1\n\n\n"),
        ("training/loop.py", r"-> None:", "-> 'None':"),
        ("training/loop.py", r"def stopping\(self\)", "def stopping(self, more: int = 0)"),
        ("training/loop.py", r"stopped at", "ended at"),
    ],
    ids=["words", "comment", "another room", "unused", "annotation", "protocol", "what is raised"],
)
def test_changes_without_effect_on_results(package: Path, file: str, pattern: str, text: str) -> None:
    """Check that comments, docstrings, annotations, messages and unused code do not change the code digest."""
    edit(package, file, pattern, text)
    assert moved(package) == set()


def test_moving_a_function_to_another_file(package: Path) -> None:
    """Check that moving a function to another file does not change the code digest."""
    (package / "objectives" / "byol_infonce.py").rename(package / "objectives" / "contrastive.py")
    edit(package, "methods/loss.py", r"objectives\.byol_infonce", "objectives.contrastive")
    assert moved(package) == set()


def test_modules_that_are_imported_by_name(package: Path) -> None:
    """Check that modules imported by name, such as the compiled augmentations, are part of the code digest."""
    edit(package, "data/augmentation/augment_numba.py", r"return ", "return 0 or ")
    assert {"pretrain", "linear"} <= moved(package)


@pytest.mark.parametrize(
    ("file", "pattern", "text", "kinds"),
    [
        ("methods/loss.py", r"return ", "return 1.0 * ", {"pretrain"}),
        ("evaluation/depth.py", r"return ", "return 0 or ", {"depth"}),
        ("evaluation/logistic_regression/solver.py", r"return ", "return 0 or ", {"logistic"}),
        ("models/resnet.py", r"return ", "return 0 or ", set(ROOTS)),
        ("training/distributed.py", r"sums\.div_\(", "sums.div_(2 * ", set(ROOTS)),
        ("specs/detection.py", r"return 1 ", "return 2 ", {"detection"}),
        ("execution/active_run.py", r"Ranks\.split\(spec", "Ranks.join(1, spec", set(ROOTS)),
    ],
    ids=[
        "objective",
        "one evaluation",
        "solver",
        "encoder",
        "gradients of ranks",
        "statistics of a kind",
        "ranks of a run",
    ],
)
def test_changes_of_formulas(package: Path, file: str, pattern: str, text: str, kinds: set[str]) -> None:
    """Check that a changed formula changes the code digest of exactly the kinds of runs that use it."""
    edit(package, file, pattern, text)
    assert moved(package) == kinds


@pytest.mark.parametrize(
    ("used", "kinds"),
    [
        ("training.process_group.Ranks", set(ROOTS)),  # a run gets this object as an argument
        ("training.batch_plan.BatchPlan", set(ROOTS)),
        ("training.process_group.gather", set(ROOTS)),
        ("data.storage.prepared_dataset.Dataset", set(ROOTS)),
        ("launch.execution.active_run.build_encoder", set(ROOTS) - {"pretrain"}),
        ("evaluation.protocol.scorer.own_accuracy", {"pretrain"}),
        ("kinds.choice.Choice.evaluate", {"choice"}),
        ("kinds.finetune.Finetune.trained_on", {"choice", "finetune"}),
    ],
)
def test_code_that_a_run_receives_as_an_argument(used: str, kinds: set[str]) -> None:
    """Check that code that a run receives as an argument is part of the code digest."""
    seen = {kind: {f"{name.module}.{name.name}" for name in reached(PACKAGE, own)} for kind, own in ROOTS.items()}
    assert {kind for kind, names in seen.items() if f"harness.{used}" in names} == kinds


def test_every_definition_is_in_a_digest() -> None:
    """Check that every definition in the packages that compute results is in a code digest or listed as irrelevant."""
    seen = {f"{name.module}.{name.name}" for own in ROOTS.values() for name in reached(PACKAGE, own)}
    unseen = [name for name in _definitions() if name not in seen and not name.endswith("Error")]
    assert [name for name in unseen if not name.startswith(MAKES_NO_NUMBER)] == []
    assert [one for one in MAKES_NO_NUMBER if not any(name.startswith(one) for name in unseen)] == []


def _definitions() -> Iterator[str]:
    """Yield all top-level names in the packages whose code computes results."""
    for room in ("evaluation", "models", "objectives", "optim", "training"):
        for file in sorted((PACKAGE / room).rglob("*.py")):
            module = ".".join(("harness", *file.relative_to(PACKAGE).with_suffix("").parts))
            yield from (f"{module}.{name}" for name in _module(PACKAGE, module).defined)
