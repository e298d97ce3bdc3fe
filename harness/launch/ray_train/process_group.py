"""Start torch.distributed on Ray's workers without listening on every network interface.

torch's TCPStore, through which the ranks find each other, has no authentication. Whatever address it is given, it
listens on all interfaces, unless it receives an open socket. Ray Train's `TorchConfig` cannot pass one.
"""

import ipaddress
import os
import socket
import sys
from dataclasses import dataclass
from datetime import timedelta

import ray
import torch
import torch.distributed as dist

LOOPBACK_INTERFACE = "lo0" if sys.platform == "darwin" else "lo"


@dataclass(frozen=True)
class StoreSocket:
    """The socket of a TCPStore. `descriptor` is valid only in the process that opened it, which must become rank 0."""

    host: str
    port: int
    descriptor: int


def open_store_socket(nodes: int) -> StoreSocket:
    """Listen on a free port: on loopback for ranks on one node, and otherwise at this node's address in Ray."""
    address = "127.0.0.1" if nodes == 1 else ray.util.get_node_ip_address()
    listener = socket.create_server((address, 0), family=socket.AF_INET6 if ":" in address else socket.AF_INET)
    host, port, *_ = listener.getsockname()
    return StoreSocket(host, port, listener.detach())


def join_process_group(
    store_socket: StoreSocket, device: torch.device, rank: int, world: int, timeout_s: float
) -> None:
    """Initialise the default process group, with NCCL on a GPU or gloo on a CPU; all ranks must call this together."""
    if ipaddress.ip_address(store_socket.host).is_loopback:  # gloo and NCCL open ports too
        os.environ.setdefault("GLOO_SOCKET_IFNAME", LOOPBACK_INTERFACE)
        os.environ.setdefault("NCCL_SOCKET_IFNAME", LOOPBACK_INTERFACE)
    timeout = timedelta(seconds=timeout_s)
    store = dist.TCPStore(  # type: ignore[attr-defined]  # documented, but missing from the names that torch exports
        store_socket.host,
        store_socket.port,
        world,
        is_master=rank == 0,
        timeout=timeout,
        master_listen_fd=store_socket.descriptor if rank == 0 else None,
    )
    if device.type == "cpu":
        dist.init_process_group("gloo", store=store, rank=rank, world_size=world, timeout=timeout)
        return
    torch.cuda.set_device(device)
    # without `device_id`, torch guesses the GPU from the rank
    dist.init_process_group("nccl", store=store, rank=rank, world_size=world, timeout=timeout, device_id=device)
