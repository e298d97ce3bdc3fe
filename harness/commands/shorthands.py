"""Translate the conventions of other training scripts, such as `pretrain` and `--epochs 5`, into our arguments."""

import difflib
import os
import re
from collections.abc import Collection, Mapping, Sequence

from harness.core.errors import PORTING_ADVICE, ConfigError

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
# `table5b`, `5b` or `figure3a`; `harness tables` is more likely a request for a list than for every run
TABLE_NAME = re.compile(r"(table|figure)(?!s$).+|\d+[a-z]?")
_LIST_OPTIONS = ("--grid", "--paired", "--over", "--cell")
_MULTIRUN_FLAGS = ("-m", "--multirun")  # Hydra needs one of them for a sweep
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
    "--config-path": PORTING_ADVICE,
    "--config-name": PORTING_ADVICE,
}


def refuse_with_advice(word: str) -> None:
    """Raise ConfigError with our alternative if `word` is a known command or option that we do not support."""
    if word in _ADVICE:
        noun = "option" if word.startswith("-") else "command"
        raise ConfigError(f"there is no {noun} {word}", _ADVICE[word])


def expand_shorthands(words: Sequence[str], own: Mapping[str, bool]) -> tuple[list[str], dict[str, str]]:
    """Rewrite `--epochs 5` and `epochs=5` as `--set=epochs=5`, and `epochs=5,10` as `--grid=epochs=5,10`.

    Return the arguments with the targets first, and how the user wrote each rewritten setting, for error messages.

    Args:
        words: the arguments after the name of the command.
        own: the command's own options, and whether each takes a value.

    """
    flags = [option for option, takes_value in own.items() if not takes_value]
    targets: list[str] = []
    options = []
    shorthands: dict[str, str] = {}
    remaining = [_OPTION_SYNONYMS.get(word, word) for word in words if word not in _MULTIRUN_FLAGS]
    while remaining:
        word = _rewrite_assignment(remaining.pop(0), shorthands)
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
        if value and remaining:
            _refuse_second_value(option, value, remaining[0])
        if option == "--config" and value:
            targets.append(value)
        elif _is_own(option, own):
            options += _split_option(option, value) if _has_several(value) else [option + equals + value]
        elif value:
            shorthands[option.lstrip("-")] = f"{option} {value}"
            options.append(_write_setting(option.lstrip("-"), value))
        elif difflib.get_close_matches(option, flags, cutoff=0.8):  # argparse names the flag that was meant
            options.append(option)
        else:
            remedy = f"a setting needs a value, as in `{option} VALUE`; --help lists the options"
            raise ConfigError(f"there is no option {option}", remedy)
    return [*targets, *options], shorthands


def _rewrite_assignment(word: str, shorthands: dict[str, str]) -> str:
    """Return `NAME=VALUE` as an option, and add it to `shorthands` if it is a setting. Other words are unchanged."""
    assignment = _ASSIGNMENT.fullmatch(word)
    if not assignment or os.path.exists(word):
        return word
    name, value = assignment.groups()
    if name in _ASSIGNED_OPTIONS:
        return f"--{name.replace('_', '-')}={value}"
    shorthands[name] = word
    return _write_setting(name, value)


def _has_several(value: str) -> bool:
    """Return whether a value has a comma outside brackets and quotes, and is not the name of a file."""
    depth = 0
    for character in re.sub(r"'[^']*'|\"[^\"]*\"", "", value):
        depth += (character in "[{") - (character in "]}")
        if character == "," and depth == 0:
            return not os.path.exists(value)
    return False


def _write_setting(name: str, value: str) -> str:
    is_swept = _has_several(value) or value.startswith(("log:", "linear:"))
    return f"--grid={name}={value}" if is_swept else f"--set={name}={value}"


def _split_option(option: str, value: str) -> list[str]:
    """Rewrite one of our options whose value has commas, such as `method=byol,simclr` or `seed=0,1,2`."""
    parts = value.split(",")
    if option in ("--method", "--evaluate"):
        return [f"{option}={part}" for part in parts]
    if option in ("--first-seed", "--seeds"):
        first = int(parts[0]) if parts[0].isdecimal() else 0
        if parts != [str(first + number) for number in range(len(parts))]:
            raise ConfigError(f"the seeds {value} are not consecutive", "use --seeds N, and --first-seed to shift them")
        return [f"--first-seed={first}", f"--seeds={len(parts)}"]
    return [f"{option}={value}"]


def _refuse_second_value(option: str, value: str, word: str) -> None:
    """Raise ConfigError if the word after an option's value could be meant for that option too."""
    if re.fullmatch(r"\.?\d[\d.,e-]*", word):  # `--grid epochs=1 3` would name Table 3
        raise ConfigError(
            f"the number {word} follows the value {value}",
            f"separate values by commas without spaces, or write table{word} if you mean a table",
        )
    if _ASSIGNMENT.fullmatch(word):
        if option == "--paired" and _has_several(word):
            raise ConfigError(f"{word} follows --paired {value}", "write --paired or --grid before it")
        return
    is_target = not (word.startswith("-") or TABLE_NAME.fullmatch(word))
    is_complete = value[-1].isdigit() or (_has_several(value) and not value.endswith(","))
    if option in _LIST_OPTIONS and is_target and not is_complete:  # `--grid augmentations=crop_only byol`
        remedy = f"separate values by commas without spaces, or write {word} before {option} if it is a target"
        raise ConfigError(f"{word} follows {option} {value}", remedy)


def _is_own(option: str, own_options: Collection[str]) -> bool:
    """Return whether `option` is one of the command's options, allowing for abbreviations and typos."""
    is_abbreviation = any(own.startswith(option) for own in own_options)
    # `--count` is not a typo for `--account`, nor is `--evaluate.lr` a typo for `--evaluate`
    similar = [own for own in own_options if own[:3] == option[:3] and "." not in option]
    return is_abbreviation or bool(difflib.get_close_matches(option, similar, cutoff=0.85))
