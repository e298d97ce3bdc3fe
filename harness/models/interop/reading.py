"""Read the encoder in a file or folder, check it, and give it the spec that identifies it by its content."""

import hashlib
import math
import pickle
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, replace
from pathlib import Path
from typing import Any

import torch
from torch import Tensor, nn

from harness.core.errors import ConfigError
from harness.core.text import escape_controls
from harness.models.interop.checkpoint_layouts import WHOLE_FILE, Architecture, find_encoder
from harness.models.interop.deepmind_pickle import read_deepmind_checkpoint
from harness.models.interop.export_metadata import ExportMetadata, read_export_metadata
from harness.models.interop.hub import CONFIG_FILE, WEIGHTS_FILES, is_model_folder, list_model_files
from harness.models.interop.import_options import ImportOptions, files_sha256
from harness.models.interop.libraries import (
    PLAIN_VIT,
    LibraryModel,
    build_library_encoder,
    draw_noise_images,
    errors_of_network,
    load_exported_model,
    load_model_folder,
    load_python_model,
    load_timm_model,
    take_fingerprint,
    with_torchvision_names,
    wrap_network,
)
from harness.models.interop.resnets import (
    DEEPMIND_CONVENTIONS,
    SIMCLR_CONVENTIONS,
    ArchitectureMismatchError,
    EncoderConventions,
    build_imported_encoder,
    match_resnet,
    take_resnet_tensors,
)
from harness.models.interop.torch_files import (
    is_safetensors_file,
    is_state_dict,
    is_torch_file,
    read_checkpoint,
    read_safetensors,
)
from harness.models.norm import Norm
from harness.models.tensor_files import copy_tensors, tensors_sha256
from harness.specs.datasets import IMAGENET_MEAN, IMAGENET_STD
from harness.specs.encoders import FILE_ENDINGS, ImportedEncoderSpec
from harness.specs.style import PAPER_STYLE, TORCHVISION_STYLE, ViewStyle

DEEPMIND_IMAGE_SIZE = 224  # the released code of BYOL has no setting for the size of its images

ASSUMED_IMAGE_SIZE, MAX_IMAGE_SIZE = 224, 4096
_SMALL_IMAGE_SIZE = 32  # enough to try a ResNet, which takes any size
ASSUMED_NORMALISATION = "ImageNet's mean and std are assumed (--mean, --std)"
SAME_FEATURES = 1e-5  # the largest difference of two networks that count as one, as a share of the largest feature


@dataclass(frozen=True)
class CheckedEncoder:
    """An encoder that is ready to be stored.

    Attributes:
        image_size: the side in pixels of the images that it was made for; None if nothing tells.
        definition: the file from which its library builds it; empty for our ResNets.
        notes: remarks for the user about choices that the import has made.

    """

    spec: ImportedEncoderSpec
    state: dict[str, Tensor]
    image_size: int | None
    definition: bytes = b""
    notes: tuple[str, ...] = ()


def read_encoder(file: Path, options: ImportOptions, reference: str) -> tuple[CheckedEncoder, dict[str, str]]:
    """Return the encoder in a file or folder, and facts about its files."""
    if is_model_folder(file) or file.suffix == ".py":
        if options.architecture or options.part:
            raise ConfigError(f"{reference} already specifies its architecture", "leave out --architecture and --part")
        if file.is_dir():
            sha256 = files_sha256(list_model_files(file, reference))
            model = load_model_folder(file, reference)
        else:
            sha256 = files_sha256([file])
            model = load_python_model(file)
        source = {"file": file.name, "origin": model.library, "sha256": sha256}
        style = PAPER_STYLE if model.is_untrained else TORCHVISION_STYLE  # as for our own untrained encoders
        return _with_style(check_library_model(model, options, reference), style), source
    if file.is_dir():
        remedy = "pass a folder saved by timm or transformers, or a file"
        candidates = [str(path) for path in file.iterdir() if FILE_ENDINGS.search(path.name)]
        if candidates:
            remedy += f" such as {min(candidates)}"
        raise ConfigError(f"{reference} is a folder without {CONFIG_FILE}", remedy)
    return _read_checkpoint_encoder(file, options, reference)


def _read_checkpoint_encoder(
    file: Path, options: ImportOptions, reference: str
) -> tuple[CheckedEncoder, dict[str, str]]:
    """Return the encoder in a file of tensors, and facts about the file."""
    content, source = _read_file(file)
    is_deepmind = source["origin"] == "haiku"
    if not is_deepmind and (metadata := read_export_metadata(file, source["origin"] == "safetensors")):
        return _with_style(_check_export(content, metadata, options, reference), metadata.style), source
    try:
        found = find_encoder(content, options.part, options.architecture)
    except ConfigError as error:
        in_model_folder = file.name in WEIGHTS_FILES and is_model_folder(file.parent)
        remedy = "pass its folder instead" if in_model_folder else error.remedy
        raise ConfigError(f"{reference} {error.problem}", remedy) from None
    architecture = found.architecture
    notes = found.describe_choices()
    if architecture.timm_name is not None:
        config = {"architecture": architecture.timm_name, "model_args": architecture.arguments}
        model = replace(load_timm_model(config, found.tensors, reference), image_size=architecture.image_size)
        if "embed_dim" in architecture.arguments:  # the name by which timm builds it would tell of other sizes
            model = replace(model, architecture=PLAIN_VIT)
        encoder = check_library_model(model, options, reference)
    else:
        conventions = _guess_conventions(architecture, options, is_deepmind)
        encoder = check_resnet(found.tensors, conventions, options, reference)
        if is_deepmind and not options.image_size:
            encoder = replace(encoder, image_size=DEEPMIND_IMAGE_SIZE)
        if found.part != WHOLE_FILE and not options.mean and conventions != SIMCLR_CONVENTIONS:
            notes.append(ASSUMED_NORMALISATION)
    if found.part != WHOLE_FILE:
        source["part"] = escape_controls(found.part)
    return _with_style(replace(encoder, notes=(*notes, *encoder.notes)), _guess_style(encoder.spec)), source


def _check_export(tensors: Any, metadata: ExportMetadata, options: ImportOptions, reference: str) -> CheckedEncoder:
    """Return the encoder that `harness export` has written, as its metadata describes it."""
    if options.architecture or options.part or options.simclr:
        remedy = "leave out --architecture, --part and --simclr"
        raise ConfigError(f"{reference} already specifies its architecture", remedy)
    if not is_state_dict(tensors):
        raise ConfigError(f"{reference} is not the export that its metadata describes", "export the encoder again")
    if metadata.library != "harness":
        return check_library_model(load_exported_model(metadata, tensors, reference), options, reference)
    options = replace(options, image_size=options.image_size or metadata.image_size)
    stated = metadata.encoder, metadata.width, metadata.norm
    return check_resnet(tensors, metadata.conventions, options, reference, stated)


def _guess_conventions(architecture: Architecture, options: ImportOptions, is_deepmind: bool) -> EncoderConventions:
    """Return how the ResNet of another project scales and pads images."""
    if options.simclr or architecture.is_simclr:
        return SIMCLR_CONVENTIONS
    if is_deepmind:
        return DEEPMIND_CONVENTIONS
    return EncoderConventions(padding="wide_stem" if architecture.has_wide_padding else "torch")


def _guess_style(spec: ImportedEncoderSpec) -> ViewStyle:
    """Return how the images of a checkpoint were resized in training.

    PyTorch projects resize with Pillow or torchvision, which antialias. DeepMind's BYOL and SimCLR, which are
    recognised by their padding, resize with TensorFlow, which does not.
    """
    is_from_tensorflow = spec.padding in (DEEPMIND_CONVENTIONS.padding, SIMCLR_CONVENTIONS.padding)
    return PAPER_STYLE if is_from_tensorflow else TORCHVISION_STYLE


def _with_style(encoder: CheckedEncoder, style: ViewStyle) -> CheckedEncoder:
    return replace(encoder, spec=replace(encoder.spec, **asdict(style)))


def _read_file(file: Path) -> tuple[Any, dict[str, str]]:
    """Read a checkpoint; return its content and its source.

    The first bytes tell the format, because projects use many suffixes for one format, and `.ckpt` for several.
    """
    source = {"file": file.name, "sha256": files_sha256([file])}
    with file.open("rb") as opened:
        start = opened.read(32)
    if is_torch_file(start):
        return read_checkpoint(file), source | {"origin": "torch"}
    if is_safetensors_file(start):
        return read_safetensors(file), source | {"origin": "safetensors"}
    if start.startswith(pickle.PROTO):
        return read_deepmind_checkpoint(file), source | {"origin": "haiku"}
    known = "a torch.save file, a safetensors file or a DeepMind BYOL checkpoint"
    raise ConfigError(f"{file} is not {known}", f"it begins with {start[:16]!r}; download it again or convert it")


def check_resnet(
    tensors: Mapping[str, Tensor],
    conventions: EncoderConventions,
    options: ImportOptions,
    reference: str,
    stated: tuple[str, int, Norm] | None = None,
) -> CheckedEncoder:
    """Return the ResNet whose tensors have torchvision's names; shapes give its name and width unless `stated`."""
    norm: Norm = "batch"
    try:
        if stated:
            encoder, width, norm = stated
            state = take_resnet_tensors(tensors, *stated)
        else:
            encoder, width, state = match_resnet(tensors)
    except ArchitectureMismatchError as error:
        raise ConfigError(f"{reference}: {error}") from None
    for name, tensor in state.items():
        if not tensor.isfinite().all():
            raise ConfigError(
                f"{reference}: {name} contains NaN or infinity", "use a checkpoint from before training diverged"
            )
    with torch.device("meta"):
        network = build_imported_encoder(encoder, width, norm=norm)
    network.load_state_dict(state, assign=True)
    _compute_features(network, draw_noise_images(_SMALL_IMAGE_SIZE), reference)  # finite weights may still overflow
    mean, std = _choose_normalisation(conventions.mean, conventions.std, options, reference)
    spec = ImportedEncoderSpec(
        kind="imported",
        encoder=encoder,
        width=width,
        norm=norm,
        padding=conventions.padding,
        tensors_sha256=tensors_sha256(state),
        inputs="normalised" if options.mean or options.std else conventions.inputs,
        mean=mean,
        std=std,
    )
    return CheckedEncoder(spec, state, _check_image_size(options.image_size, reference))


def check_library_model(model: LibraryModel, options: ImportOptions, reference: str) -> CheckedEncoder:
    """Return a model as an encoder, if it gives one finite vector for each image; a library's ResNet becomes ours."""
    if options.simclr:
        raise ConfigError(f"{reference} is not a ResNet that was converted from SimCLR", "leave out --simclr")
    size = _check_image_size(options.image_size or model.image_size, reference)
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
    notes = model.notes
    if model.mean is None and not options.mean:
        notes = (*notes, ASSUMED_NORMALISATION)
    conventions = EncoderConventions(mean=mean, std=std)
    if model.is_plain and (resnet := _as_our_resnet(model.network, conventions, images, features)):
        return replace(resnet, image_size=size, notes=notes)
    state = copy_tensors(encoder.state_dict())
    spec = replace(spec, tensors_sha256=tensors_sha256(state), features=features.shape[1])
    # runs build the network from a copy of its definition, in another folder, and load the stored tensors
    copy = Path(f"the copy of {reference}", spec.definition_file)
    with errors_of_network(reference, "its network must be built in the same way every time"):
        rebuilt = build_library_encoder(spec, model.definition, copy)
        rebuilt.load_state_dict(state)
    if not _are_same(_compute_features(rebuilt, images, reference), features):
        problem = f"{reference} gives different features when rebuilt from its state_dict"
        raise ConfigError(problem, "keep all its tensors in parameters or buffers, and use no randomness in eval mode")
    if model.library == "python":
        spec = replace(spec, fingerprint=take_fingerprint(rebuilt, images.shape[-1]))
    return CheckedEncoder(spec, state, size, model.definition, notes)


def _check_image_size(size: Any, reference: str) -> int | None:
    if size is None or (isinstance(size, int) and 0 < size <= MAX_IMAGE_SIZE):
        return size
    problem = f"{reference}: its image size must be a single number up to {MAX_IMAGE_SIZE}, not {size!r}"
    raise ConfigError(problem, f"set it with `harness import {reference} --as NAME --image-size N`")


def _compute_features(encoder: nn.Module, images: Tensor, reference: str) -> Tensor:
    """Return the features of images; raise ConfigError unless they are one finite vector for each image."""
    with torch.no_grad(), errors_of_network(reference, f"it must take images of {images.shape[-1]} px (--image-size)"):
        features = encoder.eval()(images.clone())
    if not isinstance(features, Tensor):
        raise ConfigError(f"{reference} returns a {type(features).__name__}", "return one tensor (images, features)")
    if features.ndim != 2 or len(features) != len(images) or not features.numel() or not features.is_floating_point():
        problem = (
            f"{reference} returns the shape {tuple(features.shape)} for {len(images)} images, not one vector per image"
        )
        raise ConfigError(problem, "pool the feature maps or tokens into a float tensor of shape (images, features)")
    if not features.isfinite().all():
        raise ConfigError(f"{reference} returns NaN or infinity", "check its weights")
    return features


def _as_our_resnet(
    network: nn.Module, conventions: EncoderConventions, images: Tensor, features: Tensor
) -> CheckedEncoder | None:
    """Return our ResNet with the weights of a network; None unless it gives the same features for the images."""
    try:
        resnet = check_resnet(with_torchvision_names(network.state_dict()), conventions, ImportOptions(), "")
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
    mean = _check_channels("mean", options.mean or own_mean, IMAGENET_MEAN, reference)
    std = _check_channels("std", options.std or own_std, IMAGENET_STD, reference)
    if mean == tuple(IMAGENET_MEAN) and std == tuple(IMAGENET_STD):
        return None, None
    return mean, std


def _check_channels(name: str, given: Any, usual: Sequence[float], reference: str) -> tuple[float, ...]:
    """Return a mean or a std for red, green and blue; `given` is one number, three numbers, or None for `usual`."""
    if given is None:
        values = list(usual)
    elif isinstance(given, list | tuple):
        values = list(given)
    else:
        values = [given]
    if len(values) == 1:
        values *= 3
    lowest = 0 if name == "std" else -math.inf
    if len(values) != 3 or not all(isinstance(x, int | float) and lowest < x < math.inf for x in values):
        raise ConfigError(
            f"{reference}: its {name} must be one or three finite numbers (positive for std), not {given!r}"
        )
    return tuple(round(float(value), 7) for value in values)
