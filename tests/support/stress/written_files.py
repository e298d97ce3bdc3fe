"""Read the files that commands write for experiments, and tell to which experiment each file belongs."""

from collections.abc import Collection
from pathlib import Path
from typing import NamedTuple

from tests.support.stress.workspace import Workspace

TABLE = "table5b"
DEFAULT_PROFILE = "laptop"
OTHER_PROFILE = "short"
PROFILES = (DEFAULT_PROFILE, OTHER_PROFILE)
_BUILT = "tables/built"
_FOLDERS = (_BUILT, "home/experiments")
_TABLE_SUFFIXES = (".csv", ".md", ".tex")

Files = dict[Path, bytes]  # by their path in the checkout


class Target(NamedTuple):
    """An experiment with its profile. Only a table of the papers can have several."""

    name: str
    profile: str

    def __str__(self) -> str:
        return f"{self.name} ({self.profile})"

    def owns(self, file: Path) -> bool:
        if file.is_relative_to(_BUILT):
            return file.name.partition(".")[0] == self.name and file.parts[2].partition("-")[0] == self.profile
        return file.parts[2] == self.name

    @property
    def folder(self) -> Path:
        return Path(_BUILT, self.profile) if self.name == TABLE else Path("home/experiments", self.name)


def read_files(workspace: Workspace) -> Files:
    """Return the definitions and reports of all experiments."""
    files = {}
    for folder in _FOLDERS:
        for file in (workspace.root / folder).rglob("*"):
            path = file.relative_to(workspace.root)
            is_hidden = any(part.startswith(".") for part in path.parts)
            if file.is_file() and not is_hidden:
                files[path] = file.read_bytes()
    return files


def read_tables(workspace: Workspace, target: Target) -> Files:
    """Return an experiment's tables in all formats, with their notes and macros."""
    files = read_files(workspace)
    reports = [file for file in files if target.owns(file) and "-from-" not in str(file)]
    return {file: files[file] for file in reports if file.suffix in _TABLE_SUFFIXES}


def read_saved_files(workspace: Workspace) -> dict[str, str]:
    """Return the file of each saved experiment, by its name."""
    return {file.parent.name: file.read_text() for file in workspace.home.glob("experiments/*/experiment.yaml")}


def list_changed(before: Files, after: Files) -> list[Path]:
    """Return the files that have been created, changed or deleted."""
    return sorted(file for file in before | after if before.get(file) != after.get(file))


def find_owner(file: Path, targets: Collection[Target]) -> Target | None:
    return next((target for target in targets if target.owns(file)), None)
