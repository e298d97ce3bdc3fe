"""Compute a digest of the code that determines the results of a run.

The key of a run identifies its settings, and the digest identifies the code that computed its results. The digest
ignores changes that cannot affect results: changes to docstrings, comments and error messages, and moves of definitions
between files.
"""

from __future__ import annotations

import ast
import hashlib
from collections.abc import Iterable, Iterator
from functools import cache
from pathlib import Path
from typing import Any, NamedTuple

import harness
from harness.specs.base import kinds
from harness.tracking.record import FINISHED, Record

ROOMS = (
    "data",
    "evaluation",
    "interop",
    "methods",
    "models",
    "training",
)  # all code in these packages can affect the results of a run


class Name(NamedTuple):
    """The name of a function, class, constant or method (such as `Linear.task`), and the module that defines it."""

    module: str
    name: str


_EXECUTION = "harness.execution"
_EVERY = (
    Name("harness.training.loop", "run"),
    Name("harness.training.precision", "precision_of"),
    Name("harness.training.precision", "prepare_device"),
    Name(f"{_EXECUTION}.active_run", "ranks_of"),
)
_PRETRAINING = (
    Name("harness.training.pretraining", "pretraining_task"),
    Name("harness.training.compilation", "compile_networks"),
    Name("harness.models.resnet", "recompute"),
    Name("harness.evaluation.scorer", "own_accuracy"),
)
_EVALUATION = (
    Name(f"{_EXECUTION}.active_run", "load_encoder"),
    Name("harness.training.compilation", "compile_encoder"),
)
# Methods of an evaluation's spec that compute results, or decide how processes divide the work.
_METHODS = ("evaluate", "trained_on", "saved", "update_batch", "statistics_batch")


def roots(kind: str) -> tuple[Name, ...]:
    """Return the entry points (functions and methods) of the code that computes runs of this kind.

    The digest covers all code that the entry points use from the packages in ROOMS. From other packages, the digest
    covers only the entry points, and functions that they call in the same module. The digest ignores classes outside
    the packages in ROOMS, because they hold settings, which are already part of a run's key.
    """
    cls: Any = kinds()[kind]
    if cls.pretrains:
        return _EVERY + _PRETRAINING
    owners = dict.fromkeys(owner for one in cls.computed_by() for owner in one.__mro__)
    own = [
        Name(owner.__module__, f"{owner.__name__}.{name}")
        for owner in owners
        if owner.__module__.startswith("harness.specs.")
        for name in _METHODS
        if name in vars(owner)
    ]
    trainers = [Name(*one.trainer.rsplit(".", 1)) for one in cls.computed_by() if one.trainer]
    return (*_EVERY, *_EVALUATION, *own, *trainers)


@cache
def code_digest(kind: str) -> str:
    """Return the digest of all functions, classes and constants that runs of this kind use, directly or indirectly."""
    return digest(Path(harness.__file__).parent, roots(kind))


def by_other_code(record: Record) -> bool:
    """Return True for a finished run if the code that computed any part of it has changed since."""
    known = {one.code for one in record.origins} - {""}
    return record.state in FINISHED and bool(known) and known != {code_digest(record.kind)}


def digest(package: Path, begin: Iterable[Name]) -> str:
    """Return a hash of the source code of the definitions that `begin` names, and of all definitions that these use."""
    return hashlib.sha256("\n".join(sorted(reached(package, begin).values())).encode()).hexdigest()[:16]


def reached(package: Path, roots: Iterable[Name]) -> dict[Name, str]:
    """Return the source code of the definitions that `roots` names, and of all definitions that these use.

    The result contains definitions from the packages in ROOMS. From other packages, it contains only functions in the
    modules of `roots`.
    """
    waiting, found = list(roots), dict[Name, str]()
    beside = {root.module for root in waiting}
    while waiting:
        name = waiting.pop()
        computes = name.module.split(".")[1] in ROOMS
        if name in found or not (computes or name.module in beside):
            continue
        module = _module(package, name.module)
        if not computes and any(isinstance(node, ast.ClassDef) for node in module.defined.get(name.name, ())):
            continue
        if name.name in module.imported:  # the name is imported from another module
            waiting.append(module.imported[name.name])
            continue
        found[name], used = module.definition(name.name)
        waiting += used
    return found


@cache
def _module(package: Path, name: str) -> _Module:
    return _Module(package, name)


class _Module:
    """The top-level definitions of a module, with the names of all definitions that they use."""

    def __init__(self, package: Path, name: str) -> None:
        self.name, self._package = name, package
        path = package.joinpath(*name.split(".")[1:])
        file = path / "__init__.py" if path.is_dir() else path.with_suffix(".py")
        tree = ast.parse(file.read_bytes())
        self.defined: dict[str, list[ast.stmt]] = {}
        for statement in tree.body:
            for defined in _defines(statement):
                self.defined.setdefault(defined, []).append(statement)
        self.imported: dict[str, Name] = {}
        self.modules: dict[str, str] = {}
        imports = list(_imports(tree))
        for node in imports:
            if isinstance(node, ast.ImportFrom) and (node.module or "").startswith("harness"):
                for one in node.names:
                    whole = f"{node.module}.{one.name}"
                    beneath = package.joinpath(*whole.split(".")[1:])
                    if beneath.is_dir() or beneath.with_suffix(".py").exists():
                        self.modules[one.asname or one.name] = whole
                    else:
                        self.imported[one.asname or one.name] = Name(str(node.module), one.name)
        whole_modules = {one.name for node in imports if isinstance(node, ast.Import) for one in node.names}
        # a module that uses importlib can import other modules by names in strings
        self._imports_by_name = "importlib" in whole_modules
        self._known: dict[str, tuple[str, list[Name]]] = {}

    def definition(self, name: str) -> tuple[str, list[Name]]:
        """Return the source code of a definition, and the names of the definitions that it uses."""
        if name not in self._known:
            owner, _, method = name.partition(".")
            nodes = self.defined.get(owner, [])
            if method:
                parts = [part for node in nodes if isinstance(node, ast.ClassDef) for part in node.body]
                nodes = [part for part in parts if isinstance(part, ast.FunctionDef) and part.name == method]
            self._known[name] = _text(nodes), [used for node in nodes for used in self._used(node)]
        return self._known[name]

    def _used(self, node: ast.AST) -> Iterator[Name]:
        for part in _walk(node):
            text = part.value if isinstance(part, ast.Constant) and isinstance(part.value, str) else ""
            if self._imports_by_name and text.isidentifier():
                beside = f"{self.name.rpartition('.')[0]}.{text}"
                if self._package.joinpath(*beside.split(".")[1:]).with_suffix(".py").exists():
                    yield from (Name(beside, defined) for defined in _module(self._package, beside).defined)
            if isinstance(part, ast.Attribute) and isinstance(part.value, ast.Name) and part.value.id in self.modules:
                yield Name(self.modules[part.value.id], part.attr)
            elif isinstance(part, ast.Name) and part.id in self.imported:
                yield self.imported[part.id]
            elif isinstance(part, ast.Name) and part.id in self.defined:
                yield Name(self.name, part.id)


def _imports(tree: ast.Module) -> Iterator[ast.Import | ast.ImportFrom]:
    """Yield all imports of a file, including those inside functions."""
    waiting: list[ast.AST] = [*tree.body]
    while waiting:
        node = waiting.pop()
        if isinstance(node, ast.Import | ast.ImportFrom):
            yield node
        # these fields of a syntax tree can contain statements
        for block in ("body", "orelse", "handlers", "finalbody", "cases"):
            waiting += getattr(node, block, [])


def _defines(statement: ast.stmt) -> Iterator[str]:
    if isinstance(statement, ast.FunctionDef | ast.ClassDef):
        yield statement.name
    targets = statement.targets if isinstance(statement, ast.Assign) else [getattr(statement, "target", None)]
    for target in targets:
        yield from (part.id for part in ast.walk(target or ast.Pass()) if isinstance(part, ast.Name))


# These fields of a syntax tree do not affect results, because they hold error messages and their causes.
_RAISED = {"msg", "exc", "cause", "type_comment"}
# The digest includes the classes that type annotations name, but not the text of the annotations.
_SILENT = _RAISED | {"annotation", "returns"}


def _walk(node: ast.AST) -> Iterator[ast.AST]:
    """Yield a node of a syntax tree and all nodes below it, except those that belong to error messages."""
    waiting = [node]
    while waiting:
        yield (part := waiting.pop())
        for name in part._fields:
            field = None if name in _RAISED else getattr(part, name, None)
            waiting += [one for one in (field if isinstance(field, list) else [field]) if isinstance(one, ast.AST)]


def _fields(node: ast.AST) -> Iterator[tuple[str, Any]]:
    return ((name, part) for name, part in ast.iter_fields(node) if name not in _SILENT and part not in (None, []))


def _text(value: Any) -> str:
    """Return a syntax tree as text without the parts that cannot affect results.

    The text of a syntax tree is the same in all Python versions.
    """
    if isinstance(value, list):
        return f"[{' '.join(_text(item) for item in value if not _says_nothing(item))}]"
    if not isinstance(value, ast.AST):
        return repr(value)
    return f"({type(value).__name__} {' '.join(f'{name}={_text(part)}' for name, part in _fields(value))})"


def _says_nothing(node: object) -> bool:
    """Return whether a node of a syntax tree is a docstring, import or protocol class, which cannot affect results."""
    if isinstance(node, ast.ClassDef):
        return any(isinstance(base, ast.Name) and base.id == "Protocol" for base in node.bases)
    docstring = isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant)
    return docstring or isinstance(node, ast.Import | ast.ImportFrom)
