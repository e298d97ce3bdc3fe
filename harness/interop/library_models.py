"""Load a model of timm, of transformers or of a Python file with its weights, and find out what images it expects."""

from __future__ import annotations

import importlib
import inspect
import json
import re
from collections.abc import Mapping
from dataclasses import dataclass, replace
from pathlib import Path
from types import ModuleType
from typing import Any

import torch
from torch import Tensor, nn

from harness.core.custom_code import find_imported_files, read_code
from harness.core.errors import ConfigError
from harness.core.from_dict import unknown_name_message
from harness.interop.hub import forbid_fetching
from harness.interop.library_encoders import (
    build_python_network,
    build_timm_network,
    errors_of_network,
    execute_python_file,
    find_transformers_class,
)
from harness.interop.model_folders import (
    CONFIG_FILE,
    PREPROCESSOR_FILE,
    find_library,
    list_weights_files,
    not_for_images,
    read_json_object,
)
from harness.interop.torch_files import read_safetensors, read_state_dict
from harness.specs.encoders import Library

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


@dataclass(frozen=True)
class LibraryModel:
    """A network of another library with its weights.

    Attributes:
        definition: what `build_library_encoder` needs to build the network again.
        image_size, mean, std: what the model says about its images, unchecked; None if it says nothing.
        notes: what the user should know about its weights.

    """

    library: Library
    architecture: str
    network: nn.Module
    definition: bytes
    image_size: Any = None
    mean: Any = None
    std: Any = None
    notes: tuple[str, ...] = ()


def load_model_folder(folder: Path, reference: str) -> LibraryModel:
    """Load the model that timm or transformers has saved in a folder; messages call it `reference`."""
    config = read_json_object(folder / CONFIG_FILE, reference)
    library = find_library(config, reference)
    tensors: dict[str, Tensor] = {}
    for file in list_weights_files(folder, reference):
        if not file.is_file():
            raise ConfigError(f"{reference} lacks {file.name}, a part of its weights", "fetch it again")
        tensors |= read_safetensors(file)[0] if file.suffix == ".safetensors" else read_state_dict(file)
    if library == "timm":
        return load_timm_model(config, tensors, reference)
    has_preprocessor = (folder / PREPROCESSOR_FILE).is_file()
    prepared = read_json_object(folder / PREPROCESSOR_FILE, reference) if has_preprocessor else {}
    with errors_of_network(reference), forbid_fetching():
        return _load_transformers_model(config, prepared, tensors, reference)


def load_exported_model(facts: Mapping[str, str], tensors: dict[str, Tensor], reference: str) -> LibraryModel:
    """Load a model that `harness export` has written with its definition, which is checked like any configuration."""
    if facts["library"] not in ("timm", "transformers"):
        problem = f"{reference} is built by the Python code in its metadata, which is never executed"
        raise ConfigError(problem, "name a Python file whose load_weights reads it")
    with errors_of_network(reference, "export it again"), forbid_fetching():
        settings = json.loads(facts["definition"])
        if facts["library"] == "transformers":
            if find_library(settings["config"], reference) != "transformers":
                raise ConfigError(f"{reference}: its metadata is no configuration of transformers", "export it again")
            return _load_transformers_model(settings["config"], {}, tensors, reference)
        config = {"architecture": settings["architecture"], "model_args": settings["arguments"]}
        model = load_timm_model(config, tensors, reference)
    return replace(model, architecture=PLAIN_VIT) if facts.get("encoder") == PLAIN_VIT else model


def load_timm_model(config: Mapping[str, Any], tensors: Mapping[str, Tensor], reference: str) -> LibraryModel:
    """Load tensors into the model that `config` describes, as timm's config.json does: `architecture`, `model_args`."""
    timm, architecture = importlib.import_module("timm"), str(config["architecture"])
    with errors_of_network(reference):
        prepared, arguments = config.get("pretrained_cfg", config), dict(config.get("model_args") or {})
        size = prepared.get("input_size", [None])[-1]
        if prepared.get("fixed_input_size") and size:
            arguments.setdefault("img_size", size)
        settings = complete_timm_settings(architecture, arguments, reference)
        network: Any = build_timm_network(settings)
        wanted = network.state_dict().keys()
        rename = getattr(inspect.getmodule(timm.models.model_entrypoint(architecture)), "checkpoint_filter_fn", None)
        if rename is not None and not wanted <= tensors.keys():  # the file has the names of an older version
            tensors = rename(dict(tensors), network)
        classifier = network.pretrained_cfg.get("classifier") or ()
        heads = tuple(
            f"{name.partition('.')[0]}." for name in ([classifier] if isinstance(classifier, str) else classifier)
        )
        for name, tensor in network.state_dict().items():
            if name in tensors and tensors[name].shape != tensor.shape:
                shapes = f"{list(tensors[name].shape)}, and {architecture} needs {list(tensor.shape)}"
                raise ConfigError(f"{reference}: {name} has the shape {shapes}")
        missing, unused = network.load_state_dict(tensors, strict=False)
    _check_complete(reference, architecture, missing)
    if unused := [name for name in unused if not name.startswith(heads) and not _is_recomputed(name, network)]:
        raise ConfigError(f"{reference} has the tensor {unused[0]}, for which {architecture} has no place")
    definition = json.dumps(settings, sort_keys=True).encode()
    return LibraryModel("timm", architecture, network, definition, size, prepared.get("mean"), prepared.get("std"))


def complete_timm_settings(
    architecture: str, arguments: Mapping[str, Any], reference: str, image_size: int = 0
) -> dict[str, Any]:
    """Return the settings with which timm builds a model that takes images of any size, and reads no file.

    With `image_size`, a model whose tensors depend on the size of its images is built for this size.
    """
    known = importlib.import_module("timm").list_models()
    if architecture not in known:
        raise ConfigError(
            f"{reference}: {unknown_name_message(architecture, ['those of timm'], 'architecture', known)}"
        )
    if loading := next(filter(_TIMM_LOADING.fullmatch, arguments), None):
        raise ConfigError(f"{reference}: its model_args set {loading}, which would read another file; refused")
    with torch.device("meta"):
        classes = type(build_timm_network({"architecture": architecture, "arguments": arguments})).__mro__
    accepted = {name for one in classes for name in inspect.signature(one).parameters}
    sizes = _ANY_IMAGE_SIZE | ({"img_size": image_size} if image_size and "img_size" not in arguments else {})
    added = {name: value for name, value in sizes.items() if name in accepted}
    return {"architecture": architecture, "arguments": {**arguments, **added}}


def _is_recomputed(name: str, network: nn.Module) -> bool:
    """Return whether a saved tensor is a buffer that the network computes itself, such as an index of positions."""
    return name in dict(network.named_buffers())


def _load_transformers_model(
    config: Mapping[str, Any], prepared: Mapping[str, Any], tensors: dict[str, Tensor], reference: str
) -> LibraryModel:
    transformers, model_type = importlib.import_module("transformers"), str(config["model_type"])
    transformers.logging.set_verbosity_error()  # it would list the tensors of the head, which are left out on purpose
    transformers.logging.disable_progress_bar()
    if model_type not in transformers.CONFIG_MAPPING:
        raise ConfigError(
            f"{reference} is a {model_type} model, which transformers does not know", "update transformers"
        )
    settings = _network_settings(config) | ({"mask_ratio": 0.0} if model_type == "vit_mae" else {})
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
    cropped = prepared.get("do_center_crop", True) and prepared.get("crop_size")
    size = cropped or prepared.get("size") or getattr(built_config, "image_size", None)
    if isinstance(size, dict):
        size = size.get("height") or size.get("shortest_edge")
    mean, std = prepared.get("image_mean"), prepared.get("image_std")
    if prepared.get("do_normalize") is False:
        mean, std = (0.0, 0.0, 0.0), (1.0, 1.0, 1.0)
    definition = json.dumps({"config": settings, "arguments": arguments}, sort_keys=True).encode()
    return LibraryModel("transformers", model_type, network, definition, size, mean, std)


def _network_settings(config: Mapping[str, Any]) -> dict[str, Any]:
    """Return those settings of a configuration of transformers on which the features depend."""
    return {
        name: _network_settings(value) if isinstance(value, dict) else value
        for name, value in config.items()
        if not _NO_PART_OF_NETWORK.fullmatch(name) or name == "output_channels"
    }


def _check_complete(reference: str, architecture: str, missing: list[str]) -> None:
    if missing := [name for name in missing if not name.endswith("num_batches_tracked")]:
        problem = f"{reference} lacks {len(missing)} of the tensors of {architecture}, such as {missing[0]}"
        raise ConfigError(problem, "they would be random, so get the complete weights")


def load_python_model(path: Path) -> LibraryModel:
    """Execute a user's file, whose `build_encoder()` returns a network, which `load_weights(network)` may fill."""
    source = read_code(path, str(path))
    with torch.random.fork_rng(devices=[]):
        torch.default_generator.manual_seed(0)  # a file that loads no weights then always gives the same encoder
        module = execute_python_file(source, path, find_imported_files(source, path))  # weights may lie beside them
        # the tensors in which two networks of the file differ are those that it leaves random
        network, second = _build_with_weights(module, path), _build_with_weights(module, path)
    with errors_of_network(path):
        tensors, others = network.state_dict(), second.state_dict()
        drawn = [name for name, tensor in tensors.items() if not torch.equal(tensor, others[name])]
    notes = []
    if drawn:
        notes.append(f"{len(drawn)} of its tensors are random, such as {drawn[0]}; load_weights(encoder) can load them")
    elif tensors and not hasattr(module, "load_weights"):
        notes.append("build_encoder() seems to load weights; runs may call it, so do that in load_weights(encoder)")
    size, mean, std = (getattr(module, name, None) for name in ("IMAGE_SIZE", "MEAN", "STD"))
    return LibraryModel("python", type(network).__name__, network, source, size, mean, std, tuple(notes))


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
