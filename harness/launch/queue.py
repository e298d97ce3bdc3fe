"""Queue the missing runs of a plan in order, and track which can start. This module does not use Ray."""

import time
from collections import defaultdict
from collections.abc import Iterator
from contextlib import suppress

from harness.core.errors import describe_error
from harness.core.files import is_storage_failure
from harness.core.job_progress import record_job_progress
from harness.launch.slurm.job_array import Claims
from harness.planning.plan import ENDED_STATUSES, Plan, PlannedRun, read_status
from harness.specs.base import find_encoder_key
from harness.tracking.attempts import attempt_seems_over, end_dead_attempt, end_idle_run
from harness.tracking.records import FINISHED_STATES, RecordError, RunsFolder

POLL_INTERVAL_S = 2.0  # for polling a run that another process is working on
RUNS_PER_POLL = 20  # with more runs than this, poll less often to limit the load on shared storage
# An idle job waits for a run of another job if it can then share more work than this fraction of the run's own.
NOTABLE_SHARED_WORK = 0.1


class RunQueue:
    """The runs that a command has to launch. Another command may work on the same runs at the same time.

    A run is taken, and then either ends or is put back. It is ready once all its dependencies have ended.

    Attributes:
        left: the runs that have not ended, by key, in the order of the plan.
        ended: the final status of each ended run, by key; `skipped` if a dependency has failed.
        errors: why each failed run has failed, by key.
        begun: the keys of all runs that were ever taken.
        failed_elsewhere: the keys of the runs that had failed before this command first took them.
        has_progressed: whether a taken run has finished, or was seen to save a new checkpoint.

    """

    def __init__(
        self,
        plan: Plan,
        store: RunsFolder,
        begun: set[str] | None = None,
        claims: Claims | None = None,
        *,
        is_smoke_test: bool = False,
    ) -> None:
        self.plan = plan
        self.store = store
        self.left = {run.key: run for run in plan.missing}
        self.ended: dict[str, str] = {}
        self.errors: dict[str, str] = {}
        self.begun = set() if begun is None else begun
        self.failed_elsewhere: set[str] = set()
        self.has_progressed = False
        self._has_saved_work = False
        self._claims = claims
        self._is_smoke_test = is_smoke_test
        self._taken: dict[str, int] = {}  # the step of each run's checkpoint when it was taken
        self._busy_until: dict[str, float] = {}  # the next polling time of each run that another process holds
        for run in plan.runs:
            if run.key not in self.left:
                self._end_dependents(run, run.status)

    def list_running(self) -> list[str]:
        """Return the keys of the runs that this or another command is working on. Thread-safe."""
        return [*self._taken.copy(), *self._busy_until.copy()]

    def list_ready(self) -> Iterator[PlannedRun]:
        """Yield the runs that can start now, in the order of the plan."""
        for run in list(self.left.values()):
            if run.key in self._taken or run.key not in self.left:
                continue
            if any(key in self.left for key in run.spec.needs):
                continue
            if time.monotonic() < self._busy_until.get(run.key, 0.0):
                continue
            if run.key not in self._busy_until or self._is_free(run):
                yield run

    def is_left_to_peers(self) -> bool:
        """Return whether live jobs with the same plan hold all ready runs, and need no help with the later ones."""
        if self._claims is None or self._taken or not self.left:
            return False
        unblocked = [run.key for run in self.left.values() if self.left.keys().isdisjoint(run.spec.needs)]
        if not all(key in self._busy_until for key in unblocked) or self._expects_shared_work():
            return False
        return self._claims.are_held(unblocked)

    def _expects_shared_work(self) -> bool:
        """Return whether several jobs will have work when a remaining run ends.

        This is so after the trials of a search, and after a run with several long evaluations. A job does not keep its
        GPUs idle for a single linear probe, which the job that has trained the encoder starts at once.
        """
        searches = [table_spec for table_spec in self.plan.table_specs if table_spec.search]
        if any(key in self.left for search in searches for key in search.runs()):
            return True
        # by the key of a run, the hours of each group of runs that waits for it and is trained together
        waiting = defaultdict[str, dict[object, float]](dict)
        for run in self.left.values():
            for key in self.left.keys() & run.spec.needs:
                waiting[key][run.spec.shared_features or run.key] = run.hours_left
        for key, groups in waiting.items():
            shared_hours = sum(groups.values()) - max(groups.values())
            if shared_hours > NOTABLE_SHARED_WORK * self.left[key].hours_left:
                return True
        return False

    def take(self, run: PlannedRun) -> list[PlannedRun]:
        """Take a ready run and the runs that are trained together with it; empty if the run is unavailable."""
        if not (self._is_free(run) and self._claim(run)):
            return []
        group = [run]
        if features := run.spec.shared_features:
            others = [other for other in self.left.values() if other is not run and other.key not in self._taken]
            similar = [other for other in others if other.spec.shared_features == features]
            group += [other for other in similar if self._is_free(other) and self._claim(other)]
        for member in group:
            self._busy_until.pop(member.key, None)
            self._taken[member.key] = self.find_checkpoint(member.key)
            self.begun.add(member.key)
        return group

    def put_back(self, run: PlannedRun) -> None:
        """Return a run to its place. Its record is read before it is taken again, so it may also have finished."""
        if run.key in self._taken:
            self.look_for_progress()
            del self._taken[run.key]
        if self._claims:
            self._claims.remove(run.key)

    def end(self, run: PlannedRun, status: str) -> None:
        """Remove a run from the queue, along with any dependent runs that this outcome rules out."""
        if run.key in self._taken and status in FINISHED_STATES:
            self._note_saved_work()
        self.ended[run.key] = status
        del self.left[run.key]
        self.put_back(run)
        self._busy_until.pop(run.key, None)
        self._end_dependents(run, status)

    def fail(self, run: PlannedRun, error: str) -> None:
        """Mark a run as failed, also in its record, because a crashed worker cannot do so."""
        with suppress(OSError, RecordError):  # the command still reports the failure
            end_idle_run(self.store, run.key, "failed", error)
        self.leave_out(run, error)

    def leave_out(self, run: PlannedRun, error: str) -> None:
        """Count a run as failed in this command, but leave its record as it is, because another job may succeed."""
        self.errors[run.key] = error
        self.end(run, "failed")

    def look_for_progress(self) -> None:
        """Set `has_progressed` if a taken run has saved a new checkpoint. Thread-safe.

        A single step does not justify another allocation, because even an attempt that is bound to crash saves one.
        """
        for key, first_step in self._taken.copy().items():
            if self._has_saved_work or (step := self.find_checkpoint(key)) in (0, first_step):
                continue
            self.has_progressed = True
            if step != first_step + 1:
                self._note_saved_work()

    def shows_life(self, besides: PlannedRun) -> bool:
        """Return whether a run has progressed, or any other taken run than this one has got through its start-up."""
        self.look_for_progress()
        others = self._taken.keys() - {besides.key}
        try:
            return self.has_progressed or not all(attempt_seems_over(self.store.attempt_folder(key)) for key in others)
        except OSError:  # shared storage can fail temporarily
            return True

    def _note_saved_work(self) -> None:
        self.has_progressed = self._has_saved_work = True
        if not self._is_smoke_test:  # a requeued smoke test starts from scratch
            record_job_progress()

    def find_checkpoint(self, key: str) -> int:
        """Return the step of a run's last checkpoint, or 0 if it has none."""
        steps = []
        with suppress(OSError):  # shared storage can fail temporarily
            folder = self.store.attempt_folder(key)
            steps = [path.stem.removeprefix("checkpoint-") for path in folder.glob("checkpoints/checkpoint-*.pt")]
        return max((int(step) for step in steps if step.isdecimal()), default=0)

    def log_failure(self, run: PlannedRun, error: str) -> None:
        """Append an attempt's error to the run's log, because a crashed worker cannot do so."""
        with suppress(OSError), self.store.log_file(run.key).open("a", encoding="utf-8", errors="replace") as log:
            log.write(f"--- attempt failed: {error}\n")

    def _claim(self, run: PlannedRun) -> bool:
        if self._claims is None or self._claims.add(run.key):
            return True
        self._poll_later(run)
        return False

    def _poll_later(self, run: PlannedRun) -> None:
        pause_s = POLL_INTERVAL_S * max(1, len(self._busy_until) / RUNS_PER_POLL)
        self._busy_until[run.key] = time.monotonic() + pause_s

    def _is_free(self, run: PlannedRun) -> bool:
        """Read a run's status, and return whether the run is unfinished and no process is working on it."""
        self._busy_until.pop(run.key, None)
        try:
            status = read_status(self.store, run.key, run.spec, end_dead_attempt, run.rival_groups)
        except OSError as error:
            if not is_storage_failure(error):  # such as a full disk
                self.fail(run, describe_error(error))
                return False
            status = "running"  # poll again later, because shared storage can fail temporarily
        if status == "failed" and run.key not in self.begun:
            self.failed_elsewhere.add(run.key)
        if status == "running":
            self._poll_later(run)
        elif status == "unreadable":
            self.fail(run, "the run's record cannot be read")
        elif status in ENDED_STATUSES:
            self.end(run, status)
        else:
            return True
        return False

    def _end_dependents(self, run: PlannedRun, status: str) -> None:
        if status == "done":
            return
        for other in list(self.left.values()):
            if other.key not in self.left or run.key not in other.spec.needs:
                continue
            if status not in ENDED_STATUSES:
                self.end(other, "skipped")
            elif find_encoder_key(other.spec) == run.key:  # a selection run, in contrast, ignores a diverged candidate
                self.end(other, status)
