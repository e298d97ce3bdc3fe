"""Test the laptop profile that users get. Most other tests use its frozen copy, tests/golden/laptop.yaml."""

import pytest

from harness.config.expansion.expand import expand_table
from harness.config.experiment.built_in import table_ids
from harness.tracking.results_file import ResultsFile
from tests.support import CHECKOUT

pytestmark = pytest.mark.usefixtures("real_laptop_profile")


def test_the_keys_are_those_of_the_published_runs() -> None:
    published = set(ResultsFile(CHECKOUT / "docs/results/laptop.json.gz").keys())
    changed = []
    for table in table_ids():
        cell_seeds = expand_table(table, "laptop", seeds=1).cell_seeds
        if not published.issuperset(one.evaluation_key for one in cell_seeds):
            changed.append(table)
    assert not changed, "the keys of these tables have changed; see docs/results/laptop/README.md to record them"


@pytest.mark.parametrize("table", ["2a", "2b", "fractions"])
def test_fine_tuning_on_few_digits_trains_for_at_least_100_steps(table: str) -> None:
    """Shorter runs compare how fast the encoders adapt, not how well (docs/results/tuning.md)."""
    cell_seeds = expand_table(table, "laptop").cell_seeds
    assert min(candidate.updates for one in cell_seeds for candidate in one.candidates) >= 100


@pytest.mark.parametrize("table", ["2a", "fractions"])
def test_all_methods_get_the_same_length_and_learning_rates_for_the_same_labels(table: str) -> None:
    grids: dict[str, set[tuple[float, int]]] = {}
    for cell_seed in expand_table(table, "laptop").cell_seeds:
        grid = {(candidate.learning_rate, candidate.epochs) for candidate in cell_seed.candidates}
        assert grid == grids.setdefault(cell_seed.evaluation.data.train, grid), cell_seed.cell_id
