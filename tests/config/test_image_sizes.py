"""Test at which image size the encoder of a cell is evaluated, and that plans and tables say if it is another one."""

from __future__ import annotations

import re
from pathlib import Path

import pytest
import torch
import yaml
from safetensors.torch import load_file

from harness.cli import main
from harness.config.expand import expand_table
from harness.config.expanded_table import describe_size_differences
from harness.core.paths import project_root
from harness.execution.exporting import export_encoder
from harness.execution.importing import import_encoder
from harness.launch.site import read_site
from harness.models.resnet import ENCODERS
from harness.specs import pretraining_checks
from harness.tracking.records import RunsFolder
from tests.support import GOLDEN_FOLDER
from tests.support.checkout import checkout_with_golden_home
from tests.support.sweeps import saved_file

pytestmark = pytest.mark.usefixtures("own_checkout")
AT_24 = {"data.image_size": 24}


def write_sweep(**fields: object) -> None:
    """Declare the sweep `mine`."""
    saved_file("mine").parent.mkdir(parents=True, exist_ok=True)
    saved_file("mine").write_text(yaml.safe_dump({"name": "mine", **fields}))


def evaluated_sizes(profile: str = "laptop") -> list[int]:
    """Return the image size of each evaluation of the sweep `mine`; at `laptop`, the untrained encoder is last."""
    return [replicate.evaluation.data.image_size for replicate in expand_table("mine", profile).replicates]


def size_notes(capsys: pytest.CaptureFixture[str]) -> list[str]:
    """Return what the plan of the sweep `mine`, and then its table, say about image sizes."""
    capsys.readouterr()
    assert main(["plan", "mine"]) == 0
    planned = capsys.readouterr().out
    assert main(["report", "mine"]) == 0
    lines = (planned + (saved_file("mine").parent / "laptop" / "mine.notes.md").read_text()).splitlines()
    matches = [re.search(r"\w+ \w+ \d+ px, but evaluated .*\.", line) for line in lines]
    return [found[0] for found in matches if found]


@pytest.mark.parametrize("profile", ["laptop", "gpu-day", "imagenet"])
@pytest.mark.parametrize("evaluation", ["linear_imagenet", "knn_imagenet", "finetune_imagenet"])
def test_an_evaluation_follows_its_encoder(evaluation: str, profile: str) -> None:
    """Check that a pretraining's size is that of its evaluation, and that of the untrained encoder beside it."""
    write_sweep(recipe="byol_r50_300ep", evaluate=evaluation, set=AT_24)
    assert set(evaluated_sizes(profile)) == {24}


def test_each_cell_has_its_own_size() -> None:
    """Check that cells which share an evaluation do not share its size, whether a grid or a recipe changes it."""
    cells = [{"id": "byol"}, {"id": "raft", "recipe": "raft_r18_300ep", "varied": False}]
    write_sweep(recipe="byol_r50_300ep", grid={"data.image_size": [64, 128]}, cells=cells)
    assert evaluated_sizes("imagenet") == [64, 128, 96]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("evaluation", "settings", "size"),
    [
        ("linear_imagenet", {}, 24),
        ("linear_imagenet", {"evaluate.data.image_size": 32}, 32),
        ("transfer_linear", {}, 64),
        ("transfer_linear", {"evaluate.data.image_size": "encoder"}, 24),
    ],
)
def test_another_size_is_said(
    evaluation: str, settings: dict[str, object], size: int, capsys: pytest.CaptureFixture[str]
) -> None:
    """Check that a size which the user or a protocol sets is kept, and that plan and table name only a difference."""
    write_sweep(recipe="byol_r50_300ep", evaluate=evaluation, set=AT_24 | settings, test="all")
    assert set(evaluated_sizes()) == {size}
    said = f"Pretrained at 24 px, but evaluated at {size} px: byol_r50_300ep."
    assert size_notes(capsys) == [said] * 2 * (size != 24)


@pytest.mark.slow
def test_the_size_of_an_imported_encoder_is_said_if_known(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """Check the notes for DeepMind's format (224 px), an export of ours (16 px), and a state dict (224 px)."""
    (tmp_path / "golden").mkdir()
    golden = RunsFolder(checkout_with_golden_home(tmp_path / "golden").home / "runs")
    export_encoder("7dca3ae631a2603c", "safetensors", tmp_path / "ours.safetensors", golden, print)
    other_weights = {name: 2 * tensor for name, tensor in load_file(tmp_path / "ours.safetensors").items()}
    torch.save(other_weights, tmp_path / "plain.pth")
    released = GOLDEN_FOLDER / "checkpoints" / "byol_tiny_checkpoint.pkl"
    files = {"released": released, "ours": tmp_path / "ours.safetensors", "plain": tmp_path / "plain.pth"}
    for name, file in files.items():
        import_encoder(file, name, read_site().runs, "test", print)
    write_sweep(encoders=list(files))
    assert evaluated_sizes() == evaluated_sizes("imagenet") == [224, 16, 224]
    write_sweep(encoders=list(files), set={"evaluate.data.image_size": 32})
    said = [
        "Imported for 224 px, but evaluated at 32 px: released and plain.",
        "Imported for 16 px, but evaluated at 32 px: ours.",
    ]
    assert size_notes(capsys) == said * 2


def describe_import(name: str, size: int, library: str = "harness") -> None:
    """Write the description of an imported ResNet-18 that was trained at `size` pixels."""
    settings = {"encoder": "resnet18", "width": 1, "padding": "torch", "tensors_sha256": "0" * 64}
    folder = project_root() / "experiments" / "imported"
    folder.mkdir(exist_ok=True)
    (folder / f"{name}.yaml").write_text(yaml.safe_dump({**settings, "library": library, "pretraining_size": size}))


@pytest.mark.slow
@pytest.mark.parametrize("profile", ["laptop", "gpu-day", "imagenet"])
@pytest.mark.parametrize("evaluation", ["knn_imagenet", "finetune_semi", "transfer_linear", "transfer_finetune"])
def test_an_imported_encoder_brings_its_size(evaluation: str, profile: str) -> None:
    """Check that an import's own size replaces those of evaluation and profile, and that only the user changes it."""
    describe_import("theirs", 160)
    write_sweep(encoders=["theirs"], evaluate=evaluation)
    assert evaluated_sizes(profile) == [160]
    said = describe_size_differences(expand_table("mine", profile))
    assert said == ["Evaluated at 160 px, not at the protocol's 224 px: theirs."]
    write_sweep(encoders=["theirs"], evaluate=evaluation, set={"evaluate.data.image_size": 224})
    assert evaluated_sizes(profile) == [224]
    said = describe_size_differences(expand_table("mine", profile))
    assert said == ["Imported for 160 px, but evaluated at 224 px: theirs."]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("sizes", "expected"),
    [
        ([8, 24], ["Evaluated at 16 px, but the pretrained encoders at 8 and 24 px: Untrained encoder."]),
        ([16, 24], ["Evaluated at 16 px, but the pretrained encoders at 16 and 24 px: Untrained encoder."]),
        ([16], []),
    ],
)
def test_the_size_of_the_untrained_row_is_noted(sizes: list[int], expected: list[str]) -> None:
    """Check sweeps whose caption, which states the sizes of the pretrainings, does not tell that of this row."""
    write_sweep(recipe="byol_r50_300ep", grid={"data.image_size": sizes})
    assert main(["report", "mine"]) == 0
    notes = (saved_file("mine").parent / "laptop" / "mine.notes.md").read_text()
    assert re.findall(r"Evaluated at .*", notes) == expected


def test_an_unknown_encoder_gets_the_nearest_name(capsys: pytest.CaptureFixture[str]) -> None:
    """Check that a typing mistake in `model.encoder` gives a sentence, and that every encoder can be named."""
    assert main(["plan", "byol_r50_300ep", "--set", "model.encoder=resnet51"]) == 2
    assert "model.encoder: unknown encoder 'resnet51'; did you mean 'resnet50'?" in capsys.readouterr().err
    assert tuple(ENCODERS) == pretraining_checks.ENCODER_NAMES


def test_imported_encoders_have_no_pretraining_to_change(capsys: pytest.CaptureFixture[str]) -> None:
    """Check that `data.image_size` without `evaluate.` is refused, because it would not change the evaluation."""
    describe_import("theirs", 32)
    assert main(["plan", "--encoder", "theirs", "--set", "data.image_size=32"]) == 2
    assert "settings of the evaluation begin with `evaluate.`" in capsys.readouterr().err


@pytest.mark.parametrize("evaluation", ["segmentation_voc", "detection_voc", "depth_nyu"])
def test_dense_tasks_refuse_encoders_without_feature_maps(evaluation: str, capsys: pytest.CaptureFixture[str]) -> None:
    """Check that a dense task takes an imported ResNet, and refuses another library's network before anything runs."""
    describe_import("theirs", 224)
    write_sweep(encoders=["theirs"], evaluate=evaluation)
    assert expand_table("mine", "laptop").replicates
    describe_import("theirs", 224, library="timm")
    assert main(["plan", "mine"]) == 2
    assert "needs the feature maps of a plain ResNet, which the encoder 'theirs' lacks" in capsys.readouterr().err
