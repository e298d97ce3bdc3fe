"""Embed the images of a folder in parts that survive an interruption, and join the parts in one file.

The name of a part's file is a hash of the encoder, the preprocessing, and the names and bytes of the part's images. A
part that another encoder or other images have left is therefore never found.
"""

from __future__ import annotations

import hashlib
import io
import json
import shutil
import zipfile
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import closing, contextmanager
from functools import partial
from itertools import islice
from pathlib import Path
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from harness.core.atomic_write import fsync_folder, write_durably
from harness.core.errors import ConfigError, DataError
from harness.core.lease import hold_lease
from harness.core.parallel_map import parallel_map
from harness.core.progress_bar import ProgressBar
from harness.core.storage_failures import (
    is_storage_failure,
    make_folder,
    read_file,
)
from harness.core.version import VERSION
from harness.data.raw_files.custom_images import ImageSurvey, refuse_blank_images
from harness.evaluation.embedding import Embedder, hash_image_file, survey_images
from harness.evaluation.embedding_file import WRITERS, Embeddings
from harness.evaluation.feature_cache import PREPROCESSING_VERSION
from harness.models.tensor_files import tensors_sha256

IMAGES_PER_PART = 256  # an interruption loses at most this many vectors


class _Part(NamedTuple):
    """The file with the vectors of consecutive images, and for each unreadable one of them, the reason."""

    path: Path
    unreadable: dict[str, str]


class FolderEmbedding:
    """The work of writing the vectors of some images in `folder` to the file `out`."""

    def __init__(self, embedder: Embedder, folder: Path, out: Path, say: Callable[[str], None]) -> None:
        self._embedder, self._folder, self._out, self._say = embedder, folder, out, say
        self._unfinished = out.with_name(f"{out.name}.unfinished")
        self._facts = {
            "encoder_key": embedder.key,
            "weights_sha256": tensors_sha256(embedder.network.state_dict()),
            "image_size": embedder.image_size,
            "preprocessing_version": PREPROCESSING_VERSION,
            "harness_version": VERSION,
        }

    def write(self, names: Sequence[str], encoder_name: str) -> int:
        """Compute the vectors that are still missing, write the file, and return its number of rows."""
        unreadable = {_escape(name): "its name is not valid UTF-8" for name in names if _escape(name) != name}
        self._tell_of_unreadable(unreadable)
        names = [name for name in names if _escape(name) == name]
        groups = [names[start : start + IMAGES_PER_PART] for start in range(0, len(names), IMAGES_PER_PART)]
        paths = [self._folder / name for name in names]
        survey = survey_images(paths, self._say)
        crops = (self._embedder.crop_image(path, survey).pixels for path in paths)
        refuse_blank_images((pixels.numpy() for pixels in crops if pixels is not None), self._folder)
        self._facts["value_range"] = survey.value_range
        with self._lock():
            parts = self._find_parts(groups)
            missing = {number: group for number, group in enumerate(groups) if number not in parts}
            parts |= self._compute_parts(missing, survey)
            in_order = [parts[number] for number in range(len(groups))]
            unreadable |= {name: problem for part in in_order for name, problem in part.unreadable.items()}
            readable = [name for name in names if name not in unreadable]
            if not readable:
                raise DataError(f"no image in {self._folder} can be read", "name a folder with intact images")
            description = json.dumps({"encoder": encoder_name, **self._facts, "unreadable": unreadable})
            blocks = filter(len, (_read_part(part.path)[0] for part in in_order))
            embeddings = Embeddings(readable, self._embedder.features, blocks, description)
            # written among the parts, so that whatever a kill leaves of it is deleted with them
            joined = self._unfinished / f"joined{self._out.suffix}"
            write_durably(joined, lambda file: WRITERS[self._out.suffix](file, embeddings))
            joined.replace(self._out)
            fsync_folder(self._out.parent)
            shutil.rmtree(self._unfinished)
        return len(readable)

    @contextmanager
    def _lock(self) -> Iterator[None]:
        """Keep other commands away from the parts, and turn errors of the disk into one sentence."""

        def refuse() -> None:
            raise ConfigError(f"another command is writing {self._out}", "wait for it, or give another --out")

        try:
            with hold_lease(self._out.with_name(f".{self._out.name}.lease"), refuse):
                make_folder(self._unfinished)
                yield
        except OSError as error:
            if is_storage_failure(error):  # it may be that of the images
                raise
            problem = f"{self._out} cannot be written ({error.strerror})"
            raise ConfigError(problem, "mend this and repeat the command, or give another --out") from error

    def _find_parts(self, groups: Sequence[Sequence[str]]) -> dict[int, _Part]:
        """Return the parts of an interrupted command that are still right, by their numbers.

        The others stay until the file is written, because this command may have a typing mistake.
        """
        files = set(self._unfinished.glob("part-*.npz"))
        begun = {file.name.split("-")[1] for file in files}
        candidates = {number: group for number, group in enumerate(groups) if str(number) in begun}
        parts, checked, total = {}, 0, sum(map(len, candidates.values()))
        with ProgressBar("looking for changed images", self._say) as progress:
            for number, group in candidates.items():
                hashes = parallel_map(hash_image_file, (self._folder / name for name in group))
                path = self._part_path(number, group, hashes)
                if path in files:
                    try:
                        parts[number] = _Part(path, _read_part(path)[1])
                    except (OverflowError, ValueError, KeyError, EOFError, zipfile.BadZipFile):
                        self._say(f"{path} is damaged, so its vectors are computed again")
                    else:
                        self._tell_of_unreadable(parts[number].unreadable)
                checked += len(group)
                progress(checked, total)
        if parts:
            self._say(f"continuing: {sum(len(groups[number]) for number in parts)} images are done already")
        if others := files - {part.path for part in parts.values()}:
            self._say(f"not used: {len(others)} of {len(files)} saved parts, whose encoder, size or images differ")
        return parts

    def _compute_parts(self, groups: Mapping[int, Sequence[str]], survey: ImageSurvey) -> dict[int, _Part]:
        """Compute and save the parts with these numbers and images."""
        parts, done, total = {}, 0, sum(map(len, groups.values()))
        paths = [[f"{self._folder}/{name}" for name in group] for group in groups.values()]
        with (
            ProgressBar("features", self._say) as progress,
            closing(self._embedder.embed_each(paths, survey)) as embedded,
        ):
            for number, group in groups.items():
                hashes, vectors, unreadable = [], [], {}
                for name, (crop, vector) in zip(group, islice(embedded, len(group)), strict=True):
                    hashes.append(crop.sha256)
                    if crop.problem:
                        unreadable[name] = crop.problem
                    elif vector.isfinite().all():
                        vectors.append(vector.numpy())
                    else:
                        raise ConfigError(f"the encoder gives {name} features that are not finite", "check its weights")
                    done += 1
                    progress(done, total)
                self._tell_of_unreadable(unreadable)
                parts[number] = _Part(self._part_path(number, group, hashes), unreadable)
                save = partial(np.savez, vectors=np.array(vectors, np.float32), unreadable=json.dumps(unreadable))
                write_durably(parts[number].path, save)
        return parts

    def _part_path(self, number: int, names: Sequence[str], hashes: Iterable[str]) -> Path:
        digest = hashlib.sha256(json.dumps([self._facts, names, list(hashes)]).encode()).hexdigest()
        return self._unfinished / f"part-{number}-{digest[:32]}.npz"

    def _tell_of_unreadable(self, unreadable: dict[str, str]) -> None:
        for name, problem in unreadable.items():
            self._say(f"left out: {name}: {problem}")


def _read_part(path: Path) -> tuple[NDArray[np.float32], dict[str, str]]:
    """Return the vectors and the unreadable images of a part; the checksums of the zip format reveal damage."""
    with np.load(io.BytesIO(read_file(path))) as arrays:
        return arrays["vectors"], json.loads(arrays["unreadable"].item())


def _escape(name: str) -> str:
    """Return the name of a file with escapes in place of the bytes that are not UTF-8."""
    return name.encode(errors="surrogateescape").decode(errors="backslashreplace")
