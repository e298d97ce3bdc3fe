"""Let one process at a time write a dataset, in temporary folders that get their final name at the end."""

from __future__ import annotations

import shutil
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from functools import cache
from pathlib import Path

from harness.core.errors import DataError, is_disk_full
from harness.core.files import (
    is_listed,
    is_storage_failure,
    shared_path_exists,
)
from harness.core.lease import hold_lease

PrintLine = Callable[[str], None]


@dataclass(frozen=True)
class StagingFolders:
    """The temporary folders that are used while a dataset is written."""

    final: Path
    lease: Path  # gone if another process has taken over

    @property
    def new(self) -> Path:
        """Return the folder in which the dataset is written; it gets its final name at the end."""
        return self._hidden_folder("partial")

    @property
    def old(self) -> Path:
        """Return the temporary name for an existing version of the dataset that is being replaced."""
        return self._hidden_folder("old.partial")

    @property
    def stand_in_source(self) -> Path:
        """Return the folder for the files of a small generated dataset, which have the layout of the real dataset."""
        return self._hidden_folder("source.partial")

    @property
    def journal(self) -> Path:
        """Return the folder in which the progress of an unfinished dataset is saved."""
        return self._hidden_folder("journal.partial")

    def _hidden_folder(self, suffix: str) -> Path:
        return self.final.parent / f".{self.final.name}.{suffix}"

    def clear(self) -> None:
        """Remove the temporary folders, except those from which an interrupted preparation can be resumed."""
        kept = (self.new, self.journal) if shared_path_exists(self.journal) and shared_path_exists(self.new) else ()
        for path in {self.new, self.journal, self.old, self.stand_in_source}.difference(kept):
            if path.is_symlink():  # the user has stored the dataset in another place and linked to it
                path.unlink()
            elif path.exists():
                shutil.rmtree(path)

    def finish(self) -> None:
        """Give the new folder its final name; if the dataset already exists, rename the existing folder first."""
        if not is_listed(self.lease):
            raise DataError(f"another process has taken over the preparation of {self.final}", "repeat the command")
        if self.final.exists() or self.final.is_symlink():
            self.final.rename(self.old)
        self.new.rename(self.final)


@contextmanager
def lock_dataset(name: str, directory: Path, say: PrintLine) -> Iterator[StagingFolders]:
    """Lock a dataset, so that no other process can prepare it at the same time, and yield its temporary folders."""
    say_once = cache(lambda: say(f"{name}: waiting for another process that is preparing it"))
    with ExitStack() as stack:
        with explain_write_errors(directory):
            lease = stack.enter_context(hold_lease(directory / f".{name}.lease", say_once))
        staging = StagingFolders(directory / name, lease)
        shared_path_exists(staging.final)  # waits until this host sees what the last holder has prepared
        try:
            staging.clear()
            yield staging
        finally:
            if is_listed(lease):  # otherwise, the folders belong to the process that has taken over
                staging.clear()


@contextmanager
def explain_write_errors(directory: Path) -> Iterator[None]:
    """Turn errors of the file system into a DataError that says what to do."""
    try:
        yield
    except OSError as error:
        if is_storage_failure(error):  # it may be that of the original images
            raise
        full = is_disk_full(error)
        remedy = "free some space" if full else "make it writable"
        reason = "no space is left" if full else f"cannot be written ({error.strerror or error})"
        raise DataError(f"{directory}: {reason}; {remedy}, or set HARNESS_DATA to another folder") from error
