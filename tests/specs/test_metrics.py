"""Test the metrics that tables print."""

from __future__ import annotations

from harness.specs.metrics import METRICS


def test_chance_follows_the_number_of_guesses_and_classes() -> None:
    """Check the accuracy of random guessing, which tables show for diverged runs."""
    assert METRICS["linear_imagenet.top1"].chance(1000) == 0.1
    assert METRICS["linear_imagenet.top5"].chance(1000) == 0.5
    assert METRICS["linear_imagenet.top5"].chance(3) == 100.0
    assert METRICS["linear_raft.top1"].chance(10) == 10.0
    assert METRICS["pretrain.align"].chance(10) is None


def test_only_losses_and_depth_errors_are_better_if_lower() -> None:
    assert {name for name, metric in METRICS.items() if not metric.higher_is_better} == {
        "pretrain.loss",
        "pretrain.align",
        "pretrain.uniform",
        "depth.rms",
        "depth.rel",
    }
