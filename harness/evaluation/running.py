"""Give a kind of evaluation what it needs from its run; it knows nothing of records.

Its run.py has `execute(run, spec)`, which returns an `EvaluationResult`. Some kinds need further functions there:

- `score_trivial_baseline(spec, dataset, split, threads)`, if the labels are no classes;
- `build_network(encoder, classes)`, if it trains and compiles the encoder, for the check of the compiled code;
- `count_network(encoder, height, width)`, if its cost is that of a network for masks, boxes or depths;
- `retrain_candidate(run, spec)` and `load_candidate(run, spec, file)`, if a choice tests the best of its candidates;
- `load_frozen_encoder(run, spec)` and `build_probe(run, spec, encoder)`, if its spec has `shared_features`.
"""

from collections.abc import Callable
from dataclasses import dataclass
from importlib import import_module
from pathlib import Path
from types import ModuleType
from typing import Protocol

from harness.data.storage.prepared_dataset import Dataset
from harness.evaluation.feature_cache import Extraction, FeatureCache
from harness.evaluation.seal import Seal
from harness.evaluation.work_meter import WorkMeter
from harness.models.encoder import Encoder
from harness.models.resnet import ResNet
from harness.specs.base import Crop, Precision
from harness.specs.style import ViewStyle
from harness.training import loop
from harness.training.distributed import Ranks


def import_runner(kind: str) -> ModuleType:
    """Return the run.py of a kind of evaluation."""
    return import_module(f"harness.evaluation.{kind}.run")


class Observer(loop.Observer, Protocol):
    """Also counts the images that are scored, and takes messages for the user."""

    meter: WorkMeter

    def note(self, line: str) -> None: ...


@dataclass(frozen=True, kw_only=True)
class Run:
    """The context of an evaluation run, one per process.

    Attributes:
        style: how images are resized for the encoder.
        load_encoder: returns a new copy of the evaluated encoder.
        train: trains a task to the end, resuming from its last checkpoint.
        features_folder: where the features of the encoder are kept for all its evaluations.
        features_code: identifies the code that computes features.

    """

    dataset: Dataset
    style: ViewStyle
    ranks: Ranks
    folder: Path
    observer: Observer
    compiles: bool
    load_encoder: Callable[[], Encoder]
    train: Callable[[loop.Task], object]
    features_folder: Path
    features_code: str

    @property
    def seal(self) -> Seal:
        return Seal(self.folder)

    def load_resnet(self) -> ResNet:
        """Return the encoder for a task that needs its feature maps."""
        encoder = self.load_encoder()
        assert isinstance(encoder, ResNet), "experiments refuse other encoders when they are expanded"
        return encoder

    def open_features(self, image_size: int, crop: Crop = "largest", precision: Precision = "float32") -> FeatureCache:
        """Return the features of the images' centres; those that another evaluation has stored are used."""
        observer = self.observer
        extraction = Extraction(
            crop=crop,
            style=self.style,
            precision=precision,
            code=self.features_code,
            meter=observer.meter,
            stopping=observer.stopping,
            compiles=self.compiles,
        )
        encoder = self.load_encoder()
        return FeatureCache(
            self.features_folder, encoder, self.dataset, image_size, self.ranks, observer.note, extraction
        )

    def expect_scoring(self, *splits: str) -> WorkMeter:
        """Return the meter of the run, after telling it on which splits a trained network will be scored."""
        self.observer.meter.expect("images", sum(len(self.dataset.positions(split)) for split in splits))
        return self.observer.meter
