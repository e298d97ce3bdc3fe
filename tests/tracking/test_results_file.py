"""Test how results are exported to a file, and how reports read them from it."""

import gzip
import json
import math
import tempfile
import zlib
from collections.abc import Callable
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from harness.core.errors import ConfigError
from harness.tracking.records import MetricLog, MetricPoint, Record, RunsFolder
from harness.tracking.results import Results
from harness.tracking.results_file import FORMAT_VERSION, ResultsFile, write_results_file
from tests.support.memory_store import MemoryStore, make_record
from tests.support.messages import raises_naming

Make = Callable[..., Record]
A, B, C = "a" * 16, "b" * 16, "c" * 16


@pytest.fixture
def live(runs: RunsFolder, record: Make) -> Results:
    """Return the results of two runs, with values that JSON cannot represent."""
    odd = {"up": math.inf, "down": -math.inf, "x": 0.1 + 0.2}
    one = record(A, results=odd, selection={"scores": [math.inf, 1]}, notes=("passed over",))
    for each in (one, record(B, results={"x": 2.0})):
        runs.write(each)
    spool = MetricLog(runs.attempt_folder(A) / "spool.jsonl")
    spool.append(1, {"loss": 4.0})
    spool.append(2, {"loss": math.inf, "spread": 0.1})
    return Results(runs)


@pytest.mark.parametrize("name", ["results.json", "results.json.gz"])
def test_exported_results_are_read_back_exactly(live: Results, tmp_path: Path, name: str) -> None:
    path = tmp_path / name
    assert write_results_file(path, live, [B, A, C, A], "c0ffee") == 2
    read = ResultsFile(path)
    assert (read.commit, read.keys()) == ("c0ffee", [A, B])
    for key in (A, B, C):
        assert read.record(key) == live.record(key)
        assert read.curve(key) == live.curve(key)
    assert read.record(A) is not None
    assert len(read.curve(A)) == 2
    assert [read.state(key) for key in (A, B, C)] == ["done", "done", "pending"]
    assert read.folder(A) is None


def test_equal_runs_give_identical_files(live: Results, tmp_path: Path) -> None:
    for suffix in ("json", "json.gz"):
        one, other = tmp_path / f"one.{suffix}", tmp_path / f"other.{suffix}"
        write_results_file(one, live, [A, B], "c0ffee")
        write_results_file(other, live, [B, A], "c0ffee")
        assert one.read_bytes() == other.read_bytes()
    assert gzip.decompress((tmp_path / "one.json.gz").read_bytes()) == (tmp_path / "one.json").read_bytes()


def test_the_file_is_strict_json(live: Results, tmp_path: Path) -> None:
    write_results_file(tmp_path / "results.json", live, [A], "c0ffee")

    def no_json(name: str) -> float:
        raise AssertionError(f"{name} is no JSON")

    raw = json.loads((tmp_path / "results.json").read_bytes(), parse_constant=no_json)
    assert raw["form"] == FORMAT_VERSION
    run = raw["runs"][A]
    assert run.keys() == {"stored", "record", "curve", "digest"}
    assert run["record"]["results"]["up"] == {"not_finite": "inf"}
    assert run["curve"]["metrics"] == {"loss": [4.0, {"not_finite": "inf"}], "spread": [None, 0.1]}


def _changed(content: bytes, old: str, new: str) -> bytes:
    assert old.encode() in content
    return content.replace(old.encode(), new.encode(), 1)


@pytest.mark.parametrize(
    ("damage", "name"),
    [
        (lambda content: b"\n\n" + content[:10], "results.json:3"),
        (lambda content: b"\xff" + content, "utf-8"),
        (lambda _: b"[]", "harness export results"),
        (lambda _: b"{}", "harness export results"),
        (lambda content: _changed(content, '"form": 1', '"form": 99'), "99"),
        (lambda content: _changed(content, '"commit"', '"comet"'), "commit"),
        (lambda content: _changed(content, '"x": 2.0', '"x": 3.0'), f"runs.{B}"),
        (lambda content: _changed(content, "passed", "pasted"), f"runs.{A}"),
    ],
)
def test_damaged_files_are_refused(live: Results, tmp_path: Path, damage: Callable[[bytes], bytes], name: str) -> None:
    path = tmp_path / "results.json"
    write_results_file(path, live, [A, B], "c0ffee")
    path.write_bytes(damage(path.read_bytes()))
    with raises_naming(ConfigError, "results.json", name):
        ResultsFile(path)


def test_truncated_and_missing_files_are_refused(live: Results, tmp_path: Path) -> None:
    path = tmp_path / "results.json.gz"
    write_results_file(path, live, [A, B], "c0ffee")
    whole = path.read_bytes()
    for torn in (whole[:-10], whole[: len(whole) // 2], whole[:40] + b"\0\0\0\0" + whole[44:]):
        path.write_bytes(torn)
        with raises_naming(ConfigError, path.name) as refused:
            ResultsFile(path)
        assert isinstance(refused.value.__context__, EOFError | zlib.error | gzip.BadGzipFile)
    path.unlink()
    with raises_naming(ConfigError, path.name, "No such file or directory"):
        ResultsFile(path)


def test_a_value_of_the_wrong_type_is_named(live: Results, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    path = tmp_path / "results.json"
    write_results_file(path, live, [A], "c0ffee")
    raw = json.loads(path.read_text())
    raw["runs"][A]["record"]["results"]["x"] = "much"
    path.write_text(json.dumps(raw))
    monkeypatch.setattr("harness.tracking.results_file._digest", lambda run: run["digest"])
    with raises_naming(ConfigError, path.name, f"runs.{A}.record.results.x", "much"):
        ResultsFile(path).record(A)


def test_definitions_travel_in_the_file(live: Results, tmp_path: Path) -> None:
    path, definitions = tmp_path / "results.json", {"5b+mine": '{"τ": 0.99}'}
    write_results_file(path, live, [A], "c0ffee", definitions)
    assert ResultsFile(path).definitions() == definitions
    whole = path.read_text()
    for true, damaged in (("0.99", "0.98"), ("5b+mine", "5a+mine"), ('"text"', '"test"')):
        path.write_text(whole.replace(true, damaged))
        with pytest.raises(ConfigError, match=r"definitions\.5.\+mine"):
            ResultsFile(path)


class Curve(MemoryStore):
    """The results of a single run, with the given metric values."""

    def __init__(self, points: list[MetricPoint]) -> None:
        super().__init__()
        self._points = points
        self.records = {A: make_record(A, "done")}

    def curve(self, _key: str) -> list[MetricPoint]:
        return self._points


@pytest.mark.slow
@settings(max_examples=40, deadline=None)
@given(
    st.lists(
        st.builds(
            MetricPoint,
            st.integers(0, 2**41),
            st.integers(0, 1000),
            st.dictionaries(st.text(max_size=5), st.floats(), max_size=3),
        ),
        max_size=8,
    )
)
def test_any_curve_is_read_back(points: list[MetricPoint]) -> None:
    with tempfile.TemporaryDirectory() as folder:
        write_results_file(Path(folder) / "results.json", Curve(points), [A], "")
        assert repr(_sorted(ResultsFile(Path(folder) / "results.json").curve(A))) == repr(_sorted(points))


def _sorted(points: list[MetricPoint]) -> list[MetricPoint]:
    return [MetricPoint(point.time_unix_ms, point.step, dict(sorted(point.metrics.items()))) for point in points]


def test_points_between_reports_are_not_exported(live: Results, runs: RunsFolder, tmp_path: Path) -> None:
    runs.metric_log(A).append(3, {"loss": 3.0}, is_brief=True)
    write_results_file(tmp_path / "results.json", live, [A], "")
    assert [point.step for point in live.curve(A)] == [1, 2, 3]
    assert [point.step for point in ResultsFile(tmp_path / "results.json").curve(A)] == [1, 2]
