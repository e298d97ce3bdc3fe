"""Find a server that has the files of a dataset, and download them with torchvision or huggingface_hub."""

from __future__ import annotations

import importlib
import re
import resource
import shutil
import socket
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple
from urllib.parse import urlsplit
from urllib.request import build_opener

from harness.core.errors import DataError, first_line, is_disk_full
from harness.core.text import escape_controls, format_bytes, mask_secrets
from harness.data.preparation.addresses import HUB_COPIES, OWNER_FILES
from harness.data.preparation.catalogue import find_reader, original_name
from harness.data.preparation.staging import PrintLine, explain_write_errors
from harness.data.storage.manifest import size_and_sha256

SILENT_SERVER_S = 30.0  # a download fails if the server sends nothing for this number of seconds
SPARE_BYTES = 100_000_000  # by which a file may exceed its announced size; the limit also applies to this process's log
SPACE_REMEDY = "free some space, or set HARNESS_DATA to another folder"
_HUB_FILE = re.compile(r"(data/)?(train|val|test)[\w.-]*\.(parquet|tar)")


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
        raise DataError(
            "--download takes nothing, or the address of a mirror with http:// or https:// and without a password"
        )


def find_download(name: str, mirror: str, say: PrintLine) -> Download:
    """Ask the owner of a dataset for the sizes of its files, or else Hugging Face; raise DataError if none has them.

    A `mirror` of the owner's files is asked in place of both.
    """
    original = original_name(name)
    if original in OWNER_FILES:
        try:
            return _ask_owner(name, mirror)
        except DataError as error:
            if mirror or original not in HUB_COPIES:
                raise
            say(f"{name}: {error.problem}, so a copy is tried")
    if original not in HUB_COPIES:
        raise DataError("its owner asks for an account", _describe_manual_way(name))
    return _ask_hub(name)


def fetch_files(name: str, download: Download, target: Path) -> None:
    """Download the files into the folder `target`, which exists only once all of them are checked.

    Until then they are in a folder beside it, where the next call finds those that are complete.
    """
    folder = target.with_name(re.sub(r"\W", "-", download.server) + ".partial")
    with explain_write_errors(target.parent):
        folder.mkdir(parents=True, exist_ok=True)
    needed = sum(file.size_bytes for file in download.files if not (folder / file.path).exists())
    if needed > (free := shutil.disk_usage(folder).free):
        problem = f"the download needs {format_bytes(needed)}, but {target.parent} has only {format_bytes(free)}"
        raise DataError(problem, SPACE_REMEDY)
    for file in download.files:
        try:
            with _explain_failure(name, f"{file.path} from {download.server}"), _limit_transfer(file.size_bytes):
                file.fetch(folder)
        except DataError:
            (folder / file.path).unlink(missing_ok=True)
            raise
    folder.rename(target)


def _ask_owner(name: str, mirror: str) -> Download:
    files, opener = [], build_opener()
    opener.addheaders = [("User-Agent", "pytorch/vision")]  # as in the download; some servers refuse Python's default
    for address, md5 in OWNER_FILES[original_name(name)].items():
        file = address.rpartition("/")[2]
        url = f"{mirror.removesuffix(file).rstrip('/')}/{file}" if mirror else address
        # this is no HEAD request, which the signed addresses of cloud storage refuse
        with _explain_failure(name, url), opener.open(url, timeout=SILENT_SERVER_S) as reply:
            if reply.headers.get_content_type() == "text/html":
                raise DataError("the server sends a web page in its place")
            if not reply.length:
                raise DataError("the server does not tell its size")
            files.append(RemoteFile(file, reply.length, partial(_fetch_from_owner, url, md5, reply.length)))
    return Download(urlsplit(url).netloc, files)


def _fetch_from_owner(url: str, md5: str, size_bytes: int, folder: Path) -> None:
    download_url, file = importlib.import_module("torchvision.datasets.utils").download_url, folder / Path(url).name
    try:
        download_url(url, folder, file.name, md5)
    except RuntimeError:  # torchvision does not tell a lost connection from another file
        if (received := file.stat().st_size) < size_bytes:
            raise DataError(f"the connection ended after {received} of {size_bytes} bytes") from None
        raise DataError(f"its checksum is not the published MD5 {md5}") from None


def _ask_hub(name: str) -> Download:
    repository, revision = HUB_COPIES[original_name(name)]
    hub, server = importlib.import_module("huggingface_hub"), f"{repository} on Hugging Face"
    hub.logging.set_verbosity_error()  # it would report every further attempt

    def fetch(file: Any, folder: Path) -> None:
        hub.hf_hub_download(repository, file.rfilename, repo_type="dataset", revision=listed.sha, local_dir=folder)
        if size_and_sha256(folder / file.rfilename)["sha256"] != file.lfs.sha256:  # the library compares only sizes
            raise DataError(f"its checksum is not the published SHA-256 {file.lfs.sha256}")

    with _explain_failure(name, server):
        listed = hub.HfApi().dataset_info(repository, revision=revision, files_metadata=True, timeout=SILENT_SERVER_S)
        if not (files := [file for file in listed.siblings if _HUB_FILE.fullmatch(file.rfilename)]):
            raise DataError("it has no files that are named after splits")
        return Download(server, [RemoteFile(one.rfilename, int(one.lfs.size), partial(fetch, one)) for one in files])


@contextmanager
def _limit_transfer(size_bytes: int) -> Iterator[None]:
    """Make a download fail if its server falls silent or never stops sending; torchvision has no limit for either."""
    timeout, (soft, hard) = socket.getdefaulttimeout(), resource.getrlimit(resource.RLIMIT_FSIZE)
    limit = size_bytes + SPARE_BYTES
    resource.setrlimit(resource.RLIMIT_FSIZE, (limit if soft == resource.RLIM_INFINITY else min(limit, soft), hard))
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
