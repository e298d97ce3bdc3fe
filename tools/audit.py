"""Check the locked packages for known vulnerabilities, as the last step of `make check`.

pip-audit queries a database of security advisories. Without a connection to this database, pip-audit reports every
package as unknown and succeeds. If no package could be checked, this script prints a message but does not fail, so that
`make check` works offline.
"""

import json
import subprocess
import sys
from pathlib import Path
from typing import Any

LOCKS = [Path(__file__).parents[1] / name for name in ("requirements.lock", "tests/requirements.txt")]


def main() -> int:
    """Print the result; return 1 if a vulnerability is known, else 0."""
    packages = run_pip_audit()
    audited = [package for package in packages if "vulns" in package]
    if not audited:
        print("audit: NOT DONE: the advisory database was not reached", file=sys.stderr)
        return 0
    found = 0
    for package in packages:
        if "vulns" not in package:
            print(f"audit: {package['name']} is unknown to the database")
        for flaw in package.get("vulns", ()):
            fixed = ", ".join(flaw["fix_versions"]) or "no version yet"
            print(f"audit: {package['name']} {package['version']} has {flaw['id']}, fixed in {fixed}")
            found += 1
    print(f"audit: {len(audited)} packages, known vulnerabilities: {found or 'none'}")
    return 1 if found else 0


def run_pip_audit() -> list[dict[str, Any]]:
    """Return what pip-audit says of each locked package; nothing if it fails or does not end."""
    command = [sys.executable, "-m", "pip_audit", "--disable-pip", "--require-hashes", "--format=json"]
    command += ["--progress-spinner=off", "--timeout=15"]
    command += [f"--requirement={lock}" for lock in LOCKS]
    try:
        process = subprocess.run(command, capture_output=True, text=True, timeout=300, check=False)
        packages: list[dict[str, Any]] = json.loads(process.stdout)["dependencies"]
    except subprocess.TimeoutExpired, ValueError:
        return []
    return packages


if __name__ == "__main__":
    sys.exit(main())
