"""Test the short runs that `harness smoke-test` substitutes for a table's runs."""

from dataclasses import replace

import pytest

from harness.config.expansion.expand import expand_table
from harness.config.experiment.built_in import table_ids
from harness.evaluation.linear.spec import LinearSpec
from harness.specs.choice import ChoiceSpec
from harness.specs.pretraining import PretrainSpec
from harness.specs.run_key import run_key
from harness.study.smoke_test.shorten import shorten_for_smoke_test
from tests.support.changed_tables import keep_only
from tests.support.tiers import soak_except


@pytest.mark.parametrize("profile", soak_except(["laptop", "imagenet"], "laptop"))
@pytest.mark.parametrize("table", soak_except(table_ids(), "2a", "4a", "4b", "5b", "13", "extras"))
def test_every_cell_has_a_short_run(table: str, profile: str) -> None:
    whole = expand_table(table, profile, seeds=1)
    (short,) = shorten_for_smoke_test([whole])
    assert [cell.id for cell in short.cells if cell.seeds] == list(whole.cell_ids)
    assert 0 < len(short.runs()) <= len(whole.runs())
    assert not short.runs().keys() & whole.runs().keys()
    for key, spec in short.runs().items():
        assert run_key(spec) == key
        if isinstance(spec, ChoiceSpec):
            assert set(spec.candidates) <= short.runs().keys()
        assert not isinstance(spec, PretrainSpec) or spec.schedule.epochs == 2


def test_runs_that_differ_in_real_numbers_share_a_short_run() -> None:
    """Check that one short run replaces all runs that differ only in numbers such as the learning rate.

    For Table 5b at the paper's scale, eight short pretrainings and one short evaluation are enough.
    """
    (short,) = shorten_for_smoke_test([expand_table("5b", "imagenet", seeds=1)])
    kinds = [spec.kind for spec in short.runs().values()]
    assert (kinds.count("pretrain"), kinds.count("linear")) == (8, 1)
    (five_a,) = shorten_for_smoke_test([expand_table("5a", "imagenet", seeds=1)])
    assert sum(isinstance(spec, PretrainSpec) for spec in five_a.runs().values()) == 3, (
        "there are three forms: tau is 0, 1, or between them"
    )


@pytest.mark.parametrize("field", ["batch_size", "learning_rates"])
def test_runs_that_differ_in_memory_have_separate_short_runs(field: str) -> None:
    whole = expand_table("5b", "imagenet", seeds=1, cell_id="byol")
    (cell_seed,) = whole.cell_seeds
    assert isinstance(cell_seed.evaluation, LinearSpec)
    other = replace(cell_seed.evaluation, **{field: {"batch_size": 2048, "learning_rates": (0.1, 0.2)}[field]})
    both = keep_only(whole, cell_seed, replace(cell_seed, seed=1, evaluation=other))
    (short,) = shorten_for_smoke_test([both])
    assert len({one.evaluation_key for one in short.cell_seeds}) == 2
