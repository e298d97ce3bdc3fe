"""Test the remedy for a GPU that torch cannot use."""

from __future__ import annotations

import pytest

from harness.core.devices import suggest_gpu_remedy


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
    """Check that another torch is advised only where it helps, and another driver only where it is too old."""
    assert suggest_gpu_remedy(driver, build).startswith(beginning)
