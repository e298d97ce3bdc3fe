"""Run a temporary MLflow server on loopback that can be killed and restarted."""

import os
import signal
import subprocess
import sys
import time
import urllib.request
from pathlib import Path

import psutil

from tests.support.programs.ports import free_port

START_TIMEOUT_S = 180  # long enough to create a database on a busy machine, or to wait for one that is down


class MlflowServer:
    """Runs `mlflow server` on a free port inside a `with` block, with its log in `folder`."""

    def __init__(self, folder: Path, backend_uri: str) -> None:
        self.port = free_port()
        self.uri = f"http://127.0.0.1:{self.port}"
        self._folder = folder
        self._backend_uri = backend_uri
        self._process: subprocess.Popen[bytes] | None = None
        # the command and the environment variables of the web server that `mlflow server` has started
        self._served: tuple[list[str], dict[str, str]] | None = None

    def __enter__(self) -> MlflowServer:
        self.start()
        return self

    def __exit__(self, *error: object) -> None:
        self.kill()

    def start(self) -> None:
        """Start the server and wait until it answers.

        `mlflow server` imports MLflow for seconds, only to start a web server that imports it again. A killed server is
        therefore replaced by the same web server.
        """
        command, environment = self._served or self._first()
        log_path = self._folder / "server.log"
        with log_path.open("a") as log:
            self._process = subprocess.Popen(command, stdout=log, stderr=log, env=environment, start_new_session=True)
        ends = time.monotonic() + START_TIMEOUT_S
        while not self._answers():
            assert self._process.poll() is None, log_path.read_text()[-4000:]
            assert time.monotonic() < ends, log_path.read_text()[-4000:]
            time.sleep(0.2)
        if self._served is None:
            (web_server,) = psutil.Process(self._process.pid).children()
            self._served = web_server.cmdline(), web_server.environ()

    def _first(self) -> tuple[list[str], dict[str, str]]:
        """Return the command and the environment variables of `mlflow server`."""
        command = [sys.executable, "-m", "mlflow", "server", "--host", "127.0.0.1", "--port", str(self.port)]
        command += ["--workers", "1", "--artifacts-destination", str(self._folder / "artifacts")]
        environment = {**os.environ, "MLFLOW_SERVER_ENABLE_JOB_EXECUTION": "false", "MLFLOW_DISABLE_TELEMETRY": "true"}
        environment["MLFLOW_BACKEND_STORE_URI"] = self._backend_uri  # `ps` would show passwords in arguments
        return command, environment

    def kill(self) -> None:
        """Kill the server and its worker with SIGKILL; do nothing if they have ended."""
        if self._process is not None and self._process.poll() is None:
            os.killpg(self._process.pid, signal.SIGKILL)
            self._process.wait(timeout=20)

    def _answers(self) -> bool:
        try:
            with urllib.request.urlopen(f"{self.uri}/health", timeout=1):
                return True
        except OSError:
            return False
