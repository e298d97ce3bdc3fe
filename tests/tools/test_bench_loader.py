"""Test the exit code of `make bench-loader`, with data loaders whose speed is fixed."""

import sys
from pathlib import Path

import pyarrow
import pyarrow.parquet as pq
import pytest

from bench import loader


@pytest.mark.parametrize(("broken", "exit_code"), [(None, 0), ("ffcv-crops", 1)])
def test_a_loader_that_cannot_be_measured_fails_the_benchmark_even_if_no_goal_needs_it(
    broken: str | None,
    exit_code: int,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    class FixedSpeed:
        def __init__(self, name: str, *_: object) -> None:
            if name == broken:
                raise loader.PeerError("PicklingError")

        def round(self) -> loader.Round:
            return {"images": 256, "wall": 1.0, "cpu": 1.0, "others": 0.0}

        def end(self) -> None:
            pass

    sample = tmp_path / "sample.parquet"
    pq.write_table(pyarrow.table({"image": [b""]}), sample)
    monkeypatch.setattr(loader, "LoaderProcess", FixedSpeed)
    monkeypatch.setattr(sys, "argv", ["loader.py", str(sample)])

    assert loader.main() == exit_code
    assert ("PicklingError" in capsys.readouterr().out) == bool(broken)
