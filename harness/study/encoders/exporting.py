"""Export the encoder of a run to files that other projects can load."""

import io
import json
from collections.abc import Callable, Mapping
from dataclasses import asdict
from pathlib import Path
from typing import Any

import torch
from safetensors.torch import save
from torch import Tensor

from harness.config.experiment.labels import title_method
from harness.core.errors import ConfigError
from harness.core.files import write_user_file
from harness.execution.encoders import load_encoder
from harness.models.interop.backbones import TRAIN_AGAIN, define_backbone
from harness.models.interop.import_options import metadata_file
from harness.models.interop.resnets import TORCH_CONVENTIONS, EncoderConventions
from harness.models.tensor_files import copy_tensors, load_tensors
from harness.specs.base import ENCODER_FILE, EncoderSpec, Spec, find_encoder_key
from harness.specs.datasets import IMAGENET_MEAN, IMAGENET_STD
from harness.specs.encoders import find_backbone
from harness.specs.pretraining import PretrainSpec
from harness.specs.run_key import to_json_value
from harness.tracking.records import RunsFolder, read_spec
from harness.tracking.snapshots import Snapshot

OUT_REMEDY = "choose another file with --out"
_TORCHVISION = ("resnet18", "resnet34", "resnet50", "resnet101", "resnet152")
ENCODERS_BY_LIBRARY = {"torchvision": (*_TORCHVISION, "resnet18_cifar"), "timm": (*_TORCHVISION, "resnet200")}
_CIFAR_IN_TORCHVISION = (
    "model = torchvision.models.resnet18()",
    "model.conv1 = torch.nn.Conv2d(3, 64, 3, padding=1, bias=False)",
    "model.maxpool = model.fc = torch.nn.Identity()",
)


def export_encoder(
    key: str,
    form: str,
    out: Path | None,
    store: RunsFolder,
    say: Callable[[str], None],
    image_size: int | None = None,
    snapshot: Snapshot | None = None,
) -> int:
    """Write the encoder of the run `key` to a file that says how to use the encoder, and how it was trained.

    With `form` set to `torchvision` or `timm`, the file can be loaded into a model of the library with this name; only
    the weights of the model's classifier are missing. Such a file cannot contain texts, which are therefore written to
    a JSON file beside it. `image_size` is for an imported encoder, whose run does not record it. A `snapshot` of the
    run is exported in place of its final encoder.
    """
    metadata = encoder_metadata(store, key)
    metadata["image_size"] = metadata["image_size"] or image_size
    shown = _describe_encoder(metadata)
    if form != "safetensors" and not library_has_model(metadata, form):
        raise ConfigError(f"{key} is a {shown}, which {form} has no model for; export it with --format safetensors")
    stem = f"{metadata['encoder']}-{key}"
    origin = f"{metadata['method']} run {key}" if metadata["method"] else f"run {key}"
    if _is_untrained(store, key):
        origin += ", untrained"
    if snapshot:
        metadata["epoch"] = snapshot.epoch
        stem += f"-epoch{snapshot.epoch}"
        origin += f" after epoch {snapshot.epoch}"
    tensors = load_encoder_tensors(store, key, snapshot)
    if form == "safetensors":
        path = out or Path(f"{stem}.safetensors")
        write_safetensors(path, tensors, metadata)
    else:
        path = out or Path(f"{stem}.pth")
        content = io.BytesIO()
        torch.save(tensors, content)
        write_user_file(path, content.getvalue(), OUT_REMEDY)
        write_user_file(metadata_file(path), json.dumps(metadata, indent=1).encode(), OUT_REMEDY)
    say(f"written: {path} ({shown}, from {origin})")
    if metadata["encoder"] == "resnet18_cifar" and library_has_model(metadata, "torchvision"):
        say("in torchvision, load it into this model:")
        for line in _CIFAR_IN_TORCHVISION:
            say(f"    {line}")
    if (metadata["mean"], metadata["std"]) != (IMAGENET_MEAN, IMAGENET_STD):
        say(f"normalise its input with mean {metadata['mean']} and std {metadata['std']}")
    return 0


def encoder_metadata(store: RunsFolder, key: str) -> dict[str, Any]:
    """Return what other projects need to know about an encoder: method, architecture, inputs, settings and origin.

    An encoder expects (x - mean) / std, where x are the red, green and blue values of an image, from 0 to 1.
    `image_size` is the height and width in pixels of the pretraining images; None if that is not known.
    They were resized by `interpolation`, with antialiasing if `augmentation_style` is `torchvision`.
    """
    if not (store.run_folder(key) / "spec.json").exists():
        raise ConfigError(f"there is no run {key} in {store.path} yet; `harness status` shows what is running")
    spec: Spec = read_spec(store, key)
    if not isinstance(spec, EncoderSpec):
        raise ConfigError(f"{key} is an evaluation; export the encoder it evaluates, {find_encoder_key(spec)}")
    encoder, width, norm = spec.architecture
    conventions = EncoderConventions.of(spec)
    built_by = {}
    if backbone := find_backbone(spec):
        imported, definition = define_backbone(backbone, store)
        encoder = imported.encoder
        conventions = EncoderConventions.of(imported)
        if not imported.has_feature_maps:
            built_by = {"library": imported.library, "definition": definition.decode()}
    usual_mean, usual_std = IMAGENET_MEAN, IMAGENET_STD
    if conventions.inputs != "normalised":
        usual_mean, usual_std = (0.0, 0.0, 0.0), (1.0, 1.0, 1.0)
    record = store.read(key)
    return {
        "key": key,
        "commit": ", ".join(dict.fromkeys(origin.commit for origin in record.code_versions)) if record else None,
        "method": _name_method(spec),
        "encoder": encoder,
        "width": width,
        "norm": norm,
        **built_by,
        "padding": conventions.padding,
        "inputs": conventions.inputs,
        "channels": "RGB",
        "mean": conventions.mean or usual_mean,
        "std": conventions.std or usual_std,
        **asdict(spec.style),
        "image_size": spec.data.image_size if isinstance(spec, PretrainSpec) else None,
        "spec": to_json_value(spec),
    }


def _name_method(spec: Spec) -> str | None:
    """Return the method that trained an encoder; None if it was not trained here."""
    return title_method(spec.objective) if isinstance(spec, PretrainSpec) else None


def library_has_model(metadata: Mapping[str, Any], library: str) -> bool:
    """Return whether torchvision or timm has the model of an encoder; `resnet18_cifar` needs other first layers."""
    if "library" in metadata:
        return bool(metadata["library"] == library)
    is_usual = metadata["width"] == 1 and metadata["norm"] == "batch" and _conventions(metadata) == TORCH_CONVENTIONS
    return is_usual and metadata["encoder"] in ENCODERS_BY_LIBRARY[library]


def _describe_encoder(metadata: Mapping[str, Any]) -> str:
    if "library" in metadata:
        return f"{metadata['encoder']} ({metadata['library']})"
    return f"{metadata['encoder']} of width {metadata['width']}, {metadata['norm']} norm, {_conventions(metadata)}"


def _conventions(metadata: Mapping[str, Any]) -> EncoderConventions:
    return EncoderConventions(metadata["padding"], metadata["inputs"])


def load_encoder_tensors(store: RunsFolder, key: str, snapshot: Snapshot | None) -> dict[str, Tensor]:
    """Return the weights of a run's encoder, with the parameter names of torchvision or of its own library."""
    trained = snapshot.file if snapshot else store.attempt_folder(key) / ENCODER_FILE
    record = store.read(key)
    if _is_untrained(store, key):  # it has no file, because its seed gives its weights
        tensors = copy_tensors(load_encoder(store, key).state_dict())
    elif trained.exists():
        tensors = load_tensors(trained, TRAIN_AGAIN.format(key=key))
    elif record is not None and record.state == "diverged":
        raise ConfigError(f"{key} has no encoder, because it diverged", f"`harness explain {key}` shows how it ended")
    else:
        raise ConfigError(f"{trained} does not exist: the run has no encoder yet; `harness status` shows its progress")
    return {name.removeprefix("network."): tensor for name, tensor in tensors.items()}


def _is_untrained(store: RunsFolder, key: str) -> bool:
    return read_spec(store, key, EncoderSpec).initial_seed is not None


def write_safetensors(path: Path, tensors: dict[str, Tensor], metadata: Mapping[str, Any]) -> None:
    """Write an encoder with its facts as metadata; all values that are not texts are written as JSON."""
    texts = {name: value if isinstance(value, str) else json.dumps(value) for name, value in metadata.items()}
    write_user_file(path, save(tensors, {"format": "pt", **texts}), OUT_REMEDY)
