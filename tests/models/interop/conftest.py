"""Define fixtures that import and export encoders in an empty checkout."""

from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
import yaml

from harness.core.from_dict import from_dict
from harness.models.interop.import_options import ImportOptions
from harness.planning.site import Site
from harness.specs.encoders import ImportedEncoderSpec
from harness.specs.run_key import run_key
from harness.study.encoders.exporting import export_encoder
from harness.study.encoders.importing import import_encoder
from harness.tracking.records import RunsFolder


@pytest.fixture
def site(runs: RunsFolder, data: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Site:
    """Return the settings for a checkout that has no tables and no imported encoders."""
    (tmp_path / "checkout" / "experiments" / "recipes").mkdir(parents=True)
    monkeypatch.setenv("HARNESS_ROOT", str(tmp_path / "checkout"))
    monkeypatch.chdir(tmp_path)
    return Site(home=runs.path.parent, data=data, tracking_uri="")


@pytest.fixture
def import_file(site: Site) -> Callable[..., tuple[str, list[str]]]:
    """Return a function that imports a file and returns the run's key and the printed messages."""

    def run(file: Path, name: str = "theirs", **options: Any) -> tuple[str, list[str]]:
        said: list[str] = []
        assert import_encoder(file, name, site.store, "unknown", said.append, ImportOptions(**options)) == name
        described = yaml.safe_load((Path("checkout/experiments/imported") / f"{name}.yaml").read_text())
        del described["source"], described["pretraining_size"]
        return run_key(from_dict(ImportedEncoderSpec, {"kind": "imported", **described})), said

    return run


@pytest.fixture
def export_to_file(site: Site) -> Callable[..., Path]:
    """Return a function that exports a run to a file."""

    def run(key: str, form: str, out: Path) -> Path:
        assert export_encoder(key, form, out, site.store, lambda _: None) == 0
        return out

    return run
