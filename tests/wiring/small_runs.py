"""Execute whole runs on a few generated images, and read what they have left."""

import sys
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import pytest
import torch
from torch import Tensor, nn

from harness.data.preparation.prepare import prepare_dataset
from harness.data.storage.prepared_dataset import Dataset, open_dataset
from harness.execution.context import RunContext
from harness.execution.run import execute_run
from harness.models.resnet import ResNet
from harness.models.tensor_files import load_tensors
from harness.specs.base import ENCODER_FILE
from harness.specs.datasets import dataset_facts
from harness.specs.kinds import parse_spec
from harness.tracking.records import Record, RunsFolder, write_spec
from tests.support.datasets import replace_facts

# Coloured JPEGs of many shapes, whose splits alternate in the files; with seven classes, top-5 can be wrong.
FLOWERS = "flowers-synthetic"
FLOWER_COUNTS = {"classes": 7, "train_images": 21, "valid_images": 28, "test_images": 35}
MEAN, STD = (0.41, 0.52, 0.37), (0.31, 0.19, 0.26)

# Coin flips, so that each operation is applied to some images of a short run, and left out for others.
FIRST_VIEW = {
    "crop_scale": [0.3, 0.9],
    "flip_prob": 0.35,
    "color_jitter_prob": 0.6,
    "brightness": 0.25,
    "contrast": 0.5,
    "saturation": 0.45,
    "hue": 0.15,
    "grayscale_prob": 0.3,
    "blur_prob": 0.55,
    "blur_sigma": [0.4, 1.5],
    "solarize_prob": 0.4,
    "operations": 1,
    "magnitude": 11,
}
SECOND_VIEW = {
    "crop_scale": [0.2, 0.7],
    "flip_prob": 0.65,
    "color_jitter_prob": 0.45,
    "brightness": 0.35,
    "contrast": 0.3,
    "saturation": 0.6,
    "hue": 0.05,
    "grayscale_prob": 0.4,
    "blur_prob": 0.7,
    "blur_sigma": [0.6, 1.1],
    "solarize_prob": 0.25,
    "operations": 2,
    "magnitude": 6,
}


def describe_data(dataset: str, **settings: Any) -> dict[str, Any]:
    """Return the `data` of an evaluation."""
    splits = {"train": "train", "select": "valid", "test": "test"}
    return {"dataset": dataset, **splits, **dataset_facts(dataset).spec_fields(), **settings}


def describe_byol() -> dict[str, Any]:
    """Return a pretraining in which no two numbers are equal, and none is a default or that of `laptop`."""
    return {
        "kind": "pretrain",
        "recipe_version": 1,
        "data": {
            "dataset": FLOWERS,
            "split": "train",
            "image_size": 22,  # blur needs 20 pixels
            "views": {"first": FIRST_VIEW, "second": SECOND_VIEW},
            **dataset_facts(FLOWERS).spec_fields(),
        },
        "model": {
            "encoder": "resnet_tiny",
            "width": 2,
            "norm": "batch",
            "projector": [24, 20, 12],
            "predictor": [28, 12],
            "output_norm": True,
            "initial_scale": 0.85,
            "residual_scale": 0.6,
            "target_start": "random",
        },
        "objective": {
            "name": "bootstrap",
            "predictor": True,
            "target": "ema",
            "tau_base": 0.7,
            "beta": 0.0,
            "temperature": None,
        },
        "optimizer": {
            "name": "lars",
            "base_lr": 1.9,
            "weight_decay": 0.03,
            "momentum": 0.8,
            "trust_coefficient": 0.4,
            "predictor_lr_multiplier": 3.0,
            "projector_lr_multiplier": 0.5,
            "clip_norm": 2.5,
            "no_decay": ["*.downsample.*", "usual"],
        },
        # 8 does not divide 21, so one update has images of both epochs
        "schedule": {"epochs": 2, "warmup_epochs": 1, "batch_size": 8, "bn_batch_size": 4},
        "seed": 5,
        "precision": "float64",
    }


@dataclass(frozen=True)
class SmallRuns:
    """Executes runs in this process, with results and datasets in a test's own folder."""

    folder: Path
    monkeypatch: pytest.MonkeyPatch

    @property
    def runs(self) -> RunsFolder:
        return RunsFolder(self.folder / "runs")

    def prepare_dataset(self, name: str, **counts: int) -> Dataset:
        """Generate a dataset with these numbers of images, and with a mean and a deviation that no other has."""
        replace_facts(self.monkeypatch, name, replace(dataset_facts(name), mean=MEAN, std=STD, **counts))
        # FFCV has its own build of libjpeg, whose pixels may differ by 1 from those that the plain loops decode
        self.monkeypatch.setitem(sys.modules, "harness.data.loading.ffcv_reader", None)
        prepare_dataset(name, self.folder / "data", lambda _: None)
        return open_dataset(name, self.folder / "data")

    def prepare_flowers(self) -> Dataset:
        return self.prepare_dataset(FLOWERS, **FLOWER_COUNTS)

    def execute(self, settings: dict[str, Any], **how: Any) -> Record:
        """Execute the run with these settings to its end; `how` are fields of its context."""
        key = write_spec(self.runs, parse_spec(settings))
        context = RunContext(runs=str(self.runs.path), data=str(self.folder / "data"), commit="test", **how)
        record = execute_run(key, context)
        assert record.state == "done", record.error
        return record

    def pretrain_encoder(self) -> tuple[str, ResNet]:
        """Return the key and the encoder of a short pretraining on the flowers, which must be prepared."""
        settings = describe_byol()
        settings["model"]["width"] = 1
        settings["schedule"] = {"epochs": 1, "warmup_epochs": 0, "batch_size": 10, "bn_batch_size": 10}
        record = self.execute(settings)
        encoder = ResNet("resnet_tiny")
        encoder.load_state_dict(self.read_weights(record, ENCODER_FILE))
        return record.key, encoder

    def read_weights(self, record: Record, file: str) -> dict[str, Tensor]:
        return load_tensors(self.runs.attempt_folder(record.key) / file, "")

    def read_curve(self, record: Record, metric: str) -> list[float]:
        """Return the logged values of a metric; a short run logs every update."""
        points = self.runs.metric_log(record.key).read()
        return [point.metrics[metric] for point in points if metric in point.metrics]


def assert_same_weights(saved: dict[str, Tensor], network: nn.Module) -> None:
    """Compare the parameters and the running statistics of a training in float64."""
    torch.testing.assert_close(saved, dict(network.state_dict()), rtol=1e-7, atol=1e-9)
