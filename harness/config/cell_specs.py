"""Build the encoder and the evaluation of a cell at a profile, and find afterwards how they differ from the paper's."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import replace
from typing import NamedTuple

from harness.config.cells import DeclaredCell
from harness.config.encoder_descriptions import read_description
from harness.config.expanded_table import ReplacedSetting
from harness.config.experiment import EVALUATION_PREFIX
from harness.config.experiment_files import is_file_name
from harness.config.profile import PAPER_SCALE, Profile
from harness.config.resolve import (
    ENCODER_IMAGE_SIZE,
    IMAGE_SIZE,
    LayerReader,
    Layers,
    fold_layers,
    resolve_evaluation,
    resolve_pretraining,
)
from harness.specs.base import EncoderSpec, EvaluationConfig
from harness.specs.encoders import UntrainedEncoderSpec
from harness.specs.pretraining import PretrainSpec
from harness.specs.run_key import flatten_settings, to_json_value

RECIPE_FOR_IMPORTED = "byol_r50_1000ep"  # its image size is that of the protocol, if a table names no recipe
Differences = tuple[ReplacedSetting, ...]


class ImageSizes(NamedTuple):
    """The side in pixels of an encoder's images, at the paper's scale and at the profile's scale.

    `is_imported` says that `here` came with the encoder, and replaces the sizes in evaluations and profiles too.
    """

    paper: int
    here: int
    is_imported: bool = False


class CellEncoder(NamedTuple):
    """An encoder with seed 0, and the sizes that its evaluations follow; `CellReplicate` explains the rest."""

    spec: EncoderSpec
    image_sizes: ImageSizes
    pretraining_size: int | None = None
    replaced: Differences = ()
    converted: Differences = ()


class CellEvaluation(NamedTuple):
    """An evaluation that does not name its encoder yet; `CellReplicate` explains the other attributes."""

    config: EvaluationConfig | None = None
    protocol_size: int | None = None
    replaced: Differences = ()
    converted: Differences = ()
    custom_probe: Differences = ()


class SpecBuilder:
    """Builds the specs of the cells of one experiment.

    Attributes:
        has_protocol: whether the cells stand for published ones, and so are compared with them.
        is_custom: whether the notes list what the profile has converted.

    """

    def __init__(self, profile: Profile, has_protocol: bool, is_custom: bool) -> None:
        self.profile, self.has_protocol, self.is_custom = profile, has_protocol, is_custom
        self._reader = LayerReader()
        self._usual_evaluations: dict[tuple[str, ImageSizes], CellEvaluation] = {}

    def build_encoder(self, cell: DeclaredCell) -> CellEncoder:
        """Return the encoder that a cell evaluates: pretrained, untrained or imported."""
        if cell.imported:
            described = read_description(cell.imported, cell.recipe_where)
            recipe = self._reader.read_pretraining(replace(cell, recipe=cell.recipe or RECIPE_FOR_IMPORTED))
            paper_size = resolve_pretraining(recipe, PAPER_SCALE).data.image_size
            sizes = ImageSizes(paper_size, described.image_size, is_imported=True)
            return CellEncoder(described.spec, sizes, described.image_size)

        layers = self._reader.read_pretraining(cell)
        paper = resolve_pretraining(replace(layers, typed={}), PAPER_SCALE) if self._needs_paper(layers) else None
        spec = resolve_pretraining(layers, self.profile)
        if paper is None or not self.has_protocol:
            paper = spec
        sizes = ImageSizes(paper.data.image_size, spec.data.image_size)
        if not cell.untrained:
            return CellEncoder(spec, sizes, sizes.here, *self._compare(layers, paper, spec))
        if spec.model.weights is not None:  # the encoder before its training, evaluated exactly as it is afterwards
            return CellEncoder(spec.model.weights, sizes)
        untrained = _before_training(spec)
        replaced, _ = self._compare(layers, _before_training(paper), untrained)
        return CellEncoder(untrained, sizes, replaced=replaced)

    def build_evaluation(self, cell: DeclaredCell, sizes: ImageSizes) -> CellEvaluation:
        """Return the evaluation of a cell, with its method's linear probe."""
        layers = self._reader.read_evaluation(cell)
        without_probe = replace(layers, probe={})
        if layers.cell or layers.typed:
            usual = self._build_evaluation(without_probe, sizes)
        else:  # most cells of a table share it
            if (cell.evaluation_name, sizes) not in self._usual_evaluations:
                self._usual_evaluations[cell.evaluation_name, sizes] = self._build_evaluation(without_probe, sizes)
            usual = self._usual_evaluations[cell.evaluation_name, sizes]
        if not layers.probe:
            return usual
        own = self._build_evaluation(layers, sizes)
        return own._replace(custom_probe=_list_differences(usual.config, own.config))

    def _build_evaluation(self, layers: Layers, sizes: ImageSizes) -> CellEvaluation:
        paper = None
        if self._needs_paper(layers):
            paper = resolve_evaluation(replace(layers, typed={}), PAPER_SCALE, sizes.paper, keeps_size=False)
        config = resolve_evaluation(layers, self.profile, sizes.here, keeps_size=sizes.is_imported)
        if paper is None or not self.has_protocol:
            paper = config
        protocol_size = None
        if sizes.is_imported and layers.base.has(IMAGE_SIZE):
            size = layers.base.get(IMAGE_SIZE)
            protocol_size = sizes.paper if size == ENCODER_IMAGE_SIZE else size
        return CellEvaluation(config, protocol_size, *self._compare(layers, paper, config, EVALUATION_PREFIX))

    def _needs_paper(self, layers: Layers) -> bool:
        """Return whether to build at the paper's scale too; the profile could hide a mistake in a person's file."""
        return self.has_protocol or is_file_name(layers.name) or bool(layers.probe)

    def _compare(
        self, layers: Layers, paper: object, here: object, prefix: str = ""
    ) -> tuple[Differences, Differences]:
        """Return how a spec differs from the paper's, and which stated values the profile has converted."""
        if paper == here and not self.is_custom:
            return (), ()
        stated, rules, _ = fold_layers(layers, self.profile)
        tuned = {key for key, rule in rules.items() if not rule.conversion.applies_to(layers.base)}
        replaced = _list_differences(paper, here, tuned, prefix)
        if not self.is_custom:
            return replaced, ()

        used = dict(flatten_settings(to_json_value(here)))
        used["precision"] = getattr(here, "precision", None)  # float32 is neutral, so a spec does not state it
        converted = []
        for key, value in stated.flatten().items():
            layer = layers.find_last(key)
            is_typed = layer == "typed" and not key.startswith("data.view")
            if key in rules and not is_typed and used.get(key) not in (None, value):
                is_own = layer != "base" or is_file_name(layers.name)
                converted.append(ReplacedSetting(prefix + key, value, used[key], is_own=is_own))
        return replaced, tuple(converted)


def _before_training(spec: PretrainSpec) -> UntrainedEncoderSpec:
    encoder, width, norm = spec.architecture
    backbone = spec.describe_backbone()
    return UntrainedEncoderSpec(kind="random", encoder=encoder, width=width, norm=norm, seed=0, backbone=backbone)


def _list_differences(paper: object, here: object, tuned: Collection[str] = (), prefix: str = "") -> Differences:
    """List the settings in which two specs differ; a setting that one of them lacks counts as None.

    Numeric precision is ignored, because the paper does not state it and the cells of a table never differ in it.
    """
    if paper == here:
        return ()
    theirs = dict(flatten_settings(to_json_value(paper)))
    ours = dict(flatten_settings(to_json_value(here)))
    names = [name for name in theirs | ours if theirs.get(name) != ours.get(name) and name != "precision"]
    return tuple(ReplacedSetting(prefix + name, theirs.get(name), ours.get(name), name in tuned) for name in names)
