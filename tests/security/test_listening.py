"""Check that other machines cannot reach the local Ray of a sweep, and that other users cannot reach its files."""

from __future__ import annotations

import ipaddress
import stat
from collections.abc import Iterator
from pathlib import Path

import psutil
import pytest

pytest.importorskip("ray")
import ray

from harness.launch.cluster import connect_to_ray

pytestmark = [pytest.mark.ray, pytest.mark.slow]


@pytest.fixture(scope="module", autouse=True)
def local_ray() -> Iterator[None]:
    """Start a local Ray as a sweep does, and compute something to make sure that its processes have started."""
    with connect_to_ray(None):
        assert ray.get(ray.remote(lambda: 1).remote()) == 1
        yield


def test_a_local_ray_listens_only_on_loopback() -> None:
    """Check that Ray listens only on loopback, because it runs whatever code it is sent."""
    driver = psutil.Process()
    listening = {
        (process.name(), ipaddress.ip_address(each.laddr.ip))
        for process in (driver, *driver.children(recursive=True))
        for each in process.net_connections("inet")
        if each.status == psutil.CONN_LISTEN
    }
    assert {name for name, _ in listening} >= {"gcs_server", "raylet", "ray::RuntimeEnvAgent", "ray::IDLE"}, listening
    for name, address in listening:
        assert (getattr(address, "ipv4_mapped", None) or address).is_loopback, f"{name} listens on {address}"


def test_other_users_cannot_reach_the_files_of_a_local_ray() -> None:
    """Check that only the current user may enter the folder with Ray's sockets, because Ray lets everyone use them."""
    session = Path(ray._private.worker._global_node.get_session_dir_path())
    assert (session / "sockets").is_dir()
    assert stat.S_IMODE(session.parents[1].stat().st_mode) == 0o700
