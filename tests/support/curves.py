"""Read the metrics of a run without its speed, which differs whenever the run is repeated."""

from pathlib import Path

from harness.tracking.records import MetricLog


def drop_speed(metrics: dict[str, float]) -> dict[str, float]:
    return {name: value for name, value in metrics.items() if not name.endswith((".images_per_s", ".stalled_ms"))}


def read_curve(folder: Path) -> list[tuple[int, dict[str, float]]]:
    """Return the steps and metrics that the attempt in a folder has logged."""
    return [(point.step, drop_speed(point.metrics)) for point in MetricLog(folder / "spool.jsonl").read()]
