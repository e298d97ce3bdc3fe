"""Read encoders with torchvision's parameter names from torch or safetensors files, without running their code.

This project saves networks with a hash of their tensors, and verifies the hash when it reads the networks.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Mapping
from pathlib import Path

import numpy as np
import torch
from safetensors import SafetensorError, safe_open
from safetensors.torch import save
from torch import Tensor

from harness.core.errors import ConfigError, DataError
from harness.core.file_io import write_durably
from harness.core.from_dict import StructureError, structure
from harness.interop.infer_architecture import Conventions


def read_torch(path: Path) -> dict[str, Tensor]:
    """Read a file written by torch.save; use torch's restricted reader, which accepts only tensors."""
    try:
        state = torch.load(path, map_location="cpu", weights_only=True)
    except MemoryError:
        raise
    except Exception as error:  # torch may raise any type of error for a damaged file
        asked = re.search(r"GLOBAL (\S+)", str(error))
        problem = f"is truncated or not a file of torch.save ({type(error).__name__}); fetch it again"
        if asked is not None:
            problem = f"asks for {asked[1]}, which is not a tensor; refused, and none of its code was run"
        raise ConfigError(f"{path} {problem}") from None
    named = isinstance(state, Mapping) and all(isinstance(name, str) for name in state)
    if not (named and all(isinstance(one, Tensor) and one.layout == torch.strided for one in state.values())):
        raise ConfigError(f"{path} is not a plain state dict (names to tensors); save the model's state_dict() alone")
    # refuse tensors that share memory: those of a small file could need far more memory once they are copied
    if sum(tensor.nbytes for tensor in state.values()) > path.stat().st_size:
        raise ConfigError(f"{path} claims more numbers than it holds; save the model's state_dict() alone")
    return dict(state)


def read_safetensors(path: Path) -> tuple[dict[str, Tensor], Conventions]:
    """Return the tensors of a file, and how the encoder scales and pads images, if the file says so."""
    try:
        with safe_open(path, "pt") as file:
            tensors = {name: file.get_tensor(name) for name in file.keys()}  # noqa: SIM118  # `file` is not a mapping
            noted = file.metadata() or {}
            return tensors, structure(Conventions, {k: v for k, v in noted.items() if k in ("padding", "inputs")})
    except StructureError as error:
        raise ConfigError(f"{path}: its metadata: {error}") from None
    except SafetensorError as error:
        raise ConfigError(f"{path} is truncated or not a safetensors file ({error}); fetch it again") from None


def save_tensors(path: Path, tensors: Mapping[str, Tensor]) -> None:
    """Write tensors to a safetensors file, with a hash by which `load_tensors` detects damage."""
    kept = {name: tensor.contiguous() for name, tensor in tensors.items()}
    write_durably(path, lambda file: file.write(save(kept, {"sha256": tensors_sha256(kept)})))


def load_tensors(path: Path, remedy: str, sha256: str | None = None) -> dict[str, Tensor]:
    """Return the tensors in a file written by `save_tensors`; if the file is damaged, raise DataError with `remedy`.

    The hash of the tensors must equal `sha256` or, without this argument, the hash in the file. Files written by
    earlier versions of the harness contain no hash, and are checked only if `sha256` is given.
    """
    try:
        with safe_open(path, "pt") as file:
            tensors = {name: file.get_tensor(name) for name in file.keys()}  # noqa: SIM118  # `file` is not a mapping
            wanted = sha256 or (file.metadata() or {}).get("sha256")
    except SafetensorError as error:
        raise DataError(f"{path} is damaged ({error})", remedy) from None
    if wanted is not None and wanted != tensors_sha256(tensors):
        raise DataError(f"{path} has changed since it was written", remedy)
    return tensors


def tensors_sha256(tensors: Mapping[str, Tensor]) -> str:
    """Return a hash of the tensors' names, shapes and float32 values; it does not depend on file format or device."""
    digest = hashlib.sha256()
    for name in sorted(tensors):
        digest.update(f"{name}{list(tensors[name].shape)}".encode())
        digest.update(np.ascontiguousarray(tensors[name].cpu().numpy(), dtype="<f4").data)
    return digest.hexdigest()
