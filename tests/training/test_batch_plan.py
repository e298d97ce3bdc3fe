"""Check that the number of ranks does not change which images of an update share batch-norm statistics."""

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st

from harness.training.batch_plan import BatchPlan, BatchPlanError
from tests.support.messages import raises_naming


@st.composite
def sharings(draw: st.DrawFn) -> list[BatchPlan]:
    """Generate the batch plans of all ranks; batch-norm statistics are computed on single ranks or across ranks."""
    groups = draw(st.integers(1, 6))
    per_group = draw(st.integers(1, 4))
    world = groups * per_group
    if per_group == 1:
        world = draw(st.sampled_from([n for n in range(1, groups + 1) if groups % n == 0]))
    statistics = per_group * draw(st.integers(1, 5))
    return [BatchPlan(groups * statistics, statistics, world, rank) for rank in range(world)]


@given(sharings(), st.integers(0, 1000), st.integers(1, 3))
def test_every_image_is_read_by_one_rank(plans: list[BatchPlan], first: int, updates: int) -> None:
    seen = np.sort(np.concatenate([plan.positions(first, first + updates) for plan in plans]))
    batch = plans[0].batch_size
    np.testing.assert_array_equal(seen, np.arange(first * batch, (first + updates) * batch))


@given(sharings(), st.integers(0, 1000))
def test_ranks_of_a_group_read_that_group_in_order(plans: list[BatchPlan], update: int) -> None:
    for plan in plans:
        passes = [
            plans[rank].positions(update, update + 1).reshape(plan.groups_per_rank, plan.microbatch)
            for rank in plan.group_ranks
        ]
        for together in np.concatenate(passes, axis=1):
            first = together[0]
            assert first % plan.bn_batch_size == 0
            np.testing.assert_array_equal(together, np.arange(first, first + plan.bn_batch_size))


@given(sharings(), st.integers(0, 1000))
def test_offset_is_the_position_in_the_group(plans: list[BatchPlan], update: int) -> None:
    for plan in plans:
        own = plan.positions(update, update + 1)
        assert plan.rank in plan.group_ranks
        assert own[0] % plan.bn_batch_size == plan.offset


@pytest.mark.parametrize(
    ("update", "statistics", "world", "named"),
    [(8, 3, 1, (3, 8)), (12, 4, 2, (2, 3)), (6, 6, 4, (4, 6))],
    ids=["groups in an update", "groups among ranks", "one group among ranks"],
)
def test_batches_that_cannot_be_shared_are_refused(update: int, statistics: int, world: int, named: tuple) -> None:
    with raises_naming(BatchPlanError, *named):
        BatchPlan(update, statistics, world)
