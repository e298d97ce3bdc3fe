"""Check that commands end with one sentence if a disk is full or fails, and never take a file there for missing."""

import errno
import os
from pathlib import Path
from unittest.mock import Mock

import pytest
import torch

from harness.cli import main
from harness.config.experiment.reading import read_saved
from harness.config.find_files import EXPERIMENT_FILE
from harness.config.site_settings import experiments_folder
from harness.core.files import write_atomically
from harness.models.resnet import ResNet
from tests.support.failing_storage import STAT, failing
from tests.support.messages import mentions

pytestmark = pytest.mark.usefixtures("checkout", "without_ray")


@pytest.fixture(autouse=True)
def _encoder_file(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    torch.save(ResNet("resnet_tiny", 1, "batch").state_dict(), "encoder.pt")


@pytest.mark.parametrize("command", ["run table5a --seeds 1", "report table5b", "import encoder.pt --as mine"])
def test_a_full_disk(
    command: str, data: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """Check that the sentence names a file, although the error of the system does not."""
    monkeypatch.setenv("HARNESS_DATA", str(data))
    monkeypatch.setattr(Path, "replace", Mock(side_effect=OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))))
    assert main(command.split()) == 2
    assert mentions(capsys.readouterr().err.splitlines()[-1], tmp_path, "No space left on device")


def test_a_full_disk_and_a_read_error_get_different_advice(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    messages = []
    for number in (errno.ENOSPC, errno.EDQUOT, errno.EIO):
        monkeypatch.setattr(Path, "replace", Mock(side_effect=OSError(number, "the same text")))
        assert main(["import", "encoder.pt", "--as", "mine"]) == 2
        messages.append(capsys.readouterr().err.rpartition("the same text")[2])
    full, over_quota, unreadable = messages
    assert full == over_quota != unreadable


def test_an_import_does_not_blame_the_file(capsys: pytest.CaptureFixture[str]) -> None:
    """Check that a read error is retried, and then reported as what it is."""
    with failing("*encoder.pt"):
        assert main(["import", "encoder.pt", "--as", "mine"]) == 2
    assert "encoder.pt: Input/output error" in capsys.readouterr().err
    with failing("*encoder.pt", times=2):
        assert main(["import", "encoder.pt", "--as", "mine"]) == 0


def test_a_saved_experiment_does_not_seem_missing() -> None:
    """Check that its name does not seem free, after which another experiment would overwrite it."""
    write_atomically(experiments_folder() / "mine" / EXPERIMENT_FILE, b"")
    with failing("*/mine/*", calls=STAT), pytest.raises(OSError, match="Input/output error"):
        read_saved("mine")
