"""Check the audit of dependencies: it fails for known vulnerabilities, and reports a database that does not answer."""

from __future__ import annotations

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
    ("output", "ignored", "lines", "fails"),
    [
        (answer(CLEAN, CLEAN), {}, ["audit: 2 packages, known vulnerabilities: none"], False),
        (
            answer(CLEAN, HOLED),
            {},
            ["audit: pillow 1.0 has PYSEC-1-1, fixed in 2.0", "audit: 2 packages, known vulnerabilities: 1"],
            True,
        ),
        (
            answer(HOLED),
            {"CVE-1-1": "no image of it is read"},
            ["audit: ignored: CVE-1-1: no image of it is read", "audit: 1 packages, known vulnerabilities: none"],
            False,
        ),
        (
            answer(HOLED),
            {"CVE-2-2": "another"},
            [
                "audit: pillow 1.0 has PYSEC-1-1, fixed in 2.0",
                "audit: ignored: CVE-2-2: another",
                "audit: 1 packages, known vulnerabilities: 1",
            ],
            True,
        ),
        (
            answer(CLEAN, UNKNOWN),
            {},
            ["audit: 1 packages, known vulnerabilities: none; 1 unknown to the database: ours"],
            False,
        ),
        (answer(UNKNOWN, UNKNOWN), {}, ["audit: NOT DONE: the advisory database was not reached"], False),
        ("", {}, ["audit: NOT DONE: the advisory database was not reached"], False),
        ("ERROR: timed out", {}, ["audit: NOT DONE: the advisory database was not reached"], False),
        ("[]", {}, ["audit: NOT DONE: the advisory database was not reached"], False),
    ],
)
def test_every_answer_gives_the_right_sentence(
    output: str, ignored: dict[str, str], lines: list[str], fails: bool
) -> None:
    """Check that "no known vulnerability" and "database not reached" are distinguished, unlike in pip-audit."""
    assert audit.judge_audit(output, ignored) == (lines, fails)


def test_a_known_vulnerability_fails_the_check(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """Check that the audit fails for a known vulnerability, and checks the lock file without installing anything."""
    commands: list[list[str]] = []

    def run(words: list[str], **_options: Any) -> subprocess.CompletedProcess[str]:
        commands.append(words)
        return subprocess.CompletedProcess(words, 1, stdout=answer(HOLED), stderr="Found 1 known vulnerability")

    monkeypatch.setattr(audit.subprocess, "run", run)
    assert audit.main() == 1
    assert "pillow 1.0 has PYSEC-1-1" in capsys.readouterr().err
    assert {"--disable-pip", "--require-hashes", *(f"--requirement={lock}" for lock in audit.LOCKS)} <= set(commands[0])
    assert all(lock.exists() for lock in audit.LOCKS)


def test_ignored_vulnerabilities_have_a_reason() -> None:
    """Check that every ignored vulnerability has a reason."""
    assert all(len(reason) > 20 for reason in audit.IGNORED.values())
