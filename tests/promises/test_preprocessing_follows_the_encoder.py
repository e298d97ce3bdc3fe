"""The augmentation style, interpolation and normalisation of an encoder reach its evaluations and its exported file."""

import json
import shutil
from collections.abc import Callable
from dataclasses import asdict
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import torch
from safetensors import safe_open
from safetensors.torch import load_file
from torch import Tensor, nn
from torchvision.transforms.functional import normalize

import harness
from harness.cli import main
from harness.config.experiment.encoders import read_description
from harness.data.augmentation import augment
from harness.data.augmentation.random_params import ViewParams
from harness.execution.context import RunContext
from harness.execution.encoders import build_encoder
from harness.execution.run import execute_run
from harness.methods.catalogue import build_method
from harness.models.resnet import ResNet
from harness.planning.site import read_site
from harness.reporting.replacements import find_notable_replacements
from harness.specs.base import ENCODER_FILE as ENCODER_WEIGHTS
from harness.specs.datasets import IMAGENET_MEAN, IMAGENET_STD
from harness.specs.metrics import ONLINE_TOP1
from harness.specs.run_key import run_key
from harness.specs.style import PAPER_STYLE, ViewStyle
from harness.study.encoders.exporting import export_encoder
from harness.tracking.records import Record, RunsFolder, write_spec
from harness.training.checkpoint import save_encoder
from tests.support import GOLDEN_FOLDER
from tests.support.foreign_encoders import PYTHON_ENCODER, write_timm_folder, write_transformers_folder
from tests.support.messages import mentions, raises_naming
from tests.support.public_commands import SHORT, run_here

pytestmark = pytest.mark.usefixtures("project", "_recipe")
STYLE = ViewStyle("torchvision", "bilinear")
MEAN, STD = (0.1, 0.2, 0.3), (0.5, 0.6, 0.7)
RECIPE = f"""extends: byol_r50_300ep
data: {{augmentation_style: torchvision, interpolation: bilinear, mean: {list(MEAN)}, std: {list(STD)}}}
"""
# The features of this encoder are its normalised input.
ENCODER_FILE = """from torch import nn

IMAGE_SIZE, MEAN, STD = 8, 0.5, 0.25


def build_encoder():
    return nn.Sequential(nn.AdaptiveAvgPool2d(8), nn.Flatten(), nn.PReLU(init=1.0))
"""
IMAGES = torch.rand(4, 3, 8, 8, generator=torch.Generator().manual_seed(0))
LOADED_IMAGES = normalize(IMAGES, IMAGENET_MEAN, IMAGENET_STD)  # what every encoder of the harness takes


@pytest.fixture
def _recipe(project: Path) -> None:
    (project / "pytorch.yaml").write_text(RECIPE)


def plan_specs(target: str = "pytorch.yaml", **options: Any) -> list[Any]:
    return [run.spec for run in harness.Study(target, seeds=1, **options).plan().todo]


def test_the_choices_survive_a_grid_of_presets() -> None:
    specs = plan_specs(grid={"data.views": ["byol", "simclr", "crop_only"]}, evaluate="none")
    assert {spec.data.views.first.brightness for spec in specs} == {0.4, 0.8, 0.0}
    assert {(spec.data.style, spec.data.mean, spec.data.std) for spec in specs} == {(STYLE, MEAN, STD)}


def test_the_simclr_preset_has_the_values_of_its_paper() -> None:
    (spec,) = plan_specs(set={"data.views": "simclr"}, evaluate="none")
    view = spec.data.views.first
    assert spec.data.views.second == view
    assert (view.color_jitter_prob, view.brightness, view.contrast, view.saturation, view.hue) == (
        0.8,
        0.8,
        0.8,
        0.8,
        0.2,
    )
    assert (view.grayscale_prob, view.blur_prob, view.blur_sigma, view.solarize_prob) == (0.2, 0.5, (0.1, 2.0), 0.0)


def test_each_evaluation_follows_its_own_encoder() -> None:
    specs = plan_specs(grid={"data.interpolation": ["bilinear", "bicubic"]}, evaluate="linear_imagenet")
    probes = [spec for spec in specs if spec.kind == "linear"]
    assert {probe.data.style for probe in probes} == {STYLE, ViewStyle("torchvision", "bicubic")}


@pytest.mark.parametrize("source", ["option", "file"])
def test_an_evaluation_keeps_the_interpolation_that_it_states(source: str) -> None:
    """The stated value is the default, which must not be mistaken for a missing one."""
    usual = Path("experiments/evaluations/knn_imagenet.yaml").read_text()
    Path("bicubic.yaml").write_text(usual.replace("image_size:", "interpolation: bicubic, image_size:"))
    overrides = {"evaluate": "knn_imagenet", "set": {"evaluate.data.interpolation": "bicubic"}}
    specs = plan_specs(**(overrides if source == "option" else {"evaluate": "bicubic.yaml"}))
    assert {spec.data.style for spec in specs if spec.kind == "knn"} == {ViewStyle("torchvision", "bicubic")}


def test_a_normalisation_for_a_whole_table_singles_out_no_row() -> None:
    study = harness.Study("table5b", seeds=1, set={"data.mean": list(MEAN), "data.std": list(STD)})
    (table_spec,) = study.resolved.table_specs
    assert "untrained" in table_spec.cell_ids
    assert find_notable_replacements(table_spec.cells) == {}


def test_stating_the_usual_normalisation_gives_the_same_run() -> None:
    stated = {"data.mean": list(IMAGENET_MEAN), "data.std": list(IMAGENET_STD)}
    assert plan_specs("byol_r50_300ep", set=stated) == plan_specs("byol_r50_300ep")


@pytest.mark.parametrize(
    ("settings", "names"),
    [
        ({"data.mean": list(MEAN)}, ["data.mean", "data.std"]),
        ({"data.std": list(STD)}, ["data.mean", "data.std"]),
        ({"data.mean": list(MEAN), "data.std": [1, 0, 1]}, ["data.std"]),
        ({"data.mean": [0.5], "data.std": list(STD)}, ["data.mean"]),
        ({"data.interpolation": "nearest"}, ["data.interpolation", "bilinear"]),
    ],
)
def test_a_wrong_value_is_refused(settings: dict[str, Any], names: list[str]) -> None:
    with raises_naming(harness.ConfigError, *names):
        plan_specs("byol_r50_300ep", set=settings)


def compute_plainly(weights: dict[str, Tensor], mean: Any = MEAN, std: Any = STD) -> Tensor:
    """Return the features that a ResNet without any conversion computes from images with this normalisation."""
    plain = ResNet("resnet_tiny").eval()
    plain.load_state_dict({name: weights[name] for name in plain.state_dict()})
    return plain(normalize(IMAGES, mean, std))


def check_normalisation(encoder: nn.Module) -> None:
    torch.testing.assert_close(encoder.eval()(LOADED_IMAGES), compute_plainly(encoder.state_dict()))


@pytest.mark.parametrize("target_start", ["copy", "random"])
def test_online_and_target_network_train_with_the_normalisation(target_start: str) -> None:
    (spec,) = plan_specs(set={"model.target_start": target_start}, evaluate="none")
    encoders = [module for module in build_method(spec, 10).modules() if isinstance(module, ResNet)]
    assert len(encoders) == 2
    for encoder in encoders:
        check_normalisation(encoder)


@pytest.fixture
def styles(monkeypatch: pytest.MonkeyPatch) -> set[ViewStyle]:
    """Collect the style of every batch that any run in this process gives to a network."""
    seen: set[ViewStyle] = set()
    make_views = augment.make_views

    def watch(crops: Tensor, params: ViewParams, *others: Any) -> Tensor:
        seen.add(params.style)
        return make_views(crops, params, *others)

    monkeypatch.setattr(augment, "make_views", watch)
    return seen


@pytest.mark.parametrize(("recipe", "score"), [("supervised_r50", "pretrain.top1"), ("byol_r50_300ep", ONLINE_TOP1)])
def test_the_classifier_of_a_pretraining_run_is_tested_in_its_style(
    recipe: str, score: str, styles: set[ViewStyle], runs: RunsFolder, run_context: RunContext
) -> None:
    short = {"schedule.epochs": 1, "data.image_size": 8}
    (spec,) = plan_specs(
        recipe, set=short | {f"data.{name}": value for name, value in asdict(STYLE).items()}, evaluate="none"
    )
    record = execute_run(write_spec(runs, spec), run_context)
    assert score in record.results
    assert styles == {STYLE}


@pytest.mark.slow
def test_pretraining_evaluation_and_encoder_copies_preprocess_alike(styles: set[ViewStyle]) -> None:
    run_here(
        "pytorch.yaml",
        *SHORT,
        "--evaluate",
        "linear_imagenet",
        "--set",
        "evaluate.epochs=1",
        "--seeds",
        "1",
        "--name",
        "tv",
    )
    assert styles == {STYLE}
    results = harness.results("tv")
    assert "untrained" in set(results["cell"])
    for key in set(results["evaluation_key"]):
        check_normalisation(harness.load_encoder(key))
    (trained,) = {row.encoder_key for row in results.itertuples() if "untrained" not in row.cell}

    assert main(["export", trained, "--out", "tv.safetensors"]) == 0
    with safe_open("tv.safetensors", "pt") as file:
        facts = file.metadata()
    assert ViewStyle(facts["augmentation_style"], facts["interpolation"]) == STYLE
    outside = compute_plainly(load_file("tv.safetensors"), json.loads(facts["mean"]), json.loads(facts["std"]))
    torch.testing.assert_close(outside, harness.load_encoder(trained)(LOADED_IMAGES))

    check_normalisation(harness.load_encoder("tv.safetensors"))
    for copy in ("tv.safetensors", trained):
        continued = plan_specs("byol_r50_300ep", set={"model.weights": copy}, evaluate="knn_imagenet")
        assert {spec.data.style for spec in continued} == {STYLE}
        assert {spec.model.weights.normalisation for spec in continued if spec.is_pretraining} == {(MEAN, STD)}
        stated = {"model.weights": copy, "data.augmentation_style": "deepmind", "data.interpolation": "bicubic"}
        assert {spec.data.style for spec in plan_specs("byol_r50_300ep", set=stated)} == {PAPER_STYLE}

    styles.clear()
    short = ["--set", "evaluate.epochs=[10]", "--set", "evaluate.learning_rates=[0.01]"]
    assert main(["evaluate", "tv.safetensors", "--evaluate", "finetune_semi", *short, "--seeds", "1", "--debug"]) == 0
    assert styles == {STYLE}

    replacing = ["--set", "data.mean=[0,0,0]", "--set", "data.std=[1,1,1]", "--set", "model.weights=tv.safetensors"]
    run_here("byol_r50_300ep", *SHORT, *replacing, "--seeds", "1")
    records = [json.loads(file.read_text()) for file in Path("home/runs").rglob("record.json")]
    assert any(mentions(record.get("notes"), "data.mean", "model.weights", MEAN) for record in records)


@pytest.mark.slow
@pytest.mark.parametrize(("encoder", "form"), [("resnet18", "torchvision"), ("timm/test_vit", "timm")])
def test_a_pth_file_is_imported_with_the_preprocessing_in_the_json_file_beside_it(encoder: str, form: str) -> None:
    (spec,) = plan_specs(set={"model.encoder": encoder, "data.image_size": 160}, evaluate="none")
    runs = read_site().store
    key = write_spec(runs, spec)
    save_encoder(runs.attempt_folder(key) / ENCODER_WEIGHTS, build_encoder(runs, key))
    export_encoder(key, form, Path("tv.pth"), runs, print)

    assert main(["import", "tv.pth", "--as", "back"]) == 0
    assert read_description("back").image_size == 160
    imported = read_description("back").spec
    assert (imported.normalisation, imported.style) == ((MEAN, STD), STYLE)


@pytest.mark.slow
@pytest.mark.parametrize("encoder", ["resnet_tiny", "timm/test_resnet"])
def test_importing_a_run_keeps_its_preprocessing(encoder: str, write_record: Callable[..., Record]) -> None:
    (spec,) = plan_specs(set={"model.encoder": encoder, "data.image_size": 32}, evaluate="none")
    runs = read_site().store
    key = write_spec(runs, spec)
    save_encoder(runs.attempt_folder(key) / ENCODER_WEIGHTS, build_encoder(runs, key))
    runs.write(write_record(spec, "done"))

    assert main(["import", key, "--as", "copy"]) == 0
    imported = read_description("copy").spec
    assert (imported.normalisation, imported.style) == ((MEAN, STD), STYLE)
    assert main(["export", run_key(imported), "--out", "copy.safetensors"]) == 0
    with safe_open("copy.safetensors", "pt") as file:
        assert file.metadata()["image_size"] == "32"


def save_resnet(path: Path) -> None:
    torch.save(ResNet("resnet_tiny").state_dict(), path)


def save_our_resnet(path: Path) -> None:
    """Write a .pth file with the JSON file that `harness export` adds."""
    save_resnet(path)
    network = {"encoder": "resnet_tiny", "width": 1, "norm": "batch", "padding": "torch", "image_size": None}
    inputs = {"inputs": "normalised", "mean": MEAN, "std": STD, **asdict(PAPER_STYLE)}
    Path(f"{path}.json").write_text(json.dumps(network | inputs))


def copy_checkpoint(path: Path) -> None:
    shutil.copy(GOLDEN_FOLDER / "checkpoints" / path.name, path)


def write_trained_file(path: Path) -> None:
    path.write_text(PYTHON_ENCODER + "def load_weights(net): [nn.init.ones_(tensor) for tensor in net.parameters()]")


@pytest.mark.parametrize(
    ("name", "write", "style"),
    [
        ("theirs.pth", save_resnet, "torchvision"),
        ("trained.py", write_trained_file, "torchvision"),
        pytest.param("timm", partial(write_timm_folder, family="resnet"), "torchvision", marks=pytest.mark.slow),
        pytest.param("vit", partial(write_transformers_folder, family="vit"), "torchvision", marks=pytest.mark.slow),
        ("byol_tiny_checkpoint.pkl", copy_checkpoint, "deepmind"),
        ("simclr_tiny_v2.pth", copy_checkpoint, "deepmind"),
        ("ours.pth", save_our_resnet, "deepmind"),
        ("untrained.py", partial(Path.write_text, data=PYTHON_ENCODER), "deepmind"),
    ],
)
def test_an_import_is_evaluated_with_the_resizing_of_its_training(
    name: str, write: Callable[[Path], object], style: str, capsys: pytest.CaptureFixture[str]
) -> None:
    write(Path(name))
    assert main(["import", name, "--as", "theirs"]) == 0
    assert mentions(capsys.readouterr().out, style)
    specs = plan_specs("byol_r50_300ep", encoder="theirs", evaluate="transfer_knn")
    key = run_key(read_description("theirs").spec)
    assert {spec.data.augmentation_style for spec in specs if spec.kind == "knn" and spec.subject == key} == {style}


def test_a_pth_file_is_imported_again_when_its_json_file_arrives() -> None:
    save_our_resnet(Path("tv.pth"))
    aside = Path("tv.pth.json").rename("aside")
    harness.load_encoder("tv.pth")
    aside.rename("tv.pth.json")
    check_normalisation(harness.load_encoder("tv.pth"))


@pytest.mark.parametrize("text", ["{", '{"inputs": "normalised", "mean": "a"}', 10_000 * "["], ids=len)
def test_a_damaged_json_file_beside_a_pth_file_is_refused(text: str) -> None:
    torch.save(ResNet("resnet_tiny").state_dict(), "tv.pth")
    Path("tv.pth.json").write_text(text)
    with raises_naming(harness.ConfigError, "tv.pth.json"):
        harness.load_encoder("tv.pth")


@pytest.mark.slow
@pytest.mark.parametrize(("recipe", "mean", "std"), [("pytorch.yaml", MEAN, STD), ("byol_r50_300ep", 0.5, 0.25)])
def test_recipe_normalisation_overrides_the_encoder_file(recipe: str, mean: Any, std: Any) -> None:
    Path("pixels.py").write_text(ENCODER_FILE)
    frozen = ["--set", "model.encoder=pixels.py", "--set", "optimizer.base_lr=0"]
    run_here(recipe, *SHORT, *frozen, "--seeds", "1", "--name", "pixels")
    for key in set(harness.results("pixels")["evaluation_key"]):
        features = harness.load_encoder(key)(LOADED_IMAGES)
        torch.testing.assert_close(features, normalize(IMAGES, mean, std).flatten(1))
