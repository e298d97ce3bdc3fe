"""`harness prepare`: prepare, check or list datasets."""

from __future__ import annotations

import re
from argparse import ArgumentParser, ArgumentTypeError
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any

from harness.commands.arguments import positive_int
from harness.commands.submit import JobCommand, Submission, add_submit_arguments
from harness.config.experiment.reading import saved_names
from harness.config.find_files import ACCEPTANCE_FILES, PAPER_PROFILE, is_file_name
from harness.core.errors import ConfigError, DataError
from harness.core.text import print_line
from harness.planning.site import check_data_writable, read_site
from harness.specs.datasets import find_dataset
from harness.study.datasets import table10_datasets
from harness.study.profiles import choose_profile, list_target_profiles
from harness.study.resolve import resolve
from harness.study.targets import read_targets

if TYPE_CHECKING:
    from harness.data.preparation.prepare_command import PrepareOptions

_PAPERS_TARGET = re.compile(r"(no-)?(table|figure|\d)|all$")


def add_arguments(parser: ArgumentParser) -> None:
    parser.add_argument(
        "targets",
        nargs="*",
        metavar="DATASET|TABLE",
        help="food101, food101-500px ..., a new name for your images, or table3 for all datasets of a table",
    )
    parser.add_argument("--profile", help=f"the scale of the tables (default: the target's, or {PAPER_PROFILE})")
    files = parser.add_mutually_exclusive_group()
    files.add_argument(
        "--source", type=Path, metavar="FOLDER", help="folder with the dataset's original or parquet files"
    )
    files.add_argument(
        "--download",
        nargs="?",
        const="",
        metavar="URL",
        help="download the files from the official source, the mirror at URL, or Hugging Face",
    )
    files.add_argument("--synthetic", action="store_true", help="generate a small synthetic version of the dataset")
    files.add_argument(
        "--imagefolder",
        type=Path,
        metavar="FOLDER",
        help="create a dataset from your images in FOLDER or FOLDER/<class>",
    )
    files.add_argument("--parquet", nargs="+", metavar="FILE", help="create a dataset from parquet files")
    parser.add_argument(
        "--longest-side", type=positive_int, metavar="N", help="store images with at most N pixels per side"
    )
    parser.add_argument("--no-labels", action="store_true", help="do not treat subfolders or label columns as classes")
    parser.add_argument("--skip-broken", action="store_true", help="skip images that cannot be decoded")
    parser.add_argument("--check", action="store_true", help="verify the prepared dataset, including every image")
    parser.add_argument(
        "--list",
        dest="lists",
        type=_title_and_file,
        action="append",
        default=[],
        metavar="LIST=FILE",
        help="add a subset of the training images, from a file of image names",
    )
    add_submit_arguments(parser, Submission(check_job, uses_gpus=False))
    parser.set_defaults(command=prepare)


def _title_and_file(text: str) -> tuple[str, Path]:
    title, equals, file = text.partition("=")
    if not (title and equals and file):
        raise ArgumentTypeError(f"must be LIST=FILE, such as simclr-1=1percent.txt, not {text!r}")
    return title, Path(file)


def prepare(targets: Sequence[str], profile: str | None, download: str | None, **options: Any) -> int:
    """Prepare datasets, add image lists to one, or check them; if no name is given, list all datasets."""
    from harness.data.preparation import prepare_command  # noqa: PLC0415  # imports the readers
    from harness.data.preparation.download import DownloadCommand  # noqa: PLC0415

    chosen = prepare_command.PrepareOptions(**options)
    directory = read_site().data
    datasets = _list_datasets(targets, profile, download, chosen)
    if download is None or chosen.check:
        return max(prepare_command.run_prepare_command(dataset, chosen, directory, print_line) for dataset in datasets)
    names = [prepare_command.name_dataset(dataset, chosen, directory) for dataset in datasets]
    return DownloadCommand(names, download, directory, print_line).prepare(chosen)


def check_job(
    _job: object,
    words: list[str],
    /,
    targets: Sequence[str],
    profile: str | None,
    download: str | None,
    dry_run: bool,
    **options: Any,
) -> JobCommand | None:
    """Validate the command and download the files now, because compute nodes often have no internet access."""
    from harness.data.preparation import prepare_command  # noqa: PLC0415  # imports the readers
    from harness.data.preparation.download import DownloadCommand  # noqa: PLC0415

    site = read_site()
    chosen = prepare_command.PrepareOptions(**options)
    datasets = _list_datasets(targets, profile, download, chosen)
    names = [prepare_command.name_dataset(dataset, chosen, site.data) for dataset in datasets]
    at_hand = names
    if download is not None and not (chosen.check or dry_run):
        at_hand = DownloadCommand(names, download, site.data, print_line).fetch()
    to_do = [
        dataset
        for dataset in at_hand
        if prepare_command.check_sources(dataset, chosen, site.data, print_line, download is not None)
    ]
    if not to_do and at_hand != names:
        raise DataError("no job was submitted, because none of the missing datasets could be downloaded")
    if to_do and not (chosen.check or dry_run):
        check_data_writable(site.data)
    return JobCommand(words) if to_do else None


def _list_datasets(
    targets: Sequence[str], profile: str | None, download: str | None, options: PrepareOptions
) -> Sequence[str | None]:
    """Return the named datasets and the datasets of the named tables, or [None] if nothing was named."""
    names = [*saved_names(), *ACCEPTANCE_FILES]
    datasets = []
    for target in targets:
        is_experiment = _PAPERS_TARGET.match(target) or is_file_name(target) or target in names
        if options.images or find_dataset(target, read_site().data) or not is_experiment:
            datasets.append(target)
    if table_ids := [target for target in targets if target not in datasets]:
        resolved = resolve(table_ids, profile=profile or _find_profile(table_ids), only_runs=True, say=print_line)
        needed = []
        for table_spec in resolved.requested:
            needed += [spec.data.dataset for spec in table_spec.runs().values()]
        needed += table10_datasets(resolved.tables, resolved.profile).values()
        if not needed:
            raise ConfigError(f"no dataset is needed for {', '.join(table_ids)}")
        datasets += needed
    datasets = list(dict.fromkeys(datasets))
    takes_several = not options.lists and (download is not None or options.check)
    if len(datasets) > 1 and not takes_several:
        problem = f"this command selects {len(datasets)} datasets ({', '.join(datasets)})"
        raise ConfigError(problem, "name one of them; only --download and --check accept several")
    return datasets if datasets else [None]


def _find_profile(targets: Sequence[str]) -> str:
    """Return the profile that the targets state. Otherwise, the datasets are those of the paper's scale."""
    stated = list_target_profiles(read_targets(targets).experiments, encoders=())
    by_target = {target: profile or PAPER_PROFILE for target, profile in stated.items()}
    return choose_profile(by_target) if by_target else PAPER_PROFILE
