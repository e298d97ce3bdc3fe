"""Check that imported models of timm, transformers and Python files give the features of their own libraries."""

import copy
import importlib
import json
import runpy
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

import huggingface_hub
import pytest
import torch
from safetensors.torch import load_file, save_file
from torch import Tensor
from torchvision.transforms.functional import normalize

from harness.config.experiment.encoders import read_description
from harness.config.find_files import experiment_file_names
from harness.core.errors import ConfigError, DataError
from harness.execution.encoders import build_encoder, load_encoder
from harness.models.interop.hub import not_for_images
from harness.models.interop.import_options import ImportOptions
from harness.models.resnet import ResNet
from harness.planning.site import Site
from harness.specs.run_key import run_key
from harness.study.encoders.exporting import export_encoder
from harness.study.encoders.importing import import_encoder
from tests.support.foreign_encoders import (
    HALF,
    IMAGE_SIZE,
    IMAGENET,
    PYTHON_ENCODER,
    TIMM_MODELS,
    TRANSFORMERS_MODELS,
    write_python_encoder,
    write_timm_folder,
    write_transformers_folder,
)
from tests.support.messages import mentions, raises_naming

pytestmark = pytest.mark.slow
Import = Callable[..., tuple[str, list[str]]]
FOLDER = Path("model")


def assert_same_features(
    site: Site, key: str, theirs: Callable[[Tensor], Tensor], normalisation: Mapping[str, Any], side: int = IMAGE_SIZE
) -> None:
    """Compare an imported encoder with a library's model, giving each the same pixels in its own normalisation."""
    pixels = torch.rand(3, 3, side, side, generator=torch.Generator().manual_seed(1))
    encoder = load_encoder(site.store, key).eval()
    with torch.no_grad():
        expected = theirs(normalize(pixels, **normalisation))
        torch.testing.assert_close(encoder(normalize(pixels, **IMAGENET)), expected, rtol=0, atol=1e-4)
    assert encoder.features == expected.shape[1]


def assert_usable_like_ours(site: Site, key: str) -> None:
    """Check that an encoder takes another size, can be copied and trained, and can be built on the meta device."""
    encoder = copy.deepcopy(load_encoder(site.store, key)).train()
    encoder(torch.randn(2, 3, 48, 48)).square().sum().backward()
    without_gradient = [name for name, parameter in encoder.named_parameters() if parameter.grad is None]
    assert all(name.endswith("mask_token") for name in without_gradient)
    with torch.device("meta"):
        assert build_encoder(site.store, key).eval()(torch.empty(2, 3, 48, 48)).shape == (2, encoder.features)


def change_config(**settings: object) -> None:
    path = FOLDER / "config.json"
    path.write_text(json.dumps(json.loads(path.read_text()) | settings))


def pre_logits(model: Any) -> Callable[[Tensor], Tensor]:
    return lambda images: model.forward_head(model.forward_features(images), pre_logits=True)


@pytest.mark.parametrize("family", TIMM_MODELS)
def test_features_are_timms(family: str, site: Site, import_file: Import) -> None:
    """Check the pooled pre-logits, that the model's size comes with it, and that only a plain ResNet becomes ours."""
    model = write_timm_folder(FOLDER, family)
    key, _ = import_file(FOLDER)
    assert_same_features(site, key, pre_logits(model), TIMM_MODELS[family][2])
    assert_usable_like_ours(site, key)
    assert read_description("theirs").image_size == IMAGE_SIZE
    assert isinstance(load_encoder(site.store, key), ResNet) == (family == "resnet")


@pytest.mark.parametrize(
    ("family", "theirs"),
    [
        ("resnet", lambda model, images: model.resnet(images).pooler_output.flatten(1)),
        ("convnext", lambda model, images: model(images).pooler_output),
        ("dinov2", lambda model, images: model(images).pooler_output),
        ("vit", lambda model, images: model.vit(images).last_hidden_state[:, 0]),
        ("ijepa", lambda model, images: model.ijepa(images).last_hidden_state.mean(1)),
        ("poolformer", lambda model, images: model(images).last_hidden_state.mean((2, 3))),
        ("clip", lambda model, images: model.vision_model(images).pooler_output),
    ],
)
def test_features_are_those_of_transformers(family: str, theirs: Any, site: Site, import_file: Import) -> None:
    """Check each family; the ViT has no weights for a pooler, and CLIP has a tower for text.

    I-JEPA and PoolFormer have neither a pooled output nor a class token; one returns tokens, the other a feature map.
    """
    model = write_transformers_folder(FOLDER, family)
    key, _ = import_file(FOLDER)
    assert_same_features(site, key, lambda images: theirs(model, images), TRANSFORMERS_MODELS[family][2])
    assert_usable_like_ours(site, key)
    assert read_description("theirs").image_size == IMAGE_SIZE
    assert isinstance(load_encoder(site.store, key), ResNet) == (family == "resnet")
    change_config(transformers_version="0.1", attn_implementation="somebody/kernel")
    assert import_file(FOLDER, "again")[0] == key


def test_a_network_that_only_has_the_tensors_of_a_resnet_stays_timms(site: Site, import_file: Import) -> None:
    """Check a ResNet with another activation, which the shapes of its tensors do not show."""
    tensors = write_timm_folder(FOLDER, "resnet").state_dict()
    architecture, arguments, _ = TIMM_MODELS["resnet"]
    change_config(model_args={**arguments, "act_layer": "silu"})
    model = importlib.import_module("timm").create_model(architecture, num_classes=5, act_layer="silu", **arguments)
    model.load_state_dict(tensors)
    assert_same_features(site, import_file(FOLDER)[0], pre_logits(model.eval()), IMAGENET)


def test_a_resnet_from_a_python_file_is_never_replaced(site: Site, import_file: Import) -> None:
    """Check an activation that the features do not show, because the last norm of each block starts at 0."""
    source = (
        "import timm, torch\nIMAGE_SIZE = 32\ndef build_encoder():\n"
        f"    net = timm.create_model('resnet18', num_classes=0, **{TIMM_MODELS['resnet'][1]})\n"
        "    net.layer1[0].act1 = torch.nn.GELU()\n    return net\n"
    )
    key, _ = import_file(write_python_encoder(Path("mine.py"), source))
    assert any(isinstance(layer, torch.nn.GELU) for layer in build_encoder(site.store, key).modules())


def test_a_resnet_of_timm_keeps_its_stochastic_depth(site: Site, import_file: Import) -> None:
    write_timm_folder(FOLDER, "resnet")
    change_config(model_args={**TIMM_MODELS["resnet"][1], "drop_path_rate": 0.5})
    encoder = load_encoder(site.store, import_file(FOLDER)[0])
    assert max(getattr(layer, "drop_prob", 0) for layer in encoder.modules()) == 0.5


def test_a_resnet_keeps_its_own_mean(site: Site, import_file: Import, export_to_file: Callable[..., Path]) -> None:
    """Check that options replace what a model says, are part of its key, and survive an export."""
    model = write_timm_folder(FOLDER, "resnet")
    import_encoder(FOLDER, "half", site.store, "", print, ImportOptions(mean=(0.5,), std=HALF, image_size=40))
    key = run_key(read_description("half").spec)
    assert_same_features(site, key, pre_logits(model), {"mean": HALF, "std": HALF})
    assert read_description("half").image_size == 40
    assert import_file(FOLDER)[0] != key
    assert import_file(export_to_file(key, "safetensors", Path("out.safetensors")), "back")[0] == key


def test_pickled_and_divided_weights_give_the_same_encoder(import_file: Import) -> None:
    """Check the other forms in which the hub holds weights."""
    tensors = write_timm_folder(FOLDER, "vit").state_dict()
    key, _ = import_file(FOLDER)
    (FOLDER / "model.safetensors").unlink()
    torch.save(tensors, FOLDER / "pytorch_model.bin")
    assert import_file(FOLDER)[0] == key
    (FOLDER / "pytorch_model.bin").unlink()
    parts = {name: f"part{number % 2}.safetensors" for number, name in enumerate(tensors)}
    for part in set(parts.values()):
        save_file({name: tensors[name] for name in parts if parts[name] == part}, FOLDER / part)
    (FOLDER / "model.safetensors.index.json").write_text(json.dumps({"weight_map": parts}))
    assert import_file(FOLDER)[0] == key


def test_timm_loads_an_export(import_file: Import, export_to_file: Callable[..., Path]) -> None:
    """Check that an export has the names of the library, without those of our wrapper."""
    model: Any = write_timm_folder(FOLDER, "vit")
    model.reset_classifier(0)
    path = export_to_file(import_file(FOLDER)[0], "timm", Path("out.pth"))
    torch.testing.assert_close(torch.load(path, weights_only=True), dict(model.state_dict()), rtol=0, atol=0)
    assert json.loads(Path("out.pth.json").read_text())["mean"] == list(HALF)


@pytest.mark.parametrize(
    ("write", "family"),
    [
        (write_timm_folder, "vit"),
        (write_timm_folder, "convnext"),
        pytest.param(write_transformers_folder, "vit", marks=pytest.mark.slow),
    ],
)
def test_an_export_is_imported_as_the_same_encoder(
    write: Callable[..., object], family: str, site: Site, import_file: Import
) -> None:
    """Check that the number of heads, the mean and the size of the images survive, which the tensors do not show."""
    write(FOLDER, family)
    key, _ = import_file(FOLDER)
    for form in ["safetensors", "timm"] if write is write_timm_folder else ["safetensors"]:
        export_encoder(key, form, Path("out"), site.store, print, IMAGE_SIZE)
        assert import_file(Path("out"), f"from_{form}")[0] == key
        assert read_description(f"from_{form}").image_size == IMAGE_SIZE


def test_the_code_in_an_export_is_not_executed(import_file: Import, export_to_file: Callable[..., Path]) -> None:
    """Check the export of a Python file's encoder, which contains that file."""
    key, _ = import_file(write_python_encoder(Path("mine.py")))
    with raises_naming(ConfigError, "out.safetensors", "load_weights"):
        import_file(export_to_file(key, "safetensors", Path("out.safetensors")), "back")
    with raises_naming(ConfigError, "Sequential", "timm", "--format"):
        export_to_file(key, "timm", Path("out.pth"))


@pytest.mark.parametrize(
    ("more", "named"),
    [
        ("", [2, "0.weight"]),
        ("def load_weights(net): nn.init.ones_(net[0].weight)", [1, "0.bias"]),
        ("def load_weights(net): [nn.init.ones_(tensor) for tensor in net.parameters()]", []),
        (
            "def build_encoder(build=build_encoder): return build().apply("
            "lambda part: [nn.init.ones_(tensor) for tensor in part.parameters()])",
            ["build_encoder()"],
        ),
    ],
)
def test_weights_that_a_python_file_leaves_random_are_named(more: str, named: list, import_file: Import) -> None:
    """Check a file that loads no weights, some, or all, and one whose every run would have to load them."""
    _, said = import_file(write_python_encoder(Path("mine.py"), PYTHON_ENCODER + more))
    notes = [line for line in said if "load_weights" in line]
    assert [mentions(note, *named) for note in notes] == ([True] if named else [])


def test_a_python_file_needs_only_its_run_afterwards(site: Site, import_file: Import) -> None:
    """Check the weights and the mean of a file's encoder after its files are gone, and that its copy is verified."""
    defined = runpy.run_path(str(write_python_encoder(Path("mine.py"))))
    model = defined["build_encoder"]().eval()
    torch.save(model.state_dict(), "weights.pt")
    loads = "import torch\nMEAN = STD = 0.5\ndef load_weights(net): net.load_state_dict(torch.load('weights.pt'))\n"
    key, _ = import_file(write_python_encoder(Path("mine.py"), PYTHON_ENCODER + loads))
    for file in ("weights.pt", "mine.py"):
        Path(file).unlink()
    assert_same_features(site, key, model, {"mean": HALF, "std": HALF})
    assert_usable_like_ours(site, key)
    (site.store.attempt_folder(key) / "network.py").write_text("raise SystemExit")
    with raises_naming(DataError, "network.py"):
        load_encoder(site.store, key)


def assert_refused(site: Site, import_file: Import, path: Path, *named: object) -> None:
    """Check that an import is refused by one of our checks, or because of an exception whose type is in `named`."""
    with raises_naming(ConfigError, *named) as raised:
        import_file(path)
    cause = raised.value.__cause__
    assert cause is None or type(cause).__name__ in named
    assert "\n" not in str(raised.value)
    assert not site.store.path.exists()
    assert not experiment_file_names("imported")


@pytest.mark.parametrize(
    ("source", "named"),
    [
        (PYTHON_ENCODER.replace(", nn.Flatten()", ""), ["(2, 12, 1, 1)"]),
        (PYTHON_ENCODER.replace("nn.ReLU()", "nn.Threshold(9, float('nan'))"), ["NaN"]),
        (PYTHON_ENCODER.replace("Conv2d(3", "Conv2d(1"), ["RuntimeError", 32, "--image-size"]),
        (PYTHON_ENCODER + "STD = 0\n", ["std", 0]),
        (PYTHON_ENCODER + "def load_weights(net): net[1].eps = 1.0\n", ["state_dict"]),
        ("\nimport nothing_of_this_name\n", ["mine.py:2", "ModuleNotFoundError"]),
        ("def build_encoder(): return 1\n", ["torch.nn.Module", "int"]),
        ("raise SystemExit(0)", ["mine.py:1", "SystemExit"]),
        ("", ["build_encoder()"]),
    ],
)
def test_python_files_that_are_refused(source: str, named: list, site: Site, import_file: Import) -> None:
    """Check that each mistake gives one sentence, and that nothing is stored."""
    assert_refused(site, import_file, write_python_encoder(Path("mine.py"), source), *named)


def change_weights(**changes: Tensor | None) -> None:
    tensors = load_file(FOLDER / "model.safetensors") | changes
    save_file({name: t.clone() for name, t in tensors.items() if t is not None}, FOLDER / "model.safetensors")


@pytest.mark.parametrize(
    ("damage", "named"),
    [
        (lambda: change_config(architecture="hf-hub:some/model"), ["hf-hub:some/model"]),
        (lambda: change_config(architecture="vit_tiny_patch16_225"), ["vit_tiny_patch16_224"]),
        (lambda: change_config(model_args={"checkpoint_path": "x.pth"}), ["model_args", "checkpoint_path"]),
        (lambda: change_config(pretrained_cfg=3), ["AttributeError"]),
        (lambda: (FOLDER / "config.json").write_text("{"), ["config.json", "Expecting property name"]),
        (
            lambda: (FOLDER / "config.json").write_text('{"model_type": "bert", "vocab_size": 9}'),
            [not_for_images("model", "bert")],
        ),
        ((FOLDER / "model.safetensors").unlink, ["model.safetensors", "pytorch_model.bin"]),
        ((FOLDER / "config.json").unlink, ["config.json", "model/model.safetensors"]),
        (
            lambda: (file := FOLDER / "model.safetensors").write_bytes(file.read_bytes()[:-9]),
            ["model.safetensors", "header"],
        ),
        (lambda: change_weights(cls_token=None), [1, "cls_token"]),
        (lambda: change_weights(extra=torch.ones(1)), ["extra"]),
        (lambda: change_weights(cls_token=torch.full((1, 1, 24), torch.nan)), ["NaN"]),
    ],
)
def test_folders_that_are_refused(damage: Callable[[], object], named: list, site: Site, import_file: Import) -> None:
    """Check that each fault gives one sentence, and that nothing is stored."""
    write_timm_folder(FOLDER, "vit")
    damage()
    assert_refused(site, import_file, FOLDER, *named)


def test_a_model_that_needs_code_from_its_repository_is_refused(site: Site, import_file: Import) -> None:
    write_timm_folder(FOLDER, "vit")
    config = (FOLDER / "config.json").read_text()
    change_config(auto_map={"AutoModel": "code.Model"})
    assert_refused(site, import_file, FOLDER, FOLDER)
    (FOLDER / "config.json").write_text(config)
    import_file(FOLDER)


@pytest.mark.parametrize(
    ("name", "settings"),
    [
        ("attribute_map", {"attribute_map": {"kernel": "_attn_implementation_internal"}, "kernel": "some/kernel"}),
        ("model_args", {"model_type": "timm_wrapper", "model_args": {"checkpoint_path": "other.pth"}}),
        (
            "architecture",
            {
                "model_type": "llava",
                "vision_config": {"model_type": "timm_wrapper", "architecture": "hf-hub:some/model"},
            },
        ),
        ("backbone", {"model_type": "llava", "vision_config": {"model_type": "dpt", "backbone": "some/model"}}),
    ],
)
def test_settings_that_would_load_something_are_refused(
    name: str, settings: dict[str, Any], site: Site, import_file: Import
) -> None:
    """Check a kernel that is named through an alias, and models inside other models."""
    FOLDER.mkdir()
    (FOLDER / "config.json").write_text(json.dumps({"model_type": "vit", **settings}))
    save_file({}, FOLDER / "model.safetensors")
    assert_refused(site, import_file, FOLDER, name)


def test_transformers_cannot_reach_the_hub(site: Site, import_file: Import, monkeypatch: pytest.MonkeyPatch) -> None:
    """Check a model that fetches something while it is built, by a setting that no list of ours knows."""
    model = write_transformers_folder(FOLDER, "dinov2")
    monkeypatch.setattr(type(model), "post_init", lambda _: huggingface_hub.get_session().get("http://127.0.0.1:1"))
    assert_refused(site, import_file, FOLDER, "OfflineModeIsEnabled")
    assert not huggingface_hub.is_offline_mode()


def test_a_resnet_with_finite_weights_may_still_return_nan(site: Site, import_file: Import) -> None:
    """Check the checkpoint of a training that was about to diverge."""
    tensors = write_timm_folder(FOLDER, "resnet").state_dict()
    torch.save({name: t * 1e20 if "conv" in name else t for name, t in tensors.items()}, "last.pth")
    assert_refused(site, import_file, Path("last.pth"), "NaN")


@pytest.mark.parametrize(
    "settings",
    [
        {"image_processor_type": "EfficientNetImageProcessor"},  # divides by the std twice
        {"image_processor_type": "MobileViTImageProcessor"},  # gives BGR
        {"do_rescale": False},
        {"auto_map": {"AutoImageProcessor": "code.Processor"}},
    ],
)
def test_a_model_whose_preprocessing_is_not_ours_is_refused(settings: dict, site: Site, import_file: Import) -> None:
    write_transformers_folder(FOLDER, "vit")
    path = FOLDER / "preprocessor_config.json"
    path.write_text(json.dumps(json.loads(path.read_text()) | settings))
    assert_refused(site, import_file, FOLDER, FOLDER, "MEAN")


def test_the_defaults_of_an_image_processor_count(site: Site, import_file: Import) -> None:
    """Check a ViT whose file leaves out the mean and std, which are then 0.5 and not ImageNet's."""
    model: Any = write_transformers_folder(FOLDER, "vit")
    (FOLDER / "preprocessor_config.json").write_text(json.dumps({"size": IMAGE_SIZE}))
    key, _ = import_file(FOLDER)
    assert_same_features(site, key, lambda x: model.vit(x).last_hidden_state[:, 0], {"mean": HALF, "std": HALF})


def test_transformers_never_fills_in_random_weights(site: Site, import_file: Import) -> None:
    """Check a model that lacks a tensor, which transformers itself would only warn of, and a model for text."""
    write_transformers_folder(FOLDER, "dinov2")
    change_weights(**{"embeddings.cls_token": None})
    assert_refused(site, import_file, FOLDER, 1, "dinov2", "embeddings.cls_token")
    write_transformers_folder(Path("text"), "text")
    assert_refused(site, import_file, Path("text"), not_for_images("text", "bert"))
