"""Connect to a Ray cluster or start a local Ray, compare versions on all nodes, and notice if Ray's head process fails.

The head is the process that manages a Ray cluster, and no sweep can continue without it. When the connection to the
head process is lost, Ray itself waits 60 s, prints its own messages, and ends the process that started the sweep.
"""

from __future__ import annotations

import logging
import os
import platform
import socket
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from importlib.metadata import PackageNotFoundError, version
from pathlib import Path
from tempfile import TemporaryDirectory

import ray
from ray._private import ray_constants
from ray._private.utils import read_ray_address
from ray.core.generated.gcs_pb2 import PlacementGroupTableData
from ray.exceptions import GetTimeoutError, RayError, RayTaskError
from ray.util.placement_group import PlacementGroup, remove_placement_group
from ray.util.scheduling_strategies import NodeAffinitySchedulingStrategy

import harness
from harness.core.errors import (
    ConfigError,
    first_line,
    masked,
)
from harness.core.parallel_map import cores
from harness.planning.machines import GPU_MEMORY, gpus_seen, reported_resources
from harness.scheduling import RAY_ENVIRONMENT
from harness.tracking.lease import Owner

CONNECT_SECONDS = 5.0
# GREETING is the first message of an HTTP/2 connection, with an empty SETTINGS frame.
# A gRPC server answers with a SETTINGS frame of its own, whose fourth byte is the type of the frame.
GREETING, SETTINGS_KIND = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + bytes((0, 0, 0, 4, 0, 0, 0, 0, 0)), 4
ATTEMPTS = 3
OBJECT_STORE_BYTES = 100 * 2**20  # a small object store is enough, because runs exchange data in files


@contextmanager
def connected(address: str | None) -> Iterator[list[dict[str, float]]]:
    """Connect to Ray for the duration of a `with` block, and yield the resources of each node.

    Without an address, a local Ray is started, and stopped at the end of the `with` block. The nodes of a cluster
    import the same code as this process. Raises ConfigError if a node has other package versions than this process.
    """
    with joined(address):
        if address is not None and address != "local":
            check_alike()
        yield resources()


@contextmanager
def joined(address: str | None) -> Iterator[None]:
    """Connect to Ray or start a local one, without comparing the package versions of the nodes."""
    # hide Tune's messages about failed runs, because the harness reports each failure in one line
    logging.getLogger("ray.tune").setLevel(logging.CRITICAL)
    # hide Ray's messages about failed nodes, because the scheduler reports these nodes in one line
    ray._private.worker._worker_logs_enabled = False
    with ExitStack() as ending:
        if address is None or address == "local":
            place = os.environ.get("RAY_TMPDIR")  # Ray itself also keeps its temporary files in RAY_TMPDIR
            _start(ending.enter_context(TemporaryDirectory(prefix="ray-", dir=place, ignore_cleanup_errors=True)))
        else:
            _connect(address)
        ending.callback(ray.shutdown)
        yield


def _connect(address: str) -> None:
    _check_reachable(address)
    # a local Ray inherits the environment variables of this process, but the nodes of a cluster do not
    environment = {name: os.environ[name] for name in RAY_ENVIRONMENT}
    try:
        ray.init(
            address=address,
            log_to_driver=False,
            logging_level="ERROR",
            runtime_env={"env_vars": environment} | shipped(),
        )
    except (ConnectionError, RuntimeError, ValueError) as error:
        raise ConfigError(f"RAY_ADDRESS={masked(address)}: {first_line(error)}") from None


def _start(folder: str) -> None:
    """Start a local Ray that keeps its sockets and logs in `folder`, which only the current user may enter.

    Try several times if necessary, because Ray may take more than the 30 s that it allows for its start.
    """
    for attempt in range(ATTEMPTS):
        try:
            # on Linux, Ray would otherwise accept connections from other machines too
            ray_constants.ENABLE_RAY_CLUSTER = False
            ray.init(
                address="local",
                num_cpus=cores(),
                object_store_memory=OBJECT_STORE_BYTES,
                include_dashboard=False,
                log_to_driver=False,
                logging_level="ERROR",
                # Ray makes its own folder writable for everyone, but only the current user can enter `folder`
                _temp_dir=f"{folder}/ray",
            )
            return
        except Exception as error:
            ray.shutdown()
            if "timed out during startup" not in str(error):  # Ray has no special exception for a timeout at its start
                raise
            if attempt == ATTEMPTS - 1:
                problem = f"Ray did not start here in {ATTEMPTS} attempts of 30 s: the machine is too busy"
                raise ConfigError(problem, "run the same command again") from None
        finally:
            ray_constants.ENABLE_RAY_CLUSTER = True


def _check_reachable(address: str) -> None:
    """Raise ConfigError if no Ray answers at the address; ray.init() would wait a long time before it fails."""
    last = read_ray_address() if address == "auto" else address
    if last is None:  # no cluster is running, and ray.init() will report this at once
        return
    if address.startswith("ray://"):
        raise ConfigError(f"RAY_ADDRESS={masked(address)}: ray:// addresses are not supported", "use host:6379")
    try:
        server = _host_and_port(last)
    except ValueError:
        raise ConfigError(f"RAY_ADDRESS={masked(address)}: must be host:port, auto or local") from None
    try:
        with socket.create_connection(server, timeout=CONNECT_SECONDS) as connection:
            if os.environ.get("RAY_USE_TLS", "0") == "0":  # a server that uses TLS expects an encrypted message
                connection.sendall(GREETING)
                if connection.recv(4)[3:] != bytes((SETTINGS_KIND,)):
                    raise OSError("another service answered")
    except OSError as error:
        remedy = "start Ray there, or unset RAY_ADDRESS to use a local one"
        raise ConfigError(f"RAY_ADDRESS={masked(address)}: no Ray answers there ({error})", remedy) from None


EVERY_SECONDS = 2.0
# seconds without an answer after which the head of Ray counts as lost; Ray itself waits longer
LOST_SECONDS = 30.0


def _host_and_port(address: str) -> tuple[str, int]:
    """Return the two parts of `host:port`; raise ValueError if a part is missing or invalid."""
    host, _, port = address.rpartition(":")
    if not host or not 0 < int(port) < 2**16:
        raise ValueError(f"{address} is not host:port")
    return host.strip("[]"), int(port)


def answers(address: str) -> bool:
    """Return whether a server accepts connections at the address `host:port`."""
    try:
        socket.create_connection(_host_and_port(address), EVERY_SECONDS).close()
    except OSError:
        return False
    return True


class HeadWatchdog:
    """Calls the function `lost` from a background thread once `there` has returned False for LOST_SECONDS."""

    def __init__(self, there: Callable[[], bool], lost: Callable[[], None]) -> None:
        self._there, self._lost = there, lost
        self._over = threading.Event()
        self._thread = threading.Thread(target=self._watch, name="head", daemon=True)

    def __enter__(self) -> HeadWatchdog:
        self._thread.start()
        return self

    def __exit__(self, *_error: object) -> None:
        self._over.set()

    def _watch(self) -> None:
        answered = time.monotonic()
        while not self._over.wait(EVERY_SECONDS):
            if self._there():
                answered = time.monotonic()
            elif time.monotonic() - answered >= LOST_SECONDS:
                self._lost()
                return


# The versions of these packages affect results, or must be equal on all nodes so that the nodes can communicate.
# FFCV is not in the list, because nodes without FFCV create the same views with torchvision.
PACKAGES = ("torch", "torchvision", "numpy", "scipy", "scikit-learn", "safetensors", "ray")
SAME_VERSIONS = "install the same requirements.lock on all nodes, or share one .venv"
ASK_SECONDS = 120.0  # seconds to wait for a node; a new node first has to unpack the code and start a process
DEATH_SECONDS = 30.0  # seconds until Ray notices that a node was killed


def living() -> dict[str, dict[str, float]]:
    """Return the resources of each node that is alive, by Ray's id of the node, which no other node ever gets."""
    return {node["NodeID"]: node["Resources"] for node in ray.nodes() if node["Alive"]}


def leaving() -> set[str]:
    """Return the ids of the nodes that will soon be shut down, because Ray was asked to drain them.

    Ray's autoscaler drains a node when it is idle, and cluster/ray/spot_notice.sh when EC2 takes it back;
    `ray drain-node` does the same by hand.
    """
    return set(ray._private.state.state.get_draining_nodes())


def refuse(stop: str | Path, node: str) -> None:
    """Tell the sweep with the stop file `stop` not to use a node; unlike draining, this leaves the node to others."""
    folder = Path(f"{stop}-refused")
    with suppress(OSError):  # shared storage fails now and then; the next run on the node tries again
        folder.mkdir(exist_ok=True)
        (folder / node).touch()


def refused(stop: str | Path) -> set[str]:
    """Return the ids of the nodes that the sweep with the stop file `stop` must not use."""
    try:
        return set(os.listdir(f"{stop}-refused"))
    except OSError:
        return set()


def suitable(stop: str) -> dict[str, str] | None:
    """Return the label selector with which Ray places nothing on refused nodes; None if there are no such nodes."""
    nodes = ",".join(sorted(refused(stop)))
    return {"ray.io/node-id": f"!in({nodes})"} if nodes else None


def own_node() -> str:
    """Return Ray's id of the node on which this process runs; empty if this process is not connected to Ray."""
    return str(ray.get_runtime_context().get_node_id()) if ray.is_initialized() else ""


def resources(patience_s: float = ASK_SECONDS) -> list[dict[str, float]]:
    """Return the resources of each node that is alive, as Ray reports them, with additional facts about its GPUs."""
    has = living()
    ask = ray.remote(num_cpus=0, max_calls=1, max_retries=0)(gpus_seen)
    silent = [node for node, there in has.items() if there.get("GPU", 0) >= 1 and GPU_MEMORY not in there]
    node_of = {ask.options(scheduling_strategy=_on(node)).remote(): node for node in silent}
    ready = ray.wait(list(node_of), num_returns=len(node_of), timeout=patience_s)[0] if node_of else []
    for answer in ready:
        with suppress(RayError):  # a node that cannot report its GPUs is still used; runs will show whether it works
            has[node_of[answer]] |= reported_resources(ray.get(answer))
    return list(has.values())


def anchor() -> Callable[[], bool]:
    """Return a function that says whether the head of Ray and the node of this process are alive; runs need both."""
    here = ray.get_runtime_context()
    head, own = here.gcs_address, here.get_node_id()

    def there() -> bool:
        try:
            return answers(head) and own in living()
        except (RayError, RuntimeError):  # Ray's head process answered, but Ray failed afterwards
            return False

    return there


def shipped() -> dict[str, object]:
    """Return the settings that make the nodes of a cluster import the code of this process."""
    return {"py_modules": [str(Path(harness.__file__).parent)]}


def versions() -> dict[str, str]:
    """Return the versions of Python and of the packages in PACKAGES that this process uses."""
    return {"Python": platform.python_version()} | {name: _version(name) for name in PACKAGES}


def differences(found: dict[str, str], expected: dict[str, str]) -> str:
    """Describe how the versions on a node differ from the expected versions; return an empty text if they are equal."""
    return " and ".join(
        f"{name} {found[name]} instead of {one}" for name, one in expected.items() if found[name] != one
    )


def check_alike() -> None:
    """Raise ConfigError if a node has other package versions than this process, or if it cannot import the code."""
    ask = ray.remote(num_cpus=0)(versions)
    nodes = [node for node in ray.nodes() if node["Alive"]]
    answers = [ask.options(scheduling_strategy=_on(node["NodeID"])).remote() for node in nodes]
    for node, answer in zip(nodes, answers, strict=True):
        name = node["NodeManagerHostname"]
        try:
            differing = differences(ray.get(answer, timeout=ASK_SECONDS), versions())
        except GetTimeoutError:
            remedy = "remove this node from the cluster, or restart it"
            raise ConfigError(f"node {name} did not answer within {ASK_SECONDS:g} s", remedy) from None
        except RayError as error:
            if not isinstance(error, RayTaskError) and _dies(node["NodeID"]):
                continue
            reason = str(error).strip().splitlines()[-1]
            raise ConfigError(f"node {name} cannot run the harness ({reason})", "set it up like this machine") from None
        if differing:
            raise ConfigError(f"node {name} has {differing}", SAME_VERSIONS)


def kill_process(owner: Owner) -> None:
    """Ask the node on which a process runs to end it, without waiting for the answer."""
    kill = ray.remote(num_cpus=0)(Owner.kill)
    for node in ray.nodes():
        if node["Alive"] and node["NodeManagerHostname"] == owner.host:
            kill.options(scheduling_strategy=_on(node["NodeID"])).remote(owner)


def release_abandoned() -> None:
    """Release the CPUs and GPUs that processes of this sweep had reserved before they died.

    Ray keeps such reservations (placement groups) until the sweep ends, and moves those of a lost node to the next free
    node. Ray Train releases them only if Ray's dashboard is running.
    """
    job = ray.get_runtime_context().get_job_id()
    table = ray._private.state.state._connect_and_get_accessor().get_placement_group_table()
    for group in map(PlacementGroupTableData.FromString, table):
        creator = ray.ActorID(group.creator_actor_id)  # nil if the sweep itself has made the reservation
        if group.state == group.REMOVED or group.creator_job_id.hex() != job or creator.is_nil():
            continue
        if ray._private.state.actors(creator.hex()).get("State") == "DEAD":
            remove_placement_group(PlacementGroup(ray.PlacementGroupID(group.placement_group_id)))


def _dies(node: str) -> bool:
    """Return whether a node has failed.

    Wait up to DEATH_SECONDS, because Ray lists killed nodes as alive for a while.
    """
    ends = time.monotonic() + DEATH_SECONDS
    while node in living():
        if time.monotonic() > ends:
            return False
        time.sleep(1)
    return True


def _on(node: str) -> NodeAffinitySchedulingStrategy:
    return NodeAffinitySchedulingStrategy(node, soft=False)


def _version(package: str) -> str:
    try:
        return version(package)
    except PackageNotFoundError:
        return "none"
