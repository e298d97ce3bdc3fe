"""List the values of a user's method that no checkpoint holds, so that two executions can be compared by them."""

import hashlib
import inspect
import itertools
import random
from collections import deque
from collections.abc import Iterator
from pathlib import Path
from types import FunctionType
from typing import Any

import torch
from torch import Tensor, nn

from harness.core.custom_code import IMPORTED_MODULES
from harness.methods.base import Method

_PRINTED_TYPES = (bool, int, float, complex, str, bytes, itertools.count)  # their `repr` is their whole state


def summarize_unsaved_values(method: Method, file: Path) -> dict[str, object]:
    """Return a comparable summary of each value outside the checkpoint, by the words that name it in a message.

    The values are the globals of the method's `file` and of the source that it imports, and the attributes and unsaved
    buffers of the method's modules.
    """
    variables = _find_globals(method, file)
    own_package = variables.get("__package__")
    imported = {f" of {name}": vars(module) for name, module in variables.get(IMPORTED_MODULES, {}).items()}
    values: dict[str, object] = {}
    for where, names in {"": variables, **imported}.items():
        for name, value in names.items():
            if not name.startswith("__"):
                values[f"the {_name_kind(value)} `{name}`{where}"] = value
    given = vars(Method()).keys()
    for path, module in method.named_modules():
        if type(module).__module__.partition(".")[0] == "harness":
            continue
        owner = f"self.{path}" if path else "self"
        values |= {f"`{owner}.{name}`": value for name, value in vars(module).items() if name not in given}
        unsaved = sorted(module._non_persistent_buffers_set)
        values |= {f"the buffer `{owner}.{name}` with persistent=False": getattr(module, name) for name in unsaved}
    return {name: list(_summarize(value, own_package, {id(method): method})) for name, value in values.items()}


def digest_tensor(tensor: Tensor) -> str:
    """Return a text that is equal for tensors with equal shapes and bits, even if they are not numbers."""
    bits = tensor.detach().cpu().to_dense().contiguous().flatten().view(torch.uint8)
    return f"{tuple(tensor.shape)} {hashlib.sha256(bits.numpy().data).hexdigest()}"


def _name_kind(value: object) -> str:
    if isinstance(value, type):
        return "class"
    return "function" if inspect.isfunction(value) else "global"


def _find_globals(method: Method, file: Path) -> dict[str, Any]:
    """Return the globals of `file`, which each of its functions knows."""
    for owner in (method, *type(method).__mro__):
        for value in vars(owner).values():
            function = inspect.unwrap(value) if inspect.isfunction(value) else None
            if isinstance(function, FunctionType) and function.__code__.co_filename == str(file):
                return function.__globals__
    return {}


def _summarize(value: object, own_package: str | None, seen: dict[int, object]) -> Iterator[object]:
    """Yield the numbers and digests inside a value; objects that other packages define are not entered."""
    if isinstance(value, Tensor):
        yield digest_tensor(value)
    elif value is None or isinstance(value, _PRINTED_TYPES):
        yield repr(value)
    elif id(value) not in seen:
        seen[id(value)] = value  # an object that is kept cannot pass its id on to another
        for part in _list_parts(value, own_package):
            yield from _summarize(part, own_package, seen)


def _list_parts(value: object, own_package: str | None) -> list[object]:
    """Return what a container, a generator of random numbers, or something that the file defines holds."""
    if isinstance(value, dict):
        return list(value.values())  # keys may be addresses, which differ between any two executions
    if isinstance(value, list | tuple | deque):
        return list(value)
    if isinstance(value, set):
        return [len(value)]
    if isinstance(value, nn.Module):
        return list(value.state_dict().values())
    if isinstance(value, torch.Generator | random.Random):
        return [value.get_state() if isinstance(value, torch.Generator) else value.getstate()]
    package = str(getattr(value, "__module__", "")).partition(".")[0]
    return _list_attributes(value) if package == own_package else []


def _list_attributes(value: object) -> list[object]:
    """Return the attributes of an object or a class; for a function, also its defaults and its closure."""
    parts = [part for name, part in getattr(value, "__dict__", {}).items() if not name.startswith("__")]
    if isinstance(value, FunctionType):
        parts += [value.__defaults__, value.__kwdefaults__, dict(inspect.getclosurevars(value).nonlocals)]
    return parts
