"""Check the connection to Ray: problems are reported within seconds, in one sentence."""

from __future__ import annotations

import socket
import threading

import pytest

from harness.core.errors import ConfigError
from harness.launch import ray_cluster
from harness.launch.ray_cluster import connect_and_check_nodes

pytest.importorskip("ray")


def test_a_closed_port_is_reported_at_once(monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that a closed port is reported without calling Ray, which would retry for minutes."""
    monkeypatch.setattr(ray_cluster.ray, "init", pytest.fail)
    with socket.socket() as free:
        free.bind(("127.0.0.1", 0))
        address = f"127.0.0.1:{free.getsockname()[1]}"  # the port is taken, but nobody listens there
        with pytest.raises(ConfigError, match="no Ray answers there"), connect_and_check_nodes(address):
            pass


@pytest.mark.parametrize("said", [b"", b"SSH-2.0-OpenSSH_9.2\r\n"], ids=["a dead tunnel", "another service"])
def test_another_service_than_ray_is_reported_at_once(said: bytes, monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that a service other than Ray is reported immediately, also if RAY_ADDRESS=auto finds its address."""
    monkeypatch.setattr(ray_cluster.ray, "init", pytest.fail)
    with socket.create_server(("127.0.0.1", 0)) as server:

        def answer() -> None:
            for _ in range(2):
                connection, _ = server.accept()
                connection.sendall(said)
                connection.close()

        threading.Thread(target=answer, daemon=True).start()
        address = f"127.0.0.1:{server.getsockname()[1]}"
        monkeypatch.setattr(ray_cluster, "read_ray_address", lambda: address)
        for told in (address, "auto"):
            with (
                pytest.raises(ConfigError, match=f"RAY_ADDRESS={told}: no Ray answers there"),
                connect_and_check_nodes(told),
            ):
                pass


def test_an_address_that_does_not_answer_is_given_up(monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that a connection to an address behind a silent firewall ends with an error after a few seconds."""
    tried: list[tuple[object, float]] = []

    def swallowed(address: object, timeout: float) -> None:
        tried.append((address, timeout))
        raise TimeoutError("timed out")

    monkeypatch.setattr(ray_cluster.socket, "create_connection", swallowed)
    with (
        pytest.raises(ConfigError, match=r"RAY_ADDRESS=head:6379: no Ray answers there"),
        connect_and_check_nodes("head:6379"),
    ):
        pass
    assert tried == [(("head", 6379), ray_cluster.CONNECT_TIMEOUT_S)]
    assert ray_cluster.CONNECT_TIMEOUT_S <= 6


@pytest.mark.parametrize("address", ["head", "head:", ":6379", "head:port", "head:99999"])
def test_a_malformed_address_is_explained(address: str) -> None:
    """Check that the error for a malformed RAY_ADDRESS explains the valid format."""
    with pytest.raises(ConfigError, match="must be host:port"), connect_and_check_nodes(address):
        pass


def test_the_ray_client_is_refused() -> None:
    """Check that ray:// addresses are refused: the sweep would run without this process's terminal and signals."""
    refusal = r"ray://\*\*\*@head:10001: ray:// addresses are not supported; use host:6379"
    with pytest.raises(ConfigError, match=refusal), connect_and_check_nodes("ray://user:secret@head:10001"):
        pass


@pytest.mark.parametrize("busy", [1, ray_cluster.START_ATTEMPTS])
def test_a_slow_start_of_ray_is_retried(busy: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that Ray's startup is retried after its timeout of 30 s on a busy machine, a limited number of times."""
    begun: list[str] = []

    def init(address: str, **_options: object) -> None:
        begun.append(address)
        if len(begun) <= busy:
            raise Exception("The current node timed out during startup. This could happen")  # Ray's real message

    monkeypatch.setattr(ray_cluster.ray, "init", init)
    monkeypatch.setattr(ray_cluster.ray, "shutdown", lambda: None)
    monkeypatch.setattr(ray_cluster.ray, "nodes", lambda: [{"NodeID": "one", "Alive": True, "Resources": {"CPU": 2.0}}])
    if busy == ray_cluster.START_ATTEMPTS:
        with pytest.raises(ConfigError, match="too busy; run the same command again"), connect_and_check_nodes(None):
            pass
    else:
        with connect_and_check_nodes(None) as nodes:
            assert nodes == [{"CPU": 2.0}]
    assert begun == ["local"] * min(busy + 1, ray_cluster.START_ATTEMPTS)


def test_other_errors_of_ray_are_not_retried(monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that errors in Ray's startup that waiting cannot fix are raised unchanged."""
    monkeypatch.setattr(ray_cluster.ray, "init", lambda **_options: (_ for _ in ()).throw(OSError("no sockets left")))
    with pytest.raises(OSError, match="no sockets left"), connect_and_check_nodes(None):
        pass
