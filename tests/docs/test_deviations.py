"""Check that docs/deviations.md states what the recipes and the code do."""

import re
from collections.abc import Callable
from typing import Any

import numpy as np
import pytest
from torch import nn

from harness.config.expansion.expand import expand_table
from harness.config.find_files import experiment_file_names, profile_names
from harness.config.yaml_document import read_yaml
from harness.data.augmentation.random_params import RANDAUGMENT_OPERATIONS, centre_crop_params
from harness.models.resnet import Bottleneck, ResNet
from harness.reporting.layouts.table_layout import read_table_layout
from harness.specs.datasets import dataset_facts
from tests.support import CHECKOUT
from tests.support.messages import mentions

DOCUMENT = CHECKOUT / "docs" / "deviations.md"


def list_rows() -> list[list[str]]:
    """Return the rows of all tables; the last column says what our code does."""
    lines = DOCUMENT.read_text(encoding="utf-8").splitlines()
    return [line.strip("| ").split(" | ") for line in lines if line.startswith("| ")]


def list_hyper_parameters() -> list[tuple[str, str, str]]:
    """Return the run, the setting and the value of each entry in the page's table of hyperparameters."""
    entries = []
    for run, *columns in list_rows():
        if run.startswith("`"):
            settings = re.findall(r"`([\w.]+)=([^`]+)`", " ".join(columns))
            entries += [(run.strip("`"), field, value) for field, value in settings]
    return entries


def format_setting(value: Any) -> str:
    if isinstance(value, list | tuple):
        return ",".join(map(format_setting, value))
    return f"{value:g}" if isinstance(value, float) else str(value)


def test_the_listed_hyper_parameters_are_those_of_all_recipes_and_of_the_tables_evaluations() -> None:
    folders = dict.fromkeys(experiment_file_names("recipes"), "recipes")
    folders |= dict.fromkeys(experiment_file_names("evaluations"), "evaluations")
    rows = list_hyper_parameters()
    tables = "".join(file.read_text(encoding="utf-8") for file in CHECKOUT.glob("experiments/tables/*.yaml"))
    required = {name for name, folder in folders.items() if folder == "recipes" or mentions(tables, name)}
    assert required <= {name for name, *_ in rows} <= folders.keys()
    for name, field, ours in rows:
        assert ours == format_setting(declared(f"{folders[name]}/{name}", field)), (name, field)


def find_choices(*terms: str) -> list[str]:
    """Return what our code does according to the rows that mention all these terms, other than of hyper-parameters."""
    return [row[-1] for row in list_rows() if not row[0].startswith("`") and mentions(" ".join(row), *terms)]


def declared(of: str, field: str) -> Any:
    value = read_yaml(CHECKOUT / "experiments" / f"{of}.yaml").data
    for name in field.split("."):
        value = value[name]
    return value


def bn_batch_size(profile: str) -> int:
    (cell_seed,) = expand_table("5b", profile, seeds=1, cell_id="byol").cell_seeds
    assert cell_seed.pretraining is not None
    return cell_seed.pretraining.schedule.bn_batch_size


def padding() -> str:
    convolutions = [one for one in ResNet("resnet18").modules() if isinstance(one, nn.Conv2d)]
    return "symmetric" if all(one.padding == (one.kernel_size[0] // 2,) * 2 for one in convolutions) else "SAME"


def first_shortcut() -> str:
    first = next(ResNet("resnet18").layer1.children())
    return "identity" if isinstance(first.downsample, nn.Identity) else "projection"


# The values that a row must state, by the names and numbers that identify the row.
FACTS: dict[str, Callable[[], tuple[object, ...]]] = {
    "imagenet-node": lambda: (bn_batch_size("imagenet"), bn_batch_size("imagenet-node")),
    "model.residual_scale": lambda: tuple(int(one) for one in Bottleneck(8, 2, 1, "batch").bn3.weight.unique()),
    "TensorFlow SAME": lambda: (padding(),),
    "ResNet-18": lambda: (first_shortcut(),),
    "fine-tuning 7 8": lambda: (
        len(declared("evaluations/transfer_finetune", "learning_rates"))
        * len(declared("evaluations/transfer_finetune", "weight_decays")),
    ),
    "SimCLR B.8.1": lambda: (declared("evaluations/transfer_scratch", "steps"),),
    "RandAugment 16": lambda: (RANDAUGMENT_OPERATIONS, declared("views/randaugment", "first.magnitude")),
    "SimCLR 1000": lambda: (
        declared("recipes/simclr_r50_1000ep", "optimizer.base_lr"),
        f"{declared('recipes/simclr_r50_1000ep', 'optimizer.weight_decay'):.6f}",
    ),
    "segmentation Nesterov": lambda: (
        declared("evaluations/segmentation_voc", "momentum"),
        declared("evaluations/segmentation_voc", "batch_size"),
    ),
    "19 twice": lambda: (read_table_layout("19").paper["pred_sg_beta1"]["linear_imagenet.top1"].mean,),
    "anchors": lambda: (
        min(declared("evaluations/detection_voc", "anchors")),
        max(declared("evaluations/detection_voc", "anchors")),
        declared("evaluations/detection_voc", "test_edge"),
        declared("evaluations/detection_voc", "momentum"),
    ),
    "detection_voc_practical": lambda: (
        declared("evaluations/detection_voc_practical", "learning_rate"),
        declared("evaluations/detection_voc_practical", "warmup_steps"),
    ),
    "Laina SGD": lambda: (
        declared("evaluations/depth_nyu", "momentum"),
        round(100 * declared("evaluations/depth_nyu", "warmup_fraction")),
        declared("evaluations/depth_nyu", "decay"),
    ),
    "ImageNet TFDS": lambda: (dataset_facts("imagenet").valid_images,),
    "Birdsnap 2443 4981": lambda: (dataset_facts("birdsnap").valid_images,),
    "Caltech-101 25": lambda: (dataset_facts("caltech101").classes,),
    "Places365 validation": lambda: (dataset_facts("places365").valid_images // dataset_facts("places365").classes,),
    "NYU": lambda: (dataset_facts("nyu-depth").images("train+valid"),),
    "RAFT Adam": lambda: (declared("evaluations/linear_raft", "batch_size"),),
    "RandAugment 200": lambda: (
        declared("recipes/supervised_r50", "schedule.epochs"),
        declared("recipes/supervised_r50", "schedule.batch_size"),
        declared("recipes/supervised_r50", "optimizer.base_lr"),
    ),
}


@pytest.mark.parametrize("terms", FACTS)
def test_rows_state_what_the_code_does(terms: str) -> None:
    """Check that the rows of docs/deviations.md agree with the specs, datasets and networks of the code."""
    values = FACTS[terms]()
    assert any(mentions(ours.replace(",", ""), *values) for ours in find_choices(*terms.split())), values


def test_the_stated_test_crop() -> None:
    side = centre_crop_params(np.array([256]), np.array([300])).height[0]
    assert find_choices(f"{side}/256")


def test_the_stated_precision() -> None:
    """Check that docs/deviations.md names all evaluations and profiles that do not compute in bfloat16."""
    (text,) = find_choices("`tf32`")
    (exceptions,) = [sentence for sentence in text.split(". ") if "`tf32`" in sentence]
    listed = {name for name, *_ in list_hyper_parameters()}
    files = [
        read_yaml(CHECKOUT / "experiments" / of / f"{name}.yaml").data
        for of in ("recipes", "evaluations")
        for name in experiment_file_names(of)
        if name in listed
    ]
    single = [file.get("evaluation") or file["data"]["dataset"] for file in files if file.get("precision") == "float32"]
    assert single == ["cifar10", "linear_raft", "transfer_knn"], "the first two are those of the RAFT paper"
    assert mentions(text, "transfer", "RAFT")
    others = [file for file in files if file.get("precision", "float32") != "float32"]
    kinds = {file.get("kind", "pretrain"): file["precision"] for file in others}
    assert {kind for kind in kinds if kind in exceptions.lower()} == {k for k, used in kinds.items() if used == "tf32"}
    assert set(kinds.values()) == {"tf32", "bfloat16"}
    assert "`precision: bfloat16`" in text
    pretrained = {
        name: expand_table("5b", name, seeds=1, cell_id="byol").cell_seeds[0].pretraining for name in profile_names()
    }
    plain = {name for name, spec in pretrained.items() if spec is not None and spec.precision == "float32"}
    assert plain == {name for name in profile_names() if f"`{name}`" in text}
