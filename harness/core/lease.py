"""Find out whether the process that works in a folder is still alive, from a lease file that this process renews.

Because the clocks of machines differ, other processes watch whether the lease is renewed, instead of comparing its time
with their own clock. A frozen process can be mistaken for a dead one; tracking/attempts.py makes sure that such a
mistake costs time, but never a result.
"""

import errno
import functools
import json
import os
import shutil
import socket
import subprocess
import sys
import tempfile
import threading
import time
import uuid
from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import asdict, dataclass
from pathlib import Path

from harness.core.files import (
    list_folder,
    pid_namespace_id,
    process_exists,
    rename_once,
    retry_read,
    temporary_path,
    write_atomically,
)

LEASE_FILE = "lease.json"
HEARTBEAT_SECONDS = 5.0
# a lease expires if it is not renewed for this time; several renewals may fail before, because storage can be slow
LEASE_TIMEOUT_SECONDS = 30.0
# the largest expected difference in seconds between the clocks of two machines
MAX_CLOCK_SKEW_SECONDS = 300.0
LOCK_POLL_SECONDS = 0.2
SQUEUE_TIMEOUT_SECONDS = 10.0
# a requeued job is pending
ENDED_JOB_STATES = ("CANCELLED", "COMPLETED", "FAILED", "NODE_FAIL", "OUT_OF_MEMORY", "PENDING", "PREEMPTED", "TIMEOUT")
IN_USE_FOLDER = "in-use"  # in .venv; tools/setup.sh installs nothing while a lease in it is being renewed


@dataclass(frozen=True)
class LeaseOwner:
    """The process that works in a folder.

    Attributes:
        host: the name of the machine on which the process runs, for messages.
        began: the start time of the process, by which it differs from a later process with the same id.
        space: identifies the machine or container in which the process id is valid; see `pid_namespace_id`.
        job: the id of the SLURM job to which the process belongs, if any.

    """

    host: str
    pid: int
    began: str
    space: str
    job: str = ""

    @classmethod
    def this_process(cls) -> LeaseOwner:
        # a shell on a login node may have the id of a job, but outlives it
        job = os.environ.get("SLURM_JOB_ID", "") if "SLURMD_NODENAME" in os.environ else ""
        return cls(socket.gethostname(), os.getpid(), _process_start_time(os.getpid()), pid_namespace_id(), job)

    @property
    def is_dead(self) -> bool:
        """Return whether the process is certainly dead, because it ran on this machine and has ended."""
        if self.space != pid_namespace_id():
            return False
        start_time = _process_start_time(self.pid)
        if start_time and self.began:
            return start_time != self.began
        return not process_exists(self.pid)

    def send_signal(self, number: int) -> None:
        """Send a signal to the process; do nothing if it has ended or runs on another machine."""
        if self.space == pid_namespace_id() and not self.is_dead:
            with suppress(ProcessLookupError):
                os.kill(self.pid, number)


def _process_start_time(pid: int) -> str:
    """Return the start time of a process in the kernel's time units; empty if the kernel does not show the process."""
    try:
        # the name of the program, in parentheses, may contain spaces; the start time is the 20th field after it
        fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
        return "ended" if fields[0] == "Z" else fields[19]  # in a container, nobody may ever collect a zombie
    except OSError, IndexError:
        return ""


def write_lease(folder: Path) -> None:
    """Write a lease file, which says that this process works in the folder."""
    write_atomically(folder / LEASE_FILE, json.dumps(asdict(LeaseOwner.this_process())).encode())


class Heartbeat:
    """Renews the lease in a folder from a thread, until `stop` is called, which deletes the lease."""

    def __init__(self, folder: Path) -> None:
        self._path = folder / LEASE_FILE
        self._stopped = threading.Event()
        self._thread = threading.Thread(target=self._beat, name="heartbeat", daemon=True)
        self._thread.start()

    def stop(self) -> None:
        self._stopped.set()
        self._thread.join()
        self._path.unlink(missing_ok=True)

    def _beat(self) -> None:
        while not self._stopped.wait(HEARTBEAT_SECONDS):
            with suppress(OSError):  # shared storage fails now and then; the lease expires only after several failures
                os.utime(self._path)


def read_lease(folder: Path) -> LeaseOwner | None:
    """Return the process that wrote the lease in a folder; None if there is no lease, or if it is unreadable."""
    try:
        return LeaseOwner(**json.loads((folder / LEASE_FILE).read_text(encoding="utf-8")))
    except OSError, ValueError, TypeError:
        return None


# for each folder, the last renewal of its lease, and the time at which this process first saw this renewal
_renewals: dict[Path, tuple[int, float]] = {}


def is_abandoned(folder: Path) -> bool:
    """Return whether no process seems to work in a folder: it has no lease, or the lease's process counts as dead.

    A process of this machine counts as dead when it has ended. A process of any machine counts as dead if repeated
    calls of this function see no renewal of its lease for LEASE_TIMEOUT_SECONDS.
    """
    beat = last_heartbeat_ns(folder)
    if beat is None:
        return True
    now = time.monotonic()
    known_beat, first_seen = _renewals.get(folder, (None, now))
    if beat != known_beat:
        first_seen = now
        _renewals[folder] = beat, now
    return _owner_is_dead(folder) or now - first_seen >= LEASE_TIMEOUT_SECONDS


def find_abandoned(folders: Iterable[Path]) -> set[Path]:
    """Return the folders in which no process works, after waiting until the leases of all other folders are renewed."""
    unknown = set(folders)
    first_beats = {folder: last_heartbeat_ns(folder) for folder in unknown}
    abandoned: set[Path] = set()
    while unknown:
        abandoned |= {folder for folder in unknown if is_abandoned(folder)}
        renewed = {folder for folder in unknown if last_heartbeat_ns(folder) != first_beats[folder]}
        unknown -= abandoned | renewed
        if unknown:
            time.sleep(HEARTBEAT_SECONDS / 10)
    return abandoned


def seems_abandoned(folder: Path) -> bool:
    """Guess whether a folder is abandoned, without waiting; the guess may be wrong, so use it only for display.

    Because the clocks of this machine and of the storage may differ, a lease counts as expired only after some extra
    minutes. SLURM knows sooner: `scancel` signals all processes of a job at once, so they cannot delete their leases.
    """
    beat = last_heartbeat_ns(folder)
    if beat is None or time.time() - beat / 1e9 > LEASE_TIMEOUT_SECONDS + MAX_CLOCK_SKEW_SECONDS:
        return True
    owner = read_lease(folder)
    if owner and owner.job.isdecimal() and owner.space != pid_namespace_id():
        is_own_job = owner.job == os.environ.get("SLURM_JOB_ID")
        return not is_own_job and _has_job_ended(owner.job, time.monotonic() // HEARTBEAT_SECONDS)
    return owner is not None and owner.is_dead


@functools.lru_cache
def _has_job_ended(job: str, _period: float) -> bool:
    """Return whether SLURM knows a job, and runs no process of it. An answer is reused within the same period."""
    command = ["squeue", "--noheader", "--states=all", f"--jobs={job}", "--format=%A %T"]
    try:
        answer = subprocess.run(command, capture_output=True, text=True, check=True, timeout=SQUEUE_TIMEOUT_SECONDS)
    except OSError, subprocess.SubprocessError:
        return False
    # the id of one job of an array also lists the other jobs
    return any(f"{job} {state}" in answer.stdout.splitlines() for state in ENDED_JOB_STATES)


def _owner_is_dead(folder: Path) -> bool:
    owner = read_lease(folder)
    return owner is not None and owner.is_dead


def last_heartbeat_ns(folder: Path) -> int | None:
    """Return when a lease was last renewed, in ns on the clock of the storage; None if there is no lease.

    The file is opened because an NFS client then asks the server for the time; otherwise, the client may return a time
    that it has stored up to a minute ago.
    """
    try:
        with retry_read(lambda: (folder / LEASE_FILE).open("rb"), folder) as file:
            return os.fstat(file.fileno()).st_mtime_ns
    except FileNotFoundError, NotADirectoryError:
        return None
    except PermissionError:  # this user cannot read the lease, so it counts as renewed just now
        return time.time_ns()


@contextmanager
def hold_lease(lock: Path, while_busy: Callable[[], object] = lambda: None) -> Iterator[Path]:
    """Let one thread of all hosts at a time into this context, without file locks, which some storage lacks.

    The folder `lock` contains one folder with the holder's lease, which is yielded, and is gone if the holder was taken
    for dead. A process renames a prepared folder to `lock`, which the server refuses unless `lock` is missing or empty.
    No holder's name is used twice, so removing a dead holder never removes its successor.

    `while_busy` is called repeatedly while the holder is known to be alive, and may raise an error to stop waiting.
    """
    name = uuid.uuid4().hex
    prepared = temporary_path(lock.with_name(name))
    try:
        write_lease(prepared / name)
        first_beats: dict[Path, int | None] = {}
        while not rename_once(prepared, lock):
            if _has_living_holder(lock, first_beats):
                while_busy()
            time.sleep(LOCK_POLL_SECONDS)
            write_lease(prepared / name)  # it may have been cleaned up during a long wait
        heartbeat = Heartbeat(lock / name)
        try:
            yield lock / name
        finally:
            heartbeat.stop()
    finally:
        for folder in (prepared, lock / name):
            shutil.rmtree(folder, ignore_errors=True)
        with suppress(OSError):  # it has another holder
            lock.rmdir()


def _has_living_holder(lock: Path, first_beats: dict[Path, int | None]) -> bool:
    """Return whether a lock's holder runs on this machine or was seen to renew its lease; remove a dead holder."""
    for holder in list_folder(lock):
        owner = read_lease(holder)
        beat = last_heartbeat_ns(holder)
        if owner is not None and owner.space == pid_namespace_id() and not owner.is_dead:
            return True  # even if it is suspended
        if is_abandoned(holder):
            try:
                shutil.rmtree(holder)
            except OSError as error:  # others are removing it too, or still have its lease open
                if error.errno not in (errno.ENOENT, errno.ESTALE, errno.ENOTEMPTY, errno.EBUSY):
                    raise
        elif first_beats.setdefault(holder, beat) != beat:
            return True
    return False


@contextmanager
def hold_packages() -> Iterator[None]:
    """Tell `make setup` by a lease that a command uses the installed packages, so that it does not replace them."""
    with ExitStack() as stack:
        if Path(sys.prefix, "ready").exists():  # `make setup` has made this environment
            with suppress(OSError):  # the environment may be another user's
                Path(sys.prefix, IN_USE_FOLDER).mkdir(exist_ok=True)
                folder = Path(tempfile.mkdtemp(dir=Path(sys.prefix, IN_USE_FOLDER)))
                folder.chmod(0o755)  # another user of this environment may run `make`
                stack.callback(shutil.rmtree, folder, ignore_errors=True)
                write_lease(folder)
                stack.callback(_stop_heartbeat, Heartbeat(folder))
        yield


def _stop_heartbeat(heartbeat: Heartbeat) -> None:
    with suppress(OSError):  # a lease that cannot be deleted expires, and is no reason for the command to fail
        heartbeat.stop()
