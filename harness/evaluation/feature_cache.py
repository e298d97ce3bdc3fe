"""Compute the features of all images in a split with a frozen encoder, and cache them on disk."""

from __future__ import annotations

import hashlib
import json
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

import torch
from safetensors import SafetensorError, safe_open
from safetensors.torch import save
from torch import Tensor

from harness.core.atomic_write import write_durably
from harness.data.augmentation import augment
from harness.data.augmentation.random_params import ViewParams, largest_square_params
from harness.data.loading.batch import Integers, classifier_labels
from harness.data.loading.loader import Loader
from harness.data.storage.prepared_dataset import Dataset
from harness.models.resnet import ResNet
from harness.models.tensor_files import tensors_sha256
from harness.training.distributed import Ranks, broadcast_from_rank0, world_and_rank
from harness.training.loop import Diverged

# version of the image preprocessing; increase it whenever a change of the code changes features
PREPROCESSING_VERSION = 1
FEATURE_BATCH = 256


class NonFiniteFeaturesError(Diverged):
    """Raised if an encoder computes features that are not finite; the encoder then counts as diverged."""

    def __init__(self, path: Path, images: int) -> None:
        super().__init__(0, {})
        self.args = (f"the encoder gives {images} images features that are not finite: {path}",)


@dataclass(frozen=True)
class LabelledFeatures:
    """The features of a split's images, in the order of the split.

    Attributes:
        values: Features in single precision, (N, D).
        labels: The class of each image, (N,), or a flag for each image and class, (N, C).

    """

    values: Tensor
    labels: Tensor

    def concatenate(self, other: LabelledFeatures) -> LabelledFeatures:
        """Return the features of these images, followed by the features in `other`."""
        return LabelledFeatures(torch.cat([self.values, other.values]), torch.cat([self.labels, other.labels]))


class FeatureCache:
    """The features that one encoder computes for one dataset, cached in `folder` with a file for each split.

    Features are computed from the centre of each image, with the encoder in eval mode. The name of a file contains a
    hash of the encoder's weights, the images and the preprocessing, so a change in any of these leads to a new file.
    How the encoder pads and scales its input is not part of the hash, because it is the same for all files in the
    folder.
    """

    def __init__(
        self,
        folder: Path,
        encoder: ResNet,
        dataset: Dataset,
        image_size: int,
        ranks: Ranks,
        note: Callable[[str], None],
    ) -> None:
        """Hash the encoder and move it to the device; `note` is called with a message if a cached file is unusable."""
        self.dataset, self.device = dataset, ranks.device
        self._folder, self._size, self._ranks, self._note = folder, image_size, ranks, note
        self._encoder_sha256 = tensors_sha256(encoder.state_dict())
        self._encoder = encoder.to(self.device).eval().requires_grad_(False)
        self._loaded: dict[str, LabelledFeatures] = {}

    def prepare(self, split: str) -> None:
        """Make sure that the features of a split are on disk and in the memory of the first process.

        Every process must call this method, because each computes the features of a part of the images. If a feature is
        not finite, every process raises NonFiniteFeaturesError.
        """
        if not broadcast_from_rank0(lambda: self._load(split)):
            computed = self._compute(split)
            if world_and_rank()[1] == 0:
                self._write(split, computed)
            if not broadcast_from_rank0(lambda: self._load(split)):
                raise OSError(f"{self._path(split)} cannot be read just after it was written; check the disk")
        broken = broadcast_from_rank0(lambda: int((~torch.isfinite(self.read(split).values)).any(1).sum()))
        if broken:
            raise NonFiniteFeaturesError(self._path(split), broken)

    def read(self, split: str) -> LabelledFeatures:
        """Return the features of a split, which `prepare` has loaded into the memory of the first process."""
        return self._loaded[split]

    def _load(self, split: str) -> bool:
        """Load the features of a split from the disk; return whether there was a valid file."""
        cached = self._read_file(split)
        if cached is not None:
            self._loaded[split] = LabelledFeatures(cached.values.to(self.device), cached.labels.to(self.device))
        return cached is not None

    def _facts(self, split: str) -> str:
        """Return everything that determines the cached features of a split, as JSON."""
        data, manifest = self.dataset, self.dataset.manifest
        facts = {
            "encoder": self._encoder_sha256,
            "dataset": [manifest.dataset, manifest.version, manifest.split_id, manifest.store, manifest.record],
            "file": manifest.files[data.file_name(split)]["sha256"],
            "images": [split, manifest.lists[split]["sha256"]],
            "image_size": self._size,
            "normalisation": [data.mean, data.std],
            "preprocessing": PREPROCESSING_VERSION,
            "values": "float32",
        }
        return json.dumps(facts, sort_keys=True)

    def _path(self, split: str) -> Path:
        digest = hashlib.sha256(self._facts(split).encode()).hexdigest()[:16]
        return self._folder / f"{self.dataset.manifest.dataset}-{split}-{digest}.safetensors"

    def _read_file(self, split: str) -> LabelledFeatures | None:
        """Read the cached features of a split; return None if the file is missing or damaged.

        If the file is damaged, `note` is called with a message.
        """
        path = self._path(split)
        if not path.exists():
            return None
        try:
            with safe_open(path, "pt") as file:
                # copy the tensors, because they would become invalid if another process shortened the file
                tensors = {name: file.get_tensor(name).clone() for name in ("values", "labels")}
                metadata = file.metadata() or {}
            if metadata.get("facts") == self._facts(split) and metadata.get("sha256") == tensors_sha256(tensors):
                return LabelledFeatures(**tensors)
            problem = "its content is not as expected"
        except (SafetensorError, OSError) as error:
            problem = f"{type(error).__name__}: {error}"
        self._note(f"{path} cannot be used ({problem}); computing the features again")
        return None

    def _write(self, split: str, features: LabelledFeatures) -> None:
        tensors = {"values": features.values.cpu(), "labels": features.labels.cpu()}
        metadata = {"facts": self._facts(split), "sha256": tensors_sha256(tensors)}
        write_durably(self._path(split), lambda file: file.write(save(tensors, metadata)))

    def _compute(self, split: str) -> LabelledFeatures:
        data, plan = self.dataset, self._ranks.plan
        indices, record = data.positions(split), data.facts.record
        rows = torch.arange(len(indices), device=self.device)[plan.rank :: plan.world]
        values = torch.zeros(len(indices), self._encoder.features, device=self.device)
        shape, dtype = (
            ((len(indices),), torch.int64) if record == "class" else ((len(indices), data.classes), torch.int8)
        )
        labels = torch.zeros(shape, dtype=dtype, device=self.device)
        with (
            Loader(data.beton_path(split), FEATURE_BATCH, self._size, self._ranks.threads, self.device) as loader,
            float32_inference(),
        ):
            for batch in loader.batches(indices[plan.rank :: plan.world], _centre_crop):
                view = augment.make_views(
                    batch.crops[0], batch.view_params[0], data.mean, data.std, self._ranks.threads
                )
                here = rows[batch.offset.start : batch.offset.stop]
                values[here], labels[here] = self._encoder(view), classifier_labels(batch, record)
        # on each process, the rows that other processes computed are zero, so the sum contains every image
        return LabelledFeatures(self._ranks.sum_counts(values), self._ranks.sum_counts(labels))


@contextmanager
def float32_inference() -> Iterator[None]:
    """Inside a `with` block, compute in full single precision and deterministically, also on a GPU.

    High precision costs little time here, because each image passes through the encoder only once. The precision
    matters: if the regularisation is as weak as 1e-6, classifiers also use components of the features that are smaller
    than the rounding errors of bfloat16.
    """
    with torch.no_grad(), torch.backends.cudnn.flags(enabled=True, deterministic=True, allow_tf32=False):
        yield


def _centre_crop(_part: range, _index: Integers, height: Integers, width: Integers) -> tuple[ViewParams]:
    """Return the augmentation parameters that crop each image to its central square."""
    return (largest_square_params(height, width),)
