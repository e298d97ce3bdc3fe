"""Check which nodes of a cluster get runs."""

from __future__ import annotations

from pathlib import Path

import pytest

pytest.importorskip("ray.tune")
from harness.scheduling import nodes


def test_runs_on_a_node_that_leaves_are_asked_to_stop(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that a node that will be shut down gets no more runs, and that its runs are asked to stop."""
    monkeypatch.setattr(nodes, "alive_nodes", lambda: {"a1": {"CPU": 4.0}, "b2": {"CPU": 8.0}})
    monkeypatch.setattr(nodes, "draining_nodes", lambda: {"a1"})
    assert nodes.usable_nodes(tmp_path / "stop") == {"b2": {"CPU": 8.0}}
    assert [path.name for path in tmp_path.iterdir()] == ["stop-a1"]
