"""Test the check of the image decoders, with and without FFCV."""

from __future__ import annotations

import sys

import numpy as np
import pytest

from harness.launch.doctor.decoder import check_decoder


@pytest.mark.ffcv
def test_ffcv_can_be_used_if_it_is_installed() -> None:
    """Check that `harness doctor` finds FFCV usable if it is installed."""
    assert check_decoder().state == "ok"


def test_without_ffcv(monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that `harness doctor` only warns if FFCV is missing, since torchvision then decodes the images."""
    monkeypatch.setitem(sys.modules, "ffcv", None)
    found = check_decoder()
    assert (found.state, found.found.partition(":")[0]) == ("warn", "FFCV is not installed")


@pytest.mark.ffcv
def test_an_ffcv_that_cannot_be_imported(monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that an FFCV that cannot be imported gives a warning, for example if OpenCV's library was removed."""
    monkeypatch.setitem(sys.modules, "harness.data.loading.ffcv_reader", None)
    found = check_decoder()
    assert found.state == "warn"
    assert found.found.startswith("FFCV does not work (")
    assert "libopencv-dev" in found.remedy


def test_a_torchvision_that_decodes_wrongly(monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that `harness doctor` reports a failure if torchvision decodes images wrongly."""
    import torch  # noqa: PLC0415
    from torchvision import io  # noqa: PLC0415

    monkeypatch.setattr(io, "decode_jpeg", lambda _: torch.from_numpy(np.zeros((1, 8, 8), np.uint8)))
    assert check_decoder().state == "fail"
