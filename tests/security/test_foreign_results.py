"""Check that untrusted results files are read as plain data with limits, and refused in one sentence if invalid."""

import json
import math
from pathlib import Path
from types import NoneType
from typing import Any

import pytest

from harness.cli import main
from harness.core.errors import ConfigError
from harness.planning.site import read_site
from harness.reporting.frame import tabulate_curves, tabulate_results
from harness.tracking.records import RecordError, RunsFolder
from harness.tracking.results_file import FORMAT_VERSION, ResultsFile, _digest
from tests.support.messages import raises_naming
from tests.support.written_runs import VALID_TOP1, write_run, write_sweep

KEY = "a" * 16
HEAD = {"form": FORMAT_VERSION, "commit": "c", "versions": {}, "definitions": {}}


def written(path: Path, run: Any) -> Path:
    """Write a results file with the given content and a valid digest."""
    if isinstance(run, dict):
        run["digest"] = _digest(run)
    path.write_text(json.dumps({**HEAD, "runs": {KEY: run}}))
    return path


@pytest.mark.parametrize(
    ("content", "cause", "name"),
    [
        ("[" * 500_000, RecursionError, "results.json"),
        ('{"a":' * 500_000, RecursionError, "results.json"),
        ('{"form": ' + "9" * 100_000 + "}", ValueError, "results.json"),
        ('{"form": {"not_finite": []}}', TypeError, "results.json"),
        ('{"form": {"not_finite": "x"}}', ValueError, "results.json"),
        ("[]", NoneType, "harness export results"),
        (json.dumps({**HEAD, "runs": {KEY: 3}}), NoneType, f"runs.{KEY}"),
        (json.dumps({**HEAD, "runs": {KEY: {"digest": 3}}}), NoneType, f"runs.{KEY}"),
        (json.dumps({**HEAD, "runs": []}), NoneType, "runs"),
        (
            json.dumps({**HEAD, "runs": {KEY: {"x": 0}}}).replace("0}", "[" * 400 + "]" * 400 + "}"),
            NoneType,
            f"runs.{KEY}",
        ),
    ],
)
def test_invalid_files_give_one_sentence(content: str, cause: type, name: str, tmp_path: Path) -> None:
    path = tmp_path / "results.json"
    path.write_text(content)
    with raises_naming(ConfigError, name) as caught:
        ResultsFile(path)
    assert isinstance(caught.value.__context__, cause)
    assert "\n" not in str(caught.value)


@pytest.mark.parametrize(
    "run",
    [
        {"curve": 3},
        {"curve": {"metrics": []}},
        {"curve": {"time_unix_ms": [1], "step": [1], "metrics": {"loss": ["high"]}}},
        {"curve": {"time_unix_ms": [1], "step": [10**308], "metrics": {}}},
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
        with raises_naming(RecordError, path) as raised:
            runs.read(KEY)
        assert isinstance(raised.value.__context__, RecursionError | ValueError)


@pytest.mark.usefixtures("without_mlflow")
def test_scores_too_large_to_draw_count_as_not_finite(own_checkout: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(own_checkout)
    sweep = write_sweep(rates=(0.1, 0.2, 0.3))
    runs = read_site().store
    for cell_seed, score in zip(sweep.cell_seeds, (1e308, -1e308), strict=False):
        write_run(runs, cell_seed.evaluation, results={VALID_TOP1: score})
        runs.metric_log(cell_seed.encoder_key).append(4, {"pretrain.loss": score})
    assert main(["export", "results", "--out", "forged.json"]) == 0
    assert main(["report", "rates", "--from", "forged.json"]) == 0

    forged = ResultsFile(Path("forged.json"))
    scores = tabulate_results(sweep, forged).query(f"metric == '{VALID_TOP1}'")
    assert list(scores["not_finite"]) == [True, True, False]
    assert list(tabulate_curves(sweep, forged).query("update == 4")["value"]) == [math.inf, -math.inf]
