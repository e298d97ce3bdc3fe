"""Prepare, check or list datasets as the options of `harness prepare` say."""

from collections.abc import Iterable
from dataclasses import dataclass, field
from pathlib import Path

from harness.core.errors import ConfigError, DataError
from harness.core.progress_bar import ProgressBar
from harness.core.text import Say
from harness.data.preparation.custom import find_matching_files
from harness.data.preparation.prepare import (
    ImageChoices,
    add_image_list,
    prepare_custom_dataset,
    prepare_dataset,
    require_source_folder,
)
from harness.data.preparation.verify import verify_dataset
from harness.data.storage.dataset_names import (
    check_custom_name,
    is_downloadable,
    is_generated,
)
from harness.data.storage.prepared_dataset import open_dataset
from harness.specs.datasets import (
    SYNTHETIC_SUFFIX,
    accepts_copy,
    dataset_facts,
    find_prepared_datasets,
    find_reader,
    is_public,
    is_synthetic,
    list_public_datasets,
    original_name,
)


@dataclass(frozen=True, kw_only=True)
class PrepareOptions:
    """The options of `harness prepare`."""

    source: Path | None = None
    imagefolder: Path | None = None
    parquet: list[str] | None = None
    synthetic: bool = False
    longest_side: int | None = None
    skip_broken: bool = False
    no_labels: bool = False
    check: bool = False
    lists: list[tuple[str, Path]] = field(default_factory=list)

    @property
    def images(self) -> Path | list[str] | None:
        """Return the folder or the parquet files that contain custom images."""
        return self.imagefolder or self.parquet


def run_prepare_command(dataset: str | None, options: PrepareOptions, directory: Path, say: Say) -> int:
    """Execute `harness prepare`; return 1 if a check finds a problem, and 0 otherwise."""
    if dataset is None and options == PrepareOptions():
        return _list_datasets(directory, say)
    name = name_dataset(dataset, options, directory)
    if options.check:
        return _verify_with_progress(name, directory, say)
    prepare_with_progress(name, options, directory, say)
    for title, file in options.lists:
        add_image_list(name, directory, title, file, say)
    return 0


def name_dataset(dataset: str | None, options: PrepareOptions, directory: Path) -> str:
    """Return the full name of the dataset that a name and the options mean; raise DataError if there is none."""
    if dataset is None:
        raise ConfigError("name the dataset to prepare; `harness prepare` without arguments lists them")
    if options.no_labels and not options.images:
        raise ConfigError("--no-labels is for your own images", "also pass --imagefolder or --parquet")
    if options.images:
        return dataset
    if options.longest_side is not None and not dataset.endswith(f"-{options.longest_side}px"):
        dataset += f"-{options.longest_side}px"
    if options.synthetic and not is_synthetic(dataset):
        dataset += SYNTHETIC_SUFFIX
    dataset_facts(dataset, directory)
    return dataset


def check_sources(
    dataset: str | None, options: PrepareOptions, directory: Path, say: Say, is_downloaded: bool = False
) -> bool:
    """Raise the errors of `harness prepare` that need no file to be read; return whether it has anything to do."""
    name = name_dataset(dataset, options, directory)
    list_files = [file for _, file in options.lists]
    for path in (options.imagefolder, *list_files):
        if path and not path.exists():
            raise DataError(f"there is no {path}")
    if options.images:
        check_custom_name(name)
        if options.parquet:
            find_matching_files(options.parquet)
        return True
    images = dataset_facts(name).images("train+valid+test")
    if options.check:
        open_dataset(name, directory)
    elif _is_prepared(name, directory):
        return bool(options.lists)
    elif not is_downloaded:
        require_source_folder(name, options.source, directory)
    say(f"to do: prepare the {images} images of {name}, in {directory}")
    return True


def prepare_with_progress(
    name: str, options: PrepareOptions, directory: Path, say: Say, may_rename: bool = False
) -> str:
    """Prepare a dataset, and return the name that it has got."""
    with ProgressBar(name, say) as bar:
        if options.images:
            choices = ImageChoices(options.longest_side, options.no_labels, may_rename)
            manifest = prepare_custom_dataset(
                name, directory, say, options.images, choices, skip_broken=options.skip_broken, progress=bar
            )
            name = manifest.dataset
        else:
            prepare_dataset(name, directory, say, source=options.source, skip_broken=options.skip_broken, progress=bar)
    return name


def generate_missing_datasets(names: Iterable[str], directory: Path) -> None:
    """Generate the missing datasets that need no source files. This takes seconds, so it prints nothing."""
    for name in sorted(filter(is_generated, names)):
        if not _is_prepared(name, directory):
            run_prepare_command(name, PrepareOptions(), directory, lambda _: None)


def _is_prepared(name: str, directory: Path) -> bool:
    try:
        open_dataset(name, directory)
    except DataError:
        return False
    return True


def _verify_with_progress(name: str, directory: Path, say: Say) -> int:
    with ProgressBar(name, say) as bar:
        findings = verify_dataset(name, directory, bar)
    for finding in findings or ["ok"]:
        say(f"{name}: {finding}")
    return 1 if findings else 0


def _list_datasets(directory: Path, say: Say) -> int:
    """Print for every dataset which versions are prepared, which files the dataset needs, and where to get them."""
    prepared = find_prepared_datasets(directory)
    for name in list_public_datasets():
        reader = find_reader(name)
        versions = [version for version in prepared if is_public(version) and original_name(version) == name]
        say(_summarise_dataset(name, reader.TITLE, versions, directory))
        or_copy = "; or a copy as train*.parquet and test*.parquet" if accepts_copy(name) else ""
        say(f"    holds: {reader.LAYOUT}{or_copy}")
        say(f"    from:  {reader.WHERE}")
        if is_downloadable(name):
            say(f"    or:    harness prepare {name} --download")
    for name in prepared:
        if not is_public(name):
            say(_summarise_dataset(name, "your own images", [name], directory))
    return 0


def _summarise_dataset(name: str, title: str, versions: list[str], directory: Path) -> str:
    facts = dataset_facts(name)
    count = f"{facts.images('train+valid+test')} images"
    if facts.classes:
        count += f", {facts.classes} classes"
    usable = [version for version in versions if _is_prepared(version, directory)]
    state = f"prepared: {', '.join(usable)}" if usable else "not prepared"
    if refused := [version for version in versions if version not in usable]:
        state += f"; outdated or damaged, so prepare again: {', '.join(refused)}"
    return f"{name}: {title}, {count}; {state}"
