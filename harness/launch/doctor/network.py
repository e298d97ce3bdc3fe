"""Time an all-reduce, the operation that averages gradients, among all workers: with NCCL, or on CPUs with gloo."""

import os
import re
import tempfile
import time
from collections.abc import Collection, Sequence
from dataclasses import dataclass
from functools import partial

import torch
import torch.distributed as dist

from harness.core.devices import wait_for_gpu
from harness.core.text import pluralize
from harness.launch.doctor.check_result import WORKER_LIMIT_S, CheckResult
from harness.launch.doctor.workers import Worker, ask_workers, merge_nodes
from harness.launch.ray_train.process_group import StoreSocket, join_process_group, open_store_socket

TENSOR_BYTES = 1 << 26  # large enough to be bandwidth-bound; the gradients of a ResNet-50 have 94 MB
REPEATS = 5
SLOW_GB_S = 10.0  # a quarter of what docs/benchmarks.md assumes between nodes
NCCL_REMEDY = "select the adapters with NCCL_SOCKET_IFNAME and NCCL_IB_HCA; see docs/cluster.md, 'Troubleshoot NCCL'"
GLOO_REMEDY = "open all ports between the nodes, and select the adapter with GLOO_SOCKET_IFNAME"


@dataclass(frozen=True)
class NetworkSpeed:
    """The measurement of one worker.

    Attributes:
        gb_s: The bus bandwidth: each of n processes sends 2 (n - 1) / n times the tensor in an all-reduce.
        transport: `gloo`, or NCCL's name for its network, such as `IB` (InfiniBand or RoCE) or `Socket` (TCP).

    """

    gb_s: float
    transport: str


def check_network(workers: Sequence[Worker]) -> list[CheckResult]:
    members = [worker for worker in workers if not worker.is_lost]
    if len(members) < 2:
        return []
    speeds, failures = time_groups([members])
    if failures:
        return merge_nodes(failures)
    nodes = sum(worker.gpu in (None, 0) for worker in members)
    return [judge_network(speeds.values(), nodes, on_gpus=members[0].gpu is not None)]


def time_groups(groups: Sequence[Sequence[Worker]]) -> tuple[dict[Worker, NetworkSpeed], list[CheckResult]]:
    """Time an all-reduce within each group, all at once; return the speed or the failure of each worker."""
    remedy = GLOO_REMEDY if groups[0][0].gpu is None else NCCL_REMEDY
    openers = {}
    for group in groups:
        hosts = {worker.host for worker in group}
        openers[group[0]] = partial(open_store_socket, len(hosts))
    sockets, without_socket = ask_workers(openers, "network", remedy)
    calls = {}
    for group in groups:
        if store_socket := sockets.get(group[0]):
            for rank, worker in enumerate(group):
                calls[worker] = partial(_time_all_reduce, store_socket, rank, len(group), worker.gpu)
    speeds, failures = ask_workers(calls, "network", remedy)
    return speeds, without_socket + failures


def judge_network(speeds: Collection[NetworkSpeed], nodes: int, on_gpus: bool) -> CheckResult:
    """Report the slowest worker; warn if the GPUs of several nodes are joined by TCP or by a slow network."""
    gb_s = min(speed.gb_s for speed in speeds)
    transports = sorted({speed.transport for speed in speeds})
    found = f"all-reduce across {len(speeds)} workers at {gb_s:.3g} GB/s"
    where = pluralize(nodes, "node")
    if nodes == 1:  # NCCL names a network even if it uses none
        return CheckResult("ok", "network", where, found)
    found += f" over {' and '.join(transports)}"
    if on_gpus and (gb_s < SLOW_GB_S or "Socket" in transports):
        return CheckResult("warn", "network", where, found, NCCL_REMEDY)
    return CheckResult("ok", "network", where, found)


def _time_all_reduce(store_socket: StoreSocket, rank: int, world: int, gpu: int | None) -> NetworkSpeed:
    if gpu is None:
        return NetworkSpeed(_measure_gb_s(torch.device("cpu"), store_socket, rank, world), "gloo")
    with tempfile.NamedTemporaryFile("r", errors="replace") as log:  # NCCL names its transport only in its log
        os.environ.update(NCCL_DEBUG="INFO", NCCL_DEBUG_SUBSYS="INIT,NET", NCCL_DEBUG_FILE=log.name)
        gb_s = _measure_gb_s(torch.device("cuda", gpu), store_socket, rank, world)
        network = re.search(r"Using network (.+)", log.read())
    return NetworkSpeed(gb_s, network[1].strip() if network else "an unknown transport")


def _measure_gb_s(device: torch.device, store_socket: StoreSocket, rank: int, world: int) -> float:
    join_process_group(store_socket, device, rank, world, 2 * WORKER_LIMIT_S)  # `ask_workers` names a rank that hangs
    values = torch.zeros(TENSOR_BYTES // 4, device=device)
    dist.all_reduce(values)  # warm-up, which opens the connections
    wait_for_gpu()
    began = time.monotonic()
    for _ in range(REPEATS):
        dist.all_reduce(values)
    wait_for_gpu()
    seconds = (time.monotonic() - began) / REPEATS
    dist.destroy_process_group()
    return 2 * (world - 1) / world * TENSOR_BYTES / seconds / 1e9
