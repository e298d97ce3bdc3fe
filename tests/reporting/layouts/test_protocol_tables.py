"""Check Tables 6 and 10, which show augmentation settings and numbers of images instead of results."""

from harness.reporting.build_table import build_table
from harness.reporting.layouts.protocol_tables import PreparedDatasets, protocol_numbers
from harness.reporting.layouts.table_layout import read_table_layout
from harness.specs.datasets import dataset_facts
from harness.tracking.results import Results


def test_the_augmentations_are_those_of_table_6() -> None:
    ours = protocol_numbers("6", "imagenet", PreparedDatasets())
    paper = read_table_layout("6").paper
    for cell, numbers in paper.items():
        for metric, number in numbers.items():
            assert ours[cell, metric] == number.mean, (cell, metric)


def test_table_10_shows_only_prepared_datasets() -> None:
    counts = {("dtd", "split.train"): 1880.0, ("pets", "split.train"): 2941.0}
    made = build_table(read_table_layout("10"), None, Results(), "imagenet", PreparedDatasets(counts=counts))
    numbers = {key: (number.ours, number.delta) for key, number in made.numbers.items() if number.ours is not None}
    assert numbers == {("dtd", "split.train"): (1880.0, 0.0), ("pets", "split.train"): (2941.0, 1.0)}
    assert made.numbers["dtd", "split.valid"].status == "pending"
    assert not made.is_toy
    twins = build_table(
        read_table_layout("10"), None, Results(), "laptop", PreparedDatasets(counts=counts, synthetic=True)
    )
    assert twins.is_toy


def test_table_10_names_the_metric_of_each_dataset() -> None:
    words = {"top1": "Top-1", "mean_per_class": "Mean per class", "map11": "11-point mAP / AP50", "miou": "Mean IoU"}
    for row in read_table_layout("10").rows:
        assert words[dataset_facts(str(row["cell"])).metric] == row["measure"]


def test_table_6_shows_the_settings_of_the_laptop_profile() -> None:
    """Check that Table 6 shows the laptop profile's own settings, which never flip the images of digits."""
    flips = {
        metric: value
        for (cell, metric), value in protocol_numbers("6", "laptop", PreparedDatasets()).items()
        if cell == "flip_prob"
    }
    assert flips == {"views.t": 0.0, "views.t_prime": 0.0}
