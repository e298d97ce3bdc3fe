"""Check the script of `make setup`."""

from __future__ import annotations

import re

from tests.support import CHECKOUT


def test_the_setup_checks_every_hash() -> None:
    """Check that `make setup` verifies the hash of every package that it installs, including uv and setuptools."""
    lines = (CHECKOUT / "tools" / "setup.sh").read_text().splitlines()
    installs = [line for line in lines if "pip install" in line]
    assert len(installs) == 3
    assert all("--require-hashes" in line or line.endswith("--no-deps --editable .") for line in installs)
    (constraint,) = (
        number for number, line in enumerate(lines) if "export UV_BUILD_CONSTRAINT=requirements.lock" in line
    )
    assert constraint < lines.index(installs[1])
    for file, tool in ((CHECKOUT / "tools" / "uv.txt", "uv"), (CHECKOUT / "requirements.lock", "setuptools")):
        assert re.search(rf"^{tool}==\S+ \\\n    --hash=sha256:", file.read_text(), re.MULTILINE), tool
