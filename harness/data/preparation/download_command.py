"""Download and prepare datasets for `harness prepare --download`; one that fails does not stop the others."""

from __future__ import annotations

import shutil
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from pathlib import Path

from harness.core.errors import DataError, UserError
from harness.core.files import shared_path_exists
from harness.core.text import escape_controls, format_bytes
from harness.data.preparation.download import Download, check_mirror, fetch_files, find_download
from harness.data.preparation.inventory import find_missing_datasets
from harness.data.preparation.prepare_command import PrepareOptions, run_prepare_command
from harness.data.preparation.staging import PrintLine, lock_dataset
from harness.specs.datasets import DATASETS, register_custom_datasets

DOWNLOADS_FOLDER = ".downloads"  # among the prepared datasets, where there is space and the nodes of a cluster see it


@dataclass(frozen=True)
class DownloadCommand:
    """The datasets of one command, and why each has failed so far; `mirror` is empty for the owners' addresses."""

    names: Sequence[str]
    mirror: str
    directory: Path
    say: PrintLine
    failures: dict[str, UserError] = field(default_factory=dict)

    def prepare(self, options: PrepareOptions) -> int:
        """Download and prepare one dataset after the other, deleting its files afterwards; return 1 if any is left."""
        for name, download in self._announce_downloads().items():
            with self._note_failure(name), self._hold_files(name, download) as source:
                run_prepare_command(name, replace(options, source=source), self.directory, self.say)
                if source:
                    shutil.rmtree(source.parent, ignore_errors=True)  # network storage may keep a file for a while
        self._report("prepared")
        return 1 if self.failures else 0

    def fetch(self) -> list[str]:
        """Only download, so that `prepare` needs no network later; return the datasets that have not failed."""
        for name, download in self._announce_downloads().items():
            with self._note_failure(name), self._hold_files(name, download) as source:
                if source:
                    self.say(f"{name}: its files wait in {source}")
        self._report("downloaded or prepared")
        return [name for name in self.names if name not in self.failures]

    def _announce_downloads(self) -> dict[str, Download | None]:
        """Say the size of each download; return them for the datasets that can be had, with None if none is needed."""
        check_mirror(self.mirror)
        downloads: dict[str, Download | None] = dict.fromkeys(self.names)
        for name in filter(self._needs_files, self.names):
            if not shared_path_exists(self._folder(name)):
                with self._note_failure(name):
                    downloads[name] = found = find_download(name, self.mirror, self.say)
                    self.say(f"{name}: {format_bytes(found.size_bytes)} from {found.server}")
        if total := sum(download.size_bytes for download in downloads.values() if download):
            self.say(f"downloading {format_bytes(total)} in all to {self.directory / DOWNLOADS_FOLDER}")
        return {name: download for name, download in downloads.items() if name not in self.failures}

    @contextmanager
    def _hold_files(self, name: str, download: Download | None) -> Iterator[Path | None]:
        """Yield the folder with a dataset's files, which no other process touches meanwhile; None if it needs none."""
        if self._needs_files(name):
            with lock_dataset(name, self.directory / DOWNLOADS_FOLDER, self.say):
                if self._needs_files(name):  # the last holder of the lock may have prepared it
                    if download and not shared_path_exists(self._folder(name)):
                        self.say(f"{name}: downloading")
                        fetch_files(name, download, self._folder(name))
                    yield self._folder(name)
                    return
        yield None

    def _needs_files(self, name: str) -> bool:
        register_custom_datasets(self.directory)
        return not DATASETS[name].is_custom and bool(find_missing_datasets([name], self.directory))

    def _folder(self, name: str) -> Path:
        return self.directory / DOWNLOADS_FOLDER / name / "download"  # the manifest records this name as the source

    @contextmanager
    def _note_failure(self, name: str) -> Iterator[None]:
        try:
            yield
        except UserError as error:
            self.failures[name] = DataError(f"{name}: {error.problem.removeprefix(f'{name}: ')}", error.remedy)
            if len(self.names) == 1:
                raise self.failures[name] from None

    def _report(self, state: str) -> None:
        if len(self.names) > 1:
            done = f"{len(self.names) - len(self.failures)} of {len(self.names)} datasets are {state}"
            self.say(done + "; left to do:" * bool(self.failures))
        for error in self.failures.values():
            self.say(f"  {escape_controls(error)}")
