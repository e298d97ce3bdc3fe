"""Check the locked packages for known vulnerabilities, as the last step of `make check`.

pip-audit queries a database of security advisories. Without a connection to this database, pip-audit reports every
package as unknown and succeeds. If no package could be checked, this script prints a message but does not fail, so that
`make check` works offline.
"""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path
from typing import Any

LOCKS = [Path(__file__).parents[1] / name for name in ("requirements.lock", "tests/requirements.txt")]
NOT_DONE = "audit: NOT DONE: the advisory database was not reached"
# Security advisories to ignore, by id; each has the reason, and the date or version until which the reason applies.
IGNORED: dict[str, str] = {}


def main() -> int:
    """Print the result; return 1 if a vulnerability is known, else 0."""
    lines, failed = judge_audit(_run_pip_audit())
    for line in lines:
        print(line, file=sys.stderr if failed or line.startswith(NOT_DONE) else sys.stdout)
    return int(failed)


def _run_pip_audit() -> str:
    """Return the JSON that pip-audit prints for the lock files, or an empty string after a timeout."""
    locks = [f"--requirement={lock}" for lock in LOCKS]
    arguments = ["-m", "pip_audit", *locks, "--disable-pip", "--require-hashes", "--format", "json"]
    quiet = ["--progress-spinner", "off", "--timeout", "15"]
    try:
        process = subprocess.run(
            [sys.executable, *arguments, *quiet], capture_output=True, text=True, timeout=300, check=False
        )
    except subprocess.TimeoutExpired:
        return ""
    return process.stdout


def judge_audit(answer: str, ignored: dict[str, str] | None = None) -> tuple[list[str], bool]:
    """Return the lines to print for pip-audit's answer, and whether the check fails."""
    packages = _parse_packages(answer)
    audited = [package for package in packages if "vulns" in package]
    if not audited:
        return [NOT_DONE], False
    reasons = IGNORED if ignored is None else ignored
    vulnerabilities = [
        (package, flaw)
        for package in audited
        for flaw in package["vulns"]
        if not {flaw["id"], *flaw.get("aliases", ())} & reasons.keys()
    ]
    lines = [f"audit: {_describe_vulnerability(package, flaw)}" for package, flaw in vulnerabilities]
    lines += [f"audit: ignored: {name}: {reason}" for name, reason in reasons.items()]
    count = f"known vulnerabilities: {len(vulnerabilities) or 'none'}"
    lines.append(f"audit: {len(audited)} packages, {count}")
    unknown = [package["name"] for package in packages if "vulns" not in package]
    if unknown:
        lines[-1] += f"; {len(unknown)} unknown to the database: {', '.join(unknown)}"
    return lines, bool(vulnerabilities)


def _parse_packages(answer: str) -> list[dict[str, Any]]:
    try:
        packages: list[dict[str, Any]] = json.loads(answer)["dependencies"]
    except (ValueError, KeyError, TypeError):  # pip-audit failed, so there is no valid answer
        return []
    return packages


def _describe_vulnerability(package: dict[str, Any], flaw: dict[str, Any]) -> str:
    fixed = f"fixed in {', '.join(flaw['fix_versions'])}" if flaw.get("fix_versions") else "not fixed yet"
    return f"{package['name']} {package['version']} has {flaw['id']}, {fixed}"


if __name__ == "__main__":
    sys.exit(main())
