"""Work with cluster/slurm/job.sbatch: wait for the nodes of the job, and ask for new ones if too few are left."""

from __future__ import annotations

import os
import sys
import time
from pathlib import Path

from harness.core.notice import print_line

JOIN_TIMEOUT_S = 300.0  # loading Python from shared storage on many nodes at once can take minutes


def request_requeue() -> bool:
    """Send this SLURM job back into the queue, because no node can join it; return False outside a job."""
    if file := os.environ.get("HARNESS_REQUEUE_FILE"):
        Path(file).touch()
    return bool(file)


def is_job_short_of_nodes(alive: int) -> bool:
    return "HARNESS_REQUEUE_FILE" in os.environ and alive < int(os.environ["SLURM_NNODES"])


def wait_for_nodes(wanted: int) -> None:
    """Wait until the nodes have joined Ray or the time is up, and print what they offer; exit if there is no head."""
    import ray  # noqa: PLC0415  # the scheduler also works without Ray

    deadline = time.monotonic() + JOIN_TIMEOUT_S
    while not ray.is_initialized():
        try:
            ray.init(os.environ["RAY_ADDRESS"], log_to_driver=False, logging_level="ERROR")
        except ConnectionError as error:  # the head is still starting
            if time.monotonic() > deadline:
                sys.exit(f"slurm: Ray did not start at {os.environ['RAY_ADDRESS']}: {error}")
            time.sleep(1)
    while len(nodes := [node for node in ray.nodes() if node["Alive"]]) < wanted and time.monotonic() < deadline:
        time.sleep(1)
    names = ", ".join(sorted(node["NodeName"] for node in nodes))
    cores, gpus = (sum(node["Resources"].get(name, 0) for node in nodes) for name in ("CPU", "GPU"))
    print_line(f"slurm: Ray on {len(nodes)} of {wanted} nodes ({names}), with {cores:g} cores and {gpus:g} GPUs")


if __name__ == "__main__":
    wait_for_nodes(int(sys.argv[1]))
