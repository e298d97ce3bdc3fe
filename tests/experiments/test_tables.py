"""Test that the tables agree with each other and with the paper: shared runs, printed settings and numbers."""

import json
from collections.abc import Callable
from dataclasses import asdict, replace
from functools import cache
from itertools import pairwise

import pytest

from harness.config.expansion.cell import CellSeed
from harness.config.expansion.expand import declared_cell_ids, expand_table
from harness.config.expansion.table_spec import TableSpec
from harness.config.experiment.built_in import table_ids
from harness.config.find_files import profile_names
from harness.evaluation.linear.spec import LinearSpec
from harness.evaluation.logistic.spec import LogisticSpec
from harness.reporting.build_table import build_table
from harness.reporting.layouts.table_layout import LabelValue, TableLayout, cells_by_group, read_table_layout
from harness.specs.choice import ChoiceSpec
from harness.specs.datasets import dataset_facts
from harness.specs.encoders import UntrainedEncoderSpec
from harness.specs.pretraining import PretrainSpec
from harness.tracking.results import Results
from tests.support import GOLDEN_FOLDER
from tests.support.messages import mentions
from tests.support.tiers import soak_except

# For each table of the papers: the number of rows, the number of values, their sum, and the sum of the values after ±.
# The 13th row of Table 19 is left out, because it repeats the settings of the fourth row, with the result 70.1. In the
# RAFT paper's Table 1, a row without numbers is left out. The RAFT paper's row Rand-Baseline is two rows here.
PAPER = {
    "5a": (5, 5, 229.8, 0.7),
    "7": (12, 24, 2056.2, 0),
    "14a": (9, 18, 1426.5, 0),
    "14b": (6, 12, 975.2, 0.3),
    "15a": (7, 14, 1056.3, 6.2),
    "15b": (5, 10, 809.3, 0.7),
    "16": (14, 28, 2181.5, 11.1),
    "17": (28, 56, 4169.8, 3.1),
    "18": (19, 38, 3069.8, 1),
    "19": (12, 12, 498.1, 0),
    "20": (4, 8, 631, 0.4),
    "21": (6, 6, 273.71, 1.8),
    "22": (25, 25, 669.6, 62.1),
    "raft1": (14, 39, 685.654559, 10.53),
    "raft3": (14, 39, 528.483514, 12.01),
}

BASELINES = {
    "5a": "tau_0.99",
    "5b": "byol",
    "14a": "projector_2_predictor_2",
    "14b": "dim_256",
    "15a": "lr_0.3",
    "15b": "wd_1e-06",
    "16": "byol_4096",
    "17": "byol_baseline",
    "18": "byol",
    "19": "byol",
    "20": "l2",
    "21": "byol",
    "extras": "byol",
}
HARD_COPIES = {"5a": "stop_gradient", "19": "pred_sg_beta0", "21": "lambda_1.0", "22": "mu_1.0_lambda_1.0"}

# The twelve encoders of Table 9, in two groups. Small profiles train a single encoder in place of each group.
SIZES = (("50x1", "101x1", "152x1", "200x1"), ("50x2", "101x2", "50x3", "152x2", "200x2", "50x4", "101x3", "152x3"))
FEW_ENCODERS = {
    "1b": {("byol_50x2", "byol_50x4", "byol_200x2")},
    "7": {(f"r50x4_{one}", f"r200x2_{one}") for one in ("plain", "aug", "reg", "aug_reg")},
    "9": {
        *(tuple(f"byol_{size}" for size in sizes) for sizes in SIZES),
        *(tuple(f"supervised_{size}" for size in sizes if size != "50x1") for sizes in SIZES),
    },
    "2b": {(f"byol_50x2_{part}", f"byol_50x4_{part}", f"byol_200x2_{part}") for part in ("1pct", "10pct")},
    "fractions_encoders": {
        tuple(f"byol_{size}_{part}" for size in sizes) for sizes in SIZES for part in (2, 5, 10, 20, 50, 100)
    },
}

# The datasets of Table 3; Table 13 leaves out VOC 2007.
TRANSFERRED = (
    *("food101", "cifar10", "cifar100", "birdsnap", "sun397", "cars", "aircraft", "voc2007", "dtd", "pets"),
    *("caltech101", "flowers"),
)

# The cells of Table 13 that are one run if a profile has one dataset for both ImageNet and Places365.
WITHOUT_PLACES = {
    ("byol_imagenet_places365", "byol_places365_places365"),
    ("byol_imagenet_imagenet", "byol_places365_imagenet"),
    *((f"byol_imagenet_{name}", f"byol_places365_{name}") for name in TRANSFERRED if name != "voc2007"),
}

# Cells that are different runs in the paper, but the same run at some profile. For example, the laptop profile never
# mirrors its images of digits, so it makes no difference to leave out the flip.
SAME_AT = {
    **{
        (profile, table): same
        for profile in ("laptop", "cifar10", "cpu-evening", "imagenette", "imagenet100")
        for table, same in FEW_ENCODERS.items()
    },
    ("imagenette", "13"): WITHOUT_PLACES,
    ("imagenet100", "13"): WITHOUT_PLACES,
    ("imagenet-short", "extras"): {("byol", "byol_1000ep")},  # the release has one preset for 40 epochs
    ("laptop", "16"): {("byol_128", "byol_64"), ("simclr_128", "simclr_64")},
    ("imagenet-node", "16"): {  # `imagenet-node` computes batch statistics over at most 512 images
        ("byol_4096", "byol_2048", "byol_1024", "byol_512"),
        ("simclr_4096", "simclr_2048", "simclr_1024", "simclr_512"),
    },
    ("laptop", "17"): {
        (f"{method}_{one}", f"{method}_{other}")
        for method in ("byol", "simclr")
        for one, other in (("baseline", "remove_flip"), ("crop_only", "crop_and_flip_only"))
    },
}

# Runs for which the paper prints different top-1 accuracies in different tables, by table and cell.
KNOWN_TO_DIFFER = [
    {
        ("5a", "stop_gradient"): 0.3,
        ("19", "pred_sg_beta0"): 5.5,
        ("21", "lambda_1.0"): 5.5,
        ("22", "mu_1.0_lambda_1.0"): 3.2,
    },
    {("3", "linear_byol_birdsnap"): 57.2, ("13", "byol_imagenet_birdsnap"): 57.3},
    {("3", "linear_byol_sun397"): 62.2, ("13", "byol_imagenet_sun397"): 62.6},
    {("3", "linear_byol_cars"): 67.8, ("13", "byol_imagenet_cars"): 67.2},
    {("3", "linear_byol_dtd"): 75.5, ("13", "byol_imagenet_dtd"): 76.5},
    {("5b", "pred_online_beta1"): 69.1, ("19", "pred_online_beta1"): 69.0},
    {("5b", "simclr"): 69.4, ("19", "simclr"): 69.4, ("simclr_steps", "section_5"): 69.2},
    {("8", "supervised"): 76.5, ("9", "supervised_50x1"): 76.4},
    {("21", "lambda_2.0"): 62.8, ("22", "mu_1.0_lambda_2.0"): 60.8},
    {("21", "lambda_10.0"): 66.6, ("22", "mu_1.0_lambda_10.0"): 66.9},
]


@pytest.fixture(scope="module")
def paper_scale() -> dict[str, TableSpec]:
    """Return the runs of every table at the paper's scale with one seed."""
    return {table: expand_table(table, "imagenet", 1) for table in table_ids()}


@cache
def _layout(table: str) -> TableLayout:
    return read_table_layout(table)


def _keys(table_spec: TableSpec) -> dict[str, str]:
    return {cell_seed.cell_id: cell_seed.encoder_key for cell_seed in table_spec.cell_seeds}


def _measured(table_spec: TableSpec) -> dict[str, str]:
    """Return, for each cell, the key of the run that measures its accuracy: an evaluation or a supervised training."""
    return {cell_seed.cell_id: cell_seed.evaluation_key for cell_seed in table_spec.cell_seeds}


@pytest.mark.parametrize("table", PAPER)
def test_the_numbers_of_the_paper_add_up(table: str) -> None:
    """Check the paper's numbers in the table layouts for typing errors, by comparing their count and their sum."""
    rows, count, total, spread = PAPER[table]
    numbers = [number for cell in _layout(table).paper.values() for number in cell.values()]
    assert len(_layout(table).paper) == rows
    assert _layout(table).paper.keys() <= set(declared_cell_ids(table))
    assert len(numbers) == count
    assert sum(number.mean for number in numbers) == pytest.approx(total, rel=1e-9)
    assert sum(number.half_range or 0 for number in numbers) == pytest.approx(spread, abs=1e-9)


@pytest.mark.slow
def test_the_baseline_is_one_run(paper_scale: dict[str, TableSpec]) -> None:
    """Check that thirteen tables share the run of the 300-epoch baseline, and all print the same result, 72.5."""
    keys = {_keys(paper_scale[table])[cell] for table, cell in BASELINES.items()}
    assert len(keys) == 1
    holding = {table for table, table_spec in paper_scale.items() if keys & set(_keys(table_spec).values())}
    assert holding == BASELINES.keys()
    assert {_layout(table).paper[cell]["linear_imagenet.top1"].mean for table, cell in BASELINES.items()} == {72.5}


def test_a_copied_target_is_one_run(paper_scale: dict[str, TableSpec]) -> None:
    """Check that cells with tau = 0, with a stop-gradient or with learning-rate multipliers of 1 share one run."""
    assert len({_keys(paper_scale[table])[cell] for table, cell in HARD_COPIES.items()}) == 1


def test_tables_that_share_a_run_print_the_same_number(paper_scale: dict[str, TableSpec]) -> None:
    """Check that the paper's top-1 of a run is the same in every table that contains the run.

    The paper prints many results in more than one table. If two of our table files give different numbers for the same
    run, one of the files usually has a wrong number or setting.
    """
    printed: dict[str, dict[tuple[str, str], float]] = {}
    for table, table_spec in paper_scale.items():
        for cell, key in _measured(table_spec).items():
            for metric, number in _layout(table).paper.get(cell, {}).items():
                if metric.endswith(".top1"):
                    printed.setdefault(key, {})[table, cell] = number.mean
    shared = [numbers for numbers in printed.values() if len(numbers) > 1]
    assert len(shared) > 15
    differing = [numbers for numbers in shared if len(set(numbers.values())) > 1]
    in_order = [dict(sorted(numbers.items())) for numbers in differing]
    assert sorted(in_order, key=str) == sorted((dict(sorted(one.items())) for one in KNOWN_TO_DIFFER), key=str)


@pytest.mark.parametrize("table", table_ids())
def test_the_cells_of_a_table_have_different_runs(table: str) -> None:
    """Read the recorded keys, which another test compares with those of the runs; `SAME_AT` has the exceptions."""
    recorded = json.loads((GOLDEN_FOLDER / "keys" / f"table{table}.json").read_text(encoding="utf-8"))
    for profile in profile_names():
        cells_by_key: dict[str, set[str]] = {}
        for cell, seeds in recorded[profile].items():
            first_seed = next(iter(seeds.values()))
            cells_by_key.setdefault(first_seed["evaluation"], set()).add(cell)
        same = {frozenset(cells) for cells in cells_by_key.values() if len(cells) > 1}
        assert same == set(map(frozenset, SAME_AT.get((profile, table), ()))), profile


TIMES = "\N{MULTIPLICATION SIGN}"
Said = Callable[[PretrainSpec], object]
SAID: dict[tuple[str, str], Said] = {
    ("5a", "tau"): lambda s: {"constant": 1, "ema": s.objective.tau_base, "stop_gradient": 0}[s.objective.target],
    ("1b", "architecture"): lambda s: s.model.encoder.replace("resnet", "ResNet-"),
    ("1b", "width"): lambda s: f"{s.model.width}{TIMES}",
    ("7", "architecture"): lambda s: f"{s.model.encoder.replace('resnet', 'ResNet-')} ({s.model.width}{TIMES})",
    ("9", "architecture"): lambda s: s.model.encoder.replace("resnet", "ResNet-"),
    ("9", "multiplier"): lambda s: f"{s.model.width}{TIMES}",
    ("13", "pretraining"): lambda s: {"imagenet": "ImageNet", "places365": "Places365"}[s.data.dataset],
    ("13", "method"): lambda s: "BYOL" if s.objective.predictor else "SimCLR",
    ("14a", "projector"): lambda s: len(s.model.projector),
    ("14a", "predictor"): lambda s: len(s.model.predictor or ()),
    ("14b", "dim"): lambda s: s.model.projector[-1],
    ("15a", "lr"): lambda s: s.optimizer.base_lr,
    ("15b", "wd"): lambda s: s.optimizer.weight_decay,
    ("16", "batch"): lambda s: s.schedule.bn_batch_size,
    ("18", "beta"): lambda s: s.objective.beta,
    ("18", "temperature"): lambda s: s.objective.temperature,
    ("19", "predictor"): lambda s: s.objective.predictor,
    ("19", "target"): lambda s: s.objective.target.replace("ema", "moving average").replace("_", " "),
    ("19", "beta"): lambda s: s.objective.beta,
    ("21", "multiplier"): lambda s: s.optimizer.predictor_lr_multiplier if s.objective.target != "ema" else None,
    ("22", "projector"): lambda s: s.optimizer.projector_lr_multiplier,
    ("raft1", "cross_model"): lambda s: s.objective.cross_model,
    ("raft1", "predictor"): lambda s: {(512, 128): "MLP", (128,): "linear", None: None}[s.model.predictor],
    ("raft3", "cross_model"): lambda s: s.objective.cross_model,
    ("raft3", "predictor"): lambda s: {(512, 128): "MLP", (128,): "linear", None: None}[s.model.predictor],
    ("simclr_steps", "scaled"): lambda s: s.objective.scaled,
    ("simclr_steps", "hidden"): lambda s: s.model.projector[0],
    ("simclr_steps", "output"): lambda s: s.model.projector[1],
    ("simclr_steps", "output_norm"): lambda s: s.model.output_norm,
}


@pytest.mark.parametrize(("table", "column"), SAID)
def test_a_row_prints_the_setting_of_its_run(paper_scale: dict[str, TableSpec], table: str, column: str) -> None:
    rows = _labels(table, column)
    for cell_seed in paper_scale[table].cell_seeds:
        if isinstance(cell_seed.encoder, PretrainSpec):
            assert SAID[table, column](cell_seed.encoder) == rows[cell_seed.cell_id], cell_seed.cell_id


def test_a_row_of_table_7_prints_the_changes_of_its_evaluation(paper_scale: dict[str, TableSpec]) -> None:
    views = _labels("7", "augmentations")
    logits = _labels("7", "regularization")
    for cell_seed in paper_scale["7"].cell_seeds:
        evaluation, subject = cell_seed.evaluation, cell_seed.encoder
        assert isinstance(evaluation, LinearSpec)
        assert isinstance(subject, PretrainSpec)
        assert evaluation.data.view == (subject.data.views.first if views[cell_seed.cell_id] else None)
        changed = (evaluation.logit_clip, evaluation.logit_penalty)
        assert changed == ((20.0, 1e-2) if logits[cell_seed.cell_id] else (None, 0.0))


TITLED: dict[str, Said] = {
    "9": lambda s: "BYOL" if s.objective.name == "bootstrap" else "Supervised",
    "16": lambda s: "BYOL" if s.objective.predictor else "SimCLR (repro)",
    "17": lambda s: "BYOL" if s.objective.predictor else "SimCLR (repro)",
    "22": lambda s: f"λ = {s.optimizer.predictor_lr_multiplier:g}",
}


@pytest.mark.parametrize("table", TITLED)
def test_the_title_of_a_group_describes_its_runs(paper_scale: dict[str, TableSpec], table: str) -> None:
    layout = _layout(table)
    titles = {cell: layout.groups[group].title for row in layout.rows for group, cell in cells_by_group(row).items()}
    for cell_seed in paper_scale[table].cell_seeds:
        assert isinstance(cell_seed.encoder, PretrainSpec)
        assert TITLED[table](cell_seed.encoder) == titles[cell_seed.cell_id], cell_seed.cell_id


@pytest.mark.parametrize(("table", "column"), [(t, c) for t in table_ids() for c in _layout(t).settings])
def test_a_column_prints_the_field_that_it_names(paper_scale: dict[str, TableSpec], table: str, column: str) -> None:
    """Check that the settings printed in a table are those that its runs use at the paper's scale.

    At smaller scales, tables print the profile's value in a column beside the paper's value.
    """
    found = build_table(_layout(table), paper_scale[table], Results())
    assert not any(column in cell.used_values for cell in found.shown_cells)
    laptop = expand_table(table, "laptop", 1)
    assert any(cell.used_values for cell in build_table(_layout(table), laptop, Results()).shown_cells)


def _labels(table: str, column: str) -> dict[str, LabelValue]:
    """Return the printed values of one column of a table, by cell."""
    said = {}
    for row in _layout(table).rows:
        value = row.get(column)
        assert not isinstance(value, dict)
        said |= dict.fromkeys(cells_by_group(row).values(), value)
    return said


def _difference(one: PretrainSpec, other: PretrainSpec) -> set[str]:
    def flat(value: object, key: str) -> dict[str, object]:
        if isinstance(value, dict):
            return {k: v for name, item in value.items() for k, v in flat(item, f"{key}.{name}").items()}
        return {key: value}

    a = flat(asdict(one), "")
    b = flat(asdict(other), "")
    return {key.lstrip(".") for key in a if a[key] != b[key]}


def test_the_steps_of_simclr(paper_scale: dict[str, TableSpec]) -> None:
    """Check that each row of `simclr_steps` changes one setting, from the SimCLR of Table 16 to that of Table 5b."""
    runs = [m.encoder for m in paper_scale["simclr_steps"].cell_seeds if isinstance(m.encoder, PretrainSpec)]
    steps = [_difference(one, other) for one, other in pairwise(runs)]
    assert steps == [{"objective.scaled"}, {"model.projector"}, {"model.projector"}, {"model.output_norm"}]
    keys = list(_keys(paper_scale["simclr_steps"]).values())
    assert keys[0] == _keys(paper_scale["16"])["simclr_4096"] == _keys(paper_scale["17"])["simclr_baseline"]
    assert keys[-1] == _keys(paper_scale["5b"])["simclr"] == _keys(paper_scale["19"])["simclr"]


def test_an_ablation_changes_only_what_it_ablates(paper_scale: dict[str, TableSpec]) -> None:
    """Check that the cells of each ablation differ from the baseline only in the settings that the table studies."""
    baseline = next(m.encoder for m in paper_scale["5b"].cell_seeds if m.cell_id == "byol")
    assert isinstance(baseline, PretrainSpec)
    for table, prefixes in {
        "5a": ("objective.target", "objective.tau_base"),
        "14a": ("model.projector", "model.predictor"),
        "14b": ("model.projector", "model.predictor"),
        "15a": ("optimizer.base_lr",),
        "15b": ("optimizer.weight_decay",),
        "16": ("schedule.bn_batch_size",),
        "17": ("data.views.",),
        "18": ("objective.beta", "objective.temperature"),
        "20": ("objective.normalization",),
        "21": ("objective.target", "objective.tau_base", "optimizer.predictor_lr_multiplier"),
        "22": ("objective.target", "objective.tau_base", "optimizer.pr"),
    }.items():
        for cell_seed in paper_scale[table].cell_seeds:
            if isinstance(cell_seed.encoder, PretrainSpec) and not cell_seed.cell_id.startswith("simclr"):
                assert all(key.startswith(prefixes) for key in _difference(baseline, cell_seed.encoder)), (
                    cell_seed.cell_id
                )


@pytest.mark.parametrize("profile", soak_except(profile_names(), "laptop", "cifar10"))
def test_the_values_of_a_sweep_keep_their_order(profile: str) -> None:
    """Check that the values that a table compares, such as learning rates, have the paper's order at every profile."""
    for table, column in (("5a", "tau"), ("14b", "dim"), ("15a", "lr"), ("15b", "wd"), ("16", "batch")):
        rows = _labels(table, column)
        runs = {
            m.cell_id: m.encoder
            for m in expand_table(table, profile, 1).cell_seeds
            if isinstance(m.encoder, PretrainSpec)
        }
        cells = sorted((cell for cell in runs if "simclr" not in cell), key=lambda cell: float(str(rows[cell])))
        values = [float(str(SAID[table, column](runs[cell]))) for cell in cells]
        assert values == sorted(values), table
        equal = SAME_AT.get((profile, table), set())
        assert len(set(values)) == len(values) - sum(len(cells) - 1 for cells in equal if cells[0] in runs) // 2


def test_the_tables_of_raft_share_runs(paper_scale: dict[str, TableSpec]) -> None:
    """Check that Tables 1 and 3 of the RAFT paper share the runs of four rows, and the untrained networks."""
    one = _keys(paper_scale["raft1"])
    three = _keys(paper_scale["raft3"])
    for cell, other in (
        ("rand_baseline", "rand_baseline"),
        ("raft", "raft_-1.0"),
        ("raft_lp", "raft_lp_-1.0"),
        ("raft_np", "raft_np_-1.0"),
        ("byol_prime_np", "byol_prime_np_1.0"),
    ):
        assert one[cell] == three[other]
        metric = "linear_raft.top1"
        assert _layout("raft1").paper[cell][metric] == _layout("raft3").paper[other][metric]
    assert one["rand_baseline_lp"] == three["rand_baseline_lp"]
    assert len(set(one.values()) & set(three.values())) == 6


@pytest.mark.parametrize("profile", profile_names())
def test_raft_computes_in_float32(profile: str) -> None:
    """Check that no profile runs RAFT in bfloat16, whose rounding errors exceed the paper's smallest alignments."""
    (cell_seed,) = expand_table("raft3", profile, 1, "byol_prime_np_1.0").cell_seeds
    assert [spec.precision for spec in (cell_seed.encoder, cell_seed.evaluation)] == ["float32", "float32"]


@pytest.mark.slow
@pytest.mark.parametrize("profile", soak_except(profile_names(), "laptop", "imagenet"))
@pytest.mark.parametrize("table", ["3", "13"])
def test_each_cell_uses_the_dataset_of_its_column(table: str, profile: str) -> None:
    """Check that each cell uses its column's dataset (or the synthetic version), and prints that dataset's metric."""
    layout = _layout(table)
    groups = {cell: group for row in layout.rows for group, cell in cells_by_group(row).items()}
    transfers = [
        (cell_seed.cell_id, cell_seed.evaluation.data.dataset)
        for cell_seed in expand_table(table, profile).cell_seeds
        if isinstance(cell_seed.evaluation, LogisticSpec | ChoiceSpec) and cell_seed.evaluation.evaluation == "transfer"
    ]
    assert len(transfers) == {"3": 84, "13": 33}[table]
    for cell, dataset in transfers:
        suffix = "-synthetic" if profile == "laptop" else ""
        assert dataset == groups[cell] + suffix
        assert layout.group_metrics(groups[cell]) == (f"transfer.{dataset_facts(dataset).metric}",)


@pytest.mark.slow
def test_the_rows_name_the_protocol_and_the_method() -> None:
    rows = {cell: row for row in _layout("3").rows for cell in cells_by_group(row).values()}
    for cell_seed in expand_table("3", "imagenet").cell_seeds:
        logistic = isinstance(cell_seed.evaluation, LogisticSpec)
        subject = cell_seed.encoder
        assert rows[cell_seed.cell_id]["protocol"] == ("Linear evaluation" if logistic else "Fine-tuned")
        if isinstance(subject, UntrainedEncoderSpec):
            assert (rows[cell_seed.cell_id]["method"], subject.encoder) == ("Random init", "resnet50")
            continue
        assert isinstance(subject, PretrainSpec)
        method = "BYOL" if subject.objective.predictor else "SimCLR (repro)"
        expected = ("Supervised-IN", 200) if subject.objective.name == "supervised" else (method, 1000)
        assert (rows[cell_seed.cell_id]["method"], subject.schedule.epochs) == expected
        assert subject.data.dataset == "imagenet"


@pytest.mark.slow
def test_the_two_tables_share_runs() -> None:
    """Check that Table 13 reuses the runs of Table 3's linear BYOL row, except for VOC 2007, which it leaves out."""
    three = {m.cell_id: m.evaluation_key for m in expand_table("3", "imagenet").cell_seeds}
    thirteen = {m.cell_id: m.evaluation_key for m in expand_table("13", "imagenet").cell_seeds}
    pairs = {cell: cell.replace("linear_byol", "byol_imagenet") for cell in three if cell.startswith("linear_byol")}
    assert {cell for cell, other in pairs.items() if thirteen.get(other) != three[cell]} == {"linear_byol_voc2007"}
    assert len(pairs) == 12


def _cell_seed(address: str) -> CellSeed:
    table, _, cell = address.partition(":")
    return expand_table(table, "imagenet", 1, cell).cell_seeds[0]


def _pretraining(address: str) -> PretrainSpec:
    spec = _cell_seed(address).pretraining
    assert spec is not None
    return spec


@pytest.mark.slow
@pytest.mark.parametrize(
    ("address", "trained_for", "first_number"),
    [
        ("1a:simclr", "3:linear_simclr_repro_pets", 69.3),
        ("2a:simclr_1pct", "3:linear_simclr_repro_pets", 48.3),
        ("2a:simclr_10pct", "3:linear_simclr_repro_pets", 65.6),
        ("3:linear_supervised_pets", "9:supervised_50x1", 91.5),
        ("3:finetune_supervised_pets", "9:supervised_50x1", 92.1),
        ("4a:supervised_detection", "9:supervised_50x1", 74.4),
        ("4a:supervised_segmentation", "9:supervised_50x1", 74.4),
        ("4b:supervised", "9:supervised_50x1", 81.1),
        ("8:supervised", "9:supervised_50x1", 76.5),
        ("11:supervised_detection", "9:supervised_50x1", 74.4),
        ("12:supervised", "9:supervised_50x1", 81.1),
    ],
)
def test_a_quoted_row_uses_an_encoder_that_is_trained_anyway(
    address: str, trained_for: str, first_number: float
) -> None:
    """Check that our run of a quoted row needs no new pretraining, and that a note says how the two differ."""
    assert _cell_seed(address).encoder_key == _cell_seed(trained_for).encoder_key
    table, _, cell = address.partition(":")
    layout = _layout(table)
    assert next(iter(layout.paper[cell].values())).mean == first_number
    names = ["SimCLR (repro)"] if "simclr" in cell else ["Supervised", "Table 9"]
    assert any(mentions(note, *names) for note in layout.notes)


@pytest.mark.parametrize("part", ["1pct", "10pct"])
def test_the_supervised_row_of_table_2a_sees_no_other_labels(part: str) -> None:
    """Check that this row starts from random weights: the supervised encoder of Table 9 has seen all labels."""
    supervised = _cell_seed(f"2a:supervised_{part}")
    byol = _cell_seed(f"2a:byol_{part}")
    assert isinstance(supervised.encoder, UntrainedEncoderSpec)
    assert {run.data for run in supervised.candidates} == {run.data for run in byol.candidates}


@pytest.mark.parametrize("percent", [1, 10])
def test_the_supervised_baseline_of_figure_4_matches_table_2a(percent: int) -> None:
    """Check that they differ only in their images: the short protocol of fine-tuning would leave it untrained."""
    figure = _cell_seed(f"fractions:supervised_{percent}")
    table = _cell_seed(f"2a:supervised_{percent}pct")
    differing = {name for name, value in figure.settings.items() if table.settings[name] != value}
    assert differing == {"evaluate.evaluation", "evaluate.data.train"}


def test_the_numbers_in_the_paper_s_text_have_cells() -> None:
    """Check the settings and numbers of Appendix H, of Section 5's optimal predictor, and of group norm."""
    small = _pretraining("extras:batch_512")
    group = _pretraining("extras:group_norm_1000ep")
    assert (small.schedule.epochs, small.schedule.batch_size) == (1000, 512)
    assert (small.optimizer.base_lr, small.objective.tau_base) == (0.4, 0.9995)
    assert (group.schedule.epochs, group.model.norm) == (1000, "group")
    optimal = _pretraining("extras:optimal_linear_predictor_256")
    assert (optimal.objective.predictor_fit, optimal.objective.target) == ("least_squares", "stop_gradient")
    assert optimal.model.projector == _pretraining("5b:byol").model.projector
    printed = {cell: numbers["linear_imagenet.top1"].mean for cell, numbers in _layout("extras").paper.items()}
    assert printed.items() >= {("batch_512", 73.7), ("group_norm_1000ep", 73.9), ("optimal_linear_predictor_256", 52.5)}


@pytest.mark.parametrize("method", ["byol", "simclr"])
def test_only_the_weight_decay_is_removed(method: str) -> None:
    """Check that the runs that should diverge differ from the baselines of Table 16 in nothing else."""
    baseline = _pretraining(f"16:{method}_4096")
    without = replace(baseline, optimizer=replace(baseline.optimizer, weight_decay=0.0))
    assert _pretraining(f"extras:{method}_no_weight_decay") == without
