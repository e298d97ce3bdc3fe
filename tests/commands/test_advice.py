"""Check that the commands which messages recommend are accepted."""

import ast
import re
import shlex
from collections.abc import Iterator

import pytest

from harness.cli import COMMANDS, parse_arguments
from harness.core.paths import PACKAGE_FOLDER
from tests.support import CHECKOUT


def list_texts(node: ast.AST) -> Iterator[str]:
    """Yield the strings in code, without docstrings, and with `1` in place of each formatted value."""
    if isinstance(node, ast.JoinedStr):
        yield "".join(str(part.value) if isinstance(part, ast.Constant) else "1" for part in node.values)
    elif isinstance(node, ast.Constant) and isinstance(node.value, str):
        yield node.value
    elif not (isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant)):
        for child in ast.iter_child_nodes(node):
            yield from list_texts(child)


def list_advice(program: str) -> list[list[str]]:
    """Return the arguments of every command of a program that a message quotes."""
    commands = set()
    for file in PACKAGE_FOLDER.rglob("*.py"):
        for text in list_texts(ast.parse(file.read_text())):
            commands.update(re.findall(rf"`{program} ([a-z][^`]*)`", text))
    assert commands
    return [["1" if word == "N" else word for word in shlex.split(command)] for command in sorted(commands)]


@pytest.mark.parametrize("words", list_advice("harness"), ids=" ".join)
def test_a_recommended_command_has_valid_options(words: list[str]) -> None:
    name, *arguments = words
    assert name in COMMANDS
    if arguments:  # a bare name refers to the command, and is not meant to be typed
        options = vars(parse_arguments(words))
        assert not options.get("shorthands"), "an unknown option would be read as a setting"
        assert bool(options.get("retire")) == bool(options.get("reason"))


def test_a_recommended_make_target_exists() -> None:
    targets = re.findall(r"^([\w-]+):", (CHECKOUT / "Makefile").read_text(), re.MULTILINE)
    assert {target for target, *_ in list_advice("make")} <= set(targets)
