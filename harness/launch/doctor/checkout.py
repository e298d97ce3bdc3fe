"""Check whether results can be traced to a commit."""

from __future__ import annotations

from harness.core.check_result import CheckResult, ok_result, warn_result
from harness.tracking.git_commit import current_commit


def check_checkout() -> CheckResult:
    """Report the commit that is checked out, and whether any files were changed since."""
    revision, modified, _ = current_commit().partition("+")
    if revision == "unknown":
        remedy = "run from a clone of the repository, with git installed"
        return warn_result("checkout", "the commit is unknown, so results cannot be traced to it", remedy)
    if modified:
        return warn_result(
            "checkout", f"{revision[:12]} with changes, so results cannot be traced to a commit", "commit them"
        )
    return ok_result("checkout", f"commit {revision[:12]}, unchanged")
