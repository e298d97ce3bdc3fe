"""Let an evaluation use the test split only after it has recorded the best candidate, and only for this candidate."""

from __future__ import annotations

import json
import math
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Protocol, TypeVar

from harness.core.atomic_write import write_durably
from harness.specs.choice import CandidateSpec, Choice
from harness.specs.datasets import DATASETS
from harness.specs.evaluation_data import EvaluationData
from harness.training.distributed import Ranks
from harness.training.loop import Task

T = TypeVar("T")


class SealError(RuntimeError):
    """Raised if the test split is requested before the best candidate is recorded, or for another candidate."""


@dataclass(frozen=True)
class Scores:
    """The results of an evaluation by metric name, and the record of which candidate was chosen and tested."""

    results: dict[str, float]
    selection: dict[str, object]


class ScoredTask(Task, Protocol):
    """A task that trains an evaluation's network and scores it after the last update."""

    def score(self, seal: Seal) -> Scores:
        """Choose the best network by its score on the held-out split, and test it on the test split."""
        ...


@dataclass(frozen=True)
class Selection:
    """The scores of all candidates on the held-out split, by which the best candidate is chosen.

    A diverged candidate has no score.
    """

    metric: str
    candidates: tuple[str, ...]
    scores: tuple[float | None, ...]

    @property
    def chosen(self) -> int:
        """The position of the best candidate.

        Of equally good candidates, the first is chosen, and candidates without a score come last.
        """
        return max(range(len(self.scores)), key=lambda i: (-math.inf if (s := self.scores[i]) is None else s, -i))


class Seal:
    """Records which candidate an evaluation has chosen, and opens the test split only for this candidate."""

    def __init__(self, folder: Path) -> None:
        self._path = folder / "selection.json"

    def record(self, selection: Selection) -> dict[str, object]:
        """Write the chosen candidate to disk, before the test split is opened, and return the content of the file.

        A choice that was recorded before an interruption is kept, because rounding on another device could make another
        candidate the best. If the recorded choice was made among other candidates, raise SealError.
        """
        known = self.recorded()
        if known is not None:
            if (known["metric"], known["candidates"]) != (selection.metric, list(selection.candidates)):
                problem = f"{self._path} records a choice among other candidates ({known['chosen']})"
                raise SealError(f"{problem}, so the test split stays closed; retire the run to choose again")
            return known
        entry: dict[str, object] = {
            "metric": selection.metric,
            "candidates": list(selection.candidates),
            "scores": list(selection.scores),
            "chosen": selection.candidates[selection.chosen],
            "recorded_unix_s": time.time(),
        }
        write_durably(self._path, lambda file: file.write(json.dumps(entry, indent=1).encode()))
        return entry

    def recorded(self) -> dict[str, object] | None:
        if not self._path.is_file():
            return None
        entry: dict[str, object] = json.loads(self._path.read_text(encoding="utf-8"))
        return entry

    def open(self, candidate: str, test: Callable[[], T]) -> T:
        """Call `test` and return its result if `candidate` is the recorded choice; otherwise raise SealError."""
        known = self.recorded()
        if known is None:
            raise SealError("the test split is closed until a choice has been recorded")
        if known["chosen"] != candidate:
            raise SealError(f"the test split is open only for the choice {known['chosen']}")
        return test()


@dataclass(frozen=True)
class Candidate:
    """A trained network that may be chosen: its name, its run key, and its held-out score (None if it diverged)."""

    name: str
    key: str
    score: float | None


def held_out(spec: CandidateSpec) -> str:
    """Return the metric by which candidates are compared: the dataset's main metric on the held-out split."""
    return f"{spec.kind}.{spec.data.select}.{DATASETS[spec.data.dataset].metric}"


def names(tried: Sequence[CandidateSpec]) -> list[str]:
    """Return a name for each candidate that states its hyperparameters; weight decay is included only if it varies."""
    decays = len({one.weight_decay for one in tried}) > 1
    return [
        f"learning_rate={one.learning_rate}, " + (f"weight_decay={one.weight_decay}, " if decays else "") + one.length
        for one in tried
    ]


def select(spec: Choice, candidates: Sequence[Candidate]) -> Selection:
    """Return which of the candidates is the best, without recording it."""
    return Selection(
        metric=f"{spec.evaluation}.{spec.data.select}.{DATASETS[spec.data.dataset].metric}",
        candidates=tuple(f"{candidate.name}, run {candidate.key}" for candidate in candidates),
        scores=tuple(candidate.score for candidate in candidates),
    )


def choose(
    spec: Choice,
    candidates: Sequence[Candidate],
    ready: Callable[[str], Callable[[], dict[str, float]]],
    seal: Seal,
    ranks: Ranks,
) -> Scores:
    """Record the best candidate, then open the test split for it.

    Args:
        spec: The evaluation and the dataset for which a network is chosen.
        candidates: The trained networks, at least one of which has a score.
        ready: A function that loads the network with the given run key, and returns a function that tests it.
        seal: The object that records the best candidate and guards the test split.
        ranks: The processes that work on the evaluation; the first of them records the choice.

    """
    selection = select(spec, candidates)
    record = ranks.first_alone(lambda: seal.record(selection))
    chosen = str(record["chosen"])
    found = seal.open(chosen, ready(candidates[selection.candidates.index(chosen)].key))
    return Scores({f"{spec.evaluation}.{name}": value for name, value in found.items()}, record)


def choose_by_top1(
    evaluation: str,
    data: EvaluationData,
    tried: Mapping[str, T],
    score: Callable[[str, list[T]], list[dict[str, float]]],
    seal: Seal,
    ranks: Ranks,
) -> Scores:
    """Choose the classifier with the best top-1 accuracy on the held-out split, record the choice, and test it.

    Args:
        evaluation: The name of the evaluation, with which the names of its metrics begin.
        data: The names of the splits.
        tried: The classifiers by the names under which they are recorded.
        score: A function of a split and some classifiers; it returns the metrics of each.
        seal: The object that records the choice and guards the test split.
        ranks: The processes that work on the evaluation; the first of them records the choice.

    """
    scores = tuple(found["top1"] for found in score(data.select, list(tried.values())))
    selection = Selection(f"{evaluation}.{data.select}.top1", tuple(tried), scores)
    record = ranks.first_alone(lambda: seal.record(selection))
    chosen = str(record["chosen"])
    (found,) = seal.open(chosen, lambda: score(data.test, [tried[chosen]]))
    return Scores({f"{evaluation}.{name}": found[name] for name in ("top1", "top5")}, record)


def take(evaluation: str, metric: str, test: Callable[[], dict[str, float]], seal: Seal, ranks: Ranks) -> Scores:
    """Test the network of an evaluation that has only one candidate, after recording this candidate as the choice."""
    selection = Selection(f"{evaluation}.{metric}", ("as printed",), (None,))
    record = ranks.first_alone(lambda: seal.record(selection))
    found = seal.open("as printed", test)
    return Scores({f"{evaluation}.{name}": value for name, value in found.items()}, record)
