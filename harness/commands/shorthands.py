"""Translate the conventions of other training scripts, such as `pretrain` and `--epochs 5`, into our arguments."""

from __future__ import annotations

import difflib
import os
import re
from collections.abc import Sequence
from typing import NoReturn

from harness.core.errors import ConfigError

COMMAND_SYNONYMS = {
    "train": "run",
    "pretrain": "run",
    "compare": "run",
    "reproduce": "run",
    "eval": "evaluate",
    "rm": "clean",
}
_OPTION_SYNONYMS = {
    "--dataset": "--data",
    "--seed": "--first-seed",
    "--checkpoint": "--encoder",
    "--eval": "--evaluate",
    "--linear": "--evaluate=linear",
    "--knn": "--evaluate=knn",
}
_ASSIGNMENT = re.compile(r"\+{0,2}([A-Za-z_][\w.-]*)=(.+)")  # Hydra's overrides may start with + or ++
# in assignments such as `seed=1`, these names refer to command-line options rather than settings
_ASSIGNED_OPTIONS = ("seed", "seeds", "data", "method", "profile", "name", "evaluate", "devices", "num_workers")
# commands and options that we do not have, and what to do instead
_ADVICE = {
    "results": "`harness list experiments` lists your experiments, and `harness report NAME` prints their results",
    "resume": "to resume, repeat the command that started the runs",
    "--resume": "to resume, repeat the same command; to continue from other weights, use --weights FILE",
    "--pretrained": "name the pretrained model itself, as in `harness evaluate timm/resnet50.tv_in1k`",
    "--output-dir": "set HARNESS_HOME to the directory for the results",
}


def refuse_with_advice(word: str) -> None:
    """Raise ConfigError with our alternative if `word` is a known command or option that we do not support."""
    if word in _ADVICE:
        noun = "option" if word.startswith("-") else "command"
        raise ConfigError(f"there is no {noun} {word}", _ADVICE[word])


def expand_shorthands(words: Sequence[str], usage: str) -> list[str]:
    """Return a command's arguments with its targets first, and with `--epochs 5` and `epochs=5` as `--set=epochs=5`.

    Args:
        words: the arguments after the name of the command.
        usage: the usage line of the command, which lists its own options.

    """
    usage += " [--help]"  # it lists only -h
    own_options = re.findall(r"[\[ ](--?[\w-]+)", usage)
    flags = re.findall(r"(--?[\w-]+)(?:\]|\s+\|)", usage)
    targets: list[str] = []
    options = []
    remaining = [_OPTION_SYNONYMS.get(word, word) for word in words]
    while remaining:
        word = remaining.pop(0)
        if (assignment := _ASSIGNMENT.fullmatch(word)) and not os.path.exists(word):
            name, value = assignment.groups()
            word = f"--{name.replace('_', '-')}={value}" if name in _ASSIGNED_OPTIONS else f"--set={name}={value}"
        if not word.startswith("-"):
            targets.append(word)
            continue
        option, equals, value = word.partition("=")
        option = _OPTION_SYNONYMS.get(option, option)
        refuse_with_advice(option)
        is_flag = any(flag.startswith(option) for flag in flags)  # argparse accepts abbreviations
        if not (equals or is_flag) and remaining and not re.fullmatch(r"--\S+", remaining[0]):
            equals = "="
            value = remaining.pop(0)
        if targets and value and remaining and re.fullmatch(r"\d[\d.,e-]*", remaining[0]):
            _refuse_second_value(value, remaining[0])
        if option == "--config" and value:
            targets.append(value)
        elif _is_own(option, own_options):
            options.append(option + equals + value)
        elif value:
            options.append(f"--set={option.lstrip('-')}={value}")
        elif difflib.get_close_matches(option, flags, cutoff=0.8):  # argparse names the flag that was meant
            options.append(option)
        else:
            remedy = f"a setting needs a value, as in `{option} VALUE`; --help lists the options"
            raise ConfigError(f"there is no option {option}", remedy)
    return [*targets, *options]


def _refuse_second_value(value: str, number: str) -> NoReturn:
    """Refuse `--grid epochs=1 3`, whose last number would otherwise name Table 3."""
    raise ConfigError(
        f"the number {number} follows the value {value}",
        f"separate the values of --grid by commas without spaces, or write table{number} if you mean a table",
    )


def _is_own(option: str, own_options: Sequence[str]) -> bool:
    """Return whether `option` is one of the command's options, allowing for abbreviations and typos."""
    is_abbreviation = any(own.startswith(option) for own in own_options)
    # `--count` is not a typo for `--account`, nor is `--evaluate.lr` a typo for `--evaluate`
    similar = [own for own in own_options if own[:3] == option[:3] and "." not in option]
    return is_abbreviation or bool(difflib.get_close_matches(option, similar, cutoff=0.85))
