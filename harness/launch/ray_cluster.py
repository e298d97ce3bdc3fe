"""Connect to a Ray cluster, or start a local Ray."""

from __future__ import annotations

import logging
import os
import socket
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from tempfile import TemporaryDirectory

import ray
from ray._private import ray_constants
from ray._private.utils import read_ray_address
from ray.job_config import JobConfig

from harness.core.errors import ConfigError, first_line
from harness.core.parallel_map import usable_cores
from harness.core.paths import PACKAGE_FOLDER
from harness.core.redaction import mask_secrets
from harness.core.working_folder import SAFE_PATH_VARIABLE, runs_from_working_folder
from harness.launch import RAY_ENVIRONMENT
from harness.launch.nodes import node_resources
from harness.launch.versions import check_node_versions

CONNECT_TIMEOUT_S = 5.0
# HTTP2_PREFACE is the first message of an HTTP/2 connection, with an empty SETTINGS frame.
# A gRPC server answers with a SETTINGS frame of its own, whose fourth byte is the type of the frame.
HTTP2_PREFACE, HTTP2_SETTINGS_TYPE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + bytes((0, 0, 0, 4, 0, 0, 0, 0, 0)), 4
START_ATTEMPTS = 3
OBJECT_STORE_BYTES = 100 * 2**20  # a small object store is enough, because runs exchange data in files


class _JobWithoutWorkingFolder(JobConfig):
    """Keeps the driver's working folder off the module path of Ray's workers; Ray adds it, and has no option not to."""

    _py_driver_sys_path: list[str]

    def _serialize(self) -> str:
        if not runs_from_working_folder():
            self._py_driver_sys_path = [folder for folder in self._py_driver_sys_path if folder != os.getcwd()]
        return super()._serialize()


@contextmanager
def connect_and_check_nodes(address: str | None) -> Iterator[list[dict[str, float]]]:
    """Connect to Ray for the duration of a `with` block, and yield the resources of each node.

    Without an address, a local Ray is started, and stopped at the end of the `with` block. The nodes of a cluster
    import the same code as this process. Raises ConfigError if a node has other package versions than this process.
    """
    with connect_to_ray(address):
        if address is not None and address != "local":
            check_node_versions()
        yield node_resources()


@contextmanager
def connect_to_ray(address: str | None) -> Iterator[None]:
    """Connect to Ray or start a local one, without comparing the package versions of the nodes."""
    # hide Tune's messages about failed runs, because the harness reports each failure in one line
    logging.getLogger("ray.tune").setLevel(logging.CRITICAL)
    # hide Ray's messages about failed nodes, because the scheduler reports these nodes in one line
    ray._private.worker._worker_logs_enabled = False
    with ExitStack() as stack:
        if address is None or address == "local":
            parent = os.environ.get("RAY_TMPDIR")  # Ray itself also keeps its temporary files in RAY_TMPDIR
            _start_local_ray(
                stack.enter_context(TemporaryDirectory(prefix="ray-", dir=parent, ignore_cleanup_errors=True))
            )
        else:
            _join_cluster(address)
        stack.callback(ray.shutdown)
        yield


def _join_cluster(address: str) -> None:
    _check_reachable(address)
    # a local Ray inherits the environment variables of this process, but the nodes of a cluster do not
    environment = {name: os.environ[name] for name in RAY_ENVIRONMENT} | {SAFE_PATH_VARIABLE: "1"}
    try:
        ray.init(
            address=address,
            job_config=_JobWithoutWorkingFolder(),
            log_to_driver=False,
            logging_level="ERROR",
            runtime_env={"env_vars": environment} | code_runtime_env(),
        )
    except (ConnectionError, RuntimeError, ValueError) as error:
        raise ConfigError(f"RAY_ADDRESS={mask_secrets(address)}: {first_line(error)}") from None


def _start_local_ray(folder: str) -> None:
    """Start a local Ray that keeps its sockets and logs in `folder`, which only the current user may enter.

    Try several times if necessary, because Ray may take more than the 30 s that it allows for its start.
    """
    for attempt in range(START_ATTEMPTS):
        try:
            # on Linux, Ray would otherwise accept connections from other machines too
            ray_constants.ENABLE_RAY_CLUSTER = False
            ray.init(
                address="local",
                job_config=_JobWithoutWorkingFolder(),
                num_cpus=usable_cores(),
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
            if attempt == START_ATTEMPTS - 1:
                problem = f"Ray did not start here in {START_ATTEMPTS} attempts of 30 s: the machine is too busy"
                raise ConfigError(problem, "run the same command again") from None
        finally:
            ray_constants.ENABLE_RAY_CLUSTER = True


def _check_reachable(address: str) -> None:
    """Raise ConfigError if no Ray answers at the address; ray.init() would wait a long time before it fails."""
    resolved = read_ray_address() if address == "auto" else address
    if resolved is None:  # no cluster is running, and ray.init() will report this at once
        return
    if address.startswith("ray://"):
        raise ConfigError(f"RAY_ADDRESS={mask_secrets(address)}: ray:// addresses are not supported", "use host:6379")
    try:
        server = parse_address(resolved)
    except ValueError:
        raise ConfigError(f"RAY_ADDRESS={mask_secrets(address)}: must be host:port, auto or local") from None
    try:
        with socket.create_connection(server, timeout=CONNECT_TIMEOUT_S) as connection:
            if os.environ.get("RAY_USE_TLS", "0") == "0":  # a server that uses TLS expects an encrypted message
                connection.sendall(HTTP2_PREFACE)
                if connection.recv(4)[3:] != bytes((HTTP2_SETTINGS_TYPE,)):
                    raise OSError("another service answered")
    except OSError as error:
        remedy = "start Ray there, or unset RAY_ADDRESS to use a local one"
        raise ConfigError(f"RAY_ADDRESS={mask_secrets(address)}: no Ray answers there ({error})", remedy) from None


def parse_address(address: str) -> tuple[str, int]:
    """Return the two parts of `host:port`; raise ValueError if a part is missing or invalid."""
    host, _, port = address.rpartition(":")
    if not host or not 0 < int(port) < 2**16:
        raise ValueError(f"{address} is not host:port")
    return host.strip("[]"), int(port)


def code_runtime_env() -> dict[str, object]:
    """Return the settings that make the nodes of a cluster import the code of this process."""
    return {"py_modules": [str(PACKAGE_FOLDER)]}
