"""Divide the runs of a plan among *peers*: SLURM jobs that run the same plan, such as the jobs of an array.

A job claims a run as soon as it takes it. The run's own lease comes a minute later, when the workers have started, and
does not say whether its holder will also run the evaluations and write the table. Claims only save time: even without
them, tracking/attempts.py gives each run to one process.
"""

import hashlib
import json
import shutil
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

from harness.core.files import rename_once
from harness.core.lease import Heartbeat, find_abandoned, is_abandoned, write_lease
from harness.planning.plan import Plan


class LeftToPeersError(Exception):
    """Raised if a job ends before its plan is finished, because its peers will finish it."""


class Claims:
    """The claims of one job. A claim is a folder with a lease, beside the folder of the job's driver."""

    def __init__(self, plan: Plan, driver_folder: Path) -> None:
        names = sorted([*(table_spec.name for table_spec in plan.table_specs), *(run.key for run in plan.runs)])
        self._plan_digest = hashlib.sha256(json.dumps(names).encode()).hexdigest()[:16]
        self._driver_folder = driver_folder
        self._heartbeats: dict[str, Heartbeat] = {}

    def add(self, key: str) -> bool:
        """Claim a run; return False if a peer has claimed it."""
        folder = self._folder(key)
        prepared = self._driver_folder / "claim"
        with suppress(OSError):  # the run can do without a claim
            write_lease(prepared)
            if not rename_once(prepared, folder):
                if is_abandoned(folder):  # the next call succeeds
                    shutil.rmtree(folder)
                return False
            self._heartbeats[key] = Heartbeat(folder)
        return True

    def remove(self, key: str) -> None:
        if heartbeat := self._heartbeats.pop(key, None):
            with suppress(OSError):  # the claim expires anyway
                heartbeat.stop()
                self._folder(key).rmdir()

    def close(self) -> None:
        for key in list(self._heartbeats):
            self.remove(key)

    def are_held(self, keys: Iterable[str]) -> bool:
        """Return whether all these runs are claimed by live jobs; wait until each has renewed its lease."""
        folders = [self._folder(key) for key in keys]
        try:
            return not (any(map(is_abandoned, folders)) or find_abandoned(folders))
        except OSError:  # shared storage can fail temporarily
            return False

    def _folder(self, key: str) -> Path:
        return self._driver_folder.with_name(f"claim-{self._plan_digest}-{key}")
