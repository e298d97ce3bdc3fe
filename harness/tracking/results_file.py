"""Export run results to a single file, and read them back.

An exported file gives the same table entries as the original records.
The file is written atomically, and is always identical for the same runs. If its name ends in .gz, it is compressed.
"""

import gzip
import json
import math
import re
import subprocess
import zlib
from collections.abc import Iterable, Iterator, Mapping
from contextlib import nullcontext, suppress
from dataclasses import asdict
from pathlib import Path
from typing import Any

from harness.core.errors import ConfigError
from harness.core.files import open_durably
from harness.core.from_dict import StructureError, from_dict
from harness.core.paths import PACKAGE_FOLDER, display_path
from harness.core.version import VERSION
from harness.tracking.inputs import OUTDATED
from harness.tracking.records import MetricPoint, Record, digest_json
from harness.tracking.results import Results

FORMAT_VERSION = 1  # version of the file format; increase it when older code would misunderstand the file
_HEADER_FIELDS = {"form": int, "commit": str, "versions": dict, "definitions": dict, "runs": dict}
_GZIP_MAGIC = b"\x1f\x8b"
_NOT_FINITE = "not_finite"  # this key marks NaN and infinite numbers, which JSON does not have


class ResultsFile(Results):
    """The results in an exported file. The data of each run is parsed when it is first requested."""

    def __init__(self, path: Path) -> None:
        super().__init__()
        self._path = path
        self._records: dict[str, Record] = {}
        raw = _read_checked(path)
        self.commit: str = raw["commit"]
        self.versions: dict[str, str] = raw["versions"]  # the harness version at each commit, or "" if unknown
        self._runs: dict[str, dict[str, Any]] = raw["runs"]
        self._definitions: dict[str, dict[str, str]] = raw["definitions"]

    def definitions(self) -> dict[str, str]:
        return {name: definition["text"] for name, definition in self._definitions.items()}

    def keys(self) -> list[str]:
        return list(self._runs)

    def list_inputs(self) -> list[str]:
        """Return the names of the inputs of all runs, without parsing the runs."""
        names: list[str] = []
        for key in self._runs:
            record = self._part(key, "record")
            if isinstance(record, dict) and isinstance(record.get("inputs"), dict):
                names += record["inputs"]
        return names

    def record(self, key: str) -> Record | None:
        data = self._part(key, "record")
        if data is not None and key not in self._records:
            try:
                self._records[key] = from_dict(Record, data)
            except StructureError as error:
                raise ConfigError(
                    f"{display_path(self._path)}: runs.{key}.record.{error}; export the results again"
                ) from None
        return self._records.get(key)

    def state(self, key: str) -> str:
        """Return the run's state at export time. Checking it again would require the original datasets."""
        record = self.record(key)
        if record is None:
            return "pending"
        stored = self._part(key, "stored")
        is_outdated = isinstance(stored, dict) and stored.get("state") == OUTDATED
        return OUTDATED if is_outdated else record.state

    def curve(self, key: str) -> list[MetricPoint]:
        columns = self._part(key, "curve")
        try:
            return [] if columns is None else list(_columns_to_points(columns))
        except LookupError, TypeError, ValueError, AttributeError:
            raise ConfigError(
                f"{display_path(self._path)}: runs.{key}.curve: is not a curve; export the results again"
            ) from None

    def _part(self, key: str, part: str) -> Any:
        return self._runs.get(key, {}).get(part)


def write_results_file(
    path: Path, results: Results, keys: Iterable[str], commit: str, definitions: Mapping[str, str] | None = None
) -> int:
    """Write the runs in `keys` and the experiment definitions to a file.

    Return how many runs were written.
    """
    records = results.list_records(sorted(set(keys)))
    runs = {record.key: _export_run(record, results) for record in records}
    commits = {code.commit for record in records for code in record.code_versions}
    versions = {used: _find_version(used, commit) for used in commits}
    head: dict[str, Any] = {"form": FORMAT_VERSION, "commit": commit, "versions": versions}
    head["definitions"] = {name: _export_definition(name, text) for name, text in (definitions or {}).items()}

    with open_durably(path) as file:
        zipped = gzip.GzipFile("", "wb", mtime=0, fileobj=file) if path.name.endswith(".gz") else nullcontext(file)
        with zipped as out:
            # one run per line, so the outer braces are written by hand
            out.write(_dump_json(head).removesuffix("}").encode() + b', "runs": {')
            separator = "\n"
            for key, run in runs.items():
                run["digest"] = _digest(run)
                out.write(f"{separator}{_dump_json(key)}: {_dump_json(run)}".encode())
                separator = ",\n"
            out.write(b"\n}}\n")
    return len(runs)


def _find_version(commit: str, current_commit: str) -> str:
    """Return the harness version at a commit, or "" if it is unknown. A run records only its commit."""
    if not re.fullmatch(r"[0-9a-f]{40}", commit):  # "unknown", or with uncommitted changes
        return ""
    if commit == current_commit:
        return VERSION
    with suppress(OSError):
        command = ["git", "show", f"{commit}:./core/version.py"]
        shown = subprocess.run(command, cwd=PACKAGE_FOLDER, capture_output=True, text=True, check=False)
        if found := re.search(r'VERSION = "(.+)"', shown.stdout):
            return found[1]
    return ""


def _export_definition(name: str, text: str) -> dict[str, str]:
    return {"text": text, "digest": _digest({"name": name, "text": text})}


def _export_run(record: Record, results: Results) -> dict[str, Any]:
    parts = {"stored": {"state": results.state(record.key)}, "record": asdict(record)}
    # skip the brief log entries, which would make up almost the whole file for a long run
    reports = [point for point in results.curve(record.key) if not point.is_brief]
    if reports:
        parts["curve"] = _points_to_columns(reports)
    return {part: _encode_non_finite(value) for part, value in parts.items()}


def _points_to_columns(points: list[MetricPoint]) -> dict[str, Any]:
    """Convert the metrics of a run to one list for each metric, so that names are not repeated; null means missing."""
    names: set[str] = set()
    for point in points:
        names.update(point.metrics)
    metrics = {}
    for name in sorted(names):
        metrics[name] = [point.metrics.get(name) for point in points]
    return {
        "time_unix_ms": [point.time_unix_ms for point in points],
        "step": [point.step for point in points],
        "metrics": metrics,
    }


def _columns_to_points(columns: dict[str, Any]) -> Iterator[MetricPoint]:
    metrics = columns["metrics"]
    for row, (time_unix_ms, step) in enumerate(zip(columns["time_unix_ms"], columns["step"], strict=True)):
        reported = {name: values[row] for name, values in metrics.items() if values[row] is not None}
        yield from_dict(MetricPoint, {"time_unix_ms": time_unix_ms, "step": step, "metrics": reported})


def _encode_non_finite(value: Any) -> Any:
    """Return a copy of `value` in which NaN and infinite numbers are written as in {"not_finite": "nan"}."""
    if isinstance(value, float) and not math.isfinite(value):
        return {_NOT_FINITE: repr(value)}
    if isinstance(value, dict):
        return {str(name): _encode_non_finite(item) for name, item in value.items()}
    if isinstance(value, list | tuple):
        return [_encode_non_finite(item) for item in value]
    return value


def _decode_non_finite(mapping: dict[str, Any]) -> Any:
    # a dict value would be the definition of an experiment that happens to have this name
    if mapping.keys() == {_NOT_FINITE} and not isinstance(mapping[_NOT_FINITE], dict):
        return float(mapping[_NOT_FINITE])
    return mapping


def _dump_json(value: Any) -> str:
    return json.dumps(value, sort_keys=True, allow_nan=False)


def _digest(run: dict[str, Any]) -> str:
    """Return a hash of a run's exported data, used to detect corruption."""
    content = {part: run[part] for part in run if part != "digest"}
    return digest_json(_encode_non_finite(content))


def _read_checked(path: Path) -> dict[str, Any]:
    """Read a results file, and check its format and the hash of every run; raise ConfigError if anything is wrong."""
    where = display_path(path)
    raw = _parse_json(_read_bytes(path), where)
    if not isinstance(raw, dict) or "form" not in raw:
        raise ConfigError(f"{where} is not a results file; create one with `harness export results`")
    if raw["form"] != FORMAT_VERSION:
        raise ConfigError(
            f"{where} has format {raw['form']}, but this harness reads format {FORMAT_VERSION};"
            " use the version that wrote it"
        )
    for name, kind in _HEADER_FIELDS.items():
        if not isinstance(raw.get(name), kind):
            raise ConfigError(f"{where}: {name}: is missing or damaged; export the results again")
    if not all(isinstance(version, str) for version in raw["versions"].values()):
        raise ConfigError(f"{where}: versions: is damaged; export the results again")
    for key, run in raw["runs"].items():
        if not _matches_digest(run):
            raise ConfigError(f"{where}: runs.{key}: is damaged (digest mismatch); export the results again")
    for name, definition in raw["definitions"].items():
        text = definition.get("text") if isinstance(definition, dict) else None
        if not isinstance(text, str) or definition != _export_definition(name, text):
            raise ConfigError(f"{where}: definitions.{name}: is damaged (digest mismatch); export the results again")
    return raw


def _matches_digest(run: object) -> bool:
    """Return whether the data of a run matches the hash that is stored with it."""
    try:
        return isinstance(run, dict) and run.get("digest") == _digest(run)
    except RecursionError:  # valid data is never nested this deeply
        return False


def _parse_json(content: bytes, where: str) -> Any:
    try:
        return json.loads(content, object_hook=_decode_non_finite)
    except json.JSONDecodeError as error:
        raise ConfigError(f"{where}:{error.lineno}: not valid JSON: {error.msg}; export the results again") from None
    except RecursionError:
        raise ConfigError(f"{where}: nests too deeply; export the results again") from None
    except (TypeError, ValueError) as error:
        raise ConfigError(f"{where}: is damaged ({error}); export the results again") from None


def _read_bytes(path: Path) -> bytes:
    try:
        content = path.read_bytes()
        return gzip.decompress(content) if content.startswith(_GZIP_MAGIC) else content
    except (EOFError, zlib.error, gzip.BadGzipFile) as error:
        raise ConfigError(f"{display_path(path)}: is damaged ({error}); export the results again") from None
    except OSError as error:
        raise ConfigError(f"{display_path(path)} cannot be read ({error.strerror})") from None
