"""Write a dataset to disk once with `harness prepare NAME`, so that every run can open it.

A prepared dataset is a folder with `train.beton` (the train and valid splits), `test.beton`, the original image names,
a list of the images in each split and subset, and a manifest. The folder is written under a temporary name and
renamed when it is complete. If a preparation is interrupted, the next `harness prepare NAME` resumes it.
"""

import hashlib
import re
import shutil
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, replace
from functools import cache
from pathlib import Path
from typing import NamedTuple

import numpy as np

from harness.core.array_types import Integers
from harness.core.errors import DataError, is_disk_full
from harness.core.files import is_listed, is_storage_failure, retry_read, shared_path_exists, write_durably
from harness.core.job_progress import record_job_progress
from harness.core.lease import hold_lease
from harness.core.parallel_map import parallel_map
from harness.core.text import Say, escape_controls, format_bytes
from harness.data.preparation.convert import ImageConverter, JournaledWriter, ProgressCallback
from harness.data.preparation.custom import PARQUET_SOURCE, read_custom_images
from harness.data.preparation.parquet_copy import find_parquet_files, read_parquet_copy
from harness.data.raw_files.archives import unpack_into
from harness.data.raw_files.images import LONGEST_SIDE_PREFIX
from harness.data.storage.beton import Beton, fingerprint_file
from harness.data.storage.dataset_names import check_custom_name, is_downloadable, is_generated
from harness.data.storage.ffcv_files import refuse_ffcv_files
from harness.data.storage.manifest import FORMAT_VERSION, Manifest, prepare_remedy, save_image_list, size_and_sha256
from harness.data.storage.prepared_dataset import (
    COMBINED_SPLITS,
    NAMES_FILE,
    ORIGINALS_FILE,
    list_beton_files,
    list_splits_in,
    open_dataset,
)
from harness.data.storage.source import SPLITS, SourceDataset, check_source
from harness.data.storage.splits import balanced_subset, read_image_list
from harness.specs.datasets import (
    MANIFEST,
    DatasetFacts,
    accepts_copy,
    dataset_facts,
    find_copy,
    find_dataset,
    find_reader,
    is_public,
    is_synthetic,
    original_facts,
)

# this text is hashed together with image names to draw balanced subsets; it is the same for every dataset
SUBSET_SALT = "imagenet-balanced"
SUBSET_PERCENTS = (1, 2, 5, 10, 20, 50)  # of the training images, as in the paper's Figures 4 and 5
PREPARED_FILES = {MANIFEST, NAMES_FILE, ORIGINALS_FILE, "lists", *list_beton_files("class")}


class ImageChoices(NamedTuple):
    """How a user's images become a dataset.

    Attributes:
        longest_side: larger images are stored with this number of pixels on their longer side.
        no_labels: whether subfolders and columns of labels mean nothing.
        may_rename: whether a hash is added to a name that other images have.

    """

    longest_side: int | None = None
    no_labels: bool = False
    may_rename: bool = False


NO_CHOICES = ImageChoices()


def no_progress(_done: int, _total: int) -> None:
    """Show no progress while images are prepared."""


def prepare_dataset(
    name: str,
    directory: Path,
    say: Say,
    *,
    source: Path | None = None,
    skip_broken: bool = False,
    progress: ProgressCallback = no_progress,
) -> Manifest:
    """Write the dataset `name` to the folder `directory`/`name`, unless it is already prepared.

    `source` is the folder with the files that the dataset's owner distributes. `source` must be None for scikit-learn's
    digits and for generated datasets. If several processes prepare the same dataset, one of them does the work, and the
    others wait for the result.
    """
    dataset_facts(name, directory)
    if source and is_generated(name):
        raise DataError(f"{name} is generated and takes no --source")
    manifest = _existing_manifest(name, directory, say)
    if manifest:
        return manifest
    require_source_folder(name, source, directory)
    with lock_dataset(name, directory, say) as staging:
        manifest = _existing_manifest(name, directory, say)
        if manifest:
            return manifest
        say(f"{name}: reading the image lists")
        with unpack_into(staging.unpacked):
            images, facts = _read_files(name, source or _generate_files(name, staging), say)
        origin = source.resolve().name if source else "generated"
        return _convert_and_install(name, images, facts, origin, staging, say, skip_broken, progress)


def prepare_custom_dataset(
    name: str,
    directory: Path,
    say: Say,
    images: Path | Sequence[str],
    choices: ImageChoices = NO_CHOICES,
    *,
    skip_broken: bool = False,
    progress: ProgressCallback = no_progress,
) -> Manifest:
    """Write the dataset `name` from custom images, unless it is already prepared from the same images.

    `images` is a folder, or the names of parquet files. Raises DataError if the folder `directory`/`name` exists and
    contains anything else, unless the dataset may be renamed.
    """
    longest_side, no_labels, may_rename = choices
    check_custom_name(name)
    held_back: list[str] = []  # every command with `--data` reads its folder again, and should not repeat the notes
    note = say
    is_known = may_rename and (directory / name).exists()
    if is_known:
        say(f"{name}: checking whether the images have changed")
        note = held_back.append
    source, facts = read_custom_images(images, lambda line: note(f"{name}: {line}"), no_labels)
    if longest_side:
        facts = replace(facts, store=f"{LONGEST_SIDE_PREFIX}{longest_side}")
    if is_known and find_dataset(name, directory) != facts:
        digest = hashlib.sha256(f"{facts.split_id} {facts.store}".encode()).hexdigest()
        name = f"{name}-{digest[:6]}"
    if find_dataset(name, directory) == facts and (manifest := _existing_manifest(name, directory, note)):
        return manifest  # without the lock, because the folder may be read-only
    for line in held_back:
        say(line)
    with lock_dataset(name, directory, say) as staging:
        refuse_foreign_folder(staging.final)
        if staging.final.exists() and find_dataset(name, directory) != facts:
            problem = f"{staging.final} already exists and was prepared from different images or splits"
            raise DataError(problem, "choose another name, or delete this folder if you no longer need it")
        manifest = _existing_manifest(name, directory, say)
        if manifest:
            return manifest
        origin = images.resolve().name if isinstance(images, Path) else PARQUET_SOURCE
        return _convert_and_install(name, source, facts, origin, staging, say, skip_broken, progress)


def add_image_list(name: str, directory: Path, title: str, file: Path, say: Say) -> None:
    """Add a list of training images to a prepared dataset, as a new split named `title`.

    `file` is a text file that contains the original name of one image per line.
    """
    is_reserved = title in (*SPLITS, *COMBINED_SPLITS) or title.startswith("balanced-")
    if is_reserved or not re.fullmatch(r"[a-z0-9][a-z0-9.-]*", title):
        raise DataError(f"a list cannot be named {title!r}; use lowercase letters, digits and dashes, as in simclr-1")
    with lock_dataset(name, directory, say):
        dataset = open_dataset(name, directory)
        names = (dataset.folder / NAMES_FILE).read_text().splitlines()
        numbers = read_image_list(file, names, dataset.image_numbers("train+valid"))
        if title in dataset.manifest.lists:
            if np.array_equal(dataset.image_numbers(title), numbers):
                say(f"{name}: the list {title} already exists")
                return
            raise DataError(f"{dataset.folder} already has another list named {title}; choose another name")
        with explain_write_errors(directory):
            lists = {**dataset.manifest.lists, title: save_image_list(dataset.folder, title, numbers)}
            replace(dataset.manifest, lists=lists).save(dataset.folder)
    say(f"{name}: {title} lists {len(numbers)} images")


def _existing_manifest(name: str, directory: Path, say: Say) -> Manifest | None:
    try:
        manifest = open_dataset(name, directory).manifest
    except DataError as error:
        if isinstance(error.__cause__, PermissionError):  # the dataset may be intact, and must not be replaced
            raise DataError(error.problem, "make it readable, or set HARNESS_DATA to another folder") from error
        return None
    say(f"{name}: already prepared in {directory / name}; remove that folder to prepare it again")
    return manifest


def require_source_folder(name: str, source: Path | None, directory: Path) -> None:
    """Raise DataError if the original files are missing, or if the prepared dataset would replace other files.

    The error says which files are needed and where to get them.
    """
    refuse_foreign_folder(directory / name)
    if is_generated(name):
        return
    if not is_public(name):
        raise DataError(f"the custom dataset {name} is damaged", prepare_remedy(name))
    reader = find_reader(name)
    wanted = f"a folder that contains {reader.LAYOUT}; get them from {reader.WHERE}"
    if source is None:
        options = "--download, or --source FOLDER" if is_downloadable(name) else "--source FOLDER"
        raise DataError(f"{name} ({reader.TITLE}) is prepared from the original files: use {options}, {wanted}")
    refuse_ffcv_files(source)
    if not source.is_dir():
        raise DataError(f"there is no folder {source}; --source must be {wanted}")


def refuse_foreign_folder(folder: Path) -> None:
    """Raise DataError if the folder that a prepared dataset would replace has files that the harness did not write."""
    names = {path.name for path in folder.glob("[!.]*")}
    if names & {MANIFEST, NAMES_FILE}:  # other tools write .beton files too
        names -= PREPARED_FILES
    if names:
        problem = f"the prepared dataset would replace {folder}, which contains {escape_controls(min(names))}"
        raise DataError(problem, "set HARNESS_DATA to another folder, or move these files")


def _convert_and_install(
    name: str,
    source: SourceDataset,
    facts: DatasetFacts,
    origin: str,
    staging: StagingFolders,
    say: Say,
    skip_broken: bool,
    progress: ProgressCallback,
) -> Manifest:
    check_source(name, source, facts)
    converter = ImageConverter(name, source, facts, skip_broken, progress)
    journal = JournaledWriter(staging.journal, converter)
    if journal.resume():
        say(f"{name}: resuming after {converter.done} images written by an interrupted preparation")
    else:
        for path in (staging.journal, staging.new):
            shutil.rmtree(path, ignore_errors=True)
    _check_space(name, converter, staging, say)
    with explain_write_errors(staging.final.parent):
        staging.new.mkdir(exist_ok=True)
        manifest = _write_files(name, converter, journal, staging.new, origin)
        mismatch = manifest.find_mismatch(name, facts)
        if mismatch:
            raise DataError(f"{name}: {mismatch}")
        manifest.save(staging.new)
        staging.finish()
    record_job_progress()
    find_dataset(name, staging.final.parent)  # from now on, its name means these images
    _print_summary(name, manifest, staging.final, say)
    return manifest


def _read_files(name: str, folder: Path, say: Say) -> tuple[SourceDataset, DatasetFacts]:
    """Open the owner's files of a dataset, or else a copy in parquet files; also return the facts of what was found."""
    original = original_facts(name)
    try:
        return find_reader(name).read(folder, original), original
    except DataError:
        files = find_parquet_files(folder) if accepts_copy(name) else {}
        if not files:
            raise
    source, split_id = read_parquet_copy(files, original)
    for split, paths in files.items():
        say(escape_controls(f"{name}: {split} split: {', '.join(path.name for path in paths)}"))
    say(f"{name}: these parquet files are a copy of the dataset; runs on it get separate keys and a note in tables")
    return source, find_copy(name, split_id) or original


def _generate_files(name: str, staging: StagingFolders) -> Path:
    """Generate a synthetic dataset's files in the real layout, and return their folder; the digits need no files."""
    if is_synthetic(name):
        with explain_write_errors(staging.synthetic_source.parent):
            staging.synthetic_source.mkdir()
            find_reader(name).write_synthetic(staging.synthetic_source, original_facts(name))
    return staging.synthetic_source


def _images_of_splits(source: SourceDataset, splits: Sequence[str]) -> Integers:
    """Return the numbers of the images in some splits, in the order in which they can be read fastest."""
    return _in_read_order(source, np.concatenate([source.splits[split] for split in splits]))


def _in_read_order(source: SourceDataset, numbers: Integers) -> Integers:
    if source.read_order is None:
        return np.sort(numbers)
    return source.read_order[np.isin(source.read_order, numbers)]


def _check_space(name: str, converter: ImageConverter, staging: StagingFolders, say: Say) -> None:
    numbers = _images_of_splits(converter.source, SPLITS)
    directory = staging.final.parent
    written = sum(path.stat().st_size for path in staging.new.glob("*.beton"))
    needed = max(0, converter.estimated_bytes(numbers) - written)
    free = shutil.disk_usage(directory).free
    say(f"{name}: {len(numbers)} images, about {format_bytes(needed)}; {format_bytes(free)} are free in {directory}")
    if needed > free:
        raise DataError(
            f"{name} needs about {format_bytes(needed)}, but {directory} has only {format_bytes(free)}; "
            "free some space, or set HARNESS_DATA to another folder"
        )


def _write_files(name: str, converter: ImageConverter, journal: JournaledWriter, folder: Path, origin: str) -> Manifest:
    """Write all files of a prepared dataset except its manifest, and return the manifest."""
    source, facts = converter.source, converter.facts
    encoding = "rgb" if facts.store == "raw" else "jpeg"
    files = {}
    for file in list_beton_files(facts.record):
        journal.store(folder / file, encoding, _images_of_splits(source, list_splits_in(file)))
        files[file] = size_and_sha256(folder / file) | {"content": Beton(folder / file).hash_content()}
    lines = [f"{image_name}\n" for image_name in source.names]
    write_durably(folder / NAMES_FILE, "".join(lines).encode())
    lists = {split: converter.kept_images(split) for split in SPLITS}
    # the few images that are converted in a public dataset at its own size are not worth reading all of it again
    if converter.stats.converted and (facts.is_custom or facts.store.startswith(LONGEST_SIDE_PREFIX)):
        _write_originals(source, np.concatenate(list(lists.values())), folder / ORIGINALS_FILE)
        files[ORIGINALS_FILE] = size_and_sha256(folder / ORIGINALS_FILE)
    class_counts = {}
    if facts.record == "class":
        class_counts = {split: _count_by_class(source, lists[split]) for split in SPLITS}
        names = source.digests or source.names
        for percent in SUBSET_PERCENTS:
            lists[f"balanced-{percent}"] = balanced_subset(names, source.labels, lists["train"], percent, SUBSET_SALT)
    return Manifest(
        dataset=name,
        version=facts.version,
        format=FORMAT_VERSION,
        split_id=facts.split_id,
        record=facts.record,
        store=facts.store,
        encoding=encoding,
        classes=list(source.classes),
        counts={split: len(lists[split]) for split in SPLITS},
        class_counts=class_counts,
        images=converter.stats.to_manifest(),
        lists={title: save_image_list(folder, title, numbers) for title, numbers in lists.items()},
        files=files | {NAMES_FILE: size_and_sha256(folder / NAMES_FILE)},
        source=origin,
    )


def _write_originals(source: SourceDataset, numbers: Integers, path: Path) -> None:
    """Write the fingerprints of the original files, by which they are found in datasets that store another size."""

    def fingerprint(number: int) -> int:
        return fingerprint_file(bytes(retry_read(lambda: source.image(number), source.names[number])))

    order = _in_read_order(source, numbers).tolist()
    fingerprints = np.zeros(len(source.names), "<i8")
    fingerprints[order] = list(parallel_map(fingerprint, order))
    write_durably(path, fingerprints.tobytes())


def _count_by_class(source: SourceDataset, numbers: Integers) -> list[int]:
    return np.bincount(source.labels[numbers], minlength=len(source.classes)).tolist()


def _print_summary(name: str, manifest: Manifest, folder: Path, say: Say) -> None:
    images = manifest.images
    size = sum(file["bytes"] for file in manifest.files.values())
    counts = ", ".join(f"{split} {manifest.counts[split]}" for split in SPLITS)
    if manifest.record == "unlabelled":
        counts = f"{manifest.counts['train']} images without labels"
    for kind, count in images["converted"].items():
        say(f"{name}: {count} converted to JPEG: {kind}")
    for skipped in images["skipped"]:
        say(f"{name}: left out of {skipped['split']}: {skipped['name']}: {skipped['reason']}")
    if images["grey"]:
        say(f"{name}: {images['grey']} grey images")
    if images["small"] and manifest.encoding != "rgb" and not is_generated(name):
        say(f"{name}: {images['small']} images have a side below 224 pixels, so the paper's crops enlarge them")
    say(f"{name}: ready in {folder} ({counts}; {format_bytes(size)})")


@dataclass(frozen=True)
class StagingFolders:
    """The temporary folders that are used while a dataset is written."""

    final: Path
    lease: Path  # gone if another process has taken over

    @property
    def new(self) -> Path:
        """Return the folder in which the dataset is written; it gets its final name at the end."""
        return self._hidden_folder("partial")

    @property
    def old(self) -> Path:
        """Return the temporary name for an existing version of the dataset that is being replaced."""
        return self._hidden_folder("old.partial")

    @property
    def synthetic_source(self) -> Path:
        """Return the folder for the files of a small generated dataset, which have the layout of the real dataset."""
        return self._hidden_folder("source.partial")

    @property
    def unpacked(self) -> Path:
        """Return the folder into which the dataset's archives are unpacked."""
        return self._hidden_folder("unpacked.partial")

    @property
    def journal(self) -> Path:
        """Return the folder in which the progress of an unfinished dataset is saved."""
        return self._hidden_folder("journal.partial")

    def _hidden_folder(self, suffix: str) -> Path:
        return self.final.parent / f".{self.final.name}.{suffix}"

    def clear(self) -> None:
        """Remove the temporary folders, except those from which an interrupted preparation can be resumed."""
        useless = [self.old, self.synthetic_source]
        if not (shared_path_exists(self.journal) and shared_path_exists(self.new)):
            useless += [self.new, self.journal, self.unpacked]
        for path in useless:
            if path.is_symlink():  # the user has stored the dataset in another place and linked to it
                path.unlink()
            elif path.exists():
                shutil.rmtree(path)

    def finish(self) -> None:
        """Give the new folder its final name; if the dataset already exists, rename the existing folder first."""
        if not is_listed(self.lease):
            raise DataError(f"another process has taken over the preparation of {self.final}", "repeat the command")
        if self.final.exists() or self.final.is_symlink():
            self.final.rename(self.old)
        self.new.rename(self.final)


@contextmanager
def lock_dataset(name: str, directory: Path, say: Say) -> Iterator[StagingFolders]:
    """Lock a dataset, so that no other process can prepare it at the same time, and yield its temporary folders."""
    say_once = cache(lambda: say(f"{name}: waiting for another process that is preparing it"))
    with ExitStack() as stack:
        with explain_write_errors(directory):
            lease = stack.enter_context(hold_lease(directory / f".{name}.lease", say_once))
        staging = StagingFolders(directory / name, lease)
        shared_path_exists(staging.final)  # waits until this host sees what the last holder has prepared
        try:
            staging.clear()
            yield staging
        finally:
            if is_listed(lease):  # otherwise, the folders belong to the process that has taken over
                staging.clear()


@contextmanager
def explain_write_errors(directory: Path) -> Iterator[None]:
    """Turn errors of the file system into a DataError that says what to do."""
    try:
        yield
    except OSError as error:
        if is_storage_failure(error):  # the storage with the original images may have failed
            raise
        if is_disk_full(error):
            problem = "no space is left; free some space"
        else:
            problem = f"cannot be written ({error.strerror or error}); make it writable"
        raise DataError(f"{directory}: {problem}, or set HARNESS_DATA to another folder") from error
