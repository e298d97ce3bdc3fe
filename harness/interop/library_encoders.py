"""Build the networks of timm, of transformers and of users' Python files as encoders.

A network is built from its definition, which is a configuration in JSON or the text of the Python file. Nothing is
fetched, and the libraries are imported only when they are needed, because this takes seconds.
"""

from __future__ import annotations

import importlib
import inspect
import json
import traceback
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from types import ModuleType
from typing import Any

import torch
from torch import Tensor, nn

from harness.core.custom_code import execute_code, refuse_uncopied_imports
from harness.core.errors import ConfigError, UserError, classify_custom_error, first_line
from harness.interop.conventions import Renormalisation
from harness.interop.model_folders import require_transformers
from harness.models.encoder import Encoder
from harness.specs.encoders import ImportedEncoderSpec


class LibraryEncoder(Encoder):
    """A network of another library, behind the conversion of images to its own mean and deviation."""

    def __init__(self, network: nn.Module, spec: ImportedEncoderSpec) -> None:
        super().__init__()
        self.network, self.features = network, spec.features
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


_RESIZE_POSITIONS = "interpolate_pos_encoding"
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
    except (UserError, MemoryError, torch.OutOfMemoryError):
        raise
    except (Exception, SystemExit) as error:  # a library may raise any type of error, and a script may end itself
        lines = [frame.lineno for frame in traceback.extract_tb(error.__traceback__) if frame.filename == str(path)]
        where = f"{path}:{lines[-1]}" if lines else path
        problem = f"{where}: {type(error).__name__}: {first_line(error)[:300]}"
        raise classify_custom_error(error)(problem, remedy) from error
