"""Reproduce the tables and figures of the BYOL paper.

docs/python.md describes the functions for notebooks and scripts.
"""

from importlib import import_module
from typing import TYPE_CHECKING, Any

from harness.core.version import VERSION

__version__ = VERSION
__all__ = ["curves", "load_encoder", "results", "search", "sweep"]

if TYPE_CHECKING:
    from harness.api import curves, load_encoder, results, search, sweep
else:

    def __getattr__(name: str) -> Any:
        """Import harness.api when one of its functions is first used, because `harness train` works without pandas."""
        if name in __all__:
            return getattr(import_module("harness.api"), name)
        raise AttributeError(f"module 'harness' has no attribute '{name}'")

    def __dir__() -> list[str]:
        return [*globals(), *__all__]
