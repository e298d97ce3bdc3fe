"""Read a pickle from an untrusted source as data, without importing the classes and functions that it names.

Each name that a pickle may use is mapped to a substitute: a class or function of ours that only keeps what it is given.
numpy's functions are never used, because they can be made to build an array of objects from raw pointers.
"""

import pickle
import re
from collections.abc import Mapping
from pathlib import Path
from typing import IO, Any

import numpy as np

from harness.core.errors import first_line

_DAMAGE = (
    pickle.UnpicklingError,
    EOFError,
    ValueError,
    LookupError,
    TypeError,
    AttributeError,
    ArithmeticError,
    MemoryError,  # a damaged length can ask for exabytes
)


class PickleError(Exception):
    """Raised when a pickle cannot be read. The caller puts the file's name before the message."""


class ForbiddenPickleError(PickleError):
    """Raised when a pickle names a class or function that it may not use."""


class RestrictedUnpickler(pickle.Unpickler):
    """An unpickler that knows no other classes and functions than `substitutes`, by names such as `numpy.dtype`."""

    def __init__(self, file: IO[bytes], substitutes: Mapping[str, Any]) -> None:
        super().__init__(file, encoding="latin1")  # Python 2 stored bytes as text
        self.substitutes = dict(substitutes)

    def find_class(self, module: str, name: str) -> Any:
        dotted = f"{module}.{name}"
        if dotted not in self.substitutes:
            raise ForbiddenPickleError(f"asks for {dotted}")
        return self.substitutes[dotted]

    def load(self) -> Any:
        try:
            return super().load()
        except _DAMAGE as error:
            raise PickleError(f"is truncated or not a pickle ({first_line(error)})") from None


def read_pickle(path: Path, substitutes: Mapping[str, Any]) -> Any:
    """Return the content of a pickle; raise PickleError if it is damaged, or uses a name that has no substitute."""
    with path.open("rb") as file:
        return RestrictedUnpickler(file, substitutes).load()


class RawArray:
    """Stands in for numpy.ndarray, and converts its bytes to numbers only on request."""

    state: Any = None

    def __init__(self, *_: Any) -> None:
        """Ignore the arguments, because the state says everything about an array."""

    def __setstate__(self, state: Any) -> None:
        self.state = state

    def numpy(self, kinds: str) -> np.ndarray:
        """Return the numbers; raise ValueError unless the code of their type matches `kinds`, such as `f[48]`."""
        _, shape, kind, columns_first, data = self.state
        if isinstance(data, str):
            data = data.encode("latin1")
        if not (isinstance(kind, _Dtype) and re.fullmatch(kinds, kind.code) and isinstance(data, bytes)):
            raise ValueError("an array has the wrong type or no data")
        return np.frombuffer(data, kind.order + kind.code).reshape(shape, order="F" if columns_first else "C")


class _Dtype:
    """Stands in for numpy.dtype."""

    code = ""
    order = "<"

    def __init__(self, code: Any, *_: Any) -> None:
        self.code = str(code)

    def __setstate__(self, state: Any) -> None:
        self.order = ">" if state[1] == ">" else "<"


def _encode_latin1(text: str, _encoding: str) -> bytes:
    """Substitute for _codecs.encode, by which protocol 2 stores bytes, always as Latin-1."""
    return text.encode("latin1")


NUMPY_SUBSTITUTES = {
    "_codecs.encode": _encode_latin1,
    "numpy.ndarray": RawArray,
    "numpy.dtype": _Dtype,
    "numpy.core.multiarray._reconstruct": RawArray,
    "numpy._core.multiarray._reconstruct": RawArray,
}
