"""Read what a search remembers between its starts: the trainings that it stopped, on which inputs, and its time."""

from __future__ import annotations

import json
from pathlib import Path
from typing import TypeVar

from harness.config.site_settings import experiments_folder
from harness.core.errors import ConfigError
from harness.core.from_dict import from_dict
from harness.core.paths import display_path
from harness.core.storage_failures import read_file

T = TypeVar("T")


def stopped_trainings_path(name: str, profile: str) -> Path:
    """Return the path of the file that lists the trainings which a search has stopped early."""
    return experiments_folder() / name / profile / "stopped.json"


def read_stopped_trainings(name: str, profile: str) -> dict[str, int]:
    """Return after how many updates a search has stopped trainings, by the key of the training."""
    return _read_search_state(stopped_trainings_path(name, profile), dict[str, int])


def judged_inputs_path(name: str, profile: str) -> Path:
    """Return the path of the file that says on which inputs a search has decided to stop trainings."""
    return experiments_folder() / name / profile / "judged_inputs.json"


def read_judged_inputs(name: str, profile: str) -> dict[str, str]:
    """Return the digests that the inputs of a search's trainings had when it stopped some of them."""
    return _read_search_state(judged_inputs_path(name, profile), dict[str, str])


def elapsed_hours_path(name: str, profile: str) -> Path:
    """Return the path of the file that says how long a search has taken."""
    return experiments_folder() / name / profile / "elapsed_hours.json"


def read_elapsed_hours(name: str, profile: str) -> float:
    """Return for how many hours runs of a search were executed, without the time in which it was interrupted."""
    return _read_search_state(elapsed_hours_path(name, profile), float)


def _read_search_state(path: Path, value_type: type[T]) -> T:
    try:
        return from_dict(value_type, json.loads(read_file(path)))
    except FileNotFoundError:
        return value_type()
    except ValueError as error:
        raise ConfigError(
            f"{display_path(path)} is damaged ({error}); delete it, and the search writes it again"
        ) from None
