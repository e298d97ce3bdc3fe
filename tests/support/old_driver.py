"""Make torch behave as on a machine whose GPU has a driver that is too old for it."""

from pathlib import Path

import pytest
import torch

from harness.core import devices

# What the error must name: the versions of the driver, torch and CUDA, torch's own reason, and the remedy.
OLD_DRIVER_NAMES = ("550.54.15", torch.__version__, "13.0", "too old", "HARNESS_TORCH=cuda12 make setup")


def install_old_driver(folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Let torch count one GPU, and fail as soon as it uses this GPU."""

    def refuse(*_arguments: object, **_options: object) -> None:
        raise RuntimeError("The NVIDIA driver on your system is too old (found version 12040). Please update it.")

    (folder / "version").write_text("NVRM version: NVIDIA UNIX x86_64 Kernel Module  550.54.15  Tue Mar  5 2024\n")
    monkeypatch.setattr(devices, "DRIVER_VERSION_FILE", folder / "version")
    monkeypatch.delenv("CUDA_VISIBLE_DEVICES", raising=False)
    monkeypatch.setattr(torch.version, "cuda", "13.0")
    monkeypatch.setattr(torch.cuda, "device_count", lambda: 1)
    monkeypatch.setattr(torch.cuda, "is_available", lambda: False)
    monkeypatch.setattr(torch.cuda, "get_device_properties", refuse)
    monkeypatch.setattr(torch, "ones", refuse)
