"""The targets and options shared by `run`, `plan`, `smoke-test`, `doctor`, `status`, `report` and `accept-code`."""

import os
from argparse import SUPPRESS, Action, ArgumentError, ArgumentParser, BooleanOptionalAction, Namespace
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Annotated, Any, Literal, get_args, get_origin

from harness.commands.arguments import add_profile, positive_int
from harness.config.experiment.flags import (
    DisplayOptions,
    ExperimentOptions,
    Reference,
    RunOptions,
    SearchOptions,
    spell_flag,
)
from harness.config.site_settings import SITE_VARIABLES
from harness.config.yaml_document import parse_option_values
from harness.core.errors import ConfigError
from harness.core.text import Say, print_notice
from harness.specs.meanings import read_attributes
from harness.study.resolve import Trust, resolve
from harness.study.resolved import ResolvedStudy

TARGETS_HELP = (
    "methods (byol, simclr, raft, dino, or a .py file; several give one table), tables (table5b or 5b; table14 for all "
    "its parts; `tables` for Tables 1-22 of the BYOL paper; no-table9 to skip Table 9), figures (figure3a; `figures`), "
    "`findings`, `all` (every table and figure, including RAFT's), recipes (byol_r50_300ep; several give one "
    "table), YAML files, or names of saved experiments; `harness list` describes them"
)
SETTINGS_HELP = (
    "Name a setting by its full path (schedule.epochs), the end of its path (epochs), or an alias such as lr, tau, "
    "backbone, optimizer or augmentations. Evaluation settings start with `evaluate.`. lr is the base learning rate; "
    "`plan` shows the peak learning rate. batch_size is the global batch size across all GPUs. Table 16 instead varies "
    "bn_batch_size, the number of images that share batch norm statistics, which also limits the number of negatives. "
    "`harness config settings byol` lists all settings."
)


class _AddRow(Action):
    """Collects methods or encoders, and remembers the last one for a `--label` that follows it."""

    def __call__(self, _parser: ArgumentParser, options: Namespace, row: object, _option: str | None = None) -> None:
        earlier = getattr(options, self.dest) or []
        setattr(options, self.dest, [*earlier, row])
        options.last_row = row


class _AddLabel(Action):
    def __call__(
        self, _parser: ArgumentParser, options: Namespace, argument: object, _option: str | None = None
    ) -> None:
        name, equals, text = str(argument).partition("=")
        if not equals or any(mark in name for mark in "($"):  # the = of `Ours (k=4)` belongs to the text
            name = getattr(options, "last_row", "")
            text = str(argument)
        if not name:
            raise ArgumentError(self, "must be NAME=TEXT, or follow the --encoder or --method that it labels")
        if name.strip() in (options.labels or {}):
            raise ArgumentError(self, f"{name} is given twice, but takes only one label")
        options.labels = {**(options.labels or {}), name.strip(): text.strip()}


class _AddSetting(Action):
    """Collects settings: one value each for `--set`, otherwise a list or a range such as `log:0.01:1:5`."""

    def __call__(
        self, _parser: ArgumentParser, options: Namespace, argument: object, option: str | None = None
    ) -> None:
        setting, _, text = str(argument).partition("=")
        known = getattr(options, self.dest) or {}
        if not (setting and text):
            raise ArgumentError(self, f"must be SETTING=VALUES, such as tau=0.9,0.99, not {argument!r}")
        if setting in known:
            raise ConfigError(f"{setting} is given twice", f"to sweep it, list its values once: --grid {setting}=A,B")
        value: object = text
        is_text = ":" in text and (self.dest == "set" or "," not in text)  # a range, or the address of a cell
        if not is_text:
            values = parse_option_values(text, str(option), setting)
            value = values[0] if self.dest == "set" and len(values) == 1 else values
        setattr(options, self.dest, known | {setting: value})


class _SetVariable(Action):
    """Sets the environment variable `const`, which also reaches Ray's workers and SLURM jobs."""

    def __call__(self, _parser: ArgumentParser, _options: Namespace, value: object, _option: str | None = None) -> None:
        os.environ[self.const] = str(value)


def add_study_arguments(parser: ArgumentParser, *, lists_training: bool = True) -> None:
    """Add the arguments of `resolve`. Without `lists_training`, the options that define runs work, but have no help."""
    parser.add_argument("targets", nargs="*", metavar="TARGET", help=TARGETS_HELP)
    add_profile(parser)
    _add_flags(parser.add_argument, RunOptions)
    parser.add_argument(
        "--replace",
        dest="replaces",
        action="store_true",
        help="give the name of a saved experiment to this one; if their runs differ, the former gets its default name",
    )

    add = _open_group(parser, lists_training, "experiment options", SETTINGS_HELP)
    add(
        "--cell",
        type=lambda text: list(filter(None, text.split(","))),
        action="extend",
        default=[],
        metavar="CELL[,CELL]",
        help="only these cells, such as byol or 'byol_*,simclr'; no-table9:byol_152x3 leaves out a cell; the files "
        "of a table always have all cells",
    )
    _add_flags(add, ExperimentOptions)

    add = _open_group(parser, lists_training, "resources (do not affect run keys)")
    add = partial(add, action=_SetVariable, type=positive_int, default=SUPPRESS, metavar="N")
    add("--devices", const=SITE_VARIABLES["devices"], help="GPUs per run; same as %(const)s")
    add("--num-workers", const=SITE_VARIABLES["threads"], help="CPU threads per GPU; same as %(const)s")

    _add_flags(_open_group(parser, lists_training, "hyperparameter search"), SearchOptions)
    _add_flags(parser.add_argument_group("table options").add_argument, DisplayOptions)


def _open_group(parser: ArgumentParser, is_listed: bool, title: str, about: str | None = None) -> Callable[..., Action]:
    """Return a function that adds an option to a new group, which the help may leave out."""
    if is_listed:
        return parser.add_argument_group(title, about).add_argument
    hidden: dict[str, Any] = {"help": SUPPRESS}
    return lambda name, **options: parser.add_argument(name, **options | hidden)


def _add_flags(add: Callable[..., Action], options: type) -> None:
    """Add a flag for each option that the docstring of a class in flags.py describes."""
    for name, meaning in read_attributes(options).items():
        hint = options.__annotations__[name]
        parsing: dict[str, Any] = {}
        if get_origin(hint) is Annotated:
            hint, parsing["metavar"] = get_args(hint)
        if get_origin(hint) is Literal:
            parsing["choices"] = get_args(hint)
        elif hint in (int, int | None):
            parsing = {"type": int, "metavar": "N"}
        elif hint is bool:
            parsing["action"] = BooleanOptionalAction
        elif get_origin(hint) is Mapping:
            parsing["action"] = _AddLabel if name == "labels" else _AddSetting
        elif Sequence[Reference] in get_args(hint):
            parsing["action"] = "append" if name == "evaluate" else _AddRow
        add(spell_flag(name), dest=name, help=meaning, **parsing)


def resolve_arguments(arguments: Mapping[str, Any], trust: Trust = "none", say: Say = print_notice) -> ResolvedStudy:
    """Resolve parsed arguments. Progress goes to stderr by default, so that JSON output stays valid."""
    return resolve(**{name: value for name, value in arguments.items() if name != "last_row"}, trust=trust, say=say)


def has_target(arguments: Mapping[str, Any]) -> bool:
    """Return whether the arguments select something; swept values without a target select BYOL."""
    return any(arguments[name] for name in ("targets", "method", "encoder", "grid", "paired", "over"))
