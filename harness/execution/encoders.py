"""Build the encoder or the whole method that a spec describes, and load its weights."""

from pathlib import Path

import torch

from harness.core.errors import DataError
from harness.methods.base import Method
from harness.methods.catalogue import build_method
from harness.models.encoder import Encoder
from harness.models.initialisation import apply_init
from harness.models.interop.backbones import TRAIN_AGAIN, build_backbone, load_imported_weights
from harness.models.interop.libraries import has_fingerprint
from harness.models.interop.resnets import EncoderConventions
from harness.models.norm import use_torch_batch_norms
from harness.models.resnet import ResNet
from harness.models.tensor_files import load_tensors
from harness.specs.base import EncoderSpec
from harness.specs.encoders import ImportedEncoderSpec, UntrainedEncoderSpec, find_backbone
from harness.specs.method_file import METHOD_COPY_NAME
from harness.specs.pretraining import PretrainSpec
from harness.tracking.records import STATE_FILE, RunsFolder, read_spec
from harness.training.checkpoint import load_last_state


def load_encoder(store: RunsFolder, key: str, snapshot: Path | None = None) -> Encoder:
    """Return the encoder of a run with its final weights, or with the weights in the file of one of its snapshots.

    An untrained encoder gets initial weights from its seed.
    """
    spec = read_spec(store, key, EncoderSpec)
    if spec.initial_seed is not None:
        torch.manual_seed(spec.initial_seed)
        return build_encoder(store, key)
    encoder = build_encoder(store, key)
    if snapshot:
        encoder.load_state_dict(load_tensors(snapshot, TRAIN_AGAIN.format(key=key)))
    elif isinstance(spec, ImportedEncoderSpec):
        encoder.load_state_dict(load_imported_weights(spec, store))
        if spec.fingerprint and not has_fingerprint(encoder, spec.fingerprint):
            raise DataError(
                f"the features of encoder {key} have changed since it was imported, perhaps after a package update",
                "pass its Python file again to import it as a new encoder",
            )
    else:  # evaluations take the digest of their encoder from this record, so the file must have these weights
        record = store.read(key)
        sha256 = record.output if record is not None else ""
        encoder.load_state_dict(load_tensors(store.encoder_file(key), TRAIN_AGAIN.format(key=key), sha256))
    return encoder


def load_plain_encoder(store: RunsFolder, key: str, snapshot: Path | None = None) -> Encoder:
    """Return the encoder of a run for use outside the harness, with torch's batch norms."""
    encoder = load_encoder(store, key, snapshot)
    use_torch_batch_norms(encoder)
    return encoder


def build_encoder(store: RunsFolder, key: str) -> Encoder:
    """Build the encoder of a run without loading its weights; this also works on the meta device."""
    return build_described_encoder(read_spec(store, key, EncoderSpec), store)


def build_described_encoder(spec: EncoderSpec, store: RunsFolder) -> Encoder:
    """Build the encoder that a spec describes, as every evaluation does; `store` has the files of imports."""
    backbone = find_backbone(spec)
    if backbone is not None:
        return build_backbone(backbone, store)
    encoder = ResNet(*spec.architecture)
    EncoderConventions.of(spec).apply_to(encoder)
    if isinstance(spec, UntrainedEncoderSpec):
        apply_init(encoder, spec.init)
    return encoder


def load_plain_method(store: RunsFolder, key: str) -> Method:
    """Return a pretraining run's method in its final state, with torch's batch norms, for use outside the harness."""
    spec = read_spec(store, key, PretrainSpec)
    state = load_last_state(store.attempt_folder(key) / STATE_FILE, TRAIN_AGAIN.format(key=key))
    backbone = spec.describe_backbone()
    with torch.random.fork_rng(devices=[]):
        # a custom method may draw constants that it does not save, so it is built from the run's seed
        torch.default_generator.manual_seed(spec.seed)
        encoder = None if backbone is None else build_backbone(backbone, store)
        method = build_method(spec, state.classes, store.run_folder(key) / METHOD_COPY_NAME, encoder, state.updates)
    method.load_state_dict(state.method)
    method.views = len(spec.sized_views())
    method.step = state.updates - 1
    method.total = state.updates
    use_torch_batch_norms(method)
    return method
