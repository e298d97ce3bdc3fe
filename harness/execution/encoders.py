"""Build the encoder that a spec describes, and load its weights."""

from __future__ import annotations

import hashlib

import torch

from harness.core.errors import DataError
from harness.interop.conventions import EncoderConventions
from harness.interop.infer_architecture import build_imported_encoder
from harness.interop.library_encoders import build_library_encoder
from harness.models.encoder import Encoder
from harness.models.resnet import ResNet
from harness.models.tensor_files import load_tensors
from harness.specs.base import EncoderSpec
from harness.specs.imported import ImportedEncoderSpec
from harness.tracking.runs_folder import RunsFolder
from harness.tracking.spec_file import read_spec

_IMPORT_AGAIN = "import it again with `harness import`"


def load_encoder(runs: RunsFolder, key: str) -> Encoder:
    """Return the encoder of a run with its trained weights; an untrained encoder gets initial weights from its seed."""
    spec = read_spec(runs, key, EncoderSpec)
    if spec.initial_seed is not None:
        torch.manual_seed(spec.initial_seed)
        return build_encoder(runs, key)
    encoder = build_encoder(runs, key)
    remedy = f"run `harness retire {key} --reason damaged`, and the next sweep trains it again"
    if isinstance(spec, ImportedEncoderSpec):
        remedy, sha256 = _IMPORT_AGAIN, spec.tensors_sha256
    else:  # evaluations take the digest of their encoder from this record, so the file must have these weights
        record = runs.read(key)
        sha256 = record.output if record is not None else ""
    encoder.load_state_dict(load_tensors(runs.attempt_folder(key) / "encoder.safetensors", remedy, sha256))
    return encoder


def build_encoder(runs: RunsFolder, key: str) -> Encoder:
    """Build the encoder of a run without loading its weights; this also works on the meta device."""
    spec = read_spec(runs, key, EncoderSpec)
    if not isinstance(spec, ImportedEncoderSpec):
        return ResNet(*spec.architecture)
    if spec.has_feature_maps:
        return build_imported_encoder(spec.encoder, spec.width, EncoderConventions.of(spec), spec.norm)
    path = runs.attempt_folder(key) / spec.definition_file
    definition = path.read_bytes() if path.is_file() else b""
    if hashlib.sha256(definition).hexdigest() != spec.definition_sha256:
        raise DataError(f"{path} is missing, or has changed since it was written", _IMPORT_AGAIN)
    return build_library_encoder(spec, definition, path)
