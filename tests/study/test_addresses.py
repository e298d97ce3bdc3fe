"""Test how a run is named by its key or by its cell."""

from __future__ import annotations

import re
from collections.abc import Callable
from pathlib import Path

import pytest

from harness.config.expand import expand_table
from harness.core.errors import ConfigError
from harness.study.references import resolve_cell, resolve_run_key, suggest_missing_run
from harness.tracking.records import Record, RunsFolder
from tests.support.sweeps import declare


def test_how_a_run_can_be_named(runs: RunsFolder, write: Callable[..., Record]) -> None:
    """Check that a run can be named by its key, the beginning of its key, or its cell and seed."""
    replicates = expand_table("5b", "laptop", cell="byol").replicates
    keys = [write(replicate.encoder, "done").key for replicate in replicates]
    assert resolve_run_key("table5b:byol", "laptop", runs) == resolve_run_key("5b:byol:0", "laptop", runs) == keys[0]
    assert [resolve_run_key(f"5b:byol:{seed}", "laptop", runs) for seed in range(3)] == keys
    for seed in (4, 10**9):
        assert [replicate.seed for replicate in resolve_cell(f"5b:byol:{seed}", "laptop").replicates] == [seed], (
            "seeds beyond the declared ones must be found"
        )
    for key in keys:
        assert resolve_run_key(key, "laptop", runs) == resolve_run_key(key[:8], "laptop", runs) == key


@pytest.mark.parametrize(
    ("address", "said"),
    [
        ("5b:", "name a run by its key, or by table and cell, such as table5b:byol"),
        ("5b:byol:first", "the seed must be a number"),
        ("4a:byol_detection:1", "the seeds of this cell are 0"),
        ("", "matches the keys of 2 runs"),
        ("xyz", "there is no run xyz in "),
    ],
)
def test_an_address_without_a_single_run_is_refused(
    runs: RunsFolder, write: Callable[..., Record], address: str, said: str
) -> None:
    """Check that a name that does not identify a single run, such as `5b:`, is refused with one sentence."""
    for replicate in expand_table("5b", "laptop", seeds=2, cell="byol").replicates:
        write(replicate.encoder, "done")
    with pytest.raises(ConfigError, match=re.escape(said)):
        resolve_run_key(address, "laptop", runs)


def test_the_advice_counts_from_the_first_seed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that the command for seed 101 of a sweep that begins at 100 trains two seeds, and not 102."""
    monkeypatch.setenv("HARNESS_HOME", str(tmp_path))
    declare(["sweep", "byol_r50_300ep", "--first-seed", "100", "--name", "mine"])
    assert "--seeds 2 " in suggest_missing_run("mine:byol_r50_300ep:101", "laptop")
    assert "--seeds 2 " in suggest_missing_run("5b:byol:1", "laptop")
