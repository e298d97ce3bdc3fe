"""Test `harness list`."""

import sys

import pytest

from harness.cli import main
from tests.support import CHECKOUT
from tests.support.sweeps import saved_file

pytestmark = pytest.mark.usefixtures("own_checkout")


@pytest.mark.parametrize(
    ("kind", "files"),
    [
        ("tables", "tables/table*.yaml"),
        ("recipes", "experiments/recipes/*.yaml"),
        ("profiles", "experiments/profiles/*.yaml"),
    ],
)
def test_every_file_has_a_line_that_describes_it(kind: str, files: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["list", kind]) == 0
    lines = dict(line.split(maxsplit=1) for line in capsys.readouterr().out.splitlines())
    assert lines.keys() == {path.stem for path in CHECKOUT.glob(files)}


def test_lines_fit_a_narrow_terminal(monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> None:
    monkeypatch.setenv("COLUMNS", "60")
    monkeypatch.setattr(sys.stdout, "isatty", lambda: True)
    assert main(["list"]) == 0
    assert max(map(len, capsys.readouterr().out.splitlines())) <= 60


@pytest.mark.usefixtures("outside_checkout")
def test_a_damaged_experiment_hides_no_other(capsys: pytest.CaptureFixture[str]) -> None:
    for name, text in (("damaged", "recipe: ["), ("whole", "recipe: byol_r50_300ep")):
        saved_file(name).parent.mkdir(parents=True)
        saved_file(name).write_text(text)
    assert main(["list", "experiments"]) == 0
    damaged, whole = capsys.readouterr().out.splitlines()
    assert "experiment.yaml" in damaged
    assert "byol_r50_300ep" in whole
