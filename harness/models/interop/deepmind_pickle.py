"""Read DeepMind's released BYOL checkpoints, which are pickles of the library haiku, without running their code."""

import re
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import numpy as np
import torch
from torch import Tensor

from harness.core.errors import ConfigError
from harness.core.restricted_pickle import NUMPY_SUBSTITUTES, ForbiddenPickleError, PickleError, RawArray, read_pickle

_HEADS = ("projector/", "predictor/", "classifier")
_BLOCK = re.compile(r"block_group_(\d+)/~/block_(\d+)/~/(?:(conv|batchnorm)_(\d+)|shortcut_(conv|batchnorm))")
_STEM = {"initial_conv": "conv1", "initial_batchnorm": "bn1"}


class DeepMindCheckpointError(ConfigError):
    """Raised if a pickle is not a BYOL checkpoint, or refers to objects that no BYOL checkpoint needs."""


def read_deepmind_checkpoint(path: Path) -> dict[str, Tensor]:
    """Return the online encoder of a checkpoint, with torchvision's names for its tensors."""
    try:
        checkpoint = read_pickle(path, _SUBSTITUTES)
    except ForbiddenPickleError as error:
        raise DeepMindCheckpointError(
            f"{path} {error}, which no BYOL checkpoint needs; refused, and none of its code was run"
        ) from None
    except PickleError as error:
        raise DeepMindCheckpointError(f"{path} {error}; download it again") from None
    try:
        experiment = checkpoint["experiment_state"]
        parameters, state = experiment["online_params"], experiment["online_state"]
    except KeyError, TypeError, IndexError:
        raise DeepMindCheckpointError(
            f"{path} contains no experiment_state with online_params and online_state"
        ) from None
    try:
        return rename_to_torchvision(parameters, state)
    # these errors mean that the file lacks a dictionary or an array that every BYOL checkpoint contains
    except (AttributeError, TypeError, ValueError) as error:
        raise DeepMindCheckpointError(f"{path} contains no ResNet: {error}") from None


def rename_to_torchvision(parameters: Mapping[str, Any], state: Mapping[str, Any]) -> dict[str, Tensor]:
    """Return the encoder's tensors by torchvision's names, given nested dictionaries {module: {name: array}}."""
    tensors: dict[str, Tensor] = {}
    for module in sorted(parameters):
        if module.startswith(_HEADS):
            continue
        name, is_norm = _translate_name(module)
        if not is_norm:
            # convert the order of dimensions from height, width, input, output to output, input, height, width
            tensors[f"{name}.weight"] = _read_tensor(parameters, module, "w").permute(3, 2, 0, 1)
            continue
        tensors[f"{name}.weight"] = _read_tensor(parameters, module, "scale").flatten()
        tensors[f"{name}.bias"] = _read_tensor(parameters, module, "offset").flatten()
        # haiku stores two moving averages: `average` is corrected for the initial value of 0, and `hidden` is not
        tensors[f"{name}.running_mean"] = _read_tensor(state, f"{module}/~/mean_ema", "average").flatten()
        tensors[f"{name}.running_var"] = _read_tensor(state, f"{module}/~/var_ema", "average").flatten()
    return tensors


def _translate_name(module: str) -> tuple[str, bool]:
    """Return torchvision's name for a part of the encoder, and whether this part is a batch norm."""
    inner = module.partition("/~/")[2]
    if inner in _STEM:
        return _STEM[inner], inner.endswith("batchnorm")
    block_match = _BLOCK.fullmatch(inner)
    if block_match is None:
        raise ValueError(f"its module {module} does not belong to a ResNet v1")
    group, block, kind, number, shortcut = block_match.groups()
    prefix = f"layer{int(group) + 1}.{block}"
    if shortcut == "conv":
        return f"{prefix}.downsample.0", False
    if shortcut == "batchnorm":
        return f"{prefix}.downsample.1", True
    if kind == "conv":
        return f"{prefix}.conv{int(number) + 1}", False
    return f"{prefix}.bn{int(number) + 1}", True


def _read_tensor(tree: Mapping[str, Any], module: str, name: str) -> Tensor:
    """Return an array of the checkpoint as a tensor; raise ValueError unless it has four dimensions.

    The arrays of batch norm have the shape (1, 1, 1, channels).
    """
    leaf = tree.get(module, {}).get(name)
    if leaf is None:
        raise ValueError(f"{module} has no {name}")
    array = leaf.numpy("f[248]") if isinstance(leaf, RawArray) else np.asarray(leaf)
    if array.ndim != 4:
        raise ValueError(f"{module}: {name} has {array.ndim} dimensions, not 4")
    return torch.from_numpy(array.astype(np.float32))


def _create_array(_make: Any, _arguments: Any, state: Any, _attributes: Any = None) -> RawArray:
    """Substitute for the function that dill uses to store arrays."""
    array = RawArray()
    array.state = state
    return array


def _create_named_tuple(_name: str, fields: Any, *_: Any) -> type:
    """Return a substitute for a namedtuple class that builds dictionaries instead."""

    class Fields:
        def __new__(cls, *values: Any) -> Any:
            return dict(zip(fields, values, strict=True))

    return Fields


class _HaikuMapping:
    """Stands in for haiku's immutable mappings, and gives the dictionaries inside them."""

    def __new__(cls, items: Any) -> Any:
        return items


def _skip_scalar(_kind: Any, _data: Any) -> None:
    """Substitute for numpy scalars, which can be skipped because weights are always arrays."""


_STATE = _create_named_tuple("state", ("online_params", "target_params", "online_state", "target_state", "opt_state"))
_SUBSTITUTES = NUMPY_SUBSTITUTES | {
    "numpy.core.multiarray.scalar": _skip_scalar,
    "numpy._core.multiarray.scalar": _skip_scalar,
    "dill._dill._create_array": _create_array,
    "dill._dill._create_namedtuple": _create_named_tuple,
    "haiku._src.data_structures.FlatMapping": _HaikuMapping,
    "haiku._src.data_structures.frozendict": _HaikuMapping,
    "byol.byol_experiment._ByolExperimentState": _STATE,
    "__main__._ByolExperimentState": _STATE,
}
