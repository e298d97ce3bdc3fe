"""Prepare, check and list the datasets on this machine."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from pathlib import Path

from harness.core.errors import ConfigError, DataError
from harness.core.limited_process import ROOM, run_limited
from harness.core.parallel_map import cores
from harness.core.progress_bar import ProgressBar
from harness.data.preparation.prepare import add_list, add_subsets, prepare_own
from harness.data.preparation.prepare import prepare as write
from harness.data.preparation.verify import check
from harness.data.readers.own import MOST
from harness.data.storage.catalogue import CATALOGUE, entry_of, facts_of, full_name, generated
from harness.data.storage.prepared_dataset import FILE, JOINED, load, open_dataset
from harness.specs.datasets import DATASETS, find_own

Say = Callable[[str], None]

# The memory limit for preparing a dataset from its original files is the sum of three parts. MEMORY_BYTES is enough to
# decode the largest allowed image. The memory limit grows by BYTES_PER_CORE for each CPU core, because all cores decode
# images at the same time. The memory limit grows by BYTES_PER_IMAGE for each image, to store the image's name.
MEMORY_BYTES, BYTES_PER_CORE, BYTES_PER_IMAGE = 1_500_000_000, 100_000_000, 1_500

OWNERS_VALID = ("official", "partition-1")  # values of `split_id` for datasets whose owner provides the split `valid`


@dataclass(frozen=True, kw_only=True)
class PrepareOptions:
    """The options of `harness prepare`."""

    source: Path | None = None
    imagefolder: Path | None = None
    parquet: list[str] | None = None
    stand_in: bool = False
    longest_side: int | None = None
    skip_broken: bool = False
    check: bool = False
    lists: list[tuple[str, Path]] = field(default_factory=list)

    @property
    def own(self) -> Path | list[str] | None:
        """Return the folder or the parquet files that contain the user's own images."""
        return self.imagefolder or self.parquet


def prepare(dataset: str | None, options: PrepareOptions, directory: Path, say: Say) -> int:
    """Execute `harness prepare`; return 1 if a check finds a problem, and 0 otherwise."""
    find_own(directory)
    if dataset is None:
        if options != PrepareOptions():
            raise ConfigError("name the dataset to prepare; `harness prepare` without arguments lists them")
        return _list(directory, say)
    name = dataset if options.own else full_name(dataset, options.stand_in, options.longest_side)
    if options.check:
        return _check(name, directory, say)
    files = options.own or options.source
    if files is None:
        _write(name, options, directory, say)
    else:
        images = MOST if options.own else facts_of(name).images("train+valid+test")
        room = MEMORY_BYTES + BYTES_PER_CORE * cores() + BYTES_PER_IMAGE * images
        run_limited(_write, name, options, directory, say, room=room, files=files)
        find_own(directory)
    for title, file in options.lists:
        room = ROOM + BYTES_PER_IMAGE * facts_of(name).images("train+valid+test")
        run_limited(_add_list, name, directory, title, file, say, room=room, files=file)
    return 0


def _add_list(name: str, directory: Path, title: str, file: Path, say: Say) -> None:
    find_own(directory)  # a child process does not know the user's own datasets yet
    add_list(name, directory, title, file, say)


def ready(names: Iterable[str], directory: Path, say: Say) -> None:
    """Generate all missing datasets that need no files from their owners.

    If a missing dataset needs files from its owner, raise DataError with the command that prepares it.
    """
    for name in sorted(names):
        try:
            add_subsets(name, directory, say)
        except DataError:
            if not generated(name):
                raise
            prepare(name, PrepareOptions(), directory, say)


def absent(names: Iterable[str], directory: Path) -> dict[str, DataError]:
    """Return the datasets that the user still has to prepare, each with an error that contains the command to use."""
    found = {}
    for name in sorted(names):
        try:
            if not generated(name):
                load(directory / name, name, facts_of(name))
        except DataError as error:
            found[name] = error
    return found


def counts(name: str, directory: Path) -> dict[str, int]:
    """Return the number of classes and images of a prepared dataset, for Table 10; {} if the dataset is not prepared.

    `original_train` is the size of the training split that the dataset's owner defines; we may use some of these images
    as the split `valid`.
    """
    try:
        found = load(directory / name, name, facts_of(name))
    except DataError:
        return {}
    splits = found.counts
    owners = splits["train"] + (0 if found.split_id in OWNERS_VALID else splits["valid"])
    return {"classes": len(found.classes), "original_train": owners, **splits}


def check_lists(options: Iterable[tuple[str, str]], directory: Path) -> None:
    """Raise ConfigError for the first list of images that is missing in a dataset; the error names the command to use.

    This function is called before a sweep, so that no run fails because a list of images is missing.
    """
    for name, split in sorted(options):
        dataset = open_dataset(name, directory)
        if split not in (*JOINED, *dataset.manifest.lists):
            remedy = f"add it with `harness prepare {name} --list {split}=FILE`, with one image name per line"
            raise ConfigError(f"{dataset.folder} has no list of images {split}", remedy)


def _write(name: str, options: PrepareOptions, directory: Path, say: Say) -> None:
    with ProgressBar(name, say) as bar:
        if options.own:
            side, skips = options.longest_side, options.skip_broken
            prepare_own(name, directory, say, options.own, longest_side=side, skip_broken=skips, progress=bar)
        else:
            write(name, directory, say, source=options.source, skip_broken=options.skip_broken, progress=bar)


def _check(name: str, directory: Path, say: Say) -> int:
    with ProgressBar(name, say) as bar:
        findings = check(name, directory, bar)
    for finding in findings or ["ok"]:
        say(f"{name}: {finding}")
    return 1 if findings else 0


def _list(directory: Path, say: Say) -> int:
    """Print for every dataset which versions are prepared, which files the dataset needs, and where to get them."""
    there = [name for name in DATASETS if (directory / name / FILE).exists()]
    for name, entry in CATALOGUE.items():
        facts = facts_of(name)
        count = f"{facts.images('train+valid+test')} images" + (f", {facts.classes} classes" if facts.classes else "")
        forms = ", ".join(one for one in there if entry_of(one) is entry)
        say(f"{name}: {entry.title}, {count}; {f'prepared: {forms}' if forms else 'not prepared'}")
        if not entry.built_in:
            say(f"    holds: {entry.layout}")
        say(f"    from:  {entry.where}")
    for name in there:
        if (facts := DATASETS[name]).own:
            count = f"{facts.images('train+valid+test')} images, {facts.classes} classes"
            say(f"{name}: {entry_of(name).title}, {count}; prepared: {name}")
    return 0
