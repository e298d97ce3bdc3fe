"""Generate the pages of the reference from the Makefile, the command line's parsers and the docstrings."""

import argparse
import re
from collections import defaultdict
from collections.abc import Iterator, Mapping
from itertools import groupby
from pathlib import Path

import yaml

import harness.methods
from harness.cli import COMMAND_GROUPS, add_command_arguments
from harness.commands.config import read_settings
from harness.config.experiment.definition import DEFAULT_EVALUATION
from harness.config.find_files import PAPER_PROFILE
from harness.config.settings.names import EVALUATION_PREFIX
from harness.core.paths import project_root

EXAMPLE_RECIPE = "byol_r50_300ep"
# the classes that public functions return, with their public members
RETURNED_CLASSES = {
    "harness.planning.estimate.Estimate": "device_hours, wall_hours, first_table_hours, notes",
}


def describe_make_targets(makefile: Path) -> Iterator[str]:
    """Yield the lines of a section with the targets that `make help` lists."""
    yield "## Targets of make\n"
    yield "Each target installs what it needs on first use. `make help` prints this list."
    yield "In a name, `%` stands for a table or figure, as in `make table5b` and `make plan-figure3a`."
    yield "Set [variables](../reference.md#variables) after the target, as in `make table5b PROFILE=cifar10 SEEDS=1`.\n"
    entries = re.findall(r"^##@ (.+)|^([a-z0-9% -]+):.*## (.+)", makefile.read_text(encoding="utf-8"), re.MULTILINE)
    for group, targets, meaning in entries:
        yield f"### {group}\n" if group else _define(", ".join(f"`make {name}`" for name in targets.split()), meaning)


def describe_commands() -> Iterator[str]:
    """Yield the lines of a page with every command of `harness` and its arguments."""
    yield "# Commands\n"
    yield "In a checkout, the program is `.venv/bin/harness`. `harness COMMAND --help` prints the help for a command.\n"
    run_arguments: list[str] = []
    for title, group in COMMAND_GROUPS.items():
        yield f"## {title}\n"
        for name, command in group.items():
            yield f"### harness {name}\n"
            yield f"{_escape(command.summary[0].upper() + command.summary[1:])}. For example:\n"
            yield f"```\nharness {name} {command.example}\n```\n"
            parser = argparse.ArgumentParser()
            add_command_arguments(name, parser)
            arguments = list(_describe_arguments(parser))
            if name == "run":
                run_arguments = arguments
            elif run_arguments[0] in arguments:
                yield "This command takes the same targets and options as [`run`](#harness-run).\n"
                arguments = [argument for argument in arguments if argument not in run_arguments]
            yield from arguments


def _describe_arguments(parser: argparse.ArgumentParser, prefix: str = "") -> Iterator[str]:
    # argparse has no public list of a parser's arguments
    actions: list[argparse.Action] = []
    for group in parser._action_groups:
        actions += group._group_actions
    for action in actions:
        if isinstance(action, argparse._SubParsersAction):
            for choice in action._choices_actions:
                yield _define(f"`{choice.dest}`", str(choice.help))
                yield from _describe_arguments(action.choices[choice.dest], f"{choice.dest} ")
        elif action.dest != "help" and action.help != argparse.SUPPRESS:
            yield _define(f"`{prefix}{_format_argument(action)}`", str(action.help) % vars(action))


def _format_argument(action: argparse.Action) -> str:
    """Return an argument as a line of usage shows it, such as `--seeds N` or `[TABLE ...]`."""
    choices = action.choices and f"{{{','.join(map(str, action.choices))}}}"
    value = action.metavar or choices or action.dest.upper()
    forms: dict[int | str | None, str] = {0: "", "?": f"[{value}]", "*": f"[{value} ...]", "+": f"{value} ..."}
    return f"{', '.join(action.option_strings)} {forms.get(action.nargs, value)}".strip()


def describe_python() -> Iterator[str]:
    """Yield the lines of a page on which Sphinx's autodoc shows the public names with their docstrings."""

    def show(directive: str, name: str, *options: str) -> str:
        return "\n".join(["```{eval-rst}", f".. {directive}:: {name}", *(f"   {one}" for one in options), "```\n"])

    yield "# Python\n"
    yield "[Python and MLflow](../python.md) and [Your method](../methods.md) have examples.\n"
    for module in (harness, harness.methods):
        yield f"## {module.__name__}\n"
        for name in module.__all__:
            directive = "autoclass" if name[0].isupper() else "autofunction"
            options = [":members:"] if name in ("Study", "Batch", "Siamese", "Method", "MovingAverage") else []
            yield show(directive, f"{module.__name__}.{name}", *options)
    yield "## Returned values\n"
    yield show("autoclass", "harness.study.report.Report()")
    for name, members in RETURNED_CLASSES.items():
        yield show("autoclass", f"{name}()", f":members: {members}")


def describe_settings() -> Iterator[str]:
    """Yield the lines of a page with the settings for pretraining and for each kind of evaluation."""
    yield "# Settings\n"
    yield "You can override these settings in [sweeps](../sweeps.md) and in table cells. The values shown are for"
    yield "the paper's scale. `harness config settings RECIPE` prints them for any recipe, beside the values of your"
    yield "[profile](../profiles.md).\n"
    yield "## Pretraining\n"
    yield f"The values are from the recipe `{EXAMPLE_RECIPE}`.\n"
    settings = read_settings(EXAMPLE_RECIPE, DEFAULT_EVALUATION, PAPER_PROFILE)
    pretraining = (name for name in settings if not name.startswith(EVALUATION_PREFIX))
    for section, names in groupby(pretraining, lambda name: name.rpartition(".")[0] or "other settings"):
        yield f"### {section}\n"
        yield from _define_settings({name: settings[name] for name in names})
    yield "## Evaluation\n"
    for kind, evaluations in _group_evaluations().items():
        yield f"### {kind}\n"
        yield f"The values are from the evaluation `{evaluations[0]}`."
        yield f"Similar evaluations: `{'`, `'.join(evaluations[1:])}`.\n" if evaluations[1:] else ""
        settings = read_settings(EXAMPLE_RECIPE, evaluations[0], PAPER_PROFILE)
        yield from _define_settings({name: settings[name] for name in settings if name.startswith(EVALUATION_PREFIX)})


def _group_evaluations() -> dict[str, list[str]]:
    """Return the names of the files in experiments/evaluations/ by their kind, beginning with the default's kind."""
    paths = (project_root() / "experiments" / "evaluations").glob("*.yaml")
    names: dict[str, list[str]] = defaultdict(list)
    for path in sorted(paths, key=lambda path: (path.stem != DEFAULT_EVALUATION, path.stem)):
        names[yaml.safe_load(path.read_text(encoding="utf-8"))["kind"]].append(path.stem)
    return names


def _define_settings(settings: Mapping[str, tuple[str, str]]) -> Iterator[str]:
    for name, (value, meaning) in settings.items():
        yield _define(f"`{name}`" + (f" = `{value}`" if value else ""), meaning)


def _define(term: str, meaning: str) -> str:
    """Return an entry of a definition list, which stays readable on a narrow screen, unlike a table."""
    linked = re.sub(r"\bdocs/([\w/-]+\.md(#[\w-]+)?)", r"[\g<0>](../\1)", _escape(meaning))
    return f"{term}\n: {linked}\n"


def _escape(text: str) -> str:
    """Escape the characters that Markdown would take for markup, except in code."""
    return re.sub(r"(`[^`]+`)|([\\*_<\[])", lambda found: found[1] or f"\\{found[2]}", text)
