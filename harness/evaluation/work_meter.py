"""Count the work of an evaluation in all its phases, and predict from its speed how long the rest will take."""

import time
from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import Literal

# images: images that pass through a network that is not being trained
# updates: optimizer steps, or fits of a classifier
# votes: images whose nearest neighbours are searched
WorkKind = Literal["images", "updates", "votes"]
KNOWN_AFTER_S = 3.0  # the speed of a kind of work counts as known once it has been timed for so long


@dataclass(frozen=True)
class Phase:
    """A pass over the images of a split, such as `features of train`; `done` and `total` count images."""

    name: str
    done: int
    total: int


@dataclass
class _Work:
    """The work of one kind.

    Attributes:
        weight: The expected time of one unit, relative to the time for one image.
        is_guess: Whether the weight is so uncertain that the speed of this work says nothing about other work.

    """

    total: int = 0
    done: int = 0
    weight: float = 1.0
    is_guess: bool = False
    timed: int = 0
    timed_s: float = 0.0


class WorkMeter:
    """Knows how much work of each kind a run has done, how much remains, and how fast each kind advances.

    `on_change` is called whenever a phase has begun or advanced. `phase` is None while the run is training.
    """

    def __init__(
        self, on_change: Callable[[], None] = lambda: None, clock: Callable[[], float] = time.monotonic
    ) -> None:
        self.phase: Phase | None = None
        self._on_change = on_change
        self._clock = clock
        self._work: dict[WorkKind, _Work] = {"images": _Work(), "updates": _Work(), "votes": _Work()}
        self._kind: WorkKind = "updates"
        self._counted_at: float | None = None

    def expect(self, kind: WorkKind, total: int, done: int = 0, weight: float = 1.0, is_guess: bool = False) -> None:
        """Announce all work of a kind in the run; `done` is the part that an earlier run or attempt has done."""
        self._work[kind] = _Work(total, done, weight, is_guess)

    def begin_phase(self, name: str, total: int, kind: WorkKind = "images", done: int = 0) -> None:
        """Begin a pass over `total` images, `done` of which an interrupted attempt has finished."""
        work = self._work[kind]
        work.done += done
        work.total = max(work.total, work.done + total - done)
        self.phase = Phase(name, done, total)
        self._kind = kind
        self._counted_at = None
        self._on_change()

    def count_images(self, images: int) -> None:
        """Count finished images of the current phase; the count never exceeds the total of the phase."""
        assert self.phase is not None, "images are counted in a phase"
        images = min(images, self.phase.total - self.phase.done)
        self.phase = replace(self.phase, done=self.phase.done + images)
        self._advance(images)
        self._on_change()

    def count_updates(self, done: int, total: int) -> None:
        """Record that `done` of `total` steps are finished, which ends a phase."""
        if self.phase is not None:
            self.phase = None
            self._kind = "updates"
            self._counted_at = None
        self._work["updates"].total = total
        self._advance(done - self._work["updates"].done)

    @property
    def updates(self) -> int:
        """Return the number of steps, or of fits, in the whole run."""
        return self._work["updates"].total

    @property
    def counts_images(self) -> bool:
        """Whether the run has work other than optimizer steps."""
        return bool(self._work["images"].total or self._work["votes"].total)

    @property
    def share(self) -> float:
        """The finished part of all work, from 0 to 1."""
        total = sum(work.total * work.weight for work in self._work.values())
        return sum(work.done * work.weight for work in self._work.values()) / total if total else 0.0

    @property
    def phase_images_per_s(self) -> float | None:
        """The speed of the kind of work that the current phase does; None until it is known."""
        work = self._work[self._kind]
        return work.timed / work.timed_s if self.phase and work.timed_s >= KNOWN_AFTER_S else None

    @property
    def left_s(self) -> float | None:
        """The seconds that all remaining work will take; None until some speed is known.

        The speed of work that has not begun follows from its weight, and from the speed of the work so far.
        """
        if sum(work.timed_s for work in self._work.values()) < KNOWN_AFTER_S:
            return None
        telling = [work for work in self._work.values() if not work.is_guess]
        timed_s = sum(work.timed_s for work in telling)
        timed_weight = sum(work.timed * work.weight for work in telling)
        left_s = 0.0
        for work in self._work.values():
            if work.done >= work.total:
                continue
            if work.timed > 0 and work.timed_s >= KNOWN_AFTER_S:
                left_s += (work.total - work.done) * work.timed_s / work.timed
            elif timed_weight:
                left_s += (work.total - work.done) * work.weight * timed_s / timed_weight
            else:
                return None
        return left_s

    def _advance(self, units: int) -> None:
        work = self._work[self._kind]
        now = self._clock()
        work.done += units
        if self._counted_at is not None:  # the first step is not timed, because it starts loaders and compiles
            work.timed += units
            work.timed_s += now - self._counted_at
        self._counted_at = now
