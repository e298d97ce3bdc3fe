"""Check the copying of arrays to a device, and the remedy for a GPU that torch cannot use."""

from __future__ import annotations

import numpy as np
import pytest
import torch
from hypothesis import given, settings
from hypothesis import strategies as st
from hypothesis.extra import numpy as arrays_of

from harness.core.devices import copy_arrays_to_device, suggest_gpu_remedy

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


@pytest.mark.parametrize(
    ("driver", "build", "beginning"),
    [
        ("570.86.15", "13.0", "run `HARNESS_TORCH=cuda12 make setup`"),
        ("525.60.13", "13.0", "run `HARNESS_TORCH=cuda12 make setup`"),
        ("470.57", "13.0", "install a driver for CUDA 13.0 (580 or later)"),
        ("470.57", "12.8", "install a driver for CUDA 12.8 (525 or later)"),
        (None, "13.0", "install a driver"),
        ("unknown", "13.0", "install a driver"),
        ("580.65.06", "14.0", "install a driver for CUDA 14.0"),
        ("580.65.06", "13.0", "check with `nvidia-smi`"),
        ("580.65.06", None, "`make setup` installs torch with CUDA"),
    ],
)
def test_the_remedy_fits_the_driver(driver: str | None, build: str | None, beginning: str) -> None:
    assert suggest_gpu_remedy(driver, build).startswith(beginning)
