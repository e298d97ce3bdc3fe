"""Export the encoder of a run to files that other projects can load."""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping
from dataclasses import asdict
from pathlib import Path
from typing import Any

import torch
from safetensors.torch import save
from torch import Tensor

from harness.core.atomic_write import write_durably
from harness.core.errors import ConfigError
from harness.data.augmentation.random_params import CENTRE
from harness.interop.conventions import TORCH, Conventions
from harness.models.tensor_files import load_tensors
from harness.specs.base import Spec, Subject, subject_of
from harness.specs.datasets import IMAGENET_MEAN, IMAGENET_STD
from harness.specs.imported import Imported
from harness.specs.pretraining import Pretrain
from harness.specs.run_key import plain
from harness.tracking.runs_folder import Runs
from harness.tracking.spec_file import read_spec

_TORCHVISION = ("resnet18", "resnet34", "resnet50", "resnet101", "resnet152")
KNOWN = {"torchvision": _TORCHVISION, "timm": (*_TORCHVISION, "resnet200")}


def export_encoder(key: str, form: str, out: Path | None, runs: Runs, say: Callable[[str], None]) -> int:
    """Write the encoder of the run `key` to a file that says how to use the encoder, and how it was trained.

    With `form` set to `torchvision` or `timm`, the file can be loaded into a model of the library with this name; only
    the weights of the model's classifier are missing. Such a file cannot contain texts, which are therefore written to
    a JSON file beside it.
    """
    facts = facts_of(runs, key)
    shown = f"{facts['encoder']} of width {facts['width']}, {facts['norm']} norm, {_conventions(facts)}"
    if form != "safetensors" and not is_known(facts, form):
        raise ConfigError(f"{key} is a {shown}, which {form} has no model for; export it with --format safetensors")
    tensors = trained_tensors(runs, key)
    if form == "safetensors":
        path = out or Path(f"{facts['encoder']}-{key}.safetensors")
        write_safetensors(path, tensors, facts)
    else:
        path = out or Path(f"{facts['encoder']}-{key}.pth")
        write_file(path, lambda file: torch.save(tensors, file))
        write_file(path.with_name(f"{path.name}.json"), lambda file: file.write(json.dumps(facts, indent=1).encode()))
    say(f"{shown}, of run {key}: {path}")
    return 0


def publish_encoder(key: str, folder: Path, runs: Runs) -> tuple[dict[str, Any], list[str]]:
    """Write model.safetensors and, if timm has the model, config.json, with which timm loads it.

    Return the facts about the encoder, and which of torchvision and timm have its model.
    """
    facts = facts_of(runs, key)
    libraries = [library for library in KNOWN if is_known(facts, library)]
    write_safetensors(folder / "model.safetensors", trained_tensors(runs, key), facts)
    if "timm" in libraries:
        config = json.dumps(_timm_config(facts), indent=1).encode()
        write_file(folder / "config.json", lambda file: file.write(config))
    return facts, libraries


def _timm_config(facts: Mapping[str, Any]) -> dict[str, Any]:
    """Return the architecture of an encoder and the preparation of test images, in the form that timm reads."""
    prepared = {
        "input_size": [3, facts["image_size"], facts["image_size"]],
        "mean": facts["mean"],
        "std": facts["std"],
        "interpolation": "bicubic",
        "crop_pct": CENTRE[0] / CENTRE[1],
        "num_classes": 0,
        "first_conv": "conv1",
        "classifier": "fc",
    }
    return {"architecture": facts["encoder"], "num_classes": 0, "pretrained_cfg": prepared}


def facts_of(runs: Runs, key: str) -> dict[str, Any]:
    """Return what other projects need to know about an encoder: architecture, inputs, settings, run key and commit.

    An encoder expects (x - mean) / std, where x are the red, green and blue values of an image, from 0 to 1.
    `image_size` is the height and width in pixels of the images of the pretraining; None if that is not known.
    """
    if not (runs.base(key) / "spec.json").exists():
        raise ConfigError(f"there is no run {key} in {runs.path} yet; `harness status` shows the progress of all runs")
    spec: Spec = read_spec(runs, key)
    if not isinstance(spec, Subject):
        raise ConfigError(f"{key} is an evaluation; export the encoder it measures, {subject_of(spec)}")
    encoder, width, norm = spec.architecture
    conventions = Conventions(spec.padding, spec.inputs) if isinstance(spec, Imported) else TORCH
    normalised, record = conventions.inputs == "normalised", runs.read(key)
    return {
        "key": key,
        "commit": ", ".join(dict.fromkeys(one.commit for one in record.origins)) if record else None,
        "encoder": encoder,
        "width": width,
        "norm": norm,
        **asdict(conventions),
        "channels": "RGB",
        "mean": IMAGENET_MEAN if normalised else (0.0, 0.0, 0.0),
        "std": IMAGENET_STD if normalised else (1.0, 1.0, 1.0),
        "image_size": spec.data.image_size if isinstance(spec, Pretrain) else None,
        "spec": plain(spec),
    }


def is_known(facts: Mapping[str, Any], library: str) -> bool:
    """Return whether torchvision or timm has the model of an encoder, under the same name."""
    same = (facts["width"], facts["norm"], _conventions(facts)) == (1, "batch", TORCH)
    return same and facts["encoder"] in KNOWN[library]


def _conventions(facts: Mapping[str, Any]) -> Conventions:
    return Conventions(facts["padding"], facts["inputs"])


def trained_tensors(runs: Runs, key: str) -> dict[str, Tensor]:
    """Return the weights of a run's encoder, with torchvision's parameter names."""
    trained = runs.folder(key) / "encoder.safetensors"
    if not trained.exists():
        raise ConfigError(f"{trained} does not exist: the run has no encoder yet; `harness status` shows its progress")
    return load_tensors(trained, f"run `harness retire {key} --reason damaged`, and the next sweep trains it again")


def write_safetensors(path: Path, tensors: dict[str, Tensor], facts: Mapping[str, Any]) -> None:
    """Write an encoder with its facts as metadata; all values that are not texts are written as JSON."""
    told = {name: value if isinstance(value, str) else json.dumps(value) for name, value in facts.items()}
    write_file(path, lambda file: file.write(save(tensors, {"format": "pt", **told})))


def write_file(path: Path, write: Callable[..., object]) -> None:
    """Write a file that the user has named by calling `write(file)`; raise ConfigError if this is impossible."""
    try:
        path.parent.mkdir(parents=True, exist_ok=True)
        write_durably(path, write)
    except OSError as error:
        raise ConfigError(f"{path} cannot be written ({error.strerror}); name another file with --out") from None
