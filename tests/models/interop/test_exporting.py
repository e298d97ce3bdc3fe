"""Check the export of encoders to files that other libraries load."""

import json
import runpy
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import pytest
import torch
import torchvision
from safetensors import safe_open
from safetensors.torch import load_file, save_file
from torch import nn

from harness.core.errors import ConfigError
from harness.evaluation.linear.spec import LinearSpec
from harness.execution.encoders import load_encoder
from harness.models.resnet import ResNet
from harness.models.tensor_files import save_tensors
from harness.planning.site import Site
from harness.specs.datasets import IMAGENET_MEAN, IMAGENET_STD
from harness.specs.encoders import UntrainedEncoderSpec
from harness.specs.kinds import parse_spec
from harness.specs.pretraining import PretrainSpec
from harness.specs.run_key import run_key
from harness.study.encoders.exporting import export_encoder
from harness.tracking.attempts import Attempt
from harness.tracking.records import RunsFolder, write_spec
from tests.support import GOLDEN_FOLDER
from tests.support.messages import raises_naming
from tests.support.tiers import soak_except

pytestmark = pytest.mark.slow
GOLDEN = GOLDEN_FOLDER / "checkpoints"
Tiny = tuple[PretrainSpec, LinearSpec]


def silent(_: str) -> None:
    """Accept a message without printing it."""


@pytest.mark.parametrize("form", soak_except(["torchvision", "timm"], "torchvision"))
def test_an_export_loads_into_torchvision(
    form: str, import_file: Callable[..., tuple[str, list[str]]], export_to_file: Callable[..., Path], tmp_path: Path
) -> None:
    """Check that torchvision loads an exported encoder and computes the same features.

    A JSON file beside the export must say how to prepare images.
    """
    ours = ResNet("resnet18").eval()
    with torch.no_grad():
        for name, buffer in ours.named_buffers():
            buffer.uniform_(0.5, 1.5) if name.endswith("var") else buffer.normal_()
    torch.save(ours.state_dict(), tmp_path / "ours.pth")
    path = export_to_file(import_file(tmp_path / "ours.pth")[0], form, tmp_path / "new" / "out.pth")
    theirs = torchvision.models.resnet18().eval()
    facts = json.loads((path.parent / "out.pth.json").read_text())
    assert (facts["encoder"], facts["mean"], facts["channels"]) == ("resnet18", list(IMAGENET_MEAN), "RGB")
    problems = theirs.load_state_dict(torch.load(path, weights_only=True), strict=False)
    assert (problems.missing_keys, problems.unexpected_keys) == (["fc.weight", "fc.bias"], [])
    theirs.fc = nn.Identity()
    x = torch.randn(2, 3, 64, 64, dtype=torch.float64)
    with torch.no_grad():
        torch.testing.assert_close(theirs.double()(x), ours.double()(x), rtol=1e-10, atol=1e-10)


def test_the_printed_torchvision_model_loads_a_cifar_resnet(
    site: Site, import_file: Callable[..., tuple[str, list[str]]]
) -> None:
    ours = ResNet("resnet18_cifar").eval()
    torch.save(ours.state_dict(), "ours.pth")
    said: list[str] = []
    export_encoder(import_file(Path("ours.pth"))[0], "torchvision", Path("out.pth"), site.store, said.append)
    code = "\n".join(line.strip() for line in said if line.startswith(" "))
    Path("printed.py").write_text(f"import torch, torchvision\n{code}")
    theirs = runpy.run_path("printed.py")["model"].eval()
    theirs.load_state_dict(torch.load("out.pth", weights_only=True))
    x = torch.randn(2, 3, 32, 32, dtype=torch.float64)
    with torch.no_grad():
        torch.testing.assert_close(theirs.double()(x), ours.double()(x), rtol=1e-10, atol=1e-10)


def test_safetensors_export_and_import(
    import_file: Callable[..., tuple[str, list[str]]], export_to_file: Callable[..., Path], tmp_path: Path
) -> None:
    """Check that an encoder exported to safetensors and imported again keeps its run key and its kind of padding."""
    key, _ = import_file(GOLDEN / "byol_tiny_checkpoint.pkl")
    path = export_to_file(key, "safetensors", tmp_path / "out.safetensors")
    with safe_open(path, "pt") as file:
        facts = file.metadata()
    assert facts["padding"] == "same"
    assert facts["key"] == key
    assert import_file(path, "back")[0] == key


@pytest.fixture
def group_norm_export(site: Site, export_to_file: Callable[..., Path]) -> tuple[str, Path]:
    spec = UntrainedEncoderSpec(kind="random", encoder="resnet_tiny", width=2, norm="group", seed=0)
    key = write_spec(site.store, spec)
    return key, export_to_file(key, "safetensors", Path("out.safetensors"))


def test_an_export_with_group_norm_is_imported_as_the_same_network(
    group_norm_export: tuple[str, Path], site: Site, import_file: Callable[..., tuple[str, list[str]]]
) -> None:
    key, path = group_norm_export
    images = torch.randn(2, 3, 16, 16)
    original, imported = (load_encoder(site.store, name).eval() for name in (key, import_file(path)[0]))
    torch.testing.assert_close(imported(images), original(images), rtol=0, atol=0)
    with raises_naming(ConfigError, path, "--architecture"):
        import_file(path, "other", architecture="stem_padding=2")


@pytest.mark.parametrize(
    ("name", "text", "named"),
    [
        ("padding", "reflect", "reflect"),
        ("encoder", "resnet_huge", "resnet_huge"),
        ("width", "1", "conv1.weight"),
        ("width", "-1", -1),
        ("image_size", "-5", -5),
        ("std", "[0, 0, 0]", "std"),
        ("library", "timm", "JSONDecodeError"),
    ],
)
def test_an_export_with_wrong_metadata_is_refused(
    name: str, text: str, named: object, group_norm_export: tuple[str, Path], import_file: Callable[..., object]
) -> None:
    _, path = group_norm_export
    with safe_open(path, "pt") as file:
        save_file(load_file(path), "changed.safetensors", file.metadata() | {name: text})
    with raises_naming(ConfigError, "changed.safetensors", named):
        import_file(Path("changed.safetensors"))


def test_a_trained_encoder_is_exported(
    runs: RunsFolder, tiny_specs: Tiny, hold_run: Callable[[str], Attempt], site: Site
) -> None:
    """Check that the encoder of a pretraining is exported under its default name in the working directory.

    The metadata of the file must contain the settings of the pretraining, from which its run key can be computed.
    """
    key = write_spec(runs, tiny_specs[0])
    with raises_naming(ConfigError, "encoder.safetensors", "harness status"):
        export_encoder(key, "safetensors", None, site.store, silent)
    hold_run(key)
    state = {name: tensor.contiguous() for name, tensor in ResNet("resnet_tiny").state_dict().items()}
    save_tensors(runs.attempt_folder(key) / "encoder.safetensors", state)
    export_encoder(key, "safetensors", None, site.store, silent)
    with safe_open(f"resnet_tiny-{key}.safetensors", "pt") as file:
        facts = file.metadata()
    assert run_key(parse_spec(json.loads(facts["spec"]), PretrainSpec)) == facts["key"] == key
    assert (facts["image_size"], json.loads(facts["std"])) == (str(tiny_specs[0].data.image_size), list(IMAGENET_STD))
    back = load_file(f"resnet_tiny-{key}.safetensors")
    assert set(back) == set(state)
    assert all(torch.equal(back[name], state[name]) for name in state)
    with raises_naming(ConfigError, "resnet_tiny", "torchvision", "--format"):
        export_encoder(key, "torchvision", None, site.store, silent)


def test_runs_that_cannot_be_exported(
    runs: RunsFolder, tiny_specs: Tiny, site: Site, import_file: Callable[..., tuple[str, list[str]]]
) -> None:
    """Check that an export is refused if timm or torchvision has no equivalent network, or if there is no encoder."""
    with raises_naming(ConfigError, "nonsense", "harness status"):
        export_encoder("nonsense", "timm", None, site.store, silent)
    with raises_naming(ConfigError, run_key(tiny_specs[1]), tiny_specs[1].subject):
        export_encoder(write_spec(runs, tiny_specs[1]), "timm", None, site.store, silent)
    key, _ = import_file(GOLDEN / "byol_tiny_checkpoint.pkl")
    with raises_naming(ConfigError, "same", "timm", "--format"):
        export_encoder(key, "timm", None, site.store, silent)
    with raises_naming(ConfigError, "checkout", "--out"):
        export_encoder(key, "safetensors", Path("checkout"), site.store, silent)
    group = replace(tiny_specs[0], model=replace(tiny_specs[0].model, encoder="resnet18", norm="group"))
    key = write_spec(runs, group)
    (runs.attempt_folder(key) / "encoder.safetensors").write_bytes(b"")
    with raises_naming(ConfigError, "group", "torchvision", "--format"):
        export_encoder(key, "torchvision", None, site.store, silent)
