"""Build the networks of timm, of transformers and of users' Python files as encoders, and load their weights.

A network is built from its definition, which is a configuration in JSON or the text of the Python file. Nothing is
fetched, and the libraries are imported only when they are needed, because this takes seconds.
"""

import importlib
import inspect
import json
import math
import re
import traceback
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from types import ModuleType
from typing import Any

import torch
from torch import Tensor, nn

from harness.core.compile_cache import use_private_compile_cache
from harness.core.custom_code import execute_code, find_imported_files, read_code, refuse_uncopied_imports
from harness.core.errors import ConfigError, UserError, classify_custom_error, first_line
from harness.core.files import is_file
from harness.core.from_dict import unknown_name_message
from harness.models.encoder import Encoder
from harness.models.interop.export_metadata import ExportMetadata
from harness.models.interop.hub import (
    CONFIG_FILE,
    PREPROCESSOR_FILE,
    find_library,
    forbid_fetching,
    list_weights_files,
    not_for_images,
    read_json_object,
    require_transformers,
)
from harness.models.interop.preprocessing import read_preprocessing
from harness.models.interop.resnets import Renormalisation
from harness.models.interop.torch_files import read_safetensors, read_state_dict
from harness.specs.encoders import ImportedEncoderSpec, Library

_RESIZE_POSITIONS = "interpolate_pos_encoding"

PLAIN_VIT = "vit"  # the name of a ViT whose sizes come from the tensors of a checkpoint
# arguments with which timm would read or fetch other files
_TIMM_LOADING = re.compile(r"pretrained.*|checkpoint_path|cache_dir")
# arguments by which the position embeddings or attention masks of timm's models follow the size of the images
_ANY_IMAGE_SIZE = {"dynamic_img_size": True, "dynamic_img_pad": True, "strict_img_size": False}
# Settings of transformers that do not change the features. An "implementation" may even name code on the hub.
_NO_PART_OF_NETWORK = re.compile(
    r"_.*|.*implementation.*|architectures|id2label|label2id|(torch_)?dtype|transformers_.*|return_dict|output_.*s"
)
_TO_TORCHVISION: tuple[tuple[str, Any], ...] = (
    (r"^embedder\.embedder\.convolution", "conv1"),
    (r"^embedder\.embedder\.normalization", "bn1"),
    (r"^encoder\.stages\.(\d+)\.layers", lambda found: f"layer{int(found[1]) + 1}"),
    (r"layer\.(\d)\.convolution", lambda found: f"conv{int(found[1]) + 1}"),
    (r"layer\.(\d)\.normalization", lambda found: f"bn{int(found[1]) + 1}"),
    (r"shortcut\.convolution", "downsample.0"),
    (r"shortcut\.normalization", "downsample.1"),
)

# the numbers of a fingerprint are rounded to this step, which is far above the differences between machines
FINGERPRINT_STEP = 0.01
FINGERPRINT_DIRECTIONS = 3


class LibraryEncoder(Encoder):
    """A network of another library, behind the conversion of images to its own mean and deviation."""

    def __init__(self, network: nn.Module, spec: ImportedEncoderSpec) -> None:
        super().__init__()
        self.network = network
        self.features = spec.features
        self.renormalise = nn.Identity() if spec.mean is None else Renormalisation(spec.mean, spec.std or ())

    def forward(self, x: Tensor) -> Tensor:
        """Return the features (B, features) of normalised images (B, 3, H, W)."""
        return self.compute_features(self.renormalise(x))

    def compute_features(self, x: Tensor) -> Tensor:
        """Return the features of images that are normalised as the network expects."""
        features: Tensor = self.network(x)
        return features


class TimmEncoder(LibraryEncoder):
    """A model of timm, whose features are the pooled input of its classifier."""

    def compute_features(self, x: Tensor) -> Tensor:
        """Return what timm calls the pre-logits."""
        network: Any = self.network
        features: Tensor = network.forward_head(network.forward_features(x), pre_logits=True)
        return features


class TransformersEncoder(LibraryEncoder):
    """A vision model of transformers."""

    def __init__(self, network: nn.Module, spec: ImportedEncoderSpec) -> None:
        super().__init__(network, spec)
        self._has_class_token = any(name.endswith("cls_token") for name, _ in network.named_parameters())
        # some models take this argument themselves, others pass it on to their embeddings
        resizes = any(_RESIZE_POSITIONS in inspect.signature(part.forward).parameters for part in network.modules())
        self._arguments = {_RESIZE_POSITIONS: True} if resizes else {}

    def compute_features(self, x: Tensor) -> Tensor:
        """Return the pooled output; if there is none, the class token, or else the mean over all positions."""
        output = self.network(pixel_values=x, **self._arguments)
        pooled: Tensor | None = getattr(output, "pooler_output", None)
        if pooled is not None:
            return pooled.flatten(1)
        last: Tensor = output.last_hidden_state
        if last.ndim == 4:
            return last.mean((2, 3))
        return last[:, 0] if self._has_class_token else last.mean(1)


_WRAPPERS = {"timm": TimmEncoder, "transformers": TransformersEncoder, "python": LibraryEncoder}


def build_library_encoder(spec: ImportedEncoderSpec, definition: bytes, path: Path) -> LibraryEncoder:
    """Build an encoder with initial weights from its definition, which messages call `path`."""
    if spec.library == "python":
        return wrap_network(build_python_network(execute_python_file(definition, path), path), spec)
    settings = json.loads(definition)
    if spec.library == "timm":
        return wrap_network(build_timm_network(settings), spec)
    model_class, config = find_transformers_class(settings["config"])
    return wrap_network(model_class(config, **settings["arguments"]), spec)


def wrap_network(network: nn.Module, spec: ImportedEncoderSpec) -> LibraryEncoder:
    """Return the encoder that consists of a network of the spec's library."""
    return _WRAPPERS[spec.library](network, spec)


def build_timm_network(settings: Mapping[str, Any]) -> nn.Module:
    """Build a model of timm without a classifier."""
    arguments = {**settings["arguments"], "num_classes": 0}
    network: nn.Module = importlib.import_module("timm").create_model(settings["architecture"], **arguments)
    return network


def find_transformers_class(settings: Mapping[str, Any]) -> tuple[Any, Any]:
    """Return the class of a model without a head, and its configuration; of a model like CLIP, the vision tower's."""
    require_transformers("this encoder")
    transformers = importlib.import_module("transformers")
    config = transformers.AutoConfig.for_model(**settings)
    config = getattr(config, "vision_config", None) or config
    return transformers.MODEL_MAPPING[type(config)], config


def execute_python_file(code: bytes, path: Path, originals: Mapping[str, Path] | None = None) -> ModuleType:
    """Execute the code of a user's encoder as a module; see `execute_code`."""
    use_private_compile_cache()  # the file may call torch.compile
    with errors_of_network(path):
        return execute_code(code, path, originals)


def build_python_network(module: ModuleType, path: Path) -> nn.Module:
    """Return the network that the function `build_encoder` of a user's file builds."""
    if not callable(getattr(module, "build_encoder", None)):
        raise ConfigError(f"{path} has no function build_encoder()", "define one that returns a torch.nn.Module")
    with errors_of_network(path), refuse_uncopied_imports(path):
        network = module.build_encoder()
    if not isinstance(network, nn.Module):
        raise ConfigError(f"{path}: build_encoder() must return a torch.nn.Module, not {type(network).__name__}")
    return network


@contextmanager
def errors_of_network(path: object, remedy: str | None = None) -> Iterator[None]:
    """Turn whatever a foreign network raises into one sentence, with the line if it is raised in the file `path`."""
    try:
        yield
    except UserError, MemoryError, torch.OutOfMemoryError:
        raise
    except (Exception, SystemExit) as error:  # a library may raise any type of error, and a script may end itself
        lines = [frame.lineno for frame in traceback.extract_tb(error.__traceback__) if frame.filename == str(path)]
        where = f"{path}:{lines[-1]}" if lines else path
        problem = f"{where}: {type(error).__name__}: {first_line(error)[:300]}"
        raise classify_custom_error(error)(problem, remedy) from error


@dataclass(frozen=True)
class LibraryModel:
    """A network of another library with its weights.

    Attributes:
        definition: the file from which `build_library_encoder` builds the network again.
        image_size, mean, std: what the model says about its images, unchecked; None if it says nothing.
        notes: remarks for the user about its weights.
        is_untrained: whether a Python file only defines an architecture, and leaves its weights random.
        is_plain: whether it is a library's own model without dropout, so that its features show all that it computes.

    """

    library: Library
    architecture: str
    network: nn.Module
    definition: bytes
    image_size: Any = None
    mean: Any = None
    std: Any = None
    notes: tuple[str, ...] = ()
    is_untrained: bool = False
    is_plain: bool = False


def load_model_folder(folder: Path, reference: str) -> LibraryModel:
    """Load the model that timm or transformers has saved in a folder; messages call it `reference`."""
    config = read_json_object(folder / CONFIG_FILE, reference)
    library = find_library(config, reference)
    tensors: dict[str, Tensor] = {}
    for file in list_weights_files(folder, reference):
        if not file.is_file():
            raise ConfigError(f"{reference} lacks {file.name}, a part of its weights", "download it again")
        if file.suffix == ".safetensors":
            tensors |= read_safetensors(file)
        else:
            tensors |= read_state_dict(file)
    if library == "timm":
        return load_timm_model(config, tensors, reference)
    with errors_of_network(reference), forbid_fetching():
        model = _load_transformers_model(config, tensors, reference)
        if not is_file(folder / PREPROCESSOR_FILE):
            return model
        size, mean, std = read_preprocessing(folder, reference)
    return replace(model, image_size=size or model.image_size, mean=mean, std=std)


def load_exported_model(metadata: ExportMetadata, tensors: dict[str, Tensor], reference: str) -> LibraryModel:
    """Load a model that `harness export` has written with its definition, which is checked like any configuration."""
    if metadata.library == "python":
        problem = f"{reference} is built by the Python code in its metadata, which is never executed"
        raise ConfigError(problem, "pass a Python file whose load_weights reads it")
    with errors_of_network(reference, "export it again"), forbid_fetching():
        settings = json.loads(metadata.definition)
        if metadata.library == "timm":
            config = {"architecture": settings["architecture"], "model_args": settings["arguments"]}
            model = load_timm_model(config, tensors, reference)
        elif find_library(settings["config"], reference) == "transformers":
            model = _load_transformers_model(settings["config"], tensors, reference)
        else:
            raise ConfigError(f"{reference}: its metadata is not a transformers config", "export it again")
    if metadata.encoder == PLAIN_VIT:
        model = replace(model, architecture=PLAIN_VIT)
    return replace(model, image_size=metadata.image_size, mean=metadata.mean, std=metadata.std, is_plain=False)


def load_timm_model(config: Mapping[str, Any], tensors: Mapping[str, Tensor], reference: str) -> LibraryModel:
    """Load tensors into the model that `config` describes, as timm's config.json does: `architecture`, `model_args`."""
    timm = importlib.import_module("timm")
    architecture = str(config["architecture"])
    with errors_of_network(reference):
        preprocessing = config.get("pretrained_cfg", config)
        arguments = dict(config.get("model_args") or {})
        size = preprocessing.get("input_size", [None])[-1]
        if preprocessing.get("fixed_input_size") and size:
            arguments.setdefault("img_size", size)
        settings = complete_timm_settings(architecture, arguments, reference)
        network: Any = build_timm_network(settings)
        wanted = network.state_dict().keys()
        module = inspect.getmodule(timm.models.model_entrypoint(architecture))
        rename = getattr(module, "checkpoint_filter_fn", None)
        if rename is not None and not wanted <= tensors.keys():  # the file has the names of an older version
            tensors = rename(dict(tensors), network)
        classifiers = network.pretrained_cfg.get("classifier") or ()
        if isinstance(classifiers, str):
            classifiers = [classifiers]
        heads = tuple(f"{name.partition('.')[0]}." for name in classifiers)
        for name, tensor in network.state_dict().items():
            if name in tensors and tensors[name].shape != tensor.shape:
                shapes = f"{list(tensors[name].shape)}, but {architecture} needs {list(tensor.shape)}"
                raise ConfigError(f"{reference}: {name} has the shape {shapes}")
        missing, unused = network.load_state_dict(tensors, strict=False)
    _check_complete(reference, architecture, missing)
    unused = [name for name in unused if not name.startswith(heads) and not _is_recomputed(name, network)]
    if unused:
        raise ConfigError(f"{reference} has the tensor {unused[0]}, which is not part of {architecture}")
    definition = json.dumps(settings, sort_keys=True).encode()
    mean = preprocessing.get("mean")
    std = preprocessing.get("std")
    is_plain = not any("drop" in name and value for name, value in arguments.items())
    return LibraryModel("timm", architecture, network, definition, size, mean, std, is_plain=is_plain)


def complete_timm_settings(
    architecture: str, arguments: Mapping[str, Any], reference: str, image_size: int = 0
) -> dict[str, Any]:
    """Return the settings with which timm builds a model that takes images of any size, and reads no file.

    With `image_size`, a model whose tensors depend on the size of its images is built for this size.
    """
    known = importlib.import_module("timm").list_models()
    if architecture not in known:
        raise ConfigError(
            f"{reference}: {unknown_name_message(architecture, ['the timm models'], 'architecture', known)}"
        )
    loading = [name for name in arguments if _TIMM_LOADING.fullmatch(name)]
    if loading:
        raise ConfigError(f"{reference}: its model_args set {loading[0]}, which would read another file; refused")
    with torch.device("meta"):
        classes = type(build_timm_network({"architecture": architecture, "arguments": arguments})).__mro__
    accepted: set[str] = set()
    for base in classes:
        accepted.update(inspect.signature(base).parameters)
    sizes: dict[str, int] = dict(_ANY_IMAGE_SIZE)
    if image_size and "img_size" not in arguments:
        sizes["img_size"] = image_size
    added = {name: value for name, value in sizes.items() if name in accepted}
    return {"architecture": architecture, "arguments": {**arguments, **added}}


def _is_recomputed(name: str, network: nn.Module) -> bool:
    """Return whether a saved tensor is a buffer that the network computes itself, such as an index of positions."""
    return name in dict(network.named_buffers())


def _load_transformers_model(config: Mapping[str, Any], tensors: dict[str, Tensor], reference: str) -> LibraryModel:
    transformers = importlib.import_module("transformers")
    model_type = str(config["model_type"])
    transformers.logging.set_verbosity_error()  # it would list the tensors of the head, which are left out on purpose
    transformers.logging.disable_progress_bar()
    if model_type not in transformers.CONFIG_MAPPING:
        raise ConfigError(
            f"{reference} is a {model_type} model, which transformers does not know", "update transformers"
        )
    settings = _keep_network_settings(config)
    if model_type == "vit_mae":
        settings["mask_ratio"] = 0.0
    model_class, built_config = find_transformers_class(settings)
    if model_class.main_input_name != "pixel_values":
        raise not_for_images(reference, model_type)
    with torch.device("meta"):
        pooler = getattr(model_class(built_config), "pooler", None)
    # the dense layer that ViT puts behind its class token is not trained, or is missing, in most checkpoints
    arguments = {"add_pooling_layer": False} if hasattr(pooler, "dense") else {}
    network, loading = model_class.from_pretrained(
        None, config=built_config, state_dict=tensors, dtype=torch.float32, output_loading_info=True, **arguments
    )
    _check_complete(reference, model_type, sorted(loading["missing_keys"]))
    size = getattr(built_config, "image_size", None)
    definition = json.dumps({"config": settings, "arguments": arguments}, sort_keys=True).encode()
    return LibraryModel("transformers", model_type, network, definition, size, is_plain=True)


def _keep_network_settings(config: Mapping[str, Any]) -> dict[str, Any]:
    """Return those settings of a configuration of transformers on which the features depend."""
    settings = {}
    for name, value in config.items():
        if not _NO_PART_OF_NETWORK.fullmatch(name) or name == "output_channels":
            settings[name] = _keep_network_settings(value) if isinstance(value, dict) else value
    return settings


def _check_complete(reference: str, architecture: str, missing: list[str]) -> None:
    missing = [name for name in missing if not name.endswith("num_batches_tracked")]
    if missing:
        problem = f"{reference} lacks {len(missing)} of the tensors of {architecture}, such as {missing[0]}"
        raise ConfigError(problem, "get the complete weights; the missing tensors would stay random")


def load_python_model(path: Path) -> LibraryModel:
    """Execute a user's file, whose `build_encoder()` returns a network, which `load_weights(network)` may fill."""
    source = read_code(path, str(path))
    with torch.random.fork_rng(devices=[]):
        torch.default_generator.manual_seed(0)  # a file that loads no weights then always gives the same encoder
        module = execute_python_file(source, path, find_imported_files(source, path))  # weights may lie beside them
        # the tensors in which two networks of the file differ are those that it leaves random
        network = _build_with_weights(module, path)
        second = _build_with_weights(module, path)
    with errors_of_network(path):
        tensors = network.state_dict()
        others = second.state_dict()
        drawn = [name for name, tensor in tensors.items() if not torch.equal(tensor, others[name])]
    notes = []
    if drawn:
        notes.append(f"{len(drawn)} tensors, such as {drawn[0]}, are random and not set by load_weights(encoder)")
    elif tensors and not hasattr(module, "load_weights"):
        notes.append("build_encoder(), which runs may call, seems to load weights in place of load_weights(encoder)")
    size = getattr(module, "IMAGE_SIZE", None)
    mean = getattr(module, "MEAN", None)
    std = getattr(module, "STD", None)
    is_untrained = bool(drawn) and not hasattr(module, "load_weights")
    return LibraryModel("python", type(network).__name__, network, source, size, mean, std, tuple(notes), is_untrained)


def _build_with_weights(module: ModuleType, path: Path) -> nn.Module:
    network = build_python_network(module, path)
    if hasattr(module, "load_weights"):
        with errors_of_network(path):
            module.load_weights(network)
    return network


def with_torchvision_names(tensors: Mapping[str, Tensor]) -> dict[str, Tensor]:
    """Rename the tensors of the ResNet of transformers; all other names stay as they are."""
    renamed = {}
    for name, tensor in tensors.items():
        new_name = name
        for pattern, replacement in _TO_TORCHVISION:
            new_name = re.sub(pattern, replacement, new_name)
        renamed[new_name] = tensor
    return renamed


def draw_noise_images(side: int) -> Tensor:
    return torch.randn(2, 3, side, side, generator=torch.Generator().manual_seed(0))


def take_fingerprint(network: nn.Module, side: int) -> tuple[float, ...]:
    """Return numbers by which a network is recognised from what it computes.

    They are the image size, and for the features of noise the logarithm of their length and a few projections.
    """
    was_training = network.training
    with torch.no_grad():
        features = network.eval()(draw_noise_images(side)).flatten().double()
    network.train(was_training)
    length = features.norm().item() or 1.0
    directions = torch.randn(FINGERPRINT_DIRECTIONS, len(features), generator=torch.Generator().manual_seed(0)).double()
    numbers = [math.log(length), *(directions @ features / length).tolist()]
    return (float(side), *(round(number, 2) for number in numbers))


def has_fingerprint(network: nn.Module, expected: tuple[float, ...]) -> bool:
    """Return whether a network still gives a fingerprint; rounding may fall to the other side on another machine."""
    found = take_fingerprint(network, int(expected[0]))
    return all(abs(ours - theirs) < 1.5 * FINGERPRINT_STEP for ours, theirs in zip(found, expected, strict=True))
