"""Test the image size at which an encoder is evaluated, and that plans and tables report mismatches."""

from pathlib import Path

import pytest
import torch
import yaml
from safetensors.torch import load_file

from harness import Study
from harness.cli import main
from harness.config.expansion.descriptions import describe_size_differences
from harness.config.expansion.expand import expand_table
from harness.config.experiment.labels import UNTRAINED_TITLE
from harness.core.paths import project_root
from harness.models.resnet import ENCODERS
from harness.planning.site import read_site
from harness.reporting.formats.markdown import render_notes
from harness.specs import pretraining_checks
from harness.study.encoders.exporting import export_encoder
from harness.study.encoders.importing import import_encoder
from harness.tracking.records import RunsFolder
from tests.support import GOLDEN_FOLDER
from tests.support.checkout import checkout_with_golden_home
from tests.support.messages import mentions
from tests.support.sweeps import saved_file
from tests.support.tiers import soak_except

pytestmark = pytest.mark.usefixtures("own_checkout", "without_mlflow")
AT_24 = {"data.image_size": 24}


def write_sweep(**fields: object) -> None:
    """Declare the sweep `mine`."""
    saved_file("mine").parent.mkdir(parents=True, exist_ok=True)
    saved_file("mine").write_text(yaml.safe_dump({"name": "mine", **fields}))


def evaluated_sizes(profile: str = "laptop") -> list[int]:
    """Return the evaluation image sizes of the sweep `mine`. The laptop profile's untrained encoder comes last."""
    return [cell_seed.evaluation.data.image_size for cell_seed in expand_table("mine", profile).cell_seeds]


def check_size_notes(expected: list[tuple[object, ...]], profile: str = "laptop") -> list[str]:
    """Check which sizes and rows each note on the image sizes of the sweep `mine` names, and return the notes."""
    notes = list(describe_size_differences(expand_table("mine", profile)))
    for note, names in zip(notes, expected, strict=True):
        assert mentions(note, *names)
    return notes


def check_printed_notes(expected: list[tuple[object, ...]], capsys: pytest.CaptureFixture[str]) -> None:
    """Check the notes on image sizes, and that the plan and the table each have them once."""
    notes = check_size_notes(expected)
    capsys.readouterr()
    assert main(["plan", "mine"]) == 0
    planned = capsys.readouterr().out
    reported = render_notes(Study("mine").report().tables["mine"])
    assert [(planned.count(note), reported.count(note)) for note in notes] == [(1, 1)] * len(notes)


@pytest.mark.parametrize("profile", soak_except(["laptop", "cifar10", "imagenet"], "laptop"))
@pytest.mark.parametrize("evaluation", ["linear_imagenet", "knn_imagenet", "finetune_imagenet"])
def test_an_evaluation_inherits_the_image_size(evaluation: str, profile: str) -> None:
    """Check that the evaluation and the untrained baseline use the pretraining image size."""
    write_sweep(recipe="byol_r50_300ep", evaluate=evaluation, set=AT_24)
    assert set(evaluated_sizes(profile)) == {24}


def test_each_cell_has_its_own_size() -> None:
    """Check that cells which share an evaluation do not share its size, whether a grid or a recipe changes it."""
    cells = [{"id": "byol"}, {"id": "raft", "recipe": "raft_r18_300ep"}]
    sizes = [{"data.image_size": 64}, {"data.image_size": 128}]
    write_sweep(recipe="byol_r50_300ep", row_combinations={"byol": sizes}, cells=cells)
    assert evaluated_sizes("imagenet") == [64, 128, 96]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("evaluation", "settings", "size"),
    [
        pytest.param("linear_imagenet", {}, 24, marks=pytest.mark.soak),
        ("linear_imagenet", {"evaluate.data.image_size": 32}, 32),
        ("transfer_linear", {"evaluate.data.image_size": "encoder"}, 24),
    ],
)
def test_an_image_size_mismatch_is_reported(
    evaluation: str, settings: dict[str, object], size: int, capsys: pytest.CaptureFixture[str]
) -> None:
    """Check that a size set by the user is kept, and is reported only if it differs."""
    write_sweep(recipe="byol_r50_300ep", evaluate=evaluation, set=AT_24 | settings, test="all")
    assert set(evaluated_sizes()) == {size}
    check_printed_notes([(24, size, "byol_r50_300ep")] if size != 24 else [], capsys)


@pytest.mark.soak
def test_transfer_keeps_its_image_size_unless_the_user_sets_one(capsys: pytest.CaptureFixture[str]) -> None:
    write_sweep(recipe="byol_r50_300ep", evaluate="transfer_linear", test="all")
    assert set(evaluated_sizes()) == {64}
    check_printed_notes([(16, 64, "byol_r50_300ep")], capsys)
    write_sweep(recipe="byol_r50_300ep", evaluate="transfer_linear", set=AT_24, test="all")
    assert set(evaluated_sizes()) == {24}
    check_printed_notes([(24, 224)], capsys)


@pytest.mark.slow
def test_the_image_size_of_an_imported_encoder_is_reported(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """Check the notes for DeepMind's format (224 px), an export of ours (16 px), and a state dict (224 px)."""
    (tmp_path / "golden").mkdir()
    golden = RunsFolder(checkout_with_golden_home(tmp_path / "golden").home / "runs")
    export_encoder("7dca3ae631a2603c", "safetensors", tmp_path / "ours.safetensors", golden, print)
    other_weights = {name: 2 * tensor for name, tensor in load_file(tmp_path / "ours.safetensors").items()}
    torch.save(other_weights, tmp_path / "plain.pth")
    released = GOLDEN_FOLDER / "checkpoints" / "byol_tiny_checkpoint.pkl"
    files = {"released": released, "ours": tmp_path / "ours.safetensors", "plain": tmp_path / "plain.pth"}
    for name, file in files.items():
        import_encoder(file, name, read_site().store, "test", print)
    write_sweep(encoders=list(files))
    assert evaluated_sizes() == evaluated_sizes("imagenet") == [224, 16, 224]
    write_sweep(encoders=list(files), set={"evaluate.data.image_size": 32})
    of_protocol = (224, 32)
    check_printed_notes([(224, 32, "released", "plain"), of_protocol, (16, 32, "ours")], capsys)


def describe_import(name: str, size: int, library: str = "harness") -> None:
    """Write the description of an imported ResNet-18 that was trained at `size` pixels."""
    settings = {"encoder": "resnet18", "width": 1, "padding": "torch", "tensors_sha256": "0" * 64}
    folder = project_root() / "experiments" / "imported"
    folder.mkdir(exist_ok=True)
    (folder / f"{name}.yaml").write_text(yaml.safe_dump({**settings, "library": library, "pretraining_size": size}))


@pytest.mark.slow
@pytest.mark.parametrize("profile", soak_except(["laptop", "cifar10", "imagenet"], "laptop"))
@pytest.mark.parametrize("evaluation", ["knn_imagenet", "finetune_semi", "transfer_linear", "transfer_finetune"])
def test_an_imported_encoder_keeps_its_image_size(evaluation: str, profile: str) -> None:
    """Check that an imported encoder's size overrides the evaluation and the profile, but not the user's value."""
    describe_import("theirs", 160)
    write_sweep(encoders=["theirs"], evaluate=evaluation)
    assert evaluated_sizes(profile) == [160]
    of_protocol = check_size_notes([(160, 224, "theirs")], profile)
    write_sweep(encoders=["theirs"], evaluate=evaluation, set={"evaluate.data.image_size": 224})
    assert evaluated_sizes(profile) == [224]
    assert check_size_notes([(160, 224, "theirs")], profile) != of_protocol


@pytest.mark.slow
@pytest.mark.parametrize("sizes", soak_except([[8, 24], [16, 24], [16]], [16, 24], [16]))
def test_the_size_of_the_untrained_row_is_noted(sizes: list[int], capsys: pytest.CaptureFixture[str]) -> None:
    """Check sweeps whose caption gives the pretraining image sizes, but not the untrained encoder's size."""
    write_sweep(recipe="byol_r50_300ep", grid={"data.image_size": sizes})
    check_printed_notes([(16, *sizes, UNTRAINED_TITLE)] if sizes != [16] else [], capsys)


def test_an_unknown_encoder_gets_the_nearest_name(capsys: pytest.CaptureFixture[str]) -> None:
    """Check that a typo in `model.encoder` gives a clear error, and that every encoder name is accepted."""
    assert main(["plan", "byol_r50_300ep", "--set", "model.encoder=resnet51"]) == 2
    assert mentions(capsys.readouterr().err, "model.encoder", "resnet51", "resnet50")
    assert tuple(ENCODERS) == pretraining_checks.ENCODER_NAMES


def test_imported_encoders_have_no_pretraining_to_change(capsys: pytest.CaptureFixture[str]) -> None:
    """Check that `data.image_size` without `evaluate.` is refused, because it would not change the evaluation."""
    describe_import("theirs", 32)
    assert main(["plan", "--encoder", "theirs", "--set", "data.image_size=32"]) == 2
    assert mentions(capsys.readouterr().err, "data.image_size", "`evaluate.`")


@pytest.mark.parametrize("evaluation", soak_except(["segmentation_voc", "detection_voc", "depth_nyu"], "depth_nyu"))
def test_dense_tasks_refuse_encoders_without_feature_maps(evaluation: str, capsys: pytest.CaptureFixture[str]) -> None:
    """Check that a dense task takes an imported ResNet, and refuses another library's network before anything runs."""
    describe_import("theirs", 224)
    write_sweep(encoders=["theirs"], evaluate=evaluation)
    assert expand_table("mine", "laptop").cell_seeds
    describe_import("theirs", 224, library="timm")
    assert main(["plan", "mine"]) == 2
    assert mentions(capsys.readouterr().err, evaluation, "theirs", "ResNet")
