"""Kill a search twice, and check that it goes on where it was."""

from pathlib import Path

import pytest

from harness.config.experiment.cells import UNTRAINED_CELL
from harness.tracking.records import RunsFolder
from tests.support.checkout import Checkout
from tests.support.processes import Child
from tests.support.sweeps import expand_named

SEARCH = ("search", "byol_r50_300ep", "--over", "optimizer.base_lr=log:0.001:2", "--trials", "3", "--seeds", "1")


def end_times(runs: RunsFolder) -> dict[str, float | None]:
    """Return when each finished run has ended."""
    records = (runs.read(key) for key in runs.keys())  # noqa: SIM118  # Runs is not a mapping
    return {record.key: record.ended_unix_s for record in records if record is not None and record.state == "done"}


@pytest.mark.soak
@pytest.mark.ray
@pytest.mark.timeout(1200)
def test_a_killed_search_goes_on(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("killed", "undisturbed"):
        (tmp_path / name).mkdir()
    checkout = Checkout(tmp_path / "killed", epochs=8)
    undisturbed = Checkout(tmp_path / "undisturbed", epochs=8)
    assert undisturbed.harness(*SEARCH, "--name", "mine").returncode == 0
    runs = RunsFolder(checkout.home / "runs")
    for finished in (1, 2):
        with Child(**checkout.command(*SEARCH, "--name", "mine")) as driver:
            driver.until(lambda least=finished: len(end_times(runs)) >= least)
            driver.kill()
    before = end_times(runs)
    assert checkout.harness(*SEARCH, "--name", "mine").returncode == 0
    after = end_times(runs)
    assert {key: after[key] for key in before} == before
    for file in ("mine/supporting/mine.details.csv", "mine/supporting/mine.best.details.csv"):
        found, expected = ((one.home / "experiments" / file).read_text() for one in (checkout, undisturbed))
        assert found == expected
    monkeypatch.setenv("HARNESS_ROOT", str(checkout.root))
    monkeypatch.setenv("HARNESS_HOME", str(checkout.home))
    search = expand_named("mine")
    best = expand_named("mine.best")
    trained = {cell_seed.encoder_key for cell_seed in search.cell_seeds if cell_seed.cell_id != UNTRAINED_CELL}
    assert len(trained) == 3
    assert trained <= after.keys()
    assert best.runs().keys() <= after.keys()
    assert {cell_seed.seed for cell_seed in best.cell_seeds} == {1}
