"""Let an evaluation use the test split only after it has recorded the best candidate, and only for this candidate."""

import json
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from harness.core.files import path_exists, read_file, write_durably
from harness.specs.kinds import get_metric


class SealError(RuntimeError):
    """Raised if the test split is requested before the best candidate is recorded, or for another candidate."""


@dataclass(frozen=True)
class Selection:
    """The scores of all candidates on the validation split, by which the best candidate is chosen.

    `metric` is the full name of a declared metric, such as `semi.valid.top1`. A diverged candidate has no score.
    """

    metric: str
    candidates: tuple[str, ...]
    scores: tuple[float | None, ...]

    @property
    def chosen(self) -> int:
        """The position of the best candidate.

        Of equally good candidates, the first is chosen, and candidates without a score come last.
        """
        metric = get_metric(self.metric)
        merits = [metric.merit(score) for score in self.scores]
        return merits.index(max(merits))


class Seal:
    """Records which candidate an evaluation has chosen, and opens the test split only for this candidate."""

    def __init__(self, folder: Path) -> None:
        self._path = folder / "selection.json"

    def record(self, selection: Selection) -> dict[str, object]:
        """Write the chosen candidate to disk, before the test split is opened, and return the content of the file.

        A choice that was recorded before an interruption is kept, because rounding on another device could make another
        candidate the best. If the recorded choice was made among other candidates, raise SealError.
        """
        choice = self.read_choice()
        if choice is not None:
            if (choice["metric"], choice["candidates"]) != (selection.metric, list(selection.candidates)):
                problem = f"{self._path} records a choice among different candidates ({choice['chosen']})"
                raise SealError(f"{problem}, so the test split stays closed; retire the run to choose again")
            return choice
        entry: dict[str, object] = {
            "metric": selection.metric,
            "candidates": list(selection.candidates),
            "scores": list(selection.scores),
            "chosen": selection.candidates[selection.chosen],
            "recorded_unix_s": time.time(),
        }
        write_durably(self._path, json.dumps(entry, indent=1).encode())
        return entry

    def read_choice(self) -> dict[str, object] | None:
        if not path_exists(self._path):
            return None
        entry: dict[str, object] = json.loads(read_file(self._path))
        return entry

    def open[T](self, candidate: str, test: Callable[[], T]) -> T:
        """Call `test` and return its result if `candidate` is the recorded choice; otherwise raise SealError."""
        choice = self.read_choice()
        if choice is None:
            raise SealError("the test split is closed until a choice has been recorded")
        if choice["chosen"] != candidate:
            raise SealError(f"the test split is open only for the choice {choice['chosen']}")
        return test()
