"""Keep what NCCL, CUDA and a crashing process write to file descriptors 1 and 2, which Python never sees.

Each rank writes to a separate file in the run's folder, because NFS loses lines that several nodes append at once. The
driver moves these files into the run's log when the trial has ended, because a crashed process cannot do so.
"""

import faulthandler
import os
import re
import signal
from collections import deque
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path

from harness.core.errors import PROCESS_DIED
from harness.core.text import mask_secrets

STDOUT, STDERR = 1, 2
STACK_SIGNAL = signal.SIGUSR2  # makes a worker print the Python stacks of its threads, even if it hangs in native code
# what torch 2.10 and 2.16 print on each rank that has waited too long
NCCL_TIMEOUT = re.compile("Watchdog caught collective operation timeout|Operation timed out after")
CRASH = "Fatal Python error: "  # faulthandler prints this, and then the signal, such as `Segmentation fault`
SEARCHED_LINES = 5000  # the stacks of all threads follow the cause of a crash
SHOWN_LINES = 8
SHOWN_COLUMNS = 300
# In faulthandler's traceback: other threads' stacks, all but three frames of the crashed thread, and its C stack.
OTHER_THREADS = re.compile(r"^Thread 0x.*\n(  .*\n)*", re.MULTILINE)
OUTER_FRAMES = re.compile(r"^Current thread 0x.*\n((?:  .*\n){0,3})(  .*\n)*", re.MULTILINE)
C_STACK = re.compile(r"^Current thread's C stack.*\n(  .*\n)*", re.MULTILINE)
# Ray Train's traceback of an exception, whose message the failure already has
TRAIN_TRACEBACK = re.compile(
    r"^Error in training function:\n(Traceback.*\n( .*\n)*.*\n(\n.*exception.*\n\n)?)+", re.MULTILINE
)
UPLOADED_CODE = re.compile(r'(?<=File ")[^"]*/_ray_pkg_\w+/')  # the folder of a node's copy of the harness
# stack frames of C++ and of a failed collective, Ray's remarks on a crash, and the lines of a healthy run
IRRELEVANT = re.compile(r"^\s*(@ |(frame )?#\d|\*\*\* SIG|Extension modules|\[Gloo\]|:\w+:|$)|logging\.cc|NCCL INFO")


def redirect_output(folder: Path, trial_id: str, rank: int) -> None:
    """From now on, write this process's output to a file in a run's folder, with a traceback if the process crashes."""
    faulthandler.enable(STDERR, all_threads=True)
    faulthandler.register(STACK_SIGNAL, STDERR, all_threads=True)
    # No run fails because of its log. If the folder is not mounted, the check of the node says so.
    with suppress(OSError), (folder / f"output-{trial_id}-rank-{rank}.log").open("ab") as file:
        os.dup2(file.fileno(), STDOUT)
        os.dup2(file.fileno(), STDERR)


@contextmanager
def restore_output() -> Iterator[None]:
    """Undo `redirect_output` at the end of the block, so that a reused process does not write to an earlier run."""
    copies = {descriptor: os.dup(descriptor) for descriptor in (STDOUT, STDERR)}
    try:
        yield
    finally:
        for descriptor, copy in copies.items():
            os.dup2(copy, descriptor)
            os.close(copy)


def move_output_to_log(log_file: Path, trial_id: str) -> dict[int, str]:
    """Append the output of a trial's ranks to the run's log, and return the end of each output by rank."""
    endings = {}
    with suppress(OSError):  # the files then stay in the run's folder
        files = log_file.parent.glob(f"output-{trial_id}-rank-*.log")
        for rank, file in sorted((int(file.stem.rpartition("-")[2]), file) for file in files):
            ending = deque[str](maxlen=SEARCHED_LINES)
            with file.open(encoding="utf-8", errors="replace") as output, log_file.open("a", encoding="utf-8") as log:
                for line in output:
                    ending.append(line.removesuffix("\n") + "\n")
                    log.write(f"[rank {rank}] {ending[-1]}")
            endings[rank] = "".join(ending)
            file.unlink()
    return endings


def name_crash(error: str, outputs: Mapping[int, str]) -> str:
    """Replace the list of possible causes in the error of a dead process, if the output shows that it crashed."""
    for output in outputs.values():
        if crash := re.search(f"{CRASH}([A-Za-z -]+)", output):
            return error.replace(PROCESS_DIED, f"its process crashed ({crash[1]})")
    return error


def list_relevant_lines(outputs: Mapping[int, str]) -> list[str]:
    """Return the last lines that may explain a failure, from a rank that has timed out or crashed if there is one."""
    waiting = {rank for rank, output in outputs.items() if NCCL_TIMEOUT.search(output)}
    for rank in sorted(outputs, key=lambda rank: (rank not in waiting, CRASH not in outputs[rank], rank)):
        text = TRAIN_TRACEBACK.sub("", outputs[rank])
        text = OTHER_THREADS.sub("", text)
        text = C_STACK.sub("", text)
        text = OUTER_FRAMES.sub(r"\1" if CRASH in text else "", text)  # any thread may have received STACK_SIGNAL
        text = UPLOADED_CODE.sub("", text)
        lines = [line for line in text.splitlines() if not IRRELEVANT.search(line)]
        lines = [line for line in lines if NCCL_TIMEOUT.search(line)][:1] or lines[-SHOWN_LINES:]
        if lines:
            return [f"[rank {rank}] {mask_secrets(line)[:SHOWN_COLUMNS]}" for line in lines]
    return []
