"""Write images to .beton files and record the progress, so that an interrupted preparation can be resumed."""

from __future__ import annotations

import hashlib
import json
import os
from pathlib import Path
from typing import Any

import numpy as np

from harness.core.array_types import Integers
from harness.core.files import read_file, write_json
from harness.data.preparation.convert import ConversionStats, ImageConverter
from harness.data.storage.beton import NOTHING_WRITTEN, ROW_DTYPE, BetonWriter, WriterState
from harness.data.storage.manifest import FORMAT_VERSION
from harness.data.storage.source import SPLITS

IMAGES_PER_SAVE = 10_000  # number of images after which the progress is saved; preparing them takes a few seconds


class JournaledWriter:
    """Writes images to files, and saves the progress in a folder, which is created when it is first needed.

    `state.json` lists the finished files, describes the unfinished file, and says how many images have been read.
    `FILE.rows` holds the metadata of the images in the unfinished file, until the header of this file is written at the
    end.
    """

    def __init__(self, folder: Path, converter: ImageConverter) -> None:
        self.folder, self._converter = folder, converter
        self._source = _fingerprint(converter)
        self._finished_files: list[str] = []
        self._current_file: dict[str, Any] = {}

    def resume(self) -> bool:
        """Continue an interrupted preparation of the same images; return False if there is none."""
        try:
            state = json.loads(read_file(self.folder / "state.json"))
        except (FileNotFoundError, ValueError):
            return False
        if state["source"] != self._source:
            return False
        self._finished_files, self._current_file = state["whole"], state["begun"]
        self._converter.resume(state["done"], ConversionStats(**state["tally"]))
        return True

    def store(self, path: Path, encoding: str, numbers: Integers) -> None:
        """Write the images with these numbers to a file; if some of them are already written, continue after them."""
        if path.name in self._finished_files:
            return
        read, written = self._written(path)
        with BetonWriter(path, encoding, len(numbers), written) as out:
            before, saved = self._converter.done - read, self._converter.done
            for sample in self._converter.samples(numbers[read:]):
                out.add(sample)
                if self._converter.done - saved >= IMAGES_PER_SAVE:
                    saved = self._converter.done
                    self._save(path, saved - before, out.flush())
        self._finished_files.append(path.name)

    def _written(self, path: Path) -> tuple[int, WriterState]:
        """Return how many images of a file have been read, and which part of the file is already written."""
        if self._current_file.get("file") != path.name:
            return 0, NOTHING_WRITTEN
        rows = np.fromfile(self._rows(path), ROW_DTYPE, self._current_file["samples"])
        return self._current_file["read"], WriterState(rows, self._current_file["end_bytes"])

    def _save(self, path: Path, read: int, written: WriterState) -> None:
        saved = self._current_file["samples"] if self._current_file.get("file") == path.name else 0
        self.folder.mkdir(exist_ok=True)
        with self._rows(path).open("r+b" if saved else "wb") as out:
            out.seek(saved * ROW_DTYPE.itemsize)
            out.write(written.rows[saved:].tobytes())
            out.flush()
            os.fsync(out.fileno())
        self._current_file = {
            "file": path.name,
            "read": read,
            "samples": len(written.rows),
            "end_bytes": written.end_bytes,
        }
        state = {"source": self._source, "whole": self._finished_files, "begun": self._current_file}
        images = {"done": self._converter.done, "tally": vars(self._converter.stats)}
        write_json(self.folder / "state.json", state | images)

    def _rows(self, path: Path) -> Path:
        return self.folder / f"{path.name}.rows"


def _fingerprint(converter: ImageConverter) -> str:
    """Return a hash of everything that determines the written files, except the images themselves."""
    source, digest = converter.source, hashlib.sha256()
    digest.update(repr((FORMAT_VERSION, ROW_DTYPE, converter.facts, converter.skip_broken, source.classes)).encode())
    digest.update("\n".join(source.names).encode())
    for numbers in (source.labels, *(source.splits[split] for split in SPLITS), source.read_order):
        digest.update(b"" if numbers is None else np.ascontiguousarray(numbers, np.int64).tobytes())
    return digest.hexdigest()
