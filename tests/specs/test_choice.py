"""Check which candidates the declared tables compare."""

import pytest

from harness.config.expansion.expand import expand_table
from harness.config.experiment.built_in import table_ids
from harness.specs.choice import ChoiceSpec


@pytest.mark.slow
def test_shared_candidates_are_always_compared_with_the_same_others() -> None:
    """Check that two choices that share candidates choose the same network.

    After a choice, the networks that were not chosen are deleted, so no other choice may need them.
    """
    compared: dict[str, set[tuple[str, ...]]] = {}
    for table in table_ids():
        for cell_seed in expand_table(table, "laptop", seeds=1).cell_seeds:
            if isinstance(cell_seed.evaluation, ChoiceSpec):
                for key in cell_seed.evaluation.candidates:
                    compared.setdefault(key, set()).add(cell_seed.evaluation.candidates)
    assert compared
    assert all(len(candidates) == 1 for candidates in compared.values())
