"""Check the schedules of learning rate and tau against BYOL's released code, and at their first and last update."""

import numpy as np
import pytest

from harness.methods.byol import cosine_tau
from harness.specs.optimizers import peak_learning_rate
from harness.training.schedules import step_decay, total_updates, warmup_and_decay
from tests.support import GOLDEN_FOLDER

GOLDEN = np.load(GOLDEN_FOLDER / "reference_schedules.npz")
IMAGES = 1281167
BATCH = 4096


@pytest.mark.parametrize(("epochs", "base", "tau_base"), [(300, 0.3, 0.99), (1000, 0.2, 0.996)])
def test_rates_and_taus_equal_the_release(epochs: int, base: float, tau_base: float) -> None:
    total = total_updates(epochs, IMAGES, BATCH)
    warmup = total_updates(10, IMAGES, BATCH)
    assert [total, warmup] == GOLDEN[f"sched{epochs}_total_warmup"].tolist()
    peak = peak_learning_rate(base, BATCH)
    steps = GOLDEN[f"sched{epochs}_steps"].tolist()
    rates = [warmup_and_decay(k, total, warmup, peak) for k in steps]
    taus = [cosine_tau(k, total, tau_base) for k in steps]
    # the tolerances allow for rounding, because BYOL's released code computes in float32
    np.testing.assert_allclose(rates, GOLDEN[f"sched{epochs}_lr"], rtol=1e-5, atol=1e-6)
    np.testing.assert_allclose(taus, GOLDEN[f"sched{epochs}_tau"], rtol=0, atol=1e-6)


def test_a_tau_of_0_stays_0() -> None:
    assert [cosine_tau(step, 100, 0.0) for step in (0, 50, 100)] == [0, 0, 0]


def test_the_learning_rate_starts_and_ends_at_0() -> None:
    assert warmup_and_decay(0, 100, 10, 2.0) == 0
    assert warmup_and_decay(5, 100, 10, 2.0) == pytest.approx(1.0)
    assert warmup_and_decay(10, 100, 10, 2.0) == pytest.approx(2.0)
    assert warmup_and_decay(55, 100, 10, 2.0) == pytest.approx(1.0)
    assert warmup_and_decay(100, 100, 10, 2.0) == pytest.approx(0.0)
    assert warmup_and_decay(101, 100, 10, 2.0) == pytest.approx(0.0)
    assert cosine_tau(0, 100, 0.99) == pytest.approx(0.99)
    assert cosine_tau(100, 100, 0.99) == 1


def test_without_a_warm_up_the_learning_rate_starts_at_its_peak() -> None:
    assert warmup_and_decay(0, 100, 0, 2.0) == pytest.approx(2.0)


def test_batches_continue_across_epochs() -> None:
    """Check that a batch can contain images of two epochs, so that no images are dropped."""
    assert total_updates(3, 10, 4) == 7


def test_adams_learning_rate_does_not_depend_on_the_batch_size() -> None:
    assert peak_learning_rate(3e-4, 128, "adam") == 3e-4
    assert peak_learning_rate(0.3, 4096, "lars") == peak_learning_rate(0.3, 4096) == pytest.approx(4.8)


def test_a_learning_rate_without_decay() -> None:
    """Check that the learning rate of the RAFT paper is constant after the warm-up."""
    rates = [warmup_and_decay(k, 100, 10, 2.0, "none") for k in range(100)]
    assert rates[:10] == [warmup_and_decay(k, 100, 10, 2.0) for k in range(10)]
    assert set(rates[10:]) == {2.0}


def test_a_learning_rate_falls_to_a_tenth_at_each_drop() -> None:
    """Check the update at which each drop of the learning rate occurs in segmentation and detection."""
    wanted = [(0, 0.1), (20_999, 0.1), (21_000, 0.01), (26_999, 0.01), (27_000, 0.001), (29_999, 0.001)]
    for update, rate in wanted:
        assert step_decay(update, 30_000, 0.1, (0.7, 0.9)) == pytest.approx(rate, rel=1e-12)
    drops = (2 / 3, 0.8)
    for update, rate in [(999_999, 1e-3), (1_000_000, 1e-4), (1_199_999, 1e-4), (1_200_000, 1e-5)]:
        assert step_decay(update, 1_500_000, 1e-3, drops) == pytest.approx(rate, rel=1e-12)
    assert step_decay(99, 100, 0.3, ()) == 0.3
