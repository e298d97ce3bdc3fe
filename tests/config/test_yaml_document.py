"""Test reading YAML files: line numbers of values, repeated keys, and invalid files."""

import tempfile
from pathlib import Path
from types import NoneType
from typing import Any

import pytest
import yaml
from hypothesis import given
from hypothesis import strategies as st

from harness.config.yaml_document import read_yaml
from harness.core.errors import ConfigError
from tests.support.messages import mentions, raises_naming


def _read(tmp_path: Path, text: str | bytes) -> Any:
    path = tmp_path / "file.yaml"
    path.write_bytes(text if isinstance(text, bytes) else text.encode())
    return read_yaml(path)


def test_values_have_line_numbers_and_missing_values_use_their_section(tmp_path: Path) -> None:
    document = _read(tmp_path, "# a comment\na: 1\nb:\n  c.d: [1, 2]\n  e:\n    - x: 1\n      y: 2\n    - 3\n")
    assert document.data == {"a": 1, "b": {"c.d": [1, 2], "e": [{"x": 1, "y": 2}, 3]}}
    lines = {"a": 2, "b": 3, "b.c.d": 4, "b.c.d[1]": 4, "b.e[0]": 6, "b.e[0].y": 7, "b.e[1]": 8}
    assert {key: document.lines[key] for key in lines} == lines
    assert document.where("b.e[0].z.deeper").endswith("file.yaml:6")
    assert document.where("nowhere").endswith("file.yaml:2")
    assert mentions(document.error("b.c.d", "is odd"), "file.yaml:4", "b.c.d", "is odd")


@pytest.mark.parametrize(
    ("text", "names", "context"),
    [
        ("size: 1\nb: 2\nsize: 3\n", ["file.yaml:3", "size"], NoneType),
        ("x:\n  size: 1\n  size: 1\n", ["file.yaml:3", "size"], NoneType),
        ("a: [1\nb: 2\n", ["file.yaml:2"], yaml.YAMLError),
        ("a: 1\n\tb: 2\n", ["file.yaml:2"], yaml.YAMLError),
        ("a: 1\n---\nb: 2\n", ["file.yaml:2", "found another document"], yaml.YAMLError),
        ("a: !!python/object:os.system {}\n", ["file.yaml:1", "tag:yaml.org,2002:python/object"], NoneType),
        ("a: !mine 3\n", ["file.yaml:1", "could not determine a constructor"], yaml.YAMLError),
        ("a: &x {b: 1}\nc: {<<: *x}\n", ["file.yaml:2", "could not determine a constructor"], yaml.YAMLError),
        ("a: &x [*x]\n", ["file.yaml"], RecursionError),
        ("a: *none\n", ["file.yaml:1", "found undefined alias"], yaml.YAMLError),
        ("a: 1\n? [1, 2]\n: 3\n", ["file.yaml:2"], NoneType),
        ("a:\n  b: !!int many\n", ["file.yaml:2", "a.b", "many"], ValueError),
        ("a:\n  b: !!bool maybe\n", ["file.yaml:2", "a.b", "maybe"], KeyError),
        ("a: !!binary aGk=\n", ["file.yaml:1", "binary"], NoneType),
        ('name: "a\\0"\n', ["file.yaml:1", "name"], NoneType),
        ("a: [.inf]\n", ["file.yaml:1", "a[0]", ".inf"], NoneType),
        ("", ["file.yaml:1"], NoneType),
        ("- a\n- b\n", ["file.yaml:1"], NoneType),
        (b"a: \xff\n", ["file.yaml"], UnicodeDecodeError),
        (b"a: \x00\n", ["file.yaml"], yaml.YAMLError),
    ],
)
def test_invalid_yaml_and_repeated_keys_give_one_sentence(
    tmp_path: Path, text: str | bytes, names: list[str], context: type
) -> None:
    """`context` is the error that the sentence replaces; there is none if only our own checks refuse the text."""
    with raises_naming(ConfigError, *names) as caught:
        _read(tmp_path, text)
    assert isinstance(caught.value.__context__, context)
    assert "\n" not in str(caught.value)


def test_a_date_is_text(tmp_path: Path) -> None:
    assert _read(tmp_path, "name: 2024-01-31\n2020-13-45: 1\n").data == {"name": "2024-01-31", "2020-13-45": 1}


def test_numbers_with_a_colon_are_text_rather_than_minutes_and_seconds(tmp_path: Path) -> None:
    assert _read(tmp_path, "epochs: [10:50, 1:30.5, 100]").data == {"epochs": ["10:50", "1:30.5", 100]}


def test_errors_name_a_relative_path(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    with raises_naming(ConfigError, "sub/none.yaml") as caught:
        read_yaml(tmp_path / "sub" / "none.yaml")
    assert "/sub" not in str(caught.value)


_NAMES = st.text("abcxyz.", min_size=1, max_size=4)
_TEXTS = st.text().filter(lambda text: "\0" not in text)
_LEAVES = st.none() | st.booleans() | st.integers() | st.floats(allow_nan=False, allow_infinity=False) | _TEXTS
_VALUES = st.recursive(
    _LEAVES, lambda inner: st.lists(inner, max_size=3) | st.dictionaries(_NAMES, inner, max_size=3), max_leaves=8
)


@pytest.mark.slow
@given(st.dictionaries(_NAMES, _VALUES, min_size=1), st.booleans())
def test_valid_yaml_is_read_like_pyyaml_reads_it(data: dict[str, Any], flow: bool) -> None:
    with tempfile.TemporaryDirectory() as folder:
        text = yaml.safe_dump(data, default_flow_style=flow)
        assert _read(Path(folder), text).data == data


@pytest.mark.slow
@given(st.text("ab:-[]{}?&*!|>'\"#%@`, \n\t.<1e0_~", max_size=30))
def test_any_text_gives_a_document_or_one_sentence(text: str) -> None:
    with tempfile.TemporaryDirectory() as folder:
        try:
            document = _read(Path(folder), text)
        except ConfigError as error:
            assert "file.yaml" in str(error)  # noqa: PT017  # both outcomes are valid
            assert "\n" not in str(error)  # noqa: PT017
        else:
            assert set(document.lines.values()) <= set(range(1, text.count("\n") + 2))
