"""Reproduce the tables and figures of the BYOL paper.

docs/python.md describes the functions for notebooks and scripts.
"""

from harness.core.version import VERSION

# This file imports nothing from the standard library, not even `typing`: `python -m harness` runs it while the
# working directory is still on sys.path.
TYPE_CHECKING = False

__version__ = VERSION
__all__ = [
    "ConfigError",
    "Experiment",
    "RunsFailedError",
    "Study",
    "curves",
    "evaluate",
    "experiment",
    "load_encoder",
    "load_method",
    "results",
    "search",
    "sweep",
]

if TYPE_CHECKING:
    from harness.api import curves, evaluate, experiment, load_encoder, load_method, results, search, sweep
    from harness.config.experiment.definition import Experiment
    from harness.core.errors import ConfigError
    from harness.study.stages import RunsFailedError
    from harness.study.study import Study
else:

    def __getattr__(name: str) -> object:
        """Import harness.api lazily, so that `harness --help` does not have to load any large library."""
        if name in __all__:
            return getattr(__import__("harness.api", fromlist=[name]), name)
        raise AttributeError(f"module 'harness' has no attribute '{name}'")

    def __dir__() -> list[str]:
        return [*globals(), *__all__]
