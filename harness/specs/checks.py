"""Check that the dataset of an evaluation has the labels that it needs."""

from harness.core.from_dict import StructureError
from harness.specs.datasets import RecordType, dataset_facts

_MISSING_LABELS: dict[RecordType, str] = {
    "class": "no class labels",
    "mask": "no masks",
    "boxes": "no boxes",
    "depth": "no depth maps",
}


def check_labelled(dataset: str, wanted: RecordType | None = None) -> None:
    """Raise an error if a dataset lacks the labels that an evaluation needs; by default, these are classes."""
    record = dataset_facts(dataset).record
    if record == "unlabelled":
        remedy = "pass a labelled dataset with --evaluate-on, or skip evaluation with --evaluate none"
        raise StructureError("data.dataset", f"{dataset} has no labels to evaluate on; {remedy}")
    accepted = (wanted,) if wanted else ("class", "labels")
    if record not in accepted:
        lacking = _MISSING_LABELS[wanted or "class"]
        raise StructureError("data.dataset", f"{dataset} has {lacking}; its record type is {record}")
