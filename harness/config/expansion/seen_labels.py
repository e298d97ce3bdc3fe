"""Find out which labels the encoder of a cell has seen, so that they neither select it nor inflate its test score."""

from harness.config.expansion.cell import Cell, Effects
from harness.config.experiment.cells import DeclaredCell
from harness.config.experiment.encoders import WEIGHTS, read_description
from harness.core.errors import ConfigError
from harness.specs.base import EncoderSpec, EvaluationConfig
from harness.specs.datasets import original_name, share_images
from harness.specs.pretraining import PretrainSpec


def has_seen_labels(cell: Cell) -> bool:
    """Return whether a cell's encoder has seen labels that its name does not reveal, unlike `Supervised`."""
    if _list_imported_labels(cell.declared, cell.effects):
        return True
    return cell.pretraining is not None and cell.pretraining.objective.is_custom_with_labels


def has_seen_validation_labels(
    cell: DeclaredCell, effects: Effects, encoder: EncoderSpec, evaluation: EvaluationConfig | None
) -> bool:
    """Return whether an encoder has seen labels of the images that give an evaluation its validation score.

    Raises ConfigError if it has seen test labels.
    """
    if evaluation is None:
        return False
    evaluated = evaluation.data.dataset
    seen = _list_imported_labels(cell, effects)
    if isinstance(encoder, PretrainSpec) and encoder.objective.uses_labels:
        seen.append((encoder.data.dataset, encoder.data.split))
    for dataset, _ in seen:
        # ImageNet-100 keeps ImageNet's test split, but Imagenette mixes its training and test images
        if {original_name(dataset), original_name(evaluated)} == {"imagenet", "imagenette"}:
            problem = "imagenet and imagenette split the same images differently"
            problem += ", so supervised training or labels=True would train on test labels"
            raise ConfigError(f"cell '{cell.id}': {problem}", "evaluate on another dataset")
    validation = "train+valid" if evaluation.cross_validates else "valid"
    return any(share_images(dataset, split, evaluated, validation) for dataset, split in seen)


def _list_imported_labels(cell: DeclaredCell, effects: Effects) -> list[tuple[str, str]]:
    """Return the datasets and splits whose labels a cell's imported encoder or initial weights have seen here."""
    start = effects.requested.get(WEIGHTS)
    imported = cell.imported or (start and start.value)
    if not imported:
        return []
    labels = []
    for entry in str(read_description(str(imported)).source.get("labels", "")).split():
        dataset, _, split = entry.partition(":")
        labels.append((dataset, split))
    return labels
