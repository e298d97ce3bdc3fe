"""Draw one of the papers' figures, and add panel letters, legend, caption, notes and CSV file."""

from collections.abc import Iterable, Mapping
from string import ascii_lowercase
from typing import Any

import matplotlib.style
import pandas as pd
from matplotlib.axes import Axes
from matplotlib.figure import Figure
from matplotlib.lines import Line2D

from harness.config.expansion.descriptions import describe_label_use
from harness.config.expansion.table_spec import TableSpec
from harness.config.experiment.labels import title_dataset
from harness.core.text import join_words
from harness.reporting.captions import describe_seeds
from harness.reporting.figures.colours import GREY
from harness.reporting.figures.drawing import (
    STYLE,
    Drawing,
    add_legend,
    describe_error_bars,
    list_notes,
    make_figure,
)
from harness.reporting.figures.papers import PaperFigure
from harness.reporting.figures.plotter import PAPER_STYLE, Plotter
from harness.reporting.formats.csv_files import join_rows
from harness.reporting.formats.text_table import SIGN_MEANINGS
from harness.reporting.frame import MARK_COLUMNS
from harness.reporting.replacements import describe_scale
from harness.reporting.table import Table
from harness.tracking.results import Results


@matplotlib.style.context(STYLE)
def draw_paper_figure(
    figure: PaperFigure, tables: Mapping[str, Table], table_specs: Iterable[TableSpec], results: Results
) -> Drawing | None:
    """Draw one of the papers' figures from the available results; return None if there are none."""
    picture = make_figure(*figure.size)
    plot = Plotter(dict(zip(figure.cell_ids, figure.table_ids(), strict=True)), tables, table_specs, results)
    figure.draw(picture, plot)
    points = _join_panels(picture, plot.plotted)
    drawn = points.dropna(subset="y")
    if "ours" not in set(drawn["of"]):
        return None
    datasets = _name_datasets(figure, drawn, tables)
    add_legend(picture, _list_legend_entries(plot.styles, drawn, datasets))
    is_expected = (points["of"] == "ours") & (points["status"] != "quoted")  # the status explains a missing point
    points = points[is_expected | points["y"].notna()]
    rows = points.astype(object).where(points.notna(), None).to_numpy()
    label_use = dict.fromkeys(note for name in figure.cell_ids for note in describe_label_use(plot.table_specs[name]))
    layout = tables[figure.table_ids()[0]].layout
    description = _write_caption(figure, plot, drawn, datasets)
    notes = [description] if layout.custom_caption else []
    notes += _list_notes(points[points["of"] == "ours"], tables)
    return Drawing(
        figure=figure.figure,
        name=f"figure{figure.figure}",
        picture=picture,
        caption=layout.custom_caption or description,
        notes=(*notes, *label_use, *figure.notes),
        raw_latex=layout.raw_latex,
        source=figure.source if "paper" in set(drawn["of"]) else "",
        csv=join_rows([list(points.columns), *rows]),
    )


def _join_panels(picture: Figure, plotted: Mapping[Axes, list[pd.DataFrame]]) -> pd.DataFrame:
    """Label the panels with letters, mark empty panels, and return the points of all panels."""
    panels = []
    for letter, axes in zip(ascii_lowercase, picture.axes, strict=False):
        if len(picture.axes) > 1:
            axes.set_title(f"({letter}) {axes.get_title('left')}")
        points = pd.concat(plotted[axes])
        points.insert(0, "panel", axes.get_title("left"))
        if points["y"].isna().all():
            axes.text(0.5, 0.5, "no results yet", transform=axes.transAxes, ha="center", va="center", color=GREY)
            axes.set_xticks([])
        panels.append(points)
    return pd.concat(panels, ignore_index=True).astype(dict.fromkeys(MARK_COLUMNS, float))


def _name_datasets(figure: PaperFigure, drawn: pd.DataFrame, tables: Mapping[str, Table]) -> dict[str, str]:
    """Return the dataset behind our points and, if any are drawn, behind the paper's points."""
    ours = drawn[drawn["of"] == "ours"]
    cells = [tables[table_id].cells[cell_id] for table_id, cell_id in zip(ours["table"], ours["cell"], strict=True)]
    used = [cell.spec.dataset for cell in cells if cell.spec]
    datasets = {"ours": join_words(dict.fromkeys(map(title_dataset, used)))}
    if "paper" in set(drawn["of"]):
        datasets["paper"] = figure.dataset
    return datasets


def _list_legend_entries(
    styles: Mapping[str, dict[str, Any]], drawn: pd.DataFrame, datasets: Mapping[str, str]
) -> list[Line2D]:
    ours = set(drawn["series"][drawn["of"] == "ours"])
    published = set(drawn["series"][drawn["of"] == "paper"])
    entries = []
    for label, style in styles.items():
        if label in ours:
            entries.append(Line2D([], [], label=label, **style))
        elif label in published:
            entries.append(Line2D([], [], label=label, **style, **PAPER_STYLE))
    if published:
        differ = datasets["ours"] != datasets["paper"]
        labels = {side: f"{side} ({dataset})" if differ else side for side, dataset in datasets.items()}
        entries.append(Line2D([], [], label=labels["ours"], color=GREY, marker="o"))
        entries.append(Line2D([], [], label=labels["paper"], color=GREY, marker="o", **PAPER_STYLE))
    return entries


def _write_caption(figure: PaperFigure, plot: Plotter, drawn: pd.DataFrame, datasets: Mapping[str, str]) -> str:
    """Return the figure's caption, then what was run, and what error bars and bands mean."""
    ours = drawn[drawn["of"] == "ours"]
    published = drawn[drawn["of"] == "paper"]
    caption = figure.caption
    first = next(iter(figure.cell_ids))
    if added := plot.list_custom_rows(first):
        caption += f", with {join_words(added)}"
    if len(set(datasets.values())) == 1:
        caption += f" ({datasets['ours']})"
    else:
        caption += f" (ours: {datasets['ours']}; paper: {datasets['paper']})"
    tables = plot.tables.values()
    facts = list(dict.fromkeys(table.scale_note for table in tables if table.scale_note))
    if len(facts) > 1:  # describe the runs of several tables together
        plotted = [plot.table_specs[table_id].with_cells(cell_ids) for table_id, cell_ids in figure.cell_ids.items()]
        scale = describe_scale([cell for table_spec in plotted for cell in table_spec.cells])
        facts = [scale] if scale else facts
    if any(table.in_float16 for table in tables):
        facts.append("float16")
    facts.append(describe_seeds([int(seeds) for seeds in ours["seeds"].dropna()] or [1]))
    if any(table.is_toy for table in tables):
        caption += f". Our results use a toy setup ({', '.join(facts)}) and are not comparable with the paper's."
    else:
        caption += f". Our setup: {', '.join(facts)}."
    forms = set(ours["form"][ours["low"] < ours["high"]])
    if "points" in forms:
        is_std = plot.table_specs[first].experiment.display.plus_minus == "std"
        caption += f" Our error bars show {describe_error_bars(is_std)}."
    if (published["low"] < published["high"]).any():
        caption += " The paper's error bars show ± half the range."
    if "curve" in forms:
        caption += " Bands show the range over seeds."
    return caption


def _list_notes(ours: pd.DataFrame, tables: Mapping[str, Table]) -> list[str]:
    """Return notes on collapsed, missing or shared results, and on where the changed settings are listed."""
    is_unfinished = ~ours["status"].isin(["complete", "quoted", "diverged", "not reported"])
    is_shared = ours.groupby("run_keys")["cell"].transform("nunique") > 1
    reasons = {
        f"{meaning[0].upper()}{meaning[1:]} in at least one seed": ours[mark] > 0
        for mark, meaning in SIGN_MEANINGS.items()
    }
    reasons |= {
        "Seeds missing": is_unfinished & ours["y"].notna(),
        "No result": is_unfinished & ours["y"].isna(),
        "Points that share a run with another point": is_shared & ours["y"].notna(),
    }
    names = {table: tables[table].layout.cell_names() for table in ours["table"].unique()}
    names_by_reason = {}
    for reason, applies in reasons.items():
        cells = ours.loc[applies, ["table", "cell"]].drop_duplicates()
        names_by_reason[reason] = [names[table][cell] for table, cell in cells.itertuples(index=False)]
    notes = list_notes(names_by_reason)
    if any(tables[table].scale_note for table in names):
        notes.append("Our settings differ from the paper's.")
    return notes
