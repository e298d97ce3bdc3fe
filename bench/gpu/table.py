"""Print the results as a Markdown table."""

from collections.abc import Sequence
from typing import Any

from bench.gpu.programs import HARNESS

COLUMNS = {
    "images_per_s": "images/s",
    "busy_percent": "GPU busy, %",
    "memory_gb": "GB",
}
LEGEND = (
    "Predictions are in parentheses. Speed-up is the harness's speed divided by the row's. "
    "A step has no data loader; a run and a probe read JPEG files. Neither saves checkpoints. "
    "GB is what torch reserves, without CUDA's own memory."
)
GRAPH_LABELS = {True: "yes", False: "no", None: ""}


def format_results(results: Sequence[dict[str, Any]]) -> str:
    own = {(row["network"], row["task"]): row["images_per_s"] for row in results if row["program"] == HARNESS}
    lines = [["network", "task", "program", "batch size", "CUDA graph", *COLUMNS.values(), "speed-up"]]
    for row in results:
        own_speed = own.get((row["network"], row["task"]))
        speed_up = f"{own_speed / row['images_per_s']:.2f}" if own_speed and row["program"] != HARNESS else ""
        numbers = [_format_number(row.get(name), row["predicted"].get(name)) for name in COLUMNS]
        labels = [row["network"], row["task"], row["program"], str(row["batch_size"])]
        lines.append([*labels, GRAPH_LABELS[row.get("cuda_graph")], *numbers, speed_up])
    widths = [max(map(len, column)) for column in zip(*lines, strict=True)]
    lines.insert(1, ["-" * width for width in widths])
    padded = [[text.ljust(width) for text, width in zip(line, widths, strict=True)] for line in lines]
    return "".join(f"| {' | '.join(line)} |\n" for line in padded) + f"\n{LEGEND}"


def _format_number(measured: float | None, predicted: float | None) -> str:
    if measured is None:
        return ""
    layout = ",.1f" if measured < 50 else ",.0f"
    return f"{measured:{layout}}" if predicted is None else f"{measured:{layout}} ({predicted:{layout}})"
