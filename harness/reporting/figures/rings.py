"""Turn the directions that a pretraining has counted into the rings of a figure."""

from __future__ import annotations

from dataclasses import replace

from harness.reporting.figures.figure_data import DataPoint, Trace
from harness.reporting.figures.learning_curves import CurveReader
from harness.reporting.layouts.figure_layout import RingsLayout, SeriesStyle
from harness.specs.datasets import DATASETS

_STYLE = SeriesStyle(colour=0, marker=0)
_STATUS_WITHOUT_COUNTS = {"done": "not reported", "diverged": "diverged", "failed": "failed"}


def build_rings(title: str, layout: RingsLayout, curves: CurveReader) -> tuple[Trace, ...]:
    """Return a ring for each moment, named by its epoch; without counts, a single ring named `title` without values.

    Only the first seed is shown, because the principal components of different seeds have nothing in common.
    """
    origin = DataPoint(x=0.0, table=layout.table, cell=layout.cell, metric="directions", status="pending")
    rings: list[Trace] = []
    if pretraining := curves.first_pretraining(layout.table, layout.cell):
        spec, record = pretraining
        origin = replace(origin, status=_STATUS_WITHOUT_COUNTS.get(record.state, "pending"), run_keys=(record.key,))
        origin = replace(origin, marks=curves.marks(layout.table, layout.cell))
        images = DATASETS[spec.data.dataset].images(spec.data.split)
        for moment in record.directions if record.state == "done" else ():
            epoch, counted = moment.update * spec.schedule.update_batch / images, sum(moment.counts)
            points = tuple(
                replace(origin, x=360 * (sector + 0.5) / len(moment.counts), y=count / counted, status="complete")
                for sector, count in enumerate(moment.counts if counted else ())
            )
            rings.append(Trace(f"{round(epoch, 1):g}", "ours", "ring", _STYLE, points))
    return tuple(rings) or (Trace(title, "ours", "ring", _STYLE, (origin,)),)
