"""Read images from parquet files, the format in which Hugging Face distributes datasets."""

import json
import threading
from collections import OrderedDict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import Future
from contextlib import contextmanager
from itertools import pairwise
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq

from harness.core.errors import DataError, first_line
from harness.core.files import retry_read
from harness.data.raw_files.folders import DatasetFolder

# names that the columns of images and of labels may have
IMAGE_COLUMNS = ("image", "img")
LABEL_COLUMNS = ("label", "labels", "fine_label")
LABEL_LIST_COLUMN = "classes"  # for images with several classes
CACHED_ROW_GROUPS = 4  # number of row groups that are kept in memory; a row group of ImageNet takes about 11 MB
BATCH_ROWS = 100  # pyarrow cannot read more than 2 GB of a struct at once, and a row group may be larger
BINARY_TYPES = (pa.binary(), pa.large_binary())
# the types that a column may have, besides numbers
FLAT_TYPES = (*BINARY_TYPES, pa.string(), pa.large_string(), pa.string_view(), pa.null())


class ParquetImages:
    """The rows of several parquet files, numbered consecutively.

    Each row has an image's original path, label and bytes.

    The paths and labels of all rows are read when the object is created. The bytes of an image are read only when they
    are requested. The smallest unit that can be read is a row group. The last few row groups are kept in memory, so
    that each group is read only once if the rows are read in ascending order.

    `columns` contains the labels of each file. `class_names` has the names of the classes 0, 1 and so on, for each
    file that contains these names.
    """

    def __init__(
        self,
        files: Iterable[Path],
        make_error: Callable[[str], DataError],
        needs_labels: bool = True,
        label_columns: Sequence[str] = LABEL_COLUMNS,
    ) -> None:
        """Read the paths and labels of all rows.

        `make_error` turns the description of a problem into an error.
        Unless it `needs_labels`, a file may lack their column, and then has the label None in each row.
        The labels are in the first of `label_columns` that a file has.
        """
        self._make_error, self._needs_labels = make_error, needs_labels
        self._label_columns = label_columns
        self._groups: list[tuple[pq.FileMetaData, Path, int]] = []
        self._starts = [0]  # the number of the first row of each row group, and at the end the total number of rows
        self._cache: OrderedDict[int, Future[pa.ChunkedArray]] = OrderedDict()
        self._lock = threading.Lock()
        self.paths: list[str] = []
        self.class_names: dict[Path, tuple[str, ...]] = {}
        self.columns = [self._index_file(file) for file in files]

    def read_image(self, row: int) -> bytes:
        """Return the bytes of the image file in a row."""
        group = self._find_group(row)
        content = self._cached_group(group)[row - self._starts[group]].as_py()
        if content is None:
            raise self._make_error(f"{self.describe_row(row)}: there is no image data")
        return bytes(content)

    def describe_row(self, row: int) -> str:
        """Return a text that names the file and row, for an error message."""
        group = self._find_group(row)
        _, file, place_in_file = self._groups[group]
        return f"{file}, row {row - self._starts[group - place_in_file]}"

    def describe_differing_classes(self) -> str | None:
        """Return a text that names two files with different lists of classes; None if all lists are equal."""
        for (file, names), (next_file, next_names) in pairwise(self.class_names.items()):
            if names != next_names:
                return f"{file} and {next_file} have different lists of classes"
        return None

    def name_classes(self, labels: Iterable[object]) -> tuple[str, ...]:
        """Return the name of each label according to the first list of classes; any other label names itself."""
        first_list = next(iter(self.class_names.values()), ())
        names: dict[object, str] = dict(enumerate(first_list))
        return tuple(str(names.get(label, label)) for label in labels)

    def _find_group(self, row: int) -> int:
        return int(np.searchsorted(self._starts, row, side="right")) - 1

    def _index_file(self, file: Path) -> pa.ChunkedArray:
        """Record the row groups and image paths of a file, and return its labels."""
        with self._translate_errors(file):
            opened = pq.ParquetFile(file)
            content = _image_bytes_column(opened.schema_arrow)
            label = _find_column(opened.schema_arrow.names, self._label_columns)
            if content is None or (label is None and self._needs_labels):
                wanted = "image and label" if self._needs_labels else "image"
                raise self._make_error(f"{file} has the columns {opened.schema_arrow.names}, but no {wanted}")
            sizes = [opened.metadata.row_group(group).num_rows for group in range(opened.num_row_groups)]
            self._check_count(file, sum(sizes), opened.metadata.num_rows)
            path = f"{content.removesuffix('.bytes')}.path"
            table = self._read_columns(file, opened, range(len(sizes)), [path, label] if label else [path])
            table.validate(full=True)  # finds text that is not valid UTF-8
        for group, size in enumerate(sizes):
            self._groups.append((opened.metadata, file, group))
            self._starts.append(self._starts[-1] + size)
        paths = table[path].to_pylist() if path in table.column_names else [None] * sum(sizes)
        self.paths += [str(each or "") for each in paths]
        if label is None:
            return pa.chunked_array([pa.nulls(sum(sizes))])
        if names := _class_names(opened.schema_arrow, label):
            self.class_names[file] = names
        return table[label]

    def _read_columns(self, file: Path, opened: pq.ParquetFile, groups: Iterable[int], columns: list[str]) -> pa.Table:
        """Return columns of some row groups."""
        parts = [_to_plain_columns(opened.read_row_groups([], columns=columns))]
        for field in parts[0].schema:
            is_list = field.name == LABEL_LIST_COLUMN and pa.types.is_list(field.type)
            kind = field.type.value_type if is_list else field.type
            if not (pa.types.is_primitive(kind) or kind in FLAT_TYPES):
                raise self._make_error(f"{file}: its column {field.name} has the type {field.type}, not number or text")
        for group in groups:
            rows = 0
            for batch in opened.iter_batches(BATCH_ROWS, [group], columns, use_threads=False):
                parts.append(_to_plain_columns(pa.Table.from_batches([batch])))
                rows += len(batch)
            self._check_count(file, rows, opened.metadata.row_group(group).num_rows)
        return pa.concat_tables(parts)

    def _cached_group(self, number: int) -> pa.ChunkedArray:
        """Return the images of a row group.

        The first thread that needs a row group reads it; all other threads wait for the result.
        """
        with self._lock:
            first = number not in self._cache
            future = self._cache.setdefault(number, Future())
            self._cache.move_to_end(number)
            while len(self._cache) > CACHED_ROW_GROUPS:
                self._cache.popitem(last=False)
        if first:
            try:
                future.set_result(retry_read(lambda: self._read_group(number), self._groups[number][1]))
            except Exception as error:  # every thread that waits for the row group gets the error
                future.set_exception(error)
        return future.result()

    def _read_group(self, number: int) -> pa.ChunkedArray:
        metadata, file, group = self._groups[number]
        with self._translate_errors(file):
            opened = pq.ParquetFile(file, metadata=metadata)
            content = _image_bytes_column(opened.schema_arrow)
            assert content is not None, "a file without images is refused when it is indexed"
            return self._read_columns(file, opened, [group], [content]).column(0)

    def _check_count(self, file: Path, actual: int, declared: int) -> None:
        """Refuse a file with a wrong count of rows; pyarrow accepts it, and images would get the labels of others."""
        if actual != declared:
            raise self._damage_error(file, f"{actual} rows instead of {declared}")

    @contextmanager
    def _translate_errors(self, file: Path) -> Iterator[None]:
        """Turn the errors of pyarrow into errors that name the file."""
        try:
            yield
        except (pa.ArrowException, OSError, UnicodeDecodeError) as error:  # the last is for a damaged column name
            raise self._damage_error(file, first_line(error)) from error

    def _damage_error(self, file: Path, reason: str) -> DataError:
        return self._make_error(f"{file} is damaged or incomplete ({reason})")


class ParquetDataset(ParquetImages):
    """The parquet files of a public dataset; `labels` has each row's class, and `splits` the rows of each split."""

    def __init__(self, folder: DatasetFolder, parts: Mapping[str, str]) -> None:
        """Read the paths and classes of all rows; `parts` maps each official split to a pattern of file names."""
        files = {split: sorted(folder.root.glob(pattern)) for split, pattern in parts.items()}
        for split, pattern in parts.items():
            if not files[split]:
                raise folder.error(f"{folder.root} contains no file {pattern}")
        every = [file for part in files.values() for file in part]
        super().__init__(every, folder.error)
        if differing := self.describe_differing_classes():
            raise folder.error(differing)
        labels = {}
        for file, column in zip(every, self.columns, strict=True):
            labels[file] = folder.to_class_numbers(file.name, column.fill_null(-1).to_numpy())
        self.labels = np.concatenate([labels[file] for file in every])
        self.splits = {}
        start = 0
        for split, part in files.items():
            end = start + sum(len(labels[file]) for file in part)
            self.splits[split] = np.arange(start, end)
            start = end


def _to_plain_columns(table: pa.Table) -> pa.Table:
    """Return a table with a column for each field of a struct, and with values in place of a dictionary's codes."""
    flat = table.flatten()
    columns = [each.cast(each.type.value_type) if pa.types.is_dictionary(each.type) else each for each in flat.columns]
    return pa.table(columns, names=flat.column_names)


def _class_names(schema: pa.Schema, label: str) -> tuple[str, ...]:
    """Return the names of the classes, which Hugging Face writes to the metadata of a file; () if there are none."""
    try:
        names = json.loads(schema.metadata[b"huggingface"])["info"]["features"][label]["names"]
        return tuple(str(name) for name in names)
    except TypeError, LookupError, ValueError, RecursionError:
        return ()


def _image_bytes_column(schema: pa.Schema) -> str | None:
    """Return the name of the column that contains the images' bytes; the column may be part of a struct."""
    name = _find_column(schema.names, IMAGE_COLUMNS)
    if name is None:
        return None
    kind = schema.field(name).type
    if pa.types.is_struct(kind) and kind.get_field_index("bytes") >= 0:
        name = f"{name}.bytes"
        kind = kind.field("bytes").type
    return name if kind in BINARY_TYPES else None


def _find_column(names: Sequence[str], choices: Sequence[str]) -> str | None:
    for name in choices:
        if name in names:
            return name
    return None
