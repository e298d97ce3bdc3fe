"""Check that JPEG files can be loaded on a machine where FFCV is missing or cannot be imported."""

import sys
from pathlib import Path

import numpy as np
import pytest

from harness.data.augmentation.random_params import centre_crop_params
from harness.data.loading.loader import Loader
from harness.data.raw_files.synthetic import encode_jpeg
from harness.data.storage.beton import Sample, write_beton


@pytest.mark.parametrize("error", ["ModuleNotFoundError", "OSError"])
def test_images_are_loaded_if_importing_ffcv_fails(error: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "ffcv.py").write_text(f"raise {error}")
    monkeypatch.syspath_prepend(tmp_path)
    for module in ("ffcv", "harness.data.loading.ffcv_reader"):
        monkeypatch.delitem(sys.modules, module, raising=False)
    grey = encode_jpeg(np.full((16, 16, 3), 128, np.uint8))
    write_beton(tmp_path / "grey.beton", "jpeg", [Sample(grey, b"", 0, 0, 16, 16)], 1)

    with Loader(tmp_path / "grey.beton", 1, 8) as loader:
        (batch,) = loader.batches(np.array([0]), lambda _part, _index, *sides: (centre_crop_params(*sides),))
    (crop,) = batch.crops
    assert crop.unique().tolist() == [128]
