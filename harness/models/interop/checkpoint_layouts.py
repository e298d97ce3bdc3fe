"""Find the encoder in a training checkpoint, among heads, copies of the encoder and the state of the optimizer.

Projects differ in the dictionary that holds the weights, and in the prefix of their names: `state_dict` and `backbone.`
in lightly, `teacher` and `module.backbone.` in DINO. No list of projects is needed: an encoder is wherever the first
layers of a known architecture are. Such a place is a part, named by its keys and prefix: `state_dict.backbone`.

The architecture of a part follows from its shapes, from the option `--architecture`, and from stated assumptions.
"""

import difflib
import importlib
import math
import re
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from functools import partial
from itertools import islice
from typing import Any, Self

import torch
from torch import Tensor

from harness.core.errors import ConfigError, first_line
from harness.core.text import escape_controls
from harness.models.interop.libraries import build_timm_network
from harness.models.interop.torch_files import Skipped, is_dense_tensor

WHOLE_FILE = "."  # the name of the part that has neither keys nor a prefix
_MAX_PATH_LENGTH, _MAX_PARTS = 200, 32  # a hostile file could nest without end, or repeat an encoder's first layer
_SHOWN_KEYS = 12
# Modules beside an encoder's layers that only its training needs. Any other module may belong to the encoder, so it is
# kept, and the import is refused unless the architecture has it.
_HEADS = re.compile(r"(fc|linear|neck)\.|[^.]*(head|classifier|projec|predict|prototypes|queue|decoder|mask_token)")
# DINO evaluates its teacher; all other methods evaluate the network that the optimizer updates.
_RANKS = (
    (re.compile(r"momentum|target|optimizer|callbacks|(?<![a-z])(ema|k|key|loss)(?![a-z])"), 3),
    (re.compile(r"teacher"), 0),
    (re.compile(r"student"), 2),
)
_USUAL_RANK = 1
# how the names in the ViTs of torchvision and mmselfsup become timm's; applied in this order
_VIT_NAMES = (
    (r"^(conv_proj|patch_embed\.projection)\.", "patch_embed.proj."),
    (r"^class_token$", "cls_token"),
    (r"^encoder\.pos_embedding$", "pos_embed"),
    (r"^(encoder\.ln|ln1)\.", "norm."),
    (r"^(encoder\.layers\.encoder_layer_|layers\.)", "blocks."),
    (r"\.ln_?([12])\.", r".norm\1."),
    (r"\.self_attention\.in_proj_", ".attn.qkv."),
    (r"\.self_attention\.out_proj\.", ".attn.proj."),
    (r"\.(mlp\.0|mlp\.linear_1|ffn\.layers\.0\.0)\.", ".mlp.fc1."),
    (r"\.(mlp\.3|mlp\.linear_2|ffn\.layers\.1)\.", ".mlp.fc2."),
)
_VIT_BLOCK = re.compile(
    r"(.*\.)?(?:(blocks|layers)\.0\.attn\.qkv\.weight|encoder\.layers\.encoder_layer_0\.self_attention\.in_proj_weight)"
)
_VIT_STEMS = ("patch_embed.proj.weight", "patch_embed.projection.weight", "conv_proj.weight")
_SOLO_LEARN_PREFIXES = ("backbone.", "momentum_backbone.", "encoder.", "momentum_encoder.")
_RESNET_BLOCK = re.compile(r"(.*\.)?(layer1|[234])\.0\.conv1\.weight")
# how the names that Separius/SimCLRv2-Pytorch gives to SimCLR v2's tensors become torchvision's; applied in this order
_SIMCLR_V2_NAMES = (
    (r"^net\.0\.0\.", "conv1."),
    (r"^net\.0\.1\.0\.", "bn1."),
    (r"^net\.(\d)\.blocks\.", r"layer\1."),
    (r"\.projection\.shortcut\.", ".downsample.0."),
    (r"\.projection\.bn\.0\.", ".downsample.1."),
    (r"\.net\.0\.", ".conv1."),
    (r"\.net\.1\.0\.", ".bn1."),
    (r"\.net\.2\.", ".conv2."),
    (r"\.net\.3\.0\.", ".bn2."),
    (r"\.net\.4\.", ".conv3."),
    (r"\.net\.5\.0\.", ".bn3."),
)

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
        name = None
        if words and "=" not in words[0]:
            name = words.pop(0)
        settings: dict[str, int | str] = {}
        for word in words:
            key, _, value = word.strip().partition("=")
            if key not in _SETTINGS or not re.fullmatch(_SETTINGS[key], value):
                raise ConfigError(
                    f"cannot be built with --architecture {escape_controls(text)}",
                    "use a timm model name, num_heads=N, global_pool=token or avg, img_size=N, or stem_padding=1 or 2",
                )
            settings[key] = int(value) if value.isdigit() else value
        return cls(name, settings)

    def check_settings(self, network: str, *known: str) -> None:
        """Raise ConfigError for a setting that is not one of those that the network knows."""
        for key in self.settings:
            if key not in known:
                raise ConfigError(f"contains {network}, which has no setting {key}", "leave it out of --architecture")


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


@dataclass(frozen=True)
class FoundEncoder:
    """The encoder of a checkpoint.

    Attributes:
        tensors: Its weights, by the names of torchvision (a ResNet) or timm (any other network).
        part: Where in the checkpoint it is.
        other_parts: Where the checkpoint has other encoders.

    """

    tensors: dict[str, Tensor]
    architecture: Architecture
    part: str
    other_parts: tuple[str, ...]

    def describe_choices(self) -> list[str]:
        """Return a line for everything that was chosen or assumed, with the option that changes it."""
        lines = []
        took = f"used the encoder {_join_names([self.part])}"
        if self.other_parts:
            lines.append(f"{took} (other values of --part: {_join_names(self.other_parts)})")
        elif self.part != WHOLE_FILE:
            lines.append(took)
        return lines + list(self.architecture.assumptions)


@dataclass(frozen=True)
class _Part:
    """A place in a checkpoint that holds an encoder.

    Attributes:
        path: The keys that lead to `state`, each followed by a dot.
        state: The dictionary with its tensors, and those of other modules.
        rename: Returns the usual name of a tensor, given its name after the prefix.
        describe: Returns the architecture, given the renamed tensors.

    """

    path: str
    state: Mapping[str, Tensor]
    prefix: str
    rename: Callable[[str], str]
    describe: Callable[[Mapping[str, Tensor]], Architecture]

    @property
    def name(self) -> str:
        return (self.path + self.prefix).removesuffix(".") or WHOLE_FILE


def find_encoder(checkpoint: Any, part: str | None = None, architecture: str | None = None) -> FoundEncoder:
    """Return the encoder in the content of a checkpoint; raise ConfigError, without the file's name, if it has none.

    Args:
        checkpoint: What `read_checkpoint` returns, or a dictionary of tensors.
        part: The name of a part, or some consecutive words of it; None chooses the one that its method evaluates.
        architecture: The value of `--architecture`; see `ArchitectureOption`.

    """
    if isinstance(checkpoint, Skipped):
        problem = f"contains a pickled {_join_names([checkpoint.name])}, which cannot be built without its code"
        raise ConfigError(problem, "save the model's state_dict() instead")
    option = ArchitectureOption.parse(architecture)
    timm_names = list_timm_tensors(option) if option.name else []
    places = _find_parts(checkpoint, option, timm_names)
    parts = sorted(islice(places, _MAX_PARTS), key=lambda found: (_rank_part(found.name), found.name.count(".")))
    if not parts:
        wanted = f"{option.name} of timm" if option.name else "ResNet or ViT"
        raise ConfigError(
            f"contains no {wanted}; found {_describe_content(checkpoint)}",
            "name its timm model with `harness import FILE --as NAME --architecture MODEL`, or build it in a .py file",
        )
    chosen = parts[0] if part is None else _choose_part(parts, part)
    tensors = _take_tensors(chosen, parts, set(timm_names))
    others = tuple(other.name for other in parts if other is not chosen)
    return FoundEncoder(tensors, chosen.describe(tensors), chosen.name, others)


def _find_parts(checkpoint: Any, option: ArchitectureOption, timm_names: list[str]) -> Iterator[_Part]:
    """Yield the places that hold the network of timm that the user has named, or else any ResNet or ViT."""
    for path, state in _find_states(checkpoint):
        if option.name:
            yield from _find_timm_networks(path, state, option, timm_names)
        else:
            yield from _find_resnets(path, state, option)
            yield from _find_simclr_v2(path, state, option)
            yield from _find_vits(path, state, option)


def _take_tensors(chosen: _Part, parts: list[_Part], needed: set[str]) -> dict[str, Tensor]:
    """Return the tensors of a part by their usual names, without the parts inside it, and heads that are not needed."""
    inner = tuple(
        other.prefix for other in parts if other.state is chosen.state and len(other.prefix) > len(chosen.prefix)
    )
    tensors = {}
    for name, tensor in chosen.state.items():
        if not name.startswith(chosen.prefix) or name.startswith(inner):
            continue
        usual_name = chosen.rename(name.removeprefix(chosen.prefix))
        if usual_name in needed or not _HEADS.match(usual_name):
            tensors[usual_name] = tensor
    return tensors


def _find_states(checkpoint: Any) -> Iterator[tuple[str, dict[str, Tensor]]]:
    """Yield the tensors of each dictionary, outer ones first, with the keys that lead to it, each followed by a dot."""
    waiting = deque([("", checkpoint)])
    seen = {id(checkpoint)}
    while waiting:
        path, container = waiting.popleft()
        if not isinstance(container, dict | list | tuple) or len(path) > _MAX_PATH_LENGTH:
            continue
        state = {}
        entries = container.items() if isinstance(container, dict) else enumerate(container)
        for key, value in entries:
            if is_dense_tensor(value) and isinstance(key, str) and len(key) <= _MAX_PATH_LENGTH:
                state[key] = value
            elif isinstance(value, dict | list | tuple) and id(value) not in seen:  # a pickle can contain itself
                seen.add(id(value))
                waiting.append((f"{path}{key}."[: _MAX_PATH_LENGTH + 1], value))
        if state:
            yield path, state


def _find_resnets(path: str, state: Mapping[str, Tensor], option: ArchitectureOption) -> Iterator[_Part]:
    """Yield the ResNets with torchvision's names, and those whose layers an nn.Sequential has numbered."""
    for name in state:
        block = _RESNET_BLOCK.fullmatch(name)
        if block is None:
            continue
        prefix = block[1] or ""
        stage = block[2]
        first_stage = None if stage == "layer1" else int(stage)
        # only the first of the numbered stages counts, and only after a convolution and a batch norm
        if first_stage and (
            f"{prefix}1.running_mean" not in state or f"{prefix}{first_stage - 1}.0.conv1.weight" in state
        ):
            continue
        # solo-learn is the project whose methods all train a linear layer of this name beside the encoder
        solo_learn = path == "state_dict." and prefix in _SOLO_LEARN_PREFIXES and "classifier.weight" in state
        describe = partial(describe_resnet, option=option, first_stage=first_stage, solo_learn=solo_learn)
        rename = partial(_rename_sequential, first_stage=first_stage) if first_stage else str
        yield _Part(path, state, prefix, rename, describe)


def _rename_sequential(name: str, first_stage: int) -> str:
    number, _, rest = name.partition(".")
    layers = {"0": "conv1", "1": "bn1"} | {str(first_stage + i): f"layer{i + 1}" for i in range(4)}
    return f"{layers[number]}.{rest}" if number in layers else name


def _find_simclr_v2(path: str, state: Mapping[str, Tensor], option: ArchitectureOption) -> Iterator[_Part]:
    """Yield a ResNet that was converted from SimCLR v2; one with selective kernels has another shortcut."""
    if "net.1.blocks.0.projection.shortcut.weight" in state:
        rename = partial(_replace_names, replacements=_SIMCLR_V2_NAMES)
        yield _Part(path, state, "", rename, partial(describe_simclr_v2, option=option))


def _find_vits(path: str, state: Mapping[str, Tensor], option: ArchitectureOption) -> Iterator[_Part]:
    """Yield the ViTs with the names of timm (which DINO and MoCo v3 use too), of mmselfsup or of torchvision."""
    for name in state:
        block = _VIT_BLOCK.fullmatch(name)
        if block is None:
            continue
        prefix = block[1] or ""
        if any(prefix + stem in state for stem in _VIT_STEMS):
            moco = prefix.endswith(("base_encoder.", "momentum_encoder."))
            rename = str if block[2] == "blocks" else partial(_replace_names, replacements=_VIT_NAMES)
            yield _Part(path, state, prefix, rename, partial(describe_vit, option=option, moco=moco))


def _replace_names(name: str, replacements: Iterable[tuple[str, str]]) -> str:
    for theirs, usual in replacements:
        name = re.sub(theirs, usual, name)
    return name


def _find_timm_networks(
    path: str, state: Mapping[str, Tensor], option: ArchitectureOption, names: list[str]
) -> Iterator[_Part]:
    """Yield the networks that have the first of the tensors `names`, and one from the middle."""
    for name in state:
        prefix = name.removesuffix(names[0])
        if f".{name}".endswith(f".{names[0]}") and prefix + names[len(names) // 2] in state:
            yield _Part(path, state, prefix, str, partial(describe_timm_network, option=option))


def _rank_part(name: str) -> int:
    """Return the place of a part in the order of preference."""
    for words, rank in _RANKS:
        if words.search(name.lower()):
            return rank
    return _USUAL_RANK


def _choose_part(parts: list[_Part], wanted: str) -> _Part:
    """Return the part of this name, or else the only one whose name has these words, or else this text."""
    words = wanted.strip(".")
    by_name = [part for part in parts if part.name == wanted]
    by_words = [part for part in parts if f".{words}." in f".{part.name}."]
    by_text = [part for part in parts if words in part.name]
    for fitting in (by_name, by_words, by_text):
        if len(fitting) == 1:
            return fitting[0]
    problem = f"has {len(by_text) or 'no'} encoders that match --part {escape_controls(wanted)}"
    raise ConfigError(problem, f"choose one of {_join_names([part.name for part in parts])}")


def _describe_content(checkpoint: Any) -> str:
    """Return the names of the modules that have tensors; if there are none, the keys of the content."""
    modules = []
    for path, state in _find_states(checkpoint):
        for name in state:
            words = name.split(".")
            if len(words) > 2:
                words[2:] = ["*"]
            modules.append(path + ".".join(words))
    if modules:
        return f"the tensors {_join_names(dict.fromkeys(modules))}"
    if isinstance(checkpoint, dict) and checkpoint:
        keys = (
            f"{key} ({value.name})" if isinstance(value, Skipped) else str(key) for key, value in checkpoint.items()
        )
        return f"the keys {_join_names(keys)} without named tensors"
    return "no named tensors"


def _join_names(names: Iterable[str]) -> str:
    """Return the first names from a foreign file as a text that is safe to print."""
    first = [escape_controls(name[:_MAX_PATH_LENGTH]) for name in islice(names, _SHOWN_KEYS + 1)]
    listed = ", ".join(first[:_SHOWN_KEYS])
    return f"{listed} and more" if len(first) > _SHOWN_KEYS else listed


def describe_resnet(
    tensors: Mapping[str, Tensor], option: ArchitectureOption, first_stage: int | None, solo_learn: bool
) -> Architecture:
    """Return the architecture of a ResNet; `first_stage` is the number of that stage in an nn.Sequential."""
    small_stem = "conv1.weight" in tensors and tensors["conv1.weight"].shape[2:] == (3, 3)
    # torchvision's first stage follows four layers: convolution, batch norm, ReLU and max-pool
    if first_stage == 2 or (first_stage == 3 and not small_stem):
        missing = "ReLU" if first_stage == 2 else "max-pool"
        raise ConfigError(f"contains a ResNet without a {missing} before its first stage", "build it in a .py file")
    if not (small_stem and "layer4.0.conv1.weight" in tensors):
        option.check_settings("a ResNet without the CIFAR stem")
        return Architecture()
    option.check_settings("a ResNet", "stem_padding")
    if "stem_padding" in option.settings:
        return Architecture(has_wide_padding=option.settings["stem_padding"] == 2)
    if solo_learn:
        padding = "padding 2, as in solo-learn (the alternative is --architecture stem_padding=1)"
    else:
        padding = "the usual padding 1 (the alternative is --architecture stem_padding=2)"
    assumption = f"assumed that the first convolution (3x3) has stride 1, no max-pool and {padding}"
    return Architecture(has_wide_padding=solo_learn, assumptions=(assumption,))


def describe_simclr_v2(_tensors: Mapping[str, Tensor], option: ArchitectureOption) -> Architecture:
    """Return the architecture of a ResNet that was converted from SimCLR v2."""
    option.check_settings("a SimCLR ResNet")
    return Architecture(is_simclr=True)


def describe_vit(tensors: Mapping[str, Tensor], option: ArchitectureOption, moco: bool) -> Architecture:
    """Return the arguments of timm's VisionTransformer for tensors with its names; `moco` is true for MoCo v3's."""
    option.check_settings("a ViT whose size is inferred from its tensors", "num_heads", "global_pool")
    for name, dimensions in {"patch_embed.proj.weight": 4, "pos_embed": 3, "blocks.0.mlp.fc1.weight": 2}.items():
        if name not in tensors or tensors[name].ndim != dimensions or not tensors[name].numel():
            raise ConfigError(
                f"contains a ViT without the usual {name}", "pass its timm model name with --architecture"
            )
    channels, _, patch, _ = tensors["patch_embed.proj.weight"].shape
    depth = 1
    while f"blocks.{depth}.attn.qkv.weight" in tensors:
        depth += 1
    positions = tensors["pos_embed"].shape[1]
    has_class_token = "cls_token" in tensors
    if positions > _MOST_POSITIONS:
        raise ConfigError(f"contains a ViT with {positions} positions", "build it in a .py file")
    grid = math.isqrt(positions)
    heads = min(max(channels // _CHANNELS_PER_HEAD, 1), _MOST_HEADS)
    if moco and channels == _MOCO_SMALL_CHANNELS:
        heads = _MOCO_SMALL_HEADS
    assumed: dict[str, int | str] = {
        "num_heads": heads,
        "global_pool": "token" if has_class_token and "fc_norm.weight" not in tensors else "avg",
    }
    chosen = assumed | dict(option.settings)
    if channels % int(chosen["num_heads"]):
        problem = f"contains a ViT of width {channels}, which is not divisible by {chosen['num_heads']} heads"
        raise ConfigError(problem, "set the number of heads with --architecture num_heads=N")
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
    assumption = f"assumed --architecture {unset}, which cannot be inferred from a ViT's tensor shapes"
    return Architecture(VIT, arguments, grid * patch, assumptions=(assumption,) if unset else ())


def describe_timm_network(_tensors: Mapping[str, Tensor], option: ArchitectureOption) -> Architecture:
    """Return the architecture that the user has named."""
    usual = importlib.import_module("timm").models.get_pretrained_cfg(option.name)
    size = None
    if "img_size" in option.settings:
        size = int(option.settings["img_size"])
    elif usual and usual.fixed_input_size:
        size = usual.input_size[-1]
    return Architecture(option.name, option.settings, size)


def list_timm_tensors(option: ArchitectureOption) -> list[str]:
    """Return the names of the tensors in the network that the user has named, without its classifier."""
    timm = importlib.import_module("timm")
    name = str(option.name)
    # only plain names: timm would fetch a name such as hf-hub:owner/model
    if name not in timm.list_models():
        nearest = ", ".join(difflib.get_close_matches(name, timm.list_models())) or "a name from timm.list_models()"
        raise ConfigError(f"cannot be built as {escape_controls(name)}, which timm does not have", f"try {nearest}")
    try:
        with torch.device("meta"):
            return list(build_timm_network({"architecture": name, "arguments": option.settings}).state_dict())
    except (TypeError, ValueError, AssertionError) as error:
        raise ConfigError(f"cannot be built as {name} ({first_line(error)})", "change --architecture") from None
