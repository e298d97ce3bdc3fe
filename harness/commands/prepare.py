"""`harness prepare`: prepare, check or list datasets."""

from __future__ import annotations

from argparse import ArgumentParser, ArgumentTypeError
from pathlib import Path
from typing import Any

from harness.commands.arguments import positive_int
from harness.commands.submit import Submission, add_submit_arguments
from harness.core.notice import print_line
from harness.planning.site import check_site_writable, read_site


def add_arguments(parser: ArgumentParser) -> None:
    parser.add_argument(
        "dataset", nargs="?", help="food101, food101-stand-in, food101-500px ..., or a new name for your images"
    )
    files = parser.add_mutually_exclusive_group()
    files.add_argument("--source", type=Path, metavar="FOLDER", help="folder with the dataset's original files")
    files.add_argument(
        "--download", nargs="?", const="", metavar="URL", help="fetch cifar10 from its owner, or from this mirror"
    )
    files.add_argument("--stand-in", action="store_true", help="generate a small dataset in the same layout instead")
    files.add_argument(
        "--imagefolder",
        type=Path,
        metavar="FOLDER",
        help="make a dataset of your images in FOLDER or FOLDER/<class>",
    )
    files.add_argument("--parquet", nargs="+", metavar="FILE", help="make a new dataset from parquet files")
    parser.add_argument(
        "--longest-side", type=positive_int, metavar="N", help="store images with at most N pixels per side"
    )
    parser.add_argument("--no-labels", action="store_true", help="subfolders and columns of labels are no classes")
    parser.add_argument("--skip-broken", action="store_true", help="leave out images that cannot be decoded")
    parser.add_argument("--check", action="store_true", help="verify the prepared dataset, including every image")
    parser.add_argument(
        "--list",
        dest="lists",
        type=_title_and_file,
        action="append",
        default=[],
        metavar="LIST=FILE",
        help="add a list of training images, from a file with their names",
    )
    add_submit_arguments(parser, Submission(check_job, most_gpus=0))
    parser.set_defaults(command=prepare)


def _title_and_file(text: str) -> tuple[str, Path]:
    title, equals, file = text.partition("=")
    if not (title and equals and file):
        raise ArgumentTypeError(f"must be LIST=FILE, such as simclr-1=1percent.txt, not {text!r}")
    return title, Path(file)


def prepare(dataset: str | None, **options: Any) -> int:
    """Prepare a dataset, add image lists to it, or check it; if no name is given, list all datasets."""
    from harness.data.preparation import prepare_command  # noqa: PLC0415  # imports numpy and dataset readers

    return prepare_command.run_prepare_command(
        dataset, prepare_command.PrepareOptions(**options), read_site().data, print_line
    )


def check_job(_gpus: object, dataset: str | None, **options: Any) -> bool:
    from harness.data.preparation import prepare_command  # noqa: PLC0415  # imports numpy and dataset readers

    check_site_writable(site := read_site())
    return prepare_command.check_sources(dataset, prepare_command.PrepareOptions(**options), site.data, print_line)
