"""Define how the results of an experiment are shown."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Annotated, Any, Literal

from harness.specs.metric_names import check_metric_name, read_metric_name

_SECTIONS = ("best.labels", "best", "labels")  # their entries are stated, inherited and dropped one by one


@dataclass(frozen=True, kw_only=True)
class Display:
    """The keys of an experiment's file that change its table, but none of its runs.

    Attributes:
        question: what a built-in table finds out, for `harness list`.
        test: which combinations of each row show test results: the best (`chosen`), `all` or `none`.
        metrics: additional columns, such as `linear.top5` or `pretrain.gradient_norm`.
        labels: display names for settings, values, methods, encoders, cells, evaluations and metrics.
        caption: replaces the table's caption. The generated caption then becomes a note below the table.
        baseline: the cell, method or encoder against which paired differences are computed.
        differences: whether the table has a column with the paired differences.
        plus_minus: whether ± is half the `range` of the seeds, as in the paper, or their standard deviation (`std`).
        matrix: whether to show the last grid's values as columns. With a single grid, the methods are the columns.
        wide: whether the table spans both columns of a two-column paper.
        legend, notes: lines to print below the table, and lines for the notes file.
        published, source: each cell's published test result (or several, by metric), and the source of these results.
        best: the values of `DISPLAY_OPTIONS` that apply only to the table NAME.best of a search or sweep.

    """

    question: str = ""
    test: Literal["chosen", "all", "none"] = "chosen"
    metrics: tuple[Annotated[str, check_metric_name], ...] = ()
    labels: dict[str, str] = field(default_factory=dict)
    caption: str = ""
    baseline: str = ""
    differences: bool = False
    plus_minus: Literal["range", "std"] = "range"
    matrix: bool = False
    wide: bool = False
    legend: tuple[str, ...] = ()
    notes: tuple[str, ...] = ()
    published: dict[str, float | dict[str, float]] = field(default_factory=dict)
    source: str = ""
    best: dict[str, Any] = field(default_factory=dict)

    def flatten(self) -> dict[str, Any]:
        """Return the options that differ from the defaults by dotted key, such as `caption` or `best.labels.byol`."""
        defaults = vars(Display())
        return flatten_options({key: value for key, value in vars(self).items() if value != defaults[key]})

    @classmethod
    def from_options(cls, options: Mapping[str, Any]) -> Display:
        """Return the display whose `flatten` gives these options."""
        values: dict[str, Any] = {}
        for key, value in options.items():
            section = next((name for name in _SECTIONS if key.startswith(f"{name}.")), "")
            entries = values
            for part in filter(None, section.split(".")):
                entries = entries.setdefault(part, {})
            entries[key.removeprefix(f"{section}.")] = value
        return cls(**values)

    @property
    def shows_trials(self) -> bool:
        """Return whether the cells are the trials of a search, which have no test results."""
        return self.test == "none"

    @property
    def added_metrics(self) -> tuple[str, ...]:
        """Return the stored names of `metrics`."""
        return tuple(map(read_metric_name, self.metrics))

    @property
    def texts(self) -> dict[str, str]:
        """Return the user's labels, legend and caption, by dotted key."""
        texts = {f"labels.{name}": text for name, text in self.labels.items()}
        texts |= {f"legend[{number}]": line for number, line in enumerate(self.legend)}
        if self.best:
            texts |= {f"best.{key}": text for key, text in Display(**self.best).texts.items()}
        return texts | {"caption": self.caption}


def flatten_options(values: Mapping[str, Any], prefix: str = "") -> dict[str, Any]:
    """Return some keys of `Display` by dotted key."""
    options: dict[str, Any] = {}
    for name, value in values.items():
        key = f"{prefix}{name}"
        if key in _SECTIONS and isinstance(value, Mapping):
            options |= flatten_options(value, f"{key}.")
        else:
            options[key] = value
    return options
