"""Check whether results can be traced to a commit."""

from __future__ import annotations

from harness.core.errors import CheckResult, ok, warn
from harness.tracking.git_commit import current_commit


def check_checkout() -> CheckResult:
    """Report the commit that is checked out, and whether any files were changed since."""
    found, plus, _ = current_commit().partition("+")
    if found == "unknown":
        remedy = "run from a clone of the repository, with git installed"
        return warn("checkout", "the commit is unknown, so results cannot be traced to it", remedy)
    if plus:
        return warn("checkout", f"{found[:12]} with changes, so results cannot be traced to a commit", "commit them")
    return ok("checkout", f"commit {found[:12]}, unchanged")
