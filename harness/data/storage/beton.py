"""Read and write the .beton files of prepared datasets with only numpy; FFCV defines the format.

The files also contain checksums, which are stored directly before FFCV's table of positions, where FFCV ignores them.
Each image is stored once, but two fields point to it: `jpeg` or `rgb` for our decoder, and `image` for FFCV's decoders.
"""

import hashlib
import os
import weakref
import zlib
from collections.abc import Iterable
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from types import TracebackType
from typing import Self

import numpy as np
from numpy.typing import NDArray

from harness.core.errors import DataError
from harness.core.files import is_storage_failure, retry_read
from harness.data.storage.page_cache import PageCache

Bytes = NDArray[np.uint8]
Region = tuple[int, int]  # the start and the size of a part of the file, in bytes
DAMAGE_REMEDY = (
    "if this is a copy in HARNESS_SCRATCH, it will be replaced; otherwise delete its folder and prepare it again"
)

FORMAT_VERSION = 2  # the version of the file format, which has not changed since FFCV 1.0
ENCODINGS = ("jpeg", "rgb")  # formats of stored images, in the order of FFCV's modes; each names a file's first field
INTEGER_FIELD, IMAGE_FIELD, BYTES_FIELD = 1, 2, 3  # the numbers by which FFCV identifies the types of fields
FIELDS = (
    ("target", BYTES_FIELD),
    ("label", INTEGER_FIELD),
    ("index", INTEGER_FIELD),
    ("height", INTEGER_FIELD),
    ("width", INTEGER_FIELD),
    ("image", IMAGE_FIELD),
)
PAGE_BYTES = 1 << 25  # FFCV reads files in pages of this many bytes; each image must lie within a page
MAX_SIDE_PIXELS = 65_535  # the largest height or width that a JPEG file can have

HEADER_DTYPE = np.dtype(
    [("version", "<u2"), ("fields", "<u2"), ("page", "<u4"), ("samples", "<u8"), ("table", "<u8")], align=True
)
FIELD_DTYPE = np.dtype([("type", "u1"), ("name", "S16"), ("arguments", "u1", 1024)], align=True)
REGION_DTYPE = np.dtype([("start", "<u8"), ("size", "<u8")])
# the metadata of FFCV's RGBImageField, with the padding by which FFCV aligns the next sample
FFCV_IMAGE_DTYPE = np.dtype([("mode", "u1"), ("width", "<u2"), ("height", "<u2"), ("start", "<u8"), ("pad", "u1", 3)])
SAMPLE_DTYPE = np.dtype(
    [
        ("image", REGION_DTYPE),
        ("target", REGION_DTYPE),
        *((name, "<i8") for name, kind in FIELDS if kind == INTEGER_FIELD),
        ("ffcv_image", FFCV_IMAGE_DTYPE),
    ]
)
# the metadata of an image, and the CRC-32 of the image and its target
ROW_DTYPE = np.dtype([("sample", SAMPLE_DTYPE), ("checksum", "<u4")])
ALLOCATION_DTYPE = np.dtype([("sample", "<u8"), ("start", "<u8"), ("size", "<u8")])
# where the metadata of the images begins in the file
SAMPLES_OFFSET = HEADER_DTYPE.itemsize + (1 + len(FIELDS)) * FIELD_DTYPE.itemsize

_open_files: weakref.WeakSet[Beton] = weakref.WeakSet()


class DamagedDatasetError(DataError):
    """Raised if the content of the file at `path` has changed since it was written."""

    def __init__(self, problem: str, remedy: str, path: Path | None = None) -> None:
        super().__init__(problem, remedy)
        self.path = path


def reset_checksum_cache() -> None:
    """Let all open files check each image again when it is next read; files stay open from one run to the next."""
    for beton in _open_files:
        beton._unverified.fill(True)


class Beton:
    """An opened .beton file, which was checked when it was opened.

    Each array has one entry per image, in the order of the file: the number in the original dataset (`indices`), the
    class (`labels`), the height and width in pixels, and the start and size of the image's bytes. Raises DataError if
    the file is damaged or was not written by this package.
    """

    def __init__(self, path: Path) -> None:
        self.path = path
        try:
            self.bytes: Bytes = retry_read(lambda: np.memmap(path, np.uint8, mode="r"), path)
            self._descriptor = retry_read(lambda: os.open(path, os.O_RDONLY), path)
        except (OSError, ValueError) as error:  # a ValueError means that the file is empty
            if is_storage_failure(error):
                raise
            raise DataError(f"{path} cannot be read ({error})", self._remedy()) from error
        weakref.finalize(self, os.close, self._descriptor)
        self._page_cache = PageCache(path, self.bytes.ctypes.data)
        header = self._read(HEADER_DTYPE, 0, 1)[0]
        self.encoding = self._read_encoding(header)
        samples = self._read(SAMPLE_DTYPE, SAMPLES_OFFSET, int(header["samples"]))
        self.labels = samples["label"].astype(np.int64)
        self.indices = samples["index"].astype(np.int64)
        self.heights = samples["height"].astype(np.int64)
        self.widths = samples["width"].astype(np.int64)
        self.starts, self.sizes = _starts_and_sizes(samples["image"])
        self._target_starts, self._target_sizes = _starts_and_sizes(samples["target"])
        self._check_layout(int(header["table"]))
        self._checksums = self._read_checksums(samples, int(header["table"]))
        self._unverified = np.full(len(samples), True)
        _open_files.add(self)

    def __len__(self) -> int:
        return len(self.labels)

    @property
    def has_targets(self) -> bool:
        """Return whether images have a target, such as a mask, in addition to their label."""
        return bool(self._target_sizes.any())

    @property
    def has_uniform_size(self) -> bool:
        """Return whether all images have the same size."""
        return bool((self.heights == self.heights[0]).all() and (self.widths == self.widths[0]).all())

    def hash_content(self) -> str:
        """Return a sha256 of the images and labels that does not depend on the order in which they were written."""
        columns = (self.indices, self.labels, self.heights, self.widths, self.sizes, self._checksums)
        return hashlib.sha256(np.stack(columns).astype("<i8").tobytes()).hexdigest()

    def fingerprints(self, positions: np.ndarray) -> NDArray[np.int64]:
        """Return a number for each image at these positions, which equal images have in every file."""
        images = (self.image_bytes(position).tobytes() for position in positions)
        if self.encoding == "rgb":  # all have one size, and among so many images some checksums are equal by chance
            return np.frombuffer(b"".join(hashlib.sha256(image).digest()[:8] for image in images), np.int64)
        if self.has_targets:  # the stored checksums include them
            return np.fromiter(map(fingerprint_file, images), np.int64)
        return self.sizes[positions] << 32 | self._checksums[positions].astype(np.int64)

    def image_bytes(self, position: int) -> Bytes:
        """Return the bytes of an image without copying them: a JPEG file, or the pixels row by row."""
        return self.bytes[self.starts[position] : self.starts[position] + self.sizes[position]]

    def target(self, position: int) -> bytes:
        """Return the encoded target of an image; if the image has only a label, return no bytes."""
        start = self._target_starts[position]
        return self.bytes[start : start + self._target_sizes[position]].tobytes()

    def find_uncached(self, positions: np.ndarray) -> list[Region]:
        """Return the regions of these images, with their targets, that may not be in the page cache."""
        sizes = self.sizes[positions] + self._target_sizes[positions]  # a target directly follows its image
        regions = zip(self.starts[positions].tolist(), sizes.tolist(), strict=True)
        return [(start, size) for start, size in regions if not self._page_cache.holds(start, size)]

    def cache(self, regions: Iterable[Region]) -> None:
        """Read these regions into the page cache, with one request to the storage for each.

        The memory map would make several requests, and also read many neighbours that nobody needs.
        """
        for start, size in regions:
            retry_read(partial(os.pread, self._descriptor, size, start), self.path)

    def verify(self, positions: np.ndarray) -> None:
        """Raise DataError if the images or targets at these positions do not match their checksums.

        After an image has matched its checksum once, it is not checked again until `reset_checksum_cache` is called.
        """
        changed = []
        for position in positions[self._unverified[positions]].tolist():
            image = zlib.crc32(self.image_bytes(position).data)
            if zlib.crc32(self.target(position), image) == self._checksums[position]:
                self._unverified[position] = False
            else:
                changed.append(str(self.indices[position]))
        if changed:
            named = ", ".join(changed[:10])
            if len(changed) > 10:
                named += " and others"
            problem = f"{self.path}: these images have changed since they were written: {named}"
            raise DamagedDatasetError(problem, DAMAGE_REMEDY, self.path)

    def pixels(self, order: np.ndarray) -> Bytes:
        """Return a copy of the images at these positions as uint8 NHWC.

        All images must be uncompressed and of equal size.
        """
        if self.encoding != "rgb" or not self.has_uniform_size:
            raise DataError(f"{self.path} does not hold raw images of one size; read it with a loader")
        self.verify(order)
        out = np.empty((len(order), int(self.heights[0]), int(self.widths[0]), 3), np.uint8)
        for image, position in zip(out, order, strict=True):
            image.reshape(-1)[:] = self.image_bytes(position)
        return out

    def _read(self, dtype: np.dtype, offset: int, count: int) -> NDArray:
        end = offset + count * dtype.itemsize
        if end > len(self.bytes):
            raise self._damage_error(f"it ends after {len(self.bytes)} bytes")
        return self.bytes[offset:end].view(dtype)

    def _read_encoding(self, header: np.void) -> str:
        """Return the format of the stored images, after checking that this package has written the file."""
        if header["version"] != FORMAT_VERSION:
            raise self._foreign_file_error(f"its format version is {header['version']}, not {FORMAT_VERSION}")
        descriptors = self._read(FIELD_DTYPE, HEADER_DTYPE.itemsize, min(int(header["fields"]), 16))
        fields = [(field["name"].decode(errors="replace"), int(field["type"])) for field in descriptors]
        if fields[1:] != list(FIELDS) or fields[0][1] != BYTES_FIELD or fields[0][0] not in ENCODINGS:
            raise self._foreign_file_error(f"its fields are {', '.join(name for name, _ in fields) or 'none'}")
        if not header["samples"]:
            raise self._damage_error("it contains no samples")
        return fields[0][0]

    def _check_layout(self, table: int) -> None:
        starts = np.concatenate([self.starts, self._target_starts])
        sizes = np.concatenate([self.sizes, self._target_sizes])
        places = allocation_table(starts, sizes)
        if not 0 <= table <= len(self.bytes) or table + places.nbytes != len(self.bytes):
            raise self._damage_error("its allocation table is missing or incomplete")
        if (self._read(ALLOCATION_DTYPE, table, len(places)) != places).any():
            raise self._damage_error("its allocation table does not match its samples")
        for name, sides in (("height", self.heights), ("width", self.widths)):
            if sides.min() < 1:
                raise self._damage_error(f"an image has the {name} {sides.min()}")
            if sides.max() > MAX_SIDE_PIXELS:
                raise self._damage_error(f"an image has the {name} {sides.max()}")
        if self.encoding == "rgb" and (self.sizes != self.heights * self.widths * 3).any():
            raise self._damage_error("the size of an image does not match its height and width")
        starts = starts[sizes != 0]
        sizes = sizes[sizes != 0]
        order = np.argsort(starts)
        ends = np.concatenate([[SAMPLES_OFFSET + len(self) * SAMPLE_DTYPE.itemsize], (starts + sizes)[order]])
        if self.sizes.min() < 1 or sizes.min() < 0 or (ends[:-1] > starts[order]).any() or ends[-1] > table:
            raise self._damage_error("its images overlap or lie outside the file")

    def _read_checksums(self, samples: NDArray, table: int) -> NDArray[np.uint32]:
        """Return the checksums of all images, after verifying the checksum of the labels and sizes."""
        count = len(samples) + 1
        checksums = self._read(np.dtype("<u4"), table - 4 * count, count).astype(np.uint32)
        if zlib.crc32(samples.tobytes()) != checksums[-1]:
            raise self._damage_error("its labels or sizes have changed since they were written")
        return checksums[:-1]

    def _foreign_file_error(self, why: str) -> DataError:
        return DataError(
            f"{self.path} was written by another version of the harness, or is not a dataset ({why})", self._remedy()
        )

    def _damage_error(self, why: str) -> DataError:
        return DamagedDatasetError(f"{self.path} is broken: {why}", self._remedy(), self.path)

    def _remedy(self) -> str:
        return f"run `harness prepare {self.path.parent.name}`"  # the folder of a dataset has the dataset's name


def fingerprint_file(content: bytes) -> int:
    """Return the size and the checksum of an image file as one number."""
    return len(content) << 32 | zlib.crc32(content)


def allocation_table(starts: NDArray[np.int64], sizes: NDArray[np.int64]) -> NDArray:
    """Return FFCV's table of the bytes that each image and target occupies: first all images, then all targets.

    To find the size of an image or target, FFCV looks up the position of its first byte in this table. All empty
    targets have the position 0 and share one entry.
    """
    samples = len(starts) // 2
    kept = np.arange(samples)
    held = samples + np.flatnonzero(sizes[samples:])
    empty = samples + np.flatnonzero(sizes[samples:] == 0)[:1]
    rows = np.concatenate([kept, held, empty])
    places = np.empty(len(rows), ALLOCATION_DTYPE)
    places["sample"] = rows % samples
    places["start"] = starts[rows]
    places["size"] = sizes[rows]
    return places


def _starts_and_sizes(regions: NDArray) -> tuple[NDArray[np.int64], NDArray[np.int64]]:
    return regions["start"].astype(np.int64), regions["size"].astype(np.int64)


@dataclass(frozen=True)
class Sample:
    """A stored image; `image` is a JPEG file or raw pixels, and `index` is its number in the original dataset."""

    image: bytes
    target: bytes
    label: int
    index: int
    height: int
    width: int


@dataclass(frozen=True)
class WriterState:
    """The part of a file that is safely on disk.

    `rows` contains the metadata and checksums of the images in this part, and `end_bytes` is the size of this part.
    """

    rows: NDArray
    end_bytes: int


NOTHING_WRITTEN = WriterState(np.zeros(0, ROW_DTYPE), 0)


class BetonWriter:
    """Writes a .beton file of at most `count` images.

    Images may be added in any order, and the finished file lists them by ascending number. Space for the metadata of
    `count` images is reserved at the start of the file. If `written` describes the finished part of an interrupted
    file, the writer continues after this part.
    """

    def __init__(self, path: Path, encoding: str, count: int, written: WriterState = NOTHING_WRITTEN) -> None:
        if encoding not in ENCODINGS or count < 1:
            raise ValueError(f"{path}: a .beton needs samples in one of {ENCODINGS}, got {count} in {encoding!r}")
        self.path, self._encoding = path, encoding
        self._rows = np.zeros(count, ROW_DTYPE)
        self._count = len(written.rows)
        self._rows[: self._count] = written.rows
        self._out = path.open("r+b" if self._count else "wb")
        if self._count:
            self._out.truncate(written.end_bytes)
            self._out.seek(written.end_bytes)
        else:
            self._out.write(bytes(SAMPLES_OFFSET + count * SAMPLE_DTYPE.itemsize))

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: type[BaseException] | None, _error: object, _traceback: TracebackType | None) -> None:
        """Finish the file and check it, unless an error has occurred."""
        with self._out:
            if kind is None:
                self._finish()
        if kind is None and len(Beton(self.path)) != self._count:
            raise DataError(f"{self.path} holds {len(Beton(self.path))} images after writing {self._count}")

    def add(self, sample: Sample) -> None:
        """Append an image with its label and target."""
        if self._count == len(self._rows):
            raise ValueError(f"{self.path}: more samples than the {self._count} announced")
        self._out.write(bytes(_padding(self.path, sample, self._out.tell())))
        self._rows["sample"][self._count] = _sample_metadata(sample, self._encoding, self._out.tell())
        self._rows["checksum"][self._count] = zlib.crc32(sample.target, zlib.crc32(sample.image))
        self._out.write(sample.image)
        self._out.write(sample.target)
        self._count += 1

    def flush(self) -> WriterState:
        """Make sure that all images added so far are on disk, and describe them."""
        self._out.flush()
        os.fsync(self._out.fileno())
        return WriterState(self._rows[: self._count], self._out.tell())

    def _finish(self) -> None:
        """Write checksums and FFCV's table of positions at the end, and header and metadata into the reserved space."""
        if not self._count:
            raise DataError(f"{self.path}: there is no sample to write")
        written = self._rows[np.argsort(self._rows["sample"]["index"][: self._count])]
        rows = written["sample"].copy()
        self._out.write(written["checksum"].tobytes() + zlib.crc32(rows.tobytes()).to_bytes(4, "little"))
        table = self._out.tell()
        starts, sizes = _starts_and_sizes(np.concatenate([rows["image"], rows["target"]]))
        self._out.write(allocation_table(starts, sizes).tobytes())
        self._out.seek(0)
        self._out.write(_header(self._encoding, self._count, table))
        self._out.write(rows.tobytes())
        self._out.flush()
        os.fsync(self._out.fileno())


def write_beton(path: Path, encoding: str, samples: Iterable[Sample], count: int) -> None:
    """Write up to `count` images to the file `path`, and check the finished file."""
    with BetonWriter(path, encoding, count) as out:
        for sample in samples:
            out.add(sample)


def _padding(path: Path, sample: Sample, place: int) -> int:
    """Return the number of bytes to skip so that an image and its target lie within one of FFCV's pages."""
    size = len(sample.image) + len(sample.target)
    if size > PAGE_BYTES:
        raise DataError(f"{path}: image {sample.index} has {size} bytes; the limit is {PAGE_BYTES}, store it smaller")
    left = PAGE_BYTES - place % PAGE_BYTES
    return left if size > left else 0


def _sample_metadata(sample: Sample, encoding: str, place: int) -> np.ndarray:
    """Return the metadata of an image that starts at the byte `place` and is directly followed by its target."""
    image = (place, len(sample.image))
    target = (place + len(sample.image), len(sample.target)) if sample.target else (0, 0)
    ffcv_image = (ENCODINGS.index(encoding), sample.width, sample.height, place, 0)
    return np.array((image, target, sample.label, sample.index, sample.height, sample.width, ffcv_image), SAMPLE_DTYPE)


def _header(encoding: str, samples: int, table: int) -> bytes:
    header = np.zeros(1, HEADER_DTYPE)
    header[0] = (FORMAT_VERSION, 1 + len(FIELDS), PAGE_BYTES, samples, table)
    fields = np.zeros(1 + len(FIELDS), FIELD_DTYPE)
    for field, (name, kind) in zip(fields, ((encoding, BYTES_FIELD), *FIELDS), strict=True):
        field["name"] = name.encode()
        field["type"] = kind
    return header.tobytes() + fields.tobytes()
