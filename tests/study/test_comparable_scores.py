"""Check that selection, bold and differences compare only scores of one dataset and metric, and count seeds fairly."""

import re
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from harness.core.errors import ConfigError
from harness.reporting.formats.markdown import render_markdown
from harness.reporting.table import Table
from harness.study.study import Study
from harness.tracking.records import Record
from tests.support.foreign_encoders import write_timm_folder
from tests.support.messages import mentions, raises_naming
from tests.support.sweeps import declare, expand_named, finish

pytestmark = pytest.mark.usefixtures("outside_checkout", "without_ray", "without_mlflow", "drawn_figures")
Write = Callable[..., Record]
DATASETS = ["digits", "cifar10-synthetic"]
COMPARED = ["--seeds", "3", "--differences", "--name", "mine"]


def list_bold_scores(table: Table) -> list[str]:
    return re.findall(r"\*\*(\d+\.\d)", render_markdown(table))


@pytest.fixture
def two_datasets(outside_checkout: Path, write_record: Write) -> None:
    """Finish a sweep in which BYOL wins on the first dataset, and SimCLR on the second with the highest score."""
    grids = ["--grid", f"dataset={','.join(DATASETS)}", "--grid", "lr=0.2,0.8"]
    declare(["sweep", "byol", "simclr", *grids, "--baseline", "simclr", *COMPARED])
    best = {("byol", DATASETS[0]): 60, ("simclr", DATASETS[0]): 50, ("byol", DATASETS[1]): 30}
    scores = {}
    for cell in expand_named("mine").cells:
        penalty = 0 if cell.settings["optimizer.base_lr"] == 0.2 else 5
        scores[cell.id] = float(best.get((cell.row, cell.dataset), 80) - penalty)
    finish(write_record, "mine", scores)


@pytest.mark.usefixtures("two_datasets")
def test_each_dataset_has_its_own_winners_bold_and_differences() -> None:
    (table,) = Study("mine").report().tables.values()
    assert sorted(difference.ours or 0 for difference in table.differences) == [-50, 10]
    assert sorted(list_bold_scores(table)) == ["61.0", "62.0", "81.0", "82.0"], "on the validation and the test split"
    assert not table.winners
    assert "Best validation score" not in Path("experiments/mine/index.html").read_text()


@pytest.mark.usefixtures("two_datasets")
@pytest.mark.parametrize(("target", "options"), [("mine.best", {}), ("mine", {"baseline": "best"})])
def test_nothing_is_the_best_across_datasets(target: str, options: dict[str, Any]) -> None:
    with raises_naming(ConfigError, *DATASETS):
        Study(target, **options).report()


def test_a_search_over_datasets_is_refused_before_any_run() -> None:
    Path("mine.yaml").write_text(f"{{methods: [byol], search: {{trials: 4, over: {{dataset: {DATASETS}}}}}}}")
    with raises_naming(ConfigError, *DATASETS):
        Study("mine.yaml")


def test_a_baseline_without_a_matching_cell_is_refused_unless_its_best_cell_is_selected() -> None:
    options: dict[str, Any] = {"grid": {"tau": [0.9, 0.99]}, "baseline": "byol", "differences": True}
    Study(["byol", "simclr"], **options)
    with raises_naming(ConfigError, "byol-tau_base0.9"):
        Study(["byol", "simclr"], test="all", **options)


def test_a_baseline_with_another_metric_is_refused() -> None:
    with raises_naming(ConfigError, "byol", "linear.top1"):
        Study("9", baseline="byol", differences=True)


@pytest.mark.parametrize("baseline", ["byol", "encoder"])
def test_a_checkpoint_that_is_probed_three_times_is_one_seed(write_record: Write, baseline: str) -> None:
    write_timm_folder(Path("encoder"), "resnet")
    declare(["sweep", "byol", "--encoder", "./encoder", "--baseline", baseline, *COMPARED])
    cells = expand_named("mine").cells
    finish(write_record, "mine", {cell.id: 90.0 if cell.declared.imported else 60.0 for cell in cells})
    (table,) = Study("mine").report().tables.values()
    (difference,) = table.differences
    assert abs(difference.ours or 0) == 30
    assert (difference.is_paired, difference.interval, difference.verdict) == (False, None, "")
    assert mentions(difference.describe_seeds(""), 1, 3)
    assert list_bold_scores(table) == []
