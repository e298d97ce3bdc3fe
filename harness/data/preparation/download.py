"""Download and prepare datasets for `harness prepare --download`; one that fails does not stop the others.

The files come from their owner through torchvision, or else from a copy on Hugging Face through huggingface_hub. The
file of each dataset repeats torchvision's addresses and checksums, which that library keeps in private attributes.
"""

import importlib
import re
import resource
import shutil
import socket
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple
from urllib.parse import urlsplit
from urllib.request import build_opener

from harness.core.errors import DataError, UserError, first_line, is_disk_full
from harness.core.files import shared_path_exists
from harness.core.job_progress import record_job_progress
from harness.core.text import Say, escape_controls, format_bytes, mask_secrets
from harness.data.preparation.inventory import find_missing_datasets
from harness.data.preparation.prepare import explain_write_errors, lock_dataset, refuse_foreign_folder
from harness.data.preparation.prepare_command import PrepareOptions, run_prepare_command
from harness.data.storage.manifest import size_and_sha256
from harness.specs.datasets import find_reader, is_public

DOWNLOADS_FOLDER = ".downloads"  # among the prepared datasets, where there is space and the nodes of a cluster see it
SILENT_SERVER_S = 30.0  # a download fails if the server sends nothing for this number of seconds
SPARE_BYTES = 100_000_000  # by which a file may exceed its announced size; the limit also applies to this process's log
SPACE_REMEDY = "free some space, or set HARNESS_DATA to another folder"
_HUB_FILE = re.compile(r"(data/)?(train|val|test)[\w.-]*\.(parquet|tar)")


@dataclass(frozen=True)
class DownloadCommand:
    """The datasets of one command, and why each has failed so far; `mirror` is empty for the owners' addresses."""

    names: Sequence[str]
    mirror: str
    directory: Path
    say: Say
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
                    self.say(f"{name}: downloaded to {source}")
        self._report("downloaded or prepared")
        return [name for name in self.names if name not in self.failures]

    def _announce_downloads(self) -> dict[str, Download | None]:
        """Say the size of each download; return them for the datasets that can be had, with None if none is needed."""
        check_mirror(self.mirror)
        downloads: dict[str, Download | None] = dict.fromkeys(self.names)
        for name in filter(self._needs_files, self.names):
            if not shared_path_exists(self._folder(name)):
                with self._note_failure(name):
                    refuse_foreign_folder(self.directory / name)
                    found = find_download(name, self.mirror, self.say)
                    downloads[name] = found
                    self.say(f"{name}: {format_bytes(found.size_bytes)} from {found.server}")
        if total := sum(download.size_bytes for download in downloads.values() if download):
            self.say(f"downloading {format_bytes(total)} in total to {self.directory / DOWNLOADS_FOLDER}")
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
        return is_public(name) and bool(find_missing_datasets([name], self.directory))

    def _folder(self, name: str) -> Path:
        return self.directory / DOWNLOADS_FOLDER / name / "download"  # the manifest records this name as the source

    @contextmanager
    def _note_failure(self, name: str) -> Iterator[None]:
        try:
            yield
        except UserError as error:
            problem = error.problem.removeprefix(f"{name}: ")
            self.failures[name] = DataError(f"{name}: {problem}", error.remedy)
            if len(self.names) == 1:
                raise self.failures[name] from None

    def _report(self, state: str) -> None:
        if len(self.names) > 1:
            done = f"{len(self.names) - len(self.failures)} of {len(self.names)} datasets are {state}"
            self.say(f"{done}; left to do:" if self.failures else done)
        for error in self.failures.values():
            self.say(f"  {escape_controls(error)}")


class RemoteFile(NamedTuple):
    """A file on a server; `fetch` puts it at `path` in a given folder, unless it is there, and checks its checksum."""

    path: str
    size_bytes: int
    fetch: Callable[[Path], None]


class Download(NamedTuple):
    """The files of a dataset on one server."""

    server: str
    files: list[RemoteFile]

    @property
    def size_bytes(self) -> int:
        return sum(file.size_bytes for file in self.files)


def check_mirror(mirror: str) -> None:
    if mirror and not re.fullmatch(r"https?://[^/@]+(/.*)?", mirror):  # it is not repeated, as it may hold a password
        raise DataError("--download takes no value, or the http:// or https:// URL of a mirror, without a password")


def find_download(name: str, mirror: str, say: Say) -> Download:
    """Ask the owner of a dataset for the sizes of its files, or else Hugging Face; raise DataError if none has them.

    A `mirror` of the owner's files is asked in place of both.
    """
    reader = find_reader(name)
    hub_copy = getattr(reader, "HUB_COPY", None)
    if owner_files := getattr(reader, "OWNER_FILES", None):
        try:
            return _ask_owner(name, owner_files, mirror)
        except DataError as error:
            if mirror or not hub_copy:
                raise
            say(f"{name}: {error.problem}; trying a copy instead")
    if not hub_copy:
        raise DataError("the official site requires an account", _describe_manual_way(name))
    return _ask_hub(name, *hub_copy)


def fetch_files(name: str, download: Download, target: Path) -> None:
    """Download the files into the folder `target`, which exists only once all of them are checked.

    Until then they are in a folder beside it, where the next call finds those that are complete.
    """
    folder = target.with_name(re.sub(r"\W", "-", download.server) + ".partial")
    with explain_write_errors(target.parent):
        folder.mkdir(parents=True, exist_ok=True)
    needed = sum(file.size_bytes for file in download.files if not (folder / file.path).exists())
    free = shutil.disk_usage(folder).free
    if needed > free:
        problem = f"the download needs {format_bytes(needed)}, but {target.parent} has only {format_bytes(free)}"
        raise DataError(problem, SPACE_REMEDY)
    for file in download.files:
        is_new = not (folder / file.path).exists()
        try:
            with _explain_failure(name, f"{file.path} from {download.server}"), _limit_transfer(file.size_bytes):
                file.fetch(folder)
        except DataError:
            (folder / file.path).unlink(missing_ok=True)
            raise
        if is_new:
            record_job_progress()
    folder.rename(target)


def _ask_owner(name: str, checksums: dict[str, str], mirror: str) -> Download:
    files = []
    opener = build_opener()
    opener.addheaders = [("User-Agent", "pytorch/vision")]  # as in the download; some servers refuse Python's default
    for address, md5 in checksums.items():
        file = address.rpartition("/")[2]
        url = f"{mirror.removesuffix(file).rstrip('/')}/{file}" if mirror else address
        # this is no HEAD request, which the signed addresses of cloud storage refuse
        with _explain_failure(name, url), opener.open(url, timeout=SILENT_SERVER_S) as reply:
            if reply.headers.get_content_type() == "text/html":
                raise DataError("the server returned a web page instead")
            if not reply.length:
                raise DataError("the server did not report the file size")
            files.append(RemoteFile(file, reply.length, partial(_fetch_from_owner, url, md5, reply.length)))
    return Download(urlsplit(url).netloc, files)


def _fetch_from_owner(url: str, md5: str, size_bytes: int, folder: Path) -> None:
    download_url = importlib.import_module("torchvision.datasets.utils").download_url  # slow to import
    file = folder / Path(url).name
    try:
        download_url(url, folder, file.name, md5)
    except RuntimeError:  # torchvision does not tell a lost connection from another file
        received = file.stat().st_size
        if received < size_bytes:
            raise DataError(f"the connection ended after {received} of {size_bytes} bytes") from None
        raise DataError(f"its checksum does not match the published MD5 {md5}") from None


def _ask_hub(name: str, repository: str, revision: str) -> Download:
    server = f"{repository} on Hugging Face"
    hub = importlib.import_module("huggingface_hub")
    hub.logging.set_verbosity_error()  # it would report every further attempt

    def fetch(file: Any, folder: Path) -> None:
        hub.hf_hub_download(repository, file.rfilename, repo_type="dataset", revision=listed.sha, local_dir=folder)
        if size_and_sha256(folder / file.rfilename)["sha256"] != file.lfs.sha256:  # the library compares only sizes
            raise DataError("its checksum does not match the published SHA-256")

    with _explain_failure(name, server):
        listed = hub.HfApi().dataset_info(repository, revision=revision, files_metadata=True, timeout=SILENT_SERVER_S)
        files = [file for file in listed.siblings if _HUB_FILE.fullmatch(file.rfilename)]
        if not files:
            raise DataError("it has no files that are named after splits")
        return Download(
            server, [RemoteFile(file.rfilename, int(file.lfs.size), partial(fetch, file)) for file in files]
        )


@contextmanager
def _limit_transfer(size_bytes: int) -> Iterator[None]:
    """Make a download fail if its server falls silent or never stops sending; torchvision has no limit for either."""
    timeout = socket.getdefaulttimeout()
    soft, hard = resource.getrlimit(resource.RLIMIT_FSIZE)
    limit = size_bytes + SPARE_BYTES
    if soft != resource.RLIM_INFINITY:
        limit = min(limit, soft)
    resource.setrlimit(resource.RLIMIT_FSIZE, (limit, hard))
    socket.setdefaulttimeout(SILENT_SERVER_S)
    try:
        yield
    finally:
        socket.setdefaulttimeout(timeout)
        resource.setrlimit(resource.RLIMIT_FSIZE, (soft, hard))


@contextmanager
def _explain_failure(name: str, what: str) -> Iterator[None]:
    try:
        yield
    except Exception as error:  # the errors of two libraries, of their HTTP clients and of the disk have no common base
        reason = mask_secrets(first_line(error.__cause__ or error))[:200]
        problem = escape_controls(f"{what} cannot be downloaded ({reason})")
        remedy = SPACE_REMEDY if is_disk_full(error) else f"repeat the command, or {_describe_manual_way(name)}"
        raise DataError(problem, remedy) from None


def _describe_manual_way(name: str) -> str:
    return f"run `harness prepare {name} --source FOLDER` with the files from {find_reader(name).WHERE}"
