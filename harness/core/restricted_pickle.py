"""Read a pickle from an untrusted source as data, without importing the classes and functions that it names.

For each class or function that a pickle may name, the argument `admitted` contains a replacement; a pickle that names
any other is refused. Arrays keep their raw bytes until their numbers are requested. The number of pickle operations and
the memory are limited. A subclass of `pickle.Unpickler` whose `find_class` accepts few names would be shorter, but it
would limit neither time nor memory. A file of seven bytes makes `pickle.Unpickler` allocate 34 GB, and a file of 327
bytes makes it compute a hash for ever. `tests/security/test_foreign_pickles.py` contains pickles that attack their
reader.
"""

from __future__ import annotations

import mmap
import pickletools
import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import numpy as np

# largest allowed number of pickle operations; the longest known file, a checkpoint, needs a tenth of this number
MAX_OPERATIONS = 1_000_000
MAX_TUPLE_FIELDS = 16  # largest allowed number of fields in a named tuple

_PUSHED = re.compile(r"(BIN)?INT[12]?|LONG[14]?|(BIN)?FLOAT|(SHORT_)?(BIN)?(STRING|BYTES|UNICODE)8?")
_CONSTANTS = {"NONE": None, "NEWTRUE": True, "NEWFALSE": False}
_EMPTY: dict[str, Callable[[], Any]] = {"EMPTY_LIST": list, "EMPTY_TUPLE": tuple, "EMPTY_DICT": dict}
# the allowed types of dictionary keys; hashing a deeply nested key would overflow Python's stack
_KEYS = (str, bytes, int)
_BROKEN = (ValueError, LookupError, TypeError, AttributeError, ArithmeticError, MemoryError)


class PickleError(ValueError):
    """Raised when a pickle cannot be read. The caller puts the file's name before the message."""


class ForbiddenPickleError(PickleError):
    """Raised when a pickle uses a name or an operation that plain data does not need."""


@dataclass
class ByteBudget:
    """The number of bytes that the arrays and byte strings of a pickle may still take up in memory.

    Without a limit, a small file could fill the memory.
    """

    left: int

    def spend(self, size: int) -> None:
        self.left -= size
        if self.left < 0:
            raise PickleError("repeats the same data too often")


@dataclass(frozen=True)
class Substitute:
    """Replaces a class or function that a pickle names; the reader calls `make(budget, ...)` instead."""

    make: Callable[..., Any]


class LazyArray:
    """Replaces numpy.ndarray while a pickle is read, and converts the raw bytes to numbers only on request."""

    state: Any = None

    def __init__(self, budget: ByteBudget) -> None:
        self._budget = budget

    def numpy(self, kinds: str) -> np.ndarray:
        """Return the data as a numpy array.

        `kinds` is a regular expression for the accepted numpy type codes, such as `f[48]`.

        Raises ValueError if the array has any other type.
        """
        _, shape, kind, columns_first, data = self.state
        if isinstance(data, str):  # pickles written by Python 2 store bytes as text
            data = data.encode("latin1")
        if not (isinstance(kind, _Dtype) and re.fullmatch(kinds, kind.code) and isinstance(data, bytes)):
            raise ValueError("an array has the wrong type or no data")
        self._budget.spend(len(data))
        return np.frombuffer(data, kind.order + kind.code).reshape(shape, order="F" if columns_first else "C")


class _Dtype:
    """Replaces numpy.dtype while a pickle is read."""

    order = "<"

    def __init__(self, _budget: ByteBudget, code: Any, *_: Any) -> None:
        self.code = str(code)


def _encode_latin1(budget: ByteBudget, text: str, encoding: str) -> bytes:
    """Convert text to bytes, in place of the function _codecs.encode, which pickles of protocol 2 call."""
    if encoding != "latin1":
        raise PickleError(f"has bytes encoded as {encoding}")
    budget.spend(len(text))
    return text.encode("latin1")


NUMPY_SUBSTITUTES = {
    "_codecs.encode": Substitute(_encode_latin1),
    "numpy.ndarray": Substitute(LazyArray),
    "numpy.dtype": Substitute(_Dtype),
    "numpy.core.multiarray._reconstruct": Substitute(lambda budget, *_: LazyArray(budget)),
    "numpy._core.multiarray._reconstruct": Substitute(lambda budget, *_: LazyArray(budget)),
}


def read_pickle(path: Path, admitted: Mapping[str, Substitute]) -> Any:
    """Return the content of a pickle: plain values, lists, tuples, dictionaries, arrays, and `admitted` objects.

    Raises PickleError if the pickle contains anything else.
    """
    try:
        with path.open("rb") as file, mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ) as content:
            return _Reader(admitted, ByteBudget(2 * len(content))).read(content)
    except PickleError:
        raise
    except _BROKEN as error:
        raise PickleError(f"is cut off or not a pickle ({type(error).__name__}: {error})") from None


class _Reader:
    """Executes the instructions of a pickle.

    `_marks` holds the stacks of the outer objects while a nested object is built.
    """

    def __init__(self, admitted: Mapping[str, Substitute], budget: ByteBudget) -> None:
        self._admitted = admitted
        self._budget = budget
        self._stack: list[Any] = []
        self._marks: list[list[Any]] = []
        self._memo: dict[int, Any] = {}

    def read(self, content: mmap.mmap) -> Any:
        steps = pickletools.genops(content)  # type: ignore[arg-type]  # mmap has the methods that genops calls
        for step, (opcode, argument, _) in enumerate(steps):
            if step > MAX_OPERATIONS:
                raise PickleError(f"has more than {MAX_OPERATIONS} pickle operations")
            if opcode.name == "STOP":
                return self._stack.pop()
            self._step(opcode.name, argument)
        raise PickleError("is cut off")

    def _step(self, name: str, argument: Any) -> None:
        if _PUSHED.fullmatch(name):
            self._stack.append(argument)
        elif name in _CONSTANTS:
            self._stack.append(_CONSTANTS[name])
        elif name in _EMPTY:
            self._stack.append(_EMPTY[name]())
        elif name == "MARK":
            self._marks.append(self._stack)
            self._stack = []
        elif name.endswith("PUT") or name == "MEMOIZE":
            self._memo[len(self._memo) if argument is None else argument] = self._stack[-1]
        elif name.endswith("GET"):
            self._stack.append(self._memo[argument])
        elif name not in ("PROTO", "FRAME"):
            self._combine(name, argument)

    def _combine(self, name: str, argument: Any) -> None:
        """Execute an instruction that combines several objects into one."""
        match name:
            case "LIST" | "TUPLE" | "DICT":
                items = self._to_mark()
                self._stack.append(items if name == "LIST" else tuple(items) if name == "TUPLE" else _dictionary(items))
            case "TUPLE1" | "TUPLE2" | "TUPLE3":
                self._stack.append(tuple(self._popped(int(name[-1]))))
            case "APPEND" | "APPENDS":
                items = self._popped(1) if name == "APPEND" else self._to_mark()
                self._last(list).extend(items)
            case "SETITEM" | "SETITEMS":
                items = self._popped(2) if name == "SETITEM" else self._to_mark()
                self._last(dict).update(_dictionary(items))
            case "GLOBAL":
                self._stack.append(self._named(argument.replace(" ", ".")))
            case "STACK_GLOBAL":
                self._stack.append(self._named(".".join(self._popped(2))))
            case "REDUCE" | "NEWOBJ":
                arguments = self._popped(1)[0]
                substitute = self._last(Substitute)
                self._stack[-1] = substitute.make(self._budget, *arguments)
            case "BUILD":
                self._build(self._popped(1)[0])
            case _:
                raise ForbiddenPickleError(f"uses the pickle operation {name}")

    def _build(self, state: Any) -> None:
        instance = self._stack[-1]
        if isinstance(instance, LazyArray):
            instance.state = state
        elif isinstance(instance, _Dtype):
            instance.order = ">" if state[1] == ">" else "<"
        else:
            raise ForbiddenPickleError(f"sets the state of {type(instance).__name__}")

    def _named(self, name: str) -> Substitute:
        if name not in self._admitted:
            raise ForbiddenPickleError(f"asks for {name}")
        return self._admitted[name]

    def _last(self, kind: type) -> Any:
        if not isinstance(self._stack[-1], kind):
            raise PickleError(f"treats {type(self._stack[-1]).__name__} as {kind.__name__}")
        return self._stack[-1]

    def _popped(self, count: int) -> list[Any]:
        if len(self._stack) < count:
            raise PickleError("reads from an empty stack")
        items = self._stack[-count:]
        del self._stack[-count:]
        return items

    def _to_mark(self) -> list[Any]:
        items, self._stack = self._stack, self._marks.pop()
        return items


def _dictionary(items: list[Any]) -> dict[Any, Any]:
    names, values = items[::2], items[1::2]
    if not all(isinstance(name, _KEYS) for name in names):
        raise PickleError("has a key that is neither text nor a number")
    return dict(zip(names, values, strict=True))


def named_tuple_substitute(fields: Any) -> Substitute:
    """Return a replacement for a named-tuple class; it creates dictionaries instead of named tuples."""
    if len(fields) > MAX_TUPLE_FIELDS:
        raise PickleError(f"has a named tuple with {len(fields)} fields")
    return Substitute(lambda _budget, *values: dict(zip(fields, values, strict=True)))
