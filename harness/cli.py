"""Parse the command line and run the command.

Each command is a module in `commands/`. Its `add_arguments(parser)` declares the arguments and sets `command` to the
function that receives them.

Exit codes: 0 for success, 1 if a run or check failed or a dataset is missing, 2 for an error that the user has to fix.
"""

import argparse
import difflib
import errno
import io
import keyword
import os
import re
import shlex
import signal
import sys
from collections.abc import Sequence
from importlib import import_module
from typing import Any, NamedTuple, NoReturn

from harness.commands.shorthands import COMMAND_SYNONYMS, TABLE_NAME, expand_shorthands, refuse_with_advice
from harness.core.driver_shutdown import RESUME_HINT
from harness.core.errors import ConfigError, UserError, is_disk_full
from harness.core.files import is_storage_failure
from harness.core.paths import hide_working_folder
from harness.core.text import escape_controls, print_notice
from harness.core.version import VERSION


class Command(NamedTuple):
    """The summary of a command and example arguments, for `--help`."""

    summary: str
    example: str


RUN_ALIASES = {
    "sweep": Command("run a grid of hyperparameters", "byol simclr batch_size=32,128,512"),
    "search": Command("search for the best hyperparameters", "byol --over lr=log:0.02:2 --trials 12"),
    "evaluate": Command("evaluate encoders with a linear probe", "timm/resnet50.tv_in1k --profile imagenet"),
}
COMMAND_GROUPS = {
    "Experiments (these commands share their targets and experiment options)": {
        "run": Command("start or resume the missing runs, then write the report", "table5b --seeds 1"),
        "plan": Command("estimate the cost without running anything", "table5b --profile imagenet --gpus 64"),
        "doctor": Command("check this machine or cluster, and suggest fixes", "table5b --profile imagenet"),
        "smoke-test": Command("train for a few steps to find problems early", "table5b --profile imagenet"),
        "status": Command("list the recent experiments, or all runs of a target", "table5b"),
        "report": Command("write tables and figures, or a PDF report, from finished runs", "table5b"),
    },
    "Aliases of run": RUN_ALIASES,
    "Data and encoders": {
        "prepare": Command("prepare datasets, or list them if no name is given", "table3 --download"),
        "import": Command("import an external encoder for use in tables", "resnet50.pth --as theirs"),
        "export": Command("export an encoder or all results to a file", "results --out results.json.gz"),
    },
    "Inspect and maintain": {
        "list": Command("list the methods, tables, figures, recipes, profiles and saved experiments", "tables"),
        "explain": Command("show which runs produced a number, and their costs", "table5b:byol"),
        "config": Command("list the settings of a recipe, or of this machine or cluster", "settings byol lr"),
        "mlflow": Command("open the MLflow UI, or sync all runs to MLflow", "ui --port 5001"),
        "accept-code": Command("keep results after a harmless edit to the harness", "table5b --reason 'added LAMB'"),
        "clean": Command("delete caches, experiments or runs (asks first; also `rm`), or retire runs", "mine"),
    },
}
COMMANDS = {name: command for group in COMMAND_GROUPS.values() for name, command in group.items()}


class _StoreOnce(argparse.Action):
    """Stores an option's value and rejects a conflicting value, which argparse would silently accept."""

    is_given = False

    def __call__(
        self, _parser: argparse.ArgumentParser, options: argparse.Namespace, value: object, _option: str | None = None
    ) -> None:
        if self.is_given and value != getattr(options, self.dest):
            raise argparse.ArgumentError(self, "is given twice, but takes only one value")
        self.is_given = True
        setattr(options, self.dest, value)


class _Parser(argparse.ArgumentParser):
    """An argument parser that reports usage errors in one line, like all other user errors."""

    def __init__(self, **options: Any) -> None:
        super().__init__(**options)
        self.register("action", None, _StoreOnce)

    def list_options(self) -> dict[str, bool]:
        """Return all options, including those that the help leaves out, and whether each takes a value."""
        return {option: action.nargs != 0 for action in self._actions for option in action.option_strings}

    def error(self, message: str) -> NoReturn:
        if wrong := re.search(r"(invalid choice: '(.*)') \(choose from (.*)\)", message):
            near = difflib.get_close_matches(wrong[2], re.findall(r"[\w-]+", wrong[3]), n=1)
            if near:
                message = f"{wrong[1]}; did you mean '{near[0]}'?"
        raise ConfigError(f"{message} (see {self.prog} --help)")


def _describe_commands() -> str:
    """List the commands in their groups, each with its summary and an example."""
    lines = []
    for title, group in COMMAND_GROUPS.items():
        lines += ["", f"{title}:"]
        for name, command in group.items():
            lines += [f"  {name:16}{command.summary}", f"{'':20}$ harness {name} {command.example}"]
    return "\n".join(lines[1:])


def add_command_arguments(command: str, parser: argparse.ArgumentParser) -> None:
    """Import a command's module, and add the command's arguments to the parser."""
    module = "run" if command in RUN_ALIASES else command.replace("-", "_")
    if keyword.iskeyword(module):
        module += "_"
    import_module(f"harness.commands.{module}").add_arguments(parser)


def parse_arguments(arguments: Sequence[str]) -> argparse.Namespace:
    """Parse a command line into the command's arguments and, under `command`, the function to call.

    Only the module of the requested command is imported, which keeps `--help` fast.
    """
    parser = _Parser(
        prog="harness",
        description="Self-supervised learning: reproduce the BYOL paper's tables, and add custom methods and encoders.",
        epilog=_describe_commands(),
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("--version", action="version", version=VERSION)
    subparsers = parser.add_subparsers(
        required=True, metavar="COMMAND", help="see below; `harness COMMAND --help` lists its options"
    )
    if arguments and TABLE_NAME.fullmatch(arguments[0]):
        return parse_arguments(["run", *arguments])
    positional = [word for word in arguments if not word.startswith("-")]
    command_name = positional[0] if positional else ""
    refuse_with_advice(command_name)
    words = list(arguments)
    if command_name in COMMAND_SYNONYMS:
        words[words.index(command_name)] = COMMAND_SYNONYMS[command_name]
        command_name = COMMAND_SYNONYMS[command_name]
    if command_name == "run" and "--list" in words:  # what could be run
        return parse_arguments(["list"])
    for name, (summary, example) in COMMANDS.items():
        subparser = subparsers.add_parser(name, description=summary, epilog=f"example: harness {name} {example}")
        if name == command_name:
            add_command_arguments(name, subparser)
            if "--set" in (options := subparser.list_options()):
                start = words.index(name) + 1
                words[start:], shorthands = expand_shorthands(words[start:], options)
                subparser.set_defaults(shorthands=shorthands)
    parsed, unknown = parser.parse_known_args(words)
    if unknown:  # argparse would report them for `harness` as a whole, whose help does not list the command's options
        subparser = subparsers.choices[command_name]
        near = difflib.get_close_matches(unknown[0], subparser.list_options(), n=1)
        hint = f"; did you mean {near[0]}?" if near else ""
        subparser.error(f"unrecognized arguments: {' '.join(unknown)}{hint}")
    return parsed


def _leave_to_first_task() -> bool:
    """Return whether this is a spare copy: `srun` starts one for each task, and the first uses the whole job."""
    if os.environ.get("RAY_ADDRESS") or os.isatty(0):  # a typed command has no copies
        return False
    if os.environ.get("SLURM_PROCID", "0") != "0":
        return True
    if (tasks := os.environ.get("SLURM_STEP_NUM_TASKS", "1")) != "1":
        print_notice(f"only the first of srun's {tasks} tasks runs its command; the others exit")
    return False


def _run_command(words: list[str]) -> int:
    """Run a command here, as a new SLURM job, or on all nodes of the job that this process is in."""
    if _leave_to_first_task():
        return 0
    options = vars(parse_arguments(words))
    command = options.pop("command")
    if "command_line" in options:
        options["command_line"] = shlex.join(["harness", *words])
    uses_ray = options.pop("uses_ray", False) and not (options.get("debug") or options.get("dry_run"))
    submission = options.pop("submission", None)
    if submission and (gpus := submission.count_planned_gpus(options)):
        options["gpus"] = gpus
    elif submission:
        return submission.submit(words, options)
    if uses_ray:
        code: int | None = import_module("harness.launch.slurm.allocation").attach_to_job(words)  # keeps --help fast
        if code is not None:
            return code
    return command(**options)


@hide_working_folder()
def main(arguments: list[str] | None = None) -> int:
    """Run one command and return its exit code; print errors that the user can fix as one line on stderr."""
    if isinstance(sys.stdout, io.TextIOWrapper):
        sys.stdout.reconfigure(errors="replace")  # print ? instead of letters that the terminal cannot show, such as β
    try:
        return _run_command(sys.argv[1:] if arguments is None else arguments)
    except UserError as error:
        print(f"harness: {escape_controls(error)}", file=sys.stderr)
        return 2
    except BrokenPipeError:  # the program that reads our output has closed the pipe, as `head` does
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())  # discard the output that is still in the buffer
        return 0
    except OSError as error:
        if is_disk_full(error):
            remedy = "free some space, and repeat the command"
        elif is_storage_failure(error):
            remedy = "repeat the command later"
        elif error.errno == errno.ENAMETOOLONG:
            remedy = "use a shorter name"
        else:
            raise
        problem = f"{error.filename}: {error.strerror}" if error.filename else error.strerror
        print(f"harness: {escape_controls(f'{problem}; {remedy}')}", file=sys.stderr)
        return 2
    except KeyboardInterrupt as end:
        print(f"harness: stopped; {RESUME_HINT}", file=sys.stderr)
        return 128 + getattr(end, "signal", signal.SIGINT)
