"""Test the runs of Tables 4a, 4b, 11, 12 and `detection`: segmentation, detection and depth, and their seeds."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable

import numpy as np
import pytest

from harness.config.expand import expand_table
from harness.config.expanded_table import ExpandedTable
from harness.config.names import profile_names
from harness.core.errors import ConfigError
from harness.specs.choice import ChoiceSpec
from harness.specs.datasets import DATASETS
from harness.specs.depth import DepthSpec
from harness.specs.detection import DetectionSpec
from harness.specs.kinds import parse_spec
from harness.specs.pretraining import PretrainSpec
from harness.specs.run_key import to_json_value
from harness.specs.segmentation import SegmentationSpec

Edit = Callable[[str, str, str], None]
RECORDS = {"segmentation": "mask", "detection": "boxes", "depth": "depth"}


def evaluations(expansion: ExpandedTable, cell: str) -> list[str]:
    return [replicate.evaluation_key for replicate in expansion.replicates if replicate.cell == cell]


def test_the_segmentation_protocol_of_the_paper() -> None:
    """Check Table 4a's segmentation protocol.

    For each of five learning rates, a network is trained for 30,000 updates, each with 16 crops of 513 x 513 pixels.
    The networks are compared on 2119 images, and the best learning rate is used to train again on the splits `train`
    and `valid` together.
    """
    replicate = expand_table("4a", "imagenet", cell="byol_segmentation").replicates[0]
    tried = [one for one in replicate.candidates if isinstance(one, SegmentationSpec)]
    np.testing.assert_allclose([one.learning_rate for one in tried], np.logspace(-3, -1, 5), rtol=2e-5)
    assert {(one.steps, one.batch, one.crop, one.weight_decay) for one in tried} == {(30_000, 16, 513, 1e-4)}
    assert {(one.scales, one.drops, one.data.train) for one in tried} == {((0.5, 2.0), (0.7, 0.9), "train")}
    assert isinstance(replicate.evaluation, ChoiceSpec)
    assert (replicate.evaluation.retrain, replicate.evaluation.evaluation) == ("train+valid", "segmentation")
    assert DATASETS[replicate.evaluation.data.dataset].valid_images == 2119
    assert replicate.at_paper_scale


def test_the_detection_and_depth_protocols_of_the_paper() -> None:
    """Check the paper's settings for detection on VOC 2007's trainval and for depth on all training frames of NYU."""
    detection = expand_table("4a", "imagenet", cell="byol_detection").replicates[0].evaluation
    assert isinstance(detection, DetectionSpec)
    assert [round(drop * detection.steps) for drop in detection.drops] == [1_000_000, 1_200_000]
    assert (detection.steps, detection.edges, detection.learning_rate) == (1_500_000, (480, 1024), 1e-3)
    assert not detection.frozen, "the main text of the paper fine-tunes the encoder"
    assert DATASETS[detection.data.dataset].images(detection.data.train) == 5011
    depth = expand_table("4b", "imagenet", cell="byol").replicates[0].evaluation
    assert isinstance(depth, DepthSpec)
    assert (depth.steps, depth.batch, depth.learning_rate, depth.weight_decay) == (7500, 256, 0.16, 5e-4)
    assert (depth.frame, depth.crop) == ((240, 320), (228, 304))
    assert DATASETS[depth.data.dataset].test_images == 654


def test_the_practical_detection_has_a_rate_for_fixed_batch_norms() -> None:
    """Check MoCo's schedule, and the rate and warm-up with which PIRL fine-tunes detectors with fixed batch norms."""
    practical = expand_table("detection", "imagenet", cell="practical").replicates[0].evaluation
    assert isinstance(practical, DetectionSpec)
    assert [round(fraction * practical.steps) for fraction in (*practical.drops, 1)] == [18_000, 22_000, 24_000]
    assert (practical.batch, practical.learning_rate, practical.warmup_steps) == (16, 0.003, 1000)


@pytest.mark.parametrize("profile", profile_names())
def test_a_raised_rate_of_detection_comes_with_clipping(profile: str) -> None:
    """Check that gradients are clipped exactly where the rate is above PIRL's for a detector with fixed batch norms."""
    for replicate in expand_table("detection", profile).replicates:
        spec = replicate.evaluation
        assert isinstance(spec, DetectionSpec)
        assert spec.max_gradient_norm == (2.0 if spec.learning_rate > 0.003 else None)


def test_the_depth_dataset_can_be_changed(edit: Edit) -> None:
    """Check that naming another dataset in depth_nyu.yaml leads to new runs for depth estimation at every profile."""
    keys = {profile: evaluations(expand_table("4b", profile), "byol") for profile in profile_names()}
    edit("evaluations/depth_nyu.yaml", "nyu-depth", "nyu-depth-labelled")
    for profile, before in keys.items():
        expansion = expand_table("4b", profile)
        spec = expansion.replicates[0].evaluation
        assert isinstance(spec, DepthSpec)
        twin = "-stand-in" if profile == "laptop" else ""
        assert spec.data.dataset == f"nyu-depth-labelled{twin}"
        assert not set(evaluations(expansion, "byol")) & set(before)


def test_the_five_seeds_share_one_pretraining() -> None:
    """Check that Table 4a repeats the segmentation with five seeds, always with the encoder pretrained for Table 3."""
    expansion = expand_table("4a", "imagenet")
    of_three = {replicate.cell: replicate.encoder_key for replicate in expand_table("3", "imagenet").replicates}
    for method in ("byol", "simclr_repro"):
        cells = {f"{method}_segmentation": 5, f"{method}_detection": 1}
        replicates = [replicate for replicate in expansion.replicates if replicate.cell in cells]
        assert {replicate.encoder_key for replicate in replicates} == {of_three[f"linear_{method}_pets"]}
        for cell, seeds in cells.items():
            assert len(set(evaluations(expansion, cell))) == seeds
            assert [replicate.seed for replicate in replicates if replicate.cell == cell] == list(range(seeds))
        seeds_of = {one.seed for replicate in replicates for one in replicate.candidates}
        assert seeds_of == set(range(5)), "each seed must have its own candidates"
    assert [len(expand_table("4a", "imagenet", seeds).replicates) for seeds in (1, 2)] == [6, 9]


def test_the_number_of_runs() -> None:
    """Check how many runs of each kind Tables 4a and 4b need, for example 6 pretrainings and 75 segmentations."""
    runs = [*expand_table("4a", "imagenet").runs().values(), *expand_table("4b", "imagenet").runs().values()]
    counted = Counter(spec.kind for spec in runs)
    assert counted == {"pretrain": 6, "segmentation": 75, "choice": 15, "detection": 3, "depth": 3}


@pytest.mark.parametrize("profile", profile_names())
@pytest.mark.parametrize(("short", "long"), [("4a", "11"), ("4b", "12")])
def test_tables_11_and_12_share_the_runs_of_table_4(short: str, long: str, profile: str) -> None:
    """Check that Tables 11 and 12, which quote more published numbers, have the same runs as Tables 4a and 4b."""
    assert expand_table(short, profile).runs() == expand_table(long, profile).runs()


@pytest.mark.parametrize("profile", profile_names())
def test_every_profile_has_datasets_for_these_tables(profile: str) -> None:
    """Check that every profile has datasets for Tables 4a, 4b and `detection`, with masks, boxes and depths."""
    for table in ("4a", "4b", "detection"):
        for replicate in expand_table(table, profile).replicates:
            facts = DATASETS[replicate.evaluation.data.dataset]
            assert facts.record == RECORDS[replicate.evaluation.evaluation]
            assert facts.stand_in == (profile == "laptop")
            assert replicate.at_paper_scale == (profile == "imagenet")
            assert isinstance(replicate.encoder, PretrainSpec)


def test_the_detection_table_has_different_runs() -> None:
    """Check that each row of the detection table has a different run, and that the first run is also in Table 4a."""
    rows = {replicate.cell: replicate for replicate in expand_table("detection", "imagenet").replicates}
    assert (
        rows["finetuned"].evaluation_key
        == expand_table("4a", "imagenet", cell="byol_detection").replicates[0].evaluation_key
    )
    assert len({replicate.evaluation_key for replicate in rows.values()}) == 3
    changed = {name: replicate.evaluation for name, replicate in rows.items()}
    assert all(isinstance(spec, DetectionSpec) for spec in changed.values())
    assert [spec.frozen for spec in changed.values()] == [False, True, False]  # type: ignore[union-attr]  # asserted


@pytest.mark.parametrize(("table", "cell"), [("4a", "byol_segmentation"), ("4a", "byol_detection"), ("4b", "byol")])
def test_a_spec_can_be_converted_and_read_back(table: str, cell: str) -> None:
    """Check that a run's settings survive conversion to plain data and back, as when they are sent to a worker."""
    for spec in expand_table(table, "laptop", 1, cell).runs().values():
        assert parse_spec(to_json_value(spec)) == spec


MISTAKES = [
    ("segmentation_voc", "dataset: voc2012", "dataset: voc2007", "data.dataset: voc2007 has no masks"),
    ("segmentation_voc", "train: train,", "train: train+valid,", "data.train: train.valid holds images of valid"),
    ("segmentation_voc", "[0.7, 0.9]", "[0.9, 0.7]", "drops: must be distinct fractions of the steps between 0 and 1"),
    ("segmentation_voc", "[0.7, 0.9]", "[0.7, 1.0]", "drops: must be distinct fractions of the steps between 0 and 1"),
    ("segmentation_voc", "[0.5, 2.0]", "[2.0, 0.5]", "scales: must be a range above 0, not 2.0 to 0.5"),
    ("segmentation_voc", "batch: 16", "batch: 1", "batch: must be at least 2, not 1: one image has no batch"),
    ("segmentation_voc", "crop: 513", "crop: 0", "crop: must be at least 1, not 0"),
    ("segmentation_voc", "3.1623e-2, 1.0e-1]", "1.0e-1, 1.0e-1]", "learning_rates: must list one or more distinct"),
    ("segmentation_voc", "flip: 0.5", "flip: 1.5", "flip: must lie between 0 and 1, not 1.5"),
    ("segmentation_voc", "steps: 30000", "steps: 0", "steps: must be at least 1, not 0"),
    ("detection_voc", "voc2007-boxes", "voc2007", "data.dataset: voc2007 has no boxes; its record type is labels"),
    ("detection_voc", "[480, 1024]", "[1024, 480]", "edges: must be a range above 0, not 1024 to 480"),
    ("detection_voc", "test_edge: 1024", "test_edge: 0", "test_edge: must be at least 1, not 0"),
    ("detection_voc", "[32, 64,", "[32, 32,", "anchors: must list one or more distinct values, each at least 1"),
    ("detection_voc", "batch: 1", "batch: 1\nsamples: 0", "samples: must be at least 1, not 0"),
    (
        "detection_voc",
        "batch: 1",
        "batch: 1\nwarmup_steps: -1",
        "warmup_steps: must lie between 0 and the 1500000 steps",
    ),
    ("detection_voc", "batch: 1", "batch: 1\nmax_gradient_norm: 0.0", "max_gradient_norm: must be above 0, not 0.0"),
    ("detection_voc", "momentum: 0.9", "momentum: 1.0", "momentum: must lie between 0 and 1, not 1.0"),
    ("detection_voc", "learning_rate: 1.0e-3", "learning_rate: 0.0", "learning_rate: must be above 0, not 0.0"),
    ("depth_nyu", "nyu-depth", "imagenet", "data.dataset: imagenet has no depth maps; its record type is class"),
    ("depth_nyu", "[228, 304]", "[304, 228]", "crop: 304 by 228 does not fit into frames of 240 by 320"),
    ("depth_nyu", "hue: 0.2", "hue: 0.6", "hue: must lie between 0 and 0.5, not 0.6"),
    ("depth_nyu", "[0.5, 1.5]", "[0.0, 1.5]", "saturation: must be a range above 0, not 0.0 to 1.5"),
    ("depth_nyu", "warmup_fraction: 0.05", "warmup_fraction: 375.0", "warmup_fraction: must lie between 0 and 1"),
    ("depth_nyu", "kind: depth", "kind: depht", "kind: unknown kind of evaluation 'depht'; did you mean 'depth'"),
]
CELLS = {
    "segmentation_voc": ("4a", "byol_segmentation"),
    "detection_voc": ("4a", "byol_detection"),
    "depth_nyu": ("4b", "byol"),
}


@pytest.mark.parametrize(("name", "old", "new", "message"), MISTAKES)
def test_invalid_settings_are_reported(edit: Edit, name: str, old: str, new: str, message: str) -> None:
    """Check that each invalid setting is reported with its file and line before a sweep starts."""
    edit(f"evaluations/{name}.yaml", old, new)
    table, cell = CELLS[name]
    with pytest.raises(ConfigError, match=rf"{name}\.yaml:\d+: .*{message}"):
        expand_table(table, "imagenet", None, cell)


@pytest.mark.parametrize(
    ("old", "new", "message"),
    [
        (
            "  - {id: byol_segmentation}",
            "  - {id: byol_segmentation, evaluation: transfer_linear}",
            "evaluation 'transfer_linear' has no seed, but the table's seeds_of requires one; leave out seeds_of",
        ),
        (
            "  - {id: byol_segmentation}",
            "  - {id: byol_segmentation, evaluation: none}",
            "evaluation 'none' has no seed, but the table's seeds_of requires one",
        ),
        (
            "id: byol_detection, evaluation: detection_voc, seeds: 1",
            "id: byol_detection, evaluation: detection_voc, seeds: 6",
            "seeds: must be 1 to 5, as in the table, not 6",
        ),
        ("seeds_of: evaluation", "seeds_of: evaluations", "seeds_of: must be one of encoder, evaluation"),
    ],
)
def test_seeds_of_an_evaluation_without_seeds_are_refused(edit: Edit, old: str, new: str, message: str) -> None:
    """Check that `seeds_of: evaluation` is refused if an evaluation has no seed, since all results would be equal."""
    edit("tables/table4a.yaml", old, new)
    with pytest.raises(ConfigError, match=rf"table4a\.yaml:\d+: .*{message}"):
        expand_table("4a", "imagenet")


def test_seeds_are_normally_those_of_the_pretraining(edit: Edit) -> None:
    """Check that without `seeds_of` there is a separate pretraining for each seed."""
    edit("tables/table4a.yaml", "seeds_of: evaluation\n", "")
    replicates = [
        replicate for replicate in expand_table("4a", "imagenet").replicates if replicate.cell == "byol_segmentation"
    ]
    assert len({replicate.encoder_key for replicate in replicates}) == 5
    assert {one.seed for replicate in replicates for one in replicate.candidates} == {0}
