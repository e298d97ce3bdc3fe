"""Test a run with two workers on a node that Ray is told to drain, as a cloud does before it takes a spot node."""

import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from harness.tracking.records import RunsFolder
from tests.support.checkout import Checkout
from tests.support.processes import Child

pytest.importorskip("ray")
from tests.end_to_end.test_nodes import (
    COMMAND,
    cluster_variables,
    find_actors,
    finished_records,
    kill_node_of,
    node_of,
    pids_of_young_runs,
)
from tests.support.local_cluster import LocalCluster

pytestmark = [pytest.mark.ray, pytest.mark.timeout(1200)]


def announce_preemption(cluster: LocalCluster, node: Any) -> None:
    """Make Ray count the death of a node as a preemption. It does so only once the deadline has come."""
    command = [sys.executable, "-m", "ray.scripts.scripts", "drain-node", "--address", cluster.address]
    command += ["--node-id", node.node_id, "--deadline-remaining-seconds", "0"]
    command += ["--reason", "DRAIN_NODE_REASON_PREEMPTION", "--reason-message", "test"]
    subprocess.run(command, check=True)


@pytest.mark.soak
def test_a_preempted_run_is_restarted_by_the_searcher_and_not_by_ray_train(tmp_path: Path) -> None:
    """Ray Train would restart the workers under the same controller, whereas each of our trials has a new one."""
    checkout = Checkout(tmp_path, epochs=4, cells={"long": {}}, pause_s=0.5)
    cluster = LocalCluster()
    command = checkout.command(*COMMAND, **cluster_variables(cluster), HARNESS_DEVICES="2")
    try:
        cluster.add_node(num_cpus=2)
        with Child(**command, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as driver:
            ((key, first_worker),) = driver.until(lambda: pids_of_young_runs(checkout)).items()
            (first_controller,) = find_actors(cluster, "TrainController")
            announce_preemption(cluster, node_of(cluster, first_worker))
            kill_node_of(cluster, first_worker)
            cluster.add_node(num_cpus=2)

            runs = RunsFolder(checkout.home / "runs")
            driver.until((runs.run_folder(key) / "attempt-2").exists)
            assert set(find_actors(cluster, "TrainController")) - {first_controller}
            said, complaint = driver.communicate()
    finally:
        cluster.shutdown()
    assert driver.returncode == 0, said + complaint
    assert key in finished_records(runs)
