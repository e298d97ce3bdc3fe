"""Start a process wherever a run would have a worker, and query all of these processes in parallel."""

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

import ray
from ray.exceptions import RayError, RayTaskError

from harness.core.errors import first_line
from harness.launch.doctor.check_result import WORKER_LIMIT_S, CheckResult, explain_error
from harness.launch.ray_cluster import pin_to_node


class _Process:
    def call[Answer](self, function: Callable[[], Answer]) -> Answer:
        return function()


@dataclass(eq=False)
class Worker:
    """One process per GPU, or one per node in a cluster without GPUs.

    Attributes:
        gpu: The index of the GPU within the node.
        threads: The cores that the worker of a run would have.
        is_lost: Whether it has died or hangs, so that later checks do not wait for it again.

    """

    host: str
    gpu: int | None
    threads: int
    actor: Any
    is_lost: bool = False


def start_workers(threads: int | None, only_node: str | None = None) -> list[Worker]:
    """Start the workers. They reserve nothing, so they also start on a busy cluster, and see all GPUs of a node."""
    resource = "GPU" if ray.cluster_resources().get("GPU") else "CPU"
    process = ray.remote(num_cpus=0)(_Process)
    workers = []
    for node in sorted(ray.nodes(), key=lambda node: node["NodeManagerHostname"]):
        offered = node["Resources"]
        if not node["Alive"] or offered.get(resource, 0) < 1 or only_node not in (None, node["NodeID"]):
            continue
        gpus: Sequence[int | None] = range(int(offered["GPU"])) if resource == "GPU" else [None]
        cores = max(1, int(offered.get("CPU", 0)) // len(gpus))
        host = node["NodeManagerHostname"]
        for gpu in gpus:
            actor = process.options(scheduling_strategy=pin_to_node(node["NodeID"])).remote()
            workers.append(Worker(host, gpu, threads or cores, actor))
    return workers


def ask_workers[Answer](
    calls: Mapping[Worker, Callable[[], Answer]], check: str, remedy: str
) -> tuple[dict[Worker, Answer], list[CheckResult]]:
    """Call a function in each worker; return the answers, and a failure for each that raises, dies or hangs."""
    pending = {worker: worker.actor.call.remote(call) for worker, call in calls.items() if not worker.is_lost}
    if not pending:
        return {}, []
    ready, _ = ray.wait(list(pending.values()), num_returns=len(pending), timeout=WORKER_LIMIT_S)
    answers = {}
    failures = []
    for worker, answer in pending.items():
        if answer not in ready:
            worker.is_lost = True
            ray.kill(worker.actor)
            failures.append(CheckResult("fail", check, worker.host, f"no response within {WORKER_LIMIT_S:g} s", remedy))
            continue
        try:
            answers[worker] = ray.get(answer)
        except RayTaskError as error:
            failures.append(explain_error(check, worker.host, error.cause, remedy))
        except RayError as error:
            worker.is_lost = True
            failures.append(CheckResult("fail", check, worker.host, first_line(error), "read Ray's logs on that node"))
    return answers, failures


def merge_nodes(results: Iterable[CheckResult]) -> list[CheckResult]:
    """Merge identical results into one line (`node1 +7`), so that one faulty node among many stands out."""
    hosts_by_result: dict[CheckResult, set[str]] = {}
    for result in results:
        hosts_by_result.setdefault(replace(result, where=""), set()).add(result.where)
    merged = []
    for result, hosts in hosts_by_result.items():
        where = min(hosts)
        if len(hosts) > 1:
            where += f" +{len(hosts) - 1}"
        merged.append(replace(result, where=where))
    return merged
