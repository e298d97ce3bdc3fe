"""Make text safe to show, without passwords and control characters."""

from __future__ import annotations

import re

_HIDDEN = "***"
_ADDRESS = re.compile(r"[A-Za-z][A-Za-z0-9+.-]*://\S+")
_USER = re.compile(r"(?<=://)(?!/)\S*@")  # match up to the last @, because a password may contain an @ too
_QUERY = re.compile(r"\?\S*")
# Control characters, line separators, and marks that reorder the text around them. Tabs are harmless.
_CONTROL = re.compile(r"[\x00-\x08\x0a-\x1f\x7f-\x9f\u2028-\u202e\u2066-\u2069]")


def mask_secrets(text: object) -> str:
    """Return `text` with the user, password and query of every address in it replaced by `***`."""
    return _ADDRESS.sub(lambda address: _QUERY.sub(f"?{_HIDDEN}", _USER.sub(f"{_HIDDEN}@", address[0])), str(text))


def escape_controls(text: object) -> str:
    """Return `text` with line breaks and other control characters escaped, as `\\n` and `\\x1b`.

    Unescaped text from files of unknown origin could add false lines to the output, or send commands to the terminal.
    """
    return _CONTROL.sub(lambda match: match[0].encode("unicode_escape").decode("ascii"), str(text))
