"""Draw how the results of a sweep or a search depend on its settings."""

import math
import textwrap
from collections.abc import Mapping, Sequence
from itertools import compress, cycle, pairwise
from typing import Any

import matplotlib.style
import pandas as pd
from matplotlib.axes import Axes
from matplotlib.colors import LinearSegmentedColormap
from matplotlib.figure import Figure
from matplotlib.lines import Line2D
from matplotlib.ticker import LogLocator, MaxNLocator, NullLocator
from matplotlib.transforms import offset_copy

from harness.config.experiment.cells import is_before_training
from harness.config.experiment.labels import METHOD_COLUMN, describe_values, is_latex
from harness.config.settings.search import SearchRange
from harness.reporting.captions import describe_seeds, list_conditions
from harness.reporting.figures.colours import GREY, choose_colour
from harness.reporting.figures.drawing import (
    STYLE,
    Drawing,
    add_legend,
    describe_error_bars,
    fit_label,
    list_notes,
    make_figure,
)
from harness.reporting.figures.papers import COLUMN_WIDTH_IN, PAGE_WIDTH_IN, PANEL_HEIGHT_IN
from harness.reporting.figures.plotter import MARKERS
from harness.reporting.formats.text_table import SIGN_MEANINGS, SIGNS, format_our_mean, format_published, format_signs
from harness.reporting.layouts.sweep_figure import SweepFigure
from harness.reporting.layouts.table_layout import TRIAL_COLUMN
from harness.reporting.table import Table
from harness.specs.kinds import get_metric

# a ring that is larger than our marker, so that both are visible if the numbers agree
PUBLISHED_STYLE: dict[str, Any] = {
    "label": "published",
    "marker": "o",
    "markersize": 8,
    "fillstyle": "none",
    "linestyle": "",
}
BASELINE_DASHES: tuple[Any, ...] = ("--", ":", "-.", (0, (8, 3)))
LOG_AXIS_RATIO = 10  # an axis is logarithmic if its largest value is at least this many times its smallest one
SHIFT_POINTS = 2.0
MAX_TICK_CHARACTERS = 5  # the values that a search draws are longer, and would overlap
MAX_VALUE_TICKS = 6  # up to this many values of a setting get a tick each


@matplotlib.style.context(STYLE)
def draw_sweep_figure(table: Table) -> Drawing | None:
    """Draw the figure of a custom experiment; return None if there are no results to compare."""
    layout = table.layout
    sweep = table.figure
    if sweep is None:
        return None
    cells = tabulate_cells(table, sweep)
    is_sliced = len(sweep.axes) > 2 and not sweep.trial_title
    if is_sliced:
        cells = _select_slices(sweep, cells)
    scored = cells.dropna(subset="y")
    varied = cells[~cells["is_baseline"]]
    baselines = scored[scored["is_baseline"]]
    notes = list(sweep.notes)
    if not any(_select_cells_with(varied, setting)[setting].nunique(dropna=False) > 1 for setting in sweep.settings):
        if len(scored) < 2:
            return None
        picture = draw_ranking(sweep, scored)
    elif varied["y"].isna().all():
        return None
    elif sweep.trial_title:
        picture = draw_trials(sweep, varied, baselines)
        notes.append("Each point is a trial.")
    elif is_sliced:
        picture = draw_slices(sweep, varied, baselines)
        notes.append(_describe_slices(sweep, varied))
    else:
        picture = draw_lines(sweep, varied, baselines)
    signs = "".join(scored["signs"])
    notes += [f"{sign} {SIGN_MEANINGS[mark]} in at least one seed." for mark, sign in SIGNS.items() if sign in signs]
    notes += _describe_unfinished(cells)
    description = _describe_figure(table, sweep, picture, scored)
    if layout.custom_caption:
        notes.insert(0, description)
    return Drawing(
        figure=layout.name,
        name=layout.name,
        picture=picture,
        caption=layout.custom_caption or description,
        notes=tuple(notes),
        source=layout.source if _shows_published(picture) else "",
        raw_latex=layout.raw_latex,
    )


def _describe_figure(table: Table, sweep: SweepFigure, picture: Figure, scored: pd.DataFrame) -> str:
    """Return the subject of a figure, followed by the seeds that its points have, and what its error bars mean."""
    facts = "; ".join(filter(None, (*list_conditions(table), describe_seeds(list(scored["encoders"])))))
    description = f"{sweep.caption}. {facts[0].upper()}{facts[1:]}."
    has_bars = any(len(bars.get_paths()) for axes in picture.axes for bars in axes.collections)
    has_bands = any(axes.patches for axes in picture.axes)
    if shapes := " and ".join(compress(("error bars", "bands around horizontal lines"), (has_bars, has_bands))):
        shows_std = any(number.shows_std for number in table.expected_numbers)
        description += f" {shapes.capitalize()} show {describe_error_bars(shows_std)}."
    return f"{description} {table.layout.differences}".rstrip()


def _describe_slices(sweep: SweepFigure, cells: pd.DataFrame) -> str:
    """Say at which values each method's other settings are fixed."""
    anchors = _choose_anchors(cells)
    values = []
    for anchor in anchors.to_dict("records"):
        own = {sweep.axes[axis]: anchor[axis] for axis in sweep.settings if axis in anchor["settings"]}
        values.append(f"{anchor[METHOD_COLUMN]}: {describe_values(own)}")
    chosen = "the values with the best validation score" if anchors["is_winner"].all() else "these values"
    return f"Each panel varies one setting, and keeps the others at {chosen} ({'; '.join(values)})."


def _describe_unfinished(cells: pd.DataFrame) -> list[str]:
    cells = cells.drop_duplicates("cell")
    partial = cells[cells["lacks_seeds"]].to_dict("records")
    absent = cells[cells["y"].isna() & (cells["status"] != "stopped")]
    counted = [f"{cell['name']} ({cell['seeds']} of {cell['seeds_required']})" for cell in partial]
    return list_notes({"Only some seeds have a result": counted, "No result": list(absent["name"])})


def _choose_anchors(cells: pd.DataFrame) -> pd.DataFrame:
    """Return each method's winner or, while that is unknown, its first finished cell, whatever its score."""
    ranked = cells.assign(has_score=cells["y"].notna()).sort_values("has_score", ascending=False, kind="stable")
    return ranked.sort_values("is_winner", ascending=False, kind="stable").drop_duplicates("row").sort_index()


def _list_changes(sweep: SweepFigure, cell: Mapping[Any, Any], anchor: Mapping[Any, Any]) -> set[str]:
    """Return the settings in which a cell differs from the anchor of its method."""
    return {setting for setting in sweep.settings if setting in anchor["settings"] and cell[setting] != anchor[setting]}


def _select_slices(sweep: SweepFigure, cells: pd.DataFrame) -> pd.DataFrame:
    """Return the cells that `draw_slices` shows: those that differ from their anchor in at most one setting."""
    anchors = {anchor["row"]: anchor for anchor in _choose_anchors(cells).to_dict("records")}
    return cells[[len(_list_changes(sweep, cell, anchors[cell["row"]])) <= 1 for cell in cells.to_dict("records")]]


def _select_cells_with(cells: pd.DataFrame, setting: str) -> pd.DataFrame:
    """Return the cells of the methods that have a setting."""
    return cells[cells["settings"].map(lambda settings: setting in settings).astype(bool)]


def tabulate_cells(table: Table, sweep: SweepFigure) -> pd.DataFrame:
    """Return a row for each cell, with its labels and the number in the first column of the table."""
    layout = table.layout
    names = layout.cell_names()
    rows = []
    for labels in sweep.points:
        cell_id = str(labels["cell"])
        number = table.numbers[cell_id, sweep.metric]
        method = str(labels.get(METHOD_COLUMN))
        spec = table.cells[cell_id].spec
        assert spec is not None, "every point has runs"
        low, high = number.error_bar or (None, None)
        facts = {
            METHOD_COLUMN: method,
            "name": method if layout.tuned_columns else names[cell_id],
            "colour": GREY if is_before_training(cell_id) else choose_colour(spec.labels.original),
            "row": spec.row,
            "is_winner": cell_id in table.winners.values(),
            "is_baseline": cell_id in sweep.baseline_cells,
            "y": number.ours,
            "published": number.paper.mean if number.paper and not number.is_toy else None,
            "low": low,
            "high": high,
            "seeds": number.seeds,
            "encoders": number.encoders,
            "seeds_required": number.seeds_required,
            "lacks_seeds": number.lacks_seeds,
            "settings": set(labels),
            "text": format_our_mean(number) + format_signs(number.marks, number.seeds_known),
            "signs": "".join(sign for mark, sign in SIGNS.items() if number.marks.get(mark)),
            "status": number.status,
        }
        rows.append(labels | facts)
    # dtype=object preserves the values of settings; pandas would turn 4 beside None into 4.0 beside NaN.
    numbers = dict.fromkeys(("y", "published", "low", "high"), float)
    flags = dict.fromkeys(("is_baseline", "is_winner", "lacks_seeds"), bool)
    return pd.DataFrame(rows, dtype=object).astype(numbers | flags)


def draw_ranking(sweep: SweepFigure, cells: pd.DataFrame) -> Figure:
    """Draw a named point for each cell, from top to bottom, with its value at the right."""
    names = [fit_label(name if is_latex(name) else textwrap.fill(name, 24)) for name in cells["name"]]
    lines = max(len(name.splitlines()) for name in names)
    figure = make_figure(COLUMN_WIDTH_IN, 0.5 + 0.13 * (lines + 1) * len(cells))
    axes = figure.subplots()
    for place, cell in enumerate(cells.to_dict("records")):
        axes.plot(cell["y"], place, "o", color=cell["colour"])
        if not math.isnan(cell["published"]):
            axes.plot(cell["published"], place, color=cell["colour"], **PUBLISHED_STYLE)
        if cell["low"] < cell["high"]:
            axes.hlines(place, cell["low"], cell["high"], cell["colour"], lw=0.8)
    axes.set(xlabel=fit_label(sweep.metric_title), xmargin=0.1, ylim=(len(cells) - 0.5, -0.5))
    axes.set_yticks(range(len(cells)), names)
    axes.tick_params(axis="y", length=0)
    values = axes.secondary_yaxis("right")
    texts = []
    for text, published in zip(cells["text"], cells["published"], strict=True):
        texts.append(text if math.isnan(published) else f"{text} ({format_published(published, sweep.metric)})")
    values.set_yticks(range(len(cells)), texts)
    values.tick_params(length=0)
    values.spines["right"].set_visible(False)
    if _shows_published(figure):
        ours = Line2D([], [], color="black", marker="o", linestyle="", label="ours")
        ring = Line2D([], [], color="black", **PUBLISHED_STYLE)
        ring.set_label("published (in parentheses)")
        add_legend(figure, [ours, ring])
    return figure


def _shows_published(figure: Figure) -> bool:
    return any(line.get_label() == PUBLISHED_STYLE["label"] for axes in figure.axes for line in axes.lines)


def _list_published_entry(figure: Figure) -> list[Line2D]:
    """Return the legend's entry for the published numbers, if any is drawn."""
    return [Line2D([], [], color="black", **PUBLISHED_STYLE)] if _shows_published(figure) else []


def draw_lines(sweep: SweepFigure, cells: pd.DataFrame, baselines: pd.DataFrame) -> Figure:
    """Draw the scores along the first setting, with a line for each method, or for each value of the second."""
    figure = make_figure(COLUMN_WIDTH_IN, PANEL_HEIGHT_IN)
    axes = figure.subplots()
    axes.set_ylabel(fit_label(sweep.metric_title))
    along, *others = sweep.settings
    series = others[0] if others else METHOD_COLUMN
    cells = cells.assign(x=_set_setting_axis(axes, sweep, cells[along])).sort_values("x")
    values = _sort_values(cells[series])
    lines = []
    for place, (value, marker) in enumerate(zip(values, cycle(MARKERS))):
        own = cells[[label == value for label in cells[series]]]
        label = value
        colour = own["colour"].iloc[0]
        if series != METHOD_COLUMN:
            label = describe_values({sweep.axes[series]: value})
            shades = LinearSegmentedColormap.from_list("shades", ["white", colour, "black"])
            colour = shades(0.25 + 0.6 * place / max(1, len(values) - 1))
        linestyle = "-" if _are_numbers(own[along]) else ""  # there is nothing between two texts
        style = {"label": label, "color": colour, "marker": marker, "linestyle": linestyle}
        lines.append(_plot_cells(axes, own, place - (len(values) - 1) / 2, **style))
    add_legend(figure, [*lines, *_plot_levels([axes], [baselines]), *_list_published_entry(figure)])
    return figure


def draw_slices(sweep: SweepFigure, cells: pd.DataFrame, baselines: pd.DataFrame) -> Figure:
    """Draw a panel for each setting, in which each method keeps its other settings at the values of its winner."""
    settings = sweep.settings
    figure, panels = _make_panels(sweep, len(settings))
    markers = dict(zip(sorted(set(cells[METHOD_COLUMN])), cycle(MARKERS)))
    anchors = _choose_anchors(cells)
    legend = {}
    for axes, setting in zip(panels, settings, strict=True):
        placed = _select_cells_with(cells, setting)
        placed = placed.assign(x=_set_setting_axis(axes, sweep, placed[setting])).sort_values("x")
        sliced = _select_cells_with(anchors, setting).to_dict("records")
        for place, anchor in enumerate(sliced):
            of_method = placed[placed["row"] == anchor["row"]]
            own = of_method[[_list_changes(sweep, cell, anchor) <= {setting} for cell in of_method.to_dict("records")]]
            method = anchor[METHOD_COLUMN]
            linestyle = "-" if _are_numbers(own[setting]) else ""
            style = {"label": method, "color": anchor["colour"], "marker": markers[method], "linestyle": linestyle}
            legend[method] = _plot_cells(axes, own, place - (len(sliced) - 1) / 2, **style)
    levels = [pd.concat([_select_levels(anchors, setting), baselines]) for setting in settings]
    add_legend(figure, [*legend.values(), *_plot_levels(panels, levels), *_list_published_entry(figure)])
    return figure


def _select_levels(anchors: pd.DataFrame, setting: str) -> pd.DataFrame:
    """Return the scored anchors of the methods that lack a setting, and so have the same score at all its values."""
    return anchors.drop(_select_cells_with(anchors, setting).index).dropna(subset="y")


def draw_trials(sweep: SweepFigure, cells: pd.DataFrame, baselines: pd.DataFrame) -> Figure:
    """Plot each trial's score against each setting. With several settings, add a panel with the best score so far."""
    columns = [axis for axis in sweep.axes if cells[axis].notna().any()]
    if len(columns) > 1:
        columns.insert(0, TRIAL_COLUMN)
    figure, panels = _make_panels(sweep, len(columns))
    higher_is_better = get_metric(sweep.metric).higher_is_better
    markers = dict(zip(sorted(set(cells[METHOD_COLUMN])), cycle(MARKERS)))
    winners = cells[cells["is_winner"]].dropna(subset="y")
    legend = {}
    levels = []
    for axes, column in zip(panels, columns, strict=True):
        methods = cells[METHOD_COLUMN][cells[column].notna()]  # a method need not have every setting
        trials = cells[cells[METHOD_COLUMN].isin(methods)]
        trials = trials.assign(x=_set_setting_axis(axes, sweep, trials[column])).sort_values("x")
        for method, own in trials.groupby(METHOD_COLUMN):
            colour = own["colour"].iloc[0]
            scored = own.dropna(subset="y")
            legend[method] = _plot_cells(axes, scored, label=method, color=colour, marker=markers[method], linestyle="")
            if column == TRIAL_COLUMN:
                best_so_far = own["y"].cummax() if higher_is_better else own["y"].cummin()
                axes.step(own["x"], best_so_far.ffill(), where="post", color=colour, linewidth=0.8)
                axes.xaxis.set_major_locator(MaxNLocator(nbins=5, integer=True))
            # A stopped trial has no score, so it is drawn at the edge with the worst scores.
            stopped = own["x"][own["status"] == "stopped"]
            if len(stopped):
                on_axis = axes.get_xaxis_transform()
                edge = [0 if higher_is_better else 1] * len(stopped)
                axes.plot(stopped, edge, "x", color=colour, transform=on_axis, clip_on=False, zorder=3)
        levels.append(pd.concat([winners[~winners[METHOD_COLUMN].isin(methods)], baselines]))
    entries = [*legend.values(), *_plot_levels(panels, levels)]
    if TRIAL_COLUMN in columns:
        entries.append(Line2D([], [], color="black", linewidth=0.8, label="best so far"))
    if "stopped" in set(cells["status"]):
        entries.append(Line2D([], [], color="black", marker="x", linestyle="", label="stopped early"))
    add_legend(figure, entries)
    return figure


def _make_panels(sweep: SweepFigure, count: int) -> tuple[Figure, list[Axes]]:
    """Return a figure with up to three panels in a row, which share the axis of scores."""
    rows = math.ceil(count / 3)
    figure = make_figure(PAGE_WIDTH_IN if count > 1 else COLUMN_WIDTH_IN, rows * PANEL_HEIGHT_IN)
    grid = figure.subplots(rows, math.ceil(count / rows), squeeze=False, sharey=True)
    for axes in grid[:, 0]:
        axes.set_ylabel(fit_label(sweep.metric_title))
    for spare in grid.flat[count:]:
        spare.remove()
    return figure, list(grid.flat[:count])


def _plot_cells(axes: Axes, cells: pd.DataFrame, place: float = 0.0, **style: Any) -> Line2D:
    """Plot the scores of cells, with error bars, and the signs of collapse and divergence.

    `place` counts a panel's lines from the middle one. Each is shifted a little, so that no error bar hides another.
    """
    (line,) = axes.plot(cells["x"], cells["y"], **style)
    if cells["published"].notna().any():
        axes.plot(cells["x"], cells["published"], color=line.get_color(), **PUBLISHED_STYLE)
    spread = cells[cells["low"] < cells["high"]]
    bars = axes.vlines(spread["x"], spread["low"], spread["high"], color=line.get_color(), linewidth=0.8)
    if len(spread):
        shifted = offset_copy(axes.transData, axes.get_figure(root=True), x=SHIFT_POINTS * place, units="points")
        line.set_transform(shifted)
        bars.set_transform(shifted)
    for cell in cells.dropna(subset="y").to_dict("records"):
        if cell["signs"]:
            axes.annotate(cell["signs"], (cell["x"], cell["y"]), (3, 2), textcoords="offset points", fontsize=6)
    return line


def _plot_levels(panels: Sequence[Axes], levels: Sequence[pd.DataFrame]) -> list[Line2D]:
    """Draw the cells for each panel as horizontal lines with error bands, and return a line for each distinct cell."""
    cell_ids = dict.fromkeys(cell_id for cells in levels for cell_id in cells["cell"])
    dashes = dict(zip(cell_ids, cycle(BASELINE_DASHES)))
    lines = {}
    for axes, cells in zip(panels, levels, strict=True):
        for cell in cells.to_dict("records"):
            style = {"color": cell["colour"], "linestyle": dashes[cell["cell"]], "linewidth": 1}
            lines[cell["cell"]] = axes.axhline(cell["y"], label=f"{cell['name']}: {cell['text']}", **style)
            if cell["low"] < cell["high"]:
                axes.axhspan(cell["low"], cell["high"], color=cell["colour"], alpha=0.15, linewidth=0)
    return list(lines.values())


def _set_setting_axis(axes: Axes, sweep: SweepFigure, values: pd.Series) -> list[float]:
    """Scale and label the x axis for the values of a setting, and return the place of each value.

    Strings are evenly spaced, and so are a few numbers whose labels would overlap.
    """
    axes.set_xlabel(fit_label(sweep.axes.get(str(values.name), sweep.trial_title)))
    distinct = _sort_values(values)
    if not _are_numbers(values):
        return _space_evenly(axes, values)
    low = distinct[0]
    high = distinct[-1]
    scale = "linear" if values.name == TRIAL_COLUMN else _choose_scale(distinct, sweep.ranges.get(str(values.name)))
    if scale == "log":
        axes.set_xscale("log")
        axes.xaxis.set_major_locator(_locate_log_ticks(low, high))
    elif scale == "logit":
        axes.set_xscale("logit")
        gaps = _locate_log_ticks(1 - high, 1 - low).tick_values(1 - high, 1 - low)
        axes.set_xticks([1 - gap for gap in gaps if low <= round(1 - gap, 12) <= high])
    are_sampled = sweep.trial_title and max(len(f"{value:g}") for value in distinct) > MAX_TICK_CHARACTERS
    if len(distinct) <= MAX_VALUE_TICKS and _are_far_apart(axes, distinct) and not are_sampled:
        axes.set_xticks(distinct)
    elif len(distinct) <= MAX_VALUE_TICKS and not sweep.trial_title:  # such as 0, 0.9, 0.99 and 1
        axes.set_xscale("linear")
        return _space_evenly(axes, values)
    axes.xaxis.set_major_formatter("{x:g}")
    axes.xaxis.set_minor_locator(NullLocator())
    axes.update_datalim([(low, 1), (high, 1)], updatey=False)  # leave room for cells without a score
    return [float(value) for value in values]


def _choose_scale(values: Sequence[float], sampled: SearchRange | None) -> str:
    """Return the scale on which a search has sampled these ascending values, or else the one that spreads them out.

    >>> [_choose_scale(values, None) for values in ([1, 2, 3], [1, 2, 4], [1, 2, 30], [0.9, 0.99, 0.996])]
    ['linear', 'log', 'log', 'logit']
    """
    low = values[0]
    high = values[-1]
    if low <= 0 or (sampled and sampled.distribution != "log"):
        return "linear"
    if sampled:
        return "logit" if sampled.complement else "log"
    factors = {round(larger / smaller, 6) for smaller, larger in pairwise(values)}
    is_geometric = len(values) > 2 and len(factors) == 1
    if is_geometric or high >= LOG_AXIS_RATIO * low:
        return "log"
    return "logit" if high < 1 and 1 - low >= LOG_AXIS_RATIO * (1 - high) else "linear"


def _locate_log_ticks(low: float, high: float) -> LogLocator:
    """Return a locator with more ticks per decade for a narrower range."""
    if high < LOG_AXIS_RATIO * low:
        return LogLocator(subs=(1, 2, 3, 5))
    return LogLocator(subs=(1, 3) if high < 1000 * low else (1,))


def _space_evenly(axes: Axes, values: pd.Series) -> list[float]:
    """Give each distinct value a tick, all at equal distances, and return the place of each value."""
    distinct = _sort_values(values)
    names = [fit_label(value) for value in distinct]
    axes.set_xticks(range(len(names)), names)
    axes.set_xlim(-0.5, len(names) - 0.5)
    if len("".join(names)) > 30:
        axes.set_xticks(range(len(names)), names, rotation=30, ha="right")
    return [distinct.index(value) for value in values]


def _is_number(value: object) -> bool:
    return isinstance(value, int | float) and not isinstance(value, bool)


def _are_numbers(values: pd.Series) -> bool:
    return all(map(_is_number, values))


def _sort_values(values: pd.Series) -> list[Any]:
    """Return the distinct values of a setting: first the numbers, then the others in the order of the table."""
    numbers = {value for value in values if _is_number(value)}
    others = dict.fromkeys(value for value in values.sort_index() if not _is_number(value))
    return [*sorted(numbers), *others]


def _are_far_apart(axes: Axes, values: Sequence[float]) -> bool:
    """Return whether the labels of ticks at these ascending values leave room for each other."""
    places = axes.xaxis.get_transform().transform(list(values))
    return all(places[1:] - places[:-1] >= 0.12 * (places[-1] - places[0]))
