"""Check the collapse diagnostics on inputs with known results."""

from __future__ import annotations

from contextlib import closing

import numpy as np
import pytest
import torch

from harness.data.storage.prepared_dataset import Dataset
from harness.specs.diagnosis import COLLAPSED_BELOW_RANK, COLLAPSED_BELOW_SPREAD, LAST_REPORTS, is_collapsed
from harness.training.diagnostics import (
    alignment,
    effective_rank,
    mean_norm,
    projection_spread,
    uniformity,
)
from harness.training.distributed import Ranks
from harness.training.pretraining import Pretraining
from tests.support.runs.small_pretrainings import BYOL, pretrain_spec


def test_evenly_distributed_directions_have_spread_1() -> None:
    """Check that the spread is 1 for evenly distributed vectors: exactly for unit vectors +-e_i, nearly for noise."""
    frame = torch.cat([torch.eye(16), -torch.eye(16)])
    assert projection_spread(3 * frame) == pytest.approx(1, abs=1e-12)
    noise = torch.randn(20_000, 16, generator=torch.Generator().manual_seed(0))
    assert projection_spread(noise) == pytest.approx(1, abs=0.01)


def test_equal_directions_have_spread_0_and_rank_1() -> None:
    """Check that fully collapsed representations have spread 0 and effective rank 1."""
    same = torch.ones(32, 16) * torch.linspace(0.1, 5, 32)[:, None]  # different lengths, but the same direction
    assert projection_spread(same) == pytest.approx(0, abs=1e-6)
    assert effective_rank(same) == pytest.approx(1, abs=1e-6)


@pytest.mark.parametrize("counts", [(1, 1, 1, 1), (5, 1, 1, 1), (7, 0, 0, 0), (100, 50, 2, 1)])
def test_effective_rank_of_a_known_spectrum(counts: tuple[int, ...]) -> None:
    """Check the effective rank of vectors whose singular values are known.

    Each unit vector e_i and its negative occur n_i times, so the singular values are sqrt(2 n_i).
    """
    frame = torch.cat([sign * torch.eye(4).repeat_interleave(torch.tensor(counts), 0) for sign in (1, -1)])
    values = np.sqrt([2 * n for n in counts if n])
    p = values / values.sum()
    assert effective_rank(frame) == pytest.approx(np.exp(-(p * np.log(p)).sum()), rel=1e-9)


def test_mean_norm() -> None:
    """Check the mean norm of vectors, also for norms as large as in the paper's Figure 7 (3e6)."""
    assert mean_norm(torch.tensor([[3.0, 4.0], [0.0, 0.0], [6e6, 8e6]])) == pytest.approx((5 + 0 + 1e7) / 3)


def test_a_pretraining_reports_the_lengths_of_representations_and_projections(digits: Dataset) -> None:
    with closing(Pretraining(pretrain_spec(BYOL), digits, Ranks.join(8, 8))) as task:
        batch = next(task.feed(0))
        first_view, _ = batch.microbatches[0]
        with torch.no_grad():
            representations, projections = task.state.method.online(first_view)
        task.update(0, batch)
        reported = task.last_metrics()
    assert reported["representation_norm"] == pytest.approx(np.linalg.norm(representations, axis=1).mean(), rel=1e-5)
    assert reported["projection_norm"] == pytest.approx(np.linalg.norm(projections, axis=1).mean(), rel=1e-5)


def test_alignment_of_independent_views() -> None:
    """Check that independent views have alignment 2 / 128 = 1.56e-2, as in RAFT's Table 3."""
    first, second = torch.randn(2, 20_000, 128, generator=torch.Generator().manual_seed(0))
    assert alignment(first, 9 * second) == pytest.approx(1.56e-2, abs=1e-4)


def test_alignment_of_equal_and_opposite_views() -> None:
    """Check that alignment ignores lengths: in 8 dimensions, it is 0 for equal and 4 / 8 for opposite directions."""
    z = torch.randn(16, 8, generator=torch.Generator().manual_seed(0))
    assert alignment(z, 3 * z) == pytest.approx(0, abs=1e-13)
    assert alignment(z, -z) == pytest.approx(4 / 8)


def test_uniformity_equals_a_double_loop() -> None:
    """Check uniformity against a double loop: log of the mean over pairs i != j of exp(-2 |u_i - u_j|^2)."""
    z = torch.randn(9, 4, dtype=torch.float64, generator=torch.Generator().manual_seed(0))
    u = (z / z.norm(dim=1, keepdim=True)).numpy()
    pairs = [np.exp(-2 * ((u[i] - u[j]) ** 2).sum()) for i in range(9) for j in range(9) if i != j]
    assert uniformity(5 * z) == pytest.approx(np.log(np.mean(pairs)), abs=1e-12)


def test_uniformity_at_both_ends_of_its_range() -> None:
    """Check uniformity at both ends of the RAFT paper's range: 0 for equal projections, near -4 for uniform ones."""
    assert uniformity(torch.ones(32, 16)) == pytest.approx(0, abs=1e-9)
    noise = torch.randn(1000, 512, generator=torch.Generator().manual_seed(0))
    assert uniformity(noise) == pytest.approx(-4, abs=0.05)


@pytest.mark.parametrize(
    ("spread_of", "rank_of", "flag"),
    [
        (1.0, 10.0, False),
        (COLLAPSED_BELOW_SPREAD * 0.99, 10.0, True),
        (COLLAPSED_BELOW_SPREAD * 1.01, 10.0, False),
        (1.0, COLLAPSED_BELOW_RANK * 0.99, True),
        (1.0, COLLAPSED_BELOW_RANK * 1.01, False),
    ],
)
def test_a_run_collapses_if_either_number_is_too_low(spread_of: float, rank_of: float, flag: bool) -> None:
    """Check that a run counts as collapsed if its spread or its effective rank is below the threshold."""
    assert is_collapsed([spread_of] * LAST_REPORTS, [rank_of] * LAST_REPORTS) is flag


def test_only_the_last_reports_of_a_run_count() -> None:
    """Check that only the last reports of a run decide whether it has collapsed."""
    recovered, died = [0.0] * 20 + [1.0] * LAST_REPORTS, [1.0] * 20 + [0.0] * LAST_REPORTS
    assert not is_collapsed(recovered, [10.0] * len(recovered))
    assert is_collapsed(died, [10.0] * len(died))
