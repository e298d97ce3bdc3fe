"""Work in threads: apply a function to items and yield the results in their order, or start a single call."""

import os
import threading
from collections import deque
from collections.abc import Callable, Generator, Iterable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

# number of results that are computed in advance for each thread, so that other threads continue while one processes a
# large image
PREFETCH_PER_THREAD = 8
CGROUP_FOLDER = Path("/sys/fs/cgroup")  # a container sees its own limits here
# the files with the CPU time that a container may use per period, and the period, in cgroups v2 and v1
CPU_QUOTA_FILES = (("cpu.max",), ("cpu/cpu.cfs_quota_us", "cpu/cpu.cfs_period_us"))


def usable_cores() -> int:
    """Return the number of CPU cores that this process may use, also within a container's CPU quota."""
    if not hasattr(os, "sched_getaffinity"):  # macOS
        return os.cpu_count() or 1
    cores = len(os.sched_getaffinity(0))
    for files in CPU_QUOTA_FILES:
        with suppress(OSError, ValueError):  # the other version of cgroups, or the quota `max`
            quota, period = map(int, " ".join((CGROUP_FOLDER / file).read_text() for file in files).split())
            if quota > 0:
                return min(cores, max(1, quota // period))
    return cores


def parallel_map[Item, Result](work: Callable[[Item], Result], items: Iterable[Item]) -> Iterator[Result]:
    """Apply `work` to each item, with one thread for each core, and yield the results in the order of the items."""
    threads = usable_cores()
    with ThreadPoolExecutor(threads, thread_name_prefix="images") as pool:
        yield from map_in_order(pool, work, items, PREFETCH_PER_THREAD * threads)


def map_in_order[Item, Result](
    pool: ThreadPoolExecutor, work: Callable[[Item], Result], items: Iterable[Item], ahead: int
) -> Generator[Result]:
    """Yield `work(item)` for each item, in order; threads of the pool compute up to `ahead` results in advance."""
    waiting: deque[Future[Result]] = deque()
    try:
        for item in items:
            waiting.append(pool.submit(work, item))
            if len(waiting) > ahead:
                yield waiting.popleft().result()
        while waiting:
            yield waiting.popleft().result()
    finally:
        for job in waiting:
            job.cancel()


def start_daemon_call[Result](function: Callable[[], Result], name: str) -> Future[Result]:
    """Call a function in a daemon thread; Python would wait for an executor's threads at exit."""
    future: Future[Result] = Future()

    def call() -> None:
        try:
            future.set_result(function())
        except BaseException as error:
            future.set_exception(error)

    threading.Thread(target=call, name=name, daemon=True).start()
    return future
