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
from typing import Any, NamedTuple, NoReturn

from harness.commands.shorthands import VERB_SYNONYMS, expand_shorthands, refuse_with_advice
from harness.core.driver_shutdown import RESUME_HINT
from harness.core.errors import ConfigError, UserError, is_disk_full
from harness.core.files import is_storage_failure
from harness.core.paths import hide_working_folder
from harness.core.text import escape_controls
from harness.core.version import VERSION


class Verb(NamedTuple):
    """The summary of a verb, and the arguments of a typical use."""

    summary: str
    example: str


RUN_ALIASES = {
    "sweep": Verb("compare values of settings", "byol simclr --grid batch_size=32,128,512"),
    "search": Verb("look for the best values", "byol --over lr=log:0.02:2 --trials 12"),
    "evaluate": Verb("compare trained encoders by a linear probe", "timm/resnet50.tv_in1k --profile imagenet"),
}
VERB_GROUPS = {
    "Experiments: these verbs all take the same targets and modifiers": {
        "run": Verb("execute the missing runs, then write the report", "table5b --seeds 1"),
        "plan": Verb("show what would run and its cost; start nothing", "table5b --profile imagenet --gpus 64"),
        "doctor": Verb("check whether the runs can work here, and how to fix problems", "table5b --profile imagenet"),
        "smoke-test": Verb("find problems within minutes, by a dry run", "table5b --profile imagenet"),
        "status": Verb("show what is running; with a target, every run", "table5b"),
        "report": Verb("write tables and figures, or a PDF report, from finished runs", "table5b"),
    },
    "Aliases of run": RUN_ALIASES,
    "Data and encoders": {
        "prepare": Verb("prepare datasets; without a name, list all of them", "table3 --download"),
        "import": Verb("import an encoder from another project, so that tables can use it", "resnet50.pth --as theirs"),
        "export": Verb("write an encoder, or all results, for use elsewhere", "results --out results.json.gz"),
    },
    "Look up and maintain": {
        "list": Verb("list the methods, tables, figures, recipes, profiles and saved experiments", "tables"),
        "explain": Verb("show which runs produced a number, and their costs", "table5b:byol"),
        "config": Verb("list a recipe's or this site's settings", "settings byol lr"),
        "mlflow": Verb("open MLflow's web interface, or send it all runs", "ui --port 5001"),
        "clean": Verb("delete caches and named runs, after confirmation, or retire a run", "table5b:byol"),
    },
}
VERBS = {name: verb for group in VERB_GROUPS.values() for name, verb in group.items()}


class _StoreOnce(argparse.Action):
    """Stores the value of an option, and refuses a second one, which argparse would let win in silence."""

    is_given = False

    def __call__(
        self, _parser: argparse.ArgumentParser, options: argparse.Namespace, value: object, _option: str | None = None
    ) -> None:
        if self.is_given and value != getattr(options, self.dest):
            raise argparse.ArgumentError(self, "is given twice, but takes only one value")
        self.is_given = True
        setattr(options, self.dest, value)


class _Parser(argparse.ArgumentParser):
    """Parses arguments, and reports a wrong command in one line, like all other errors that the user can fix."""

    def __init__(self, **options: Any) -> None:
        super().__init__(**options)
        self.register("action", None, _StoreOnce)

    def error(self, message: str) -> NoReturn:
        if wrong := re.search(r"(invalid choice: '(.*)') \(choose from (.*)\)", message):
            near = difflib.get_close_matches(wrong[2], re.findall(r"[\w-]+", wrong[3]), n=1)
            if near:
                message = f"{wrong[1]}; did you mean '{near[0]}'?"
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
    module = "run" if verb in RUN_ALIASES else verb.replace("-", "_")
    if keyword.iskeyword(module):
        module += "_"
    import_module(f"harness.commands.{module}").add_arguments(parser)


def parse_arguments(arguments: Sequence[str]) -> argparse.Namespace:
    """Parse a command line; the result has the verb's arguments, and its function as `command`.

    Only the file of the verb that was typed is imported, so that `--help` answers at once.
    """
    parser = _Parser(
        prog="harness",
        description="Self-supervised learning: reproduce the BYOL paper's tables, and add custom methods and encoders.",
        epilog=_describe_verbs(),
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("--version", action="version", version=VERSION)
    subparsers = parser.add_subparsers(
        required=True, metavar="VERB", help="see below; `harness VERB --help` lists its options"
    )
    positional = [word for word in arguments if not word.startswith("-")]
    command_name = positional[0] if positional else ""
    refuse_with_advice(command_name)
    words = list(arguments)
    if command_name in VERB_SYNONYMS:
        words[words.index(command_name)] = VERB_SYNONYMS[command_name]
        command_name = VERB_SYNONYMS[command_name]
    if command_name == "run" and "--list" in words:  # what could be run
        return parse_arguments(["list"])
    for verb, (summary, example) in VERBS.items():
        subparser = subparsers.add_parser(verb, description=summary, epilog=f"example: harness {verb} {example}")
        if verb == command_name:
            add_verb_arguments(verb, subparser)
            if "[--set " in (usage := subparser.format_usage()):
                start = words.index(verb) + 1
                words[start:] = expand_shorthands(words[start:], usage)
    parsed, unknown = parser.parse_known_args(words)
    if unknown:  # argparse would report them for `harness` as a whole, whose help does not list the verb's options
        subparser = subparsers.choices[command_name]
        near = difflib.get_close_matches(unknown[0], re.findall(r"--[\w-]+", subparser.format_usage()), n=1)
        hint = f"; did you mean {near[0]}?" if near else ""
        subparser.error(f"unrecognized arguments: {' '.join(unknown)}{hint}")
    return parsed


@hide_working_folder()
def main(arguments: list[str] | None = None) -> int:
    """Run one command and return its exit code; print errors that the user can fix as one line on stderr."""
    if isinstance(sys.stdout, io.TextIOWrapper):
        sys.stdout.reconfigure(errors="replace")  # print ? instead of letters that the terminal cannot show, such as β
    try:
        words = sys.argv[1:] if arguments is None else arguments
        options = vars(parse_arguments(words))
        command = options.pop("command")
        if submission := options.pop("submission", None):
            return submission.submit(words, options)
        return command(**options)
    except UserError as error:
        print(f"harness: {escape_controls(error)}", file=sys.stderr)
        return 2
    except BrokenPipeError:  # the program that reads our output has closed the pipe, as `head` does
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())  # discard the output that is still in the buffer
        return 0
    except OSError as error:
        if not (is_disk_full(error) or is_storage_failure(error)):
            raise
        problem = f"{error.filename}: {error.strerror}" if error.filename else error.strerror
        remedy = "free some space, and repeat the command" if is_disk_full(error) else "repeat the command later"
        print(f"harness: {escape_controls(f'{problem}; {remedy}')}", file=sys.stderr)
        return 2
    except KeyboardInterrupt as end:
        print(f"harness: stopped; {RESUME_HINT}", file=sys.stderr)
        return 128 + getattr(end, "signal", signal.SIGINT)
