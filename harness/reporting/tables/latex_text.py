"""Turn any text into LaTeX that pdflatex accepts with its default fonts, and estimate how wide it is printed."""

from __future__ import annotations

import re
import unicodedata
from functools import lru_cache

from harness.core.redaction import escape_controls
from harness.reporting.marks import MARKS
from harness.reporting.tables.number_text import POWER_OF_TEN
from harness.reporting.tables.row_labels import REPLACED_MARK

_MINUS = "\u2212"
_GREEK = (
    "alpha beta gamma delta epsilon zeta eta theta iota kappa lambda mu nu xi pi rho sigma tau upsilon phi chi psi "
    "omega Gamma Delta Theta Lambda Xi Pi Sigma Upsilon Phi Psi Omega"
)
_ACCENTS = dict(
    zip("\u0300\u0301\u0302\u0303\u0304\u0306\u0307\u0308\u030a\u030b\u030c\u0327", "`'^~=u.\"rHvc", strict=True)
)


def _raise_text(latex: str) -> str:
    """Return an exponent at 8 pt; TeX's own exponents would be 6 pt in a table."""
    return f"\\raisebox{{0.8ex}}{{\\fontsize{{8}}{{8}}\\selectfont {latex}}}"


def _look_up_greek(name: str) -> str:
    return unicodedata.lookup(f"GREEK {'SMALL' if name.islower() else 'CAPITAL'} LETTER {name.replace('mbda', 'mda')}")


_ESCAPES = {
    **{letter: f"\\{letter}" for letter in "&%$#_{}"},
    **{_look_up_greek(name): f"$\\{name}$" for name in _GREEK.split()},
    **{mark.symbol: mark.latex for mark in MARKS},
    "\\": "\\textbackslash{}",
    "~": "\\textasciitilde{}",
    "^": "\\textasciicircum{}",
    "<": "\\textless{}",
    ">": "\\textgreater{}",
    "|": "\\textbar{}",
    '"': "''",
    "`": "{`}",  # after ! or ?, it would turn them upside down
    _MINUS: "$-$",
    "✓": "$\\checkmark$",
    "°": _raise_text("$\\circ$"),
    "≈": "$\\approx$",
    "≠": "$\\neq$",
    "≤": "$\\leq$",
    "≥": "$\\geq$",
    "→": "$\\rightarrow$",
    "∞": "$\\infty$",
    "·": "$\\cdot$",
    "±": "$\\pm$",
    "\u00d7": "$\\times$",
    "◊": "$\\Diamond$",
    "\u00b5": "$\\mu$",
    "\u2113": "$\\ell$",
    "²": _raise_text("2"),
    "³": _raise_text("3"),
    "\u00a0": "~",
    "\u2013": "--",
    "—": "---",
    "…": "\\dots{}",
    "\u2018": "{`}",
    "\u2019": "'",
    "“": "{``}",
    "”": "''",
    **{
        letter: f"\\{name}{{}}"
        for letter, name in zip("ßøØæÆœłŁ", ("ss", "o", "O", "ae", "AE", "oe", "l", "L"), strict=True)
    },
}


@lru_cache(maxsize=4096)
def escape_latex(text: str) -> str:
    """Escape a text for LaTeX, in ASCII.

    A hyphen that begins a number becomes a minus sign, and 1e-06 becomes a power of ten. A character that the default
    fonts lack is printed as its code, such as [U+4E2D].
    """
    text = re.sub(r"(?<![\w.-])-(?=\d)", _MINUS, unicodedata.normalize("NFC", escape_controls(text)))
    escaped, end = "", 0
    for power in POWER_OF_TEN.finditer(text):
        factor = "" if float(power[1]) == 1 else f"{power[1]}$\\times$"
        exponent = _raise_text(str(int(power[2])).replace("-", "$-$"))
        escaped += f"{''.join(map(_escape_letter, text[end : power.start()]))}{factor}10{exponent}"
        end = power.end()
    escaped += "".join(map(_escape_letter, text[end:]))
    # at the beginning of a row, [ and * would be read as arguments of the command that ends the row above
    return f"{{}}{escaped}" if escaped.lstrip().startswith(("[", "*")) else escaped


def _escape_letter(letter: str) -> str:
    if letter in _ESCAPES or letter.isascii():
        return _ESCAPES.get(letter, letter)
    base, *accents = list(unicodedata.normalize("NFD", letter))
    if base.isascii() and base.isalpha() and len(accents) == 1 and accents[0] in _ACCENTS:
        return f"\\{_ACCENTS[accents[0]]}{{{base}}}"
    return f"[U+{ord(letter):04X}]"


# Widths in points in Computer Modern at 8 pt, rounded up. Times and most other fonts of papers are narrower.
_WIDTHS = {
    letter: width
    for letters, width in (
        (" ", 2.85),
        ("il.,:;!'[]|`", 2.4),
        ("fj-", 2.85),
        ("rst()I", 3.4),
        ("cez", 3.8),
        ("0123456789ago/?*$\\{}~^J", 4.3),
        ("bdhknpquvxyS", 4.75),
        ("w_BCEFLPRTZ", 6.3),
        ("mM%#", 7.8),
        ('W—…→∞"', 8.8),
        ("†‡§◁", 4.3),
    )
    for letter in letters
}


@lru_cache(maxsize=4096)
def estimate_width(text: str) -> float:
    """Return the width in points that a text has at most, in a font of 8 pt."""
    letters = escape_controls(text)
    width = sum(_WIDTHS.get(letter, 50.0 if _escape_letter(letter).startswith("[U") else 6.8) for letter in letters)
    return width + 4 * len(re.findall(r"(?<![\w.-])-\d", letters)) + 12 * len(POWER_OF_TEN.findall(letters))


def wrap_text(text: str, width: float, longest_word: float) -> list[str]:
    """Break a text into lines of at most `width` points; only words wider than `longest_word` are broken themselves."""
    if estimate_width(text) <= width:
        return [text]
    pieces: list[str] = []
    for word in re.findall(rf"\S+(?: {REPLACED_MARK})?\s*", text):
        if estimate_width(word.strip()) <= longest_word or POWER_OF_TEN.fullmatch(word.strip()):
            pieces.append(word)
            continue
        for part in re.findall(r"[^_/.-]+[_/.-]?|.", word):
            pieces += [part] if estimate_width(part) <= longest_word else list(part)
    lines = [""]
    for piece in pieces:
        limit = width if lines[-1].endswith(" ") else max(width, longest_word)
        if lines[-1] and estimate_width((lines[-1] + piece).strip()) > limit:
            lines.append("")
        lines[-1] += piece
    return [line.strip() for line in lines]
