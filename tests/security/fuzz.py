"""Let atheris damage files of one kind, guided by the code that they reach in our readers.

Usage: python -m tests.security.fuzz KIND SECONDS FOLDER, with a kind from `KINDS` in test_damaged_files.py and an empty
folder. An input that causes a traceback is saved in this folder. The first two bytes of an input select the file
that the other bytes replace.
"""

from __future__ import annotations

import importlib
import sys
from pathlib import Path

from harness.core.limited_process import BASE_LIMIT_BYTES, limit_memory


def main(kind: str, seconds: int, root: Path) -> None:
    atheris = importlib.import_module("atheris")
    importlib.import_module("harness.data.native.turbojpeg")  # numba cannot compile instrumented functions
    with atheris.instrument_imports(include=["harness"]):
        from tests.security.test_damaged_files import is_refused, originals  # noqa: PLC0415  # to be instrumented

        files = [(read, folder, path) for read, folder, paths, _ in originals(kind, root) for path in paths]
    corpus = root / "corpus"
    corpus.mkdir()
    for number, (_, _, path) in enumerate(files):
        (corpus / str(number)).write_bytes(number.to_bytes(2) + path.read_bytes())

    def attempt(data: bytes) -> None:
        is_refused(*files[int.from_bytes(data[:2]) % len(files)], data[2:])

    limit_memory(2 * BASE_LIMIT_BYTES)
    # libFuzzer's own limit is off, because it counts the peak memory of the process that started this one
    limits = [f"-max_total_time={seconds}", "-timeout=60", "-rss_limit_mb=0"]
    atheris.Setup(["fuzz", str(corpus), *limits, f"-artifact_prefix={root}/"], attempt)
    atheris.Fuzz()


if __name__ == "__main__":
    main(sys.argv[1], int(sys.argv[2]), Path(sys.argv[3]))
