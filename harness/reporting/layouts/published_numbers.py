"""Find the published numbers that an experiment shows beside ours: from its file, or for DeepMind's encoders."""

from harness.config.expansion.cell import Cell
from harness.config.expansion.table_spec import TableSpec
from harness.config.experiment.built_in import read_table
from harness.config.experiment.definition import Experiment
from harness.config.experiment.encoders import read_description
from harness.reporting.layouts.table_layout import (
    PaperNumber,
    read_table_layout,
)
from harness.specs.metric_names import read_metric_name, shown_name
from harness.specs.metrics import ONLINE_TOP1

# the files of the encoders that BYOL's authors have released, with the table and cell of their published results
RELEASED_ENCODER_CELLS = {
    "pretrain_res50x1.pkl": ("1a", "byol"),
    "pretrain_res200x2.pkl": ("1b", "byol_200x2"),
    "res50x1_baseline.pkl": ("16", "byol_4096"),
    "res50x1_batchsize_2048.pkl": ("16", "byol_2048"),
    "res50x1_batchsize_1024.pkl": ("16", "byol_1024"),
    "res50x1_batchsize_512.pkl": ("16", "byol_512"),
    "res50x1_batchsize_256.pkl": ("16", "byol_256"),
    "res50x1_batchsize_128.pkl": ("16", "byol_128"),
    "res50x1_batchsize_64.pkl": ("16", "byol_64"),
    "res50x1_no_grayscale.pkl": ("17", "byol_remove_grayscale"),
    "res50x1_no_color.pkl": ("17", "byol_remove_color"),
    "res50x1_crop_only.pkl": ("17", "byol_crop_only"),
    "res50x1_crop_and_blur_only.pkl": ("17", "byol_crop_and_blur_only"),
    "res50x1_crop_and_color_only.pkl": ("17", "byol_crop_and_color_only"),
}


def read_published(experiment: Experiment, cell: Cell) -> dict[str, PaperNumber]:
    """Return the published numbers of a cell by metric."""
    numbers = experiment.display.published.get(cell.id)
    if numbers is None or not experiment.has_protocol:
        return {}
    if not isinstance(numbers, dict):
        numbers = {cell.test_metric: numbers}
    known = (cell.test_metric, ONLINE_TOP1)
    unknown = [name for name in numbers if read_metric_name(name, known) not in known]
    experiment.check_names(f"published.{cell.id}", unknown, list(map(shown_name, known)))
    return {
        read_metric_name(name, known): PaperNumber(mean=mean, has_known_noise=False) for name, mean in numbers.items()
    }


def find_released_numbers(table_spec: TableSpec) -> tuple[dict[str, dict[str, PaperNumber]], str]:
    """Return the paper's numbers for released encoders whose evaluation is the paper's, and where they are printed."""
    if not table_spec.experiment.has_protocol:
        return {}, ""
    paper = {}
    sources = []
    for cell in table_spec.all_cells:
        declared = cell.declared
        if not declared.imported or declared.changes or declared.overrides:
            continue
        file = read_description(declared.imported).source.get("file", "")
        if file not in RELEASED_ENCODER_CELLS:
            continue
        table_id, papers_cell = RELEASED_ENCODER_CELLS[file]
        if read_table(table_id).evaluations == (declared.evaluation_name,):
            layout = read_table_layout(table_id)
            paper[cell.id] = layout.paper[papers_cell]
            sources.append(layout.source)
    return paper, "; ".join(dict.fromkeys(sources))
