"""Plot table results and training curves for the papers' figures, and record the plotted values.

Our lines are solid and have filled markers. The paper's are dashed and have hollow ones.
"""

import math
from collections.abc import Iterable, Mapping, Sequence
from typing import Any

import pandas as pd
from matplotlib.axes import Axes
from matplotlib.patches import Wedge

from harness.config.expansion.table_spec import TableSpec
from harness.config.experiment.custom_rows import CUSTOM_PREFIX
from harness.reporting.figures.colours import choose_colour
from harness.reporting.formats.text_table import SIGNS
from harness.reporting.frame import MARK_COLUMNS, tabulate_curves
from harness.reporting.table import Table
from harness.specs.metric_names import shown_name
from harness.tracking.results import Results

# `of` is ours or paper, and `row` is the name of the cell's row in its table. `form` is points, curve, beyond (one
# seed, after the last epoch that all have reached) or ring. `seeds` counts the runs that a mean is taken over.
POINT_COLUMNS = [
    *("series", "of", "row", "x_title", "x", "y_title", "y", "low", "high"),
    *("form", "table", "cell", "metric", "status", "seeds", "run_keys"),
]
MARKERS = ("o", "s", "^", "D", "v", "P", "X", "<", ">", "p", "h", "*")
PAPER_STYLE: dict[str, Any] = {"linestyle": (0, (3, 1.5)), "markersize": 6, "markerfacecolor": "white", "zorder": 1.9}
EVEN_RING_WIDTH = 0.2  # the width if all sectors have equally many images; the ring's centre line has radius 1
RING_DISTANCE = 3.6


class Plotter:
    """Plots cells of the papers' tables, and records the points of each panel.

    `ids` maps the id of each table to the id of the experiment that is plotted.
    """

    def __init__(
        self, ids: Mapping[str, str], tables: Mapping[str, Table], table_specs: Iterable[TableSpec], results: Results
    ) -> None:
        by_id = {table_spec.table_id: table_spec for table_spec in table_specs}
        self.tables = {table_id: tables[name] for table_id, name in ids.items()}
        self.table_specs = {table_id: by_id[name] for table_id, name in ids.items()}
        self.styles: dict[str, dict[str, Any]] = {}
        self.plotted: dict[Axes, list[pd.DataFrame]] = {}
        self._results = results
        self._curves: dict[tuple[str, str], pd.DataFrame] = {}

    def choose_style(self, label: str, colour: str = "") -> dict[str, Any]:
        """Return the colour and marker of a series, which it keeps in all panels; the default is a method's colour."""
        marker = MARKERS[len(self.styles) % len(MARKERS)]
        return self.styles.setdefault(label, {"color": colour or choose_colour(label), "marker": marker})

    def list_custom_rows(self, table_id: str) -> dict[str, str]:
        """Map the label of each custom method or encoder to the prefix that replaces `byol` in its cell ids."""
        labels = self.tables[table_id].layout.custom_rows
        prefixes = {}
        for cell in self.table_specs[table_id].all_cells:
            if custom := cell.declared.custom:
                prefixes[labels[cell.id]] = CUSTOM_PREFIX + custom.row
        return prefixes

    def read_setting(self, table_id: str, cell_id: str, setting: str) -> Any:
        return self.table_specs[table_id].find_cell(cell_id).settings[setting]

    def points(
        self,
        axes: Axes,
        label: str,
        table: str | Sequence[str],
        metric: str,
        cells: Mapping[Any, str],
        *,
        minus: str = "",
        colour: str = "",
    ) -> None:
        """Plot a line through the paper's numbers and one through ours; a missing point interrupts it.

        `cells` maps x to a cell. `table` is one table id, or one id per cell. `minus` is the baseline cell whose result
        is subtracted.
        """
        style = self.choose_style(label, colour)
        table_ids = [table] * len(cells) if isinstance(table, str) else table
        for side, read in (("paper", self._read_published), ("ours", self._read_ours)):
            rows = []
            for name, (x, cell_id) in zip(table_ids, cells.items(), strict=True):
                point = read(name, cell_id, metric)
                if minus:
                    point = _subtract_baseline(point, read(name, minus, metric))
                rows.append(point | self._locate(name, cell_id, metric) | {"x": x})
            _plot_points(axes, self._keep(axes, rows, series=label, of=side, form="points"), style)

    def name_point(self, axes: Axes, name: str, x: float, table_id: str, cell_id: str, metric: str) -> None:
        """Write a name to the left of a published number."""
        place = (x, self._read_published(table_id, cell_id, metric)["y"])
        axes.annotate(name, place, (-5, 0), textcoords="offset points", ha="right", va="center", fontsize=6.5)

    def curve(
        self, axes: Axes, label: str, table_id: str, cell_id: str, metric: str, colour: str = "", *, end: str = ""
    ) -> None:
        """Plot the mean and range of the seeds by epoch, and the table's metric `end` as a final point."""
        style = self.choose_style(label, colour)
        axes.set_xlabel("Training epochs")
        axes.update_datalim([(0, 1)], updatey=False)
        seeds = self._read_curves(table_id, cell_id, metric)
        origin = self._describe_training(table_id, cell_id, metric, has_values=not seeds.empty)

        # The mean would jump where a seed ends, so the seeds that are ahead go on as thin lines.
        shared = seeds.dropna()
        means = pd.DataFrame({"y": shared.mean(axis=1), "low": shared.min(axis=1), "high": shared.max(axis=1)})
        rows = means.rename_axis("x").reset_index() if len(means) else [{"x": 0}]
        line = self._keep(axes, rows, series=label, of="ours", form="curve", seeds=len(seeds.columns), **origin)
        every = max(1, len(line) // 6)
        first = list(self.styles).index(label) * every // 4 % every  # no marker hides another
        axes.plot(line["x"], line["y"], markersize=3.5, markevery=(first, every), **style)
        if len(seeds.columns) > 1:
            axes.fill_between(line["x"], line["low"], line["high"], color=style["color"], alpha=0.2, linewidth=0)
        last_shared = max(shared.index, default=-math.inf)
        for key, values in seeds.loc[last_shared:].items():
            ahead = values.dropna().rename_axis("x").reset_index(name="y")
            if ahead["x"].max() > last_shared:
                self._keep(axes, ahead, series=label, of="ours", form="beyond", **(origin | {"run_keys": key}))
                axes.plot(ahead["x"], ahead["y"], color=style["color"], linewidth=0.6)
        if end:
            self.points(axes, label, table_id, end, {self.read_setting(table_id, cell_id, "schedule.epochs"): cell_id})

    def published_curve(
        self, axes: Axes, label: str, table_id: str, cell_id: str, metric: str, values: Mapping[float, float]
    ) -> None:
        """Plot values from the paper's text, whose positions are fractions of the training length."""
        epochs = self.read_setting(table_id, cell_id, "schedule.epochs")
        rows = [{"x": fraction * epochs, "y": value} for fraction, value in values.items()]
        points = self._keep(
            axes, rows, series=label, of="paper", form="points", **self._locate(table_id, cell_id, metric)
        )
        _plot_points(axes, points, self.choose_style(label))

    def rings(self, axes: Axes, table_id: str, cell_id: str, colour: str) -> None:
        """Plot a ring for each histogram of representation directions that a pretraining run recorded.

        Only the first seed is shown, because the principal components of different seeds have nothing in common.
        """
        directions = self._read_directions(table_id, cell_id)
        origin = self._describe_training(table_id, cell_id, "directions", has_values=bool(directions))
        origin |= {"of": "ours", "form": "ring", "run_keys": origin["run_keys"].split()[0]}
        origin |= {"x_title": "Direction (degrees)", "y_title": "Share of the images"}
        if directions:
            origin["status"] = "complete"  # whatever the other seeds do
        else:
            self._keep(axes, [{"x": 0}], series=axes.get_title("left"), **origin)
        centres = [RING_DISTANCE * place for place in range(len(directions))]
        for centre, (epoch, counts) in zip(centres, directions.items(), strict=True):
            angle = 360 / len(counts)
            rows = []
            for sector, count in enumerate(counts):
                share = count / sum(counts)
                rows.append({"x": (sector + 0.5) * angle, "y": share})
                # With the square root, a ring still fits if one sector has all images.
                width = EVEN_RING_WIDTH * math.sqrt(share * len(counts))
                if count:
                    wedge = Wedge((centre, 0), 1 + width / 2, sector * angle, (sector + 1) * angle, width=width)
                    wedge.set(color=colour, linewidth=0.1)
                    axes.add_patch(wedge)
            self._keep(axes, rows, series=f"Epoch {epoch}", **origin)
        edge = RING_DISTANCE / 2
        axes.set(xlim=(-edge, max(centres, default=0) + edge), ylim=(-edge, edge), aspect="equal")
        axes.set(yticks=[], frame_on=False)
        axes.set_xticks(centres, list(directions))
        axes.tick_params(length=0)
        axes.grid(False)

    def _keep(self, axes: Axes, rows: Any, **shared: Any) -> pd.DataFrame:
        """Keep points for the CSV file, and return them as a frame with all its columns."""
        titles = {"x_title": axes.get_xlabel(), "y_title": axes.get_ylabel()}
        points = pd.DataFrame(rows).assign(**(titles | shared)).reindex(columns=[*POINT_COLUMNS, *MARK_COLUMNS])
        self.plotted.setdefault(axes, []).append(points)
        return points

    def _locate(self, table_id: str, cell_id: str, metric: str) -> dict[str, Any]:
        layout = self.tables[table_id].layout
        row, _ = layout.locate_cells()[cell_id]
        place = {"table": self.table_specs[table_id].table_id, "cell": cell_id, "metric": shown_name(metric)}
        return {"row": layout.row_name(row), **place}

    def _read_published(self, table_id: str, cell_id: str, metric: str) -> dict[str, Any]:
        printed = self.tables[table_id].layout.paper.get(cell_id, {}).get(metric)
        if printed is None:
            return {}
        if printed.half_range is None:
            return {"y": printed.mean}
        return {"y": printed.mean, "low": printed.mean - printed.half_range, "high": printed.mean + printed.half_range}

    def _read_ours(self, table_id: str, cell_id: str, metric: str) -> dict[str, Any]:
        number = self.tables[table_id].numbers.get((cell_id, metric))
        if number is None:  # a table of which only some cells are requested lacks the others
            return {"status": "quoted" if cell_id in self.tables[table_id].layout.quoted else "pending"}
        point: dict[str, Any] = {
            "status": number.status,
            "seeds": number.encoders,
            "run_keys": " ".join(number.run_keys),
            **number.marks,
        }
        if number.ours is not None:
            point["y"] = number.ours
        if number.error_bar:
            point["low"], point["high"] = number.error_bar
        return point

    def _read_curves(self, table_id: str, cell_id: str, metric: str) -> pd.DataFrame:
        """Return the finite values of a metric, with a row for each epoch and a column for each run."""
        table_spec = self.table_specs[table_id].with_cells([cell_id])
        if (table_id, cell_id) not in self._curves:
            self._curves[table_id, cell_id] = tabulate_curves(table_spec, self._results)
        curves = self._curves[table_id, cell_id]
        rows = curves[curves["metric"] == metric].drop_duplicates(["seed", "update"], keep="last")
        finite = rows[rows["value"].abs() < math.inf]
        keys = {cell_seed.seed: cell_seed.encoder_key for cell_seed in table_spec.cell_seeds}
        return finite.pivot(index="epoch", columns="seed", values="value").rename(columns=keys)

    def _read_directions(self, table_id: str, cell_id: str) -> dict[str, Sequence[int]]:
        """Return the images in each sector by epoch, if the first seed's pretraining run is done and not outdated."""
        first = self.table_specs[table_id].find_cell(cell_id).seeds[0]
        record = self._results.record(first.encoder_key)
        spec = first.pretraining
        if spec is None or record is None or self._results.state(record.key) != "done":
            return {}
        epochs_per_update = spec.schedule.batch_size / spec.images
        counted = [moment for moment in record.directions if any(moment.counts)]
        return {f"{round(moment.update * epochs_per_update, 1):g}": moment.counts for moment in counted}

    def _describe_training(self, table_id: str, cell_id: str, metric: str, has_values: bool) -> dict[str, Any]:
        """Return the run keys, status and marks of the pretraining runs behind a curve."""
        keys = self.table_specs[table_id].with_cells([cell_id]).encoders()
        finished = self._results.finished(keys)
        if len(finished) == len(keys):
            status = "complete" if has_values else "not reported"
        else:
            status = "partial" if has_values else "pending"
        score = self._read_ours(table_id, cell_id, self.tables[table_id].layout.metrics[0])
        marks = {mark: score.get(mark) for mark in SIGNS}
        return self._locate(table_id, cell_id, metric) | {"status": status, "run_keys": " ".join(keys)} | marks


def _subtract_baseline(point: dict[str, Any], baseline: dict[str, Any]) -> dict[str, Any]:
    """Return a point's difference from a baseline, with the marks of both."""
    difference = dict(point)
    for column in point.keys() & {"y", "low", "high"}:
        difference[column] -= baseline.get("y", math.nan)
    for mark in baseline.keys() & set(MARK_COLUMNS):
        difference[mark] = max(baseline[mark], point.get(mark, 0))
    if "y" in point and "y" not in baseline:
        difference["status"] = baseline.get("status")
    return difference


def _plot_points(axes: Axes, points: pd.DataFrame, style: dict[str, Any]) -> None:
    if points["y"].isna().all():
        return
    is_ours = points["of"].iloc[0] == "ours"
    axes.vlines(points["x"], points["low"], points["high"], style["color"], linewidth=0.8 if is_ours else 0.4)
    # The paper's markers are larger, so that they can be seen behind ours if the values are equal.
    if not is_ours:
        style = style | PAPER_STYLE
    axes.plot(points["x"], points["y"], **style)
