"""Find the git commit of the code that is running."""

from __future__ import annotations

import os
import subprocess
from pathlib import Path

from harness.core.paths import PACKAGE_FOLDER


def current_commit() -> str:
    """Return the commit of the imported code; if files were changed since, "+changes" is added.

    If the code neither is in a checkout nor was installed from one, return HARNESS_COMMIT, or "unknown" if it is not
    set.
    """
    installed_from = PACKAGE_FOLDER / "commit.txt"  # written by setup.py
    commit = installed_from.read_text() if installed_from.exists() else _checkout_commit(PACKAGE_FOLDER.parent)
    return commit or os.environ.get("HARNESS_COMMIT") or "unknown"  # container images contain no checkout


def _checkout_commit(root: Path) -> str:
    """Return the commit of the repository that contains this folder, or an empty text if there is none."""
    checkout = next((folder for folder in (root, *root.parents) if (folder / ".git").exists()), root)
    # The checkout may belong to another user, as in a container. Git refuses to read another user's repository,
    # except if --git-dir names the repository. Git before 2.38 ignores the option `-c safe.directory`.
    git = ["git", f"--git-dir={checkout / '.git'}", f"--work-tree={checkout}"]
    try:
        head, changed = (
            subprocess.run([*git, *arguments], cwd=root, capture_output=True, text=True, check=True).stdout.strip()
            for arguments in (["rev-parse", "HEAD"], ["status", "--porcelain", "--untracked-files=no"])
        )
    except (subprocess.CalledProcessError, FileNotFoundError):
        return ""
    return head + ("+changes" if changed else "")
