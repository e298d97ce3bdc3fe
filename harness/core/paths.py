"""Locate the checkout and the results directory, and refuse downloaded ones until the user trusts them.

The results directory (`home` in the code) is HARNESS_HOME, or else .harness in the checkout. Like a checkout, it may
hold code.

An archive can bring any file with any content, and its files belong to whoever unpacks it. But it cannot choose a
file's inode or its time of change (ctime). A trusted results directory therefore has an empty file, and a second file
that records the first file's inode and ctime. A copy is no longer trusted, and nothing is stored in the user's home
directory.

`python -c` and `python -m` look for modules in the working folder first, and multiprocessing, torch, Ray and MLflow all
start Python in this way. In a downloaded folder, they would execute a file such as multiprocessing.py, so the working
folder is kept off the module path and the library path of the processes that the harness starts.
"""

import json
import os
import sys
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from functools import cache
from pathlib import Path

from harness.core.errors import ConfigError
from harness.core.files import write_durably

PACKAGE_FOLDER = Path(__file__).resolve().parents[1]
HOME_NAME = ".harness"
RECIPES_FOLDER = Path("experiments", "recipes")
IMPORTED_FOLDER = Path("experiments", "imported")
LINK_REMEDY = "remove the link, or run the command in another folder"
STAMP_FILE = ".trusted"  # an empty file in the results directory
PROOF_FILE = ".trusted-proof"  # beside it; it states the inode and the ctime of the stamp
SAFE_PATH_VARIABLE = "PYTHONSAFEPATH"  # has the effect of `python -P` on a process and all processes that it starts
LIBRARY_PATH_VARIABLE = "LD_LIBRARY_PATH"
# within `postpone_home`: the folders that had no results directory at the first lookup
_WITHOUT_HOME: ContextVar[set[Path] | None] = ContextVar("without_home", default=None)
_DEFINITIONS: list[Path] = []  # the folders of `use_definitions`


def project_root() -> Path:
    """Return the folder that contains experiments/ and tables/, which is only read.

    If the command does not run in a checkout, this is the checkout from which `harness` is imported, or the installed
    package, which contains copies of the two folders.
    """
    checkout = _current_checkout()
    if checkout is not None:
        return checkout
    for folder in (PACKAGE_FOLDER, PACKAGE_FOLDER.parent):
        if _is_checkout(folder):
            return folder
    raise ConfigError(f"{PACKAGE_FOLDER} has no experiments/ folder; run in a checkout or set HARNESS_ROOT to one")


def definitions_root() -> Path:
    """Return the folder whose experiments/ and tables/ are in use: the project, or a job's copy of it."""
    return _DEFINITIONS[-1] if _DEFINITIONS else project_root()


@contextmanager
def use_definitions(folder: Path) -> Iterator[None]:
    """Let all threads of this process read experiments/ and tables/ in a folder, until the `with` block ends."""
    _DEFINITIONS.append(folder.resolve())
    try:
        yield
    finally:
        _DEFINITIONS.pop()


def output_root() -> Path:
    """Return the folder below which results are written: the checkout, or the working directory if it is in none.

    Raises ConfigError if the folder names imported encoders and may be somebody else's, as encoders can contain code.
    """
    if checkout := _current_checkout():
        return checkout
    root = Path.cwd().resolve()
    _refuse_broken_links(root)
    if os.path.isdir(root / IMPORTED_FOLDER):
        _require_trusted_experiments(root, root / IMPORTED_FOLDER)
    return root


def output_folder(relative: Path) -> Path:
    """Return a folder below `output_root` in which files may be written and deleted.

    Outside a checkout, the working directory may be a download, so a symbolic link to or in the folder is refused.
    """
    root = output_root()
    folder = root / relative
    if not _is_checkout(root):
        refuse_links(root / parent for parent in relative.parents)
        refuse_links([folder])
        refuse_links(folder.rglob("*"))
    return folder


def refuse_links(paths: Iterable[Path]) -> None:
    """Raise ConfigError if one of these output paths is a symbolic link."""
    for path in paths:
        if os.path.islink(path):
            problem = f"{display_path(path)} is a symbolic link, so writing there could overwrite files elsewhere"
            raise ConfigError(problem, LINK_REMEDY)


def prepare_imported_folder() -> Path:
    """Return experiments/imported for writing. Trust is recorded first, or the next command would refuse the folder."""
    root = output_root()
    if not _is_checkout(root):
        _require_trust(root, root / HOME_NAME, "HARNESS_ROOT")
    return output_folder(IMPORTED_FOLDER)


def default_home() -> Path:
    """Return the default results directory; raise ConfigError if it may be somebody else's.

    Outside the user's own checkout, a missing directory is created immediately, while it is known to be empty.
    """
    root = output_root()
    home = root / HOME_NAME
    postponed = _WITHOUT_HOME.get()
    if postponed is not None and not os.path.lexists(home):
        postponed.add(root)
    elif not _is_own_checkout(root):
        if postponed and root in postponed and is_owned(home):  # this command has created it meanwhile
            postponed.remove(root)
            record_trust(root)
        _require_trust(root, home, "HARNESS_HOME")
    return home.resolve()


@contextmanager
def postpone_home() -> Iterator[None]:
    """Keep a read-only command from creating a results directory; if it does need one, trust it at that point."""
    postponed: set[Path] = set()
    token = _WITHOUT_HOME.set(postponed)
    try:
        yield
    finally:
        try:
            if postponed:
                default_home()
        finally:
            _WITHOUT_HOME.reset(token)


def nearest_existing_path(path: Path) -> Path:
    """Return an absolute path if it exists, and otherwise the nearest path above it that does."""
    while not os.path.exists(path) and path != path.parent:
        path = path.parent
    return path


def display_path(path: Path) -> str:
    """Return a path for display: relative if it lies below the working directory."""
    return _relative_path(path, os.getcwd())


@cache
def _relative_path(path: Path, folder: str) -> str:
    return str(path.relative_to(folder) if path.is_relative_to(folder) else path)


def _current_checkout() -> Path | None:
    """Return the checkout in use, if any; raise ConfigError if it may be somebody else's, as tables can name code."""
    root = _find_checkout()
    if root is not None and not _is_own_checkout(root):
        _require_trusted_experiments(root, root)
    return root


def _find_checkout() -> Path | None:
    """Return the checkout that HARNESS_ROOT names, or else the one that contains the working directory, if any."""
    named = os.environ.get("HARNESS_ROOT")
    if named:
        root = Path(named).resolve()
        if not _is_checkout(root):
            raise ConfigError(f"HARNESS_ROOT={named} contains no experiments/recipes; set it to a checkout")
        return root
    here = Path.cwd().resolve()
    for folder in (here, *here.parents):
        if _is_checkout(folder):
            return folder
    return None


def _is_checkout(folder: Path) -> bool:
    return (folder / RECIPES_FOLDER).is_dir()


# Trust


def trust_output_root() -> Path:
    """Trust the checkout and results directory found from the working directory, and return their folder."""
    root = _find_checkout() or Path.cwd().resolve()
    home = root / HOME_NAME
    remedy = "to use it anyway, set HARNESS_HOME to it (and HARNESS_ROOT to the checkout)"
    try:
        if home.exists() and not is_owned(home):
            raise ConfigError(f"{home} belongs to another user", remedy)
        record_trust(root)
    except OSError as error:
        raise ConfigError(f"{home} cannot be written ({error.strerror})", remedy) from None
    return root


def record_trust(folder: Path) -> None:
    """Create the results directory if needed, and write its trust stamp; safe to call from several processes."""
    home = folder / HOME_NAME
    home.mkdir(exist_ok=True)
    with suppress(FileExistsError):
        (home / STAMP_FILE).touch(exist_ok=False)
    write_durably(home / PROOF_FILE, _describe_stamp(folder))


def is_owned(path: Path) -> bool:
    """Return whether a path belongs to this user, or to root, as a container's volumes do."""
    return path.stat().st_uid in (os.geteuid(), 0)


def _refuse_broken_links(root: Path) -> None:
    """Raise ConfigError if a link could lead to experiments later, once `root` has been trusted as an unused folder."""
    for path in (root / "experiments", root / RECIPES_FOLDER, root / IMPORTED_FOLDER):
        if os.path.islink(path) and not os.path.exists(path):
            raise ConfigError(f"{display_path(path)} is a broken symbolic link", LINK_REMEDY)


def _require_trusted_experiments(root: Path, used: Path) -> None:
    """Raise ConfigError unless `root` is trusted and its experiments/ folder belongs to this user."""
    if not is_owned(root / "experiments"):  # in /tmp, anybody could put it next to trusted results
        problem = f"{root / 'experiments'} can run code and belongs to another user"
        raise ConfigError(problem, "set HARNESS_ROOT to a checkout that you trust")
    _require_trust(root, used, "HARNESS_ROOT")


def _require_trust(root: Path, used: Path, variable: str) -> None:
    """Raise ConfigError unless `root` is trusted or still unused; `used` is the folder that the error names."""
    has_experiments = _is_checkout(root) or os.path.isdir(root / IMPORTED_FOLDER)
    choose = f"set {variable} to the folder that you want"
    try:
        is_new = not has_experiments and _has_unused_home(root)  # asked first: another command may be filling it
        if _is_trusted(root):
            return
    except OSError as error:
        raise ConfigError(f"{root / HOME_NAME} cannot be read ({error.strerror})", f"try again, or {choose}") from None
    if not is_new:
        remedy = f"if you trust it, run `harness config trust` once, or {choose}"
        raise ConfigError(f"{used} can contain code and is not marked as trusted", remedy)
    with suppress(OSError):  # a plan must also work in a folder that the user may only read
        record_trust(root)


def _is_own_checkout(folder: Path) -> bool:
    """Return whether the user has named a folder, or executes its code anyway: imported, or installed from there."""
    if folder in (PACKAGE_FOLDER, PACKAGE_FOLDER.parent):
        return True
    named = os.environ.get("HARNESS_ROOT")
    if named and folder == Path(named).resolve():
        return True
    for origin in PACKAGE_FOLDER.parent.glob("byol_table_harness-*.dist-info/direct_url.json"):  # written by pip
        if json.loads(origin.read_bytes())["url"] == folder.as_uri():
            return is_owned(folder)
    return False


def _is_trusted(folder: Path) -> bool:
    """Return whether `record_trust` was called for this very folder, and not for one of which it is a copy."""
    home = folder / HOME_NAME
    if not ((home / STAMP_FILE).is_file() and (home / PROOF_FILE).is_file() and is_owned(home)):
        return False
    expected = _describe_stamp(folder)
    with (home / PROOF_FILE).open("rb") as proof:
        return proof.read(len(expected) + 1) == expected


def _has_unused_home(folder: Path) -> bool:
    """Return whether the results directory is missing, or is this user's and holds at most the trust stamp."""
    home = folder / HOME_NAME
    if not os.path.lexists(home):
        return True
    # a link could lead to any empty folder of the user
    return not home.is_symlink() and is_owned(home) and all(STAMP_FILE in name for name in os.listdir(home))


def _describe_stamp(folder: Path) -> bytes:
    stamp = (folder / HOME_NAME / STAMP_FILE).lstat()
    # without the folder's own inode, a link to a trusted results directory would make any checkout trusted
    return f"{folder.stat().st_ino} {stamp.st_ino} {stamp.st_ctime_ns}\n".encode()


# The working folder


def runs_from_working_folder() -> bool:
    """Return whether the harness itself was imported from the working folder, as by `python -m harness` in a checkout.

    Such a folder is being executed already, and other processes need it to import the same code as this one.
    """
    root = str(PACKAGE_FOLDER.parent)
    return os.path.samefile(os.curdir, root) and ("" in sys.path or root in sys.path)


@contextmanager
def hide_working_folder() -> Iterator[None]:
    """Keep processes that start within this context from importing modules from the working folder.

    The environment is restored at the end, because the scripts that a notebook starts may need the modules beside them.
    """
    if os.environ.get(SAFE_PATH_VARIABLE) or runs_from_working_folder():
        yield
        return
    os.environ[SAFE_PATH_VARIABLE] = "1"
    try:
        yield
    finally:
        os.environ.pop(SAFE_PATH_VARIABLE, None)


@contextmanager
def keep_library_path() -> Iterator[None]:
    """Undo what imports within this context do to the path on which new processes look for shared libraries.

    OpenCV puts its own folder and a colon before the path. If the path was empty, this leaves an empty entry, which
    means the working folder.
    """
    before = os.environ.get(LIBRARY_PATH_VARIABLE)
    os.environ[LIBRARY_PATH_VARIABLE] = before or os.devnull  # for processes that start before the context ends
    try:
        yield
    finally:
        if before is None:
            del os.environ[LIBRARY_PATH_VARIABLE]
        else:
            os.environ[LIBRARY_PATH_VARIABLE] = before
