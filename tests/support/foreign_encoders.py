"""Write tiny encoders of other libraries, with random weights, in the forms in which people have them.

The libraries are imported inside the functions, because this takes many seconds.
"""

import importlib
import json
from pathlib import Path
from typing import Any

import torch
from safetensors.torch import save_file
from torch import nn

IMAGE_SIZE = 32
HALF = (0.5, 0.5, 0.5)
IMAGENET = {"mean": (0.485, 0.456, 0.406), "std": (0.229, 0.224, 0.225)}
# for each family: timm's architecture, its arguments, and how it normalises images
TIMM_MODELS: dict[str, tuple[str, dict[str, Any], dict[str, Any]]] = {
    "resnet": ("resnet18", {"layers": [1, 1, 1, 1], "channels": [8, 16, 32, 64]}, IMAGENET),
    "convnext": ("convnext_atto", {"depths": [1, 1, 1, 1], "dims": [8, 16, 24, 32]}, IMAGENET),
    "swin": (
        "swin_tiny_patch4_window7_224",
        {"img_size": IMAGE_SIZE, "embed_dim": 8, "depths": [2, 1], "num_heads": [1, 2], "window_size": 4},
        IMAGENET,
    ),
    "vit": (
        "vit_tiny_patch16_224",
        {"img_size": IMAGE_SIZE, "patch_size": 8, "embed_dim": 24, "depth": 2, "num_heads": 2},
        {"mean": HALF, "std": HALF},
    ),
}
_VIT = {"hidden_size": 24, "num_hidden_layers": 2, "num_attention_heads": 2, "image_size": IMAGE_SIZE, "patch_size": 8}
_TEXT = {"hidden_size": 8, "num_hidden_layers": 1, "num_attention_heads": 1, "intermediate_size": 8}
_STAGES = {"depths": [1, 1, 1, 1], "hidden_sizes": [16, 32, 64, 128]}
# for each family: the class of transformers, its configuration, and how it normalises images
TRANSFORMERS_MODELS: dict[str, tuple[str, dict[str, Any], dict[str, Any]]] = {
    "resnet": ("ResNetForImageClassification", {"embedding_size": 8, **_STAGES}, IMAGENET),
    "convnext": ("ConvNextModel", _STAGES, IMAGENET),
    "dinov2": ("Dinov2Model", _VIT, IMAGENET),
    "vit": ("ViTForImageClassification", {**_VIT, "intermediate_size": 48}, {"mean": HALF, "std": HALF}),
    "ijepa": ("IJepaForImageClassification", {**_VIT, "intermediate_size": 48}, IMAGENET),
    "poolformer": ("PoolFormerModel", {**_STAGES, "strides": [2, 2, 2, 2]}, IMAGENET),
    "clip": (
        "CLIPModel",
        {"vision_config": {**_VIT, "intermediate_size": 48}, "text_config": _TEXT, "projection_dim": 8},
        {"mean": (0.48, 0.46, 0.41), "std": (0.27, 0.26, 0.28)},
    ),
    "text": ("BertModel", {**_TEXT, "vocab_size": 16}, IMAGENET),
}
PYTHON_ENCODER = """from torch import nn

IMAGE_SIZE = 32


def build_encoder():
    return nn.Sequential(nn.Conv2d(3, 12, 3, 2), nn.BatchNorm2d(12), nn.ReLU(), nn.AdaptiveAvgPool2d(1), nn.Flatten())
"""
# the settings of a sweep for a ViT that is small enough for tests, and has dropout and stochastic depth
TINY_VIT = (
    "model.encoder=timm/vit_tiny_patch16_224",
    *(f"model.arguments.{one}" for one in ("patch_size=4", "embed_dim=12", "depth=2", "num_heads=2")),
    *(f"model.arguments.{one}" for one in ("drop_path_rate=0.5", "proj_drop_rate=0.1")),
)


def write_timm_folder(folder: Path, family: str, seed: int = 0) -> nn.Module:
    """Write a model of TIMM_MODELS as timm's hub holds it, and return the model."""
    architecture, arguments, normalisation = TIMM_MODELS[family]
    torch.manual_seed(seed)
    model = _randomised(importlib.import_module("timm").create_model(architecture, num_classes=5, **arguments))
    folder.mkdir(parents=True, exist_ok=True)
    prepared = {"input_size": [3, IMAGE_SIZE, IMAGE_SIZE], **normalisation}
    config = {"architecture": architecture, "num_classes": 5, "model_args": arguments, "pretrained_cfg": prepared}
    (folder / "config.json").write_text(json.dumps(config))
    save_file(model.state_dict(), folder / "model.safetensors")
    return model


def write_transformers_folder(folder: Path, family: str) -> nn.Module:
    """Write a model of TRANSFORMERS_MODELS by its own `save_pretrained`, and return the model."""
    name, settings, normalisation = TRANSFORMERS_MODELS[family]
    model_class = getattr(importlib.import_module("transformers"), name)
    torch.manual_seed(0)
    model: Any = _randomised(model_class(model_class.config_class(**settings)))
    model.save_pretrained(folder)
    prepared = {"size": IMAGE_SIZE, "image_mean": normalisation["mean"], "image_std": normalisation["std"]}
    (folder / "preprocessor_config.json").write_text(json.dumps(prepared))
    return model


def write_python_encoder(file: Path, source: str = PYTHON_ENCODER) -> Path:
    """Write a Python file that builds an encoder with 12 features, and return its path."""
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_text(source)
    return file


@torch.no_grad()
def _randomised(model: nn.Module) -> nn.Module:
    """Move all weights away from their initial values, many of which are 0 or 1 and would hide a mistake."""
    for tensor in model.state_dict().values():
        if tensor.is_floating_point():
            tensor.add_(0.1 * torch.rand_like(tensor) - 0.05)
    return model.eval()
