"""Test the remedy for a GPU that torch cannot use."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from harness.core.devices import choose_device
from harness.core.errors import ConfigError
from harness.core.gpu_driver import suggest_gpu_remedy
from tests.support.old_driver import OLD_DRIVER_MESSAGE, install_old_driver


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


def test_an_old_driver_leaves_the_cpu_unless_a_gpu_was_requested(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """Check that the user of `harness embed` learns the reason and the remedy in both cases."""
    install_old_driver(tmp_path, monkeypatch)
    assert choose_device(None).type == "cpu"
    assert re.search(OLD_DRIVER_MESSAGE, capsys.readouterr().err)
    with pytest.raises(ConfigError, match=OLD_DRIVER_MESSAGE):
        choose_device("cuda")
