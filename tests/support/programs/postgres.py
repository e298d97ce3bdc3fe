"""Run a temporary PostgreSQL server on loopback that can be killed and restarted."""

import os
import secrets
import shutil
import signal
import subprocess
import tempfile
import time
from contextlib import suppress
from pathlib import Path
from typing import Any

from tests.support.programs.ports import free_port

USER = "harness"
DATABASE = "mlflow"
UNPRIVILEGED_USER = "postgres"  # the account of Debian's package, because the server refuses to run as root
NO_POSTGRES_REASON = "no PostgreSQL: install Debian's postgresql"
START_TIMEOUT_S = 90  # long enough for recovery after a kill on a busy machine


def find_postgres() -> Path | None:
    """Return the folder with the programs of the newest PostgreSQL version; Debian does not put them on the path."""
    debian = sorted(Path("/usr/lib/postgresql").glob("*/bin/initdb"), key=lambda path: int(path.parts[-3]))
    if debian:
        return debian[-1].parent
    initdb = shutil.which("initdb")
    return None if initdb is None else Path(initdb).parent


class PostgresServer:
    """Runs a PostgreSQL server inside a `with` block, and deletes its data afterwards.

    Clients connect over TCP with a password.
    """

    def __init__(self) -> None:
        programs = find_postgres()
        if programs is None:
            raise FileNotFoundError(NO_POSTGRES_REASON)
        self._programs = programs
        self.port = free_port()
        self._password = secrets.token_urlsafe(12)
        self._folder = Path(tempfile.mkdtemp(prefix="harness-postgres-"))
        self._as: dict[str, Any] = {"cwd": self._folder}
        password = self._folder / "password"
        password.write_text(self._password)
        if os.getuid() == 0:
            self._as |= {"user": UNPRIVILEGED_USER, "group": UNPRIVILEGED_USER, "extra_groups": []}
            for path in (self._folder, password):
                shutil.chown(path, UNPRIVILEGED_USER, UNPRIVILEGED_USER)
        made = [programs / "initdb", "-D", self._folder / "data", "-U", USER, "--auth=scram-sha-256"]
        made += [f"--pwfile={password}", "--encoding=UTF8", "--locale=C", "--no-sync"]
        subprocess.run(made, check=True, stdout=subprocess.DEVNULL, **self._as)
        self._process: subprocess.Popen[bytes] | None = None

    def __enter__(self) -> PostgresServer:
        self.start()
        return self

    def __exit__(self, *error: object) -> None:
        if self._process is not None and self._process.poll() is None:
            self._process.send_signal(signal.SIGINT)  # SIGINT: shut down without waiting for clients
            self._process.wait(timeout=60)
        shutil.rmtree(self._folder)

    @property
    def uri(self) -> str:
        return f"postgresql+psycopg2://{USER}:{self._password}@127.0.0.1:{self.port}/{DATABASE}"

    def start(self) -> None:
        """Start the server and wait until it answers; data committed before a kill is recovered."""
        command = [self._programs / "postgres", "-D", self._folder / "data", "-p", str(self.port)]
        command += ["-c", "listen_addresses=127.0.0.1", "-c", "unix_socket_directories=", "-c", "max_connections=300"]
        with (self._folder / "log").open("ab") as log:
            self._process = subprocess.Popen(command, stdout=log, stderr=log, start_new_session=True, **self._as)
        ends = time.monotonic() + START_TIMEOUT_S
        while not self._answers():
            told = (self._folder / "log").read_text()[-2000:]
            assert self._process.poll() is None, told
            assert time.monotonic() < ends, told
            time.sleep(0.1)

    def kill(self) -> None:
        """Kill the server and all its child processes with SIGKILL."""
        process = self._process
        assert process is not None, "the server was not started"
        process.send_signal(signal.SIGSTOP)  # SIGSTOP keeps the server from starting more processes
        children = [int(pid) for pid in Path(f"/proc/{process.pid}/task/{process.pid}/children").read_text().split()]
        for pid in (process.pid, *children):
            with suppress(ProcessLookupError):  # the process may have ended meanwhile
                os.kill(pid, signal.SIGKILL)
        process.wait(timeout=20)
        ends = time.monotonic() + 20
        # a new server cannot start while these processes use the shared memory of the old one
        while any(_lives(pid) for pid in children):
            assert time.monotonic() < ends, "a process of the killed server is still running"
            time.sleep(0.05)

    def _answers(self) -> bool:
        """Return whether the server accepts this user; create the database on the first connection."""
        import psycopg2  # noqa: PLC0415  # psycopg2 is an optional dependency
        from psycopg2.errors import DuplicateDatabase  # noqa: PLC0415

        login = {"host": "127.0.0.1", "port": self.port, "user": USER, "password": self._password}
        try:
            connection = psycopg2.connect(dbname="postgres", connect_timeout=2, **login)
        except psycopg2.OperationalError:
            return False
        try:
            connection.autocommit = True
            connection.cursor().execute(f"CREATE DATABASE {DATABASE}")
        except DuplicateDatabase:
            return True
        finally:
            connection.close()
        return True


def _lives(pid: int) -> bool:
    """Return whether a process is running; zombies do not count."""
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] not in "ZX"
    except FileNotFoundError, ProcessLookupError:
        return False
