"""Wait until the nodes of a SLURM job have joined Ray. The job script runs this module before the user's command."""

import os
import sys
import time
from collections.abc import Mapping
from pathlib import Path

import ray

from harness.core.text import print_line
from harness.launch import START_TIMEOUT_S

WHAT_TO_CHECK = (
    "look for errors above, check that no firewall blocks ports between the nodes, "
    "or set `interface` in the site file to a network that connects them"
)


def wait_for_nodes(allocated_gpus: Mapping[str, int], lost_folder: Path) -> int:
    """Wait for the nodes, up to a timeout, print their resources, and return an exit code.

    Args:
        allocated_gpus: The number of GPUs that SLURM has given the job on each of its nodes.
        lost_folder: The folder in which the job script creates a file for each node that will not join.

    """
    address = os.environ["RAY_ADDRESS"]
    deadline = time.monotonic() + START_TIMEOUT_S
    while not ray.is_initialized():
        try:
            ray.init(address, log_to_driver=False, logging_level="ERROR")
        except ConnectionError as error:  # the head is still starting
            if time.monotonic() > deadline:
                print_line(f"slurm: Ray did not start at {address}: {error}")
                return 1
            time.sleep(1)

    while True:
        joined = {node["NodeName"]: node["Resources"] for node in ray.nodes() if node["Alive"]}
        missing = [name for name in allocated_gpus if name not in joined]
        if set(missing) <= set(os.listdir(lost_folder)) or time.monotonic() > deadline:
            break
        time.sleep(1)

    cores = sum(resources.get("CPU", 0) for resources in joined.values())
    gpus = sum(resources.get("GPU", 0) for resources in joined.values())
    nodes = f"{len(joined)} of {len(allocated_gpus)} nodes ({', '.join(sorted(joined))})"
    print_line(f"slurm: Ray on {nodes}, with {cores:g} cores and {gpus:g} GPUs")
    if not missing:
        return 0

    problem = f"slurm: {', '.join(missing)} did not join"
    if len(missing) > len(joined):
        print_line(f"{problem}, which is more than half of the job; {WHAT_TO_CHECK}")
        return os.EX_TEMPFAIL  # the job script requeues the job
    if idle := sum(allocated_gpus[name] for name in missing):
        problem += f", so {idle} of {sum(allocated_gpus.values())} GPUs stay idle"
    print_line(f"{problem}; {WHAT_TO_CHECK}")
    return 0


if __name__ == "__main__":
    folder, *words = sys.argv[1:]
    pairs = [word.split("=") for word in words]  # NODE=GPUS
    sys.exit(wait_for_nodes({name: int(count) for name, count in pairs}, Path(folder)))
