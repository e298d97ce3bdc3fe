"""Check what a job does if some of its nodes do not join Ray; test_real_slurm.py has a real job."""

import os
from pathlib import Path

import pytest
import ray

from harness.launch.slurm.wait_for_nodes import wait_for_nodes
from tests.support.messages import mentions

GPUS = {"node0": 8, "node1": 8, "node2": 5, "node3": 2}


@pytest.mark.parametrize(
    ("joined", "continues", "named"),
    [
        (4, True, ["23 GPUs"]),
        (2, True, ["node2", "node3", 7, 23]),
        (1, False, ["node1", "node2", "node3", "interface"]),
    ],
)
def test_a_job_continues_only_with_at_least_half_of_its_nodes(
    joined: int,
    continues: bool,
    named: list[object],
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    nodes = [{"NodeName": name, "Resources": {"GPU": count}, "Alive": True} for name, count in GPUS.items()]
    for name in list(GPUS)[joined:]:
        (tmp_path / name).touch()
    monkeypatch.setattr(ray, "is_initialized", lambda: True)
    monkeypatch.setattr(ray, "nodes", lambda: nodes[:joined])
    monkeypatch.setenv("RAY_ADDRESS", "node0:20017")

    assert wait_for_nodes(GPUS, tmp_path) == (0 if continues else os.EX_TEMPFAIL)
    assert mentions(capsys.readouterr().out.splitlines()[-1], *named)
