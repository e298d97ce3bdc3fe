"""Parse the command line and run the command.

Each verb is a file in `commands/`, whose `add_arguments(parser)` declares the verb's arguments and sets `command` to
the function that takes them.

Exit codes: 0 for success, 1 if a run or check failed or a dataset is missing, 2 for an error that the user has to fix.
"""

from __future__ import annotations

import argparse
import difflib
import io
import keyword
import os
import re
import signal
import sys
from collections.abc import Sequence
from importlib import import_module
from typing import NamedTuple, NoReturn

from harness.core.driver_shutdown import RESUME_HINT
from harness.core.errors import ConfigError, UserError
from harness.core.redaction import escape_controls
from harness.core.version import VERSION
from harness.core.working_folder import hide_working_folder


class Verb(NamedTuple):
    """The summary of a verb, and the arguments of a typical use."""

    summary: str
    example: str


VERB_GROUPS = {
    "Make tables and figures": {
        "run": Verb("execute the missing runs, then write the report", "table5b --seeds 1"),
        "report": Verb("write tables and figures from finished runs", "table5b"),
        "paper": Verb("write a reproducibility report as a PDF file", "--columns 2"),
        "plan": Verb("show what would run and its cost; start nothing", "table5b --profile imagenet --gpus 64"),
    },
    "Your own experiments": {
        "pretrain": Verb("train an encoder on a folder of images", "photos --encoder timm/resnet18.a1_in1k"),
        "settings": Verb("list the settings of a recipe, with their values and meanings", "byol_r50_300ep lr"),
        "sweep": Verb(
            "compare your own values for settings of a recipe", "byol_r50_300ep --grid objective.tau_base=0.9,0.99"
        ),
        "search": Verb(
            "look for the best values of settings", "byol_r50_300ep --over optimizer.base_lr=log:0.02:2 --trials 12"
        ),
        "evaluate": Verb("evaluate and compare any encoders", "timm/resnet50.tv_in1k --profile imagenet"),
    },
    "Look at runs": {
        "status": Verb("show what is running and what was made last; with a name, every run", "table5b"),
        "explain": Verb("show which runs produced a number, and their costs", "table5b:byol"),
        "ui": Verb("show the runs in MLflow's web interface", "--port 5001"),
        "compare": Verb("compare the results in two files", "ours.json.gz theirs.json.gz table5b"),
    },
    "Set up a machine or cluster": {
        "prepare": Verb("prepare a dataset; without a name, list all datasets", "cifar10 --download"),
        "site": Verb("show the settings of this site and where each is set", ""),
        "doctor": Verb("check whether the runs can work here, and how to fix problems", "table5b --profile imagenet"),
        "rehearse": Verb("find problems within minutes", "table5b --profile imagenet"),
        "accept": Verb("train BYOL once, and compare it with a published number", "--profile imagenet-short"),
    },
    "Exchange encoders and results": {
        "import": Verb("import an encoder from another project, so that tables can use it", "resnet50.pth --as theirs"),
        "export": Verb("write the encoder of a run for use in other projects", "table5b:byol --format torchvision"),
        "embed": Verb(
            "write the features of the images in a folder", "timm/resnet50.tv_in1k photos --out features.parquet"
        ),
        "export-results": Verb("write a file with all data that reports need", "results.json.gz"),
        "publish": Verb("write an encoder or all results for the web", "results --out website"),
    },
    "Maintenance": {
        "sync": Verb("send all records and metrics to MLflow", "--verify"),
        "retire": Verb("exclude a run and its evaluations from the tables", "table5b:byol:1 --reason 'faulty GPU'"),
        "gc": Verb("delete files that no table needs, such as old checkpoints, after confirmation", "--runs"),
        "train": Verb("execute one run from its JSON file, in this process; needs only torch", "spec.json"),
    },
}
VERBS = {name: verb for group in VERB_GROUPS.values() for name, verb in group.items()}


class _Parser(argparse.ArgumentParser):
    """Parses arguments, and reports a wrong command in one line, like all other errors that the user can fix."""

    def error(self, message: str) -> NoReturn:
        if wrong := re.search(r"(invalid choice: '(.*)') \(choose from (.*)\)", message):
            near = difflib.get_close_matches(wrong[2], re.findall(r"[\w-]+", wrong[3]), n=1)
            message = f"{wrong[1]}; did you mean '{near[0]}'?" if near else message
        raise ConfigError(f"{message} (see {self.prog} --help)")


def _describe_verbs() -> str:
    """List the verbs in their groups, each with its summary and an example."""
    lines = []
    for title, group in VERB_GROUPS.items():
        lines += ["", f"{title}:"]
        for name, verb in group.items():
            lines += [f"  {name:16}{verb.summary}", f"{'':20}$ harness {name} {verb.example}".rstrip()]
    return "\n".join(lines[1:])


def add_verb_arguments(verb: str, parser: argparse.ArgumentParser) -> None:
    """Import the file of a verb, and add the verb's arguments to the parser."""
    module = f"{verb}_" if keyword.iskeyword(verb) else verb.replace("-", "_")
    import_module(f"harness.commands.{module}").add_arguments(parser)


def parse_arguments(arguments: Sequence[str]) -> argparse.Namespace:
    """Parse a command line; the result has the verb's arguments, and its function as `command`.

    Only the file of the verb that was typed is imported, so that `--help` answers at once, and `harness train` works
    without PyYAML, rich, Ray and MLflow.
    """
    parser = _Parser(
        prog="harness",
        description="Reproduce the tables and figures of the BYOL paper.",
        epilog=_describe_verbs(),
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("--version", action="version", version=VERSION)
    subparsers = parser.add_subparsers(
        required=True, metavar="VERB", help="see below; `harness VERB --help` lists its options"
    )
    typed_verb = next((word for word in arguments if not word.startswith("-")), "")
    for verb, (summary, example) in VERBS.items():
        subparser = subparsers.add_parser(verb, description=summary, epilog=f"example: harness {verb} {example}")
        if verb == typed_verb:
            add_verb_arguments(verb, subparser)
    parsed, unknown = parser.parse_known_args(arguments)
    if unknown:  # argparse would report them for `harness` as a whole, whose help does not list the verb's options
        subparser = subparsers.choices[typed_verb]
        near = difflib.get_close_matches(unknown[0], re.findall(r"--[\w-]+", subparser.format_usage()), n=1)
        subparser.error(f"unrecognized arguments: {' '.join(unknown)}" + (f"; did you mean {near[0]}?" if near else ""))
    return parsed


@hide_working_folder()
def main(arguments: list[str] | None = None) -> int:
    """Run one command and return its exit code; print errors that the user can fix as one line on stderr."""
    if isinstance(sys.stdout, io.TextIOWrapper):
        sys.stdout.reconfigure(errors="replace")  # print ? instead of letters that the terminal cannot show, such as β
    try:
        options = vars(parse_arguments(sys.argv[1:] if arguments is None else arguments))
        command = options.pop("command")
        return command(**options)
    except UserError as error:
        print(f"harness: {escape_controls(error)}", file=sys.stderr)
        return 2
    except BrokenPipeError:  # the program that reads our output has closed the pipe, as `head` does
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())  # discard the output that is still in the buffer
        return 0
    except KeyboardInterrupt as end:
        print(f"harness: stopped; {RESUME_HINT}", file=sys.stderr)
        return 128 + getattr(end, "signal", signal.SIGINT)
