"""Check that untrusted YAML is read as plain data with limits, and refused quickly in one sentence if invalid."""

import tracemalloc
from pathlib import Path

import pytest
import yaml

from harness.config.yaml_document import read_yaml
from harness.core.errors import ConfigError
from tests.support.messages import mentions

LAUGHS = "a0: &a0 [x, x, x, x, x, x, x, x, x]\n" + "".join(
    f"a{i}: &a{i} [{', '.join([f'*a{i - 1}'] * 9)}]\n" for i in range(1, 12)
)


def refuse(path: Path, content: str) -> ConfigError:
    """Return the error for a file with this content, and check that reading the file takes little memory."""
    path.write_text(content, encoding="utf-8")
    tracemalloc.start()
    try:
        with pytest.raises(ConfigError) as caught:
            read_yaml(path)
        assert tracemalloc.get_traced_memory()[1] < 100e6
    finally:
        tracemalloc.stop()
    assert "\n" not in str(caught.value)
    assert len(str(caught.value)) < 500
    return caught.value


@pytest.mark.parametrize(
    ("content", "names"),
    [
        ("x: 1\na: !!python/object/apply:os.system ['touch ran']\n", ["file.yaml:2", "a", "python/object"]),
        ("x: 1\na: !!python/object/new:os.system ['touch ran']\n", ["file.yaml:2", "a", "python/object"]),
        ("x: 1\na: !!python/name:os.system ''\n", ["file.yaml:2", "could not determine a constructor"]),
        ("x: 1\na: !!python/module:os ''\n", ["file.yaml:2", "could not determine a constructor"]),
        ("x: 1\n!!python/name:os.system '': 1\n", ["file.yaml:2", "could not determine a constructor"]),
        ("a: !!set {x, y}\n", ["file.yaml:1", "a", "tag:yaml.org,2002:set"]),
    ],
)
def test_tags_are_refused(content: str, names: list[object], tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that YAML tags that would call Python code are refused, and that the error names their line."""
    monkeypatch.chdir(tmp_path)
    assert mentions(refuse(tmp_path / "file.yaml", content), *names)
    assert not (tmp_path / "ran").exists()


@pytest.mark.parametrize(
    ("content", "names"),
    [
        (LAUGHS, ["file.yaml", 100000]),
        ("a: " + "1" * 200_000, ["file.yaml:1", "a"]),
        ("a: 0x" + "f" * 900_000, ["file.yaml:1", "a"]),
        ("a: 1" + ":10" * 300_000, ["file.yaml:1", "a"]),
        ("a: {" + ", ".join(f"k{i}: 1" for i in range(5_000)) + ", k7: 1}", ["file.yaml:1", "k7"]),
    ],
    ids=["billion laughs", "1", "0x", "1:10", "many keys"],
)
def test_large_files_are_refused(content: str, names: list[object], tmp_path: Path) -> None:
    assert mentions(refuse(tmp_path / "file.yaml", content), *names)


@pytest.mark.parametrize(
    "content",
    ["a: " + "[" * 400_000, "a: " + "{a: " * 200_000, "- " * 400_000 + "x", "? " * 400_000 + "x", "a: &a [*a]"],
    ids=list("[{-?&"),
)
def test_deeply_nested_files_are_refused(content: str, tmp_path: Path) -> None:
    error = refuse(tmp_path / "file.yaml", content)
    assert mentions(error, "file.yaml")
    # libyaml reads ahead over opening brackets, and reaches its own limit first
    cause = yaml.scanner.ScannerError if content.startswith("a: [") else RecursionError
    assert isinstance(error.__context__, cause)


def test_aliases_can_be_used(tmp_path: Path) -> None:
    path = tmp_path / "file.yaml"
    path.write_text("a: &x [1, {b: 2}]\nc: *x\nd: {e: *x}\n")
    assert read_yaml(path).data == {"a": [1, {"b": 2}], "c": [1, {"b": 2}], "d": {"e": [1, {"b": 2}]}}
