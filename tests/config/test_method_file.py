"""Test how the file of a custom method is read: what follows from it, and which files are refused."""

from __future__ import annotations

from contextlib import chdir
from pathlib import Path

import pytest

from harness.config.method_file import read_method, read_method_copy
from harness.core.custom_code import hash_code
from harness.core.errors import ConfigError
from harness.specs.custom_method import MethodSource
from harness.specs.run_key import to_json_value

HEAD = "from harness.methods import method\n"
ONLINE = f"{HEAD}@method(predictor=False, target='online')\n"
WITH = HEAD + "@method(predictor=False, target='online', {})\ndef f(a, b, weight: float = 1): ...\n"


def read(tmp_path: Path, text: str) -> dict[str, object]:
    """Return the settings that follow from a file with this text."""
    path = tmp_path / "mine.py"
    path.write_text(text)
    with chdir(tmp_path):
        return read_method(path).fixed


def test_a_file_is_read_without_executing_it(tmp_path: Path) -> None:
    """Check which settings follow from a file that would end this process if it were executed."""
    text = (
        f"import os\nimport torch.nn.functional as F\n{HEAD}os._exit(1)\n"
        "@method(target='ema', predictor=True)\n"
        "def mine(p1, p2, z1, z2, a: float = 1, *, b: int = -2, c: bool = True, d: str = 'x'): ...\n"
    )
    found = read(tmp_path, text)
    assert found["objective.settings"] == {"a": 1.0, "b": -2, "c": True, "d": "x"}
    assert isinstance(found["objective.settings"]["a"], float)
    sha256 = hash_code(text.encode())
    assert to_json_value(MethodSource(**found["objective.method"])) == {
        "interface": 1,
        "name": "mine",
        "sha256": sha256,
    }
    assert (found["objective.predictor"], found["objective.target"]) == (True, "ema")


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        ("def f(:", r"^mine.py:1: is not valid Python: "),
        (
            "x = 1",
            r"^mine.py:1: has 0 functions or classes with the decorator @method\(...\), but needs one",
        ),
        (f"{HEAD}@method(False, 'online')\ndef f(a, b): ...", r"^mine.py:2: @method takes its arguments by name"),
        (f"{HEAD}@method(predictor=False)\ndef f(a, b): ...", r"^mine.py:2: target: is missing"),
        (f"{HEAD}@method(predictor=no, target='ema')\ndef f(a): ...", r"^mine.py:2: no must be a plain value"),
        (f"{HEAD}@method(predictor=False, target='none')\ndef f(a): ...", r"^mine.py:2: target: must be one of ema, "),
        (f"{HEAD}@method(predictor=True, target='ema')\ndef f(a, b): ...", r"^mine.py:3: f must have 4 parameters"),
        (f"{ONLINE}def f(a, b, **rest): ...", r"^mine.py:3: f must have 2 parameters without default for the views"),
        (f"{ONLINE}def f(a, b, weight=1.0): ...", r"^mine.py:3: weight needs one of the types bool, int, float, str"),
        (f"{ONLINE}def f(a, b, n: int = 1.5): ...", r"^mine.py:3: n: must be a whole number, not 1.5"),
        (f"{ONLINE}def f(a, b, x: float = 2 ** 3): ...", r"^mine.py:3: 2 \*\* 3 must be a plain value"),
        (WITH.format("bounds={'weigth': (0, 1)}"), r"^mine.py:3: bounds: unknown .* did you mean 'weight'"),
        (WITH.format("loss_range=(1, 0)"), r"^mine.py:3: \(1.0, 0.0\) must be \(lowest, highest\)"),
        (WITH.format("requires=('einops>=0.8',)"), r"^mine.py:3: requires: 'einops>=0.8' must name one version"),
    ],
)
def test_a_mistake_is_reported_with_its_line(text: str, problem: str, tmp_path: Path) -> None:
    """Check the error for each kind of mistake in a file."""
    with pytest.raises(ConfigError, match=problem):
        read(tmp_path, text)


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        (f"{HEAD}@method()\nclass M(Method): ...", r"^mine.py:3: M needs `def __init__\(self, spec, encoder"),
        (f"{HEAD}@method()\nclass M(Method):\n def __init__(self): ...", r"^mine.py:4: .* self, spec and encoder"),
        (f"{HEAD}@method(extra_values=-1)\nclass M(Method): ...", r"^mine.py:2: extra_values: must be at least 0"),
        (WITH.format("symmetric=False"), r"^mine.py:2: symmetric: applies only to a class"),
    ],
)
def test_a_mistake_in_a_class_is_reported(text: str, problem: str, tmp_path: Path) -> None:
    """Check the errors that concern the form of a module."""
    with pytest.raises(ConfigError, match=problem):
        read(tmp_path, text)


def test_an_edited_copy_is_refused(tmp_path: Path) -> None:
    """Check that the copy in the folder of a run is used only if it is the file with which the run was planned."""
    (tmp_path / "method.py").write_text("x = 1")
    sha256 = hash_code(b"x = 1")
    assert read_method_copy(tmp_path / "method.py", sha256) == b"x = 1"
    (tmp_path / "method.py").write_text("x = 2")
    with pytest.raises(ConfigError, match=r"method.py is not the file with which this run was planned"):
        read_method_copy(tmp_path / "method.py", sha256)
    with pytest.raises(ConfigError, match=r"none.py, the method of this run, cannot be read"):
        read_method_copy(tmp_path / "none.py", sha256)


def test_a_recipe_cannot_name_a_file(tmp_path: Path) -> None:
    """Check that views are not taken from whichever folder a later command works in."""
    with pytest.raises(ConfigError, match=r"^mine.py:2: recipe: data.views: .*--set data.views=views.yaml"):
        read(tmp_path, WITH.format("recipe={'data.views': 'views.yaml'}"))
