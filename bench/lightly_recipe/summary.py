"""Print the outcome of compare.py's runs, and plot their accuracy against their CPU time."""

from pathlib import Path

import pandas as pd
from matplotlib.figure import Figure
from scipy.stats import ttest_ind

RESULTS = Path(__file__).parents[2] / "docs" / "results" / "lightly_recipe.csv"
COLOURS = {"harness": "#0072B2", "lightly": "#E69F00"}


def summarize(rows: pd.DataFrame) -> list[str]:
    """Return a Markdown table of the final encoders, followed by the comparisons."""
    final = rows.query("epoch == epochs").sort_values("seed")
    ours = final.query("side == 'harness'")
    theirs = final.query("side == 'lightly'")
    lines = ["| trained by | kNN top-1 of each seed | mean | CPU minutes | of which augmentation |"]
    lines.append("| --- | --- | --- | --- | --- |")
    for name, runs in (("this harness", ours), ("lightly", theirs)):
        seeds = ", ".join(f"{top1:.1f}" for top1 in runs["top1"])
        total, augmentation = runs[["cpu_s", "augmentation_s"]].mean() / 60
        lines.append(f"| {name} | {seeds} | {runs['top1'].mean():.1f} | {total:.1f} | {augmentation:.1f} |")

    difference = ours["top1"].mean() - theirs["top1"].mean()
    low, high = ttest_ind(ours["top1"], theirs["top1"], equal_var=False).confidence_interval(0.95)
    ratio = theirs["cpu_s"].mean() / ours["cpu_s"].mean()
    our_rest = (ours["cpu_s"] - ours["augmentation_s"]).mean()
    their_rest = (theirs["cpu_s"] - theirs["augmentation_s"]).mean()
    return [
        *lines,
        "",
        f"- Our accuracy minus lightly's: {difference:+.1f} points (95 % interval: {low:+.1f} to {high:+.1f}).",
        f"- lightly's CPU time over ours: {ratio:.2f}, or {their_rest / our_rest:.2f} without augmentation.",
    ]


def draw_curves(rows: pd.DataFrame) -> Figure:
    """Draw a line for each run, with a point after each epoch."""
    figure = Figure(figsize=(6, 3.4), dpi=160, layout="constrained")
    axes = figure.subplots()
    for side, colour in COLOURS.items():
        for _, run in rows[(rows["side"] == side) & (rows["epoch"] > 0)].groupby("seed"):
            (line,) = axes.plot(run["cpu_s"] / 60, run["top1"], ".-", color=colour, linewidth=1)
        line.set_label(side)
    axes.axhline(rows.query("epoch == 0")["top1"].mean(), color="0.25", linestyle=":", label="untrained")
    axes.set(xlabel="CPU minutes, including start-up", ylabel="kNN top-1 on CIFAR-10 (%)", xlim=(0, None))
    axes.spines[["top", "right"]].set_visible(False)
    axes.legend(frameon=False)
    return figure


if __name__ == "__main__":
    recorded = pd.read_csv(RESULTS)
    print("\n".join(summarize(recorded)))
    draw_curves(recorded).savefig(RESULTS.with_suffix(".png"))
