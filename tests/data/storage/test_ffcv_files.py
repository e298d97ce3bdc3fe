"""Test the errors for files from FFCV's own writer, such as those of ffcv-imagenet."""

from pathlib import Path

import pytest

from harness.cli import main
from harness.core.errors import DataError
from harness.data.storage.ffcv_files import refuse_ffcv_files
from harness.data.storage.prepared_dataset import open_dataset
from tests.support.messages import mentions, raises_naming

pytestmark = pytest.mark.usefixtures("outside_checkout")


@pytest.fixture
def folder() -> Path:
    folder = Path("imagenet")
    folder.mkdir()
    for name in ("train_500_0.50_90.ffcv", "val.beton"):
        (folder / name).write_bytes(b"\x02\x00")
    return folder


@pytest.mark.parametrize("name", ["", "val.beton"], ids=["folder", "file"])
@pytest.mark.parametrize("command", ["prepare imagenet --source", "prepare mine --imagefolder", "sweep byol --data"])
def test_ffcv_files_are_refused_with_the_reason(
    command: str, name: str, folder: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main([*command.split(), f"./{folder / name}"]) == 2
    assert mentions(capsys.readouterr().err, "FFCV", "file names")


def test_ffcv_files_do_not_pass_as_a_prepared_dataset(folder: Path) -> None:
    with raises_naming(DataError, "FFCV", "file names"):
        open_dataset("imagenet", folder.parent)


def test_ffcv_files_may_lie_beside_the_original_images(folder: Path) -> None:
    with raises_naming(DataError, "FFCV"):
        refuse_ffcv_files(folder)
    (folder / "train").mkdir()
    refuse_ffcv_files(folder)
