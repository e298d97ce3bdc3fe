"""Identify the code that computes a run: its git commit, and a digest of the files that affect its results.

The run key identifies the settings, and the digest identifies the code. The digest covers the files that all runs
share, the files for this kind of run, and the dataset's metadata. Docstrings, comments, formatting, and cost and
memory estimates are ignored. Dataset readers are excluded, because a run records a digest of the prepared images.
"""

import ast
import json
import os
import re
import subprocess
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import asdict, replace
from functools import cache
from importlib import metadata
from pathlib import Path

from harness.core.custom_code import hash_syntax
from harness.core.files import write_json
from harness.core.from_dict import from_dict
from harness.core.paths import PACKAGE_FOLDER
from harness.core.sources import read_sources
from harness.core.text import join_words
from harness.specs.base import RunSpec, Spec
from harness.specs.choice import ChoiceSpec
from harness.specs.datasets import is_public, original_facts
from harness.specs.pretraining import PretrainSpec
from harness.tracking.records import Acceptance, Record, RunsFolder, digest_json

# A pattern names a module, or a package with all its modules. A leading `!` excludes; the last match wins.
SHARED_FILES = (
    "data/augmentation",
    "data/loading",
    "!data/loading/dense",
    "data/native",
    "data/storage/prepared_dataset",
    "data/storage/targets",
    "execution/active_run",
    "execution/encoders",
    "methods",
    "models",
    "!models/pass_cost",
    "!models/interop",
    "models/interop/backbones",
    "models/interop/libraries",
    "models/interop/resnets",
    # These specs derive numbers from their settings, such as the number of steps or the peak learning rate.
    "specs/datasets",
    "specs/encoders",
    "specs/optimizers",
    "specs/pretraining",
    "specs/style",
    "specs/views",
    "training",
)
PRETRAINING_FILE = "execution/pretrain"  # the monitors (kNN, online score) are left out: edits there need no rerun
SCORING_FILE = "evaluation/classification"  # computes the accuracy of a supervised pretraining run
EVALUATION_FILES = ("evaluation", "data/loading/dense", "execution/evaluate", "specs/base", "specs/choice")
COMPILE_CHECK_FILES = ("execution/compile_check", "execution/compiled_runs")
COSTS_MODULE = "harness.specs.costs"
COST_TYPES = re.compile(r"\b(CostTable|WorkloadShape)\b")  # a function with these in its signature is an estimate
CODE_FOLDER = "code"  # in HARNESS_HOME; stores the per-file hashes behind each code digest
UNKNOWN_FILES = "files unknown"
DATASET_FACTS = "the facts of"  # followed by a dataset's name, this stands for its metadata among the files
MOST_NAMED_FILES = 3


def code_digest(spec: RunSpec) -> str:
    """Return the digest of the installed code that computes a run; a selection run uses its candidates' digest."""
    return digest_json(hash_code(spec))


def hash_code(spec: RunSpec) -> dict[str, str]:
    """Return a hash of each file that computes a run, and of the dataset's metadata."""
    return hash_files(PACKAGE_FOLDER, list_patterns(spec)) | _hash_facts(spec.data.dataset)


def digest_feature_code() -> str:
    """Return the digest of the code that computes cached features, which is the same for all evaluations."""
    return digest_json(hash_files(PACKAGE_FOLDER, list_evaluation_patterns()))


def digest_compiled_code() -> str:
    """Return the digest of all code that a run may compile, and of the check that compares it with eager mode."""
    return digest_json(hash_files(PACKAGE_FOLDER, (*SHARED_FILES, "evaluation", *COMPILE_CHECK_FILES)))


def digest_method_check() -> str:
    """Return the digest of the method check, and of the code with which it trains a custom method."""
    return digest_json(hash_files(PACKAGE_FOLDER, (*SHARED_FILES, "execution/method_check")))


def list_evaluation_patterns() -> tuple[str, ...]:
    """Return the files that all kinds of evaluation share; each kind is a folder with a spec.py."""
    specs = [file for file in read_sources(PACKAGE_FOLDER) if re.fullmatch(r"evaluation/\w+/spec\.py", file)]
    without_kinds = [f"!{Path(file).parent}" for file in specs]
    return (*SHARED_FILES, *EVALUATION_FILES, *without_kinds)


def list_patterns(spec: RunSpec) -> tuple[str, ...]:
    """Return the files that compute a run."""
    if not isinstance(spec, PretrainSpec):
        return (*list_evaluation_patterns(), f"evaluation/{spec.kind}")
    if spec.objective.name == "supervised":
        return (*SHARED_FILES, PRETRAINING_FILE, SCORING_FILE)
    return (*SHARED_FILES, PRETRAINING_FILE)


def remember_code(store: RunsFolder, spec: RunSpec) -> None:
    """Save a run's file hashes in the results directory. They are only needed to list changed files later."""
    with suppress(OSError):
        file = _code_file(store, code_digest(spec))
        if not file.exists():
            write_json(file, hash_code(spec))


def find_changed_files(record: Record, specs: Mapping[str, Spec], store: RunsFolder | None) -> tuple[str, ...]:
    """Return the files and packages that have changed since a run. Without `store`, their names are unknown.

    Nothing counts as changed if the user has accepted the present code for the run. `specs` must contain the specs of
    the run and of its candidates.
    """
    spec = _find_computing_spec(record, specs)
    if not isinstance(spec, RunSpec):  # an imported encoder
        return ()
    present = code_digest(spec)
    equivalent = {"", present}
    for acceptance in record.accepted:
        if acceptance.code == present:
            equivalent.update(acceptance.computed_by)
    changed = set(_find_changed_packages(record)) if store else set()
    for digest in set(record.code_digests) - equivalent:
        if store is None:
            changed.add(UNKNOWN_FILES)
            continue
        try:
            earlier = _read_hashes(_code_file(store, digest))
        except OSError, ValueError:
            changed.add(UNKNOWN_FILES)
            continue
        for name, hashed in hash_code(spec).items():
            if earlier.get(name, hashed) != hashed:  # a new file has no effect until a changed file imports it
                changed.add(name)
        removed = earlier.keys() - read_sources(PACKAGE_FOLDER).keys()  # such as a module that became a package
        changed.update(name for name in removed if name.endswith(".py"))
    return tuple(sorted(changed))


def find_all_changed_files(record: Record, specs: Mapping[str, Spec], store: RunsFolder) -> tuple[str, ...]:
    """Return the files and packages that have changed since a run, even if the user has accepted the change."""
    return find_changed_files(replace(record, accepted=()), specs, store)


def make_acceptance(
    record: Record, specs: Mapping[str, Spec], store: RunsFolder, reason: str, commit: str
) -> Acceptance:
    """Return the statement that the installed code and packages give the same results as those that computed a run."""
    spec = _find_computing_spec(record, specs)
    assert isinstance(spec, RunSpec), "no code computes an imported encoder"
    pins = dict.fromkeys(f"{name}=={installed}" for name, _, installed in _list_replaced_packages(record))
    return Acceptance(
        computed_by=record.code_digests,
        code=code_digest(spec),
        commit=commit,
        packages=" ".join(pins),
        reason=reason,
        files=find_all_changed_files(record, specs, store),
    )


def _find_computing_spec(record: Record, specs: Mapping[str, Spec]) -> Spec:
    """Return the spec that determines a run's code; for a selection run, the spec of a candidate."""
    spec = specs[record.key]
    return specs[spec.candidates[0]] if isinstance(spec, ChoiceSpec) else spec


def _find_changed_packages(record: Record) -> Iterator[str]:
    """Yield the packages of a run whose installed version differs, unless the user has accepted this version."""
    accepted = {pin for acceptance in record.accepted for pin in acceptance.packages.split()}
    for name, version, installed in _list_replaced_packages(record):
        if f"{name}=={installed}" not in accepted:
            yield f"{name} {version}, now {installed}"


def _list_replaced_packages(record: Record) -> Iterator[tuple[str, str, str]]:
    """Yield the name, the run's version and the installed version of each package for which the versions differ."""
    for pin in record.packages.split():
        name, _, version = pin.partition("==")
        with suppress(metadata.PackageNotFoundError):  # it may be installed only on the cluster
            if (installed := metadata.version(name)) != version:
                yield name, version, installed


def name_files(files: Iterable[str]) -> str:
    """List the first few files, followed by a count of the rest."""
    names = sorted(set(files))
    if len(names) > MOST_NAMED_FILES:
        names[MOST_NAMED_FILES:] = [f"{len(names) - MOST_NAMED_FILES} more"]
    return join_words(names)


def current_commit() -> str:
    """Return the commit of the imported code; if files were changed since, "+changes" is added.

    If the code neither is in a checkout nor was installed from one, return HARNESS_COMMIT, or "unknown" if it is not
    set.
    """
    installed_from = PACKAGE_FOLDER / "commit.txt"  # written by setup.py
    commit = installed_from.read_text() if installed_from.exists() else _checkout_commit(PACKAGE_FOLDER.parent)
    return commit or os.environ.get("HARNESS_COMMIT") or "unknown"  # container images contain no checkout


def _checkout_commit(root: Path) -> str:
    """Return the commit of the repository that contains this folder, or an empty string if there is none."""
    repositories = [folder for folder in (root, *root.parents) if (folder / ".git").exists()]
    checkout = repositories[0] if repositories else root
    # The checkout may belong to another user, as in a container. Git refuses to read another user's repository,
    # except if --git-dir names the repository. Git before 2.38 ignores the option `-c safe.directory`.
    git = ["git", f"--git-dir={checkout / '.git'}", f"--work-tree={checkout}"]

    def run_git(*arguments: str) -> str:
        return subprocess.run([*git, *arguments], cwd=root, capture_output=True, text=True, check=True).stdout.strip()

    try:
        head = run_git("rev-parse", "HEAD")
        changes = run_git("status", "--porcelain", "--untracked-files=no")
    except subprocess.CalledProcessError, FileNotFoundError:
        return ""
    return f"{head}+changes" if changes else head


@cache
def hash_files(root: Path, patterns: tuple[str, ...]) -> dict[str, str]:
    """Return a hash of the syntax tree of each file in the folder `root` that the patterns select, by its path."""
    return {file: _hash_source(source) for file, source in read_sources(root).items() if _is_selected(file, patterns)}


def _is_selected(file: str, patterns: tuple[str, ...]) -> bool:
    for pattern in reversed(patterns):
        module = pattern.removeprefix("!")
        if file == f"{module}.py" or file.startswith(f"{module}/"):
            return not pattern.startswith("!")
    return False


@cache
def _hash_source(source: bytes) -> str:
    tree = ast.parse(source)
    classes = [node.body for node in tree.body if isinstance(node, ast.ClassDef)]
    for body in (tree.body, *classes):
        body[:] = [statement for statement in body if not _is_estimate(statement)]
    return hash_syntax(tree)[:16]


def _is_estimate(statement: ast.stmt) -> bool:
    """Return whether a statement only serves to estimate a run's cost or memory."""
    if isinstance(statement, ast.ImportFrom):
        return statement.module == COSTS_MODULE
    if not isinstance(statement, ast.FunctionDef):
        return False
    signature = [ast.unparse(part) for part in (statement.args, statement.returns) if part]
    return any(COST_TYPES.search(part) for part in signature)


def _hash_facts(dataset: str) -> dict[str, str]:
    """Hash the metadata that a dataset's reader declares; for custom datasets, the run key already covers it."""
    if not is_public(dataset):
        return {}
    return {f"{DATASET_FACTS} {dataset}": digest_json(asdict(original_facts(dataset)))}


def _code_file(store: RunsFolder, digest: str) -> Path:
    return store.path.parent / CODE_FOLDER / f"{Path(digest).name}.json"


@cache  # the name of the file is the hash of its content
def _read_hashes(file: Path) -> dict[str, str]:
    return from_dict(dict[str, str], json.loads(file.read_bytes()))
