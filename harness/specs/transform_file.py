"""Read the declarations in a custom transform's Python file without running it. See docs/augmentations.md."""

import ast
from pathlib import Path
from typing import Any

from harness.core.custom_code import read_code
from harness.core.paths import display_path
from harness.specs.bounds import Positive, PositiveInt, Share
from harness.specs.code_file import (
    CodeFileError,
    convert_literal,
    find_description,
    locate_mistakes,
    read_literal,
    register_code,
)
from harness.specs.datasets import IMAGENET_MEAN, IMAGENET_STD
from harness.specs.views import TransformSource

TRANSFORM_COPY_NAME = "transform.py"  # each run imports this copy of the file from its folder
TRANSFORM_DESCRIPTION_SUFFIX = ".transform"  # differs from a method's suffix, because one file can define both
BUILDER_NAME = "build_transform"
_CONSTANTS = ("MEAN", "STD", "CROP_SIZES", "CROP_COUNTS")


def read_transform(path: Path) -> TransformSource:
    """Read the file of a transform; raise ConfigError, with the line, if it does not have the required form."""
    if described := find_description(TransformSource, path, TRANSFORM_DESCRIPTION_SUFFIX):
        return described
    display_name = display_path(path)
    source = read_code(path, display_name)
    with locate_mistakes(display_name):
        tree = ast.parse(source)
        constants = _find_constants(tree)
        crops = _read_crops(constants)
        _check_builder(tree, sizes=max(1, len(crops)))
        _check_normalisation_declared(tree, constants)
        mean = _read_channels(constants, "MEAN", tuple[Share, Share, Share])
        std = _read_channels(constants, "STD", tuple[Positive, Positive, Positive])
    return TransformSource(sha256=register_code(source, path), mean=mean, std=std, crops=crops)


def _find_constants(tree: ast.Module) -> dict[str, ast.expr]:
    """Return the value of each of `_CONSTANTS` that the file assigns."""
    assigned: dict[ast.AST, ast.expr] = {}
    for statement in tree.body:
        match statement:
            case ast.Assign(targets=[ast.Tuple(elts=targets)], value=ast.Tuple(elts=values)):
                assigned.update(zip(targets, values, strict=False))
            case ast.Assign(targets=targets, value=value):
                assigned.update(dict.fromkeys(targets, value))
            case ast.AnnAssign(target=target, value=ast.expr() as value):
                assigned[target] = value
    constants = {}
    for node in ast.walk(tree):
        name = _find_bound_name(node)
        if name not in _CONSTANTS:
            continue
        if node not in assigned or name in constants:  # the value at run time could differ from the parsed value
            problem = f"{name} must be assigned once, at the top level of the file, which is parsed without running it"
            raise CodeFileError(node, problem)
        constants[name] = assigned[node]
    return constants


def _find_bound_name(node: ast.AST) -> str:
    """Return the name that an assignment or an import defines; empty for any other node."""
    if isinstance(node, ast.alias):
        return node.asname or node.name
    if isinstance(node, ast.Name) and isinstance(node.ctx, ast.Store):
        return node.id
    return ""


def _check_normalisation_declared(tree: ast.Module, constants: dict[str, ast.expr]) -> None:
    """Require MEAN and STD, because evaluations do not call the transform, but must normalise images as it does."""
    missing = [name for name in ("MEAN", "STD") if name not in constants]
    if not missing:
        return
    problem = f"does not declare {' and '.join(missing)}, which evaluations need to normalise images"
    remedy = (
        f"add two lines with the values that your transform passes to Normalize: `MEAN = {IMAGENET_MEAN}` and "
        f"`STD = {IMAGENET_STD}` for ImageNet's values, or `MEAN = 0` and `STD = 1` if it does not normalise"
    )
    raise CodeFileError(tree, f"{problem}; {remedy}")


def _read_channels(constants: dict[str, ast.expr], name: str, hint: Any) -> Any:
    """Return the values of a constant for red, green and blue; one number stands for all three."""
    value = read_literal(constants[name])
    channels = list(value) if isinstance(value, list | tuple) else [value]
    if len(channels) == 1:
        channels *= 3
    return convert_literal(hint, channels, constants[name], name)


def _read_crops(constants: dict[str, ast.expr]) -> tuple[tuple[int, int], ...]:
    """Return the size and the number of each kind of crop; nothing if the file declares none."""
    nodes = {name: constants[name] for name in ("CROP_SIZES", "CROP_COUNTS") if name in constants}
    if not nodes:
        return ()
    values = {}
    for name, node in nodes.items():
        values[name] = convert_literal(tuple[PositiveInt, ...], read_literal(node), node, name)
    sizes = values.get("CROP_SIZES", ())
    counts = values.get("CROP_COUNTS", ())
    *_, last = nodes.values()
    if not sizes or len(sizes) != len(counts):
        problem = "CROP_SIZES and CROP_COUNTS need a number for each kind of crop, such as (224, 96) and (2, 6)"
        raise CodeFileError(last, problem)
    if counts[0] < 2:
        raise CodeFileError(last, "CROP_COUNTS must begin with 2 or more: the first two views have the same size")
    return tuple(zip(sizes, counts, strict=True))


def _check_builder(tree: ast.Module, sizes: int) -> None:
    """Check that the file has a function that takes this many crop sizes."""
    functions = {node.name: node for node in tree.body if isinstance(node, ast.FunctionDef)}
    if BUILDER_NAME not in functions:
        remedy = f"add `def {BUILDER_NAME}(image_size): return ...` with your transform"
        raise CodeFileError(tree, f"has no function {BUILDER_NAME}; {remedy}")
    signature = functions[BUILDER_NAME].args
    positional = len(signature.posonlyargs) + len(signature.args)
    required = positional - len(signature.defaults)
    if required > sizes or (positional < sizes and not signature.vararg):
        problem = f"{BUILDER_NAME} must take image_size or, with CROP_SIZES, one argument for each of these sizes"
        raise CodeFileError(functions[BUILDER_NAME], problem)
