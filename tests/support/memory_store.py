"""Keep the results of runs in memory."""

from collections.abc import Mapping
from typing import Any

from harness.tracking.records import Record
from harness.tracking.results import Results


class MemoryStore(Results):
    """Results that a test has put into `records`."""

    def __init__(self) -> None:
        super().__init__()
        self.records: dict[str, Record] = {}

    def record(self, key: str) -> Record | None:
        return self.records.get(key)


def make_record(
    key: str, state: Any, results: Mapping[str, float] | None = None, flags: Mapping[str, bool] | None = None
) -> Record:
    """Return a record that says nothing but this."""
    nothing: dict[str, Any] = {"kind": "", "spec": {}, "commit": "", "environment": {}, "started_unix_s": 0}
    return Record(key=key, state=state, results=dict(results or {}), flags=dict(flags or {}), **nothing)
