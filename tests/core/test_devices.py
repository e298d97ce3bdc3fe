"""Test that several small arrays are copied to a device together."""

from __future__ import annotations

import numpy as np
import torch
from hypothesis import given, settings
from hypothesis import strategies as st
from hypothesis.extra import numpy as arrays_of

from harness.core.devices import copy_arrays_to_device

TYPES = (np.bool_, np.uint8, np.int64, np.float32, np.float64)
SHAPES = arrays_of.array_shapes(min_dims=1, max_dims=2, min_side=0, max_side=5)


@settings(deadline=None)
@given(st.lists(st.sampled_from(TYPES).flatmap(lambda kind: arrays_of.arrays(kind, SHAPES)), max_size=6))
def test_arrays_keep_their_type_and_shape(arrays: list[np.ndarray]) -> None:
    """Check that arrays keep their types and shapes when they are copied to a device together.

    The `meta` device stores no values, so only types and shapes are compared.
    """
    named = {str(number): array for number, array in enumerate(arrays)}
    there = copy_arrays_to_device(named, torch.device("meta"))
    expected = [(torch.Size(array.shape), torch.from_numpy(array).dtype) for array in arrays]
    assert [(x.shape, x.dtype) for x in there.values()] == expected
