"""Check that untrusted results files are read as plain data with limits, and refused in one sentence if invalid."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from harness.core.errors import ConfigError
from harness.tracking.records import RecordError, RunsFolder
from harness.tracking.results_file import FORMAT_VERSION, ResultsFile, _digest

KEY = "a" * 16
HEAD = {"form": FORMAT_VERSION, "commit": "c", "definitions": {}}


def written(path: Path, run: Any) -> Path:
    """Write a results file with the given content and a valid digest."""
    if isinstance(run, dict):
        run["digest"] = _digest(run)
    path.write_text(json.dumps({**HEAD, "runs": {KEY: run}}))
    return path


@pytest.mark.parametrize(
    ("content", "words"),
    [
        ("[" * 500_000, "nests too deeply"),
        ('{"a":' * 500_000, "nests too deeply"),
        ('{"form": ' + "9" * 100_000 + "}", "is damaged"),
        ('{"form": {"not_finite": []}}', "is damaged"),
        ('{"form": {"not_finite": "x"}}', "is damaged"),
        ("[]", "is not a results file"),
        (json.dumps({**HEAD, "runs": {KEY: 3}}), f"runs.{KEY}: is damaged, its digest differs"),
        (json.dumps({**HEAD, "runs": {KEY: {"digest": 3}}}), f"runs.{KEY}: is damaged, its digest differs"),
        (json.dumps({**HEAD, "runs": []}), "runs: is missing or damaged"),
        (
            json.dumps({**HEAD, "runs": {KEY: {"x": 0}}}).replace("0}", "[" * 400 + "]" * 400 + "}"),
            f"runs.{KEY}: is damaged, its digest differs",
        ),
    ],
)
def test_invalid_files_give_one_sentence(content: str, words: str, tmp_path: Path) -> None:
    path = tmp_path / "results.json"
    path.write_text(content)
    with pytest.raises(ConfigError) as caught:
        ResultsFile(path)
    assert words in str(caught.value)
    assert "\n" not in str(caught.value)


@pytest.mark.parametrize(
    "run",
    [
        {"curve": 3},
        {"curve": {"metrics": []}},
        {"curve": {"time_unix_ms": [1], "step": [1], "metrics": {"loss": ["high"]}}},
        {"curve": {"time_unix_ms": ["now"], "step": [1], "metrics": {}}},
        {"curve": {"time_unix_ms": [1, 2], "step": [1], "metrics": {}}},
        {"curve": {"time_unix_ms": [1], "step": [1], "metrics": {"loss": []}}},
        {"record": {"key": KEY}},
        {"record": {"key": KEY, "results": {"x": "many"}}},
        {"stored": [], "record": [], "curve": []},
    ],
)
def test_every_part_of_a_file_is_validated(run: dict[str, Any], tmp_path: Path) -> None:
    """Check that each part of a file is validated when it is read, even if its digest is correct."""
    read = ResultsFile(written(tmp_path / "results.json", run))
    with pytest.raises(ConfigError, match=rf"results\.json: runs\.{KEY}\."):
        (read.state(KEY), read.record(KEY), read.curve(KEY))


def test_an_invalid_record_is_reported_with_its_run(tmp_path: Path) -> None:
    """Check that an invalid record gives a clear error, even if the record nests too deeply for Python."""
    runs = RunsFolder(tmp_path)
    path = runs.attempt_folder(KEY) / "record.json"
    path.parent.mkdir()
    for content in ("[" * 500_000, '{"key": ' + "9" * 100_000 + "}", "3", '{"key": 3}'):
        path.write_text(content)
        with pytest.raises(RecordError, match=r"record\.json is not a valid record .*delete this file to run it again"):
            runs.read(KEY)
