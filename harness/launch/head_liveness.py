"""Notice that the head of the Ray cluster has failed.

The head is the process that manages a Ray cluster, and no run can continue without it. When the connection to the
head is lost, Ray itself waits 60 s, prints its own messages, and ends the driver.
"""

from __future__ import annotations

import socket
import threading
import time
from collections.abc import Callable

import ray
from ray.exceptions import RayError

from harness.launch.nodes import alive_nodes
from harness.launch.ray_cluster import parse_address

POLL_INTERVAL_S = 2.0
# seconds without an answer after which the head of Ray counts as lost; Ray itself waits longer
HEAD_TIMEOUT_S = 30.0


def accepts_connections(address: str) -> bool:
    """Return whether a server accepts connections at the address `host:port`."""
    try:
        socket.create_connection(parse_address(address), POLL_INTERVAL_S).close()
    except OSError:
        return False
    return True


class HeadMonitor:
    """Calls `on_lost` from a background thread once `is_alive` has returned False for HEAD_TIMEOUT_S."""

    def __init__(self, is_alive: Callable[[], bool], on_lost: Callable[[], None]) -> None:
        self._is_alive, self._on_lost = is_alive, on_lost
        self._closed = threading.Event()
        self._thread = threading.Thread(target=self._watch, name="head", daemon=True)

    def __enter__(self) -> HeadMonitor:
        self._thread.start()
        return self

    def __exit__(self, *_error: object) -> None:
        self._closed.set()

    def _watch(self) -> None:
        answered = time.monotonic()
        while not self._closed.wait(POLL_INTERVAL_S):
            if self._is_alive():
                answered = time.monotonic()
            elif time.monotonic() - answered >= HEAD_TIMEOUT_S:
                self._on_lost()
                return


def head_liveness_check() -> Callable[[], bool]:
    """Return a function that says whether the head of Ray and the node of this process are alive; runs need both."""
    context = ray.get_runtime_context()
    head, own_node = context.gcs_address, context.get_node_id()

    def is_alive() -> bool:
        try:
            return accepts_connections(head) and own_node in alive_nodes()
        except (RayError, RuntimeError):  # Ray's head process answered, but Ray failed afterwards
            return False

    return is_alive
