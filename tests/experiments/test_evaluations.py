"""Test the evaluations against the papers' protocols, and that a mistake in one is located."""

import itertools
import re
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import replace

import numpy as np
import pytest

from harness.config.expansion.expand import expand_table
from harness.config.expansion.table_spec import TableSpec
from harness.config.find_files import profile_names
from harness.core.errors import ConfigError
from harness.evaluation.depth.spec import DepthSpec
from harness.evaluation.detection.spec import DetectionSpec
from harness.evaluation.segmentation.spec import SegmentationSpec
from harness.specs.choice import ChoiceSpec
from harness.specs.datasets import dataset_facts
from harness.specs.encoders import UntrainedEncoderSpec
from harness.specs.kinds import parse_spec
from harness.specs.pretraining import PretrainSpec
from harness.specs.run_key import run_key, to_json_value
from tests.support.messages import mentions
from tests.support.tiers import soak_except


@contextmanager
def raises_in(file: str, *names: object) -> Iterator[None]:
    """Expect an error with a line of this YAML file, which mentions these names or values apart from that place."""
    place = rf"{file}\.yaml:\d+"
    with pytest.raises(ConfigError, match=place) as caught:
        yield
    assert mentions(re.sub(place, "", str(caught.value)), *names)


def keys_of(table_spec: TableSpec) -> list[tuple[str, ...]]:
    """Return, for each evaluation, the keys of the runs from which it selects the best."""
    found = []
    for cell_seed in table_spec.cell_seeds:
        assert isinstance(cell_seed.evaluation, ChoiceSpec)
        found.append(cell_seed.evaluation.candidates)
    return found


def test_the_candidates_of_table_2() -> None:
    cell = expand_table("2a", "imagenet", cell_id="byol_10pct").cells[0]
    tried = [(one.learning_rate, one.epochs) for one in cell.seeds[0].candidates]
    assert tried == [(rate, epochs) for rate in (0.01, 0.02, 0.05, 0.1, 0.005) for epochs in (30, 50)]
    assert {(one.batch_size, one.momentum, one.weight_decay) for one in cell.seeds[0].candidates} == {(1024, 0.9, 0.0)}
    assert {one.data.train for one in cell.seeds[0].candidates} == {"simclr-10"}
    assert keys_of(expand_table("2a", "imagenet", cell_id="byol_10pct")) == [
        tuple(run_key(one) for one in cell.seeds[0].candidates)
    ]
    assert cell.at_paper_scale


def test_runs_are_listed_after_those_on_which_they_depend() -> None:
    """Check that each run is listed once, after all runs on which it depends, and that pretraining comes first."""
    table_spec = expand_table("fractions", "laptop")
    runs = table_spec.runs()
    kinds = [spec.kind for spec in runs.values()]
    assert "pretrain" not in kinds[kinds.count("pretrain") :]
    seen: set[str] = set(table_spec.encoders()) - set(runs)  # keys of untrained encoders, which need no run
    for key, spec in runs.items():
        needed = spec.candidates if isinstance(spec, ChoiceSpec) else (getattr(spec, "subject", None),)
        assert {one for one in needed if one} <= seen
        seen.add(key)
    assert [key for cell_seed in table_spec.cell_seeds for key in cell_seed.keys if key not in seen] == []


def test_choices_share_their_candidates() -> None:
    """Check that Table 8 and two figures use the same runs for fine-tuning on all labels."""
    cells = [("8", "byol"), ("fractions", "byol_100"), ("fractions_encoders", "byol_50x1_100")]
    eight, four, five = (keys_of(expand_table(table, "imagenet", cell_id=cell)) for table, cell in cells)
    assert eight == four == five
    semi = expand_table("2a", "laptop", cell_id="byol_10pct").cell_seeds[0]
    share = expand_table("fractions", "laptop", cell_id="byol_10").cell_seeds[0]
    assert semi.candidates == share.candidates, "both cells use the same labels at the laptop profile"
    assert semi.evaluation_key != share.evaluation_key, "the evaluations have different names"


def test_other_candidates_give_another_choice(edit: Callable[[str, str, str], None]) -> None:
    """Check that the run that selects the best learning rate gets a new key if other learning rates are tried."""
    before = expand_table("8", "imagenet", cell_id="byol").cell_seeds[0]
    edit("evaluations/finetune_imagenet.yaml", "[0.01, 0.02, 0.05, 0.1, 0.005]", "[0.01, 0.02, 0.05, 0.1]")
    after = expand_table("8", "imagenet", cell_id="byol").cell_seeds[0]
    assert set(after.candidates) < set(before.candidates)
    assert after.evaluation_key != before.evaluation_key


def test_the_candidates_of_transfer() -> None:
    """Check Table 3's fine-tuning protocol: seven learning rates, eight weight decays, 20,000 steps and a retraining.

    The weight decays are 0 and seven values that are divided by the learning rate.
    """
    cell = expand_table("3", "imagenet", cell_id="finetune_byol_dtd").cells[0]
    tried = [(one.learning_rate, one.weight_decay) for one in cell.seeds[0].candidates]
    rates = np.logspace(-4, -1, 7)
    decays = (0.0, *np.logspace(-6, -3, 7))
    expected = [(rate, decay / rate) for rate, decay in itertools.product(rates, decays)]
    assert len(tried) == 56
    np.testing.assert_allclose(tried, expected, rtol=2e-5)
    assert {(one.steps, one.epochs, one.batch_size, one.momentum) for one in cell.seeds[0].candidates} == {
        (20_000, None, 256, 0.9)
    }
    assert {(one.statistics_steps, one.data.train) for one in cell.seeds[0].candidates} == {(10.0, "train")}
    assert isinstance(cell.evaluation, ChoiceSpec)
    assert (cell.evaluation.retrain, cell.evaluation.evaluation) == ("train+valid", "transfer")
    assert cell.at_paper_scale


@pytest.mark.slow
def test_the_number_of_runs_of_table_3() -> None:
    """Check Table 3: 3 pretraining runs, 36 logistic regressions, and 48 selections among 56 fine-tuning runs each."""
    runs = expand_table("3", "imagenet").runs().values()
    kinds = [spec.kind for spec in runs]
    counted = {kind: kinds.count(kind) for kind in kinds}
    assert counted == {"pretrain": 3, "logistic": 36, "finetune": 48 * 56, "choice": 48}
    assert kinds[-114:] == [*["finetune"] * 56, "choice"] * 2, "each choice must come right after its candidates"


def test_random_init_follows_simclrs_protocol() -> None:
    """Check that `Random init` has the grid and the length of SimCLR's Appendix B.8.1, and no other change."""
    random, byol = (
        expand_table("3", "imagenet", cell_id=f"finetune_{one}_pets").cells[0] for one in ("random", "byol")
    )
    assert random.encoder == UntrainedEncoderSpec(kind="random", encoder="resnet50", width=1, norm="batch", seed=0)
    pairs = itertools.product(np.logspace(-3, 0, 7), np.logspace(-5, -1.5, 8))
    tried = [(one.learning_rate, one.weight_decay) for one in random.seeds[0].candidates]
    np.testing.assert_allclose(tried, [(rate, decay / rate) for rate, decay in pairs], rtol=3e-5)
    alike = replace(
        byol.seeds[0].candidates[0],
        subject=random.seeds[0].encoder_key,
        steps=40_000,
        learning_rate=1.0,
        weight_decay=0.0,
    )
    assert {replace(one, learning_rate=1.0, weight_decay=0.0) for one in random.seeds[0].candidates} == {alike}
    assert replace(random.evaluation, subject=byol.seeds[0].encoder_key, candidates=()) == replace(
        byol.evaluation, candidates=()
    )
    assert random.at_paper_scale


@pytest.mark.parametrize("cell", ["linear_byol", "finetune_byol"])
@pytest.mark.parametrize("dataset", soak_except(["voc2012", "voc2007-boxes", "nyu-depth"], "voc2012"))
def test_a_dataset_without_class_labels_is_refused(
    edit: Callable[[str, str, str], None], cell: str, dataset: str
) -> None:
    rest = f'  - id: "{cell}_{{dataset}}"\n'
    if cell == "finetune_byol":
        rest += "    evaluation: transfer_finetune\n"
    rest += "    grid:\n      evaluate.data.dataset:\n        ["
    edit("tables/table3.yaml", rest, f"{rest}{dataset}, ")
    with raises_in("table3", "evaluate.data.dataset", dataset, dataset_facts(dataset).record):
        expand_table("3", "imagenet")


def test_a_profile_adds_no_untrained_encoder_to_fine_tunings() -> None:
    assert expand_table("8", "laptop").cell_ids == ("supervised", "simclr_repro", "byol")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("old", "new", "names"),
    [
        ("steps: 20000", "steps: 0", ["steps", 0]),
        ("steps: 20000", "steps: 20000\nepochs: [30]", ["steps", 20000, 30]),
        ("steps: 20000\n", "", ["evaluate.epochs"]),
        ("statistics_steps: 10.0", "statistics_steps: 0.0", ["statistics_steps", 0.0]),
        ("statistics_steps: 10.0", "hopeless_points: 100.0", ["hopeless_points", 100.0]),
        ("1.0e-4, 3.1623e-4, 1.0e-3]", "1.0e-4, 1.0e-4]", ["weight_decays", "0.0001, 0.0001"]),
        ("train: train,", "train: balanced-10,", ["retrain", "train+valid", "balanced-10"]),
        ("retrain: train+valid", "retrain: train", ["retrain", "train+valid", "'train'"]),
    ],
)
def test_a_mistake_in_the_fine_tuning_for_transfer_is_located(
    edit: Callable[[str, str, str], None], old: str, new: str, names: list[object]
) -> None:
    edit("evaluations/transfer_finetune.yaml", old, new)
    with raises_in("transfer_finetune", *names):
        expand_table("3", "imagenet", None, "finetune_byol_cars")


def test_a_division_without_effect_is_refused(edit: Callable[[str, str, str], None]) -> None:
    """Check that dividing weight decays by the learning rate (`over_learning_rate`) is refused if all decays are 0."""
    decays = "[0.0, 1.0e-6, 3.1623e-6, 1.0e-5, 3.1623e-5, 1.0e-4, 3.1623e-4, 1.0e-3]"
    edit("evaluations/transfer_finetune.yaml", decays, "[0.0]")
    with raises_in("transfer_finetune", "over_learning_rate"):
        expand_table("3", "imagenet", None, "finetune_byol_cars")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("old", "new", "names"),
    [
        ("count: 45", "count: 0", ["strengths.count", 0]),
        ("count: 45", "count: 1", ["strengths.count", 1, 1e-06, 100000]),
        ("low: 1.0e-6", "low: 0.0", ["strengths.low", 0.0]),
        ("low: 1.0e-6", "low: 1.0e+6", ["strengths.low", "1e+06", "strengths.high", 100000]),
        ("select: valid", "select: test", ["data.select", "valid", "test"]),
        ("train: train", "train: train+valid", ["data.train", "train+valid"]),
    ],
)
def test_a_mistake_in_a_logistic_regression_is_located(
    edit: Callable[[str, str, str], None], old: str, new: str, names: list[object]
) -> None:
    edit("evaluations/transfer_linear.yaml", old, new)
    with raises_in("transfer_linear", *names):
        expand_table("3", "imagenet", None, "linear_byol_cars")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("old", "new", "names"),
    [
        ("train: train,", "train: train+valid,", ["data.train", "train+valid", "test"]),
        ("train: train,", "train: test,", ["data.train", "test", "valid"]),
        ("train: train,", "train: tenth,", ["data.train", "tenth"]),
        ("train: train,", "train: balanced-0,", ["data.train", "balanced-0"]),
        ("[30, 50]", "[30, 30]", ["epochs", "[30, 30]"]),
        ("[30, 50]", "[]", ["epochs"]),
        ("0.1, 0.005]", "0.1, -0.005]", ["learning_rates[4]", -0.005]),
        ("batch_size: 1024", "batch_size: 1", ["batch_size", 2, 1]),
        ("momentum: 0.9", "momentum: 9.0", ["momentum", 0, 1, 9.0]),
        ("epochs: [30, 50]", "steps: 500", ["retrain", "train+valid"]),
        ("weight_decays: [0.0]", "weight_decays: [-0.1]", ["weight_decays[0]", -0.1]),
    ],
)
def test_a_mistake_in_a_fine_tuning_is_located(
    edit: Callable[[str, str, str], None], old: str, new: str, names: list[object]
) -> None:
    edit("evaluations/finetune_imagenet.yaml", old, new)
    with raises_in("finetune_imagenet", *names):
        expand_table("8", "imagenet")


Edit = Callable[[str, str, str], None]
RECORDS = {"segmentation": "mask", "detection": "boxes", "depth": "depth"}


def evaluations(table_spec: TableSpec, cell: str) -> list[str]:
    return [cell_seed.evaluation_key for cell_seed in table_spec.cell_seeds if cell_seed.cell_id == cell]


def test_the_segmentation_protocol_of_the_paper() -> None:
    """Check Table 4a's segmentation protocol.

    For each of five learning rates, a network is trained for 30,000 updates, each with 16 crops of 513 x 513 pixels.
    The networks are compared on 2119 images, and the best learning rate is used to train again on the splits `train`
    and `valid` together.
    """
    cell = expand_table("4a", "imagenet", cell_id="byol_segmentation").cells[0]
    tried = [one for one in cell.seeds[0].candidates if isinstance(one, SegmentationSpec)]
    np.testing.assert_allclose([one.learning_rate for one in tried], np.logspace(-3, -1, 5), rtol=2e-5)
    assert {(one.steps, one.batch_size, one.crop, one.weight_decay) for one in tried} == {(30_000, 16, 513, 1e-4)}
    assert {(one.scales, one.drops, one.data.train) for one in tried} == {((0.5, 2.0), (0.7, 0.9), "train")}
    assert isinstance(cell.evaluation, ChoiceSpec)
    assert (cell.evaluation.retrain, cell.evaluation.evaluation) == ("train+valid", "segmentation")
    assert dataset_facts(cell.evaluation.data.dataset).valid_images == 2119
    assert cell.at_paper_scale


def test_the_detection_and_depth_protocols_of_the_paper() -> None:
    detection = expand_table("4a", "imagenet", cell_id="byol_detection").cell_seeds[0].evaluation
    assert isinstance(detection, DetectionSpec)
    assert [round(drop * detection.steps) for drop in detection.drops] == [1_000_000, 1_200_000]
    assert (detection.steps, detection.edges, detection.learning_rate) == (1_500_000, (480, 1024), 1e-3)
    assert not detection.frozen, "the main text of the paper fine-tunes the encoder"
    assert dataset_facts(detection.data.dataset).images(detection.data.train) == 5011
    depth = expand_table("4b", "imagenet", cell_id="byol").cell_seeds[0].evaluation
    assert isinstance(depth, DepthSpec)
    assert (depth.steps, depth.batch_size, depth.learning_rate, depth.weight_decay) == (7500, 256, 0.16, 5e-4)
    assert (depth.frame, depth.crop) == ((240, 320), (228, 304))
    assert dataset_facts(depth.data.dataset).test_images == 654


def test_practical_detection_has_a_learning_rate_for_frozen_batch_norm() -> None:
    """Check MoCo's schedule, and PIRL's learning rate and warm-up for detectors with frozen batch norm."""
    practical = expand_table("detection", "imagenet", cell_id="practical").cell_seeds[0].evaluation
    assert isinstance(practical, DetectionSpec)
    assert [round(fraction * practical.steps) for fraction in (*practical.drops, 1)] == [18_000, 22_000, 24_000]
    assert (practical.batch_size, practical.learning_rate, practical.warmup_steps) == (16, 0.003, 1000)


@pytest.mark.parametrize("profile", profile_names())
def test_a_raised_detection_learning_rate_comes_with_clipping(profile: str) -> None:
    for cell_seed in expand_table("detection", profile).cell_seeds:
        spec = cell_seed.evaluation
        assert isinstance(spec, DetectionSpec)
        assert spec.max_gradient_norm == (2.0 if spec.learning_rate > 0.003 else None)


def test_the_five_seeds_share_one_pretraining() -> None:
    table_spec = expand_table("4a", "imagenet")
    of_three = {cell_seed.cell_id: cell_seed.encoder_key for cell_seed in expand_table("3", "imagenet").cell_seeds}
    for method in ("byol", "simclr_repro"):
        cells = {f"{method}_segmentation": 5, f"{method}_detection": 1}
        cell_seeds = [cell_seed for cell_seed in table_spec.cell_seeds if cell_seed.cell_id in cells]
        assert {cell_seed.encoder_key for cell_seed in cell_seeds} == {of_three[f"linear_{method}_pets"]}
        for cell, seeds in cells.items():
            assert len(set(evaluations(table_spec, cell))) == seeds
            assert [cell_seed.seed for cell_seed in cell_seeds if cell_seed.cell_id == cell] == list(range(seeds))
        seeds_of = {one.seed for cell_seed in cell_seeds for one in cell_seed.candidates}
        assert seeds_of == set(range(5)), "each seed must have its own candidates"
    assert [len(expand_table("4a", "imagenet", seeds).cell_seeds) for seeds in (1, 2)] == [6, 9]


@pytest.mark.parametrize("profile", ["laptop", "imagenet"])
@pytest.mark.parametrize(("short", "long"), [("4a", "11"), ("4b", "12")])
def test_tables_11_and_12_share_the_runs_of_table_4(short: str, long: str, profile: str) -> None:
    assert expand_table(short, profile).runs() == expand_table(long, profile).runs()


@pytest.mark.parametrize("profile", soak_except(profile_names(), "laptop", "imagenet"))
def test_every_profile_has_datasets_for_these_tables(profile: str) -> None:
    for table in ("4a", "4b", "detection"):
        for cell in expand_table(table, profile).cells:
            facts = dataset_facts(cell.evaluation.data.dataset)
            assert facts.record == RECORDS[cell.evaluation.evaluation]
            assert facts.is_toy == (profile == "laptop")
            assert cell.at_paper_scale == (profile == "imagenet")
            assert isinstance(cell.encoder, PretrainSpec)


@pytest.mark.parametrize(("table", "cell"), [("4a", "byol_segmentation"), ("4a", "byol_detection"), ("4b", "byol")])
def test_a_spec_can_be_converted_and_read_back(table: str, cell: str) -> None:
    """Check that a run's settings survive conversion to plain data and back, as when they are sent to a worker."""
    for spec in expand_table(table, "laptop", 1, cell).runs().values():
        assert parse_spec(to_json_value(spec)) == spec


MISTAKES = [
    ("segmentation_voc", "dataset: voc2012", "dataset: voc2007", ["data.dataset", "voc2007", "labels"]),
    ("segmentation_voc", "train: train,", "train: train+valid,", ["data.train", "train+valid"]),
    ("segmentation_voc", "[0.7, 0.9]", "[0.9, 0.7]", ["drops", "[0.9, 0.7]"]),
    ("segmentation_voc", "[0.7, 0.9]", "[0.7, 1.0]", ["drops[1]", 0, 1, 1.0]),
    ("segmentation_voc", "[0.5, 2.0]", "[2.0, 0.5]", ["scales", "[2.0, 0.5]"]),
    ("segmentation_voc", "batch_size: 16", "batch_size: 1", ["batch_size", 2, 1]),
    ("segmentation_voc", "crop: 513", "crop: 0", ["crop", 1, 0]),
    ("segmentation_voc", "crop: 513", "crop: 512", ["crop", 513, 512]),
    ("segmentation_voc", "3.1623e-2, 1.0e-1]", "1.0e-1, 1.0e-1]", ["learning_rates", "0.1, 0.1"]),
    ("segmentation_voc", "flip_prob: 0.5", "flip_prob: 1.5", ["flip_prob", 0, 1, 1.5]),
    ("segmentation_voc", "steps: 30000", "steps: 0", ["steps", 1, 0]),
    ("detection_voc", "voc2007-boxes", "voc2007", ["data.dataset", "voc2007", "labels"]),
    ("detection_voc", "[480, 1024]", "[1024, 480]", ["edges", "[1024, 480]"]),
    ("detection_voc", "test_edge: 1024", "test_edge: 0", ["test_edge", 1, 0]),
    ("detection_voc", "[32, 64,", "[32, 32,", ["anchors", "32, 32"]),
    ("detection_voc", "batch_size: 1", "batch_size: 1\nsamples: 0", ["samples", 1, 0]),
    ("detection_voc", "batch_size: 1", "batch_size: 1\nwarmup_steps: 1500001", ["warmup_steps", 1500000, 1500001]),
    ("detection_voc", "batch_size: 1", "batch_size: 1\nmax_gradient_norm: 0.0", ["max_gradient_norm", 0.0]),
    ("detection_voc", "momentum: 0.9", "momentum: 1.0", ["momentum", 0, 1, 1.0]),
    ("detection_voc", "learning_rate: 1.0e-3", "learning_rate: 0.0", ["learning_rate", 0.0]),
    ("depth_nyu", "nyu-depth", "imagenet", ["data.dataset", "imagenet", "class"]),
    ("depth_nyu", "[228, 304]", "[304, 228]", ["crop", 304, 228, 240, 320]),
    ("depth_nyu", "hue: 0.2", "hue: 0.6", ["hue", 0.5, 0.6]),
    ("depth_nyu", "[0.5, 1.5]", "[-0.5, 1.5]", ["saturation[0]", -0.5]),
    ("depth_nyu", "warmup_fraction: 0.05", "warmup_fraction: 375.0", ["warmup_fraction", 375.0]),
    ("depth_nyu", "kind: depth", "kind: depht", ["kind", "depht", "depth"]),
]
CELLS = {
    "segmentation_voc": ("4a", "byol_segmentation"),
    "detection_voc": ("4a", "byol_detection"),
    "depth_nyu": ("4b", "byol"),
}


@pytest.mark.slow
@pytest.mark.parametrize(("name", "old", "new", "names"), MISTAKES)
def test_a_mistake_in_a_dense_task_is_located(edit: Edit, name: str, old: str, new: str, names: list[object]) -> None:
    edit(f"evaluations/{name}.yaml", old, new)
    table, cell = CELLS[name]
    with raises_in(name, *names):
        expand_table(table, "imagenet", None, cell)


@pytest.mark.parametrize(
    ("old", "new", "names"),
    [
        (
            "id: byol_segmentation",
            "id: byol_segmentation, evaluation: transfer_linear",
            ["transfer_linear", "seeds_of"],
        ),
        ("id: byol_segmentation", "id: byol_segmentation, evaluation: none", ["none", "seeds_of"]),
        (
            "id: byol_detection, evaluation: detection_voc, seeds: 1",
            "id: byol_detection, evaluation: detection_voc, seeds: 0",
            [1, 0],
        ),
        ("seeds_of: evaluation", "seeds_of: evaluations", ["seeds_of", "evaluations", "encoder", "evaluation"]),
    ],
)
def test_seeds_of_an_evaluation_without_seeds_are_refused(edit: Edit, old: str, new: str, names: list[object]) -> None:
    """Check that `seeds_of: evaluation` is refused if an evaluation has no seed, since all results would be equal."""
    edit("tables/table4a.yaml", old, new)
    with raises_in("table4a", *names):
        expand_table("4a", "imagenet")
