"""Find the settings that a custom method never uses, by static analysis of its code.

A method class builds its own heads and target network, so the settings of these parts apply only if the class reads
them. This module reports a setting only if the file contains no way to read it. Before training,
study/unused_settings.py runs the class and finds the remaining cases. That check cannot replace this one: an unused
setting stays out of the run key, and `plan`, `status` and `report` compute keys without running the user's code.
"""

import ast
import sys
from collections.abc import Iterable, Iterator

from harness.specs.custom_method import METHOD_SETTINGS_KEY

_OF_PROJECTOR = ("model.projector", "model.projector_norm", "model.output_norm", "model.head_bias")
_OF_PREDICTOR = ("model.predictor", "model.predictor_norm", "model.predictor_start", "model.head_bias")
_OF_TARGET = ("objective.tau_base", "objective.tau_schedule", "model.target_start")
# the name of the part of a method to which each multiplier applies
MULTIPLIED_PARTS = {"optimizer.projector_lr_multiplier": "projector", "optimizer.predictor_lr_multiplier": "predictor"}
_USED_BY_HELPERS = {
    "build_projector": _OF_PROJECTOR,
    "build_predictor": _OF_PREDICTOR,
    "EncoderWithProjector": (*_OF_PROJECTOR, "optimizer.projector_lr_multiplier"),
}
# the settings that apply to a method class only if its code uses them
CLASS_SETTINGS = frozenset((*_OF_PROJECTOR, *_OF_PREDICTOR, *_OF_TARGET, *MULTIPLIED_PARTS, "objective.predictor_fit"))

# These modules read no spec, except through the helpers above. Any other module may do so.
_KNOWN_MODULES = ("harness.methods", "harness.models.encoder", "harness.specs.pretraining")
_KNOWN_PACKAGES = frozenset(("torch", "torchvision", "numpy", "timm", "lightly", "einops", *sys.stdlib_module_names))
_INDIRECT_ACCESS = frozenset(("getattr", "attrgetter", "vars", "locals", "asdict", "astuple", "__dict__", "eval"))
_Definition = ast.FunctionDef | ast.ClassDef


def list_unused_settings(tree: ast.Module, definition: _Definition, parameters: Iterable[str]) -> tuple[str, ...]:
    """Return the settings that a method provably ignores; `parameters` are the names of its own settings."""
    names = _list_names(tree)
    if names & _INDIRECT_ACCESS:
        return ()
    # `self.beta` is no use of the parameter `beta`, unless the value comes from `spec.objective.settings`
    variables = names if "settings" in names else {node.id for node in ast.walk(tree) if isinstance(node, ast.Name)}
    unused = [f"{METHOD_SETTINGS_KEY}.{name}" for name in parameters if name not in variables]
    if isinstance(definition, ast.ClassDef) and _is_self_contained(tree, definition):
        unused += sorted(CLASS_SETTINGS - _list_used_settings(tree, definition))
    return tuple(unused)


def list_descriptive_settings(tree: ast.Module) -> tuple[str, ...]:
    """Return the settings that a class's recipe may declare as a description, even if the code never reads them."""
    widths = ("model.projector", "model.predictor")  # the plan estimates the memory from them
    settings = (*widths, "model.init")  # the user may replace the ResNet with an encoder that brings its own weights
    return settings if "cosine_tau" in _list_names(tree) else (*settings, "objective.tau_schedule")


def explain_unused_setting(method: str, setting: str) -> str:
    """Return why a setting has no effect on the method with this name, and what to do."""
    section, _, name = setting.rpartition(".")
    if setting in MULTIPLIED_PARTS:
        problem = f"{method} has no part named `{MULTIPLIED_PARTS[setting]}`"
    elif section == METHOD_SETTINGS_KEY:
        problem = f"{method} does not use its parameter `{name}`"
    else:
        problem = f"{method} does not read `spec.{setting}`"
    return f"has no effect, because {problem}; leave it out, or change the method"


def _list_names(tree: ast.Module) -> set[str]:
    """Return the variables and attributes that a file mentions, and the original names of its imports."""
    names = set()
    for node in ast.walk(tree):
        match node:
            case ast.Name(id=name) | ast.Attribute(attr=name) | ast.alias(name=name):
                names.add(name)
    return names


def _is_self_contained(tree: ast.Module, definition: ast.ClassDef) -> bool:
    """Return whether the file has all the code that may read the spec of its class."""
    if list(map(ast.unparse, definition.bases)) != ["Method"]:
        return False
    modules = _list_imported_modules(tree)
    return all(module in _KNOWN_MODULES or module.partition(".")[0] in _KNOWN_PACKAGES for module in modules)


def _list_imported_modules(tree: ast.Module) -> Iterator[str]:
    for node in ast.walk(tree):
        if isinstance(node, ast.Import):
            yield from (alias.name for alias in node.names)
        elif isinstance(node, ast.ImportFrom):
            yield "." * node.level + (node.module or "")


def _list_used_settings(tree: ast.Module, definition: ast.ClassDef) -> set[str]:
    """Return the settings that a file may read, and the multipliers of the parts that it may create."""
    in_decorator = {node for decorator in definition.decorator_list for node in ast.walk(decorator)}
    read = set()
    parts = set()
    for node in set(ast.walk(tree)) - in_decorator:
        match node:
            # `nn.ModuleDict` and `add_module` get the name of a part as a string or as a keyword
            case ast.Attribute(attr=name, ctx=ast.Store()) | ast.Constant(value=str(name)) | ast.keyword(arg=str(name)):
                parts.add(name)
            case ast.Attribute(attr=name, value=owner) if ast.unparse(owner) != "self":
                read.add(name)

    used = {setting for setting in CLASS_SETTINGS if setting.rpartition(".")[2] in read}
    used |= {setting for setting, part in MULTIPLIED_PARTS.items() if part in parts}
    for helper in _list_names(tree) & _USED_BY_HELPERS.keys():
        used.update(_USED_BY_HELPERS[helper])
    if "model.predictor" in used:  # its last width follows the projector
        used.add("model.projector")
    return used
