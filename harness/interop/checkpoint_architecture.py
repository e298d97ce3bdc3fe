"""Decide the architecture of an encoder in a checkpoint: from its shapes, the user's option, and stated assumptions."""

from __future__ import annotations

import difflib
import importlib
import math
import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, Self

import torch
from torch import Tensor

from harness.core.errors import ConfigError, first_line
from harness.core.text import escape_controls
from harness.interop.library_encoders import build_timm_network

VIT = "vit_base_patch16_224"  # the name by which timm builds a plain VisionTransformer; every size is then replaced
# the settings that `--architecture` takes, with their values
_SETTINGS = {
    "num_heads": r"[1-9]\d{0,2}",
    "global_pool": "token|avg",
    "img_size": r"[1-9]\d{0,3}",
    "stem_padding": "1|2",
}
_CHANNELS_PER_HEAD, _MOST_HEADS = 64, 16  # in the ViTs from Tiny to giant
_MOST_POSITIONS = 10_000  # the time of attention grows with their square, so a small file could take for ever
_MOCO_SMALL_CHANNELS, _MOCO_SMALL_HEADS = 384, 12


@dataclass(frozen=True)
class ArchitectureOption:
    """The value of `--architecture`: the name of a network in timm, settings, or both, separated by commas.

    Examples are `convnext_tiny`, `num_heads=12`, `stem_padding=2` and `vit_small_patch16_224,img_size=96`.
    """

    name: str | None
    settings: Mapping[str, int | str]

    @classmethod
    def parse(cls, text: str | None) -> Self:
        words = text.split(",") if text else []
        name = words.pop(0) if words and "=" not in words[0] else None
        settings: dict[str, int | str] = {}
        for key, _, value in (word.strip().partition("=") for word in words):
            if key not in _SETTINGS or not re.fullmatch(_SETTINGS[key], value):
                raise ConfigError(
                    f"cannot be built with --architecture {escape_controls(text)}",
                    "give a name in timm, num_heads=N, global_pool=token or avg, img_size=N, or stem_padding=1 or 2",
                )
            settings[key] = int(value) if value.isdigit() else value
        return cls(name, settings)

    def check_settings(self, network: str, *known: str) -> None:
        """Raise ConfigError for a setting that is not one of those that the network knows."""
        for key in self.settings:
            if key not in known:
                raise ConfigError(f"holds {network}, which has no {key}", "leave it out of --architecture")


@dataclass(frozen=True)
class Architecture:
    """Describes an encoder apart from its tensors.

    Attributes:
        timm_name: The network in timm; None for a ResNet, whose tensors show its layers.
        arguments: What `timm.create_model` gets besides the name.
        image_size: The side in pixels of its images, if the architecture depends on it.
        has_wide_padding: Whether the first convolution of a ResNet is 3x3, but pads by 2 pixels.
        is_simclr: Whether the names of its tensors show that a ResNet was converted from SimCLR's release.
        assumptions: A line for everything that shapes cannot show, and that the user has not set.

    """

    timm_name: str | None = None
    arguments: Mapping[str, Any] = field(default_factory=dict)
    image_size: int | None = None
    has_wide_padding: bool = False
    is_simclr: bool = False
    assumptions: tuple[str, ...] = ()


def describe_resnet(
    tensors: Mapping[str, Tensor], option: ArchitectureOption, first_stage: int | None, solo_learn: bool
) -> Architecture:
    """Return the architecture of a ResNet; `first_stage` is the number of that stage in an nn.Sequential."""
    small_stem = "conv1.weight" in tensors and tensors["conv1.weight"].shape[2:] == (3, 3)
    # torchvision's first stage follows four layers: convolution, batch norm, ReLU and max-pool
    if first_stage == 2 or (first_stage == 3 and not small_stem):
        missing = "ReLU" if first_stage == 2 else "max-pool"
        raise ConfigError(f"holds a ResNet without a {missing} before its first stage", "build it in a .py file")
    if not (small_stem and "layer4.0.conv1.weight" in tensors):
        option.check_settings("a ResNet without the stem for CIFAR")
        return Architecture()
    option.check_settings("a ResNet", "stem_padding")
    padding = option.settings.get("stem_padding", 2 if solo_learn else 1)
    assumption = (
        f"assumed that the first convolution (3x3) has stride 1, no max-pool and padding {padding}, as "
        + ("in solo-learn; --architecture stem_padding=1" if solo_learn else "usual; --architecture stem_padding=2")
        + " sets the other padding"
    )
    return Architecture(has_wide_padding=padding == 2, assumptions=() if option.settings else (assumption,))


def describe_simclr_v2(_tensors: Mapping[str, Tensor], option: ArchitectureOption) -> Architecture:
    """Return the architecture of a ResNet that was converted from SimCLR v2."""
    option.check_settings("a ResNet of SimCLR")
    return Architecture(is_simclr=True)


def describe_vit(tensors: Mapping[str, Tensor], option: ArchitectureOption, moco: bool) -> Architecture:
    """Return the arguments of timm's VisionTransformer for tensors with its names; `moco` is true for MoCo v3's."""
    option.check_settings("a ViT whose size its tensors show", "num_heads", "global_pool")
    for name, dimensions in {"patch_embed.proj.weight": 4, "pos_embed": 3, "blocks.0.mlp.fc1.weight": 2}.items():
        if name not in tensors or tensors[name].ndim != dimensions or not tensors[name].numel():
            raise ConfigError(f"holds a ViT without the usual {name}", "name its network in timm by --architecture")
    channels, _, patch, _ = tensors["patch_embed.proj.weight"].shape
    depth = 1
    while f"blocks.{depth}.attn.qkv.weight" in tensors:
        depth += 1
    positions, has_class_token = tensors["pos_embed"].shape[1], "cls_token" in tensors
    if positions > _MOST_POSITIONS:
        raise ConfigError(f"holds a ViT with {positions} positions", "build it in a .py file")
    grid = math.isqrt(positions)
    heads = min(max(channels // _CHANNELS_PER_HEAD, 1), _MOST_HEADS)
    assumed: dict[str, int | str] = {
        "num_heads": _MOCO_SMALL_HEADS if moco and channels == _MOCO_SMALL_CHANNELS else heads,
        "global_pool": "token" if has_class_token and "fc_norm.weight" not in tensors else "avg",
    }
    chosen = assumed | dict(option.settings)
    if channels % int(chosen["num_heads"]):
        problem = f"holds a ViT of {channels} channels, which {chosen['num_heads']} heads cannot share"
        raise ConfigError(problem, "set their number by --architecture num_heads=N")
    arguments = {
        "img_size": grid * patch,
        "patch_size": patch,
        "embed_dim": channels,
        "depth": depth,
        # timm rounds channels x ratio down
        "mlp_ratio": (len(tensors["blocks.0.mlp.fc1.weight"]) + 0.5) / channels,
        "qkv_bias": "blocks.0.attn.qkv.bias" in tensors,
        "init_values": 1.0 if "blocks.0.ls1.gamma" in tensors else None,
        "class_token": has_class_token,
        "no_embed_class": has_class_token and positions == grid * grid,
        "fc_norm": "fc_norm.weight" in tensors,
        **chosen,
    }
    unset = ",".join(f"{key}={value}" for key, value in assumed.items() if key not in option.settings)
    assumption = f"assumed --architecture {unset}, which the shapes of a ViT cannot show; give other values if need be"
    return Architecture(VIT, arguments, grid * patch, assumptions=(assumption,) if unset else ())


def describe_timm_network(_tensors: Mapping[str, Tensor], option: ArchitectureOption) -> Architecture:
    """Return the architecture that the user has named."""
    usual = importlib.import_module("timm").models.get_pretrained_cfg(option.name)
    size = option.settings.get("img_size", usual.input_size[-1] if usual and usual.fixed_input_size else 0)
    return Architecture(option.name, option.settings, int(size) or None)


def list_timm_tensors(option: ArchitectureOption) -> list[str]:
    """Return the names of the tensors in the network that the user has named, without its classifier."""
    timm, name = importlib.import_module("timm"), str(option.name)
    # only plain names: timm would fetch a name such as hf-hub:owner/model
    if name not in timm.list_models():
        nearest = ", ".join(difflib.get_close_matches(name, timm.list_models())) or "a name of timm.list_models()"
        raise ConfigError(f"cannot be built as {escape_controls(name)}, which timm does not have", f"try {nearest}")
    try:
        with torch.device("meta"):
            return list(build_timm_network({"architecture": name, "arguments": option.settings}).state_dict())
    except (TypeError, ValueError, AssertionError) as error:
        raise ConfigError(f"cannot be built as {name} ({first_line(error)})", "change --architecture") from None
