"""Read a pickle from an untrusted source as data, without importing the classes and functions that it names.

For each class or function that a pickle may name, the argument `admitted` contains a replacement; a pickle that names
any other is refused by `read_pickle`, while `skim_pickle` skips the object. Arrays keep their raw bytes until their
numbers are requested. The number of pickle operations and the memory are limited. A subclass of `pickle.Unpickler`
whose `find_class` accepts few names would be shorter, but it would limit neither time nor memory. A file of seven bytes
makes `pickle.Unpickler` allocate 34 GB, and a file of 327 bytes makes it compute a hash for ever.
`tests/security/test_foreign_pickles.py` contains pickles that attack their reader.
"""

from __future__ import annotations

import io
import mmap
import pickletools
import re
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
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
_MAX_NAME_LENGTH = 1000  # of a key or a class; a pickle could have a long name compared or copied in every step
# Names by which a pickle would run programs or code. Safety does not rest on this list, because no name is ever
# imported; but a person should learn that a file is an attack before opening it with another program.
_HOSTILE = re.compile(
    r"(.*\.)?(os|posix|nt|subprocess|sys|socket|shutil|runpy|pty|importlib|ctypes|webbrowser|_?pickle|marshal)\..*"
    r"|(builtins|__builtin__)\.(eval|exec|execfile|compile|open|__import__|breakpoint)|torch\.(serialization\.)?load"
    r"|commands\.\w+"  # the name of subprocess in pickles of protocol 2, which torch writes
)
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


@dataclass(frozen=True)
class Skipped:
    """Stands for a class or function that is not admitted, and for every object that it would have built."""

    name: str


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
    with _report_damage(), path.open("rb") as file, mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ) as content:
        return _Reader(admitted, ByteBudget(2 * len(content))).read(content)


def skim_pickle(
    content: mmap.mmap | io.BytesIO, admitted: Mapping[str, object], budget: ByteBudget, look_up: Callable[[Any], Any]
) -> Any:
    """Read the next pickle of `content`, and put `Skipped` in place of every object that is not plain or admitted.

    Entries of dictionaries whose keys are neither text nor numbers are left out. Raises ForbiddenPickleError if the
    pickle names a function that runs programs or code, and PickleError if it is damaged.

    Args:
        content: The bytes, from its current position; afterwards, the position is the end of the pickle.
        admitted: For each name, a `Substitute`, or a plain value that stands for it.
        budget: The memory that substitutes may use.
        look_up: Returns the object for a persistent id, by which a pickle refers to data outside of itself.

    """
    with _report_damage():
        return _SkimmingReader(admitted, budget, look_up).read(content)


@contextmanager
def _report_damage() -> Iterator[None]:
    try:
        yield
    except PickleError:
        raise
    except _BROKEN as error:
        raise PickleError(f"is cut off or not a pickle ({type(error).__name__}: {error})") from None


class _Reader:
    """Executes the instructions of a pickle.

    `_marks` holds the stacks of the outer objects while a nested object is built.
    """

    def __init__(self, admitted: Mapping[str, object], budget: ByteBudget) -> None:
        self._admitted = admitted
        self._budget = budget
        self._stack: list[Any] = []
        self._marks: list[list[Any]] = []
        self._memo: dict[int, Any] = {}

    def read(self, content: mmap.mmap | io.BytesIO) -> Any:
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
            if not (argument is None or _is_key(argument)):
                raise PickleError("has an index that is too large")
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
                self._stack.append(self._pairs(items) if name == "DICT" else items if name == "LIST" else tuple(items))
            case "TUPLE1" | "TUPLE2" | "TUPLE3":
                self._stack.append(tuple(self._popped(int(name[-1]))))
            case "APPEND" | "APPENDS":
                items = self._popped(1) if name == "APPEND" else self._to_mark()
                self._last(list).extend(items)
            case "SETITEM" | "SETITEMS":
                items = self._popped(2) if name == "SETITEM" else self._to_mark()
                self._last(dict).update(self._pairs(items))
            case "GLOBAL":
                self._stack.append(self._named(argument.replace(" ", ".")))
            case "STACK_GLOBAL":
                self._stack.append(self._named(".".join(self._popped(2))))
            case "REDUCE" | "NEWOBJ":
                arguments = self._popped(1)[0]
                if len(arguments) > MAX_TUPLE_FIELDS:  # a long tuple could be copied in every step
                    raise PickleError(f"calls a function with {len(arguments)} arguments")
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

    def _named(self, name: str) -> object:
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

    def _pairs(self, items: list[Any]) -> dict[Any, Any]:
        return build_dictionary(items[::2], items[1::2])


class _SkimmingReader(_Reader):
    """Executes the instructions for plain and admitted objects, and discards those for all other objects."""

    def __init__(self, admitted: Mapping[str, object], budget: ByteBudget, look_up: Callable[[Any], Any]) -> None:
        super().__init__(admitted, budget)
        self._look_up = look_up

    def _combine(self, name: str, argument: Any) -> None:
        match name:
            case "BINPERSID":
                self._stack[-1] = self._look_up(self._stack[-1])
            case "EMPTY_SET" | "BYTEARRAY8":
                self._stack.append(Skipped("set" if name == "EMPTY_SET" else "bytearray"))
            case "FROZENSET":
                self._to_mark()
                self._stack.append(Skipped("frozenset"))
            case "ADDITEMS" | "POP_MARK":
                self._to_mark()
            case "POP" | "BUILD":  # no admitted object has a state that matters
                self._popped(1)
            case "REDUCE" | "NEWOBJ" | "APPEND" if isinstance(self._stack[-2], Skipped):
                self._popped(1)
            case "NEWOBJ_EX" | "SETITEM" if isinstance(self._stack[-3], Skipped):
                self._popped(2)
            case "APPENDS" | "SETITEMS" if isinstance(self._marks[-1][-1], Skipped):
                self._to_mark()
            case _:
                super()._combine(name, argument)

    def _named(self, name: str) -> object:
        if len(name) > _MAX_NAME_LENGTH:
            raise PickleError("has a name that is too long")
        if name in self._admitted:
            return self._admitted[name]
        if _HOSTILE.fullmatch(name):
            raise ForbiddenPickleError(f"asks for {name}")
        return Skipped(name)

    def _pairs(self, items: list[Any]) -> dict[Any, Any]:
        return {key: value for key, value in zip(items[::2], items[1::2], strict=True) if _is_key(key)}


def _is_key(value: Any) -> bool:
    """Return whether a value can be hashed and compared quickly.

    Hashing a deeply nested tuple would overflow Python's stack, and large numbers can all be given the same hash.
    """
    if isinstance(value, int):
        return value.bit_length() <= 64
    return isinstance(value, str | bytes) and len(value) <= _MAX_NAME_LENGTH


def build_dictionary(keys: list[Any], values: list[Any]) -> dict[Any, Any]:
    """Return a dictionary of values from a pickle; raise PickleError unless all keys are short texts or numbers."""
    if not all(map(_is_key, keys)):
        raise PickleError("has a key that is neither text nor a number")
    return dict(zip(keys, values, strict=True))


def named_tuple_substitute(fields: Any) -> Substitute:
    """Return a replacement for a named-tuple class; it creates dictionaries instead of named tuples."""
    if len(fields) > MAX_TUPLE_FIELDS:
        raise PickleError(f"has a named tuple with {len(fields)} fields")
    return Substitute(lambda _budget, *values: dict(zip(fields, values, strict=True)))
