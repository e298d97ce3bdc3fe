"""Check how the folders of the project are found."""

from pathlib import Path

import pytest

from harness.core import paths
from harness.core.errors import ConfigError
from harness.core.paths import output_root, project_root
from tests.support import CHECKOUT
from tests.support.messages import raises_naming


def test_a_checkout_is_found_from_its_subfolders(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that a checkout is found from its subfolders, and that the code's own one only serves other folders.

    Commands in other folders read the experiments beside the imported code, but write no results there.
    """
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("HARNESS_ROOT", raising=False)
    assert (project_root(), output_root()) == (CHECKOUT, tmp_path.resolve())
    with monkeypatch.context() as moved:
        moved.setattr(paths, "PACKAGE_FOLDER", tmp_path / "harness")
        with raises_naming(ConfigError, tmp_path / "harness", "HARNESS_ROOT"):
            project_root()
    (tmp_path / "experiments" / "recipes").mkdir(parents=True)
    monkeypatch.chdir(tmp_path / "experiments")
    paths.trust_output_root()
    assert project_root() == output_root() == tmp_path.resolve()
    monkeypatch.setenv("HARNESS_ROOT", str(tmp_path / "elsewhere"))
    with raises_naming(ConfigError, tmp_path / "elsewhere", "experiments/recipes"):
        project_root()
