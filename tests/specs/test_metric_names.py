"""Test the translation between the stored and the shown names of metrics."""

from harness.config.expansion.resolve import list_metric_names
from harness.specs.metric_names import read_metric_name, shown_name, stored_name


def test_no_shown_name_claims_imagenet() -> None:
    assert not [name for name in map(shown_name, list_metric_names()) if "imagenet" in name]


def test_different_metrics_have_different_names_even_if_a_custom_one_is_stored_under_a_shown_name() -> None:
    built_in = list_metric_names()
    stored = {*built_in, *map(shown_name, built_in)}
    assert {"linear.top1", "knn.valid.top1", "pretrain.output_std"} < stored
    for name in stored:
        assert stored_name(shown_name(name)) == name


def test_the_curve_of_a_linear_probe_keeps_its_name() -> None:
    assert shown_name("linear.loss") == stored_name("linear.loss") == "linear.loss"


def test_a_file_that_names_the_metric_of_a_custom_evaluation_keeps_its_meaning() -> None:
    assert read_metric_name("linear.top1", known=["linear.top1"]) == "linear.top1"
    assert read_metric_name("linear.top1", known=["linear_imagenet.top1"]) == "linear_imagenet.top1"
