"""Find the folders from which the project is read and to which it writes, and shorten paths for messages."""

from __future__ import annotations

import json
import os
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from functools import cache
from pathlib import Path

from harness.core.errors import ConfigError
from harness.core.trust import HOME_NAME, has_unused_home, is_owned, is_trusted, record_trust

PACKAGE_FOLDER = Path(__file__).resolve().parents[1]
# within `postpone_home`, the folders that had no home when it was first looked for
_WITHOUT_HOME: ContextVar[set[Path] | None] = ContextVar("without_home", default=None)
_DEFINITIONS: list[Path] = []  # the folders of `use_definitions`


def project_root() -> Path:
    """Return the folder that contains experiments/ and tables/, which is only read.

    If the command does not run in a checkout, this is the checkout from which `harness` is imported, or the installed
    package, which contains copies of the two folders.
    """
    root = _current_checkout() or next(filter(_is_checkout, (PACKAGE_FOLDER, PACKAGE_FOLDER.parent)), None)
    if root is None:
        raise ConfigError(f"{PACKAGE_FOLDER} has no experiments/ folder; run in a checkout or set HARNESS_ROOT to one")
    return root


def definitions_root() -> Path:
    """Return the folder whose experiments/ and tables/ are in use: those of the project, or a job's copies of them."""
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
    """Return the folder below which results are written: the checkout, or the working directory if it is in none."""
    return _current_checkout() or Path.cwd().resolve()


def default_home() -> Path:
    """Return the home of a user who has named none; raise ConfigError if it may be somebody else's.

    Outside the user's own checkout, a missing home is created at once, because only now it is known to hold nothing.
    """
    root, postponed = output_root(), _WITHOUT_HOME.get()
    if postponed is not None and not os.path.lexists(root / HOME_NAME):
        postponed.add(root)
    elif not _is_own_checkout(root):
        if postponed and root in postponed and is_owned(root / HOME_NAME):
            postponed.remove(root)
            record_trust(root)
        _require_trust(root, root / HOME_NAME, "HARNESS_HOME")
    return (root / HOME_NAME).resolve()


@contextmanager
def postpone_home() -> Iterator[None]:
    """Let a command that only looks create no home; one that it needs after all, as for an import, is trusted then."""
    token = _WITHOUT_HOME.set(postponed := set[Path]())
    try:
        yield
    finally:
        try:
            if postponed:
                default_home()
        finally:
            _WITHOUT_HOME.reset(token)


def trust_output_root() -> Path:
    """Accept the checkout and the home that commands find from the working directory, and return their folder."""
    root, remedy = (
        _find_checkout() or Path.cwd().resolve(),
        "name it with HARNESS_HOME, and a checkout with HARNESS_ROOT",
    )
    home = root / HOME_NAME
    try:
        if home.exists() and not is_owned(home):
            raise ConfigError(f"{home} belongs to another user", remedy)
        record_trust(root)
    except OSError as error:
        raise ConfigError(f"{home} cannot be written ({error.strerror})", remedy) from None
    return root


def _require_trust(root: Path, used: Path, variable: str) -> None:
    """Raise ConfigError unless `root` is trusted or has nothing to distrust; `used` is its checkout or its home."""
    choose = f"set {variable} to the folder that you want"
    try:
        is_new = not _is_checkout(root) and has_unused_home(root)  # asked first: another command may be filling it
        if is_trusted(root):
            return
    except OSError as error:
        raise ConfigError(f"{root / HOME_NAME} cannot be read ({error.strerror})", f"try again, or {choose}") from None
    if not is_new:
        remedy = f"if you trust it, run `harness config trust` once, or else {choose}"
        raise ConfigError(f"{used} can contain code, and is not known to be yours", remedy)
    with suppress(OSError):  # a plan must also work in a folder that the user may only read
        record_trust(root)


def _is_own_checkout(folder: Path) -> bool:
    """Return whether the user has named a folder, or executes its code anyway: imported, or installed from there."""
    named = os.environ.get("HARNESS_ROOT")
    if folder in (PACKAGE_FOLDER, PACKAGE_FOLDER.parent) or (named and folder == Path(named).resolve()):
        return True
    origins = PACKAGE_FOLDER.parent.glob("byol_table_harness-*.dist-info/direct_url.json")  # written by pip
    return any(json.loads(file.read_bytes())["url"] == folder.as_uri() for file in origins) and is_owned(folder)


def _current_checkout() -> Path | None:
    """Return the checkout in use, if any; raise ConfigError if it may be somebody else's, as tables can name code."""
    root = _find_checkout()
    if root is not None and not _is_own_checkout(root):
        if not is_owned(root / "experiments"):  # in a folder like /tmp, anybody can put it beside a trusted home
            problem = f"{root / 'experiments'} can name code, and belongs to another user"
            raise ConfigError(problem, "set HARNESS_ROOT to a checkout that you trust")
        _require_trust(root, root, "HARNESS_ROOT")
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
    return next((folder for folder in (here, *here.parents) if _is_checkout(folder)), None)


def _is_checkout(folder: Path) -> bool:
    return (folder / "experiments" / "recipes").is_dir()


def nearest_existing_path(path: Path) -> Path:
    """Return an absolute path if it exists, and otherwise the nearest path above it that does."""
    return next(candidate for candidate in (path, *path.parents) if os.path.exists(candidate))


def display_path(path: Path) -> str:
    """Return a path as a person would type it: relative if it lies below the working directory."""
    return _relative_path(path, os.getcwd())


@cache
def _relative_path(path: Path, folder: str) -> str:
    return str(path.relative_to(folder) if path.is_relative_to(folder) else path)
