"""Check which nodes of a cluster get runs."""

from __future__ import annotations

from pathlib import Path
from types import SimpleNamespace

import pytest

pytest.importorskip("ray.tune")
from ray.exceptions import RayTaskError, WorkerCrashedError

from harness.core.errors import ConfigError
from harness.launch import nodes
from tests.support.old_driver import OLD_DRIVER_MESSAGE, install_old_driver


def test_runs_on_a_node_that_leaves_are_asked_to_stop(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that a node that will be shut down gets no more runs, and that its runs are asked to stop."""
    monkeypatch.setattr(nodes, "alive_nodes", lambda: {"a1": {"CPU": 4.0}, "b2": {"CPU": 8.0}})
    monkeypatch.setattr(nodes, "draining_nodes", lambda: {"a1"})
    assert nodes.usable_nodes(tmp_path / "stop") == {"b2": {"CPU": 8.0}}
    assert [path.name for path in tmp_path.iterdir()] == ["stop-a1"]


def test_a_driver_that_is_too_old_is_refused_before_any_run(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that a GPU that Ray counts but torch cannot use ends the sweep at once, and that a lost probe does not."""

    def ask_node(_answer: str) -> object:
        try:
            return nodes.list_local_gpus()
        except Exception as error:
            raise RayTaskError("list_local_gpus", "", error).as_instanceof_cause() from None

    def lose_process(_answer: str) -> None:
        raise WorkerCrashedError

    install_old_driver(tmp_path, monkeypatch)
    task = SimpleNamespace(options=lambda **_options: SimpleNamespace(remote=lambda: "answer"))
    ray = SimpleNamespace(
        remote=lambda **_options: lambda _function: task, wait=lambda answers, **_options: (answers, []), get=ask_node
    )
    monkeypatch.setattr(nodes, "ray", ray)
    monkeypatch.setattr(nodes, "pin_to_node", str)
    monkeypatch.setattr(nodes, "alive_nodes", lambda: {"a1": {"GPU": 1.0}})
    with pytest.raises(ConfigError, match=OLD_DRIVER_MESSAGE) as caught:
        nodes.node_resources()
    assert "\n" not in str(caught.value)
    ray.get = lose_process
    assert nodes.node_resources() == [{"GPU": 1.0}]
