"""Test the metrics that tables print."""

import pytest

from harness.config.expansion.resolve import list_metric_names
from harness.core.errors import ConfigError
from harness.evaluation.knn.spec import KnnSpec
from harness.specs.kinds import find_kinds, find_metric, get_metric
from harness.specs.metrics import Metric
from tests.support import CHECKOUT
from tests.support.messages import raises_naming


def test_chance_follows_the_number_of_guesses_and_classes() -> None:
    """Check the accuracy of random guessing, which tables show for diverged runs."""
    assert get_metric("linear_imagenet.top1").chance(1000) == 0.1
    assert get_metric("linear_imagenet.top5").chance(1000) == 0.5
    assert get_metric("linear_imagenet.top5").chance(3) == 100.0
    assert get_metric("linear_raft.top1").chance(10) == 10.0
    assert get_metric("pretrain.align").chance(10) is None


def test_only_losses_and_depth_errors_are_better_if_lower_in_the_papers() -> None:
    layouts = "".join(file.read_text(encoding="utf-8") for file in CHECKOUT.glob("tables/table*.yaml"))
    names = [name for name in list_metric_names() if name.startswith("pretrain.") or name in layouts]
    assert {name for name in names if not get_metric(name).higher_is_better} == {
        "pretrain.loss",
        "pretrain.align",
        "pretrain.representation_uniform",
        "pretrain.uniform",
        "depth.rms",
        "depth.rel",
    }


@pytest.mark.parametrize(("name", "owner"), [("top1", "specs/metrics.py"), ("rms", "depth/spec.py")])
def test_an_evaluation_cannot_redefine_a_metric(name: str, owner: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(KnnSpec, "metrics", (Metric(name, "Error", "percent", 1, higher_is_better=False),))
    find_kinds.cache_clear()
    with raises_naming(ConfigError, name, "knn/spec.py", owner):
        find_kinds()


def test_evaluations_have_the_metrics_of_their_kind_but_no_loss() -> None:
    assert get_metric("my_probe.valid.top5").guesses == 5
    assert get_metric("linear_raft.valid.top1").digits == 2
    assert find_metric("linear.loss") is None
