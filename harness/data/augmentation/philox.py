"""Philox4x64-10, the counter-based random number generator of Salmon et al. (2011), for arrays of counters.

Every random number depends only on a key and a counter, so the numbers for an image can be drawn in any order and on
any machine. numpy.random.Philox is the same generator, but it can only process consecutive counters, not an array of
arbitrary ones.
"""

import numpy as np
from numpy.typing import NDArray

Bits = NDArray[np.uint64]
Words = Bits | np.uint64

ROUNDS = 10
_MULTIPLIERS = (np.uint64(0xD2E7470EE14C6C93), np.uint64(0xCA5A826395121157))
_KEY_STEPS = (0x9E3779B97F4A7C15, 0xBB67AE8584CAA73B)
_MASK = (1 << 64) - 1
_LOW = np.uint64(0xFFFFFFFF)
_HALF = np.uint64(32)


def _multiply(a: Bits, b: np.uint64) -> tuple[Bits, Bits]:
    """Return the upper and lower 64 bits of the 128-bit products a * b, computed from products of 32-bit halves."""
    a_high = a >> _HALF
    a_low = a & _LOW
    b_high = b >> _HALF
    b_low = b & _LOW
    middle = a_high * b_low + (a_low * b_low >> _HALF)
    carry = a_low * b_high + (middle & _LOW)
    return a_high * b_high + (middle >> _HALF) + (carry >> _HALF), a * b


def random_words(counter: tuple[Words, Words, Words, Words], key: tuple[int, int]) -> Bits:
    """Return four random words for each counter, as an array (..., 4).

    `counter` holds the four 64-bit words of each counter, least significant word first, as arrays that broadcast
    against each other. `key` consists of two 64-bit words.
    """
    c0, c1, c2, c3 = np.broadcast_arrays(*counter)
    k0, k1 = key
    for _ in range(ROUNDS):
        high0, low0 = _multiply(c0, _MULTIPLIERS[0])
        high1, low1 = _multiply(c2, _MULTIPLIERS[1])
        c0 = high1 ^ c1 ^ np.uint64(k0)
        c1 = low1
        c2 = high0 ^ c3 ^ np.uint64(k1)
        c3 = low0
        k0 = (k0 + _KEY_STEPS[0]) & _MASK
        k1 = (k1 + _KEY_STEPS[1]) & _MASK
    return np.stack([c0, c1, c2, c3], axis=-1)


def to_uniform(words: Bits) -> NDArray[np.float64]:
    """Convert random words to numbers in [0, 1); only the upper 53 bits are used, because a float64 holds no more."""
    return (words >> np.uint64(11)).astype(np.float64) * 2.0**-53
