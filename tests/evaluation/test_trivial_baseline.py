"""Test what each task gives without looking at the image, and that runs which are no better record a flag."""

from dataclasses import replace
from pathlib import Path

import numpy as np
import pytest
import torch
from sklearn.dummy import DummyClassifier
from sklearn.metrics import balanced_accuracy_score, jaccard_score

from harness.config.expansion.expand import expand_table
from harness.data.loading.dense import DenseLoader
from harness.data.preparation.prepare import prepare_dataset
from harness.data.storage.beton import Beton
from harness.data.storage.prepared_dataset import Dataset, open_dataset
from harness.data.storage.targets import VOID
from harness.evaluation.classification import Scorer
from harness.evaluation.depth.frames import DepthTestTransform
from harness.evaluation.depth.spec import DepthSpec
from harness.evaluation.linear.spec import LinearSpec
from harness.evaluation.segmentation.crops import SegmentationTestTransform
from harness.evaluation.segmentation.spec import SegmentationSpec
from harness.evaluation.trivial_baseline import flag_trivial_scores, score_trivial_baseline
from harness.execution.context import RunContext
from harness.execution.run import execute_run
from harness.specs.base import RunSpec
from harness.specs.encoders import UntrainedEncoderSpec
from harness.specs.run_key import run_key
from harness.tracking.records import RunsFolder, write_spec
from harness.training.distributed import Ranks


def open_for(spec: RunSpec, data: Path) -> Dataset:
    prepare_dataset(spec.data.dataset, data, lambda _: None)
    return open_dataset(spec.data.dataset, data)


def test_the_most_frequent_class(digits: Dataset, spec: LinearSpec) -> None:
    """Check the baseline against scikit-learn, on a split whose classes differ in size."""
    labels = Beton(digits.beton_path("valid")).labels[digits.positions("valid")]
    constant = DummyClassifier(strategy="prior").fit(labels, labels)
    baseline = score_trivial_baseline(spec, digits, "valid", 1)
    assert baseline["top1"] == pytest.approx(100 * constant.score(labels, labels))
    assert baseline["top5"] == pytest.approx(100 * np.sort(constant.class_prior_)[-5:].sum())
    assert baseline["mean_per_class"] == pytest.approx(100 * balanced_accuracy_score(labels, constant.predict(labels)))


def test_several_classes_in_an_image(voc: Dataset, spec: LinearSpec) -> None:
    """Check that the baseline is what a classifier with constant logits really scores."""
    scorer = Scorer(voc, 16, Ranks.split(1, torch.device("cpu"), 1))
    (constant,) = scorer.scores("test", 1, lambda view: torch.ones(1, len(view), voc.classes))
    assert score_trivial_baseline(spec, voc, "test", 1) == pytest.approx(constant)


@pytest.mark.slow
def test_all_background(data: Path) -> None:
    """Check the mean intersection over union of a mask that is all background against scikit-learn."""
    spec = expand_table("4a", "laptop", 1, "byol_segmentation").cell_seeds[0].candidates[0]
    assert isinstance(spec, SegmentationSpec)
    dataset = open_for(spec, data)
    scenes = DenseLoader(dataset, "test", 1)
    (crops,) = scenes.batches(np.arange(len(scenes)), len(scenes), SegmentationTestTransform(spec.crop))
    scenes.close()
    pixels = np.concatenate([crop.mask[crop.mask != VOID].numpy() for crop in crops])
    expected = 100 * jaccard_score(pixels, np.zeros_like(pixels), average="macro")
    assert score_trivial_baseline(spec, dataset, "test", 1) == {"miou": pytest.approx(expected)}


def test_the_mean_depth_and_errors_where_lower_is_better(data: Path) -> None:
    spec = expand_table("4b", "laptop", 1, "byol").cell_seeds[0].evaluation
    assert isinstance(spec, DepthSpec)
    dataset = open_for(spec, data)
    depths = {}
    for split in (spec.data.train, "test"):
        scenes = DenseLoader(dataset, split, 1)
        (frames,) = scenes.batches(np.arange(len(scenes)), len(scenes), DepthTestTransform(spec.frame, spec.crop))
        scenes.close()
        depths[split] = np.ma.masked_equal(np.nan_to_num([frame.depth.numpy() for frame in frames]), 0)
    train = depths[spec.data.train]
    rms = float(np.sqrt(((depths["test"] - train.mean(0).filled(train.mean())) ** 2).mean()))
    assert score_trivial_baseline(spec, dataset, "test", 1)["rms"] == pytest.approx(rms, rel=1e-5)
    worse = {"depth.rms": 1.1 * rms, "depth.pct_1.25": 0.0}
    better = {"depth.rms": 0.9 * rms, "depth.pct_1.25": 100.0}
    assert set(flag_trivial_scores(worse, spec, dataset, 1)) == {"trivial.depth.rms", "trivial.depth.pct_1.25"}
    assert flag_trivial_scores(better, spec, dataset, 1) == {}


@pytest.mark.slow
def test_a_run_records_its_flags(
    runs: RunsFolder, run_context: RunContext, spec: LinearSpec, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Check the records of a classifier whose rates are all too small, and of one whose features say nothing."""
    subject = UntrainedEncoderSpec(kind="random", encoder="resnet_tiny", width=1, norm="batch", seed=0)
    write_spec(runs, subject)
    spec = replace(spec, subject=run_key(subject), learning_rates=(1e-9, 0.5, 1e-8), epochs=4)
    assert execute_run(write_spec(runs, spec), run_context).flags == {"grid_edge": True}
    monkeypatch.setattr(
        "harness.evaluation.frozen_encoder.forward_in_precision", lambda encoder, view, _: 0 * encoder(view)
    )
    blind = execute_run(write_spec(runs, replace(spec, learning_rates=(0.5,), epochs=1)), run_context)
    assert set(blind.flags) == {f"trivial.linear_imagenet.{name}" for name in ("top1", "top5", "valid.top1")}
