"""Test the random number generator against numpy's own Philox."""

from __future__ import annotations

import numpy as np
from hypothesis import given
from hypothesis import strategies as st

from harness.data.augmentation import philox

word = st.integers(0, 2**64 - 1)


@given(counter=st.tuples(st.integers(0, 2**63), word, word, word), key=st.tuples(word, word))
def test_bits_equal_numpys_philox(counter: tuple[int, ...], key: tuple[int, int]) -> None:
    """Check that the random bits equal those of numpy's implementation in C."""
    key_words, counter_words = np.array(key, dtype=np.uint64), np.array(counter, dtype=np.uint64)
    theirs = np.random.Philox(key=key_words, counter=counter_words).random_raw(8).reshape(2, 4)
    first = np.uint64(counter[0] + 1) + np.arange(2, dtype=np.uint64)  # numpy increments the counter before it draws
    ours = philox.random_words((first, *(np.uint64(each) for each in counter[1:])), key)
    np.testing.assert_array_equal(ours, theirs)


def test_uniform_numbers_are_below_1() -> None:
    """Check that uniform numbers are always below 1, because offsets of crops would otherwise be too large."""
    extremes = philox.to_uniform(np.array([0, 2**64 - 1], dtype=np.uint64))
    assert extremes[0] == 0.0
    assert 1 - 2**-52 < extremes[1] < 1.0


def test_mean_and_deviation_of_uniform_numbers() -> None:
    """Check mean and standard deviation of 40,000 uniform numbers; they would change if some random bits were lost."""
    zero = np.uint64(0)
    u = philox.to_uniform(philox.random_words((np.arange(10_000, dtype=np.uint64), zero, zero, zero), (0, 0)))
    assert abs(u.mean() - 0.5) < 0.01
    assert abs(u.std() - 12**-0.5) < 0.01
