"""Hash Python source by what it does: docstrings, comments and formatting do not count."""

from __future__ import annotations

import ast
import hashlib


def hash_syntax(source: str | bytes) -> str:
    """Return the SHA-256 of the syntax tree of some source; raise SyntaxError if it has none."""
    words: list[str] = []
    _write_tree(ast.parse(source), words)
    return hashlib.sha256(" ".join(words).encode()).hexdigest()


def _write_tree(node: ast.AST, words: list[str]) -> None:
    """Append the words that describe a syntax tree.

    Unlike `ast.dump`, this gives the same words in all versions of Python, because it leaves out empty fields, which
    new versions add.
    """
    words.append(type(node).__name__)
    for field in node._fields:
        value = getattr(node, field)
        if value is None or value == [] or field == "ctx":  # the place of a name says whether it is read or written
            continue
        words.append(field)
        items = value if isinstance(value, list) else [value]
        if isinstance(node, ast.JoinedStr):  # some versions of Python 3.12 add empty parts to an f-string
            items = [item for item in items if not (isinstance(item, ast.Constant) and item.value == "")]
        for item in items:
            is_docstring = isinstance(item, ast.Expr) and isinstance(item.value, ast.Constant)
            if not isinstance(item, ast.AST):
                words.append(ascii(item))
            elif not is_docstring:
                _write_tree(item, words)
    words.append(")")
