"""Read the settings of a custom method from its Python file, without running the file."""

import ast
import re
from collections.abc import Iterator
from dataclasses import dataclass
from importlib import metadata
from pathlib import Path
from typing import Any, TypeGuard

from harness.core.custom_code import read_code
from harness.core.errors import ConfigError
from harness.core.from_dict import unknown_name_message
from harness.core.paths import display_path
from harness.specs.code_file import (
    CodeFileError,
    convert_literal,
    find_description,
    locate_mistakes,
    read_literal,
    register_code,
)
from harness.specs.custom_method import METHOD_SETTINGS_KEY, MethodDecorator, range_limits
from harness.specs.method_analysis import list_descriptive_settings, list_unused_settings

# This number is part of the key of every run with a custom method. If the arguments that methods receive change, even
# only in meaning, increase it here and in harness.specs.custom_method.MethodSource.
METHOD_INTERFACE_VERSION = 1
METHOD_COPY_NAME = "method.py"  # each run imports this copy of the file from its folder
DESCRIPTION_SUFFIX = ".json"
PROBE_PREFIX = "linear."  # prefix of the linear probe settings in a method's recipe

_PIN = re.compile(r"\w[\w.-]*==\w[\w.+!]*")
_TYPES: dict[str, type] = {"bool": bool, "int": int, "float": float, "str": str}
_PREDICTOR_MULTIPLIER = "optimizer.predictor_lr_multiplier"
_Definition = ast.FunctionDef | ast.ClassDef


@dataclass(frozen=True, kw_only=True)
class MethodFile:
    """The settings from a method's file, by dotted name. It contains a hash of the code, but not the code.

    Attributes:
        file, line: the file name shown in messages, and the line of the decorator.
        name, sha256: the name of the function or class, and the hash of the code.
        settings: the method's own settings with their defaults.
        objective: the settings that the method's decorator and code determine.
        recipe, probe: how its pretraining and its linear probe differ from BYOL's, at the paper's scale. The names
            are as the file spells them; `read_method_settings` in harness/config resolves and checks them.
        note: the text printed below every table with the method.
        unused: the settings that the code provably ignores.
        descriptive: the settings that the recipe may declare as a description of the code, even if they are unused.

    """

    file: str
    line: int
    name: str
    sha256: str
    settings: dict[str, Any]
    objective: dict[str, Any]
    recipe: dict[str, Any]
    probe: dict[str, Any]
    note: str
    unused: tuple[str, ...] = ()
    descriptive: tuple[str, ...] = ()

    @property
    def where(self) -> str:
        return f"{self.file}:{self.line}"

    @property
    def fixed(self) -> dict[str, Any]:
        """Return the settings that the code determines, which neither a recipe nor a cell can change."""
        return self.objective | {METHOD_SETTINGS_KEY: self.settings}


def read_method(path: Path) -> MethodFile:
    """Read a method's file. Raise ConfigError, with the line number, if it does not define a valid method.

    An experiment from a results file or from MLflow contains a description of the method instead of its code.
    """
    display_name = display_path(path)
    if described := find_description(MethodFile, path, DESCRIPTION_SUFFIX):
        return described
    source = read_code(path, display_name)
    with locate_mistakes(display_name):
        tree = ast.parse(source)
        function, declared = _find_method(tree)
        _check_pins(function, declared)
        settings = dict(_read_parameters(function))
        _check_ranges(function, declared, settings)
    sha256 = register_code(source, path)
    objective = _list_objective_settings(function, declared, sha256)
    line = function.decorator_list[0].lineno
    where = f"{display_name}:{line}"
    recipe = {key: list(value) if isinstance(value, tuple) else value for key, value in (declared.recipe or {}).items()}
    note = str(recipe.pop("note", ""))
    if declared.labels:  # BYOL's recipe includes the validation images
        recipe.setdefault("data.split", "train")
    for key, value in recipe.items():
        if re.search(r"\.(ya?ml|py)\b", str(value)):
            problem = f"{where}: recipe: {key}: names a file, which would not be saved with the method"
            raise ConfigError(problem, f"write its settings into the recipe, or give `--set {key}={value}`")
    probe = {}
    for key in list(recipe):
        if key.startswith(PROBE_PREFIX):
            probe[key.removeprefix(PROBE_PREFIX)] = recipe.pop(key)
    unused = list_unused_settings(tree, function, settings)
    if _PREDICTOR_MULTIPLIER in unused and not declared.predictor:  # a value from a recipe must not change the run key
        objective[_PREDICTOR_MULTIPLIER] = 1.0
    return MethodFile(
        file=display_name,
        line=line,
        name=function.name,
        sha256=sha256,
        settings=settings,
        objective=objective,
        recipe=recipe,
        probe=probe,
        note=note,
        unused=unused,
        descriptive=list_descriptive_settings(tree),
    )


def _list_objective_settings(function: _Definition, declared: MethodDecorator, sha256: str) -> dict[str, Any]:
    """Return the objective settings that a method's code and decorator determine."""
    return {
        "objective.name": "own",
        "objective.method": {
            "interface": METHOD_INTERFACE_VERSION,
            "name": function.name,
            "sha256": sha256,
            "bounds": declared.bounds or {},
            "loss_range": declared.loss_range,
            "is_class": isinstance(function, ast.ClassDef),
            "labels": declared.labels,
            "symmetric": declared.symmetric,
            "extra_values": declared.extra_values,
        },
        "objective.predictor": declared.predictor,
        "objective.target": declared.target,
        # disable the settings of the built-in losses
        "objective.beta": 0.0,
        "objective.temperature": None,
        "objective.normalization": "l2",
        "objective.scaled": True,
        "objective.cross_model": None,
        "objective.tangential": False,
    }


def check_required_packages(source: bytes, path: Path) -> None:
    """Raise ConfigError unless every package that a method pins is installed here in that version."""
    _, declared = _find_method(ast.parse(source))
    for pin in declared.requires:
        name, _, version = pin.partition("==")
        installed = next(iter(metadata.distributions(name=name)), None)
        # as in pip, 0.26.0 also matches builds such as 0.26.0+cpu
        if installed is None or version not in (installed.version, installed.version.partition("+")[0]):
            state = f"version {installed.version} is" if installed else "it is not"
            raise ConfigError(f"{path}: requires {pin}, but {state} installed", f"run `pip install {pin}`")


def _check_pins(function: _Definition, declared: MethodDecorator) -> None:
    for pin in declared.requires:
        if not _PIN.fullmatch(pin):
            raise CodeFileError(function, f"requires: '{pin}' must name one version, such as einops==0.8.0")


def _find_method(tree: ast.Module) -> tuple[_Definition, MethodDecorator]:
    """Return the function or class with the decorator `@method(...)`, and the arguments of the decorator."""
    decorated = []
    for node in tree.body:
        if isinstance(node, _Definition):
            decorated += [(node, call) for call in node.decorator_list if _is_method_decorator(call)]
    if len(decorated) != 1:
        problem = f"has {len(decorated)} functions or classes with the decorator @method(...), but needs one"
        raise CodeFileError(tree, problem)
    function, call = decorated[0]
    if call.args:
        raise CodeFileError(call, "@method takes only keyword arguments: predictor=..., target=...")
    arguments = {str(argument.arg): read_literal(argument.value) for argument in call.keywords}
    declared = convert_literal(MethodDecorator, arguments, call, "")
    gets_networks = isinstance(function, ast.FunctionDef) or "Siamese" in map(ast.unparse, function.bases)
    if gets_networks and (missing := {"predictor", "target"} - arguments.keys()):
        raise CodeFileError(call, f"{min(missing)}: is missing")
    if isinstance(function, ast.FunctionDef) and (unfit := {"symmetric", "extra_values"} & arguments.keys()):
        raise CodeFileError(call, f"{min(unfit)}: applies only to a class")
    return function, declared


def _is_method_decorator(node: ast.expr) -> TypeGuard[ast.Call]:
    return isinstance(node, ast.Call) and isinstance(node.func, ast.Name) and node.func.id == "method"


def _read_parameters(function: _Definition) -> Iterator[tuple[str, Any]]:
    """Yield the name and default of each parameter that is a setting; a class has them in its `__init__`."""
    if isinstance(function, ast.ClassDef):
        methods = {part.name: part for part in function.body if isinstance(part, ast.FunctionDef)}
        if "__init__" not in methods:
            if any(ast.unparse(base) != "Method" for base in function.bases):  # `__init__` is inherited
                return
            raise CodeFileError(function, f"{function.name} needs `def __init__(self, spec, encoder, ...)`")
        function = methods["__init__"]
        given = 3
        wanted = "the parameters self, spec and encoder"
    else:
        given = 1
        wanted = "the parameter batch"
    signature = function.args
    positional = [*signature.posonlyargs, *signature.args]
    required = len(positional) - len(signature.defaults)
    if required != given or None in signature.kw_defaults or signature.vararg or signature.kwarg:
        problem = f"{function.name} must have {wanted}"
        raise CodeFileError(function, f"{problem}, followed only by settings with defaults")
    defaults = [node for node in (*signature.defaults, *signature.kw_defaults) if node is not None]
    for parameter, default in zip([*positional[given:], *signature.kwonlyargs], defaults, strict=True):
        kind = parameter.annotation.id if isinstance(parameter.annotation, ast.Name) else ""
        if kind not in _TYPES:
            raise CodeFileError(parameter, f"{parameter.arg} needs one of the types {', '.join(_TYPES)}")
        yield parameter.arg, convert_literal(_TYPES[kind], read_literal(default), parameter, parameter.arg)


def _check_ranges(function: _Definition, declared: MethodDecorator, settings: dict[str, Any]) -> None:
    """Check that no range is empty, and that only numeric settings have bounds."""
    numbers = [name for name, default in settings.items() if type(default) in (int, float)]
    bounds = declared.bounds or {}
    for name in bounds:
        if name not in numbers:
            raise CodeFileError(function, f"bounds: {unknown_name_message(name, numbers, 'numeric setting')}")
    for allowed in (declared.loss_range, *bounds.values()):
        low, high = range_limits(allowed)
        if low > high:
            raise CodeFileError(function, f"{allowed} must be (lowest, highest), with None for no limit")
