"""Test that `harness smoke-test` finds, within a few steps, faults that otherwise appear at the end of a run."""

import json
from pathlib import Path

import pytest

from harness.core.errors import PROCESS_DIED
from harness.data.storage.manifest import FORMAT_VERSION
from harness.tracking.records import RunsFolder
from tests.support.checkout import Checkout
from tests.support.messages import mentions
from tests.support.planted_faults import CELLS, assert_smoke_test_finds, problems_by_row

pytestmark = [pytest.mark.ray, pytest.mark.timeout(1200)]


@pytest.mark.soak
def test_faults_at_the_end_of_a_run_are_found(tmp_path: Path) -> None:
    """Check that faults that would otherwise cost a whole training run are found.

    The faults are an encoder that cannot be saved, a disk without space for checkpoints, a process that dies, and an
    evaluation that cannot read its images. test_nodes.py tests the first fault alone, on a cluster.
    """
    assert_smoke_test_finds(tuple(CELLS), tmp_path)


@pytest.mark.soak
def test_a_rank_that_dies_or_hangs_at_the_end_is_found(tmp_path: Path) -> None:
    checkout = Checkout(tmp_path, cells={"dying": {}, "hanging": {"objective.normalization": "layer"}})
    checkout.change("launch/short_runs.py", "RANK_TIMEOUT_S = 300.0", "RANK_TIMEOUT_S = 20.0")
    checkout.plant(
        "training/pretraining.py",
        "        outputs = self.train_on(",
        "        if self.ranks.plan.rank == 1 and step == self.total - 1:\n"
        '            hangs = self.spec.objective.normalization == "layer"\n'
        f'            __import__("tempfile").mkstemp(prefix=f"fault-{{hangs}}-", dir="{tmp_path}")\n'
        '            __import__("time").sleep(60) if hangs else __import__("os")._exit(3)\n',
    )
    ended = checkout.harness("smoke-test", "table5b", HARNESS_DEVICES="2")
    assert ended.returncode == 1, ended.stdout + ended.stderr
    found = problems_by_row(ended)
    assert PROCESS_DIED in found["dying"]
    assert "Timed out" in found["hanging"]
    faults = [len(list(tmp_path.glob(f"fault-{hangs}-*"))) for hangs in (False, True)]
    assert sorted(faults) == [1, 2], "each run has two attempts, and the smoke test itself kills one of the four"


@pytest.mark.soak
def test_a_sound_table_is_trained_killed_resumed_and_timed(tmp_path: Path) -> None:
    """Check that `harness smoke-test` trains, resumes a killed run and measures the speed if it finds no problem.

    The smoke test kills and resumes a pretraining run with two workers. Afterwards, `harness plan` uses the
    measured speed.
    """
    checkout = Checkout(tmp_path)
    ended = checkout.harness("smoke-test", "table5b", HARNESS_DEVICES="2")
    assert ended.returncode == 0, ended.stdout + ended.stderr
    runs = RunsFolder(checkout.home / "smoke-test" / "runs")
    records = [record for record in map(runs.read, runs.keys()) if record]
    assert [record.state for record in records] == ["done"] * 4
    pretrainings = [record for record in records if record.kind == "pretrain"]
    assert {record.environment["world"] for record in pretrainings} == {2}
    assert all(record.cost["update_s"] > 0 for record in pretrainings)
    assert (checkout.home / "smoke-test" / "killed").exists()
    plan = json.loads(checkout.harness("plan", "table5b", "--json").stdout)
    assert any(speed["measured_runs"] for speed in plan["speeds"])


@pytest.mark.soak
def test_a_batch_that_does_not_fit_is_refused(tmp_path: Path) -> None:
    """Check that a batch that exceeds the GPU memory is refused before any run starts; Ray simulates a small GPU."""
    checkout = Checkout(tmp_path)
    ended = checkout.harness("smoke-test", "table5b", RAY_OVERRIDE_RESOURCES='{"GPU": 1, "gpu_memory_gb": 2}')
    assert ended.returncode == 2, ended.stdout + ended.stderr
    assert "GB" in ended.stderr, ended.stderr
    assert ended.stderr.count("\n") == 1


def test_an_incompatible_dataset_is_reported_at_once(tmp_path: Path) -> None:
    checkout = Checkout(tmp_path)
    folder = checkout.home / "data" / "imagenet"
    folder.mkdir(parents=True)
    (folder / "manifest.json").write_text(json.dumps({"format": 77}))
    ended = checkout.harness("smoke-test", "table5b", "--profile", "imagenet")
    assert ended.returncode == 2
    assert mentions(ended.stderr, 77, FORMAT_VERSION, "harness prepare imagenet --source")
