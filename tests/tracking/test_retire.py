"""Check how `harness clean --retire` removes runs from the tables."""

from __future__ import annotations

import errno
from collections.abc import Callable
from pathlib import Path
from unittest.mock import Mock

import pytest

from harness.config.expand import expand_table
from harness.config.expanded_table import ExpandedTable
from harness.core import lease
from harness.core.errors import ConfigError
from harness.execution.context import RunContext
from harness.execution.run import execute_run
from harness.launch.plan import read_status
from harness.specs.linear import LinearSpec
from harness.specs.pretraining import PretrainSpec
from harness.specs.run_key import run_key
from harness.tracking.attempts import Attempt
from harness.tracking.cleanup import retire_run
from harness.tracking.records import FEATURES_FOLDER, Record, RunsFolder, write_spec

Tiny = tuple[PretrainSpec, LinearSpec]


def test_retiring_an_encoder_retires_its_evaluations(
    runs: RunsFolder, two_cells: ExpandedTable, write: Callable[..., Record]
) -> None:
    """Check that retiring an encoder retires its evaluations too, but no other runs."""
    for replicate in two_cells.replicates[:2]:
        write(replicate.encoder, "done")
        write(replicate.evaluation, "done")
    mine, other = two_cells.replicates[:2]
    retired = retire_run(runs, mine.encoder_key, "wrong data")
    assert {record.key for record in retired} == {mine.encoder_key, mine.evaluation_key}
    for replicate, expected in ((mine, "missing"), (other, "done")):
        assert read_status(runs, replicate.encoder_key, replicate.encoder) == expected
        assert read_status(runs, replicate.evaluation_key, replicate.evaluation) == expected
    record = runs.read(mine.encoder_key)
    assert record is not None
    assert record.error == "wrong data"


def test_retiring_in_a_read_only_home(
    runs: RunsFolder, tiny: Tiny, write: Callable[..., Record], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Check that retiring a run in a read-only HARNESS_HOME gives a one-sentence error instead of a traceback."""
    key = write(tiny[0], "done").key
    monkeypatch.setattr(Path, "replace", Mock(side_effect=OSError(errno.EROFS, "Read-only file system")))
    with pytest.raises(ConfigError, match=r"cannot be written \(Read-only file system\); run this command as a user"):
        retire_run(runs, key, "wrong data")


def test_retiring_a_candidate_retires_the_choice(runs: RunsFolder, write: Callable[..., Record]) -> None:
    """Check that retiring a fine-tuning also retires the run that selects the best, but not the other fine-tunings."""
    replicate = expand_table("8", "laptop", seeds=1, cell="byol").replicates[0]
    for spec in replicate.specs.values():
        write(spec, "done")
    first, second = (run_key(candidate) for candidate in replicate.candidates)
    assert {record.key for record in retire_run(runs, first, "wrong")} == {first, replicate.evaluation_key}
    assert read_status(runs, second, replicate.candidates[1]) == "done"
    assert {record.key for record in retire_run(runs, replicate.encoder_key, "wrong")} == set(replicate.keys)


def test_a_retired_run_starts_from_scratch(runs: RunsFolder, place: RunContext, tiny: Tiny) -> None:
    """Check that a retired run starts from scratch, with its old files kept and its old metrics replaced."""
    key = write_spec(runs, tiny[0])
    first = execute_run(key, place)
    (runs.attempt_folder(key) / FEATURES_FOLDER).mkdir()
    retire_run(runs, key, "try again")
    again = execute_run(key, place)
    assert again.started_unix_s > first.started_unix_s
    assert again.results == first.results
    aside = runs.run_folder(key) / "attempt-1"
    assert {"record.json", "spool.jsonl", "encoder.safetensors", FEATURES_FOLDER} <= {
        path.name for path in aside.iterdir()
    }
    assert not (runs.attempt_folder(key) / FEATURES_FOLDER).exists(), (
        "the cached features of the retired encoder must be gone"
    )
    steps = [point.step for point in runs.metric_log(key).read()]
    assert steps == sorted(set(steps)), "the old and the new metrics are mixed"


def test_runs_that_cannot_be_retired(
    runs: RunsFolder,
    tiny: Tiny,
    write: Callable[..., Record],
    hold: Callable[[str], Attempt],
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Check that a run cannot be retired while it is running, or if its key is unknown."""
    with pytest.raises(ConfigError, match="there is no run nonsense"):
        retire_run(runs, "nonsense", "why not")
    record = write(tiny[0], "running")
    monkeypatch.setattr(lease, "HEARTBEAT_SECONDS", 0.01)
    hold(record.key)
    with pytest.raises(ConfigError, match="is running"):
        retire_run(runs, record.key, "why not")
