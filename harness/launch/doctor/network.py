"""Measure the network between the nodes of a cluster with all-reduces, the operation that averages gradients."""

from __future__ import annotations

import os
import re
import socket
import tempfile
import time
from dataclasses import dataclass
from datetime import timedelta
from pathlib import Path

import torch
import torch.distributed as dist

from harness.core.check_result import CheckResult, CheckState
from harness.core.devices import wait_for_gpu

NETWORK_CHECK = "network"
NETWORK_TIMEOUT_S = 300.0  # to start, connect and measure; importing torch from shared storage can take minutes
LARGE_BYTES = 1 << 26  # enough that bandwidth decides the time; the gradients of a ResNet-50 have 94 MB
LARGE_REPEATS, SMALL_REPEATS = 5, 100
SLOW_GB_S = 10.0  # a quarter of what docs/notes/speed.md assumes between nodes
GPU_DIRECT = " with GPUDirect RDMA"
NCCL_REMEDY = (
    "NCCL_SOCKET_IFNAME and NCCL_IB_HCA choose the adapters, NCCL_IB_DISABLE and NCCL_NET the transport, "
    "NCCL_NET_GDR_LEVEL whether it reads GPU memory directly, and NCCL_DEBUG=INFO shows the choices (docs/cluster.md)"
)
GLOO_REMEDY = "GLOO_SOCKET_IFNAME chooses the adapter; nodes must reach each other on all ports"


@dataclass(frozen=True)
class NetworkSpeed:
    """The speed of the network, as one process has measured it.

    Attributes:
        gb_s: The bus bandwidth: each of n processes sends 2 (n - 1) / n times the tensor in an all-reduce.
        latency_us: The duration of an all-reduce of one number.

    """

    gb_s: float
    latency_us: float
    transport: str


def find_free_port() -> int:
    """Return a TCP port that no process on this machine uses."""
    with socket.socket() as listener:
        listener.bind(("", 0))
        return int(listener.getsockname()[1])


def measure_network(address: str, rank: int, world: int, gpu: int | None) -> NetworkSpeed:
    """Join the other processes at `address` and time all-reduces: with NCCL on this GPU of the node, or with gloo."""
    device = torch.device("cpu") if gpu is None else torch.device("cuda", gpu)
    with tempfile.TemporaryDirectory() as folder:
        log = Path(folder) / "nccl.log"
        if gpu is not None:  # NCCL names its transport only in its log
            os.environ.update(NCCL_DEBUG="INFO", NCCL_DEBUG_SUBSYS="INIT,NET", NCCL_DEBUG_FILE=str(log))
            torch.cuda.set_device(device)
        patience = timedelta(seconds=NETWORK_TIMEOUT_S)
        dist.init_process_group("gloo" if gpu is None else "nccl", address, patience, world_size=world, rank=rank)
        try:
            large_s = _time_all_reduce(torch.zeros(LARGE_BYTES // 4, device=device), LARGE_REPEATS)
            small_s = _time_all_reduce(torch.zeros(1, device=device), SMALL_REPEATS)
        finally:
            dist.destroy_process_group()
        transport = "TCP" if gpu is None else read_transport(log.read_text(errors="replace") if log.exists() else "")
    return NetworkSpeed(2 * (world - 1) / world * LARGE_BYTES / large_s / 1e9, small_s * 1e6, transport)


def _time_all_reduce(values: torch.Tensor, repeats: int) -> float:
    dist.all_reduce(values)  # the first one makes the connections
    wait_for_gpu()
    began = time.monotonic()
    for _ in range(repeats):
        dist.all_reduce(values)
    wait_for_gpu()
    return (time.monotonic() - began) / repeats


def read_transport(log: str) -> str:
    """Return the network that a log of NCCL names, such as `Socket` (TCP) or `IB` (InfiniBand or RoCE)."""
    network = re.search(r"Using network (.+)", log)
    if network is None:
        return "an unknown transport"
    return network[1].strip() + (GPU_DIRECT if "/GDRDMA" in log else "")


def judge_network(speeds: list[NetworkSpeed], nodes: int, on_gpus: bool) -> CheckResult:
    """Report what the slowest process has measured; warn if GPUs are connected by TCP or by a slow network."""
    gb_s, latency_us = min(speed.gb_s for speed in speeds), max(speed.latency_us for speed in speeds)
    named = {speed.transport for speed in speeds}
    # only the GPUs that themselves send to another node log how they reach the adapter
    transports = sorted(name for name in named if name + GPU_DIRECT not in named)
    found = (
        f"all-reduce of {len(speeds)} {'GPUs' if on_gpus else 'processes'} on {nodes} nodes: "
        f"{gb_s:.3g} GB/s, latency {latency_us:.0f} us, over {' and '.join(transports)}"
    )
    state: CheckState = "ok"
    if on_gpus and (gb_s < SLOW_GB_S or "Socket" in transports):
        state, found = "warn", f"{found}, so runs on several nodes will be slower than planned"
    return CheckResult(name=NETWORK_CHECK, state=state, found=found, remedy=NCCL_REMEDY if on_gpus else GLOO_REMEDY)
