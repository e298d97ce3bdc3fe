"""Define what a report needs to know about the datasets on this machine."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field


@dataclass(frozen=True)
class PreparedDatasets:
    """The information about the datasets on this machine that a report needs.

    Attributes:
        counts: our numbers for Table 10, by cell and metric.
        stand_ins: whether the numbers in `counts` are those of generated stand-ins instead of the real datasets.
        commands: the commands that prepare missing datasets, by table and by the cell whose runs need them.

    """

    counts: Mapping[tuple[str, str], float] = field(default_factory=dict)
    stand_ins: bool = False
    commands: Mapping[tuple[str, str], tuple[str, ...]] = field(default_factory=dict)
