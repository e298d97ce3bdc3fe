"""Draw docs/results/collapse.png from the recorded runs of Table 5b on CIFAR-10."""

from typing import Any

import pandas as pd
import yaml
from matplotlib.axes import Axes
from matplotlib.figure import Figure

from harness.core.paths import project_root
from harness.specs.metric_names import stored_name
from harness.study.study import Study

TOP1 = "linear.top1"
BLUE, ORANGE, RED = "#0072B2", "#E69F00", "#B2182B"


def draw_picture() -> Figure:
    """Draw each row's output standard deviation during training, beside our accuracies and the paper's."""
    table = yaml.safe_load((project_root() / "tables" / "table5b.yaml").read_text(encoding="utf-8"))
    study = Study("table5b", profile="cpu-evening", source=project_root() / "docs/results/cpu-evening.json.gz")
    results = study.results().query("metric == @TOP1 and state == 'done'")
    accuracies = results.groupby("cell")["value"].mean()
    rows = pd.DataFrame(table["rows"]).set_index("cell")
    rows["ours"] = accuracies
    rows["paper"] = [table["paper"][cell][stored_name(TOP1)]["mean"] for cell in rows.index]
    rows["colour"] = BLUE
    rows.loc[rows["beta"] > 0, "colour"] = ORANGE
    rows.loc[results.query("collapsed")["cell"].unique(), "colour"] = RED

    figure = Figure(figsize=(10.5, 3.6), dpi=160, layout="constrained")
    curves, ours, paper = figure.subplots(1, 3, width_ratios=(1.5, 1, 1))
    figure.suptitle("Table 5b: the three variants that collapse in the paper collapse here too", fontweight="bold")
    draw_spreads(curves, study.curves(), rows["colour"])

    seeds = results["seed"].nunique()
    seeds_text = "one seed" if seeds == 1 else f"{seeds} seeds"
    draw_accuracies(ours, rows, "ours", f"Here: CIFAR-10, a tiny ResNet,\n10 epochs on a CPU, {seeds_text}")
    ours.axvline(accuracies["untrained"], color="0.25", linestyle=":", linewidth=1)
    ours.text(accuracies["untrained"] + 1.5, len(rows) - 1, "untrained\nencoder", va="center", size=8, color="0.25")
    draw_accuracies(paper, rows, "paper", "Paper: ImageNet, ResNet-50,\n300 epochs")
    paper.set_yticks([])
    for axes in figure.axes:
        axes.spines[["top", "right"]].set_visible(False)
    return figure


def draw_spreads(axes: Axes, curves: pd.DataFrame, colours: pd.Series[Any]) -> None:
    logged = curves.query("metric == 'pretrain.output_std'")
    spreads = logged.pivot_table(index="epoch", columns="cell", values="value")
    for cell, colour in colours.items():
        axes.plot(spreads.index, spreads[cell], color=colour, linewidth=1.6)
    axes.set(xlabel="epoch", ylabel="output std (normalised)", xlim=(0, 10), ylim=(-0.03, 1.12))
    axes.set_title("Do different images get\ndifferent projections?", size=10)
    axes.text(9.9, 1.03, "with negatives", color=ORANGE, ha="right", fontweight="bold")
    axes.text(9.9, 0.6, "BYOL", color=BLUE, ha="right", fontweight="bold")
    axes.text(9.9, 0.05, "collapsed", color=RED, ha="right", fontweight="bold")


def draw_accuracies(axes: Axes, rows: pd.DataFrame, column: str, title: str) -> None:
    bars = axes.barh(rows["label"], rows[column], color=rows["colour"], height=0.68)
    axes.bar_label(bars, fmt="%.1f", padding=3, size=9)
    axes.invert_yaxis()
    axes.tick_params(axis="y", length=0)
    axes.set(xlabel="linear probe top-1 (%)", xlim=(0, 88))
    axes.set_title(title, size=10)


if __name__ == "__main__":
    draw_picture().savefig(project_root() / "docs" / "results" / "collapse.png")
