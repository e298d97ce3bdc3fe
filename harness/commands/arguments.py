"""Arguments and argument types that several commands share."""

from argparse import ArgumentParser, ArgumentTypeError


def add_profile(parser: ArgumentParser) -> None:
    parser.add_argument(
        "--profile",
        help="scale of the experiments; see `harness list profiles` (default: the target's, $PROFILE or laptop)",
    )


def add_json(parser: ArgumentParser) -> None:
    parser.add_argument("--json", action="store_true", help="print JSON")


def positive_int(text: str) -> int:
    if not text.isdigit() or int(text) < 1:
        raise ArgumentTypeError(f"must be an integer of at least 1, not {text!r}")
    return int(text)
