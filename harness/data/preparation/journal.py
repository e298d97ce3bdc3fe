"""Write images to .beton files and record the progress, so that an interrupted preparation can be resumed."""

from __future__ import annotations

import hashlib
import json
import os
from pathlib import Path
from typing import Any

import numpy as np

from harness.core.atomic_write import write_json
from harness.data.preparation.convert import Intake, Tally
from harness.data.storage.beton import NOTHING, ROW, BetonWriter, Written
from harness.data.storage.manifest import FORMAT, Numbers
from harness.data.storage.source import SPLITS

SAVED_EVERY = 10_000  # number of images after which the progress is saved; preparing them takes a few seconds


class Journal:
    """Writes images to files, and saves the progress in a folder, which is created when it is first needed.

    `state.json` lists the finished files, describes the unfinished file, and says how many images have been read.
    `FILE.rows` holds the metadata of the images in the unfinished file, until the header of this file is written at the
    end.
    """

    def __init__(self, folder: Path, intake: Intake) -> None:
        self.folder, self._intake = folder, intake
        self._source = _fingerprint(intake)
        self._whole: list[str] = []
        self._begun: dict[str, Any] = {}

    def resume(self) -> bool:
        """Continue an interrupted preparation of the same images; return False if there is none."""
        try:
            state = json.loads((self.folder / "state.json").read_text())
        except (OSError, ValueError):
            return False
        if state["source"] != self._source:
            return False
        self._whole, self._begun = state["whole"], state["begun"]
        self._intake.resume(state["done"], Tally(**state["tally"]))
        return True

    def store(self, path: Path, encoding: str, numbers: Numbers) -> None:
        """Write the images with these numbers to a file; if some of them are already written, continue after them."""
        if path.name in self._whole:
            return
        read, written = self._written(path)
        with BetonWriter(path, encoding, len(numbers), written) as out:
            before, saved = self._intake.done - read, self._intake.done
            for sample in self._intake.samples(numbers[read:]):
                out.add(sample)
                if self._intake.done - saved >= SAVED_EVERY:
                    saved = self._intake.done
                    self._save(path, saved - before, out.written())
        self._whole.append(path.name)

    def _written(self, path: Path) -> tuple[int, Written]:
        """Return how many images of a file have been read, and which part of the file is already written."""
        if self._begun.get("file") != path.name:
            return 0, NOTHING
        rows = np.fromfile(self._rows(path), ROW, self._begun["samples"])
        return self._begun["read"], Written(rows, self._begun["end_bytes"])

    def _save(self, path: Path, read: int, written: Written) -> None:
        saved = self._begun["samples"] if self._begun.get("file") == path.name else 0
        self.folder.mkdir(exist_ok=True)
        with self._rows(path).open("r+b" if saved else "wb") as out:
            out.seek(saved * ROW.itemsize)
            out.write(written.rows[saved:].tobytes())
            out.flush()
            os.fsync(out.fileno())
        self._begun = {
            "file": path.name,
            "read": read,
            "samples": len(written.rows),
            "end_bytes": written.end_bytes,
        }
        state = {"source": self._source, "whole": self._whole, "begun": self._begun}
        images = {"done": self._intake.done, "tally": vars(self._intake.tally)}
        write_json(self.folder / "state.json", state | images)

    def _rows(self, path: Path) -> Path:
        return self.folder / f"{path.name}.rows"


def _fingerprint(intake: Intake) -> str:
    """Return a hash of everything that determines the written files, except the images themselves."""
    source, digest = intake.source, hashlib.sha256()
    digest.update(repr((FORMAT, ROW, intake.facts, intake.skip_broken, source.classes)).encode())
    digest.update("\n".join(source.names).encode())
    for numbers in (source.labels, *(source.splits[split] for split in SPLITS), source.quickest):
        digest.update(b"" if numbers is None else np.ascontiguousarray(numbers, np.int64).tobytes())
    return digest.hexdigest()
