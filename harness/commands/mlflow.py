"""`harness mlflow`: send the runs to MLflow, or show them in its web interface."""

import os
import secrets
import signal
import socket
import subprocess
import sys
import tempfile
import time
from argparse import ArgumentParser
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from harness.commands.arguments import positive_int
from harness.commands.output import print_lines
from harness.core.errors import ConfigError
from harness.core.text import mask_address, mask_secrets, pluralize, print_line, print_notice
from harness.planning.site import Site, read_site
from harness.study.mlflow_sync import open_mlflow, sync_home
from harness.tracking.mlflow.sqlite_file import ARTIFACTS_FOLDER, SQLITE_PREFIX, connection_uri
from harness.tracking.results import TrackingError

HOST = "127.0.0.1"  # other machines cannot reach this address, but other users of this machine can
USER_NAME = "harness"
# Checking a password is slow on purpose, so the result is cached.
ACCOUNTS_CONFIG = """[mlflow]
database_uri = sqlite:///{folder}/accounts.db
default_permission = NO_PERMISSIONS
auth_cache_ttl_seconds = 3600
"""


def add_arguments(parser: ArgumentParser) -> None:
    actions = parser.add_subparsers(required=True)
    show = actions.add_parser("ui", help="show the runs in MLflow's web interface")
    show.add_argument("--port", type=positive_int, default=5000, metavar="N", help="default: %(default)s")
    show.set_defaults(command=ui)
    sync = actions.add_parser("sync", help="send all records and metrics to MLflow")
    sync.set_defaults(command=sync_all)


def sync_all() -> int:
    """Sync all experiments in the results directory to MLflow; return 1 if anything was skipped."""
    site = read_site()
    problems: list[str] = []
    try:
        sent = sync_home(site, problems.append)
    except TrackingError as error:
        raise ConfigError(f"{error}; nothing is lost, repeat the command when MLflow is reachable") from None
    for problem in dict.fromkeys(problems):
        print_notice(problem)
    rest = ", but some runs are incomplete there" if problems else ""
    print_line(f"{pluralize(sent, 'row')} sent to {mask_address(site.tracking_uri)}{rest}")
    return 1 if problems else 0


def ui(port: int) -> int:
    """Start MLflow's web interface, print the address of each experiment, and wait for Ctrl-C.

    If the site uses an MLflow server, start nothing, and print the addresses on this server.
    """
    site = read_site()
    is_server = site.tracking_uri.startswith(("http://", "https://"))
    if not is_server:
        _check_port_is_free(port)
        print_line("starting MLflow ...")
    mlflow = open_mlflow(site)
    try:
        mlflow.create_database()
        pages = mlflow.list_pages()
    except TrackingError as error:
        raise ConfigError(str(error), "see 'Troubleshooting' in docs/install.md") from None
    address = mask_address(site.tracking_uri).rstrip("/") if is_server else f"http://{HOST}:{port}"
    width = max(map(len, pages), default=0)
    lines = [f"{name:<{width}}  {address}/{page}" for name, page in sorted(pages.items())]
    if is_server:
        print_lines([*lines, f"MLflow is at {address}"])
    else:
        _serve(site, port, [*lines, f"MLflow is at {address} until Ctrl-C"])
    return 0


def _check_port_is_free(port: int) -> None:
    with socket.socket() as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)  # a port is free as soon as its server has ended
        try:
            probe.bind((HOST, port))
        except (OSError, OverflowError) as error:
            reason = getattr(error, "strerror", error)
            raise ConfigError(f"port {port} cannot be used ({reason}); choose another with --port") from None


def _serve(site: Site, port: int, ready: list[str]) -> None:
    """Run MLflow's web interface until Ctrl-C or SIGTERM; print the lines in `ready` once it has started."""
    command = [sys.executable, "-m", "mlflow", "server", "--host", HOST, "--port", str(port), "--workers", "1"]
    command += ["--app-name", "basic-auth"]
    password = secrets.token_hex(16)
    uri = connection_uri(SQLITE_PREFIX + os.path.abspath(site.tracking_uri.removeprefix(SQLITE_PREFIX)))
    environment = {
        **os.environ,
        "MLFLOW_BACKEND_STORE_URI": uri,
        "MLFLOW_ARTIFACTS_DESTINATION": str(site.home / ARTIFACTS_FOLDER),
        "MLFLOW_SERVER_ENABLE_JOB_EXECUTION": "false",
    }
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with (
        _temporary_account(password) as account,
        tempfile.TemporaryFile() as log,
        tempfile.TemporaryDirectory() as empty,  # the server and its migrations import from their working folder
        subprocess.Popen(command, cwd=empty, env=environment | account, stdout=log, stderr=log) as server,
    ):
        try:
            while server.poll() is None and not _is_listening(port):
                time.sleep(0.1)
            if server.poll() is None:
                print_lines(ready)
                print_line(f"sign in as {USER_NAME} with the password {password}")
            server.wait()
        except KeyboardInterrupt:
            server.terminate()
            return
        log.seek(0)
        logged = log.read().decode(errors="replace").splitlines()
        reason = logged[-1] if logged else "no reason given"
        raise ConfigError(f"MLflow's web interface has exited: {mask_secrets(reason)}")


@contextmanager
def _temporary_account(password: str) -> Iterator[dict[str, str]]:
    """Yield environment variables that give the MLflow server a single account, stored in a private directory."""
    with tempfile.TemporaryDirectory(prefix="mlflow-account-") as folder:
        config = Path(folder) / "accounts.ini"
        config.write_text(ACCOUNTS_CONFIG.format(folder=folder), encoding="utf-8")
        yield {
            "MLFLOW_AUTH_CONFIG_PATH": str(config),
            "MLFLOW_AUTH_ADMIN_USERNAME": USER_NAME,
            "MLFLOW_AUTH_ADMIN_PASSWORD": password,
            "MLFLOW_FLASK_SERVER_SECRET_KEY": secrets.token_hex(32),
        }


def _is_listening(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex((HOST, port)) == 0
