"""Serve datasets as their owners and Hugging Face do, honestly or with a fault."""

import hashlib
import json
from collections import Counter
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import urlsplit

COMMIT = "c" * 40


class DatasetServer(ThreadingHTTPServer):
    """A server of `files` by their paths; `faults` says by a file's name what goes wrong with it."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), _Reply)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.files: dict[str, bytes] = {}
        self.faults: dict[str, str] = {}
        self.asked = Counter[str]()

    def add_repository(self, repository: str, revision: str, files: dict[str, bytes]) -> None:
        listed = []
        for name, content in files.items():
            self.files[f"/datasets/{repository}/resolve/{COMMIT}/{name}"] = content
            lfs = {"size": len(content), "sha256": hashlib.sha256(content).hexdigest(), "pointerSize": 130}
            listed.append({"rfilename": name, "size": len(content), "lfs": lfs})
        description = {"id": repository, "sha": COMMIT, "siblings": listed}
        self.files[f"/api/datasets/{repository}/revision/{revision}"] = json.dumps(description).encode()


class _Reply(BaseHTTPRequestHandler):
    server: DatasetServer
    timeout = 600  # the default, which a download shortens, applies to this whole process

    def do_GET(self) -> None:
        path = urlsplit(self.path).path
        name = path.rpartition("/")[2]
        self.server.asked[name] += 1
        content = self.server.files.get(path)
        fault = self.server.faults.get(name)
        if content is None or fault == "gone":
            self.send_error(404)
            return
        is_endless = fault == "endless" and self.server.asked[name] > 1  # it announces the right size once
        self.send_response(200)
        self.send_header("X-Repo-Commit", COMMIT)
        self.send_header("ETag", hashlib.sha256(content).hexdigest())
        self.send_header("Content-Type", "text/html" if fault == "page" else "application/octet-stream")
        content = {"page": b"<html>Please log in</html>", "changed": content[:-1] + b"?"}.get(fault or "", content)
        if not is_endless:
            self.send_header("Content-Length", str(len(content)))
        self.end_headers()
        if self.command == "HEAD":
            return
        with suppress(ConnectionError):  # the client hangs up
            self.wfile.write(content[: len(content) // 2] if fault in ("dropped", "silent") else content)
            if fault == "silent":
                self.rfile.read()
            while is_endless:
                self.wfile.write(bytes(1 << 16))

    def do_HEAD(self) -> None:
        self.do_GET()

    def log_message(self, *_: object) -> None:
        """Keep the server's log out of the command's error messages."""
