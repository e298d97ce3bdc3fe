"""Test the script that passes EC2's notice to Ray, with a simulated metadata service."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import pytest
import yaml

from harness.core.paths import project_root

SCRIPT = project_root() / "cluster" / "ray" / "spot_notice.sh"
pytestmark = pytest.mark.skipif(shutil.which("curl") is None, reason="no curl here")


@pytest.fixture
def answers(monkeypatch: pytest.MonkeyPatch) -> Iterator[list[int]]:
    """Simulate the service, which requires a token; yield the statuses with which it will still answer."""
    left = [404, 500, 404, 200]

    class Service(BaseHTTPRequestHandler):
        def do_PUT(self) -> None:
            valid = self.path == "/latest/api/token" and "X-aws-ec2-metadata-token-ttl-seconds" in self.headers
            self.answer(200 if valid else 400, b"secret")

        def do_GET(self) -> None:
            asked = self.path, self.headers["X-aws-ec2-metadata-token"]
            valid = asked == ("/latest/meta-data/spot/instance-action", "secret")
            self.answer(left.pop(0) if valid else 401, b'{"action": "terminate"}')

        def answer(self, status: int, content: bytes) -> None:
            self.send_response(status)
            self.end_headers()
            self.wfile.write(content)

    with HTTPServer(("127.0.0.1", 0), Service) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        monkeypatch.setenv("AWS_EC2_METADATA_SERVICE_ENDPOINT", f"http://127.0.0.1:{server.server_port}")
        yield left
        server.shutdown()


def test_only_a_notice_drains_the_node(answers: list[int]) -> None:
    """Check that errors of the service are not taken for a notice, and that the workers on EC2 start the script."""
    (called,) = subprocess.check_output([SCRIPT, "echo", "0"], text=True).splitlines()
    assert called.startswith("drain-node --reason DRAIN_NODE_REASON_PREEMPTION")
    assert answers == []
    assert SCRIPT.name in yaml.safe_load(SCRIPT.with_name("aws.yaml").read_text())["worker_start_ray_commands"][-1]


@pytest.mark.ray
@pytest.mark.soak
@pytest.mark.usefixtures("answers")
def test_a_sweep_sees_that_the_node_leaves() -> None:
    """Check with a real Ray that the script drains the node on which it runs."""
    ray = pytest.importorskip("ray")
    from harness.launch.nodes import current_node_id, draining_nodes  # noqa: PLC0415  # imports Ray
    from harness.launch.ray_cluster import connect_to_ray  # noqa: PLC0415  # imports Ray

    with connect_to_ray(None):
        assert ray.util.placement_group([{"CPU": 1}]).wait(60)  # Ray would end an idle node at once
        address = {"RAY_ADDRESS": ray.get_runtime_context().gcs_address}
        address["RAY_ENABLE_WINDOWS_OR_OSX_CLUSTER"] = "0"  # this Ray listens only on 127.0.0.1
        subprocess.run([SCRIPT, Path(sys.executable).with_name("ray"), "0"], env=os.environ | address, check=True)
        assert draining_nodes() == {current_node_id()}
