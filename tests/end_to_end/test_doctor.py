"""Run `harness doctor` against a real Ray cluster of two nodes on this machine."""

import json
import os
import re
import signal
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest

pytest.importorskip("ray")
from harness.cli import main
from harness.data.preparation.prepare import prepare_dataset
from harness.launch.doctor import workers
from harness.launch.ray_cluster import connect_to_ray
from tests.support.local_cluster import LocalCluster
from tests.support.messages import mentions

pytestmark = [pytest.mark.ray, pytest.mark.timeout(900)]


@pytest.fixture(scope="module")
def address() -> Iterator[str]:
    cluster = LocalCluster()
    cluster.add_node(num_cpus=1)
    cluster.add_node(num_cpus=1)
    yield cluster.address
    cluster.shutdown()


def test_every_subject_is_checked_and_no_file_is_left(
    address: str, outside_checkout: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    prepare_dataset("places365-synthetic", outside_checkout / "data", lambda _: None)
    monkeypatch.setenv("RAY_ADDRESS", address)
    monkeypatch.setenv("HARNESS_DATA", str(outside_checkout / "data"))
    monkeypatch.setenv("HARNESS_SCRATCH", str(outside_checkout / "absent"))
    monkeypatch.setenv("HARNESS_THREADS", "2")
    before = sorted(outside_checkout.rglob("*"))

    assert main(["doctor", "13", "--seeds", "1", "--json"]) == 1
    findings = json.loads(capsys.readouterr().out)
    *others, loader, network = findings
    assert [(finding["check"], finding["state"]) for finding in others] == [
        ("storage", "ok"),
        ("data", "ok"),
        ("ray", "ok"),
        ("runs", "fail"),  # no node has two cores
        ("storage", "ok"),
        ("storage", "ok"),
        ("storage", "warn"),
    ], findings
    assert re.search(r"\b[1-9][\d,]* images/s", loader["found"]), loader
    assert (network["state"], mentions(network["where"], 2)) == ("ok", True)
    assert sorted(outside_checkout.rglob("*")) == before


@pytest.mark.soak
def test_a_worker_that_dies_or_hangs_gives_one_line_and_is_not_asked_again(
    address: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    with connect_to_ray(address):
        dying, hanging = workers.start_workers(None)
        answers, (death,) = workers.ask_workers({dying: partial(os._exit, 1), hanging: os.getpid}, "first", "")
        assert list(answers) == [hanging]
        monkeypatch.setattr(workers, "WORKER_LIMIT_S", 0.0)
        answers, (hang,) = workers.ask_workers({dying: os.getpid, hanging: signal.pause}, "second", "")
        assert (answers, death.state, hang.state) == ({}, "fail", "fail")
        assert workers.ask_workers({dying: os.getpid, hanging: os.getpid}, "third", "") == ({}, [])
