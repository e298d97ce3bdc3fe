"""Test what `harness doctor` says about the network between nodes."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from harness.launch.doctor.network import NetworkSpeed, judge_network, read_transport

RDMA_LOG = """a:1:1 [0] NCCL INFO Using network IB
a:1:1 [0] NCCL INFO Channel 00/0 : 8[0] -> 0[0] [receive] via NET/IB/0/GDRDMA
"""


def test_the_transport_is_read_from_the_log() -> None:
    """Check that RDMA and TCP are told apart, and that a log of another form is not taken for either."""
    assert read_transport(RDMA_LOG) == "IB with GPUDirect RDMA"
    assert read_transport("a:1:1 [0] NCCL INFO Using network Socket\n") == "Socket"
    assert read_transport("") == "an unknown transport"


@pytest.mark.parametrize(
    ("gb_s", "transport", "state"), [(40.0, "IB", "ok"), (3.0, "IB", "warn"), (12.0, "Socket", "warn")]
)
def test_the_slowest_gpu_decides(gb_s: float, transport: str, state: str) -> None:
    """Check that one GPU with TCP or a slow connection causes a warning, which names NCCL's variables."""
    result = judge_network([NetworkSpeed(45.0, 20.0, "IB"), NetworkSpeed(gb_s, 31.0, transport)], 2, on_gpus=True)
    assert result.state == state
    assert f"2 GPUs on 2 nodes: {gb_s:g} GB/s, latency 31 us, over IB" in result.found
    assert "NCCL_SOCKET_IFNAME" in result.remedy


def test_gpus_without_a_link_of_their_own_add_no_transport() -> None:
    """Check that GPUs that reach other nodes only through a neighbour do not look like GPUs without GPUDirect."""
    speeds = [NetworkSpeed(45.0, 20.0, read_transport(log)) for log in (RDMA_LOG, RDMA_LOG.splitlines()[0])]
    assert judge_network(speeds, 2, on_gpus=True).found.endswith("over IB with GPUDirect RDMA")


@pytest.mark.parametrize(("free", "state"), [(4.0, "ok"), (3.5, "warn")])
def test_each_gpu_measures_unless_runs_use_one(free: float, state: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """Check the rank and GPU of each process, and that none starts beside a run, whose memory it could take."""
    node_probe = pytest.importorskip("harness.launch.doctor.node_probe")
    nodes = [
        {"NodeID": name, "NodeManagerAddress": f"10.0.0.{number}", "Resources": {"CPU": 8.0, "GPU": gpus}}
        for number, (name, gpus) in enumerate((("head", 0.0), ("a", 2.0), ("b", 2.0)))
    ]
    started: list[tuple[object, ...]] = []

    def place_task(scheduling_strategy: str) -> SimpleNamespace:
        def start(*arguments: object) -> object:
            started.append((scheduling_strategy, *arguments))
            return NetworkSpeed(45.0, 20.0, "IB") if arguments else 1234

        return SimpleNamespace(remote=start)

    monkeypatch.setattr(node_probe, "pin_to_node", str)
    monkeypatch.setattr(node_probe.ray, "remote", lambda **_: lambda _: SimpleNamespace(options=place_task))
    monkeypatch.setattr(node_probe.ray, "get", lambda answer, **_: answer)
    monkeypatch.setattr(node_probe.ray, "available_resources", lambda: {"GPU": free})
    (result,) = node_probe._check_network(nodes)
    places = (("a", 0), ("a", 1), ("b", 0), ("b", 1))
    measuring = [(node, "tcp://10.0.0.1:1234", rank, 4, gpu) for rank, (node, gpu) in enumerate(places)]
    assert (result.state, started) == (state, [("a",), *measuring] if state == "ok" else [])
