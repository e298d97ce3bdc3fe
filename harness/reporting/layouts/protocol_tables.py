"""Provide our numbers for Tables 6 and 10, which show settings and image counts instead of results of runs."""

from collections.abc import Mapping
from dataclasses import dataclass, field

from harness.config.expansion.expand import expand_table
from harness.config.find_files import PAPER_PROFILE
from harness.specs.run_key import to_json_value

ProtocolNumbers = dict[tuple[str, str], float]  # our numbers, by cell and metric

AUGMENTATION_TABLE = "6"
IMAGE_COUNT_TABLE = "10"

# The datasets in Table 10, which lists VOC 2007 only once, for both classification and detection.
COUNTED_DATASETS = (
    "imagenet",
    "food101",
    "cifar10",
    "cifar100",
    "birdsnap",
    "sun397",
    "cars",
    "aircraft",
    "voc2007",
    "voc2012",
    "dtd",
    "pets",
    "caltech101",
    "places365",
    "flowers",
)


@dataclass(frozen=True)
class PreparedDatasets:
    """The information about the datasets on this machine that a report needs.

    Attributes:
        counts: our numbers for Table 10, by cell and metric.
        synthetic: whether the numbers in `counts` describe toy data instead of the real datasets.
        commands: the commands that prepare missing datasets, by table and by the cell whose runs need them.
        legend: the lines below Table 10 that say which datasets replace the paper's.

    """

    counts: Mapping[tuple[str, str], float] = field(default_factory=dict)
    synthetic: bool = False
    commands: Mapping[tuple[str, str], tuple[str, ...]] = field(default_factory=dict)
    legend: tuple[str, ...] = ()


def protocol_cells(table_id: str) -> tuple[str, ...]:
    """Return the cells of Table 6 or 10, whose numbers do not come from runs; return () for every other table."""
    if table_id == IMAGE_COUNT_TABLE:
        return COUNTED_DATASETS
    if table_id == AUGMENTATION_TABLE:
        return tuple(dict.fromkeys(cell_id for cell_id, _ in _list_augmentations(PAPER_PROFILE)))
    return ()


def protocol_numbers(table_id: str, profile: str, prepared: PreparedDatasets) -> ProtocolNumbers:
    """Return our numbers for Table 6 or 10; return an empty dictionary for all other tables."""
    if table_id == IMAGE_COUNT_TABLE:
        return dict(prepared.counts)
    if table_id == AUGMENTATION_TABLE:
        return _list_augmentations(profile)
    return {}


def _list_augmentations(profile: str) -> ProtocolNumbers:
    """Return the probabilities and intensities of the two views with which BYOL is pretrained."""
    pretraining = expand_table("1a", profile, seeds=1, cell_id="byol").cells[0].pretraining
    assert pretraining is not None
    views = pretraining.data.views
    numbers = {}
    for metric, view in (("views.t", views.first), ("views.t_prime", views.second)):
        numbers["crop", metric] = 1.0  # every view is cropped
        for setting, value in to_json_value(view).items():
            if isinstance(value, float):
                numbers[setting, metric] = value
    return numbers
