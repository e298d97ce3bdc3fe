"""Check the audit of dependencies: it fails for known vulnerabilities, and reports a database that does not answer."""

import json
import subprocess
from typing import Any

import pytest

from tools import audit

CLEAN = {"name": "torch", "version": "2.11.0", "vulns": []}
HOLE = {"id": "PYSEC-1-1", "aliases": ["CVE-1-1", "GHSA-x"], "fix_versions": ["2.0"], "description": "d"}
HOLED = {"name": "pillow", "version": "1.0", "vulns": [HOLE]}
UNKNOWN = {"name": "ours", "skip_reason": "Dependency not found on PyPI and could not be audited: ours (1)"}


def answer(*packages: dict[str, Any]) -> str:
    return json.dumps({"dependencies": packages, "fixes": []})


@pytest.mark.parametrize(
    ("output", "code", "is_audited"),
    [
        (answer(CLEAN, UNKNOWN), 0, True),
        (answer(CLEAN, HOLED), 1, True),
        (answer(UNKNOWN, UNKNOWN), 0, False),
        ("", 0, False),
    ],
    ids=["clean", "vulnerable", "offline", "crashed"],
)
def test_a_vulnerability_fails_and_no_answer_is_not_taken_for_a_clean_one(
    output: str, code: int, is_audited: bool, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(subprocess, "run", lambda words, **_: subprocess.CompletedProcess(words, 1, stdout=output))
    assert audit.main() == code
    result, warning = capsys.readouterr()
    assert (bool(result), bool(warning)) == (is_audited, not is_audited)
    assert (HOLE["id"] in result) == (code == 1)
