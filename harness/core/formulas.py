"""Show the LaTeX in labels and captions where there is no LaTeX: on a terminal, in Markdown, HTML and figures.

The commands that are known here are also those that may reach a .tex file from a stranger's label or caption.
"""

import re
import unicodedata
from itertools import groupby
from operator import attrgetter
from typing import NamedTuple

SCRIPT_SIGNS = {"sub": "_", "sup": "^"}
FORMULA = re.compile(r"((?<!\\)\$(?:\\.|[^$\\])+\$)")
# Our own labels write τ_base without LaTeX. Lowering only a part of a number, as in λ_1.5, would change the number.
PLAIN_SUBSCRIPT = r"_([A-Za-z0-9]+)(?![A-Za-z0-9]|[.,+-]\d)"
_GREEK_SUBSCRIPT = re.compile(rf"(?<=[\u0391-\u03c9]){PLAIN_SUBSCRIPT}")
_GREEK = (
    "alpha beta gamma delta epsilon zeta eta theta iota kappa lambda mu nu xi pi rho sigma tau upsilon phi chi psi "
    "omega Gamma Delta Theta Lambda Xi Pi Sigma Upsilon Phi Psi Omega"
)


def _look_up_greek(name: str) -> str:
    case = "SMALL" if name.islower() else "CAPITAL"
    return unicodedata.lookup(f"GREEK {case} LETTER {name.replace('mbda', 'mda')}")


# the characters that LaTeX has only in formulas, by the names of their commands
SYMBOLS = {
    **{name: _look_up_greek(name) for name in _GREEK.split()},
    "approx": "≈",
    "cdot": "·",
    "checkmark": "✓",
    "dagger": "†",
    "ddagger": "‡",
    "ell": "\u2113",
    "geq": "≥",
    "in": "∈",
    "infty": "∞",
    "leq": "≤",
    "nabla": "∇",
    "neq": "≠",
    "pm": "±",
    "rightarrow": "→",
    "sim": "\u223c",
    "times": "\u00d7",
}
_SYNONYMS = {"varepsilon": "epsilon", "varphi": "phi", "ge": "geq", "le": "leq", "ne": "neq", "to": "rightarrow"}
_OPERATORS = ("cos", "exp", "log", "max", "min", "sin")
_ACCENTS = {"bar": "\u0304", "hat": "\u0302", "tilde": "\u0303"}
_SMALL = {
    "sub": dict(zip("0123456789+-", "₀₁₂₃₄₅₆₇₈₉₊₋", strict=True)),
    "sup": dict(zip("0123456789+-", "⁰¹²³⁴⁵⁶⁷⁸⁹⁺⁻", strict=True)),
}
_FONT = re.compile(r"\\(?:math(?:rm|it|bf|sf|tt|cal|bb)|text(?:rm|it|bf|sf|tt|sc)?|emph|boldsymbol|operatorname)(?=\{)")
# A root or fraction fits on one line only if its operands are single numbers or letters, and nothing touches it.
_OPERAND = r"\{(√?(?:[\d.]+|\w[\u0302-\u0304]?))\}"
_ROOT = re.compile(rf"(?<![_^])\\sqrt{_OPERAND}(?![\w^])")
_FRACTION = re.compile(rf"(?<![\w^}}])\\frac{_OPERAND}{_OPERAND}(?![\w^{{])")
_SCRIPT = re.compile(r"([_^])(\{[^{}]*\}|[^{}])")

# The LaTeX that a stranger may write. Each command is whole within its formula or braces, because a label also replaces
# its occurrences in other texts: a bare `\in` would turn an escaped `\input` into a command.
_MORE_SYMBOLS = (
    "ast circ downarrow langle ldots left ln lVert mid odot overline partial prime propto rangle right rVert star sum "
    "top uparrow vartheta vec Vert"
)
_MATH_COMMANDS = (*SYMBOLS, *_SYNONYMS, *_OPERATORS, *_ACCENTS, *_MORE_SYMBOLS.split(), "frac", "sqrt")
_ESCAPE = r"\\[%&#$_{} ,;:]"
_HARMLESS_IN_FORMULA = re.compile(
    rf"{_ESCAPE}|\\[|!]|{_FONT.pattern}|\\(?:{'|'.join(_MATH_COMMANDS)})(?![A-Za-z@])|[_^]"
)
_HARMLESS_IN_TEXT = re.compile(rf"{_ESCAPE}|{_FONT.pattern}|\\(?:cite[pt]?|ref)\{{[A-Za-z0-9:_.,-]+\}}")


class Piece(NamedTuple):
    """A part of a text. `script` is `sub` or `sup`, as in HTML, or else empty."""

    text: str
    script: str = ""


def is_harmless_latex(text: str) -> bool:
    r"""Return whether a text has only known symbols, fonts and citations, so that it need not be trusted.

    >>> is_harmless_latex(r"Decay $\tau_{\mathrm{base}}$, as in \cite{grill2020}"), is_harmless_latex(r"$\input{x}$")
    (True, False)
    """
    # TeX reads ^^5c as a backslash, and [ or * as an argument of the command that ends the row above
    if "^^" in text or text.lstrip().startswith(("[", "*")) or not text.isprintable():
        return False
    formulas = [_HARMLESS_IN_FORMULA.sub(" ", formula[1:-1]) for formula in FORMULA.findall(text)]
    words = _HARMLESS_IN_TEXT.sub(" ", FORMULA.sub("?", text))
    return all(map(_is_inert, (words, *formulas)))


def _is_inert(text: str) -> bool:
    """Return whether a text has no character that LaTeX interprets, apart from braces that close within it."""
    depth = 0
    for letter in text:
        depth += (letter == "{") - (letter == "}")
        if depth < 0 or letter in "\\$&#^_":
            return False
    return depth == 0


def to_plain_text(text: str) -> str:
    r"""Return text for a terminal: `$\tau_{\mathrm{min}}^2$` as `τ_min²`. Unicode lacks many lowered letters."""
    plain = ""
    for piece, script in split_scripts(text):
        if not script:
            plain += piece
        elif set(piece) <= _SMALL[script].keys():
            plain += "".join(_SMALL[script][letter] for letter in piece)
        else:
            plain += SCRIPT_SIGNS[script] + (piece if piece.isalnum() else f"({piece})")
    return plain


def split_scripts(text: str) -> list[Piece]:
    """Replace LaTeX commands by characters, and split the text at its subscripts and superscripts.

    Unknown LaTeX stays as it is. Text between two scripts is one piece, because its escapes can depend on neighbours.
    """
    pieces: list[Piece] = []
    for part in FORMULA.split(text):
        pieces += _read_formula(part) if FORMULA.fullmatch(part) else _read_words(part)
    pieces = [piece for piece in pieces if piece.text]
    joined = []
    for script, neighbours in groupby(pieces, key=attrgetter("script")):
        joined.append(Piece("".join(piece.text for piece in neighbours), script))
    return joined


def _read_words(text: str) -> list[Piece]:
    """Return the pieces of the text between two formulas."""
    text = re.sub(r"~(?=\\(?:cite|ref))", " ", text)
    text = re.sub(r"\\cite[a-z]*\{([^{}]*)\}", r"[\1]", text)
    text = re.sub(_FONT.pattern + r"\{([^{}]*)\}", r"\1", text)
    parts = _GREEK_SUBSCRIPT.split(_replace_escapes(text))
    return [Piece(part, "sub" if place % 2 else "") for place, part in enumerate(parts)]


def _read_formula(formula: str) -> list[Piece]:
    """Return the pieces of a formula, or the formula as it was written if we cannot show all of it."""
    text = _FONT.sub("", formula[1:-1])
    text = re.sub(r"\\([A-Za-z]+)(?: (?=[A-Za-z]))?", _replace_command, text)
    text = re.sub(r"\\(bar|hat|tilde)\{(.)\}", lambda accent: accent[2] + _ACCENTS[accent[1]], text)
    text = _ROOT.sub(r"√\1", text)
    text = _FRACTION.sub(r"\1/\2", text)
    if re.search(r"\\[A-Za-z_]", text):
        return [Piece(formula)]
    text = re.sub(r"(?<![_^])\{([^{}]*)\}", r"\1", _replace_escapes(text))

    pieces = []
    start = 0
    for found in _SCRIPT.finditer(text):
        pieces.append(Piece(text[start : found.start()]))
        pieces.append(Piece(found[2].strip("{}"), "sub" if found[1] == "_" else "sup"))
        start = found.end()
    pieces.append(Piece(text[start:]))
    if any(re.search(r"[\\{}]", piece.text) for piece in pieces):
        return [Piece(formula)]
    return pieces


def _replace_command(command: re.Match[str]) -> str:
    name = _SYNONYMS.get(command[1], command[1])
    if name in _OPERATORS:
        return command[0].replace(f"\\{name}", f"{{{name}}}")  # the braces keep a subscript together
    return SYMBOLS.get(name, command[0])


def _replace_escapes(text: str) -> str:
    r"""Replace an escaped character, as in `5\,\%`, by the character, and each of LaTeX's spaces by a space."""
    return re.sub(r"\\([%&#$_])|\\[ ,;:]", lambda escape: escape[1] or " ", text)
