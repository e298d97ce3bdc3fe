"""Write a dataset to disk once with `harness prepare NAME`, so that every run can open it.

A prepared dataset is a folder with `train.beton` (the train and valid splits), `test.beton`, the original image names,
a list of the images in each split and subset, and a manifest. The folder is written under a temporary name and
renamed when it is complete. If a preparation is interrupted, the next `harness prepare NAME` resumes it.
"""

from __future__ import annotations

import re
import shutil
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

import numpy as np

from harness.core.atomic_write import write_durably
from harness.core.errors import DataError
from harness.core.units import format_bytes
from harness.data.preparation.catalogue import find_reader, subset_percents
from harness.data.preparation.check_source import examine
from harness.data.preparation.convert import Intake, Progress
from harness.data.preparation.journal import Journal
from harness.data.preparation.staging import Report, StagingFolders, explain_write_errors, lock_dataset
from harness.data.raw_files.images import LIMITED
from harness.data.readers.digits import digits
from harness.data.readers.own import read_own
from harness.data.storage.beton import ENCODINGS
from harness.data.storage.dataset_names import check_own_name, facts_of, generated, prepare_command
from harness.data.storage.manifest import FORMAT, Manifest, Numbers, file_facts, save_list, split_id
from harness.data.storage.prepared_dataset import BETONS, JOINED, NAMES, open_dataset
from harness.data.storage.source import SPLITS, Source
from harness.data.storage.splits import balanced_subset, listed
from harness.specs.datasets import DATASETS, Facts, find_own

# this text is hashed together with image names to draw balanced subsets; it is the same for every dataset
SUBSET_SALT = "imagenet-balanced"


def quiet(_done: int, _total: int) -> None:
    """Show no progress while images are prepared."""


def prepare(
    name: str,
    directory: Path,
    report: Report,
    *,
    source: Path | None = None,
    skip_broken: bool = False,
    progress: Progress = quiet,
) -> Manifest:
    """Write the dataset `name` to the folder `directory`/`name`, unless it is already prepared.

    `source` is the folder with the files that the dataset's owner distributes. `source` must be None for scikit-learn's
    digits and for generated datasets. If several processes prepare the same dataset, one of them does the work, and the
    others wait for the result.
    """
    facts_of(name)
    if source and generated(name):
        raise DataError(f"{name} is generated and takes no --source")
    found = _already(name, directory, report)
    if found:
        return found
    _check_source(name, source)
    with lock_dataset(name, directory, report) as scratch:
        found = _already(name, directory, report)
        if found:
            return found
        report(f"{name}: reading the image lists")
        images = _source(name, facts_of(name), scratch, source)
        origin = source.resolve().name if source else "generated"
        return _prepare(name, images, origin, scratch, report, skip_broken, progress)


def prepare_own(
    name: str,
    directory: Path,
    report: Report,
    images: Path | Sequence[str],
    *,
    longest_side: int | None = None,
    skip_broken: bool = False,
    progress: Progress = quiet,
) -> Manifest:
    """Write the dataset `name` from a user's own images, unless it is already prepared from the same images.

    `images` is a folder that contains a folder for each class, or the names of parquet files. If `longest_side` is
    given, larger images are stored with this number of pixels on their longer side. Raises DataError if the folder
    `directory`/`name` exists and contains anything else.
    """
    check_own_name(name)
    source, facts = read_own(images, lambda line: report(f"{name}: {line}"))
    facts = replace(facts, store=f"{LIMITED}{longest_side}") if longest_side else facts
    with lock_dataset(name, directory, report) as scratch:
        find_own(directory)
        if scratch.final.exists() and DATASETS.get(name) != facts:
            problem = f"{scratch.final} exists already, and was not prepared from the same images"
            raise DataError(problem, "choose another name, or delete this folder if you no longer need it")
        DATASETS[name] = facts
        origin = images.resolve().name if isinstance(images, Path) else "parquet files"
        found = _already(name, directory, report)
        return found or _prepare(name, source, origin, scratch, report, skip_broken, progress)


def add_list(name: str, directory: Path, title: str, file: Path, report: Report) -> None:
    """Add a list of training images to a prepared dataset, as a new split named `title`.

    `file` is a text file that contains the original name of one image per line.
    """
    if not re.fullmatch(r"[a-z0-9][a-z0-9.-]*", title) or title in (*SPLITS, *JOINED) or title.startswith("balanced-"):
        raise DataError(f"a list cannot be named {title!r}; use lowercase letters, digits and dashes, as in simclr-1")
    with lock_dataset(name, directory, report):
        dataset = open_dataset(name, directory)
        names = (dataset.folder / NAMES).read_text().splitlines()
        numbers = listed(file, names, dataset.numbers("train+valid"))
        if title in dataset.manifest.lists:
            if np.array_equal(dataset.numbers(title), numbers):
                report(f"{name}: the list {title} already exists")
                return
            raise DataError(f"{dataset.folder} already has another list named {title}; choose another name")
        with explain_write_errors(directory):
            lists = {**dataset.manifest.lists, title: save_list(dataset.folder, title, numbers)}
            replace(dataset.manifest, lists=lists).save(dataset.folder)
    report(f"{name}: {title} lists {len(numbers)} images")


def _already(name: str, directory: Path, report: Report) -> Manifest | None:
    try:
        found = open_dataset(name, directory).manifest
    except DataError:
        return None
    report(f"{name}: already prepared in {directory / name}; remove that folder to prepare it again")
    return found


def _check_source(name: str, source: Path | None) -> None:
    """Raise DataError if the original files are missing.

    The error says which files are needed and where to get them.
    """
    if generated(name):
        return
    if facts_of(name).own:
        raise DataError(f"{name} is damaged, and consists of your own images", f"run {prepare_command(name)}")
    reader = find_reader(name)
    wanted = f"a folder that contains {reader.LAYOUT}; get them from {reader.WHERE}"
    if source is None:
        raise DataError(f"{name} ({reader.TITLE}) is prepared from the original files: use --source FOLDER, {wanted}")
    if not source.is_dir():
        raise DataError(f"there is no folder {source}; --source must be {wanted}")


def _prepare(
    name: str,
    source: Source,
    origin: str,
    scratch: StagingFolders,
    report: Report,
    skip_broken: bool,
    progress: Progress,
) -> Manifest:
    facts, directory = facts_of(name), scratch.final.parent
    examine(name, source, facts)
    intake = Intake(name, source, facts, skip_broken, progress)
    journal = Journal(scratch.journal, intake)
    if journal.resume():
        report(f"{name}: resuming after {intake.done} images that an interrupted preparation has written")
    else:
        for path in (scratch.journal, scratch.new):
            shutil.rmtree(path, ignore_errors=True)
    _check_space(name, intake, scratch, report)
    with explain_write_errors(directory):
        scratch.new.mkdir(exist_ok=True)
        manifest = _write(name, intake, journal, scratch.new, origin)
        wrong = manifest.mismatch(name, facts)
        if wrong:
            raise DataError(f"{name}: {wrong}")
        manifest.save(scratch.new)
        scratch.finish()
    _say(name, manifest, scratch.final, report)
    return manifest


def _source(name: str, facts: Facts, scratch: StagingFolders, folder: Path | None) -> Source:
    """Open a dataset in the form in which its owner distributes it.

    For a stand-in, which is a small imitation of a dataset, the files are generated first, and then read like the real
    ones.
    """
    if folder:
        return find_reader(name).read(folder, facts)
    if name == "digits":
        made = digits()
        if split_id(made.splits) != facts.split_id:
            raise DataError(f"{name}: its splits have the id {split_id(made.splits)}, not {facts.split_id}")
        return made
    reader = find_reader(name)
    with explain_write_errors(scratch.official.parent):
        scratch.official.mkdir()
        reader.write_stand_in(scratch.official, facts)
    return reader.read(scratch.official, facts)


def _stored(source: Source, file: str) -> Numbers:
    """Return which images belong in a file, by number, in the order in which they can be read fastest."""
    return _ordered(source, np.concatenate([source.splits[split] for split in SPLITS if BETONS[split] == file]))


def _ordered(source: Source, numbers: Numbers) -> Numbers:
    if source.quickest is None:
        return np.sort(numbers)
    return source.quickest[np.isin(source.quickest, numbers)]


def _check_space(name: str, intake: Intake, scratch: StagingFolders, report: Report) -> None:
    numbers = _ordered(intake.source, np.concatenate([intake.source.splits[split] for split in SPLITS]))
    directory, written = scratch.final.parent, sum(path.stat().st_size for path in scratch.new.glob("*.beton"))
    needed, free = max(0, intake.estimated_bytes(numbers) - written), shutil.disk_usage(directory).free
    report(f"{name}: {len(numbers)} images, about {format_bytes(needed)}; {format_bytes(free)} are free in {directory}")
    if needed > free:
        raise DataError(
            f"{name} needs about {format_bytes(needed)}, but {directory} has only {format_bytes(free)}; "
            "free some space, or set HARNESS_DATA to another folder"
        )


def _write(name: str, intake: Intake, journal: Journal, folder: Path, origin: str) -> Manifest:
    """Write all files of a prepared dataset except its manifest, and return the manifest."""
    source, facts = intake.source, intake.facts
    encoding = ENCODINGS[facts.store == "raw"]
    for file in dict.fromkeys(BETONS.values()):
        journal.store(folder / file, encoding, _stored(source, file))
    write_durably(folder / NAMES, lambda file: file.writelines(f"{one}\n".encode() for one in source.names))
    lists = {split: intake.split(split) for split in SPLITS}
    for percent in subset_percents(name):
        subset = balanced_subset(source.digests or source.names, source.labels, lists["train"], percent, SUBSET_SALT)
        lists[f"balanced-{percent}"] = subset
    by_class = facts.record == "class"
    return Manifest(
        dataset=name,
        version=facts.version,
        format=FORMAT,
        split_id=facts.split_id,
        record=facts.record,
        store=facts.store,
        encoding=encoding,
        classes=list(source.classes),
        counts={split: len(lists[split]) for split in SPLITS},
        class_counts={split: _by_class(source, lists[split]) for split in SPLITS if by_class},
        images=intake.tally.as_facts(),
        lists={title: save_list(folder, title, numbers) for title, numbers in lists.items()},
        files={file: file_facts(folder / file) for file in (*dict.fromkeys(BETONS.values()), NAMES)},
        source=origin,
    )


def _by_class(source: Source, numbers: Numbers) -> list[int]:
    return np.bincount(source.labels[numbers], minlength=len(source.classes)).tolist()


def _say(name: str, manifest: Manifest, folder: Path, report: Report) -> None:
    images, size = manifest.images, sum(file["bytes"] for file in manifest.files.values())
    counts = ", ".join(f"{split} {manifest.counts[split]}" for split in SPLITS)
    for kind, count in images["converted"].items():
        report(f"{name}: {count} converted to JPEG: {kind}")
    for one in images["skipped"]:
        report(f"{name}: left out of {one['split']}: {one['name']}: {one['reason']}")
    if images["grey"]:
        report(f"{name}: {images['grey']} grey images")
    if images["small"] and manifest.encoding != "rgb":
        report(f"{name}: {images['small']} images have a side below 224 pixels, so crops of 224 pixels enlarge them")
    report(f"{name}: ready in {folder} ({counts}; {format_bytes(size)})")
