"""Check that the encoders in training checkpoints are found, and give the features of the networks that were saved.

One test has the real lightly and Lightning write its checkpoints. All others are built here, to the layouts in the
source code of each project.
"""

import copy
from argparse import Namespace
from collections.abc import Callable
from functools import cache
from pathlib import Path
from typing import Any

import pytest
import timm
import torch
import torchvision
from safetensors.torch import save_file
from timm.models.vision_transformer import VisionTransformer
from torch import Tensor, nn
from torchvision.models.resnet import BasicBlock, Bottleneck, ResNet

from harness.core.errors import ConfigError
from harness.evaluation.frozen_encoder import prepare_for_inference
from harness.execution.encoders import load_encoder
from harness.models.interop.checkpoint_layouts import find_encoder
from harness.planning.site import Site
from tests.support.messages import mentions, raises_naming
from tests.support.tiers import soak_except

pytestmark = pytest.mark.slow
IMAGES = torch.randn(2, 3, 32, 32, generator=torch.Generator().manual_seed(0))
Check = Callable[..., str]


@pytest.fixture
def check(site: Site, import_file: Callable[..., tuple[str, list[str]]]) -> Check:
    """Return a function that imports a file, compares its features with a network's, and returns what was said."""

    def compare(path: Path, network: nn.Module, **options: Any) -> str:
        key, said = import_file(path, "_".join(["theirs", path.stem, *options]), **options)
        frozen = prepare_for_inference(load_encoder(site.store, key), IMAGES.device)  # as evaluations use it
        with torch.no_grad():
            ours = frozen(IMAGES)
            theirs = network.eval()(IMAGES).flatten(1)
        torch.testing.assert_close(ours, theirs, rtol=0, atol=1e-4)
        return "\n".join(said)

    return compare


def shaken(network: nn.Module, seed: int) -> nn.Module:
    """Return a copy in which all weights and statistics differ from their initial values, and from other copies."""
    network = copy.deepcopy(network)
    generator = torch.Generator().manual_seed(seed)
    for tensor in network.state_dict().values():
        if tensor.is_floating_point():
            scale = 0.1 if tensor.ndim == 1 else tensor[0].numel() ** -0.5
            tensor.add_(torch.rand(tensor.shape, generator=generator) - 0.5, alpha=scale)
    return network


@cache
def resnet(seed: int) -> nn.Module:
    network = ResNet(BasicBlock, [1, 1, 1, 1])
    network.fc = nn.Identity()
    return shaken(network, seed)


def vit(seed: int, channels: int = 128, heads: int = 2, **more: Any) -> nn.Module:
    return shaken(VisionTransformer(32, 8, num_classes=0, embed_dim=channels, depth=2, num_heads=heads, **more), seed)


def under(prefix: str, network: nn.Module) -> dict[str, Tensor]:
    return {prefix + name: tensor for name, tensor in network.state_dict().items()}


def head(prefix: str) -> dict[str, Tensor]:
    return under(prefix, nn.Sequential(nn.Linear(2, 2), nn.BatchNorm1d(2)))


def numbered(network: nn.Module) -> nn.Module:
    return nn.Sequential(*list(network.children())[:-1])


def saved(path: Path, checkpoint: Any, **how: Any) -> Path:
    torch.save(checkpoint, path, **how)
    return path


def beside(wanted: str, other: str, *heads: str) -> Callable[[nn.Module, nn.Module], dict[str, Any]]:
    """Return the layout in which `state_dict` has two encoders with these prefixes, the unwanted one first."""
    rest = {name: tensor for prefix in heads for name, tensor in head(prefix).items()}
    return lambda a, b: {"state_dict": under(other, b) | under(wanted, a) | rest, "args": Namespace(lr=1), "epoch": 9}


def dino(teacher: nn.Module, student: nn.Module) -> dict[str, Any]:
    return {
        "student": under("module.backbone.", student) | head("module.head."),
        "teacher": under("backbone.", teacher) | head("head."),
        "args": Namespace(arch="vit_small"),
    }


# for each project: the name of its file, its layout given the wanted and another network, and the wanted part
LAYOUTS: dict[str, tuple[str, Callable[[nn.Module, nn.Module], Any], str]] = {
    "lightly's examples": (
        "byol.pt",
        lambda a, b: under("backbone_momentum.", numbered(b)) | under("backbone.", numbered(a)),
        "backbone",
    ),
    "solo-learn": ("ep9.ckpt", beside("backbone.", "momentum_backbone.", "projector."), "state_dict.backbone"),
    "old solo-learn": ("ep9.ckpt", beside("encoder.", "momentum_encoder.", "projector."), "state_dict.encoder"),
    "mmselfsup": ("epoch_9.pth", beside("backbone.", "target_net.module.0.", "neck."), "state_dict.backbone"),
    "MoCo v1 and v2": (
        "moco.pth.tar",
        beside("module.encoder_q.", "module.encoder_k.", "module.encoder_q.fc."),
        "state_dict.module.encoder_q",
    ),
    "MoCo v3": (
        "r-50.pth.tar",
        beside("module.base_encoder.", "module.momentum_encoder.", "module.base_encoder.fc."),
        "state_dict.module.base_encoder",
    ),
    "SimSiam": (
        "checkpoint_0099.pth.tar",
        lambda a, _: {
            "state_dict": under("module.encoder.", a) | head("module.encoder.fc.") | head("module.predictor.")
        },
        "state_dict.module.encoder",
    ),
    "DINO": ("checkpoint.pth", dino, "teacher.backbone"),
    "VICReg": (
        "model.pth",
        lambda a, _: {"model": under("module.backbone.", a) | head("module.projector.")},
        "model.module.backbone",
    ),
    "VISSL": (
        "model_final.torch",
        lambda a, b: {
            "loss": under("moco_encoder.trunk._feature_blocks.", b),
            "classy_state_dict": {
                "base_model": {"model": {"trunk": under("_feature_blocks.", a), "heads": head("0.")}}
            },
        },
        "classy_state_dict.base_model.model.trunk._feature_blocks",
    ),
    "any prefix and suffix": ("weights.pkl", beside("my.net._orig_mod.", "ema."), "state_dict.my.net._orig_mod"),
}


@pytest.mark.parametrize("project", soak_except(LAYOUTS, "lightly's examples", "solo-learn", "MoCo v1 and v2", "VISSL"))
def test_the_resnet_of_each_project(project: str, check: Check, tmp_path: Path) -> None:
    """Check checkpoints built to each project's layout; MoCo's has the format before torch 1.6, like its release."""
    file, layout, part = LAYOUTS[project]
    checkpoint = layout(resnet(0), resnet(1))
    path = saved(tmp_path / file, checkpoint, _use_new_zipfile_serialization="v1" not in project)
    assert find_encoder(checkpoint).part == part
    assert mentions(check(path, resnet(0)), part)


@pytest.mark.parametrize("block", soak_except([BasicBlock, Bottleneck], BasicBlock))
def test_the_stem_for_cifar(block: Any, check: Check, tmp_path: Path) -> None:
    """Check solo-learn's stem with padding 2 and the usual one with padding 1, whose shapes are the same (built)."""
    network = ResNet(block, [2, 2, 2, 2] if block is BasicBlock else [1, 1, 1, 1])
    network.conv1 = nn.Conv2d(3, 64, 3, 1, 2, bias=False)
    network.maxpool = nn.Identity()
    network.fc = nn.Identity()
    network = shaken(network, 0)
    solo = {"state_dict": under("backbone.", network) | under("classifier.", nn.Linear(2, 2))}
    assert mentions(check(saved(tmp_path / "solo.ckpt", solo), network), "--architecture stem_padding=1")
    plain = saved(tmp_path / "plain.pth", network.state_dict())
    assert "stem_padding" not in check(plain, network, architecture="stem_padding=2")
    network.conv1.padding = (1, 1)
    assert mentions(check(plain, network), "--architecture stem_padding=2")


def test_the_vit_of_dino_and_its_parts(check: Check, tmp_path: Path) -> None:
    """Check that the teacher is taken, that this is said, and that --part takes the student (built)."""
    teacher = vit(0)
    student = vit(1)
    path = saved(tmp_path / "checkpoint.pth", dino(teacher, student))
    said = check(path, teacher)
    assert mentions(said, "checkpoint.pth", "vit", 128, 32)
    assert mentions(said, "teacher.backbone", "--part", "student.module.backbone")
    assert mentions(said, "--architecture num_heads=2,global_pool=token")
    check(path, student, part="student")
    for part, fitting in (("backbone", [2]), ("online", [])):
        with raises_naming(ConfigError, f"--part {part}", *fitting, "teacher.backbone", "student.module.backbone"):
            find_encoder(dino(teacher, student), part)


def test_the_heads_of_a_vit(check: Check, tmp_path: Path) -> None:
    network = vit(0, 384, 12)
    moco = beside("module.base_encoder.", "module.momentum_encoder.", "module.base_encoder.head.")(network, network)
    assert "num_heads=12" in check(saved(tmp_path / "vit-s.pth.tar", moco), network)
    assert find_encoder(dino(network, network)).architecture.arguments["num_heads"] == 6
    odd = vit(0, 48, 4, mlp_ratio=2.3, qkv_bias=False, init_values=0.5, global_pool="avg")
    save_file(under("backbone.vit.", odd), tmp_path / "odd.weights")
    assert "num_heads" not in check(tmp_path / "odd.weights", odd, architecture="num_heads=4")


def test_vits_with_other_names(check: Check, tmp_path: Path) -> None:
    """Check torchvision's ViT, which lightly's examples use, and one renamed to the layout of mmselfsup (built)."""
    network = torchvision.models.VisionTransformer(32, 8, 2, 2, 128, 256)
    network.heads = nn.Identity()
    network = shaken(network, 0)
    check(saved(tmp_path / "msn.pt", under("backbone.", network) | head("backbone.heads.")), network)
    network = vit(0)
    state = under("backbone.", network)
    for timms, theirs in (
        ("patch_embed.proj", "patch_embed.projection"),
        ("blocks", "layers"),
        (".norm.", ".ln1."),
        (".norm", ".ln"),
        ("mlp.fc1", "ffn.layers.0.0"),
        ("mlp.fc2", "ffn.layers.1"),
    ):
        state = {name.replace(timms, theirs): tensor for name, tensor in state.items()}
    check(saved(tmp_path / "epoch_9.pth", {"state_dict": state}), network)


def test_any_network_of_timm(check: Check, tmp_path: Path) -> None:
    """Check that the error for an unknown network shows its keys, and that --architecture then builds it (built)."""
    network = shaken(timm.create_model("test_convnext", num_classes=0), 0)
    path = saved(
        tmp_path / "last.ckpt", {"state_dict": under("net.", network) | under("net.head.fc.", nn.Linear(2, 2))}
    )
    keys = [f"state_dict.net.{module}.*" for module in ("stem", "stages", "head")]
    with raises_naming(ConfigError, "last.ckpt", *keys, "--architecture"):
        check(path, network)
    check(path, network, architecture="test_convnext")


@pytest.mark.parametrize("zipped", [True, False], ids=["zip", "before 1.6"])
def test_a_whole_model_is_explained(zipped: bool, check: Check, tmp_path: Path) -> None:
    path = saved(tmp_path / "whole.pth", nn.Linear(1, 1), _use_new_zipfile_serialization=zipped)
    with raises_naming(ConfigError, "whole.pth", "state_dict()"):
        check(path, resnet(0))


def test_what_cannot_be_an_encoder_is_explained() -> None:
    """Check the sentence for each wrong option and unusable content, and that foreign keys are escaped."""
    state = dict(resnet(0).state_dict())
    without_relu = nn.Sequential(*(resnet(0).get_submodule(name) for name in ("conv1", "bn1", "layer1", "layer2")))
    for checkpoint, architecture, *named in (
        ({"\x1b[2J\n": torch.ones(1)}, None, r"\x1b[2J\n"),
        ({"epoch": 3, "state_dict": {}}, None, "epoch", "state_dict"),
        ([torch.zeros(1)], None, "ResNet", "ViT"),
        ({name: tensor.to("meta") for name, tensor in state.items()}, None, "ViT", "layer1.0.conv1.weight"),
        ({"layer1.0.conv1.weight": torch.ones(1).to_sparse()}, None, "ViT", "layer1.0.conv1.weight"),
        (under("backbone.", without_relu), None, "ReLU", ".py"),
        (state, "convnext_tny", "convnext_tny", "convnext_tiny"),
        (state, "hf-hub:timm/resnet18", "hf-hub:timm/resnet18", "timm.list_models()"),
        (state, "test_convnext", "test_convnext", "conv1.weight"),
        (state, "heads=3", "--architecture heads=3", "num_heads=N"),
        (state, "num_heads=3", "ResNet", "num_heads"),
        (dict(vit(0).state_dict()), "num_heads=3", 128, 3),
    ):
        with raises_naming(ConfigError, *named):
            find_encoder(checkpoint, architecture=architecture)
    with raises_naming(ConfigError, "w0", "w11") as raised:
        find_encoder({f"w{i}": torch.ones(1) for i in range(99)})
    assert not mentions(raised.value, "w12")


@pytest.mark.filterwarnings("ignore")
def test_checkpoints_of_the_real_lightly_and_lightning(
    check: Check, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("LIGHTLY_DID_VERSION_CHECK", "True")  # or else lightly looks for updates online
    lightning = pytest.importorskip("pytorch_lightning")
    omegaconf = pytest.importorskip("omegaconf")
    losses = pytest.importorskip("lightly.loss")
    modules = pytest.importorskip("lightly.models.modules")

    class Byol(lightning.LightningModule):
        def __init__(self, backbone: nn.Module, features: int, settings: Any, arguments: Namespace) -> None:
            super().__init__()
            self.save_hyperparameters("settings", "arguments")
            self.backbone_momentum = copy.deepcopy(backbone)
            self.backbone = copy.deepcopy(backbone)
            self.projection_head = modules.BYOLProjectionHead(features, 8, 4)

        def training_step(self, images: Tensor) -> Tensor:
            target = self.projection_head(self.backbone_momentum(images.flip(3)).flatten(1)).detach()
            return losses.NegativeCosineSimilarity()(self.projection_head(self.backbone(images).flatten(1)), target)

        def configure_optimizers(self) -> torch.optim.Optimizer:
            return torch.optim.AdamW(self.parameters(), 1e-4)

    masked = modules.MaskedVisionTransformerTIMM(vit=vit(0, dynamic_img_size=True))
    for name, backbone, features in (
        ("benchmark", resnet(0), 512),
        ("example", numbered(resnet(0)), 512),
        ("vit", masked, 128),
    ):
        model = Byol(backbone, features, omegaconf.OmegaConf.create({"lr": 0.1, "sizes": [1, 2]}), Namespace(seed=0))
        trainer = lightning.Trainer(
            max_steps=1, accelerator="cpu", logger=False, enable_progress_bar=False, default_root_dir=tmp_path / name
        )
        trainer.fit(model, torch.utils.data.DataLoader(IMAGES, batch_size=2))
        path = Path(trainer.checkpoint_callback.best_model_path).rename(tmp_path / f"{name}.ckpt")
        assert b"omegaconf" in path.read_bytes()
        assert mentions(check(path, model.backbone), "--part", "state_dict.backbone_momentum")
        check(path, model.backbone_momentum, part="momentum")
