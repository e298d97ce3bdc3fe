"""Check that all nodes of a cluster have the same versions of Python and of packages as this process."""

from __future__ import annotations

import platform
import time
from importlib.metadata import PackageNotFoundError, version

import ray
from ray.exceptions import GetTimeoutError, RayError, RayTaskError

from harness.core.errors import ConfigError
from harness.launch.nodes import NODE_TIMEOUT_S, alive_nodes, pin_to_node

# The versions of these packages affect results, or must be equal on all nodes so that the nodes can communicate.
# FFCV is not in the list, because nodes without FFCV create the same views with torchvision.
CHECKED_PACKAGES = ("torch", "torchvision", "numpy", "scipy", "scikit-learn", "safetensors", "ray")
VERSIONS_REMEDY = "install the same requirements.lock on all nodes, or share one .venv"
DEATH_DETECTION_S = 30.0  # seconds until Ray notices that a node was killed


def package_versions() -> dict[str, str]:
    """Return the versions of Python and of the packages in CHECKED_PACKAGES that this process uses."""
    return {"Python": platform.python_version()} | {name: _installed_version(name) for name in CHECKED_PACKAGES}


def describe_version_mismatch(installed: dict[str, str], expected: dict[str, str]) -> str:
    """Describe how the versions on a node differ from the expected versions; return an empty text if they are equal."""
    return " and ".join(
        f"{name} {installed[name]} instead of {wanted}"
        for name, wanted in expected.items()
        if installed[name] != wanted
    )


def check_node_versions() -> None:
    """Raise ConfigError if a node has other package versions than this process, or if it cannot import the code."""
    read_versions = ray.remote(num_cpus=0)(package_versions)
    nodes = [node for node in ray.nodes() if node["Alive"]]
    answers = [read_versions.options(scheduling_strategy=pin_to_node(node["NodeID"])).remote() for node in nodes]
    for node, answer in zip(nodes, answers, strict=True):
        name = node["NodeManagerHostname"]
        try:
            mismatch = describe_version_mismatch(ray.get(answer, timeout=NODE_TIMEOUT_S), package_versions())
        except GetTimeoutError:
            remedy = "remove this node from the cluster, or restart it"
            raise ConfigError(f"node {name} did not answer within {NODE_TIMEOUT_S:g} s", remedy) from None
        except RayError as error:
            if not isinstance(error, RayTaskError) and _wait_for_node_death(node["NodeID"]):
                continue
            reason = str(error).strip().splitlines()[-1]
            raise ConfigError(f"node {name} cannot run the harness ({reason})", "set it up like this machine") from None
        if mismatch:
            raise ConfigError(f"node {name} has {mismatch}", VERSIONS_REMEDY)


def _wait_for_node_death(node: str) -> bool:
    """Return whether a node has failed.

    Wait up to DEATH_DETECTION_S, because Ray lists killed nodes as alive for a while.
    """
    deadline = time.monotonic() + DEATH_DETECTION_S
    while node in alive_nodes():
        if time.monotonic() > deadline:
            return False
        time.sleep(1)
    return True


def _installed_version(package: str) -> str:
    try:
        return version(package)
    except PackageNotFoundError:
        return "none"
