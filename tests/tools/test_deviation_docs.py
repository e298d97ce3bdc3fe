"""Check the generated parts of docs/deviations.md, and the facts in its handwritten rows."""

from __future__ import annotations

import re
import shutil
from collections.abc import Callable
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from torch import nn

from harness.config.expand import expand_table
from harness.config.experiment_files import experiment_file_names, profile_names
from harness.config.yaml_document import document_to_dataclass, read_yaml
from harness.core.errors import ConfigError
from harness.data.augmentation.random_params import RANDAUGMENT_OPERATIONS, centre_crop_params
from harness.models.resnet import Bottleneck, ResNet
from harness.reporting.deviations import ReleasedFile, ReleasedSetting, our_value, read_deviations
from harness.specs.datasets import DATASETS
from tests.support import CHECKOUT
from tools.deviation_docs import (
    choice_lines,
    contradiction_lines,
    hyper_parameter_lines,
    regenerate_parts,
    write_deviations,
)

DOCUMENT = CHECKOUT / "docs" / "deviations.md"


@pytest.fixture
def checkout(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Return a copy of the checkout that a test may change."""
    for folder in ("experiments", "tables", "docs"):
        shutil.copytree(CHECKOUT / folder, tmp_path / folder, ignore=shutil.ignore_patterns("built"))
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("HARNESS_ROOT", str(tmp_path))
    return tmp_path


def test_the_document_is_up_to_date() -> None:
    """Check that docs/deviations.md is up to date; if it is not, `make docs` writes it again."""
    text = DOCUMENT.read_text(encoding="utf-8")
    assert regenerate_parts(text, DOCUMENT) == text


def test_handwritten_text_is_kept(checkout: Path) -> None:
    """Check that a changed recipe changes only its own row in docs/deviations.md, and no handwritten text."""
    before = DOCUMENT.read_text(encoding="utf-8")
    recipe = checkout / "experiments" / "recipes" / "byol_r50_300ep.yaml"
    recipe.write_text(recipe.read_text(encoding="utf-8").replace("base_lr: 0.3", "base_lr: 0.35"), encoding="utf-8")
    after = write_deviations().read_text(encoding="utf-8")
    row = "| `byol_r50_300ep` | `optimizer.base_lr` | 0.3 | 0.3 | %s |"
    assert after == before.replace(row % "0.3", row % "**0.35**") != before
    assert write_deviations().read_text(encoding="utf-8") == after


def test_recipes_use_the_paper_s_settings() -> None:
    """Check that recipes use the paper's settings, except for the augmentation of supervised training."""
    released_file = document_to_dataclass(ReleasedFile, read_yaml(CHECKOUT / "tables" / "released.yaml"))
    differing = [(s.of, s.field) for s in released_file.settings if s.paper is not None and s.paper != our_value(s)]
    assert differing == [("recipes/supervised_r50", "data.views")]
    assert len({(s.of, s.field) for s in released_file.settings}) == len(released_file.settings)


def test_every_recipe_and_evaluation_is_listed() -> None:
    """Check that docs/deviations.md lists every recipe and evaluation."""
    folders = [CHECKOUT / "experiments" / kind for kind in ("recipes", "evaluations")]
    files = {f"`{path.stem}`" for folder in folders for path in folder.glob("*.yaml")}
    assert {line.split(" | ")[0].removeprefix("| ") for line in hyper_parameter_lines() if "`" in line} == files


def test_contradictions_are_listed_with_their_tables() -> None:
    """Check that known contradictions within the papers are listed with the tables that they concern."""
    lines = list(contradiction_lines())
    assert "- Table 19: The result of SimCLR with a predictor is 69.0 in this table, but 69.1 in Table 5b." in lines
    assert (
        "- Table raft1: BYOL's top-1 accuracy is 64.32 in this table, but 68.08 ± 0.84 in the text of the RAFT paper."
        in lines
    )
    assert not any("side by side" in line for line in lines), "notes must not be listed as contradictions"
    assert [line.partition(":")[0] for line in lines if "Appendix D.5" in line] == ["- Tables 4a and 11"]


def test_topics_lose_nothing_but_an_empty_column() -> None:
    """Check that every choice is listed, and that only a topic which the released code lacks has no column for it."""
    lines = list(choice_lines())
    assert lines[lines.index("## Transfer") + 2] == "| what | paper | ours |"
    for one in read_deviations():
        (line,) = [line for line in lines if line.startswith(f"| {one.what} | {one.paper} |")]
        assert line.endswith(f"| {one.ours} |")
        assert one.released == "absent" or f"| {one.released} |" in line


def test_a_missing_marker_is_an_error(checkout: Path) -> None:
    """Check that an error is raised if docs/deviations.md lacks a marker that encloses generated text."""
    path = checkout / "docs" / "deviations.md"
    path.write_text(path.read_text(encoding="utf-8").replace("<!-- end of contradictions -->", ""), encoding="utf-8")
    with pytest.raises(ConfigError, match=r"docs/deviations\.md: needs the lines '<!-- generated: contradictions -->'"):
        write_deviations()


def row(title: str) -> str:
    """Return what a handwritten row of docs/deviations.md says about our code; `title` is a part of the row's title.

    If the row only says that our code works "as the released code", also return the row's text about the released code.
    """
    text = DOCUMENT.read_text(encoding="utf-8").partition("<!-- end of choices")[0]
    rows = [line.strip("| ").split(" | ") for line in text.splitlines() if line.startswith("| ")]
    ((*_, released, ours),) = [one for one in rows if title in one[0]]
    return f"{released} {ours}" if re.match("as (in )?the released code", ours) else ours


def declared(of: str, field: str) -> Any:
    return our_value(ReleasedSetting(of=of, field=field))


def statistics_batch(profile: str) -> int:
    (replicate,) = expand_table("5b", profile, seeds=1, cell="byol").replicates
    assert replicate.pretraining is not None
    return replicate.pretraining.schedule.statistics_batch


def padding() -> str:
    convolutions = [one for one in ResNet("resnet18").modules() if isinstance(one, nn.Conv2d)]
    return "symmetric" if all(one.padding == (one.kernel_size[0] // 2,) * 2 for one in convolutions) else "SAME"


def first_shortcut() -> str:
    first = next(ResNet("resnet18").layer1.children())
    return "identity" if isinstance(first.downsample, nn.Identity) else "projection"


FACTS: dict[str, Callable[[], tuple[object, ...]]] = {
    "share batch statistics": lambda: (statistics_batch("imagenet"), statistics_batch("imagenet-node")),
    "gamma of the last batch norm": lambda: tuple(int(one) for one in Bottleneck(8, 2, 1, "batch").bn3.weight.unique()),
    "padding of strided convolutions": lambda: (padding(),),
    "first shortcut of ResNet-18": lambda: (first_shortcut(),),
    "linear evaluation: test crop": lambda: (f"{centre_crop_params(np.array([256]), np.array([300])).height[0]}/256",),
    "transfer by fine-tuning: grid": lambda: (
        len(declared("evaluations/transfer_finetune", "learning_rates"))
        * len(declared("evaluations/transfer_finetune", "weight_decays")),
    ),
    "Random init": lambda: (declared("evaluations/transfer_scratch", "steps"),),
    "RandAugment": lambda: (RANDAUGMENT_OPERATIONS, declared("views/randaugment", "first.magnitude")),
    "SimCLR at 1000 epochs": lambda: (
        declared("recipes/simclr_r50_1000ep", "optimizer.base_lr"),
        f"{declared('recipes/simclr_r50_1000ep', 'optimizer.weight_decay'):.7f}",
    ),
    "detection: anchors": lambda: (
        min(declared("evaluations/detection_voc", "anchors")),
        max(declared("evaluations/detection_voc", "anchors")),
        declared("evaluations/detection_voc", "test_edge"),
        declared("evaluations/detection_voc", "momentum"),
    ),
    "detection_voc_practical": lambda: (
        declared("evaluations/detection_voc_practical", "learning_rate"),
        declared("evaluations/detection_voc_practical", "warmup_steps"),
    ),
    "depth: optimizer": lambda: (
        declared("evaluations/depth_nyu", "momentum"),
        round(100 * declared("evaluations/depth_nyu", "warmup_fraction")),
        declared("evaluations/depth_nyu", "decay"),
    ),
    "ImageNet's validation split": lambda: (DATASETS["imagenet"].valid_images,),
    "Birdsnap's validation images": lambda: (DATASETS["birdsnap"].valid_images,),
    "Caltech-101's classes": lambda: (DATASETS["caltech101"].classes,),
    "Places365's validation images": lambda: (DATASETS["places365"].valid_images // DATASETS["places365"].classes,),
    "NYU depth's training frames": lambda: (DATASETS["nyu-depth"].images("train+valid"),),
    "RAFT: linear evaluation": lambda: (declared("evaluations/linear_raft", "batch"),),
    "supervised baseline": lambda: (
        declared("recipes/supervised_r50", "schedule.epochs"),
        declared("recipes/supervised_r50", "schedule.update_batch"),
        declared("recipes/supervised_r50", "optimizer.base_lr"),
    ),
}


@pytest.mark.parametrize("title", FACTS)
def test_handwritten_rows_state_what_the_code_does(title: str) -> None:
    """Check that the handwritten rows of docs/deviations.md agree with the specs, datasets and networks of the code."""
    words = set(re.findall(r"\w+(?:[./]\w+)*", row(title).replace(",", "")))
    assert set(map(str, FACTS[title]())) <= words


def test_fine_tuning_is_not_called_absent_from_the_release() -> None:
    """Check that the page knows of the release's fine-tuning on ImageNet (byol/eval_experiment.py)."""
    lines = DOCUMENT.read_text(encoding="utf-8").splitlines()
    starts = ("| fine-tuning (", "| fine-tuning: batch", "| `finetune_semi` | `momentum`", "| `finetune_imagenet`")
    released = [line.split(" | ")[-2] for line in lines if line.startswith(starts)]
    assert len(released) >= len(starts)
    assert "absent" not in released
    assert "`freeze_backbone" in released[0]


def test_the_stated_precision() -> None:
    """Check that docs/deviations.md names all evaluations and profiles that do not compute in bfloat16."""
    text = row("arithmetic on a GPU")
    (exceptions,) = [sentence for sentence in text.split(". ") if "`tf32`" in sentence]
    files = [
        read_yaml(CHECKOUT / "experiments" / of / f"{name}.yaml").data
        for of in ("recipes", "evaluations")
        for name in experiment_file_names(of)
    ]
    single = [file.get("evaluation", file["data"]["dataset"]) for file in files if file.get("precision") == "float32"]
    assert single == ["cifar10", "linear_raft", "transfer_knn"], "the first two are those of the RAFT paper"
    assert "features for transfer" in exceptions
    assert "RAFT" in exceptions
    others = [file for file in files if file.get("precision", "float32") != "float32"]
    kinds = {file.get("kind", "pretrain"): file["precision"] for file in others}
    assert {kind for kind in kinds if kind in exceptions.lower()} == {k for k, used in kinds.items() if used == "tf32"}
    assert set(kinds.values()) == {"tf32", "bfloat16"}
    assert "`precision: bfloat16`" in text
    pretrained = {
        name: expand_table("5b", name, seeds=1, cell="byol").replicates[0].pretraining for name in profile_names()
    }
    plain = {name for name, spec in pretrained.items() if spec is not None and spec.precision == "float32"}
    assert plain == {name for name in profile_names() if f"`{name}`" in exceptions}
