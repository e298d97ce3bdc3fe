"""Sum up the finished runs behind the PDF report: their states, cost, code and hardware."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from harness.config.expanded_table import ExpandedTable
from harness.reporting.provenance import cost_in_hours, describe_hardware
from harness.tracking.record import FINISHED_STATES, Record
from harness.tracking.results import Results


@dataclass(frozen=True)
class RunSummary:
    """The states and records of the runs of a report; a run that several tables need is counted once.

    Attributes:
        required: how many runs the tables need.
        states: the state of each run that was started, by key.
        records: the records of the finished runs; results that were read from MLflow have none.

    """

    required: int
    states: dict[str, str]
    records: list[Record]

    @property
    def finished(self) -> set[str]:
        return {key for key, state in self.states.items() if state in FINISHED_STATES}

    def count_state(self, state: str) -> int:
        return list(self.states.values()).count(state)

    def sum_costs(self) -> dict[tuple[str, str], tuple[int, float]]:
        """Return the number of runs and their hours, by the kind of run and the unit of the hours."""
        hours: defaultdict[tuple[str, str], list[float]] = defaultdict(list)
        for record in self.records:
            if cost := cost_in_hours(record):
                hours[record.kind, cost[1]].append(cost[0])
        return {kind: (len(each), sum(each)) for kind, each in sorted(hours.items(), key=lambda item: -sum(item[1]))}

    def sum_hours(self) -> dict[str, float]:
        """Return the hours of all runs, by their unit."""
        totals: defaultdict[str, float] = defaultdict(float)
        for (_, unit), (_, hours) in self.sum_costs().items():
            totals[unit] += hours
        return totals

    def count_origins(self) -> dict[str, list[tuple[str, int]]]:
        """Return each commit, hardware and version that the records name, with its number of runs."""
        origins: dict[str, Iterable[str]] = {
            "Commits": (
                commit for record in self.records for commit in dict.fromkeys(v.commit for v in record.code_versions)
            ),
            "Hardware": map(describe_hardware, self.records),
            "Python": (str(record.environment.get("python", "")) for record in self.records),
            "PyTorch": (str(record.environment.get("torch", "")) for record in self.records),
        }
        return {title: Counter(name or "unknown" for name in names).most_common() for title, names in origins.items()}


def summarize_runs(expansions: Sequence[ExpandedTable], results: Results) -> RunSummary:
    keys = dict.fromkeys(key for expansion in expansions for key in expansion.runs())
    states: dict[str, str] = {key: run.state for key, run in results.find(keys).items()}
    records = (results.record(key) for key, state in states.items() if state in FINISHED_STATES)
    return RunSummary(len(keys), states, [record for record in records if record is not None])
