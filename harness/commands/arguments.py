"""Arguments that several verbs take, and the types of their values."""

from __future__ import annotations

import os
from argparse import ArgumentParser, ArgumentTypeError


def read_default_profile() -> str:
    return os.environ.get("PROFILE") or "laptop"


def add_profile(parser: ArgumentParser) -> None:
    parser.add_argument(
        "--profile", default=read_default_profile(), help="scale; see `harness list profiles` (default: %(default)s)"
    )


def add_run_address(parser: ArgumentParser) -> None:
    """Add the address of one run, and the profile at which the address of a cell is meant."""
    add_profile(parser)
    parser.add_argument(
        "address",
        metavar="RUN",
        help="a run key or its first characters, or a cell such as table5b:byol, or table5b:byol:1 for seed 1",
    )


def add_json(parser: ArgumentParser) -> None:
    parser.add_argument("--json", action="store_true", help="print JSON")


def positive_int(text: str) -> int:
    if not text.isdigit() or int(text) < 1:
        raise ArgumentTypeError(f"must be a whole number of at least 1, not {text!r}")
    return int(text)
