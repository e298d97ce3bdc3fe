"""Check an encoder that was read, and give it the spec that identifies it by its content."""

from __future__ import annotations

import hashlib
import math
from collections.abc import Mapping
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import torch
from torch import Tensor, nn

from harness.core.errors import ConfigError
from harness.interop.backbones import define_backbone
from harness.interop.conventions import EncoderConventions
from harness.interop.fingerprint import draw_noise_images, take_fingerprint
from harness.interop.import_options import ImportOptions
from harness.interop.infer_architecture import ArchitectureMismatchError, build_imported_encoder, match_resnet
from harness.interop.library_encoders import build_library_encoder, errors_of_network, wrap_network
from harness.interop.library_models import LibraryModel, with_torchvision_names
from harness.models.tensor_files import tensors_sha256
from harness.specs.base import EncoderSpec
from harness.specs.datasets import IMAGENET_MEAN, IMAGENET_STD
from harness.specs.encoders import ImportedEncoderSpec, find_backbone
from harness.tracking.records import RunsFolder

ASSUMED_IMAGE_SIZE, MAX_IMAGE_SIZE = 224, 4096
_SMALL_IMAGE_SIZE = 32  # enough to try a ResNet, which takes any size
ASSUMED_NORMALISATION = "ImageNet's mean and deviation are assumed (--mean, --std)"
SAME_FEATURES = 1e-5  # the largest difference of two networks that count as one, as a share of the largest feature


@dataclass(frozen=True)
class CheckedEncoder:
    """An encoder that is ready to be stored.

    Attributes:
        image_size: the side in pixels of the images that it was made for; None if nothing tells.
        definition: the file from which its library builds it; empty for our ResNets.
        notes: what the user should know about choices that the import has made.

    """

    spec: ImportedEncoderSpec
    state: dict[str, Tensor]
    image_size: int | None
    definition: bytes = b""
    notes: tuple[str, ...] = ()


def check_resnet(
    tensors: Mapping[str, Tensor],
    conventions: EncoderConventions,
    size: int | None,
    options: ImportOptions,
    reference: str,
) -> CheckedEncoder:
    """Return the ResNet whose tensors have torchvision's names."""
    try:
        encoder, width, state = match_resnet(tensors)
    except ArchitectureMismatchError as error:
        raise ConfigError(f"{reference}: {error}") from None
    for name, tensor in state.items():
        if not tensor.isfinite().all():
            raise ConfigError(f"{reference}: {name} holds NaN or infinity", "take a checkpoint from before it diverged")
    with torch.device("meta"):
        network = build_imported_encoder(encoder, width)
    network.load_state_dict(state, assign=True)
    _compute_features(network, draw_noise_images(_SMALL_IMAGE_SIZE), reference)  # finite weights may still overflow
    mean, std = _choose_normalisation(conventions.mean, conventions.std, options, reference)
    spec = ImportedEncoderSpec(
        kind="imported",
        encoder=encoder,
        width=width,
        padding=conventions.padding,
        tensors_sha256=tensors_sha256(state),
        inputs="normalised" if options.mean or options.std else conventions.inputs,
        mean=mean,
        std=std,
    )
    return CheckedEncoder(spec, state, options.image_size or size)


def check_library_model(model: LibraryModel, options: ImportOptions, reference: str) -> CheckedEncoder:
    """Return a model as an encoder, if it gives one finite vector for each image; a plain ResNet becomes ours."""
    if options.simclr:
        raise ConfigError(f"{reference} is not a ResNet that was converted from SimCLR", "leave out --simclr")
    size = options.image_size or model.image_size
    if size is not None and not (isinstance(size, int) and 0 < size <= MAX_IMAGE_SIZE):
        problem = f"{reference}: the size of its images must be one number up to {MAX_IMAGE_SIZE}, not {size!r}"
        raise ConfigError(problem, f"give it with `harness import {reference} --as NAME --image-size N`")
    mean, std = _choose_normalisation(model.mean, model.std, options, reference)
    spec = ImportedEncoderSpec(
        kind="imported",
        encoder=model.architecture,
        width=1,
        padding="torch",
        tensors_sha256="",
        library=model.library,
        definition_sha256=hashlib.sha256(model.definition).hexdigest(),
        mean=mean,
        std=std,
    )
    images = draw_noise_images(size or ASSUMED_IMAGE_SIZE)
    encoder = wrap_network(model.network.float().cpu(), spec)
    features = _compute_features(encoder, images, reference)
    notes = model.notes if model.mean is not None or options.mean else (*model.notes, ASSUMED_NORMALISATION)
    if resnet := _as_our_resnet(model.network, EncoderConventions(mean=mean, std=std), images, features):
        return replace(resnet, image_size=size, notes=notes)
    state = {name: tensor.clone(memory_format=torch.contiguous_format) for name, tensor in encoder.state_dict().items()}
    spec = replace(spec, tensors_sha256=tensors_sha256(state), features=features.shape[1])
    # runs build the network from a copy of its definition, in another folder, and load the stored tensors
    copy = Path(f"the copy of {reference}", spec.definition_file)
    with errors_of_network(reference, "its network must be built in the same way every time"):
        rebuilt = build_library_encoder(spec, model.definition, copy)
        rebuilt.load_state_dict(state)
    if not _are_same(_compute_features(rebuilt, images, reference), features):
        problem = f"{reference} gives other features when it is built again from its state_dict"
        raise ConfigError(problem, "keep all its tensors in parameters or buffers, and draw nothing in eval mode")
    if model.library == "python":
        spec = replace(spec, fingerprint=take_fingerprint(rebuilt, images.shape[-1]))
    return CheckedEncoder(spec, state, size, model.definition, notes)


def _compute_features(encoder: nn.Module, images: Tensor, reference: str) -> Tensor:
    """Return the features of images; raise ConfigError unless they are one finite vector for each image."""
    with torch.no_grad(), errors_of_network(reference, f"it must take images of {images.shape[-1]} px (--image-size)"):
        features = encoder.eval()(images.clone())
    if not isinstance(features, Tensor):
        raise ConfigError(f"{reference} returns a {type(features).__name__}", "return one tensor (images, features)")
    if features.ndim != 2 or len(features) != len(images) or not features.numel() or not features.is_floating_point():
        problem = (
            f"{reference} returns the shape {tuple(features.shape)} for {len(images)} images, not a vector for each"
        )
        raise ConfigError(problem, "pool maps or tokens, so that it returns real numbers (images, features)")
    if not features.isfinite().all():
        raise ConfigError(f"{reference} returns NaN or infinity", "check its weights")
    return features


def _as_our_resnet(
    network: nn.Module, conventions: EncoderConventions, images: Tensor, features: Tensor
) -> CheckedEncoder | None:
    """Return our ResNet with the weights of a network; None unless it gives the same features for the images."""
    try:
        resnet = check_resnet(with_torchvision_names(network.state_dict()), conventions, None, ImportOptions(), "")
    except ConfigError:
        return None
    ours = build_imported_encoder(resnet.spec.encoder, resnet.spec.width, conventions)
    ours.load_state_dict(resnet.state)
    with torch.no_grad():  # shapes do not show strides, activations or the kind of pooling
        return resnet if _are_same(ours.eval()(images), features) else None


def _are_same(ours: Tensor, theirs: Tensor) -> bool:
    return ours.shape == theirs.shape and bool((ours - theirs).abs().max() <= SAME_FEATURES * theirs.abs().max())


def _choose_normalisation(
    own_mean: Any, own_std: Any, options: ImportOptions, reference: str
) -> tuple[tuple[float, ...], tuple[float, ...]] | tuple[None, None]:
    """Return the mean and the deviation of an encoder's images; None for both if they are ImageNet's."""
    chosen = []
    for name, given, usual in (
        ("mean", options.mean or own_mean, IMAGENET_MEAN),
        ("std", options.std or own_std, IMAGENET_STD),
    ):
        values = usual if given is None else given if isinstance(given, list | tuple) else [given]
        lowest = 0 if name == "std" else -math.inf
        if len(values) not in (1, 3) or not all(isinstance(x, int | float) and lowest < x < math.inf for x in values):
            problem = f"{reference}: its {name} must be one or three finite numbers, a std above 0, not {given!r}"
            raise ConfigError(problem)
        chosen.append(tuple(round(float(value), 7) for value in values) * (3 // len(values)))
    mean, std = chosen
    return (None, None) if (mean, std) == (tuple(IMAGENET_MEAN), tuple(IMAGENET_STD)) else (mean, std)


def copy_run_encoder(spec: EncoderSpec, state: dict[str, Tensor], size: int | None, runs: RunsFolder) -> CheckedEncoder:
    """Return the encoder of one of our runs as an imported one."""
    if backbone := find_backbone(spec):
        imported, definition = define_backbone(backbone, runs)
        trained = replace(imported, tensors_sha256=tensors_sha256(state), fingerprint=())
        return CheckedEncoder(trained, state, size, definition)
    encoder, width, norm = spec.architecture
    imported = ImportedEncoderSpec(
        kind="imported", encoder=encoder, width=width, padding="torch", tensors_sha256=tensors_sha256(state), norm=norm
    )
    return CheckedEncoder(imported, state, size)
