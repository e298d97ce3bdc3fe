"""Connect to a Ray cluster or start Ray locally, and inspect the nodes."""

import logging
import os
import platform
import shutil
import socket
import sys
import time
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack, chdir, contextmanager, suppress
from functools import partial
from importlib import import_module
from importlib.metadata import PackageNotFoundError, version
from tempfile import gettempdir, mkdtemp

import ray
from ray._private import ray_constants, services
from ray.exceptions import AuthenticationError, GetTimeoutError, RayError, RayTaskError
from ray.util.scheduling_strategies import NodeAffinitySchedulingStrategy

from harness.core.errors import CPU_BUILD_REMEDY, ConfigError, UserError, first_line
from harness.core.parallel_map import usable_cores
from harness.core.paths import PACKAGE_FOLDER, SAFE_PATH_VARIABLE, display_path, project_root, runs_from_working_folder
from harness.core.text import mask_secrets, print_notice
from harness.launch import RAY_ENVIRONMENT, START_TIMEOUT_S
from harness.launch.ray_token import use_temporary_token, use_token_of_cluster
from harness.launch.slurm.allocation import has_several_nodes
from harness.launch.slurm.submit import JOB_SCRIPT
from harness.planning.gpus import Resources, describe_resources
from harness.planning.machines import GPU_MEMORY_KEY, extra_gpu_resources, find_local_machine, list_local_gpus
from harness.planning.starvation import MORE_CORES

Node = Mapping[str, float]  # a node's resources, by Ray's resource names

NODE_LABEL = "ray.io/node-id"
ARENAS_VARIABLE = "MALLOC_ARENA_MAX"
CONNECT_TIMEOUT_S = 5.0
START_ATTEMPTS = 3
SIMILAR_MEMORY = 0.9  # GPUs with at least this fraction of the largest memory count as equally large
OBJECT_STORE_BYTES = 100 * 2**20  # a small object store is enough, because runs exchange data in files
# The path of a socket may have 103 bytes on macOS and 107 on Linux. Up to 81 of them follow the temporary directory:
# /ray-XXXXXXXX/ray/session_DATE_TIME_PID/sockets/plasma_store
MAX_TEMP_DIR_BYTES = (103 if sys.platform == "darwin" else 107) - 81
# The first message of an HTTP/2 connection, with an empty SETTINGS frame. A gRPC server answers with a SETTINGS frame
# of its own, whose fourth byte is the type of the frame.
HTTP2_PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + bytes((0, 0, 0, 4, 0, 0, 0, 0, 0))
HTTP2_SETTINGS_TYPE = b"\x04"
# These packages affect results or communication between nodes. FFCV is not checked: views are the same without it.
CHECKED_PACKAGES = ("torch", "torchvision", "numpy", "scipy", "scikit-learn", "safetensors", "ray")


class RayStartError(ConfigError):
    """Raised if a local Ray does not start."""


class NodeError(Exception):
    """A failure on other nodes. The arguments are a one-line reason and the Ray node ids."""


class UnusableGpuError(NodeError):
    """A failure for which the node is to blame: its GPU fails the self-test, it hangs, or it has no compiler."""


@contextmanager
def connect_to_ray(address: str | None) -> Iterator[bool]:
    """Connect to Ray, and yield whether it has a dashboard. Without an address, run a local Ray for the block.

    The working directory changes while Ray starts, so no thread that resolves a path may be running.
    """
    logging.getLogger("ray.tune").setLevel(logging.CRITICAL)  # the harness reports each failure in one line
    if address is None and has_several_nodes():  # a command has attached itself to the job by now
        script = display_path(project_root() / JOB_SCRIPT)
        print_notice(f"using one node of this SLURM job; `bash {script} --attach python YOUR_SCRIPT` uses all")
    if address in (None, "local") or "SLURM_JOB_ID" in os.environ:  # this machine is like the workers' machines
        _use_one_arena_on_cpus()
    with ExitStack() as stack:
        # Ray adds the working directory to its workers' sys.path, which could run code from a downloaded folder.
        folder = os.curdir if runs_from_working_folder() else sys.prefix
        with chdir(folder):
            if address is None or address == "local":
                stack.enter_context(use_temporary_token())
                stack.enter_context(_run_local_ray())
                dashboard = None
            else:
                dashboard = _join_cluster(address)
                stack.callback(ray.shutdown)
        yield bool(dashboard)


def _use_one_arena_on_cpus() -> None:
    """Let all threads of the workers allocate from glibc's main arena, unless this machine has a GPU.

    `keep_freed_memory` works only in the main arena, and Ray trains in another thread, which would map and unmap every
    large activation. A worker cannot change this itself, because Ray's threads have created their arenas by then.
    """
    machine = find_local_machine()
    if machine and machine.memory_gb is None:
        os.environ.setdefault(ARENAS_VARIABLE, "1")


@contextmanager
def _run_local_ray() -> Iterator[None]:
    """Run Ray in a new folder, and delete the folder afterwards, unless Ray's logs may explain a failure."""
    folder = _make_private_folder()
    has_failed = False
    try:
        with _start_in_own_process_groups():
            _start_local_ray(folder)
        yield
    except Exception as error:
        has_failed = isinstance(error, RayStartError) or not isinstance(error, UserError | OSError)
        raise
    finally:
        has_died = ray.is_initialized() and not list_nodes()
        ray.shutdown()
        if has_failed or has_died:
            print_notice(f"Ray's logs are in {folder}/ray")
        else:
            shutil.rmtree(folder, ignore_errors=True)


@contextmanager
def _start_in_own_process_groups() -> Iterator[None]:
    """Keep Ray's processes out of this process group, to which `timeout` and `kill %1` send their SIGTERM.

    Ray must outlive the signal, because the runs need it while they stop. Linux still ends Ray if this process is
    killed. On other systems, Ray relies on the shared group for that, so nothing changes there.
    """
    popen = vars(services)["ConsolePopen"]  # Ray has no option for this
    if sys.platform == "linux":
        vars(services)["ConsolePopen"] = partial(popen, process_group=0)
    try:
        yield
    finally:
        vars(services)["ConsolePopen"] = popen


def _make_private_folder() -> str:
    """Return a folder that only this user can enter, because Ray makes its sockets and logs writable for everyone.

    The folder is in RAY_TMPDIR, or else in TMPDIR. If TMPDIR is too long for the paths of Ray's sockets, it is in /tmp.
    """
    chosen = os.environ.get("RAY_TMPDIR")
    parent = os.path.abspath(chosen or gettempdir())
    is_short = len(os.fsencode(parent)) <= MAX_TEMP_DIR_BYTES
    remedy = f"set RAY_TMPDIR to a writable directory whose path has at most {MAX_TEMP_DIR_BYTES} characters"
    if chosen and not is_short:
        raise ConfigError(f"RAY_TMPDIR={chosen} is too long for Ray's sockets", remedy)
    try:
        if is_short:
            return mkdtemp(prefix="ray-", dir=parent)
        return mkdtemp(prefix="ray-", dir="/tmp")
    except OSError as error:
        raise ConfigError(f"Ray cannot create its temporary directory ({error})", remedy) from None


def _start_local_ray(folder: str) -> None:
    """Start Ray in `folder`, and retry if a busy machine exceeds Ray's start-up timeout of 30 s."""
    allows_clusters = ray_constants.ENABLE_RAY_CLUSTER  # False on macOS
    for _ in range(START_ATTEMPTS):
        # Ray has no public way to listen on 127.0.0.1 alone, except for a variable that it reads when it is imported.
        ray_constants.ENABLE_RAY_CLUSTER = False
        try:
            ray.init(
                address="local",
                num_cpus=usable_cores(),
                object_store_memory=OBJECT_STORE_BYTES,
                include_dashboard=False,
                log_to_driver=False,
                logging_level="ERROR",
                _temp_dir=f"{folder}/ray",
            )
            return
        except Exception as error:
            ray.shutdown()
            if "timed out during startup" not in str(error):  # Ray has no special exception for this
                raise
        finally:
            ray_constants.ENABLE_RAY_CLUSTER = allows_clusters
    problem = f"Ray failed to start locally in {START_ATTEMPTS} attempts of 30 s: the machine is too busy"
    raise RayStartError(problem, "run the same command again")


def _join_cluster(address: str) -> str | None:
    """Connect to a cluster, whose nodes then import the code of this process; return its dashboard's URL, if any."""
    if address != "auto":
        _check_reachable(address)
    use_token_of_cluster()
    # a local Ray inherits the variables of this process, but the nodes of a cluster do not
    variables = {name: os.environ[name] for name in RAY_ENVIRONMENT} | {SAFE_PATH_VARIABLE: "1"}
    if ARENAS_VARIABLE in os.environ:
        variables[ARENAS_VARIABLE] = os.environ[ARENAS_VARIABLE]
    try:
        context = ray.init(
            address=address,
            log_to_driver=False,
            logging_level="ERROR",
            runtime_env={"env_vars": variables, "py_modules": [str(PACKAGE_FOLDER)]},
        )
    except AuthenticationError:
        remedy = "set RAY_AUTH_TOKEN_PATH to a file with the cluster's token, or RAY_AUTH_MODE=disabled if it has none"
        raise ConfigError(f"RAY_ADDRESS={mask_secrets(address)}: Ray's token is missing or wrong", remedy) from None
    except (ConnectionError, RuntimeError, ValueError) as error:
        raise ConfigError(f"RAY_ADDRESS={mask_secrets(address)}: {first_line(error)}") from None
    return context.dashboard_url


def _check_reachable(address: str) -> None:
    """Raise ConfigError if Ray is not reachable at the address; `ray.init` would take a long time to fail."""
    setting = f"RAY_ADDRESS={mask_secrets(address)}"
    if address.startswith("ray://"):
        raise ConfigError(f"{setting}: ray:// addresses are not supported", "use host:6379")
    host, _, port = address.rpartition(":")
    if not (host and port.isdecimal() and 0 < int(port) < 2**16):
        raise ConfigError(f"{setting}: must be host:port, auto or local")
    try:
        with socket.create_connection((host.strip("[]"), int(port)), timeout=CONNECT_TIMEOUT_S) as connection:
            if os.environ.get("RAY_USE_TLS", "0") == "0":  # a server that uses TLS expects an encrypted message
                connection.sendall(HTTP2_PREFACE)
                if connection.recv(4)[3:] != HTTP2_SETTINGS_TYPE:
                    raise OSError("another service answered")
    except OSError as error:
        remedy = "start Ray there, or unset RAY_ADDRESS to run on this machine"
        raise ConfigError(f"{setting}: cannot connect to Ray ({error})", remedy) from None


def list_nodes() -> dict[str, dict[str, float]]:
    """Return the resources of each live node, by Ray node id."""
    return {node["NodeID"]: node["Resources"] for node in ray.nodes() if node["Alive"]}


def find_own_node() -> str:
    """Return Ray's id of the node on which this process runs."""
    return str(ray.get_runtime_context().get_node_id())


def name_hosts(nodes: Collection[str]) -> str:
    """Return the host names of the nodes with these ids, alive or dead."""
    return ", ".join(node["NodeManagerHostname"] for node in ray.nodes() if node["NodeID"] in nodes)


def locate_error(error: str, nodes: Collection[str]) -> str:
    """Return an error message that begins with the hosts of these nodes, if any are known."""
    return f"on {name_hosts(nodes)}: {error}" if nodes else error


def pin_to_node(node: str) -> NodeAffinitySchedulingStrategy:
    return NodeAffinitySchedulingStrategy(node, soft=False)


def avoid_nodes(nodes: Sequence[str]) -> dict[str, str]:
    """Return a Ray label selector that excludes the nodes with these ids."""
    return {NODE_LABEL: f"!in({','.join(nodes)})"} if nodes else {}


def package_versions() -> dict[str, str]:
    """Return the versions of Python and of the packages that must be equal on all nodes."""
    versions = {"Python": platform.python_version()}
    for package in CHECKED_PACKAGES:
        try:
            versions[package] = version(package)
        except PackageNotFoundError:
            versions[package] = "none"
    return versions


def check_this_node(versions: Mapping[str, str], folders: Iterable[str]) -> None:
    """Raise ConfigError if this node's package versions differ from the driver's, or a shared folder is missing."""
    name = socket.gethostname()
    for package, installed in package_versions().items():
        if installed != versions[package]:
            remedy = "install the same requirements.lock on all nodes, or share one .venv"
            if installed.endswith("+cpu") != versions[package].endswith("+cpu"):
                remedy = f"on the machine with the CPU build, {CPU_BUILD_REMEDY}"
            raise ConfigError(f"node {name} has {package} {installed} instead of {versions[package]}", remedy)
    for folder in folders:
        if not os.path.isdir(folder):
            remedy = "mount HARNESS_HOME and HARNESS_DATA at the same paths on all nodes"
            raise ConfigError(f"{folder} does not exist on node {name}", remedy)


def inspect_nodes(
    is_local: bool, folders: Sequence[str] = (), tests_gpus: bool = True
) -> tuple[dict[str, Node], dict[str, ConfigError]]:
    """Return the resources and GPU properties of each usable node, and the fault of each other node, by node id."""
    inspect = ray.remote(num_cpus=0, max_calls=1)(_inspect_this_node)
    usable = list_nodes()
    answers = {}
    for node, resources in usable.items():
        lists_gpus = resources.get("GPU", 0) >= 1 and GPU_MEMORY_KEY not in resources
        if lists_gpus or not is_local:
            pinned = inspect.options(scheduling_strategy=pin_to_node(node))
            answers[node] = pinned.remote(package_versions(), folders, lists_gpus, tests_gpus)
    deadline = time.monotonic() + START_TIMEOUT_S
    faults = {}
    for node, answer in answers.items():
        try:
            usable[node] |= extra_gpu_resources(ray.get(answer, timeout=max(0.0, deadline - time.monotonic())))
        except RayError as error:
            del usable[node]
            if node in list_nodes():  # ignore a node that has died in the meantime
                faults[node] = _explain_fault(name_hosts([node]), error)
    return dict(usable), faults


def _inspect_this_node(
    versions: Mapping[str, str], folders: Iterable[str], lists_gpus: bool, tests_gpus: bool
) -> list[tuple[str, int, bool]]:
    check_this_node(versions, folders)
    if not lists_gpus:
        return []
    from harness.core.devices import require_any_gpu  # noqa: PLC0415  # imports torch

    gpus = list_local_gpus()
    if tests_gpus:
        require_any_gpu()
    return gpus


def find_nodes_without_ffcv(nodes: Iterable[str]) -> list[str]:
    """Return the nodes that cannot import FFCV, for example because they lack one of its system libraries."""
    ask = ray.remote(num_cpus=0, max_calls=1)(_can_import_ffcv)
    answers = {node: ask.options(scheduling_strategy=pin_to_node(node)).remote() for node in nodes}
    lacking = []
    for node, answer in answers.items():
        with suppress(RayError):  # a node that has died gets no runs
            if not ray.get(answer, timeout=START_TIMEOUT_S):
                lacking.append(node)
    return lacking


def _can_import_ffcv() -> bool:
    try:
        import_module("harness.data.loading.ffcv_reader")
    except ImportError, OSError:
        return False
    return True


def _explain_fault(host: str, error: RayError) -> ConfigError:
    if isinstance(error, RayTaskError) and isinstance(error.cause, ConfigError):
        return error.cause
    if isinstance(error, GetTimeoutError):
        remedy = "remove this node from the cluster, or restart it"
        return ConfigError(f"node {host} did not respond within {START_TIMEOUT_S:g} s", remedy)
    reason = str(error).strip().splitlines()[-1]
    remedy = "install the same environment as on this machine, and keep other CUDA libraries out of LD_LIBRARY_PATH"
    return ConfigError(f"node {host} cannot run the harness ({reason})", remedy)


def count_places(nodes: Iterable[Node], resources: Resources) -> int:
    """Return how many workers with these resources fit on the nodes when the nodes are idle."""
    places = 0
    for node in nodes:
        by_cores = int(node.get("CPU", 0) // resources.cpus)
        if resources.gpu:
            places += min(by_cores, int(node.get("GPU", 0)) * int(1 / resources.gpu))
        else:
            places += by_cores
    return places


def check_resources_fit(nodes: Sequence[Node], requests: Iterable[Resources]) -> None:
    """Raise ConfigError if a run needs more than the whole cluster has, because it would wait for ever."""
    for resources in dict.fromkeys(requests):
        places = count_places(nodes, resources)
        if places < resources.workers:
            problem = f"a run needs {describe_resources(resources)}, but the Ray cluster has room for {places}"
            if resources.gpu and (idle := describe_idle_gpus(nodes, threads=None)):
                raise ConfigError(f"{problem}: {idle[0]}", MORE_CORES)
            raise ConfigError(problem, "lower HARNESS_DEVICES or HARNESS_THREADS")


def describe_small_gpus(nodes: Mapping[str, Node]) -> str | None:
    """Return a warning if some nodes have smaller GPUs, because a run must fit on any GPU of the cluster."""
    memory_gb = {node: own[GPU_MEMORY_KEY] for node, own in nodes.items() if GPU_MEMORY_KEY in own}
    largest = max(memory_gb.values(), default=0.0)
    small = [node for node, own in memory_gb.items() if own < SIMILAR_MEMORY * largest]
    if not small:
        return None
    problem = f"every run is sized for GPUs of {min(memory_gb.values()):.0f} GB, although others have {largest:.0f} GB"
    return f"{problem}; it may be faster to leave out {name_hosts(small)} (with SLURM, SBATCH=--exclude=NODES)"


def describe_idle_gpus(nodes: Sequence[Node], threads: int | None) -> tuple[str, str] | None:
    """Return the problem and its remedy if workers of `threads` cores cannot use all GPUs of the nodes."""
    gpus = sum(int(node.get("GPU", 0)) for node in nodes)
    idle = gpus - count_places(nodes, Resources(workers=1, cpus=threads or 1, gpu=1.0))
    if not idle:
        return None
    if threads is None:
        return f"{idle} of {gpus} GPUs stay idle, because their nodes have fewer cores than GPUs", MORE_CORES
    return (
        f"with {threads} threads per worker, no cores are left for {idle} of {gpus} GPUs, which stay idle",
        "unset HARNESS_THREADS and `threads` in the site file, so that the GPUs of a node share its cores",
    )
