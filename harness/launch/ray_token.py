"""Keep Ray's token secret, because anyone who knows it can run code in Ray.

Unless a variable gives the token, Ray reads ~/.ray/auth_token, and creates this file so that everyone can read it.
"""

import os
import secrets
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import ray

from harness.core.errors import ConfigError
from harness.core.text import print_notice

TOKEN_VARIABLES = ("RAY_AUTH_TOKEN", "RAY_AUTH_TOKEN_PATH")


@contextmanager
def use_temporary_token() -> Iterator[None]:
    """Give a local Ray a token that is in no file, unless the user has set one.

    The token is removed afterwards, because a notebook or its children may go on to join a cluster.
    """
    is_temporary = not _is_token_set()
    if is_temporary:
        os.environ["RAY_AUTH_TOKEN"] = secrets.token_hex(32)
    _forget_loaded_token()
    try:
        yield
    finally:
        if is_temporary:
            os.environ.pop("RAY_AUTH_TOKEN", None)


def use_token_of_cluster() -> None:
    """Before joining a cluster, let Ray read the user's token, and make its file private."""
    file = Path(os.path.expanduser("~/.ray/auth_token"))
    if _is_token_set():
        _forget_loaded_token()
    elif os.path.isfile(file):
        _protect_token_file(file)
        _forget_loaded_token()


def _protect_token_file(file: Path) -> None:
    """Make a token's file private; raise ConfigError if it must stay open to others."""
    if not file.stat().st_mode & 0o077:
        return
    problem = f"other users could read Ray's token in {file}"
    try:
        file.chmod(0o600)
    except OSError as error:
        remedy = "set RAY_AUTH_TOKEN_PATH to a private file with a new token, and restart Ray with it"
        raise ConfigError(f"{problem}, and its mode cannot be changed ({error.strerror})", remedy) from None
    print_notice(f"{problem}, so its mode is now 600; on a shared machine, restart Ray with a new token")


def _forget_loaded_token() -> None:
    """Let Ray read its token again; it would otherwise keep the first one for the life of the process."""
    ray._raylet.AuthenticationTokenLoader.instance().reset_cache()


def _is_token_set() -> bool:
    return any(os.environ.get(name) for name in TOKEN_VARIABLES)
