"""Arguments and argument types that several commands share."""

from __future__ import annotations

import os
from argparse import ArgumentParser, ArgumentTypeError


def read_default_profile() -> str:
    return os.environ.get("PROFILE") or "laptop"


def add_profile(parser: ArgumentParser) -> None:
    parser.add_argument(
        "--profile",
        default=read_default_profile(),
        help="scale of the experiments; see `harness list profiles` (default: %(default)s)",
    )


def add_run_address(parser: ArgumentParser) -> None:
    """Add the argument that identifies a run, and the profile in which to look up a cell."""
    add_profile(parser)
    parser.add_argument(
        "address",
        metavar="RUN",
        help="a run key or its prefix, or a cell such as table5b:byol, or table5b:byol:1 for seed 1",
    )


def add_json(parser: ArgumentParser) -> None:
    parser.add_argument("--json", action="store_true", help="print JSON")


def positive_int(text: str) -> int:
    if not text.isdigit() or int(text) < 1:
        raise ArgumentTypeError(f"must be an integer of at least 1, not {text!r}")
    return int(text)
