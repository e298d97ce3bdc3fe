"""The targets and modifiers that `run`, `plan`, `smoke-test`, `doctor`, `status` and `report` all take."""

from __future__ import annotations

import math
import os
from argparse import SUPPRESS, Action, ArgumentError, ArgumentParser, BooleanOptionalAction, Namespace
from collections.abc import Mapping
from functools import partial
from typing import Any

import yaml

from harness.commands.arguments import add_profile, positive_int
from harness.config.site_settings import SITE_VARIABLES
from harness.core.errors import ConfigError
from harness.core.text import Say, print_notice
from harness.study.study import Study

TARGETS_HELP = (
    "methods (byol, simclr, raft, dino, or a .py file; several give one table), tables (table5b or 5b; table14 for all "
    "its parts; `tables` for all; no-table9 to leave one out), figures (figure3a; `figures`), `findings`, recipes "
    "(byol_r50_300ep), YAML files, or names of saved experiments; `harness list` says what each is"
)
SETTINGS_HELP = (
    "Name a setting by any last part of its path, such as epochs for schedule.epochs, or by a synonym such as lr, tau, "
    "backbone, optimizer or augmentations. Settings of the evaluation start with `evaluate.`. lr is the base learning "
    "rate; `plan` shows the peak. batch_size is global, over all GPUs. Table 16 instead varies bn_batch_size, the "
    "images that share batch norm statistics, which also limits the negatives. `harness config settings byol` lists "
    "all settings."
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
        if not equals:
            name = getattr(options, "last_row", "")
            text = str(argument)
        if not name:
            raise ArgumentError(self, "must be NAME=TEXT, or follow the --encoder or --method whose row it names")
        if name.strip() in (options.labels or {}):
            raise ArgumentError(self, f"{name} is given twice, but takes only one label")
        options.labels = {**(options.labels or {}), name.strip(): text.strip()}


class _AddSetting(Action):
    """Collects the value of each setting for `--set`, and otherwise its values or a range such as `log:0.01:1:5`."""

    def __call__(
        self, _parser: ArgumentParser, options: Namespace, argument: object, option: str | None = None
    ) -> None:
        setting, _, text = str(argument).partition("=")
        known = getattr(options, self.dest) or {}
        if not (setting and text):
            raise ArgumentError(self, f"must be SETTING=VALUES, such as tau=0.9,0.99, not {argument!r}")
        if setting in known:
            raise ConfigError(f"{option} {setting}: is given twice; list all values once, separated by commas")
        try:
            values = [_spell_infinity(value) for value in yaml.safe_load(f"[{text}]")]
        except yaml.YAMLError:
            raise ConfigError(f"{option} {setting}={text}: must be values separated by commas") from None
        value: object = values
        if ":" in text:  # a range, or the address of a cell
            value = text
        elif self.dest == "set" and len(values) == 1:
            value = values[0]
        setattr(options, self.dest, known | {setting: value})


class _SetVariable(Action):
    """Sets the environment variable `const`, which also reaches Ray's workers and SLURM jobs."""

    def __call__(self, _parser: ArgumentParser, _options: Namespace, value: object, _option: str | None = None) -> None:
        os.environ[self.const] = str(value)


def _spell_infinity(value: Any) -> Any:
    """Return infinity and NaN as text, which no numeric setting accepts, and everything else unchanged."""
    return str(value) if isinstance(value, float) and not math.isfinite(value) else value


def add_study_arguments(parser: ArgumentParser) -> None:
    """Add the arguments of `Study`."""
    parser.add_argument("targets", nargs="*", metavar="TARGET", help=TARGETS_HELP)
    add_profile(parser)
    parser.add_argument(
        "--cell",
        type=lambda text: list(filter(None, text.split(","))),
        action="extend",
        default=[],
        metavar="CELL[,CELL]",
        help="only these cells, such as byol or 'byol_*,simclr'; reports always include all cells",
    )

    add = parser.add_argument_group("modifiers, which change any target", SETTINGS_HELP).add_argument
    add(
        "--set",
        action=_AddSetting,
        metavar="SETTING=VALUE",
        help="a new value for all runs, such as epochs=100; `--epochs 100` and a bare `epochs=100` mean the same",
    )
    add(
        "--grid",
        action=_AddSetting,
        metavar="SETTING=VALUES",
        help="values to try, such as 0.9,0.99 or log:0.1:1:5; several give all combinations",
    )
    add("--paired", action=_AddSetting, metavar="SETTING=VALUES", help="values that belong together, in order")
    add("--method", action=_AddRow, help="a row for a method, a recipe or a .py file (docs/methods.md); repeatable")
    add(
        "--encoder",
        action=_AddRow,
        help="a row for a trained encoder: a file, or a model such as facebook/dinov2-small; repeatable",
    )
    add("--data", metavar="FOLDER|DATASET", help="the images for training and evaluation")
    add("--evaluate-on", metavar="FOLDER|DATASET", help="other images for the evaluation")
    add(
        "--evaluate",
        action="append",
        metavar="NAME|FILE",
        help="linear (default), knn, logistic (default for custom data), another evaluation, or none; repeat it for "
        "further columns, of which the first chooses the winner",
    )
    add("--seeds", type=positive_int, metavar="N", help="number of seeds; in a search, those of its winners")
    add("--first-seed", type=int, metavar="N", help="count seeds from N instead of 0; `--seed N` means the same")
    add("--snapshot-every", type=int, metavar="N", help="keep the encoder every N epochs; evaluate RUN@N or RUN@all")
    add("--test", choices=["chosen", "all"], help="test results of each method's best cell (default), or of all")
    add("--name", help="of the experiment (default: made from the other arguments)")
    add(
        "--label",
        dest="labels",
        action=_AddLabel,
        metavar="[NAME=]TEXT",
        help="what tables call a setting, method, cell or metric, or the --method or --encoder before it",
    )
    add("--caption", metavar="TEXT", help="the whole caption; like a label, it is LaTeX if it has a $ or a backslash")
    add("--baseline", metavar="NAME", help="the method, encoder or cell from which the others get paired differences")
    add("--differences", action=BooleanOptionalAction, help="show these differences and their intervals as a column")
    add("--plus-minus", choices=["range", "std"], help="± is half the seeds' range (default), or a standard deviation")
    add("--matrix", action=BooleanOptionalAction, help="a column for each value of the second grid, or for each method")
    add("--wide", action=BooleanOptionalAction, help="let the table take both columns of a paper that has two")

    add = parser.add_argument_group("resources, which change no run key").add_argument
    add = partial(add, action=_SetVariable, type=positive_int, default=SUPPRESS, metavar="N")
    add("--devices", const=SITE_VARIABLES["devices"], help="the GPUs of each run, as %(const)s")
    add("--num-workers", const=SITE_VARIABLES["threads"], help="the CPU threads for each GPU, as %(const)s")

    add = parser.add_argument_group("modifiers that search for the best values").add_argument
    add(
        "--over",
        action=_AddSetting,
        metavar="SETTING=RANGE",
        help="such as log:0.05:1, linear:0:0.5, int:10:50, 1-log:0.001:0.1, or a list of values",
    )
    add("--trials", type=positive_int, metavar="N", help="combinations to try for each method (default: 20)")
    add("--stop-early", action=BooleanOptionalAction, help="give up trainings that are behind others, by ASHA")


def make_study(arguments: Mapping[str, Any], say: Say = print_notice) -> Study:
    """Return the study for parsed arguments; by default, its progress goes to stderr, so that JSON stays valid."""
    return Study(**{name: value for name, value in arguments.items() if name != "last_row"}, say=say)


def has_target(arguments: Mapping[str, Any]) -> bool:
    return any(arguments[name] for name in ("targets", "method", "encoder"))
