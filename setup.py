"""Add to the package what a checkout has beside it: experiments, tables, examples, the job script and the commit.

All other settings are in pyproject.toml. An editable installation uses the files of its checkout instead.
"""

import shutil
import subprocess
from pathlib import Path

from setuptools import setup
from setuptools.command.build_py import build_py
from setuptools.command.sdist import sdist

FOLDERS = ("experiments", "tables", "examples", "cluster/slurm")
# --git-dir keeps git from naming the commit of another repository, in which this folder may be
COMMIT = "git --git-dir=.git describe --always --abbrev=40 --exclude=* --dirty=+changes"
COMMIT_FILE = "commit.txt"


def read_commit() -> str:
    """Return the commit of this checkout or unpacked source archive, or an empty text if it is unknown."""
    if Path(COMMIT_FILE).exists():
        return Path(COMMIT_FILE).read_text()
    if shutil.which("git") is None:
        return ""
    return subprocess.run(COMMIT.split(), capture_output=True, text=True, check=False).stdout.strip()


class BuildArchive(sdist):
    """Builds the source archive with its commit, which a wheel that is built from the archive cannot ask of git."""

    def make_release_tree(self, base_dir: str, files: list[str]) -> None:
        """Copy the files and the commit to the folder from which the archive is made."""
        super().make_release_tree(base_dir, files)
        Path(base_dir, COMMIT_FILE).write_text(read_commit())


class BuildPackage(build_py):
    """Builds the package with everything that the command `harness` reads, so that it works without a checkout."""

    def run(self) -> None:
        """Copy the modules, the folders in FOLDERS and the commit to the folder from which the wheel is made."""
        if self.editable_mode:
            super().run()
            return
        shutil.rmtree(self.build_lib, ignore_errors=True)  # may contain files that were deleted since an earlier build
        super().run()
        package = Path(self.build_lib, "harness")
        for folder in FOLDERS:
            shutil.copytree(folder, package / folder, ignore=shutil.ignore_patterns("built", "imported", "__pycache__"))
        (package / COMMIT_FILE).write_text(read_commit())


setup(cmdclass={"build_py": BuildPackage, "sdist": BuildArchive})
