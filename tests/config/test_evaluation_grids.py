"""Test evaluations that try several hyperparameters and use the best: their runs, run keys and invalid settings."""

from __future__ import annotations

import itertools
from collections.abc import Callable
from dataclasses import replace

import numpy as np
import pytest

from harness.config.expand import expand_table
from harness.config.expanded_table import ExpandedTable
from harness.core.errors import ConfigError
from harness.specs.choice import ChoiceSpec
from harness.specs.encoders import UntrainedEncoderSpec
from harness.specs.run_key import run_key


def keys_of(expansion: ExpandedTable) -> list[tuple[str, ...]]:
    """Return, for each evaluation, the keys of the runs from which it selects the best."""
    found = []
    for replicate in expansion.replicates:
        assert isinstance(replicate.evaluation, ChoiceSpec)
        found.append(replicate.evaluation.candidates)
    return found


def test_the_candidates_of_table_2() -> None:
    """Check Table 2's protocol: each of five learning rates with 30 and with 50 epochs, in the order of the paper."""
    replicate = expand_table("2a", "imagenet", cell="byol_10pct").replicates[0]
    tried = [(one.learning_rate, one.epochs) for one in replicate.candidates]
    assert tried == [(rate, epochs) for rate in (0.01, 0.02, 0.05, 0.1, 0.005) for epochs in (30, 50)]
    assert {(one.batch, one.momentum, one.weight_decay) for one in replicate.candidates} == {(1024, 0.9, 0.0)}
    assert {one.data.train for one in replicate.candidates} == {"simclr-10"}
    assert keys_of(expand_table("2a", "imagenet", cell="byol_10pct")) == [
        tuple(run_key(one) for one in replicate.candidates)
    ]
    assert replicate.at_paper_scale


def test_runs_are_listed_after_those_on_which_they_depend() -> None:
    """Check that each run is listed once, after all runs on which it depends, and that pretrainings come first."""
    expansion = expand_table("fractions", "laptop")
    runs = expansion.runs()
    kinds = [spec.kind for spec in runs.values()]
    assert "pretrain" not in kinds[kinds.count("pretrain") :]
    seen: set[str] = set(expansion.encoders()) - set(runs)  # keys of untrained encoders, which need no run
    for key, spec in runs.items():
        needed = spec.candidates if isinstance(spec, ChoiceSpec) else (getattr(spec, "subject", None),)
        assert {one for one in needed if one} <= seen
        seen.add(key)
    assert [key for replicate in expansion.replicates for key in replicate.keys if key not in seen] == []


def test_choices_share_their_candidates() -> None:
    """Check that Table 8 and two figures use the same runs for fine-tuning on all labels."""
    cells = [("8", "byol"), ("fractions", "byol_100"), ("fractions_encoders", "byol_50x1_100")]
    eight, four, five = (keys_of(expand_table(table, "imagenet", cell=cell)) for table, cell in cells)
    assert eight == four == five
    semi = expand_table("2a", "laptop", cell="byol_10pct").replicates[0]
    share = expand_table("fractions", "laptop", cell="byol_10").replicates[0]
    assert semi.candidates == share.candidates, "both cells use the same labels at the laptop profile"
    assert semi.evaluation_key != share.evaluation_key, "the evaluations have different names"


def test_other_candidates_give_another_choice(edit: Callable[[str, str, str], None]) -> None:
    """Check that the run that selects the best learning rate gets a new key if other learning rates are tried."""
    before = expand_table("8", "imagenet", cell="byol").replicates[0]
    edit("evaluations/finetune_imagenet.yaml", "[0.01, 0.02, 0.05, 0.1, 0.005]", "[0.01, 0.02, 0.05, 0.1]")
    after = expand_table("8", "imagenet", cell="byol").replicates[0]
    assert set(after.candidates) < set(before.candidates)
    assert after.evaluation_key != before.evaluation_key


def test_the_candidates_of_transfer() -> None:
    """Check Table 3's fine-tuning protocol: seven learning rates, eight weight decays, 20,000 updates and a retraining.

    The weight decays are 0 and seven values that are divided by the learning rate.
    """
    replicate = expand_table("3", "imagenet", cell="finetune_byol_dtd").replicates[0]
    tried = [(one.learning_rate, one.weight_decay) for one in replicate.candidates]
    rates, decays = np.logspace(-4, -1, 7), (0.0, *np.logspace(-6, -3, 7))
    expected = [(rate, decay / rate) for rate, decay in itertools.product(rates, decays)]
    assert len(tried) == 56
    np.testing.assert_allclose(tried, expected, rtol=2e-5)
    assert {(one.steps, one.epochs, one.batch, one.momentum) for one in replicate.candidates} == {
        (20_000, None, 256, 0.9)
    }
    assert {(one.statistics_steps, one.data.train) for one in replicate.candidates} == {(10.0, "train")}
    assert isinstance(replicate.evaluation, ChoiceSpec)
    assert (replicate.evaluation.retrain, replicate.evaluation.evaluation) == ("train+valid", "transfer")
    assert replicate.at_paper_scale


def test_the_number_of_runs_of_table_3() -> None:
    """Check the runs of Table 3: 3 pretrainings, 36 logistic regressions, and 48 choices among 56 fine-tunings each."""
    runs = expand_table("3", "imagenet").runs().values()
    kinds = [spec.kind for spec in runs]
    counted = {kind: kinds.count(kind) for kind in kinds}
    assert counted == {"pretrain": 3, "logistic": 36, "finetune": 48 * 56, "choice": 48}
    assert kinds[-114:] == [*["finetune"] * 56, "choice"] * 2, "each choice must come right after its candidates"


def test_random_init_follows_simclrs_protocol() -> None:
    """Check that `Random init` has the grid and the length of SimCLR's Appendix B.8.1, and no other change."""
    random, byol = (
        expand_table("3", "imagenet", cell=f"finetune_{one}_pets").replicates[0] for one in ("random", "byol")
    )
    assert random.encoder == UntrainedEncoderSpec(kind="random", encoder="resnet50", width=1, norm="batch", seed=0)
    pairs = itertools.product(np.logspace(-3, 0, 7), np.logspace(-5, -1.5, 8))
    tried = [(one.learning_rate, one.weight_decay) for one in random.candidates]
    np.testing.assert_allclose(tried, [(rate, decay / rate) for rate, decay in pairs], rtol=3e-5)
    alike = replace(byol.candidates[0], subject=random.encoder_key, steps=40_000, learning_rate=1.0, weight_decay=0.0)
    assert {replace(one, learning_rate=1.0, weight_decay=0.0) for one in random.candidates} == {alike}
    assert replace(random.evaluation, subject=byol.encoder_key, candidates=()) == replace(
        byol.evaluation, candidates=()
    )
    assert random.at_paper_scale


@pytest.mark.parametrize(("profile", "longer"), [("laptop", 1), ("cifar10", 2), ("gpu-day", 2), ("imagenette", 2)])
def test_small_profiles_shorten_random_init(profile: str, longer: int) -> None:
    """Check that small profiles try as few candidates for `Random init` as for BYOL, and at `laptop` no longer ones."""
    random, byol = (
        expand_table("3", profile, cell=f"finetune_{one}_pets").replicates[0].candidates for one in ("random", "byol")
    )
    assert [(one.steps, one.batch, one.data) for one in random] == [
        (longer * one.steps, one.batch, one.data) for one in byol
    ]


@pytest.mark.parametrize("cell", ["linear_byol", "finetune_byol"])
@pytest.mark.parametrize("dataset", ["voc2012", "voc2007-boxes", "nyu-depth"])
def test_a_dataset_without_class_labels_is_refused(
    edit: Callable[[str, str, str], None], cell: str, dataset: str
) -> None:
    """Check that classification refuses a dataset without class labels, with an error that names the line."""
    rest = f'  - id: "{cell}_{{dataset}}"\n' + "    evaluation: transfer_finetune\n" * (cell == "finetune_byol")
    rest += "    grid:\n      evaluate.data.dataset:\n        ["
    edit("tables/table3.yaml", rest, f"{rest}{dataset}, ")
    wanted = rf"table3\.yaml:\d+: data\.dataset: {dataset} has no class labels; its record type is "
    with pytest.raises(ConfigError, match=wanted):
        expand_table("3", "imagenet")


def test_a_profile_adds_no_untrained_encoder_to_fine_tunings() -> None:
    """Check that a profile adds no untrained encoder to a table whose evaluations fine-tune the encoder."""
    assert expand_table("8", "laptop").cells == ("supervised", "simclr_repro", "byol")


@pytest.mark.parametrize(
    ("old", "new", "message"),
    [
        ("steps: 20000", "steps: 0", "steps: must be at least 1, not 0"),
        ("steps: 20000", "steps: 20000\nepochs: [30]", r"steps: 20000 steps and \[30\] epochs are both set; set one"),
        ("steps: 20000\n", "", "epochs: is missing; give the length of training as epochs or as steps"),
        ("statistics_steps: 10.0", "statistics_steps: 0.0", "statistics_steps: must be above 0, not 0"),
        ("statistics_steps: 10.0", "hopeless_points: 100.0", "hopeless_points: must be at least 0 and below 100"),
        ("1.0e-4, 3.1623e-4, 1.0e-3]", "1.0e-4, 1.0e-4]", "weight_decays: must list one or more distinct values"),
        (
            "train: train,",
            "train: balanced-10,",
            r"retrain: train\+valid requires candidates that train on train",
        ),
        ("retrain: train+valid", "retrain: train", r"retrain: must be one of train\+valid, not the text 'train'"),
    ],
)
def test_invalid_settings_of_transfer(edit: Callable[[str, str, str], None], old: str, new: str, message: str) -> None:
    """Check that invalid and missing settings of a fine-tuning are reported with file and line."""
    edit("evaluations/transfer_finetune.yaml", old, new)
    with pytest.raises(ConfigError, match=rf"transfer_finetune\.yaml:\d+: .*{message}"):
        expand_table("3", "imagenet", None, "finetune_byol_cars")


def test_a_division_without_effect_is_refused(edit: Callable[[str, str, str], None]) -> None:
    """Check that dividing weight decays by the learning rate (`over_learning_rate`) is refused if all decays are 0."""
    decays = "[0.0, 1.0e-6, 3.1623e-6, 1.0e-5, 3.1623e-5, 1.0e-4, 3.1623e-4, 1.0e-3]"
    edit("evaluations/transfer_finetune.yaml", decays, "[0.0]")
    with pytest.raises(ConfigError, match="over_learning_rate: has no effect if every weight decay is 0"):
        expand_table("3", "imagenet", None, "finetune_byol_cars")


@pytest.mark.parametrize(
    ("old", "new", "message"),
    [
        ("count: 45", "count: 0", "strengths.count: must be at least 1, not 0"),
        ("count: 45", "count: 1", "strengths.count: 1 does not fit the range 1e-06 to 100000"),
        ("low: 1.0e-6", "low: 0.0", "strengths.low: must be above 0"),
        ("low: 1.0e-6", "low: 1.0e+6", r"strengths.low: must be above 0 and at most strengths.high \(100000\), not 1e"),
        ("select: valid", "select: test", "data.select: must be one of valid, not the text 'test'"),
        ("train: train", "train: train+valid", r"data.train: must be one of train, not the text 'train\+valid'"),
    ],
)
def test_invalid_settings_of_a_logistic_regression(
    edit: Callable[[str, str, str], None], old: str, new: str, message: str
) -> None:
    """Check that invalid settings of the logistic regression are reported with file and line."""
    edit("evaluations/transfer_linear.yaml", old, new)
    with pytest.raises(ConfigError, match=rf"transfer_linear\.yaml:\d+: .*{message}"):
        expand_table("3", "imagenet", None, "linear_byol_cars")


@pytest.mark.parametrize(
    ("old", "new", "message"),
    [
        ("train: train,", "train: train+valid,", "holds images of valid or test, used for selection and testing"),
        ("train: train,", "train: test,", "holds images of valid or test"),
        ("train: train,", "train: tenth,", r"must be train, or a list that ends in its percentage .*, not 'tenth'"),
        ("train: train,", "train: balanced-0,", "must be train, or a list that ends in its percentage"),
        ("[30, 50]", "[30, 30]", r"epochs: must list one or more distinct values, each above 0, not \[30, 30\]"),
        ("[30, 50]", "[]", "epochs: must list one or more"),
        ("0.1, 0.005]", "0.1, -0.005]", "learning_rates: must list one or more"),
        ("batch: 1024", "batch: 1", "batch: must be at least 2, not 1"),
        ("momentum: 0.9", "momentum: 0.0", "momentum: must lie between 0 and 1, not 0.0"),
        ("epochs: [30, 50]", "steps: 500", "retrain: is missing: with steps, no network is saved for the test"),
        (
            "weight_decays: [0.0]",
            "weight_decays: [-0.1]",
            "weight_decays: must list one or more",
        ),
    ],
)
def test_invalid_settings_of_a_fine_tuning(
    edit: Callable[[str, str, str], None], old: str, new: str, message: str
) -> None:
    """Check that invalid settings of a fine-tuning are reported with file and line before a sweep starts."""
    edit("evaluations/finetune_imagenet.yaml", old, new)
    with pytest.raises(ConfigError, match=rf"finetune_imagenet\.yaml:\d+: .*{message}"):
        expand_table("8", "imagenet")
